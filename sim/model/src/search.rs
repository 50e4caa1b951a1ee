//! Breadth-first search of all states, and seeded random walks for scenarios that have too many states.

use std::{
    collections::{HashSet, VecDeque},
    hash::{BuildHasherDefault, Hash, Hasher},
};

use crate::{
    configuration::Set,
    protocol::Protocol,
    setup::Setup,
    world::{Delay, Step, StepOf, World},
};

const WALK_STEPS: usize = 150;
/// The mean number of steps after which a walk draws a new [`Bias`].
const PHASE_STEPS: u64 = 10;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Search {
    Exhaustive,
    /// This many random walks, with seeds counting from 0.
    Walks(u64),
}

#[derive(Default)]
pub(crate) struct Outcome {
    /// Number of states or walks that were explored.
    pub(crate) explored: u64,
    /// Number of those states or walks in which the last configuration is chosen.
    pub(crate) changed: u64,
    pub(crate) counterexample: Option<Counterexample>,
}

#[derive(Debug)]
pub(crate) struct Counterexample {
    pub(crate) broken: &'static str,
    pub(crate) steps: Vec<String>,
}

impl Search {
    pub(crate) fn run<P: Protocol>(self, setup: &Setup) -> Outcome {
        let mut outcome = Outcome::default();
        let trace = match self {
            Self::Exhaustive => exhaust::<P>(setup, &mut outcome),
            Self::Walks(walks) => (0..walks).find_map(|seed| walk::<P>(setup, seed, &mut outcome)),
        };
        Outcome { counterexample: trace.map(|trace| shrink::<P>(setup, trace)), ..outcome }
    }
}

fn exhaust<P: Protocol>(setup: &Setup, outcome: &mut Outcome) -> Option<Vec<StepOf<P>>> {
    let first = World::<P>::new(setup);
    let mut seen = HashSet::<u64, BuildHasherDefault<Mixer>>::from_iter([fingerprint(&first)]);
    let mut queue = VecDeque::from([(first, None)]);
    let mut edges: Vec<(Option<u32>, StepOf<P>)> = Vec::new();
    let mut steps = Vec::new();
    while let Some((world, edge)) = queue.pop_front() {
        outcome.explored += 1;
        outcome.changed += u64::from(world.has_changed_members(setup));
        world.steps(setup, &mut steps);
        for &step in &steps {
            let mut next = world;
            if next.take(setup, step).is_err() {
                let back = std::iter::successors(Some((edge, step)), |(edge, _)| {
                    Some(edges[(*edge)? as usize])
                });
                let mut trace: Vec<_> = back.map(|(_, step)| step).collect();
                trace.reverse();
                return Some(trace);
            }
            if seen.insert(fingerprint(&next)) {
                queue.push_back((next, Some(edges.len() as u32)));
                edges.push((edge, step));
            }
        }
    }
    None
}

fn walk<P: Protocol>(setup: &Setup, seed: u64, outcome: &mut Outcome) -> Option<Vec<StepOf<P>>> {
    let (mut world, mut rng) = (World::<P>::new(setup), Mixer(seed));
    let (mut steps, mut sums, mut trace) = (Vec::new(), Vec::new(), Vec::new());
    let mut bias = Bias::draw(&mut rng);
    outcome.explored += 1;
    for _ in 0..WALK_STEPS {
        if rng.below(PHASE_STEPS) == 0 {
            bias = Bias::draw(&mut rng);
        }
        world.steps(setup, &mut steps);
        sums.clear();
        for step in &steps {
            sums.push(sums.last().unwrap_or(&0) + bias.weight(step));
        }
        let Some(drawn) = sums.last().map(|total| rng.below(*total)) else { break };
        let step = steps[sums.partition_point(|sum| *sum <= drawn)];
        trace.push(step);
        if world.take(setup, step).is_err() {
            return Some(trace);
        }
    }
    outcome.changed += u64::from(world.has_changed_members(setup));
    None
}

/// The weights with which a walk picks steps. A uniform choice would use up all faults at once, and would never let a
/// node fall behind.
struct Bias {
    slow: Set,
    /// Decides which kinds of steps are frequent.
    salt: u64,
}

impl Bias {
    fn draw(rng: &mut Mixer) -> Self {
        let mut half = || Set(rng.below(256) as u8);
        Self { slow: half() & (half() | half()), salt: rng.below(u64::MAX) }
    }

    fn weight<A, Q>(&self, step: &Step<A, Q>) -> u64 {
        let (kind, weight, nodes) = match *step {
            Step::Ask(from, to, _, delay) | Step::Recover(from, to, delay) => {
                let (kind, weight) = if delay == Delay::None { (0, 64) } else { (1, 2) };
                (kind, weight, Set::only(from) | Set::only(to))
            }
            Step::Act(node, _) => (2, 8, Set::only(node)),
            Step::Learn(node, _) => (3, 4, Set::only(node)),
            Step::Deliver(_) => (4, 2, Set::NONE),
            Step::Restart(node) | Step::LoseDisk(node) => (5, 1, Set::only(node)),
        };
        let weight = weight << (self.salt >> (2 * kind) & 3);
        if nodes & self.slow == Set::NONE { 256 * weight } else { weight }
    }
}

/// Removes steps from a trace for as long as the rest is still a counterexample.
fn shrink<P: Protocol>(setup: &Setup, mut trace: Vec<StepOf<P>>) -> Counterexample {
    let without = |trace: &[StepOf<P>], index| [&trace[..index], &trace[index + 1..]].concat();
    while let Some((_, shorter)) =
        (0..trace.len()).find_map(|index| replay::<P>(setup, &without(&trace, index)))
    {
        trace = shorter;
    }
    let (broken, trace) = replay::<P>(setup, &trace).expect("steps are deterministic");
    Counterexample { broken, steps: trace.iter().map(|step| format!("{step:?}")).collect() }
}

/// Replays the steps of `trace` that are possible. If they break an invariant, returns its name and the steps taken.
fn replay<P: Protocol>(
    setup: &Setup,
    trace: &[StepOf<P>],
) -> Option<(&'static str, Vec<StepOf<P>>)> {
    let (mut world, mut possible, mut taken) = (World::<P>::new(setup), Vec::new(), Vec::new());
    for step in trace {
        world.steps(setup, &mut possible);
        if possible.contains(step) {
            taken.push(*step);
            if let Err(broken) = world.take(setup, *step) {
                return Some((broken, taken));
            }
        }
    }
    None
}

fn fingerprint(state: &impl Hash) -> u64 {
    let mut mixer = Mixer::default();
    state.hash(&mut mixer);
    mixer.finish()
}

/// A hasher for many small fields that also serves as a random number generator. It uses the folded multiplication of
/// wyhash.
#[derive(Default)]
struct Mixer(u64);

impl Mixer {
    fn below(&mut self, bound: u64) -> u64 {
        self.write_u64(0);
        self.0 % bound
    }
}

impl Hasher for Mixer {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    #[inline]
    fn write_u64(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word ^ 0xa076_1d64_78bd_642f) * 0xe703_7ed1_a0b4_28db;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }

    #[inline]
    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
