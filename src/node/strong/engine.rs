//! The `Engine`, which ties together the parts of the strong databases: startup, the end of a turn, and disk state.

use std::collections::VecDeque;

use super::{
    applied::{Applied, Unreadable},
    copies::{Content, Copies},
    digests::Digests,
    founding::Place,
    hooks::Hooks,
    inbox::Inbox,
    job::JobId,
    log_reader::LogReader,
    message::Message,
    news::News,
    pieces::{Joiner, Slices},
    post::Post,
    session::{Batch, Outcome, Session},
    sessions::Sessions,
    shard::{Guests, Moves},
    stored::{Head, ImageWriter},
    subscriptions::Subscriptions,
    upgrade::notice::Notice,
    waits::Waits,
};
use crate::{LinkId, admin::count::Count, conn::Submission, deadlines::Deadlines};
use base::{
    limits::{Limits, RequestLimits, Timing},
    members::{Members, Quorums, Votes},
    probe::{Hook, reached},
    record::{NodeId, Version},
    rng::Rng,
    time::{Clock, Earliest, Instant, Millis, Now},
};
use data::{
    lua,
    messages::Events,
    store::strong::Tables,
    tx::{Excerpt, Mode, Options, Replies},
};
use raft::{Body, Campaign, Config, Fitness, Index, Mark, Raft, Record, Term, Vote};

/// For requests larger than this many bytes, space for all their changes is reserved in advance.
const LARGE_REQUEST: usize = 4 * 1024 * 1024;

/// Added to the election timeout for each position in the member list, to avoid split votes.
const STAGGER: Millis = Millis(20);

/// A member gets a snapshot if it has missed more terms than this and needs entries that were dropped from memory.
const TERMS_KEPT: usize = 1024;

/// A member whose disk has stored no entry for this long should not lead: its entries pile up in memory, and then
/// writes have to wait although a majority could accept them.
const SLOW_DISK: Millis = Millis(2000);
/// An election counts as stuck after this many failure-detection timeouts.
const SILENCES_UNTIL_STUCK: u64 = 4;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Engine {
    pub(super) raft: Raft,
    pub(crate) lua: lua::Engine,
    pub(crate) hooks: Hooks,
    pub(super) deadlines: Deadlines,
    /// Whether databases 1 and 2 are strong databases too.
    pub(crate) all_are_strong: bool,
    /// Number of expired keys that this node has deleted.
    pub(crate) expired: u64,
    /// Number of elections that this node has started, not counting pre-votes, and the term of the last one.
    pub(crate) elections: (Count, Term),
    pub(super) digests: Digests,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) news: News,
    /// Whether the initial import (founding) is not done, and this node neither has keys nor has lost any. Its empty
    /// tables are then valid for local reads.
    pub(crate) is_new: bool,
    /// The version of the backup in the tables, as long as the cluster has not adopted that backup.
    pub(super) backup: Option<Version>,
    /// Whether the cluster has adopted the backup, but that is not logged yet.
    pub(super) adopts: bool,
    /// Whether an entry could not be decoded, and Raft has not been given `Mark::Lost` for that yet.
    is_unreadable: bool,
    pub(super) me: NodeId,
    pub(super) incarnation: u64,
    pub(super) limits: Limits,
    pub(super) timing: Timing,
    pub(super) applied: Applied,
    pub(super) content: Content,
    pub(super) sessions: Sessions,
    pub(super) inbox: Inbox,
    pub(super) waits: Waits,
    pub(super) copies: Copies,
    pub(crate) log_reader: LogReader,
    pub(super) guests: Guests,
    pub(super) moves: Moves,
    /// The clients whose requests were handed to the shard router, which has not looked at them yet.
    pub(super) routed: VecDeque<LinkId>,
    pub(super) post: Post,
    pub(super) work: Work,
    /// The members to which this node's outgoing link is up.
    pub(crate) connected: Votes,
    /// The term that this node leads, as last seen by `follow_role`. The inbox belongs to this term.
    pub(super) led: Option<Term>,
    pub(super) checkpoint: Option<Checkpoint>,
    /// Whether Raft records were handed to the disk and are not durable yet.
    pub(super) is_writing: bool,
    /// The last value of `all_are_strong` in the log.
    pub(super) were_all_strong: bool,
    /// The time of the last turn.
    pub(super) now: Instant,
    /// The durable index, and the time since which later entries, or the term and vote, have been waiting for the disk.
    pub(super) unwritten_since: Option<(Index, Instant)>,
    /// Since when this node has had no leader, although it is connected to a quorum of the committed configuration.
    leaderless_since: Option<Instant>,
    /// The last term in which this node had a leader that served requests.
    served_term: Option<Term>,
    /// Writes that are due by this time go to the disk. It is the time of the last turn, or `Instant::FAR` at shutdown.
    pub(super) writes_due: Instant,
    /// Reassembles the large changes of the checkpoint while a single node starts.
    pub(super) joiner: Joiner,
}

