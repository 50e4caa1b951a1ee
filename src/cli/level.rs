//! The consistency levels, as values of flags.

use clap::ValueEnum;

/// A consistency level. SELECT accepts the same names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Level {
    /// Linearizable: database 0
    Strong,
    /// A majority, the newest version wins: database 1001
    Quorum,
    /// One node, the newest version wins: database 1002
    Eventual,
}

impl Level {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Strong => "strong",
            Self::Quorum => "quorum",
            Self::Eventual => "eventual",
        }
    }
}
