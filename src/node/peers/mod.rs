//! The other members: the links, sessions, streams and repair of each (`docs/protocol.md#sessions`).
//!
//! Two members have two links, one dialed by each. A link carries the stream of its dialer. A session is one unbroken
//! stream over any number of links. It ends when either side restarts or the outbox overflows. Each new session of an
//! incarnation has a higher generation number.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{Hash, Hasher},
};

use crate::{
    LinkId,
    client::admission::UsersTold,
    peers::{
        clock::Clock,
        duplicates::Callers,
        health::HealthReports,
        horizon::PeerHorizon,
        log_end::{Logs, PeerLogs},
        outbox::Outbox,
        refill::Refill,
        repair::{Repair, RepairPass, Unexpected},
    },
    relays::Relays,
    wire::Frame,
};
use base::{
    limits::{Limits, Timing},
    members::{Ids, Members, Quorums, Votes},
    record::{Db, NodeId},
    rng::Rng,
    time::{Instant, Millis, Now},
};
use data::command::op::Answer;
use log::{Batch, Seq};
use net::{Backoff, Dialer};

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
pub(crate) mod repair;
mod service;
pub(crate) mod timers;

pub(crate) use service::{NO_PEER_MET, Service};

/// The last watermark frame that a peer was sent. It is derived from other state, so it is not hashed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct LastTold(Vec<u8>);

impl Hash for LastTold {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

/// One other member.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    /// The link dialed by this node. Whether the peer has answered its hello is in `live`.
    dialer: Dialer<LinkId>,
    pub(crate) backoff: Backoff,
    pub(crate) outbox: Outbox,
    /// The peer's incarnation. Together with `generation` it identifies the session of this node's stream to the peer.
    pub(crate) peer_incarnation: u64,
    pub(crate) generation: u64,
    pub(crate) repair: Repair,
    /// Generation of the last session in which a repair pass to the peer was completed.
    repaired: u64,
    /// Like `repaired`, but the pass also covered all that this incarnation has received from others.
    caught_up: u64,
    /// The last watermark frame sent on the current link to the peer.
    watermark_told: LastTold,
    ping_at: Instant,
    pub(crate) repair_at: Instant,
    /// The link that the peer has dialed, once its hello is accepted.
    pub(crate) inbound: Option<LinkId>,
    /// The position up to which the peer's stream is applied.
    pub(crate) cursor: Cursor,

    /// Frames to send on the link dialed by this node. `says` holds those for the link dialed by the peer.
    pub(crate) asks: Vec<u8>,
    pub(crate) says: Vec<u8>,
    /// Encoded answers, each to be sent once its batch is durable.
    owed: VecDeque<(Batch, Vec<u8>)>,
    /// Whether the link dialed by this node is open, and the peer has answered its hello.
    pub(crate) live: bool,
    /// When bytes last arrived on the link dialed by this node, as of the last heartbeat.
    pub(crate) heard: Instant,
    /// Whether the peer votes. This, `voted` and `is_outdated` are copies of what the cluster knows.
    pub(crate) votes: bool,
    /// Whether the peer ran a release before Raft when it was last heard from.
    pub(crate) is_outdated: bool,
    /// Whether the numbers 1 and 2 named strong databases at the peer when it welcomed this node.
    pub(crate) all_are_strong: bool,
    /// Whether the peer's value of `all_are_strong` was still provisional.
    pub(crate) is_undecided: bool,
    pub(crate) old_table: OldTableShown,
    /// Acknowledgements that wait for a batch to be durable, one for each such batch.
    acks: VecDeque<(Option<Batch>, Cursor)>,
    /// Whether the peer was a voting member when it sent the hello on its current link.
    pub(crate) voted: bool,
    /// Whether the peer has completed a repair pass to this node during this node's incarnation.
    pub(crate) has_full_pass: bool,
    pub(crate) logs: Logs,
    pub(crate) callers: Callers,
    pub(crate) users: UsersTold,
    pub(crate) health: HealthReports,
    pub(crate) horizon: PeerHorizon,
    /// Whether the configuration allows the peer to lead.
    is_candidate: bool,
    /// Epoch of the last configuration that the peer has sent on the link that it dialed.
    pub(crate) epoch: u32,
}

/// How much of a peer's [old table](crate::replica::old_table) this node has merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum OldTableShown {
    No,
    /// This node has asked for a repair pass.
    Asked,
    /// This node is merging the records of the current repair pass.
    Partly,
    Whole,
}

/// The next position of a peer's stream to apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Cursor {
    pub(crate) incarnation: u64,
    pub(crate) generation: u64,
    pub(crate) pos: u64,
}

