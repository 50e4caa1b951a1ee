//! Standbys that read the log of three nodes. These nodes read nothing from disk; `tests/cluster` covers that.

use base::{probe::Mutant, time::Millis};
use harness::cluster::{Cluster, Setup};

use super::three::{Three, holds_but_not_with};

const CAPABILITIES: &str = "REPLCONF capa eof capa quorate-log";

#[derive(Clone)]
struct Position {
    id: String,
    index: u64,
    term: u64,
    time_ms: u64,
}

fn end_of_log(three: &mut Three, node: usize) -> Position {
    let reply = three.ask(node, "REPLCONF GETPOSITION\r\nREPLCONF GETSHARD");
    let words = Vec::from_iter(reply.split([' ', '-']));
    let [index, term, time_ms] = [0, 1, 2].map(|at| words[at].parse().expect("a number"));
    Position { id: words[3].to_owned(), index, term, time_ms }
}

/// Lets a standby come and go, and returns its position. The list `jobs` is large enough to be edited in place.
fn register(three: &mut Three) -> Position {
    assert_eq!(three.ask(0, &format!("RPUSH jobs{}", " element".repeat(2000))), ":2000");
    let (id, client) = (end_of_log(three, 1).id, three.client(1, CAPABILITIES, "+OK"));
    three.cluster.send(client, format!("PSYNC {id} -1\r\n").as_bytes());
    three.cluster.advance(Millis(200));
    assert!(three.cluster.take_received(client).starts_with(b"+FULLRESYNC"));
    three.cluster.cut_client(client);
    end_of_log(three, 1)
}

/// Returns the answer to PSYNC and the commands after it, without the ID and the positions.
fn resume(three: &mut Three, node: usize, from: &Position) -> String {
    let (Position { id, index, term, time_ms }, client) =
        (from, three.client(node, CAPABILITIES, "+OK"));
    three.cluster.send(client, format!("PSYNC {id} {} {term}-{time_ms}\r\n", index + 1).as_bytes());
    let heard = three.heard(client, 200).replace(&format!(" {id}"), "");
    three.cluster.cut_client(client);
    let mut parts = heard.split(" REPLCONF POSITION ");
    let first = parts.next().into_iter();
    Vec::from_iter(first.chain(parts.filter_map(|part| part.splitn(3, ' ').nth(2)))).join(" ")
}

#[test]
fn every_member_continues_with_what_a_later_leader_has_committed() {
    let mut three = Three::new();
    let from = register(&mut three);
    three.isolate(0);
    three.wait(0, "SET undone 1");
    three.cluster.advance(Millis(30_000));
    assert_eq!(three.ask(1, "RPUSH jobs last"), ":2001");
    three.cluster.heal();
    three.cluster.advance(Millis(3000));
    for node in 0..3 {
        assert_eq!(resume(&mut three, node, &from), "+CONTINUE SELECT 0 RPUSH jobs last");
    }
}

#[test]
fn a_position_from_another_history_is_refused() {
    let changes: [fn(&mut Position); 3] =
        [|at| at.term += 1, |at| at.time_ms += 1, |at| at.index += 100];
    for change in changes {
        holds_but_not_with(Mutant::ResumesAnyHistory, || {
            let mut three = Three::new();
            let mut from = register(&mut three);
            change(&mut from);
            resume(&mut three, 2, &from).starts_with("-DIVERGED")
        });
    }
    let mut three = Three::new();
    let from = Position { id: "f".repeat(40), ..register(&mut three) };
    assert!(resume(&mut three, 2, &from).contains("another cluster"));
}

#[test]
fn members_keep_no_entries_once_the_registration_has_ended() {
    holds_but_not_with(Mutant::ResumesAfterGap, || {
        let mut three = Three::new();
        assert_eq!(three.ask(0, "CONFIG SET repl-backlog-ttl 20"), "+OK");
        let from = register(&mut three);
        assert_eq!(three.ask(0, "SET a 1"), "+OK");
        three.cluster.advance(Millis(15_000));
        assert_eq!(resume(&mut three, 2, &from), "+CONTINUE SELECT 0 SET a 1");
        three.cluster.advance(Millis(25_000));
        resume(&mut three, 2, &from).starts_with("-NOLOG")
    });
}

#[test]
fn a_member_that_is_cut_off_names_no_position() {
    let mut three = Three::new();
    three.isolate(1);
    let client = three.wait(1, "REPLCONF GETPOSITION");
    assert!(three.heard(client, 7000).starts_with("-TRYAGAIN"));
}

/// A standby refuses to follow a cluster that has its own identity.
#[test]
fn single_nodes_that_start_in_the_same_millisecond_are_different_clusters() {
    let cluster = Cluster::new(Setup { nodes: 1, clusters: 2, ..Setup::default() });
    let [first, second] =
        [0, 1].map(|at| cluster.node(at).and_then(node::Node::cluster_identity).expect("formed"));
    assert_eq!(first.formed_ms(), second.formed_ms());
    assert_ne!(first, second);
}
