//! The slow commands that a leader has run for the clients of other nodes. They hold up the leader's own clients too,
//! so its slow log lists them.

use std::hash::{Hash, Hasher};

use super::job::{Job, Source};
use crate::request_id::Sender;
use data::{command::abridged::Abridged, tx::Replies};

/// Maximum number of commands that are kept in one turn: as many as the longest slow log has.
const COMMANDS_MAX: usize = 10_000;

#[derive(Clone, Debug)]
pub struct SlowCommands {
    /// A command is slow if it takes this many nanoseconds.
    pub least: u64,
    /// Each command with its node and its execution time, until the node takes them at the end of the turn.
    pub found: Vec<(Sender, Abridged, u64)>,
}

/// Hashes nothing, because measured times are no part of a node's state.
impl Hash for SlowCommands {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl SlowCommands {
    pub(crate) const NONE: Self = Self { least: u64::MAX, found: Vec::new() };

    /// Keeps the slow commands of a batch that has run, if it comes from another node.
    #[inline]
    pub(crate) fn note(&mut self, job: &Job, replies: &Replies) {
        if let Source::Remote { id, requests, .. } = &job.source
            && replies.timing.reaches(self.least)
        {
            let least = self.least;
            replies.timing.show_slow(requests, 0..replies.len(), least, |called, args, nanos| {
                if self.found.len() < COMMANDS_MAX {
                    self.found.push((id.sender, Abridged::of(called, args), nanos));
                }
            });
        }
    }
}
