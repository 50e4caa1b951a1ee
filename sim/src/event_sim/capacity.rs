//! Faults that leave nodes short of memory or disk space, as their driver would report it.

use data::command::{
    eviction::{Order, Policy},
    parameters::Settings,
};
use node::{Fullness, Measured, Space};

use super::{World, host::MemoryLimit};
use crate::case::Room;

/// The number of bytes that [`Room::Little`] leaves.
const LITTLE_BYTES: u64 = 500;

impl World<'_> {
    /// Sets `max-memory` at all members of the cluster of `node`, or removes the limit if `room` is `None`.
    pub(super) fn limit_memory(&mut self, node: usize, room: Option<Room>) {
        let members = self.case.cluster_of(node);
        let used = members.clone().filter_map(|id| Some(self.node(id)?.store().memory().0)).max();
        let used = used.unwrap_or(0);
        let limit = match room {
            None => MemoryLimit::default(),
            Some(Room::None) => MemoryLimit { bytes: 1, evicts: false },
            Some(Room::Little) => MemoryLimit { bytes: used + LITTLE_BYTES, evicts: false },
            Some(Room::ByEviction) => MemoryLimit { bytes: used.max(LITTLE_BYTES), evicts: true },
        };
        for id in members {
            self.hosts[id].memory_limit = limit;
            self.on_capacity_changed(id);
        }
    }

    /// Fills or frees the disk of `node`, or with `whole_shard` those of all members of its cluster.
    pub(super) fn set_disk_low(&mut self, node: usize, whole_shard: bool, is_low: bool) {
        for id in if whole_shard { self.case.cluster_of(node) } else { node..node + 1 } {
            self.hosts[id].is_disk_low = is_low;
            self.on_capacity_changed(id);
        }
    }

    fn on_capacity_changed(&mut self, id: usize) {
        if !self.hosts[id].is_still() {
            self.report_capacity(id);
            self.turn(id);
        }
    }

    /// Tells a node of its host's memory limit and disk space, unless it knows them.
    pub(super) fn report_capacity(&mut self, id: usize) {
        let (now, host) = (self.now(id), &mut self.hosts[id]);
        let Some(node) = host.node.as_mut() else { return };
        let MemoryLimit { bytes, evicts } = host.memory_limit;
        if node.settings().memory_max != bytes {
            let policy = Policy { order: evicts.then_some(Order::Lru), volatile: evicts };
            let caches = "0".parse().expect("it stands for all strong databases");
            node.set_settings(Settings { memory_max: bytes, policy, caches, ..*node.settings() });
        }
        if host.is_low_disk_reported != host.is_disk_low {
            host.is_low_disk_reported = host.is_disk_low;
            let fullness = if host.is_disk_low { Fullness::Full } else { Fullness::Fine };
            let space = Space { fullness, bytes: None };
            node.handle_measured(now, Measured { space, ..Measured::default() });
        }
    }
}
