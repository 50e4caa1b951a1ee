//! A shard that has reached its `max-memory`.

use crate::{stage::Stage, three::holds_but_not_with};
use base::probe::Mutant;

#[test]
fn the_clients_of_other_shards_add_no_data_to_it() {
    holds_but_not_with(Mutant::HostsWhenFull, || {
        let mut stage = Stage::balanced(2, 1);
        assert_eq!(stage.ask(1, "CONFIG SET maxmemory 1"), "+OK");
        let script = "EVAL \"return redis.call('APPEND', KEYS[1], 'er')\" 1 K2";
        let refused = [
            ("SET K2 new", "-OOM"),
            ("MULTI;DEL K2;SET K2 new;EXEC", "+OK +QUEUED +QUEUED -EXECABORT"),
            (script, "-OOM"),
            ("MSET K0 new K2 new", "-INDOUBT"),
            ("MGET K0 K2 K3", "new old old"),
            ("DEL K3", ":1"),
        ];
        let refuses = refused.into_iter().all(|(request, reply)| stage.ask(0, request) == reply);
        assert_eq!(stage.ask(1, "CONFIG SET maxmemory 0"), "+OK");
        assert_eq!(stage.ask(0, "SET K2 new"), "+OK");
        refuses
    });
}

#[test]
pub(crate) fn nor_do_those_of_a_member_that_has_let_the_write_pass() {
    let mut stage = Stage::balanced(2, 3);
    let (leader, [follower, _]) = (stage.leader(1), stage.followers(1));
    assert_eq!(stage.ask(leader, "CONFIG SET maxmemory 1"), "+OK");
    assert_eq!(stage.ask(follower, "SET K0 new;DEL K3"), "+OK :1");
    assert_eq!(stage.ask(follower, "SET K2 new;GET K2"), "-OOM old");
}

#[test]
fn its_own_clients_still_write_to_other_shards() {
    let mut stage = Stage::balanced(2, 1);
    assert_eq!(stage.ask(1, "CONFIG SET maxmemory 1"), "+OK");
    let script = |key| format!("EVAL \"return redis.call('APPEND', KEYS[1], 'er')\" 1 {key}");
    for (request, reply) in [
        ("MULTI;SET K0 new;EXEC", "+OK +QUEUED +OK"),
        (&script("K0"), ":5"),
        (&script("K2"), "-OOM"),
        ("SET K1 new;SET K2 new;MSET K0 lost K2 lost", "+OK -OOM -OOM"),
        ("MGET K0 K1 K2", "newer new old"),
        ("SELECT 1001;SET K0 new;SET K2 new", "+OK +OK -OOM"),
    ] {
        assert_eq!(stage.ask(1, request), reply, "{request}");
    }
}

#[test]
fn the_clients_of_a_removed_shard_add_no_data_to_the_only_one() {
    let mut stage = Stage::balanced(2, 1);
    assert_eq!(stage.ask(0, "SHARDS REMOVE 1"), "+OK");
    stage.run(1000);
    assert!(stage.shard_state(0).is_some_and(|own| !own.is_sharded()));
    assert_eq!(stage.ask(0, "CONFIG SET maxmemory 1"), "+OK");
    assert_eq!(stage.ask(1, "SET K2 new;GET K2"), "-OOM old");
}

#[test]
fn slots_that_were_released_to_it_arrive_without_a_pause() {
    let mut stage = Stage::new(2, 1);
    stage.add(1);
    stage.until_copied(1, 2);
    // A write is on its way behind the image when the shard becomes full.
    stage.cluster.stall(0, 1);
    stage.cluster.stall(1, 0);
    assert_eq!(stage.ask(0, "SET K2 new"), "+OK");
    assert_eq!(stage.ask(1, "CONFIG SET maxmemory 1"), "+OK");
    stage.cluster.heal();
    stage.cluster.stall(0, 1);
    stage.until_released(0, 2);
    stage.cluster.heal();
    assert!(stage.run_until(100, |stage| stage.shard_state(1).is_some_and(|own| own.serves(2))));
    assert_eq!(stage.ask(0, "GET K2"), "new");
}

#[test]
fn it_evicts_by_what_the_clients_of_other_shards_use() {
    let mut stage = Stage::balanced(2, 1);
    let cache = "CONFIG SET maxmemory 40000 maxmemory-policy allkeys-lru";
    assert_eq!(stage.ask(1, cache), "+OK");
    let (hot, value) =
        (String::from_iter((0..20).map(|at| format!(" K2hot{at}"))), "v".repeat(100));
    let fill = |name: &str| String::from_iter((0..20).map(|at| format!(" K2{name}{at} {value}")));
    assert_eq!(stage.ask(0, &format!("MSET{}", fill("hot"))), "+OK");
    for round in 0..40 {
        let requests = format!("MSET{};TOUCH{hot}", fill(&format!("cold{round}.")));
        assert_eq!(stage.ask(0, &requests), "+OK :20", "in round {round}");
    }
    assert_eq!(stage.ask(0, "EXISTS K2cold0.0 K2cold39.0"), ":1");
}

#[test]
pub(crate) fn it_takes_no_other_slots_until_it_has_room() {
    let mut stage = Stage::new(2, 1);
    stage.add(1);
    stage.until_owned(1, 2);
    assert_eq!(stage.ask(0, "SHARDS STOP"), "+OK");
    stage.run(100);
    let has_slot = |stage: &Stage| stage.shard_state(1).is_some_and(|own| own.serves(3));
    assert!(!has_slot(&stage));
    assert_eq!(stage.ask(1, "CONFIG SET maxmemory 1"), "+OK");
    assert_eq!(stage.ask(0, "SHARDS BALANCE"), "+OK");
    let waits = !stage.run_until(500, has_slot);
    assert_eq!(stage.ask(1, "CONFIG SET maxmemory 0"), "+OK");
    stage.run(1100);
    assert!(has_slot(&stage));
    assert!(waits);
}
