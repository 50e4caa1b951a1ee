//! OBJECT FREQ, OBJECT IDLETIME and HOTKEYS, on clusters in memory.

use std::assert_matches;

use base::time::Millis;

use crate::stage::Stage;

/// Returns one cluster of three nodes, which have this eviction policy and no memory limit.
fn with_policy(policy: &str) -> Stage {
    let mut stage = Stage::new(1, 3);
    for node in 0..3 {
        assert_eq!(stage.ask(node, &format!("CONFIG SET maxmemory-policy {policy}")), "+OK");
    }
    stage
}

/// Returns a node's sample from its field `keys` on, without the time of each key.
fn sampled_keys(stage: &mut Stage, node: usize) -> String {
    let sample = stage.ask(node, "HOTKEYS GET");
    let words = sample.split(' ').skip_while(|word| *word != "keys").skip(1);
    let rows = Vec::from_iter(words);
    Vec::from_iter(rows.chunks(5).map(|row| row[..4].join(" "))).join(", ")
}

#[test]
fn every_member_knows_how_often_a_key_is_used() {
    let mut stage = with_policy("allkeys-lfu");
    let [first, second] = stage.followers(0);
    assert_eq!(stage.ask(first, "MSET hot 1 cold 1"), "+OK");
    stage.ask(second, &["GET hot"; 12].join(";"));
    stage.ask(first, "TYPE cold;TTL cold;EXISTS cold;OBJECT ENCODING cold;MEMORY USAGE cold");
    stage.ask(first, "CLIENT NO-TOUCH ON;GET cold;MULTI;GET cold;EXEC");
    stage.ask(first, "MULTI;GET cold;DISCARD");
    for node in 0..3 {
        let asked = "OBJECT FREQ hot;OBJECT FREQ cold;OBJECT FREQ none;OBJECT IDLETIME hot";
        assert_eq!(stage.ask(node, asked), ":7 :5 $-1 -ERR");
    }
    stage.ask(first, "CLIENT NO-TOUCH ON;TOUCH cold");
    assert_eq!(stage.ask(second, "OBJECT FREQ cold"), ":6");
}

#[test]
fn idle_times_are_in_seconds_at_every_level() {
    for db in 0..3 {
        let mut stage = with_policy("volatile-lru");
        let [node, _] = stage.followers(0);
        assert_eq!(stage.ask_in(db, node, "MSET old 1 new 1"), "+OK");
        stage.cluster.advance(Millis(5000));
        assert_eq!(stage.ask_in(db, node, "GET new"), "1");
        let old = stage.ask_in(db, node, "OBJECT IDLETIME old");
        let new = stage.ask_in(db, node, "OBJECT IDLETIME new");
        assert_matches!((&*old, &*new), (":5" | ":6", ":0" | ":1"), "{db}: {old} {new}");
        assert_eq!(stage.ask_in(db, node, "OBJECT FREQ old"), "-ERR");
    }
}

#[test]
fn a_request_is_sampled_once_at_the_node_of_its_client() {
    let mut stage = Stage::balanced(2, 3);
    let [node, _] = stage.followers(0);
    for node in 0..6 {
        assert_eq!(stage.ask(node, "HOTKEYS START METRICS 1 NET DETAILS"), "+OK");
    }
    // These four keys have a slot each, so both shards serve some.
    for db in 0..4 {
        assert_eq!(stage.ask_in(db, node, &format!("SET K{db} v")), "+OK");
        assert_eq!(stage.ask_in(db, node, &format!("GET K{db}")), "v");
    }
    let keys = sampled_keys(&mut stage, node);
    let counts = keys.split(", ").map(|row| Vec::from_iter(row.split(' ').step_by(2)).join(" "));
    assert_eq!(Vec::from_iter(counts), [":0 :2", ":3 :2", ":1001 :2", ":1002 :2"], "{keys}");
    for other in (0..6).filter(|other| *other != node) {
        assert_eq!(sampled_keys(&mut stage, other), "");
    }
}

#[test]
fn a_sample_has_the_keys_of_scripts_and_transactions_and_ends_by_itself() {
    let mut stage = Stage::new(1, 3);
    let [node, _] = stage.followers(0);
    assert_eq!(stage.ask(node, "HOTKEYS START METRICS 1 NET DURATION 2 DETAILS"), "+OK");
    assert_eq!(stage.ask(node, "HOTKEYS START METRICS 1 NET;HOTKEYS RESET"), "-ERR -ERR");
    stage.ask(node, "EVAL return(1) 1 s");
    stage.ask(node, "MULTI;SET a 1;SELECT 3;GET a;EXEC");
    stage.cluster.advance(Millis(2000));
    stage.ask(node, "GET late");
    assert_eq!(sampled_keys(&mut stage, node), ":0 a :1 :32, :0 s :1 :47, :3 a :1 :25");
    assert_eq!(stage.ask(node, "HOTKEYS STOP;HOTKEYS RESET;HOTKEYS GET"), "$-1 +OK $-1");
}

#[test]
fn a_sample_with_a_duration_of_zero_runs_until_it_is_stopped() {
    let mut stage = Stage::new(1, 1);
    assert_eq!(stage.ask(0, "HOTKEYS START METRICS 1 NET DURATION 0"), "+OK");
    stage.cluster.advance(Millis(2000));
    assert_eq!(stage.ask(0, "HOTKEYS STOP"), "+OK");
}

#[test]
fn a_user_sees_only_its_own_keys_in_a_sample() {
    let mut stage = Stage::new(1, 1);
    let start =
        "ACL SETUSER ann on nopass ~app:* +@all;HOTKEYS START METRICS 2 CPU NET COUNT 1 DETAILS";
    assert_eq!(stage.ask(0, start), "+OK +OK");
    stage.ask(0, "SET secret 1;GET secret;GET secret;GET app:1");
    assert!(stage.ask(0, "HOTKEYS GET").contains("secret"));
    let sample = stage.ask(0, "AUTH ann x;HOTKEYS GET");
    assert_eq!(["app:1", "secret"].map(|key| sample.matches(key).count()), [3, 0], "{sample}");
}
