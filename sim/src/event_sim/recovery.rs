//! Checks point-in-time recovery at the end of a run. A simulated disk keeps all of its history.

use super::World;
use crate::{
    case::FaultClass,
    chance::Chance,
    oracle::{Failure, recovery},
};

/// Number of nodes whose history is checked.
const NODES_CHECKED: usize = 2;

impl World<'_> {
    pub(super) fn check_histories(&mut self) -> Result<(), Failure> {
        let may_be_damaged = self.case.faults.iter().any(|fault| {
            matches!(fault.kind.class(), FaultClass::BitRot | FaultClass::MisdirectedWrite)
        });
        let mut members = Vec::from_iter(self.members().map(|(id, _)| id));
        let mut chance = Chance::new(self.case.seed, "recovery", 0);
        for _ in 0..NODES_CHECKED.min(members.len()) {
            let id = members.swap_remove(chance.below(members.len() as u64) as usize);
            let cluster = id / self.case.cluster_size();
            let (disk, log) = (&mut self.hosts[id].drive.medium, &self.raft_logs[cluster]);
            recovery::check(id, disk, log, may_be_damaged, &mut chance)?;
        }
        Ok(())
    }
}
