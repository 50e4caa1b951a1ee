//! The decisions of a node that has one list for founding and joining. Each letter is a node.

use base::members::{Change, Configuration, MemberAddress, Members};
use quorate_cluster::discovery::{
    Decision, Discovery,
    State::{self, Empty, Fenced, Member, Removed, Undecided},
};

fn addresses(nodes: &str) -> Vec<MemberAddress> {
    nodes.chars().map(|node| MemberAddress::Name(node.to_string().into(), 1)).collect()
}

/// Returns the configuration of a cluster that has had these sets of members, in this order.
fn cluster(history: &str) -> Configuration {
    let mut sets = history.split(' ').map(addresses);
    let first = Configuration::first(sets.next().expect("founders"));
    sets.fold(first, |before, wanted| {
        let next = Change::Set(wanted).apply(&before, |_| true).expect("allowed").expect("new");
        next.advanced().advanced()
    })
}

/// Returns the decision of the first node of `list`. All nodes that answer have also contacted it.
fn decide(
    list: &str,
    removed_by: Option<&Configuration>,
    answers: &[(&str, State, &str)],
) -> String {
    let founders = Members::joining(cluster(list), &addresses(list)[0]).expect("it is listed");
    let callers = Vec::from_iter(answers.iter().flat_map(|(nodes, ..)| addresses(nodes)));
    let ask = |node: &MemberAddress| {
        let answer = answers.iter().find(|(nodes, ..)| addresses(nodes).contains(node));
        answer.map(|(_, state, history)| (*state, cluster(history))).ok_or_else(String::new)
    };
    match (Discovery { founders: &founders, removed_by }).decide(&callers, ask) {
        Decision::Found => "founds".to_owned(),
        Decision::Join(members) => format!("joins as {}", members.me()),
        Decision::Add(member) => format!("asks {member}"),
        Decision::Wait(why) => why,
    }
}

#[test]
fn an_empty_node_founds_joins_or_waits() {
    for (list, answers, expected) in [
        ("a", &[][..], "founds"),
        ("abc", &[("b", Empty, "abc"), ("c", Undecided, "abc")], "founds"),
        ("abc", &[("b", Empty, "abc")], "c:1 does not answer"),
        ("abc", &[("bc", Undecided, "abcde")], "another list"),
        ("abc", &[("b", Empty, "abc"), ("c", Removed, "abc")], "removed member"),
        ("abc", &[("b", Empty, "abc"), ("c", Fenced, "abc")], "c:1 has data"),
        ("abc", &[("bc", Empty, "abc"), ("d", Removed, "abcd"), ("x", Member, "xy")], "founds"),
        ("abc", &[("bc", Undecided, "abc"), ("e", Member, "abc abcde")], "joins as n0"),
        ("abc", &[("b", Member, "abc"), ("c", Fenced, "abc bc")], "joins as n0"),
        ("abc", &[("b", Member, "ab"), ("c", Member, "ac")], "different clusters"),
        ("dabc", &[("b", Member, "abc")], "asks b:1"),
        ("dabc", &[("a", Member, "abc abcd abc"), ("b", Member, "abc abcd")], "idles"),
        ("dabc", &[("a", Member, "abc abcd abc abcd")], "joins as n4"),
    ] {
        let decision = decide(list, None, answers);
        assert!(decision.contains(expected), "{list} {answers:?}: {decision}");
    }
}

#[test]
fn a_removed_node_joins_only_a_cluster_that_wants_it_again() {
    let removal = cluster("abc abcd abc");
    let of_earlier_cluster = Configuration { formed: 7, ..removal.clone() };
    for (removal, state, history, expected) in [
        (&removal, Member, "abc", "idles"),
        (&removal, Member, "abc abcd", "idles"),
        (&removal, Member, "abc abcd abc abcd", "joins as n4"),
        (&removal, Undecided, "abcd", "reaches no member"),
        (&of_earlier_cluster, Member, "abc", "idles"),
        (&of_earlier_cluster, Member, "abc abcd", "joins as n3"),
    ] {
        let decision = decide("dabc", Some(removal), &[("abc", state, history)]);
        assert!(decision.contains(expected), "{history}: {decision}");
    }
}
