//! Repair of the weaker databases, and of users: a repair pass sends a peer the records of this node that it lacks.
//!
//! A pass compares digests of spans of slots, then of single slots where a span differs. It offers the keys and
//! versions of differing slots in pages, and copies the records that the peer wants. It sends one request at a time,
//! and the answering side keeps no state, so buffers are bounded. This is the push variant of anti-entropy (Demers et
//! al., "Epidemic algorithms for replicated database maintenance").
//!
//! Merging is idempotent, so a pass may overlap with writes and other passes: what it misses was written after it
//! started, and is in the stream. If the link breaks, the pass starts again. It is complete when the peer has answered
//! a last, empty comparison, and so has read everything before.

use std::collections::VecDeque;

use crate::{PeerError, old_table};
use base::{
    probe::{Hook, Mutant, planted, reached},
    record::{Db, Version},
    slot::Slot,
};
use data::store::{PageCursor, Store};
use net::wire::{self, Frame};

/// The databases in the order of a pass. Users are first, because a node's clients wait for them. Of database 0 only
/// the old (pre-Raft) table is repaired.
const REPAIRED: [Db; 4] = [Db::USERS, Db::STRONG, Db::QUORUM, Db::EVENTUAL];

/// Returns the position in [`REPAIRED`] of the first database from `at` on that the pass must compare. The users and
/// the old table are skipped if they are empty, as in most clusters.
fn first_shown(store: &Store, at: usize) -> usize {
    let is_empty = |db: &&Db| match **db {
        Db::USERS => store.live(Db::USERS) + store.tombstones(Db::USERS) == 0,
        Db::STRONG => old_table::records(store) == 0,
        _ => false,
    };
    at + REPAIRED.iter().skip(at).take_while(is_empty).count()
}

/// The state of repair towards one peer.
#[derive(Clone, Debug, Default, Hash)]
pub struct Repair {
    /// Whether the peer may lack something that is not in the stream. If so, the next link starts with a pass.
    needed: bool,
    stage: Stage,
    /// Position in [`REPAIRED`].
    db: usize,
    /// Spans of the database that differ, by their first slot.
    spans: VecDeque<u32>,
    /// Slots of the span that differ.
    slots: VecDeque<u32>,
    /// Number of records copied in this incarnation.
    copied: u64,
    /// Whether the current pass started too early to cover everything, so that another must follow.
    stale: bool,
}

/// An entry of an offer that the peer knows to be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dead {
    pub(crate) db: Db,
    pub(crate) key: Box<[u8]>,
    pub(crate) version: Version,
}

/// What the current pass waits for or does next.
#[derive(Clone, Debug, Default, Hash)]
enum Stage {
    #[default]
    Idle,
    /// Waits for the comparison of all spans of the database.
    Spans,
    /// Waits for the comparison of the slots of one span.
    Slots { first: u32 },
    /// Waits for the entries that the peer wants.
    Offered { slot: u32, entries: Vec<u8>, next: Option<PageCursor> },
    /// Copies wanted entries from `at` on, as far as the link has room.
    Copying { slot: u32, entries: Vec<u8>, wanted: Vec<u8>, at: usize, next: Option<PageCursor> },
    /// Waits for the answer to the last, empty comparison.
    Ending,
}

/// The context that a repair pass needs: the store, the limits and the output.
pub(crate) struct RepairPass<'a> {
    pub(crate) store: &'a Store,
    /// Number of slots in a span.
    pub(crate) span: u32,
    /// Target size of an offer in bytes.
    pub(crate) offer_size: usize,
    /// The link's output.
    pub(crate) out: &'a mut Vec<u8>,
}

impl Repair {
    pub(crate) const fn need(&mut self) {
        self.needed = true;
    }

    /// Requests a pass that starts now or later. A pass that is already in progress does not count.
    pub(crate) fn need_anew(&mut self) {
        (self.needed, self.stale) = (true, !self.is_idle());
    }

    /// Whether the peer may lack something that is not in the stream.
    pub const fn is_needed(&self) -> bool {
        self.needed
    }