/// The data that remains to be written to a checkpoint in progress.
#[derive(Clone, Debug, Hash)]
pub(super) struct Checkpoint {
    pub(super) image: ImageWriter,
    pub(super) records: VecDeque<Record>,
    /// Number of changes in this checkpoint that are not in the previous one.
    pub(super) changes: u64,
}

/// The inputs and borrowed state that the engine works with during a turn.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    pub(crate) now: Now,
    pub(crate) tables: &'a mut Tables,
    pub(crate) rng: &'a mut Rng,
    /// Whether this node should avoid leading: it is stopping, or has a problem with its clock or disk.
    pub(crate) is_reluctant: bool,

    /// Whether a member, or a node of another shard, runs protocol 18: see [`super::upgrade`].
    pub(crate) is_mixed: bool,
    pub(crate) limits: RequestLimits,
    pub(crate) clock: Option<Clock>,
    pub(crate) events: Events,
}

impl Turn<'_> {
    /// Returns the options that all requests of this turn have in common.
    #[inline]
    pub(super) const fn options<'o>(&self, mode: Mode) -> Options<'o> {
        let Self { limits, clock, events, .. } = *self;
        Options { limits, clock, events, ..Options::new(mode, self.now.wall_ms) }
    }
}

/// Work in progress and timers that carry over between turns.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Work {
    /// The changes of the next entry. Empty between turns.
    pub(super) changes: Vec<u8>,
    /// The followers that are waiting for the commit of the next entry, such as those whose requests are in it.
    pub(super) awaiting: Votes,
    pub(super) notice: Option<Notice>,
    pub(super) announced: Option<Millis>,
    /// [`Turn::is_mixed`] of the last turn.
    pub(super) is_mixed: bool,
    /// Whether work is left over that can continue at once, in another turn.
    pub(super) is_left: bool,
    /// No request is overdue before this time.
    pub(super) deadline: Option<Instant>,
    /// When a leader next looks for expired keys.
    pub(super) sweep_at: Option<Instant>,
    /// The version of the tables when the leader last checked whether any key has an expiry.
    pub(super) swept: Option<Version>,
    pub(super) last_number: u64,
    /// The term in which this node's blocked clients started to block.
    pub(super) parked_in: Term,
    /// A leader's cursor in the initial import (founding).
    pub(super) founding: Option<Place>,
    /// Expected size of the next entry in bytes, based on the last one.
    pub(super) size_hint: usize,
}

