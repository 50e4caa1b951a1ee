//! Tests of the phase that completes an upgrade, and of its oracle for the database numbers 1 and 2.

use base::probe::Mutant;
use sim::case::{Case, Feature, Features, Options};

use crate::status::oracle_with;

#[test]
fn numbers_that_open_too_early_are_found() {
    let options =
        Options { without: Features::of(Feature::ALL), ..Options::with(&[Feature::MixedVersions]) };
    for mutant in [Mutant::OpensDuringUpgrade, Mutant::OpensOverKeys] {
        let case = (0..100)
            .map(|seed| Case::draw_with(seed, options))
            .find(|case| oracle_with(case, Some(mutant)) == Some("numbers"))
            .unwrap_or_else(|| panic!("{mutant:?} is not found"));
        assert_eq!(oracle_with(&case, None), None);
    }
}
