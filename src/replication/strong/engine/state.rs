//! The parts of the engine, the order in which a turn runs them, and what the node asks about them.

use std::collections::BTreeMap;

use crate::{
    client::{leased::LeasedReads, sessions::Sessions},
    digests::Digests,
    format::notes::Note,
    leader::{slow_commands::SlowCommands, state::Leader},
    message::Message,
    post::Post,
    progress::ProgressSignal,
    pubsub::{backlog::Backlog, events::CommittedEvents, subscriptions::Subscriptions},
    replication::{
        disk::Disk,
        elections::Elections,
        log_reader::{LogRead, LogReader},
        merge::LogMerge,
        raft_log::RaftLog,
        snapshots::{Content, SnapshotSends},
        term_starts::TermStartSends,
    },
    shard::state::Shard,
    standbys::{
        StandbyLimits, Standbys,
        tail::{Gap, LogPosition, NextEntry},
    },
    turn::{Hooks, Turn},
    upgrade::{Import, Importer},
};
use base::{
    limits::{Limits, Timing},
    members::{Configuration, Members, Votes},
    probe::{Hook, Mutant, planted, reached},
    record::{NodeId, Version},
    rng::Rng,
    time::{Earliest, Instant},
};
use data::tx::Expired;
use data::{
    command::search,
    lua,
    store::{
        Store,
        strong::{SnapshotId, Tables},
    },
};
use net::LinkId;
use raft::{DataLoss, Index, Position, Question, Raft, Round};

/// The strong databases of one member.
#[derive(Clone, Debug, Hash)]
pub struct Engine {
    pub(super) log: RaftLog,
    pub(super) disk: Disk,
    pub(super) log_reader: LogReader,
    pub(super) merge: LogMerge,
    pub(super) snapshots: SnapshotSends,
    pub(super) term_starts: TermStartSends,
    /// The leader and the number of a snapshot that was offered during a checkpoint.
    pub(super) postponed_refusal: Option<(NodeId, u64)>,
    pub(super) progress: ProgressSignal,
    pub(super) sessions: Sessions,
    pub(super) leased: LeasedReads,
    /// Present while this node leads, as of the last call of [`Engine::follow_role`].
    pub(super) leader: Option<Box<Leader>>,
    pub(super) shard: Shard,
    pub(super) post: Post,
    pub(super) lua: lua::Engine,
    pub(super) subscriptions: Subscriptions,
    pub(super) events: CommittedEvents,
    /// The committed entries for the Redis replicas of this node, while it has any.
    for_replicas: Option<Box<CommittedEvents>>,
    standbys: Standbys,
    pub(super) hooks: Hooks,
    pub slow_commands: SlowCommands,

    /// Whether databases 1 and 2 are strong databases too.
    pub(super) all_are_strong: bool,
    /// See [`Engine::set_new`].
    pub(super) is_new: bool,
    /// The members to which this node's outgoing link is up.
    pub(super) connected: Votes,
    /// Whether work is left over that can continue at once, in another turn.
    pub(super) wants_turn: bool,
    /// Bytes of the replies that this follower has computed in this turn for reads that the log leaves out.
    pub(super) repeated_size: usize,
    /// When the search indexes need their next turn.
    indexing_due: Option<Instant>,
    /// See [`Engine::poll_handed_over`].
    pub(super) has_handed_over: bool,
    /// What this node has expired as the leader.
    pub(super) expired: Expired,
    elections: Elections,
}

/// How far a follower lags behind the leader's log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lag {
    pub entries: u64,
    /// Size of the missing entries that the leader has in memory.
    pub bytes: u64,
    /// Whether some missing entries are not in the leader's memory, so that the follower needs them from disk or a
    /// snapshot. A new leader assumes this until the follower has answered.
    pub is_far: bool,
}

/// Startup and settings.
impl Engine {
    pub fn new(members: &Members, limits: Limits, timing: Timing) -> Self {
        Self {
            log: RaftLog::new(members, limits, timing),
            disk: Disk::default(),
            log_reader: LogReader::default(),
            merge: LogMerge::default(),
            snapshots: SnapshotSends::default(),
            term_starts: TermStartSends::default(),
            postponed_refusal: None,
            progress: ProgressSignal::default(),
            sessions: Sessions::new(timing.request),
            leased: LeasedReads::default(),
            leader: None,
            shard: Shard::default(),
            post: Post::default(),
            lua: lua::Engine::new(&limits),
            subscriptions: Subscriptions::default(),
            events: CommittedEvents::default(),
            for_replicas: None,
            standbys: Standbys::default(),
            hooks: Hooks::default(),
            slow_commands: SlowCommands::NONE,
            all_are_strong: false,
            is_new: false,
            connected: Votes::default(),
            wants_turn: false,
            repeated_size: 0,
            indexing_due: None,
            has_handed_over: false,
            expired: Expired::default(),
            elections: Elections::default(),
        }
    }