/// Startup and status.
impl Engine {
    pub(crate) fn new(members: &Members, limits: Limits, timing: Timing) -> Self {
        let config = Config {
            heartbeat: timing.heartbeat,
            silence: timing.silence,
            stagger: STAGGER,
            window: limits.entries_window,
            kept: limits.entries_kept,
            kept_for_snapshot: limits.entries_kept_for_snapshot,
            terms_kept: if limits.log_read_size > 0 { TERMS_KEPT } else { 0 },
        };
        Self {
            raft: Raft::new(members.me(), members.map(), config),
            lua: lua::Engine::new(&limits),
            hooks: Hooks::default(),
            deadlines: Deadlines::default(),
            joiner: Joiner::default(),
            all_are_strong: false,
            expired: 0,
            elections: Default::default(),
            digests: Digests::default(),
            subscriptions: Subscriptions::default(),
            news: News::default(),
            is_new: false,
            backup: None,
            adopts: false,
            is_unreadable: false,
            me: members.me(),
            incarnation: 0,
            limits,
            timing,
            applied: Applied::default(),
            content: Content::Whole,
            sessions: Sessions::default(),
            inbox: Inbox::default(),
            waits: Waits::default(),
            copies: Copies::default(),
            log_reader: LogReader::default(),
            guests: Guests::default(),
            moves: Moves::default(),
            routed: VecDeque::new(),
            post: Post::default(),
            work: Work::default(),
            connected: Votes::default(),
            led: None,
            checkpoint: None,
            is_writing: false,
            were_all_strong: false,
            now: Instant::ZERO,
            unwritten_since: None,
            leaderless_since: None,
            served_term: None,
            writes_due: Instant::ZERO,
        }
    }

    /// Starts taking part in Raft, or continues under a higher incarnation.
    pub(crate) fn start(&mut self, turn: &mut Turn<'_>, incarnation: u64) {
        self.drop_backup(turn.tables);
        if self.incarnation == 0 && !self.content.is_whole() {
            tracing::error!(
                "the checkpoint of the strong databases is damaged; this node needs a leader's copy"
            );
            self.content = Content::Missing;
            self.raft.set_damaged();
        }
        if let (0, changes @ 1..) = (self.incarnation, turn.tables.skipped()) {
            tracing::warn!(
                changes,
                "changes in the log don't fit their collection, and are left out"
            );
        }
        if incarnation > self.incarnation {
            self.disown_attempts();
            self.incarnation = incarnation;
            self.subscriptions.set_incarnation(incarnation);
            self.raft.set_fitness(self.fitness(turn));
            self.raft.start(turn.now.mono, incarnation, turn.rng);
        }
    }

    pub(crate) const fn incarnation(&self) -> u64 {
        self.incarnation
    }

    pub(crate) const fn is_started(&self) -> bool {
        self.incarnation > 0
    }

    /// Whether the tables match the log.
    pub(crate) const fn is_whole(&self) -> bool {
        self.content.is_whole()
    }

    /// Returns the last committed entry that has been applied to the tables.
    pub(crate) const fn applied(&self) -> raft::Position {
        self.applied.committed()
    }

    /// Whether databases 1 and 2 are about to become strong, which they were not in this directory's last run.
    pub(crate) const fn hides_levels(&self) -> bool {
        self.all_are_strong && !self.were_all_strong
    }

    /// Whether databases 1 and 2 were strong databases according to the log.
    pub(crate) const fn were_all_strong(&self) -> bool {
        self.were_all_strong
    }

    /// Whether this node is the leader, and another member could take over.
    pub(crate) fn can_hand_over(&self) -> bool {
        self.raft.successor(self.now).is_some()
    }

    /// Whether this node has all of the cluster's initial data, and counts toward a quorum.
    pub(crate) fn has_recovered(&self) -> bool {
        self.is_started() && self.raft.promise().mark == Mark::None && self.has_copy()
    }

    /// Whether the tables contain everything that the leader had committed as of its last message.
    pub(crate) fn has_caught_up(&self) -> bool {
        let is_current = self.applied().term == self.raft.term()
            && self.applied().index >= self.raft.leader_commit();
        self.has_recovered() && self.is_serving() && is_current
    }

    /// Whether elections have been failing for a long time. That can happen although a majority of the adopted
    /// configuration votes, because Raft uses a joint configuration as soon as it is in a log.
    pub(crate) fn finds_no_leader(&self) -> bool {
        let patience = Millis(SILENCES_UNTIL_STUCK * self.timing.silence.0);
        self.leaderless_since.is_some_and(|since| since + patience <= self.now)
    }

