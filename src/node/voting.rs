//! Whether this node votes: the forming of the cluster, hearing the peers after a start, recovery after a loss
//! of data, and disaster recovery starts. The rules are in `peers::formation`, `peers::log_end` and
//! `recovery`; here they are joined, and act on the replica and the peers.
//!
//! The node itself closes links, and tells the strong databases when the vote comes or goes.

use crate::{
    LinkId,
    ctx::{Ctx, Exchange},
    loss::NotVoting,
    peers::{Peer, Peers, addresses::has_moved, formation::Formation, hangup::Hangup},
    quorum::Quorum,
    recovery::Recovery,
    replica::group_commit::GroupCommit,
    wire::{Frame, Welcome},
};
use base::{
    limits::Timing,
    members::{ClusterIdentity, Members, Provenance, Votes},
    probe::{
        Hook, Mutant,
        claims::{Word, say},
        planted, reached,
    },
    record::NodeId,
    time::{Instant, Millis},
};
use log::{Batch, History, Loss, Seq, Shortfall};

/// Whether this node votes, and how far it is on the way there.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Voting {
    pub(crate) formation: Formation,
    hearing: Hearing,
    pub(crate) recovery: Recovery,
    lost_data: LostData,
}

/// What this node compares its peers' memory with, and whether it waits for them before it votes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Hearing {
    history: History,
    /// The node knows that it has lost data, so it need not hear of it.
    has_lost: bool,
    /// An operator vouches for this directory, by a disaster recovery start.
    is_vouched_for: bool,
    /// This node does not vote before it has heard all others, or before this time.
    until: Option<Instant>,
    /// The batch that records the loss. Until it is durable, peers must remember the longer log.
    lost_in: Batch,
}

/// What a node that lost data waits for before it has it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum LostData {
    /// Nothing is missing.
    Done,
    /// A full repair pass from each peer.
    RepairPasses,
    /// All repair passes are over; their records must be durable.
    Durable(Option<Batch>),
}

/// Why this node's directory falls short of what a peer remembers.
pub(crate) enum Recalled {
    /// The node is a copy at another address, by this evidence.
    Copy(String),
    /// It has lost data.
    Older,
}

/// A start, and the beginning and end of the vote.
impl Voting {
    pub(crate) fn new(members: &Members, incarnation: u64, timing: Timing) -> Self {
        Self {
            formation: Formation::new(members, incarnation),
            hearing: Hearing::default(),
            recovery: Recovery::new(members, timing),
            lost_data: LostData::Done,
        }
    }

    /// A start has found a restored directory.
    pub(crate) fn guard_backup(&self, ctx: &mut Exchange<'_>) {
        let map = ctx.members.map();
        if !self.formation.has_formed()
            && ctx.peers.standing.identity(map).is_none()
            && map.is_first()
        {
            ctx.peers.backup_guard.begin(self.formation.directory_id());
        }
    }

    /// Once all members have merged, this node waits for the news that the cluster has formed.
    #[inline]
    pub(crate) fn guards_backup(&self, peers: &Peers) -> bool {
        peers.backup_guard.is_on() && !self.recovery.is_ready() && !self.formation.has_formed()
    }

    /// What a start has found in its log, and whether the operator asks for a `disaster` recovery start.
    pub(crate) fn resume(&mut self, history: History, loss: Loss, disaster: bool) {
        let has_lost = loss != Loss::None;
        self.hearing =
            Hearing { history, has_lost, is_vouched_for: disaster, ..Hearing::default() };
        let is_lost = self.formation.is_lost();
        let why = match loss {
            _ if self.formation.is_formed() => return,
            _ if disaster && (is_lost || loss == Loss::More) => NotVoting::Requested,
            Loss::More => NotVoting::Damaged,
            Loss::None | Loss::Tail if is_lost => NotVoting::UnsyncedTail,
            Loss::None | Loss::Tail if self.formation.is_restored() => NotVoting::Restored,
            Loss::None | Loss::Tail => NotVoting::Empty,
        };
        self.recovery.set_not_voting(why);
    }

    /// This node has taken a higher incarnation.
    pub(crate) fn renumber(&mut self, incarnation: u64) {
        self.hearing.history.renumber(incarnation);
    }

