//! The setups that are searched: small ones for routine runs, and larger ones for long runs.

use super::setup::{Change, ClientOp, Loss, Pace, Role, Setup};
use base::record::Db;

const L: Role = Role::Leader;
const A: Role = Role::Other(0);
const B: Role = Role::Other(1);
const C: Role = Role::Other(2);
const D: Role = Role::Other(3);

/// No timer fires, and clients send their requests in order.
const NO_TIMERS: Setup = Setup { in_order: true, ticking: &[], ..Setup::PLAIN };
/// When the leader is gone, A starts an election at once, and B may start one at any time.
const ELECTION: Setup = Setup { ticking: &[B], ticks: 1, ..NO_TIMERS };
/// The other nodes may consider the leader dead at any time.
const DEPOSED: Setup = Setup { may_be_muted: &[L], mutes: 1, ..ELECTION };
/// Like `DEPOSED`, and the old leader does not learn of the election.
const CUT_OFF: Setup = Setup { stalled: &[(A, L), (B, L)], reconnects: false, ..DEPOSED };
/// The slow links for setups in which only the initial leader's messages can be delayed.
const FROM_LEADER: &[(Role, Role)] = &[(L, A), (L, B)];
const QUORUM: Setup = Setup { db: Db::QUORUM, ..NO_TIMERS };

