//! The messages between the two shards of a slot move. An attempt lasts for one link and one term on each side.

use base::shards::{ShardId, Slots};
use net::encoding::Rest;
use raft::Index;

net::messages! {
    /// A message from the shard that owns the slots.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct Transfer {
        pub attempt: u64,
        /// The high half of the sender's versions.
        pub high: u64,
        pub step: Step,
    }

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub enum Step {
        0 Abandon,
        /// The receiver is to own these slots in this epoch. If they are released, nobody serves them until it does.
        1 Begin { slots: Slots, epoch: u32 where epoch < u32::MAX / 2, is_released: bool },
        /// A part of the snapshot of the slots' keys, or of the changes committed since. A single note is a piece of a
        /// large change ([`crate::format::pieces`]).
        2 Changes(changes: Vec<u8> as Rest),
        /// The release of the slots is committed, and all changes before it were sent. The fields are the sending
        /// shard, and an index after which its log has no Pub/Sub messages for channels in these slots.
        3 Finish(from: ShardId, released: Index),
    }

    /// A response from the shard that receives the slots.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum Progress {
        /// The receiver has committed that it owns the slots in that epoch, in this attempt or an earlier one.
        0 Owned,
        /// The attempt has failed for this reason.
        1 Refused(reason: Obstacle),
        /// The receiver has committed this many bytes of the changes.
        2 Taken(size: u64),
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum Obstacle {
        /// A flush, or another move of these slots, interfered.
        0 Disturbed,
        /// The receiver has no room in memory or on disk.
        1 Full,
        /// A change does not fit its key, or the shards disagree about an epoch.
        2 Misfit,
        /// A member is missing: the weaker databases move only if all members of both shards take part.
        3 Incomplete,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_keep_their_bytes() {
        let steps = [
            Step::Abandon,
            Step::Begin { slots: 3..4, epoch: 5, is_released: true },
            Step::Changes(b"changes".to_vec()),
            Step::Finish(ShardId(3), Index(4)),
        ];
        net::assert_golden!(
            "move",
            Transfer,
            steps.map(|step| Transfer { attempt: 1, high: 2, step })
        );
        let refusals =
            [Obstacle::Disturbed, Obstacle::Full, Obstacle::Misfit, Obstacle::Incomplete];
        let answers =
            [&[Progress::Owned, Progress::Taken(1)][..], &refusals.map(Progress::Refused)];
        net::assert_golden!("move-progress", Progress, answers.concat());
    }
}
