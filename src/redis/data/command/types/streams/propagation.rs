//! The Redis commands for an edit of a stream.
//!
//! As in Redis' own replication, a pending entry is set with XCLAIM FORCE, and the times at which a consumer was seen
//! and active are the replica's own. A replica also expires the IDs of producers by itself, and counts no duplicates.
//!
//! A slot move pushes the elements of a stream in their order, so its metadata and groups arrive before its entries.
//! Commands can't build that: XCLAIM needs the entry, and XADD an ID above the last one. So up to its first entries
//! such a stream is sent with RESTORE, and for each later part its last ID is lowered for a moment.

use std::ops::Range;

use smallvec::SmallVec;

use super::{
    entries::Shapes,
    fields::{ID_START, Reader},
    guarded::{self, attempt, write_id},
    id::Id,
    layout::{
        GROUP, Group, GroupPart, IDEMPOTENCE, MESSAGE, METADATA, Metadata, OF_GROUP, PRODUCER,
        Pending, SHAPE,
    },
    producers::{Idempotence, Message, Producer, Window},
    stream::Stream,
};
use crate::command::types::descriptor::Propagation;
use crate::{
    command::propagated::{Commands, batches},
    store::sequence::{Diff, Sequence, Step, Steps},
};

const NAMES: u8 = GroupPart::Names as u8;
const PENDING: u8 = GroupPart::Pending as u8;
/// Stands in for a greatest deleted ID of 0-0, which XSETID can't set.
const LEAST_ID: Id = Id { ms: 0, seq: 1 };

/// The elements that an edit adds or removes, other than entries. Each list is in the order of the elements.
#[derive(Debug, Default)]
struct Parts<'a> {
    metadata: Option<Metadata>,
    groups: SmallVec<(Vec<u8>, Group), 1>,
    /// Each consumer with the number of its group, its own number and its name.
    consumers: SmallVec<(u64, u64, &'a [u8]), 1>,
    /// Each pending entry with the number of its group.
    pending: SmallVec<(u64, Pending), 2>,
    window: Option<Window>,
    /// A command records one idempotent ID, and changes its producer in the same edit.
    producer: Option<&'a [u8]>,
    message: Option<&'a [u8]>,
}

/// What XSETID sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Counters {
    last_id: Id,
    added: u64,
    max_deleted_id: Id,
}

pub(in crate::command::types) fn propagate<'a>(
    key: &[u8],
    before: Sequence<'a>,
    (steps, diff): (Steps<'_>, &Diff<'a>),
    commands: &mut Commands<'_>,
) -> Propagation {
    let stream = Stream { all: before };
    let (old, top_id) = (stream.metadata(), stream.top_id());
    let mut added = Parts::default();
    diff.added().take_while(|element| !is_entry(element)).for_each(|element| added.add(element));
    let first_id = diff.added().find(|element| is_entry(element)).map(|entry| Reader(entry).id());
    let is_backfill = first_id.is_some_and(|id| id <= old.last_id);
    if top_id == Id::MIN {
        let is_arriving = matches!(steps.iter().next(), Some(Step::Push(it)) if !is_entry(it));
        // The replica may have `LEAST_ID` as its greatest deleted ID, and would then refuse a last ID of 0-0.
        let is_reset =
            added.metadata.is_some_and(|new| new.last_id == Id::MIN) && old.last_id > Id::MIN;
        if !stream.exists() || is_arriving || is_backfill || is_reset {
            return Propagation::NeedsRestore;
        }
    }
    // XSETID refuses a last ID below the greatest deleted one, so that is lowered first.
    if is_backfill && old.max_deleted_id > top_id {
        commands.begin(&[b"XSETID", key], 3);
        write_id(top_id, write_id(old.last_id, commands).word(b"MAXDELETEDID"));
    }
    if is_backfill {
        write_id(top_id, commands.begin(&[b"XSETID", key], 1));
    }
    let (count, last_added) = add_entries(key, stream, diff, commands);
    // The edit only appends entries, as most do.
    if !is_backfill && diff.added().count() == count && diff.removed().next().is_none() {
        return Propagation::Written;
    }
    change_producers(key, stream, &added, commands);
    change_groups(key, stream, (&added, &Parts::removed(stream, diff, &added)), commands);
    let (new, len) = (added.metadata.unwrap_or(old), stream.entries().len() + count);
    let may_trim = new.max_deleted_id == old.max_deleted_id;
    let (removed, deleted_id) = remove_entries(key, stream, diff, (len, may_trim), commands);
    let reached = Counters {
        last_id: old.last_id.max(last_added),
        added: old.removed.saturating_add(len as u64),
        max_deleted_id: old.max_deleted_id.max(deleted_id),
    };
    let wanted = Counters {
        last_id: new.last_id.max(last_added),
        added: new.removed.saturating_add((len - removed) as u64),
        max_deleted_id: new.max_deleted_id,
    };
    if is_backfill || reached != wanted {
        wanted.write(key, deleted_id > Id::MIN, commands);
    }
    Propagation::Written
}

