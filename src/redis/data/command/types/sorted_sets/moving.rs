//! ZMOVE, BZMOVE and ZMOVEMEMBER, which move members with their scores from one sorted set to another.
//!
//! Nothing moves from a set to itself. A member that the destination already has gets the score of the source.

use std::{collections::BTreeSet, ops::Range};

use super::{
    adding::{self, Options},
    bounds::{Bounds, SCORE},
    edits::remove_range,
    score,
    view::SortedSet,
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        parse::wrong_count,
        room::Room,
        types::words::{
            Checked, Done, NO_COUNT, Reply, at_least, charge_collection, first_or_second, is, key,
            timeout, word,
        },
    },
    store::{Key, sequence::Edit, strong::Kind},
    tx::Tx,
};
use base::{
    meter::{Exceeded, Meter},
    proto::Args,
};

/// The source and the destination.
type Keys<'k> = (Key<'k>, Key<'k>);

/// Where ZMOVE and BZMOVE take their members from.
#[derive(Clone, Copy, Debug)]
enum Part<'a> {
    Highest,
    Lowest,
    /// The lowest members within these scores.
    Within(Bounds<'a>),
}

impl Part<'_> {
    /// Parses MIN or MAX.
    fn of_end(end: &[u8]) -> Checked<'static, Self> {
        Ok(if first_or_second(end, ["min", "max"])? { Self::Lowest } else { Self::Highest })
    }

    fn ranks(self, set: SortedSet<'_>, count_max: usize) -> Range<usize> {
        let all = if let Self::Within(bounds) = self { bounds.within(set) } else { 0..set.len() };
        let len = count_max.min(all.len());
        match self {
            Self::Highest => all.end - len..all.end,
            Self::Lowest | Self::Within(_) => all.start..all.start + len,
        }
    }
}

pub(super) fn zmove<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (part, count_max) = if !is(word(args, 3), "byscore") {
        (Part::of_end(word(args, 3))?, parse_count(args.from(4), 1)?)
    } else if args.len() >= 6 {
        let bounds = Bounds::parse(SCORE, args.from(4), false)?;
        (Part::Within(bounds), parse_count(args.from(6), usize::MAX)?)
    } else {
        return Err(wrong_count(args));
    };
    move_part(tx, (key(tx, args, 1)?, key(tx, args, 2)?), (part, count_max), reply)
}

pub(super) fn bzmove<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (part, wait) = (Part::of_end(word(args, 3))?, timeout(tx, word(args, 4))?);
    let count_max = parse_count(args.from(5), 1)?;
    let (source, target) = (key(tx, args, 1)?, key(tx, args, 2)?);
    let awaited = || std::iter::once(source.bytes);
    if !tx.is_rerun_in_vain(awaited(), Kind::SortedSet)
        && !SortedSet::to_change(tx, source)?.is_empty()
    {
        return move_part(tx, (source, target), (part, count_max), reply);
    }
    if source.bytes == target.bytes || !tx.wait_for_elements(awaited(), Kind::SortedSet, wait) {
        reply.null_list();
    }
    Ok(())
}

pub(super) fn zmovemember<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (options, names) = parse_members(args.from(3))?;
    let (source, target) = (key(tx, args, 1)?, key(tx, args, 2)?);
    if !look_up(tx, (source, target))? {
        reply.null_list();
        return Ok(());
    }
    let (from, to) = (SortedSet::again(tx, source), SortedSet::again(tx, target));
    let (mut moved, mut seen) = (Vec::new(), BTreeSet::new());
    for member in names.iter() {
        if let Some(score) = from.score(member)
            && options.decide(to.score(member), score)?.is_some()
            && seen.insert(member)
        {
            charge_member(&tx.meter, member)?;
            moved.push((member, score));
        }
    }
    write_reply(tx, &moved, reply)?;
    adding::remove(tx, source, &Vec::from_iter(seen))?;
    adding::set_scores(tx, target, Options::default(), &mut moved).map(drop)
}

