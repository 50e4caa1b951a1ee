//! Whether a node votes, and if not, what it is waiting for.
//!
//! ```text
//!   Bootstrapping --Admitted--> Joining --Durable--> Checking --Checked--> Voting
//!        |                         ^                     |                    |
//!     LeftOut,                  Admitted                Lost                 Lost
//!     Merged                       |                     |                    |
//!        +--------------------> Recovering <-------------+--------------------+
//! ```
//!
//! Any status can end in `Removed` or `Fenced`. Two conditions are deliberately no status, because the node keeps
//! voting during them: that it is leaving in a joint configuration, and that another cluster claims its address. They
//! only keep it from serving clients.

use crate::peers::NotVoting;
use base::time::Instant;
use log::Batch;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Status {
    /// As far as this node knows, the cluster has not been bootstrapped.
    Bootstrapping(NotVoting),
    /// The cluster is bootstrapped, and this node may lack something that it acknowledged.
    Recovering(NotVoting),
    /// This node's data belongs to the cluster, and its log will record that once `batch` is durable.
    Joining {
        why: NotVoting,
        batch: Batch,
    },
    /// This node's log shows no loss. It waits until its peers confirm that, or until `until`. `why` is `None` if the
    /// node was a member when it started.
    Checking {
        why: Option<NotVoting>,
        until: Instant,
    },
    Voting,
    /// The configuration does not list this node any more.
    Removed(Directory),
    /// This node is a clone of a member that runs elsewhere.
    Fenced(Directory),
}

/// How a node's data directory relates to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Directory {
    /// No bootstrap is known.
    New,
    /// The directory lacks data that the member once had.
    Lost,
    /// The cluster counts on this directory.
    Member,
}

/// What changes a [`Status`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The cluster has accepted this node's directory, by a bootstrap, a recovery or a disaster recovery start. That is
    /// logged in this batch.
    Admitted(Batch),
    /// The log is durable up to `batch`. A check that starts now ends at `until`.
    Durable { batch: Batch, until: Instant },
    /// No peer remembers more of this node than its directory holds.
    Checked,
    /// The cluster was bootstrapped without this node's data.
    LeftOut,
    /// This node has found that it has lost data.
    Lost(NotVoting),
    /// This node has merged restored data of other members, before the bootstrap.
    MergedBackup,
    /// This node has merged the data of all members in a disaster recovery start that is not decided yet.
    Merged,
    /// A configuration without this node was chosen.
    Removed,
    /// This node has turned out to be a clone.
    Cloned,
}

impl Status {
    /// Returns the status after an event. An event that does not apply changes nothing.
    #[must_use]
    pub fn next(self, event: Event) -> Self {
        match (self, event) {
            (_, Event::Cloned) => Self::Fenced(self.directory()),
            (Self::Fenced(directory), _) => Self::Fenced(directory.next(event)),
            (Self::Removed(directory), _) => Self::Removed(directory.next(event)),
            (_, Event::Removed) => Self::Removed(self.directory()),

            (Self::Bootstrapping(_), Event::Lost(why)) => Self::Bootstrapping(why),
            (_, Event::Lost(why)) => Self::Recovering(why),
            // The cluster runs without the backup, so the node copies its data like an empty one.
            (Self::Bootstrapping(NotVoting::Restored), Event::LeftOut) => {
                Self::Recovering(NotVoting::Empty)
            }
            (Self::Bootstrapping(why), Event::LeftOut | Event::Merged) => Self::Recovering(why),

            (Self::Bootstrapping(_), Event::MergedBackup) => {
                Self::Bootstrapping(NotVoting::Restored)
            }
            (Self::Recovering(_), Event::MergedBackup) => Self::Recovering(NotVoting::Restored),
            (Self::Joining { batch, .. }, Event::MergedBackup) => {
                Self::Joining { why: NotVoting::Restored, batch }
            }

            (
                Self::Bootstrapping(why) | Self::Recovering(why) | Self::Joining { why, .. },
                Event::Admitted(batch),
            ) => Self::Joining { why, batch },
            (Self::Joining { why, batch: needed }, Event::Durable { batch, until })
                if needed <= batch =>
            {
                Self::Checking { why: Some(why), until }
            }
            (Self::Checking { .. }, Event::Checked) => Self::Voting,
            _ => self,
        }
    }

    #[must_use]
    pub const fn directory(self) -> Directory {
        match self {
            Self::Bootstrapping(_) => Directory::New,
            Self::Recovering(_) => Directory::Lost,
            Self::Joining { .. } | Self::Checking { .. } | Self::Voting => Directory::Member,
            Self::Removed(directory) | Self::Fenced(directory) => directory,
        }
    }

    /// Returns the reason for not voting that the node reports to its peers.
    #[must_use]
    pub const fn reason(self) -> Option<NotVoting> {
        match self {
            Self::Bootstrapping(why) | Self::Recovering(why) | Self::Joining { why, .. } => {
                Some(why)
            }
            Self::Checking { why, .. } => why,
            Self::Voting | Self::Removed(_) | Self::Fenced(_) => None,
        }
    }
}

impl Directory {
    /// A node that will never vote again still tracks this, because it decides which of its users it trusts.
    const fn next(self, event: Event) -> Self {
        match (self, event) {
            (_, Event::Admitted(_)) => Self::Member,
            (Self::New, Event::LeftOut) | (Self::Member, Event::Lost(_)) => Self::Lost,
            _ => self,
        }
    }
}
