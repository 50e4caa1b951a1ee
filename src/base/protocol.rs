//! The versions of the protocol between nodes, and the features that each has introduced.
//!
//! Code asks whether a version [has](Protocol::has) a feature, and never compares it with the newest one. A new version
//! therefore switches nothing off during a rolling upgrade. What the oldest supported version has needs no row in the
//! table: when that version is raised, delete its rows and the code for nodes without them.

use std::fmt;

/// A version of the protocol. A node announces the newest one that it speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Protocol(pub u16);

/// Something that not every supported version has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Members report their free disk space.
    DiskSpace,
    /// A busy member says what it runs, and the others can kill its script or make it give up the leadership.
    Interrupts,
    /// Changes of ACL users are in the Raft log.
    LoggedUsers,
    /// JSON, Bloom filters and search, which Redis has in modules.
    Modules,
    /// FOLLOW has staging databases, a mark, conditions and the time of the copy.
    Staging,
}

impl Feature {
    /// Returns the version that has introduced the feature.
    const fn since(self) -> Protocol {
        match self {
            Self::DiskSpace => Protocol(20),
            Self::Interrupts => Protocol(20),
            Self::LoggedUsers => Protocol(20),
            Self::Modules => Protocol(20),
            Self::Staging => Protocol(20),
        }
    }
}

impl Protocol {
    /// The oldest version that this release talks to.
    pub const OLDEST: Self = Self(19);
    pub const NEWEST: Self = Self(20);

    #[inline]
    #[must_use]
    pub const fn has(self, feature: Feature) -> bool {
        self.0 >= feature.since().0
    }

    /// Returns what an operator should do about a node whose version is below [`Protocol::OLDEST`].
    #[must_use]
    pub fn way_to_upgrade() -> String {
        format!(
            "upgrade all nodes to a release with version {} first, or stop the older nodes and start them with this \
             release",
            Self::OLDEST
        )
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
