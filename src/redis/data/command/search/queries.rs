//! The commands that read the contents of an index.
//!
//! A request of its own runs as one of the node's [`Searches`](store::strong::Searches), which may pause. The request
//! then stops, and runs again to take the answer. In a transaction or script, a query runs in one piece.

use super::{documents, rights, waiting};
use crate::{
    acl::{KeyFilter, Rights},
    command::{
        error::CommandError::{self, Fixed},
        parse::{Checked, word},
        run::words::Done,
        spec::Spec,
    },
    tx::Tx,
};
use base::{
    meter::Meter,
    probe::{Mutant, planted},
    proto::{Args, Stored, reply::ReplyWriter},
    rng::Rng,
    shards::SlotSet,
    slot::Slot,
};
use search::{Client, Document, Index, KeyTest, Keyspace, Paths, PausingMeter, Unwritten};
use store::strong::{Answer, Host, Kind, SharedKey, StrongDb, Ticket};

/// Programs look for either half of this text.
const NOT_FOUND: &str = "Unknown index name: index not found";
/// A search asks after at most this many steps whether its slice is over.
const STEPS_PER_CHECK: u64 = 8192;

/// What a request may see of an index, and how it is answered.
struct Query {
    kind: Kind,
    wall_ms: u64,
    slots: Option<SlotSet>,
    slot_count: u32,
    /// `None` if the user may read all keys with the prefixes of the index.
    readable: Option<KeyFilter>,
    size_max: usize,
    /// The fraction of the index that is built.
    progress: f64,
    /// Whether a shard is asked for some slots, and replies with its encoded part.
    is_part: bool,
}

/// The documents of a running query.
struct View<'a> {
    query: &'a Query,
    document: &'a dyn Fn(&[u8]) -> Option<SharedKey>,
    meter: &'a PausingMeter<'a>,
}

impl Keyspace for View<'_> {
    fn is_restricted(&self) -> bool {
        self.query.slots.is_some()
    }

    fn is_only_part(&self) -> bool {
        self.query.slots.is_none()
    }

    fn is_visible(&self, key: &[u8]) -> bool {
        let Query { slots, slot_count, .. } = self.query;
        slots.as_ref().is_none_or(|slots| slots.contains(Slot::of(key, *slot_count).0))
    }

    fn readable_keys(&self) -> Option<KeyTest<'_>> {
        self.query.readable.as_deref()
    }

    fn read(&self, key: &[u8], paths: Paths<'_>, visit: &mut dyn FnMut(Document<'_>)) {
        let Query { kind, wall_ms, .. } = *self.query;
        if let Some(shared) = (self.document)(key) {
            documents::read(shared.get(), kind, wall_ms, (paths, self.meter), visit);
        }
    }

    fn meter(&self) -> &PausingMeter<'_> {
        self.meter
    }

    fn size_max(&self) -> usize {
        self.query.size_max
    }
}

impl View<'_> {
    /// Writes the reply, unless that needs the cursors.
    fn run(&self, index: &Index, args: Args<'_>, reply: &mut ReplyWriter<'_>) -> Option<Unwritten> {
        let (Self { query, meter, .. }, base) = (self, self.meter.size());
        let part = index.run(args, self, query.progress);
        meter.release_to(base);
        meter.result().ok()?;
        let merged = part.and_then(|part| {
            if query.is_part {
                reply.bulk(&part.encode());
                return Ok(None);
            }
            search::merge(args, vec![part], query.size_max, meter, reply)
        });
        merged.inspect_err(|error| reply.error(error)).ok()?
    }
}

/// Returns a client as cursors see it. A cursor is valid only for the user and the ACL rules that it was opened with.
pub fn client(rights: Option<&dyn Rights>, wall_ms: u64, size_max: usize, rng: &mut Rng) -> Client {
    Client {
        owner: rights.map_or(0, Rights::fingerprint),
        now_ms: wall_ms,
        random: rng.bits(),
        is_remote: false,
        size_max,
    }
}

fn client_of(tx: &mut Tx<'_>) -> Client {
    let rng = &mut Rng::new(tx.rng.bits());
    Client {
        is_remote: tx.options.is_forwarded,
        ..client(tx.caller.rights(), tx.options.wall_ms, tx.options.limits.reply_size_max, rng)
    }
}

