//! LMOVEM and BLMOVEM, which move several elements from an end of one list to an end of another.

use super::ends::{LIST, add, is_left};
use crate::{
    command::{
        error::CommandError,
        room::Room,
        types::words::{
            Checked, Done, NO_COUNT, Reply, at_least, charge_collection, first_or_second, key,
            timeout, word,
        },
    },
    store::{Key, sequence::Edit, strong::Kind},
    tx::Tx,
};
use base::proto::Args;

/// How many elements a request moves, and in which order.
#[derive(Clone, Copy, Debug)]
struct Amount {
    /// Nothing is moved while the source has fewer elements than this.
    least: usize,
    most: usize,
    /// Whether each element is pushed as it is popped (OBO). Otherwise the elements keep their order (BULK).
    is_one_by_one: bool,
}

impl Amount {
    /// Parses `[COUNT|EXACTLY count OBO|BULK]`.
    fn parse(options: Args<'_>) -> Checked<'_, Self> {
        match options.len() {
            0 => Ok(Self { least: 1, most: 1, is_one_by_one: false }),
            3 => {
                let is_exact = first_or_second(word(options, 0), ["exactly", "count"])?;
                let most = at_least(options, 1, 1, NO_COUNT)?;
                let is_one_by_one = first_or_second(word(options, 2), ["obo", "bulk"])?;
                Ok(Self { least: if is_exact { most } else { 1 }, most, is_one_by_one })
            }
            _ => Err(CommandError::Syntax),
        }
    }
}

pub(super) fn lmovem<'a, const BLOCKS: bool>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let ends = (is_left(word(args, 3))?, is_left(word(args, 4))?);
    let wait = BLOCKS.then(|| timeout(tx, word(args, 5))).transpose()?;
    let amount = Amount::parse(args.from(5 + usize::from(BLOCKS)))?;
    let (source, target) = (key(tx, args, 1)?, key(tx, args, 2)?);
    let is_in_vain = tx.is_rerun_in_vain(std::iter::once(source.bytes), Kind::List);
    let list = if is_in_vain { None } else { tx.collection(source, Kind::List)? };
    if list.is_some_and(|list| list.elements.len() >= amount.least) {
        tx.collection(target, Kind::List)?;
        return transfer(tx, (source, target), ends, amount, reply);
    }
    if !wait.is_some_and(|timeout| tx.wait_for_length(source, amount.least, timeout)) {
        reply.null_list();
    }
    Ok(())
}

/// Moves the elements, and replies with them in the order that they have in `target`. Both keys have been looked up.
fn transfer<'a>(
    tx: &mut Tx<'_>,
    (source, target): (Key<'_>, Key<'_>),
    (from_left, to_left): (bool, bool),
    amount: Amount,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let all = tx.peek(source).map(|list| list.elements).unwrap_or_default();
    let len = amount.most.min(all.len());
    let some = if from_left { 0..len } else { all.len() - len..all.len() };
    let mut moved = Vec::new();
    for element in all.range(some.clone()) {
        charge_collection(&tx.meter, 1, element.len())?;
        moved.push(element);
    }
    Room::for_reply(tx).take_all(moved.iter().map(|element| element.len()))?;

    // Popping at the right and pushing at the left, or the other way round, keeps the order of the elements.
    if amount.is_one_by_one && from_left == to_left {
        moved.reverse();
    }
    reply.array(len);
    moved.iter().for_each(|element| reply.bulk(element));

    // A move within one list is a single edit, so that the list is not deleted in between and keeps its expiry.
    let (removal, addition) = (&mut Edit::new(), &mut Edit::new());
    if source.bytes == target.bytes { &mut *addition } else { &mut *removal }.remove(some);
    if to_left {
        moved.reverse();
    }
    moved.into_iter().for_each(|element| add(to_left, element, addition));
    tx.outcome.charge(len, 0);
    tx.edit(source, LIST, removal);
    tx.edit(target, LIST, addition);
    Ok(())
}
