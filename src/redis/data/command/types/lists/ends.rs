//! The list commands that push and pop, including their blocking variants.

use smallvec::SmallVec;

use crate::{
    command::{
        parse::wrong_count,
        room::Room,
        types::words::{
            Checked, Done, NOT_POSITIVE, Reply, at_least, checked_key, checked_value, count,
            first_or_second, key, several_to_pop, timeout, word,
        },
    },
    store::{
        Key,
        sequence::Edit,
        strong::{CollectionHeader, Kind},
    },
    tx::Tx,
};
use base::proto::Args;

/// An element that LMOVE moves is copied, and then put into an edit, the log entry, the tables and the reply.
const COPIES_OF_MOVED: usize = 5;

pub(super) const LEFT: bool = true;
pub(super) const RIGHT: bool = false;
pub(super) const LIST: CollectionHeader = CollectionHeader::plain(Kind::List);

pub(super) fn push<'a, const IS_LEFT: bool, const CREATES: bool>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (key, edit) = (key(tx, args, 1)?, &mut Edit::new());
    let len = tx.collection(key, Kind::List)?.map_or(0, |list| list.elements.len());
    if len == 0 && !CREATES {
        return count(len, reply);
    }
    for element in args.from(2).iter() {
        add(IS_LEFT, checked_value(element, tx.options.limits.value_size_max)?, edit);
    }
    tx.edit(key, LIST, edit);
    count(len + args.len() - 2, reply)
}

#[inline(always)]
pub(super) fn add(is_left: bool, element: &[u8], edit: &mut Edit) {
    if is_left { edit.insert(0, &[element]) } else { edit.push(&[element]) }
}

pub(super) fn pop<'a, const IS_LEFT: bool>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let count_max = match args.len() {
        2 => None,
        3 => Some(at_least(args, 2, 0, NOT_POSITIVE)?),
        _ => return Err(wrong_count(args)),
    };
    if !take(tx, (key(tx, args, 1)?, false), IS_LEFT, count_max, reply)? {
        if count_max.is_some() { reply.null_list() } else { reply.null() }
    }
    Ok(())
}

/// Pops one element and replies with it, or with an array of up to `count_max` elements if that is given. If `is_named`
/// is set, the key precedes them in the reply. Returns false if the list does not exist.
#[inline(always)]
fn take<'a>(
    tx: &mut Tx<'_>,
    (key, is_named): (Key<'_>, bool),
    is_left: bool,
    count_max: Option<usize>,
    reply: Reply<'_, '_>,
) -> Checked<'a, bool> {
    let room = Room::for_reply(tx);
    let Some(all) = tx.collection(key, Kind::List)?.map(|list| list.elements) else {
        return Ok(false);
    };
    let (taken, edit) = (count_max.unwrap_or(1).min(all.len()), &mut Edit::new());
    let some = if is_left { 0..taken } else { all.len() - taken..all.len() };
    if count_max.is_some() {
        room.check(all.size(), all.range(some.clone()).map(<[u8]>::len))?;
    }
    if is_named {
        reply.array(2);
        reply.bulk(key.bytes);
    }
    count_max.iter().for_each(|_| reply.array(taken));
    if is_left {
        all.range(some.clone()).for_each(|element| reply.bulk(element));
    } else {
        all.range(some.clone()).rev().for_each(|element| reply.bulk(element));
    }
    edit.remove(some);
    tx.edit(key, LIST, edit);
    Ok(true)
}

/// Pops from the first of the lists that exists. If none does and `wait` is given, the client blocks with that timeout.
fn take_first<'a>(
    tx: &mut Tx<'_>,
    keys: Args<'a>,
    (is_left, count_max): (bool, Option<usize>),
    wait: Option<Option<u64>>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    if !tx.is_rerun_in_vain(keys.iter(), Kind::List) {
        for key in keys.iter() {
            if take(tx, (tx.key(checked_key(key)?), true), is_left, count_max, reply)? {
                return Ok(());
            }
        }
    }
    if !wait.is_some_and(|timeout| tx.wait_for_elements(keys.iter(), Kind::List, timeout)) {
        reply.null_list();
    }
    Ok(())
}

pub(super) fn blocking_pop<'a, const IS_LEFT: bool>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let wait = timeout(tx, word(args, args.len() - 1))?;
    take_first(tx, args.from(1).first(args.len() - 2), (IS_LEFT, None), Some(wait), reply)
}

/// LMPOP and BLMPOP.
pub(super) fn pop_several<'a, const BLOCKS: bool>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (keys, is_left, count_max) =
        several_to_pop(args.from(1 + usize::from(BLOCKS)), ["left", "right"])?;
    let wait = BLOCKS.then(|| timeout(tx, word(args, 1))).transpose()?;
    take_first(tx, keys, (is_left, Some(count_max)), wait, reply)
}

/// Parses LEFT or RIGHT.
#[inline]
pub(super) fn is_left(end: &[u8]) -> Checked<'static, bool> {
    first_or_second(end, ["left", "right"])
}

pub(super) fn lmove<'a, const BLOCKS: bool>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    move_one(tx, args, (is_left(word(args, 3))?, is_left(word(args, 4))?), BLOCKS, reply)
}

pub(super) fn rpoplpush<'a, const BLOCKS: bool>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    move_one(tx, args, (RIGHT, LEFT), BLOCKS, reply)
}

fn move_one<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    (from_left, to_left): (bool, bool),
    blocks: bool,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let wait = blocks.then(|| timeout(tx, word(args, args.len() - 1))).transpose()?;
    let (source, target) = (key(tx, args, 1)?, key(tx, args, 2)?);
    let awaited = || std::iter::once(source.bytes);
    let is_in_vain = tx.is_rerun_in_vain(awaited(), Kind::List);
    let room = tx.meter.size_left();
    let list = if is_in_vain { None } else { tx.collection(source, Kind::List)? };
    let Some(all) = list.map(|list| list.elements) else {
        match wait {
            Some(timeout) if tx.wait_for_elements(awaited(), Kind::List, timeout) => {}
            // As in Redis, the reply is a null array after a timeout, and a null bulk string if the command did not
            // block.
            Some(_) if tx.options.block_state.is_some() => reply.null_list(),
            Some(_) | None => reply.null(),
        }
        return Ok(());
    };
    let at = if from_left { 0 } else { all.len() - 1 };
    let element = all.get(at).unwrap_or_default();
    if element.len() * COPIES_OF_MOVED > room {
        return Err(tx.meter.too_large().into());
    }
    let (element, edit) = (SmallVec::<u8, 128>::from(element), &mut Edit::new());
    tx.collection(target, Kind::List)?;
    edit.remove(at..at + 1);
    // A move within one list is a single edit, so that a list with only one element is not deleted and keeps its
    // expiry.
    if source.bytes != target.bytes {
        tx.edit(source, LIST, edit);
        edit.clear();
    }
    add(to_left, &element, edit);
    tx.edit(target, LIST, edit);
    reply.bulk(&element);
    Ok(())
}
