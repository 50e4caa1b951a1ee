//! The problems of a whole cluster as one list, which STATUS, the status page and `quorate top` show.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The problems that are about other nodes than the one that reports them. Their text says which.
const ABOUT_OTHERS: [&str; 8] = [
    "member_down",
    "member_stalled",
    "member_too_small",
    "move_stuck",
    "shard_behind",
    "shard_down",
    "shard_member_down",
    "zone_has_majority",
];

pub fn is_about_others(name: &str) -> bool {
    ABOUT_OTHERS.contains(&name)
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Problem {
    /// One of the names in `docs/reference/monitoring.md`, like `no_leader`.
    pub name: String,
    pub critical: bool,
    pub text: String,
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

impl ClusterProblem {
    /// Parses what `Display` writes, which does not say whether the problem is critical.
    pub fn parse(line: &str) -> Option<Self> {
        let (name, rest) = line.split_once(' ')?;
        let rest = rest.strip_prefix("at ").or_else(|| rest.strip_prefix("seen by "))?;
        let (nodes, text) = rest.split_once(": ")?;
        let problem = Problem { name: name.to_owned(), critical: false, text: text.to_owned() };
        Some(Self { problem, nodes: nodes.split(", ").map(str::to_owned).collect() })
    }
}

/// Formats the problem as one line. Control characters, as from the name of a file, become spaces.
impl fmt::Display for ClusterProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Problem { name, text, .. } = &self.problem;
        let place = if is_about_others(name) { "seen by" } else { "at" };
        let line = format!("{name} {place} {}: {text}", self.nodes.join(", "));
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
        assert_eq!(
            lines(&reports),
            ["member_down seen by a:1, b:1: c", "member_down seen by c:1: a"]
        );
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
