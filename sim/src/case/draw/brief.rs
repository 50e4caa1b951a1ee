//! Brief cases: few nodes, requests and faults, and a short time. Most bugs need no more: of the
//! regression cases, each shrunk as far as possible, half have at most three requests and half have
//! one fault. Cases that need time, such as rolling restarts, are never brief.

use super::{outages, rolling, scenario::Scenario};
use crate::chance::Chance;

/// Percentage of the eligible cases that are brief.
const PERCENT: u64 = 90;
/// Percentage of brief cases that have more than three nodes.
const MANY_PERCENT: u64 = 4;

pub(super) fn is_drawn(seed: u64) -> bool {
    let long = outages::is_drawn(seed) || rolling::is_drawn(seed) || Scenario::draw(seed).is_some();
    !long && Chance::new(seed, "brief", 0).percent(PERCENT)
}

pub(super) fn nodes(seed: u64) -> usize {
    let mut chance = Chance::new(seed, "brief", 1);
    let many = chance.percent(MANY_PERCENT);
    if many { chance.pick(&[4, 5]) } else { chance.pick(&[1, 1, 2, 2, 2, 3, 3, 3, 3, 3]) }
}

/// Returns the length of the period in which requests and faults start.
pub(super) fn span_ms(seed: u64) -> u64 {
    Chance::new(seed, "brief", 2).between(200, 2000)
}

/// Draws the number of steps for a client that would have up to `most` in a case that is not brief.
pub(super) fn steps(chance: &mut Chance, most: u64) -> u64 {
    chance.between(1, most / 5)
}

pub(super) fn faults(seed: u64) -> u64 {
    Chance::new(seed, "brief", 3).pick(&[1, 2, 3, 5])
}

#[cfg(test)]
mod tests {
    use super::is_drawn;
    use crate::case::{Case, FaultClass, Options};

    #[test]
    fn it_is_brief() {
        // With a limit on requests, a case gets none of the scenarios that come with clients and faults of their own.
        let options = Options { operations: Some(100), ..Options::default() };
        let brief = Vec::from_iter(
            (0..200).filter(|seed| is_drawn(*seed)).map(|seed| Case::draw_with(seed, options)),
        );
        assert!((100..=160).contains(&brief.len()), "{} of 200", brief.len());
        for case in brief {
            // Any case can also get the faults of `long_work`: a busy fault for every node, and one fault of each other
            // kind.
            let added = [FaultClass::Busy, FaultClass::NarrowLinks];
            let own =
                case.faults.iter().filter(|fault| !added.contains(&fault.kind.class())).count();
            assert!(case.config.nodes <= 5 && own <= 5);
            assert!(case.faults.len() - own <= case.config.nodes + 2);
            assert!(case.config.span_ms <= case.config.start_ms + 2000);
        }
    }
}
