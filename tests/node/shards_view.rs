//! What operators are told of shards, and of the requests that a second one would refuse.

use base::time::Millis;
use serde_json::Value;

use crate::shards::Shards;

/// With several shards each is refused.
const CROSSING: [&str; 16] = [
    "RENAME a b",
    "MSETNX a 1 b 2",
    "SINTER a b",
    "ZUNION 2 a b",
    "WATCH a b",
    "BLPOP a b 0.001",
    "XREAD STREAMS a b 0 0",
    "SWAPDB 0 3",
    "SORT_RO a BY weight*",
    "MULTI\r\nSET a 1\r\nSET b 2\r\nEXEC",
    "MULTI\r\nDBSIZE\r\nEXEC",
    "MULTI\r\nSORT a GET {b}*\r\nEXEC",
    "WATCH a\r\nMULTI\r\nSET b 2\r\nEXEC",
    "EVAL \"return redis.call('get','b')\" 2 a b",
    "EVAL \"redis.call('get','b') return redis.call('get','b')\" 1 a",
    "EVAL_RO \"return redis.call('get','b')\" 0",
];
/// None is.
const HARMLESS: [&str; 9] = [
    "SET a 1\r\nGET b",
    "MSET a 1 b 2\r\nMGET a b\r\nDEL a b",
    "RENAME {a}1 {a}2",
    "BLPOP {a}1 {a}2 0.001",
    "DBSIZE\r\nKEYS *\r\nSCAN 0\r\nFLUSHDB",
    "SORT {a}l BY {a}*",
    "EVAL \"return 1\" 0",
    "EVAL \"return redis.call('get','{a}1')\" 1 a",
    "MULTI\r\nGET a\r\nEVAL \"return redis.call('get','{a}1')\" 0\r\nEXEC",
];

fn json(shards: &mut Shards, node: usize, request: &str) -> Value {
    let reply = shards.ask(node, request);
    serde_json::from_str(&reply).expect(&reply)
}

fn counted(shards: &mut Shards) -> u64 {
    (0..3).filter_map(|node| json(shards, node, "SHARDS CROSSSLOT JSON")["count"].as_u64()).sum()
}

fn problems(shards: &mut Shards, node: usize) -> Vec<String> {
    let status = json(shards, node, "STATUSJSON");
    assert_eq!(status["ready"], true, "{status}");
    let all = status["problems"].as_array().into_iter().flatten();
    all.filter_map(|problem| problem["name"].as_str()).map(str::to_owned).collect()
}

#[test]
fn one_shard_counts_once_what_two_refuse() {
    let (mut one, mut two) = (Shards::apart(1), Shards::new(2));
    for requests in CROSSING.iter().chain(&HARMLESS) {
        let is_refused = two.ask(1, requests).contains("CROSSSLOT");
        assert_eq!(is_refused, CROSSING.contains(requests), "{requests}");
        for node in 0..3 {
            let before = counted(&mut one);
            assert!(!one.ask(node, requests).contains("CROSSSLOT"));
            assert_eq!(counted(&mut one) - before, u64::from(is_refused), "{requests} at {node}");
        }
    }
}

#[test]
fn keys_of_examples_are_for_those_who_may_see_all() {
    let mut shards = Shards::apart(1);
    let leader = shards.leader(0);
    shards
        .ask(leader, "RENAME a b\r\nRENAME c d\r\nMULTI\r\nSET a 1\r\nSET a 2\r\nSET b 1\r\nEXEC");
    let shown = shards.ask(leader, "SHARDS CROSSSLOT");
    assert!(
        shown.contains("2  RENAME \"a\" \"b\"") && shown.contains("1  EXEC \"a\" \"b\""),
        "{shown}"
    );
    assert!(shards.ask(leader, "INFO strong").contains("cross_slot_requests:3 "));
    assert_eq!(shards.ask(leader, "ACL SETUSER operator on >word ~a +@admin"), "+OK");
    let shown = shards.ask(leader, "AUTH operator word\r\nSHARDS CROSSSLOT");
    assert!(shown.contains("2  RENAME") && !shown.contains('"'), "{shown}");
}

#[test]
fn the_second_shard_needs_a_yes_after_a_request_across_slots_at_any_member() {
    for (node, request) in [(0, "RENAME a b"), (1, "BLPOP a b 0"), (2, "SINTER a b")] {
        let mut shards = Shards::apart(2);
        shards.ask(node, request);
        assert_eq!(shards.ask(1, "SHARDS ADD localhost:9004"), ":1");
        shards.balance();
        let (report, command) = (shards.ask(0, "SHARDS"), request.split(' ').next().expect("one"));
        assert!(report.contains(&format!("the members have counted 1 ({command})")), "{report}");
        if node == 0 {
            assert_eq!(shards.ask(0, "CONFIG RESETSTAT\r\nSHARDS ADD localhost:9004"), "+OK :2");
        } else {
            assert_eq!(shards.ask(1, "SHARDS ADD localhost:9004 YES"), ":2");
        }
        shards.0.advance(Millis(2000));
        assert_eq!(json(&mut shards, 0, "SHARDS JSON")["shards"][1]["slots"], 8);
    }
}

