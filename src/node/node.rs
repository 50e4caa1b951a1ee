//! The parts of a node, and what a driver tells it about links.

use std::collections::VecDeque;

use crate::{
    Access, Action, LinkId, NodeConfig, Origin,
    admin::{observer::Observer, stats::Stats},
    capacity::Capacity,
    client::{
        Input, accounts::Accounts, admission::Admission, background::Background, fan_out::FanOuts,
        inquiry::Inquiry, locate::Locates, scripts::Scripts, sleep::Sleeps, strangers::Strangers,
        wait::Waits,
    },
    ctx::Ctx,
    deliver::Overfull,
    links::{End, Links, Side},
    loss::LostData,
    membership::Membership,
    peers::{Dialing, Peers, formation::Formation, log_end::Hearing},
    quorum::Quorum,
    recovery::Recovery,
    replica::{Replica, checkpoint::Checkpoint, removal::Removal},
    strong::Engine,
    timers::Watch,
};
use base::{
    limits::{Limits, Timing},
    members::Members,
    probe::{Mutant, planted},
    proto::Workspace,
    record::NodeId,
    rng::Rng,
    time::{Instant, Now},
};
use data::store::Store;

/// How often frames of stream and repair may be moved into one link's output in a turn, so that a peer
/// that has much to catch up on does not hold up the others.
pub(crate) const REFILLS_PER_TURN: u8 = 4;

/// One member of a cluster. The [crate] says how to drive it.
#[derive(Clone, Debug, Hash)]
pub struct Node {
    pub(crate) members: Members,
    pub(crate) slots: u32,
    pub(crate) limits: Limits,
    pub(crate) timing: Timing,
    pub(crate) access: Access,
    pub(crate) replica: Replica,
    pub(crate) peers: Peers,
    pub(crate) strong: Engine,
    pub(crate) recovery: Recovery,
    pub(crate) quorum: Quorum,
    pub(crate) formation: Formation,
    pub(crate) membership: Membership,
    pub(crate) hearing: Hearing,
    pub(crate) fan_outs: FanOuts,

    pub(crate) scripts: Scripts,
    /// What clients asked about the node in this turn.
    pub(crate) inquiries: Vec<Inquiry>,
    pub(crate) waits: Waits,
    pub(crate) locates: Locates,
    pub(crate) background: Background,
    pub(crate) sleeps: Sleeps,
    pub(crate) accounts: Accounts,
    pub(crate) strangers: Strangers,
    pub(crate) observer: Observer,
    pub(crate) capacity: Capacity,
    /// Clients that were answered since their finished requests were last counted.
    pub(crate) answered: Vec<LinkId>,
    pub(crate) links: Links,
    /// Links between members that the other side dialed.
    pub(crate) accepted: Vec<LinkId>,
    /// Clients that don't read their replies.
    pub(crate) slow_readers: Vec<Watch>,
    /// Clients whose replies wait for the disk.
    pub(crate) held_clients: Vec<LinkId>,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) removal: Removal,
    pub(crate) lost_data: LostData,
    /// The bytes of the last part of a checkpoint.
    pub(crate) slice: Vec<u8>,
    /// The disk had room for a part of a checkpoint when last asked.
    pub(crate) image_room: bool,
    /// Links to peers with more to send than one turn allows.
    pub(crate) runnable: VecDeque<LinkId>,
    /// Clients that have read enough of their replies for their next requests.
    pub(crate) resumable: VecDeque<LinkId>,
    pub(crate) actions: VecDeque<Action>,
    pub(crate) workspace: Workspace,
    pub(crate) stats: Stats,
    pub(crate) rng: Rng,
    /// Bytes in the buffers of all clients.
    pub(crate) buffered: usize,
    pub(crate) overfull: Vec<Overfull>,
    /// Set when the node stops: when it stops waiting for clients and peers.
    pub(crate) draining: Option<Instant>,
    /// That time is over.
    pub(crate) overdue: bool,
    /// A client has sent SHUTDOWN.
    pub(crate) stops: bool,
}

