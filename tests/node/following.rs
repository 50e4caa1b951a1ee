//! FOLLOW in a cluster: through failovers, and with several shards.

use crate::stage::Stage;

/// Returns the escaped payload with the commands, which are separated by commas.
pub(crate) fn payload(commands: &str) -> String {
    let bulk = |word: &str| {
        // `Stage` replaces `K0` by a tag of three bytes.
        format!("${}\\r\\n{word}\\r\\n", word.len() + usize::from(word.starts_with('K')))
    };
    let array = |command: &str| {
        let words = Vec::from_iter(command.split(' ').map(bulk));
        format!("*{}\\r\\n{}", words.len(), words.concat())
    };
    commands.split(',').map(array).collect()
}

/// Returns FOLLOW APPLY with the commands. Position 0 stands for none.
pub(crate) fn apply(slot: u32, expected: usize, commands: &str) -> String {
    let payload = payload(commands);
    let old = if expected == 0 { String::new() } else { expected.to_string() };
    format!("FOLLOW APPLY {slot} s \"{old}\" {} \"{payload}\"", expected + 1)
}

fn keys_at(stage: &Stage, node: usize) -> u64 {
    stage.cluster.node(node).expect("it is up").tables().keys.totals().keys
}

#[test]
fn a_batch_that_is_repeated_after_a_failover_takes_effect_once() {
    let mut stage = Stage::new(1, 3);
    assert_eq!(stage.ask(0, "FOLLOW START old"), "+OK");
    for round in 0..6 {
        let (leader, [follower, _]) = (stage.leader(0), stage.followers(0));
        let batch = apply(0, round, "INCR a,INCR b");
        if round % 2 == 0 {
            stage.mute_leader(0);
        }
        stage.send(leader, &batch);
        stage.run(20);
        stage.kill(leader);
        stage.cluster.restart(leader);
        stage.cluster.wake(leader);
        stage.run(1000);
        // A batch that has not reached the followers may be lost. One that has is committed.
        let outcome = stage.ask(follower, &batch);
        assert!(outcome == "-POSITION" || (outcome == "+OK" && round % 2 == 0), "{outcome}");
        assert_eq!(stage.ask(leader, "MGET a b"), format!("{0} {0}", round + 1));
        assert_eq!(stage.ask(leader, "SET a 0"), "-READONLY");
    }
}

#[test]
fn nothing_expires_until_the_cluster_stops_following() {
    let mut stage = Stage::new(1, 3);
    assert_eq!(stage.ask(0, "FOLLOW START old"), "+OK");
    assert_eq!(stage.ask(1, &apply(0, 0, "PEXPIREAT K0 5,PEXPIRE K1 100")), "+OK");
    stage.run(1000);
    for node in 0..3 {
        assert_eq!(stage.ask(node, "MGET K0 K1 K2"), "$-1 $-1 old");
        assert_eq!(keys_at(&stage, node), 4);
    }
    assert_eq!(stage.ask(1, &apply(0, 1, "PERSIST K1")), "+OK");
    assert_eq!(stage.ask(2, "FOLLOW STOP"), "+OK");
    stage.run(1000);
    assert_eq!([0, 1, 2].map(|node| keys_at(&stage, node)), [3; 3]);
    assert_eq!(stage.ask(0, "GET K1"), "old");
}

#[test]
fn a_blocked_client_takes_nothing_that_the_source_has_pushed() {
    let mut stage = Stage::new(1, 3);
    let blocked = stage.send(1, "BLPOP jobs 0");
    stage.run(100);
    assert_eq!(stage.ask(0, "FOLLOW START old"), "+OK");
    assert_eq!(stage.ask(0, &apply(0, 0, "RPUSH jobs one")), "+OK");
    assert_eq!(stage.heard(blocked), "-READONLY");
    assert_eq!(stage.ask(2, "LLEN jobs"), ":1");
}

