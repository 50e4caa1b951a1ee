//! Who leads three nodes in memory, and whether they have the same keys.

use base::{
    probe::{Mutant, plant},
    time::Millis,
};
use harness::cluster::{Cluster, Setup};

/// With the node that leads.
fn three() -> (Cluster, usize) {
    let mut cluster = Cluster::new(Setup::default());
    cluster.advance(Millis(3000));
    let leader = cluster.leader().expect("one was elected");
    (cluster, leader)
}

#[test]
fn a_leader_whose_disk_stalls_commits_without_it_and_then_hands_over() {
    let (mut cluster, leader) = three();
    let (own, other) = (cluster.connect(leader), cluster.connect((leader + 1) % 3));
    cluster.stall_disk(leader, true);
    assert_eq!(cluster.ask(own, b"INCR n\n"), b"1\n");
    cluster.advance(Millis(1500));
    assert_eq!(cluster.leader(), Some(leader), "a disk may pause for a moment");
    cluster.advance(Millis(1000));
    assert!(cluster.leader().is_some_and(|next| next != leader));
    assert_eq!(cluster.ask(other, b"INCR n\n"), b"2\n");
}

#[test]
fn a_leader_stays_if_all_disks_stall() {
    let (mut cluster, leader) = three();
    let (client, term) = (cluster.connect(leader), cluster.node(leader).map(|at| at.raft().term()));
    (0..3).for_each(|node| cluster.stall_disk(node, true));
    cluster.ask(client, b"INCR n\n");
    cluster.advance(Millis(10_000));
    assert_eq!(cluster.node(leader).and_then(|at| at.raft().leads()), term);
}

/// A deposed leader that keeps a lost write is the fault here.
#[test]
fn a_member_whose_keys_differ_says_so() {
    for bug in [None, Some(Mutant::NoUndo)] {
        let (mut cluster, first) = three();
        let (own, other) = (cluster.connect(first), cluster.connect((first + 1) % 3));
        plant(bug);
        (1..3).for_each(|next| cluster.stall(first, (first + next) % 3));
        cluster.ask(own, b"SET lost write\n");
        cluster.advance(Millis(5000));
        cluster.heal();
        // A pass over all databases.
        for _ in 0..40 {
            cluster.advance(Millis(100));
            cluster.ask(other, b"INCR n\n");
        }
        plant(None);
        let status = String::from_utf8(cluster.ask(own, b"STATUS\n")).expect("text");
        assert_eq!(status.contains("differ from the leader's"), bug.is_some(), "{status}");
    }
}

#[test]
fn empty_tables_are_a_copy_although_no_leader_has_founded_the_log() {
    let mut cluster = Cluster::new(Setup { nodes: 2, ..Setup::default() });
    let has_formed = |cluster: &Cluster| cluster.node(1).is_some_and(|node| node.votes());
    for choice in 0..10_000 {
        if !has_formed(&cluster) && !cluster.nudge(choice) {
            cluster.run_due();
        }
    }
    assert!(has_formed(&cluster) && cluster.leader().is_none());
    cluster.crash(0);
    let client = cluster.connect(1);
    cluster.send(client, b"READONLY\nDBSIZE\n");
    cluster.advance(Millis(5000));
    assert_eq!(cluster.take_received(client), b"OK\n0\n");
}

#[test]
fn the_election_after_a_majority_has_returned_is_no_outage() {
    let (mut cluster, leader) = three();
    let (stays, returns) = ((leader + 1) % 3, (leader + 2) % 3);
    let client = cluster.connect(stays);
    [leader, returns].into_iter().for_each(|node| cluster.crash(node));
    cluster.advance(Millis(5000));
    cluster.restart(returns);
    let mut electing = 0;
    for step in 0..200 {
        cluster.stall_disk(returns, step < 100);
        cluster.advance(Millis(10));
        let status = String::from_utf8(cluster.ask(client, b"STATUS\n")).expect("text");
        assert!(!status.contains("requests are refused here"), "{status}");
        electing += usize::from(status.contains("reached: 2") && status.contains("none known"));
    }
    assert!(electing > 0 && cluster.leader().is_some());
}
