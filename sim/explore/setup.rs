//! The parameters of a search: its initial state, which events may happen, and how often.

use base::{
    limits::{Limits, Timing},
    record::Db,
    time::Millis,
};
use data::{
    check::cell::{Action, Asked},
    command::op::{Condition, SetReply},
};

/// The key that all operations use. There is only one slot.
pub(super) const KEY: &str = "k";
/// How far a tick advances a clock. A tick may happen at any time if a timer is due within this time. Timers that are
/// further away fire only if the setup allows it.
pub(super) const NEAR: Millis = Millis(1_000);

/// An operation on the one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ClientOp {
    Delete,
    Get,
    Increment,
    Set(&'static str),
    SetAbsent(&'static str),
}

impl ClientOp {
    /// Returns the request as a client sends it.
    pub(super) fn words(self) -> String {
        match self {
            Self::Delete => format!("DEL {KEY}"),
            Self::Get => format!("GET {KEY}"),
            Self::Increment => format!("INCR {KEY}"),
            Self::Set(value) => format!("SET {KEY} {value}"),
            Self::SetAbsent(value) => format!("SETNX {KEY} {value}"),
        }
    }

    /// Converts the operation for the linearizability checker.
    pub(super) fn asked(self) -> Asked {
        let set = |value: &'static str, condition, reply| Action::Set {
            value: value.as_bytes(),
            condition,
            reply,
        };
        let action = match self {
            Self::Delete => Action::Delete,
            Self::Get => Action::Get,
            Self::Increment => Action::Increment { by: 1 },
            Self::Set(value) => set(value, Condition::Always, SetReply::Outcome),
            Self::SetAbsent(value) => set(value, Condition::Absent, SetReply::Flag),
        };
        Asked::new(KEY.as_bytes(), action)
    }
}

/// Identifies a node by its role at the start of the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    Leader,
    /// One of the other nodes, numbered in the order in which they would start an election.
    Other(u8),
}

/// An operation, and the node to which its client sends it.
pub type Ask = (Role, ClientOp);

/// A membership change. The node that joins, if any, is the last node of the setup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    Add,
    Remove(Role),
    /// Requested only while the node is down. The node may still restart afterwards.
    RemoveDead(Role),
    Replace(Role),
}

/// When an event that normally takes time happens in the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Pace {
    /// At once, which needs fewer states.
    AtOnce,
    /// At any time, as a choice of its own.
    Free,
}

/// What a node loses when it crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Loss {
    /// Whatever was not durable: a process crash, or a power failure with `--fsync always`.
    Undurable,
    /// This many of the most recent batches: a power failure with `--fsync everysec`. The next incarnation knows that
    /// something may be missing, but not what.
    Batches(u8),
    /// The whole data directory.
    Everything,
}

/// The initial state of a search, which events may happen, and how often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Setup {
    /// The setup's name in tests and on the command line.
    pub name: &'static str,
    pub nodes: usize,
    /// The database of the key: 0 or 1.
    pub db: Db,
    /// Operations that complete before the search starts.
    pub before: &'static [Ask],
    /// Operations that are sent during the search, each once, at any time.
    pub asks: &'static [Ask],
    /// Whether `asks` are sent in the listed order.
    pub in_order: bool,
    /// A membership change that is requested from the initial leader, once, at any time.
    pub change: Option<Change>,
    /// Whether the change has reached its joint configuration before the search starts.
    pub joint: bool,
    /// The highest term that is searched. The search starts in term 1.
    pub terms: u64,
    /// The nodes that may crash, each with what it loses.
    pub may_crash: &'static [(Role, Loss)],
    /// Maximum total number of crashes.
    pub crashes: u8,
    /// Links, as (dialer, accepter), that may break and lose everything in flight.
    pub may_break: &'static [(Role, Role)],
    /// Maximum number of link breaks.
    pub breaks: u8,
    /// The nodes that their peers may consider dead while they still believe that they are connected.
    pub may_be_muted: &'static [Role],
    /// Maximum number of times that one of `may_be_muted` is considered dead.
    pub mutes: u8,
    /// Links, as (dialer, accepter), on which no request arrives: a one-way partition.
    pub stalled: &'static [(Role, Role)],
    /// If not empty, requests can be delayed only on these links, and nodes connect instantly.
    pub slow_links: &'static [(Role, Role)],
    /// Whether two nodes reconnect after a link closes. They never do if one of their links is stalled.
    pub reconnects: bool,
    /// The nodes whose near timers (see `NEAR`) may fire at any time.
    pub ticking: &'static [Role],
    /// Maximum total number of ticks. `u8::MAX` means no limit.
    pub ticks: u8,
    /// Maximum number of times that a timer beyond `NEAR` fires.
    pub distant_timers: u8,
    /// The nodes whose disks may complete batches at any time. The other disks complete them instantly.
    pub slow_disks: &'static [Role],
    /// When responses on a link arrive.
    pub answers: Pace,
}

impl Setup {
    /// A setup with only requests and elections, and no faults.
    pub const PLAIN: Self = Self {
        name: "plain",
        nodes: 3,
        db: Db::STRONG,
        before: &[],
        asks: &[],
        in_order: false,
        change: None,
        joint: false,
        terms: 2,
        may_crash: &[],
        crashes: 0,
        may_break: &[],
        breaks: 0,
        may_be_muted: &[],
        mutes: 0,
        stalled: &[],
        slow_links: &[],
        reconnects: true,
        ticking: &[Role::Leader, Role::Other(0), Role::Other(1), Role::Other(2), Role::Other(3)],
        ticks: u8::MAX,
        distant_timers: 0,
        slow_disks: &[],
        answers: Pace::AtOnce,
    };

    pub(super) const fn founders(&self) -> usize {
        self.nodes - matches!(self.change, Some(Change::Add | Change::Replace(_))) as usize
    }

    /// Returns small limits, so that a node is cheap to clone.
    pub(super) const fn limits() -> Limits {
        Limits { batch_keys_bits: 64, ..Limits::DEFAULT }
    }

    /// Returns timing under which nothing happens by itself: periodic timers are far away, and retries are due at once.
    /// The exception is a membership change, which advances on heartbeats, so there each tick is a heartbeat.
    pub(super) const fn timing(&self) -> Timing {
        let heartbeat = if self.change.is_some() { NEAR } else { Millis(20_000_000) };
        Timing {
            heartbeat,
            silence: Millis(10_000_000),
            dial: Millis(100_000_000_000),
            redial_min: Millis(0),
            redial_max: Millis(0),
            repair: Millis(40_000_000_000),
            request: Millis(30_000_000),
            progress: Millis(30_000_000),
            ..Timing::DEFAULT
        }
    }
}
