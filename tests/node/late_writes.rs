//! The writes of clients that have left during CLIENT PAUSE, and the end of a pause at a requested failover.

use crate::three::Three;

#[test]
fn a_pause_ends_without_the_writes_of_clients_that_have_left() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, "RPUSH jobs a\r\nCLIENT PAUSE 500 WRITE"), ":1 +OK");
    let left = three.wait(1, "INCR n\r\nBRPOP jobs 0\r\nMULTI\r\nINCR n\r\nEXEC\r\nLLEN jobs");
    let waiting = three.wait(1, "INCR n");
    three.cluster.half_close(left);
    assert_eq!(three.heard(waiting, 600), ":1");
    let refused =
        "-NOREPLICAS the connection was closed while this node was paused or frozen; not written";
    assert_eq!(three.heard(left, 0), format!("{refused} {refused} +OK +QUEUED {refused} :1"));
}

#[test]
fn a_requested_failover_ends_only_a_pause_that_was_sent_to_the_old_leader() {
    for (paused_at, reply) in [(&[0][..], ":1"), (&[1], ""), (&[1, 0], "")] {
        let mut three = Three::new();
        paused_at
            .iter()
            .for_each(|node| assert_eq!(three.ask(*node, "CLIENT PAUSE 9000 WRITE"), "+OK"));
        let client = three.wait(2, "INCR n");
        assert_eq!(three.ask(2, "FAILOVER"), "+OK");
        assert_eq!(three.heard(client, 500), reply);
    }
}
