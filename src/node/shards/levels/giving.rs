//! The sending leader's side of one attempt to move slots of databases 1 and 2. Once all members have reported the same
//! digest, the leader sends the values. The other shard becomes the owner if it reports in time that all its members
//! have them.

use super::{
    bench::Bench,
    message::{Progress, Question, Step, Value},
    shown::Shown,
    walk::Walk,
};
use crate::strong::Obstacle;
use base::{
    probe::{Flaw, flawed},
    shards::Move,
    time::{Instant, Millis},
};
use raft::Term;

/// Number of messages that may be sent beyond what the other shard has logged.
const WINDOW: usize = 4;

#[derive(Clone, Debug, Hash)]
pub(super) struct Giving {
    pub(super) moving: Move,
    /// Sequence number of the link to the other leader, and that leader's term. The attempt fails if either changes.
    line: (u64, Term),
    stage: Stage,
    /// Bytes of values sent, and bytes acknowledged. `taken` is `None` until the other shard has deleted its old keys
    /// of the slots.
    pub(super) sent: u64,
    taken: Option<u64>,
    /// How long the attempt may go without progress, and the resulting deadline.
    patience: Millis,
    pub(super) until: Instant,
}

#[derive(Clone, Debug, Hash)]
enum Stage {
    /// The other shard must not learn of the move before it is committed.
    Unannounced,
    Announced,
    Sending(Walk),
    Sent,
    Over(Result<(), Obstacle>),
}

impl Giving {
    pub(super) fn new(now: Instant, moving: Move, line: (u64, Term), patience: Millis) -> Self {
        let (stage, until) = (Stage::Unannounced, now + patience);
        Self { moving, line, stage, sent: 0, taken: None, patience, until }
    }

    pub(super) fn postpone(&mut self, now: Instant) {
        self.until = now + self.patience;
    }

    pub(super) fn on_progress(&mut self, now: Instant, progress: Progress) {
        match (progress, &self.stage) {
            (_, Stage::Over(_) | Stage::Unannounced) => {}
            (Progress::Ready, Stage::Sent) => self.stage = Stage::Over(Ok(())),
            (Progress::Ready, _) => {}
            (Progress::Refused(obstacle), _) => self.stage = Stage::Over(Err(obstacle)),
            (Progress::Taken(size), _) => {
                (self.taken, self.until) = (Some(size.min(self.sent)), now + self.patience);
            }
        }
    }

    /// Whether more values can be sent right away.
    pub(super) fn can_send(&self, bench: &Bench<'_>) -> bool {
        let window = (WINDOW * bench.shards.limits.checkpoint_slice) as u64;
        matches!(self.stage, Stage::Sending(_))
            && self.taken.is_some_and(|taken| self.sent < taken + window)
    }

    /// Advances the attempt, whose move must be committed. Returns the result once the attempt has ended.
    pub(super) fn run(
        &mut self,
        bench: &mut Bench<'_>,
        shown: &Shown,
    ) -> Option<Result<(), Obstacle>> {
        let to = self.moving.to.shard;
        match self.stage {
            Stage::Over(_) => {}
            _ if bench.shards.line_to_leader(to) != Some(self.line) => {
                self.stage = Stage::Over(Err(Obstacle::Disturbed));
            }
            _ if self.until <= bench.ctx.now.mono => {
                self.stage = Stage::Over(Err(Obstacle::Incomplete))
            }
            Stage::Unannounced => {
                self.send(bench, Step::Begin(self.moving.clone()));
                self.stage = Stage::Announced;
            }
            Stage::Announced if shown.own(bench).is_some_and(|own| shown.are_all(bench, own)) => {
                self.stage = Stage::Sending(Walk::new(self.moving.slots.clone()));
            }
            Stage::Announced | Stage::Sending(_) | Stage::Sent => {}
        }
        if self.can_send(bench) {
            self.send_slice(bench);
        }
        if let Stage::Over(end) = self.stage { Some(end) } else { None }
    }

    fn send_slice(&mut self, bench: &mut Bench<'_>) {
        let Stage::Sending(walk) = &mut self.stage else { return };
        let (mut values, size_max) = (Vec::new(), bench.shards.limits.checkpoint_slice);
        let is_over = walk.slice(
            &bench.ctx.replica.store,
            |_| true,
            |record| {
                if let Some(value) = record.visible(bench.ctx.now.wall_ms) {
                    let (db, key, end) = (record.db, record.key, record.expires_at_ms);
                    let expires_at_ms = end.filter(|_| !flawed(Flaw::MovesWithoutExpiry));
                    Value { db, key, value, expires_at_ms }.encode(&mut values);
                }
                values.len() < size_max
            },
        );
        self.sent += values.len() as u64;
        if !values.is_empty() {
            self.send(bench, Step::Values(values));
        }
        if is_over {
            self.send(bench, Step::End(self.sent));
            self.stage = Stage::Sent;
        }
    }

    fn send(&self, bench: &mut Bench<'_>, step: Step) {
        bench.shards.ask_levels(self.moving.to.shard, Question::Move(self.moving.name(), step));
    }
}