impl Peer {
    fn new(id: NodeId, limits: &Limits, now: Now) -> Self {
        Self {
            id,
            dialer: Dialer::new(now.mono),
            backoff: Backoff::default(),
            outbox: Outbox::new(limits.outbox_size_max),
            peer_incarnation: 0,
            generation: 0,
            repair: Repair::default(),
            repaired: 0,
            caught_up: 0,
            watermark_told: LastTold::default(),
            ping_at: now.mono,
            repair_at: now.mono,
            inbound: None,
            cursor: Cursor::default(),

            asks: Vec::new(),
            says: Vec::new(),
            owed: VecDeque::new(),
            live: false,
            heard: now.mono,
            votes: false,
            is_outdated: false,
            all_are_strong: false,
            is_undecided: false,
            old_table: OldTableShown::No,
            acks: VecDeque::new(),
            voted: false,
            has_full_pass: false,
            logs: Logs::default(),
            callers: Callers::default(),
            users: UsersTold::default(),
            health: HealthReports::default(),
            horizon: PeerHorizon::default(),
            is_candidate: true,
            epoch: 1,
        }
    }

    /// Returns the link dialed by this node, if it is connected.
    pub(crate) const fn link(&self) -> Option<LinkId> {
        self.dialer.connection().copied()
    }

    /// Starts a session with the peer's new incarnation: an empty stream, and a repair pass for everything before.
    fn begin_session(&mut self, peer_incarnation: u64) {
        self.peer_incarnation = peer_incarnation;
        self.generation += 1;
        self.outbox.reset();
        self.repair.need();
    }

    /// Handles the answer to a comparison of a repair pass. Returns true when the pass is complete.
    fn on_differ(
        &mut self,
        repair_pass: RepairPass<'_>,
        db: Db,
        bits: &[u8],
    ) -> Result<bool, Unexpected> {
        let complete = self.repair.on_differ(repair_pass, db, bits)?;
        if complete {
            (self.repaired, self.caught_up) = (self.generation, self.generation);
        }
        Ok(complete)
    }

    /// Schedules another repair pass at once, because this node has received records that the peer may lack.
    pub(crate) fn show_anew(&mut self, now: Now) {
        self.caught_up = 0;
        self.repair.need_anew();
        self.repair_at = now.mono;
    }

    /// Whether the peer has everything from before the current session, and every version that earlier incarnations of
    /// this node have assigned.
    pub(crate) const fn is_caught_up(&self) -> bool {
        self.generation > 0 && self.caught_up == self.generation && self.takes_all()
    }

    /// Whether the peer has everything from before the current session.
    pub(crate) const fn is_whole(&self) -> bool {
        self.generation > 0 && self.repaired == self.generation && self.takes_all()
    }

    /// Whether the peer is sent all writes, and refuses none.
    const fn takes_all(&self) -> bool {
        !self.outbox.is_behind() && !self.horizon.is_behind()
    }

    /// Schedules the next attempt after the link dialed by this node has closed or could not be opened.
    pub(crate) fn on_link_lost(&mut self, now: Now, timing: &Timing, rng: &mut Rng) {
        self.dialer.retry_at(now.mono + self.backoff.handle_failure(timing, rng));
        self.on_link_gone();
    }

    /// Resets the state of the link dialed by this node, and drops the requests that were queued for it.
    fn on_link_gone(&mut self) {
        self.repair.on_close();
        self.live = false;
        self.votes = false;
        self.all_are_strong = false;
        self.is_undecided = false;
        if self.old_table == OldTableShown::Asked {
            self.old_table = OldTableShown::No;
        }
        self.horizon.on_link_gone();
        self.watermark_told = LastTold::default();
        self.logs.asked = Seq(0);
        self.users.heard = None;
        self.health.received = None;
        self.asks.clear();
    }

    /// Skips the delay before the next dial, because the peer is known to be alive.
    pub(crate) fn on_sign_of_life(&mut self, now: Now) {
        self.dialer.hurry(now.mono);
    }

    /// Queues an acknowledgement of what is applied of the peer's stream so far, to be sent once the batch `wait` is
    /// durable.
    fn owe_ack(&mut self, wait: Option<Batch>) {
        match self.acks.back_mut() {
            Some((batch, cursor)) if *batch == wait => *cursor = self.cursor,
            Some(_) | None => self.acks.push_back((wait, self.cursor)),
        }
    }

    /// Removes the acknowledgements that may be sent now, and returns the last of them.
    fn take_ack(&mut self, is_durable: impl Fn(Batch) -> bool) -> Option<Cursor> {
        let mut last = None;
        while let Some((wait, cursor)) = self.acks.front()
            && wait.is_none_or(&is_durable)
        {
            last = Some(*cursor);
            self.acks.pop_front();
        }
        last
    }

