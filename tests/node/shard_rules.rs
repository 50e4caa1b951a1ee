//! The rules of shards (`docs/internals/shards.md#slot-ownership`). Each scene shows what clients see.

use crate::stage::Stage;
use base::{
    limits::Limits,
    probe::{Mutant, plant},
    shards::{Phase, ShardId, ShardState},
};
use data::store::strong::StrongDb;

#[track_caller]
pub(crate) fn shows(scene: impl Fn() -> String, right: &str, mutants: &[(Mutant, &str)]) {
    assert_eq!(scene(), right);
    for (mutant, wrong) in mutants {
        plant(Some(*mutant));
        assert_eq!(scene(), *wrong, "{mutant:?}");
        plant(None);
    }
}

#[test]
pub(crate) fn released_slots_are_not_served() {
    let mut stage = Stage::new(2, 1);
    stage.add(1);
    stage.until_released(0, 2);
    stage.cluster.stall(1, 0);
    stage.run(10);
    let writer = stage.send(0, "SET K2 new");
    stage.run(10);
    stage.cluster.heal();
    assert_eq!(format!("{} {}", stage.heard(writer), stage.ask(1, "GET K2")), "+OK new");
}

/// With few keys the last slot is emptied key by key, and with many the key of the other slot is put back.
#[test]
pub(crate) fn a_flush_empties_no_slot_twice() {
    for more in ["PING", "MSET K3a 1 K3b 1 K3c 1 K3d 1 K3e 1"] {
        let mut stage = Stage::new(2, 1);
        stage.ask(0, more);
        stage.add(1);
        stage.until_released(0, 3);
        stage.cluster.stall(0, 1);
        let flusher = stage.send(1, "FLUSHDB");
        stage.run(10);
        let between = stage.ask(1, "GET K2;SET K2 new EX 100");
        stage.cluster.heal();
        assert_eq!(
            format!("{between} {} {}", stage.heard(flusher), stage.ask(0, "GET K2;TTL K2;DBSIZE")),
            "$-1 +OK +OK new :100 :1"
        );
    }
}

#[test]
pub(crate) fn a_flush_leaves_released_slots_to_their_next_owner() {
    let mut stage = Stage::new(2, 3);
    let (a, b, [guest, _]) = (stage.leader(0), stage.leader(1), stage.followers(0));
    stage.add(1);
    stage.until_released(a, 3);
    stage.cluster.stall(a, b);
    stage.run(10);
    // The guest does not get to its second round.
    stage.cluster.stall(b, guest);
    let flusher = stage.send(guest, "FLUSHDB");
    stage.run(10);
    stage.cluster.heal();
    stage.cluster.stall(b, guest);
    stage.cluster.cut(a, b);
    stage.until_owned(b, 3);
    let between = stage.ask(b, "GET K3;SET K3 new");
    stage.cluster.heal();
    assert_eq!(
        format!("{between} {} {}", stage.heard(flusher), stage.ask(b, "GET K3")),
        "old +OK +OK $-1"
    );
}

#[test]
pub(crate) fn a_plan_that_is_lost_was_told_to_nobody() {
    let mut stage = Stage::balanced(2, 3);
    let a = stage.leader(0);
    stage.mute_leader(0);
    stage.send(a, "SHARDS REMOVE 1");
    stage.run(20);
    stage.kill(a);
    let phase =
        |shard| Some(stage.shard_state(stage.leader(shard))?.assignment.get(ShardId(1))?.phase);
    assert_eq!(
        [0, 1].map(|shard| phase(shard).map_or("removed", Phase::name)).join(" "),
        "active active"
    );
}

#[test]
pub(crate) fn an_old_hint_does_not_replace_a_newer_one() {
    let mut stage = Stage::balanced(3, 1);
    // On the new link the first shard says again that it has given slot 3 to the second.
    stage.cluster.cut(0, 1);
    stage.run(100);
    assert_eq!(stage.ask(1, "GET K3"), "old");
}

#[test]
pub(crate) fn a_shard_stays_while_another_one_may_give_it_slots() {
    let mut stage = Stage::new(3, 1);
    stage.add(1);
    stage.run(300);
    stage.add(2);
    let is_to_move = |own: &ShardState| own.assignment.targets.of(3).shard == ShardId(2);
    assert!(stage.run_until(2000, |stage| stage.shard_state(1).is_some_and(is_to_move)));
    [(0, 1), (0, 2), (1, 2)].into_iter().for_each(|(from, to)| stage.cluster.stall(from, to));
    assert_eq!(stage.ask(0, "SHARDS REMOVE 2"), "+OK");
    stage.run(20);
    stage.cluster.heal();
    [1, 2].into_iter().for_each(|unaware| stage.cluster.stall(0, unaware));
    stage.until_released(1, 3);
    if stage.shard_state(0).is_some_and(|first| first.assignment.get(ShardId(2)).is_none()) {
        stage.cluster.crash(2);
    }
    stage.cluster.heal();
    stage.run(1000);
    assert_eq!(stage.ask(0, "GET K3"), "old");
}