    /// Replays one part of the checkpoint or the log, before [`Engine::start`].
    pub fn recover(&mut self, part: &[u8], tables: &mut Tables) {
        self.disk.recover(part, &mut self.log, tables);
    }

    /// Reports that frames of the log are missing after those that were replayed so far.
    pub const fn handle_gap(&mut self) {
        self.disk.detached.on_gap();
    }

    /// Adopts the backup in this directory, if any, as the cluster's data. Called when the cluster is bootstrapped.
    pub fn adopt_backup(&mut self, tables: &Tables) {
        self.disk.adopt_backup(&mut self.log, tables);
    }

    /// Starts taking part in Raft, or continues under a higher incarnation.
    pub fn start(&mut self, turn: &mut Turn<'_>, incarnation: u64) {
        self.disk.drop_backup(&mut self.log, turn.tables);
        if !self.log.is_started() && !self.log.is_whole() {
            tracing::error!(
                "the checkpoint of the strong databases is damaged; this node needs a leader's copy"
            );
            self.log.content = Content::Missing;
            self.log.raft.set_damaged();
        }
        if let (false, changes @ 1..) = (self.log.is_started(), turn.tables.skipped()) {
            tracing::warn!(
                changes,
                "changes in the log don't fit their collection, and are left out"
            );
        }
        if incarnation > self.log.incarnation {
            self.sessions.disown_attempts(&self.log);
            self.log.incarnation = incarnation;
            self.subscriptions.set_incarnation(incarnation);
            self.log.update_fitness(turn);
            self.log.raft.start(turn.now.mono, incarnation, turn.rng);
        }
    }

    /// Tells Raft that this node may have lost data that it acknowledged (L10), or takes part in a disaster recovery
    /// start (L12).
    pub fn set_data_loss(&mut self, turn: &mut Turn<'_>, data_loss: DataLoss) {
        self.disk.drop_backup(&mut self.log, turn.tables);
        self.log.raft.set_data_loss(turn.now.mono, data_loss, turn.rng);
        self.elections.restart_timeout();
    }

    /// See [`Raft::set_merged`].
    pub fn set_merged(&mut self, turn: &mut Turn<'_>) {
        self.log.raft.set_merged(turn.now.mono, turn.rng);
        self.elections.restart_timeout();
    }

    /// See [`Raft::skip_lost_terms`].
    pub fn skip_lost_terms(&mut self, now: Instant, time_ms: u64, rng: &mut Rng) {
        self.log.raft.skip_lost_terms(now, time_ms, rng);
    }

    /// See [`Raft::learn_configuration`].
    pub fn learn_configuration(&mut self, configuration: &Configuration) {
        self.log.raft.learn_configuration(configuration);
    }

    /// See [`Raft::set_priorities`].
    pub fn set_priorities(&mut self, priorities: BTreeMap<NodeId, i32>) {
        self.log.raft.set_priorities(priorities);
    }

    /// Sets whether the initial import is not done, and this node neither has keys nor has lost any. Its empty tables
    /// are then valid for local reads.
    #[inline]
    pub const fn set_new(&mut self, is_new: bool) {
        self.is_new = is_new;
    }

    /// Sets whether databases 1 and 2 are strong databases too.
    pub const fn set_all_strong(&mut self, all_are_strong: bool) {
        self.all_are_strong = all_are_strong;
    }

    #[inline]
    pub const fn hooks(&self) -> Hooks {
        self.hooks
    }

    pub const fn hooks_mut(&mut self) -> &mut Hooks {
        &mut self.hooks
    }
}

/// The end of a turn.
impl Engine {
    /// See [`Raft::on_inputs_received`].
    #[inline]
    pub fn handle_inputs_received(&mut self, at: Instant) {
        self.log.raft.on_inputs_received(at);
    }

