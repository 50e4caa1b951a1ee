//! The events of a run and their rolling hash.
//!
//! Two runs of a case must have the same hash, otherwise something outside the seed influenced one
//! of them. The events are kept to name the first difference.

use std::fmt;

use xxhash_rust::xxh3::xxh3_64_with_seed;

#[derive(Clone, Debug, Default)]
pub struct Trace {
    hash: u64,
    events: Vec<Event>,
    /// Whether only the hash is kept, without the events.
    hash_only: bool,
}

/// Input or output of a node or client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    pub at_us: u64,
    /// The number of the node or client. Nodes are numbered first, then clients.
    pub host: u16,
    pub kind: EventKind,
    /// The link or member that the event concerns.
    pub link: u32,
    pub size: u32,
    /// The hash of all events up to this one, with their bytes.
    pub hash: u64,
}

/// The type of an event. The discriminants are part of the trace's hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum EventKind {
    Boot = 1,
    Busy,
    Close,
    Closed,
    Dial,
    DialFailed,
    DiskDone,
    DiskFailed,
    Eof,
    FaultBegins,
    FaultEnds,
    OpenAccepted,
    OpenDialed,
    Read,
    Reply,
    Request,
    Writable,
    Write,
}

impl Trace {
    /// Returns a trace that keeps only the hash and no events, which is faster.
    pub fn hash_only() -> Self {
        Self { hash_only: true, ..Self::default() }
    }

    pub fn record(&mut self, at_us: u64, host: usize, kind: EventKind, link: u32, bytes: &[u8]) {
        let host = host as u16;
        let mut head = [0; 15];
        head[..8].copy_from_slice(&at_us.to_le_bytes());
        head[8..10].copy_from_slice(&host.to_le_bytes());
        head[10] = kind as u8;
        head[11..].copy_from_slice(&link.to_le_bytes());
        self.hash = xxh3_64_with_seed(bytes, xxh3_64_with_seed(&head, self.hash));
        if self.hash_only {
            return;
        }
        let size = bytes.len() as u32;
        self.events.push(Event { at_us, host, kind, link, size, hash: self.hash });
    }
    pub const fn hash(&self) -> u64 {
        self.hash
    }
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// Describes the first difference between two runs.
    pub fn first_difference(&self, other: &Self) -> Option<String> {
        if self.hash == other.hash && self.events.len() == other.events.len() {
            return None;
        }
        let same = self.events.iter().zip(&other.events).take_while(|(a, b)| a == b).count();
        let show = |trace: &Self| {
            trace.events.get(same).map_or_else(|| "the end".to_owned(), ToString::to_string)
        };
        Some(format!("event {same}: first {}; then {}", show(self), show(other)))
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at_us, host, kind, link, size, .. } = self;
        write!(f, "{:>10.3} ms host {host} {kind:?} link {link}, {size} bytes", *at_us as f64 / 1e3)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_depends_on_every_part_of_an_event() {
        let hash = |at, host, kind, link, bytes: &[u8]| {
            let mut trace = Trace::default();
            trace.record(at, host, kind, link, bytes);
            trace
        };
        let base = hash(1, 2, EventKind::Read, 3, b"x");
        assert_eq!(base.first_difference(&hash(1, 2, EventKind::Read, 3, b"x")), None);
        for other in [
            hash(2, 2, EventKind::Read, 3, b"x"),
            hash(1, 3, EventKind::Read, 3, b"x"),
            hash(1, 2, EventKind::Write, 3, b"x"),
            hash(1, 2, EventKind::Read, 4, b"x"),
            hash(1, 2, EventKind::Read, 3, b"y"),
            Trace::default(),
        ] {
            let difference = base.first_difference(&other).expect("they differ");
            assert!(difference.starts_with("event 0: first      0.001 ms host 2 Read link 3"));
        }
    }
}
