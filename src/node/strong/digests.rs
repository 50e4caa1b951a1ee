//! Members check that their tables are equal, a few slots at a time.
//!
//! Now and then the leader ends an entry with the digest of some slots. A member that applies the entry has the same
//! state at that place, so it must find the same digest. A difference is reported, and never mended in silence.

use base::{
    record::fields::{Body, Fields},
    time::{Instant, Millis},
};
use data::store::strong::{StrongDb, Tables};
use raft::Position;

/// The least time between two digests.
const PAUSE: Millis = Millis(100);
/// A digest takes no more slots once it has gone through so many bytes: a tenth of a millisecond of work.
const SIZE: usize = 256 * 1024;
/// A slot with more bytes is left out, for it would hold up the turn.
const SLOT_SIZE_MAX: usize = 32 * 1024 * 1024;

/// The digest of the slots of a database from `first` up to `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Digest {
    db: StrongDb,
    first: u32,
    end: u32,
    sum: u128,
}

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Digests {
    /// In a leader: the database and slot at which the next digest begins, and when.
    next: (StrongDb, u32),
    due: Instant,
    /// How many of the leader's digests this node has checked, and how many of those were not its own.
    pub(crate) checked: u64,
    pub(crate) differed: u64,
}

impl Digest {
    pub(super) fn encode(&self, out: Body<'_>) {
        out.u8(self.db.number()).u32(self.first).u32(self.end).rest(&self.sum.to_le_bytes());
    }

    pub(super) fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let (db, first, end) = (StrongDb::new(fields.u8()?)?, fields.u32()?, fields.u32()?);
        Some(Self { db, first, end, sum: u128::from_le_bytes(fields.rest()?.try_into().ok()?) })
    }
}

impl Digests {
    /// In a leader: the next digest, if one is due.
    pub(super) fn poll(&mut self, now: Instant, tables: &Tables) -> Option<Digest> {
        if now < self.due {
            return None;
        }
        let (db, first) = self.next;
        let (mut digest, mut size, mut next) = (Digest { db, first, end: first, sum: 0 }, 0, first);
        while size < SIZE && next < tables.slots() {
            next += 1;
            let Some((sum, more)) = tables.digest_of(db, digest.end, SLOT_SIZE_MAX) else { break };
            (digest.sum, digest.end, size) = (digest.sum.wrapping_add(sum), next, size + more);
        }
        let after = StrongDb::new(db.number() + 1).unwrap_or_default();
        (self.next, self.due) =
            (if next < tables.slots() { (db, next) } else { (after, 0) }, now + PAUSE);
        Some(digest)
    }

    /// The entry that is being applied has a digest at this place.
    pub(super) fn check(
        &mut self,
        at: Position,
        Digest { db, first, end, sum }: Digest,
        tables: &Tables,
    ) {
        let add =
            |own: u128, slot| Some(own.wrapping_add(tables.digest_of(db, slot, SLOT_SIZE_MAX)?.0));
        self.checked += 1;
        if (first..end.min(tables.slots())).try_fold(0, add) != Some(sum) {
            self.differed += 1;
            // The same slots differ again in each pass.
            if self.differed.is_power_of_two() {
                let (database, slots) = (db.number(), first..end);
                tracing::error!(entry = %at, database, ?slots, "keys of this node differ from the leader's");
            }
        }
    }
}
