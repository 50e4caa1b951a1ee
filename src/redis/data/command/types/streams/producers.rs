//! What a stream remembers of its idempotent producers: the idempotent IDs of their last entries.
//!
//! An idempotent ID counts while it is among the last `ids_max` of its producer, and its entry's ID is less than
//! `duration_s` old. Both are judged when it is looked up, so recording one changes just two elements: its own, and the
//! counter of its producer. Those that no longer count are removed later and in batches. That happens whenever their
//! producer has recorded `ids_max` more, and when the stream reaches its deadline.
//!
//! The keys begin with hashes, because the tree finds evenly spread keys fastest. A collision costs only a comparison.

use std::{cmp::Reverse, num::NonZeroU64, ops::Range};

use xxhash_rust::xxh3::xxh3_64;

use super::{
    changes::Changes,
    fields::{Reader, Writer},
    id::Id,
    layout::{IDEMPOTENCE, MESSAGE, PRODUCER},
    stream::Stream,
};
use crate::store::{sequence::Edit, strong::Collection};

/// A producer's outdated IDs are removed at most once for this many new ones.
const PRUNING_PERIOD_MIN: u64 = 16;
/// A step of expiry ends with the producer at which it has examined this many elements.
const EXAMINED_MAX: usize = 4096;
/// Between two passes of expiry lies the stream's duration divided by this number, and at least `REST_MIN_MS`.
const PASSES_PER_DURATION: u64 = 4;
const REST_MIN_MS: u64 = 1000;

/// The settings of XCFGSET.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Window {
    pub(super) duration_s: u64,
    pub(super) ids_max: u64,
}

/// The settings and the counters of a stream. A stream that has never used them has no such element.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Idempotence {
    pub(super) window: Window,
    /// Number of IDs that were ever recorded, less those of the present producers. It wraps around.
    earlier: u64,
    pub(super) duplicates: u64,
    /// The number that the next new producer gets.
    next_producer: u64,
    /// Number of producers that the running pass of expiry has left behind.
    passed: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Producer {
    number: u64,
    /// Number of IDs that it has recorded, which is the serial number of its next one.
    recorded: u64,
    /// A copy of the stream's, which saves XADD a search. XCFGSET removes all producers if it changes that.
    window: Window,
}

/// An idempotent ID of a producer, and the entry that was added with it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message<'a> {
    pub(super) name: &'a [u8],
    serial: u64,
    pub(super) entry: Id,
}

/// Where an idempotent ID of an existing producer is stored, or would be.
#[derive(Debug)]
pub(super) struct Place {
    producer: Producer,
    /// The ranks and the keys of the producer's element, and of that for the ID.
    ranks: [usize; 2],
    keys: [Writer; 2],
    /// The serial number and the entry of the ID, if it is stored.
    stored: Option<(u64, Id)>,
}

/// The changes of one step of expiry.
#[derive(Debug)]
pub(crate) struct Expiry {
    pub(crate) edit: Edit,
    /// When the next step is due. `None` if no producer is left.
    pub(crate) deadline: Option<NonZeroU64>,
    pub(crate) examined: usize,
}

impl Default for Window {
    fn default() -> Self {
        let rdb::Producers { duration_s, ids_max, .. } = rdb::Producers::default();
        Self { duration_s, ids_max }
    }
}

impl Window {
    /// Returns when an idempotent ID expires whose entry has an ID of this time.
    pub(super) const fn end_ms(self, entry_ms: u64) -> u64 {
        entry_ms.saturating_add(self.duration_s.saturating_mul(1000))
    }

    fn read(fields: &mut Reader<'_>) -> Self {
        Self { duration_s: fields.number(), ids_max: fields.number() }
    }

    fn value(self) -> Writer {
        Writer::new().number(self.duration_s).number(self.ids_max)
    }
}

impl Idempotence {
    pub(super) fn of(stream: Stream<'_>) -> Self {
        stream.all.find(&[IDEMPOTENCE]).1.map(Self::read).unwrap_or_default()
    }

