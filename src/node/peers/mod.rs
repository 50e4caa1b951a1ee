//! The other members. For each, the crate `net` has the links, [`stream`] the exchange of records, and the crate
//! `cluster` its vote. A [`Peer`] holds the first two, and what else the member has reported on its current links.

use std::collections::{BTreeMap, VecDeque};

use crate::{LinkId, client::admission::UsersReports, wire::Frame};
use base::{
    limits::{Limits, Timing},
    members::{Ids, Members, Quorums, Votes},
    record::NodeId,
    rng::Rng,
    time::{Instant, Millis, Now},
};
use clock::Clock;
use data::command::op::Answer;
use duplicates::Callers;
use health::HealthReports;
use log::{Batch, Seq};
use log_end::{Logs, PeerLogs};
use net::LinkPair;
use refill::Refill;
use relays::Relays;
use stream::{SentWatermark, Stream};

pub(crate) mod addresses;
pub(crate) mod clock;
mod duplicates;
pub(crate) mod hangup;
pub(crate) mod health;
pub(crate) mod horizon;
pub(crate) mod inbound;
pub(crate) mod log_end;
mod outbound;
pub(crate) mod outbox;
pub(crate) mod reach;
pub(crate) mod refill;
pub(crate) mod relays;
pub(crate) mod repair;
mod service;
mod stream;
pub(crate) mod timers;

pub(crate) use service::{NO_PEER_MET, Service};
pub(crate) use stream::{Cursor, OldTableMerged};

/// One other member.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    pub(crate) links: LinkPair,
    pub(crate) stream: Stream,
    /// Encoded responses, each to be sent once its batch is durable.
    owed: VecDeque<(Batch, Vec<u8>)>,
    /// Whether the peer votes. This and the next three fields are copies of what the cluster knows.
    pub(crate) votes: bool,
    /// Whether the peer was a voting member when it sent the hello on its current link.
    pub(crate) voted: bool,
    /// Whether the peer ran a release before Raft when it was last heard from.
    pub(crate) is_outdated: bool,
    /// Whether the configuration allows the peer to lead.
    is_candidate: bool,
    /// Whether the numbers 1 and 2 named strong databases at the peer when it welcomed this node.
    pub(crate) all_are_strong: bool,
    /// Whether the peer's value of `all_are_strong` was still provisional.
    pub(crate) is_undecided: bool,
    pub(crate) logs: Logs,
    pub(crate) callers: Callers,
    pub(crate) users: UsersReports,
    pub(crate) health: HealthReports,
}

impl Peer {
    fn new(id: NodeId, limits: &Limits, now: Now) -> Self {
        Self {
            id,
            links: LinkPair::new(now.mono),
            stream: Stream::new(limits, now),
            owed: VecDeque::new(),
            votes: false,
            voted: false,
            is_outdated: false,
            is_candidate: true,
            all_are_strong: false,
            is_undecided: false,
            logs: Logs::default(),
            callers: Callers::default(),
            users: UsersReports::default(),
            health: HealthReports::default(),
        }
    }

    /// Schedules the next attempt after the link dialed by this node has closed or could not be opened.
    pub(crate) fn on_link_lost(&mut self, now: Now, timing: &Timing, rng: &mut Rng) {
        self.links.handle_lost(now.mono, timing, rng);
        self.on_link_gone();
    }

    /// Forgets what was sent and received on the link dialed by this node.
    fn on_link_gone(&mut self) {
        self.stream.on_link_gone();
        self.votes = false;
        self.all_are_strong = false;
        self.is_undecided = false;

        self.logs.sent_dialed = Seq(0);
        self.users.received = None;
        self.health.received = None;
    }

    /// Drops the answers for the peer's earlier link, after the peer has dialed a new one or restarted.
    pub(crate) fn forget_acks(&mut self) {
        self.stream.acks.clear();
        self.owed.clear();
        self.links.responses().clear();
        self.logs.sent_accepted = Seq(0);
        self.users.sent = None;
        self.health.sent = health::Health::default();
    }

    /// Sends a request on the link dialed by this node, if that link is live.
    pub(crate) fn ask(&mut self, question: &Frame<'_>) {
        self.links.request(question);
    }

