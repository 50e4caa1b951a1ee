//! The requests of idempotent producers: the options IDMP and IDMPAUTO of XADD, XIDMPRECORD and XCFGSET. The module
//! `producers` has what they store.

use std::{num::NonZeroU64, ops::RangeInclusive};

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    changes::Changes,
    id::Id,
    layout::{EXTENDED_STREAM, Metadata},
    producers::{self, Idempotence, Place, Producer, Window},
    stream::Stream,
    words::NO_KEY,
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        parse::checked_value,
        types::words::{Checked, Done, Reply, is, key, number, word},
    },
    store::{Key, sequence::Edit, strong::CollectionHeader},
    tx::Tx,
};
use base::proto::Args;

const CONFLICT: &str = "ERR IID already exists for this producer with a different stream ID";

/// The option IDMP or IDMPAUTO of an XADD, by the index of the producer ID among the arguments.
#[derive(Clone, Copy, Debug)]
pub(super) enum IdmpOption {
    Given(u32),
    Hashed(u32),
}

/// An option of XCFGSET.
struct Setting {
    name: &'static str,
    values: RangeInclusive<u64>,
    if_repeated: &'static str,
    if_out_of_range: &'static str,
}

const SETTINGS: [Setting; 2] = [
    Setting {
        name: "idmp-duration",
        values: rdb::Producers::DURATIONS_S,
        if_repeated: "ERR IDMP-DURATION specified multiple times",
        if_out_of_range: "ERR IDMP-DURATION must be between 1 and 86400 seconds",
    },
    Setting {
        name: "idmp-maxsize",
        values: rdb::Producers::SIZES,
        if_repeated: "ERR IDMP-MAXSIZE specified multiple times",
        if_out_of_range: "ERR IDMP-MAXSIZE must be between 1 and 10000 entries",
    },
];

impl IdmpOption {
    /// Parses the option `name`, whose values begin at index `at`. Returns `None` if it is another word, or lacks a
    /// value. `earlier` is such an option that came before it.
    #[inline]
    pub(super) fn parse<'a>(
        tx: &Tx<'_>,
        name: &[u8],
        (args, at): (Args<'a>, usize),
        earlier: Option<Self>,
    ) -> Checked<'a, Option<Self>> {
        let (option, no_producer) = if is(name, "idmp") && at + 1 < args.len() {
            (Self::Given(at as u32), "ERR syntax error, IDMP requires a non-empty producer ID")
        } else if is(name, "idmpauto") && at < args.len() {
            (Self::Hashed(at as u32), "ERR syntax error, IDMPAUTO requires a non-empty producer ID")
        } else {
            return Ok(None);
        };
        if earlier.is_some() {
            return Err(Fixed("ERR syntax error, IDMP/IDMPAUTO specified multiple times"));
        }
        identifier(tx, (args, at), no_producer)?;
        if let Self::Given(_) = option {
            identifier(
                tx,
                (args, at + 1),
                "ERR syntax error, IDMP requires a non-empty idempotent ID",
            )?;
        }
        Ok(Some(option))
    }

    /// Number of arguments after the option's name.
    pub(super) const fn values(self) -> usize {
        match self {
            Self::Given(_) => 2,
            Self::Hashed(_) => 1,
        }
    }

    /// Returns the producer ID and the idempotent ID. That of IDMPAUTO is computed from `fields` into `buffer`.
    #[inline]
    pub(super) fn names<'a>(
        self,
        (args, fields): (Args<'a>, Args<'_>),
        buffer: &'a mut [u8; 16],
    ) -> (&'a [u8], &'a [u8]) {
        match self {
            Self::Given(at) => (word(args, at as usize), word(args, at as usize + 1)),
            Self::Hashed(at) => {
                *buffer = hash_of(fields).to_le_bytes();
                (word(args, at as usize), buffer)
            }
        }
    }
}

/// Returns the idempotent ID of an entry's fields, whatever their order. It must be the one that Redis computes on a
/// little-endian machine, because such IDs travel between the two in RDB files and replication streams.
fn hash_of(fields: Args<'_>) -> u128 {
    let (mut sums, mut parity, mut joined) = ([0_u64; 2], 0, SmallVec::<u8, 256>::new());
    for (name, value) in fields.pairs() {
        joined.clear();
        for part in [name, &(name.len() as u64).to_le_bytes(), value] {
            joined.extend_from_slice_copy(part);
        }
        let hash = xxh3_128(&joined);
        sums = [sums[0].wrapping_add(hash as u64), sums[1].wrapping_add((hash >> 64) as u64)];
        parity ^= hash;
    }
    let low = sums[0] ^ ((parity >> 64) as u64).rotate_left(1);
    let high = sums[1] ^ (parity as u64).rotate_left(1);
    u128::from(high) << 64 | u128::from(low)
}

