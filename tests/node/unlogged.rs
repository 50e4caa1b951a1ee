//! Writes at a follower that change nothing, such as those of idle workers, are answered without a log entry.

use base::{probe::Mutant, time::Millis};
use harness::cluster::{Cluster, Setup};

use crate::three::{Three, holds_but_not_with};

const POLL: &str = r#"EVAL "return redis.call('lpop', KEYS[1])" 1 jobs"#;

fn last_index(three: &Three) -> u64 {
    three.cluster.node(three.nodes[0]).expect("the leader runs").raft().last().index.0
}

/// Returns the number of entries that ten rounds of an idle worker's requests at a follower add.
fn entries_of_idle_worker(three: &mut Three) -> u64 {
    let worker = three.client(1, "SET lock 1", "+OK");
    let before = last_index(three);
    for _ in 0..10 {
        assert_eq!(three.say(worker, &format!("{POLL}\r\nSETNX lock 2")), "$-1 :0");
        assert_eq!(three.say(worker, "BRPOP jobs 1"), "");
        assert_eq!(three.heard(worker, 1100), "*-1");
    }
    last_index(three) - before
}

#[test]
fn an_idle_worker_adds_no_entry() {
    assert_eq!(entries_of_idle_worker(&mut Three::new()), 0);
}

#[test]
fn the_leader_forgets_the_batches_in_one_entry_for_a_thousand() {
    let mut three = Three::new();
    let worker = three.client(1, "SET lock 1", "+OK");
    let before = last_index(&three);
    (0..2100).for_each(|_| assert_eq!(three.say(worker, "SETNX lock 2"), ":0"));
    assert_eq!(last_index(&three) - before, 2);
}

#[test]
fn a_leader_and_one_follower_of_five_nodes_give_no_reply() {
    holds_but_not_with(Mutant::UnloggedUnconfirmed, || {
        let cluster = &mut Cluster::new(Setup { nodes: 5, ..Setup::default() });
        cluster.advance(Millis(3000));
        let leader = cluster.leader().expect("one was elected");
        let client = cluster.connect((leader + 1) % 5);
        assert_eq!(cluster.ask(client, b"SET lock 1\r\n"), b"+OK\r\n");
        (2..5).for_each(|ahead| cluster.stall((leader + ahead) % 5, leader));
        let early = cluster.ask(client, b"SETNX lock 2\r\n");
        cluster.heal();
        cluster.advance(Millis(200));
        early.is_empty() && cluster.take_received(client) == b":0\r\n"
    });
}

#[test]
fn the_reply_waits_for_the_commit_of_what_it_shows() {
    holds_but_not_with(Mutant::UnloggedUncommitted, || {
        let mut three = Three::new();
        let client = three.client(1, "SET other 1", "+OK");
        three.nodes.into_iter().for_each(|node| three.cluster.stall_disk(node, true));
        three.wait(0, "SET lock 1");
        let early = three.say(client, "SETNX lock 2");
        three.nodes.into_iter().for_each(|node| three.cluster.stall_disk(node, false));
        early.is_empty() && three.heard(client, 100) == ":0"
    });
}

#[test]
fn a_batch_whose_reply_is_lost_with_its_link_runs_again() {
    holds_but_not_with(Mutant::ForgetsUnlogged, || {
        let mut three = Three::new();
        let ([leader, follower, _], worker) = (three.nodes, three.client(1, POLL, "$-1"));
        three.cluster.stall(leader, follower);
        assert_eq!(three.say(worker, POLL), "");
        assert_eq!(three.ask(0, "RPUSH jobs a b"), ":2");
        three.cluster.cut(leader, follower);
        three.cluster.heal();
        three.heard(worker, 900) == "a" && three.ask(0, "LRANGE jobs 0 -1") == "b"
    });
}
