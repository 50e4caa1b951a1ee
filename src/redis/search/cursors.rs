//! The cursors of FT.AGGREGATE on one node.
//!
//! A cursor holds the unread rows of a finished aggregation, so later writes do not affect it. The rows were selected
//! with the rights of one user, and only that owner can read them.

use std::collections::BTreeMap;

use base::{
    meter::Meter,
    proto::{Args, reply::ReplyWriter},
};

use crate::{
    aggregate::steps::Table,
    error::{Result, ResultLimit, at_most, fault},
    info::CursorCounts,
    limits::{CURSORS_MAX, CURSORS_SIZE_MAX},
    pausing::PausingMeter,
    reply::write_rows,
    request::CursorOptions,
    value::{Row, parse_count, size_of_rows},
    words::Words,
};

/// JavaScript and Lua hold integers up to this one exactly.
const ID_MAX: u64 = (1 << 53) - 1;

/// Who asks, and when.
#[derive(Clone, Copy, Debug)]
pub struct Client {
    pub owner: u64,
    pub now_ms: u64,
    /// Random bits for the id of a new cursor.
    pub random: u64,
    /// The maximum bytes of a result.
    pub size_max: usize,
    /// Whether the client is connected to another node. It can't read a cursor here, so it gets all rows at once.
    pub is_remote: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Cursors {
    open: BTreeMap<u64, Cursor>,
    /// No cursor expires before this time.
    next_expiry_ms: u64,
}

#[derive(Clone, Debug)]
struct Cursor {
    /// The name or alias by which the request has named its index.
    index: Box<[u8]>,
    owner: u64,
    options: CursorOptions,
    expiry_ms: u64,
    total: u64,
    rows: std::vec::IntoIter<Row>,
    /// The bytes of `rows`.
    size: usize,
}

impl Cursors {
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Runs a whole FT.CURSOR READ or FT.CURSOR DEL request. After an error nothing is written.
    pub fn run(
        &mut self,
        args: Args<'_>,
        client: Client,
        meter: &Meter,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<()> {
        self.expire(client.now_ms);
        let id = id_in(args).ok_or_else(|| fault!("Bad cursor ID"))?;
        let cursor = self.open.get_mut(&id).filter(|cursor| cursor.owner == client.owner);
        match (Words(args).peek(1).as_str(), cursor) {
            ("DEL", Some(_)) => {
                self.open.remove(&id);
                reply.ok();
            }
            ("DEL", None) => return Err(fault!("Cursor does not exist")),
            ("READ", Some(cursor)) => {
                let (mut words, mut options) = (Words(args.from(4)), cursor.options);
                if words.eat("COUNT") {
                    options.parse_count(&mut words)?;
                }
                if !words.0.is_empty() {
                    return Err(fault!("Unknown argument `{}`", words.peek(0)));
                }
                let (rows, meter) = (cursor.rows.as_slice(), &PausingMeter::never(meter));
                let size = size_of_rows(&rows[..options.count.min(rows.len())], meter);
                ResultLimit { size_max: usize::MAX, meter }.check(size)?;
                cursor.options = options;
                if !cursor.read(id, client.now_ms, reply) {
                    self.open.remove(&id);
                }
            }
            ("READ", None) => return Err(fault!("Cursor not found")),
            _ => return Err(fault!("Unknown subcommand")),
        }
        Ok(())
    }

    pub(crate) fn counts(&self, index: &[u8]) -> CursorCounts {
        let of_index = self.open.values().filter(|cursor| *cursor.index == *index).count();
        CursorCounts { all: self.open.len(), of_index }
    }

    /// Closes the cursors that were idle for too long.
    pub fn expire(&mut self, now_ms: u64) {
        if now_ms >= self.next_expiry_ms {
            self.open.retain(|_, cursor| cursor.expiry_ms > now_ms);
            self.next_expiry_ms =
                self.open.values().map(|cursor| cursor.expiry_ms).min().unwrap_or(u64::MAX);
        }
    }

    /// Writes the first rows, and keeps the others. All have `size` bytes.
    pub(crate) fn open(
        &mut self,
        index: &[u8],
        (table, size): (Table, usize),
        mut options: CursorOptions,
        client: Client,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<()> {
        self.expire(client.now_ms);
        if client.is_remote {
            options.count = usize::MAX;
        }
        if table.rows.len() > options.count {
            let held: usize = self.open.values().map(|cursor| cursor.size).sum();
            at_most(self.open.len() + 1, CURSORS_MAX, "open cursors")?;
            at_most(held + size, CURSORS_SIZE_MAX, "bytes in open cursors")?;
        }
        let mut id = client.random % ID_MAX + 1;
        while self.open.contains_key(&id) {
            id = id % ID_MAX + 1;
        }
        let rows = table.rows.into_iter();
        let mut cursor = Cursor {
            index: index.into(),
            owner: client.owner,
            options,
            expiry_ms: 0,
            total: table.total,
            rows,
            size,
        };
        if cursor.read(id, client.now_ms, reply) {
            self.next_expiry_ms = self.next_expiry_ms.min(cursor.expiry_ms);
            self.open.insert(id, cursor);
        }
        Ok(())
    }
}

impl Cursor {
    /// Writes the next rows, and returns whether more remain.
    fn read(&mut self, id: u64, now_ms: u64, reply: &mut ReplyWriter<'_>) -> bool {
        let rows: Vec<Row> = self.rows.by_ref().take(self.options.count).collect();
        // The slots of the rows stay allocated until the cursor closes.
        self.size -= rows.iter().map(Row::size).sum::<usize>() - size_of_val(&rows[..]);
        self.expiry_ms = now_ms.saturating_add(self.options.idle_ms);
        let has_more = self.rows.len() > 0;
        reply.array(2);
        write_rows(self.total, &rows, &PausingMeter::never(&Meter::unlimited()), reply);
        reply.integer(if has_more { id as i64 } else { 0 });
        has_more
    }
}

fn id_in(args: Args<'_>) -> Option<u64> {
    Some(parse_count(args.get(3)?)? as u64)
}
