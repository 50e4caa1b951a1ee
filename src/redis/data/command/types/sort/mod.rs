//! SORT and SORT_RO, on lists, sets and sorted sets. STORE creates a list, so these commands have no layout of their
//! own.
//!
//! The patterns of BY and GET name keys that are known only while the command runs, so only users who may read all keys
//! can use them. ALPHA compares bytes regardless of the locale, so that all nodes agree.

mod options;
mod pattern;
mod run;

use crate::command::spec::{Spec, rows};
pub(crate) use options::patterns;

pub(in crate::command) const ROWS: &[Spec] = rows! { Data
    "sort" -2 [1 0 1 Read, 2 0 1 Overwrite "STORE"] "write denyoom movablekeys" "set sortedset list dangerous"
        "SORT key [options] [STORE destination]" "Sort a list or set; options: BY, LIMIT, GET, ASC, DESC, ALPHA"
        run::sort::<true>, options::keys;
    "sort_ro" -2 [1 0 1 Read] "readonly movablekeys" "set sortedset list dangerous"
        "SORT_RO key [options]" "Like SORT, but without STORE"
        run::sort::<false>;
};