/// Slot 1 goes from shard 0 over shard 3 to shard 1, before shard 0 hears that it has arrived anywhere.
#[test]
pub(crate) fn a_shard_stays_while_another_one_waits_for_its_word() {
    let mut stage = Stage::new(4, 1);
    for shard in [1, 2] {
        stage.add(shard);
        stage.run(300);
    }
    stage.add(3);
    stage.until_released(0, 1);
    stage.cluster.stall(3, 0);
    assert_eq!(stage.ask(0, "SHARDS REMOVE 2;SHARDS REMOVE 3"), "+OK +OK");
    stage.until_owned(1, 1);
    // The keys of the weaker databases go there only once their move to the last shard has failed.
    stage.run(1300);
    assert!(stage.shard_state(0).is_some_and(|first| first.assignment.get(ShardId(3)).is_some()));
    stage.cluster.heal();
    stage.run(1000);
    let listed = stage.shard_state(0).map_or(0, |first| first.assignment.shards.len());
    assert_eq!(format!("{listed} {}", stage.ask(0, "FLUSHDB")), "2 +OK");
}

#[test]
pub(crate) fn a_write_whose_reply_is_lost_is_not_repeated() {
    let mut stage = Stage::balanced(2, 1);
    stage.cluster.stall(1, 0);
    let writer = stage.send(0, "INCR K2n");
    stage.run(10);
    stage.cluster.heal();
    stage.cluster.cut(0, 1);
    assert_eq!(stage.heard(writer), ":1");
}

#[test]
pub(crate) fn a_write_that_comes_late_on_an_earlier_link_is_dropped() {
    let mut stage = Stage::balanced(2, 1);
    let towards = stage.cluster.wires().filter(|(_, from, to)| (*from, *to) == (0, 1));
    stage.held = towards.map(|(wire, ..)| wire).collect();
    let reply = stage.ask(0, "INCR K2n");
    stage.held.clear();
    stage.run(10);
    assert_eq!(format!("{reply} {}", stage.ask(1, "GET K2n")), ":1 1");
}

#[test]
pub(crate) fn a_shard_that_has_restarted_does_not_deny_a_write() {
    let mut stage = Stage::balanced(2, 1);
    stage.cluster.stall(1, 0);
    let writer = stage.send(0, "INCR K2n");
    stage.run(10);
    // The log says of earlier entries that they are committed.
    (0..2).for_each(|_| assert_eq!(stage.ask(1, "SET K3 new"), "+OK"));
    stage.cluster.crash(1);
    stage.cluster.heal();
    stage.cluster.restart(1);
    stage.cluster.wake(1);
    assert_eq!(format!("{} {}", stage.heard(writer), stage.ask(1, "GET K2n")), "-INDOUBT 1");
}

#[test]
pub(crate) fn a_receipt_counts_when_it_is_committed() {
    let mut stage = Stage::balanced(2, 3);
    let b = stage.leader(1);
    stage.mute_leader(1);
    let writer = stage.send(0, "INCR K2n");
    stage.run(10);
    stage.cluster.cut(0, b);
    stage.run(50);
    stage.kill(b);
    assert_eq!(format!("{} {}", stage.heard(writer), stage.ask(0, "GET K2n")), ":1 1");
}

#[test]
pub(crate) fn a_deposed_leader_answers_no_relayed_read() {
    let mut stage = Stage::balanced(2, 3);
    let (b, followers) = (stage.leader(1), stage.followers(1));
    // Its followers take it for dead, and it does not notice.
    let frozen = stage.cluster.freeze(b);
    followers.into_iter().for_each(|follower| stage.cluster.cut(b, follower));
    assert_eq!(stage.ask(followers[0], "SET K2 new"), "+OK");
    for follower in followers {
        stage.cluster.stall(b, follower);
        stage.cluster.stall(follower, b);
    }
    stage.cluster.thaw(b, frozen);
    assert_eq!(stage.ask(0, "GET K2"), "new");
}

#[test]
pub(crate) fn a_round_waits_for_all_shards() {
    let mut stage = Stage::balanced(2, 1);
    stage.cluster.stall(1, 0);
    let writer = stage.send(0, "INCR K2n;INCR K0n");
    stage.run(10);
    stage.cluster.heal();
    assert_eq!(format!("{} {}", stage.heard(writer), stage.ask(0, "GET K2n")), ":1 :1 1");
}

