//! The commands that add and remove entries: XADD, XTRIM, XDEL and XSETID.

use super::{
    changes::Changes,
    id::Id,
    layout::{Metadata, STREAM},
    nodes::{NODE_LEN_MAX, in_whole_nodes},
    stream::Stream,
    words::NO_KEY,
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        parse::{checked_value, wrong_count},
        types::words::{Checked, Done, Reply, count, is, key, number, word},
    },
    messages::Events,
    store::sequence::Edit,
    tx::Tx,
};
use base::proto::Args;

const DEFAULT_LIMIT: usize = 100 * NODE_LEN_MAX;
/// Finding the end of a node for trimming with `~` takes time, so in a long stream XADD looks for it only once in this
/// many entries. The number is prime, because some applications trim with only every second or third entry.
const STRIDE: usize = 7;
const SHORT_LEN_MAX: usize = 2 * NODE_LEN_MAX;
/// Maximum total size of an entry's names and values in bytes, as in Redis. Only a script can assemble a larger entry.
const ENTRY_SIZE_MAX: usize = 1 << 30;

const TWO_RULES: &str =
    "ERR syntax error, MAXLEN and MINID options at the same time are not compatible";
const LIMIT_ALONE: &str =
    "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy";
const LIMIT_EXACT: &str = "ERR syntax error, LIMIT cannot be used without the special ~ option";
const NO_RULE: &str = "ERR syntax error, XTRIM must be called with a trimming strategy";
const EXHAUSTED: &str =
    "ERR The stream has exhausted the last possible ID, unable to add more items";
const NOT_ABOVE: &str =
    "ERR The ID specified in XADD is equal or smaller than the target stream top item";
const BELOW_GIVEN: &str =
    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id";
const BELOW_DELETED: &str =
    "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id";
const BELOW_TOP: &str = "ERR The ID specified in XSETID is smaller than the target stream top item";
const BELOW_LEN: &str =
    "ERR The entries_added specified in XSETID is smaller than the target stream length";

/// The options of XADD and XTRIM.
#[derive(Clone, Copy, Debug, Default)]
struct Options {
    keep: Option<TrimLimit>,
    is_rough: bool,
    limit: Option<usize>,
    must_exist: bool,
    id: NewId,
    /// The index of the first argument after the options, where the fields of XADD start.
    end: usize,
}

#[derive(Clone, Copy, Debug)]
enum TrimLimit {
    From(Id),
    Last(usize),
}

#[derive(Clone, Copy, Debug, Default)]
enum NewId {
    #[default]
    Any,
    Exactly(Id),
    InMs(u64),
}

