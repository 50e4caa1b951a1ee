//! XREADGROUP. It first checks all streams and the size of its reply, then changes the streams one by one, and then
//! replies.
//!
//! The first run updates the consumer's seen time. A rerun while the client is blocked changes nothing unless it
//! delivers entries.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use smallvec::SmallVec;

use super::{
    changes::Changes,
    fields::Reader,
    id::Id,
    layout::{Consumer, Group, Pending},
    request::{Request, begin_reply, begin_stream},
    stream::Stream,
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        room::Room,
        types::words::{Checked, Done, Reply, key},
    },
    messages::Events,
    store::{
        Key,
        sequence::Edit,
        strong::{Collection, Kind},
    },
    tx::{Need, Tx},
};
use base::proto::Args;

const NO_GROUP: [&str; 3] =
    ["NOGROUP No such key '", "' or consumer group '", "' in XREADGROUP with GROUP option"];
const NO_DOLLAR: &str = "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of \
    this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty \
    result set.";

/// The parameters of the request, which apply to each stream.
#[derive(Clone, Copy, Debug)]
struct Delivery<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    count_max: usize,
    needs_ack: bool,
    wall_ms: u64,
}

/// Each key with the ID after which pending entries are requested, or `None` if new entries are requested.
type RequestedIds<'a> = SmallVec<[(Key<'a>, Option<Id>); 2]>;

/// The entries that one stream delivers.
#[derive(Debug)]
enum Delivered {
    /// Entries that were pending for the consumer. They may have been deleted.
    Again(Vec<Id>),
    /// The positions of new entries, counted from the first entry, because ranks shift when a group changes.
    New(Range<usize>),
}

pub(super) fn xreadgroup<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let request = Request::parse(tx, args, true)?;
    let (group, consumer) =
        request.reader.ok_or(Fixed("ERR Missing GROUP option for XREADGROUP"))?;
    let Request { count_max, needs_ack, .. } = request;
    let delivery = Delivery { group, consumer, count_max, needs_ack, wall_ms: tx.wall_ms };
    let mut found = SmallVec::<[_; 2]>::new();
    for (key, behind) in delivery.check(tx, request)? {
        let (mut edit, delivered) = delivery.deliver(Stream::again(tx, key), behind);
        if delivered.is_some() || tx.block_state().is_none() {
            notify_of_consumer(tx, key, (group, consumer));
            tx.edit_quietly(key, &mut edit);
        }
        found.extend(delivered.map(|delivered| (key, delivered)));
    }
    if found.is_empty() {
        let waits = |timeout| {
            let name = Arc::<[u8]>::from(group);
            let needs = request.keys.iter().map(|key| (key, Need::GroupEntry(Arc::clone(&name))));
            tx.wait(needs, timeout, Vec::new())
        };
        if !request.wait.is_some_and(waits) {
            reply.null_list();
        }
        return Ok(());
    }
    begin_reply(found.len(), reply);
    for (key, delivered) in found {
        begin_stream(key.bytes, reply);
        delivered.write(Stream::again(tx, key), reply);
    }
    Ok(())
}

/// Whether a blocked consumer of the group `name` would get a reply now: new entries, or an error because the stream or
/// the group is gone.
pub(crate) fn wakes_group(current: Option<Collection<'_>>, name: &[u8]) -> bool {
    let Some(current) = current.filter(|current| current.head.kind == Kind::Stream) else {
        return true;
    };
    let stream = Stream { all: current.elements };
    stream.group(name).is_none_or(|group| stream.top_id() > group.last_id)
}

/// Publishes the `xgroup-createconsumer` keyspace event if the consumer `name` is new to its group. Call this before
/// the consumer is stored.
pub(super) fn notify_of_consumer(tx: &mut Tx<'_>, key: Key<'_>, (group, name): (&[u8], &[u8])) {
    let is_new = |stream: Stream<'_>| {
        stream.group(group).is_some_and(|group| stream.consumer(group, name).is_none())
    };
    if tx.events.is_on() && is_new(Stream::again(tx, key)) {
        tx.notify((Events::STREAM, "xgroup-createconsumer"), key);
    }
}

impl<'a> Delivery<'a> {
    fn check(self, tx: &mut Tx<'_>, request: Request<'a>) -> Checked<'a, RequestedIds<'a>> {
        // The changes to each stream may contain the group's name once and the consumer's name twice.
        tx.changes_room()
            .check_count(request.keys.len(), self.group.len() + 2 * self.consumer.len())?;
        let (mut asked, mut room, mut counts) = (SmallVec::new(), tx.reply_room(), BTreeMap::new());
        for (at, id) in request.ids.iter().enumerate() {
            let key = key(tx, request.keys, at)?;
            let stream = Stream::read(tx, key)?;
            let no_group = CommandError::Words(&NO_GROUP, key.bytes, self.group);
            let group = stream.group(self.group).ok_or(no_group)?;
            let behind = match id {
                b"$" => return Err(Fixed(NO_DOLLAR)),
                b">" => None,
                // Redis treats the greatest ID as `>`.
                id => Some(Id::parse(id)?).filter(|id| *id != Id::MAX),
            };
            let delivered =
                if request.keys.len() > 1 { counts.entry(key.bytes).or_default() } else { &mut 0 };
            self.take_room((stream, group), (behind, delivered), &mut room)?;
            asked.push((key, behind));
        }
        Ok(asked)
    }

