//! The leader of a cluster of one (`docs/protocol.md#writes`).
//!
//! Its own log is the majority, and nobody can depose it. So an answer is final at once, and only
//! must not leave before the log has what it shows. No write is kept in flight, and no read is
//! confirmed.

use crate::{
    command::{
        batch::Call,
        op::{Action, Effect, Held, Op},
    },
    log::Batch,
    lua::Engine,
    node::{
        ctx::Ctx,
        paxos::{Answer, Paxos},
        replica::Replica,
    },
    probe::{Hook, reached},
    record::{Db, Record, Version},
    store::Key,
};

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
    #[inline]
    pub(crate) fn execute_alone(
        &mut self,
        replica: &mut Replica,
        wall_ms: u64,
        op: &Op<'_>,
        show: impl FnOnce(&Answer<'_>, bool),
    ) -> Option<Batch> {
        let key = replica.store.key(op.key);
        let record = replica.store.find(Db::STRONG, key).filter(|record| record.value.is_some());
        let held = record.and_then(|record| Held::of(&record, wall_ms));
        let expired = record.is_some() && held.is_none();
        if expired {
            reached(Hook::ExpiredByLeader);
            self.leader.expired.add();
        }
        let (effect, answer) = op.apply(held, wall_ms);
        show(&answer, held.is_some());
        let (value, expires_at_ms) = match &effect {
            Effect::None if !expired => {
                return replica.group_commit.wait_for_key(Db::STRONG, op.key);
            }
            Effect::None | Effect::Delete => (None, None),
            Effect::Put { value, expires_at_ms } => (Some(&**value), *expires_at_ms),
        };
        Some(self.write_alone(replica, key, value, expires_at_ms))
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
            let look = Op::new(key, Action::Exists);
            wait = wait.max(self.execute_alone(ctx.replica, wall_ms, &look, |_, _| {}));
        }
        let store = &ctx.replica.store;
        let assign = |key: &[u8]| {
            self.leader.seq += 1;
            Version::accepted(self.acceptor.promised(store.key(key).slot.0), self.leader.seq)
        };
        let held = |key: &[u8]| store.get(Db::STRONG, key);
        let applied = call.apply(held, wall_ms, assign, &mut |call, keyspace| {
            self.lua.run(call, keyspace, (wall_ms, ctx.rng))
        });
        for written in applied.iter().flat_map(|applied| &applied.written) {
            let key = ctx.replica.store.key(&written.key);
            wait = Some(self.accept_alone(ctx.replica, key, &written.record()));
        }
        (applied.map_or_else(|error| error, |applied| applied.answer), wait)
    }

    fn write_alone(
        &mut self,
        replica: &mut Replica,
        key: Key<'_>,
        value: Option<&[u8]>,
        expires_at_ms: Option<u64>,
    ) -> Batch {
        self.leader.seq += 1;
        let version = Version::accepted(self.acceptor.promised(key.slot.0), self.leader.seq);
        let record = Record { db: Db::STRONG, key: key.bytes, version, expires_at_ms, value };
        self.accept_alone(replica, key, &record)
    }

    #[inline(always)]
    fn accept_alone(&mut self, replica: &mut Replica, key: Key<'_>, record: &Record<'_>) -> Batch {
        let (leader, batch) = (&mut self.leader, replica.group_commit.gathering());
        leader.on_requested(key.slot.0, leader.seq);
        leader.reads.wait_for_log(batch);
        if record.value.is_none() {
            leader.tombstones.push((key.slot.0, key.bytes.into(), record.version));
        }
        replica.accept_at(key, record).expect("a new version is above all others");
        batch
    }
}
