//! What database 0 keeps in the log besides records.

use crate::{ctx::Ctx, paxos::Paxos};
use base::{
    probe::{Mutant, planted},
    record::Db,
    slot::{Slot, SlotSet},
};
use log::Entry;

impl Paxos {
    /// Replays an entry of the log or of a checkpoint.
    pub(crate) fn recover(&mut self, entry: &Entry<'_>) {
        match entry {
            Entry::Promise { ballot, slots } => {
                if let Some(slots) = SlotSet::from_bytes(self.slots, slots)
                    && !planted(Mutant::PromiseNotDurable)
                {
                    self.acceptor.recall(*ballot, &slots);
                    self.highest = self.highest.max(*ballot);
                }
            }
            Entry::Copied { slots, set } => {
                if let Some(slots) = SlotSet::from_bytes(self.slots, slots) {
                    self.acceptor.set_copied(&slots, *set);
                }
            }
            // What was accepted had been promised.
            Entry::Record(record) if record.db == Db::STRONG => {
                let ballot = record.version.ballot();
                let slot = Slot::of(record.key, self.slots).0;
                self.acceptor.raise(slot, ballot);
                self.highest = self.highest.max(ballot);
            }
            Entry::Known { member, incarnation } => {
                let known = self.known_losses.entry(*member).or_default();
                *known = (*known).max(*incarnation);
            }
            Entry::Map { .. }
            | Entry::Cluster { .. }
            | Entry::PeerLog { .. }
            | Entry::Protocol { .. }
            | Entry::Bound { .. }
            | Entry::Drop { .. }
            | Entry::Watermark { .. }
            | Entry::Horizon { .. }
            | Entry::Flush { .. }
            | Entry::Formed { .. }
            | Entry::Strong(_)
            | Entry::Record(_) => {}
        }
    }

    /// All durable state besides records, for a checkpoint.
    pub(crate) fn log(&self, out: &mut Vec<u8>) {
        self.acceptor.log(out);
        for (&member, incarnation) in &self.known_losses {
            Entry::Known { member, incarnation: *incarnation }.encode(out);
        }
    }

    /// One entry for all slots of a turn, since each entry has a bit for every slot.
    pub(super) fn log_cleaned(&mut self, ctx: &mut Ctx<'_>) {
        let slots = SlotSet::of(self.slots, std::mem::take(&mut self.cleaned));
        ctx.replica.group_commit.log_copied(&slots, false);
    }
}
