//! The steps that end a run without shards. They restart nodes, limit their memory and evict keys, so they follow all
//! checks of the workload.

use super::{World, capacity, policies, shards::upgrade};
use crate::oracle::Failure;

impl World<'_> {
    pub(super) fn run_last_steps(&mut self) -> Result<(), Failure> {
        // An upgrade can be completed only if all nodes are members and run.
        if self.is_whole() && !self.case.changes_members() {
            upgrade::finish(self, &Vec::from_iter(0..self.hosts.len()))?;
        }
        capacity::create_oversized_index(self)?;
        self.write_oversized()?;
        policies::run(self)
    }
}
