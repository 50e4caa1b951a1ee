//! Members that are away while the others delete more keys than they keep tombstones for.

use std::fs;

use crate::common::{Client, Nodes, wait_until};

/// Number of deletions of long keys that exceeds the tombstone limit by a fifth.
const CHURN: usize = 340;

fn client(nodes: &Nodes, node: usize, db: u8) -> Client {
    let mut client = nodes.client(node);
    assert_eq!(client.ask(&format!("SELECT {}", harness::select_number(db))), "OK");
    client
}

fn number(nodes: &Nodes, node: usize, name: &str) -> u64 {
    let info = nodes.client(node).info("replication");
    let found = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    found.and_then(|number| number.trim().parse().ok()).expect("a number in INFO")
}

/// Writes and deletes long keys, and waits until most of their tombstones are gone.
fn churn(nodes: &Nodes, node: usize, (db, name): (u8, &str)) {
    let mut client = client(nodes, node, db);
    for key in 0..CHURN {
        let key = format!("{{{key}}}{}", "k".repeat(60_000));
        client.wait_for(&format!("SET {key} v"), "OK");
        client.ask(&format!("DEL {key}"));
    }
    let left = || number(nodes, node, &format!("tombstones_{name}")) as usize;
    wait_until("tombstones to go", || left() < CHURN * 3 / 5);
}

fn wait_until_caught_up(nodes: &Nodes, node: usize, other: usize) {
    let horizon = |node| number(nodes, node, "tombstone_horizon");
    wait_until("the same horizon", || horizon(node) == horizon(other));
}

fn saved(nodes: &Nodes, node: usize) -> String {
    fs::read_to_string(nodes.directory(node).join("unmerged-1.resp")).unwrap_or_default()
}

#[test]
fn deleted_keys_stay_deleted_and_writes_of_the_absent_member_are_handed_over_or_saved() {
    let mut nodes = Nodes::start_with(3, &["--fsync", "everysec"]);
    for db in [1, 2] {
        let mut client = client(&nodes, 2, db);
        ["deleted", "kept", "changed", "dropped"]
            .iter()
            .for_each(|key| client.wait_for(&format!("SET {key} old"), "OK"));
        assert!(db == 1 || client.ask("WAIT 2 0") == "2");
    }
    nodes.kill_all(&[0, 1]);
    let mut alone = client(&nodes, 2, 2);
    let replies = ["SET own lonely", "SET changed new", "DEL dropped"].map(|line| alone.ask(line));
    assert_eq!(replies, ["OK", "OK", "1"]);
    nodes.kill(2);
    nodes.restart_all(&[0, 1]);
    for db in [1, 2] {
        let mut client = client(&nodes, 1, db);
        client.wait_for("SET later new", "OK");
        assert_eq!(client.ask("DEL deleted"), "1");
    }
    churn(&nodes, 1, (1, "quorum"));
    wait_until("a line in the log", || {
        nodes.process(0).logged().contains("they are now removed without it")
    });

    // One member that knows the horizon is enough, even after a restart. A later write makes sure that the horizon is
    // in its log.
    assert_eq!(client(&nodes, 1, 1).ask("SET later new"), "OK");
    nodes.kill_all(&[0, 1]);
    nodes.restart_all(&[1, 2]);
    wait_until_caught_up(&nodes, 2, 1);
    let keys = ["deleted", "kept", "later", "changed", "dropped", "own"].map(str::to_owned);
    let absent = "Not Found";
    for node in [1, 2] {
        let (mut quorum, mut eventual) = (client(&nodes, node, 1), client(&nodes, node, 2));
        quorum.wait_for("GET later", "new");
        assert_eq!(quorum.table(&keys), [absent, "old", "new", "old", "old", absent]);
        assert_eq!(eventual.table(&keys), [absent, "old", "new", "new", absent, absent]);
    }
    assert!(saved(&nodes, 2).contains("*3\r\n$3\r\nSET\r\n$3\r\nown\r\n$6\r\nlonely\r\n"));
    wait_until("a line in the log", || nodes.process(2).logged().contains("unmerged-1.resp"));
    nodes.restart(0);
    client(&nodes, 0, 2).wait_for("GET dropped", absent);
}

#[test]
fn both_of_two_nodes_go_on_alone_and_the_deletions_of_both_last() {
    let mut nodes = Nodes::start_with(2, &["--fsync", "everysec"]);
    let mut first = client(&nodes, 0, 2);
    ["a0", "a1", "kept"].iter().for_each(|key| first.wait_for(&format!("SET {key} old"), "OK"));
    assert_eq!(first.ask("WAIT 1 0"), "1");
    nodes.kill_all(&[0, 1]);
    for node in [0, 1] {
        nodes.restart(node);
        let mut alone = client(&nodes, node, 2);
        assert_eq!(alone.ask(&format!("DEL a{node}")), "1");
        assert_eq!(alone.ask(&format!("SET own{node} lonely")), "OK");
        churn(&nodes, node, (2, "eventual"));
        nodes.kill(node);
    }
    nodes.restart_all(&[0, 1]);
    wait_until_caught_up(&nodes, 0, 1);
    for node in [0, 1] {
        let mut client = client(&nodes, node, 2);
        ["a0", "a1"].iter().for_each(|key| client.wait_for(&format!("GET {key}"), "Not Found"));
        assert_eq!(client.ask("GET kept"), "old");
        let own = format!("own{node}");
        assert!(
            client.ask(&format!("GET {own}")) == "lonely" || saved(&nodes, node).contains(&own)
        );
    }
}