    /// Returns the number of clients that are waiting for a leader.
    pub(crate) fn parked(&self) -> usize {
        if self.is_serving() { 0 } else { self.sessions.queued().len() }
    }

    /// Formats the term and leader like the ballots of earlier releases.
    pub(crate) fn ballot(&self) -> String {
        format!(
            "{}@{}",
            self.raft.term().0,
            self.raft.leader().or_else(|| self.raft.promise().vote).unwrap_or(NodeId(0))
        )
    }

    /// Sets the Raft mark, which says that this node may have lost data that it acknowledged (L10), or takes part in a
    /// disaster recovery start (L12).
    pub(crate) fn mark(&mut self, turn: &mut Turn<'_>, mark: Mark) {
        self.drop_backup(turn.tables);
        self.raft.set_mark(turn.now.mono, mark, turn.rng);
    }
}

/// Client requests.
impl Engine {
    #[inline(always)]
    pub(crate) fn submit(&mut self, now: Instant, link: LinkId, request: &Submission<'_>) {
        self.sessions.submit(now, link, request);
        self.work.deadline.get_or_insert(now + self.timing.request);
    }

    /// Drops the session and any blocked command of a closed connection.
    pub(crate) fn forget(&mut self, link: LinkId, tables: &mut Tables) {
        self.work.is_left |= self.is_waiting(link);
        self.work.is_left |= self.subscriptions.has_untold();
        self.waits.remove(JobId::Client(link), tables);
        self.sessions.remove(link, tables);
    }

    /// Returns a client's unanswered batches of requests, oldest first.
    pub(crate) fn open_batches(&mut self, link: LinkId) -> impl Iterator<Item = &mut Batch> {
        self.sessions.get_mut(link).into_iter().flat_map(|session| &mut session.batches)
    }

    /// Returns the next batch whose attempt has finished, with its client, replies and outcome.
    /// [`Engine::on_delivered`] must be called next.
    pub(crate) fn poll_over(&mut self) -> Option<(LinkId, &Batch, &Replies, Outcome)> {
        self.sessions.poll_over()
    }

    /// Records that the replies from `poll_over` were delivered. `is_blocked` means that the client must read its
    /// output before it gets more.
    pub(crate) fn on_delivered(&mut self, now: Instant, link: LinkId, is_blocked: bool) {
        self.sessions.on_delivered(now, link, is_blocked);
        if let Some(since) = self.sessions.get(link).and_then(Session::waits_since) {
            self.work.is_left = true;
            self.work.deadline =
                Earliest::of(self.work.deadline, Some(since + self.timing.request));
        }
    }

    /// Resumes a client that has read enough of its pending replies.
    pub(crate) fn unblock(&mut self, link: LinkId) {
        if self.sessions.get(link).is_some_and(|session| session.is_blocked) {
            self.sessions.set_blocked(link, false);
            (self.work.is_left, self.work.deadline) = (true, Some(Instant::ZERO));
        }
    }

    /// Returns the next `Excerpt` that belonged to a delivered or dropped reply.
    pub(crate) fn poll_dropped(&mut self) -> Option<Excerpt> {
        self.sessions.dropped.pop()
    }

    /// Returns the error in the accounting of request bytes, which should be 0.
    pub(crate) fn left_over(&self) -> usize {
        self.sessions.left_over()
    }

    /// Returns the number of clients with requests in progress, and the size of those requests in bytes.
    pub(crate) fn load(&self) -> (usize, usize) {
        (self.sessions.busy(), self.sessions.size())
    }
}

