//! A source with two standbys, of which at most one cluster stays open.

use std::fs;

use super::standby::{address, run, send, standby_of, wait_for_status};
use crate::common::{Nodes, quorate, wait_until};

/// Returns a source and its two standbys, and their addresses.
fn three() -> ([Nodes; 3], [String; 3]) {
    let source = Nodes::start(1);
    send(&source, "SET k 1");
    let (first, second) = (standby_of(&source, 1), standby_of(&source, 1));
    let all = [source, first, second];
    let addresses = all.each_ref().map(|nodes| address(nodes, 0));
    (all, addresses)
}

#[track_caller]
fn assert_closed(nodes: &Nodes) {
    assert!(nodes.client(0).ask("SET k 0").starts_with("READONLY"));
}

fn wait_for_no_problem(node: &str) {
    wait_until("no problem", || {
        let status = quorate(&["status", node]).stdout;
        status.contains("standing") && !status.contains("former") && !status.contains("demote")
    });
}

/// The second promotion took over from the fenced source, and said that no write was lost.
#[test]
fn the_second_standby_is_not_promoted_beside_the_first() {
    let ([mut source, first, second], [a, b, c]) = three();
    source.kill(0);
    run(&["promote", &b, "--force"], 0, "It fences");
    send(&first, "SET k 2");
    let advice = format!("quorate demote {c} --standby-of {b}");
    run(&["promote", &c], 1, &advice);
    source.restart(0);
    wait_for_status(&source, &format!("in favour of {b}"));
    run(&["promote", &c], 1, &advice);
    run(&["promote", &a, "--force"], 2, &format!("{b} is open"));
    assert_closed(&second);

    for node in [&a, &c] {
        run(&["demote", node, "--standby-of", &b, "--yes"], 0, "complete copy");
    }
    run(&["promote", &c], 0, "none was lost");
    assert_eq!(second.client(0).ask("GET k"), "2");
    wait_for_no_problem(&c);
}

#[test]
fn a_successor_that_was_detached_still_has_writes_that_the_other_standby_lacks() {
    let ([mut source, first, second], [_, b, c]) = three();
    source.kill(0);
    run(&["promote", &b, "--force"], 0, "It fences");
    send(&first, "SET k 2");
    source.restart(0);
    wait_for_status(&source, &format!("in favour of {b}"));
    run(&["promote", &b, "--detach"], 0, "independent");
    run(&["promote", &c], 1, &format!("quorate demote {c} --standby-of {b}"));
    assert_closed(&second);
}

#[test]
fn a_fenced_cluster_takes_over_from_a_successor_that_has_lost_its_disk() {
    let ([mut source, mut first, _second], [a, b, c]) = three();
    run(&["promote", &b], 0, "none was lost");
    first.kill(0);
    run(&["promote", &a, "--force"], 0, "It fences");
    send(&source, "SET k 2");
    first.restart(0);
    wait_for_status(&first, &format!("in favour of {a}"));
    source.kill(0);
    fs::remove_dir_all(source.directory(0)).expect("it exists");
    source.restart(0);
    run(&["promote", &b, "--force"], 0, &format!("It fences {a}"));
    wait_for_status(&source, &format!("in favour of {b}"));
    run(&["promote", &c], 1, &format!("quorate demote {c} --standby-of {b}"));
    assert_eq!(first.client(0).ask("GET k"), "1");
}

#[test]
fn two_forced_promotions_end_at_their_first_contact() {
    let ([mut source, mut first, mut second], [a, b, c]) = three();
    source.kill(0);
    second.kill(0);
    run(&["promote", &b, "--force"], 0, "It fences");
    send(&first, "SET k first");
    first.kill(0);
    second.start_all();
    run(&["promote", &c, "--force"], 0, "It fences");
    first.restart(0);
    wait_for_status(&first, &format!("in favour of {c}"));
    wait_for_status(&second, &format!("{b} has returned, and is fenced"));
    assert_eq!(first.client(0).ask("GET k"), "first");
    run(&["demote", &c, "--standby-of", &b, "--yes"], 2, "swap the addresses");

    // The fenced cluster takes over from a lost successor, and fences that in turn.
    second.kill(0);
    run(&["promote", &b, "--force"], 0, &format!("It fences {c}"));
    second.restart(0);
    source.restart(0);
    for nodes in [&source, &second] {
        wait_for_status(nodes, &format!("in favour of {b}"));
    }
    for node in [&a, &c] {
        run(&["demote", node, "--standby-of", &b, "--yes"], 0, "complete copy");
    }
    wait_for_no_problem(&b);
    send(&first, "SET k 2");
}

#[test]
fn the_first_source_of_a_chain_is_fenced_even_without_its_disk() {
    let ([mut source, mut first, second], [a, b, c]) = three();
    source.kill(0);
    run(&["promote", &b, "--force"], 0, "It fences");
    run(&["demote", &c, "--standby-of", &b, "--yes"], 0, "complete copy");
    run(&["promote", &c], 0, "none was lost");
    first.kill(0);
    wait_for_status(&second, &format!("has not fenced its former source {a}"));
    fs::remove_dir_all(source.directory(0)).expect("it exists");
    source.restart(0);
    wait_for_status(&second, &format!("{a} has returned, and is fenced"));
    assert_closed(&source);
    run(&["demote", &a, "--standby-of", &c], 0, "complete copy");
    wait_for_no_problem(&c);
}

#[test]
fn a_detached_cluster_stays_open_and_leaves_the_others_open() {
    let ([mut source, first, second], [a, b, c]) = three();
    run(&["promote", &c, "--detach"], 0, "independent");
    source.kill(0);
    run(&["promote", &b, "--force"], 0, "It fences");
    source.restart(0);
    wait_for_status(&first, "has returned, and is fenced");
    run(&["promote", &a, "--detach"], 0, "independent");
    wait_for_no_problem(&b);
    for nodes in [&source, &first, &second] {
        send(nodes, "SET k 2");
    }
}
