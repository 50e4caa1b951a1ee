//! Intersection, union and difference. A key that does not exist counts as an empty set.
//!
//! An intersection iterates over the smallest set and a difference over the first one, and both look those members up
//! in the other sets. A difference with many small sets sorts their members instead. A union sorts all members.
//! SUNIONCARD hashes them instead, so that it can stop at its limit.

use std::collections::BTreeSet;

use hashbrown::HashTable;

use crate::{
    command::types::words::charge_collection,
    command::{
        error::CommandError::{self, Fixed},
        room::Room,
        types::{
            hyperloglog,
            members::{self, Members},
            words::{Done, Reply, at_least, checked_key, count, is, key},
        },
    },
    store::strong::Kind::Set,
    tx::Tx,
};
use base::{meter::Meter, proto::Args};

pub(super) const INTERSECTION: u8 = 0;
pub(super) const UNION: u8 = 1;
pub(super) const DIFFERENCE: u8 = 2;

/// The steps for reading a member, or for looking it up in one set.
const MEMBER_STEPS: usize = 16;
/// The memory that a member of a reply takes while duplicates are removed.
const MEMORY_PER_MEMBER: usize = 128;
/// The memory that a member takes in the hash table of SUNIONCARD, while that doubles.
const MEMORY_PER_COUNTED: usize = 64;

/// SINTER, SUNION and SDIFF.
pub(super) fn show<'a, const HOW: u8>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (keys, seed) = (args.from(1), tx.rng.bits());
    look_up(tx, keys)?;
    let (sets, meter) = (operands::<HOW>(tx, keys), &tx.meter);
    let size = if HOW == UNION { MEMORY_PER_MEMBER } else { 2 * size_of::<&[u8]>() };
    let mut all =
        Vec::from_iter(result::<HOW>(&sets, meter).take_while(|_| meter.allocate(size).is_ok()));
    meter.result()?;
    if HOW == UNION {
        all = members::distinct(seed, all.into_iter());
    }
    Room::for_reply(tx).take_all(all.iter().map(|member| member.len()))?;
    reply.set(all.len());
    all.into_iter().for_each(|member| reply.bulk(member));
    Ok(())
}

/// SINTERSTORE, SUNIONSTORE and SDIFFSTORE.
pub(super) fn store<'a, const HOW: u8>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (target, keys, seed) = (key(tx, args, 1)?, args.from(2), tx.rng.bits());
    look_up(tx, keys)?;
    let (sets, meter) = (operands::<HOW>(tx, keys), &tx.meter);
    let fits = |member: &&[u8]| charge_collection(meter, 1, member.len()).is_ok();
    let pairs = result::<HOW>(&sets, meter).take_while(fits).map(|member| (member, &[][..]));
    let (head, mut edit) = members::build(seed, Set, pairs);
    let len = edit.steps().iter().count();
    tx.meter.result()?;
    tx.store_result(target, head, &mut edit);
    count(len, reply)
}

/// SINTERCARD, SUNIONCARD and SDIFFCARD.
pub(super) fn cardinality<'a, const HOW: u8>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let named = at_least(args, 1, 1, "ERR numkeys should be greater than 0")?;
    if named > args.len() - 2 {
        return Err(Fixed("ERR Number of keys can't be greater than number of args"));
    }
    let (keys, mut options) = (args.from(2).first(named), args.from(2 + named));
    let (mut limit, mut is_approximate) = (0, false);
    while let Some(option) = options.get(0) {
        if is(option, "limit") && options.len() > 1 {
            limit = at_least(options, 1, 0, "ERR LIMIT can't be negative")?;
            options = options.from(2);
        } else if HOW == UNION && is(option, "approx") {
            (is_approximate, options) = (true, options.from(1));
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let limit = if limit == 0 { usize::MAX } else { limit };
    look_up(tx, keys)?;
    let sets = operands::<HOW>(tx, keys);
    let members = result::<HOW>(&sets, &tx.meter);
    let len = if is_approximate {
        hyperloglog::estimate_distinct(members, limit)
    } else if HOW == UNION && sets.len() > 1 {
        count_distinct(tx, members, limit)
    } else {
        members.take(limit).count()
    };
    tx.meter.result()?;
    count(len, reply)
}

/// Counts the distinct members, up to `limit`. This ends early if the meter is exceeded.
fn count_distinct<'t>(tx: &Tx<'_>, members: impl Iterator<Item = &'t [u8]>, limit: usize) -> usize {
    let (mut seen, hash) = (HashTable::new(), |member: &&[u8]| tx.key(member).hash());
    for member in members {
        let len = seen.len();
        seen.entry(hash(&member), |other| *other == member, hash).or_insert(member);
        let is_new = seen.len() > len;
        if seen.len() == limit || (is_new && tx.meter.allocate(MEMORY_PER_COUNTED).is_err()) {
            break;
        }
    }
    seen.len()
}

