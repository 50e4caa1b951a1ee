//! The database numbers 1 and 2: open in a new cluster, and closed after an upgrade while they could hide keys.
//!
//! A node of the last release is played by one that speaks its protocol. Its writes to a level stand for writes under
//! the old numbers.

use std::ops::Range;

use base::{probe::Mutant, protocol::Protocol};
use harness::MemoryLog;

use crate::{stage::Stage, three::holds_but_not_with};

const LAST_RELEASE: Protocol = Protocol(22);
const PROBLEM: &str = "old_database_numbers";

/// Starts the first `old` of these clusters anew, with the last release and empty directories.
fn with_old_clusters(clusters: usize, old: usize) -> Stage {
    let mut stage = Stage::new(clusters, 3);
    (0..3 * old).for_each(|node| wipe(&mut stage, node));
    for node in 0..3 * old {
        stage.cluster.set_protocol(node, LAST_RELEASE);
        start(&mut stage, node);
    }
    stage.run(2000);
    stage
}

fn with_two_old_shards() -> Stage {
    let mut stage = with_old_clusters(2, 2);
    stage.add(1);
    stage.run(2000);
    stage
}

fn wipe(stage: &mut Stage, node: usize) {
    stage.cluster.crash(node);
    *stage.cluster.disk_mut(node) = MemoryLog::default();
}

fn start(stage: &mut Stage, node: usize) {
    stage.cluster.restart(node);
    stage.cluster.wake(node);
}

fn upgrade(stage: &mut Stage, nodes: Range<usize>) {
    for node in nodes {
        stage.cluster.crash(node);
        stage.cluster.set_protocol(node, Protocol::NEWEST);
        start(stage, node);
        stage.run(3000);
    }
}

fn is_open(stage: &Stage, node: usize) -> bool {
    stage.cluster.node(node).is_some_and(|node| node.claims().are_numbers_open())
}

fn open_nodes(stage: &Stage) -> usize {
    (0..stage.cluster.len()).filter(|node| is_open(stage, *node)).count()
}

fn advice(stage: &mut Stage, node: usize) -> Option<String> {
    let (node, now) = stage.cluster.drive(node).expect("the node is up");
    let problems = node::own_status(node, now).problems;
    problems.iter().find(|(name, _)| *name == PROBLEM).map(|(_, advice)| advice.to_string())
}

#[test]
fn a_new_cluster_has_sixteen_strong_databases_and_the_levels_beside_them() {
    let mut stage = Stage::new(1, 3);
    for (db, level) in [(1, "quorum"), (2, "eventual")] {
        assert_eq!(stage.ask(1, &format!("SELECT {db};SET k strong")), "+OK +OK");
        assert_eq!(stage.ask(1, &format!("SELECT 100{db};SET k weak")), "+OK +OK");
        assert_eq!(stage.ask(2, &format!("SELECT {level};GET k")), "+OK weak");
        let client = stage.send(2, &format!("SELECT {db};GETDEL k"));
        stage.run(100);
        assert_eq!(stage.heard(client), "+OK strong");
    }
    assert_eq!(stage.ask(0, "SELECT 16;SELECT 1000;SELECT 1003"), "-ERR -ERR -ERR");
    let client = stage.send(0, "SELECT eventual;CLIENT INFO;INFO keyspace");
    let shown = stage.heard_in_full(client);
    assert!(shown.contains(" db=1002 ") && shown.contains("db1001:keys=1,"), "{shown}");
    assert_eq!(advice(&mut stage, 0), None);
    assert_eq!(stage.ask(0, "STRONGDATABASES DEFAULT;SELECT 1"), "-ERR +OK");
}

