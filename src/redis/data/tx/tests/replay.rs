//! Tests the changes that random requests make: replay, undo and snapshots.

use std::collections::BTreeSet;

use super::{
    contents,
    drawing::{Drawing, script},
    eval,
    host::{Ask, Host, LEADER, Ran, store},
    row,
};
use crate::{
    command::Spec,
    messages::Listening,
    store::{
        PageCursor,
        strong::{Change, StrongDb, Tables},
    },
    tx::{Mode, Options, Removal, Replies, Requests, Stop, Tx, parse_reply},
};
use base::{
    proto::{Stored, Style},
    rng::Rng,
};

/// A script that calls the commands in its arguments, and then fails.
const FAILING: &str = "local at = 1
while at <= #ARGV do
  redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
  at = at + ARGV[at] + 1
end
error('given up')";

/// Creates a host and a generator. The number of slots varies, because with many slots a flush deletes key by key.
fn start(seed: u64) -> (Host, Drawing) {
    let drawing = Drawing { rng: Rng::new(seed), has_recent: true, is_brief: true };
    (Host::new([1, 4, 64][seed as usize % 3], seed), drawing)
}

fn any_ask(host: &mut Host, drawing: &mut Drawing) -> Ask {
    host.wall_ms += drawing.rng.below(3);
    host.context.db = drawing.db();
    if drawing.chance(5) { Ask::One(script(FAILING, &drawing.nested())) } else { drawing.ask().0 }
}

fn run_some(count: u64, host: &mut Host, drawing: &mut Drawing) -> Vec<Ran> {
    let run = |_| {
        let ask = any_ask(host, drawing);
        host.lead(&ask)
    };
    (0..count).map(run).collect()
}

#[test]
fn a_replay_of_the_changes_gives_the_same_tables() {
    let mut kinds = BTreeSet::new();
    for seed in 0..12 {
        let ((mut host, mut drawing), mut follower) = (start(seed), Tables::new(8, !seed));
        for _ in 0..100 {
            let rans = run_some(5, &mut host, &mut drawing);
            let entry: Vec<u8> = rans.into_iter().flat_map(|ran| ran.changes).collect();
            let name =
                |change: Option<Change<'_>>| format!("{:.3}", format!("{:?}", change.unwrap()));
            kinds.extend(Change::all(&entry).map(name));
            let is_of_expiry = |note: &[u8]| Removal::decode(note).is_some();
            let is_of_flush =
                |note: &[u8]| matches!(Listening::decode(note), Some(Listening::Flushes(_)));
            assert!(
                follower
                    .apply_all(&entry, |_, note| assert!(is_of_flush(note) || is_of_expiry(note)))
            );
            assert_eq!(contents(&follower), contents(&host.tables), "seed {seed}");
            assert_eq!(follower.digest(), host.tables.digest());
        }
    }
    assert_eq!(kinds.len(), 8, "{kinds:?}");
}

#[test]
fn undo_restores_the_tables() {
    for seed in 0..12 {
        let ((mut host, mut drawing), mut saved) = (start(seed), Vec::new());
        for _ in 0..100 {
            saved.push((host.tables.savepoint(), contents(&host.tables)));
            run_some(8, &mut host, &mut drawing);
            let at = drawing.rng.below(saved.len() as u64) as usize;
            if drawing.chance(30) {
                let (savepoint, before) = saved.split_off(at).remove(0);
                host.tables.undo_to(savepoint);
                assert_eq!(contents(&host.tables), before, "seed {seed}");
            } else if drawing.chance(30) {
                host.tables.forget_undo(saved.drain(..=at).next_back().unwrap().0);
            }
        }
        host.tables.forget_undo(host.tables.savepoint());
        assert_eq!(host.tables.overhead(), 0);
        host.tables.check();
    }
}

#[test]
fn a_script_that_raises_an_error_leaves_nothing() {
    let mut undone = 0;
    for seed in 0..12 {
        let (mut host, mut drawing) = start(seed);
        drawing.is_brief = false;
        for _ in 0..40 {
            run_some(5, &mut host, &mut drawing);
            let before = contents(&host.tables);
            let ran = host.lead(&Ask::One(script(FAILING, &drawing.nested())));
            assert!(ran.text().contains("given up") && ran.changes.is_empty(), "{}", ran.text());
            assert_eq!(contents(&host.tables), before, "seed {seed}");
            undone += usize::from(ran.text().ends_with("Nothing was written."));
        }
    }
    assert!(undone > 100, "{undone}");
}

