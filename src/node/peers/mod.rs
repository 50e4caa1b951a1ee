//! The other members: links, sessions, streams and repair of each (`docs/protocol.md#sessions`).
//!
//! Two members have two links, one dialed by each, with the dialer's stream. A session is one unbroken
//! stream over any number of links. It ends when either side restarts or the outbox overflows. Its
//! generation rises with each session of an incarnation.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{Hash, Hasher},
};

use crate::{
    LinkId,
    client::admission::UsersTold,
    loss::NotVoting,
    peers::{
        clock::Clock,
        duplicates::Callers,
        health::HealthReports,
        horizon::PeerHorizon,
        log_end::{Logs, PeerLogs},
        outbox::Outbox,
        repair::{Repair, RepairPass, Unexpected},
        restored::BackupGuard,
        standing::Standing,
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

pub(crate) mod addresses;
pub(crate) mod clock;
mod duplicates;

pub(crate) mod formation;
pub(crate) mod hangup;
pub(crate) mod health;
pub(crate) mod hello;
pub(crate) mod horizon;
pub(crate) mod inbound;
pub(crate) mod log_end;
mod outbound;
pub(crate) mod outbox;
pub(crate) mod reach;
pub(crate) mod repair;
mod restored;
mod service;
pub(crate) mod standing;
pub(crate) mod timers;

pub(crate) use service::{NO_PEER_MET, Service};

/// The last watermark frame that a peer was sent. It follows from the rest of the state, so it is not
/// hashed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct LastTold(Vec<u8>);

impl Hash for LastTold {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

/// One other member.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    dialing: Dialing,
    /// Failed attempts to connect since its last heartbeat.
    attempts: u32,
    pub(crate) outbox: Outbox,
    /// The session of this node's stream to it: the peer's incarnation, and the generation.
    pub(crate) peer_incarnation: u64,
    pub(crate) generation: u64,
    pub(crate) repair: Repair,
    /// The last session in which a repair pass has shown it everything.
    repaired: u64,
    /// The same, with everything that this node has got from others in this incarnation.
    caught_up: u64,
    /// On the present link to it.
    watermark_told: LastTold,
    ping_at: Instant,
    pub(crate) repair_at: Instant,
    /// The link that it has dialed, after its hello.
    pub(crate) inbound: Option<LinkId>,
    /// Up to where its stream is applied.
    pub(crate) cursor: Cursor,
    /// The id of its data directory, if the cluster may be formed with it, and whether it votes.
    pub(crate) directory_id: Option<u64>,
    pub(crate) formed: bool,
    /// Why it does not vote, if it has said so on its present link.
    pub(crate) waits: Option<NotVoting>,
    /// Frames for the link dialed by this node, and for the one dialed by the peer.
    pub(crate) asks: Vec<u8>,
    pub(crate) says: Vec<u8>,
    /// Answers that may leave once a batch is durable.
    owed: VecDeque<(Batch, Vec<u8>)>,
    /// The link dialed by this node is live.
    pub(crate) live: bool,
    /// When the last bytes had come on it, at the last heartbeat.
    pub(crate) heard: Instant,
    /// It votes.
    pub(crate) votes: bool,
    /// It ran a release before Raft when it was last heard.
    pub(crate) is_outdated: bool,
    /// Whether the numbers 1 and 2 named strong databases at the peer when it welcomed this node.
    pub(crate) all_are_strong: bool,
    /// Whether that value was still provisional.
    pub(crate) is_undecided: bool,
    pub(crate) old_table: OldTableShown,
    /// Acknowledgements that wait for a batch to be durable, one for each such batch.
    acks: VecDeque<(Option<Batch>, Cursor)>,
    /// It voted when it said hello on its present link.
    pub(crate) voted: bool,
    /// A repair pass has shown this node everything that it had, in this node's incarnation.
    pub(crate) has_full_pass: bool,
    pub(crate) logs: Logs,
    callers: Callers,
    pub(crate) users: UsersTold,
    pub(crate) health: HealthReports,
    pub(crate) horizon: PeerHorizon,
    /// The map lets it lead.
    is_candidate: bool,
    /// Of the last map that it has sent on its own link.
    pub(crate) epoch: u32,
    /// Under this node's map, on the present link.
    pub(crate) report: Option<Report>,
}

/// How far a member is with a change of the members.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Report {
    /// It has done its part of M7.
    pub(crate) shown: bool,
    /// Of its data.
    pub(crate) bytes: u64,
}

/// How much of a peer's [old table](crate::replica::old_table) this node has merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum OldTableShown {
    No,
    /// It has asked for a repair pass.
    Asked,
    /// It merges what the present repair pass shows.
    Partly,
    Whole,
}

