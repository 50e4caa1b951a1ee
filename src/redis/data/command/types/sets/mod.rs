//! Sets. Each element of the sequence is a member, in one of the two layouts of [`members`](mod@super::members).
//!
//! ```text
//!   small   member                         integers by value, then the others as they were added
//!   large   hash u32 big-endian, member    in the order of these bytes
//! ```

mod algebra;
pub(super) mod descriptor;
mod single;

pub(super) use algebra::has_few_to_subtract;

use super::members::{self, Members};
use crate::{
    command::spec::{Spec, rows},
    store::{
        sequence::Edit,
        strong::{Collection, CollectionHeader, Kind},
    },
};
use algebra::{DIFFERENCE, INTERSECTION, UNION};
use base::rng::Rng;

pub(in crate::command) const ROWS: &[Spec] = rows! { Set
    "sadd" -3 [1 0 1 Append] "write denyoom fast" "set"
        "SADD key member [member ...]" "Add members to a set and count the new ones"
        single::sadd;
    "srem" -3 [1 0 1 Remove] "write fast" "set"
        "SREM key member [member ...]" "Remove members and count those that existed"
        single::srem;
    "smove" 4 [1 0 1 Take, 2 0 1 Append] "write fast" "set"
        "SMOVE source destination member" "Move a member to another set"
        single::smove;
    "spop" -2 [1 0 1 Take] "write fast" "set"
        "SPOP key [count]" "Remove and return random members"
        single::spop;
    "scard" 2 [1 0 1 Look] "readonly fast" "set"
        "SCARD key" "Count the members of a set"
        single::scard;
    "sismember" 3 [1 0 1 Look] "readonly fast" "set"
        "SISMEMBER key member" "Return 1 if a set has this member"
        single::sismember;
    "smismember" -3 [1 0 1 Read] "readonly fast" "set"
        "SMISMEMBER key member [member ...]" "Return 1 or 0 for each of these members"
        single::smismember;
    "smembers" 2 [1 0 1 Read] "readonly" "set"
        "SMEMBERS key" "Return all members of a set"
        single::smembers;
    "srandmember" -2 [1 0 1 Read] "readonly" "set"
        "SRANDMEMBER key [count]" "Return random members; with a negative count they may repeat"
        single::srandmember;
    "sscan" -3 [1 0 1 Read] "readonly" "set"
        "SSCAN key cursor [MATCH glob] [COUNT n]"
        "Return some members and the next cursor; a scan starts and ends at cursor 0"
        single::sscan;
    "sinter" -2 [1 -1 1 Read] "readonly" "set"
        "SINTER key [key ...]" "Return the members that all these sets have"
        algebra::show::<INTERSECTION>;
    "sintercard" -3 [1 0 0 Read] "readonly movablekeys" "set"
        "SINTERCARD numkeys key ... [LIMIT n]" "Count the members that all these sets have"
        algebra::cardinality::<INTERSECTION>;
    "sinterstore" -3 [1 0 1 Overwrite, 2 -1 1 Read] "write denyoom" "set"
        "SINTERSTORE destination key [key ...]" "Store the result of SINTER and return its size"
        algebra::store::<INTERSECTION>;
    "sunion" -2 [1 -1 1 Read] "readonly" "set"
        "SUNION key [key ...]" "Return the members that any of these sets has"
        algebra::show::<UNION>;
    "sunioncard" -3 [1 0 0 Read] "readonly movablekeys" "set"
        "SUNIONCARD numkeys key ... [options]" "Count the members that any of these sets has; options: APPROX, LIMIT"
        algebra::cardinality::<UNION>;
    "sunionstore" -3 [1 0 1 Overwrite, 2 -1 1 Read] "write denyoom" "set"
        "SUNIONSTORE destination key [key ...]" "Store the result of SUNION and return its size"
        algebra::store::<UNION>;
    "sdiff" -2 [1 -1 1 Read] "readonly" "set"
        "SDIFF key [key ...]" "Return the members that only the first of these sets has"
        algebra::show::<DIFFERENCE>;
    "sdiffcard" -3 [1 0 0 Read] "readonly movablekeys" "set"
        "SDIFFCARD numkeys key ... [LIMIT n]" "Count the members that only the first of these sets has"
        algebra::cardinality::<DIFFERENCE>;
    "sdiffstore" -3 [1 0 1 Overwrite, 2 -1 1 Read] "write denyoom" "set"
        "SDIFFSTORE destination key [key ...]" "Store the result of SDIFF and return its size"
        algebra::store::<DIFFERENCE>;
};

pub(crate) fn members(set: Collection<'_>) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
    Members::from(set).pairs().map(|(member, _)| member)
}

/// Like [`members()`], for those that have these ranks.
pub(crate) fn members_in(
    set: Collection<'_>,
    ranks: std::ops::Range<usize>,
) -> impl Iterator<Item = &[u8]> {
    Members::from(set).pairs_in(ranks).map(|(member, _)| member)
}

pub(crate) fn contains(set: Collection<'_>, member: &[u8]) -> bool {
    Members::from(set).value(member).is_some()
}

/// Builds a new set. `all` may contain duplicates.
pub(crate) fn build(rng: &mut Rng, all: Vec<&[u8]>) -> (CollectionHeader, Edit) {
    members::build(rng.bits(), Kind::Set, all.into_iter().map(|member| (member, &[][..])))
}

pub(super) fn encoding(set: Collection<'_>) -> &'static str {
    match set.head.seed {
        Some(_) => "hashtable",
        None if Members::from(set).is_of_integers() => "intset",
        None => "listpack",
    }
}
