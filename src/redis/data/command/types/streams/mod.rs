//! Streams. The elements are in byte order. The module `fields` describes how numbers, IDs, names and words are
//! encoded.
//!
//! ```text
//!   key                              value
//!   0                                last id, greatest deleted id, entries removed, number of the next group
//!   1 shape u8                       how many names, each as a word
//!   2 name                           group number, last delivered id, maybe entries read, 1
//!   3 group number 0 name            consumer number, seen ms, maybe active ms
//!   3 group number 1 consumer number its name as a word
//!   3 group number 2 id              consumer number, delivered ms, deliveries
//!   3 group number 3 consumer number id
//!   4                                seconds, most ids, ids of former producers, duplicates, next producer, cursor
//!   5 hash word                      producer number, ids recorded, seconds, most ids
//!   6 producer number hash word      serial number, id of the entry
//!   id                               shape u8, each value as a word
//!   id                               0, how many fields, each name and value as a word
//! ```
//! The first element, the stream's metadata, is always present, so a stream can exist without entries. A shape is a
//! list of field names that entries share, and shape n has rank n. An ID starts with a byte above 127, so the entries
//! come last, and XADD is a single push: the stream's last ID and its count of added entries are derived from the first
//! element and the entries.
//!
//! An entry that XNACK has released is pending for a consumer number that no consumer has. Such entries, and the
//! elements 4 to 6 of the module `producers`, occur only in a stream whose header says that it is extended.

mod allowance;
mod changes;
pub(super) mod descriptor;
mod entries;
pub(crate) mod export;
mod fields;
mod id;
mod idle;
mod layout;
mod nodes;
mod producers;
mod progress;
mod references;
mod stream;
mod whole;
mod words;

mod claiming;
mod deleting;
mod delivering;
mod groups;
pub(super) mod guarded;
mod idempotence;
mod info;
mod pending;
mod propagation;
mod reading;
mod releasing;
mod request;
mod writing;

pub(crate) use delivering::wakes_group;
pub(crate) use id::Id;
pub(crate) use producers::expire as expire_producers;
pub(super) use propagation::{has_whole_groups, propagate, raise_entries_read};
pub(crate) use reading::wakes_reader;
pub use request::may_block;
pub(crate) use whole::{
    Whole, WholeConsumer, WholeEntry, WholeGroup, WholePending, build, entry_sizes, whole,
};

use crate::command::spec::{Group, Spec, count, joined, rows, specs};

pub(in crate::command) const ROWS: &[Spec] = rows! { Stream
    "xadd" -5 [1 0 1 Change] "write denyoom fast" "stream"
        "XADD key [options] *|id field value ..."
        "Add an entry and return its ID; options: NOMKSTREAM, IDMP producer id, IDMPAUTO producer, those of XTRIM"
        writing::xadd;
    "xlen" 2 [1 0 1 Look] "readonly fast" "stream"
        "XLEN key" "Count the entries of a stream"
        reading::xlen;
    "xrange" -4 [1 0 1 Read] "readonly" "stream"
        "XRANGE key start end [COUNT n]"
        "Return a range of entries; - and + are the lowest and highest ID, and ( excludes a bound"
        reading::xrange::<false>;
    "xrevrange" -4 [1 0 1 Read] "readonly" "stream"
        "XREVRANGE key end start [COUNT n]" "Like XRANGE, but the newest entry first"
        reading::xrange::<true>;
    "xread" -4 [1 -1 1 Read "STREAMS"] "readonly blocking movablekeys" "stream"
        "XREAD [options] STREAMS key ... id ..."
        "Return entries after IDs ($: only new ones, +: the last); options: COUNT n, MAXCOUNT n, MAXSIZE n, BLOCK ms"
        reading::xread, request::find_keys;
    "xdel" -3 [1 0 1 Remove] "write fast" "stream"
        "XDEL key id [id ...]" "Delete entries and return how many existed"
        deleting::xdel;
    "xdelex" -5 [1 0 1 Remove] "write fast" "stream"
        "XDELEX key [policy] IDS n id ..."
        "Delete entries; the policy is KEEPREF, DELREF (pending entries too) or ACKED (only if all groups are done)"
        deleting::xdelex;
    "xtrim" -4 [1 0 1 Remove] "write" "stream"
        "XTRIM key MAXLEN|MINID [~] n [LIMIT n]"
        "Delete the oldest entries and return how many; ~ may leave some; also takes a policy, as XDELEX does"
        writing::xtrim;
    "xsetid" -3 [1 0 1 Change] "write denyoom fast" "stream"
        "XSETID key id [options]" "Set the last ID of a stream; options: ENTRIESADDED n, MAXDELETEDID id"
        writing::xsetid;
    "xcfgset" -2 [1 0 1 Change] "write fast" "stream"
        "XCFGSET key [options]"
        "Set how long and how many idempotent IDs are kept; options: IDMP-DURATION seconds, IDMP-MAXSIZE n"
        idempotence::xcfgset;
    "xidmprecord" 5 [1 0 1 Change] "write denyoom fast" "stream"
        "XIDMPRECORD key producer idempotent-id id" "Record an idempotent ID for an existing entry"
        idempotence::xidmprecord;
    "xgroup" -2 [] "" ""
        "XGROUP subcommand [argument ...]" "Create and delete groups and consumers; see XGROUP HELP";
    "xreadgroup" -7 [4 -1 1 Read "STREAMS"] "write blocking movablekeys" "stream"
        "XREADGROUP GROUP group consumer ..."
        "Like XREAD, for a group: the ID > gets new entries, other IDs pending ones; extra options: NOACK, CLAIM ms"
        delivering::xreadgroup, request::find_keys;
    "xack" -4 [1 0 1 Change] "write fast" "stream"
        "XACK key group id [id ...]" "Acknowledge entries and return how many were pending"
        pending::xack;
    "xackdel" -6 [1 0 1 ChangeAndRemove] "write fast" "stream"
        "XACKDEL key group [policy] IDS n id ..." "Acknowledge pending entries, and delete them as XDELEX does"
        deleting::xackdel;
    "xnack" -7 [1 0 1 Change] "write fast" "stream"
        "XNACK key group mode IDS n id ..."
        "Release pending entries for others to claim; the mode is SILENT, FAIL or FATAL; options: RETRYCOUNT n, FORCE"
        releasing::xnack;
    "xpending" -3 [1 0 1 Read] "readonly" "stream"
        "XPENDING key group [filter]"
        "Summarize the pending entries, or list them with the filter [IDLE ms] start end count [consumer]"
        pending::xpending;
    "xclaim" -6 [1 0 1 Change] "write fast" "stream"
        "XCLAIM key group consumer ms id ..."
        "Claim pending entries idle for at least ms; options: IDLE, TIME, RETRYCOUNT, FORCE, JUSTID, LASTID"
        claiming::xclaim;
    "xautoclaim" -6 [1 0 1 Remove] "write fast" "stream"
        "XAUTOCLAIM key group consumer ms start"
        "Like XCLAIM, but scan the pending entries from the ID start; options: COUNT, JUSTID"
        claiming::xautoclaim;
    "xinfo" -2 [] "" ""
        "XINFO subcommand [argument ...]" "Describe a stream, its groups or their consumers; see XINFO HELP";
};

