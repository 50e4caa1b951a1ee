//! Sessions: short connections that each do one task. No other client uses their keys, so any case can have them,
//! with or without shards.

use serde::{Deserialize, Serialize};

use super::search::SearchOp;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub at_ms: u64,
    /// The node to connect to. If that one does not listen, the next one that does.
    pub node: usize,
    pub port: Port,
    pub task: Task,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Port {
    Cluster,
    Main,
    Sentinel,
}

/// The roles that the clients see, which depend on the port that they connect to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Roles {
    /// At the shared ports.
    AllMasters,
    /// At the main ports.
    True,
}

/// What an idempotent producer sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Production {
    /// The number of the stream, which other producers may use too.
    pub stream: u64,
    pub jobs: u64,
    /// Whether it uses IDMPAUTO instead of IDMP.
    pub is_hashed: bool,
    /// Whether it sends each job again after its first acknowledgement, as if that had been lost.
    pub ignores_replies: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    /// Sends these commands as a pipeline. A word that begins with `0x` stands for bytes in hexadecimal.
    Commands(Vec<String>),
    /// Asks for a leadership transfer, with the command that the port has for it.
    Failover,
    /// Asks a Sentinel port for the master.
    FindMaster,
    /// Increments the counter that all sessions share.
    Increment,
    /// Sends CLIENT PAUSE, and then a write to another member.
    Pause { for_ms: u64, holds_reads: bool },
    /// Adds jobs to a stream, and resends each until it is acknowledged. Then releases one with XNACK, and claims it.
    Produce(Production),
    /// Reads the counter after READONLY, and again after READWRITE.
    ReadOnly,
    /// Creates a user, and after `wait_ms` deletes it or takes its keys away. Then logs in as that user at the node
    /// `used_at`, and reads or writes.
    Revoke { deletes: bool, wait_ms: u64, used_at: usize, writes: bool },
    /// Sends these pipelines one after the other, each to the next node.
    Search(Vec<Vec<SearchOp>>),
    /// Copies the counter's slot with SNAPSHOT, as a backup of several shards does.
    Snapshot,
    /// Sends STRONGDATABASES, which opens the numbers 1 and 2 by hand.
    SwitchDatabases,
}