/// The state of the link dialed by this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Dialing {
    /// To be dialed at this time.
    Waiting { until: Instant },
    /// The driver is connecting, and gives up at this time.
    Connecting { until: Instant },
    /// Connected. Whether the peer has answered the hello is in [`Peer::live`].
    Connected { link: LinkId },
}

/// The next position to be applied of a peer's stream.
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
            dialing: Dialing::Waiting { until: now.mono },
            attempts: 0,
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
            directory_id: None,
            formed: false,
            waits: None,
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
            report: None,
        }
    }

    /// The link dialed by this node.
    pub(crate) const fn link(&self) -> Option<LinkId> {
        match self.dialing {
            Dialing::Connected { link } => Some(link),
            Dialing::Connecting { .. } | Dialing::Waiting { .. } => None,
        }
    }

    /// Begins a session with the peer's new incarnation: an empty stream, and a repair pass for
    /// everything before.
    fn begin_session(&mut self, peer_incarnation: u64) {
        self.peer_incarnation = peer_incarnation;
        self.generation += 1;
        self.outbox.reset();
        self.repair.need();
    }

    /// An answer to a comparison of a repair pass. Returns true when the pass is complete.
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

    /// This node has got records from others that the peer may lack: another repair pass is due.
    pub(crate) fn show_anew(&mut self, now: Now) {
        self.caught_up = 0;
        self.repair.need_anew();
        self.repair_at = now.mono;
    }

    /// Whether it has everything from before the present session, and every version that earlier
    /// incarnations of this node have assigned.
    pub(crate) const fn is_caught_up(&self) -> bool {
        self.generation > 0 && self.caught_up == self.generation && self.takes_all()
    }

    /// Whether it has everything from before the present session.
    pub(crate) const fn is_whole(&self) -> bool {
        self.generation > 0 && self.repaired == self.generation && self.takes_all()
    }

    /// Whether it is sent all writes, and refuses none.
    const fn takes_all(&self) -> bool {
        !self.outbox.is_behind() && !self.horizon.is_behind()
    }

    /// The link dialed by this node is gone or could not be opened. The next attempt waits longer after
    /// each failure, with jitter, so that restarting nodes don't dial in step.
    pub(crate) fn on_link_lost(&mut self, now: Now, timing: &Timing, rng: &mut Rng) {
        let longest = timing.redial_max.0;
        let pause = timing.redial_min.0.checked_shl(self.attempts).unwrap_or(longest).min(longest);
        let pause = Millis(pause / 2 + rng.below(pause / 2 + 1));
        self.attempts = (self.attempts + 1).min(16);
        self.dialing = Dialing::Waiting { until: now.mono + pause };
        self.on_link_gone();
    }

    /// The link dialed by this node is gone, and with it all questions.
    fn on_link_gone(&mut self) {
        self.repair.on_close();
        (self.live, self.votes, self.report) = (false, false, None);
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

    /// The peer is alive, so it is dialed at once.
    pub(crate) fn on_sign_of_life(&mut self, now: Now) {
        if let Dialing::Waiting { until } = &mut self.dialing {
            *until = (*until).min(now.mono);
        }
    }

    /// Acknowledges what is applied of its stream so far, once a batch is durable.
    fn owe_ack(&mut self, wait: Option<Batch>) {
        match self.acks.back_mut() {
            Some((batch, cursor)) if *batch == wait => *cursor = self.cursor,
            Some(_) | None => self.acks.push_back((wait, self.cursor)),
        }
    }

    /// The last acknowledgement that may leave.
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

    /// The peer has dialed another link, or restarted: drops answers for the earlier link.
    pub(crate) fn forget_acks(&mut self) {
        self.acks.clear();
        self.owed.clear();
        self.says.clear();

        self.logs.said = Seq(0);
        self.users.said = None;
        self.health.sent = health::Health::default();
    }

    /// Sends a question on the link dialed by this node, if that is live.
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

    /// Whether it votes and can be asked.
    pub(crate) const fn votes_in_reach(&self) -> bool {
        self.live && self.votes
    }

    /// It says whether it votes. `directory_id` is 0 if the cluster may not be formed with its data.
    pub(crate) fn on_formed(&mut self, directory_id: u64, formed: bool) {
        (self.directory_id, self.formed) = ((directory_id != 0).then_some(directory_id), formed);
    }

    /// It begins a repair pass, of which this node `takes_old_table` or not.
    pub(crate) fn on_pass_begun(&mut self, takes_old_table: bool) {
        self.horizon.owes_pass = false;
        if self.old_table != OldTableShown::Whole {
            self.old_table =
                if takes_old_table { OldTableShown::Partly } else { OldTableShown::No };
        }
    }

    /// Its repair pass is over: it has shown this node all that it held.
    pub(crate) fn on_full_pass(&mut self) {
        self.has_full_pass = !self.horizon.owes_pass;
        if self.old_table == OldTableShown::Partly {
            self.old_table = OldTableShown::Whole;
        }
    }

    /// This node has refused some of what the peer has shown, and needs it after all.
    pub(crate) fn void_passes(&mut self) {
        (self.has_full_pass, self.horizon.owes_pass) = (false, true);
        self.ask_for_owed_pass();
    }

    /// A question is lost with its link, so this one is asked on each until the pass begins.
    pub(crate) fn ask_for_owed_pass(&mut self) {
        if self.horizon.owes_pass {
            self.ask(&Frame::ShowAll);
        }
    }

    /// Its stream begins anew, and what it has shown counts no more.
    pub(crate) const fn on_restarted(&mut self, incarnation: u64) {
        (self.has_full_pass, self.old_table) = (false, OldTableShown::No);
        self.cursor = Cursor { incarnation, generation: 0, pos: 0 };
    }

    /// The process at its address has answered. If another one has said hello as this member, returns the
    /// link of that one. It is to be closed, and its process is told why when it dials again.
    pub(crate) fn on_answered_at_address(
        &mut self,
        asked_ms: u64,
        incarnation: u64,
    ) -> Option<LinkId> {
        let duplicate = self.callers.on_answer(asked_ms, incarnation);
        self.inbound.filter(|_| duplicate == Some(self.cursor.incarnation))
    }

    /// It answers on the link dialed by this node.
    pub(crate) const fn reset_attempts(&mut self) {
        self.attempts = 0;
    }
}

