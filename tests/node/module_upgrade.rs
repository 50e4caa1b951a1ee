//! JSON, Bloom filters and search while a member runs the last release.

use base::protocol::Protocol;

use crate::stage::Stage;

const WRITES: [&str; 4] = [
    "JSON.SET a $ 1",
    "BF.ADD b x",
    "FT.CREATE i SCHEMA t TAG",
    "EVAL \"return redis.call('JSON.SET', KEYS[1], '$', 1)\" 1 c",
];

fn restart(stage: &mut Stage, node: usize, protocol: Protocol) {
    stage.cluster.crash(node);
    stage.cluster.set_protocol(node, protocol);
    stage.cluster.restart(node);
    stage.cluster.wake(node);
    stage.run(3000);
}

/// Returns the replies to `WRITES`, and to the RESTORE of a document.
fn write(stage: &mut Stage, node: usize) -> Vec<String> {
    let fields = vec![data::rdb::ModuleField::String(b"1".into())];
    let value =
        data::rdb::ModuleValue { kind: data::store::strong::Kind::Json, version: 3, fields };
    let payload = data::rdb::dump(&data::rdb::Value::Module(value));
    let restore = format!("RESTORE d 0 \"{}\"", payload.escape_ascii());
    let ask = |request| {
        let client = stage.cluster.connect(node);
        stage.cluster.send(client, format!("{request}\r\n").as_bytes());
        stage.heard_in_full(client)
    };
    WRITES.into_iter().chain([&*restore]).map(ask).collect()
}

fn check_upgrade(stage: &mut Stage, old: usize) {
    restart(stage, old, Protocol::OLDEST);
    let (leader, [_, follower]) = (stage.leader(0), stage.followers(0));
    for reply in [leader, follower].into_iter().flat_map(|node| write(stage, node)) {
        assert!(reply.contains("upgrade all members first"), "{reply}");
    }
    assert_eq!(stage.ask(leader, "EXISTS a b c d"), ":0");
    restart(stage, old, Protocol::NEWEST);
    for reply in write(stage, follower) {
        assert!(reply.starts_with(['+', ':']), "{reply}");
    }
}

#[test]
fn modules_wait_for_the_last_member_which_then_cannot_go_back() {
    let mut stage = Stage::new(1, 3);
    let [old, other] = stage.followers(0);
    check_upgrade(&mut stage, old);
    stage.run(200);
    restart(&mut stage, old, Protocol::OLDEST);
    assert!(stage.ask(other, "INFO replication").contains("link=down"));
    assert_eq!(stage.ask(other, "JSON.SET a $ 2"), "+OK");
}

#[test]
fn modules_wait_for_the_members_of_other_shards() {
    let mut stage = Stage::balanced(2, 3);
    let [old, _] = stage.followers(1);
    check_upgrade(&mut stage, old);
}

fn has_had_modules(stage: &Stage, node: usize) -> bool {
    stage.cluster.node(node).is_some_and(|node| node.tables().has_had_modules())
}

fn list_shards(stage: &mut Stage) -> String {
    let client = stage.send(0, "SHARDS");
    stage.heard_in_full(client)
}

#[test]
fn a_first_use_ends_the_join_of_an_older_cluster() {
    let mut stage = Stage::new(2, 3);
    restart(&mut stage, 3, Protocol::OLDEST);
    // The cluster agrees to join, but can't commit that yet.
    let leader = stage.leader(1);
    stage.add(1);
    assert!(stage.run_until(2000, |stage| {
        stage.cluster.node(leader).is_some_and(|node| node.tables().shard_state().is_some())
    }));
    stage.mute_leader(1);
    assert_eq!(stage.ask(0, "FT.CREATE i SCHEMA t TAG"), "+OK");
    stage.cluster.heal();
    stage.run(3000);
    assert!((3..6).all(|node| !has_had_modules(&stage, node)));
    let listed = list_shards(&mut stage);
    assert!(listed.contains("upgrade it first"), "{listed}");

    restart(&mut stage, 3, Protocol::NEWEST);
    stage.add(1);
    stage.until_owned(3, 3);
    stage.run(300);
    assert_eq!(stage.ask(3, "FT.SEARCH i *"), ":0");
}

#[test]
fn documents_do_not_move_to_a_shard_with_an_older_member() {
    let mut stage = Stage::new(3, 3);
    stage.add(1);
    stage.run(300);
    // Shard 0 has had no document, so it lets the older cluster join.
    assert_eq!(stage.ask(0, "JSON.SET K2a $ 1"), "+OK");
    assert_eq!(stage.ask(0, "JSON.SET K3a $ 1"), "+OK");
    let [old, _] = stage.followers(2);
    restart(&mut stage, old, Protocol::OLDEST);
    stage.add(2);
    stage.run(3000);
    assert!((6..9).all(|node| !has_had_modules(&stage, node)));
    let listed = list_shards(&mut stage);
    assert!(listed.contains("upgrade it"), "{listed}");

    restart(&mut stage, old, Protocol::NEWEST);
    assert!(stage.run_until(10_000, |stage| has_had_modules(stage, old)));
    assert_eq!(stage.ask(old, "JSON.GET K3a"), "1");
}

#[test]
fn only_the_first_use_waits_for_a_shard_of_unknown_release() {
    let mut stage = Stage::balanced(2, 1);
    stage.kill(1);
    restart(&mut stage, 0, Protocol::NEWEST);
    assert_eq!(stage.ask(0, "JSON.SET K0a $ 1"), "-NOREPLICAS");
    assert_eq!(stage.ask(0, "FT.CREATE i SCHEMA t TAG"), "-NOREPLICAS");
    assert_eq!(stage.ask(0, "JSON.GET K0a"), "$-1");
    // In a transaction, the refusal is a runtime error of the one command.
    let transaction = "MULTI\r\nJSON.SET K0a $ 1\r\nEXISTS K0a\r\nEXEC";
    assert_eq!(stage.ask(0, transaction), "+OK +QUEUED +QUEUED -NOREPLICAS :0");
    assert!(!has_had_modules(&stage, 0));

    stage.cluster.restart(1);
    stage.cluster.wake(1);
    stage.run(3000);
    assert_eq!(stage.ask(0, "JSON.SET K0a $ 1"), "+OK");
    stage.kill(1);
    restart(&mut stage, 0, Protocol::NEWEST);
    assert_eq!(stage.ask(0, "JSON.SET K0a $ 2"), "+OK");
}
