//! The leader of a cluster of one (`docs/protocol.md#writes`).
//!
//! Its own log is the majority, and nobody can depose it. So an answer is final at once, and only
//! must not leave before the log has what it shows. No write is kept in flight, and no read is
//! confirmed.

use crate::{
    command::op::{Effect, Held, Op},
    log::Batch,
    node::{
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

    fn write_alone(
        &mut self,
        replica: &mut Replica,
        key: Key<'_>,
        value: Option<&[u8]>,
        expires_at_ms: Option<u64>,
    ) -> Batch {
        let (leader, batch) = (&mut self.leader, replica.group_commit.gathering());
        leader.seq += 1;
        leader.on_requested(key.slot.0, leader.seq);
        leader.reads.wait_for_log(batch);
        let version = Version::accepted(self.acceptor.promised(key.slot.0), leader.seq);
        if value.is_none() {
            leader.tombstones.push((key.slot.0, key.bytes.into(), version));
        }
        let record = Record { db: Db::STRONG, key: key.bytes, version, expires_at_ms, value };
        replica.accept_at(key, &record).expect("a new version is above all others");
        batch
    }
}
