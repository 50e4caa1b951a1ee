//! Hashes. Each element of the sequence is a field with its value, in one of the two layouts of [`members`].
//!
//! ```text
//!   small   size of the field varint, field, value                         as the fields were added
//!   large   hash u32 big-endian, size of the field varint, field, value    in the order of these bytes
//! ```
//!
//! [`members`] also describes how expiry times are stored.

pub(super) mod descriptor;
mod events;
mod expiry;
mod fields;
mod options;

use self::options::Time;
use super::members::{self, Members};
use crate::{
    command::spec::{Spec, rows},
    store::{
        sequence::Edit,
        strong::{Collection, CollectionHeader, Kind},
    },
};
use base::rng::Rng;

pub(crate) use members::{Field, due_fields, expire};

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
        "HSCAN key cursor [option ...]" "Return some fields and the next cursor; options: MATCH, COUNT, NOVALUES"
        fields::hscan;
    "hsetex" -6 [1 0 1 Change] "write denyoom fast" "hash"
        "HSETEX key [option ...] FIELDS n f v ..."
        "Set fields and their expiry; options: FNX, FXX, EX, PX, EXAT, PXAT, KEEPTTL"
        expiry::hsetex;
    "hgetex" -5 [1 0 1 Update] "write fast" "hash"
        "HGETEX key [option] FIELDS n field ..."
        "Return values and change their expiry; options: EX, PX, EXAT, PXAT, PERSIST"
        expiry::hgetex;
    "hgetdel" -5 [1 0 1 Take] "write fast" "hash"
        "HGETDEL key FIELDS n field ..." "Return the values of fields and remove them"
        expiry::hgetdel;
    "hexpire" -6 [1 0 1 Change] "write fast" "hash"
        "HEXPIRE key s [option] FIELDS n f ..." "Let fields expire after s seconds; options: NX, XX, GT, LT"
        |tx, args, reply| expiry::hexpire(tx, args, ("hexpire", Time::SECONDS), reply);
    "hpexpire" -6 [1 0 1 Change] "write fast" "hash"
        "HPEXPIRE key ms [option] FIELDS n f ..." "Like HEXPIRE, in milliseconds"
        |tx, args, reply| expiry::hexpire(tx, args, ("hpexpire", Time::MILLISECONDS), reply);
    "hexpireat" -6 [1 0 1 Change] "write fast" "hash"
        "HEXPIREAT key s [option] FIELDS n f ..." "Like HEXPIRE, at a Unix time"
        |tx, args, reply| expiry::hexpire(tx, args, ("hexpireat", Time::UNIX_SECONDS), reply);
    "hpexpireat" -6 [1 0 1 Change] "write fast" "hash"
        "HPEXPIREAT key ms [option] FIELDS n f ..."
        "Like HEXPIREAT, in milliseconds"
        |tx, args, reply| expiry::hexpire(tx, args, ("hpexpireat", Time::UNIX_MILLISECONDS), reply);
    "hpersist" -5 [1 0 1 Change] "write fast" "hash"
        "HPERSIST key FIELDS n field ..." "Remove the expiry of fields"
        expiry::hpersist;
    "httl" -5 [1 0 1 Read] "readonly fast" "hash"
        "HTTL key FIELDS n field ..." "Return the seconds until fields expire; -1 if never, -2 if absent"
        |tx, args, reply| expiry::httl(tx, args, Time::SECONDS, reply);
    "hpttl" -5 [1 0 1 Read] "readonly fast" "hash"
        "HPTTL key FIELDS n field ..." "Like HTTL, in milliseconds"
        |tx, args, reply| expiry::httl(tx, args, Time::MILLISECONDS, reply);
    "hexpiretime" -5 [1 0 1 Read] "readonly fast" "hash"
        "HEXPIRETIME key FIELDS n field ..." "Return the Unix times at which fields expire"
        |tx, args, reply| expiry::httl(tx, args, Time::UNIX_SECONDS, reply);
    "hpexpiretime" -5 [1 0 1 Read] "readonly fast" "hash"
        "HPEXPIRETIME key FIELDS n field ..." "Like HEXPIRETIME, in milliseconds"
        |tx, args, reply| expiry::httl(tx, args, Time::UNIX_MILLISECONDS, reply);
};

/// Iterates over the fields of a hash that have not expired.
pub(crate) fn fields(hash: Collection<'_>) -> impl Iterator<Item = Field<'_>> + Clone {
    Members::from(hash).fields()
}

/// Like [`fields()`], for the elements with these ranks. It also yields the members of a set, as the names of fields.
pub(crate) fn fields_in(
    hash: Collection<'_>,
    ranks: std::ops::Range<usize>,
) -> impl Iterator<Item = Field<'_>> {
    Members::from(hash).fields_in(ranks)
}

/// Whether all fields of a hash have expired.
pub(crate) fn is_empty(hash: Collection<'_>) -> bool {
    Members::from(hash).len() == 0
}

/// Returns the value of a field.
pub(crate) fn field<'a>(hash: Collection<'a>, field: &[u8]) -> Option<&'a [u8]> {
    Members::from(hash).value(field)
}

/// Builds a new hash. A repeated field gets its last value.
pub(crate) fn build(rng: &mut Rng, fields: Vec<Field<'_>>) -> (CollectionHeader, Edit) {
    if fields.iter().any(|field| field.expires_at_ms.is_some()) {
        return members::build_hash(rng.bits(), &fields);
    }
    members::build(
        rng.bits(),
        Kind::Hash,
        fields.into_iter().map(|field| (field.name, field.value)),
    )
}

pub(super) const fn encoding(hash: Collection<'_>) -> &'static str {
    match hash.head {
        CollectionHeader { seed: Some(_), .. } => "hashtable",
        CollectionHeader { deadline: Some(_), .. } => "listpackex",
        CollectionHeader { .. } => "listpack",
    }
}
