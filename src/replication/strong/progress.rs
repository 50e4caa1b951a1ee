//! The one signal by which a shard shows that it is getting closer to its next commit.
//!
//! A commit is seen everywhere. The steps toward a slow one are not: a follower catches up, loads or saves a snapshot,
//! or stores the pieces of a large entry. A follower reports such steps to its leader, and the leader to all followers
//! and to the nodes of other shards. [`base::deadlines`] decides from them how long a request waits.

use base::{limits::Timing, time::Instant};
use raft::{Index, Raft};

#[derive(Clone, Debug, Default)]
pub(crate) struct ProgressSignal {
    /// Number of steps that Raft does not see.
    steps: u64,
    /// When this node last had a leader that served requests.
    pub(crate) served_at: Instant,
    /// Whether this node has sent or received a report of an election since `served_at`.
    pub(crate) is_election_reported: bool,
    /// The commit index, and since when later entries have been waiting behind it.
    stalled: Option<(Index, Instant)>,
    /// The position and the time of the last report.
    reported: (u64, Option<Instant>),
}

/// Only deadlines depend on the signal, and the exhaustive search lets those pass at any point.
impl std::hash::Hash for ProgressSignal {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}

impl ProgressSignal {
    pub(crate) const fn on_step(&mut self) {
        self.steps += 1;
    }

    /// Returns a number that changes with each commit and each step.
    pub(crate) fn position(&self, raft: &Raft) -> u64 {
        raft.progress().wrapping_add(self.steps)
    }

    /// Returns whether to report `position`. A member does so at most once per heartbeat, while it `is_saving` what a
    /// snapshot waits for, or leads and has not committed for a while.
    pub(crate) fn poll_report(
        &mut self,
        now: Instant,
        position: u64,
        is_saving: bool,
        raft: &Raft,
        timing: &Timing,
    ) -> bool {
        let waits = raft.leads().is_some() && raft.commit() < raft.last().index;
        let earlier = self.stalled.filter(|(commit, _)| *commit == raft.commit());
        self.stalled = waits.then(|| earlier.unwrap_or_else(|| (raft.commit(), now)));
        if !is_saving && self.stalled.is_none_or(|(_, since)| now < since + timing.silence) {
            self.reported.0 = position;
        }
        let (before, at) = self.reported;
        let is_due = position != before && at.is_none_or(|at| at + timing.heartbeat <= now);
        if is_due {
            self.reported = (position, Some(now));
        }
        is_due
    }

    /// Whether a step was reported so recently that other shards may not have asked since.
    pub(crate) fn is_recent(&self, now: Instant, timing: &Timing) -> bool {
        self.reported.1.is_some_and(|at| now < at + timing.request)
    }
}
