//! The simulated time and the order of events. A round takes the steps that are possible at its start, in random order.

use super::setup::{MS, Pace};
use crate::chance::Chance;
use base::time::Instant;
use harness::cluster::{Cluster, Setup, Step, Wire};
use std::{collections::BTreeSet, fmt};
use xxhash_rust::xxh3::xxh3_64_with_seed;

#[derive(Debug)]
pub(super) struct Net {
    pub(super) cluster: Cluster,
    /// Connections on which nothing is delivered.
    pub(super) held: BTreeSet<Wire>,
    /// The steps that were possible in the last round.
    pub(super) steps: Vec<Step>,
    /// Hash of the times and sizes of all steps, and of all replies.
    pub(super) hash: u64,
    pace: Pace,
    chance: Chance,
    /// Whether events are printed.
    is_loud: bool,
}

impl Net {
    pub(super) fn new(seed: u64, setup: Setup, pace: Pace, is_loud: bool) -> Self {
        let mut cluster = Cluster::new(setup);
        (0..cluster.len()).for_each(|node| cluster.wake(node));
        Self {
            cluster,
            held: BTreeSet::new(),
            steps: Vec::new(),
            hash: 0,
            pace,
            chance: Chance::new(seed, "shard steps", 0),
            is_loud,
        }
    }

    pub(super) const fn now(&self) -> u64 {
        self.cluster.time().as_micros()
    }

    /// Prints an event, among the logs of the nodes.
    pub(super) fn tell(&self, event: fmt::Arguments<'_>) {
        if self.is_loud {
            eprintln!("{:6}.{:03} ms  {event}", self.now() / MS, self.now() % MS);
        }
    }

    pub(super) fn add_to_hash(&mut self, bytes: &[u8]) {
        self.hash = xxh3_64_with_seed(bytes, self.hash ^ self.now());
    }

    /// Runs one round, which advances the time by one hop. If no step is possible then, the time advances further,
    /// until a timer is due or until `limit`.
    pub(super) fn round(&mut self, limit: u64) {
        self.cluster.skip_to(Instant::from_micros(self.now() + self.pace.hop));
        let mut steps = self.possible_steps();
        if steps.is_empty() {
            let limit = Instant::from_micros(limit);
            self.cluster.skip_to(self.cluster.next_timer().map_or(limit, |due| due.min(limit)));
            steps = self.possible_steps();
        }
        for at in 0..steps.len() {
            // One random number decides a step's position, and whether it is postponed or delivered in part.
            let bits = self.chance.bits();
            let [place, late, torn, piece] = [0, 16, 32, 48].map(|shift| (bits >> shift) & 0xffff);
            let other = at + place as usize % (steps.len() - at);
            steps.swap(at, other);
            let size = if let Step::Deliver { size, .. } = steps[at] { size } else { 0 };
            let is_torn = size > 0 && torn % 100 < self.pace.torn;
            if late % 100 >= self.pace.late {
                let piece = if is_torn { 1 + piece as usize % size } else { usize::MAX };
                self.cluster.take_step(steps[at], piece);
                self.hash = (self.hash.rotate_left(7) ^ self.now()).wrapping_add(size as u64);
            }
        }
        self.steps = steps;
    }

    fn possible_steps(&mut self) -> Vec<Step> {
        let mut steps = std::mem::take(&mut self.steps);
        steps.clear();
        self.cluster.list_steps(&mut steps);
        if !self.held.is_empty() {
            let is_held = |step: &Step| matches!(step, Step::Deliver { wire, .. } if self.held.contains(wire));
            steps.retain(|step| !is_held(step));
        }
        steps
    }
}