#[test]
fn a_select_waits_until_a_new_cluster_has_formed_even_if_a_level_has_keys_by_then() {
    let mut stage = Stage::new(1, 3);
    (0..3).for_each(|node| wipe(&mut stage, node));
    (0..2).for_each(|node| start(&mut stage, node));
    stage.run(500);
    assert_eq!(stage.ask(1, "SELECT eventual;SET early 1"), "+OK +OK");
    assert_eq!(advice(&mut stage, 1), None);

    let refused = stage.send(1, "SELECT 1;SET k 1");
    assert_eq!(stage.heard(refused), "-NOREPLICAS -NOREPLICAS");

    let waiting = stage.send(1, "SELECT 1;RPUSH k 1");
    start(&mut stage, 2);
    stage.run(2000);
    assert_eq!(stage.heard(waiting), "+OK :1");
    assert!(stage.cluster.is_closed(refused), "its client has to repeat SELECT");
    assert_eq!(stage.ask(0, "EXISTS k;SELECT 1;EXISTS k"), ":0 +OK :1");
}

#[test]
fn keys_at_a_level_keep_the_numbers_closed_until_they_are_gone() {
    holds_but_not_with(Mutant::OpensOverKeys, || {
        let mut stage = with_old_clusters(1, 1);
        assert_eq!(stage.ask(0, "SELECT quorum;SET k v"), "+OK +OK");
        upgrade(&mut stage, 0..3);
        if open_nodes(&stage) > 0 {
            return false;
        }

        // The client must not go on in database 0.
        let client = stage.send(1, "SELECT 2;SET stray 1;GET k;MULTI;FLUSHALL");
        let replies = stage.heard_in_full(client);
        assert_eq!(replies.matches("-ERR databases 1 and 2 are closed").count(), 5, "{replies}");
        stage.send_more(client, "PING;SELECT 0;EXISTS stray");
        stage.run(100);
        assert_eq!(stage.heard(client), "+PONG +OK :0");
        assert_eq!(stage.ask(1, "MULTI;SELECT 1;SET stray 1"), "+OK -ERR +QUEUED");
        assert_eq!(stage.ask(1, "SET a 1;MOVE a 1;SWAPDB 0 2;EXISTS stray"), "+OK -ERR -ERR :0");

        let advice = advice(&mut stage, 1).expect("the problem is shown");
        assert!(
            advice.contains("1 at the level quorum") && advice.contains("quorum=1. Then"),
            "{advice}"
        );
        assert_eq!(stage.ask(2, "SELECT 1001;GET k"), "+OK v");
        assert_eq!(stage.ask(2, "SELECT 1001;DEL k"), "+OK :1");
        stage.run(2000);
        open_nodes(&stage) == 3
    });
}

#[test]
fn a_transaction_that_selects_a_closed_number_is_discarded() {
    let mut stage = with_old_clusters(1, 1);
    upgrade(&mut stage, 0..1);
    let client = stage.send(0, "MULTI;SELECT 1;SET stray 1;EXEC");
    stage.run(100);
    assert_eq!(stage.heard(client), "+OK -ERR +QUEUED -EXECABORT");
    assert_eq!(stage.ask(0, "EXISTS stray"), ":0");
}

#[test]
fn a_key_that_only_a_follower_has_keeps_the_numbers_closed() {
    let mut stage = with_old_clusters(1, 1);
    let [holder, _] = stage.followers(0);
    (0..3).for_each(|node| stage.cluster.crash(node));
    start(&mut stage, holder);
    stage.run(2000);
    assert_eq!(stage.ask(holder, "SELECT eventual;SET k v"), "+OK +OK");
    stage.run(100);
    stage.cluster.crash(holder);

    (0..3).for_each(|node| stage.cluster.set_protocol(node, Protocol::NEWEST));
    (0..3).filter(|node| *node != holder).for_each(|node| start(&mut stage, node));
    stage.run(3000);
    let leader = stage.leader(0);
    let advice = advice(&mut stage, leader).expect("the problem is shown");
    assert!(advice.contains(&format!("localhost:{}", 9000 + holder)), "{advice}");
    assert_eq!(stage.ask(leader, "SELECT 2"), "-ERR");

    start(&mut stage, holder);
    stage.run(3000);
    assert_eq!(open_nodes(&stage), 0);
}

