//! Scalable Bloom filters. They set the same bits as those of Redis, so that a filter can move between the two.
//!
//! A filter is a list of sub-filters. Items go into the last one, and a full one is followed by a larger one.
//!
//! ```text
//!   element 0   the header, as BF.SCANDUMP returns it, but as if the last sub-filter had no items
//!   element 1   the number of items in the last sub-filter, u64 little-endian
//!   the rest    the bits of each sub-filter in blocks of 64 bytes, of which its last may be shorter
//! ```
//! So adding an item logs element 1 and at most one block for each hash function, whatever the size of the filter.

mod commands;
pub(super) mod descriptor;
mod filter;
mod header;
mod options;

use crate::command::spec::{Spec, rows};

const ROWS: &[Spec] = rows! { Bloom
    "bf.add" 3 [1 0 1 Update] "write denyoom" "bloom"
        "BF.ADD key item" "Add an item to a Bloom filter and return 1 if it is new"
        commands::add;
    "bf.madd" -3 [1 0 1 Update] "write denyoom" "bloom"
        "BF.MADD key item [item ...]" "Add items, and return for each whether it is new"
        commands::madd;
    "bf.insert" -4 [1 0 1 Update] "write denyoom" "bloom"
        "BF.INSERT key [options] ITEMS item [...]"
        "Add items; options: CAPACITY, ERROR, EXPANSION, NOCREATE, NONSCALING"
        commands::insert;
    "bf.reserve" -4 [1 0 1 Insert] "write denyoom" "bloom"
        "BF.RESERVE key error capacity [options]"
        "Create an empty Bloom filter; options: EXPANSION, NONSCALING"
        commands::reserve;
    "bf.exists" 3 [1 0 1 Read] "readonly fast" "bloom"
        "BF.EXISTS key item" "Return 1 if an item was probably added, and 0 if it was not"
        commands::exists;
    "bf.mexists" -3 [1 0 1 Read] "readonly fast" "bloom"
        "BF.MEXISTS key item [item ...]" "Return for each item whether it was probably added"
        commands::mexists;
    "bf.card" 2 [1 0 1 Read] "readonly fast" "bloom"
        "BF.CARD key" "Return how many items were added as new"
        commands::card;
    "bf.info" -2 [1 0 1 Read] "readonly fast" "bloom"
        "BF.INFO key [field]" "Describe a filter: CAPACITY, SIZE, FILTERS, ITEMS or EXPANSION"
        commands::info;
    "bf.debug" 2 [1 0 1 Read] "readonly fast" "bloom"
        "BF.DEBUG key" "Describe each sub-filter"
        commands::debug;
    "bf.scandump" 3 [1 0 1 Read] "readonly" "bloom"
        "BF.SCANDUMP key cursor" "Return the next cursor and a chunk of a filter; start with 0"
        commands::scandump;
    "bf.loadchunk" 4 [1 0 1 Change] "write denyoom" "bloom"
        "BF.LOADCHUNK key cursor chunk" "Load what BF.SCANDUMP has returned"
        commands::loadchunk;
};
