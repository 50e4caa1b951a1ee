//! Guesses which members the next requests will look up in large collections, and prefetches their places.

use super::{
    hashed::{PREFETCHED_SIZE_MAX, hash},
    sorted_sets,
};
use crate::{
    command::spec::{Group, Spec},
    store::{
        Key,
        sequence::Prefetch,
        spill::Reader,
        strong::{Kind, StrongDb, Tables},
    },
};
use base::proto::Args;

/// Whether the command may look up a member of a collection.
#[inline(always)]
pub(crate) const fn is_by_member(called: &Spec) -> bool {
    matches!(called.group, Group::Hash | Group::Set | Group::SortedSet)
}

/// Prefetches for requests that are about to run in this order. Each comes with its likely key.
#[inline(never)]
pub(crate) fn members<'r>(
    tables: &Tables,
    db: StrongDb,
    requests: impl Iterator<Item = (&'r Spec, Args<'r>, Key<'r>)>,
) {
    let (mut prefetch, mut last, mut large, mut popped) = (Prefetch::default(), None, None, 0);
    // Trees with cold leaves are not prefetched, so this stays empty.
    let reader = &Reader::default();
    for (called, args, key) in requests {
        if last.replace(key.hash()) != Some(key.hash()) {
            (large, popped) = (tables.keys.large_tree(db, key), 0);
        }
        let Some((head, tree)) = large else { continue };
        let Some(seed) = head.seed else { continue };
        if head.kind == Kind::SortedSet {
            sorted_sets::prefetch((called, args), (tree, seed, reader), &mut popped, &mut prefetch);
        } else if let Some(member) =
            args.get(2).filter(|member| member.len() <= PREFETCHED_SIZE_MAX)
        {
            prefetch.add_search(tree, &hash(seed, member), false);
        }
    }
    prefetch.load();
}
