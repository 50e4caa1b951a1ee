//! Decides whether this node votes. That covers the bootstrap of the cluster, checking with the peers after a start,
//! recovery after a data loss, and disaster recovery starts. The rules are in `peers::formation`, `peers::log_end` and
//! `recovery`. This module combines them, and applies them to the replica and the peers.
//!
//! The node itself closes links, and notifies the strong databases when it starts or stops voting.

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

/// Whether this node votes, and its progress toward voting.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Voting {
    pub(crate) formation: Formation,
    hearing: Hearing,
    pub(crate) recovery: Recovery,
    lost_data: LostData,
}

/// State of the startup check that compares this node's log history with what its peers remember of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Hearing {
    history: History,
    /// Whether the node already knows that it has lost data, so that it need not ask its peers.
    has_lost: bool,
    /// Whether an operator has vouched for this directory by requesting a disaster recovery start.
    is_vouched_for: bool,
    /// Whether the directory may have been part of the cluster before this start, or has been since. Any other
    /// directory is no copy of a member's, even after it has learned that the cluster has formed.
    has_been_member: bool,
    /// While set, this node does not vote until it has heard from all peers or this time has passed.
    until: Option<Instant>,
    /// The batch that records a data loss. Until it is durable, this node reports no log position, so that peers keep
    /// remembering the longer log.
    lost_in: Batch,
}

/// What a node that lost data still waits for before the data counts as recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum LostData {
    /// Nothing is missing.
    Done,
    /// A full repair pass from each peer.
    RepairPasses,
    /// All repair passes are complete, and their records must become durable. Holds the batch to wait for, if any.
    Durable(Option<Batch>),
}

/// Why this node's directory is older than the state that a peer remembers.
pub(crate) enum Recalled {
    /// The node is a clone of the member, at another address. Holds the evidence, as a message.
    Copy(String),
    /// The node has lost data.
    Older,
}

/// Startup, and starting and stopping to vote.
impl Voting {
    pub(crate) fn new(members: &Members, incarnation: u64, timing: Timing) -> Self {
        Self {
            formation: Formation::new(members, incarnation),
            hearing: Hearing::default(),
            recovery: Recovery::new(members, timing),
            lost_data: LostData::Done,
        }
    }

    /// Called when startup finds a directory restored from a backup. If the cluster is not bootstrapped yet, starts
    /// guarding the backup against peers of an earlier bootstrap.
    pub(crate) fn guard_backup(&self, ctx: &mut Exchange<'_>) {
        let map = ctx.members.map();
        if !self.formation.has_formed()
            && ctx.peers.standing.identity(map).is_none()
            && map.is_first()
        {
            ctx.peers.backup_guard.begin(self.formation.directory_id());
        }
    }

    /// Whether peers are checked against the restored backup. The check ends once all members have merged their data,
    /// when this node only waits to hear that the cluster is bootstrapped.
    #[inline]
    pub(crate) fn guards_backup(&self, peers: &Peers) -> bool {
        peers.backup_guard.is_on() && !self.recovery.is_ready() && !self.formation.has_formed()
    }