/// The end of a turn.
impl Engine {
    pub(crate) fn end_turn(&mut self, turn: &mut Turn<'_>) {
        (self.now, self.work.is_left) = (turn.now.mono, false);
        self.work.is_mixed = turn.is_mixed;
        self.writes_due = self.writes_due.max(turn.now.mono);
        self.watch_disk();
        self.raft.set_fitness(self.fitness(turn));
        let was_founding = self.founds();
        self.raft.advance();
        self.follow_log(turn);
        self.watch_parked();
        self.share_subscriptions();
        self.serve(turn);
        let was_serving = self.is_serving();
        self.raft.end_turn(turn.now.mono, turn.rng);
        self.follow_log(turn);
        self.watch_majority(turn.now.mono);
        // Ask for another turn, because no other event may trigger one for this work.
        self.work.is_left |=
            (self.founds() && !was_founding) || (self.is_serving() && !was_serving);
        self.end_attempts(turn);
        self.watch_parked();
        while let Some((to, message)) = self.raft.poll_message() {
            self.note_sent(&message);
            self.post.send_encoded(to, message.body.is_answer(), |out| {
                Message::Raft(&[]).encode(out);
                message.encode(out);
            });
        }
        while let Some((to, message)) = self.inbox.poll_reply(self.raft.commit()) {
            self.post.send_encoded(to, false, |out| *out = message);
        }
        self.send_snapshots(turn);
        self.settle_shards(turn);
        self.news.follow(&self.raft, self.applied.committed().index);
        self.raft.compact(self.applied.committed().index);
        self.log_reader.plan(&self.raft, self.limits.log_read_size);
    }

    /// Passes the outgoing frames to `show`, with the receiving member and whether they are answers.
    pub(crate) fn take_frames(&mut self, show: impl FnMut(NodeId, bool, &mut Vec<u8>)) {
        self.post.take(show);
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        due.now_if(self.work.is_left);
        due.maybe(self.notice_due());
        due.maybe(self.work.deadline.filter(|_| self.sessions.busy() > 0));
        due.maybe(self.work.sweep_at);
        due.maybe(self.waits.next_timer().filter(|_| self.takes_writes()));
        due.maybe(self.copies.next_timer());
        due.maybe(self.moves.due_at);
        due.maybe(self.raft.next_timer());
        due.maybe(self.raft.next_write().filter(|due| *due > self.writes_due));
        due.get()
    }

    fn note_sent(&mut self, message: &raft::Message) {
        match message.body {
            Body::Campaign(Campaign { is_pre_vote: true, .. }) => reached(Hook::PreVoteSent),
            Body::Campaign(_)
                if std::mem::replace(&mut self.elections.1, message.term) < message.term =>
            {
                reached(Hook::Stood);
                self.elections.0.add();
            }
            Body::Stand => reached(Hook::TransferSent),
            Body::Vote(Vote { is_pre_vote: true, is_granted: false, .. }) => {
                reached(Hook::PreVoteRefused)
            }
            Body::Vote(Vote { is_pre_vote: false, is_granted: true, .. }) => {
                reached(Hook::VoteSent)
            }
            _ => {}
        }
    }

    fn watch_disk(&mut self) {
        let durable = self.raft.durable();
        let earlier = self.unwritten_since.filter(|(before, _)| *before == durable);
        let waits = durable < self.raft.last().index || self.raft.holds_messages();
        self.unwritten_since = waits.then(|| earlier.unwrap_or((durable, self.now)));
    }

    /// Whether this node's disk has stored nothing for `span`, although writes are pending.
    pub(super) fn is_disk_stuck_for(&self, span: Millis) -> bool {
        self.unwritten_since.is_some_and(|(_, since)| since + span <= self.now)
    }

    fn watch_majority(&mut self, now: Instant) {
        let (is_serving, term) = (self.is_serving(), self.raft.term());
        if is_serving {
            (self.served_term, self.leaderless_since) = (Some(term), None);
            return self.deadlines.observe(now, true, self.raft.progress());
        }
        let in_reach = self.connected.with(Votes::from_iter([self.me]));
        let could_elect =
            self.is_started() && Quorums::of(self.raft.committed_map()).is_met(in_reach);
        let is_leaderless = could_elect && self.raft.leader().is_none();
        self.leaderless_since = is_leaderless.then(|| self.leaderless_since.unwrap_or(self.now));
        // A new term starts only after a pre-vote or a leadership transfer, so a majority was reachable. The election
        // waits for several disks in sequence, which may all be slow.
        let is_electing = could_elect && self.served_term.is_some_and(|served| served < term);
        self.deadlines.observe(now, is_electing, self.raft.progress());
    }

