//! A look at all records that databases 1 and 2 have in some slots, a slice in each turn.

use crate::ctx::Ctx;
use base::{
    record::{Db, Record},
    shards::Slots,
    slot::Slot,
};
use data::store::{PageCursor, Store};
use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

pub(super) const LEVELS: [Db; 2] = [Db::QUORUM, Db::EVENTUAL];
/// Records and tables of one slice, and the keys that it deletes: about a millisecond of work each.
const LOOKS_PER_TURN: usize = 4096;
const DELETED_PER_TURN: usize = 1024;

/// It misses no record that is there all the time. It repeats some if a table moves its records.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Walk {
    /// Those that are left.
    pub(super) slots: Slots,
    /// Where it is in the first one.
    level: usize,
    page: PageCursor,
}

impl Walk {
    pub(super) fn new(slots: Slots) -> Self {
        Self { slots, ..Self::default() }
    }

    /// Shows the records of the next slice that are in `wanted` slots, or fewer if `visit` returns false. Returns
    /// whether that was the last one.
    pub(super) fn slice(
        &mut self,
        store: &Store,
        wanted: impl Fn(u32) -> bool,
        mut visit: impl FnMut(Record<'_>) -> bool,
    ) -> bool {
        let mut looks = 0;
        while !self.slots.is_empty() && looks < LOOKS_PER_TURN {
            let look = |record: Record<'_>| {
                looks += 1;
                visit(record) && looks < LOOKS_PER_TURN
            };
            let (db, slot, page) =
                (LEVELS[self.level], self.slots.start, std::mem::take(&mut self.page));
            if wanted(slot)
                && let Some(rest) = store.page(db, Slot(slot), page, look)
            {
                self.page = rest;
                return false;
            }
            (looks, self.level) = (looks + 1, (self.level + 1) % LEVELS.len());
            self.slots.start += u32::from(self.level == 0);
        }
        self.slots.is_empty()
    }

    /// Deletes the keys of the next slice as a client would, so the other members delete them too. That includes
    /// values that have expired here: a member with a slower clock would show them when their slot returns.
    pub(super) fn clear(&mut self, ctx: &mut Ctx<'_>, wanted: impl Fn(u32) -> bool) -> bool {
        let mut keys = Vec::new();
        let is_over = self.slice(&ctx.replica.store, wanted, |record| {
            keys.extend(is_no_tombstone(&record).then(|| (record.db, record.key.to_vec())));
            keys.len() < DELETED_PER_TURN
        });
        for (db, key) in keys {
            if let Some(record) = ctx.replica.delete_if(ctx.now, (db, &key), is_no_tombstone) {
                ctx.peers.iter_mut().for_each(|peer| _ = peer.outbox.push_record(record));
            }
        }
        is_over
    }
}

/// Another member may still have a value that has expired and is freed here.
const fn is_no_tombstone(record: &Record<'_>) -> bool {
    record.value.is_some() || record.expires_at_ms.is_some()
}

/// What a record adds to the digest of a move that began at `at_ms`. Members remove tombstones and free expired values
/// at different times, so neither may change it.
pub(super) fn digest_of(record: &Record<'_>, at_ms: u64) -> u128 {
    if !record.expires_at_ms.map_or_else(|| record.value.is_some(), |end| end > at_ms) {
        return 0;
    }
    let key = xxh3_128_with_seed(record.key, record.db.number().into());
    xxh3_128([key, record.version.to_bits()].map(u128::to_le_bytes).as_flattened())
}
