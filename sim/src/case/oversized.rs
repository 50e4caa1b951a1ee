//! Writes that are as large as the memory limit or the free disk space, or larger.

use serde::{Deserialize, Serialize};

/// After all other checks of a run, every node gets little room, and clients send bursts of large writes at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Oversized {
    pub resource: Resource,
    /// The bytes that are left of the resource.
    pub room: u64,
    pub bursts: Vec<Burst>,
    /// If set, the leaders are killed this long after the bursts were sent.
    pub failover_after_ms: Option<u64>,
    /// Sent before the bursts, while every node gives a request little memory and time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub costly: Vec<Costly>,
    /// With [`Resource::Process`]: only this member gets little room, and the bursts are not sent. Taken modulo the
    /// number of members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub small_member: Option<usize>,
}

/// A transaction or a script that sets a key, and then exceeds its meter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Costly {
    /// Taken modulo the number of nodes.
    pub node: usize,
    pub excess: Excess,
    pub is_script: bool,
}

/// How a request exceeds its meter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Excess {
    /// SRANDMEMBER with a large negative count.
    Draws,
    /// SETRANGE far beyond the end of a string.
    Padding,
    /// SSCAN with a pattern that backtracks.
    Pattern,
    /// MGET of one key many times.
    Repeats,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resource {
    Disk,
    /// `max-memory`.
    Memory,
    /// The memory of the process.
    Process,
}

/// What one client sends: `count` writes, each of which creates a key of `size` bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Burst {
    /// Taken modulo the number of nodes.
    pub node: usize,
    pub db: u8,
    pub write: LargeWrite,
    pub grouping: Grouping,
    pub size: u64,
    pub count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LargeWrite {
    /// The first write is SETRANGE, and the others invert its key.
    BitOp,
    /// The first write is SETRANGE, and the others copy its key.
    Copy,
    /// Every write is a SET of the same key.
    Overwrite,
    /// The first write is SETRANGE. The other requests read its key, and the client takes none of their replies.
    Read,
    Set,
    SetBit,
    SetRange,
    /// The first write is SADD, and the others store the union of its set.
    UnionStore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grouping {
    Pipeline,
    Script,
    Transaction,
}
