//! Raises the [horizon](super::horizon) among the members that can reach each other, when tombstones pile up
//! (`docs/protocol.md#horizon`).
//!
//! A round is a two-phase commit. The member with the lowest id coordinates, and proposes a clock reading. Each member
//! stops assigning versions up to that reading, and sends its records to all the others. The member is then *prepared*.
//! When all are prepared, the coordinator logs the new horizon. Any change in the coordinator's links aborts the round.
//!
//! A prepared member that does not know the outcome may receive an old record of database 1 from a member that was left
//! out. It does not wait for the coordinator, which may be gone. Instead it accepts the record, pauses database 1, and
//! coordinates a higher round, which overrides either outcome.

use crate::{
    ctx::Exchange,
    peers::Peer,
    replica::{
        Refused,
        catch_up::HorizonParts,
        horizon::{COVERED, Prepared, Round},
    },
    wire::Frame,
};
use base::{
    limits::Timing,
    members::Votes,
    probe::{Hook, reached},
    record::NodeId,
    time::{Instant, Now},
};
use cluster::Cluster;
use std::hash::{Hash, Hasher};

/// The state of horizon rounds that is kept only in memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rounds {
    attempt: Option<Attempt>,
    /// Whether a repair pass has started towards each connected peer since this node's links last changed. Those passes
    /// and the streams carry everything that this node must send for a round.
    has_shown: bool,
    /// The earliest time at which this node may start a round.
    next: Instant,
    /// When to continue a round, or catching up.
    due_at: Option<Instant>,
}

/// Nothing is hashed, because the exhaustive search (`sim/explore`) has no tombstones.
impl Hash for Rounds {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

/// This node's part in a round, until it is prepared or has decided.
#[derive(Clone, Debug)]
struct Attempt {
    round: Round,
    /// The end position of the stream to each peer when this node joined the round.
    ends: Vec<(NodeId, u64)>,
    /// The members that are waiting for the decision. On the coordinator these are all prepared members. On other
    /// members it is the coordinator, once that has sent all its records.
    ready: Votes,
    /// When the coordinator last sent its request, if that is another member. A coordinator that gives up does not
    /// announce it.
    asked_at: Instant,
}

const fn is_connected(peer: &Peer) -> bool {
    peer.links.is_live() && peer.links.accepted().is_some()
}

impl Rounds {
    pub(crate) const fn next_timer(&self) -> Option<Instant> {
        self.due_at
    }

    /// Makes `run` due immediately.
    pub(crate) const fn wake(&mut self, now: Now) {
        self.due_at = Some(now.mono);
    }

    /// Continues a round or catching up, and starts a round if one is needed.
    pub(crate) fn run(
        &mut self,
        ctx: &mut Exchange<'_>,
        parts: &mut HorizonParts<'_>,
        is_stopping: bool,
    ) {
        if self.due_at.is_some_and(|due| due > ctx.now.mono) {
            return;
        }
        parts.find_source(ctx);
        if !is_stopping && self.needs_round(ctx, parts) {
            self.coordinate_round(ctx, parts);
        }
        self.advance_round(ctx, parts);
        Self::ask_for_outcome(ctx, parts);
        if ctx.replica.horizon.needed().is_some() {
            parts.maybe_resume_quorum(ctx);
        }
        let horizon = &ctx.replica.horizon;
        let goes_on =
            self.attempt.is_some() || horizon.prepared().is_some() || horizon.needed().is_some();
        self.due_at = goes_on.then_some(ctx.now.mono + ctx.setup.timing.heartbeat);
    }

    /// Abandons the current round when a link to a member has opened or closed, or the configuration has changed.
    pub(crate) fn on_links_changed(&mut self, now: Now, timing: &Timing) {
        (self.attempt, self.has_shown) = (None, false);
        self.next = now.mono + timing.silence;
    }

    /// Handles a coordinator's request to take part in a round. `ready` is true if the coordinator has sent all its
    /// records.
    pub(crate) fn on_round(
        &mut self,
        ctx: &mut Exchange<'_>,
        parts: &mut HorizonParts<'_>,
        round: Round,
        ready: bool,
    ) {
        if let Some(Prepared { hlc, .. }) = ctx.replica.horizon.prepared()
            && round.hlc <= hlc
        {
            // If this node has prepared a different round, this answer makes the coordinator start a higher one.
            return ctx.narrow().ask(round.coordinator, &Frame::Prepared { hlc });
        }
        // If two members coordinate at once, the higher round wins.
        let joined = self.attempt.as_ref().map_or(0, |attempt| attempt.round.hlc);
        let is_outdated = round.hlc <= ctx.replica.horizon.hlc() || round.hlc < joined;
        if is_outdated || participants(ctx, parts.cluster) != Some(round.members) {
            return;
        }
        if round.hlc > joined {
            self.join_round(ctx, parts, round);
        }
        if let Some(attempt) = &mut self.attempt {
            attempt.asked_at = ctx.now.mono;
            if ready {
                attempt.ready.add(round.coordinator);
            }
        }
        self.due_at = Some(ctx.now.mono);
    }

