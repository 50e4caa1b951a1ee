//! Large and slow requests: entries in pieces, busy nodes, and when a waiting request fails.

use std::cell::Cell;

use base::{
    limits::{Limits, Timing},
    probe::Mutant,
    time::Millis,
};
use harness::cluster::Setup;
use node::{Busy, RequestId};

use crate::three::{Three, holds_but_not_with};

/// A script that sets 200 keys, and so logs some twenty pieces.
const FILL: &str = "EVAL \"for n = 1, 200 do redis.call('set', n, ('x'):rep(60)) end \
    return redis.call('incr', KEYS[1])\" 1 runs";

/// Three nodes with small pieces, of which a follower is sent four ahead of its disk.
fn with_small_pieces() -> Three {
    let limits =
        Limits { entry_piece: 1000, entries_window: 4000, entries_kept: 2000, ..Limits::DEFAULT };
    Three::on(Setup { limits, ..Setup::default() })
}

impl Three {
    pub(crate) fn raft(&self, node: usize) -> &raft::Raft {
        self.cluster.node(self.nodes[node]).expect("it runs").raft()
    }

    pub(crate) fn stall_disks(&mut self, nodes: &[usize], is_stalled: bool) {
        nodes.iter().for_each(|node| self.cluster.stall_disk(self.nodes[*node], is_stalled));
    }

    /// Lets the disks of the followers take one window of entries.
    fn write_once(&mut self) {
        for follower in [1, 2] {
            self.cluster.stall(self.nodes[0], self.nodes[follower]);
        }
        self.stall_disks(&[1, 2], false);
        self.cluster.settle();
        self.stall_disks(&[1, 2], true);
        self.cluster.heal();
    }

    pub(crate) fn tell_busy(&mut self, busy: &Busy) {
        for node in self.nodes {
            if let Some((node, now)) = self.cluster.drive(node) {
                node.handle_busy(now, None, busy);
            }
        }
    }

    /// Some nodes take no turn for this long, and their drivers tell the others that they are busy.
    pub(crate) fn be_busy(&mut self, nodes: &[usize], span: Millis) {
        let frozen =
            Vec::from_iter(nodes.iter().map(|node| self.cluster.freeze(self.nodes[*node])));
        let heartbeat = Timing::DEFAULT.heartbeat;
        for _ in 0..span.0 / heartbeat.0 {
            self.cluster.advance(heartbeat);
            frozen.iter().flatten().for_each(|node| self.tell_busy(&node.busy_frame()));
        }
        for (node, frozen) in nodes.iter().zip(frozen) {
            self.cluster.thaw(self.nodes[*node], frozen);
            let (node, now) = self.cluster.drive(self.nodes[*node]).expect("it runs");
            node.handle_long_turn(now);
        }
    }
}

#[test]
fn a_large_request_is_logged_in_pieces_and_survives_restarts() {
    let mut three = with_small_pieces();
    for node in 0..2 {
        let before = three.raft(0).last().index.0;
        assert_eq!(three.ask(node, FILL), format!(":{}", node + 1));
        assert!(three.raft(0).last().index.0 > before + 15);
    }
    three.cluster.advance(Millis(200));
    (0..3).for_each(|node| three.restart(node));
    three.cluster.advance(Millis(3000));
    assert_eq!(three.ask(2, "DBSIZE\r\nGET runs"), ":201 2");
    assert!(three.cluster.agrees());
}

#[test]
fn a_failover_between_two_pieces_leaves_no_part_of_the_request() {
    holds_but_not_with(Mutant::AppliesPiece, || {
        let mut three = with_small_pieces();
        three.stall_disks(&[1, 2], true);
        three.wait(0, "EVAL \"for n = 1, 2000 do redis.call('set', n, 1) end\" 1 runs");
        three.cluster.crash(three.nodes[0]);
        three.stall_disks(&[1, 2], false);
        three.cluster.advance(Millis(1000));
        [1, 2].map(|node| three.ask(node, "DBSIZE")) == [":0"; 2]
    });
}

