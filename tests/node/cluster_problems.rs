//! The list of all members' problems in STATUS and STATUSJSON.

use base::{probe::Mutant, protocol::Protocol, time::Millis};
use node::Measured;
use serde_json::{Value, json};

use crate::three::{Three, holds_but_not_with};

/// Lets the nodes measure as the reactor does, four times a second.
fn run(three: &mut Three, ms: u64) {
    for _ in 0..ms / 250 {
        for id in three.nodes {
            if let Some((node, now)) = three.cluster.drive(id) {
                node.handle_measured(now, Measured::default());
            }
        }
        three.cluster.advance(Millis(250));
    }
}

fn damage(three: &mut Three, at: usize) {
    let (node, now) = three.cluster.drive(three.nodes[at]).expect("it runs");
    node.handle_damage(now, &format!("log-{at}"));
}

fn status(three: &mut Three, node: usize) -> Value {
    serde_json::from_str(&three.ask(node, "STATUSJSON")).expect("JSON")
}

/// Returns the nodes with this problem, once for each entry in the list of a node.
fn listed(three: &mut Three, node: usize, name: &str) -> Vec<Value> {
    let status = status(three, node);
    let all = status["cluster_problems"].as_array().expect("a list").iter();
    all.filter(|problem| problem["name"] == name).map(|problem| problem["nodes"].clone()).collect()
}

fn names(three: &Three) -> [String; 3] {
    three.nodes.map(|id| format!("localhost:{}", 9000 + id))
}

#[test]
fn a_problem_of_two_members_is_listed_once_at_the_third_which_stays_healthy() {
    let mut three = Three::new();
    run(&mut three, 250);
    [1, 2].into_iter().for_each(|at| damage(&mut three, at));
    // That is before the next regular bulletin.
    run(&mut three, 500);
    let [_, mut first, mut second] = names(&three);
    if first > second {
        std::mem::swap(&mut first, &mut second);
    }
    assert_eq!(listed(&mut three, 0, "data_damaged"), [json!([first, second])]);
    let (json, text) = (status(&mut three, 0), three.ask(0, "STATUS"));
    assert_eq!((&json["problems"], &json["ready"]), (&json!([]), &json!(true)));
    assert!(text.contains(&format!("problem    data_damaged at {first}, {second}: ")), "{text}");
    assert!(three.ask(1, "STATUS").contains("damage     data_damaged at "));
}

#[test]
fn a_critical_problem_of_another_member_is_not_critical_here() {
    let mut three = Three::new();
    three.cluster.stall_disk(three.nodes[2], true);
    assert_eq!(three.ask(1, "SET key value"), "+OK");
    run(&mut three, 4000);
    let text = three.ask(1, "STATUS");
    assert!(text.contains("disk_stalled at ") && !text.contains("critical"), "{text}");
}

#[test]
fn the_problems_of_a_member_that_is_out_of_reach_are_not_listed() {
    holds_but_not_with(Mutant::ListsStaleProblems, || {
        let mut three = Three::new();
        damage(&mut three, 2);
        run(&mut three, 500);
        assert_eq!(listed(&mut three, 0, "data_damaged").len(), 1);
        three.cluster.crash(three.nodes[2]);
        three.cluster.advance(Millis(1500));
        assert_eq!(listed(&mut three, 0, "member_down").len(), 1);
        listed(&mut three, 0, "data_damaged").is_empty()
    });
}

#[test]
fn a_broken_link_between_two_others_is_listed_but_not_as_their_health() {
    let mut three = Three::new();
    let [_, a, b] = three.nodes;
    three.cluster.stall(a, b);
    three.cluster.stall(b, a);
    run(&mut three, 2500);
    assert_eq!(listed(&mut three, 0, "member_down").len(), 2);
    assert_eq!(status(&mut three, 0)["nodes"][a]["report"]["problems"], json!([]));
}

#[test]
fn a_member_of_the_last_release_exchanges_problems_with_the_others() {
    let mut three = Three::new();
    let [leader, old, other] = three.nodes;
    three.cluster.set_protocol(old, Protocol::OLDEST);
    three.restart(1);
    run(&mut three, 3000);
    damage(&mut three, 1);
    three.cluster.crash(other);
    run(&mut three, 4000);
    let name = names(&three)[1].clone();
    assert_eq!(listed(&mut three, 0, "data_damaged"), [json!([name])], "at n{leader}");
    let reporters = listed(&mut three, 1, "member_down");
    assert_eq!(reporters[0].as_array().map(Vec::len), Some(2), "{reporters:?}");
}

#[test]
fn a_healthy_status_has_only_the_node_the_majority_the_leader_and_the_members() {
    let mut three = Three::new();
    run(&mut three, 2500);
    for node in 0..3 {
        let text = three.ask(node, "STATUS");
        for word in ["behind", "waiting", "only", "problem", "committed", "database"] {
            assert!(!text.contains(word), "{text}");
        }
    }
}

#[test]
fn a_problem_speaks_of_the_weaker_databases_only_if_they_have_keys() {
    for has_keys in [false, true] {
        let mut three = Three::new();
        if has_keys {
            assert_eq!(three.ask(0, "SELECT 1002\r\nSET key value"), "+OK +OK");
        }
        three.isolate(0);
        three.cluster.advance(Millis(2000));
        let text = three.ask(0, "STATUS");
        assert!(text.contains("no_majority at "), "{text}");
        assert_eq!(text.contains("database"), has_keys, "{text}");
    }
}

#[test]
fn the_members_with_the_highest_priority_are_the_preferred_leaders() {
    let mut three = Three::new();
    let preferred = |three: &mut Three| {
        let status = status(three, 1);
        three.nodes.map(|id| status["members"][id]["preferred_leader"] == true)
    };
    assert_eq!(preferred(&mut three), [false; 3]);
    assert_eq!(three.ask(2, "CONFIG SET leader-priority -1 availability-zone c"), "+OK");
    assert_eq!(preferred(&mut three), [true, true, false]);
    let id = three.nodes[2];
    assert_eq!(status(&mut three, 1)["members"][id]["zone"], "c");
}
