//! What the last release lacks is refused while a member runs that release, and shuts it out afterwards.

use base::protocol::Protocol;
use data::rdb::{self, Producers, Stream, Value};

use crate::stage::Stage;

/// Each of these succeeds once the stream `K0a` exists. Some only run a command, and others store something new.
const NEW_COMMANDS: [&str; 14] = [
    "LMOVEM K0l K0m LEFT LEFT COUNT 1 OBO",
    "BLMOVEM K0l K0m LEFT LEFT 0.01 COUNT 1 OBO",
    "ZMOVE K0y K0z MIN",
    "BZMOVE K0y K0z MIN 0.01",
    "ZMOVEMEMBER K0y K0z MEMBERS 1 a",
    "SDIFFCARD 1 K0s",
    "SUNIONCARD 1 K0s",
    "XNACK K0a g FAIL IDS 1 1-1",
    "EVAL \"return redis.call('XNACK', KEYS[1], 'g', 'FAIL', 'IDS', 1, '1-1')\" 1 K0a",
    "XADD K0a IDMP shop 7 * f v",
    "EVAL \"return redis.call('XADD', KEYS[1], 'IDMPAUTO', 'till', '*', 'f', 'v')\" 1 K0a",
    "MULTI\r\nXADD K0a IDMP kiosk 7 * f v\r\nEXEC",
    "XIDMPRECORD K0a shop 8 1-1",
    "XCFGSET K0a IDMP-MAXSIZE 5",
];

fn restart(stage: &mut Stage, node: usize, protocol: Protocol) {
    stage.cluster.crash(node);
    stage.cluster.set_protocol(node, protocol);
    stage.cluster.restart(node);
    stage.cluster.wake(node);
    stage.run(3000);
}

/// Returns the replies to `NEW_COMMANDS`, and to the RESTORE of a stream with settings for producers.
fn replies(stage: &mut Stage, node: usize) -> Vec<String> {
    let producers = Producers { ids_max: 5, ..Producers::default() };
    let payload = rdb::dump(&Value::Stream(Box::new(Stream { producers, ..Stream::default() })));
    let escaped: String = payload.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    let restore = format!("RESTORE K0b 0 \"{escaped}\"");
    let ask = |request| {
        let client = stage.send(node, request);
        stage.run(100);
        stage.heard_in_full(client)
    };
    NEW_COMMANDS.into_iter().chain([&*restore]).map(ask).collect()
}

fn has_extended_stream(stage: &Stage, node: usize) -> bool {
    stage.cluster.node(node).is_some_and(|node| node.tables().has_had_extended_streams)
}

fn check_upgrade(stage: &mut Stage, old: usize) {
    restart(stage, old, Protocol::OLDEST);
    let (leader, [_, follower]) = (stage.leader(0), stage.followers(0));
    assert_eq!(stage.ask(leader, "XADD K0a 1-1 f v\r\nXGROUP CREATE K0a g 0"), "1-1 +OK");
    for reply in [leader, follower].into_iter().flat_map(|node| replies(stage, node)) {
        assert!(reply.contains("upgrade all members first"), "{reply}");
    }
    assert!(!has_extended_stream(stage, leader));
    assert_eq!(stage.ask(leader, "XLEN K0a\r\nEXISTS K0b"), ":1 :0");

    restart(stage, old, Protocol::NEWEST);
    for reply in replies(stage, follower) {
        assert!(!reply.is_empty() && !reply.lines().any(|line| line.starts_with('-')), "{reply}");
    }
    assert_eq!(stage.ask(old, "XLEN K0a\r\nEXISTS K0b"), ":4 :1");
}

#[test]
fn new_commands_wait_for_the_last_member_which_then_cannot_go_back() {
    let mut stage = Stage::new(1, 3);
    let [old, other] = stage.followers(0);
    check_upgrade(&mut stage, old);
    restart(&mut stage, old, Protocol::OLDEST);
    assert!(stage.ask(other, "INFO replication").contains("link=down"));
    assert_eq!(stage.ask(other, "XCFGSET K0a IDMP-MAXSIZE 6"), "+OK");

    restart(&mut stage, old, Protocol::NEWEST);
    assert!(stage.ask(old, "XINFO STREAM K0a").contains("idmp-maxsize :6"));
}

#[test]
fn new_commands_wait_for_the_members_of_other_shards() {
    let mut stage = Stage::balanced(2, 3);
    let [old, _] = stage.followers(1);
    check_upgrade(&mut stage, old);
}

#[test]
fn producers_do_not_move_to_a_shard_with_an_older_member() {
    let mut stage = Stage::new(2, 3);
    let adds = ["K0a", "K1a", "K2a", "K3a"].map(|key| format!("XADD {key} IDMP shop 7 * f v"));
    let ids = adds.each_ref().map(|add| stage.ask(0, add));
    let [old, _] = stage.followers(1);
    restart(&mut stage, old, Protocol::OLDEST);
    stage.add(1);
    stage.run(3000);
    assert!((3..6).all(|node| !has_extended_stream(&stage, node)));

    restart(&mut stage, old, Protocol::NEWEST);
    stage.until_owned(3, 3);
    assert!(stage.run_until(10_000, |stage| has_extended_stream(stage, old)));
    assert_eq!(adds.each_ref().map(|add| stage.ask(old, add)), ids);
}