    /// The log has everything up to a batch. Returns whether that completes the forming.
    pub(crate) fn on_durable(&mut self, batch: Batch) -> bool {
        let has_formed = self.formation.on_durable(batch);
        if has_formed {
            reached(Hook::Formed);
            tracing::info!("the cluster has formed");
            // From this batch on the log has that the cluster has formed with this node's data as it is.
            self.hearing.lost_in = self.hearing.lost_in.min(batch);
        }
        has_formed
    }

    /// The cluster has formed with this node's data. Returns whether it must hear its peers before it
    /// votes, which it does `until` then at most.
    pub(crate) fn begin_hearing(&mut self, peers: &Peers, until: Instant) -> bool {
        let must_hear = self.must_hear(peers);
        if must_hear {
            self.hearing.until = Some(until);
            self.recovery.set_asking_peers();
        }
        must_hear
    }

    /// Returns true once, when this node has waited only for its peers, and has heard them all.
    #[inline]
    pub(crate) fn poll_heard(&mut self, now: Instant, peers: &Peers) -> bool {
        let is_over =
            self.hearing.until.is_some_and(|until| until <= now || !self.must_hear(peers));
        if is_over {
            self.hearing.until = None;
        }
        is_over
    }

    fn must_hear(&self, peers: &Peers) -> bool {
        let Hearing { history, has_lost, .. } = &self.hearing;
        history.has_past() && !has_lost && !peers.iter().all(|peer| peer.logs.heard)
    }

    /// This node has heard nobody for `span`, so it waits that much longer for its peers.
    pub(crate) fn postpone(&mut self, span: Millis) {
        self.hearing.until = self.hearing.until.map(|until| until + span);
    }

    pub(crate) const fn next_timer(&self) -> Option<Instant> {
        self.hearing.until
    }

    /// The last durable frame, as peers may be told it; 0 while they may not.
    pub(crate) fn position(&self, group_commit: &GroupCommit) -> Seq {
        let tells = self.hearing.until.is_none() && group_commit.is_durable(self.hearing.lost_in);
        if tells { group_commit.position() } else { Seq(0) }
    }

    /// Tells all members that this node votes.
    pub(crate) fn announce(&self, ctx: &mut Exchange<'_>) {
        let directory_ids = self.formation.directory_ids().unwrap_or_default();
        let voting =
            Frame::Formed { directory_id: self.formation.directory_id_told(), formed: true };
        for peer in ctx.peers.iter_mut() {
            peer.ask(&Frame::Formation { directory_ids });
            peer.say(&voting);
            // Earlier passes lacked what this node has recovered (M7).
            if ctx.members.map().is_changing() {
                peer.show_anew(ctx.now);
            }
        }
    }

    /// This node neither votes nor waits to.
    pub(crate) fn stop(&mut self, quorum: &mut Quorum) {
        self.recovery.stop_voting();
        quorum.stop_voting();
        self.hearing.until = None;
    }

    /// In the first member: forms the cluster if all members are connected and new.
    pub(crate) fn maybe_form(&mut self, ctx: &mut Exchange<'_>) {
        self.log_missing(ctx);
        let batch = ctx.replica.group_commit.gathering();
        let new =
            ctx.peers.iter().map(|peer| peer.directory_id.filter(|_| peer.live && !peer.formed));
        if let Some(directory_ids) = self.formation.decide(new, batch) {
            ctx.replica.group_commit.log_formed(directory_ids);
        }
        self.maybe_choose_identity(ctx);
    }

    /// Logs which members a cluster that has not formed waits for, whenever they change.
    fn log_missing(&mut self, ctx: &Exchange<'_>) {
        let missing = ctx.peers.iter().filter(|peer| !peer.live).map(|peer| peer.id);
        let missing: Vec<NodeId> = missing.collect();
        if self.formation.waits_for(&missing) {
            let names: Vec<&str> = missing.iter().map(|id| ctx.members.name(*id)).collect();
            tracing::info!("the cluster has not formed yet: waiting for {}", names.join(", "));
        }
    }