/// Stores a producer that the stream lacks, and creates the stream if there is none. Returns the place of the
/// producer's first idempotent ID, which the command must go on to record.
#[cold]
pub(super) fn add_producer<'a>(
    tx: &mut Tx<'_>,
    key: Key<'_>,
    (producer, name): (&[u8], &[u8]),
) -> Checked<'a, Place> {
    tx.check_upgraded()?;
    let (stream, mut changes) = (Stream::again(tx, key), Changes::default());
    let own = Idempotence::of(stream);
    own.add_producer(producer, &mut changes);
    let deadline = NonZeroU64::new(own.window.end_ms(tx.options.wall_ms));
    if stream.exists() {
        let mut edit = changes.edit(stream);
        tx.extend_stream(key, |old| old.into_iter().chain(deadline).min());
        tx.edit_quietly(key, &mut edit);
    } else {
        changes.put_metadata(Metadata::default());
        let mut edit = changes.edit(stream);
        tx.edit(key, CollectionHeader { deadline, ..EXTENDED_STREAM }, &mut edit);
    }
    // A node that does not lead has stored nothing. It has stopped the request, so no client gets this error.
    Place::find(Stream::again(tx, key), producer, name).ok_or(NO_KEY)
}

/// Counts an XADD that has added nothing, because its idempotent ID is known.
#[cold]
pub(super) fn count_duplicate(tx: &mut Tx<'_>, key: Key<'_>) {
    let (stream, mut changes) = (Stream::again(tx, key), Changes::default());
    let mut own = Idempotence::of(stream);
    own.duplicates = own.duplicates.saturating_add(1);
    own.put(&mut changes);
    let mut edit = changes.edit(stream);
    tx.edit_quietly(key, &mut edit);
}

/// Removes the IDs of a producer that no longer count.
#[inline(never)]
pub(super) fn prune(tx: &mut Tx<'_>, key: Key<'_>, producer: Producer) {
    let edit = producer.prune(Stream::again(tx, key), tx.options.wall_ms);
    tx.tidy_stream(key, &edit);
}

pub(super) fn xidmprecord<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let id = Id::parse(word(args, 4))?;
    let producer = identifier(tx, (args, 2), "ERR producer ID must be non-empty")?;
    let name = identifier(tx, (args, 3), "ERR idempotent ID must be non-empty")?;
    // The source of a following cluster is right, even if this copy has an older entry for the ID, or lacks the entry.
    let (key, wall_ms, obeys) = (key(tx, args, 1)?, tx.options.wall_ms, tx.is_from_source());
    let stream = existing(tx, key)?;
    if stream.entry(id).is_none() && !obeys {
        return Err(Fixed("ERR No such message in stream"));
    }
    let place = match Place::find(stream, producer, name) {
        Some(place) => place,
        None => add_producer(tx, key, (producer, name))?,
    };
    match place.entry(wall_ms) {
        Some(known) if known == id => {}
        Some(_) if !obeys => return Err(Fixed(CONFLICT)),
        Some(_) | None => {
            let edit = &mut Edit::new();
            let due = place.record(id, edit);
            tx.edit_quietly(key, edit);
            if let Some(producer) = due {
                prune(tx, key, producer);
            }
        }
    }
    reply.ok();
    Ok(())
}

pub(super) fn xcfgset<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let key = key(tx, args, 1)?;
    let stream = existing(tx, key)?;
    let ([duration_s, ids_max], own) = (parse_settings(args)?, Idempotence::of(stream));
    let window = Window {
        duration_s: duration_s.unwrap_or(own.window.duration_s),
        ids_max: ids_max.unwrap_or(own.window.ids_max),
    };
    if window != own.window {
        let mut changes = Changes::default();
        own.reset(stream, window, &mut changes);
        let (edit, count) = (changes.edit(stream), producers::producers(stream).len());
        tx.check_upgraded()?;
        tx.outcome.charge(count, 0);
        tx.extend_stream(key, |_| None);
        tx.tidy_stream(key, &edit);
    }
    reply.ok();
    Ok(())
}

/// Returns the value that XCFGSET gives for each of the `SETTINGS`.
fn parse_settings(args: Args<'_>) -> Checked<'_, [Option<u64>; 2]> {
    let mut given = [None; 2];
    for at in (2..args.len()).step_by(2) {
        let mut all = SETTINGS.iter().zip(&mut given);
        let found = all.find(|(setting, _)| is(word(args, at), setting.name));
        let (setting, value) = found.filter(|_| at + 1 < args.len()).ok_or(CommandError::Syntax)?;
        if value.is_some() {
            return Err(Fixed(setting.if_repeated));
        }
        *value = u64::try_from(number(args, at + 1)?).ok().filter(|it| setting.values.contains(it));
        if value.is_none() {
            return Err(Fixed(setting.if_out_of_range));
        }
    }
    if given == [None; 2] {
        return Err(Fixed("ERR At least one parameter must be specified"));
    }
    Ok(given)
}

fn existing<'a, 't>(tx: &'t mut Tx<'_>, key: Key<'_>) -> Checked<'a, Stream<'t>> {
    Some(Stream::to_change(tx, key)?).filter(|stream| stream.exists()).ok_or(NO_KEY)
}

/// Returns the argument at `index`, validated as a producer ID or an idempotent ID.
#[inline]
fn identifier<'a>(
    tx: &Tx<'_>,
    (args, index): (Args<'a>, usize),
    if_empty: &'static str,
) -> Checked<'a, &'a [u8]> {
    match word(args, index) {
        [] => Err(Fixed(if_empty)),
        identifier => checked_value(identifier, tx.options.limits.value_size_max),
    }
}
