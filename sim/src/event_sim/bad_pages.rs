//! The fault in which a read of the scratch file fails or returns a flipped bit. The node must exit in that turn.

use super::{World, scratch::BadRead};
use crate::{case::FaultClass, chance::Chance};

pub(super) fn begin(world: &mut World<'_>, id: usize, is_flipped: bool, fault: usize) {
    // The fault is counted when the node exits.
    world.fired[FaultClass::BadPage as usize] -= 1;
    arm(world, id, is_flipped, Some(fault));
}

/// Spoils the next read of a node. If `fault` has an index, the node stays down until that fault ends.
pub(super) fn arm(world: &mut World<'_>, id: usize, is_flipped: bool, fault: Option<usize>) {
    let mut chance = Chance::new(world.case.seed, "bad page", world.net.now_us);
    let host = &mut world.hosts[id];
    let (Some(node), Some(file)) = (&mut host.node, &host.spill.file) else { return };
    let bad =
        if is_flipped { BadRead::Flips(chance.below(1 << 20) as usize) } else { BadRead::Fails };
    file.set_next_read(Some(bad));
    host.spill.armed_by = fault;
    if chance.percent(50) {
        // A checkpoint reads all cold values.
        node.suggest_checkpoint();
    }
}

/// Ends what [`arm`] has begun with the same `fault`.
pub(super) fn end(world: &mut World<'_>, id: usize, fault: Option<usize>) {
    let spill = &mut world.hosts[id].spill;
    if spill.armed_by == fault {
        spill.armed_by = None;
        spill.file.iter().for_each(|file| file.set_next_read(None));
    }
    if spill.kept_down_by.take_if(|index| Some(*index) == fault).is_some() {
        world.come_up(id);
    }
}
