//! Violations that oracles and simulators report.

use std::fmt;

/// A violation that an oracle or a simulator has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub kind: Kind,
    /// The name of the oracle.
    pub oracle: &'static str,
    pub key: Option<String>,
    pub detail: String,
}

/// Kinds of failures. Each has its exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The simulator itself failed.
    Harness,
    /// Something did not happen in time.
    Liveness,
    /// Two runs of a case differ.
    Nondeterminism,
    /// Something happened that must never happen.
    Safety,
}

impl Failure {
    pub fn new(kind: Kind, oracle: &'static str, detail: &str) -> Self {
        Self { kind, oracle, key: None, detail: detail.to_owned() }
    }

    /// Returns a safety violation that concerns one key.
    pub fn of_key(oracle: &'static str, db: u8, key: &[u8], detail: String) -> Self {
        let key = format!("{} in database {db}", String::from_utf8_lossy(key));
        Self { kind: Kind::Safety, oracle, key: Some(key), detail }
    }

    /// Returns whether both failures have the same kind, oracle and key.
    pub fn is_like(&self, other: &Self) -> bool {
        self.kind == other.kind && self.oracle == other.oracle && self.key == other.key
    }

    /// Returns the database and key that the failure concerns, if any.
    pub fn db_key(&self) -> Option<(u8, String)> {
        let (key, db) = self.key.as_ref()?.rsplit_once(" in database ")?;
        Some((db.parse().ok()?, key.to_owned()))
    }

    /// Appends to the detail how long the simulator waited.
    pub fn after(mut self, waited_ms: u64) -> Self {
        self.detail = format!("{} (waited {waited_ms} ms)", self.detail);
        self
    }
}

impl Kind {
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Safety => 1,
            Self::Liveness => 2,
            Self::Nondeterminism => 3,
            Self::Harness => 4,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} failure, oracle {}", self.kind, self.oracle)?;
        if let Some(key) = &self.key {
            write!(f, ", key {key}")?;
        }
        write!(f, ": {}", self.detail)
    }
}
