//! Requests of this node's clients that belong to other shards. The session stays in the engine. The router gets its
//! first batch as an attempt, and ends the attempt with replies.

use super::spread::Spread;
use crate::{
    LinkId,
    strong::{
        engine::Engine,
        message::Waited,
        session::{Attempt, Batch, Class, Outcome},
    },
};
use base::{
    probe::{Flaw, flawed},
    slot::Slot,
    time::Instant,
};
use data::{
    store::strong::Tables,
    tx::{Extent, Replies, Route, Verdict},
};

/// A batch that the router has to answer.
#[derive(Debug)]
pub(crate) struct Routed<'a> {
    pub(crate) batch: &'a Batch,
    /// The timeout state, if the batch is a blocking command.
    pub(crate) wait: Option<Waited<'a>>,
    /// Since when the first request has been waiting.
    pub(crate) since: Instant,
    /// Whether a write that was forwarded within this shard is in doubt, and must not be overtaken (L7).
    pub(crate) is_fenced: bool,
}

impl Engine {
    /// Records that another shard has run a write of this client.
    pub(crate) fn on_written_abroad(&mut self, link: LinkId, spread: Spread) {
        let Some(session) = self.sessions.get_mut(link) else { return };
        session.spread = Some(session.spread.unwrap_or(spread).least(spread));
    }

    /// Returns the weakest replication guarantee among the client's writes at other shards, if there were any.
    pub(crate) fn written_abroad(&self, link: LinkId) -> Option<Spread> {
        self.sessions.get(link)?.spread
    }

    /// Hands the first batch of a client to the router, unless this shard serves it. Returns false if it runs here.
    #[inline]
    pub(in crate::strong) fn route(&mut self, link: LinkId, tables: &Tables) -> bool {
        let (is_unsure, leads) = (self.is_unsure(tables), self.raft.leads().is_some());
        let Some(session) = self.sessions.get_mut(link) else { return false };
        match session.batches.front().filter(|_| !session.is_routed) {
            // No other node could answer an export, so it keeps waiting.
            Some(batch) if is_unsure && batch.class == Class::Export => return true,
            // The router uses a different link to the leader, so the leader must first refuse the batch on this one
            // (L7).
            Some(batch)
                if session.is_fenced
                    && !leads
                    && batch.class != Class::Copy
                    && (is_unsure || has_share_here(batch, tables)) =>
            {
                return false;
            }
            Some(_) | None => {}
        }
        let is_elsewhere = |Batch { requests, first, .. }: &Batch| {
            let Some(layout) = tables.sharded() else { return false };
            // In these cases only the first request is checked. Later ones start a new attempt when this shard stops
            // before them.
            let is_in_order = session.is_fenced || requests.context.extent == Extent::Shard;
            let end = if is_in_order { first + 1 } else { requests.len() };
            (*first..end).any(|at| requests.verdict(at, layout) == Verdict::Elsewhere)
        };
        let is_routed =
            session.is_routed || is_unsure || session.batches.front().is_some_and(is_elsewhere);
        if is_routed {
            session.attempt = Attempt::Routed;
            self.routed.push_back(link);
        }
        is_routed
    }

    /// Returns the slot of a client's last request, which is a batch of its own.
    pub(crate) fn last_slot(&self, link: LinkId, slots: u32) -> Option<Slot> {
        let route = self.sessions.get(link)?.batches.back()?.requests.route(0, slots);
        if let Route::Slot(slot) = route { Some(slot) } else { None }
    }

    /// Returns the next client whose routed attempt has started, or who is to be unblocked.
    #[inline]
    pub(crate) fn poll_routed(&mut self) -> Option<LinkId> {
        self.routed.pop_front()
    }

    #[inline]
    pub(crate) fn has_routed(&self) -> bool {
        !self.routed.is_empty()
    }

    /// Returns the client's batch if the router has its attempt.
    pub(crate) fn routed(&self, link: LinkId, now: Instant) -> Option<Routed<'_>> {
        let session =
            self.sessions.get(link).filter(|session| matches!(session.attempt, Attempt::Routed))?;
        let batch = session.batches.front()?;
        Some(Routed {
            batch,
            wait: session.patience.as_ref().map(|patience| patience.told(now)),
            since: batch.places.front()?.since.max(session.progress_at).min(now),
            is_fenced: session.is_fenced,
        })
    }

    /// Ends a routed attempt with at least one reply, for a prefix of the requests. With `keeps`, the next attempt goes
    /// to the router too.
    pub(crate) fn on_routed(&mut self, now: Instant, link: LinkId, replies: Replies, keeps: bool) {
        let Some(session) = self.sessions.get_mut(link) else { return };
        (session.replies, session.attempt, session.is_routed) =
            (replies, Attempt::Over(Outcome::Answered), keeps);
        self.sessions.unpark(link, now);
    }

    /// Records that the client's command is blocked at a shard's leader, and has saved `memo`. None means that it has
    /// stopped being blocked there.
    pub(crate) fn on_routed_wait(&mut self, now: Instant, link: LinkId, memo: Option<&[u8]>) {
        let patience = self.sessions.get_mut(link).and_then(|session| session.patience.as_mut());
        match patience.zip(memo) {
            Some((patience, memo)) => {
                patience.memo = Some(memo.to_vec());
                self.sessions.park(link);
            }
            None => self.sessions.unpark(link, now),
        }
    }
}

/// Whether the first request spans several shards, including this one.
#[cold]
fn has_share_here(Batch { requests, first, .. }: &Batch, tables: &Tables) -> bool {
    let Some(layout) = tables.sharded().filter(|_| !flawed(Flaw::SplitsPastFence)) else {
        return false;
    };
    match requests.route(*first, tables.slots()) {
        Route::Every => true,
        Route::Split => {
            let keys = requests.called(*first).keys_of(requests.args(*first));
            keys.iter().any(|(key, _)| layout.serves(Slot::of(key, tables.slots()).0))
        }
        Route::Anywhere | Route::CrossSlot | Route::First | Route::Slot(_) => false,
    }
}