    /// The first member chooses the identity: when the cluster forms, or after an upgrade. Every other
    /// member has then said hello without one, so none was chosen before.
    pub(crate) fn maybe_choose_identity(&self, ctx: &mut Exchange<'_>) {
        let map = ctx.members.map();
        let has_none = map.is_first() && ctx.peers.standing.identity(map).is_none();
        if !has_none || ctx.members.me() != NodeId(0) || !self.formation.is_part() {
            return;
        }
        if ctx.peers.iter().all(|peer| peer.live) {
            let directory_ids = self.provenance(ctx.members, ctx.peers).directory_ids;
            ctx.adopt_identity(ClusterIdentity::of(&directory_ids));
        }
    }

    pub(crate) fn provenance(&self, members: &Members, peers: &Peers) -> Provenance {
        peers.standing.provenance(members.map(), &self.formation)
    }

    /// Why this node serves no data, and what to do; none if it is not displaced.
    pub(crate) fn displacement<'a>(&self, me: NodeId, peers: &'a Peers) -> Option<&'a str> {
        peers.standing.displacement(|confirmed| {
            let with_own = confirmed.with(Votes::from_iter([me]));
            let has_peers = peers.iter().any(|peer| confirmed.contains(peer.id));
            has_peers && self.formation.has_formed() && peers.quorums.is_met(with_own)
        })
    }
}

/// What peers say.
impl Voting {
    /// A peer's welcome says how far this node's log was. Returns what follows if the directory falls short
    /// of that.
    pub(crate) fn on_recalled(
        &self,
        ctx: &mut Exchange<'_>,
        from: NodeId,
        (incarnation, last): (u64, u64),
    ) -> Option<Recalled> {
        ctx.peers.get_mut(from).into_iter().for_each(|peer| peer.logs.on_welcome());
        let shortfall = self.hearing.history.shortfall(incarnation, Seq(last));
        let shortfall = shortfall.filter(|_| !planted(Mutant::PeersNotHeard))?;
        let has_lost = self.hearing.has_lost || self.formation.is_lost();
        let from = ctx.members.name(from);
        let evidence = match shortfall {
            Shortfall::Frames(_) if has_lost => return None,
            Shortfall::Frames(end) => {
                format!("its log ends at frame {end}, but {from} knows that it went on to {last}")
            }
            Shortfall::Incarnation => {
                format!("{from} knows of a start of this member that its directory has no trace of")
            }
        };
        let may_be_copy = !self.formation.has_never_voted() && !self.hearing.is_vouched_for;
        if has_moved(ctx.members) && may_be_copy {
            return Some(Recalled::Copy(evidence));
        }
        if has_lost {
            return None;
        }
        reached(Hook::OlderThanRemembered);
        tracing::warn!(
            "this node's data are older than they once were: {evidence}. It recovers the missing \
             writes from its peers"
        );
        Some(Recalled::Older)
    }

    /// A peer welcomes this node, whose stream to it begins. Returns whether the last session continues.
    pub(crate) fn on_welcome(
        &mut self,
        ctx: &mut Exchange<'_>,
        link: LinkId,
        to: NodeId,
        welcome: &Welcome,
    ) -> Result<bool, Hangup> {
        let votes = welcome.formed && !self.recovery.has_known_loss(to, welcome.incarnation);
        let pos = ctx.begin_stream(link, to, welcome, votes)?;
        self.recovery.on_welcome(&mut ctx.narrow(), to, welcome.incarnation);
        let resumed = pos.is_some_and(|pos| pos > 0);
        tracing::info!(peer = %ctx.members.name(to), resumed, "peer connected");
        if ctx.peers.get(to).is_some_and(|peer| peer.repair.is_needed()) {
            ctx.start_repair(to, link);
        }
        self.maybe_form(ctx);
        ctx.peers.tell_addresses(ctx.members);
        if let Some(directory_ids) = self.formation.directory_ids() {
            ctx.narrow().ask(to, &Frame::Formation { directory_ids });
        }
        ctx.peers.get_mut(to).into_iter().for_each(Peer::ask_for_owed_pass);
        self.recovery.on_live(&mut ctx.narrow(), to);
        Ok(pos.is_some())
    }

