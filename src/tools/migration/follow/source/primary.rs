//! A server whose stream is followed.

use base::slot::SLOTS;
use client::Target;
use xxhash_rust::xxh3::xxh3_64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Primary {
    pub(crate) address: Target,
    /// The first and the last slot of each of its ranges. A server that is not in a cluster has all slots.
    pub(crate) slots: Vec<(u32, u32)>,
    /// The ID of its log, if it is a member of a quorate source that is followed by positions in the log.
    pub(crate) log_id: Option<String>,
}

impl Primary {
    /// Returns the name of this primary's stream in the target. It depends only on the slots, so it survives a failover
    /// but not a move of slots.
    pub(crate) fn stream(&self) -> String {
        let ranges =
            Vec::from_iter(self.slots.iter().map(|(first, last)| format!("{first}-{last}")));
        match ranges.as_slice() {
            [only] => format!("slots-{only}"),
            _ => format!("slots-{:016x}", xxh3_64(ranges.join(",").as_bytes())),
        }
    }

    pub(crate) fn slot_count(&self) -> u32 {
        self.slots.iter().map(|(first, last)| last - first + 1).sum()
    }

    pub(crate) fn of_all_slots(address: Target) -> Self {
        Self { address, slots: vec![(0, SLOTS - 1)], log_id: None }
    }
}