    fn fitness(&self, turn: &Turn<'_>) -> Fitness {
        let is_slow = self.is_disk_stuck_for(SLOW_DISK);
        match (self.content.is_whole(), turn.is_reluctant || is_slow) {
            (false, _) => Fitness::Void,
            (true, true) => Fitness::Reluctant,
            (true, false) => Fitness::Fit,
        }
    }

    /// Brings the tables and the inbox in line with this node's role and commit index.
    pub(super) fn follow_log(&mut self, turn: &mut Turn<'_>) {
        self.follow_role();
        if self.content.is_whole() {
            self.guests.receipts.before_entries(self.applied.committed().index);
            let outcome = self.apply_with_notes(turn);
            self.guests.receipts.after_entries(turn.now.mono, self.applied.committed().index);
            self.on_applied(outcome);
        }
        if std::mem::take(&mut self.is_unreadable) {
            // A snapshot will replace entries that this node has acknowledged.
            self.raft.set_mark(turn.now.mono, Mark::Lost, turn.rng);
        }
    }

    pub(super) fn follow_role(&mut self) {
        if self.led == self.raft.leads() {
            return;
        }
        self.led = self.raft.leads();
        tracing::info!(
            term = self.raft.term().0,
            "this node {}",
            if self.led.is_some() { "leads" } else { "no longer leads" }
        );
        reached(if self.led.is_some() { Hook::Elected } else { Hook::SteppedDown });
        (self.inbox, self.waits) = Default::default();
        self.unpark_all();
        self.subscriptions.on_new_term();
        self.news.on_new_term();
        self.log_reader.on_new_term();
        self.guests.on_new_term(self.applied.committed().index);

        (self.work.sweep_at, self.work.swept) = (None, None);
        (self.work.founding, self.work.is_left) = (None, true);
    }

    pub(super) fn on_applied(&mut self, outcome: Result<(), Unreadable>) {
        if let Err(Unreadable(at)) = outcome {
            tracing::error!(
                entry = %at,
                "an entry of the strong databases can't be read; this node needs a leader's copy"
            );
            (self.content, self.is_unreadable) = (Content::Missing, true);
            self.raft.set_fitness(Fitness::Void);
        }
    }

    fn send_snapshots(&mut self, turn: &mut Turn<'_>) {
        while self.content.is_whole()
            && let Some((to, snapshot)) = self.raft.poll_snapshot()
        {
            tracing::info!(member = %to, entry = %snapshot.last, "a member is far behind, and gets a snapshot");
            let (index, writer) = (snapshot.last.index, self.begin_image(turn.tables));
            self.copies.begin(to, index, writer, turn.tables);
        }
        self.copies.run(
            turn.now.mono,
            &mut self.raft,
            turn.tables,
            (&mut self.post, self.limits.checkpoint_slice),
        );
    }

    pub(super) fn begin_image(&mut self, tables: &mut Tables) -> ImageWriter {
        let snapshot = self
            .raft
            .snapshot(self.applied.committed().index)
            .expect("an entry stays until it is applied");
        let head = Head {
            version: self.applied.committed_version(),
            founding: self.applied.founding,
            snapshot,
        };
        let image = self.applied.begin_image(&self.raft, tables);
        ImageWriter::new(head, Slices::new(image, self.limits.whole_value_max, tables))
    }
}

impl Work {
    /// Reserves space for the changes of requests of `size` bytes. A large buffer that had to grow would be in memory
    /// twice, whereas unused capacity is never resident.
    #[inline]
    pub(super) fn make_room(&mut self, size: usize) {
        let usual = self.size_hint.saturating_sub(self.changes.len());
        self.changes.reserve(if size > LARGE_REQUEST { 2 * size } else { usual });
    }
}
