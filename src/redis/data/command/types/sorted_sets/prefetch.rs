//! Guesses the places in a large sorted set that a request will use.

use super::{
    score::{self, SCORE_SIZE, Score},
    view::{ORDERED, SortedSet, entry_start},
};
use crate::{
    command::{
        spec::Spec,
        types::{hashed::PREFETCHED_SIZE_MAX, words::word},
    },
    store::{
        sequence::{Prefetch, Sequence, Tree},
        spill::Reader,
    },
};
use base::proto::Args;

/// Adds the places of a request to `prefetch`. `popped` counts the members that the requests before it will pop.
pub(in crate::command::types) fn prefetch<'t>(
    (called, args): (&Spec, Args<'_>),
    (tree, seed, reader): (&'t Tree, u64, &Reader),
    popped: &mut usize,
    prefetch: &mut Prefetch<'t>,
) {
    let set = SortedSet { all: Sequence::Tree(tree, reader), seed: Some(seed) };
    let member = match called.name {
        "zadd" | "zincrby" => word(args, args.len() - 1),
        "zmscore" | "zrank" | "zrem" | "zrevrank" | "zscore" => word(args, 2),
        "zpopmax" | "zpopmin" if *popped < set.len() => {
            *popped += 1;
            set.at(if called.name == "zpopmin" { *popped - 1 } else { set.len() - *popped }).0
        }
        _ => return,
    };
    if member.len() <= PREFETCHED_SIZE_MAX {
        prefetch.add_search(tree, &entry_start(seed, member, Score::default()), called.may_write);
    }
    if called.name == "zadd"
        && let Some(score) = score::parse(word(args, args.len().saturating_sub(2)))
    {
        let mut start = [ORDERED; 1 + SCORE_SIZE];
        start[1..].copy_from_slice(&score::encode(score));
        prefetch.add_search(tree, &start, true);
    }
}
