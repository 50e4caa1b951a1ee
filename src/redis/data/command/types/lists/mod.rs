//! Lists. The sequence holds the elements of the list from left to right.

pub(super) mod descriptor;
mod ends;
mod middle;
mod moving;
mod propagation;

pub(super) use propagation::propagate;

use crate::{
    command::spec::{Spec, rows},
    store::strong::Collection,
};
use ends::{LEFT, RIGHT};

/// The size in bytes up to which Redis keeps a list in a single listpack.
const LISTPACK_SIZE_MAX: usize = 8192;

pub(in crate::command) const ROWS: &[Spec] = rows! { List
    "lpush" -3 [1 0 1 Append] "write denyoom fast" "list"
        "LPUSH key element [element ...]" "Add elements at the left end of a list and return its length"
        ends::push::<LEFT, true>;
    "rpush" -3 [1 0 1 Append] "write denyoom fast" "list"
        "RPUSH key element [element ...]" "Add elements at the right end of a list and return its length"
        ends::push::<RIGHT, true>;
    "lpushx" -3 [1 0 1 Append] "write denyoom fast" "list"
        "LPUSHX key element [element ...]" "Like LPUSH, but only if the list exists"
        ends::push::<LEFT, false>;
    "rpushx" -3 [1 0 1 Append] "write denyoom fast" "list"
        "RPUSHX key element [element ...]" "Like RPUSH, but only if the list exists"
        ends::push::<RIGHT, false>;
    "lpop" -2 [1 0 1 Take] "write fast" "list"
        "LPOP key [count]" "Remove and return elements at the left end"
        ends::pop::<LEFT>;
    "rpop" -2 [1 0 1 Take] "write fast" "list"
        "RPOP key [count]" "Remove and return elements at the right end"
        ends::pop::<RIGHT>;
    "lmpop" -4 [1 0 0 Take] "write movablekeys" "list"
        "LMPOP numkeys key ... LEFT|RIGHT [COUNT n]" "Remove and return elements of the first list that exists"
        ends::pop_several::<false>;
    "lmove" 5 [1 0 1 Take, 2 0 1 Append] "write denyoom" "list"
        "LMOVE source destination from to" "Move an element and return it; from and to are LEFT or RIGHT"
        ends::lmove::<false>;
    "lmovem" -5 [1 0 1 Take, 2 0 1 Append] "write denyoom" "list"
        "LMOVEM source destination from to ..."
        "Move several elements and return them; options: COUNT n or EXACTLY n, then OBO or BULK"
        moving::lmovem::<false>;
    "rpoplpush" 3 [1 0 1 Take, 2 0 1 Append] "write denyoom" "list"
        "RPOPLPUSH source destination" "Same as LMOVE with RIGHT LEFT"
        ends::rpoplpush::<false>;
    "blpop" -3 [1 -2 1 Take] "write blocking" "list"
        "BLPOP key [key ...] seconds" "Wait until one of the lists exists, then LPOP; 0 seconds is no limit"
        ends::blocking_pop::<LEFT>;
    "brpop" -3 [1 -2 1 Take] "write blocking" "list"
        "BRPOP key [key ...] seconds" "Wait until one of the lists exists, then RPOP; 0 seconds is no limit"
        ends::blocking_pop::<RIGHT>;
    "blmpop" -5 [2 0 0 Take] "write blocking movablekeys" "list"
        "BLMPOP seconds numkeys key ... LEFT|RIGHT" "Wait until one of the lists exists, then LMPOP"
        ends::pop_several::<true>;
    "blmove" 6 [1 0 1 Take, 2 0 1 Append] "write denyoom blocking" "list"
        "BLMOVE source destination from to seconds" "Wait until the source exists, then LMOVE"
        ends::lmove::<true>;
    "blmovem" -6 [1 0 1 Take, 2 0 1 Append] "write denyoom blocking" "list"
        "BLMOVEM source dest from to seconds ..." "Wait until the source has enough elements, then LMOVEM"
        moving::lmovem::<true>;
    "brpoplpush" 4 [1 0 1 Take, 2 0 1 Append] "write denyoom blocking" "list"
        "BRPOPLPUSH source destination seconds" "Same as BLMOVE with RIGHT LEFT"
        ends::rpoplpush::<true>;
    "llen" 2 [1 0 1 Look] "readonly fast" "list"
        "LLEN key" "Count the elements of a list"
        middle::llen;
    "lrange" 4 [1 0 1 Read] "readonly" "list"
        "LRANGE key start stop" "Return elements by index, both ends included; -1 is the last one"
        middle::lrange;
    "lindex" 3 [1 0 1 Read] "readonly" "list"
        "LINDEX key index" "Return the element at an index"
        middle::lindex;
    "lpos" -3 [1 0 1 Read] "readonly" "list"
        "LPOS key element [options]" "Return the index of an element; options: RANK, COUNT, MAXLEN"
        middle::lpos;
    "lset" 4 [1 0 1 Change] "write denyoom" "list"
        "LSET key index element" "Replace the element at an index"
        middle::lset;
    "linsert" 5 [1 0 1 Append] "write denyoom" "list"
        "LINSERT key BEFORE|AFTER pivot element" "Add an element beside another one and return the length"
        middle::linsert;
    "lrem" 4 [1 0 1 Remove] "write" "list"
        "LREM key count element"
        "Remove count occurrences of an element; from the right if count is negative, all if it is 0"
        middle::lrem;
    "ltrim" 4 [1 0 1 Remove] "write" "list"
        "LTRIM key start stop" "Keep only the elements in a range of indexes"
        middle::ltrim;
};

pub(super) const fn encoding(list: Collection<'_>) -> &'static str {
    if list.elements.size() <= LISTPACK_SIZE_MAX { "listpack" } else { "quicklist" }
}