    /// A member says whether it votes.
    pub(crate) fn on_formed(
        &self,
        ctx: &mut Ctx<'_>,
        quorum: &mut Quorum,
        from: NodeId,
        directory_id: u64,
        votes: bool,
    ) {
        let Some(peer) = ctx.peers.get_mut(from) else { return };
        peer.on_formed(directory_id, votes);
        peer.waits = peer.waits.filter(|_| !votes);
        let votes = votes && !self.recovery.has_known_loss(from, peer.peer_incarnation);
        let begins = votes && !std::mem::replace(&mut peer.votes, votes);
        if begins {
            self.recovery.on_live(ctx, from);
            quorum.on_live(ctx, from, false);
        }
    }

    /// A member says with which data directories the cluster has formed. Returns whether this node learns
    /// by that that it has lost its data.
    pub(crate) fn on_formation(&mut self, ctx: &mut Exchange<'_>, directory_ids: &[u8]) -> bool {
        let batch = ctx.replica.group_commit.gathering();
        if self.recovery.is_ready() && self.formation.may_start_disaster() {
            let formed =
                self.formation.start_disaster(self.recovery.disaster_directory_ids(), batch);
            ctx.replica.group_commit.log_formed(formed);
            return false;
        }
        let known = self.formation.is_lost();
        if let Some(directory_ids) = self.formation.learn(directory_ids, batch) {
            ctx.replica.group_commit.log_formed(directory_ids);
        }
        let is_lost = self.formation.is_lost() && !known;
        if is_lost && ctx.members.own().is_voter {
            tracing::warn!("this node has lost the data that it had when the cluster formed");
        }
        is_lost
    }

    /// A member has restarted: what its earlier incarnation had or has shown counts no more, and nothing
    /// more is taken from that.
    pub(crate) fn on_restarted(&self, ctx: &mut Exchange<'_>, from: NodeId, incarnation: u64) {
        let Some(peer) = ctx.peers.get_mut(from) else { return };
        peer.on_restarted(incarnation);
        ctx.replica.watermarks.on_incarnation(from, incarnation);
        self.distrust_donor(ctx, from);
    }

    /// A member may have lost its data, and with it the only map that lists this learner (M8).
    fn distrust_donor(&self, ctx: &mut Exchange<'_>, member: NodeId) {
        if !ctx.members.own().is_voter && self.formation.is_lost() {
            ctx.replica.watermarks.forget_donor_among(&[member]);
        }
    }

    /// Members have lost what they acknowledged, so database 1 must not count it.
    pub(crate) fn discard_outlived(&mut self, ctx: &mut Exchange<'_>, quorum: &mut Quorum) {
        for member in self.recovery.take_new_losses().iter(ctx.peers.ids) {
            quorum.discard(&mut ctx.narrow(), member);
            self.distrust_donor(ctx, member);
        }
    }
}

/// Losing data, and getting it back.
impl Voting {
    /// This node has found out while it runs that it has lost data.
    pub(crate) fn log_loss(&mut self, group_commit: &mut GroupCommit) {
        // Where even the forming is gone the log has nothing that would tell of a loss.
        (self.hearing.has_lost, self.hearing.lost_in) = (true, Batch(u64::MAX));
        if let Some(directory_ids) = self.formation.lose() {
            group_commit.log_formed(directory_ids);
            self.hearing.lost_in = group_commit.gathering();
        }
    }

    /// The replica may lack records, until each peer has shown what it has.
    pub(crate) fn begin_refill(&mut self, ctx: &mut Ctx<'_>, is_only_the_end: bool) {
        ctx.replica.lose(is_only_the_end);
        self.lost_data = LostData::RepairPasses;
        self.maybe_refilled(ctx);
    }

    /// A repair pass of a peer is over: it has shown this node all that it held.
    pub(crate) fn on_full_pass(&mut self, ctx: &mut Ctx<'_>, from: NodeId) {
        ctx.replica.watermarks.on_shown(from);
        say(Word::RepairPassEnded(from.0));
        ctx.peers.get_mut(from).into_iter().for_each(Peer::on_full_pass);
        self.maybe_refilled(ctx);
    }

    pub(crate) fn maybe_refilled(&mut self, ctx: &Ctx<'_>) {
        if self.lost_data == LostData::RepairPasses
            && ctx.peers.iter().all(|peer| peer.has_full_pass)
        {
            self.lost_data = LostData::Durable(ctx.replica.group_commit.wait_for_all());
        }
    }

