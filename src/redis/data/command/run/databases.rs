//! Commands on whole databases, and the resolution of database numbers and names.

use super::words::{Done, count};
use crate::{
    audit::FlushKind,
    command::{
        error::CommandError::{self, Fixed},
        op::errors::NOT_AN_INTEGER,
        parse::{server, word},
    },
    store::strong::StrongDb,
    tx::Tx,
};
use base::{
    proto::{Args, integer, reply::ReplyWriter},
    record::Db,
    shards::SlotSet,
};

const OUT_OF_RANGE: &str = "ERR DB index is out of range";
const NOT_32_BITS: &str =
    "ERR value is out of range, value must between -2147483648 and 2147483647";
const NOT_STRONG: &str =
    crate::use_strong!("ERR the levels quorum and eventual can't be part of an atomic request; ");
const NOT_PERMITTED: &str = "NOPERM No permissions to access database";

/// The database that SELECT chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selected {
    /// [`Db::QUORUM`] or [`Db::EVENTUAL`].
    Level(Db),
    Strong(StrongDb),
}

impl Selected {
    /// The error for the numbers 1 and 2 while they are closed.
    pub const CLOSED: &str = "ERR databases 1 and 2 are closed, because these numbers used to select the levels \
        quorum and eventual. Open them with STRONGDATABASES all and copy their keys, in the steps that quorate status \
        prints. To stay at a level, select 1001 or 1002";

    /// Resolves a database number or the name of a consistency level. The numbers 1 and 2 are closed unless
    /// `all_are_strong` is set.
    ///
    /// # Errors
    /// If there is no such database, or its number is closed.
    pub fn of(word: &[u8], all_are_strong: bool) -> Result<Self, CommandError<'static>> {
        match Db::ALL.into_iter().find(|db| word.eq_ignore_ascii_case(db.name().as_bytes())) {
            Some(Db::STRONG) => Ok(Self::Strong(StrongDb::FIRST)),
            Some(level) => Ok(Self::Level(level)),
            None => Self::numbered(integer(word).ok_or(Fixed(NOT_AN_INTEGER))?, all_are_strong),
        }
    }

    /// Returns the database that `word` selects, if it is one of the numbers that can be closed.
    #[must_use]
    pub fn closable(word: &[u8]) -> Option<StrongDb> {
        match Self::of(word, true) {
            Ok(Self::Strong(db)) if Self::can_be_closed(db) => Some(db),
            Ok(_) | Err(_) => None,
        }
    }

    /// Whether the number of this database has selected a level in earlier releases.
    #[must_use]
    pub const fn can_be_closed(db: StrongDb) -> bool {
        matches!(db.number(), 1 | 2)
    }

    fn numbered(number: i64, all_are_strong: bool) -> Result<Self, CommandError<'static>> {
        let number = i32::try_from(number).map_err(|_| Fixed(NOT_32_BITS))?;
        match u8::try_from(number).ok().and_then(StrongDb::new) {
            Some(db) if Self::can_be_closed(db) && !all_are_strong => Err(Fixed(Self::CLOSED)),
            Some(db) => Ok(Self::Strong(db)),
            None => {
                let level = u16::try_from(number).ok().and_then(Db::selected_by);
                level.map(Self::Level).ok_or(Fixed(OUT_OF_RANGE))
            }
        }
    }

    fn usable(self, tx: &Tx<'_>) -> Result<StrongDb, CommandError<'static>> {
        match self {
            Self::Level(_) => Err(Fixed(NOT_STRONG)),
            Self::Strong(db) if tx.caller.may_use(db) => Ok(db),
            Self::Strong(_) => Err(Fixed(NOT_PERMITTED)),
        }
    }
}

/// Returns the strong database with this number, if the user may use it.
pub(crate) fn numbered(tx: &Tx<'_>, number: i64) -> Result<StrongDb, CommandError<'static>> {
    // A level refuses these commands anyway, and does not know whether the numbers 1 and 2 are open.
    Selected::numbered(number, tx.caller.all_are_strong || tx.is_leaderless())?.usable(tx)
}

pub(crate) fn select<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let selected = Selected::of(word(args, 1), tx.caller.all_are_strong)?;
    // A transaction in a weaker database can contain only a SELECT of that same database.
    if !tx.is_leaderless() {
        tx.db = selected.usable(tx)?;
    }
    reply.ok();
    Ok(())
}

pub(crate) fn dbsize<'a>(tx: &mut Tx<'_>, _: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let db = tx.db;
    let (shown, tables) = (tx.shown_slots(), tx.tables());
    let of_some = |slots: SlotSet| slots.iter().map(|slot| tables.keys.slot(db, slot).0).sum();
    count(shown.map_or_else(|| tables.keys.counts(db).keys as usize, of_some), reply)
}

pub(crate) fn flushdb<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: &mut ReplyWriter<'_>,
) -> Done<'a> {
    server::check_flush(args)?;
    tx.sign(FlushKind::Db(tx.db));
    tx.flush_all([tx.db]);
    reply.ok();
    Ok(())
}

/// Flushes the strong databases. The client's node flushes the weaker databases afterwards.
pub(crate) fn flushall<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: &mut ReplyWriter<'_>,
) -> Done<'a> {
    server::check_flush(args)?;
    tx.sign(FlushKind::All);
    tx.flush_all(StrongDb::all());
    reply.ok();
    Ok(())
}

pub(crate) fn swapdb<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let index = |at| integer(word(args, at)).filter(|number| i32::try_from(*number).is_ok());
    let first = index(1).ok_or(Fixed("ERR invalid first DB index"))?;
    let second = index(2).ok_or(Fixed("ERR invalid second DB index"))?;
    let (first, second) = (numbered(tx, first)?, numbered(tx, second)?);
    if first != second {
        tx.sign(FlushKind::Swap(first, second));
        tx.swap(first, second);
    }
    reply.ok();
    Ok(())
}