#[test]
fn a_shard_that_could_not_reach_the_others_is_refused() {
    let mut shards = Shards::apart(1);
    assert_eq!(shards.ask(0, "SHARDS ADD 192.0.2.1:9000"), ":1");
    shards.balance();
    let report = shards.ask(0, "SHARDS");
    assert!(report.contains("192.0.2.1:9000 can't reach localhost:9000"), "{report}");
}

#[test]
fn status_tells_of_moves_and_of_a_shard_without_a_leader() {
    let mut shards = Shards::apart(2);
    assert!(!shards.ask(0, "STATUS\r\nSTATUSJSON").contains("shard"));
    assert_eq!(shards.ask(0, "SHARDS STOP\r\nSHARDS ADD localhost:9004"), "+OK :1");
    shards.0.advance(Millis(1000));
    let told = shards.ask(4, "STATUS\r\nINFO strong");
    for part in [
        "1, active, with 0 of 16 slots",
        "stopped with 8 slots left",
        "slots_arriving:8 moves_stopped:1",
    ] {
        assert!(told.contains(part), "{part}: {told}");
    }
    assert_eq!(shards.ask(4, "SHARDS BALANCE"), "+OK");
    shards.balance();
    assert!(problems(&mut shards, 0).is_empty() && !shards.ask(0, "STATUS").contains("moves"));
    shards.0.crash(shards.leader(1));
    for _ in 0..20 {
        shards.0.advance(Millis(100));
        let found = problems(&mut shards, 0);
        assert!(
            found.iter().all(|name| name == "shard_member_down"),
            "an election is no problem: {found:?}"
        );
    }
    shards.0.crash(shards.leader(1));
    shards.0.advance(Millis(3000));
    assert_eq!(problems(&mut shards, 0), ["shard_down"]);
    assert!(json(&mut shards, 0, "STATUSJSON")["shards"]["shards"][1]["leader"].is_null());
}

#[test]
fn every_node_tells_of_a_dead_member_of_any_shard() {
    let mut shards = Shards::new(2);
    let dead = 3 + (shards.leader(1) + 1) % 3;
    let name = format!("localhost:{}", 9000 + dead);
    shards.0.crash(dead);
    shards.0.advance(Millis(1000));
    assert_eq!(problems(&mut shards, 0), ["shard_member_down"]);
    let leader = shards.leader(1);
    assert_eq!(problems(&mut shards, leader), ["member_down"]);
    assert!(shards.ask(0, "STATUS").contains(&format!("shard 1 can't reach {name}")));
    for node in [0, leader] {
        assert!(shards.ask(node, "SHARDS").contains(&format!("{name} (unreachable)")));
        assert_eq!(json(&mut shards, node, "SHARDS JSON")["shards"][1]["unreachable"][0], name);
    }
    shards.0.restart(dead);
    shards.0.advance(Millis(2000));
    assert_eq!(problems(&mut shards, 0), [""; 0]);
}

#[test]
fn a_move_to_a_full_shard_is_a_problem_until_it_has_room() {
    let mut shards = Shards::new(2);
    let key = shards.key_of(1);
    assert_eq!(shards.ask(0, &format!("SET {key} 1")), "+OK");
    let limit = |shards: &mut Shards, size: u32| {
        (0..3).for_each(|node| {
            assert_eq!(shards.ask(node, &format!("CONFIG SET maxmemory {size}")), "+OK")
        });
    };
    limit(&mut shards, 1);
    assert_eq!(shards.ask(3, "SHARDS REMOVE 1"), "+OK");
    shards.0.advance(Millis(2000));
    assert_eq!(problems(&mut shards, 4), ["move_stuck"]);
    assert!(shards.ask(4, "STATUS").contains("shard 0 takes no slots of shard 1: it has no room"));
    // The slot has moved only for the weaker databases, where it is empty.
    assert_eq!(shards.ask(0, &format!("SET {key} 2")), "+OK");
    assert!(shards.ask(0, &format!("SELECT 1001\r\nSET {key} 2")).starts_with("+OK -OOM"));
    limit(&mut shards, 0);
    shards.balance();
    assert_eq!(problems(&mut shards, 0), [""; 0]);
}

#[test]
fn moves_that_stand_still_for_a_minute_are_a_problem() {
    let mut shards = Shards::apart(2);
    assert_eq!(shards.ask(0, "SHARDS STOP\r\nSHARDS ADD localhost:9004"), "+OK :1");
    shards.0.advance(Millis(1000));
    let (source, target) = (shards.leader(0), shards.leader(1));
    shards.0.stall(source, target);
    assert_eq!(shards.ask(0, "SHARDS BALANCE"), "+OK");
    let (witness, none) = ((source + 1) % 3, [""; 0]);
    shards.0.advance(Millis(55_000));
    assert_eq!(problems(&mut shards, witness), none);
    shards.0.advance(Millis(6000));
    assert_eq!(problems(&mut shards, witness), ["move_stuck"]);
}
