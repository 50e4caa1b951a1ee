//! The commands that pop the members with the lowest or highest scores, including their blocking variants.

use super::{edits::remove_range, score, view::SortedSet};
use crate::{
    command::{
        error::CommandError,
        room::Room,
        types::words::{
            Checked, Done, NOT_POSITIVE, Reply, at_least, checked_key, key, several_to_pop,
            timeout, word,
        },
    },
    store::{Key, sequence::Edit, strong::Kind},
    tx::Tx,
};
use base::proto::{Args, Style};

pub(super) const MIN: bool = true;
pub(super) const MAX: bool = false;

/// The format of the reply with the popped members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplyFormat {
    /// A flat array in which each member is followed by its score.
    Flat,
    /// The key, the one member, and its score.
    NamedOne,
    /// The key, and a list of pairs.
    NamedPairs,
    Pairs,
}

pub(super) fn pop<'a, const IS_MIN: bool>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (count_max, form) = match args.len() {
        2 => (1, ReplyFormat::Flat),
        3 if reply.style() == Style::Resp3 => {
            (at_least(args, 2, 0, NOT_POSITIVE)?, ReplyFormat::Pairs)
        }
        3 => (at_least(args, 2, 0, NOT_POSITIVE)?, ReplyFormat::Flat),
        _ => return Err(CommandError::Syntax),
    };
    if !take(tx, key(tx, args, 1)?, (IS_MIN, count_max, form), reply)? {
        reply.array(0);
    }
    Ok(())
}

pub(super) fn blocking_pop<'a, const IS_MIN: bool>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let wait = timeout(tx, word(args, args.len() - 1))?;
    take_first(
        tx,
        args.from(1).first(args.len() - 2),
        (IS_MIN, 1, ReplyFormat::NamedOne),
        Some(wait),
        reply,
    )
}

/// ZMPOP and BZMPOP.
pub(super) fn pop_several<'a, const BLOCKS: bool>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (keys, is_min, count_max) =
        several_to_pop(args.from(1 + usize::from(BLOCKS)), ["min", "max"])?;
    let wait = BLOCKS.then(|| timeout(tx, word(args, 1))).transpose()?;
    take_first(tx, keys, (is_min, count_max, ReplyFormat::NamedPairs), wait, reply)
}

/// Pops from the first of the sets that exists. If none does and `wait` is given, the client blocks with that timeout.
fn take_first<'a>(
    tx: &mut Tx<'_>,
    keys: Args<'a>,
    how: (bool, usize, ReplyFormat),
    wait: Option<Option<u64>>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    if !tx.is_rerun_in_vain(keys.iter(), Kind::SortedSet) {
        for key in keys.iter() {
            if take(tx, tx.key(checked_key(key)?), how, reply)? {
                return Ok(());
            }
        }
    }
    if !wait.is_some_and(|timeout| tx.wait_for_elements(keys.iter(), Kind::SortedSet, timeout)) {
        reply.null_list();
    }
    Ok(())
}

/// Pops at most `count_max` members and replies with them. Returns false if the set does not exist.
#[inline]
fn take<'a>(
    tx: &mut Tx<'_>,
    key: Key<'_>,
    (is_min, count_max, form): (bool, usize, ReplyFormat),
    reply: Reply<'_, '_>,
) -> Checked<'a, bool> {
    let (room, set) = (Room::for_reply(tx), SortedSet::to_change(tx, key)?);
    let (len, taken) = (set.len(), count_max.min(set.len()));
    if len == 0 {
        return Ok(false);
    }
    let some = if is_min { 0..taken } else { len - taken..len };
    set.check_reply(room, some.clone())?;
    if matches!(form, ReplyFormat::NamedOne | ReplyFormat::NamedPairs) {
        reply.array(if form == ReplyFormat::NamedOne { 3 } else { 2 });
        reply.bulk(key.bytes);
    }
    match form {
        ReplyFormat::Flat => reply.array(2 * taken),
        ReplyFormat::NamedOne => {}
        ReplyFormat::NamedPairs | ReplyFormat::Pairs => reply.array(taken),
    }
    let write = |(member, score)| {
        if matches!(form, ReplyFormat::NamedPairs | ReplyFormat::Pairs) {
            reply.array(2);
        }
        reply.bulk(member);
        score::write(score, reply);
    };
    let members = set.range(some.clone());
    if is_min {
        members.for_each(write)
    } else {
        members.rev().for_each(write)
    }
    let (head, edit) = (set.head(), &mut Edit::new());
    remove_range(set, some, edit);
    tx.edit(key, head, edit);
    Ok(true)
}
