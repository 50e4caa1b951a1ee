//! What is searched: small scenarios that need a rule, and large ones with all faults together.

use crate::{
    choice::Choice,
    quorum::Quorum,
    search::{Outcome, Search},
    setup::{Rule, Setup},
    strong::Strong,
    watermark::Watermark,
};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Model {
    Choice,
    Strong,
    Quorum,
    Watermark,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    pub(crate) model: Model,
    pub(crate) maps: &'static str,
    pub(crate) budget: &'static str,
    pub(crate) search: Search,
    /// Without any one of these the search finds a counterexample.
    pub(crate) needs: &'static [Rule],
}

impl Scenario {
    pub(crate) fn run(self, without: Option<Rule>) -> Outcome {
        let setup = Setup::new(self.maps, self.budget, without);
        match self.model {
            Model::Choice => self.search.run::<Choice>(&setup),
            Model::Strong => self.search.run::<Strong>(&setup),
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

const fn scenario(model: Model, maps: &'static str, budget: &'static str) -> Scenario {
    Scenario { model, maps, budget, search: Search::Exhaustive, needs: &[] }
}

const REPLACE: &str = "ABC+D ABC>ABD ABD";
const JOIN_AND_REPLACE: &str = "ABC ABC+D ABC>ABD ABD";
const REMOVE_DEAD: &str = "ABC ABc>AB AB";

pub(crate) const RULES: &[Scenario] = &[
    scenario(Model::Choice, "ABC ABC", "elect loss")
        .needs(&[Rule::M1AskFirst, Rule::M1CopyProposal]),
    scenario(Model::Strong, REPLACE, "elect write").needs(&[Rule::M2MapFirst]),
    scenario(Model::Strong, REPLACE, "write restart").needs(&[Rule::M2Durable]),
    scenario(Model::Strong, REPLACE, "deposed write write").needs(&[Rule::M3VoidCounted]),
    scenario(Model::Strong, REPLACE, "deposed write write delay").needs(&[Rule::M3VoidDelayed]),
    scenario(Model::Strong, REPLACE, "write read").needs(&[
        Rule::M3VoidOwn,
        Rule::M4Joint,
        Rule::M5Equal,
        Rule::M5SameMap,
    ]),
    scenario(Model::Strong, REPLACE, "deposed write read")
        .needs(&[Rule::M6Promised, Rule::M6PromisedFirst]),
    scenario(Model::Strong, REPLACE, "write loss").needs(&[
        Rule::M8Voters,
        Rule::M8Staying,
        Rule::M8VoidLost,
    ]),
    scenario(Model::Strong, REMOVE_DEAD, "delete loss").needs(&[Rule::M8StartOver]),
    scenario(Model::Strong, "ABC ABC+D", "delete loss").needs(&[Rule::M8SourceLost]),
    scenario(Model::Strong, REPLACE, "delete").needs(&[Rule::M9Learners]),
    scenario(Model::Strong, REMOVE_DEAD, "delete elect").needs(&[Rule::M11Unlisted]),
    scenario(Model::Quorum, "ABC ABC>A A", "write read").needs(&[Rule::M3VoidOwn, Rule::M7SameMap]),
    scenario(Model::Quorum, "ABC Abc>A A", "write loss")
        .needs(&[Rule::M7Quorum, Rule::M7Recovered]),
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
];

pub(crate) const DEEP: &[Scenario] = &[
    scenario(Model::Choice, REPLACE, "elect loss"),
    scenario(Model::Strong, REPLACE, "elect write read"),
    scenario(Model::Strong, REPLACE, "deposed write write loss"),
    scenario(Model::Strong, JOIN_AND_REPLACE, "elect delete"),
    scenario(Model::Strong, JOIN_AND_REPLACE, "delete loss"),
    scenario(Model::Strong, "ABC+D ABC>ABD ABC+D ABC>BCD BCD", "deposed write write read"),
    scenario(Model::Strong, "ABC+D ABC>ABD ABD ABD>AD AD", "deposed write write read"),
    scenario(Model::Quorum, JOIN_AND_REPLACE, "write"),
    scenario(Model::Watermark, REMOVE_DEAD, "write delete"),
    scenario(Model::Watermark, "AB AB+C", "write delete"),
];

const CHANGES: [&str; 8] = [
    JOIN_AND_REPLACE,
    "ABC ABC+DE ABC>ABCDE ABCDE",
    "ABCDE ABCde>ABC ABC",
    // Learners become a majority, or all.
    "ABC+DE ABC>ADE ADE",
    "ABC+DEF abc>DEF DEF",
    // A change is aborted for another one.
    "ABC+D ABC>ABD ABC+DE ABC+D>ACE ACE",
    // Two changes in a row.
    "ABC+D ABc>ABD ABD ABD+E AbD>ADE ADE",
    "AB AB+CD AB>ABCD ABCD ABCD>C C",
];

const FAULTS: [(Model, &str); 5] = [
    (Model::Choice, "elect elect elect delay delay restart loss"),
    (Model::Strong, "elect elect write write delete read read repropose delay delay restart loss"),
    (Model::Strong, "deposed elect write write read read delay delay"),
    (Model::Quorum, "write write read local delay delay restart loss"),
    (Model::Watermark, "write delete delay delay restart loss"),
];

/// Each model through each change.
pub(crate) fn large(walks: u64) -> impl Iterator<Item = Scenario> {
    let through =
        move |(model, budget)| CHANGES.map(|maps| scenario(model, maps, budget).walks(walks));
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
