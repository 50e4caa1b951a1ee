//! The simulator reaches both limits of a request's meter.

use base::probe::{Mutant, plant};
use sim::{
    case::{Case, Costly, Excess, Feature, Features, Options},
    runner::{Simulator, run_case},
};

#[test]
fn a_request_that_is_kept_after_it_has_exceeded_its_meter_is_found() {
    let options =
        Options { without: Features::of(Feature::ALL), ..Options::with(&[Feature::Oversized]) };
    let mut case = Case::draw_with(0, options);
    for excess in [Excess::Draws, Excess::Padding, Excess::Pattern, Excess::Repeats] {
        let oversized = case.oversized.as_mut().expect("it was asked for");
        oversized.costly = vec![Costly { node: 1, excess, is_script: false }];
        let oracles = [None, Some(Mutant::KeepsExceededRequest)].map(|mutant| {
            plant(mutant);
            let failure = run_case(&case, Simulator::Event, false).failure;
            plant(None);
            failure.map(|failure| failure.oracle)
        });
        assert_eq!(oracles, [None, Some("meter")], "{excess:?}");
    }
}
