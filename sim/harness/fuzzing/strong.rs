//! What the strong databases read from other members and from the disk. Nothing may panic, and what is read can be
//! written again.
//!
//! ```text
//!   first byte, bits 0-2:  0  forwarded requests
//!                          1  changes
//!                          2  a message of Raft
//!                          3  a record of Raft
//!                          4  stored parts, replayed to a node
//!                          5  messages to the leader of three nodes
//!                          6  messages of the leader to a follower
//!                          7  the same on the other link between them
//! ```
//! Parts and messages each have their size u16 before them.

use std::sync::Arc;

use super::{lua::carry_out, peer};
use crate::{
    MemoryLog,
    cluster::{Cluster, Setup},
};
use base::{
    limits::Limits,
    record::fields::Fields,
    time::{Millis, Now},
};
use data::{
    acl::User,
    lua::Engine,
    store::{
        spill::{MemoryScratch, SpillFile, SpillSizes},
        strong::{Change, Tables},
    },
    tx::{Replies, Requests},
};
use log::Entry;
use node::{
    turn::finish_turn,
    wire::{Frame, name_of_message},
};

const LIMITS: Limits =
    Limits { script_steps_max: 2500, script_memory_max: 1 << 20, ..Limits::DEFAULT };

/// Runs one input.
pub fn strong(data: &[u8]) {
    is_read_by_strong(data);
}

/// Like `strong`, but returns false if the input is known to be malformed, so that a test can detect an outdated seed.
pub fn is_read_by_strong(data: &[u8]) -> bool {
    let Some((mode, rest)) = data.split_first() else { return false };
    match mode % 8 {
        0 => requests(rest),
        1 => changes(rest),
        2 => reads_back(rest, raft::Message::decode, raft::Message::encode),
        3 => reads_back(rest, raft::Record::decode, raft::Record::encode),
        4 => parts(rest),
        mode => messages(mode, rest),
    }
}

fn reads_back<T: PartialEq>(
    bytes: &[u8],
    decode: fn(&[u8]) -> Option<T>,
    encode: fn(&T, &mut Vec<u8>),
) -> bool {
    let (Some(read), mut again) = (decode(bytes), Vec::new()) else { return false };
    encode(&read, &mut again);
    assert!(decode(&again) == Some(read));
    true
}

/// Returns empty tables that spill every value that can be.
fn cold_tables(seed: u64) -> Tables {
    let sizes =
        SpillSizes { block_size: 16, page_size: 64, value_size_min: 16, ..SpillSizes::DEFAULT };
    let mut tables = Tables::new(4, seed);
    tables.spilling.start(SpillFile::new(Arc::new(MemoryScratch::default()), sizes), &tables.keys);
    tables.spilling.set_hot_max(0);
    tables
}

/// Checks that each request gets a reply, and that applying the changes gives a follower the leader's tables. One of
/// the two spills.
fn requests(bytes: &[u8]) -> bool {
    let decode =
        |bytes: &[u8]| Requests::decode(bytes, |rules| User::with_permissions(rules).map(Arc::new));
    let (Some(requests), mut again) = (decode(bytes), Vec::new()) else { return false };
    requests.encode(0, &mut again);
    assert_eq!(decode(&again).map(|again| again.len()), Some(requests.len()));
    for [mut leader, mut follower] in
        [[Tables::new(4, 1), cold_tables(2)], [cold_tables(1), Tables::new(4, 2)]]
    {
        let mut replies = Replies::default();
        let changes = carry_out(&requests, (&mut leader, &mut Engine::new(&LIMITS)), &mut replies);
        assert_eq!(replies.len(), requests.len());
        assert!(follower.apply_all(&changes, |_, _| {}));
        leader.check();
        follower.check();
        assert_eq!((follower.digest(), follower.version()), (leader.digest(), leader.version()));
    }
    true
}

/// Checks that all applied changes can be undone, with and without spilling.
fn changes(bytes: &[u8]) -> bool {
    let mut again = Vec::new();
    Change::all(bytes).flatten().for_each(|change| change.encode(&mut again));
    assert!(Change::all(&again).eq(Change::all(bytes).filter(Option::is_some)));
    let [hot, cold] =
        [Tables::new(4, 1), cold_tables(1)].map(|tables| apply_and_undo(tables, bytes));
    assert_eq!(hot, cold);
    hot.0
}

/// Returns whether the changes were read, and the digest after them.
fn apply_and_undo(mut tables: Tables, bytes: &[u8]) -> (bool, u128) {
    tables.old_values.keeps_undo = true;
    let (before, digest) = (tables.savepoint(), tables.digest());
    let is_read = tables.apply_all(bytes, |_, _| {});
    tables.check();
    let changed = tables.digest();
    tables.undo_to(before);
    tables.check();
    assert_eq!((tables.digest(), tables.keys.records().count()), (digest, 0));
    (is_read, changed)
}

fn parts(bytes: &[u8]) -> bool {
    let (mut node, mut disk, now) = (peer::node(), MemoryLog::default(), Now::default());
    sized(bytes).for_each(|part| node.recover(Entry::Strong(part)));
    disk.recover(&mut node, now, 5, false);
    for _ in 0..3 {
        finish_turn(&mut node, now, &mut peer::NullTransport, &mut disk);
        disk.work(&mut node, now);
    }
    node.tables().check();
    node.tables().keys.records().next().is_some()
}

/// Injects messages into a cluster that is in its first term, while a follower has a write in progress.
fn messages(mode: u8, bytes: &[u8]) -> bool {
    let mut cluster = Cluster::new(Setup { slots: 4, limits: LIMITS, ..Setup::default() });
    cluster.advance(Millis(100));
    let leader = cluster.leader().expect("one was elected");
    let follower = (leader + 1) % 3;
    let client = cluster.connect(follower);
    cluster.send(client, b"INCR n\n");
    cluster.deliver();
    let mut frames = Vec::new();
    sized(bytes).for_each(|part| Frame::Strong { is_last: true, part }.encode(&mut frames));
    match mode {
        5 => (0..2).for_each(|link| cluster.forge((follower, leader), link, &frames)),
        _ => cluster.forge((leader, follower), usize::from(mode - 6), &frames),
    }
    // Members that received forged messages may never agree, so do not wait for the cluster to become idle.
    for step in 0..600 {
        cluster.nudge(step);
    }
    (0..3).filter_map(|at| cluster.node(at)).for_each(|node| node.tables().check());
    sized(bytes).all(|message| name_of_message(message).is_some())
}

fn sized(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut fields = Fields::of(bytes);
    std::iter::from_fn(move || fields.sized())
}