/// Sends `entries-read` again after a slot move has added entries. A replica limits that count to the entries that it
/// has, so it is too low there for a group that has read entries which were still on their way.
pub(in crate::command::types) fn raise_entries_read(
    key: &[u8],
    before: Sequence<'_>,
    diff: &Diff<'_>,
    commands: &mut Commands<'_>,
) {
    if !diff.added().any(is_entry) {
        return;
    }
    let stream = Stream { all: before };
    let added = Some(stream.summary().added);
    for (name, group) in stream.groups().filter(|(_, group)| group.entries_read > added) {
        write_group(b"SETID", (key, &name), group, commands);
    }
}

/// Whether each group has all the elements for its consumers and pending entries. That is false only for a stream that
/// a slot move has partly delivered.
pub(in crate::command::types) fn has_whole_groups(all: Sequence<'_>) -> bool {
    let stream = Stream { all };
    stream.groups().all(|(_, group)| {
        let count = |part| stream.ranks(&group.part(part)).len();
        count(GroupPart::Consumers) == count(GroupPart::Names)
            && count(GroupPart::Pending) == count(GroupPart::Owned)
    })
}

fn is_entry(element: &[u8]) -> bool {
    element.first() >= Some(&ID_START)
}

fn is_shape(element: &[u8]) -> bool {
    element.first() == Some(&SHAPE)
}

/// Writes XCFGSET if the edit changes the settings, and XIDMPRECORD if it records an idempotent ID.
#[inline]
fn change_producers(
    key: &[u8],
    stream: Stream<'_>,
    added: &Parts<'_>,
    commands: &mut Commands<'_>,
) {
    if let Some(window) = added.window.filter(|new| *new != Idempotence::of(stream).window) {
        attempt(("XCFGSET", key), 4, commands).word(b"IDMP-DURATION").number(window.duration_s);
        commands.word(b"IDMP-MAXSIZE").number(window.ids_max);
    }
    if let Some((producer, message)) = added.producer.zip(added.message) {
        let ((producer, _), message) = (Producer::read(producer), Message::read(message));
        attempt(("XIDMPRECORD", key), 3, commands).word(producer).word(message.name);
        write_id(message.entry, commands);
    }
}

/// Writes XADD for each new entry. Returns their number and the last ID, or 0-0 if there is none.
fn add_entries<'a>(
    key: &[u8],
    stream: Stream<'a>,
    diff: &Diff<'a>,
    commands: &mut Commands<'_>,
) -> (usize, Id) {
    let (mut shapes, mut count, mut last_id) = (None, 0, Id::MIN);
    for element in diff.added().filter(|element| is_entry(element)) {
        let shapes = shapes.get_or_insert_with(|| {
            let old = stream.all.range(1..usize::MAX).take_while(|element| is_shape(element));
            Shapes::read(old.chain(diff.added().filter(|element| is_shape(element))))
        });
        let entry = shapes.entry(element);
        write_id(entry.id, commands.begin(&[b"XADD", key], 1 + 2 * entry.len));
        entry.fields().for_each(|(name, value)| _ = commands.word(name).word(value));
        (count, last_id) = (count + 1, entry.id);
    }
    (count, last_id)
}