/// FT.SEARCH, FT.AGGREGATE, FT.TAGVALS and FT.INFO.
pub(super) fn query<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    if let Some(ticket) = tx.request.search.take()
        && follow(tx, ticket, args, reply, true)
    {
        return Ok(());
    }
    let called = Spec::of(args)?;
    if tx.db == StrongDb::FIRST && !waiting::catch_up(tx, called, args)? {
        return Ok(());
    }
    // A follower that has forwarded a search may lack the index.
    tx.outcome.is_unrepeatable |= tx.options.is_forwarded && called.name != "ft.info";
    let (at, query) = prepare(tx, called, args)?;
    if waiting::can_pause(tx) {
        let ticket = begin(tx, at, query, args, reply);
        follow(tx, ticket, args, reply, false);
        return Ok(());
    }
    let tables = tx.peek_tables();
    let index = &tables.indexes.all[at].contents;
    let document = &|key: &[u8]| tables.keys.shared_key(StrongDb::FIRST, key);
    let view = View { query: &query, document, meter: &PausingMeter::never(&tx.meter) };
    let unwritten = tx.meter.killable(|| view.run(index, args, reply));
    // The work of a query is not known, but it reads at most the whole index.
    tx.outcome.charge(0, index.memory() as usize);
    tx.meter.result()?;
    write_rest(tx, unwritten, args, reply);
    Ok(())
}

pub(super) fn cursor<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let client = client_of(tx);
    let (cursors, meter) = tx.cursors();
    cursors.run(args, client, meter, reply).unwrap_or_else(|error| reply.error(error));
    Ok(())
}

/// Checks a request. Also returns the position of its index.
fn prepare<'a>(tx: &Tx<'_>, called: &Spec, args: Args<'a>) -> Checked<'a, (usize, Query)> {
    let (tables, name) = (tx.peek_tables(), word(args, 1));
    let Some(at) = tables.indexes.position_of(name).filter(|_| tx.db == StrongDb::FIRST) else {
        return Err(if called.name == "ft.info" {
            Fixed(NOT_FOUND)
        } else if tx.db != StrongDb::FIRST {
            CommandError::Word("", name, ": no such index; only database 0 has indexes")
        } else {
            CommandError::Word("", name, ": no such index")
        });
    };
    let index = &tables.indexes.all[at];
    let query = Query {
        kind: documents::kind_of(index.definition()),
        wall_ms: tx.options.wall_ms,
        slots: tx.shown_slots().filter(|_| !planted(Mutant::SearchesAllSlots)),
        slot_count: tables.keys.slots(),
        readable: rights::check_read(tx, called, args, index.definition())?,
        size_max: tx.options.limits.reply_size_max,
        progress: index.progress(tables.keys.slots()),
        is_part: tx.caller.asked.is_some(),
    };
    Ok((at, query))
}

/// Adds a search of the index at `at` to those of the node.
fn begin(
    tx: &mut Tx<'_>,
    at: usize,
    query: Query,
    args: Args<'_>,
    reply: &ReplyWriter<'_>,
) -> Ticket {
    let (slice, style, mut words) = (waiting::search_slice(tx), reply.style(), Stored::default());
    let meter = Meter::new(&tx.options.limits, tx.options.clock, None);
    // A copy that does not fit ends the search at its first step.
    _ = meter.allocate(args.size());
    words.push(args);
    let body = Box::new(move |host: &Host<'_>| {
        let (pause, mut answer) = (|| host.pause(), Answer::default());
        let meter = &PausingMeter::new(host.meter, slice.steps.min(STEPS_PER_CHECK), &pause);
        let view = View { query: &query, document: &|key| host.document(key), meter };
        let reply = &mut ReplyWriter::new(&mut answer.reply, style);
        answer.unwritten = view.run(host.index, words.get(0), reply);
        answer
    });
    tx.update_indexes(|tables, indexes| {
        indexes.searches.begin(&tables.keys, (indexes.all[at].contents.share(), meter), slice, body)
    })
}

/// Writes the answer of a search, or stops its request while it runs. Returns false if it was cancelled.
fn follow(
    tx: &mut Tx<'_>,
    ticket: Ticket,
    args: Args<'_>,
    reply: &mut ReplyWriter<'_>,
    has_paused: bool,
) -> bool {
    if tx.peek_tables().indexes.searches.is_running(&ticket) {
        tx.request.await_index(Some(ticket));
        return true;
    }
    let Some(ended) = tx.update_indexes(|_, indexes| indexes.searches.take(&ticket)) else {
        return false;
    };
    if has_paused {
        tx.outcome.search_nanos = ended.nanos;
    }
    match ended.answer {
        Ok(Answer { reply: written, unwritten: None }) => reply.one_written(written.pending()),
        Ok(Answer { unwritten, .. }) => write_rest(tx, unwritten, args, reply),
        Err(exceeded) => _ = tx.meter.exceed(exceeded),
    }
    true
}

fn write_rest(
    tx: &mut Tx<'_>,
    unwritten: Option<Unwritten>,
    args: Args<'_>,
    reply: &mut ReplyWriter<'_>,
) {
    let Some(unwritten) = unwritten else { return };
    let client = client_of(tx);
    unwritten.write(args, tx.cursors().0, client, reply).unwrap_or_else(|error| reply.error(error));
}
