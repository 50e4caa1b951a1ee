//! The messages that members send to each other.

use std::{fmt, mem::discriminant};

use crate::entry::{DataLoss, Entry, Index, Position, Term};
use base::time::{Instant, Millis};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The sender's term, also in a pre-vote.
    pub term: Term,
    /// The sender's incarnation.
    pub incarnation: u64,
    pub body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    Ack(Ack),
    Append(Append),
    /// A follower asks for a read index (L5).
    Ask {
        number: u64,
        data_loss: DataLoss,
    },
    Campaign(Campaign),
    /// The leader has its log up to `index` on disk, and is a quorum together with the receiver. So what the receiver
    /// has of those entries on its own disk is committed (L16).
    Durable {
        index: Index,
    },
    /// Answers the `WantGrant` that this incarnation has sent at `asked`. For `duration`, no member commits an entry
    /// after `index` before the receiver has it (L24).
    Granted {
        incarnation: u64,
        asked: Instant,
        duration: Millis,
        index: Index,
    },
    /// The leader asks a follower to take part in no election for `duration` (L15). It will rely on that up to `until`
    /// on its own clock.
    Lease {
        duration: Millis,
        until: Instant,
    },
    /// The reply to a message of an earlier term. It tells the sender the current term.
    Outdated,
    /// Answers the `Lease` request with this `until`.
    Promised {
        until: Instant,
    },
    /// Answers the read index requests (`Ask`) of this incarnation up to this number.
    ReadIndex {
        incarnation: u64,
        number: u64,
        index: Index,
        /// False if the leader only knows that a follower may have committed `index` (L16).
        is_committed: bool,
    },
    /// The leader asks a follower to return its grant (L25).
    Recall,
    /// The leader no longer relies on its `Lease` requests up to `until`, and frees this incarnation from them (L18).
    Release {
        incarnation: u64,
        until: Instant,
    },
    /// The follower no longer relies on the grants for its requests up to `asked`.
    Returned {
        asked: Instant,
    },
    /// Leadership transfer (TimeoutNow in the thesis): the receiver starts an election at once, without a pre-vote.
    Stand,
    Vote(Vote),
    /// A follower asks for a read lease of its own. `asked` is the time on its clock (L23).
    WantGrant {
        asked: Instant,
    },
}

impl Body {
    /// Whether this is a reply to another message. An application with two connections to a member can send it back on
    /// the connection of the request.
    #[must_use]
    pub const fn is_answer(&self) -> bool {
        matches!(
            self,
            Self::Ack(_)
                | Self::Outdated
                | Self::Promised { .. }
                | Self::ReadIndex { .. }
                | Self::Returned { .. }
                | Self::Vote(_)
                | Self::WantGrant { .. }
        )
    }

    /// Whether this message makes `older` unnecessary, because both are of the same kind. A pre-vote and a vote are
    /// different kinds.
    pub(crate) fn supersedes(&self, older: &Self) -> bool {
        match (self, older) {
            (Self::Vote(new), Self::Vote(old)) => new.is_pre_vote == old.is_pre_vote,
            _ => discriminant(self) == discriminant(older),
        }
    }
}

/// Raft's AppendEntries request. Without entries it is a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Append {
    /// The entry before `entries`, which the follower must already have.
    pub previous: Position,
    pub entries: Vec<Entry>,
    pub commit: Index,
    /// The index up to which all members have the log, so that no later leader needs to send those entries.
    pub shared: Index,
    pub round: Round,
    /// Whether the follower must answer at once, and not only when more entries are durable.
    pub is_urgent: bool,
}

/// The number of a round in which the leader confirms its leadership (L4). An acknowledgement that echoes the number
/// shows that its sender still followed this leader after the round started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ack {
    /// The index up to which the follower has the leader's entries on disk.
    pub durable: Index,
    /// Set if the follower lacked the `previous` entry of an append: the index of that entry, and the highest index at
    /// which the logs may match.
    pub rejected: Option<(Index, Index)>,
    pub round: Round,
    pub data_loss: DataLoss,
    pub fitness: Fitness,
}

/// How suitable a member is as a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Fitness {
    #[default]
    Fit,
    /// The member leads only if no other does, and transfers the leadership when it can. For example, it is shutting
    /// down, or its disk is full.
    Reluctant,
    /// The application has no state to apply entries to. The member votes by its log, accepts no entries, and needs a
    /// snapshot.
    ///
    /// The snapshot replaces the member's whole log. That is safe if the member became `Void` for a snapshot that it
    /// [wanted](crate::Raft::wants_snapshot). For any other cause the application must also
    /// [report a data loss](crate::Raft::set_data_loss), because the member may discard entries that it has
    /// acknowledged.
    Void,
}

/// Raft's RequestVote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Campaign {
    /// Whether the sender only asks if the receiver would vote for it. A pre-vote starts no new term.
    pub is_pre_vote: bool,
    pub last: Position,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    pub is_pre_vote: bool,
    pub is_granted: bool,
    /// Whether the candidate's log is at least as up to date as the voter's. A recovering voter grants its vote even if
    /// not (L11).
    pub is_up_to_date: bool,
    pub data_loss: DataLoss,
}

/// The error for a record or message that no correct member produces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unfit(pub &'static str);

impl Unfit {
    /// A disaster recovery start can cause this error at a learner, because the election ignores the logs of learners
    /// (L12).
    pub const CONTRADICTION: Self = Self("the leader's log contradicts entries that must stay");
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}