/// Writes XTRIM for the oldest entries if `may_trim` is set, and XDEL for the others. `len` is the number of entries
/// that the replica has. Returns the number of removed entries and the greatest ID of XDEL, or 0-0 if there is none.
fn remove_entries(
    key: &[u8],
    stream: Stream<'_>,
    diff: &Diff<'_>,
    (len, may_trim): (usize, bool),
    commands: &mut Commands<'_>,
) -> (usize, Id) {
    let (first, mut trimmed, mut ids) = (stream.entries().start, 0, SmallVec::<_, 4>::new());
    for Range { start, end } in diff.removed().filter(|ranks| ranks.end > first) {
        if start <= first && may_trim {
            trimmed = end - first;
            commands.begin(&[b"XTRIM", key, b"MAXLEN"], 1).number(len - trimmed);
        } else {
            stream.all.walk(start.max(first)..end, false, |_, entry| {
                ids.push(Reader(entry).id());
                true
            });
        }
    }
    commands.for_all(&[b"XDEL", key], (&ids, 1), |commands, id| _ = write_id(*id, commands));
    (trimmed + ids.len(), ids.last().copied().unwrap_or(Id::MIN))
}

/// Writes the commands for groups, consumers and pending entries.
fn change_groups(
    key: &[u8],
    stream: Stream<'_>,
    (added, removed): (&Parts<'_>, &Parts<'_>),
    commands: &mut Commands<'_>,
) {
    for (name, _) in removed.groups.iter().filter(|(_, group)| added.group(group.number).is_none())
    {
        commands.command(&[b"XGROUP", b"DESTROY", key, name]);
    }
    for (name, group) in &added.groups {
        let verb = if removed.group(group.number).is_some() { "SETID" } else { "CREATE" };
        write_group(verb.as_bytes(), (key, name), *group, commands);
    }
    let name_of = |number| added.group(number).map_or_else(|| stream.group_name(number), Vec::from);
    for (group, _, name) in &added.consumers {
        commands.command(&[b"XGROUP", b"CREATECONSUMER", key, &name_of(*group), name]);
    }
    for of_group in added.pending.chunk_by(|a, b| a.0 == b.0) {
        claim((key, &name_of(of_group[0].0)), (stream, added), of_group, commands);
    }
    for of_group in removed.pending.chunk_by(|a, b| a.0 == b.0) {
        let is_gone = |it: &(u64, Id)| {
            added.pending.binary_search_by_key(it, |(group, new)| (*group, new.id)).is_err()
        };
        let all = of_group.iter().map(|(group, old)| (*group, old.id));
        let gone: SmallVec<_, 4> = all.filter(is_gone).collect();
        if let Some((group, _)) = gone.first() {
            let head = [b"XACK", key, &name_of(*group)];
            commands.for_all(&head, (&gone, 1), |commands, (_, id)| _ = write_id(*id, commands));
        }
    }
    for (group, _, name) in &removed.consumers {
        commands.command(&[b"XGROUP", b"DELCONSUMER", key, &name_of(*group), name]);
    }
}

/// Writes XGROUP CREATE or XGROUP SETID.
fn write_group(
    verb: &[u8],
    (key, name): (&[u8], &[u8]),
    group: Group,
    commands: &mut Commands<'_>,
) {
    commands.begin(&[b"XGROUP", verb, key, name], 3);
    let read = group.entries_read.map_or(-1, |read| i64::try_from(read).unwrap_or(i64::MAX));
    write_id(group.last_id, commands).word(b"ENTRIESREAD").number(read);
}

