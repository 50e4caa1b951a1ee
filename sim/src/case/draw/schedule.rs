//! Builds a list of faults that belong together.

use base::probe::Hook;

use crate::{
    case::{Config, Fault, FaultKind, When},
    chance::Chance,
};

pub(super) struct Schedule<'a> {
    pub(super) chance: Chance,
    pub(super) config: &'a Config,
    /// When the next fault is due.
    pub(super) at_ms: u64,
    faults: Vec<Fault>,
}

impl<'a> Schedule<'a> {
    pub(super) const fn new(chance: Chance, config: &'a Config) -> Self {
        Self { chance, config, at_ms: config.start_ms, faults: Vec::new() }
    }

    pub(super) fn add(&mut self, when: When, for_ms: u64, kind: FaultKind) {
        self.faults.push(Fault { when, for_ms, kind });
    }

    /// A random node.
    pub(super) fn node(&mut self) -> usize {
        self.chance.below(self.config.nodes as u64) as usize
    }

    /// All nodes in random order.
    pub(super) fn shuffled(&mut self) -> Vec<usize> {
        let mut nodes: Vec<usize> = (0..self.config.nodes).collect();
        for left in (1..nodes.len()).rev() {
            nodes.swap(left, self.chance.below(left as u64 + 1) as usize);
        }
        nodes
    }

    /// Draws a trigger: `node` reaches one of `hooks` for the nth time, where n is one of `nths`.
    pub(super) fn on(&mut self, node: usize, hooks: &[Hook], nths: &[u64]) -> When {
        let hook = self.chance.pick(hooks).name().to_owned();
        When::OnNth { node, hook, nth: self.chance.pick(nths) }
    }

    /// The faults, in order of time.
    pub(super) fn finish(mut self) -> Vec<Fault> {
        self.faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
        self.faults
    }
}
