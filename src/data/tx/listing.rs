//! KEYS outside a script or transaction. It reads a snapshot, so it shows the keys at one moment and can take as many
//! turns as it needs.

use super::{replies::Replies, requests::Requests};
use crate::{
    command::{
        CommandError,
        time_limit::{OVERDUE, TimeLimit},
    },
    store::strong::{SnapshotId, Tables},
};
use base::{buffer::OutBuf, proto::reply::ReplyWriter, time::Deadline};

/// Number of bytes of records that one turn looks at, which takes less than a millisecond.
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
    /// The caller is responsible for ending the snapshot `snapshot`.
    #[must_use]
    pub const fn new(snapshot: SnapshotId, wall_ms: u64) -> Self {
        Self { snapshot, wall_ms, len: 0, found: OutBuf::new() }
    }

    /// Does one slice of the work for the first of `requests`. Returns whether its reply was added. The request fails
    /// if the slice passes `deadline`, or if the reply grows beyond `reply_size_max` bytes.
    pub fn step(
        &mut self,
        tables: &mut Tables,
        requests: &Requests,
        replies: &mut Replies,
        (deadline, reply_size_max): (Deadline, usize),
    ) -> bool {
        let mut limit = TimeLimit::new(deadline);
        let (context, pattern) = (&requests.context, requests.args(0).get(1).unwrap_or_default());
        let is_done = tables.list_snapshot(self.snapshot, SLICE_SIZE, |db, record| {
            let is_shown = db == context.db
                && record.visible(self.wall_ms).is_some()
                && limit.matches(pattern, record.key)
                && context.user.as_ref().is_none_or(|user| user.sees(db.number(), record.key));
            if is_shown {
                self.len += 1;
                ReplyWriter::new(&mut self.found, context.style).key(record.key);
            }
        });
        let reply = &mut ReplyWriter::new(&mut replies.bytes, context.style);
        if limit.has_passed() {
            OVERDUE.write(reply);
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