    /// Runs the queued requests, lets Raft send and commit, and ends the attempts whose outcome is known.
    pub fn end_turn(&mut self, turn: &mut Turn<'_>) {
        self.wants_turn = false;
        self.sessions.wants_turn = false;
        self.disk.writes_due = self.disk.writes_due.max(turn.now.mono);
        self.log.on_turn(turn);

        // Requests run on the newest state, and in time for Raft to send their entry in this turn.
        let was_importing = self.imports();
        self.log.raft.advance();
        self.follow_log(turn);
        self.sessions.follow_leader(&self.log, &mut self.post);
        self.share_subscriptions();
        self.serve(turn);

        let was_serving = self.log.is_serving();
        self.log.raft.end_turn(turn.now.mono, turn.rng);
        self.follow_log(turn);
        self.repeated_size = 0;
        self.watch_majority(turn.now.mono);
        // Ask for another turn, because no other event may trigger one for this work.
        self.wants_turn |=
            (!was_importing && self.imports()) || (!was_serving && self.log.is_serving());
        self.sessions.advance(turn, &self.log, &mut self.lua);
        self.sessions.follow_leader(&self.log, &mut self.post);
        self.send_messages(turn);
        self.indexing_due = search::run_turn(
            turn.tables,
            turn.now,
            self.log.limits.index_slice(),
            (turn.clock, turn.limits.work_size_max),
        );

        // Everything that reads the committed entries must do so before Raft drops them from memory.
        let committed = self.log.committed().index;
        self.wants_turn |= self.shard.follow(&self.log, turn.tables);
        if let Some(leader) = &mut self.leader {
            leader.origins.follow(&self.log);
            leader.moves.departures.scan_entries(&self.log, turn.tables);
        }
        self.events.follow(&self.log.raft, committed);
        if let Some(events) = &mut self.for_replicas {
            let is_hasty = planted(Mutant::StreamsUncommitted) && self.leader.is_some();
            let last = if is_hasty { self.log.raft.last().index } else { committed };
            events.follow(&self.log.raft, last);
        }
        let unneeded =
            if self.serves_standbys() { self.standbys.unneeded(&self.log) } else { committed };
        self.log.raft.compact(unneeded);
        self.log_reader.plan(&self.log.raft, self.log.limits.log_read_size);
    }

