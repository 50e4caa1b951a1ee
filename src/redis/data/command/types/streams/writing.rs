//! The commands that change the ends of a stream: XADD, XTRIM and XSETID.

use super::{
    changes::Changes,
    id::Id,
    idempotence::{self, IdmpOption},
    layout::{Group, Metadata, STREAM},
    nodes::{NODE_LEN_MAX, in_whole_nodes},
    producers::Place,
    references::{Policy, References},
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
    store::{Key, sequence::Edit},
    tx::Tx,
};
use base::{
    probe::{Mutant, planted},
    proto::Args,
};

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
const IDMP_WITH_ID: &str =
    "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs";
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
    policy: Option<Policy>,
    must_exist: bool,
    idmp: Option<IdmpOption>,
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
    let options = Options::parse(args, true, tx)?;
    let fields = args.from(options.end);
    if fields.is_empty() || fields.len() % 2 == 1 {
        return Err(wrong_count(args));
    } else if matches!(options.id, NewId::Exactly(Id::MIN)) {
        return Err(Fixed("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let mut size = 0;
    for word in fields.iter() {
        size += checked_value(word, tx.options.limits.value_size_max)?.len();
    }
    if size > ENTRY_SIZE_MAX {
        return Err(Fixed("ERR Elements are too large to be stored"));
    }
    let (key, wall_ms, edit) = (key(tx, args, 1)?, tx.options.wall_ms, &mut Edit::new());
    if let Some(idmp) = options.idmp {
        let buffer = &mut Default::default();
        return add_once(
            tx,
            (key, idmp.names((args, fields), buffer)),
            (&options, fields),
            edit,
            reply,
        );
    }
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
    let (first, removed) = options.trimmed(stream, Some(id)).unwrap_or_default();
    if removed > 0 {
        // The metadata of a new stream and a new shape each shift the entries by one rank.
        let first = first.max(1) + usize::from(has_new_shape);
        trim((first, removed), Metadata { last_id: id, ..metadata }, edit);
    }
    tx.edit(key, STREAM, edit);
    finish_adding(tx, (key, &options), removed);
    id.write(reply);
    Ok(())
}

/// Runs XADD with IDMP or IDMPAUTO. `names` are the producer ID and the idempotent ID.
#[inline(never)]
fn add_once<'a>(
    tx: &mut Tx<'_>,
    (key, names): (Key<'_>, (&[u8], &[u8])),
    (options, fields): (&Options, Args<'_>),
    edit: &mut Edit,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let wall_ms = tx.options.wall_ms;
    let mut stream = Stream::to_change(tx, key)?;
    if options.must_exist && !stream.exists() {
        reply.null();
        return Ok(());
    }

    // Answer a duplicate with the ID of its entry. Only a source gives an ID, and it has added that entry.
    let place = Place::find(stream, names.0, names.1);
    let known = place.as_ref().and_then(|place| place.entry(wall_ms));
    if let (Some(id), NewId::Any) = (known, options.id)
        && !planted(Mutant::AddsDuplicate)
    {
        idempotence::count_duplicate(tx, key);
        id.write(reply);
        return Ok(());
    }

    // Choose the ID before anything changes, because that may fail.
    let metadata = stream.metadata();
    let id = options.id.behind(metadata.last_id, wall_ms)?;
    let place = if let Some(place) = place {
        place
    } else {
        let place = idempotence::add_producer(tx, key, names)?;
        stream = Stream::again(tx, key);
        place
    };

    // Record the idempotent ID, add the entry and trim, all in one edit. But a replica can record the ID only while it
    // has the entry, so a second edit trims if that takes the new entry too.
    let due = place.record(id, edit);
    let has_new_shape = stream.shapes().push(id, fields.pairs(), edit).is_some();
    let (first, removed) = options.trimmed(stream, Some(id)).unwrap_or_default();
    if removed > 0 {
        if first + removed > stream.all.len() {
            tx.edit(key, STREAM, edit);
        }
        let first = first + place.growth() + usize::from(has_new_shape);
        trim((first, removed), Metadata { last_id: id, ..metadata }, edit);
    }
    tx.edit(key, STREAM, edit);
    if let Some(producer) = due {
        idempotence::prune(tx, key, producer);
    }
    finish_adding(tx, (key, options), removed);
    id.write(reply);
    Ok(())
}

/// Publishes the events of an XADD that has trimmed `removed` entries, and trims if that concerns the groups.
#[inline(always)]
fn finish_adding(tx: &mut Tx<'_>, (key, options): (Key<'_>, &Options), mut removed: usize) {
    tx.notify((Events::STREAM, "xadd"), key);
    if options.minds_groups() {
        removed = options.trim_with_groups(tx, key);
    }
    if removed > 0 {
        tx.notify((Events::STREAM, "xtrim"), key);
    }
}

pub(super) fn xtrim<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (options, key, edit) =
        (Options::parse(args, false, tx)?, key(tx, args, 1)?, &mut Edit::new());
    let stream = Stream::to_change(tx, key)?;
    if options.minds_groups() {
        return count(options.trim_with_groups(tx, key), reply);
    }
    let (first, removed) = options.trimmed(stream, None).unwrap_or_default();
    if removed > 0 {
        trim((first, removed), stream.metadata(), edit);
    }
    tx.edit(key, STREAM, edit);
    count(removed, reply)
}

fn trim((first, count): (usize, usize), metadata: Metadata, edit: &mut Edit) {
    edit.remove(first..first + count);
    count_trimmed(count, metadata, edit);
}

fn count_trimmed(count: usize, metadata: Metadata, edit: &mut Edit) {
    let removed = metadata.removed.saturating_add(count as u64);
    edit.replace(0, &[&Metadata { removed, ..metadata }.element()]);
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
    let (key, mut changes) = (key(tx, args, 1)?, Changes::default());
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
    changes.put_metadata(Metadata { last_id, max_deleted_id, removed, ..metadata });

    // A lower count of added entries also limits the count that each group has read.
    let groups = if removed < metadata.removed { stream.groups().len() } else { 0 };
    for (name, group) in stream.groups().take(groups).filter(|it| it.1.entries_read > added) {
        changes.put_group(&name, Group { entries_read: added, ..group });
    }
    let mut edit = changes.edit(stream);
    tx.outcome.charge(groups, 0);
    tx.edit_quietly(key, &mut edit);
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
    fn parse<'a>(args: Args<'a>, adds: bool, tx: &Tx<'_>) -> Checked<'a, Self> {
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
            } else if adds && option == b"*" {
                break;
            } else if let (None, Some(policy)) = (options.policy, Policy::parse(option)) {
                options.policy = Some(policy);
            } else if !adds {
                return Err(CommandError::Syntax);
            } else if is(option, "nomkstream") {
                options.must_exist = true;
            } else if let Some(idmp) = IdmpOption::parse(tx, option, (args, at), options.idmp)? {
                (options.idmp, at) = (Some(idmp), at + idmp.values());
            } else {
                options.id = NewId::parse(option)?;
                if options.idmp.is_some() && !tx.is_from_source() {
                    return Err(Fixed(IDMP_WITH_ID));
                }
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

    /// Whether the request trims with DELREF or ACKED.
    #[inline]
    const fn minds_groups(self) -> bool {
        self.keep.is_some() && matches!(self.policy, Some(Policy::DelRef | Policy::Acked))
    }

    /// Trims with DELREF or ACKED, and returns the number of entries removed. As in Redis, `~` does not round that
    /// number down to whole nodes, unless the LIMIT is reached.
    fn trim_with_groups(self, tx: &mut Tx<'_>, key: Key<'_>) -> usize {
        let Some(keep) = self.keep else { return 0 };
        let stream = Stream::again(tx, key);
        let entries = stream.entries();
        let excess = keep.excess(stream, entries.len(), None);
        let allowed = match self.limit.unwrap_or(DEFAULT_LIMIT) {
            limit @ 1.. if self.is_rough && limit < entries.len().min(excess + NODE_LEN_MAX) => {
                excess.min(in_whole_nodes(stream, limit))
            }
            _ => excess,
        };
        if allowed == 0 {
            return 0;
        }
        let (references, mut changes, edit) =
            (References::of(stream), Changes::default(), &mut Edit::new());
        let mut removed = allowed;
        if self.policy == Some(Policy::Acked) {
            // Under MAXLEN, a later entry goes in place of each one to which a group refers.
            let len = if matches!(keep, TrimLimit::Last(_)) { entries.len() } else { excess };
            let runs =
                references.free_among(entries.start..entries.start + len, allowed, &tx.meter);
            removed = runs.iter().map(ExactSizeIterator::len).sum();
            runs.into_iter().rev().for_each(|run| edit.remove(run));
        } else {
            references.remove_all(entries.start..entries.start + allowed, &mut changes);
            edit.remove(entries.start..entries.start + allowed);
        }
        if removed > 0 {
            count_trimmed(removed, stream.metadata(), edit);
        }
        // The elements of the groups come before the entries, so trimming leaves their ranks as they are.
        let (of_groups, groups) = (&mut changes.edit(stream), references.group_count());
        tx.outcome.charge(removed.max(1) * groups, 0);
        tx.edit(key, STREAM, edit);
        tx.edit(key, STREAM, of_groups);
        removed
    }

    /// Returns the rank of the first entry and the number of entries to trim from there, once the entry `added` has
    /// been added. Returns `None` without MAXLEN or MINID, and with DELREF or ACKED.
    #[inline]
    fn trimmed(self, stream: Stream<'_>, added: Option<Id>) -> Option<(usize, usize)> {
        let (keep, entries) = (self.keep.filter(|_| !self.minds_groups())?, stream.entries());
        let len = entries.len() + usize::from(added.is_some());
        let excess = keep.excess(stream, len, added);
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

impl TrimLimit {
    /// Returns how many of the `len` entries are beyond the limit. They include `added`, which is not stored yet.
    #[inline]
    fn excess(self, stream: Stream<'_>, len: usize, added: Option<Id>) -> usize {
        match self {
            Self::From(least) => {
                let kept = stream.entries_in(least..=Id::MAX).len();
                len - kept - usize::from(added >= Some(least))
            }
            Self::Last(count_max) => len.saturating_sub(count_max),
        }
    }
}

impl NewId {
    /// Parses an ID other than `*`.
    #[inline]
    fn parse<'a>(text: &[u8]) -> Checked<'a, Self> {
        match text {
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