    /// Sends an answer on the link dialed by the peer, if there is one.
    pub(crate) fn say(&mut self, answer: &Frame<'_>) {
        self.links.respond(answer);
    }

    /// Sends an answer once a batch is durable.
    pub(crate) fn answer_when_durable(&mut self, wait: Option<Batch>, answer: &Frame<'_>) {
        let Some(batch) = wait else { return self.say(answer) };
        if self.links.accepted().is_none() {
            return;
        }
        match self.owed.back_mut() {
            Some((last, bytes)) if *last == batch => answer.encode(bytes),
            Some(_) | None => {
                let mut bytes = Vec::new();
                answer.encode(&mut bytes);
                self.owed.push_back((batch, bytes));
            }
        }
    }

    /// Sends the answers whose batch is durable.
    pub(crate) fn release_answers(&mut self, is_durable: impl Fn(Batch) -> bool) {
        while let Some((_, bytes)) = self.owed.pop_front_if(|(batch, _)| is_durable(*batch)) {
            self.links.responses().extend_from_slice(&bytes);
        }
    }

    /// Whether the peer votes and is reachable.
    pub(crate) const fn votes_in_reach(&self) -> bool {
        self.links.is_live() && self.votes
    }

    /// Disregards the peer's earlier repair passes and asks for a new one, because this node has refused records that
    /// it needs after all.
    pub(crate) fn void_passes(&mut self) {
        self.stream.has_full_pass = false;
        self.stream.horizon.owes_pass = true;
        self.ask_for_owed_pass();
    }

    /// Asks the peer for the repair pass that it owes, if any. A request is lost with its link, so this is repeated on
    /// each link until the pass starts.
    pub(crate) fn ask_for_owed_pass(&mut self) {
        if self.stream.horizon.owes_pass {
            self.ask(&Frame::ShowAll);
        }
    }

    /// Records that the process at the peer's address has answered. If another process has sent a hello as this member,
    /// returns that process's link. The link must be closed, and the process is told why when it dials again.
    pub(crate) fn on_answered_at_address(
        &mut self,
        asked_ms: u64,
        incarnation: u64,
    ) -> Option<LinkId> {
        let duplicate = self.callers.on_answer(asked_ms, incarnation);
        self.links.accepted().filter(|_| duplicate == Some(self.stream.cursor.incarnation))
    }
}

/// All other members, in the order of their ids.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Peers {
    /// Whether no member is known to lack [`crate::wire::PROTOCOL_NEWEST`].
    pub(crate) all_have_keepalive: bool,
    /// Whether the log has contained pieces or large values, which need `PROTOCOL_NEWEST`.
    pub(crate) need_keepalive: bool,
    /// Until when some peer counts as busy, according to its last [`crate::Busy`] frame.
    pub(crate) busy_until: Instant,
    all: Vec<Peer>,
    me: NodeId,
    pub(crate) clock: Clock,
    pub(crate) ids: Ids,
    pub(crate) quorums: Quorums,
    pub(crate) service: Service,
    /// Whether writes are refused because this node is empty, and peers that may be running don't answer.
    pub(crate) refuses_writes: bool,
    /// Whether this node tells its peers that the cluster has shards.
    pub(crate) has_shards: bool,
    pub(crate) relays: Relays,
    pub(crate) logs: PeerLogs,
    pub(crate) refill: Refill,
}

impl Peers {
    pub(crate) fn new(members: &Members, limits: &Limits, timing: &Timing, now: Now) -> Self {
        let all = members.peers().map(|id| Peer::new(id, limits, now)).collect();
        // Long enough for each member to learn that the other clocks were set too.
        let timeout = Millis(timing.silence.0.max(2 * timing.heartbeat.0));
        let clock = Clock::new(members.len(), timing.skew_max, timeout, now);
        let (ids, quorums) = (Ids::of(members.ids()), Quorums::of(members.map()));
        Self {
            all,
            me: members.me(),
            clock,
            ids,
            quorums,
            service: Service::Full,

            all_have_keepalive: true,
            need_keepalive: false,
            busy_until: Instant::ZERO,

            refuses_writes: false,
            has_shards: false,
            relays: Relays::default(),
            logs: PeerLogs::default(),
            refill: Refill::Done,
        }
    }

