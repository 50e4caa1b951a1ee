//! The requests of simulated clients.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// INCR, DECR, INCRBY or DECRBY, depending on `by`.
    Add {
        key: String,
        by: i64,
    },
    Append {
        key: String,
        value: String,
    },
    /// `quorate backup --from`: a backup of the running cluster, which takes many requests to all
    /// nodes.
    Backup {
        databases: Vec<u8>,
    },
    /// SET of several keys to one value between MULTI and EXEC.
    Both {
        keys: Vec<String>,
        value: String,
    },
    Copy {
        from: String,
        to: String,
    },
    DbSize,
    /// DEL of one key.
    Del {
        key: String,
    },
    /// SET between MULTI and DISCARD.
    Discard {
        key: String,
        value: String,
        /// If present, the SET runs instead in a script that fails in this way.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        abort: Option<Abort>,
    },
    Exists {
        keys: Vec<String>,
    },
    /// PEXPIRE, or GETEX with PX.
    Expire {
        key: String,
        for_ms: u64,
        /// Whether the command is GETEX.
        get: bool,
    },
    /// EVAL of the script that extends a lock: PEXPIRE if the key has this value.
    Extend {
        key: String,
        value: String,
        for_ms: u64,
        /// Whether the script is run with SCRIPT LOAD and EVALSHA instead of EVAL.
        #[serde(default, skip_serializing_if = "is_false")]
        by_hash: bool,
    },
    FlushAll,
    FlushDb,
    Get {
        key: String,
    },
    /// GET of several keys between MULTI and EXEC.
    GetBoth {
        keys: Vec<String>,
    },
    GetDel {
        key: String,
    },
    GetSet {
        key: String,
        value: String,
    },
    /// Independent requests between MULTI and EXEC. They are atomic only in database 0.
    InOrder {
        /// No key is set twice.
        parts: Vec<Part>,
    },
    Keys {
        prefix: String,
    },
    /// DEL of several keys.
    MDel {
        keys: Vec<String>,
    },
    MGet {
        keys: Vec<String>,
    },
    /// MSET of all keys to one value.
    MSet {
        keys: Vec<String>,
        value: String,
    },
    /// MSETNX of all keys to one value.
    MSetNx {
        keys: Vec<String>,
        value: String,
    },
    Persist {
        key: String,
    },
    /// EVAL of the script that releases a lock: DEL if the key has this value.
    Release {
        key: String,
        value: String,
        /// Whether the script is run with SCRIPT LOAD and EVALSHA instead of EVAL.
        #[serde(default, skip_serializing_if = "is_false")]
        by_hash: bool,
    },
    Rename {
        from: String,
        to: String,
    },
    RenameNx {
        from: String,
        to: String,
    },
    Save,
    /// SCAN, continued where the client's last one ended. In turmoil, a new connection starts again.
    Scan {
        /// Filled in when the request is sent.
        #[serde(default, skip_serializing_if = "is_start")]
        cursor: u64,
        count: u64,
        prefix: String,
    },
    Set {
        key: String,
        /// Unique within a case.
        value: String,
    },
    /// SET with an expiry.
    SetFor {
        key: String,
        value: String,
        for_ms: u64,
    },
    /// SET with a condition.
    SetIf {
        key: String,
        value: String,
        condition: Condition,
        /// Whether the SET has the GET option.
        get: bool,
    },
    SetNx {
        key: String,
        value: String,
    },
    /// ACL SETUSER for a user who may run all commands on one key.
    SetUser {
        user: String,
        keys: String,
    },
    /// WATCH and GET of a key, and SET of it between MULTI and EXEC.
    Swap {
        key: String,
        value: String,
    },
    /// A transaction.
    Transact {
        /// Whether all keys are watched and read first.
        watched: bool,
        parts: Vec<Part>,
        /// Whether a script runs the parts, instead of MULTI and EXEC. A script watches no keys.
        #[serde(default, skip_serializing_if = "is_false")]
        script: bool,
    },
    Ttl {
        key: String,
    },
    /// WATCH and UNWATCH of a key, and SET of it between MULTI and EXEC.
    Unwatched {
        key: String,
        value: String,
    },
    Wait {
        replicas: u64,
        for_ms: u64,
    },
}