pub(super) fn xadd<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let options = Options::parse(args, true)?;
    let fields = args.from(options.end);
    if fields.is_empty() || fields.len() % 2 == 1 {
        return Err(wrong_count(args));
    } else if matches!(options.id, NewId::Exactly(Id::MIN)) {
        return Err(Fixed("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let mut size = 0;
    for word in fields.iter() {
        size += checked_value(word, tx.limits.value_size_max)?.len();
    }
    if size > ENTRY_SIZE_MAX {
        return Err(Fixed("ERR Elements are too large to be stored"));
    }
    let (key, wall_ms, edit) = (key(tx, args, 1)?, tx.wall_ms, &mut Edit::new());
    let stream = Stream::to_change(tx, key)?;
    if !stream.exists() {
        if options.must_exist {
            reply.null();
            return Ok(());
        }
        edit.push(&[&Metadata::default().element()]);
    }
    let metadata = stream.metadata();
    let id = options.id.behind(metadata.last_id, wall_ms)?;
    let has_new_shape = stream.shapes().push(id, fields.pairs(), edit).is_some();
    let trimmed = options.trimmed(stream, Some(id)).filter(|(_, removed)| *removed > 0);
    if let Some((first, removed)) = trimmed {
        // The metadata of a new stream and a new shape each shift the entries by one rank.
        let first = first.max(1) + usize::from(has_new_shape);
        trim((first, removed), Metadata { last_id: id, ..metadata }, edit);
    }
    tx.edit(key, STREAM, edit);
    tx.notify((Events::STREAM, "xadd"), key);
    trimmed.into_iter().for_each(|_| tx.notify((Events::STREAM, "xtrim"), key));
    id.write(reply);
    Ok(())
}

pub(super) fn xtrim<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (options, key, edit) = (Options::parse(args, false)?, key(tx, args, 1)?, &mut Edit::new());
    let stream = Stream::to_change(tx, key)?;
    let (first, removed) = options.trimmed(stream, None).unwrap_or_default();
    if removed > 0 {
        trim((first, removed), stream.metadata(), edit);
    }
    tx.edit(key, STREAM, edit);
    count(removed, reply)
}

fn trim((first, count): (usize, usize), metadata: Metadata, edit: &mut Edit) {
    edit.remove(first..first + count);
    let removed = metadata.removed.saturating_add(count as u64);
    edit.replace(0, &[&Metadata { removed, ..metadata }.element()]);
}

pub(super) fn xdel<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (key, mut changes, mut deleted) = (key(tx, args, 1)?, Changes::default(), 0_usize);
    let stream = Stream::to_change(tx, key)?;
    if !stream.exists() {
        return count(deleted, reply);
    }
    let mut metadata = stream.metadata();
    for id in args.from(2).iter().map(Id::parse) {
        let id = id?;
        if stream.entry(id).is_some() && changes.remove_entry(id) {
            metadata.max_deleted_id = metadata.max_deleted_id.max(id);
            metadata.removed = metadata.removed.saturating_add(1);
            deleted += 1;
        }
    }
    if deleted > 0 {
        changes.put_metadata(metadata);
    }
    let mut edit = changes.edit(stream);
    tx.edit(key, STREAM, &mut edit);
    count(deleted, reply)
}

