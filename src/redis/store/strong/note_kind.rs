//! The kinds of all notes in the Raft log. Several modules define notes, and each tries to decode those of the others.
//! So their numbers are in one enum, in which the compiler rejects a number that is used twice.

/// The first byte of a [`Change::Note`](super::Change::Note).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteKind {
    Begin = 1,
    Reply = 2,
    Reads = 3,
    End = 4,
    Import = 5,
    Digest = 6,
    Message = 7,
    Subscriptions = 8,
    ScriptReads = 9,
    Subscribes = 10,
    Flushes = 11,
    Failed = 12,
    Served = 13,
    Time = 14,
    Timing = 15,
    Succession = 20,
    Relayed = 21,
    Released = 22,
    Commands = 32,
    FlushAuthor = 40,
    Expired = 41,
    Evicted = 42,
    Moved = 43,
    /// Precedes the keys that arrive in a slot move, if the cluster has a Redis replica. It has no fields.
    Arriving = 44,
    LargeLoss = 45,
    Standby = 46,
    IndexDrop = 47,
    TermStarts = 48,
    HeaderDigest = 49,
    Unlogged = 50,
}
