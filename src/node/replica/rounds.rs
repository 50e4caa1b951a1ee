//! Raises the [horizon](super::horizon) among the members that reach each other, when tombstones pile up
//! (`docs/protocol.md#horizon`).
//!
//! A round is a two-phase commit. The member with the lowest id coordinates, and names a clock reading.
//! Each member stops assigning versions up to it, and hands all others what it holds. Then it is
//! *prepared*. When all are, the coordinator logs the new horizon. Any change of its links ends the round
//! without one.
//!
//! A prepared member that does not know the outcome may be brought an old record of database 1 by one
//! that was left out. It does not wait for the coordinator, which may be gone: it takes the record,
//! pauses database 1, and coordinates a higher round, which overrules either outcome.

use crate::{
    Node,
    peers::Peer,
    replica::{
        Refused,
        horizon::{COVERED, Prepared, Round},
    },
    wire::Frame,
};
use base::{
    members::Votes,
    probe::{Hook, reached},
    record::NodeId,
    time::{Instant, Now},
};
use std::hash::{Hash, Hasher};

/// What a node knows of rounds in memory only.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rounds {
    attempt: Option<Attempt>,
    /// Since its links last changed, a repair pass has begun towards each connected peer. These passes
    /// and the streams have all that this node must hand over.
    has_shown: bool,
    /// This node begins no round before then.
    next: Instant,
    /// When to go on with a round, or with catching up.
    pub(crate) due_at: Option<Instant>,
}

/// The explorer has no tombstones.
impl Hash for Rounds {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

/// This node's part in a round, until it is prepared or has decided.
#[derive(Clone, Debug)]
struct Attempt {
    round: Round,
    /// Where each stream ended when this node joined.
    ends: Vec<(NodeId, u64)>,
    /// The members that wait for the decision: at the coordinator all that are prepared, elsewhere the
    /// coordinator once it has handed everything over.
    ready: Votes,
    /// When another coordinator last asked. One that gives up does not say so.
    asked_at: Instant,
}

const fn is_connected(peer: &Peer) -> bool {
    peer.live && peer.inbound.is_some()
}

impl Node {
    /// Goes on with a round or with catching up, and begins a round if one is needed.
    pub(crate) fn run_horizon(&mut self, now: Now) {
        if self.removal.rounds.due_at.is_some_and(|due| due > now.mono) {
            return;
        }
        self.catch_up(now);
        if self.needs_round(now) {
            self.coordinate_round(now);
        }
        self.advance_round(now);
        self.ask_for_outcome(now);
        if self.replica.horizon.needed().is_some() {
            self.maybe_resume_quorum(now);
        }
        let (horizon, rounds) = (&self.replica.horizon, &mut self.removal.rounds);
        let goes_on =
            rounds.attempt.is_some() || horizon.prepared().is_some() || horizon.needed().is_some();
        rounds.due_at = goes_on.then_some(now.mono + self.setup.timing.heartbeat);
    }

    /// A link to a member has opened or closed, or there is a new map.
    pub(crate) fn on_links_changed(&mut self, now: Now) {
        let rounds = &mut self.removal.rounds;
        (rounds.attempt, rounds.has_shown) = (None, false);
        rounds.next = now.mono + self.setup.timing.silence;
    }

    /// The coordinator asks this node to take part. `ready` says that it has handed everything over.
    pub(crate) fn on_round(&mut self, now: Now, round: Round, ready: bool) {
        if let Some(Prepared { hlc, .. }) = self.replica.horizon.prepared()
            && round.hlc <= hlc
        {
            // If that is another round, the coordinator begins a higher one.
            let coordinator = self.peers.get_mut(round.coordinator);
            coordinator.into_iter().for_each(|peer| peer.ask(&Frame::Prepared { hlc }));
            return;
        }
        // Of two coordinators the one with the higher round goes on.
        let joined = self.removal.rounds.attempt.as_ref().map_or(0, |attempt| attempt.round.hlc);
        let is_outdated = round.hlc <= self.replica.horizon.hlc() || round.hlc < joined;
        if is_outdated || self.participants() != Some(round.members) {
            return;
        }
        if round.hlc > joined {
            self.join_round(now, round);
        }
        if let Some(attempt) = &mut self.removal.rounds.attempt {
            attempt.asked_at = now.mono;
            if ready {
                attempt.ready.add(round.coordinator);
            }
        }
        self.removal.rounds.due_at = Some(now.mono);
    }

