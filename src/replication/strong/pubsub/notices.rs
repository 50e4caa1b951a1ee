//! The messages between a node whose clients cache keys and the leader of another shard
//! (`docs/internals/shards.md#client-side-caching-across-shards`).

use data::{messages::Reader, store::strong::StrongDb};
use net::encoding::{Encoding, Fields, Flagged, Long, Plain, Repeated};

net::messages! {
    /// A message from the node about what its clients track.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Interest<'a> {
        /// No client caches these keys any more, as of the notices with this serial number.
        1 Forget(serial: u64, keys: Vec<&'a [u8]> as Repeated<Long>),
        /// No client tracks anything.
        2 Leave,
        /// All prefixes that the clients track, as of the change with this number. No prefix starts with another.
        3 Prefixes(number: u64, prefixes: Vec<&'a [u8]> as Repeated<Long>),
        /// The following requests read these keys. The keys that scripts read are not known yet.
        4 Reads(keys: Vec<&'a [u8]> as Repeated<Long>),
    }

    /// A message from the leader, sent in log order.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Notice<'a> {
        /// Any key may have changed.
        1 All,
        /// A key has changed. `author` is the client that changed it, if that is a client of the receiving node.
        /// `is_listed` is false if the key only matches a tracked prefix.
        2 Changed {
            db: StrongDb as Number,
            key: &'a [u8] as Long,
            is_listed: bool,
            author: Option<Reader> as Flagged<Number>,
        },
        /// The leader has applied the `Prefixes` message with this number.
        3 Confirmed(number: u64),
        /// The leader has no room to track this key, and will send no more notices for it.
        4 Dropped(key: &'a [u8] as Long),
        /// A script of this client has read this key, which the leader tracks from here on.
        5 Read(client: Reader as Number, key: &'a [u8] as Long),
    }
}

/// A type of the crate `data`, by its number.
struct Number;

net::encodings! {
    Reader as Number: |reader, out| out.u64(reader.0), |fields| fields.u64().map(Reader);
    StrongDb as Number: |db, out| out.u8(db.number()), |fields| StrongDb::new(fields.u8()?);
}

impl<'a> Notice<'a> {
    /// Decodes a sequence of notices. Unreadable bytes yield `All`, since they may have concerned any key.
    pub fn all(bytes: &'a [u8]) -> impl Iterator<Item = Self> {
        let mut fields = Fields::of(bytes);
        std::iter::from_fn(move || {
            (!fields.is_empty()).then(|| {
                Plain::read(&mut fields).unwrap_or_else(|| {
                    fields = Fields::of(&[]);
                    Self::All
                })
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_keep_their_bytes() {
        let keys = || vec![&b"one"[..], b"two"];
        let interests = [
            Interest::Forget(1, keys()),
            Interest::Leave,
            Interest::Prefixes(1, keys()),
            Interest::Reads(keys()),
        ];
        net::assert_golden!("tracking", Interest, interests);
        let db = StrongDb::new(3).unwrap();
        let notices = [
            Notice::All,
            Notice::Changed { db, key: b"key", author: None, is_listed: true },
            Notice::Changed { db, key: b"key", author: Some(Reader(4)), is_listed: false },
            Notice::Confirmed(1),
            Notice::Dropped(b"key"),
            Notice::Read(Reader(1), b"key"),
        ];
        net::assert_golden!("invalidation", Notice, notices);
    }
}
