//! Raises the [horizon](crate::replica::horizon) among the members that can reach each other, when tombstones pile up
//! (`docs/internals/leaderless.md#horizon`).
//!
//! A round is a two-phase commit. The member with the lowest id coordinates, and proposes a clock reading. Each member
//! stops assigning versions up to that reading, and sends its records to all the others. The member is then *prepared*.
//! When all are prepared, the coordinator logs the new horizon. Any change in the coordinator's links aborts the round.
//!
//! A prepared member that does not know the outcome may receive an old record of the quorum database from a member that
//! was left out. It does not wait for the coordinator, which may be gone. Instead it accepts the record, pauses the
//! quorum database, and coordinates a higher round, which overrides either outcome.

use super::{
    catch_up::maybe_resume_quorum,
    state::{Attempt, GarbageCollector},
};
use crate::{
    Quorum, Replica, Requester, Route,
    replica::horizon::{COVERED, Prepared, Round},
};
use base::{
    limits::Timing,
    members::Votes,
    probe::{Hook, reached},
    record::NodeId,
    time::Now,
};
use log::GroupCommit;
use net::wire::Frame;

impl GarbageCollector {
    /// Continues a round or catching up, and starts a round if one is needed.
    pub fn run(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        quorum: &mut Quorum<impl Requester>,
        is_stopping: bool,
    ) {
        if self.due_at.is_some_and(|due| due > now.mono) {
            return;
        }
        self.find_source(now, replica, log, quorum);
        if !is_stopping && self.needs_round(now, replica) {
            self.coordinate_round(now, replica, log);
        }
        self.advance_round(now, replica, log);
        ask_for_outcome(now, replica, log, quorum);
        if replica.horizon.needed().is_some() {
            maybe_resume_quorum(now, replica, log, quorum);
        }
        let horizon = &replica.horizon;
        let goes_on =
            self.attempt.is_some() || horizon.prepared().is_some() || horizon.needed().is_some();
        self.due_at = goes_on.then_some(now.mono + replica.timing.heartbeat);
    }

    /// Abandons the current round when a link to a member has opened or closed, or the configuration has changed.
    pub fn on_links_changed(&mut self, now: Now, timing: &Timing) {
        (self.attempt, self.has_started_passes) = (None, false);
        self.next_round_at = now.mono + timing.silence;
    }

    /// Handles a coordinator's request to take part in a round. `ready` is true if the coordinator has sent all its
    /// records.
    pub(super) fn on_round(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        round: Round,
        ready: bool,
    ) {
        if let Some(Prepared { hlc, .. }) = replica.horizon.prepared()
            && round.hlc <= hlc
        {
            // If this node has prepared a different round, this answer makes the coordinator start a higher one.
            return replica.streams.request(round.coordinator, &Frame::Prepared { hlc });
        }
        // If two members coordinate at once, the higher round wins.
        let joined = self.attempt.as_ref().map_or(0, |attempt| attempt.round.hlc);
        let is_outdated = round.hlc <= replica.horizon.hlc() || round.hlc < joined;
        if is_outdated || participants(replica) != Some(round.members) {
            return;
        }
        if round.hlc > joined {
            self.join_round(now, replica, log, round);
        }
        if let Some(attempt) = &mut self.attempt {
            attempt.asked_at = now.mono;
            if ready {
                attempt.ready.add(round.coordinator);
            }
        }
        self.due_at = Some(now.mono);
    }

    /// Handles a member's message that it has prepared a round of this node, which also asks for the outcome.
    pub(super) fn on_prepared(&mut self, now: Now, replica: &mut Replica, from: NodeId, hlc: u64) {
        replica.raise_clock(hlc);
        let me = replica.streams.members.me();
        self.attempt.take_if(|attempt| attempt.round.hlc < hlc);
        let is_asked_for = |round: Round| round.hlc == hlc && round.coordinator == me;
        match self.attempt.as_mut().filter(|attempt| is_asked_for(attempt.round)) {
            Some(attempt) => {
                attempt.ready.add(from);
                self.due_at = Some(now.mono);
            }
            // If the round has raised the horizon, the horizon was already sent on this link. A node that is behind has
            // not sent its horizon, so it does not answer.
            None if !replica.horizon.is_behind() => {
                replica.streams.send(from, Route::Response(None), &Frame::RoundOver { hlc });
            }
            None => {}
        }
    }

    /// Whether this node should start a round: a member is unreachable, and either a prepared round is contested or
    /// tombstones take too much memory.
    fn needs_round(&self, now: Now, replica: &mut Replica) -> bool {
        let store = &replica.store;
        let size: u64 = COVERED.into_iter().map(|db| store.tombstone_memory(db)).sum();
        let is_contested = replica.horizon.is_contested();
        if (size <= replica.limits.tombstones_size_max && !is_contested)
            || self.attempt.is_some()
            || now.mono < self.next_round_at
            || replica.streams().all(|stream| replica.streams.is_live(stream.id))
        {
            return false;
        }
        let (me, clock) = (replica.streams.members.me(), replica.clock());
        is_contested
            || (!self.sweeper.is_under_way()
                && replica.streams.links.live.iter(replica.streams.ids).all(|peer| peer > me)
                && COVERED.into_iter().any(|db| replica.store.has_dead_until(db, clock)))
    }