impl Node {
    /// A node with an empty store. It dials its peers at its first timeout.
    #[must_use]
    pub fn new(config: NodeConfig, now: Now) -> Self {
        let NodeConfig { members, incarnation, slots, limits, timing, access, synced, seed } =
            config;
        let mut rng = Rng::new(seed);
        let store = Store::new(slots, members.cluster_id(), rng.bits());
        Self {
            replica: Replica::new(
                store,
                (members.me(), members.len()),
                incarnation,
                timing.skew_max,
                limits.batch_keys_bits,
            ),
            peers: Peers::new(&members, &limits, &timing, now),
            strong: Engine::new(&members, limits, timing),
            recovery: Recovery::new(&members, timing),
            quorum: Quorum::new(&members, limits, timing),
            formation: Formation::new(&members, incarnation),
            membership: Membership::default(),
            hearing: Hearing::default(),
            fan_outs: FanOuts::default(),

            scripts: Scripts::new(limits.scripts_max),
            inquiries: Vec::new(),
            waits: Waits::default(),
            locates: Locates::default(),
            background: Background::default(),
            sleeps: Sleeps::default(),
            accounts: Accounts::new(Admission::new(members.len() > 1, timing.request)),
            strangers: Strangers::default(),
            observer: Observer::new(&limits, synced, access),
            capacity: Capacity::default(),
            answered: Vec::new(),
            links: Links::default(),
            accepted: Vec::new(),
            slow_readers: Vec::new(),
            held_clients: Vec::new(),
            checkpoint: Checkpoint::new(now),
            removal: Removal::default(),
            lost_data: LostData::Done,
            slice: Vec::new(),
            image_room: true,
            runnable: VecDeque::new(),
            resumable: VecDeque::new(),
            actions: VecDeque::new(),
            workspace: Workspace::default(),
            stats: Stats::new(now),
            rng,
            buffered: 0,
            overfull: Vec::new(),
            draining: None,
            overdue: false,
            stops: false,
            members,
            slots,
            limits,
            timing,
            access,
        }
    }

    /// A link opened.
    pub fn handle_open(&mut self, now: Now, link: LinkId, origin: Origin) {
        let now = self.peers.clock.read(now);
        match origin {
            Origin::Accepted(addresses) => self.open_client(now, link, addresses),
            Origin::Dialed(peer) => self.open_dialed(now, link, peer),
        }
    }

    /// A connection that the node asked for has failed.
    pub fn handle_dial_failed(&mut self, now: Now, peer: NodeId) {
        let now = self.peers.clock.read(now);
        let connecting = |dialing| matches!(dialing, Dialing::Connecting { .. });
        if let Some(dialed) = self.peers.get_mut(peer).filter(|peer| connecting(peer.dialing)) {
            dialed.logs.heard = true;
            self.on_unreachable(now, peer);
        }
    }

    /// Bytes have come on a link, from a client or a peer.
    pub fn handle_bytes(&mut self, now: Now, link: LinkId, bytes: &[u8]) {
        let now = self.peers.clock.read(now);
        match self.links.end_mut(link) {
            Some(End::Client { fresh: true, .. }) if !bytes.is_empty() => {
                self.identify(now, link, bytes);
            }
            Some(End::Client { .. }) => self.run_client(now, link, Input::Bytes(bytes)),
            Some(End::Peer(_)) => self.read_frames(now, link, bytes),
            None => {}
        }
    }

    /// The other side sends no more bytes, but may still read.
    pub fn handle_eof(&mut self, now: Now, link: LinkId) {
        let now = self.peers.clock.read(now);
        match self.links.end(link) {
            Some(End::Client { .. }) => self.run_client(now, link, Input::Eof),
            Some(End::Peer(_)) => self.close(now, link),
            None => {}
        }
    }

    /// A link is gone in both directions.
    pub fn handle_close(&mut self, now: Now, link: LinkId) {
        let now = self.peers.clock.read(now);
        self.forget(now, link);
    }

    /// A link that had taken fewer bytes than offered takes more again.
    pub fn handle_writable(&mut self, link: LinkId) {
        self.links.mark_dirty(link);
    }

    /// To be called when `poll_timeout` is due; harmless at other times.
    pub fn handle_timeout(&mut self, now: Now) {
        let now = self.peers.clock.read(now);
        for _ in 0..self.runnable.len() {
            let Some(link) = self.runnable.pop_front() else { break };
            self.links.mark_dirty(link);
        }
        for _ in 0..self.resumable.len() {
            // The requests of all of them could make a batch that is too large for the log.
            if self.holds_clients() {
                break;
            }
            let Some(link) = self.resumable.pop_front() else { break };
            self.run_client(now, link, Input::Resume);
        }
        self.run_timers(now);
        self.look_for_expired(now);
        self.sweep(now);
        self.replica.store.free_garbage();
        self.run_background(now);
        self.tick(now);
        self.resume_scripts(now);
    }

