//! The replay of the disk, and snapshots from the leader.

use super::Replicator;
use crate::{format::parts::Head, testing::Member};
use base::time::Instant;

/// Returns the parts of a snapshot of the leader's committed keys.
fn snapshot_of(leader: &mut Member) -> Vec<Vec<u8>> {
    let mut writer = leader.replicator.log.begin_snapshot(&mut leader.tables);
    let mut parts = Vec::new();
    while !writer.is_done() {
        writer.write(&mut leader.tables, 1024, parts.push_mut(Vec::new()));
    }
    parts
}

fn offer(follower: &mut Member, leader: &Member, part: &[u8]) -> Option<Head> {
    let (from, term) = (leader.log().me, leader.log().raft.term());
    follower.with(|it, turn| it.on_snapshot_part(turn, from, term, 1, part)).unwrap()
}

fn sends(replicator: &mut Replicator) -> bool {
    let mut has_sent = false;
    replicator.send_messages();
    replicator.post.poll_frames(|_, _, _| has_sent = true);
    has_sent
}

#[test]
fn a_replay_of_the_disk_restores_the_committed_keys() {
    let (mut leader, mut follower) = Member::pair();
    leader.write("SET kept 1");
    leader.run_with(&mut follower);
    leader.replicator.disk.write_all();
    leader.run_with(&mut follower);

    let (mut restarted, mut rest) = (Member::new(leader.log().me), &leader.disk[..]);
    while let Some(log::Entry::Strong(part)) = log::Entry::split_first(&mut rest).unwrap() {
        let Replicator { disk, log, .. } = &mut restarted.replicator;
        disk.recover(part, log, &mut restarted.tables);
    }
    assert!(restarted.has("kept"));
    assert_eq!(restarted.log().committed(), leader.log().committed());
}

#[test]
fn a_snapshot_is_declined_only_after_the_checkpoint_that_prevents_it() {
    let (mut leader, mut follower) = Member::pair();
    let parts = snapshot_of(&mut leader);
    follower.replicator.begin_checkpoint(&mut follower.tables);
    assert!(offer(&mut follower, &leader, &parts[0]).is_none());
    assert!(!sends(&mut follower.replicator));

    follower.replicator.end_checkpoint(&mut follower.tables, true);
    assert!(sends(&mut follower.replicator));
}

#[test]
fn a_snapshot_takes_effect_with_its_checkpoint_unless_its_link_closes() {
    for closes in [false, true] {
        let (mut leader, mut follower) = Member::pair();
        let (from, mut late) = (leader.log().me, Member::new(follower.log().me));
        leader.write("SET copied 1");
        leader.run_with(&mut follower);
        let parts = snapshot_of(&mut leader);
        let Some(super::Part::Begin(head)) = super::Part::decode(&parts[0]) else { panic!() };

        late.replicator.begin_snapshot((from, 1), head, 0, &mut late.tables);
        if closes {
            late.replicator.on_inbound_closed(Instant::ZERO, from, &mut late.rng);
        }
        parts[1..].iter().for_each(|part| assert!(offer(&mut late, &leader, part).is_none()));
        assert_eq!((late.has("copied"), late.replicator.needs_checkpoint()), (!closes, !closes));
        assert_eq!(late.replicator.may_begin_checkpoint(), !closes);
        assert!(!late.log().is_whole());
        if !closes {
            late.replicator.begin_checkpoint(&mut late.tables);
            late.replicator.end_checkpoint(&mut late.tables, true);
            assert!(late.log().is_whole());
        }
    }
}
