//! Decides which answers are a quorum, when some of them come from recovering members.

use std::sync::Arc;

use crate::entry::DataLoss;
use base::{
    members::{Configuration, Votes},
    probe::{Mutant, planted},
    record::NodeId,
};

/// A configuration with its old and new sets of voters. The two sets differ only in a joint configuration.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Voters {
    configuration: Arc<Configuration>,
    sets: [Votes; 2],
}

/// The members that have agreed to something, split by whether they are recovering (`recovering`).
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Tally {
    pub(crate) intact: Votes,
    pub(crate) recovering: Votes,
}

impl Tally {
    pub(crate) fn add(&mut self, member: NodeId, data_loss: DataLoss) {
        let counts = data_loss == DataLoss::None || planted(Mutant::RecoveringCounts);
        if counts { &mut self.intact } else { &mut self.recovering }.add(member);
    }

    pub(crate) const fn retract(&mut self, member: NodeId) {
        self.intact.retract(member);
        self.recovering.retract(member);
    }
}

impl Voters {
    pub(crate) fn of(configuration: Arc<Configuration>) -> Self {
        Self {
            sets: [configuration.voters().collect(), configuration.candidates().collect()],
            configuration,
        }
    }

    pub(crate) const fn configuration(&self) -> &Arc<Configuration> {
        &self.configuration
    }

    pub(crate) const fn all(&self) -> Votes {
        self.sets[0].with(self.sets[1])
    }

    pub(crate) fn has(&self, member: NodeId) -> bool {
        self.all().contains(member) && self.configuration.get(member).is_some()
    }

    /// Whether a member is a voter that is not being removed.
    pub(crate) fn keeps(&self, member: NodeId) -> bool {
        self.has(member) && self.configuration.get(member).is_some_and(|member| member.stays())
    }

    /// Whether the tally is a quorum: the members that are not recovering must be a majority of each set (L10). In a
    /// set of two, one such member has all committed entries, so the other one may be recovering (L11).
    pub(crate) fn is_quorum(&self, Tally { intact, recovering }: Tally) -> bool {
        self.sets.iter().all(|set| {
            if set.bits() != 0 && intact.includes(*set) {
                return true;
            }
            let (size, sure) = (set.count(), set.among(intact).count());
            let is_pair = size == 2 && !planted(Mutant::PairNeedsBoth);
            2 * sure > size || (is_pair && sure == 1 && intact.with(recovering).includes(*set))
        })
    }

    /// Whether every quorum of `next` intersects every quorum of this configuration, which holds if the two have a set
    /// of voters in common.
    pub(crate) fn may_precede(&self, next: &Self) -> bool {
        self.sets.iter().any(|set| next.sets.contains(set))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subsets() -> impl Iterator<Item = Votes> + Clone {
        (0..16).map(Votes::of_bits)
    }

    /// Checks, for all pairs of sets of up to four members and whichever members have lost data, that two quorums share
    /// a member that has lost nothing.
    #[test]
    fn any_two_quorums_share_a_member_without_data_loss() {
        let configuration = Arc::new(base::members::Members::single(1).configuration().clone());
        let sets = subsets().skip(1).flat_map(|old| subsets().skip(1).map(move |new| [old, new]));
        let mut pairs = 0;
        for (sets, recovering) in
            sets.flat_map(|sets| subsets().map(move |recovering| (sets, recovering)))
        {
            let voters = Voters { configuration: Arc::clone(&configuration), sets };
            let earlier = subsets().filter(|yes| {
                voters.is_quorum(Tally { intact: *yes, recovering: Votes::default() })
            });
            let tally = |yes: Votes| Tally {
                intact: yes.without(recovering),
                recovering: yes.among(recovering),
            };
            for earlier in earlier {
                for later in subsets().filter(|yes| voters.is_quorum(tally(*yes))) {
                    assert!(
                        earlier.among(later).without(recovering).count() > 0,
                        "{sets:?} {earlier:?} {later:?}"
                    );
                    pairs += 1;
                }
            }
        }
        assert!(pairs > 10_000);
    }
}