    pub(super) fn read(element: &[u8]) -> Self {
        let mut fields = Reader::behind(element, 1);
        let window = Window::read(&mut fields);
        let [earlier, duplicates, next_producer, passed] = [(); 4].map(|()| fields.number());
        Self { window, earlier, duplicates, next_producer, passed }
    }

    pub(super) fn put(self, changes: &mut Changes) {
        let numbers = [self.earlier, self.duplicates, self.next_producer, self.passed];
        changes.put(&[IDEMPOTENCE], &numbers.into_iter().fold(self.window.value(), Writer::number));
    }

    /// Returns the number of IDs that were ever recorded in the stream.
    pub(super) fn added(self, stream: Stream<'_>) -> u64 {
        producers(stream).fold(self.earlier, |sum, (_, it)| sum.wrapping_add(it.recorded))
    }

    /// Adds a producer that has no IDs yet.
    pub(super) fn add_producer(self, name: &[u8], changes: &mut Changes) {
        let producer = Producer { number: self.next_producer, recorded: 0, window: self.window };
        changes.put(&Producer::key(name), &producer.value());
        Self { next_producer: self.next_producer + 1, ..self }.put(changes);
    }

    /// Changes the settings, and removes all producers.
    pub(super) fn reset(self, stream: Stream<'_>, window: Window, changes: &mut Changes) {
        let earlier = self.added(stream);
        Self { window, earlier, next_producer: 0, passed: 0, ..self }.put(changes);
        changes.remove_all(&[PRODUCER]);
        changes.remove_all(&[MESSAGE]);
    }
}

impl Producer {
    /// Decodes a producer and its name.
    pub(super) fn read(element: &[u8]) -> (&[u8], Self) {
        let mut fields = Reader::behind(element, 1 + size_of::<u32>());
        let (name, number, recorded) = (fields.word(), fields.number(), fields.number());
        (name, Self { number, recorded, window: Window::read(&mut fields) })
    }

