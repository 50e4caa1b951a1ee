//! Stalled disks as the node and its peers report them, and whether a node can be stopped.

use base::{probe::Mutant, time::Millis};
use node::{Fullness, Measured, Space};
use serde_json::Value;

use crate::three::{Three, holds_but_not_with};

fn status(three: &mut Three, node: usize) -> Value {
    serde_json::from_str(&three.ask(node, "STATUSJSON")).expect("JSON")
}

fn problems(three: &mut Three, node: usize) -> Vec<String> {
    let status = status(three, node);
    let all = status["problems"].as_array().expect("a list").iter();
    all.map(|problem| problem["name"].as_str().expect("a name").to_owned()).collect()
}

/// Why each node can't be stopped; empty if it can.
fn objections(three: &mut Three) -> [String; 3] {
    [0, 1, 2].map(|node| objection(three, node))
}

fn objection(three: &mut Three, node: usize) -> String {
    let can_stop = &status(three, node)["can_stop"];
    assert_eq!(can_stop["safe"], can_stop["reason"].is_null());
    can_stop["reason"].as_str().unwrap_or_default().to_owned()
}

fn stall(three: &mut Three, node: usize) {
    three.cluster.stall_disk(three.nodes[node], true);
    assert_eq!(three.ask(1, "SET key value"), "+OK");
    three.cluster.advance(Millis(3500));
}

#[test]
fn a_stalled_disk_is_a_problem_at_its_node_and_at_the_others_until_it_works_again() {
    for stalled in [0, 2] {
        holds_but_not_with(Mutant::StallUnnoticed, || {
            let mut three = Three::new();
            stall(&mut three, stalled);
            let is_reported = problems(&mut three, stalled) == ["disk_stalled"]
                && problems(&mut three, 1) == ["member_stalled"]
                && status(&mut three, stalled)["ready"] == false
                && status(&mut three, 1)["ready"] == true
                && three.ask(1, "STATUS").contains("up, voting, disk stalled");
            three.cluster.stall_disk(three.nodes[stalled], false);
            three.cluster.advance(Millis(3500));
            assert_eq!([0, 1, 2].map(|node| problems(&mut three, node).len()), [0; 3]);
            is_reported
        });
    }
}

#[test]
fn a_node_that_has_disconnected_because_of_its_full_disk_reconnects_as_soon_as_it_has_room() {
    let measure = |three: &mut Three, fullness| {
        let (node, now) = three.cluster.drive(three.nodes[2]).expect("it runs");
        let space = Space { fullness, bytes: None };
        node.handle_measured(now, Measured { space, ..Measured::default() });
    };
    let mut three = Three::new();
    measure(&mut three, Fullness::Stalled);
    stall(&mut three, 2);
    for _ in 0..10 {
        assert_eq!(three.ask(0, &format!("SET key {}", "v".repeat(10_000))), "+OK");
    }
    measure(&mut three, Fullness::Stalled);
    three.cluster.advance(Millis(5000));
    assert!(three.ask(2, "STATUSJSON").contains("has disconnected from its peers"));
    three.cluster.stall_disk(three.nodes[2], false);
    measure(&mut three, Fullness::Fine);
    three.cluster.advance(Millis(10));
    for node in [0, 1] {
        assert!(!problems(&mut three, node).contains(&"member_down".to_owned()));
    }
}

#[test]
fn an_election_that_needs_a_lost_member_names_the_rescue_without_it() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, "SET key value"), "+OK");
    let (cluster, [first, second, lost]) = (&mut three.cluster, three.nodes);
    (0..3).for_each(|node| cluster.sync(node));
    (0..3).for_each(|node| cluster.lose_power(node));
    (0..3).for_each(|node| cluster.restart(node));
    // The member dies after the disaster recovery start, and before the election.
    while ![first, second].iter().all(|id| cluster.node(*id).expect("it runs").votes()) {
        if !(cluster.deliver() || cluster.run_disks() || cluster.run_due()) {
            cluster.skip_to(cluster.next_timer().expect("a timer"));
        }
    }
    cluster.crash(lost);
    cluster.advance(Millis(10_000));
    let (status, port) = (three.ask(0, "STATUS"), 9000 + lost);
    let advice = format!(
        "needs all members; start localhost:{port}. If what is down is gone for good, give up the writes that only it \
         has: quorate members rescue --dead {lost}"
    );
    assert!(status.contains(&advice), "{status}");
}

#[test]
fn while_a_disk_is_stalled_only_its_own_node_can_be_stopped() {
    let mut three = Three::new();
    assert_eq!(objections(&mut three), ["", "", ""]);
    stall(&mut three, 2);
    let port = 9000 + three.nodes[2];
    let why =
        &format!("1 of 3 nodes would store writes, 2 needed; localhost:{port} has a stalled disk");
    assert_eq!(objections(&mut three), [why, why, ""]);
}

#[test]
fn no_node_can_be_stopped_until_a_restarted_one_has_caught_up() {
    let mut three = Three::new();
    three.cluster.crash(three.nodes[2]);
    assert_eq!(three.ask(0, "SET key value"), "+OK");
    assert!(objection(&mut three, 1).ends_with("is unreachable"));
    // The restarted node reaches the other follower, but not the leader, which has not handed over yet.
    let [leader, _, restarted] = three.nodes;
    three.cluster.stall(leader, restarted);
    three.cluster.restart(restarted);
    three.cluster.advance(Millis(400));
    assert!(objection(&mut three, 1).ends_with("is catching up"));
    three.cluster.heal();
    three.cluster.advance(Millis(3000));
    assert_eq!(objections(&mut three), ["", "", ""]);
}

#[test]
fn a_node_that_links_the_two_others_cannot_be_stopped() {
    let mut three = Three::new();
    let [_, a, b] = three.nodes;
    three.cluster.stall(a, b);
    three.cluster.stall(b, a);
    three.cluster.advance(Millis(1000));
    assert_eq!(objection(&mut three, 0), "the other members can't reach each other");
}

#[test]
fn no_node_can_be_stopped_until_a_checkpoint_has_replaced_damaged_files() {
    let mut three = Three::new();
    three.cluster.stall_checkpoints(three.nodes[2], true);
    let (node, now) = three.cluster.drive(three.nodes[2]).expect("it runs");
    node.handle_damage(now, "log-1");
    three.cluster.advance(Millis(1000));
    assert_eq!(problems(&mut three, 2), ["data_damaged"]);
    assert!(objections(&mut three).iter().all(|why| why.contains("damaged")));
    three.cluster.stall_checkpoints(three.nodes[2], false);
    three.cluster.advance(Millis(1000));
    assert_eq!(objections(&mut three), ["", "", ""]);
    assert!(three.ask(2, "STATUS").contains("(log-1): the files are repaired"));
    assert!(three.ask(2, "INFO persistence").contains("damage_found:1"));
}
