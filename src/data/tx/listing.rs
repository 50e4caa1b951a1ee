//! KEYS as a request of its own. It reads an image, so it shows one moment and takes as many turns as it needs.

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_128;

use super::{replies::Replies, requests::Requests};
use crate::{
    command::{glob, run::keys::write_keys},
    store::strong::{ImageId, Tables},
};
use base::{buffer::OutBuf, proto::reply::ReplyWriter};

/// Bytes of records that a turn looks at. They take less than a millisecond.
const SLICE_SIZE: usize = 256 * 1024;

#[derive(Clone, Debug)]
pub struct Listing {
    pub image: ImageId,
    wall_ms: u64,
    /// Hashes of the keys so far, for an image may show one twice.
    seen: HashTable<u128>,
    found: OutBuf,
}

impl std::hash::Hash for Listing {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.found.hash(state);
    }
}

impl Listing {
    /// The caller ends its image.
    #[must_use]
    pub const fn new(image: ImageId, wall_ms: u64) -> Self {
        Self { image, wall_ms, seen: HashTable::new(), found: OutBuf::new() }
    }

    /// Does a slice of the first of the requests. Returns whether its reply was added.
    pub fn step(
        &mut self,
        tables: &mut Tables,
        requests: &Requests,
        replies: &mut Replies,
    ) -> bool {
        let (context, pattern) = (&requests.context, requests.args(0).get(1).unwrap_or_default());
        let is_done = tables.list_image(self.image, SLICE_SIZE, |db, record| {
            let is_shown = db == context.db
                && record.visible(self.wall_ms).is_some()
                && glob::matches(pattern, record.key)
                && context.user.as_ref().is_none_or(|user| user.sees(db.number(), record.key));
            let Some(hash) = is_shown.then(|| xxh3_128(record.key)) else { return };
            if self.seen.find(hash as u64, |seen| *seen == hash).is_none() {
                self.seen.insert_unique(hash as u64, hash, |seen| *seen as u64);
                ReplyWriter::new(&mut self.found, context.style).key(record.key);
            }
        });
        let reply = &mut ReplyWriter::new(&mut replies.bytes, context.style);
        let is_written = write_keys((self.seen.len(), self.found.pending()), is_done, reply);
        if is_written {
            replies.end(None);
        }
        is_written
    }
}
