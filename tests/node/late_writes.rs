//! The writes of clients that have left during CLIENT PAUSE or a long turn, and the end of a pause at a failover.

use base::{probe::Mutant, time::Millis};

use crate::three::{Three, holds_but_not_with};

/// Longer than a request waits for a majority.
const LONG: Millis = Millis(3000);

/// Connects a client that sends a write and closes its side. The node has not read that yet.
fn write_and_leave(three: &mut Three, node: usize, db: u8) -> usize {
    let client = three.client(node, &format!("SELECT {}", harness::select_number(db)), "+OK");
    three.cluster.send(client, b"SET k old\r\n");
    three.cluster.half_close(client);
    client
}

#[test]
fn a_busy_leader_runs_the_write_of_a_client_that_has_left_and_a_busy_follower_does_not() {
    for db in 0..3 {
        for (node, expected) in [(0, "+OK"), (1, "-NOREPLICAS")] {
            let mut three = Three::new();
            let left = write_and_leave(&mut three, node, db);
            three.be_busy(&[node], LONG);
            three.cluster.report_late_hang_ups(three.nodes[node]);
            let reply = three.heard(left, 100);
            assert!(reply.starts_with(expected), "node {node}, database {db}: {reply}");
        }
    }
}

#[test]
fn a_leader_that_was_replaced_in_a_long_turn_does_not_overwrite_a_newer_write() {
    // A leader that is cut off sees no sign of its successor, and logs the write.
    for (db, is_cut_off) in [(0, false), (1, false), (2, false), (0, true)] {
        holds_but_not_with(Mutant::RunsAbandonedWrites, || {
            let mut three = Three::new();
            let other = three.client(1, &format!("SELECT {}", harness::select_number(db)), "+OK");
            let left = write_and_leave(&mut three, 0, db);
            three.isolate(0);
            let busy = three.cluster.freeze(three.nodes[0]);
            three.cluster.advance(LONG);
            assert_eq!(three.say(other, "SET k new"), "+OK");
            if !is_cut_off {
                three.cluster.heal();
            }
            three.cluster.thaw(three.nodes[0], busy);
            let (node, now) = three.cluster.drive(three.nodes[0]).expect("it runs");
            node.handle_long_turn(now);
            three.cluster.report_late_hang_ups(three.nodes[0]);
            three.cluster.advance(Millis(10));
            three.cluster.heal();
            let (reply, value) = (three.heard(left, 3000), three.say(other, "GET k"));
            println!("database {db}, cut off {is_cut_off}: {reply}, {value}");
            reply.starts_with("-NOREPLICAS") && value == "new"
        });
    }
}

#[test]
fn a_pause_ends_without_the_writes_of_clients_that_have_left() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, "RPUSH jobs a\r\nCLIENT PAUSE 500 WRITE"), ":1 +OK");
    let left = three.wait(1, "INCR n\r\nBRPOP jobs 0\r\nMULTI\r\nINCR n\r\nEXEC\r\nLLEN jobs");
    let waiting = three.wait(1, "INCR n");
    three.cluster.half_close(left);
    assert_eq!(three.heard(waiting, 600), ":1");
    let refused = "-NOREPLICAS the connection was closed while this node was paused, frozen or busy; not written";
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
