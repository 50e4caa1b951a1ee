//! Flips bits in any files of one member or of all, without sparing a copy, and lets the disks be small.

use log::{Disk as _, kept};
use node::{Fullness, Measured, Space};

use super::{World, damage::data, drive::Drive};
use crate::{case::FaultClass, chance::Chance, history::Outcome};

const IDENTITY: &str = "identity";
/// Choices for the number of flips at a member, if all are hit.
const FLIPS: [usize; 6] = [0, 1, 1, 1, 1, 3];
/// The size that a small disk reports.
const DISK_SIZE: u64 = 1 << 20;
/// The size and the free bytes that a disk reports once it is no longer small.
const AMPLE_SIZE: u64 = 1 << 40;
/// The bytes that a small disk has for the writes between two measurements.
const SPARE_BYTES: u64 = 64 * 1024;
const MEASURE_US: u64 = 1_000_000;
const EXCEEDS_SHARE: &str = "MISCONF the write exceeds this node's share of the free disk space";

/// Kills a member, and flips one bit in its files if the others have all data.
pub(super) fn damage_one(world: &mut World<'_>, id: usize) {
    let may_lose = world.may_lose(id) && world.may_harm(id);
    world.go_down(id, true);
    let mut chance = world.disk_chance(id);
    let target = chance.pick(&[Target::Any, Target::Checkpoint, Target::Identity]);
    if may_lose && flip(&mut world.hosts[id].drive, target, &mut chance) {
        world.damage.repairs_itself |= world.case.faults.len() == 1;
    } else {
        world.fired[FaultClass::BitRot as usize] -= 1;
    }
}

/// Kills all members, and flips bits in their files unless some data is lost already. From then on the log must keep
/// every committed entry, until something else is lost or the operator accepts a loss.
pub(super) fn damage_all(world: &mut World<'_>) {
    let is_sound = !world.lost && (0..world.hosts.len()).all(|id| world.is_intact(id));
    (0..world.hosts.len()).for_each(|id| world.go_down(id, true));
    if !is_sound {
        world.fired[FaultClass::BitRot as usize] -= 1;
        return;
    }
    let mut chance = world.disk_chance(0);
    let targets: &[Target] = chance.pick(&[
        &[Target::Checkpoint][..],
        &[Target::Any, Target::Any, Target::Checkpoint, Target::Identity],
    ]);
    // The history would stand in for a damaged checkpoint.
    let keeps_history = !world.case.config.disks.has_small_frames || chance.percent(30);
    for host in &mut world.hosts {
        for _ in 0..chance.pick(&FLIPS) {
            flip(&mut host.drive, chance.pick(targets), &mut chance);
        }
        while !keeps_history && kept::give_up_oldest(&mut host.drive.medium) == Ok(true) {}
    }
    (world.damage.has_happened, world.damage.is_fatal) = (true, true);
    world.raft_log(0).last_kept = Some(raft::Index(u64::MAX));
}

impl World<'_> {
    /// If the disks are small, tells each node that its disk has just the room that the data need. A file that a
    /// repair has set aside takes all of that room. Without `is_small`, tells the nodes that the room is ample again.
    pub(super) fn measure_disks(&mut self, is_small: bool) {
        if self.damage.has_small_disks {
            self.accept_refusals_for_share();
        }
        let (damage, now_us) = (&self.damage, self.net.now_us);
        if !damage.has_small_disks || (is_small && now_us < damage.measured_us + MEASURE_US) {
            return;
        }
        let wanted = Vec::from_iter(self.members().map(|(_, node)| node.disk_room_wanted()));
        // A node wants no room while it writes a checkpoint, whose file would take that room on a real disk.
        if is_small && wanted.contains(&0) {
            return;
        }
        let wanted = wanted.into_iter().max().unwrap_or(0);
        self.damage.measured_us = now_us;
        for id in 0..self.hosts.len() {
            let (now, host) = (self.now(id), &mut self.hosts[id]);
            let is_still = host.is_still();
            let Some(node) = host.node.as_mut().filter(|_| !is_still) else { continue };
            if is_small && node.configuration().members.len() == 1 {
                move_damaged_away(&mut host.drive);
            } else if is_small {
                give_up_damaged(&mut host.drive);
            }
            let room =
                if damaged_names(&mut host.drive).is_empty() { wanted + SPARE_BYTES } else { 0 };
            let small = [Some((Space::reserve(DISK_SIZE) + room, DISK_SIZE))];
            // A node forgets its last figure if it gets none, even during a checkpoint. Its peers need a new one.
            let ample = [None, Some((AMPLE_SIZE, AMPLE_SIZE))];
            for &bytes in if is_small { &small[..] } else { &ample } {
                let space = Space { fullness: Fullness::Fine, bytes };
                node.handle_measured(now, Measured { space, ..Measured::default() });
            }
            self.turn(id);
        }
    }

    /// On a small disk, a node that is not in sync with the others keeps room for what they may have written, and can
    /// then refuse a write to a weaker database. Such a write must have no effect, and its probe must succeed later.
    fn accept_refusals_for_share(&mut self) {
        for entry in &mut self.history {
            if matches!(&entry.outcome, Outcome::Wrong(reply) if reply.contains(EXCEEDS_SHARE)) {
                entry.outcome = Outcome::Refused;
            }
        }
    }
}

/// Removes the files that a node gives up when it is short of room. If that fails, the next measurement tries again.
fn give_up_damaged(drive: &mut Drive) {
    for name in log::damaged::expendable(&mut drive.medium).unwrap_or_default() {
        let _ = drive.medium.remove(&name);
    }
}

/// Does what the manual tells the operator of a node without peers, which keeps its damaged files on a full disk.
fn move_damaged_away(drive: &mut Drive) {
    for name in damaged_names(drive) {
        let _ = drive.medium.remove(&name);
    }
}

fn damaged_names(drive: &mut Drive) -> Vec<String> {
    let mut names = drive.medium.names().unwrap_or_default();
    names.retain(|name| name.contains(".damaged-"));
    names
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    /// A segment or a checkpoint.
    Any,
    /// The newest checkpoint, or else a segment.
    Checkpoint,
    Identity,
}

/// Flips a bit that was synced. Returns false if there is none.
fn flip(drive: &mut Drive, target: Target, chance: &mut Chance) -> bool {
    let name = match target {
        Target::Any => None,
        Target::Checkpoint => {
            data(&drive.medium).into_iter().filter(|name| name.starts_with("checkpoint-")).max()
        }
        Target::Identity => Some(IDENTITY.to_owned()),
    };
    let size = name.as_ref().and_then(|name| drive.medium.bytes(name)).map_or(0, <[u8]>::len);
    let Some(name) = name.filter(|_| size > 0) else { return drive.rot(chance) };
    drive.rot_at(&name, chance.below(8 * size as u64) as usize);
    true
}
