//! Checks from which ballots the members continue after a disaster recovery start.

use base::record::Ballot;

use super::{Failure, Kind, version_monotonicity::ORACLE};

/// The largest difference between the ballots from which members continue: elections that not all
/// of them have heard of.
const APART_MAX: u64 = 1 << 20;

/// Promised ballots.
#[derive(Debug, Default)]
pub struct Ballots {
    /// The highest promise of any node that has ended while it voted.
    promised: Ballot,
    /// Its value when the last disaster recovery start began.
    before: Ballot,
    /// The ballot from which the first member continued after that.
    first: Option<Ballot>,
}

impl Ballots {
    /// A voting node that is about to end has promised this.
    pub fn note_promised(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(ballot);
    }

    /// A disaster recovery start begins: no node votes.
    pub const fn on_disaster_start(&mut self) {
        (self.before, self.first) = (self.promised, None);
    }

    /// A node votes after a disaster recovery start, and has promised at least `least` in each slot.
    /// Earlier ballots may have been used, even if no disk knows them, so it must be above them. It
    /// must not be far above the other members either: if that disk is lost too, the next start might
    /// use its ballots again.
    pub fn on_disaster_started(&mut self, node: usize, least: Ballot) -> Result<(), Failure> {
        let Self { before, first, .. } = self;
        let first = *first.get_or_insert(least);
        let other = if least <= *before {
            format!("{before} had been promised before")
        } else if least.counter().abs_diff(first.counter()) > APART_MAX {
            format!("another member from {first}")
        } else {
            return Ok(());
        };
        let detail =
            format!("after a disaster recovery start n{node} continues from {least}, and {other}");
        Err(Failure::new(Kind::Safety, ORACLE, &detail))
    }
}

#[cfg(test)]
mod tests {
    use base::record::NodeId;

    use super::*;

    fn ballot(counter: u64) -> Ballot {
        Ballot::new(counter, NodeId(0))
    }

    #[test]
    fn a_disaster_recovery_start_continues_above_all_promises() {
        for (least, good) in [(6, true), (5, false), (4, false)] {
            let mut ballots = Ballots::default();
            ballots.note_promised(ballot(5));
            ballots.note_promised(ballot(3));
            ballots.on_disaster_start();
            // Meanwhile others have continued.
            ballots.note_promised(ballot(9));
            assert_eq!(ballots.on_disaster_started(0, ballot(least)).is_ok(), good, "from {least}");
        }
    }

    #[test]
    fn all_members_continue_from_similar_ballots() {
        for (second, good) in [(1 << 32, true), ((1 << 32) + 3, true), (2 << 32, false)] {
            let mut ballots = Ballots::default();
            ballots.on_disaster_start();
            assert_eq!(ballots.on_disaster_started(0, ballot(1 << 32)), Ok(()));
            assert_eq!(
                ballots.on_disaster_started(1, ballot(second)).is_ok(),
                good,
                "from {second}"
            );
        }
    }
}
