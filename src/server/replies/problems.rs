//! The problems of a whole cluster as one list, which STATUS, the status page and `quorate top` show.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Problem, Status};

/// The problems that are about other nodes than the one that reports them. Their text says which.
const ABOUT_OTHERS: [&str; 7] = [
    "member_down",
    "member_stalled",
    "move_stuck",
    "shard_behind",
    "shard_down",
    "shard_member_down",
    "zone_has_majority",
];

pub fn is_about_others(name: &str) -> bool {
    ABOUT_OTHERS.contains(&name)
}

/// A problem, and the nodes that report it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ClusterProblem {
    /// The problem as the first of `nodes` reports it. The texts of the others may differ, mostly in their figures.
    #[serde(flatten)]
    pub problem: Problem,
    pub nodes: Vec<String>,
}

/// Merges the problems that nodes report, each given with the name of its node. The critical ones come first.
pub fn merge<'a>(reports: impl IntoIterator<Item = (&'a str, Problem)>) -> Vec<ClusterProblem> {
    let mut list = Vec::<ClusterProblem>::new();
    for (node, problem) in reports {
        let has_node = |known: &ClusterProblem| known.nodes.iter().any(|name| name == node);
        let is_same = |known: &&mut ClusterProblem| {
            known.problem.name == problem.name
                && (known.problem.text == problem.text
                    || !(is_about_others(&problem.name) || has_node(known)))
        };
        match list.iter_mut().find(is_same) {
            Some(known) if has_node(known) => {}
            Some(known) => known.nodes.push(node.to_owned()),
            None => list.push(ClusterProblem { problem, nodes: vec![node.to_owned()] }),
        }
    }
    list.sort_by_cached_key(|it| (!it.problem.critical, it.problem.name.clone()));
    list
}

/// The part of an entry of `nodes` in the status that has the node's problems.
#[derive(Clone, Debug, Deserialize)]
pub struct NodeReport {
    name: String,
    report: Option<Reported>,
}

#[derive(Clone, Debug, Deserialize)]
struct Reported {
    problems: Vec<Problem>,
}

impl Status {
    /// Returns the problems of the cluster. For an earlier release they are merged from the reports of the nodes.
    pub fn all_problems(&self) -> Vec<ClusterProblem> {
        if let Some(list) = &self.cluster_problems {
            return list.clone();
        }
        let shards = self.shards.iter().flat_map(|list| &list.shards);
        let down = self.members.iter().filter(|member| !member.up).map(|member| &member.name);
        let down = Vec::from_iter(down.chain(shards.flat_map(|shard| &shard.unreachable)));
        let others =
            self.nodes.iter().filter(|it| it.name != self.node && !down.contains(&&it.name));
        let others = others.filter_map(|it| Some((&it.name, &it.report.as_ref()?.problems)));
        let all = [(&self.node, &self.problems)].into_iter().chain(others);
        merge(all.flat_map(|(node, list)| list.iter().map(move |it| (node.as_str(), it.clone()))))
    }
}

impl ClusterProblem {
    /// Parses what `Display` writes, which does not say whether the problem is critical.
    pub fn parse(line: &str) -> Option<Self> {
        let (name, rest) = line.split_once(' ')?;
        let (nodes, text) = rest.strip_prefix("at ")?.split_once(": ")?;
        let problem = Problem { name: name.to_owned(), critical: false, text: text.to_owned() };
        Some(Self { problem, nodes: nodes.split(", ").map(str::to_owned).collect() })
    }
}

/// Formats the problem as one line. Control characters, as from the name of a file, become spaces.
impl fmt::Display for ClusterProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Problem { name, text, .. } = &self.problem;
        let line = format!("{name} at {}: {text}", self.nodes.join(", "));
        f.write_str(&line.replace(char::is_control, " "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(reports: &[(&str, &str, &str)]) -> Vec<String> {
        let reports = reports.iter().map(|&(node, name, text)| {
            (node, Problem { name: name.into(), critical: name == "stuck", text: text.into() })
        });
        merge(reports).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_problem_of_several_nodes_is_listed_once_and_the_critical_first() {
        let reports = [
            ("a:1", "disk_low", "5 MiB"),
            ("b:1", "disk_low", "7 MiB"),
            ("a:1", "disk_low", "5 MiB"),
            ("b:1", "stuck", "wait"),
        ];
        assert_eq!(lines(&reports), ["stuck at b:1: wait", "disk_low at a:1, b:1: 5 MiB"]);
    }

    #[test]
    fn problems_about_different_members_stay_apart() {
        let reports =
            [("a:1", "member_down", "c"), ("b:1", "member_down", "c"), ("c:1", "member_down", "a")];
        assert_eq!(lines(&reports), ["member_down at a:1, b:1: c", "member_down at c:1: a"]);
    }

    #[test]
    fn the_list_of_an_earlier_release_has_the_reports_of_the_members_that_are_up() {
        let report = r#""report": { "problems": [{ "name": "disk_low", "text": "x" }] }"#;
        let status = format!(
            r#"{{ "node": "a", "majority": {{}}, "problems": [],
                "members": [{{ "name": "b", "up": true }}, {{ "name": "c", "up": false }}],
                "nodes": [{{ "name": "a", {report} }}, {{ "name": "b", {report} }}, {{ "name": "c", {report} }}] }}"#
        );
        let listed = serde_json::from_str::<Status>(&status).unwrap().all_problems();
        assert_eq!(Vec::from_iter(listed.iter().map(ToString::to_string)), ["disk_low at b: x"]);
    }

    #[test]
    fn a_problem_takes_one_line_which_can_be_parsed() {
        let [line] = &lines(&[("[::1]:1", "new", "x: y\r\ncritical   z")])[..] else { panic!() };
        let parsed = ClusterProblem::parse(line).unwrap();
        assert_eq!(parsed.nodes, ["[::1]:1"]);
        assert_eq!(parsed.problem.text, "x: y  critical   z");
        for other in ["", "at most 1 s old", "reads the log at another member", "n0 a:1: up"] {
            assert!(ClusterProblem::parse(other).is_none(), "{other}");
        }
    }
}