#[test]
pub(crate) fn no_request_overtakes_one_that_was_refused() {
    let mut stage = Stage::new(2, 3);
    let (a, b, [guest, _]) = (stage.leader(0), stage.leader(1), stage.followers(1));
    stage.ask(0, "SHARDS STOP");
    stage.add(1);
    stage.run(300);
    // The guest does not hear of the move.
    [a, b].into_iter().for_each(|leader| stage.cluster.stall(leader, guest));
    stage.ask(a, "SHARDS BALANCE");
    stage.run(20);
    let client = stage.send(guest, "MSET K0 new K2 new;GET K0");
    stage.run(10);
    stage.cluster.heal();
    assert_eq!(stage.heard(client), "+OK new");
}

#[test]
fn writes_during_the_copy_follow_it() {
    let scene = || {
        let mut stage = Stage::new(2, 1);
        stage.add(1);
        stage.until_copied(1, 2);
        stage.cluster.stall(1, 0);
        assert_eq!(stage.ask(0, "SET K2 new"), "+OK");
        stage.cluster.heal();
        stage.until_owned(1, 2);
        stage.ask(1, "GET K2")
    };
    shows(scene, "new", &[(Mutant::SendsNoTail, "old")]);
}

/// The second attempt begins before the keys of the first one are deleted.
#[test]
pub(crate) fn a_flush_during_the_copy_begins_it_anew() {
    let mut stage = Stage::new(2, 1);
    stage.ask(0, "SELECT 5;SET K2 other");
    stage.add(1);
    stage.until_copied(1, 2);
    [(0, 1), (1, 0)].into_iter().for_each(|(from, to)| stage.cluster.stall(from, to));
    assert_eq!(stage.ask(0, "FLUSHDB"), "+OK");
    stage.cluster.heal();
    stage.until_owned(1, 2);
    assert_eq!(stage.ask(1, "GET K2;SELECT 5;GET K2"), "$-1 +OK other");
}

#[test]
pub(crate) fn a_flush_of_the_next_owner_takes_no_keys_that_are_arriving() {
    let mut stage = Stage::new(2, 3);
    let (a, b, [guest, _]) = (stage.leader(0), stage.leader(1), stage.followers(1));
    stage.add(1);
    stage.until_copied(b, 3);
    stage.cluster.stall(b, a);
    stage.run(50);
    stage.cluster.stall(guest, a);
    let flusher = stage.send(guest, "FLUSHDB");
    stage.run(10);
    stage.cluster.heal();
    stage.cluster.stall(guest, a);
    stage.until_owned(b, 3);
    let between = stage.ask(b, "GET K3;SET K3 new");
    stage.cluster.heal();
    assert_eq!(
        format!("{between} {} {}", stage.heard(flusher), stage.ask(b, "GET K3")),
        "old +OK +OK $-1"
    );
}

#[test]
fn a_release_that_is_lost_gives_no_slot_away() {
    let scene = || {
        let mut stage = Stage::new(2, 3);
        let (a, b) = (stage.leader(0), stage.leader(1));
        stage.add(1);
        stage.until_copied(b, 2);
        stage.mute_leader(0);
        stage.run(20);
        stage.kill(a);
        // It raises its versions when it finds that it has served a slot of the other shard (S11).
        let has_served_beside = stage.shard_state(stage.leader(0)).is_some_and(|own| own.lift > 0);
        let replies = [stage.ask(b, "SET K2 new"), stage.ask(stage.leader(0), "GET K2")];
        format!("{} {has_served_beside}", replies.join(" "))
    };
    shows(scene, "+OK new false", &[(Mutant::FinishesUncommitted, "+OK new true")]);
}

#[test]
pub(crate) fn keys_are_kept_until_their_next_owner_has_committed_that_it_is() {
    let mut stage = Stage::new(2, 3);
    let (a, b) = (stage.leader(0), stage.leader(1));
    stage.add(1);
    stage.until_released(a, 2);
    stage.mute_leader(1);
    stage.run(20);
    stage.kill(b);
    assert_eq!(stage.ask(a, "GET K2"), "old");
}

/// The second shard owns slot 2, and the first one can't hear of it.
fn word_is_lost() -> Stage {
    let mut stage = Stage::new(2, 1);
    stage.add(1);
    stage.until_owned(1, 2);
    stage.cluster.shield(1);
    stage.cluster.cut(0, 1);
    assert_eq!(stage.ask(1, "SET K2 new"), "+OK");
    stage
}

#[test]
pub(crate) fn slots_that_have_arrived_are_not_taken_again() {
    let mut stage = word_is_lost();
    stage.cluster.heal();
    stage.until_owned(1, 3);
    assert_eq!(stage.ask(0, "GET K2"), "new");
}