    /// Returns when the next turn is due, unless an input comes first.
    pub fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        due.now_if(self.wants_turn);
        due.maybe(self.indexing_due);
        due.maybe(self.sessions.next_timer());
        due.maybe(self.log.holds_local_reads());
        if let Some(leader) = &self.leader {
            due.maybe(leader.expiry.due_at);
            due.maybe(leader.blocked.next_timer().filter(|_| self.log.takes_writes()));
            due.maybe(leader.moves.next_timer());
        }
        due.maybe(self.snapshots.next_timer());
        due.maybe(self.log.raft.next_timer());
        due.maybe(self.log.raft.next_write().filter(|due| *due > self.disk.writes_due));
        due.get()
    }

    /// Brings the leader's state and the tables in line with this node's role and commit index.
    pub(super) fn follow_log(&mut self, turn: &mut Turn<'_>) {
        self.log.wall_ms = turn.now.wall_ms;
        self.follow_role(turn.tables);
        if self.log.is_whole() {
            self.shard.logged_replies.before_entries(self.log.committed().index);
            self.apply_entries(turn);
            self.shard.logged_replies.after_entries(turn.now.mono, self.log.committed().index);
        }
        self.log.report_unreadable(turn);
    }

    /// Drops the leader's state if its term has ended, and creates it if this node has been elected.
    pub(super) fn follow_role(&mut self, tables: &mut Tables) {
        let leads = self.log.raft.leads();
        if self.leader.as_ref().map(|leader| leader.term) == leads {
            return;
        }
        let role = if leads.is_some() { "leads" } else { "no longer leads" };
        tracing::info!(term = self.log.raft.term().0, "this node {role}");
        reached(if leads.is_some() { Hook::Elected } else { Hook::SteppedDown });
        if let Some(mut deposed) = self.leader.take() {
            self.has_handed_over = deposed.term < self.log.raft.term()
                && deposed
                    .failover_at
                    .is_some_and(|at| self.log.now < at + self.log.timing.request);
            // These searches may have seen uncommitted writes, or have missed those of the next leader.
            if !planted(Mutant::SearchOutlivesTerm) {
                tables.cancel_searches();
            }
            deposed.moves.departures.fail();
            deposed.moves.departures.end(&mut self.shard, tables);
        }
        self.leader = leads.map(|term| Box::new(Leader::new(term, tables.slots())));
        // What all members keep may rest on entries that are about to be undone, or applied again.
        self.sessions.unblock_all(self.log.now);
        self.subscriptions.on_new_term();
        self.events.on_new_term();
        self.shard.logged_replies.undo(self.log.committed().index);
        self.wants_turn = true;
    }

    /// Sends this node's subscription changes and, on a leader, logs those received.
    fn share_subscriptions(&mut self) {
        if self.subscriptions.has_unsent() && self.log.is_started() {
            let members =
                self.log.raft.configuration().those(|member| self.connected.contains(member.id));
            self.subscriptions.send(members, &mut self.post);
        }
        if self.subscriptions.has_unlogged() && self.log.writing_mode().is_some() {
            let waiting = self.subscriptions.log(self.log.me, &mut self.log.entry);
            self.log.awaiting = self.log.awaiting.with(waiting);
            if self.subscriptions.has_standby() {
                self.log.note_standby(true);
            }
        }
        if self.log.has_standby() {
            self.standbys.maybe_unregister(self.subscriptions.has_standby(), &mut self.log);
        }
    }

    /// Tells the log which members wait for commits on behalf of their subscribers and replicas.
    pub(super) fn on_subscriptions_changed(&mut self) {
        self.log.subscribed = self.subscriptions.subscribed_members();
        self.log.set_followed(self.subscriptions.followed_members(self.log.me));
    }

    /// Tells the deadlines whether there is a majority, and whether it makes progress.
    fn watch_majority(&mut self, now: Instant) {
        let position = self.progress.position(&self.log.raft);
        self.report_progress(now, position);
        let (log, progress) = (&self.log, &mut self.progress);
        let has_majority = self.elections.watch(now, log, self.connected, progress, &mut self.post);
        self.sessions.deadlines.observe(now, has_majority, position);
    }

    fn report_progress(&mut self, now: Instant, position: u64) {
        let raft = &self.log.raft;
        if self.progress.poll_report(now, position, self.delays_snapshot(), raft, &self.log.timing)
        {
            let receivers =
                raft.followers().map(|(member, ..)| member).chain(self.log.other_leader());
            for member in receivers.filter(|member| self.connected.contains(*member)) {
                self.post.send(member, &Message::Progress);
            }
        }
    }

    /// Whether a snapshot from the leader waits for a checkpoint of this node.
    const fn delays_snapshot(&self) -> bool {
        self.needs_checkpoint() || self.postponed_refusal.is_some()
    }

    fn send_messages(&mut self, turn: &mut Turn<'_>) {
        if let Some((leader, number)) = self.postponed_refusal
            && self.can_load_snapshot()
        {
            self.post.send(leader, &Message::Declined { number });
            self.postponed_refusal = None;
        }
        self.term_starts.maybe_send(&self.log.raft, self.connected, &mut self.post);
        while let Some((to, message)) = self.log.raft.poll_message() {
            self.elections.on_sent(&message);
            self.post.send_encoded(to, message.body.is_answer(), |out| {
                Message::Raft(&[]).encode(out);
                message.encode(out);
            });
        }
        while let Some(leader) = &mut self.leader
            && let Some((to, message)) = leader.inbox.poll_reply(self.log.raft.commit())
        {
            self.post.send_encoded(to, false, |out| *out = message);
        }
        while self.log.is_whole()
            && let Some((to, snapshot)) = self.log.raft.poll_snapshot()
        {
            tracing::info!(member = %to, entry = %snapshot.last, "a member is far behind, and gets a snapshot");
            let writer = self.log.begin_snapshot(turn.tables);
            self.snapshots.begin(to, snapshot.last.index, writer, turn.tables);
        }
        let (now, raft) = (turn.now.mono, &mut self.log.raft);
        let (size, allowed) = (self.log.limits.checkpoint_slice, self.log.allowance.unsettled);
        self.snapshots.run(now, raft, turn.tables, &mut self.post, size, allowed);
    }
}

/// The initial import, which brings the keys of a release before Raft into the log.
impl Engine {
    /// Returns the committed progress of the import.
    #[inline]
    pub const fn import(&self) -> Import {
        self.log.import()
    }