#[test]
fn a_request_whose_last_piece_is_lost_is_run_again_once() {
    let mut three = with_small_pieces();
    three.stall_disks(&[1, 2], true);
    let client = three.wait(0, FILL);
    three.isolate(0);
    three.stall_disks(&[1, 2], false);
    assert_eq!(three.heard(client, 800), "");
    three.cluster.heal();
    assert_eq!(three.heard(client, 900), ":1");
    assert_eq!(three.ask(1, "DBSIZE\r\nGET runs"), ":201 1");
}

#[test]
fn the_commit_index_never_rests_on_a_piece() {
    holds_but_not_with(Mutant::CommitsPiece, || {
        let mut three = with_small_pieces();
        let before = three.raft(0).commit();
        three.stall_disks(&[1, 2], true);
        let client = three.wait(0, FILL);
        three.write_once();
        assert_eq!(three.heard(client, 10), "");
        assert!(three.raft(1).durable() > before);
        three.raft(0).commit() == before
    });
}

#[test]
fn a_slower_follower_gets_the_pieces_and_no_snapshot() {
    let mut three = with_small_pieces();
    three.stall_disks(&[2], true);
    assert_eq!(three.ask(0, FILL), ":1");
    assert!(three.raft(0).entry(three.raft(2).durable().next()).is_some());
}

#[test]
fn a_request_waits_as_long_as_its_pieces_get_further() {
    for node in 0..2 {
        let mut three = with_small_pieces();
        three.stall_disks(&[1, 2], true);
        let client = three.wait(node, FILL);
        for _ in 0..3 {
            assert_eq!(three.heard(client, 8000), "");
            three.write_once();
        }
        three.stall_disks(&[1, 2], false);
        assert_eq!(three.heard(client, 100), ":1");
    }
}

