//! Clients that get something without asking, and those who cause that.
//!
//! | module | what it owns |
//! |---|---|
//! | `ear` | one connection in RESP3 |
//! | `channels` | what was published, and the oracle of what one subscriber has got |
//! | `subscribers` | publishers and subscribers |
//! | `caches` | clients with CLIENT TRACKING, and their oracle |

mod caches;
mod channels;
mod ear;
mod subscribers;

use super::{
    case::{Case, MS},
    clients::Doors,
    net::Net,
};
use crate::{chance::Chance, oracle::Failure};
use caches::Caches;
use subscribers::Subscribers;

/// Of one run.
const ACTS_MAX: u64 = 1500;
/// For so many hops after something has happened, they hardly pause.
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
    /// When they act next.
    pub(super) turn: u64,
    /// The last messages and changes are sent.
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

    /// A leader is elected, or slots are moving.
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
        // A member that has not heard that its cluster has joined is still a cluster of its own.
        let has_joined = net.cluster.node(node).is_some_and(|at| at.layout().is_some());
        // They act less as the run goes on.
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

    /// For the end of a run. Each channel gets a last message, and each key a last change. Returns what keeps the
    /// clients from having heard of all.
    pub(super) fn finish(&mut self, net: &mut Net) -> Option<String> {
        if self.case.has_listeners && !std::mem::replace(&mut self.is_ending, true) {
            self.subscribers.publish_all(net, 0);
            self.caches.write_all(net, 0);
        }
        let stale = || self.caches.has_stale().then(|| "a cache is stale".to_owned());
        self.subscribers.lacking().or_else(|| self.caches.lacking()).or_else(stale)
    }
}
