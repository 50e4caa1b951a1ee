//! The receiving leader's side of one attempt to move slots of databases 1 and 2. The leader deletes its old keys of
//! the slots, stores the incoming values as new writes, and waits until each member has exactly these. The sending
//! shard decides the outcome.

use super::{
    bench::Bench,
    message::{Answer, Progress, Value},
    shown::Shown,
    walk::{Walk, digest_of},
};
use crate::strong::{Guest, Obstacle};
use base::{
    probe::{Flaw, flawed},
    record::fields::Fields,
    shards::Move,
    slot::Slot,
    time::Instant,
};
use log::Batch;
use net::encoding::{Encoding, Plain};

#[derive(Clone, Debug, Hash)]
pub(super) struct Taking {
    pub(super) moving: Move,
    guest: Guest,
    pub(super) since: Instant,
    stage: Stage,
    /// Bytes of values received, and the digest of the values written.
    taken: u64,
    digest: u128,
    /// A pending acknowledgement: the log batch that must be durable first, and the number of bytes to acknowledge
    /// then.
    untold: Option<(Option<Batch>, u64)>,
    told: Option<u64>,
}

#[derive(Clone, Debug, Hash)]
enum Stage {
    /// Deleting the old keys of the slots. This starts when the move is committed.
    Clearing(Walk),
    Writing,
    Checking,
    Over,
}

impl Taking {
    pub(super) fn new(since: Instant, guest: Guest, moving: Move) -> Self {
        let stage = Stage::Clearing(Walk::new(moving.slots.clone()));
        Self { moving, guest, since, stage, taken: 0, digest: 0, untold: None, told: None }
    }

    pub(super) const fn is_clearing(&self) -> bool {
        matches!(self.stage, Stage::Clearing(_))
    }

    /// Writes received values. The move must be committed and still open.
    pub(super) fn on_values(&mut self, bench: &mut Bench<'_>, values: &[u8]) {
        if !matches!(self.stage, Stage::Writing) {
            return;
        } else if bench.capacity.shortage(&bench.ctx.replica.store, bench.settings).is_some() {
            return self.end(bench, Progress::Refused(Obstacle::Full));
        }
        let (mut fields, slots) = (Fields::of(values), bench.ctx.replica.store.slots());
        while !fields.is_empty() {
            let is_meant =
                |value: &Value<'_>| self.moving.slots.contains(&Slot::of(value.key, slots).0);
            let Some(value) = Plain::read(&mut fields).filter(is_meant) else {
                return self.end(bench, Progress::Refused(Obstacle::Misfit));
            };
            self.write(bench, value);
        }
        self.taken += values.len() as u64;
    }

    /// Writes one value and updates the digest. The same key may arrive twice.
    fn write(&mut self, bench: &mut Bench<'_>, Value { db, key, value, expires_at_ms }: Value<'_>) {
        let (ctx, at_ms) = (&mut bench.ctx, self.moving.at_ms);
        let before = ctx.replica.store.get(db, key).map_or(0, |held| digest_of(&held, at_ms));
        let record = ctx.replica.set(ctx.now, db, key, value, expires_at_ms);
        ctx.peers.iter_mut().for_each(|peer| _ = peer.stream.outbox.push_record(record));
        let after = ctx.replica.store.get(db, key).map_or(0, |held| digest_of(&held, at_ms));
        self.digest = self.digest.wrapping_sub(before).wrapping_add(after);
    }

    pub(super) fn on_end(&mut self, bench: &mut Bench<'_>, size: u64) {
        match self.stage {
            Stage::Writing if size == self.taken => self.stage = Stage::Checking,
            Stage::Writing => self.end(bench, Progress::Refused(Obstacle::Disturbed)),
            Stage::Checking | Stage::Clearing(_) | Stage::Over => {}
        }
    }

    /// Advances the attempt. The move must be committed and still open.
    pub(super) fn run(&mut self, bench: &mut Bench<'_>, shown: &Shown) {
        match &mut self.stage {
            Stage::Clearing(_) if flawed(Flaw::KeepsLeftovers) => self.stage = Stage::Writing,
            Stage::Clearing(walk) => {
                if !bench.is_busy && walk.clear(&mut bench.ctx, |_| true) {
                    self.stage = Stage::Writing;
                }
            }
            Stage::Checking
                if shown.are_all(bench, self.digest) || flawed(Flaw::TakesUnchecked) =>
            {
                self.end(bench, Progress::Ready);
            }
            Stage::Checking | Stage::Over | Stage::Writing => {}
        }
        let log = &bench.ctx.replica.group_commit;
        if matches!(self.stage, Stage::Writing) && self.told != Some(self.taken) {
            let (batch, size) =
                *self.untold.get_or_insert_with(|| (log.wait_for_all(), self.taken));
            if batch.is_none_or(|batch| log.is_durable(batch)) {
                (self.untold, self.told) = (None, Some(size));
                self.say(bench, Progress::Taken(size));
            }
        }
    }

    pub(super) fn give_up(&mut self, bench: &mut Bench<'_>) {
        if !matches!(self.stage, Stage::Over) {
            self.end(bench, Progress::Refused(Obstacle::Disturbed));
        }
    }

    fn end(&mut self, bench: &mut Bench<'_>, progress: Progress) {
        self.stage = Stage::Over;
        self.say(bench, progress);
    }

    fn say(&self, bench: &mut Bench<'_>, progress: Progress) {
        bench.shards.answer_levels(self.guest, Answer::Move(self.moving.name(), progress));
    }
}