/// All other members, in the order of their ids.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Peers {
    /// No member is known to run a release that has only strings.
    pub(crate) all_know_types: bool,
    /// The same for messages, and for the notice that a leader holds up all requests.
    pub(crate) all_are_upgraded: bool,
    /// The same for [`crate::wire::PROTOCOL_WITH_LISTENING`].
    pub(crate) all_are_newest: bool,
    /// The same for [`crate::wire::PROTOCOL_WITH_SHARDS`].
    pub(crate) all_know_shards: bool,
    /// The same for [`crate::wire::PROTOCOL_WITH_KEEPALIVE`].
    pub(crate) all_have_keepalive: bool,
    /// The log has had pieces or large values, which a member without that protocol can't take.
    pub(crate) need_keepalive: bool,
    /// Until then some peer counts as busy, by its last [`crate::Busy`] frame.
    pub(crate) busy_until: Instant,
    all: Vec<Peer>,
    me: NodeId,
    pub(crate) clock: Clock,
    pub(crate) ids: Ids,
    pub(crate) quorums: Quorums,
    pub(crate) service: Service,
    /// This node is empty, and peers that may be running don't answer.
    pub(crate) refuses_writes: bool,
    /// Peers are told that the cluster has shards.
    pub(crate) has_shards: bool,
    pub(crate) relays: Relays,
    pub(crate) logs: PeerLogs,
    pub(crate) standing: Standing,
    pub(crate) backup_guard: BackupGuard,
}

