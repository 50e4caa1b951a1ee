//! Explicit-state models of the weaker databases under the rules of `docs/internals/membership.md`.
//!
//! [`quorum`] and [`watermark`] are the models. Each runs in a [`world`], and [`search`] explores its [`scenarios`].
//! The models share no code with the server. They assume that each epoch has exactly one configuration, which Raft
//! guarantees (`sim/raft`).

mod configuration;
mod protocol;
mod quorum;
mod scenarios;
mod search;
mod setup;
mod watermark;
mod world;

use std::process::ExitCode;

use crate::{
    scenarios::{DEEP, RULES, Scenario},
    search::{Outcome, Search},
    setup::Rule,
};

const USAGE: &str = "usage: model rules | without [RULE] | deep | walks COUNT";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let with_all_rules = |scenario| (scenario, None);
    let runs: Vec<_> = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["rules"] => RULES.iter().copied().map(with_all_rules).collect(),
        ["without"] => without(None),
        ["without", rule] => without(Some(rule)),
        ["deep"] => DEEP.iter().copied().map(with_all_rules).collect(),
        ["walks", count] => {
            count.parse().into_iter().flat_map(scenarios::large).map(with_all_rules).collect()
        }
        _ => Vec::new(),
    };
    if runs.is_empty() {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    }
    let surprises = runs.into_iter().filter(|(scenario, rule)| !report(*scenario, *rule)).count();
    if surprises == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the runs that each disable one clause of a rule. `wanted` selects a rule, such as `M7`, or one clause, such
/// as `M7Quorum`.
fn without(wanted: Option<&str>) -> Vec<(Scenario, Option<Rule>)> {
    let mut runs = Vec::new();
    for scenario in RULES {
        for rule in scenario.needs {
            let clause = format!("{rule:?}");
            let names = [&clause, clause.trim_end_matches(char::is_alphabetic)];
            if wanted.is_none_or(|wanted| names.contains(&wanted)) {
                runs.push((*scenario, Some(*rule)));
            }
        }
    }
    runs
}

/// Runs a scenario and prints the outcome. Returns whether it is the expected one.
fn report(scenario: Scenario, without: Option<Rule>) -> bool {
    let Scenario { model, configurations, budget, search, .. } = scenario;
    let Outcome { explored, changed, counterexample } = scenario.run(without);
    let unit = if let Search::Exhaustive = search { "states" } else { "walks" };
    let rules = without.map(|rule| format!(" without {rule:?}")).unwrap_or_default();
    print!("{model:?}{rules} [{configurations}] [{budget}]: {explored} {unit}, ");
    let Some(counterexample) = counterexample else {
        println!("{changed} with the last map: holds");
        return without.is_none() && changed > 0;
    };
    println!("broken in {} steps: {}", counterexample.steps.len(), counterexample.broken);
    counterexample.steps.iter().for_each(|step| println!("    {step}"));
    without.is_some()
}