#[test]
fn without_keys_the_numbers_open_with_the_last_upgrade() {
    holds_but_not_with(Mutant::OpensDuringUpgrade, || {
        let mut stage = with_old_clusters(1, 1);
        upgrade(&mut stage, 0..2);
        if stage.leader(0) == 2 {
            stage.cluster.crash(2);
            stage.run(2000);
            start(&mut stage, 2);
            stage.run(3000);
        }
        if open_nodes(&stage) > 0 {
            return false;
        }
        assert!(advice(&mut stage, 0).is_some_and(|it| it.contains("finish the upgrade")));
        upgrade(&mut stage, 2..3);
        open_nodes(&stage) == 3
    });
}

#[test]
fn members_with_new_directories_keep_the_numbers_closed() {
    let mut stage = with_old_clusters(1, 1);
    assert_eq!(stage.ask(0, "SELECT quorum;SET k v"), "+OK +OK");
    for node in 0..3 {
        wipe(&mut stage, node);
        stage.cluster.set_protocol(node, Protocol::NEWEST);
        start(&mut stage, node);
        stage.run(5000);
    }
    assert_eq!(open_nodes(&stage), 0);
    assert_eq!(stage.ask(0, "SELECT quorum;GET k"), "+OK v");
}

#[test]
fn an_operator_opens_the_numbers_for_good_and_no_key_moves() {
    let mut stage = with_old_clusters(1, 1);
    assert_eq!(stage.ask(0, "SELECT eventual;SET k v"), "+OK +OK");
    upgrade(&mut stage, 0..3);
    let at_level = stage.send(2, "SELECT eventual");
    assert_eq!(stage.heard(at_level), "+OK");
    assert_eq!(stage.ask(1, "STRONGDATABASES all"), "+OK");
    assert_eq!(open_nodes(&stage), 3);
    stage.send_more(at_level, "GET k");
    assert_eq!(stage.heard(at_level), "v");

    upgrade(&mut stage, 0..3);
    assert_eq!(stage.ask(0, "SELECT 2;EXISTS k"), "+OK :0");
    assert_eq!(advice(&mut stage, 0), None);
}

#[test]
fn a_key_in_any_shard_keeps_the_numbers_closed_in_all() {
    // Shard 0 has slot 0, and shard 1 has slot 3.
    for key in ["K0", "K3"] {
        let mut stage = with_two_old_shards();
        assert_eq!(stage.ask_in(1, 0, &format!("SET {key} v")), "+OK");
        upgrade(&mut stage, 0..6);
        assert_eq!(open_nodes(&stage), 0, "{key}");
        assert!((0..6).all(|node| advice(&mut stage, node).is_some()));
        assert_eq!(stage.ask_in(1, 4, &format!("DEL {key}")), ":1");
        stage.run(3000);
        assert_eq!(open_nodes(&stage), 6, "{key}");
    }
}

#[test]
fn a_node_of_the_last_release_in_another_shard_keeps_the_numbers_closed() {
    let mut stage = with_two_old_shards();
    upgrade(&mut stage, 0..5);
    assert_eq!(open_nodes(&stage), 0);
    upgrade(&mut stage, 5..6);
    assert_eq!(open_nodes(&stage), 6);
}

#[test]
fn a_new_cluster_closes_its_numbers_when_it_joins_a_closed_one() {
    let mut stage = with_old_clusters(2, 1);
    assert_eq!(stage.ask_in(1, 0, "SET K0 v"), "+OK");
    upgrade(&mut stage, 0..3);
    let client = stage.send(3, "SELECT 1");
    assert_eq!(stage.heard(client), "+OK");
    stage.add(1);
    stage.run(3000);
    assert!(stage.shard_state(3).is_some());
    assert_eq!(open_nodes(&stage), 0);
    assert!(stage.cluster.is_closed(client));
}
