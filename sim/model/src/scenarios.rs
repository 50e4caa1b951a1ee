//! The scenarios that are searched: small ones that each depend on certain rules, and large ones that combine all
//! faults.

use crate::{
    quorum::Quorum,
    search::{Outcome, Search},
    setup::{Rule, Setup},
    watermark::Watermark,
};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Model {
    Quorum,
    Watermark,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    pub(crate) model: Model,
    pub(crate) configurations: &'static str,
    pub(crate) budget: &'static str,
    pub(crate) search: Search,
    /// The rules that this scenario depends on. Without any one of them the search finds a counterexample.
    pub(crate) needs: &'static [Rule],
}

impl Scenario {
    pub(crate) fn run(self, without: Option<Rule>) -> Outcome {
        let setup = Setup::new(self.configurations, self.budget, without);
        match self.model {
            Model::Quorum => self.search.run::<Quorum>(&setup),
            Model::Watermark => self.search.run::<Watermark>(&setup),
        }
    }

    const fn needs(self, needs: &'static [Rule]) -> Self {
        Self { needs, ..self }
    }

    const fn walks(self, walks: u64) -> Self {
        Self { search: Search::Walks(walks), ..self }
    }
}

const fn scenario(model: Model, configurations: &'static str, budget: &'static str) -> Scenario {
    Scenario { model, configurations, budget, search: Search::Exhaustive, needs: &[] }
}

const JOIN_AND_REPLACE: &str = "ABC ABC+D ABC>ABD ABD";
const REMOVE_DEAD: &str = "ABC ABc>AB AB";

pub(crate) const RULES: &[Scenario] = &[
    scenario(Model::Quorum, "ABC ABC>A A", "write read").needs(&[
        Rule::M3VoidOwn,
        Rule::M4Joint,
        Rule::M7SameMap,
    ]),
    scenario(Model::Quorum, "ABC Abc>A A", "write loss").needs(&[
        Rule::M2MapFirst,
        Rule::M7Quorum,
        Rule::M7Recovered,
        Rule::M8Voters,
        Rule::M8Staying,
    ]),
    scenario(Model::Quorum, "A+BCD A>BCD BCD", "write read delay")
        .walks(2_000)
        .needs(&[Rule::M3VoidCounted]),
    scenario(Model::Quorum, "ABCDE", "write loss").walks(500).needs(&[Rule::M8VoidLost]),
    scenario(Model::Quorum, "AB+C AB+C>A A", "local").needs(&[
        Rule::M7Leavers,
        Rule::M7Learners,
        Rule::M7NoWrites,
    ]),
    scenario(Model::Watermark, "A A+B", "write")
        .needs(&[Rule::M9Learners, Rule::M10NoLaterMembers]),
    scenario(Model::Watermark, REMOVE_DEAD, "write").needs(&[
        Rule::M10VoidMarks,
        Rule::M10SameMap,
        Rule::M10AfterPass,
        Rule::M11Unlisted,
    ]),
    scenario(Model::Watermark, REMOVE_DEAD, "write delete loss")
        .walks(8_000)
        .needs(&[Rule::M8NewDonor, Rule::M8DropGone]),
    scenario(Model::Watermark, REMOVE_DEAD, "write delete delay restart loss")
        .walks(2_000)
        .needs(&[Rule::M2Durable, Rule::M8StartOver]),
];

pub(crate) const DEEP: &[Scenario] = &[
    scenario(Model::Quorum, JOIN_AND_REPLACE, "write"),
    scenario(Model::Watermark, REMOVE_DEAD, "write delete"),
    scenario(Model::Watermark, "AB AB+C", "write delete"),
];

const CHANGES: [&str; 8] = [
    JOIN_AND_REPLACE,
    "ABC ABC+DE ABC>ABCDE ABCDE",
    "ABCDE ABCde>ABC ABC",
    // Learners become a majority of the voters, or all of them.
    "ABC+DE ABC>ADE ADE",
    "ABC+DEF abc>DEF DEF",
    // A change is aborted in favor of another one.
    "ABC+D ABC>ABD ABC+DE ABC+D>ACE ACE",
    // Two changes in a row.
    "ABC+D ABc>ABD ABD ABD+E AbD>ADE ADE",
    "AB AB+CD AB>ABCD ABCD ABCD>C C",
];

const FAULTS: [(Model, &str); 2] = [
    (Model::Quorum, "write write read local delay delay restart loss"),
    (Model::Watermark, "write delete delay delay restart loss"),
];

/// Returns a scenario for each combination of model and membership change.
pub(crate) fn large(walks: u64) -> impl Iterator<Item = Scenario> {
    let through = move |(model, budget)| {
        CHANGES.map(|configurations| scenario(model, configurations, budget).walks(walks))
    };
    FAULTS.into_iter().flat_map(through)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_all_rules_the_members_change_and_the_invariants_hold() {
        for scenario in RULES.iter().copied().chain(large(100)) {
            let Outcome { counterexample, changed, .. } = scenario.run(None);
            assert!(counterexample.is_none(), "{scenario:?}: {counterexample:#?}");
            assert!(changed > 0, "{scenario:?} never gets to its last map");
        }
    }

    #[test]
    fn without_any_one_rule_there_is_a_counterexample() {
        for scenario in RULES {
            for rule in scenario.needs {
                let outcome = scenario.run(Some(*rule));
                assert!(outcome.counterexample.is_some(), "{scenario:?} holds without {rule:?}");
            }
        }
    }
}