    /// Drops the answers for the peer's earlier link, after the peer has dialed a new one or restarted.
    pub(crate) fn forget_acks(&mut self) {
        self.acks.clear();
        self.owed.clear();
        self.says.clear();

        self.logs.said = Seq(0);
        self.users.said = None;
        self.health.sent = health::Health::default();
    }

    /// Sends a request on the link dialed by this node, if that link is live.
    pub(crate) fn ask(&mut self, question: &Frame<'_>) {
        if self.live {
            question.encode(&mut self.asks);
        }
    }

    /// Sends an answer on the link dialed by the peer, if there is one.
    pub(crate) fn say(&mut self, answer: &Frame<'_>) {
        if self.inbound.is_some() {
            answer.encode(&mut self.says);
        }
    }

    /// Sends an answer once a batch is durable.
    pub(crate) fn answer_when_durable(&mut self, wait: Option<Batch>, answer: &Frame<'_>) {
        let Some(batch) = wait else { return self.say(answer) };
        if self.inbound.is_none() {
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
            self.says.extend_from_slice(&bytes);
        }
    }

    /// Whether the peer votes and is reachable.
    pub(crate) const fn votes_in_reach(&self) -> bool {
        self.live && self.votes
    }

    /// Records that the peer has started a repair pass. `takes_old_table` is whether this node merges the old table
    /// from that pass.
    pub(crate) fn on_pass_begun(&mut self, takes_old_table: bool) {
        self.horizon.owes_pass = false;
        if self.old_table != OldTableShown::Whole {
            self.old_table =
                if takes_old_table { OldTableShown::Partly } else { OldTableShown::No };
        }
    }

    /// Records that the peer's repair pass is complete: it has offered this node everything that it held.
    pub(crate) fn on_full_pass(&mut self) {
        self.has_full_pass = !self.horizon.owes_pass;
        if self.old_table == OldTableShown::Partly {
            self.old_table = OldTableShown::Whole;
        }
    }

    /// Disregards the peer's earlier repair passes and asks for a new one, because this node has refused records that
    /// it needs after all.
    pub(crate) fn void_passes(&mut self) {
        (self.has_full_pass, self.horizon.owes_pass) = (false, true);
        self.ask_for_owed_pass();
    }

    /// Asks the peer for the repair pass that it owes, if any. A request is lost with its link, so this is repeated on
    /// each link until the pass starts.
    pub(crate) fn ask_for_owed_pass(&mut self) {
        if self.horizon.owes_pass {
            self.ask(&Frame::ShowAll);
        }
    }

    /// Records that the peer has restarted: its stream starts again, and its earlier repair passes don't count.
    pub(crate) const fn on_restarted(&mut self, incarnation: u64) {
        (self.has_full_pass, self.old_table) = (false, OldTableShown::No);
        self.cursor = Cursor { incarnation, generation: 0, pos: 0 };
    }

    /// Records that the process at the peer's address has answered. If another process has sent a hello as this member,
    /// returns that process's link. The link must be closed, and the process is told why when it dials again.
    pub(crate) fn on_answered_at_address(
        &mut self,
        asked_ms: u64,
        incarnation: u64,
    ) -> Option<LinkId> {
        let duplicate = self.callers.on_answer(asked_ms, incarnation);
        self.inbound.filter(|_| duplicate == Some(self.cursor.incarnation))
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
        let patience = Millis(timing.silence.0.max(2 * timing.heartbeat.0));
        let clock = Clock::new(members.len(), timing.skew_max, patience, now);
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
            peer.watermark_told = LastTold::default();
            peer.show_anew(now);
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

    /// Asks a voting member for the keys of the [relayed](crate::relays) operations.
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
        self.get_mut(to).into_iter().for_each(|peer| peer.asks.append(&mut frames));
    }

    /// Returns each peer's id, with the incarnation and the link from which its stream comes.
    pub(crate) fn sessions(&self) -> Vec<(NodeId, u64, Option<LinkId>)> {
        self.all.iter().map(|peer| (peer.id, peer.cursor.incarnation, peer.inbound)).collect()
    }

    /// Returns the peers to which this node has a live link.
    pub(crate) fn in_reach(&self) -> Votes {
        self.all.iter().filter(|peer| peer.live).map(|peer| peer.id).collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Peer> {
        self.all.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.all.iter_mut()
    }

    /// Returns the links with all peers, in both directions.
    pub(crate) fn links(&self) -> impl Iterator<Item = LinkId> {
        self.iter().flat_map(|peer| [peer.inbound, peer.link()]).flatten()
    }
}