    /// Handles a member's message that it has prepared a round of this node, which also asks for the outcome.
    pub(crate) fn on_prepared(&mut self, ctx: &mut Exchange<'_>, from: NodeId, hlc: u64) {
        ctx.replica.raise_clock(hlc);
        let me = ctx.members.me();
        self.attempt.take_if(|attempt| attempt.round.hlc < hlc);
        let is_asked_for = |round: Round| round.hlc == hlc && round.coordinator == me;
        match self.attempt.as_mut().filter(|attempt| is_asked_for(attempt.round)) {
            Some(attempt) => {
                attempt.ready.add(from);
                self.due_at = Some(ctx.now.mono);
            }
            // If the round has raised the horizon, the horizon was already sent on this link. A node that is behind has
            // not sent its horizon, so it does not answer.
            None if !ctx.replica.horizon.is_behind() => {
                ctx.narrow().say(from, &Frame::RoundOver { hlc });
            }
            None => {}
        }
    }

    /// Handles a coordinator's message that its rounds up to `hlc` have ended. They ended without a new horizon, unless
    /// this node has already received one.
    pub(crate) fn on_round_over(
        ctx: &mut Exchange<'_>,
        parts: &mut HorizonParts<'_>,
        coordinator: NodeId,
        hlc: u64,
    ) {
        if ctx.replica.horizon.prepared().is_some_and(|open| open.hlc == hlc) {
            Self::abort_rounds(ctx, parts, [coordinator].into_iter().collect());
        }
    }

    fn abort_rounds(ctx: &mut Exchange<'_>, parts: &mut HorizonParts<'_>, coordinators: Votes) {
        if ctx.replica.horizon.abort(coordinators) {
            ctx.replica.log_horizon();
            parts.maybe_resume_quorum(ctx);
        }
    }

    /// Merges a record from a repair pass that the coordinator of a prepared round may refuse, and pauses database 1.
    pub(crate) fn contest(
        &mut self,
        ctx: &mut Exchange<'_>,
        parts: &mut HorizonParts<'_>,
        record: &[u8],
    ) -> Result<(), Refused> {
        if ctx.replica.horizon.needed().is_none() {
            parts.pause_quorum(ctx);
        }
        self.due_at = Some(ctx.now.mono);
        ctx.replica.merge_contesting(record)
    }

    /// Whether this node should start a round: a member is unreachable, and either a prepared round is contested or
    /// tombstones take too much memory.
    fn needs_round(&self, ctx: &mut Exchange<'_>, parts: &HorizonParts<'_>) -> bool {
        let store = &ctx.replica.store;
        let size: u64 = COVERED.into_iter().map(|db| store.tombstone_memory(db)).sum();
        let is_contested = ctx.replica.horizon.is_contested();
        if (size <= ctx.setup.limits.tombstones_size_max && !is_contested)
            || self.attempt.is_some()
            || ctx.now.mono < self.next
            || ctx.peers.iter().all(|peer| peer.links.is_live())
        {
            return false;
        }
        let (me, clock) = (ctx.members.me(), ctx.replica.clock());
        is_contested
            || (!parts.removal.is_under_way()
                && ctx.peers.iter().all(|peer| !peer.links.is_live() || peer.id > me)
                && COVERED.into_iter().any(|db| ctx.replica.store.has_dead_until(db, clock)))
    }

    fn coordinate_round(&mut self, ctx: &mut Exchange<'_>, parts: &mut HorizonParts<'_>) {
        let Some(members) = participants(ctx, parts.cluster) else { return };
        let coordinator = ctx.members.me();
        // The lowest bits distinguish the rounds of different coordinators.
        let hlc = (ctx.replica.clock() | 63) + 1 + coordinator.bit() as u64;
        self.join_round(ctx, parts, Round { hlc, coordinator, members });
    }

