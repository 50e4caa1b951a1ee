//! What a run keeps about damage to all members, and about the operator who recovers from it.

use crate::chance::Chance;

/// What is known of the damage that has hit all members at once.
#[derive(Debug, Default)]
pub(super) struct Damage {
    pub(super) has_happened: bool,
    /// Whether it, or a loss right after it, may have destroyed all copies of an entry.
    pub(super) is_fatal: bool,
    /// Whether the members must recover from it without an operator.
    pub(super) repairs_itself: bool,
    /// Whether the disks have no room to spare in the final phase.
    pub(super) has_small_disks: bool,
    /// When the nodes were last told of that.
    pub(super) measured_us: u64,
}

#[derive(Debug, Default)]
pub(super) struct Operator {
    pub(super) next_look_us: u64,
    pub(super) next_removal_us: u64,
    /// Since when the status has advised to accept a loss.
    pub(super) advised_since_us: Option<u64>,
    /// How often a loss was accepted. Each time the operator follows another node.
    pub(super) accepted: usize,
    /// Whether a rescue is chosen where the advice offers a restart too.
    pub(super) prefers_rescue: bool,
}

impl Operator {
    pub(super) fn new(seed: u64) -> Self {
        Self { prefers_rescue: Chance::new(seed, "operator", 0).percent(50), ..Self::default() }
    }
}
