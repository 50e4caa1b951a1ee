//! The reads that sets and hashes have in common: their size, all or random members, and cursors.

use super::layout::{Members, Pair, split};
use crate::{
    command::{
        error::CommandError::Fixed,
        types::{
            hashed::{Scan, distinct_ranks},
            words::{Checked, Done, Reply, count, key, number},
        },
    },
    store::{Key, strong::Kind},
    tx::Tx,
};
use base::proto::{Args, Style};

/// To find an element by its rank, for its size and for the reply, takes as long as to go through so many.
const PICK_COST: usize = 8;

/// SCARD and HLEN.
pub(in crate::command::types) fn card<'a>(
    tx: &mut Tx<'_>,
    (args, kind): (Args<'a>, Kind),
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let key = key(tx, args, 1)?;
    count(Members::of(tx.read_collection(key, kind)?, kind).len(), reply)
}

/// SMEMBERS, HGETALL, HKEYS and HVALS.
pub(in crate::command::types) fn all<'a, const MEMBERS: bool, const VALUES: bool>(
    tx: &mut Tx<'_>,
    (args, kind): (Args<'a>, Kind),
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let key = key(tx, args, 1)?;
    let all = Members::of(tx.read_collection(key, kind)?, kind).elements;
    let (len, size) = (all.len(), all.size());
    let begin = |reply: Reply<'_, '_>| match kind {
        Kind::Set => reply.set(len),
        _ if MEMBERS && VALUES => reply.map(len),
        _ => reply.array(len),
    };
    if size > tx.whole_size_max {
        begin(reply);
        return tx.answer_in_slices((key, (0..len, false)), reply, |held, slice| {
            slice.each(|element, reply| show::<MEMBERS, VALUES>(split(held.head, element), reply));
        });
    }
    if kind == Kind::Hash && !VALUES {
        tx.take_on(len, 0)?;
        let size =
            Members::of(tx.peek(key), kind).pairs().map(|pair| reply_size(pair, false)).sum();
        tx.take_on(0, size)?;
    } else {
        tx.take_on(len, size)?;
    }
    begin(reply);
    Members::of(tx.peek(key), kind).pairs().for_each(|pair| show::<MEMBERS, VALUES>(pair, reply));
    Ok(())
}

#[inline(always)]
fn show<const MEMBERS: bool, const VALUES: bool>((member, value): Pair<'_>, reply: Reply<'_, '_>) {
    if MEMBERS {
        reply.bulk(member);
    }
    if VALUES {
        reply.bulk(value);
    }
}

/// SRANDMEMBER and HRANDFIELD without a count.
pub(in crate::command::types) fn random_one<'a>(
    tx: &mut Tx<'_>,
    (key, kind): (Key<'_>, Kind),
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let bits = tx.rng.bits();
    let Some(held) = tx.read_collection(key, kind)?.map(Members::from) else {
        reply.null();
        return Ok(());
    };
    let (member, _) = held.at(held.rank_by(bits));
    let size = member.len();
    reply.bulk(member);
    tx.charge(0, size);
    Ok(())
}

/// The count of SRANDMEMBER and HRANDFIELD. A negative one lets members repeat.
pub(in crate::command::types) fn repeated_count<'a>(args: Args<'_>) -> Checked<'a, i64> {
    let error = "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
    Some(number(args, 2)?).filter(|count| *count != i64::MIN).ok_or(Fixed(error))
}

/// SRANDMEMBER and HRANDFIELD with such a count.
pub(in crate::command::types) fn random<'a>(
    tx: &mut Tx<'_>,
    (key, kind): (Key<'_>, Kind),
    (count, with_values): (i64, bool),
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let len = Members::of(tx.read_collection(key, kind)?, kind).len();
    let wanted = count.unsigned_abs() as usize;
    let wanted = if count < 0 && len > 0 { wanted } else { wanted.min(len) };
    tx.take_on(wanted.saturating_mul(PICK_COST), 0)?;
    let ranks = match count {
        0.. => distinct_ranks(tx.rng, len, wanted),
        _ => (0..wanted).map(|_| tx.rng.below(len as u64) as usize).collect(),
    };
    let held = Members::of(tx.peek(key), kind);
    let size = ranks.iter().map(|rank| reply_size(held.at(*rank), with_values)).sum();
    tx.take_on(0, size)?;
    let (held, is_nested) = (Members::of(tx.peek(key), kind), reply.style() == Style::Resp3);
    reply.array(if with_values && !is_nested { 2 * wanted } else { wanted });
    for rank in ranks {
        if with_values && is_nested {
            reply.array(2);
        }
        write(held.at(rank), with_values, reply);
    }
    Ok(())
}

/// SSCAN and HSCAN. A small collection is one page, whatever the cursor is.
pub(in crate::command::types) fn scan<'a>(
    tx: &mut Tx<'_>,
    (args, kind): (Args<'a>, Kind),
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (mut scan, key) = (Scan::new(args)?, key(tx, args, 1)?);
    let held = Members::of(tx.read_collection(key, kind)?, kind);
    if held.len() > 0 {
        scan = scan.with_options(args)?;
    }
    let (first, (page, cursor)) = match held.head.seed {
        Some(_) => {
            let rest = held.elements.seek(&scan.start());
            (rest.rank(), scan.page(rest, 0))
        }
        None => (0, (held.elements.iter().collect(), 0)),
    };
    let (len, size) = (page.len(), page.iter().map(|element| element.len()).sum());
    tx.take_on(len, size)?;
    let (held, with_values) = (Members::of(tx.peek(key), kind), kind == Kind::Hash);
    let page = held.elements.range(first..first + len).map(|element| split(held.head, element));
    let page = Vec::from_iter(page.filter(|(member, _)| scan.matches(member)));
    reply.array(2);
    reply.bulk(itoa::Buffer::new().format(cursor).as_bytes());
    reply.array(page.len() * (1 + usize::from(with_values)));
    page.into_iter().for_each(|pair| write(pair, with_values, reply));
    Ok(())
}

const fn reply_size((member, value): Pair<'_>, with_value: bool) -> usize {
    member.len() + if with_value { value.len() } else { 0 }
}

fn write((member, value): Pair<'_>, with_value: bool, reply: Reply<'_, '_>) {
    reply.bulk(member);
    if with_value {
        reply.bulk(value);
    }
}