    /// Whether this node is the leader and still has import entries to append.
    #[inline]
    pub fn imports(&self) -> bool {
        let is_left = |leader: &Leader| leader.importer.is_none_or(|importer| !importer.is_done());
        !self.log.import().is_done()
            && self.current_leader().is_some_and(is_left)
            && self.log.raft.is_serving()
            && self.log.is_whole()
    }

    /// Returns the followers that have acknowledged entries to this leader. They can't be downgraded to a release
    /// before Raft.
    pub fn acknowledging_followers(&self) -> Votes {
        let followers = self.log.raft.followers().filter(|(_, matched, _)| matched.0 > 0);
        followers.map(|(member, ..)| member).collect()
    }

    /// Appends the next import entry, unless too much of the log is uncommitted or not durable. `highest` is a version
    /// at or above all that this node has promised or has in its tables.
    pub fn import_next(&mut self, store: &Store, highest: Version, rng: &mut Rng) {
        let has_room = self.log.unsettled_size() <= self.log.limits.entries_window;
        let Some(leader) = self.leader.as_mut().filter(|_| has_room) else { return };
        let importer =
            leader.importer.get_or_insert_with(|| Importer::new(self.log.import(), highest));
        let mut entry = Vec::new();
        Note::Import(importer.write(store, leader.term, rng, &mut entry)).encode(&mut entry);
        self.log.note_time(&mut entry);
        self.log.raft.propose(entry, usize::MAX);
    }
}

/// The disk.
impl Engine {
    #[inline]
    pub fn has_unwritten(&self) -> bool {
        self.disk.has_unwritten(&self.log, self.all_are_strong)
    }

    /// Appends the unwritten log records to `out`, with at most `room` bytes of entries. Only a single entry may exceed
    /// `wanted`. Returns whether the write must be synced. [`Engine::handle_written`] must be called before the next
    /// call.
    pub fn poll_write(&mut self, room: usize, wanted: u64, out: &mut Vec<u8>) -> bool {
        self.disk.write_adoption(out);
        self.write_numbering(out);
        let cluster =
            self.shard.committed_shard_state().map(|shard_state| shard_state.assignment.cluster);
        self.disk.write_records(&mut self.log, cluster, room, wanted, out)
    }

    /// Appends the record that says whether the numbers 1 and 2 name strong databases, if that has changed.
    pub fn write_numbering(&mut self, out: &mut Vec<u8>) {
        self.disk.write_numbering(self.all_are_strong, out);
    }

    /// Makes every new commit index due for writing at once. Called when this node is stopping.
    pub const fn write_all(&mut self) {
        self.disk.writes_due = Instant::FAR;
    }

    /// See [`Raft::write_commit`].
    pub fn write_commit(&mut self, index: Index) -> bool {
        self.log.raft.write_commit(index)
    }

    /// Handles the completion of all writes that were handed to the disk.
    pub fn handle_written(&mut self, now: Instant, rng: &mut Rng) {
        self.disk.on_written(now, &mut self.log, rng);
    }

    /// Returns the chunk that the disk should read: for a follower or a standby that is far behind, or for a merge.
    #[inline]
    pub fn poll_log_read(&mut self) -> Option<LogRead> {
        if self.log_reader.is_reading() || self.standbys.is_reading() || self.merge.is_reading() {
            return None;
        }
        let size = self.log.limits.log_read_size;
        self.log_reader
            .poll_read()
            .or_else(|| self.standbys.poll_read(size))
            .or_else(|| self.merge.poll_read(size))
    }

    pub fn handle_log_read(&mut self, chunk: &log::Chunk) {
        if self.standbys.is_reading() {
            self.standbys.on_read(&self.log, chunk);
        } else if self.merge.is_reading() {
            self.merge.on_read(chunk, self.log.me, &mut self.post);
        } else {
            self.log_reader.on_read(&mut self.log.raft, chunk);
        }
        self.wants_turn = true;
    }

    /// Whether a received snapshot only needs a checkpoint to take effect.
    #[inline]
    pub const fn needs_checkpoint(&self) -> bool {
        matches!(self.log.content, Content::Loaded(_))
    }

    #[inline]
    pub fn may_begin_checkpoint(&self) -> bool {
        self.disk.may_begin_checkpoint(&self.log)
    }