/// Why a script fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Abort {
    EndlessLoop,
    Error,
    ReadOnly,
    UndeclaredKey,
}

/// A request of [`Op::InOrder`] or [`Op::Transact`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    Add { key: String, by: i64 },
    Del { key: String },
    Get { key: String },
    Set { key: String, value: String },
}

impl Part {
    pub fn key(&self) -> &str {
        match self {
            Self::Add { key, .. }
            | Self::Del { key }
            | Self::Get { key }
            | Self::Set { key, .. } => key,
        }
    }

    /// The same request outside of a transaction.
    pub fn alone(&self) -> Op {
        match self.clone() {
            Self::Add { key, by } => Op::Add { key, by },
            Self::Del { key } => Op::Del { key },
            Self::Get { key } => Op::Get { key },
            Self::Set { key, value } => Op::Set { key, value },
        }
    }
}

const fn is_false(flag: &bool) -> bool {
    !*flag
}

const fn is_start(cursor: &u64) -> bool {
    *cursor == 0
}

/// The condition of [`Op::SetIf`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// NX.
    Absent,
    /// IFNE.
    Different(String),
    /// IFEQ.
    Equal(String),
    /// XX.
    Present,
}

impl Op {
    /// Returns the request's key, if it has exactly one.
    pub fn key(&self) -> Option<&str> {
        match &self.keys()[..] {
            [key] => Some(key),
            _ => None,
        }
    }

    /// Returns the request's keys, without duplicates.
    pub fn keys(&self) -> Vec<&str> {
        match self {
            Self::Add { key, .. }
            | Self::Append { key, .. }
            | Self::Del { key }
            | Self::Discard { key, .. }
            | Self::Expire { key, .. }
            | Self::Extend { key, .. }
            | Self::Get { key }
            | Self::GetDel { key }
            | Self::GetSet { key, .. }
            | Self::Persist { key }
            | Self::Release { key, .. }
            | Self::Set { key, .. }
            | Self::SetFor { key, .. }
            | Self::SetIf { key, .. }
            | Self::SetNx { key, .. }
            | Self::Swap { key, .. }
            | Self::Ttl { key }
            | Self::Unwatched { key, .. } => vec![key],
            Self::Both { keys, .. }
            | Self::Exists { keys }
            | Self::GetBoth { keys }
            | Self::MDel { keys }
            | Self::MGet { keys }
            | Self::MSet { keys, .. }
            | Self::MSetNx { keys, .. } => keys.iter().map(String::as_str).collect(),
            Self::InOrder { parts } | Self::Transact { parts, .. } => {
                let mut keys: Vec<&str> = parts.iter().map(Part::key).collect();
                keys.sort_unstable();
                keys.dedup();
                keys
            }
            Self::Copy { from, to } | Self::Rename { from, to } | Self::RenameNx { from, to } => {
                vec![from, to]
            }
            _ => Vec::new(),
        }
    }

    /// The value of a plain SET, with or without an expiry.
    pub fn value(&self) -> Option<&str> {
        match self {
            Self::Set { value, .. } | Self::SetFor { value, .. } => Some(value),
            _ => None,
        }
    }

    /// Returns the value that the request may write.
    pub fn written(&self) -> Option<&str> {
        match self {
            Self::Append { value, .. }
            | Self::Both { value, .. }
            | Self::Discard { value, .. }
            | Self::GetSet { value, .. }
            | Self::MSet { value, .. }
            | Self::MSetNx { value, .. }
            | Self::Set { value, .. }
            | Self::SetFor { value, .. }
            | Self::SetIf { value, .. }
            | Self::SetNx { value, .. }
            | Self::Swap { value, .. }
            | Self::Unwatched { value, .. } => Some(value),
            Self::InOrder { parts } | Self::Transact { parts, .. } => {
                parts.iter().find_map(|part| match part {
                    Part::Set { value, .. } => Some(&value[..]),
                    _ => None,
                })
            }
            _ => None,
        }
    }

