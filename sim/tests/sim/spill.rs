//! The simulator finds the bugs in the rules of spilling.

use base::probe::{Mutant, plant};
use sim::{
    case::{Case, Feature, Features, Options, SpillEnding},
    runner::{Simulator, run_case},
};

/// The number of cases in which each bug must show at least once.
const CASES: usize = 30;

/// Checks that each bug makes some case with this ending fail, which passes without it.
fn assert_found(ending: SpillEnding, bugs: &[(Mutant, &str)]) {
    let options =
        Options { without: Features::of(Feature::ALL), ..Options::with(&[Feature::Spill]) };
    let has_it = |case: &Case| case.spill.as_ref().is_some_and(|it| it.ending == Some(ending));
    let cases = (0..).map(|seed| Case::draw_with(seed, options)).filter(has_it);
    let cases = Vec::from_iter(cases.take(CASES));
    let failure = |case: &Case, mutant| {
        plant(mutant);
        let failure = run_case(case, Simulator::Event, false).failure;
        plant(None);
        failure.map(|failure| failure.to_string())
    };
    for &(mutant, words) in bugs {
        let shows = |case: &&Case| failure(case, Some(mutant)).is_some_and(|it| it.contains(words));
        let case = cases.iter().find(shows).unwrap_or_else(|| panic!("{mutant:?} was not noticed"));
        assert_eq!(failure(case, None), None, "seed {}", case.seed);
    }
}

#[test]
fn the_bugs_of_the_store_are_found() {
    assert_found(
        SpillEnding::Backlog,
        &[
            (Mutant::SnapshotEmitsStub, ""),
            (Mutant::SpillCountsAsChange, ""),
            (Mutant::LoadsWithoutSpilling, "hot bytes"),
            (Mutant::UndoForgetsPage, ""),
            (Mutant::SnapshotForgetsPage, ""),
            (Mutant::ReadsAreFree, "has waited"),
            (Mutant::IgnoresPageChecksum, "goes on after it has read a bad page"),
            (Mutant::DropsUnwrittenPage, "without a fault"),
        ],
    );
}

#[test]
fn the_bugs_in_the_rules_for_different_settings_are_found() {
    assert_found(
        SpillEnding::ForgottenSetting,
        &[
            (Mutant::IgnoresSmallestSpill, "smallest max-spill"),
            (Mutant::EvictsForMissingSpill, "evicts keys"),
        ],
    );
}
