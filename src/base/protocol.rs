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
    /// The first version in which the database numbers 1 and 2 never select a level.
    pub const FIXED_NUMBERS: Self = Self(23);

    /// Returns the error for a node whose version is unknown, but below [`Protocol::OLDEST`].
    #[must_use]
    pub fn too_old(node: &str) -> String {
        format!("{node} runs a release that is too old; {}", roll_or_stop(EACH_RELEASE))
    }

    /// Returns what an operator should do about a node of this version, which is below [`Protocol::OLDEST`].
    #[must_use]
    pub fn way_to_upgrade(self) -> String {
        roll_or_stop(if self.0 >= Self::OLDEST.0 - 1 { "" } else { EACH_RELEASE })
    }
}

/// The way from a release that is more than one step behind.
const EACH_RELEASE: &str = "one release at a time, up ";

fn roll_or_stop(steps: &str) -> String {
    format!(
        "upgrade all nodes of all shards {steps}to quorate 0.4.0, and then to this release; or stop them all, and \
         start them with this release"
    )
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