    /// Starts a checkpoint. The log must start a new segment at the same time.
    pub fn begin_checkpoint(&mut self, tables: &mut Tables) {
        self.disk.begin_checkpoint(&mut self.log, tables);
    }

    /// Appends about `size` bytes of the checkpoint. Returns false if nothing was left to write.
    pub fn poll_checkpoint(&mut self, tables: &mut Tables, size: usize, out: &mut Vec<u8>) -> bool {
        if self.delays_snapshot() {
            self.progress.on_step();
        }
        self.disk.write_checkpoint(tables, self.all_are_strong, size, out)
    }

    /// Ends the checkpoint. `is_saved` is true if it is durable, and false if it has failed.
    pub fn end_checkpoint(&mut self, tables: &mut Tables, is_saved: bool) {
        self.disk.end_checkpoint(&mut self.log, tables, is_saved);
    }
}

/// Status.
impl Engine {
    #[inline]
    pub const fn raft(&self) -> &Raft {
        &self.log.raft
    }

    /// Starts the question of a follower for a read index. See [`Raft::ask`].
    pub const fn ask_read_index(&mut self) -> Question {
        self.log.raft.ask()
    }

    /// Starts a round that confirms this leader. See [`Raft::confirm`].
    pub fn confirm_leadership(&mut self) -> Round {
        self.log.raft.confirm()
    }

    /// Returns the leader's state, unless Raft has changed its role since that was created.
    pub(super) fn current_leader(&self) -> Option<&Leader> {
        self.leader.as_deref().filter(|leader| self.log.raft.leads() == Some(leader.term))
    }

    /// Returns the incarnation with which the engine was started, or 0 before that.
    #[inline]
    pub const fn incarnation(&self) -> u64 {
        self.log.incarnation
    }

    #[inline]
    pub const fn is_started(&self) -> bool {
        self.log.is_started()
    }

    /// Whether the tables match the log.
    #[inline]
    pub const fn is_whole(&self) -> bool {
        self.log.is_whole()
    }

    /// Whether the tables match the log, and include all keys of the initial import.
    #[inline]
    pub const fn has_all_keys(&self) -> bool {
        self.log.has_all_keys()
    }

    /// Whether there is a leader ready to serve, so that a new request is likely to succeed.
    #[inline]
    pub fn is_serving(&self) -> bool {
        self.log.is_serving()
    }

    /// Whether this node leads, and is not too far ahead of the commit index or its disk.
    pub fn takes_writes(&self) -> bool {
        self.log.takes_writes()
    }

    /// Returns the last committed entry that has been applied to the tables.
    #[inline]
    pub const fn applied(&self) -> Position {
        self.log.committed()
    }

    /// Whether databases 1 and 2 are strong databases too.
    #[inline]
    pub const fn all_are_strong(&self) -> bool {
        self.all_are_strong
    }

    /// Whether databases 1 and 2 were strong databases according to the log.
    pub const fn were_all_strong(&self) -> bool {
        self.disk.were_all_strong
    }

    /// Whether databases 1 and 2 are about to become strong, which they were not in this directory's last run.
    pub const fn hides_levels(&self) -> bool {
        self.all_are_strong && !self.disk.were_all_strong
    }

    /// Whether the log contains entries that releases before protocol 19 can't read.
    pub const fn has_logged_pieces(&self) -> bool {
        self.log.raft.has_had_pieces()
    }

    /// Whether this node is the leader, and another member could take over.
    pub fn can_hand_over(&self) -> bool {
        self.log.raft.successor(self.log.now).is_some()
    }

    /// Whether this node has all of the cluster's initial data, and counts toward a quorum.
    pub const fn has_recovered(&self) -> bool {
        self.is_started()
            && matches!(self.log.raft.promise().data_loss, DataLoss::None)
            && self.has_all_keys()
    }

    /// Whether the tables contain everything that the leader had committed as of its last message.
    pub fn has_caught_up(&self) -> bool {
        let is_current = self.applied().term == self.log.raft.term() && self.unapplied() == 0;
        self.has_recovered() && self.is_serving() && is_current
    }

    /// Whether this node will keep receiving committed entries, as far as it can tell.
    pub fn follows_log(&self) -> bool {
        (self.is_serving() || self.log.raft.is_sole_voter()) && self.is_whole()
    }

    /// Whether elections have been failing for a long time. That can happen although a majority of the adopted
    /// configuration votes, because Raft uses a joint configuration as soon as it is in a log.
    pub fn finds_no_leader(&self) -> bool {
        self.elections.are_stuck(&self.log)
    }