/// Parses `[COUNT count]`.
fn parse_count(options: Args<'_>, default: usize) -> Checked<'_, usize> {
    match options.len() {
        0 => Ok(default),
        2 if is(word(options, 0), "count") => at_least(options, 1, 1, NO_COUNT),
        _ => Err(CommandError::Syntax),
    }
}

/// Parses `[NX|XX] MEMBERS count member ...`. The condition may also follow the members.
fn parse_members(mut rest: Args<'_>) -> Checked<'_, (Options, Args<'_>)> {
    let (mut options, mut members) = (Options::default(), None);
    while let Some(option) = rest.get(0) {
        rest = rest.from(1);
        if is(option, "nx") && !options.only_new {
            options.only_new = true;
        } else if is(option, "xx") && !options.only_existing {
            options.only_existing = true;
        } else if is(option, "members") && members.is_none() && !rest.is_empty() {
            let len = at_least(rest, 0, 1, "ERR Number of members must be a positive integer")?;
            if len >= rest.len() {
                let error = "ERR The `num-members` parameter must match the number of arguments";
                return Err(Fixed(error));
            }
            (members, rest) = (Some(rest.from(1).first(len)), rest.from(1 + len));
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let members = members.ok_or(Fixed("ERR Mandatory argument MEMBERS is missing"))?;
    if options.only_new && options.only_existing {
        return Err(adding::XX_AND_NX);
    }
    Ok((options, members))
}

/// Looks up the keys, and returns whether a member can move. The destination may have any type if there is no source.
fn look_up(tx: &mut Tx<'_>, (source, target): Keys<'_>) -> Checked<'static, bool> {
    if SortedSet::to_change(tx, source)?.is_empty() {
        return Ok(false);
    }
    SortedSet::to_change(tx, target)?;
    Ok(source.bytes != target.bytes)
}

/// Moves at most `count_max` members of a part of the source.
fn move_part<'a>(
    tx: &mut Tx<'_>,
    (source, target): Keys<'_>,
    (part, count_max): (Part<'_>, usize),
    reply: Reply<'_, '_>,
) -> Done<'a> {
    if !look_up(tx, (source, target))? {
        reply.null_list();
        return Ok(());
    }

    // Copy the members, because the source changes before they are added to the destination.
    let set = SortedSet::again(tx, source);
    let (some, mut copies) = (part.ranks(set, count_max), Vec::new());
    for (member, score) in set.range(some.clone()) {
        charge_member(&tx.meter, member)?;
        copies.push((Box::<[u8]>::from(member), score));
    }
    let mut moved = Vec::from_iter(copies.iter().map(|(member, score)| (&member[..], *score)));
    if matches!(part, Part::Highest) {
        moved.reverse();
    }
    write_reply(tx, &moved, reply)?;

    let (head, edit) = (set.head(), &mut Edit::new());
    remove_range(set, some, edit);
    tx.outcome.charge(moved.len(), 0);
    tx.edit(source, head, edit);
    adding::set_scores(tx, target, Options::default(), &mut moved).map(drop)
}

/// Charges for storing a member in the destination, where the index has a second element for it.
fn charge_member(meter: &Meter, member: &[u8]) -> Result<(), Exceeded> {
    charge_collection(meter, 2, 2 * member.len())
}

/// Replies with pairs of member and score, or with nil if there are none.
fn write_reply<'a>(tx: &Tx<'_>, moved: &[(&[u8], f64)], reply: Reply<'_, '_>) -> Done<'a> {
    Room::for_reply(tx).take_all(moved.iter().map(|(member, _)| member.len()))?;
    if moved.is_empty() {
        reply.null_list()
    } else {
        reply.array(moved.len())
    }
    for (member, score) in moved {
        reply.array(2);
        reply.bulk(member);
        score::write(*score, reply);
    }
    Ok(())
}
