//! CLIENT PAUSE, and the setting `timeout`, on three nodes in memory.

use base::time::Millis;

use crate::three::Three;

#[test]
fn a_write_pause_holds_the_writes_of_all_nodes_without_a_deadline() {
    let mut three = Three::new();
    assert_eq!(three.ask(1, "SET k old\r\nCLIENT PAUSE 100000 WRITE"), "+OK +OK");
    let writers = [0, 1, 2].map(|node| three.wait(node, "INCR n"));
    let eventual = three.client(2, "SELECT 1002\r\nSET k v", "+OK");
    three.cluster.advance(Millis(60_000));
    for node in 0..3 {
        assert_eq!(three.ask(node, "GET k\r\nEXISTS n"), "old :0");
    }
    assert!(three.ask(2, "INFO clients").contains("blocked_clients:2"));
    assert_eq!(three.ask(0, "CLIENT UNPAUSE"), "+OK");
    let mut replies = writers.map(|client| three.heard(client, 10));
    replies.sort();
    assert_eq!(replies, [":1", ":2", ":3"]);
    assert_eq!(three.heard(eventual, 10), "+OK");
}

#[test]
fn a_write_pause_holds_only_what_may_write() {
    let mut three = Three::new();
    let transaction = three.client(1, "MULTI\r\nSET k v", "+OK +QUEUED");
    assert_eq!(three.ask(1, "CLIENT PAUSE 1000 WRITE"), "+OK");
    assert_eq!(three.say(transaction, "EXEC"), "");
    let held = ["EVAL 'return 0' 0", "PUBLISH c m", "PFCOUNT h"].map(|line| three.wait(1, line));
    assert_eq!(three.ask(1, "MULTI\r\nEXISTS k\r\nEXEC"), "+OK +QUEUED :0");
    assert_eq!(three.ask(1, "EVAL_RO 'return 1' 0"), ":1");
    assert_eq!(three.ask(1, r##"EVAL "#!lua flags=no-writes\nreturn 2" 0"##), ":2");
    assert!(three.ask(1, "SET k").starts_with("-ERR wrong number of arguments"));
    assert_eq!(three.heard(transaction, 1000), "+OK");
    assert_eq!(held.map(|client| three.heard(client, 0)), [":0", ":0", ":0"]);
}

#[test]
fn a_second_pause_keeps_the_stricter_mode_and_the_later_end() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, "CLIENT PAUSE 1000 WRITE"), "+OK");
    assert_eq!(three.ask(1, "CLIENT PAUSE 100 ALL"), "+OK");
    let client = three.wait(2, "PING");
    assert!(!three.ask(2, "STATUS").is_empty());
    assert_eq!(three.heard(client, 800), "");
    assert_eq!(three.heard(client, 300), "+PONG");
}

#[test]
fn a_pause_is_confirmed_only_after_earlier_writes() {
    let mut three = Three::new();
    three.nodes.into_iter().for_each(|node| three.cluster.stall_disk(node, true));
    let writer = three.wait(2, "SET k v");
    let operator = three.wait(1, "CLIENT PAUSE 5000 WRITE");
    assert_eq!(three.heard(operator, 50), "");
    three.nodes.into_iter().for_each(|node| three.cluster.stall_disk(node, false));
    assert_eq!([three.heard(writer, 200), three.heard(operator, 0)], ["+OK", "+OK"]);
}

#[test]
fn a_held_write_outlasts_a_failover_and_a_missing_member_is_reported() {
    let mut three = Three::new();
    assert_eq!(three.ask(1, "CLIENT PAUSE 100000 WRITE"), "+OK");
    let writer = three.wait(1, "SET k v");
    three.cluster.crash(three.nodes[0]);
    assert_eq!(three.heard(writer, 20_000), "");
    assert!(three.ask(2, "CLIENT PAUSE 10 WRITE").starts_with("-INDOUBT not confirmed by"));
    assert!(three.ask(2, "CLIENT UNPAUSE").starts_with("-INDOUBT not confirmed by"));
    assert_eq!(three.heard(writer, 100), "+OK");
    assert_eq!(three.ask(2, "CLIENT UNPAUSE"), "+OK");
}

#[test]
fn no_key_expires_in_the_background_during_a_pause() {
    let mut three = Three::new();
    assert_eq!(three.ask(1, "SET k v PX 100\r\nCLIENT PAUSE 2000 WRITE"), "+OK +OK");
    three.cluster.advance(Millis(1000));
    assert!(three.ask(0, "INFO stats").contains("expired_keys:0"));
    three.cluster.advance(Millis(2000));
    assert!(three.ask(0, "INFO stats").contains("expired_keys:1"));
}

#[test]
fn the_timeout_closes_only_idle_clients() {
    let mut three = Three::new();
    let idle = three.client(1, "CONFIG SET timeout 2", "+OK");
    let active = three.client(1, "PING", "+PONG");
    let subscriber = three.client(1, "SUBSCRIBE c", "subscribe c :1");
    let monitor = three.client(1, "MONITOR", "+OK");
    let blocked = three.wait(1, "BLPOP q 0");
    three.cluster.advance(Millis(1500));
    assert!(!three.cluster.is_closed(idle));
    for _ in 0..5 {
        assert_eq!(three.say(active, "PING"), "+PONG");
        three.cluster.advance(Millis(1500));
    }
    let clients = [idle, active, subscriber, monitor, blocked];
    assert_eq!(clients.map(|it| three.cluster.is_closed(it)), [true, false, false, false, false]);

    // The time counts from the reply.
    assert_eq!(three.ask(0, "RPUSH q a"), ":1");
    assert_eq!(three.heard(blocked, 1500), "q a");
    assert!(!three.cluster.is_closed(blocked));
    three.cluster.advance(Millis(2000));
    assert!(three.cluster.is_closed(blocked));
}
