//! Batches on keys of several slots (`docs/transactions.md`). If one node leads all of them the
//! batch is atomic, as within one slot. If leaders differ, EXEC without WATCH becomes an ordered
//! batch: the leader of each slot executes its requests, in their place among others. All else is
//! refused.

use crate::{
    ctx::Ctx,
    paxos::{
        Paxos,
        forward::{TOO_LARGE, refusals_of},
        leader::atomic_batch::{BatchError, Led},
        request::{ReplyTo, Request, slots_of},
        route::Route,
    },
    peers::inbound::Hangup,
    wire,
};
use base::{
    probe::{
        Hook,
        claims::{Word, must, say},
        reached,
    },
    record::{Ballot, NodeId, Record},
    slot::Slot,
};
use data::command::{batch::Batch, op::Answer};

impl Paxos {
    /// Executes the parts of a batch one after the other. If it must be atomic, `why` not is the
    /// answer.
    pub(super) fn execute_separately(
        &mut self,
        ctx: &mut Ctx<'_>,
        request: &Request,
        why: Answer<'static>,
    ) {
        match request.split(self.slots) {
            Some(parts) => {
                reached(Hook::ExecutedApart);
                parts.into_iter().for_each(|part| self.route_request(ctx, part));
            }
            None => self.answer(request.origin, why),
        }
    }

    /// A peer forwards a batch whose slots this node leads, as far as the peer knows. `seen` are
    /// the refusals that the peer has counted.
    pub(super) fn on_batch_forwarded(
        &mut self,
        ctx: &mut Ctx<'_>,
        (from, id): (NodeId, u64),
        seen: u32,
        (batch, bytes): (&Batch<'_>, &[u8]),
    ) -> Result<(), Hangup> {
        let (first, others) = slots_of(batch.keys(), self.slots).ok_or(Hangup::Unexpected)?;
        let slots = || std::iter::once(first).chain(others.iter().copied());
        let Some(peer) = ctx.peers.iter().find(|peer| peer.id == from) else { return Ok(()) };
        let sent = refusals_of(&peer.refusals_sent, slots());
        let refused = slots().find(|slot| peer.refusals_sent.contains_key(slot));
        let leads = slots().all(|slot| matches!(self.route(ctx.peers, slot), Route::Here(_)));
        if leads && !self.is_full(ctx) && sent == seen {
            let led = self.ballots(slots());
            let waiting = (ReplyTo::Peer { node: from, id }, ctx.now.mono + self.timing.request);
            match self.leader.execute_batch(ctx, &mut self.lua, Led(&led), (batch, bytes), waiting)
            {
                Ok(()) => {
                    reached(Hook::ForwardTaken);
                    return Ok(());
                }
                Err(BatchError::TooLarge(_)) if !others.is_empty() && batch.may_be_apart() => {
                    self.refuse_as(ctx, TOO_LARGE, (from, id), slots());
                    return Ok(());
                }
                Err(BatchError::TooLarge(why)) => {
                    self.answer(waiting.0, why);
                    return Ok(());
                }
                Err(BatchError::ReadsInFlight | BatchError::ScriptsBusy) => {}
            }
        } else if leads && !self.is_full(ctx) {
            say(Word::TurnedAway { peer: from.0, slot: refused.unwrap_or(first) });
        }
        reached(Hook::ForwardRefused);
        self.refuse(ctx, (from, id), slots());
        Ok(())
    }

    /// A leader's atomic batch, in its stream: all records are accepted or none.
    pub(crate) fn on_atomic_batch(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        led: &[u8],
        records: &[Record<'_>],
    ) -> Result<(), Hangup> {
        let led: Option<Vec<(u32, Ballot)>> = wire::confirms(led).collect();
        let led = led.filter(|led| led.iter().all(|(slot, _)| *slot < self.slots));
        let led = led.ok_or(Hangup::Unexpected)?;
        let of =
            |record: &Record<'_>| (Slot::of(record.key, self.slots).0, record.version.ballot());
        // Nodes send the slots in ascending order.
        let unknown = |record| led.binary_search(&of(record)).is_err();
        if records.iter().any(unknown) {
            return Err(Hangup::Unexpected);
        }
        let (first, others) = records.split_first().ok_or(Hangup::Unexpected)?;
        if led.iter().any(|(slot, ballot)| self.acceptor.refuses(*slot, *ballot)) {
            led.iter().for_each(|(slot, ballot)| self.refuse_leader(ctx, from, *slot, *ballot));
        } else if led.iter().all(|(slot, ballot)| self.accepts(ctx, from, *slot, *ballot)) {
            ctx.replica.accept(first);
            others.iter().for_each(|record| {
                ctx.replica.accept(record);
            });
        }
        let refused = led.iter().filter(|(slot, ballot)| self.acceptor.refuses(*slot, *ballot));
        let rule = "who refuses a leader in one slot of a batch does so in all of them";
        must(|| [0, led.len()].contains(&refused.count()), rule);
        Ok(())
    }

    /// Accepts nothing more of a leader in a slot of a refused batch: something newer would show
    /// the batch in part, while a majority may still accept all of it.
    fn refuse_leader(&mut self, ctx: &mut Ctx<'_>, from: NodeId, slot: u32, ballot: Ballot) {
        let above = ballot.counter() < Ballot::COUNTER_MAX;
        if above && !self.acceptor.refuses(slot, ballot) {
            let above = Ballot::new(ballot.counter() + 1, NodeId(0));
            let only = self.only(slot);
            self.acceptor.recall(above, &only);
            ctx.replica.group_commit.log_promise(above, &only);
            self.yield_to(ctx, above, &only);
        }
        if self.acceptor.refuses(slot, ballot) {
            self.accepts(ctx, from, slot, ballot);
        }
    }
}
