//! The read leases that a leader has granted to its followers (L23 to L26 in `docs/internals/read-leases.md`).
//!
//! A grant lies within the leader's own lease, so no other leader can be elected while it lasts. Until it ends, the
//! leader lets no member commit an entry that the holder has not acknowledged.

use crate::{
    batching::BATCH_SIZE_MAX,
    entry::{DataLoss, Index},
    lease::Lease,
    local::Local,
    message::{Body, Fitness},
    progress::Progress,
};
use base::{
    probe::{Mutant, planted},
    record::NodeId,
    time::Instant,
};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Grants {
    live: Vec<Grant>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Grant {
    holder: NodeId,
    incarnation: u64,
    /// The newest request that was granted, on the holder's clock.
    asked: Instant,
    until: Instant,
    is_recalled: bool,
}

impl Grants {
    pub(crate) const fn is_empty(&self) -> bool {
        self.live.is_empty()
    }

    pub(crate) fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.live.iter().map(|grant| grant.holder)
    }

    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.live.iter().map(|grant| grant.until).min()
    }

    pub(crate) fn last_expiry(&self) -> Option<Instant> {
        self.live.iter().map(|grant| grant.until).max()
    }

    #[inline]
    pub(crate) fn expire(&mut self, clock: Instant) {
        self.live.retain(|grant| clock < grant.until);
    }

    /// Returns the highest index that the member `at` may commit (L24). A recalled grant allows no commit at all,
    /// because the next entry may change who can elect a leader (L25).
    pub(crate) fn limit(&self, at: NodeId, peers: &[Progress]) -> Index {
        let limit_of = |grant: &Grant| match peers.iter().find(|peer| peer.id == grant.holder) {
            _ if grant.is_recalled && !planted(Mutant::CommitsDespiteRecall) => Some(Index(0)),
            Some(peer) if peer.id != at => Some(peer.matched),
            _ => None,
        };
        self.live.iter().filter_map(limit_of).min().unwrap_or(Index(u64::MAX))
    }

    /// Answers a follower's pending request with the rest of the leader's `lease`, if it may have that. `index` is at
    /// or above all that any member has committed.
    pub(crate) fn answer(
        &mut self,
        local: &mut Local,
        peer: &mut Progress,
        lease: &Lease,
        index: Index,
    ) {
        let Some(asked) = peer.grant_requests.pending.take() else { return };
        if !peer.grant_requests.keeps_up(local, peer.matched) {
            return self.recall(local, |holder| holder == peer.id);
        }
        let earlier = self.live.iter().position(|grant| grant.holder == peer.id);
        let may_hold = match earlier {
            Some(at) => !self.live[at].is_recalled,
            None => is_near(local, peer),
        };
        if !may_hold || !is_suitable(local, peer) || !lease.is_held(local) {
            return;
        }
        let until = lease.bind_leader(local);
        let asked_max = earlier.map_or(asked, |at| self.live.swap_remove(at).asked.max(asked));
        let (holder, incarnation) = (peer.id, peer.incarnation);
        self.live.push(Grant { holder, incarnation, asked: asked_max, until, is_recalled: false });
        let duration = if planted(Mutant::GrantOutlastsLease) {
            local.lease
        } else {
            until.since(local.clock.0)
        };
        if duration.0 > 0 {
            local.send(holder, Body::Granted { incarnation, asked, duration, index });
        }
    }

    /// Asks some holders to return their grants. Those count until they are returned or run out.
    pub(crate) fn recall(&mut self, local: &mut Local, which: impl Fn(NodeId) -> bool) {
        for grant in self.live.iter_mut().filter(|grant| which(grant.holder)) {
            if !std::mem::replace(&mut grant.is_recalled, true)
                && local.connected.contains(grant.holder)
            {
                local.send(grant.holder, Body::Recall);
            }
        }
    }

    /// Ends a grant, unless it has been renewed for a request after `asked`.
    pub(crate) fn on_returned(&mut self, from: (NodeId, u64), asked: Instant) {
        let covers = |grant: &Grant| grant.asked <= asked || planted(Mutant::LateReturnCounts);
        self.live.retain(|grant| (grant.holder, grant.incarnation) != from || !covers(grant));
    }
}

fn is_suitable(local: &Local, peer: &Progress) -> bool {
    local.has_follower_leases
        && local.voters.keeps(peer.id)
        && local.connected.contains(peer.id)
        && (peer.fitness, peer.data_loss) == (Fitness::Fit, DataLoss::None)
}

/// Whether a follower lacks so little of the log that writes would hardly wait for it.
fn is_near(local: &Local, peer: &Progress) -> bool {
    peer.is_replicating()
        && !peer.lacks_dropped(&local.log)
        && local.log.size(peer.matched, local.log.commit()) <= BATCH_SIZE_MAX
}