#[test]
fn a_write_is_in_doubt_when_nothing_is_committed_for_the_progress_timeout() {
    let mut three = Three::new();
    three.stall_disks(&[0, 1, 2], true);
    let clients = [0, 1].map(|node| three.wait(node, "SET k v"));
    assert_eq!(three.heard(clients[0], 9900), "");
    assert!(three.heard(clients[0], 300).starts_with("-INDOUBT"));
    assert!(three.heard(clients[1], 0).starts_with("-INDOUBT"));
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_and_goes_on_serving_its_clients() {
    let mut three = Three::new();
    three.stall_disks(&[0], true);
    let client = three.client(0, "INCR n", ":1");
    for n in 2..60 {
        three.cluster.send(client, b"INCR n\r\n");
        assert_eq!(three.heard(client, 50), format!(":{n}"));
        three.cluster.send(client, b"GET n\r\n");
        assert_eq!(three.heard(client, 50), n.to_string());
    }
    assert_ne!(three.cluster.leader(), Some(three.nodes[0]));
}

#[test]
fn busy_nodes_cause_no_election_and_no_error() {
    for busy in [&[0][..], &[1, 2]] {
        let mut three = Three::new();
        let (term, idle) = (three.raft(0).term(), usize::from(busy == [0]));
        busy.iter().for_each(|node| three.cluster.stall(three.nodes[idle], three.nodes[*node]));
        let clients = ["INCR n", "GET none"].map(|request| three.wait(idle, request));
        three.be_busy(busy, Millis(40_000));
        three.cluster.heal();
        assert_eq!(clients.map(|client| three.heard(client, 20)), [":1", "$-1"]);
        assert_eq!([0, 1, 2].map(|node| three.raft(node).term()), [term; 3]);
    }
}

#[test]
fn a_leader_that_freezes_while_it_is_busy_is_replaced_as_quickly_as_ever() {
    let mut three = Three::new();
    three.cluster.stall(three.nodes[1], three.nodes[0]);
    let client = three.wait(1, "INCR n");
    three.be_busy(&[0], Millis(20_000));
    three.cluster.freeze(three.nodes[0]);
    assert_eq!(three.heard(client, 600), ":1");
}

#[test]
fn a_request_that_was_running_when_its_leader_stopped_is_not_retried() {
    thread_local!(static RUNNING: Cell<Option<RequestId>> = const { Cell::new(None) });
    holds_but_not_with(Mutant::RetriesSuspect, || {
        let mut three = Three::new();
        let (leader, _) = three.cluster.drive(three.nodes[0]).expect("it runs");
        leader.set_request_watcher(|request| RUNNING.set(request.or_else(|| RUNNING.get())));
        let busy = leader.busy_frame();
        [1, 2].iter().for_each(|node| three.cluster.stall(three.nodes[0], three.nodes[*node]));
        let [other, suspect] = ["INCR other", "INCR suspect"].map(|request| three.wait(1, request));
        three.tell_busy(&Busy { request: RUNNING.take(), ..busy });
        three.cluster.freeze(three.nodes[0]);
        assert_eq!(three.heard(other, 1000), ":1");
        three.heard(suspect, 0).starts_with("-ERR the leader stopped while")
            && three.ask(2, "EXISTS suspect") == ":0"
    });
}

/// A node stores a new script like a write to the eventual database, whose version no other node may see before a sync.
#[test]
fn a_slow_disk_does_not_silence_a_node_that_has_written_to_other_databases() {
    for (node, request) in [(0, "EVAL \"return 1\" 0"), (1, "SELECT 1002\r\nSET k v")] {
        let mut three = Three::new();
        let term = three.raft(0).term();
        three.stall_disks(&[0, 1, 2], true);
        let client = three.cluster.connect(three.nodes[node]);
        three.say(client, request);
        let writer = three.wait(1, "INCR n");
        assert_eq!(three.heard(writer, 1900), "");
        three.stall_disks(&[0, 1, 2], false);
        assert_eq!(three.heard(writer, 10), ":1");
        assert_eq!(three.raft(2).term(), term);
    }
}

#[test]
fn a_write_to_database_1_waits_for_slow_disks_until_the_progress_timeout() {
    for (stall_ms, reply) in [(9900, "+OK"), (10_100, "-INDOUBT")] {
        let mut three = Three::new();
        let client = three.client(1, "SELECT 1001\r\nSET first v", "+OK +OK");
        three.stall_disks(&[0, 1, 2], true);
        three.cluster.send(client, b"SET k v\r\n");
        let early = three.heard(client, stall_ms);
        three.stall_disks(&[0, 1, 2], false);
        let heard = early + &three.heard(client, 10);
        assert!(heard.starts_with(reply), "{heard}");
    }
}

#[test]
fn a_write_waits_while_the_only_other_voter_catches_up() {
    let limits = Limits { entries_window: 1000, ..Limits::DEFAULT };
    let mut three = Three::on(Setup { limits, ..Setup::default() });
    three.stall_disks(&[2], true);
    (0..10).for_each(|_| assert_eq!(three.ask(0, &format!("SET k {}", "v".repeat(1000))), "+OK"));
    three.cluster.crash(three.nodes[1]);
    let client = three.wait(0, "INCR n");
    for _ in 0..3 {
        assert_eq!(three.heard(client, 8000), "");
        three.write_once();
    }
    three.stall_disks(&[2], false);
    assert_eq!(three.heard(client, 100), ":1");
}

#[test]
fn a_follower_whose_disk_hangs_gets_the_reply_to_a_large_write() {
    let mut three = with_small_pieces();
    assert_eq!(three.ask(1, FILL), ":1");
    three.cluster.advance(Millis(500));
    three.stall_disks(&[1], true);
    let client = three.wait(1, FILL);
    assert_eq!(three.heard(client, 2000), ":2");
}
