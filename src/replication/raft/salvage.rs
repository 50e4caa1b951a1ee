//! The last resort of a disaster recovery start: if every log that is not empty has a damaged snapshot, the cluster
//! goes on from what one member has intact (L29).
//!
//! An election chooses that member. It campaigns with term 0 in place of its last term, so that every usable log is
//! more up to date. The winner does not lead. It saves its keys as a snapshot of the term that it has won, which no
//! other log can match, and then wins the next election with that.

use crate::entry::{DataLoss, Position, Term};
use base::probe::{Mutant, planted};

/// What a member can make of a damaged snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Salvage {
    /// The snapshot is intact, or the application has dropped what was left of it.
    Impossible,
    /// The application has what is intact of the damaged snapshot.
    Possible,
    /// This member has won the election of this term, and the application has not been told yet.
    Won(Term),
    /// The application is saving the new snapshot.
    Saving,
}

impl Salvage {
    /// Whether this member may campaign although its snapshot is damaged. That needs an operator's consent.
    pub(crate) fn may_campaign(self, data_loss: DataLoss) -> bool {
        self == Self::Possible && data_loss == DataLoss::Accepted
    }

    /// Returns the position by which a log that ends at `own` is compared in this member's campaigns.
    pub(crate) fn position(self, own: Position) -> Position {
        if self == Self::Possible && !planted(Mutant::PrefersDamagedLog) {
            return Position { term: Term(0), ..own };
        }
        own
    }

    /// Whether a member whose damaged log ends at `own` votes for the log that ends at `last` (L12). An empty log does
    /// not qualify, nor does a shorter one that is damaged too: they are not worth giving up what is left of this one.
    pub(crate) fn defers_to(self, own: Position, last: Position) -> bool {
        match self {
            Self::Impossible => last.index.0 > 0,
            Self::Possible => last >= self.position(own),
            Self::Won(_) | Self::Saving => last.term.0 > 0,
        }
    }
}
