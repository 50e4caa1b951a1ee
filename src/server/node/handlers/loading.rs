//! Keeps the node within the memory of its process while it loads data (`docs/internals/memory.md#loading`).

use crate::{
    Node,
    capacity::loading::{Overflow, kept_in_replay},
};
use base::{
    probe::{Mutant, planted},
    time::Now,
};
use log::Entry;
use strong::Allowance;

/// A node to which its files are being replayed, in a process with a limit on its memory.
pub struct Replaying<'a> {
    node: &'a mut Node,
    limit: u64,
}

impl<'a> Replaying<'a> {
    /// `limit` is in bytes, or 0 for none.
    pub fn new(node: &'a mut Node, limit: u64) -> Self {
        let kept =
            if planted(Mutant::KeepsReplayedEntries) { u64::MAX } else { kept_in_replay(limit) };
        node.strong.set_allowance(Allowance { kept, ..Allowance::default() });
        Self { node, limit }
    }

    /// Replays an entry, and returns the bytes of the data.
    #[inline]
    pub fn take(&mut self, entry: Entry<'_>) -> u64 {
        self.node.recover(entry);
        free_garbage(self.node);
        let data = data_size(self.node);
        self.node.capacity.loads.on_data(data);
        data
    }

    /// See [`Node::memory_held`].
    #[must_use]
    pub fn memory_held(&self) -> u64 {
        self.node.memory_held()
    }

    /// Returns the sizes if the replay must end. `resident` is the size of the process, or 0 if that is unknown.
    #[must_use]
    pub fn overflow(&self, resident: u64) -> Option<Overflow> {
        Overflow::of(self.limit, data_size(self.node), self.memory_held(), resident)
    }
}

/// Makes room for a snapshot that is being loaded, or refuses it. The ledger must be current. Returns whether further
/// snapshots are declined.
pub(super) fn watch_snapshot(node: &mut Node, now: Now) -> bool {
    let (budget, loads) = (&node.capacity.budget, &mut node.capacity.loads);
    let (limit, ledger) = (budget.limit(), budget.ledger);
    if node.strong.log().is_whole() {
        loads.on_tables_whole();
    } else if node.strong.replicator.is_loading_snapshot() && !budget.is_ample() {
        if node.databases().has_garbage() {
            // These are the keys that the snapshot replaces, and the last measurement includes them.
            free_garbage(node);
            node.capacity.loads.resident = 0;
        }
        let loads = &mut node.capacity.loads;
        if let Some(overflow) = Overflow::of(limit, ledger.data, ledger.total(), loads.resident)
            && !planted(Mutant::LoadsEverySnapshot)
        {
            loads.on_snapshot_refused(now.mono, overflow);
            loads.problem().inspect(|text| tracing::error!(problem = "catching_up", "{text}"));
            node.strong.replicator.refuse_snapshot(&mut node.tables);
        }
    }
    node.capacity.loads.declines_snapshots(now.mono, limit)
}

/// Asks for a checkpoint if the next start might not be able to load the present files.
pub(super) fn keep_files_loadable(node: &mut Node) {
    let (limit, data) = (node.capacity.budget.limit(), data_size(node));
    node.capacity.loads.on_data(data);
    if node.capacity.loads.wants_checkpoint(limit, data) {
        node.checkpoint.want();
    }
}

#[inline]
pub(super) fn data_size(node: &Node) -> u64 {
    let (values, tombstones) = node.databases().resident_bytes();
    values + tombstones
}

/// Frees at once what a node that serves frees in steps.
#[inline]
fn free_garbage(node: &mut Node) {
    while node.databases().has_garbage() {
        node.replica.store.free_garbage();
        node.tables.old_values.garbage.free_some();
    }
}
