//! Clock skew: clocks differ between the members of a shard, and by more between shards. They drift, and are set
//! occasionally.

use super::{
    net::Net,
    setup::{Case, MS, Skew},
};
use crate::chance::Chance;

/// Maximum drift in parts per million. The nodes rely on their monotonic clocks drifting apart no faster.
const GAIN_PPM_MAX: u64 = 100;
/// Maximum initial value of a monotonic clock.
const ORIGIN_MAX: u64 = 100_000 * MS;
/// The longest time until the next wall clock is set.
const GAP: u64 = 1000 * MS;

#[derive(Debug)]
pub(super) struct Clocks {
    skew: Option<Skew>,
    chance: Chance,
    /// For each node, the minimum clock offset in its cluster, in milliseconds.
    floors: Vec<u64>,
    sets_at: u64,
}

impl Clocks {
    /// Restarts all nodes with clocks of their own, if the case has clock skew.
    pub(super) fn new(case: &Case, net: &mut Net) -> Self {
        let chance = Chance::new(case.seed, "shard clocks", 0);
        let mut clocks = Self { skew: case.skew, chance, floors: Vec::new(), sets_at: GAP };
        let Some(skew) = case.skew else { return clocks };
        for _ in 0..case.setup.clusters {
            let floor = clocks.chance.between(0, skew.between_ms);
            clocks.floors.extend(vec![floor; case.setup.nodes]);
        }
        let nodes = 0..net.cluster.len();
        nodes.clone().for_each(|node| net.cluster.crash(node));
        for node in nodes.clone() {
            let origin = clocks.chance.below(ORIGIN_MAX);
            net.cluster.set_drift(node, origin, clocks.chance.between(0, GAIN_PPM_MAX));
            clocks.set(net, node, skew);
            net.cluster.start(node);
        }
        nodes.for_each(|node| net.cluster.wake(node));
        clocks
    }

    pub(super) fn run(&mut self, net: &mut Net) {
        if let Some(skew) = self.skew.filter(|_| self.sets_at <= net.now()) {
            self.sets_at = net.now() + self.chance.below(GAP);
            let node = self.chance.below(net.cluster.len() as u64) as usize;
            self.set(net, node, skew);
        }
    }

    fn set(&mut self, net: &mut Net, node: usize, skew: Skew) {
        let offset = self.floors[node] + self.chance.between(0, skew.within_ms);
        net.tell(format_args!("the clock of n{node} is {offset} ms ahead"));
        net.cluster.set_clock(node, offset as i64);
    }
}