#[test]
pub(crate) fn slots_come_back_only_when_they_were_dropped() {
    let mut stage = word_is_lost();
    assert_eq!(stage.ask(0, "SHARDS REMOVE 1"), "+OK");
    stage.run(200);
    stage.cluster.heal();
    stage.run(1000);
    assert_eq!(stage.ask(0, "GET K2"), "new");
}

#[test]
pub(crate) fn a_watch_sees_a_key_that_came_and_went_before_its_slot_moved() {
    let mut stage = Stage::new(2, 1);
    let watcher = stage.send(0, "WATCH K2lock");
    assert_eq!(stage.heard(watcher), "+OK");
    assert_eq!(stage.ask(0, "SET K2lock taken;DEL K2lock"), "+OK :1");
    stage.add(1);
    stage.run(300);
    stage.send_more(watcher, "MULTI;SET K2 new;EXEC");
    stage.run(100);
    assert_eq!(stage.ask(0, "GET K2"), "old");
}

#[test]
pub(crate) fn no_power_failure_takes_a_move_back() {
    for (victim, serves) in [(0, false), (1, true)] {
        let mut stage = Stage::new(2, 1);
        stage.add(1);
        stage.until_owned(1, 2);
        stage.cluster.sync(victim);
        stage.until_owned(1, 3);
        stage.cluster.lose_power(victim);
        stage.cluster.crash(1 - victim);
        stage.cluster.restart(victim);
        stage.cluster.wake(victim);
        stage.run(1000);
        assert_eq!(stage.shard_state(victim).unwrap().serves(3), serves);
    }
}

#[test]
fn versions_rise_on_the_way_there_and_back() {
    let scene = || {
        let mut stage = Stage::new(2, 1);
        let first = stage.ask(0, "VERSION K2");
        stage.add(1);
        stage.run(300);
        let second = stage.ask(0, "VERSION K2");
        stage.ask(0, "SHARDS REMOVE 1");
        stage.run(300);
        let third = stage.ask(0, "VERSION K2");
        if first < second && second < third { "rise" } else { "fall" }.to_owned()
    };
    shows(scene, "rise", &[(Mutant::KeepsOwnVersions, "fall")]);
}

#[test]
fn a_higher_rate_ends_the_pause_of_a_lower_one() {
    let mut stage = Stage::new(2, 1);
    stage.ask(0, "SHARDS BALANCE 1");
    stage.add(1);
    stage.until_owned(1, 2);
    assert!(!stage.run_until(1000, |stage| stage.shard_state(1).is_some_and(|own| own.serves(3))));
    stage.ask(0, "SHARDS BALANCE 1000000");
    stage.until_owned(1, 3);
}

/// Returns how many of the 100 keys of slot 2 a scan finds that has begun among them before `refill`.
fn scanned_after(mut stage: Stage, node: usize, refill: impl Fn(&mut Stage)) -> usize {
    stage.ask(0, &(0..100).fold("MSET".to_owned(), |words, at| format!("{words} K2-{at} v")));
    let first = stage.ask(node, "SCAN 0 COUNT 50");
    let layout = |stage: &Stage| {
        stage.cluster.node(node).expect("it is up").tables().keys.slot(StrongDb::FIRST, 2).1
    };
    let before = layout(&stage);
    refill(&mut stage);
    assert_ne!(layout(&stage), before, "a cursor of RECORDS must begin the slot again");
    let (mut cursor, mut found) =
        (first.split(' ').next().map(str::to_owned), first.matches('-').count());
    while let Some(at) = cursor.filter(|at| at != "0") {
        let page = stage.ask(node, &format!("SCAN {at} COUNT 1000"));
        (cursor, found) =
            (page.split(' ').next().map(str::to_owned), found + page.matches('-').count());
    }
    found
}

/// The keys are in other buckets than before.
#[test]
fn a_scan_goes_on_in_a_slot_that_has_come_back_or_was_in_a_snapshot() {
    let there_and_back = |stage: &mut Stage| {
        stage.add(1);
        stage.until_owned(1, 3);
        stage.ask(0, "SHARDS REMOVE 1");
        stage.run(300);
    };
    assert_eq!(scanned_after(Stage::new(2, 1), 0, there_and_back), 100);
    let stage = Stage::with(1, 3, Limits { entries_kept: 0, ..Limits::DEFAULT });
    let (leader, [follower, _]) = (stage.leader(0), stage.followers(0));
    let snapshot = |stage: &mut Stage| {
        stage.cluster.stall(leader, follower);
        stage.run(600);
        (0..3).for_each(|_| assert_eq!(stage.ask(leader, "SET K0 new"), "+OK"));
        stage.cluster.heal();
        stage.run(2000);
    };
    assert_eq!(scanned_after(stage, follower, snapshot), 100);
}