    /// Applies a new configuration, under which every peer needs a new repair pass (M7, M10).
    pub(crate) fn set_members(&mut self, members: &Members, limits: &Limits, now: Now) {
        let mut before: BTreeMap<NodeId, Peer> =
            self.all.drain(..).map(|peer| (peer.id, peer)).collect();
        for id in members.peers() {
            let mut peer = before.remove(&id).unwrap_or_else(|| Peer::new(id, limits, now));
            peer.is_candidate = members.map().candidates().any(|candidate| candidate == id);
            peer.stream.sent_watermark = SentWatermark::default();
            peer.stream.restart_repair(now);
            self.all.push(peer);
        }
        (self.ids, self.quorums) = (Ids::of(members.ids()), Quorums::of(members.map()));
        self.clock.set_quorum(members.quorum());
        for gone in before.into_keys() {
            self.clock.forget(now.mono, gone);
            self.logs.forget(gone);
        }
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&Peer> {
        self.all.iter().find(|peer| peer.id == id)
    }

    pub(crate) fn get_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        self.all.iter_mut().find(|peer| peer.id == id)
    }

    /// Returns this node, and the peers that vote and are reachable.
    pub(crate) fn voting(&self) -> Votes {
        self.all
            .iter()
            .filter(|peer| peer.votes_in_reach())
            .map(|peer| peer.id)
            .chain([self.me])
            .collect()
    }

    /// Whether a quorum is reachable, assuming that this node votes.
    pub(crate) fn have_quorum(&self) -> bool {
        self.quorums.is_met(self.voting())
    }

    /// Returns the numbers of reachable voters, of all voters and of voters needed: see [`Quorums::tally`]. `votes` is
    /// whether this node votes.
    pub(crate) fn tally(&self, votes: bool) -> (usize, usize, usize) {
        self.quorums.tally(self.voting().without((!votes).then_some(self.me).into_iter().collect()))
    }

    /// Returns the error for writes that this node would make on its own, if it currently refuses them.
    pub(crate) fn refusal(&self) -> Option<Answer<'static>> {
        let unmet = self.refuses_writes.then_some(NO_PEER_MET);
        self.clock
            .refusal()
            .or_else(|| Some(Answer::Error(self.service.refusal().or(unmet)?.into())))
    }

    /// Asks a voting member for the keys of the [relayed](crate::peers::relays) operations.
    pub(crate) fn send_relays(&mut self, rng: &mut Rng) {
        let is_fit = |peer: &&Peer| peer.is_candidate && peer.votes_in_reach();
        let fit = self.iter().filter(is_fit).map(|peer| peer.id);
        let to = fit.max_by_key(|id| Some(*id) == self.relays.to);
        if self.relays.has_sent() && to != self.relays.to {
            return;
        }
        self.relays.to = to;
        let Some(to) = to else { return };
        let mut frames = Vec::new();
        while let Some((id, relay)) = self.relays.send(|| rng.bits()) {
            Frame::Relay { id, key: relay.op.op().key }.encode(&mut frames);
        }
        self.get_mut(to).into_iter().for_each(|peer| peer.links.requests().append(&mut frames));
    }

    /// Returns each peer's id, with the incarnation and the link from which its stream comes.
    pub(crate) fn sessions(&self) -> Vec<(NodeId, u64, Option<LinkId>)> {
        self.all
            .iter()
            .map(|peer| (peer.id, peer.stream.cursor.incarnation, peer.links.accepted()))
            .collect()
    }

    /// Returns the peers to which this node has a live link.
    pub(crate) fn in_reach(&self) -> Votes {
        self.all.iter().filter(|peer| peer.links.is_live()).map(|peer| peer.id).collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Peer> {
        self.all.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.all.iter_mut()
    }

    /// Returns the links with all peers, in both directions.
    pub(crate) fn links(&self) -> impl Iterator<Item = LinkId> {
        self.iter().flat_map(|peer| [peer.links.accepted(), peer.links.dialed()]).flatten()
    }
}
