//! The options of SORT. The command and the check of its keys parse them with the same function, so they can't disagree
//! about which argument is the destination.

use std::ops::Range;

use super::pattern::Pattern;
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        spec::Access,
        types::words::{Checked, checked_key, is, number, word},
    },
    tx::Tx,
};
use base::proto::Args;

#[derive(Debug, Default)]
pub(super) struct Options<'a> {
    pub(super) by: Option<Pattern<'a>>,
    pub(super) gets: Vec<Pattern<'a>>,
    pub(super) store: Option<&'a [u8]>,
    /// The offset and the count of LIMIT.
    limit: Option<(i64, i64)>,
    pub(super) is_alpha: bool,
    pub(super) is_descending: bool,
    /// Whether there is a BY without a star, which skips sorting.
    pub(super) keeps_order: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Keyword {
    Alpha,
    Asc,
    By,
    Desc,
    Get,
    Limit,
    Store,
}

/// The options by name, each with the number of its arguments.
const NAMES: [(&str, Keyword, usize); 7] = [
    ("alpha", Keyword::Alpha, 0),
    ("asc", Keyword::Asc, 0),
    ("by", Keyword::By, 1),
    ("desc", Keyword::Desc, 0),
    ("get", Keyword::Get, 1),
    ("limit", Keyword::Limit, 2),
    ("store", Keyword::Store, 1),
];

fn pattern<'a>(tx: &Tx<'_>, text: &'a [u8]) -> Checked<'a, Pattern<'a>> {
    match Pattern::of(text) {
        Pattern::Key { before, .. } if !tx.reaches_all_with(before) => Err(Fixed(
            "CROSSSLOT with several shards, a pattern of SORT needs the key's tag in braces before its star",
        )),
        pattern => Ok(pattern),
    }
}

impl<'a> Options<'a> {
    pub(super) fn of(tx: &Tx<'_>, args: Args<'a>, may_store: bool) -> Checked<'a, Self> {
        let mut options = Self::default();
        let reads_all = tx.caller.rights().is_none_or(|rights| rights.reads_all_in(tx.db, args));
        for (name, at) in names(args) {
            match name {
                Some(Keyword::Alpha) => options.is_alpha = true,
                Some(Keyword::Asc) => options.is_descending = false,
                Some(Keyword::By) if !word(args, at).contains(&b'*') => options.keeps_order = true,
                Some(Keyword::By) if reads_all => options.by = Some(pattern(tx, word(args, at))?),
                Some(Keyword::By) => {
                    return Err(Fixed(
                        "ERR BY option of SORT denied due to insufficient ACL permissions.",
                    ));
                }
                Some(Keyword::Desc) => options.is_descending = true,
                Some(Keyword::Get) if reads_all => options.gets.push(pattern(tx, word(args, at))?),
                Some(Keyword::Get) => {
                    return Err(Fixed(
                        "ERR GET option of SORT denied due to insufficient ACL permissions.",
                    ));
                }
                Some(Keyword::Limit) => {
                    options.limit = Some((number(args, at)?, number(args, at + 1)?))
                }
                Some(Keyword::Store) if may_store => {
                    options.store = Some(checked_key(word(args, at))?)
                }
                Some(Keyword::Store) | None => return Err(CommandError::Syntax),
            }
        }
        Ok(options)
    }

    /// Returns the range of positions that LIMIT selects from a result of `len` elements.
    pub(super) fn window(&self, len: usize) -> Range<usize> {
        let (offset, count) = self.limit.unwrap_or((0, -1));
        let start = usize::try_from(offset).unwrap_or(0).min(len);
        start..start + usize::try_from(count).unwrap_or(len).min(len - start)
    }
}

/// Returns the keys that a SORT names. If it has several destinations, the last one counts.
pub(super) fn keys(args: Args<'_>) -> Vec<(usize, Access)> {
    let store = names(args).filter(|(name, _)| *name == Some(Keyword::Store)).last();
    [(1, Access::Read)].into_iter().chain(store.map(|(_, at)| (at, Access::Overwrite))).collect()
}

/// Returns the BY and GET patterns that name keys, each with the prefix before its star.
pub(crate) fn patterns(args: Args<'_>) -> impl Iterator<Item = (&[u8], &[u8])> {
    let given = names(args).filter(|(name, _)| matches!(name, Some(Keyword::By | Keyword::Get)));
    given.filter_map(move |(_, at)| match Pattern::of(word(args, at)) {
        Pattern::Key { before, .. } => Some((word(args, at), before)),
        Pattern::Element | Pattern::Nothing => None,
    })
}

/// Iterates over the options, each with the index of the argument after its name. The option is `None` if it is unknown
/// or lacks arguments.
fn names(args: Args<'_>) -> impl Iterator<Item = (Option<Keyword>, usize)> {
    let mut at = 2;
    std::iter::from_fn(move || {
        let (given, behind) = (args.get(at)?, at + 1);
        let known = NAMES.iter().find(|(name, _, more)| is(given, name) && at + more < args.len());
        at = behind + known.map_or(0, |(.., more)| *more);
        Some((known.map(|(_, name, _)| *name), behind))
    })
}