    pub const fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }

    /// Whether records wait for room in the link's output.
    pub const fn is_copying(&self) -> bool {
        matches!(self.stage, Stage::Copying { .. })
    }

    pub const fn copied(&self) -> u64 {
        self.copied
    }

    /// Aborts the current pass, because its link has closed.
    pub(crate) fn on_close(&mut self) {
        if !self.is_idle() {
            reached(Hook::RepairPassCut);
        }
        (self.stage, self.stale) = (Stage::Idle, false);
    }

    /// Starts a pass. No other pass may be in progress.
    pub(crate) fn start(&mut self, mut repair_pass: RepairPass<'_>) {
        (self.needed, self.stale) = (true, false);
        self.db = first_shown(repair_pass.store, 0);
        self.compare_spans(&mut repair_pass);
    }

    /// Handles the answer to a comparison. Returns true when the pass is complete and no other must follow.
    pub(crate) fn on_differ(
        &mut self,
        mut repair_pass: RepairPass<'_>,
        db: Db,
        bits: &[u8],
    ) -> Result<bool, PeerError> {
        if Some(&db) != REPAIRED.get(self.db) {
            return Err(PeerError::Unexpected);
        }
        let slots = repair_pass.store.slots();
        match self.stage {
            Stage::Spans => {
                let spans = (0..slots).step_by(repair_pass.span as usize).enumerate();
                let differ = spans.filter(|(index, _)| wire::bit(bits, *index));
                self.spans = differ.map(|(_, first)| first).collect();
                self.next_span(&mut repair_pass);
            }
            Stage::Slots { first } => {
                let end = slots.min(first + repair_pass.span);
                let differ = (first..end).enumerate().filter(|(index, _)| wire::bit(bits, *index));
                let differ = differ.skip(usize::from(planted(Mutant::RepairSkipsSlot)));
                self.slots = differ.map(|(_, slot)| slot).collect();
                self.next_slot(&mut repair_pass);
            }
            Stage::Ending => {
                reached(Hook::RepairPassCompleted);
                self.stage = Stage::Idle;
                self.needed = std::mem::take(&mut self.stale);
                return Ok(!self.needed);
            }
            Stage::Idle | Stage::Offered { .. } | Stage::Copying { .. } => {
                return Err(PeerError::Unexpected);
            }
        }
        Ok(false)
    }

    /// Handles the answer to an offer. Returns the entries that the peer knows to be deleted.
    pub(crate) fn on_want(
        &mut self,
        mut repair_pass: RepairPass<'_>,
        bits: &[u8],
        dead: &[u8],
    ) -> Result<Vec<Dead>, PeerError> {
        let Stage::Offered { slot, entries, next } = std::mem::take(&mut self.stage) else {
            return Err(PeerError::Unexpected);
        };
        let db = self.database();
        let offered = wire::offers(&entries).flatten().enumerate();
        let dead = offered.filter(|(index, _)| wire::bit(dead, *index));
        let dead = dead.map(|(_, (version, key))| Dead { db, key: key.into(), version }).collect();
        self.stage = Stage::Copying { slot, entries, wanted: bits.to_vec(), at: 0, next };
        self.copy(&mut repair_pass, 1);
        Ok(dead)
    }

    /// Continues copying while the output has less than `room` bytes, but at least one record.
    pub(crate) fn fill(&mut self, mut repair_pass: RepairPass<'_>, room: usize) {
        if matches!(self.stage, Stage::Copying { .. }) {
            self.copy(&mut repair_pass, room);
        }
    }

    fn copy(&mut self, repair_pass: &mut RepairPass<'_>, room: usize) {
        let Stage::Copying { slot, entries, wanted, mut at, next } =
            std::mem::take(&mut self.stage)
        else {
            return;
        };
        let db = self.database();
        let mut full = false;
        for (_, key) in wire::offers(&entries).flatten().skip(at) {
            full = repair_pass.out.len() >= room && at > 0;
            if full {
                break;
            }
            if wire::bit(&wanted, at)
                && let Some(record) = repair_pass.store.encoded(db, key)
            {
                Frame::Copy { record }.encode(repair_pass.out);
                self.copied += 1;
            }
            at += 1;
        }
        if full {
            self.stage = Stage::Copying { slot, entries, wanted, at, next };
            return;
        }
        if !next.is_some_and(|cursor| self.offer(repair_pass, slot, cursor)) {
            self.next_slot(repair_pass);
        }
    }

    fn database(&self) -> Db {
        REPAIRED.get(self.db).copied().unwrap_or(Db::EVENTUAL)
    }

    fn compare_spans(&mut self, repair_pass: &mut RepairPass<'_>) {
        let slots = repair_pass.store.slots();
        compare(repair_pass, self.database(), 0, slots, repair_pass.span);
        self.stage = Stage::Spans;
    }

    fn next_span(&mut self, repair_pass: &mut RepairPass<'_>) {
        if let Some(first) = self.spans.pop_front() {
            let end = repair_pass.store.slots().min(first + repair_pass.span);
            compare(repair_pass, self.database(), first, end, 1);
            self.stage = Stage::Slots { first };
        } else if self.db + 1 < REPAIRED.len() {
            self.db = first_shown(repair_pass.store, self.db + 1);
            self.compare_spans(repair_pass);
        } else {
            compare(repair_pass, self.database(), 0, 0, 1);
            self.stage = Stage::Ending;
        }
    }

    fn next_slot(&mut self, repair_pass: &mut RepairPass<'_>) {
        let slot = self.slots.pop_front();
        if !slot.is_some_and(|slot| self.offer(repair_pass, slot, PageCursor::default())) {
            self.next_span(repair_pass);
        }
    }

    /// Offers the next page of a slot, filled up from the following slots: a round trip for each slot would take
    /// minutes between zones. Returns false if the span has nothing more to offer.
    fn offer(
        &mut self,
        repair_pass: &mut RepairPass<'_>,
        mut slot: u32,
        mut cursor: PageCursor,
    ) -> bool {
        let mut entries = Vec::new();
        let next = loop {
            let next = repair_pass.store.page(self.database(), Slot(slot), cursor, |record| {
                wire::push_offer(&mut entries, record.version, record.key);
                entries.len() < repair_pass.offer_size
            });
            let has_room = next.is_none() && entries.len() < repair_pass.offer_size.max(1);
            let Some(following) = self.slots.pop_front_if(|_| has_room) else { break next };
            (slot, cursor) = (following, PageCursor::default());
        };
        if entries.is_empty() {
            return false;
        }
        reached(Hook::OfferSent);
        Frame::Offer { db: self.database(), entries: &entries }.encode(repair_pass.out);
        self.stage = Stage::Offered { slot, entries, next };
        true
    }
}

