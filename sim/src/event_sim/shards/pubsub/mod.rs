//! Clients that receive Pub/Sub messages or cache invalidations, and the clients that cause them.
//!
//! | module | what it owns |
//! |---|---|
//! | `channels` | the published messages, and the oracle for what one subscriber has received |
//! | `subscribers` | publishers and subscribers |
//! | `skipped_shards` | the nodes that have missed the whole life of a shard, or whose shard has got another ID |
//! | `caches` | clients with CLIENT TRACKING, and their oracle |
//! | `keyspace` | subscribers of keyspace events, and the oracles for those events and for eviction |

mod caches;
mod channels;
mod keyspace;
mod skipped_shards;
mod subscribers;

use super::{
    clients::Context,
    setup::{MS, Setup},
};
use crate::{chance::Chance, event_sim::World, oracle::Failure};
use caches::Caches;
pub(super) use keyspace::ENABLE_KEYSPACE_EVENTS;
use keyspace::Keyspace;
use subscribers::Subscribers;

/// Maximum number of actions in one run.
const ACTS_MAX: u64 = 1500;
/// Number of hops after an election or a step of a move during which these clients hardly pause.
const BUSY_HOPS: u64 = 10;
const PAUSE_MAX: u64 = 60 * MS;

#[derive(Debug)]
pub(super) struct PubSub<'a> {
    setup: &'a Setup,
    chance: Chance,
    pub(super) subscribers: Subscribers,
    pub(super) caches: Caches,
    pub(super) keyspace: Keyspace<'a>,
    acts: u64,
    busy_until: u64,
    /// When the clients act next, or `u64::MAX` if the case has none of them.
    pub(super) turn: u64,
    /// Whether the final messages and writes have been sent.
    is_ending: bool,
}

impl<'a> PubSub<'a> {
    pub(super) fn new(setup: &'a Setup) -> Self {
        Self {
            setup,
            chance: Chance::new(setup.seed, "shard pubsub", 0),
            subscribers: Subscribers::new(setup),
            caches: Caches::new(setup),
            keyspace: Keyspace::new(setup),
            acts: 0,
            busy_until: 0,
            turn: if setup.shards.has_pubsub || setup.shards.has_keyspace_events {
                0
            } else {
                u64::MAX
            },
            is_ending: false,
        }
    }

    /// Makes the clients act more often for a while, because a leader was elected or slots are moving.
    pub(super) fn speed_up(&mut self, now: u64) {
        if self.turn != u64::MAX {
            self.turn = now;
            self.busy_until = now + BUSY_HOPS * self.setup.hop;
        }
    }

    pub(super) fn run(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
    ) -> Result<(), Failure> {
        self.receive(world, context)?;
        if self.turn > world.now_us() {
            return Ok(());
        }
        let pause = if world.now_us() < self.busy_until { 2 * self.setup.hop } else { PAUSE_MAX };
        self.turn = world.now_us() + 1 + self.chance.below(pause);
        let node = self.chance.pick(context.open);
        // A member that has not yet learned that its cluster has joined still acts as a separate cluster.
        let has_joined = world.node(node).is_some_and(|at| at.shard_state().is_some());
        // Actions become less likely as the run approaches `ACTS_MAX`.
        if (has_joined || node < self.setup.shards.size) && self.chance.below(ACTS_MAX) >= self.acts
        {
            self.acts += 1;
            if self.setup.shards.has_pubsub {
                self.subscribers.act(world, &mut self.chance, node);
                self.caches.act(world, &mut self.chance, node);
            }
            if self.setup.shards.has_keyspace_events {
                self.keyspace.act(world, &mut self.chance, node);
            }
        }
        Ok(())
    }

    pub(super) fn receive(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
    ) -> Result<(), Failure> {
        self.subscribers.receive(world, context)?;
        self.keyspace.receive(world)?;
        self.caches.receive(world, context)
    }

    /// Ends the workload. The first call publishes a last message on each channel and writes each key once more.
    /// Returns a description of what the clients have not received yet, or `None` once they have everything.
    pub(super) fn finish(&mut self, world: &mut World<'_>) -> Option<String> {
        if self.setup.shards.has_pubsub && !std::mem::replace(&mut self.is_ending, true) {
            self.subscribers.publish_all(world, 0);
            self.caches.write_all(world, 0);
        }
        let stale = || self.caches.has_stale().then(|| "a cache is stale".to_owned());
        self.subscribers.unfinished().or_else(|| self.caches.unfinished()).or_else(stale)
    }
}