/// One key, one to three operations, two terms, one or two faults.
pub const SMALL: &[Setup] = &[
    // A write at a leader that is being replaced, and a read at a follower.
    Setup { name: "takeover", asks: &[(L, ClientOp::Increment), (B, ClientOp::Get)], ..CUT_OFF },
    // Either of two candidates may win, and the old leader takes part in the election.
    Setup { name: "rivals", asks: &[(L, ClientOp::Increment)], reconnects: false, ..DEPOSED },
    // The old leader reconnects with the messages that it still had to send.
    Setup {
        name: "old leader returns",
        asks: &[(L, ClientOp::Increment), (B, ClientOp::Increment)],
        slow_links: &[(L, A), (L, B), (A, L)],
        ..DEPOSED
    },
    // A read at a leader that does not know that it has a successor.
    Setup { name: "stale read", asks: &[(B, ClientOp::Set("a")), (L, ClientOp::Get)], ..CUT_OFF },
    // Checks what a leader reveals of its own write while its disk is slow.
    Setup {
        name: "own write",
        asks: &[(L, ClientOp::Set("a")), (L, ClientOp::SetAbsent("b")), (L, ClientOp::Get)],
        slow_disks: &[L],
        ..NO_TIMERS
    },
    // The same check as "own write", for a deletion.
    Setup {
        name: "own deletion",
        before: &[(L, ClientOp::Set("a"))],
        asks: &[(L, ClientOp::Delete), (L, ClientOp::Get), (A, ClientOp::Get)],
        slow_disks: &[L],
        ..NO_TIMERS
    },
    // Reads at followers while a write is being replicated.
    Setup {
        name: "follower reads",
        asks: &[(L, ClientOp::Set("a")), (A, ClientOp::Get), (B, ClientOp::Get)],
        in_order: false,
        ..NO_TIMERS
    },
    // A request is on its way to the leader, and its link breaks.
    Setup {
        name: "forwarded",
        asks: &[(A, ClientOp::Increment), (L, ClientOp::Increment)],
        in_order: false,
        may_break: &[(A, L)],
        breaks: 1,
        ..NO_TIMERS
    },
    // A request is on its way to the leader, and the leader crashes.
    Setup {
        name: "forwarded to the dead",
        asks: &[(B, ClientOp::Increment)],
        may_crash: &[(L, Loss::Undurable)],
        crashes: 1,
        reconnects: false,
        ..ELECTION
    },
    // A follower finds the replies for its earlier incarnation in the log.
    Setup {
        name: "forwarder restarts",
        asks: &[(A, ClientOp::Increment), (A, ClientOp::Set("a"))],
        may_crash: &[(A, Loss::Undurable)],
        crashes: 1,
        slow_links: FROM_LEADER,
        ..NO_TIMERS
    },
    // A leader crashes and restarts.
    Setup {
        name: "leader restarts",
        asks: &[(L, ClientOp::Increment), (A, ClientOp::Increment)],
        may_crash: &[(L, Loss::Undurable)],
        crashes: 1,
        slow_links: FROM_LEADER,
        ..ELECTION
    },
    // A voter crashes and restarts while the leader is being replaced.
    Setup {
        name: "voter restarts",
        asks: &[(L, ClientOp::Increment)],
        may_crash: &[(A, Loss::Undurable)],
        crashes: 1,
        slow_links: &[(L, A), (A, B), (B, A)],
        ..DEPOSED
    },
    // A leader crashes before its own disk, or that of a follower, has an entry.
    Setup {
        name: "slow disks",
        asks: &[(L, ClientOp::Set("a")), (A, ClientOp::Get)],
        slow_disks: &[L, A],
        may_crash: &[(L, Loss::Undurable)],
        crashes: 1,
        reconnects: false,
        ..NO_TIMERS
    },
    // A follower commits its client's write before the leader does, and the other follower reads (L16).
    Setup {
        name: "follower commits",
        asks: &[(A, ClientOp::Set("a")), (B, ClientOp::Get)],
        slow_links: FROM_LEADER,
        answers: Pace::Free,
        ..NO_TIMERS
    },
    // The disks of the leader and of the forwarding follower finish in either order.
    Setup {
        name: "forwarded to slow disks",
        asks: &[(A, ClientOp::Set("a"))],
        slow_disks: &[L, A],
        slow_links: &[(L, B)],
        ..NO_TIMERS
    },
    // The leader and the forwarding follower are not a majority.
    Setup {
        name: "forwarded among five",
        nodes: 5,
        asks: &[(A, ClientOp::Set("a"))],
        slow_links: &[(L, B), (L, C), (L, D)],
        ..NO_TIMERS
    },
    // A follower loses all its data, or its last batch, and recovers.
    Setup {
        name: "follower loses data",
        asks: &[(L, ClientOp::Increment)],
        may_crash: &[(A, Loss::Everything), (A, Loss::Batches(1))],
        crashes: 1,
        slow_links: FROM_LEADER,
        ..NO_TIMERS
    },
    // The leader loses all its data, or its last batch.
    Setup {
        name: "leader loses data",
        asks: &[(L, ClientOp::Increment), (B, ClientOp::Get)],
        may_crash: &[(L, Loss::Everything), (L, Loss::Batches(1))],
        crashes: 1,
        slow_links: FROM_LEADER,
        ..ELECTION
    },
    // One member of a two-node cluster loses all its data (L11).
    Setup {
        name: "pair loses data",
        nodes: 2,
        asks: &[(L, ClientOp::Increment), (A, ClientOp::Get)],
        may_crash: &[(L, Loss::Everything), (A, Loss::Everything)],
        crashes: 1,
        slow_links: &[(L, A)],
        ticking: &[L, A],
        ..ELECTION
    },
    // One of five members acknowledges a write, and loses it in a power failure before it is committed.
    Setup {
        name: "acknowledged and forgotten",
        nodes: 5,
        asks: &[(L, ClientOp::Increment)],
        may_crash: &[(A, Loss::Batches(1))],
        crashes: 1,
        slow_links: &[(L, A), (L, B), (L, C)],
        stalled: &[(L, D)],
        ..NO_TIMERS
    },
    // The quorum database: two reads while a write is being replicated.
    Setup {
        name: "quorum reads",
        asks: &[(L, ClientOp::Set("a")), (L, ClientOp::Get), (B, ClientOp::Get)],
        ..QUORUM
    },
    // Two writes at different nodes.
    Setup {
        name: "quorum writes",
        asks: &[(L, ClientOp::Set("a")), (A, ClientOp::Set("b")), (B, ClientOp::Get)],
        slow_links: &[(L, A), (L, B), (A, B), (B, L)],
        ..QUORUM
    },
    // One of the two nodes that have a write loses it.
    Setup {
        name: "quorum loses data",
        asks: &[(L, ClientOp::Set("a")), (B, ClientOp::Get)],
        may_crash: &[(A, Loss::Everything)],
        crashes: 1,
        slow_links: &[(L, A), (L, B), (B, L)],
        ..QUORUM
    },
];

/// The base of the membership setups. A change takes four heartbeats of the leader.
const CHANGE: Setup =
    Setup { asks: &[(L, ClientOp::Increment)], ticking: &[L], ticks: 4, ..NO_TIMERS };
/// C replaces B, so the old majority (L, B) and the new majority (A, C) have no member in common.
const REPLACE: Setup = Setup { nodes: 4, change: Some(Change::Replace(B)), joint: true, ..CHANGE };