#[test]
fn a_follower_answers_like_the_leader_or_leaves_it_to_the_leader() {
    let mut answered = [0; 3];
    for seed in 0..6 {
        let (mut host, mut drawing) = start(seed);
        for _ in 0..400 {
            let (ask, before) = (any_ask(&mut host, &mut drawing), contents(&host.tables));
            let others =
                [Mode::Follower, Mode::Copy, Mode::Keyless].map(|mode| host.run(mode, &ask));
            assert_eq!(contents(&host.tables), before);
            let led = host.lead(&ask);
            assert!(others[0].stop != Stop::Done || led.changes.is_empty(), "{ask:?}");
            assert!(others[2].stop != Stop::Done || led.saw.to_bits() == 0, "{ask:?}");
            for (other, answered) in others.iter().zip(&mut answered) {
                assert!(other.changes.is_empty());
                match other.stop {
                    // The error texts differ: the leader's says that nothing was written, because its script deleted
                    // expired keys.
                    Stop::Done if led.expired > 0 && led.text().contains("given up") => {}
                    Stop::Done => assert_eq!(other.text(), led.text(), "{ask:?}"),
                    stop => assert_eq!((stop, other.reply.len()), (Stop::NeedsLeader, 0)),
                }
                *answered += usize::from(other.stop == Stop::Done);
            }
        }
    }
    assert!(answered.iter().all(|count| *count > 100), "{answered:?}");
}

#[test]
fn a_snapshot_beside_requests_is_the_tables_at_its_beginning() {
    let is_exact = |seed| {
        let (mut host, mut drawing) = start(seed);
        run_some(100, &mut host, &mut drawing);
        let (expected, snapshot) = (contents(&host.tables), host.tables.begin_snapshot());
        let mut shown = BTreeSet::new();
        while !host.tables.read_snapshot(snapshot, 100, |change| {
            if let Change::Put { db, record } = change {
                shown.insert(row(db, record));
            }
        }) {
            let before = host.tables.savepoint();
            run_some(4, &mut host, &mut drawing);
            if drawing.chance(30) {
                host.tables.undo_to(before);
            }
            host.tables.forget_undo(host.tables.savepoint());
        }
        host.tables.end_snapshot(snapshot);
        host.tables.check();
        Vec::from_iter(shown) == expected.rows
    };
    assert!((0..30).all(is_exact));
}

#[test]
fn pages_miss_no_key_whose_deletion_was_undone() {
    for seed in 0..40 {
        let (mut host, mut rng, count) = (Host::new(1, seed), Rng::new(seed), 10 + seed);
        host.lead(&eval(&format!("for n = 0, {count} * 2 - 1 do redis.call('SET', n, 1) end")));
        host.lead(&eval(&format!("for n = {count}, {count} * 2 do redis.call('DEL', n) end")));
        let (mut cursor, mut seen) = (PageCursor::default(), BTreeSet::new());
        for round in 0.. {
            let mut left = 2;
            let rest = host.tables.keys.page(StrongDb::FIRST, 0, cursor, |header| {
                seen.insert(header.key().to_vec());
                left -= 1;
                left > 0
            });
            let Some(rest) = rest else { break };
            cursor = rest;
            assert!(round < 1000, "seed {seed}: it never ends");
            let first = rng.below(count);
            host.lead(&eval(&format!(
                "for n = {first}, {first} + 5 do redis.call('DEL', n) end error()"
            )));
        }
        assert_eq!(seen.len() as u64, count, "seed {seed}");
    }
}

fn damaged(bytes: &[u8], rng: &mut Rng) -> Vec<u8> {
    let mut bytes =
        bytes[rng.below(2) as usize * rng.below(bytes.len() as u64) as usize..].to_vec();
    for _ in 0..rng.below(4) {
        let at = rng.below(bytes.len() as u64) as usize;
        bytes[at] = [0, 1, 4, 0xff, rng.bits() as u8][rng.below(5) as usize];
    }
    bytes
}

