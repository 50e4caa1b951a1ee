//! Keeps the hot data within their share of the memory, by spilling (`docs/internals/memory.md#spilling`).

use std::sync::Arc;

use crate::Node;
use data::store::spill::SpillFile;

/// What a node needs to hold more data than its memory.
#[derive(Clone, Debug)]
pub struct SpillOptions {
    /// An empty file.
    pub file: Arc<SpillFile>,
    /// The setting `max-spill`: the bytes by which the data may exceed their limit.
    pub size_max: u64,
    /// For tests: the bytes of hot data above which values are spilled, whatever the limits on memory are.
    pub hot_max: Option<u64>,
}

impl Node {
    /// Turns spilling on. The driver calls this once, before anything is replayed.
    pub fn set_spill(&mut self, SpillOptions { file, size_max, hot_max }: SpillOptions) {
        self.tables.spill_to(file);
        self.setup.settings.spill_max = size_max;
        self.tables.set_hot_max(hot_max.unwrap_or(u64::MAX));
    }
}