    /// Whether the cluster is making progress, so that whatever waits for the log should go on waiting.
    pub fn is_progressing(&self, now: Instant) -> bool {
        self.sessions.deadlines.is_progressing(now, &self.log.timing)
    }

    /// Returns the time before which no request fails, however long it has waited, assuming that nothing changes.
    pub fn earliest_deadline(&self) -> Instant {
        self.sessions.deadlines.of(Instant::ZERO, &self.log.timing)
    }

    /// Whether the requests of other shards should wait, although nothing is committed: a slow commit is getting
    /// closer, one of their searches is running, or a majority is holding an election.
    pub fn is_held_up(&self) -> bool {
        let (now, timing) = (self.log.now, &self.log.timing);
        self.progress.is_recent(now, timing)
            || self.leader.as_ref().is_some_and(|leader| leader.inbox.has_searches())
            || self.election_deadline().is_some_and(|at| now < at)
    }

    /// If a majority is holding an election, returns until when it is worth waiting for.
    pub fn election_deadline(&self) -> Option<Instant> {
        let is_electing = !self.is_serving() && self.sessions.deadlines.has_majority();
        is_electing.then(|| self.progress.served_at + self.log.timing.progress)
    }

    /// Formats the term and leader like the ballots of earlier releases.
    pub fn ballot(&self) -> String {
        let raft = &self.log.raft;
        let leader = raft.leader().or_else(|| raft.promise().vote).unwrap_or(NodeId(0));
        format!("{}@{leader}", raft.term().0)
    }

    /// On a leader: returns the index up to which a follower's log is known to match.
    pub fn matched(&self, member: NodeId) -> Option<Index> {
        self.log.raft.followers().find(|(id, ..)| *id == member).map(|(_, matched, _)| matched)
    }

    /// Returns how far a follower lags, or `None` if this node is not its leader.
    pub fn lag(&self, member: NodeId) -> Option<Lag> {
        let (raft, matched) = (&self.log.raft, self.matched(member)?);
        let entries = raft.last().index.0.saturating_sub(matched.0);
        let is_far = entries > 0 && raft.entry(matched.next()).is_none();
        Some(Lag { entries, bytes: raft.size_after(matched), is_far })
    }

    /// Returns the number of entries that this node knows to be committed but has not applied.
    pub fn unapplied(&self) -> u64 {
        self.log.raft.leader_commit().0.saturating_sub(self.applied().index.0)
    }

    /// Returns an index that no write comes after which this node has acknowledged. `None` unless this node is a leader
    /// that has committed in its term.
    pub fn acknowledged(&self) -> Option<Index> {
        (self.log.raft.leads() == Some(self.applied().term)).then(|| self.log.raft.commit())
    }

    /// Returns the version up to which all changes are committed and applied.
    pub const fn committed_version(&self) -> Version {
        self.log.committed_version()
    }

    /// Returns the number of committed changes that are not in a checkpoint yet.
    pub const fn unsaved(&self) -> u64 {
        self.log.unsaved()
    }

    /// Returns the size in bytes of the entries in memory.
    pub fn entries_size(&self) -> u64 {
        self.log.raft.size_after(Index(0))
    }

    /// Returns the numbers of keys and hash fields that this node has expired as the leader.
    pub const fn expired(&self) -> Expired {
        self.expired
    }

    /// Returns the number of elections that this node has started, not counting pre-votes.
    pub const fn elections(&self) -> u64 {
        self.elections.count()
    }

    /// Returns the number of requests that this node has answered under a lease as a follower.
    pub const fn leased_reads(&self) -> u64 {
        self.leased.answered
    }

    pub const fn digests(&self) -> &Digests {
        &self.log.digests
    }
}

/// The Redis replicas that follow this node.
impl Engine {
    /// Sets whether this node collects the entries that are committed from now on, and whether it translates them into
    /// commands. Every entry after the next [number](Subscriptions::number) in the log is then made for that.
    /// `has_standby` has the same effect, and also registers a standby.
    pub fn set_replicas(&mut self, collects: bool, translates: bool, has_standby: bool) {
        if collects != self.for_replicas.is_some() {
            self.for_replicas = collects.then(|| {
                let mut events = Box::<CommittedEvents>::default();
                events.skip_to(self.log.committed().index);
                events.want(true, false);
                events
            });
        }
        if self.subscriptions.set_replicas(translates, has_standby) {
            self.on_subscriptions_changed();
            self.wants_turn = true;
        }
    }

