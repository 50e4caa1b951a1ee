//! Clients that receive Pub/Sub messages or cache invalidations, and the clients that cause them.
//!
//! | module | what it owns |
//! |---|---|
//! | `ear` | one RESP3 connection |
//! | `channels` | the published messages, and the oracle for what one subscriber has received |
//! | `subscribers` | publishers and subscribers |
//! | `caches` | clients with CLIENT TRACKING, and their oracle |

mod caches;
mod channels;
mod ear;
mod subscribers;

use super::{
    clients::Doors,
    net::Net,
    setup::{Case, MS},
};
use crate::{chance::Chance, oracle::Failure};
use caches::Caches;
use subscribers::Subscribers;

/// Maximum number of actions in one run.
const ACTS_MAX: u64 = 1500;
/// Number of hops after an election or a step of a move during which these clients hardly pause.
const BUSY_HOPS: u64 = 10;
const PAUSE_MAX: u64 = 60 * MS;

#[derive(Debug)]
pub(super) struct Listeners<'a> {
    case: &'a Case,
    chance: Chance,
    pub(super) subscribers: Subscribers,
    pub(super) caches: Caches,
    acts: u64,
    busy_until: u64,
    /// When the clients act next.
    pub(super) turn: u64,
    /// Whether the final messages and writes have been sent.
    is_ending: bool,
}

impl<'a> Listeners<'a> {
    pub(super) fn new(case: &'a Case) -> Self {
        Self {
            case,
            chance: Chance::new(case.seed, "shard listeners", 0),
            subscribers: Subscribers::new(case),
            caches: Caches::new(case),
            acts: 0,
            busy_until: 0,
            turn: if case.has_listeners { 0 } else { u64::MAX },
            is_ending: false,
        }
    }

    /// Makes the clients act more often for a while, because a leader was elected or slots are moving.
    pub(super) fn stir(&mut self, now: u64) {
        if self.case.has_listeners {
            (self.turn, self.busy_until) = (now, now + BUSY_HOPS * self.case.pace.hop);
        }
    }

    pub(super) fn run(&mut self, net: &mut Net, doors: Doors<'_>) -> Result<(), Failure> {
        self.receive(net, doors)?;
        if self.turn > net.now() {
            return Ok(());
        }
        let pause = if net.now() < self.busy_until { 2 * self.case.pace.hop } else { PAUSE_MAX };
        self.turn = net.now() + 1 + self.chance.below(pause);
        let node = self.chance.pick(doors.open);
        // A member that has not yet learned that its cluster has joined still acts as a separate cluster.
        let has_joined = net.cluster.node(node).is_some_and(|at| at.layout().is_some());
        // Actions become less likely as the run approaches `ACTS_MAX`.
        if (has_joined || node < self.case.setup.nodes) && self.chance.below(ACTS_MAX) >= self.acts
        {
            self.acts += 1;
            self.subscribers.act(net, &mut self.chance, node);
            self.caches.act(net, &mut self.chance, node);
        }
        Ok(())
    }

    pub(super) fn receive(&mut self, net: &mut Net, doors: Doors<'_>) -> Result<(), Failure> {
        self.subscribers.receive(net, doors)?;
        self.caches.receive(net, doors)
    }

    /// Ends the workload. The first call publishes a last message on each channel and writes each key once more.
    /// Returns a description of what the clients have not received yet, or `None` once they have everything.
    pub(super) fn finish(&mut self, net: &mut Net) -> Option<String> {
        if self.case.has_listeners && !std::mem::replace(&mut self.is_ending, true) {
            self.subscribers.publish_all(net, 0);
            self.caches.write_all(net, 0);
        }
        let stale = || self.caches.has_stale().then(|| "a cache is stale".to_owned());
        self.subscribers.lacking().or_else(|| self.caches.lacking()).or_else(stale)
    }
}
