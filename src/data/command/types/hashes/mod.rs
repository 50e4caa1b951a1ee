//! Hashes. Each element of the sequence is a field with its value, in one of the two layouts of [`members`].
//!
//! ```text
//!   small   size of the field varint, field, value                         as the fields were added
//!   large   hash u32 big-endian, size of the field varint, field, value    in the order of these bytes
//! ```

mod fields;

use super::members::{self, Members};
use crate::{
    command::spec::{Spec, rows},
    store::{
        sequence::Edit,
        strong::{Collection, CollectionHeader, Kind},
    },
};
use base::rng::Rng;

pub(in crate::command) const ROWS: &[Spec] = rows! { Hash
    "hset" -4 [1 0 1 Change] "write denyoom fast" "hash"
        "HSET key field value [field value ...]" "Set fields of a hash and count the new ones"
        fields::hset;
    "hmset" -4 [1 0 1 Change] "write denyoom fast" "hash"
        "HMSET key field value [field value ...]" "Like HSET, but it answers OK"
        fields::hmset;
    "hsetnx" 4 [1 0 1 Append] "write denyoom fast" "hash"
        "HSETNX key field value" "Set a field if it does not exist"
        fields::hsetnx;
    "hincrby" 4 [1 0 1 Update] "write denyoom fast" "hash"
        "HINCRBY key field amount" "Add an integer to a field and return the sum"
        fields::hincrby;
    "hincrbyfloat" 4 [1 0 1 Update] "write denyoom fast" "hash"
        "HINCRBYFLOAT key field amount" "Add a decimal number to a field and return the sum"
        fields::hincrbyfloat;
    "hdel" -3 [1 0 1 Remove] "write fast" "hash"
        "HDEL key field [field ...]" "Remove fields and count those that existed"
        fields::hdel;
    "hget" 3 [1 0 1 Read] "readonly fast" "hash"
        "HGET key field" "Return the value of a field"
        fields::hget;
    "hmget" -3 [1 0 1 Read] "readonly fast" "hash"
        "HMGET key field [field ...]" "Return the values of several fields"
        fields::hmget;
    "hexists" 3 [1 0 1 Look] "readonly fast" "hash"
        "HEXISTS key field" "Return 1 if a field exists"
        fields::hexists;
    "hstrlen" 3 [1 0 1 Look] "readonly fast" "hash"
        "HSTRLEN key field" "Count the bytes of the value of a field"
        fields::hstrlen;
    "hlen" 2 [1 0 1 Look] "readonly fast" "hash"
        "HLEN key" "Count the fields of a hash"
        fields::hlen;
    "hgetall" 2 [1 0 1 Read] "readonly" "hash"
        "HGETALL key" "Return all fields with their values"
        fields::all::<true, true>;
    "hkeys" 2 [1 0 1 Read] "readonly" "hash"
        "HKEYS key" "Return all fields"
        fields::all::<true, false>;
    "hvals" 2 [1 0 1 Read] "readonly" "hash"
        "HVALS key" "Return all values"
        fields::all::<false, true>;
    "hrandfield" -2 [1 0 1 Read] "readonly" "hash"
        "HRANDFIELD key [count [WITHVALUES]]" "Return random fields; with a negative count they may repeat"
        fields::hrandfield;
    "hscan" -3 [1 0 1 Read] "readonly" "hash"
        "HSCAN key cursor [MATCH glob] [COUNT n]" "Return some fields, their values and the next cursor"
        fields::hscan;
};

/// Iterates over the fields of a hash with their values.
pub(crate) fn pairs(hash: Collection<'_>) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> + Clone {
    Members::from(hash).pairs()
}

/// Returns the value of a field.
pub(crate) fn field<'a>(hash: Collection<'a>, field: &[u8]) -> Option<&'a [u8]> {
    Members::from(hash).value(field)
}

/// Builds a new hash. A repeated field gets its last value.
pub(crate) fn build(rng: &mut Rng, pairs: Vec<(&[u8], &[u8])>) -> (CollectionHeader, Edit) {
    members::build(rng.bits(), Kind::Hash, pairs.into_iter())
}

pub(super) const fn encoding(hash: Collection<'_>) -> &'static str {
    if hash.head.seed.is_some() { "hashtable" } else { "listpack" }
}