/// Writes XCLAIM for pending entries of one group, and XNACK for released ones. Neighbours that differ only in their
/// IDs share a command.
fn claim(
    (key, group_name): (&[u8], &[u8]),
    (stream, added): (Stream<'_>, &Parts<'_>),
    pending: &[(u64, Pending)],
    commands: &mut Commands<'_>,
) {
    let state = |it: &(u64, Pending)| (it.1.owner, it.1.delivered_ms, it.1.deliveries);
    let mut released = Vec::new();
    for some in pending.chunk_by(|a, b| state(a) == state(b)).flat_map(batches) {
        let (number, first) = some[0];
        if first.turn().is_some() {
            released.push(first);
            continue;
        }
        let new = added.consumers.iter().find(|it| (it.0, it.1) == (number, first.owner));
        let group = Group { number, last_id: Id::MIN, entries_read: None };
        let owner = new.map_or_else(|| stream.owner_name(group, first), |it| it.2);
        commands.begin(&[b"XCLAIM", key, group_name, owner, b"0"], some.len() + 6);
        some.iter().for_each(|(_, pending)| _ = write_id(pending.id, commands));
        commands.word(b"TIME").number(first.delivered_ms);
        commands.word(b"RETRYCOUNT").number(first.deliveries.min(i64::MAX as u64));
        commands.word(b"FORCE").word(b"JUSTID");
    }
    if !released.is_empty() {
        guarded::release((key, group_name), released, commands);
    }
}

impl<'a> Parts<'a> {
    /// Collects the elements that an edit removes or replaces. Skips those of producers, and of the groups that it
    /// destroys.
    fn removed(stream: Stream<'a>, diff: &Diff<'_>, added: &Parts<'_>) -> Self {
        let (mut removed, end) = (Self::default(), stream.all.rank_of(&[IDEMPOTENCE]));
        for ranks in diff.removed() {
            let mut elements = stream.all.range(ranks.start..ranks.end.min(end));
            while let Some(element) = elements.next() {
                let number = Reader::behind(element, 1).number();
                let destroyed = removed.groups.iter().find(|(_, group)| {
                    element.first() == Some(&OF_GROUP)
                        && group.number == number
                        && added.group(number).is_none()
                });
                match destroyed.map(|(_, group)| stream.ranks(&group.start()).end) {
                    Some(next) => elements = stream.all.range(next..ranks.end.min(end)),
                    None => removed.add(element),
                }
            }
        }
        removed
    }

    fn add(&mut self, element: &'a [u8]) {
        let mut fields = Reader(element);
        match fields.byte() {
            METADATA => self.metadata = Some(Metadata::read(element)),
            GROUP => self.groups.push((fields.name(), Group::read(fields).0)),
            OF_GROUP => match (fields.number(), fields.byte()) {
                (group, NAMES) => self.consumers.push((group, fields.number(), fields.word())),
                (group, PENDING) => self.pending.push((group, Pending::read(fields.id(), fields))),
                _ => {}
            },
            IDEMPOTENCE => self.window = Some(Idempotence::read(element).window),
            PRODUCER => self.producer = Some(element),
            MESSAGE => self.message = Some(element),
            _ => {}
        }
    }

    /// Returns the name of the group with this number.
    fn group(&self, number: u64) -> Option<&[u8]> {
        self.groups.iter().find(|(_, group)| group.number == number).map(|(name, _)| &name[..])
    }
}

impl Counters {
    /// Writes XSETID. `has_deleted` is whether this edit has given the replica a greatest deleted ID.
    fn write(self, key: &[u8], has_deleted: bool, commands: &mut Commands<'_>) {
        let deleted_id = self.max_deleted_id.max(if has_deleted { LEAST_ID } else { Id::MIN });
        write_id(self.last_id, commands.begin(&[b"XSETID", key], 5));
        commands.word(b"ENTRIESADDED").number(self.added.min(i64::MAX as u64));
        write_id(deleted_id, commands.word(b"MAXDELETEDID"));
    }
}