pub(super) fn xsetid<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (last_id, mut added, mut deleted) = (Id::parse(word(args, 2))?, None, Id::MIN);
    for at in (3..args.len()).step_by(2) {
        match word(args, at) {
            _ if at + 1 == args.len() => return Err(CommandError::Syntax),
            option if is(option, "entriesadded") => {
                added = Some(unsigned(args, at + 1, "ERR entries_added must be positive")? as u64);
            }
            option if is(option, "maxdeletedid") => {
                deleted = Id::parse(word(args, at + 1))?;
                if last_id < deleted {
                    return Err(Fixed(BELOW_GIVEN));
                }
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    let (key, edit) = (key(tx, args, 1)?, &mut Edit::new());
    let stream =
        Some(Stream::to_change(tx, key)?).filter(|stream| stream.exists()).ok_or(NO_KEY)?;
    let (metadata, len) = (stream.metadata(), stream.entries().len() as u64);
    if last_id < metadata.max_deleted_id {
        return Err(Fixed(BELOW_DELETED));
    } else if last_id < stream.top_id() {
        return Err(Fixed(BELOW_TOP));
    }
    let removed = added.map_or(Some(metadata.removed), |added| added.checked_sub(len));
    let removed = removed.ok_or(Fixed(BELOW_LEN))?;
    let max_deleted_id = if deleted == Id::MIN { metadata.max_deleted_id } else { deleted };
    edit.replace(0, &[&Metadata { last_id, max_deleted_id, removed, ..metadata }.element()]);
    tx.edit_quietly(key, edit);
    reply.ok();
    Ok(())
}

/// Parses the argument at `index` as an integer. `error` is returned if it is negative.
fn unsigned<'a>(args: Args<'_>, index: usize, error: &'static str) -> Checked<'a, usize> {
    usize::try_from(number(args, index)?).map_err(|_| Fixed(error))
}

impl Options {
    /// Parses the options of XADD if `adds` is set, and otherwise of XTRIM. The options of XADD end with the new
    /// entry's ID.
    #[inline]
    fn parse<'a>(args: Args<'_>, adds: bool) -> Checked<'a, Self> {
        let (mut options, mut at) = (Self::default(), 2);
        while let Some(option) = args.get(at) {
            at += 1;
            let has_value = at < args.len();
            if has_value && (is(option, "maxlen") || is(option, "minid")) {
                if options.keep.is_some() {
                    return Err(Fixed(TWO_RULES));
                } else if at + 1 < args.len() && matches!(word(args, at), b"~" | b"=") {
                    (options.is_rough, at) = (word(args, at) == b"~", at + 1);
                }
                options.keep = Some(if is(option, "minid") {
                    TrimLimit::From(Id::parse(word(args, at))?)
                } else {
                    TrimLimit::Last(unsigned(args, at, "ERR The MAXLEN argument must be >= 0.")?)
                });
                at += 1;
            } else if has_value && is(option, "limit") {
                options.limit = Some(unsigned(args, at, "ERR The LIMIT argument must be >= 0.")?);
                at += 1;
            } else if !adds {
                return Err(CommandError::Syntax);
            } else if is(option, "nomkstream") {
                options.must_exist = true;
            } else {
                options.id = NewId::parse(option)?;
                break;
            }
        }
        match (options.keep, options.limit) {
            (None, Some(1..)) => Err(Fixed(LIMIT_ALONE)),
            (None, _) if !adds => Err(Fixed(NO_RULE)),
            (_, Some(_)) if !options.is_rough => Err(Fixed(LIMIT_EXACT)),
            _ => Ok(Self { end: at, ..options }),
        }
    }

    /// Returns the rank of the first entry and the number of entries to trim from there, once the entry `added` has
    /// been added. Returns `None` without MAXLEN or MINID.
    #[inline]
    fn trimmed(self, stream: Stream<'_>, added: Option<Id>) -> Option<(usize, usize)> {
        let (keep, entries) = (self.keep?, stream.entries());
        let len = entries.len() + usize::from(added.is_some());
        let excess = match keep {
            TrimLimit::From(least) => {
                let kept = stream.entries_in(least..=Id::MAX).len();
                len - kept - usize::from(added >= Some(least))
            }
            TrimLimit::Last(count_max) => len.saturating_sub(count_max),
        };
        let allowed = match self.limit.unwrap_or(DEFAULT_LIMIT) {
            limit @ 1.. if self.is_rough => excess.min(limit),
            _ => excess,
        };
        if !self.is_rough || allowed == len {
            return Some((entries.start, allowed));
        }
        let is_between = (STRIDE..NODE_LEN_MAX).contains(&allowed) && allowed % STRIDE > 0;
        let waits = allowed == 0 || (added.is_some() && len > SHORT_LEN_MAX && is_between);
        Some((entries.start, if waits { 0 } else { in_whole_nodes(stream, allowed) }))
    }
}

impl NewId {
    #[inline]
    fn parse<'a>(text: &[u8]) -> Checked<'a, Self> {
        match text {
            b"*" => Ok(Self::Any),
            [ms @ .., b'-', b'*'] if !ms.contains(&b'-') => Ok(Self::InMs(Id::parse(ms)?.ms)),
            _ => Id::parse(text).map(Self::Exactly),
        }
    }

    #[inline]
    fn behind<'a>(self, last: Id, wall_ms: u64) -> Checked<'a, Id> {
        let next = last.next().ok_or(Fixed(EXHAUSTED))?;
        let id = match self {
            Self::Any => next.max(Id { ms: wall_ms, seq: 0 }),
            Self::Exactly(id) => id,
            Self::InMs(ms) => Id { ms, seq: if ms == next.ms { next.seq } else { 0 } },
        };
        if id < next { Err(Fixed(NOT_ABOVE)) } else { Ok(id) }
    }
}