    /// A member has prepared a round of this node, and asks for the outcome.
    pub(crate) fn on_prepared(&mut self, now: Now, from: NodeId, hlc: u64) {
        self.replica.raise_clock(hlc);
        let (rounds, me) = (&mut self.removal.rounds, self.members.me());
        rounds.attempt.take_if(|attempt| attempt.round.hlc < hlc);
        let is_asked_for = |round: Round| round.hlc == hlc && round.coordinator == me;
        match rounds.attempt.as_mut().filter(|attempt| is_asked_for(attempt.round)) {
            Some(attempt) => {
                attempt.ready.add(from);
                rounds.due_at = Some(now.mono);
            }
            // If the round has raised the horizon, this link has told that before. A node that is behind
            // has not told its horizon, so it does not answer.
            None if !self.replica.horizon.is_behind() => {
                let peer = self.peers.get_mut(from);
                peer.into_iter().for_each(|peer| peer.say(&Frame::RoundOver { hlc }));
            }
            None => {}
        }
    }

    /// The rounds of a coordinator up to `hlc` have ended without a new horizon, unless this node was
    /// told of that before.
    pub(crate) fn on_round_over(&mut self, now: Now, coordinator: NodeId, hlc: u64) {
        if self.replica.horizon.prepared().is_some_and(|open| open.hlc == hlc) {
            self.abort_rounds(now, [coordinator].into_iter().collect());
        }
    }

    fn abort_rounds(&mut self, now: Now, coordinators: Votes) {
        if self.replica.horizon.abort(coordinators) {
            self.replica.log_horizon();
            self.maybe_resume_quorum(now);
        }
    }

    /// A repair pass brings a record that the coordinator of a prepared round may refuse.
    pub(crate) fn contest_round(&mut self, now: Now, record: &[u8]) -> Result<(), Refused> {
        if self.replica.horizon.needed().is_none() {
            self.pause_quorum(now);
        }
        self.removal.rounds.due_at = Some(now.mono);
        self.replica.merge_contesting(record)
    }

    /// This node and its connected peers, if it can take part in a round of these.
    fn participants(&self) -> Option<Votes> {
        let is_away = |peer: &Peer| !peer.live && peer.inbound.is_none();
        let fits = |peer: &Peer| is_connected(peer) || is_away(peer);
        let members = self.peers.in_reach().with([self.members.me()].into_iter().collect());
        let can = self.votes()
            && !self.replica.horizon.is_behind()
            && self.peers.iter().all(fits)
            // They include a holder of each acknowledged write of database 1.
            && self.peers.quorums.is_covered(members);
        can.then_some(members)
    }

    /// Whether a member is away, and a prepared round is contested or too many tombstones wait.
    fn needs_round(&mut self, now: Now) -> bool {
        let (store, rounds) = (&self.replica.store, &self.removal.rounds);
        let size: u64 = COVERED.into_iter().map(|db| store.tombstone_memory(db)).sum();
        let is_contested = self.replica.horizon.is_contested();
        if (size <= self.setup.limits.tombstones_size_max && !is_contested)
            || rounds.attempt.is_some()
            || now.mono < rounds.next
            || self.stopping.draining.is_some()
            || self.peers.iter().all(|peer| peer.live)
        {
            return false;
        }
        let (me, clock) = (self.members.me(), self.replica.clock());
        is_contested
            || (!self.removal.is_under_way()
                && self.peers.iter().all(|peer| !peer.live || peer.id > me)
                && COVERED.into_iter().any(|db| self.replica.store.has_dead_until(db, clock)))
    }