impl Peers {
    pub(crate) fn new(members: &Members, limits: &Limits, timing: &Timing, now: Now) -> Self {
        let all = members.peers().map(|id| Peer::new(id, limits, now)).collect();
        // By then each member has heard of clocks that were set.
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
            all_know_types: true,
            all_are_newest: true,
            all_know_shards: true,
            all_have_keepalive: true,
            need_keepalive: false,
            busy_until: Instant::ZERO,
            all_are_upgraded: true,
            refuses_writes: false,
            has_shards: false,
            relays: Relays::default(),
            logs: PeerLogs::default(),
            standing: Standing::default(),
            backup_guard: BackupGuard::default(),
        }
    }

    /// There is a new map, under which every peer is to be shown everything (M7, M10).
    pub(crate) fn set_members(&mut self, members: &Members, limits: &Limits, now: Now) {
        let mut before: BTreeMap<NodeId, Peer> =
            self.all.drain(..).map(|peer| (peer.id, peer)).collect();
        for id in members.peers() {
            let mut peer = before.remove(&id).unwrap_or_else(|| Peer::new(id, limits, now));
            peer.is_candidate = members.map().candidates().any(|candidate| candidate == id);
            (peer.report, peer.watermark_told) = (None, LastTold::default());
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

    /// This node, and the peers that vote and can be asked.
    pub(crate) fn voting(&self) -> Votes {
        self.all
            .iter()
            .filter(|peer| peer.votes_in_reach())
            .map(|peer| peer.id)
            .chain([self.me])
            .collect()
    }

    /// Whether a quorum is in reach, if this node votes.
    pub(crate) fn have_quorum(&self) -> bool {
        self.quorums.is_met(self.voting())
    }

    /// See [`Quorums::tally`]. `votes` is whether this node does.
    pub(crate) fn tally(&self, votes: bool) -> (usize, usize, usize) {
        self.quorums.tally(self.voting().without((!votes).then_some(self.me).into_iter().collect()))
    }

    /// The error for writes that this node would make alone, if it makes none.
    pub(crate) fn refusal(&self) -> Option<Answer<'static>> {
        let unmet = self.refuses_writes.then_some(NO_PEER_MET);
        self.clock
            .refusal()
            .or_else(|| Some(Answer::Error(self.service.refusal().or(unmet)?.into())))
    }

    /// Asks a member that votes for the keys of the [relayed](crate::relays) operations.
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

    /// Each peer, with the incarnation and the link from which its stream comes.
    pub(crate) fn sessions(&self) -> Vec<(NodeId, u64, Option<LinkId>)> {
        self.all.iter().map(|peer| (peer.id, peer.cursor.incarnation, peer.inbound)).collect()
    }

    /// The peers that can be asked.
    pub(crate) fn in_reach(&self) -> Votes {
        self.all.iter().filter(|peer| peer.live).map(|peer| peer.id).collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Peer> {
        self.all.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.all.iter_mut()
    }

    /// The links with all peers, in both directions.
    pub(crate) fn links(&self) -> impl Iterator<Item = LinkId> {
        self.iter().flat_map(|peer| [peer.inbound, peer.link()]).flatten()
    }
}