    /// Returns the producer's IDs that are among its last `ids_max`, the oldest first.
    pub(super) fn messages(self, stream: Stream<'_>) -> Vec<Message<'_>> {
        let stored = stream.all.range(self.ranks(stream)).map(Message::read);
        let mut all = Vec::from_iter(stored.filter(|message| self.is_recent(message.serial)));
        all.sort_unstable_by_key(|message| message.serial);
        all
    }

    /// Returns the number of the producer's IDs that count at `wall_ms`.
    pub(super) fn tracked(self, stream: Stream<'_>, wall_ms: u64) -> usize {
        let mut count = 0;
        self.judge(stream, wall_ms, |_, end_ms| count += usize::from(end_ms.is_some()));
        count
    }

    /// Returns the edit that removes the IDs which no longer count.
    pub(super) fn prune(self, stream: Stream<'_>, wall_ms: u64) -> Edit {
        let (mut runs, mut edit) = (Vec::new(), Edit::new());
        self.find_outdated(stream, wall_ms, &mut runs);
        runs.into_iter().rev().for_each(|run| edit.remove(run));
        edit
    }

    /// Adds the ranks of the IDs that no longer count to `runs`. Returns when the first of the others expires.
    fn find_outdated(
        self,
        stream: Stream<'_>,
        wall_ms: u64,
        runs: &mut Vec<Range<usize>>,
    ) -> Option<u64> {
        let mut earliest = None;
        self.judge(stream, wall_ms, |rank, end_ms| match (end_ms, runs.last_mut()) {
            (Some(end_ms), _) => earliest = Some(end_ms.min(earliest.unwrap_or(u64::MAX))),
            (None, Some(run)) if run.end == rank => run.end += 1,
            (None, _) => runs.push(rank..rank + 1),
        });
        earliest
    }

    /// Calls `visit` with the rank of each stored ID, and with its expiry time if it counts at `wall_ms`.
    fn judge(self, stream: Stream<'_>, wall_ms: u64, mut visit: impl FnMut(usize, Option<u64>)) {
        stream.all.walk(self.ranks(stream), false, |rank, element| {
            let Message { serial, entry, .. } = Message::read(element);
            visit(
                rank,
                self.counts((serial, entry), wall_ms).then(|| self.window.end_ms(entry.ms)),
            );
            true
        });
    }

    const fn counts(self, (serial, entry): (u64, Id), wall_ms: u64) -> bool {
        self.is_recent(serial) && self.window.end_ms(entry.ms) > wall_ms
    }

    const fn is_recent(self, serial: u64) -> bool {
        serial >= self.recorded.saturating_sub(self.window.ids_max)
    }

    /// Returns the ranks of the producer's IDs.
    fn ranks(self, stream: Stream<'_>) -> Range<usize> {
        let start = |number| stream.all.rank_of(&Writer::new().byte(MESSAGE).number(number));
        start(self.number)..start(self.number + 1)
    }

    #[inline]
    fn key(name: &[u8]) -> Writer {
        Writer::new().byte(PRODUCER).bytes(&hash(name)).words([name])
    }

    #[inline]
    fn key_of_message(self, name: &[u8]) -> Writer {
        Writer::new().byte(MESSAGE).number(self.number).bytes(&hash(name)).words([name])
    }

    #[inline]
    fn value(self) -> Writer {
        let Window { duration_s, ids_max } = self.window;
        Writer::new().number(self.number).number(self.recorded).number(duration_s).number(ids_max)
    }
}

impl<'a> Message<'a> {
    #[inline]
    pub(super) fn read(element: &'a [u8]) -> Self {
        let mut fields = Reader::behind(element, 1);
        // The producer's number and the hash come first.
        fields.number();
        let mut fields = Reader::behind(fields.0, size_of::<u32>());
        Self { name: fields.word(), serial: fields.number(), entry: fields.id() }
    }
}

impl Place {
    /// Looks up the idempotent ID `name`. Returns `None` if the stream has no such producer.
    #[inline]
    pub(super) fn find(stream: Stream<'_>, producer: &[u8], name: &[u8]) -> Option<Self> {
        let first_key = Producer::key(producer);
        let (first, element) = stream.all.find(&first_key);
        let (_, producer) = Producer::read(element?);
        let key = producer.key_of_message(name);
        let (rank, element) = stream.all.find(&key);
        let stored = element.map(Message::read).map(|message| (message.serial, message.entry));
        Some(Self { producer, ranks: [first, rank], keys: [first_key, key], stored })
    }

    /// Returns the entry of the ID, if that counts at `wall_ms`.
    #[inline]
    pub(super) fn entry(&self, wall_ms: u64) -> Option<Id> {
        self.stored.filter(|stored| self.producer.counts(*stored, wall_ms)).map(|(_, entry)| entry)
    }

    /// Number of elements that [`Place::record`] inserts.
    #[inline]
    pub(super) fn growth(&self) -> usize {
        usize::from(self.stored.is_none())
    }

