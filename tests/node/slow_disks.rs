//! Elections, slot moves and snapshots that wait for slow disks.

use std::collections::BTreeSet;

use base::limits::{Limits, Timing};
use harness::cluster::Step;

use crate::{stage::Stage, three::words};

/// Lets each disk of shard 1 complete one write after this time, and no other.
fn write_once(stage: &mut Stage, ms: u64) {
    (3..6).for_each(|node| stage.cluster.stall_disk(node, true));
    stage.run(ms);
    for node in 3..6 {
        stage.cluster.stall_disk(node, false);
        stage.cluster.take_step(Step::Disk(node), usize::MAX);
        stage.cluster.stall_disk(node, true);
    }
}

/// Returns the reply to a client while each write of shard 1 takes this time.
fn slow_reply(stage: &mut Stage, client: usize, write_ms: u64) -> String {
    let sent_at = stage.cluster.time();
    for _ in 0..30 {
        if stage.cluster.peek_received(client) == 0 {
            write_once(stage, write_ms);
        }
    }
    assert!(
        stage.cluster.time().since(sent_at) > Timing::DEFAULT.request,
        "the disks were too fast"
    );
    words(stage.cluster.take_received(client))
}

#[test]
fn a_write_waits_for_an_election_on_slow_disks_in_another_shard() {
    let mut stage = Stage::balanced(2, 3);
    assert_eq!(stage.ask(0, "INCR K3n"), ":1");
    stage.cluster.crash(stage.leader(1));
    let client = stage.send(0, "INCR K3n");
    assert_eq!(slow_reply(&mut stage, client, 1200), ":2");
}

#[test]
fn writes_at_both_followers_wait_while_the_candidate_syncs_its_term() {
    let mut stage = Stage::new(1, 3);
    stage.run(1000);
    let followers = stage.followers(0);
    for node in followers {
        stage.cluster.stall_disk(node, true);
    }
    let clients = followers.map(|node| stage.send(node, &format!("INCR n{node}")));
    stage.run(10);
    stage.cluster.crash(stage.leader(0));
    stage.run(2 * Timing::DEFAULT.request.0);
    for node in followers {
        stage.cluster.stall_disk(node, false);
    }
    stage.run(2000);
    for client in clients {
        assert_eq!(words(stage.cluster.take_received(client)), ":1");
    }
}

#[test]
fn a_write_waits_for_its_slot_to_move_to_slow_disks() {
    let mut stage = Stage::new(2, 3);
    stage.add(1);
    stage.until_released(stage.leader(0), 2);
    let client = stage.send(0, "APPEND K2 er");
    assert_eq!(slow_reply(&mut stage, client, 1900), ":5");
}

#[test]
fn a_follower_is_offered_one_snapshot_while_it_writes_a_checkpoint() {
    let mut stage =
        Stage::with(1, 3, Limits { entries_kept: 0, log_read_size: 0, ..Limits::DEFAULT });
    let (leader, [behind, other]) = (stage.leader(0), stage.followers(0));
    let id = stage.cluster.node(behind).expect("it runs").members().me();
    for node in [leader, other] {
        stage.cluster.stall(node, behind);
        stage.cluster.stall(behind, node);
    }
    stage.run(1000);
    for count in 1..=20 {
        assert_eq!(stage.ask(leader, "INCR n"), format!(":{count}"));
    }
    stage.cluster.stall_checkpoints(behind, true);
    stage.send(behind, "SAVE");
    stage.run(10);
    stage.cluster.heal();

    // The log grows meanwhile, so each offer has another index.
    let mut offers = BTreeSet::new();
    for _ in 0..30 {
        stage.send(leader, "INCR n");
        stage.run(100);
        offers.extend(stage.cluster.node(leader).expect("it runs").raft().snapshot_for(id));
    }
    assert_eq!(offers.len(), 1, "{offers:?}");
    stage.cluster.stall_checkpoints(behind, false);
    stage.run(1000);
    assert_eq!(stage.ask(behind, "READONLY;GET n"), "+OK 50");
}
