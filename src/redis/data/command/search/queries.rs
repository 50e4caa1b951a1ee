//! The commands that read the contents of an index.

use super::{documents, rights, waiting};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        parse::word,
        run::words::Done,
        spec::Spec,
    },
    tx::{Rights, Tx},
};
use base::{
    meter::Meter,
    probe::{Mutant, planted},
    proto::{Args, reply::ReplyWriter},
    rng::Rng,
    shards::SlotSet,
    slot::Slot,
};
use search::{Client, Document, KeyTest, Keyspace};
use store::{
    strong::stored_size,
    strong::{Kind, StrongDb, Tables},
};

/// Programs look for either half of this text.
const NOT_FOUND: &str = "Unknown index name: index not found";

/// The documents that one request may see.
struct View<'a> {
    tables: &'a Tables,
    kind: Kind,
    wall_ms: u64,
    slots: Option<SlotSet>,
    /// `None` if the user may read all keys with the prefixes of the index.
    readable: Option<KeyTest<'a>>,
    meter: &'a Meter,
    size_max: usize,
}

impl Keyspace for View<'_> {
    fn is_restricted(&self) -> bool {
        self.slots.is_some()
    }

    fn is_only_part(&self) -> bool {
        self.slots.is_none()
    }

    fn is_visible(&self, key: &[u8]) -> bool {
        self.slots.as_ref().is_none_or(|slots| slots.contains(Slot::of(key, self.tables.slots()).0))
    }

    fn readable_keys(&self) -> Option<KeyTest<'_>> {
        self.readable
    }

    fn read(&self, key: &[u8], visit: &mut dyn FnMut(Document<'_>)) {
        let Some(record) = self.tables.get(StrongDb::FIRST, key) else { return };
        // The chunks of a JSON document are joined before it is read.
        let copied = if self.kind == Kind::Json { stored_size(&record) as usize } else { 0 };
        if self.meter.check_size(copied).and_then(|()| self.meter.spend_on_bytes(copied)).is_ok() {
            documents::read(self.tables, record, self.kind, self.wall_ms, visit);
        }
    }

    fn meter(&self) -> &Meter {
        self.meter
    }

    fn size_max(&self) -> usize {
        self.size_max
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
        is_remote: tx.is_forwarded,
        ..client(tx.rights(), tx.wall_ms, tx.limits.reply_size_max, rng)
    }
}

/// FT.SEARCH, FT.AGGREGATE, FT.TAGVALS and FT.INFO. A shard that is asked for some slots replies with its encoded part.
pub(super) fn query<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let (called, name) = (Spec::of(args)?, word(args, 1));
    if tx.db == StrongDb::FIRST && !waiting::catch_up(tx, called, args)? {
        return Ok(());
    }
    let wall_ms = tx.wall_ms;
    let tables = tx.peek_tables();
    let Some(index) = tables.indexes().get(name).filter(|_| tx.db == StrongDb::FIRST) else {
        return Err(if called.name == "ft.info" {
            Fixed(NOT_FOUND)
        } else if tx.db != StrongDb::FIRST {
            CommandError::Word("", name, ": no such index; only database 0 has indexes")
        } else {
            CommandError::Word("", name, ": no such index")
        });
    };
    let readable = rights::check_read(tx, called, args, index.contents.definition())?;
    let view = View {
        tables,
        kind: documents::kind_of(index.contents.definition()),
        wall_ms,
        slots: tx.shown_slots().filter(|_| !planted(Mutant::SearchesAllSlots)),
        readable: readable.as_deref(),
        meter: &tx.meter,
        size_max: tx.limits.reply_size_max,
    };
    let progress = index.progress(tables.slots());
    let base = tx.meter.size();
    let part = tx.meter.killable(|| index.contents.run(args, &view, progress));
    tx.meter.release_to(base);
    drop(readable);
    // The work of a query is not known, but it reads at most the whole index.
    tx.charge(0, index.contents.memory() as usize);
    tx.meter.result()?;
    match part {
        Ok(part) if tx.scope.asked.is_some() => reply.bulk(&part.encode()),
        Ok(part) => {
            let client = client_of(tx);
            let (cursors, meter) = tx.cursors();
            meter
                .killable(|| search::answer(args, vec![part], cursors, client, meter, reply))
                .unwrap_or_else(|error| reply.error(error));
        }
        Err(error) => reply.error(error),
    }
    Ok(())
}

pub(super) fn cursor<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let client = client_of(tx);
    let (cursors, meter) = tx.cursors();
    cursors.run(args, client, meter, reply).unwrap_or_else(|error| reply.error(error));
    Ok(())
}
