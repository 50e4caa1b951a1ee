//! A member votes with an old copy of its disk, and the third member returns with the writes that the two have lost.

use base::{
    limits::Limits,
    probe::{Mutant, plant},
    time::Millis,
};
use harness::cluster::{Cluster, Setup};

/// The member that has the lost writes.
const HOLDER: usize = 0;

#[derive(Clone, Copy, Debug)]
struct Scenario {
    /// Elections among the two others, of which the first uses the term of the lost writes again.
    elections: usize,
    /// Whether all nodes replace their logs by checkpoints, so that a snapshot would be sent.
    has_checkpoints: bool,
}

fn ask(cluster: &mut Cluster, node: usize, request: &str) -> String {
    let client = cluster.connect(node);
    cluster.send(client, format!("{request}\n").as_bytes());
    cluster.advance_until(Millis(20_000), |cluster| cluster.peek_received(client) > 0);
    String::from_utf8(cluster.take_received(client)).expect("text")
}

fn restart(cluster: &mut Cluster, nodes: [usize; 2]) {
    nodes.into_iter().for_each(|node| cluster.crash(node));
    nodes.into_iter().for_each(|node| cluster.restart(node));
    cluster.advance(Millis(3000));
}

fn write(cluster: &mut Cluster, scenario: Scenario, nodes: [usize; 2], key: &str, count: usize) {
    for _ in 0..count {
        assert_eq!(ask(cluster, nodes[0], &format!("SET {key} v")), "OK\n");
    }
    cluster.advance(Millis(500));
    for node in nodes.into_iter().filter(|_| scenario.has_checkpoints) {
        assert_eq!(ask(cluster, node, "SAVE"), "OK\n");
    }
}

fn diverge(scenario: Scenario) -> Cluster {
    let limits = Limits { entries_kept: 0, ..Setup::default().limits };
    let mut cluster = Cluster::new(Setup { limits, ..Setup::default() });
    cluster.advance(Millis(3000));
    cluster.crash(2);
    cluster.mark_disk(1);
    restart(&mut cluster, [HOLDER, 1]);
    write(&mut cluster, scenario, [HOLDER, HOLDER], "first", 10);
    [HOLDER, 1].into_iter().for_each(|node| cluster.crash(node));
    cluster.roll_disk_back(1);
    (0..scenario.elections).for_each(|_| restart(&mut cluster, [1, 2]));
    write(&mut cluster, scenario, [1, 2], "second", 20);
    cluster.restart(HOLDER);
    cluster.advance(Millis(5000));
    cluster
}

fn is_noticed(scenario: Scenario) -> bool {
    let mut cluster = diverge(scenario);
    if !ask(&mut cluster, HOLDER, "STATUS").contains("that are committed at this node") {
        return false;
    }
    for node in [1, 2] {
        assert!(ask(&mut cluster, node, "STATUS").contains("the logs have diverged"));
        assert_eq!(ask(&mut cluster, node, "GET second"), "v\n");
    }
    assert!(
        ask(&mut cluster, HOLDER, "GET first").starts_with("NOREPLICAS the logs have diverged")
    );
    let term = |cluster: &Cluster| cluster.node(HOLDER).map(|node| node.raft().term());
    let before = term(&cluster);
    cluster.crash(1);
    cluster.advance(Millis(5000));
    assert_eq!(term(&cluster), before, "it neither campaigns nor votes");
    assert!(ask(&mut cluster, HOLDER, "KEYS *").starts_with("NOREPLICAS"));
    let own = ask(&mut cluster, HOLDER, "READONLY\nKEYS *");
    assert_eq!(own, "OK\nfirst\nEND\n", "it keeps its writes");
    true
}

#[test]
fn the_member_with_the_lost_writes_stops_and_all_name_it() {
    for (elections, has_checkpoints) in [(1, false), (1, true), (3, false), (3, true)] {
        let scenario = Scenario { elections, has_checkpoints };
        assert!(is_noticed(scenario), "{scenario:?}");
    }
}

#[test]
fn the_planted_bugs_hide_the_divergence() {
    for (bug, elections) in [(Mutant::IgnoresTermIds, 1), (Mutant::FollowsDivergedLeader, 3)] {
        plant(Some(bug));
        let is_noticed = is_noticed(Scenario { elections, has_checkpoints: true });
        plant(None);
        assert!(!is_noticed, "{bug:?}");
    }
}