    fn join_round(&mut self, ctx: &mut Exchange<'_>, parts: &mut HorizonParts<'_>, round: Round) {
        reached(Hook::RoundJoined);
        ctx.replica.raise_clock(round.hlc);
        // The watermark lets returning members tell which of their records the others had.
        parts.removal.raise_watermark(ctx.replica, parts.cluster);
        let has_shown = std::mem::replace(&mut self.has_shown, true);
        let mut ends = Vec::new();
        for peer in ctx.peers.iter_mut().filter(|peer| peer.links.is_live()) {
            ends.push((peer.id, peer.stream.outbox.end()));
            if !has_shown {
                peer.stream.restart_repair(ctx.now);
            }
        }
        self.attempt =
            Some(Attempt { round, ends, ready: Votes::default(), asked_at: ctx.now.mono });
    }

    fn advance_round(&mut self, ctx: &mut Exchange<'_>, parts: &mut HorizonParts<'_>) {
        let Some(Attempt { round, ends, ready, asked_at }) = self.attempt.clone() else {
            return;
        };
        let is_given_up = round.coordinator != ctx.members.me()
            && ctx.now.mono > asked_at + ctx.setup.timing.silence;
        if is_given_up || participants(ctx, parts.cluster) != Some(round.members) {
            return self.on_links_changed(ctx.now, &ctx.setup.timing);
        }
        let has = |(id, end): &(NodeId, u64)| {
            let mut peers = ctx.peers.iter();
            peers.any(|peer| {
                peer.id == *id && peer.stream.is_caught_up() && peer.stream.outbox.acked() >= *end
            })
        };
        let has_handed_over = ends.iter().all(has);
        let is_promised = ctx.replica.promise() >= round.hlc;
        let is_ready = has_handed_over && is_promised;
        if round.coordinator != ctx.members.me() {
            if is_ready && ready.contains(round.coordinator) {
                reached(Hook::RoundPrepared);
                self.attempt = None;
                ctx.replica.horizon.prepare(round);
                ctx.replica.log_horizon();
            }
        } else if is_ready && ends.iter().all(|(id, _)| ready.contains(*id)) {
            self.commit_round(ctx, parts, round);
        } else if is_promised {
            // The clock reading is promised durably, so no round can reuse it after a restart.
            let (hlc, members) = (round.hlc, round.members.bits());
            let missing = ctx.peers.iter_mut().filter(|peer| !ready.contains(peer.id));
            missing.for_each(|peer| peer.ask(&Frame::Round { hlc, members, ready: is_ready }));
        }
    }

    fn commit_round(&mut self, ctx: &mut Exchange<'_>, parts: &mut HorizonParts<'_>, round: Round) {
        reached(Hook::HorizonRaised);
        let limit = ctx.setup.limits.tombstones_size_max;
        (self.attempt, self.next) = (None, ctx.now.mono + ctx.setup.timing.heartbeat);
        for peer in ctx.peers.iter_mut().filter(|peer| !peer.links.is_live()) {
            if peer.stream.horizon.leave_out() {
                tracing::warn!(
                    "{} is away, and tombstones have passed their limit of {limit} bytes: they are \
                     now removed without it. When it returns it compares databases 1 and 2 anew",
                    ctx.members.name(peer.id)
                );
            }
        }
        parts.raise_horizon(ctx, round.hlc);
    }

    fn ask_for_outcome(ctx: &mut Exchange<'_>, parts: &mut HorizonParts<'_>) {
        let Some(Prepared { hlc, coordinators }) = ctx.replica.horizon.prepared() else { return };
        let asked = ctx.peers.iter_mut().filter(|peer| coordinators.contains(peer.id));
        asked.for_each(|peer| peer.ask(&Frame::Prepared { hlc }));
        // A coordinator that has left the cluster can't refuse any record, so its rounds are aborted.
        Self::abort_rounds(ctx, parts, coordinators.without(ctx.members.ids().collect()));
    }
}

/// Returns this node and its connected peers, or `None` if this node can't take part in a round among them.
fn participants(ctx: &Exchange<'_>, cluster: &Cluster) -> Option<Votes> {
    let is_away = |peer: &Peer| !peer.links.is_live() && peer.links.accepted().is_none();
    let fits = |peer: &Peer| is_connected(peer) || is_away(peer);
    let members = ctx.peers.in_reach().with([ctx.members.me()].into_iter().collect());
    let can = cluster.votes()
            && !ctx.replica.horizon.is_behind()
            && ctx.peers.iter().all(fits)
            // For each acknowledged write of database 1, the participants must include a member that has it.
            && ctx.peers.quorums.is_covered(members);
    can.then_some(members)
}