    fn coordinate_round(&mut self, now: Now, replica: &mut Replica, log: &mut GroupCommit) {
        let Some(members) = participants(replica) else { return };
        let coordinator = replica.streams.members.me();
        // The lowest bits distinguish the rounds of different coordinators.
        let hlc = (replica.clock() | 63) + 1 + coordinator.bit() as u64;
        self.join_round(now, replica, log, Round { hlc, coordinator, members });
    }

    fn join_round(&mut self, now: Now, replica: &mut Replica, log: &mut GroupCommit, round: Round) {
        reached(Hook::RoundJoined);
        replica.raise_clock(round.hlc);
        // The watermark lets returning members tell which of their records the others had.
        self.sweeper.raise_watermark(replica, log);
        let has_started_passes = std::mem::replace(&mut self.has_started_passes, true);
        let (live, mut ends) = (replica.streams.links.live, Vec::new());
        for stream in replica.streams.iter_mut().filter(|stream| live.contains(stream.id)) {
            ends.push((stream.id, stream.outbox.end()));
            if !has_started_passes {
                stream.restart_repair(now);
            }
        }
        self.attempt = Some(Attempt { round, ends, ready: Votes::default(), asked_at: now.mono });
    }

    fn advance_round(&mut self, now: Now, replica: &mut Replica, log: &mut GroupCommit) {
        let Some(Attempt { round, ends, ready, asked_at }) = self.attempt.clone() else {
            return;
        };
        let is_given_up = round.coordinator != replica.streams.members.me()
            && now.mono > asked_at + replica.timing.silence;
        if is_given_up || participants(replica) != Some(round.members) {
            return self.on_links_changed(now, &replica.timing);
        }
        let has = |(id, end): &(NodeId, u64)| {
            replica
                .stream(*id)
                .is_some_and(|stream| stream.is_caught_up() && stream.outbox.acked() >= *end)
        };
        let has_handed_over = ends.iter().all(has);
        let is_promised = replica.promise(log) >= round.hlc;
        // After giving up a horizon, this node lacks the records that it has refused in its peers' earlier passes.
        let has_received =
            ends.iter().all(|(id, _)| replica.stream(*id).is_some_and(|it| it.has_full_pass));
        let is_ready = has_handed_over && has_received && is_promised;
        if round.coordinator != replica.streams.members.me() {
            if is_ready && ready.contains(round.coordinator) {
                reached(Hook::RoundPrepared);
                self.attempt = None;
                replica.horizon.prepare(round);
                replica.log_horizon(log);
            }
        } else if is_ready && ends.iter().all(|(id, _)| ready.contains(*id)) {
            self.commit_round(now, replica, log, round);
        } else if is_promised {
            // The clock reading is promised durably, so no round can reuse it after a restart.
            let (hlc, members) = (round.hlc, round.members.bits());
            for peer in replica.streams.links.live.without(ready).iter(replica.streams.ids) {
                replica.streams.request(peer, &Frame::Round { hlc, members, ready: is_ready });
            }
        }
    }

    fn commit_round(
        &mut self,
        now: Now,
        replica: &mut Replica,
        log: &mut GroupCommit,
        round: Round,
    ) {
        reached(Hook::HorizonRaised);
        let limit = replica.limits.tombstones_size_max;
        (self.attempt, self.next_round_at) = (None, now.mono + replica.timing.heartbeat);
        let streams = &mut replica.streams;
        let away = streams.members.peers().collect::<Votes>().without(streams.links.live);
        for peer in away.iter(streams.ids) {
            if streams.get_mut(peer).is_some_and(|stream| stream.horizon.leave_out()) {
                tracing::warn!(
                    "{} is away, and tombstones have passed their limit of {limit} bytes: they are \
                     now removed without it. When it returns it compares the levels anew",
                    streams.members.name(peer)
                );
            }
        }
        self.raise_horizon(replica, log, round.hlc);
    }
}

/// Asks the coordinators of the rounds that this node has prepared for their outcome.
fn ask_for_outcome(
    now: Now,
    replica: &mut Replica,
    log: &mut GroupCommit,
    quorum: &mut Quorum<impl Requester>,
) {
    let Some(Prepared { hlc, coordinators }) = replica.horizon.prepared() else { return };
    let streams = &mut replica.streams;
    coordinators.iter(streams.ids).for_each(|peer| streams.request(peer, &Frame::Prepared { hlc }));
    // A coordinator that has left the cluster can't refuse any record, so its rounds are aborted.
    let gone = coordinators.without(streams.members.ids().collect());
    abort(now, replica, log, quorum, gone);
}

/// Aborts the prepared rounds of these coordinators.
pub(super) fn abort(
    now: Now,
    replica: &mut Replica,
    log: &mut GroupCommit,
    quorum: &mut Quorum<impl Requester>,
    coordinators: Votes,
) {
    if replica.horizon.abort(coordinators) {
        replica.log_horizon(log);
        maybe_resume_quorum(now, replica, log, quorum);
    }
}

/// Returns this node and its connected peers, or `None` if this node can't take part in a round among them.
fn participants(replica: &Replica) -> Option<Votes> {
    let links = replica.streams.links;
    let members = links.live.with(Votes::from_iter([replica.streams.members.me()]));
    let can = links.votes
            && !replica.horizon.is_behind()
            // Each peer must be either connected in both directions or away.
            && links.live == links.inbound
            // For each acknowledged write of the quorum database, the participants must include a member that has it.
            && replica.streams.quorums.is_covered(members);
    can.then_some(members)
}