    /// Subtracts the reply for one stream from `room`. A request may name a stream several times, so `delivered` counts
    /// the new entries that it has already delivered from this stream.
    fn take_room(
        self,
        (stream, group): (Stream<'_>, Group),
        (behind, delivered): (Option<Id>, &mut usize),
        room: &mut Room,
    ) -> Done<'static> {
        let (shapes, new) = (stream.shapes(), stream.entries_behind(group.last_id, usize::MAX));
        let next = new.start + *delivered;
        let Some(behind) = behind else {
            let len = (new.end - next).min(self.count_max);
            *delivered += len;
            return shapes.take_room(stream.all.range(next..next + len), room);
        };
        let consumer = stream.active_consumer(group, self.consumer, self.wall_ms);
        let pending = self.history((stream, group), consumer, behind);
        shapes
            .take_room(pending.map(|pending| stream.entry(pending.id).unwrap_or_default()), room)?;
        // Count the entries that this request has already delivered too, because they are pending by then.
        let first = stream.entries_behind(behind, usize::MAX).start.clamp(new.start, next);
        shapes.take_room(stream.all.range(first..next).take(self.count_max), room)
    }

    /// Returns the consumer's pending entries after the ID `behind`, up to COUNT.
    fn history<'s>(
        self,
        (stream, group): (Stream<'s>, Group),
        consumer: Consumer,
        behind: Id,
    ) -> impl ExactSizeIterator<Item = Pending> + use<'s> {
        let ids = behind.next().unwrap_or(Id::MAX)..=Id::MAX;
        stream.pending_in(group, Some(consumer), ids).take(self.count_max)
    }

    /// Returns the edit for one stream and the entries that it delivers. A stream without new entries is left out of
    /// the reply, but a stream without pending entries gets an empty list.
    fn deliver(self, stream: Stream<'_>, behind: Option<Id>) -> (Edit, Option<Delivered>) {
        let (mut changes, delivered_ms) = (Changes::default(), self.wall_ms);
        let mut group = stream.group(self.group).expect("the request was checked");
        let mut consumer = stream.active_consumer(group, self.consumer, self.wall_ms);
        let delivered = if let Some(behind) = behind {
            let ids = self.history((stream, group), consumer, behind).map(|old| {
                if stream.entry(old.id).is_some() {
                    let deliveries = old.deliveries.saturating_add(1);
                    changes.put_pending(
                        group,
                        Some(old),
                        Pending { delivered_ms, deliveries, ..old },
                    );
                }
                old.id
            });
            Some(Delivered::Again(ids.collect()))
        } else {
            let some = stream.entries_behind(group.last_id, self.count_max);
            (!some.is_empty()).then(|| {
                let (summary, first) = (stream.summary(), stream.entries().start);
                // New entries can already be pending only after XGROUP SETID or XCLAIM FORCE.
                let later = group.last_id..=Id::MAX;
                let may_be_pending = some.len() == 1
                    || stream
                        .pending_in(group, None, later)
                        .any(|pending| pending.id > group.last_id);
                for id in stream.all.range(some.clone()).map(|entry| Reader(entry).id()) {
                    group = summary.advance(group, id);
                    if self.needs_ack {
                        let new =
                            Pending { id, owner: consumer.number, delivered_ms, deliveries: 1 };
                        let old = may_be_pending.then(|| stream.pending(group, id)).flatten();
                        changes.put_pending(group, old, new);
                        consumer.active_ms = Some(delivered_ms);
                    }
                }
                changes.put_group(self.group, group);
                Delivered::New(some.start - first..some.end - first)
            })
        };
        changes.put_consumer(group, self.consumer, consumer);
        (changes.edit(stream), delivered)
    }
}

impl Delivered {
    fn write(self, stream: Stream<'_>, reply: Reply<'_, '_>) {
        let shapes = stream.shapes();
        match self {
            Self::Again(ids) => {
                reply.array(ids.len());
                for id in ids {
                    if let Some(element) = stream.entry(id) {
                        shapes.entry(element).write(reply);
                    } else {
                        reply.array(2);
                        id.write(reply);
                        reply.null_list();
                    }
                }
            }
            Self::New(some) => {
                let first = stream.entries().start;
                shapes.write(stream.all.range(first + some.start..first + some.end), reply);
            }
        }
    }
}