/// Setups with one membership change each.
pub const CHANGES: &[Setup] = &[
    // A key is deleted while a learner copies it.
    Setup {
        name: "add",
        nodes: 4,
        change: Some(Change::Add),
        before: &[(L, ClientOp::Increment)],
        asks: &[(L, ClientOp::Delete)],
        slow_links: &[(C, L)],
        ..CHANGE
    },
    // The leader transfers leadership and leaves, while a request is on its way to it.
    Setup {
        name: "remove the leader",
        change: Some(Change::Remove(L)),
        asks: &[(A, ClientOp::Increment)],
        slow_links: &[(A, L)],
        ticking: &[A],
        ..CHANGE
    },
    // A member that was declared dead restarts, before or after the last step of the change.
    Setup {
        name: "remove the dead",
        change: Some(Change::RemoveDead(B)),
        may_crash: &[(B, Loss::Undurable)],
        crashes: 1,
        slow_links: &[(B, L)],
        ..CHANGE
    },
    // A write reaches the old majority first.
    Setup { name: "replace", slow_links: &[(L, A), (L, C)], ticks: 2, ..REPLACE },
    // A read at the learner is still pending when the learner becomes a voter.
    Setup {
        name: "replace and read",
        asks: &[(L, ClientOp::Increment), (C, ClientOp::Get)],
        slow_links: &[(C, A), (C, L)],
        ticks: 2,
        ..REPLACE
    },
    // A member of the new majority loses its data, including the configuration.
    Setup {
        name: "replace and lose data",
        may_crash: &[(A, Loss::Everything), (C, Loss::Everything)],
        crashes: 1,
        slow_links: &[(B, A)],
        ticks: 3,
        ..REPLACE
    },
    // The leader is deposed while a write is on its way to the learner.
    Setup {
        name: "replace and take over",
        may_be_muted: &[L],
        mutes: 1,
        stalled: &[(A, L), (B, L), (C, L)],
        slow_links: &[(L, C)],
        ticking: &[L, A],
        ..REPLACE
    },
    // The leader crashes while it proposes the final configuration.
    Setup {
        name: "remove and restart",
        change: Some(Change::Remove(B)),
        joint: true,
        before: &[(L, ClientOp::Increment)],
        asks: &[],
        may_crash: &[(L, Loss::Undurable)],
        crashes: 1,
        terms: 3,
        slow_links: &[(L, A)],
        ticking: &[L, A],
        ..CHANGE
    },
];

/// Setups with larger limits, which take a lot of time and memory.
pub const LARGE: &[Setup] = &[
    Setup {
        name: "three clients",
        asks: &[(L, ClientOp::Increment), (A, ClientOp::Increment), (B, ClientOp::Get)],
        in_order: false,
        ..DEPOSED
    },
    Setup {
        name: "three terms",
        asks: &[(L, ClientOp::Increment), (A, ClientOp::Increment), (B, ClientOp::Get)],
        may_be_muted: &[L, A, B],
        mutes: 2,
        ticks: 2,
        distant_timers: 2,
        terms: 3,
        ..Setup::PLAIN
    },
    Setup {
        name: "crash and timeout",
        asks: &[(L, ClientOp::Set("a")), (B, ClientOp::SetAbsent("b")), (A, ClientOp::Get)],
        may_crash: &[(L, Loss::Undurable), (A, Loss::Undurable)],
        crashes: 1,
        ticks: 2,
        distant_timers: 1,
        terms: 3,
        ..Setup::PLAIN
    },
    Setup {
        name: "late answers",
        asks: &[(L, ClientOp::Increment), (L, ClientOp::Get), (A, ClientOp::Get)],
        may_break: &[(L, A), (L, B), (A, L), (B, L)],
        breaks: 1,
        may_crash: &[(L, Loss::Undurable)],
        crashes: 1,
        answers: Pace::Free,
        ..ELECTION
    },
    Setup {
        name: "loss and takeover",
        asks: &[(L, ClientOp::Increment), (B, ClientOp::Get)],
        may_crash: &[(A, Loss::Everything), (A, Loss::Batches(1)), (A, Loss::Batches(2))],
        crashes: 1,
        slow_links: &[(L, A), (L, B), (B, L)],
        ..DEPOSED
    },
    Setup {
        name: "reads while recovering",
        asks: &[(L, ClientOp::Increment), (A, ClientOp::Get)],
        may_crash: &[(A, Loss::Everything), (A, Loss::Batches(1)), (A, Loss::Batches(2))],
        crashes: 1,
        slow_links: &[(L, A), (L, B), (A, L)],
        ..NO_TIMERS
    },
    Setup {
        name: "five",
        nodes: 5,
        asks: &[(L, ClientOp::Increment), (B, ClientOp::Get)],
        ..DEPOSED
    },
    Setup {
        name: "quorum on all links",
        asks: &[
            (L, ClientOp::Set("a")),
            (A, ClientOp::Set("b")),
            (B, ClientOp::Get),
            (A, ClientOp::Get),
        ],
        ..QUORUM
    },
];

pub fn named(name: &str) -> Option<&'static Setup> {
    SMALL.iter().chain(CHANGES).chain(LARGE).find(|setup| setup.name == name)
}
