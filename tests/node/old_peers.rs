//! Nodes of the last release are accepted, and those of earlier ones are told how to upgrade.

use base::protocol::Protocol;

use crate::stage::Stage;

const TOO_OLD: Protocol = Protocol(Protocol::OLDEST.0 - 1);

fn restart(stage: &mut Stage, node: usize, protocol: Protocol) {
    stage.cluster.crash(node);
    stage.cluster.set_protocol(node, protocol);
    stage.cluster.restart(node);
    stage.cluster.wake(node);
    stage.run(3000);
}

fn ask_in_full(stage: &mut Stage, node: usize, request: &str) -> String {
    let client = stage.send(node, request);
    stage.heard_in_full(client)
}

#[test]
fn a_member_that_is_too_old_gets_no_data_until_it_is_upgraded() {
    let mut stage = Stage::new(1, 3);
    let [old, other] = stage.followers(0);
    restart(&mut stage, old, TOO_OLD);
    assert_eq!(stage.ask(other, "JSON.SET a $ 1\r\nACL SETUSER ann"), "+OK +OK");
    assert!(stage.ask(other, "INFO replication").contains("link=down"));
    let status = ask_in_full(&mut stage, old, "STATUS");
    assert!(status.contains("uses version 19") && status.contains("quorate 0.2.0"), "{status}");

    restart(&mut stage, old, Protocol::OLDEST);
    assert_eq!(stage.ask(old, "JSON.GET a\r\nACL USERS"), "1 ann default");
}

#[test]
fn a_cluster_that_is_too_old_does_not_become_a_shard() {
    let mut stage = Stage::new(2, 1);
    restart(&mut stage, 1, TOO_OLD);
    stage.add(1);
    stage.run(3000);
    let listed = ask_in_full(&mut stage, 0, "SHARDS");
    assert!(listed.contains(&Protocol::too_old("a member of it")), "{listed}");

    restart(&mut stage, 1, Protocol::OLDEST);
    stage.add(1);
    stage.until_owned(1, 3);
}

#[test]
fn a_shard_that_is_too_old_is_refused_and_shown() {
    let mut stage = Stage::balanced(2, 1);
    restart(&mut stage, 1, TOO_OLD);
    let client = stage.send(1, "SET K0a 1");
    stage.run(5000);
    assert!(stage.heard_in_full(client).starts_with('-'));
    assert_eq!(stage.ask(0, "EXISTS K0a"), ":0");
    let status = ask_in_full(&mut stage, 0, "STATUS");
    assert!(status.contains(&Protocol::too_old("a member of shard 1")), "{status}");

    restart(&mut stage, 1, Protocol::OLDEST);
    assert_eq!(stage.ask(1, "SET K0a 1"), "+OK");
}
