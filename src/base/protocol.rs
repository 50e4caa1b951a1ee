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
    pub const OLDEST: Self = Self(21);
    pub const NEWEST: Self = Self(22);

    /// Returns the error for a node whose version is unknown, but below [`Protocol::OLDEST`].
    #[must_use]
    pub fn too_old(node: &str) -> String {
        let way = roll_or_stop("one release at a time, up to quorate 0.3.0");
        format!("{node} runs a release that is too old; {way}")
    }

    /// Returns what an operator should do about a node of this version, which is below [`Protocol::OLDEST`].
    #[must_use]
    pub fn way_to_upgrade(self) -> String {
        match self.0 {
            20.. => roll_or_stop("to quorate 0.3.0"),
            19 => roll_or_stop("to quorate 0.2.0, then to 0.3.0"),
            // No numbered release talks to these versions.
            ..=18 => "stop all nodes of all shards, and start them with this release".to_owned(),
        }
    }
}

fn roll_or_stop(steps: &str) -> String {
    format!(
        "upgrade all nodes of all shards {steps}, and then to this release; or stop them all, and start them with \
         this release"
    )
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
