//! CLIENT KILL with SCOPE, and the counters of CLIENT LIST.

use base::time::Millis;

use crate::{stage::Stage, three::Three};

#[test]
fn only_the_scope_cluster_closes_the_connections_of_other_members() {
    let mut three = Three::new();
    three.ask(0, "ACL SETUSER bob on nopass +@all");
    three.cluster.advance(Millis(500));
    let bobs = [0, 1, 1, 2].map(|node| three.client(node, "AUTH bob x", "+OK"));
    let other = three.client(2, "PING", "+PONG");
    assert_eq!(three.ask(0, "CLIENT KILL USER bob"), ":1");
    assert_eq!(bobs.map(|client| three.cluster.is_closed(client)), [true, false, false, false]);
    assert_eq!(three.ask(2, "CLIENT KILL USER bob SCOPE CLUSTER"), ":3");
    assert_eq!(bobs.map(|client| three.cluster.is_closed(client)), [true; 4]);
    assert_eq!(three.say(other, "PING"), "+PONG");
}

#[test]
fn an_address_needs_no_port_if_there_is_a_scope() {
    let mut three = Three::new();
    let [own, ..] = [1, 1, 2].map(|node| three.client(node, "PING", "+PONG"));
    assert_eq!(three.say(own, "CLIENT KILL ADDR 127.0.0.1"), ":0");
    assert_eq!(three.say(own, "CLIENT KILL ADDR 127.0.0.2 SCOPE CLUSTER"), ":0");
    assert_eq!(three.say(own, "CLIENT KILL ADDR 127.0.0.1 SCOPE NODE"), ":1");
    assert_eq!(three.say(own, "CLIENT KILL ADDR 127.0.0.1 SKIPME no SCOPE CLUSTER"), ":2");
    assert!(three.cluster.is_closed(own));
}

#[test]
fn a_member_that_does_not_answer_is_named() {
    let mut three = Three::new();
    three.client(0, "PING", "+PONG");
    three.isolate(2);
    let operator = three.wait(1, "CLIENT KILL USER default SCOPE CLUSTER");
    let reply = three.heard(operator, 1500);
    assert!(reply.starts_with("-INDOUBT connections closed: 1; not confirmed by "), "{reply}");
    assert!(reply.ends_with(&format!(":{} (no answer)", 9000 + three.nodes[2])), "{reply}");
}

#[test]
fn all_members_of_all_shards_close_connections_or_are_named() {
    let mut stage = Stage::balanced(2, 3);
    let operator = stage.send(stage.followers(0)[0], "PING");
    assert_eq!(stage.heard(operator), "+PONG");
    let kill = |stage: &mut Stage| {
        stage.send_more(operator, "CLIENT KILL USER default SCOPE CLUSTER");
        stage.heard_in_full(operator)
    };
    // This closes the connections that have set up the shards.
    assert!(kill(&mut stage).starts_with(':'));
    let clients = [0, 1, 2, 3, 4, 5].map(|node| stage.send(node, "PING"));
    stage.run(10);
    assert_eq!(kill(&mut stage), ":6\r\n");
    assert!(clients.into_iter().all(|client| stage.cluster.is_closed(client)));

    stage.kill(stage.followers(1)[0]);
    stage.run(1000);
    let reply = kill(&mut stage);
    assert!(reply.starts_with("-INDOUBT connections closed: 0; not confirmed by "), "{reply}");
    assert!(reply.ends_with(" (unreachable)\r\n"), "{reply}");
}

#[test]
fn a_connection_counts_its_commands_and_bytes() {
    let mut three = Three::new();
    let client = three.client(1, "PING\r\nMULTI\r\nINCR n\r\nEXEC", "+PONG +OK +QUEUED :1");
    let line = three.say(client, "CLIENT INFO");
    assert!(line.contains(" tot-net-in=40 tot-net-out=29 tot-cmds=4"), "{line}");
}
