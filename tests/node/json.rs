//! JSON documents with shards, and their keyspace events.

use crate::stage::Stage;

#[test]
fn documents_move_with_their_slots_and_are_read_from_all_shards() {
    let mut stage = Stage::new(2, 1);
    let long = "x".repeat(20_000);
    for slot in 0..4 {
        assert_eq!(stage.ask(0, &format!("JSON.SET K{slot}j $ '[\"{long}\",{slot}]'")), "+OK");
    }
    stage.add(1);
    stage.until_owned(1, 3);
    stage.run(1000);
    for node in 0..2 {
        assert_eq!(stage.ask(node, "JSON.MGET K3j K0j K2none K1 K2j $[1]"), "[3] [0] $-1 $-1 [2]");
        assert_eq!(stage.ask(node, "JSON.MGET K3j K0j $["), "-ERR");
        assert_eq!(stage.ask(node, "JSON.MSET K3j $ 1 K0j $ 1"), "-CROSSSLOT");
    }
}

#[test]
fn a_change_publishes_one_event() {
    let mut stage = Stage::new(1, 3);
    let [follower, _] = stage.followers(0);
    for node in 0..3 {
        assert_eq!(stage.ask(node, "CONFIG SET notify-keyspace-events Kdg"), "+OK");
    }
    let subscriber = stage.send(follower, "SUBSCRIBE __keyspace@0__:j");
    stage.heard(subscriber);
    for request in
        ["SET j $ [1]", "SET j $ 2 NX", "NUMINCRBY j $.* 0", "TOGGLE j $.*", "ARRPOP j", "FORGET j"]
    {
        stage.ask(follower, &format!("JSON.{request}"));
    }
    let events = stage.heard(subscriber).replace("message __keyspace@0__:j ", "");
    assert_eq!(events, "json.set json.numincrby json.arrpop json.del");
}
