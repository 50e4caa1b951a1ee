//! The keys of a shard that is one of several: which of them a request may see, and how they are imported and deleted
//! when slots move.

use super::Tx;
use crate::{
    store::{
        PageCursor,
        strong::{Change, Copied, StrongDb},
    },
    tx::removal::Removal,
};
use base::{
    meter::Meter,
    shards::{ShardState, SlotSet},
    slot::Slot,
};

/// Methods for requests.
impl Tx<'_> {
    /// Returns the slots that a command on all keys applies to, or `None` for all slots.
    pub(crate) fn shown_slots(&self) -> Option<SlotSet> {
        let served = || self.tables.metadata.sharded().map(ShardState::served);
        self.caller.asked.cloned().or_else(served)
    }

    /// Whether a command may read all keys that start with `prefix`, without having named them.
    pub(crate) fn reaches_all_with(&self, prefix: &[u8]) -> bool {
        let slot = Slot::of_tag(prefix, self.tables.keys.slots());
        !self.is_sharded || (slot.is_some() && slot == self.request.slot)
    }
}

/// Methods for slot moves. These changes cause no keyspace notifications.
impl Tx<'_> {
    pub fn set_shard_state(&mut self, shard_state: &ShardState) {
        let lift = shard_state.lift.max(self.tables.metadata.following().lift());
        let bytes = &ShardState { lift, ..shard_state.clone() }.encode();
        self.change(None, |_, version| Change::ShardState { version, bytes });
    }

    /// Repeats a change that another shard has made, with a version of this shard. Returns false if the change does not
    /// match the key's state. Expired keys are treated like all others, because only their owner may expire them (L9).
    pub fn import(&mut self, change: Change<'_>) -> bool {
        // The change has been acknowledged, so no limit of a request may skip it.
        self.meter = Meter::unlimited();
        self.try_import(change).is_some()
    }

    fn try_import(&mut self, change: Change<'_>) -> Option<()> {
        let (db, key) = change.key().map(|(db, key)| (db, self.tables.keys.key(key)))?;
        let found = self.tables.keys.find(db, key);
        self.db = db;
        match change {
            Change::Copy { from: (other, source, copied), .. } => {
                self.db = other;
                self.tables.keys.header_of(other, source)?;
                let source = self.tables.keys.key(source);
                self.log_copy(source, (db, key), copied == Copied::MovedString);
            }
            Change::Deadline { at_ms, .. } => {
                self.tables.edited(db, key)?;
                self.set_deadline(key, at_ms);
            }
            // The owner's log has the client's deletion. `quorate undo` must not find it a second time here.
            Change::Delete { .. } => self.remove_unasked(key, Removal::Moved),
            Change::Edit { expires_at_ms, steps, .. } => {
                let held = self.tables.edited(db, key)?;
                steps.effect_on(held.len)?;
                self.edit_at((key, held), expires_at_ms, steps);
            }
            Change::Expire { at_ms, .. } => found.map(|_| self.set_expiry(key, at_ms))?,
            Change::Put { record, .. } => {
                let value = (record.value?, record.is_collection);
                self.put_record((key, found), value, record.expires_at_ms);
            }
            Change::Splice { offset, bytes, .. } => self.splice((key, 0), offset as usize, bytes),
            Change::Flush { .. }
            | Change::Following { .. }
            | Change::Library { .. }
            | Change::ShardState { .. }
            | Change::Note(_)
            | Change::Swap { .. }
            | Change::User { .. } => return None,
        }
        Some(())
    }

    /// Deletes keys of a slot in all databases, until their sizes use up `budget`. Returns whether the slot is empty.
    pub fn clear_slot(&mut self, slot: u32, budget: &mut usize) -> bool {
        StrongDb::all().all(|db| self.clear_slot_of(db, slot, Some(Removal::Moved), budget))
    }

    /// Like `clear_slot`, for one database, which it also selects. `why` is `None` if a client has asked for it.
    pub(super) fn clear_slot_of(
        &mut self,
        db: StrongDb,
        slot: u32,
        why: Option<Removal>,
        budget: &mut usize,
    ) -> bool {
        /// The fixed cost of a deletion, in bytes that could be copied in that time.
        const KEY_COST: usize = 128;
        let mut keys = Vec::new();
        if *budget > 0 && self.tables.keys.slot(db, slot).0 > 0 {
            self.tables.keys.page(db, slot, PageCursor::default(), |header| {
                keys.push(header.key().to_vec());
                let size = header.key().len() + header.inline_size();
                *budget = budget.saturating_sub(KEY_COST + size);
                *budget > 0
            });
        }
        self.db = db;
        for key in &keys {
            match why {
                Some(why) => self.remove_unasked(self.tables.keys.key(key), why),
                None => self.remove(self.tables.keys.key(key)),
            }
        }
        self.tables.keys.slot(db, slot).0 == 0
    }
}