/// Asks for a comparison of the slots from `first` to `end`, with a digest for each `span` of them.
fn compare(repair_pass: &mut RepairPass<'_>, db: Db, first: u32, end: u32, span: u32) {
    let mut digests = Vec::new();
    for from in (first..end).step_by(span as usize) {
        let digest = repair_pass.store.digest(db, from, span.min(end - from));
        digests.extend_from_slice(&digest.to_le_bytes());
    }
    let flushed = repair_pass.store.flushed(db);
    Frame::Compare { db, flushed, first, span, digests: &digests }.encode(repair_pass.out);
}

/// Answers a comparison with a bitmap of the digests that differ from this node's. Returns `None` if the request is
/// invalid.
pub(crate) fn differing(
    store: &Store,
    db: Db,
    first: u32,
    span: u32,
    digests: &[u8],
) -> Option<Vec<u8>> {
    let (theirs, rest) = digests.as_chunks::<16>();
    let slots = store.slots();
    let past_the_end =
        theirs.len() as u64 > u64::from(slots.checked_sub(first)?.div_ceil(span.max(1)));
    if !rest.is_empty() || span == 0 || past_the_end {
        return None;
    }
    let mut bits = Vec::new();
    for (index, theirs) in theirs.iter().enumerate() {
        let from = first + index as u32 * span;
        if store.digest(db, from, span.min(slots - from)) != u128::from_le_bytes(*theirs) {
            wire::set_bit(&mut bits, index);
        }
    }
    Some(bits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::record::NodeId;
    use base::record::Record;

    fn repair_pass<'a>(store: &'a Store, out: &'a mut Vec<u8>) -> RepairPass<'a> {
        RepairPass { store, span: 1, offer_size: 1000, out }
    }

    /// A store with some records, and a repair pass that has just offered them.
    fn offered() -> (Store, Repair) {
        let mut store = Store::new(1, 1, 2);
        for key in 0..4 {
            let version = Version::at(u64::from(key) + 1, NodeId(0), 1);
            let (db, value) = (Db::QUORUM, Some(&b"value"[..]));
            let record = Record {
                db,
                key: &[key],
                version,
                expires_at_ms: None,
                value,
                is_collection: false,
            };
            assert!(store.merge(&record));
        }
        let mut repair = Repair::default();
        let mut out = Vec::new();
        repair.start(repair_pass(&store, &mut out));
        // The only span differs, and then its only slot.
        for _ in 0..2 {
            assert_eq!(
                repair.on_differ(repair_pass(&store, &mut out), Db::QUORUM, &[1]),
                Ok(false)
            );
        }
        (store, repair)
    }

    #[test]
    fn the_first_copy_goes_out_at_once_and_the_others_as_there_is_room() {
        let (store, mut repair) = offered();
        // The output still holds other unsent bytes.
        let mut out = vec![0; 100];
        assert_eq!(repair.on_want(repair_pass(&store, &mut out), &[0b1011], &[]), Ok(Vec::new()));
        assert_eq!(repair.copied(), 1);
        repair.fill(repair_pass(&store, &mut out), 100);
        assert_eq!((repair.copied(), repair.is_copying()), (1, true));
        let mut out = Vec::new();
        repair.fill(repair_pass(&store, &mut out), 100);
        assert_eq!((repair.copied(), repair.is_copying()), (3, false));
        // Answer the comparison of the next database, then the last, empty comparison.
        assert_eq!(repair.on_differ(repair_pass(&store, &mut out), Db::EVENTUAL, &[]), Ok(false));
        assert_eq!(repair.on_differ(repair_pass(&store, &mut out), Db::EVENTUAL, &[]), Ok(true));
        assert!(!repair.is_needed());
    }

    #[test]
    fn a_pass_ends_with_its_link_and_must_begin_anew() {
        let (store, mut repair) = offered();
        assert!(!repair.is_idle());
        repair.on_close();
        assert!(repair.is_idle() && repair.is_needed());
        let answer = repair.on_want(repair_pass(&store, &mut Vec::new()), &[1], &[]);
        assert_eq!(answer, Err(PeerError::Unexpected), "nothing was asked on the new link");
    }
}