#[test]
fn damaged_changes_are_refused_or_applied() {
    let ((mut host, mut drawing), mut outcomes) = (start(1), [0; 2]);
    let mut tables = Tables::new(4, 0);
    tables.old_values.keeps_undo = true;
    for ran in run_some(3000, &mut host, &mut drawing).iter().filter(|ran| !ran.changes.is_empty())
    {
        let (savepoint, digest) = (tables.savepoint(), tables.digest());
        let noise: Vec<u8> = (0..40).map(|_| drawing.rng.below(7) as u8).collect();
        for bytes in [&ran.changes, &ran.changes, &noise] {
            let is_read = tables.apply_all(&damaged(bytes, &mut drawing.rng), |_, _| {});
            outcomes[usize::from(is_read)] += 1;
            tables.check();
        }
        tables.undo_to(savepoint);
        assert_eq!(tables.digest(), digest);
        assert!(tables.apply_all(&ran.changes, |_, _| {}));
    }
    assert!(outcomes.iter().all(|count| *count > 500), "{outcomes:?}");
}

#[test]
fn damaged_requests_are_refused_or_answered() {
    let ((mut host, mut drawing), mut outcomes) = (start(2), [0; 2]);
    let exec = Spec::named(b"exec").unwrap();
    for _ in 0..2000 {
        let (mut requests, mut stored, mut bytes) =
            (Requests::new(host.context.clone()), Stored::default(), Vec::new());
        drawing.nested().iter().for_each(|words| store(words, &mut stored));
        requests.push_transaction(exec, &[host.watch(b"a")], &stored);
        requests.encode(0, &mut bytes);
        let decoded = Requests::decode(&damaged(&bytes, &mut drawing.rng), |_| None);
        outcomes[usize::from(decoded.is_some())] += 1;
        let Some(mut requests) = decoded else { continue };
        requests.context.style = Style::Resp;
        let (changes, replies) = (&mut Vec::new(), &mut Replies::default());
        let tx = &mut Tx::new(&mut host.tables, changes, &mut host.rng, Options::new(LEADER, 1));
        assert_eq!(requests.run(0, tx, &mut host.lua, replies, |_, _, _| true), Stop::Done);
        assert!(parse_reply(&mut replies.bytes(0, 1)).is_some());
    }
    assert!(outcomes.iter().all(|count| *count > 200), "{outcomes:?}");
}

#[test]
fn changes_that_arrive_in_a_slot_move_are_not_limited_like_a_request() {
    let (mut owner, mut next) = (Host::new(1, 1), Host::new(1, 2));
    let lines = ["SETRANGE k 99999 x", "APPEND k y", "COPY k copy", "EXPIRE k 9", "RENAME k new"];
    let changes = lines.map(|line| owner.lead(&super::one(line)).changes).concat();
    let (mut entry, rng, mut options) = (Vec::new(), &mut Rng::new(1), Options::new(LEADER, 0));
    options.limits.work_size_max = 150_000;
    let mut tx = Tx::new(&mut next.tables, &mut entry, rng, options);
    assert!(Change::all(&changes).flatten().all(|change| tx.import(change)));
    drop(tx);
    let replies = ["STRLEN copy", "STRLEN new", "TTL new"].map(|line| next.tell(line));
    assert_eq!(replies, [":100001", ":100001", ":9"]);
}

#[test]
fn a_deletion_that_arrives_in_a_slot_move_is_not_logged_as_that_of_a_client() {
    let (mut owner, mut next) = (Host::new(1, 1), Host::new(1, 2));
    let changes = ["SET k v", "DEL k"].map(|line| owner.lead(&super::one(line)).changes).concat();
    let (mut entry, rng) = (Vec::new(), &mut Rng::new(1));
    let mut tx = Tx::new(&mut next.tables, &mut entry, rng, Options::new(LEADER, 0));
    assert!(Change::all(&changes).flatten().all(|change| tx.import(change)));
    drop(tx);
    let logged = Vec::from_iter(Change::all(&entry).flatten());
    let [Change::Put { .. }, Change::Note(note), Change::Delete { .. }] = logged[..] else {
        panic!("{logged:?}")
    };
    assert_eq!(Removal::decode(note), Some(Removal::Moved));
}