    /// Like [`Engine::poll_events`], for replicas. Returns `None` if entries were skipped, or a snapshot replaces the
    /// tables. Must be called right after [`Engine::end_turn`].
    pub fn poll_for_replicas(&mut self) -> Option<(CommittedEvents, (NodeId, u64))> {
        let events = self.for_replicas.as_mut()?;
        let is_complete = !events.poll_gap() && self.log.is_whole();
        let taken = events.take(self.log.committed_version());
        is_complete.then_some((taken, (self.log.me, self.log.incarnation)))
    }

    /// Starts a snapshot of the keys as the entries from [`Engine::poll_for_replicas`] have left them.
    pub fn begin_committed_snapshot(&mut self, tables: &mut Tables) -> SnapshotId {
        debug_assert!(self.log.entry.is_empty(), "changes outside an entry can't be redone");
        self.log.with_committed(tables, Tables::begin_visible_snapshot)
    }
}

/// The standbys that read this node's log, each through a connection.
impl Engine {
    /// Whether a standby is registered or reads here. [`Engine::set_standby_limits`] must then be called in each turn.
    #[inline]
    pub fn serves_standbys(&self) -> bool {
        self.log.has_standby() || !self.standbys.is_empty()
    }

    /// Returns whether a standby reads at any member, and whether one is registered.
    #[must_use]
    pub fn standby_state(&self) -> (bool, bool) {
        (self.subscriptions.has_standby(), self.log.has_standby())
    }

    pub const fn set_standby_limits(&mut self, limits: StandbyLimits) {
        self.standbys.limits = limits;
    }

    /// Returns the position after the last committed entry.
    pub fn log_position(&self) -> LogPosition {
        LogPosition {
            entry: self.log.committed(),
            time_ms: self.log.committed_time_ms().unwrap_or(0),
        }
    }

    /// Starts reading the entries after `from`. This node must have all entries that were committed when it was asked.
    pub fn open_tail(&mut self, link: LinkId, from: LogPosition) {
        self.standbys.open(link, from, &self.log);
    }

    /// Ends the reading for the connections that `is_open` rejects.
    pub fn retain_tails(&mut self, is_open: impl Fn(LinkId) -> bool) {
        self.standbys.retain(is_open);
    }

    /// Whether [`Engine::poll_tail`] has something to do.
    pub fn is_tail_ready(&self, link: LinkId) -> bool {
        self.standbys.tail(link).is_some_and(|tail| tail.is_ready(&self.log))
    }

    /// Returns the changes of the next committed entry and the position after it, unless that must be waited for.
    ///
    /// # Errors
    /// If this node will never have that entry.
    pub fn poll_tail(&mut self, link: LinkId) -> Result<Option<NextEntry>, Gap> {
        self.standbys.tail_mut(link).ok_or(Gap::Dropped)?.poll(&self.log)
    }
}

/// The parts that the node's clients use directly.
impl Engine {
    #[inline]
    pub const fn lua(&self) -> &lua::Engine {
        &self.lua
    }

    #[inline]
    pub const fn lua_mut(&mut self) -> &mut lua::Engine {
        &mut self.lua
    }

    pub const fn subscriptions(&self) -> &Subscriptions {
        &self.subscriptions
    }

    pub const fn subscriptions_mut(&mut self) -> &mut Subscriptions {
        &mut self.subscriptions
    }

    /// Requests another turn, to send subscription changes that were made at the end of this one.
    pub const fn request_turn(&mut self) {
        self.wants_turn = true;
    }

    #[inline]
    pub const fn events(&self) -> &CommittedEvents {
        &self.events
    }

    pub const fn events_mut(&mut self) -> &mut CommittedEvents {
        &mut self.events
    }

    /// Returns the entries that were committed since the last call, and this node's id and incarnation for
    /// [`CommittedEvents::items`].
    pub fn poll_events(&mut self) -> (CommittedEvents, (NodeId, u64)) {
        (self.events.take(self.log.committed_version()), (self.log.me, self.log.incarnation))
    }

    /// Returns the Pub/Sub messages that the nodes of other shards may still need.
    pub const fn backlog(&self) -> &Backlog {
        &self.shard.backlog
    }
}