    /// Stops the node: it takes no new requests, answers those that it has, and sends connected peers
    /// what they lack. The driver ends once `is_drained`.
    pub fn handle_shutdown(&mut self, now: Now) {
        let now = self.peers.clock.read(now);
        self.stops = false;
        self.note_peer_logs(now, true);
        self.draining = Some(now.mono + self.timing.drain);
        self.strong.write_all();
        let clients = self.links.iter().filter(|(_, end)| matches!(end, End::Client { .. }));
        let clients: Vec<LinkId> = clients.map(|(link, _)| link).collect();
        for link in clients {
            self.run_client(now, link, Input::Shutdown);
        }
    }

    /// The next link with output. Each link comes once in a turn.
    pub fn poll_dirty(&mut self) -> Option<LinkId> {
        let link = self.links.pop_dirty()?;
        if let Some(peer) = self.links.peer_mut(link) {
            peer.refills = 0;
        }
        Some(link)
    }

    /// To be asked after the output of all links was taken.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// The bytes to write to a link now, in this order. Empty parts are at the end.
    #[inline]
    pub fn output(&mut self, link: LinkId) -> [&[u8]; 3] {
        let held = self.replica.group_commit.holds_peers();
        if !held && self.links.peer(link).is_some() {
            self.refill(link);
        }
        match self.links.end(link) {
            Some(End::Client { connection, .. })
                if !self.accounts.admission.holds() || connection.serves_only_pages() =>
            {
                connection.output_parts()
            }
            Some(End::Peer(peer)) if !held => [peer.out.pending(), &[], &[]],
            Some(End::Client { .. } | End::Peer(_)) | None => [&[]; 3],
        }
    }

    /// The first `count` bytes of the link's output are written.
    pub fn consume(&mut self, link: LinkId, count: usize) {
        self.count_sent(link, count);
        let finished = match self.links.end_mut(link) {
            Some(End::Client { connection, .. }) => {
                let (before, waited) = (connection.buffered(), !connection.can_resume());
                connection.consume(count);
                // Replies that were held back may have moved into the output.
                self.buffered = self.buffered + connection.buffered() - before;
                if !connection.is_backed_up(&self.limits) {
                    self.strong.unblock(link);
                }
                if waited && connection.can_resume() {
                    self.resumable.push_back(link);
                }
                connection.is_finished()
            }
            Some(End::Peer(peer)) => {
                peer.on_written(count);
                peer.closing && peer.out.is_empty()
            }
            None => false,
        };
        if finished {
            self.drop_link(link);
        }
    }

    /// Whether the driver should read from a link now. To be asked again after each turn.
    #[must_use]
    pub fn wants_read(&self, link: LinkId) -> bool {
        match self.links.end(link) {
            // It may be from the very peer that operations in progress wait for.
            Some(End::Client { fresh: true, .. }) if !planted(Mutant::HelloNotRead) => true,
            Some(End::Client { connection, .. }) => {
                (connection.wants_read() || connection.reads_ahead(self.room_ahead()))
                    && !self.holds_clients()
            }
            // Questions wait while a peer does not read the answers. Answers are always read, or two
            // nodes with full links would wait for each other. What answers make this node send is
            // bounded, since repair asks one question at a time.
            Some(End::Peer(peer)) => {
                let answers = matches!(peer.side, Side::Dialed { .. });
                answers || (peer.out.len() < self.limits.output_pause && !self.is_log_full())
            }
            None => false,
        }
    }