    /// Records the ID for `entry`, with the first steps of `edit`. Returns the producer if it is due to be
    /// [pruned](Producer::prune) afterwards.
    #[inline]
    pub(super) fn record(&self, entry: Id, edit: &mut Edit) -> Option<Producer> {
        let value = Writer::new().number(self.producer.recorded).id(entry);
        let producer = Producer { recorded: self.producer.recorded + 1, ..self.producer };
        edit.replace(self.ranks[0], &[&self.keys[0], &producer.value()]);
        match self.stored {
            Some(_) => edit.replace(self.ranks[1], &[&self.keys[1], &value]),
            None => edit.insert(self.ranks[1], &[&self.keys[1], &value]),
        }
        let Producer { recorded, window: Window { ids_max, .. }, .. } = producer;
        let is_due = recorded > ids_max && recorded.is_multiple_of(ids_max.max(PRUNING_PERIOD_MIN));
        is_due.then_some(producer)
    }
}

/// Iterates over the producers with their names, in the order of their hashes.
pub(super) fn producers(stream: Stream<'_>) -> impl ExactSizeIterator<Item = (&[u8], Producer)> {
    stream.all.range(stream.ranks(&[PRODUCER])).map(Producer::read)
}

/// Continues the pass that removes the IDs which no longer count at `wall_ms`, and the producers that have no others.
pub(crate) fn expire(collection: Collection<'_>, wall_ms: u64) -> Expiry {
    let stream = Stream { all: collection.elements };
    let (old, all) = (Idempotence::of(stream), stream.ranks(&[PRODUCER]));

    // Examine the next producers. Those that are left without IDs give their count to the stream.
    let (mut new, mut runs, mut examined, mut earliest) = (old, Vec::new(), 0, u64::MAX);
    let mut rest = all.start + all.len().min(old.passed as usize)..all.end;
    while examined < EXAMINED_MAX
        && let Some(rank) = rest.next()
    {
        let (_, producer) = Producer::read(stream.all.get(rank).unwrap_or_default());
        examined += 1 + producer.ranks(stream).len();
        if let Some(end_ms) = producer.find_outdated(stream, wall_ms, &mut runs) {
            (new.passed, earliest) = (new.passed + 1, earliest.min(end_ms));
        } else {
            new.earlier = new.earlier.wrapping_add(producer.recorded);
            runs.push(rank..rank + 1);
        }
    }

    // Only a pass of a single step knows when the first ID expires.
    let rest_ms = (old.window.end_ms(0) / PASSES_PER_DURATION).max(REST_MIN_MS);
    let deadline = match (rest.is_empty(), old.passed) {
        (false, _) => wall_ms + 1,
        (true, _) if new.passed == 0 => 0,
        (true, 0) => earliest.max(wall_ms + rest_ms),
        (true, _) => wall_ms + rest_ms,
    };
    if rest.is_empty() {
        new.passed = 0;
    }

    // The counters come before all that is removed, so they keep their rank.
    let mut changes = Changes::default();
    if (new.earlier, new.passed) != (old.earlier, old.passed) {
        new.put(&mut changes);
    }
    let mut edit = changes.edit(stream);
    runs.sort_unstable_by_key(|run| Reverse(run.start));
    runs.into_iter().for_each(|run| edit.remove(run));
    Expiry { edit, deadline: NonZeroU64::new(deadline), examined }
}

/// Copies the state into plain values. IDs that have expired are included, and their reader ignores them.
pub(super) fn whole(stream: Stream<'_>) -> rdb::Producers {
    let own = Idempotence::of(stream);
    let Window { duration_s, ids_max } = own.window;
    let all = producers(stream).map(|(name, producer)| {
        let messages = producer.messages(stream).into_iter();
        let ids = messages.map(|it| (it.name.to_vec(), (it.entry.ms, it.entry.seq)));
        rdb::Producer { name: name.to_vec(), ids: ids.collect() }
    });
    let all = all.filter(|producer| !producer.ids.is_empty()).collect();
    rdb::Producers {
        duration_s,
        ids_max,
        all,
        added: own.added(stream),
        duplicates: own.duplicates,
    }
}

/// The inverse of [`whole`]. Returns `None` if a producer, or an ID of one producer, occurs twice.
pub(super) fn build(whole: &rdb::Producers, changes: &mut Changes) -> Option<()> {
    if *whole == rdb::Producers::default() {
        return Some(());
    }
    let (window, mut earlier) =
        (Window { duration_s: whole.duration_s, ids_max: whole.ids_max }, whole.added);
    for (number, rdb::Producer { name, ids }) in (0..).zip(&whole.all) {
        let producer = Producer { number, recorded: ids.len() as u64, window };
        if !changes.put(&Producer::key(name), &producer.value()) {
            return None;
        }
        for (serial, (name, (ms, seq))) in (0..).zip(ids) {
            let value = Writer::new().number(serial).id(Id { ms: *ms, seq: *seq });
            if !changes.put(&producer.key_of_message(name), &value) {
                return None;
            }
        }
        earlier = earlier.wrapping_sub(producer.recorded);
    }
    let (duplicates, next_producer) = (whole.duplicates, whole.all.len() as u64);
    Idempotence { window, earlier, duplicates, next_producer, passed: 0 }.put(changes);
    Some(())
}

#[inline]
fn hash(name: &[u8]) -> [u8; size_of::<u32>()] {
    (xxh3_64(name) as u32).to_le_bytes()
}