    /// Initializes the state from what startup found in the log. `disaster` is whether the operator has requested a
    /// disaster recovery start.
    pub(crate) fn resume(&mut self, history: History, loss: Loss, disaster: bool) {
        let has_lost = loss != Loss::None;
        let has_been_member = !self.formation.has_never_voted();
        self.hearing = Hearing {
            history,
            has_lost,
            is_vouched_for: disaster,
            has_been_member,
            ..Hearing::default()
        };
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

    /// Records that this node has switched to a higher incarnation.
    pub(crate) fn renumber(&mut self, incarnation: u64) {
        self.hearing.history.renumber(incarnation);
    }

    /// Called when the log is durable up to `batch`. Returns whether that completes the bootstrap.
    pub(crate) fn on_durable(&mut self, batch: Batch) -> bool {
        let has_formed = self.formation.on_durable(batch);
        if has_formed {
            reached(Hook::Formed);
            self.hearing.has_been_member = true;
            tracing::info!("the cluster has formed");
            // From this batch on, the log records that the cluster was bootstrapped with this node's current data.
            self.hearing.lost_in = self.hearing.lost_in.min(batch);
        }
        has_formed
    }

    /// Called once the cluster is bootstrapped with this node's data. Returns whether the node must hear from its peers
    /// before it votes. It waits for them until `until` at most.
    pub(crate) fn begin_hearing(&mut self, peers: &Peers, until: Instant) -> bool {
        let must_hear = self.must_hear(peers);
        if must_hear {
            self.hearing.until = Some(until);
            self.recovery.set_asking_peers();
        }
        must_hear
    }

    /// Returns true once, when the wait for the peers ends: all of them have responded, or the wait has timed out.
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

    /// Extends the wait for the peers by `span`, a period in which this node could not hear from them.
    pub(crate) fn postpone(&mut self, span: Millis) {
        self.hearing.until = self.hearing.until.map(|until| until + span);
    }

    pub(crate) const fn next_timer(&self) -> Option<Instant> {
        self.hearing.until
    }

    /// Returns the last durable frame to report to peers, or 0 while it must not be reported.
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
            // Earlier repair passes lacked the data that this node has recovered (M7).
            if ctx.members.map().is_changing() {
                peer.show_anew(ctx.now);
            }
        }
    }

    /// Stops voting, and cancels any wait for the peers.
    pub(crate) fn stop(&mut self, quorum: &mut Quorum) {
        self.recovery.stop_voting();
        quorum.stop_voting();
        self.hearing.until = None;
    }

    /// On node 0, bootstraps the cluster if all members are connected and have new directories.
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

    /// Logs which members the bootstrap is waiting for, whenever that set changes.
    fn log_missing(&mut self, ctx: &Exchange<'_>) {
        let missing = ctx.peers.iter().filter(|peer| !peer.live).map(|peer| peer.id);
        let missing: Vec<NodeId> = missing.collect();
        if self.formation.waits_for(&missing) {
            let names: Vec<&str> = missing.iter().map(|id| ctx.members.name(*id)).collect();
            tracing::info!("the cluster has not formed yet: waiting for {}", names.join(", "));
        }
    }

    /// On node 0, chooses the cluster's identity, at the bootstrap or after an upgrade. Every other member has by then
    /// sent a hello without an identity, so none was chosen before.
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

    /// If this node is fenced, returns why it serves no data and what the operator should do.
    pub(crate) fn displacement<'a>(&self, me: NodeId, peers: &'a Peers) -> Option<&'a str> {
        peers.standing.displacement(|confirmed| {
            let with_own = confirmed.with(Votes::from_iter([me]));
            let has_peers = peers.iter().any(|peer| confirmed.contains(peer.id));
            has_peers && self.formation.has_formed() && peers.quorums.is_met(with_own)
        })
    }
}

/// Messages from peers.
impl Voting {
    /// Checks this node's directory against the incarnation and last log frame that a peer's welcome remembers of it.
    /// Returns the conclusion if the directory is older.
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
        let may_be_copy = self.hearing.has_been_member && !self.hearing.is_vouched_for;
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

    /// Handles a peer's welcome, and starts this node's stream to it. Returns whether the previous session continues.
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

    /// Handles a member's report of whether it votes.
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

    /// Handles a member's report of the data directories with which the cluster was bootstrapped. Returns whether this
    /// node thereby learns that it has lost its data.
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

    /// Called when a member has restarted. What its earlier incarnation held or sent stops counting, and nothing more
    /// is accepted from that incarnation.
    pub(crate) fn on_restarted(&self, ctx: &mut Exchange<'_>, from: NodeId, incarnation: u64) {
        let Some(peer) = ctx.peers.get_mut(from) else { return };
        peer.on_restarted(incarnation);
        ctx.replica.watermarks.on_incarnation(from, incarnation);
        self.distrust_donor(ctx, from);
    }

