//! The replies that nodes send as JSON, with the fields that the subcommands use.
//!
//! Nodes of other releases must stay readable. So unknown fields and names are accepted, and a field that a release
//! adds must be optional here.

use serde::{Deserialize, Serialize};

/// The reply to STATUSJSON.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Status {
    pub(crate) node: String,
    pub(crate) leader: Option<String>,
    pub(crate) majority: Majority,
    pub(crate) can_stop: Option<CanStop>,
    pub(crate) problems: Vec<Problem>,
    pub(crate) members: Vec<MemberHealth>,
    pub(crate) shards: Option<ShardList>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Majority {
    pub(crate) reached: bool,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct CanStop {
    /// Why the node is needed, or `None` if it can be stopped.
    pub(crate) reason: Option<String>,
    pub(crate) safe: bool,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Problem {
    /// One of the names in `docs/internals/monitoring.md`, like `no_leader`.
    pub(crate) name: String,
    pub(crate) text: String,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct MemberHealth {
    pub(crate) name: String,
    pub(crate) up: bool,
    /// A list like `suspect, voting`, which begins with the state of the link.
    pub(crate) state: String,
}

impl MemberHealth {
    /// Whether the reporting node gets no answer from the member.
    pub(crate) fn is_suspect(&self) -> bool {
        matches!(self.state.split(',').next(), Some("suspect" | "unreachable"))
    }
}

/// The reply to MEMBERS JSON.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct MemberList {
    pub(crate) epoch: u64,
    /// The id of the leader.
    pub(crate) coordinator: Option<u64>,
    pub(crate) members: Vec<Member>,
    pub(crate) change: Option<MemberChange>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) address: String,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct MemberChange {
    pub(crate) text: String,
}

impl MemberList {
    pub(crate) fn address_of(&self, id: u64) -> Option<&str> {
        Some(&self.members.iter().find(|member| member.id == id)?.address)
    }

    pub(crate) fn leader(&self) -> Option<&str> {
        self.address_of(self.coordinator?)
    }
}

/// The reply to SHARDS JSON.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct ShardList {
    /// The number of the assignment, which rises with each change.
    pub(crate) plan: u64,
    pub(crate) next_id: u16,
    pub(crate) stopped: bool,
    pub(crate) rate: u64,
    pub(crate) shards: Vec<Shard>,
    pub(crate) moves: Option<Moves>,
    pub(crate) refusal: Option<String>,
    pub(crate) problems: Vec<String>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Shard {
    pub(crate) id: u16,
    pub(crate) state: Phase,
    pub(crate) bytes: Option<u64>,
    pub(crate) max_memory: Option<u64>,
    /// How the shard was rolled back, if it was.
    pub(crate) behind: Option<String>,
    pub(crate) members: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    Active,
    Joining,
    Leaving,
    #[serde(other)]
    Other,
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Moves {
    pub(crate) slots_left: u64,
    pub(crate) percent: u64,
    pub(crate) seconds_left: Option<u64>,
}

impl ShardList {
    pub(crate) fn shard(&self, id: u16) -> Option<&Shard> {
        self.shards.iter().find(|shard| shard.id == id)
    }

    pub(crate) fn state_of(&self, id: u16) -> Option<Phase> {
        Some(self.shard(id)?.state)
    }

    /// Whether the list is recent enough to know about the shard with this id.
    pub(crate) const fn knows(&self, id: u16) -> bool {
        self.next_id > id
    }

    pub(crate) fn joined(&self) -> impl Iterator<Item = &Shard> {
        self.shards.iter().filter(|shard| shard.state != Phase::Joining)
    }

    /// Returns the addresses of the nodes of all shards that have joined.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &str> {
        self.joined().flat_map(|shard| &shard.members).map(String::as_str)
    }
}

/// The reply to SHARDS CROSSSLOT JSON.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct CrossSlot {
    pub(crate) count: u64,
    pub(crate) seconds: u64,
    pub(crate) kinds: Vec<CrossSlotKind>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct CrossSlotKind {
    pub(crate) what: String,
    pub(crate) count: u64,
    pub(crate) keys: Vec<String>,
}