pub(in crate::command) const SUBCOMMANDS: &[Spec] =
    &joined::<{ XGROUP.len() + count(BEHIND_XGROUP) }>(XGROUP, BEHIND_XGROUP);
const BEHIND_XGROUP: &[&[Spec]] = &[HELP, XINFO];

const XGROUP: &[Spec] = rows! { Stream
    "xgroup|create" -5 [2 0 1 Append] "write denyoom" "stream"
        "XGROUP CREATE key group id|$ [MKSTREAM] [ENTRIESREAD n]"
        "Create a consumer group that delivers the entries after an ID"
        groups::create;
    "xgroup|createconsumer" 5 [2 0 1 Append] "write denyoom" "stream"
        "XGROUP CREATECONSUMER key group consumer" "Create a consumer and return whether it is new"
        groups::create_consumer;
    "xgroup|delconsumer" 5 [2 0 1 Remove] "write" "stream"
        "XGROUP DELCONSUMER key group consumer" "Delete a consumer and return how many pending entries went with it"
        groups::delete_consumer;
    "xgroup|destroy" 4 [2 0 1 Remove] "write" "stream"
        "XGROUP DESTROY key group" "Delete a group and return whether it existed"
        groups::destroy;
    "xgroup|setid" -5 [2 0 1 Change] "write" "stream"
        "XGROUP SETID key group id|$ [ENTRIESREAD n]" "Set the last delivered ID of a group"
        groups::set_id;
};

/// The HELP subcommands, which work in all databases. They go between `XGROUP` and `XINFO` in the table, so that each
/// is adjacent to the other subcommands of its command.
const HELP: &[Spec] = &specs! {
    "xgroup|help" 2 Stream [] "loading stale" "stream"
        "XGROUP HELP" "Print this help";
    "xinfo|help" 2 Stream [] "loading stale" "stream"
        "XINFO HELP" "Print this help";
};

const XINFO: &[Spec] = rows! { Stream
    "xinfo|consumers" 4 [2 0 1 Read] "readonly" "stream"
        "XINFO CONSUMERS key group" "Describe the consumers of a group"
        info::consumers;
    "xinfo|groups" 3 [2 0 1 Read] "readonly" "stream"
        "XINFO GROUPS key" "Describe the groups of a stream"
        info::groups;
    "xinfo|stream" -3 [2 0 1 Read] "readonly" "stream"
        "XINFO STREAM key [FULL [COUNT n]]" "Describe a stream; FULL adds entries, groups and consumers"
        info::stream;
};

/// Returns the number of entries.
pub(super) fn entry_count(stream: store::strong::Collection<'_>) -> usize {
    stream::Stream { all: stream.elements }.entries().len()
}
