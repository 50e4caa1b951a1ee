//! The leader of a cluster of one (`docs/protocol.md#writes`).
//!
//! Its own log is the majority, and nobody can depose it. So an answer is final at once, and only
//! must not leave before the log has what it shows. No write is kept in flight, and no read is
//! confirmed.

use crate::{
    ctx::Ctx,
    paxos::{Answer, Paxos, leader::Leader},
    replica::Replica,
};
use base::{
    probe::{Hook, reached},
    record::{Db, Record, Version},
};
use data::command::batch::Declared;
use data::{
    command::{
        batch::Call,
        op::{Action, Effect, Held, Op},
    },
    lua::Engine,
    store::Key,
};
use log::Batch;

impl Paxos {
    /// Whether [`Paxos::execute_alone`] may be used, for any key.
    #[inline]
    pub(crate) fn leads_alone(&self, replica: &Replica) -> bool {
        self.members.len() == 1
            && self.leader.led_count == self.slots
            && self.leader.undecided.is_empty()
            && self.forwards.len() == 0
            && !replica.group_commit.is_half_a_frame()
    }

    /// Executes an operation, and shows its answer and whether the key existed. Returns the batch
    /// of the log that the answer must wait for.
    #[inline(always)]
    pub(crate) fn execute_alone(
        &mut self,
        replica: &mut Replica,
        wall_ms: u64,
        key: Key<'_>,
        op: &Op<'_>,
        show: impl FnOnce(&Answer<'_>, bool),
    ) -> Option<Batch> {
        let (batch, mut kept) = (replica.group_commit.gathering(), None);
        let written = replica.update_strong(key, |record| {
            let held = record.and_then(|record| Held::of(&record, wall_ms));
            let expired = record.is_some_and(|record| record.value.is_some()) && held.is_none();
            if expired {
                reached(Hook::ExpiredByLeader);
                self.leader.expired.add();
            }
            let (effect, answer) = op.apply(held, wall_ms);
            show(&answer, held.is_some());
            let (value, expires_at_ms) = match effect {
                Effect::None if !expired => return None,
                Effect::None | Effect::Delete => (None, None),
                Effect::Put { value, expires_at_ms } => {
                    (Some(&**kept.insert(value)), expires_at_ms)
                }
            };
            self.leader.seq += 1;
            let version = Version::accepted(self.acceptor.promised(key.slot.0), self.leader.seq);
            assert!(
                record.is_none_or(|old| old.version < version),
                "a new version is above all others"
            );
            let record = Record { db: Db::STRONG, key: key.bytes, version, expires_at_ms, value };
            self.leader.on_written_alone(key, &record, batch);
            Some(record)
        });
        if written.is_some() {
            Some(batch)
        } else {
            replica.group_commit.wait_for_key(Db::STRONG, op.key)
        }
    }

    pub(crate) const fn lua(&mut self) -> &mut Engine {
        &mut self.lua
    }

    /// The same for a script. Any node may run one that has no keys. What it writes is atomic because it
    /// is in one batch of the log.
    pub(crate) fn run_script_alone(
        &mut self,
        ctx: &mut Ctx<'_>,
        call: &Call<'_>,
    ) -> (Answer<'static>, Option<Batch>) {
        let (wall_ms, mut wait) = (ctx.now.wall_ms, None);
        for key in call.keys.iter() {
            // This deletes an expired value for good, whatever the clock does later.
            let (look, key) = (Op::new(key, Action::Exists), ctx.replica.store.key(key));
            wait = wait.max(self.execute_alone(ctx.replica, wall_ms, key, &look, |_, _| {}));
        }
        let store = &ctx.replica.store;
        let assign = |key: &[u8]| {
            self.leader.seq += 1;
            Version::accepted(self.acceptor.promised(store.key(key).slot.0), self.leader.seq)
        };
        let held = |key: &[u8]| store.get(Db::STRONG, key);
        let applied = call.apply(held, wall_ms, assign, &mut |call, keyspace| {
            self.lua.run(call, &mut Declared::new(call, keyspace, wall_ms, ctx.rng))
        });
        for written in applied.iter().flat_map(|applied| &applied.written) {
            let key = ctx.replica.store.key(&written.key);
            let (record, batch) = (written.record(), ctx.replica.group_commit.gathering());
            self.leader.on_written_alone(key, &record, batch);
            ctx.replica.accept_at(key, &record).expect("a new version is above all others");
            wait = Some(batch);
        }
        (applied.map_or_else(|error| error, |applied| applied.answer), wait)
    }
}

impl Leader {
    #[inline]
    fn on_written_alone(&mut self, key: Key<'_>, record: &Record<'_>, batch: Batch) {
        self.on_requested(key.slot.0, self.seq);
        self.reads.wait_for_log(batch);
        if record.value.is_none() {
            self.tombstones.push((key.slot.0, key.bytes.into(), record.version));
        }
    }
}