    fn coordinate_round(&mut self, now: Now) {
        let Some(members) = self.participants() else { return };
        let coordinator = self.members.me();
        // The lowest bits tell the rounds of different coordinators apart.
        let hlc = (self.replica.clock() | 63) + 1 + coordinator.bit() as u64;
        self.join_round(now, Round { hlc, coordinator, members });
    }

    fn join_round(&mut self, now: Now, round: Round) {
        reached(Hook::RoundJoined);
        self.replica.raise_clock(round.hlc);
        // Those who return then know which of their records the others had.
        self.raise_watermark();
        let has_shown = std::mem::replace(&mut self.removal.rounds.has_shown, true);
        let mut ends = Vec::new();
        for peer in self.peers.iter_mut().filter(|peer| peer.live) {
            ends.push((peer.id, peer.outbox.end()));
            if !has_shown {
                peer.show_anew(now);
            }
        }
        self.removal.rounds.attempt =
            Some(Attempt { round, ends, ready: Votes::default(), asked_at: now.mono });
    }

    fn advance_round(&mut self, now: Now) {
        let Some(Attempt { round, ends, ready, asked_at }) = self.removal.rounds.attempt.clone()
        else {
            return;
        };
        let is_given_up = round.coordinator != self.members.me()
            && now.mono > asked_at + self.setup.timing.silence;
        if is_given_up || self.participants() != Some(round.members) {
            return self.on_links_changed(now);
        }
        let has = |(id, end): &(NodeId, u64)| {
            let mut peers = self.peers.iter();
            peers.any(|peer| peer.id == *id && peer.is_caught_up() && peer.outbox.acked() >= *end)
        };
        let has_handed_over = ends.iter().all(has);
        let is_promised = self.replica.promise() >= round.hlc;
        let is_ready = has_handed_over && is_promised;
        if round.coordinator != self.members.me() {
            if is_ready && ready.contains(round.coordinator) {
                reached(Hook::RoundPrepared);
                self.removal.rounds.attempt = None;
                self.replica.horizon.prepare(round);
                self.replica.log_horizon();
            }
        } else if is_ready && ends.iter().all(|(id, _)| ready.contains(*id)) {
            self.commit_round(now, round);
        } else if is_promised {
            // After a restart no round has this clock reading again.
            let (hlc, members) = (round.hlc, round.members.bits());
            let missing = self.peers.iter_mut().filter(|peer| !ready.contains(peer.id));
            missing.for_each(|peer| peer.ask(&Frame::Round { hlc, members, ready: is_ready }));
        }
    }

    fn commit_round(&mut self, now: Now, round: Round) {
        reached(Hook::HorizonRaised);
        let (rounds, limit) = (&mut self.removal.rounds, self.setup.limits.tombstones_size_max);
        (rounds.attempt, rounds.next) = (None, now.mono + self.setup.timing.heartbeat);
        for peer in self.peers.iter_mut().filter(|peer| !peer.live) {
            if peer.horizon.leave_out() {
                tracing::warn!(
                    "{} is away, and tombstones have passed their limit of {limit} bytes: they are \
                     now removed without it. When it returns it compares databases 1 and 2 anew",
                    self.members.name(peer.id)
                );
            }
        }
        self.raise_horizon(round.hlc);
    }

    fn ask_for_outcome(&mut self, now: Now) {
        let Some(Prepared { hlc, coordinators }) = self.replica.horizon.prepared() else { return };
        let asked = self.peers.iter_mut().filter(|peer| coordinators.contains(peer.id));
        asked.for_each(|peer| peer.ask(&Frame::Prepared { hlc }));
        // One that is no member any more refuses nothing.
        self.abort_rounds(now, coordinators.without(self.members.ids().collect()));
    }
}
