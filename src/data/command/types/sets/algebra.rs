//! Intersection, union and difference. A key that does not exist is an empty set.
//!
//! An intersection goes through the smallest set and a difference through the first one, and each looks those members
//! up in the others. A union sorts all members.

use std::collections::BTreeSet;

use crate::{
    command::{
        error::CommandError::{self, Fixed},
        types::{
            members::{self, Members},
            words::{Checked, Done, Reply, at_least, checked_key, count, is, key, share_of, word},
        },
    },
    store::strong::Kind::Set,
    tx::Tx,
};
use base::proto::Args;

pub(super) const INTERSECTION: u8 = 0;
pub(super) const UNION: u8 = 1;
pub(super) const DIFFERENCE: u8 = 2;

/// To look a member up, or to sort it in, takes as long as to go through so many.
const MEMBER_COST: usize = 4;
/// SINTERCARD first tries to reach its limit with so many members for each one that it needs.
const TRIED_PER_WANTED: usize = 64;

/// SINTER, SUNION and SDIFF.
pub(super) fn show<'a, const HOW: u8>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (keys, seed) = (args.from(1), tx.rng.bits());
    look_up(tx, keys)?;
    take_on::<HOW>(tx, keys, usize::MAX, false)?;
    let sets = operands::<HOW>(tx, keys);
    let mut all = Vec::from_iter(result::<HOW>(&sets, usize::MAX));
    if HOW == UNION {
        all = members::distinct(seed, all.into_iter());
    }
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
    take_on::<HOW>(tx, keys, usize::MAX, true)?;
    let sets = operands::<HOW>(tx, keys);
    let pairs = result::<HOW>(&sets, usize::MAX).map(|member| (member, &[][..]));
    let (head, edit) = members::build(seed, Set, pairs);
    let len = edit.steps().iter().count();
    tx.put_collection(target, (head, None), &edit);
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
    let mut tried = limit.saturating_mul(TRIED_PER_WANTED);
    loop {
        take_on::<INTERSECTION>(tx, keys, tried, false)?;
        let sets = operands::<INTERSECTION>(tx, keys);
        let found = result::<INTERSECTION>(&sets, tried).take(limit).count();
        if found == limit || sets.first().is_none_or(|smallest| smallest.len() <= tried) {
            return count(found, reply);
        }
        tried = usize::MAX;
    }
}

fn look_up<'a>(tx: &mut Tx<'_>, keys: Args<'a>) -> Done<'a> {
    for key in keys.iter() {
        tx.read_collection(tx.key(checked_key(key)?), Set)?;
    }
    Ok(())
}

/// The sets that matter, with the one that is gone through in front. The keys were looked up.
fn operands<'t, const HOW: u8>(tx: &'t Tx<'_>, keys: Args<'_>) -> Vec<Members<'t>> {
    let set = |key| Members::of(tx.peek(tx.key(key)), Set);
    // A key that is named again adds nothing, but the first set of a difference may be taken from itself.
    let (mut seen, skipped) = (BTreeSet::new(), usize::from(HOW == DIFFERENCE));
    let others = keys.from(skipped).iter().filter(|key| seen.insert(*key)).map(set);
    let mut sets = Vec::from_iter(keys.first(skipped).iter().map(set));
    sets.extend(others.filter(|set| HOW == INTERSECTION || set.len() > 0));
    if HOW == INTERSECTION {
        sets.sort_by_key(|set| set.len());
    }
    sets
}

/// Announces the work of [`result`], and that of storing it.
fn take_on<'a, const HOW: u8>(
    tx: &mut Tx<'_>,
    keys: Args<'_>,
    tried: usize,
    stores: bool,
) -> Checked<'a, ()> {
    let sets = operands::<HOW>(tx, keys);
    let (len, size, passes) = match sets.split_first() {
        Some((first, others)) if HOW != UNION => {
            let len = first.len().min(tried);
            let size = share_of(first.elements, len.max(2)).min(first.elements.size());
            (len, size, others.len().max(1))
        }
        _ => {
            let size = sets.iter().map(|set| set.elements.size()).sum();
            (sets.iter().map(|set| set.len()).sum(), size, 1)
        }
    };
    let elements = len.saturating_mul((passes + usize::from(stores)) * MEMBER_COST);
    tx.take_on_whole(elements, size.saturating_mul(passes))
}

/// The members of the result among the first `tried` of a set. Those of a union may repeat.
fn result<'t, const HOW: u8>(sets: &[Members<'t>], tried: usize) -> impl Iterator<Item = &'t [u8]> {
    let (sources, others) =
        sets.split_at(if HOW == UNION { sets.len() } else { sets.len().min(1) });
    let all = sources.iter().flat_map(move |set| set.pairs().take(tried)).map(|(member, _)| member);
    all.filter(move |member| {
        others.iter().all(|set| set.value(member).is_some() == (HOW == INTERSECTION))
    })
}