    /// Returns true once, when a node that had lost data has it again, as far as any peer has it.
    pub(crate) fn poll_recovered(&mut self, group_commit: &GroupCommit) -> bool {
        let LostData::Durable(batch) = self.lost_data else { return false };
        if !self.recovery.votes() || batch.is_some_and(|batch| !group_commit.is_durable(batch)) {
            return false;
        }
        tracing::info!("lost data recovered, as far as any peer had it");
        self.lost_data = LostData::Done;
        true
    }

    /// During a recovery, the links of members that have begun to vote since their hello. What they have
    /// shown may be less than what they have acknowledged, so these links are to be closed.
    #[inline]
    pub(crate) fn links_of_new_voters(&self, peers: &Peers) -> Vec<LinkId> {
        if !self.formation.is_lost() || self.recovery.is_ready() {
            return Vec::new();
        }
        let same_incarnation = |peer: &&Peer| peer.peer_incarnation == peer.cursor.incarnation;
        let outdated = peers.iter().filter(same_incarnation).filter(|p| p.votes && !p.voted);
        outdated.filter_map(|peer| peer.inbound).collect()
    }

    /// Ends a recovery once databases 1 and 2 are complete. Enough members must have answered, and the
    /// strong databases must have recovered.
    pub(crate) fn maybe_rejoin(&mut self, ctx: &mut Ctx<'_>) {
        // The sources must include one of each majority that has acknowledged a write of database 1.
        // Each must have voted, and known that this node's earlier acknowledgements count no more.
        let counts = |id| self.recovery.has_recorded_loss(id);
        let sources = ctx.peers.iter().filter(|p| p.has_full_pass && p.voted && counts(p.id));
        let sources: Votes = sources.map(|peer| peer.id).collect();
        // Records whose deletion all others have forgotten must be gone from this node.
        let clean = ctx.replica.is_clean();
        if !ctx.peers.quorums.is_covered(sources) || !clean {
            return;
        }
        self.recovery.end();
        sources.iter(ctx.peers.ids).for_each(|peer| say(Word::RecoveredFrom(peer.0)));
        tracing::info!("this node has recovered from the other members, and votes");
        let batch = ctx.replica.group_commit.gathering();
        let directory_ids = self.formation.rejoin(batch);
        ctx.replica.group_commit.log_formed(directory_ids);
    }

    /// The first member asks this node to take part in a disaster recovery start.
    pub(crate) fn on_disaster_start(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        nonce: u64,
        directory_ids: &[u8],
    ) {
        if self.formation.may_start_disaster() {
            let directory_id = self.formation.directory_id();
            self.recovery.on_disaster_start(ctx, from, (nonce, directory_ids), directory_id);
        }
    }

    /// Continues a disaster recovery start, in a node that may take part. The first member also begins one
    /// if it is needed. Once databases 1 and 2 are merged, returns whether that is for the first formation.
    pub(crate) fn run_disaster_start(&mut self, ctx: &mut Exchange<'_>) -> Option<bool> {
        let own = self.formation.directory_id();
        if let Some(directory_ids) = self.recovery.lead_disaster_start(&mut ctx.narrow(), own) {
            let log = &mut ctx.replica.group_commit;
            log.log_formed(self.formation.start_disaster(&directory_ids, log.gathering()));
        }
        let first = self.recovery.merges_restored(ctx.peers);
        if first {
            self.formation.set_restored();
        }
        // Databases 1 and 2 are merged once all others have shown what they have, and do not vote.
        let sources = ctx.peers.iter().filter(|peer| peer.has_full_pass && peer.waits.is_some());
        (self.recovery.is_merging() && sources.count() + 1 >= ctx.members.len()).then_some(first)
    }

    /// All databases are merged, for the `first` formation or a later one.
    pub(crate) fn on_merged(&mut self, group_commit: &mut GroupCommit, first: bool) {
        let batch = group_commit.gathering();
        if first {
            group_commit.force_sync();
        } else {
            let directory_ids = self.formation.renounce(self.recovery.disaster_directory_ids());
            group_commit.log_formed(directory_ids);
        }
        self.recovery.on_merged(batch, first);
    }
}
