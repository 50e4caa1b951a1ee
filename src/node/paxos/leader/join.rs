//! Which GETs may wait as a part of the read before them ([`crate::paxos::pipelined_gets`]).

use crate::{LinkId, conn::Ticket, ctx::Ctx, paxos::Paxos};
use base::{
    probe::{Hook, reached},
    record::Db,
};
use data::{command::op::Held, store::Key};

impl Paxos {
    /// Adds a GET to the last read, if it follows that and needs nothing but a confirmation. Then returns the
    /// size of the value, if the key has one.
    #[inline]
    pub(crate) fn join_read(
        &mut self,
        ctx: &Ctx<'_>,
        reply: (LinkId, Ticket),
        key: Key<'_>,
    ) -> Option<Option<usize>> {
        // No majority was asked for that read yet, and a step-down would have taken it out.
        let (leader, last) = (&self.leader, self.leader.reads.last_unasked()?);
        let follows = last.request.slot == key.slot.0
            && !last.request.is_cross_slot()
            && last.is_before(reply)
            && last.since == leader.seq;
        if !follows || self.is_full(ctx) || leader.undecided.get(key.slot.0).is_some() {
            return None;
        }
        if leader.writes_in_flight() > 0 && leader.is_in_flight(key.bytes) {
            return None;
        }
        let held =
            match ctx.replica.store.find(Db::STRONG, key).filter(|record| record.value.is_some()) {
                // An expired value needs a tombstone first.
                Some(record) => Some(Held::of(&record, ctx.now.wall_ms)?),
                None => None,
            };
        self.leader.reads.join_last(key.bytes, held).then(|| {
            reached(Hook::ReadJoined);
            held.map(|held| held.value.len())
        })
    }
}
