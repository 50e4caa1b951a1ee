//! What members say to each other.

use std::{fmt, mem::discriminant};

use crate::entry::{Entry, Index, Mark, Position, Term};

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
        mark: Mark,
    },
    Campaign(Campaign),
    /// Answers a message of an earlier term.
    Outdated,
    /// Answers the questions of this incarnation up to this number.
    ReadIndex {
        incarnation: u64,
        number: u64,
        index: Index,
    },
    /// The leader hands over: the receiver stands at once, without a pre-vote.
    Stand,
    Vote(Vote),
}

impl Body {
    /// Whether it answers another message. An owner with two links to a member can send it back on the same link.
    #[must_use]
    pub const fn is_answer(&self) -> bool {
        matches!(self, Self::Ack(_) | Self::Outdated | Self::ReadIndex { .. } | Self::Vote(_))
    }

    /// Whether both are of one kind. A pre-vote does not stand in for a vote.
    pub(crate) fn supersedes(&self, older: &Self) -> bool {
        match (self, older) {
            (Self::Vote(new), Self::Vote(old)) => new.is_pre_vote == old.is_pre_vote,
            _ => discriminant(self) == discriminant(older),
        }
    }
}

/// Entries of the leader. Without any it is a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Append {
    /// The follower must have this entry.
    pub previous: Position,
    pub entries: Vec<Entry>,
    pub commit: Index,
    /// All members have the entries up to here, so no later leader needs to send them.
    pub shared: Index,
    pub round: Round,
    /// The follower answers at once, and not only when its disk has more.
    pub is_urgent: bool,
}

/// The leader numbers the times at which it wants to be confirmed (L4). An answer that repeats a number shows that
/// its sender still followed after that time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ack {
    /// The follower's disk has the leader's entries up to here.
    pub durable: Index,
    /// It lacked the entry before an append: that index, and the highest one at which the logs may match.
    pub rejected: Option<(Index, Index)>,
    pub round: Round,
    pub mark: Mark,
    pub fitness: Fitness,
}

/// How well a member could lead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Fitness {
    #[default]
    Fit,
    /// It leads only if nobody else does, and hands over when it can: it stops, say, or its disk is full.
    Reluctant,
    /// Its owner has no state to apply entries to. It votes by its log, takes no entries, and needs a snapshot.
    ///
    /// The snapshot replaces its whole log. That is safe if it became void for a snapshot that it
    /// [wanted](crate::Raft::wants_snapshot). For any other cause the owner must also [mark](crate::Raft::set_mark)
    /// it, because it may give up entries that it has acknowledged.
    Void,
}

/// Asks for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Campaign {
    /// It only asks whether the receiver would vote. That begins no term.
    pub is_pre_vote: bool,
    /// The election begins a disaster recovery start (L12).
    pub is_disaster: bool,
    pub last: Position,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    pub is_pre_vote: bool,
    pub is_granted: bool,
    /// The candidate's log is at least as up to date as the voter's. A marked voter grants also without that (L11).
    pub is_up_to_date: bool,
    pub mark: Mark,
}

/// A record or message that no correct member writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unfit(pub &'static str);

impl Unfit {
    /// A disaster recovery start can cause this one at a learner, whose log its election has not seen (L12).
    pub const CONTRADICTION: Self = Self("the leader's log contradicts entries that must stay");
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}