#[test]
fn every_shard_follows_and_has_its_own_positions() {
    let mut stage = Stage::balanced(2, 3);
    assert_eq!(stage.ask(4, "FOLLOW START old"), "+OK");
    for key in ["K0", "K3"] {
        assert_eq!(stage.ask(1, &format!("DEL {key}")), "-READONLY");
    }
    assert_eq!(stage.ask(5, &apply(0, 0, "RENAME K0 K1")), "+OK");
    assert_eq!(stage.ask(0, &apply(2, 0, "MSET K2 new K3 new")), "+OK");
    assert_eq!(stage.ask(0, &apply(3, 1, "DEL K2,DEL K1")), "-ERR");
    assert_eq!(stage.ask(0, &apply(3, 1, "FUNCTION FLUSH")), "-ERR");
    assert_eq!(stage.ask(0, "MGET K0 K1 K2 K3"), "$-1 old new new");
    assert_eq!(stage.ask(0, &apply(3, 1, "FLUSHALL")), "+OK");
    assert_eq!(stage.ask(0, "DBSIZE"), ":1");
    assert_eq!(stage.ask(3, "FOLLOW STATUS"), ":0 old :0 :1 s 1 :1 old :2 :3 s 2");
    assert_eq!(stage.ask(3, "SHARDS REMOVE 1"), "-ERR");
    assert_eq!(stage.ask(2, "FOLLOW STOP"), "+OK");
    assert_eq!(stage.ask(2, "MSET K0 a K3 b"), "+OK");
}

#[test]
fn following_does_not_start_before_the_slots_have_moved() {
    let mut stage = Stage::new(2, 3);
    assert_eq!(stage.ask(0, "SHARDS STOP"), "+OK");
    stage.add(1);
    stage.run(300);
    assert_eq!(stage.ask(0, "FOLLOW START old"), "-ERR");
    assert_eq!(stage.ask(0, "SHARDS BALANCE"), "+OK");
    stage.run(1000);
    assert_eq!(stage.ask(0, "FOLLOW START old"), "+OK");
}

#[test]
fn an_epoch_that_has_ended_never_begins_again() {
    let mut stage = Stage::balanced(2, 3);
    assert_eq!(stage.ask(4, "FOLLOW START quorate://a:1 1"), "-ERR", "the cluster has keys");
    assert_eq!(stage.ask(4, "FOLLOW START quorate://a:1 2"), "+OK");
    assert_eq!(stage.ask(0, &apply(0, 0, "SET K0 new")), "+OK");
    assert_eq!(stage.ask(1, "FOLLOW START quorate://b:1 2"), "+OK");
    let status = ":0 quorate://b:1 :0 :1 s 1 :2 b:1 :1 quorate://b:1 :2 :3 :2 b:1";
    assert_eq!(stage.ask(3, "FOLLOW STATUS"), status);
    assert_eq!(stage.ask(3, "ACL SETUSER joe"), "-READONLY");
    let feeds =
        |node: &usize| stage.cluster.node(*node).is_some_and(|it| it.feeder_task().is_some());
    assert_eq!(Vec::from_iter((0..6).filter(feeds)), [stage.leader(0)]);

    assert_eq!(stage.ask(2, "FOLLOW STOP IFEPOCH 1"), "-CONFLICT");
    assert_eq!(stage.ask(2, "FOLLOW STOP IFEPOCH 2"), "+OK");
    assert_eq!(stage.ask(2, "FLUSHALL"), "+OK");
    for epoch in 0..3 {
        assert_eq!(stage.ask(5, &format!("FOLLOW START quorate://a:1 {epoch}")), "-CONFLICT");
    }
    assert_eq!(stage.ask(5, "FOLLOW START fence IFEPOCH 0"), "-CONFLICT");
    assert_eq!(stage.ask(2, "MSET K0 a K3 b"), "+OK");
}

#[test]
fn raised_versions_go_on_rising_through_failovers_and_a_new_shard() {
    let (mut stage, mut last) = (Stage::new(2, 3), String::new());
    for (slot, of_source) in [(0, 1_u128 << 110), (3, 1 << 120)] {
        last = last.max(format!("{of_source:032x}"));
        assert_eq!(stage.ask(0, "FOLLOW START old"), "+OK");
        assert_eq!(stage.ask(0, &apply(slot, 0, &format!("FOLLOW RAISE {last}"))), "+OK");
        assert_eq!(stage.ask(0, "FOLLOW STOP"), "+OK");
        for step in 0..3 {
            match (slot, step) {
                (_, 0) => {}
                (0, 2) => stage.add(1),
                _ => {
                    let leader = stage.leader(usize::from(slot > 0));
                    stage.kill(leader);
                    stage.cluster.restart(leader);
                }
            }
            stage.run(3000);
            assert_eq!(stage.ask(0, "MSET K0 x K3 x"), "+OK");
            // Each leader needs a high half of its own, or it could repeat a version that was never committed.
            let version = stage.ask(0, "VERSION K3");
            assert!(version[..16] > last[..16], "{version} after {last}");
            last = version;
        }
    }
}
