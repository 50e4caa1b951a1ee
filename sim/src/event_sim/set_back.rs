//! Rolls a node's disk back to an earlier snapshot while the other nodes keep running.

use base::record::NodeId;
use memory_disk::MemoryDisk;

use super::World;
use crate::case::FaultClass;

impl World<'_> {
    /// Takes a snapshot of a disk, whether its node runs or not.
    pub(super) fn take_snapshot(&mut self, fault: usize, node: usize) {
        let drive = &self.hosts[node].drive;
        if !drive.may_be_harmed() {
            self.snapshots.insert(fault, drive.copy());
        }
    }

    /// Restarts a node from the snapshot of its disk, provided that the others have all data, one of them knows that
    /// the node's log was longer, and nothing keeps that one from reporting it.
    pub(super) fn set_back(&mut self, fault: usize, node: usize) {
        let is_safe =
            self.may_lose(node) && self.is_calm() && !self.hosts[node].drive.may_be_harmed();
        let snapshot = self.snapshots.remove(&fault);
        let Some(snapshot) =
            snapshot.filter(|it| is_safe && self.is_known_to_be_older(node, it.clone()))
        else {
            self.fired[FaultClass::SetBack as usize] -= 1;
            return;
        };
        self.go_down(node, true);
        let host = &mut self.hosts[node];
        host.drive.replace(snapshot);
        host.lose();
        host.log_end_unknown = true;
        self.note_loss(true, self.net.now_us);
        self.come_up(node);
    }

    fn is_known_to_be_older(&self, node: usize, mut snapshot: MemoryDisk) -> bool {
        let Ok(verified) = memory_disk::verify(&mut snapshot, &mut |_| {}) else { return false };
        let mut known = self.members().filter_map(|(_, other)| other.log_of(NodeId(node as u16)));
        known.any(|known| known > (verified.incarnation, verified.last.0))
    }
}
