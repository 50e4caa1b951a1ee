//! KEYS in a large database, outside a script or transaction. It reads a snapshot, so it shows the keys at one moment
//! and can take as many turns as it needs.

use super::{replies::Replies, requests::Requests};
use crate::{
    command::{CommandError, glob},
    store::strong::{SnapshotId, StrongDb, Tables},
};
use base::{buffer::OutBuf, meter::Meter, proto::reply::ReplyWriter};

/// The budget of one turn, which is enough for a few thousand keys and takes less than a millisecond.
const SLICE_SIZE: usize = 256 * 1024;

#[derive(Clone, Debug)]
pub struct Listing {
    pub snapshot: SnapshotId,
    wall_ms: u64,
    /// Number of keys in `found`.
    len: usize,
    found: OutBuf,
}

impl std::hash::Hash for Listing {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.found.hash(state);
    }
}

impl Listing {
    /// Starts a snapshot of `db`, which the caller is responsible for ending.
    #[must_use]
    pub fn begin(tables: &mut Tables, db: StrongDb, wall_ms: u64) -> Self {
        let snapshot = tables.begin_snapshot();
        tables.old_values.snapshot(snapshot).narrow_to(db);
        Self { snapshot, wall_ms, len: 0, found: OutBuf::new() }
    }

    /// Does one slice of the work for request `at`. Returns whether its reply was added. The request fails if the slice
    /// exceeds `meter`, or if the reply grows beyond `reply_size_max` bytes.
    pub fn step(
        &mut self,
        tables: &mut Tables,
        (requests, at): (&Requests, usize),
        replies: &mut Replies,
        (meter, reply_size_max): (&Meter, usize),
    ) -> bool {
        let (context, pattern) = (&requests.context, requests.args(at).get(1).unwrap_or_default());
        let review = context.credentials.review(|stamp| tables.metadata.users_after(stamp));
        let user = review.user().or(context.user.as_deref());
        let is_done = tables.list_snapshot(self.snapshot, SLICE_SIZE, |db, header| {
            let is_shown = header.is_visible(self.wall_ms)
                && glob::matches_metered(pattern, header.key(), meter)
                && user.is_none_or(|user| user.sees(db.number(), header.key()));
            if is_shown {
                self.len += 1;
                ReplyWriter::new(&mut self.found, context.style).key(header.key());
            }
        });
        let reply = &mut ReplyWriter::new(&mut replies.bytes, context.style);
        // The keys are collected in a buffer that doubles, and then copied to the reply.
        if let Err(exceeded) = meter.check_size(3 * self.found.len()) {
            reply.error(exceeded);
        } else if self.found.len() > reply_size_max {
            CommandError::ReplySize { limit: reply_size_max }.write(reply);
        } else if is_done {
            reply.array_of(self.len, self.found.pending());
        } else {
            return false;
        }
        replies.end(None);
        true
    }
}
