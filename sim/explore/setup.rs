//! Where a search begins, what may happen, and how often.

use base::{
    limits::{Limits, Timing},
    record::Db,
    time::Millis,
};
use data::{
    check::cell::{Action, Asked},
    command::op::{Condition, SetReply},
};

/// The key of all operations; there is one slot.
pub(super) const KEY: &str = "k";
/// A tick moves a clock so far, and may come at any time if a timer is due by then. Later timers fire only where a
/// setup allows it.
pub(super) const NEAR: Millis = Millis(1_000);

/// An operation on the one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Act {
    Delete,
    Get,
    Increment,
    Set(&'static str),
    SetAbsent(&'static str),
}

impl Act {
    /// The request, as a client sends it.
    pub(super) fn words(self) -> String {
        match self {
            Self::Delete => format!("DEL {KEY}"),
            Self::Get => format!("GET {KEY}"),
            Self::Increment => format!("INCR {KEY}"),
            Self::Set(value) => format!("SET {KEY} {value}"),
            Self::SetAbsent(value) => format!("SETNX {KEY} {value}"),
        }
    }

    /// The operation for the checker.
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

/// A node by its part when the search begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    Leader,
    /// In the order in which they stand.
    Other(u8),
}

/// An operation, and the node to which its client sends it.
pub type Ask = (Role, Act);

/// A change of the members. A node that joins is the last of the setup's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    Add,
    Remove(Role),
    /// Asked for only while the node is down. It may start again all the same.
    RemoveDead(Role),
    Replace(Role),
}

/// When something happens that takes time.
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
    /// What was not durable: a process crash, or a power failure with `--fsync always`.
    Undurable,
    /// The last so many batches: a power failure with `--fsync everysec`. The next incarnation
    /// knows that something may be missing, but not what.
    Batches(u8),
    /// The data directory.
    Everything,
}

/// Where a search begins, what may happen and how often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Setup {
    /// Its name in tests and on the command line.
    pub name: &'static str,
    pub nodes: usize,
    /// The database of the key: 0 or 1.
    pub db: Db,
    /// Completed before the search begins.
    pub before: &'static [Ask],
    /// Sent during the search, each once, at any time.
    pub asks: &'static [Ask],
    /// They are sent in this order.
    pub in_order: bool,
    /// Asked of the first leader, once, at any time.
    pub change: Option<Change>,
    /// The change has got to its joint map before the search begins.
    pub joint: bool,
    /// The highest term. The search begins in term 1.
    pub terms: u64,
    /// Who may crash, and what is lost then.
    pub crashers: &'static [(Role, Loss)],
    /// How often, all together.
    pub crashes: u8,
    /// Links, by dialer and accepter, that may break with everything in flight on them.
    pub brittle: &'static [(Role, Role)],
    /// How often.
    pub breaks: u8,
    /// Whom the peers may take for dead while it still counts itself as connected.
    pub muters: &'static [Role],
    /// How often.
    pub mutes: u8,
    /// Links, by dialer and accepter, on which no question arrives: a one-way partition.
    pub stalled: &'static [(Role, Role)],
    /// If any are named, questions take time only on these links, and nodes connect at once.
    pub slow_links: &'static [(Role, Role)],
    /// Nodes connect again when a link has ended, unless one of their links is stalled.
    pub reconnects: bool,
    /// Whose near timers fire, at any time.
    pub tickers: &'static [Role],
    /// How often, all together.
    pub ticks: u8,
    /// How often a far timer fires.
    pub lates: u8,
    /// Whose disks complete batches at any time. Those of the others do so at once.
    pub slow_disks: &'static [Role],
    /// When answers on a link arrive.
    pub answers: Pace,
}

impl Setup {
    /// Nothing happens but requests and elections.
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
        crashers: &[],
        crashes: 0,
        brittle: &[],
        breaks: 0,
        muters: &[],
        mutes: 0,
        stalled: &[],
        slow_links: &[],
        reconnects: true,
        tickers: &[Role::Leader, Role::Other(0), Role::Other(1), Role::Other(2), Role::Other(3)],
        ticks: u8::MAX,
        lates: 0,
        slow_disks: &[],
        answers: Pace::AtOnce,
    };

    pub(super) const fn founders(&self) -> usize {
        self.nodes - matches!(self.change, Some(Change::Add | Change::Replace(_))) as usize
    }

    /// Small, so that a node is cheap to copy.
    pub(super) const fn limits() -> Limits {
        Limits { batch_keys_bits: 64, ..Limits::DEFAULT }
    }

    /// Nothing happens by itself: periodic timers are far, and retries are due at once. But a change of
    /// the members goes on by heartbeats, so then each tick is one.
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