    /// When `handle_timeout` must be called. A past instant means at once.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let can_resume = !self.resumable.is_empty() || self.scripts.has_waiting();
        let can_resume = can_resume && !self.holds_clients();
        let can_go_on = !self.runnable.is_empty() || can_resume || self.can_write_image();
        let can_go_on = can_go_on || self.can_sweep() || self.replica.store.has_garbage();
        let can_go_on = can_go_on || self.can_run_background() || self.can_drop_old_records();
        if can_go_on { Some(Instant::ZERO) } else { self.next_timer() }
    }

    /// After `handle_shutdown`: whether clients have all replies and connected peers the whole stream,
    /// or the time for that is over.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        if self.draining.is_none() || self.overdue {
            return self.draining.is_some();
        }
        let owed = |end: &End| match end {
            End::Client { connection, .. } => {
                !connection.output().is_empty() || connection.is_held()
            }
            End::Peer(_) => false,
        };
        let clients_owed = self.links.iter().any(|(_, end)| owed(end));
        let peers_owed = self.peers.iter().filter(|peer| peer.link().is_some());
        let mut peers_owed =
            peers_owed.map(|peer| peer.outbox.len() > 0 || peer.repair.is_needed());
        let owed =
            clients_owed || peers_owed.any(|owed| owed) || !self.replica.group_commit.is_idle();
        !owed
            && !self.strong.has_unwritten()
            && !self.strong.can_hand_over()
            && self.strong.load().0 == 0
    }

    /// Whether a client has sent SHUTDOWN, or this node is removed. The driver then calls `handle_shutdown`.
    #[must_use]
    pub const fn wants_to_stop(&self) -> bool {
        self.stops
    }
    #[must_use]
    pub const fn store(&self) -> &Store {
        &self.replica.store
    }
    #[must_use]
    pub const fn incarnation(&self) -> u64 {
        self.replica.incarnation()
    }

    /// The highest hybrid-logical-clock timestamp that this node has assigned, seen or recovered.
    #[must_use]
    pub const fn clock(&self) -> u64 {
        self.replica.clock()
    }

    /// The GC watermark: deletions up to it have reached all members. A node that may lack data has
    /// none.
    #[must_use]
    pub fn watermark(&self) -> Option<u64> {
        self.replica.watermarks.is_sound().then(|| self.replica.watermarks.watermark().hlc)
    }

    /// Whether everything is durable.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        self.replica.group_commit.is_idle() && !self.strong.has_unwritten()
    }

    /// Whether this node votes: the cluster has formed, and this node has lost nothing
    /// since, or has recovered.
    #[must_use]
    pub const fn votes(&self) -> bool {
        self.recovery.votes()
    }

    #[must_use]
    pub const fn members(&self) -> &Members {
        &self.members
    }

    /// The bytes that the slowest peer has not acknowledged.
    #[must_use]
    pub fn outbox_size(&self) -> usize {
        self.peers.iter().map(|peer| peer.outbox.len()).max().unwrap_or(0)
    }

    /// How many operations of the strong databases and database 1 are in progress, and how many bytes they hold.
    #[must_use]
    pub fn under_way(&self) -> (usize, usize) {
        let (strong, quorum, relays) =
            (self.strong.load(), self.quorum.load(), self.peers.relays.load());
        (strong.0 + quorum.0 + relays.0, strong.1 + quorum.1 + relays.1)
    }

    /// Bytes in the buffers of all clients.
    #[must_use]
    pub const fn client_buffers(&self) -> usize {
        self.buffered
    }

    /// Whether this node votes, and what that acts on.
    pub(crate) const fn recovery(&mut self, now: Now) -> (&mut Recovery, Ctx<'_>) {
        let Self { recovery, replica, peers, rng, .. } = self;
        (recovery, Ctx { now, replica, peers, rng })
    }

    /// Database 1, and what it acts on.
    pub(crate) const fn quorum(&mut self, now: Now) -> (&mut Quorum, Ctx<'_>) {
        let Self { quorum, replica, peers, rng, .. } = self;
        (quorum, Ctx { now, replica, peers, rng })
    }

    /// Whether so many operations are in progress that clients must wait.
    pub(crate) fn is_loaded(&self) -> bool {
        self.is_crowded() || self.background.load().1 > self.limits.requests_size_max
    }

    /// Whether so many operations are in progress that background jobs must wait.
    pub(crate) fn is_crowded(&self) -> bool {
        let (count, size) = self.under_way();
        count > self.limits.requests_max || size > self.limits.requests_size_max
    }

    /// Whether requests of clients must wait. While the disk takes nothing, their writes are refused instead.
    pub(crate) fn holds_clients(&self) -> bool {
        self.is_loaded() || (self.is_log_full() && !self.capacity.disk.is_stalled())
    }

    /// Whether so much waits for the disk that nothing more may be written.
    pub(crate) const fn is_log_full(&self) -> bool {
        self.replica.group_commit.gathered() > self.limits.log_gathered_max
    }

    /// How many bytes are kept for a client that sends without reading its replies. It is a share of
    /// what is free, so that there is room for others however many do that, and for a buffer that has to
    /// double.
    pub(crate) const fn room_ahead(&self) -> usize {
        self.limits.buffers_total.saturating_sub(self.buffered) / 8
    }
}
