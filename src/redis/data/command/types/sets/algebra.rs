//! Intersection, union and difference. A key that does not exist counts as an empty set.
//!
//! An intersection iterates over the smallest set and a difference over the first one, and both look those members up
//! in the other sets. A difference with many small sets sorts their members instead. A union sorts all members.

use std::{cell::Cell, collections::BTreeSet};

use crate::{
    command::{
        error::CommandError::{self, Fixed},
        room::Room,
        types::{
            members::{self, Members},
            words::{Done, Reply, at_least, checked_key, count, is, key, word},
        },
    },
    store::strong::Kind::Set,
    tx::Tx,
};
use base::proto::Args;

pub(super) const INTERSECTION: u8 = 0;
pub(super) const UNION: u8 = 1;
pub(super) const DIFFERENCE: u8 = 2;

/// Counts the members that an operation reads or looks up, and their bytes.
#[derive(Debug, Default)]
struct Work(Cell<(usize, usize)>);

impl Work {
    fn add(&self, member: &[u8], times: usize) {
        self.0.update(|(members, bytes)| (members + times, bytes + times * member.len()));
    }

    fn charge(&self, tx: &mut Tx<'_>) {
        let (members, bytes) = self.0.get();
        tx.charge(members, bytes);
    }
}

/// SINTER, SUNION and SDIFF.
pub(super) fn show<'a, const HOW: u8>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (keys, seed) = (args.from(1), tx.rng.bits());
    look_up(tx, keys)?;
    let (sets, work) = (operands::<HOW>(tx, keys), Work::default());
    let mut all = Vec::from_iter(result::<HOW>(&sets, &work));
    if HOW == UNION {
        all = members::distinct(seed, all.into_iter());
    }
    let fits = Room::for_reply(tx).take_all(all.iter().map(|member| member.len()));
    if fits.is_ok() {
        reply.set(all.len());
        all.into_iter().for_each(|member| reply.bulk(member));
    }
    work.charge(tx);
    fits
}

/// SINTERSTORE, SUNIONSTORE and SDIFFSTORE.
pub(super) fn store<'a, const HOW: u8>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (target, keys, seed) = (key(tx, args, 1)?, args.from(2), tx.rng.bits());
    look_up(tx, keys)?;
    let (sets, work) = (operands::<HOW>(tx, keys), Work::default());
    let pairs = result::<HOW>(&sets, &work).map(|member| (member, &[][..]));
    let (head, mut edit) = members::build(seed, Set, pairs);
    let len = edit.steps().iter().count();
    work.charge(tx);
    tx.put_collection(target, (head, None), &mut edit);
    count(len, reply)
}

pub(super) fn sintercard<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let named = at_least(args, 1, 1, "ERR numkeys should be greater than 0")?;
    if named > args.len() - 2 {
        return Err(Fixed("ERR Number of keys can't be greater than number of args"));
    }
    let (keys, mut limit) = (args.from(2).first(named), 0);
    for at in (2 + named..args.len()).step_by(2) {
        if !is(word(args, at), "limit") || at + 1 == args.len() {
            return Err(CommandError::Syntax);
        }
        limit = at_least(args, at + 1, 0, "ERR LIMIT can't be negative")?;
    }
    let limit = if limit == 0 { usize::MAX } else { limit };
    look_up(tx, keys)?;
    let (sets, work) = (operands::<INTERSECTION>(tx, keys), Work::default());
    let common = result::<INTERSECTION>(&sets, &work).take(limit).count();
    work.charge(tx);
    count(common, reply)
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

/// Iterates over the members of the result. For a union they may repeat.
fn result<'t, const HOW: u8>(sets: &[Members<'t>], work: &Work) -> impl Iterator<Item = &'t [u8]> {
    let members = |set: &Members<'t>| set.pairs().map(|(member, _)| member);
    let (sources, mut others) =
        sets.split_at(if HOW == UNION { sets.len() } else { sets.len().min(1) });
    let mut subtracted = Vec::new();
    if HOW == DIFFERENCE
        && has_few_to_subtract(sets.iter().map(|set| (set.len(), set.elements.size())))
    {
        subtracted.extend(std::mem::take(&mut others).iter().flat_map(members));
        subtracted.iter().for_each(|member| work.add(member, 1));
        subtracted.sort_unstable();
    }
    sources.iter().flat_map(members).filter(move |member| {
        work.add(member, 1 + others.len());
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