fn look_up<'a>(tx: &mut Tx<'_>, keys: Args<'a>) -> Done<'a> {
    for key in keys.iter() {
        tx.read_collection(tx.key(checked_key(key)?), Set)?;
    }
    Ok(())
}

/// Returns the sets that affect the result, with the one to iterate over first. The keys must have been looked up.
fn operands<'t, const HOW: u8>(tx: &'t Tx<'_>, keys: Args<'_>) -> Vec<Members<'t>> {
    let set = |key| Members::of(tx.peek(tx.key(key)), Set);
    // A repeated key adds nothing, except that the first set of a difference may be subtracted from itself.
    let (mut seen, skipped) = (BTreeSet::new(), usize::from(HOW == DIFFERENCE));
    let others = keys.from(skipped).iter().filter(|key| seen.insert(*key)).map(set);
    let mut sets = Vec::from_iter(keys.first(skipped).iter().map(set));
    sets.extend(others.filter(|set| HOW == INTERSECTION || set.len() > 0));
    if HOW == INTERSECTION {
        sets.sort_by_key(|set| set.len());
    }
    sets
}

/// Iterates over the members of the result. For a union they may repeat. This ends early if the meter is
/// exceeded.
fn result<'t, const HOW: u8>(
    sets: &[Members<'t>],
    meter: &Meter,
) -> impl Iterator<Item = &'t [u8]> {
    let members = |set: &Members<'t>| set.pairs().map(|(member, _)| member);
    let (sources, mut others) =
        sets.split_at(if HOW == UNION { sets.len() } else { sets.len().min(1) });
    let spend = |member: &[u8], times: usize| {
        meter.spend(times * (MEMBER_STEPS + member.len() / 32)).is_ok()
    };
    let mut subtracted = Vec::new();
    if HOW == DIFFERENCE
        && has_few_to_subtract(sets.iter().map(|set| (set.len(), set.elements.size())))
    {
        let fits =
            |member: &&[u8]| meter.allocate(2 * size_of::<&[u8]>()).is_ok() && spend(member, 1);
        subtracted.extend(std::mem::take(&mut others).iter().flat_map(members).take_while(fits));
        subtracted.sort_unstable();
    }
    let all = sources.iter().flat_map(members);
    all.take_while(move |member| spend(member, 1 + others.len())).filter(move |member| {
        subtracted.binary_search(member).is_err()
            && others.iter().all(|set| set.value(member).is_some() == (HOW == INTERSECTION))
    })
}

/// Whether sorting the members of the other sets of a difference is less work than looking up each member of the first
/// set in each of them. `sets` yields the number of members and the size in bytes of each set.
pub(in crate::command::types) fn has_few_to_subtract(
    mut sets: impl ExactSizeIterator<Item = (usize, usize)>,
) -> bool {
    let (len, size) = sets.next().unwrap_or_default();
    let passes = sets.len().saturating_sub(1);
    let others = sets.fold((0, 0), |sum, (len, size)| (sum.0 + len, sum.1 + size));
    others.0 < len.saturating_mul(passes) || others.1 < size.saturating_mul(passes)
}
