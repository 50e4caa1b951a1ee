//! The exhaustive search. Starting from the end of a script, it tries every order in which packets arrive, disk writes
//! complete and some given events happen.
//!
//! Each link delivers in order, and a packet that never arrives counts as lost. States are compared by a 128-bit hash
//! that leaves out the clocks.

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
};

use crate::{
    script::Script,
    world::{Event, World},
};
use base::{record::NodeId, rng::Rng};
use xxhash_rust::xxh3::Xxh3Default;

#[derive(Clone, Copy, Debug)]
pub struct Setup<'a> {
    pub script: &'a str,
    /// The events, each with the member at which it happens. Each happens at most once, at any time.
    pub events: &'a [(u16, Event)],
    /// The members whose disk writes may complete at any time. The writes of the others complete at once.
    pub slow: &'a [u16],
}

/// The events that led to the current state, as a linked list with the last event first.
struct Path<'a>(Option<(&'a Self, NodeId, Event)>);

struct Search<'a> {
    setup: Setup<'a>,
    seen: BTreeSet<u128>,
    states_max: usize,
    rng: Rng,
}

/// Runs the search, and returns the number of distinct states.
///
/// # Errors
/// If a property is violated, with the events that led to it; or if there are more than `states_max` states.
pub fn run(setup: Setup<'_>, states_max: usize) -> Result<usize, String> {
    let world = Script::run(setup.script)?.world;
    let mut search = Search { setup, seen: BTreeSet::new(), states_max, rng: Rng::new(0) };
    search.visit(&world, 0, &Path(None))?;
    Ok(search.seen.len())
}

impl Search<'_> {
    /// Explores all states that are reachable from `world`. `used` has a bit for each event of the setup that has
    /// happened.
    fn visit(&mut self, world: &World, used: u32, path: &Path<'_>) -> Result<(), String> {
        let mut hasher = Xxh3Default::new();
        world.hash(&mut hasher);
        hasher.write_u32(used);
        if !self.seen.insert(hasher.digest128()) {
            return Ok(());
        }
        if self.seen.len() > self.states_max {
            return Err(format!("more than {} states", self.states_max));
        }
        let events = (0..).zip(self.setup.events).filter(|(bit, _)| used >> bit & 1 == 0);
        let events = events.map(|(bit, (at, event))| (NodeId(*at), *event, 1 << bit));
        let arrivals = world.links.keys().map(|(from, to)| (*to, Event::Deliver(*from), 0));
        let writing = world.hosts.iter().filter(|host| host.writing.is_some());
        for (at, event, bit) in
            events.chain(arrivals).chain(writing.map(|host| (host.id, Event::Written, 0)))
        {
            let (mut next, path) = (world.clone(), Path(Some((path, at, event))));
            self.apply(&mut next, at, event)
                .map_err(|failure| format!("{failure} after {}", path.shown()))?;
            self.visit(&next, used | bit, &path)?;
        }
        Ok(())
    }

    fn apply(&mut self, world: &mut World, at: NodeId, event: Event) -> Result<(), String> {
        world.apply(at, event, &mut self.rng)?;
        while world.hosts[at.index()].writing.is_some() && !self.setup.slow.contains(&at.0) {
            world.apply(at, Event::Written, &mut self.rng)?;
        }
        Ok(())
    }
}

impl Path<'_> {
    fn shown(&self) -> String {
        self.0
            .map(|(before, at, event)| format!("{} {at}:{event:?}", before.shown()))
            .unwrap_or_default()
    }
}