    /// Returns the values that the request writes or compares with.
    pub(super) fn values_mut<'a>(&'a mut self) -> Vec<&'a mut String> {
        match self {
            Self::InOrder { parts } | Self::Transact { parts, .. } => {
                let set = |part: &'a mut Part| match part {
                    Part::Set { value, .. } => Some(value),
                    _ => None,
                };
                parts.iter_mut().filter_map(set).collect()
            }
            Self::SetIf {
                value,
                condition: Condition::Different(operand) | Condition::Equal(operand),
                ..
            } => vec![value, operand],
            Self::Append { value, .. }
            | Self::Both { value, .. }
            | Self::Discard { value, .. }
            | Self::Extend { value, .. }
            | Self::GetSet { value, .. }
            | Self::MSet { value, .. }
            | Self::MSetNx { value, .. }
            | Self::Release { value, .. }
            | Self::Set { value, .. }
            | Self::SetFor { value, .. }
            | Self::SetIf { value, .. }
            | Self::SetNx { value, .. }
            | Self::Swap { value, .. }
            | Self::Unwatched { value, .. } => vec![value],
            _ => Vec::new(),
        }
    }

    /// Makes a script run by its hash.
    pub(super) const fn run_by_hash(&mut self) {
        if let Self::Extend { by_hash, .. } | Self::Release { by_hash, .. } = self {
            *by_hash = true;
        }
    }

    pub(crate) const fn runs_by_hash(&self) -> bool {
        matches!(self, Self::Extend { by_hash: true, .. } | Self::Release { by_hash: true, .. })
    }

    /// Returns the value that a conditional request compares with.
    pub(super) fn operand_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::Extend { value: operand, .. }
            | Self::Release { value: operand, .. }
            | Self::SetIf {
                condition: Condition::Different(operand) | Condition::Equal(operand),
                ..
            } => Some(operand),
            _ => None,
        }
    }

    /// The prefix of the keys that KEYS or SCAN lists.
    pub fn prefix(&self) -> Option<&str> {
        match self {
            Self::Keys { prefix } | Self::Scan { prefix, .. } => Some(prefix),
            _ => None,
        }
    }

    pub(crate) const fn is_scan(&self) -> bool {
        matches!(self, Self::Scan { .. })
    }

    /// Sets the cursor of a SCAN.
    pub(crate) const fn set_cursor(&mut self, at: u64) {
        if let Self::Scan { cursor, .. } = self {
            *cursor = at;
        }
    }
    pub fn is_read(&self) -> bool {
        match self {
            Self::Backup { .. }
            | Self::DbSize
            | Self::Discard { .. }
            | Self::Exists { .. }
            | Self::Get { .. }
            | Self::GetBoth { .. }
            | Self::Keys { .. }
            | Self::MGet { .. }
            | Self::Scan { .. }
            | Self::Ttl { .. }
            | Self::Wait { .. } => true,
            Self::InOrder { parts } | Self::Transact { parts, .. } => {
                parts.iter().all(|part| matches!(part, Part::Get { .. }))
            }
            _ => false,
        }
    }

    /// Returns whether the request may remove a key.
    pub fn deletes(&self) -> bool {
        match self {
            Self::Del { .. }
            | Self::Expire { .. }
            | Self::Extend { .. }
            | Self::FlushAll
            | Self::FlushDb
            | Self::GetDel { .. }
            | Self::MDel { .. }
            | Self::Release { .. }
            | Self::Rename { .. }
            | Self::RenameNx { .. }
            | Self::SetFor { .. } => true,
            Self::InOrder { parts } | Self::Transact { parts, .. } => {
                parts.iter().any(|part| matches!(part, Part::Del { .. }))
            }
            _ => false,
        }
    }
}
