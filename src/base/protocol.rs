//! The versions of the protocol between nodes.
//!
//! A release talks to the one before it, so that a cluster can be upgraded one node at a time. What a version adds is
//! sent only to members that have announced that version (`Cluster::protocol_of`). Compare with the number that has
//! introduced a message, and never with [`Protocol::NEWEST`]: the next version would switch the message off.

use std::fmt;

/// A version of the protocol. A node announces the newest one that it speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Protocol(pub u16);

impl Protocol {
    /// The oldest version that this release talks to.
    pub const OLDEST: Self = Self(22);
    pub const NEWEST: Self = Self(23);

    // What version 23 has added. Each constant is deleted, with the code for the version before it, once `OLDEST` has
    // reached it.

    /// The first version in which the database numbers 1 and 2 never select a level.
    pub const FIXED_NUMBERS: Self = Self(23);
    /// The first version in which members report their eviction policies to each other in `Policy` frames.
    pub const POLICY_REPORTS: Self = Self(23);
    /// The first version with the commands that are marked as `Spec::is_new`, and with streams that have producers or
    /// released entries. Both are refused until every member of every shard speaks it.
    pub const NEW_COMMANDS: Self = Self(23);

    /// What an operator should do about a node of any version below [`Protocol::OLDEST`].
    pub const WAY_TO_UPGRADE: &str =
        "stop all nodes of all shards, and start them with this release";

    /// Returns the error for a node whose version is unknown, but below [`Protocol::OLDEST`].
    #[must_use]
    pub fn too_old(node: &str) -> String {
        format!("{node} runs a release that is too old; {}", Self::WAY_TO_UPGRADE)
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