    /// On a recovering learner, stops using `member` as the source of the GC watermark. The member may have lost its
    /// data, and with it the only configuration that lists this learner (M8).
    fn distrust_donor(&self, ctx: &mut Exchange<'_>, member: NodeId) {
        if !ctx.members.own().is_voter && self.formation.is_lost() {
            ctx.replica.watermarks.forget_donor_among(&[member]);
        }
    }

    /// Makes database 1 discard the acknowledgements of the members that are newly known to have lost data.
    pub(crate) fn discard_outlived(&mut self, ctx: &mut Exchange<'_>, quorum: &mut Quorum) {
        for member in self.recovery.take_new_losses().iter(ctx.peers.ids) {
            quorum.discard(&mut ctx.narrow(), member);
            self.distrust_donor(ctx, member);
        }
    }
}

/// Data loss and recovery.
impl Voting {
    /// Logs a data loss that this node has discovered at run time.
    pub(crate) fn log_loss(&mut self, group_commit: &mut GroupCommit) {
        // If even the record of the bootstrap is gone, nothing in the log can show the loss, so `lost_in` is a batch
        // that never becomes durable.
        (self.hearing.has_lost, self.hearing.lost_in) = (true, Batch(u64::MAX));
        if let Some(directory_ids) = self.formation.lose() {
            group_commit.log_formed(directory_ids);
            self.hearing.lost_in = group_commit.gathering();
        }
    }

    /// Marks the replica as possibly incomplete, until each peer has completed a repair pass. `is_only_the_end` is
    /// whether only the end of the log was lost.
    pub(crate) fn begin_refill(&mut self, ctx: &mut Ctx<'_>, is_only_the_end: bool) {
        ctx.replica.lose(is_only_the_end);
        self.lost_data = LostData::RepairPasses;
        self.maybe_refilled(ctx);
    }

    /// Called when a peer has completed a repair pass, in which it offered this node all records that it held.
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

    /// Returns true once, when a node that had lost data has recovered as much of it as its peers have.
    pub(crate) fn poll_recovered(&mut self, group_commit: &GroupCommit) -> bool {
        let LostData::Durable(batch) = self.lost_data else { return false };
        if !self.recovery.votes() || batch.is_some_and(|batch| !group_commit.is_durable(batch)) {
            return false;
        }
        tracing::info!("lost data recovered, as far as any peer had it");
        self.lost_data = LostData::Done;
        true
    }

    /// During a recovery, returns the links of the members that have started to vote since their hello. Their repair
    /// passes may lack writes that they have acknowledged, so these links must be closed.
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
        // The sources must include a member of every majority that may have acknowledged a write of database 1. Each
        // source must have been voting, and must have known that this node's earlier acknowledgements are void.
        let counts = |id| self.recovery.has_recorded_loss(id);
        let sources = ctx.peers.iter().filter(|p| p.has_full_pass && p.voted && counts(p.id));
        let sources: Votes = sources.map(|peer| peer.id).collect();
        // This node must not hold deleted records whose tombstones all others have removed.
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

    /// Handles the first member's request to take part in a disaster recovery start.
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

    /// Advances a disaster recovery start, on a node that may take part. The first member also starts one if it is
    /// needed. Returns `Some` once databases 1 and 2 are merged, with whether the merge is for the cluster's first
    /// bootstrap.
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
        // Databases 1 and 2 are merged once all other members have completed a repair pass and are not voting.
        let sources = ctx.peers.iter().filter(|peer| peer.has_full_pass && peer.waits.is_some());
        (self.recovery.is_merging() && sources.count() + 1 >= ctx.members.len()).then_some(first)
    }

    /// Records that all databases are merged. `first` is whether that is for the cluster's first bootstrap.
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
