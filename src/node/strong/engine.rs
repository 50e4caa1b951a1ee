//! The parts of the strong databases together: their start, the end of a turn, and their disk.

use std::collections::VecDeque;

use super::{
    applied::{Applied, Unreadable},
    copies::{Content, Copies},
    inbox::{Forwarded, Inbox},
    message::Message,
    post::Post,
    session::{Batch, Outcome, Session},
    sessions::Sessions,
    stored::{Head, ImageReader, ImageWriter, Part},
};
use crate::{LinkId, conn::Submission};
use base::{
    limits::{Limits, Timing},
    members::{Members, Votes},
    record::NodeId,
    rng::Rng,
    time::{Earliest, Instant, Millis, Now},
};
use data::{lua, store::strong::Tables, tx::Replies};
use log::Entry;
use raft::{Config, Fitness, Mark, Raft, Record, Snapshot, Term};

/// Each member waits so much longer than the one before it until it stands.
const STAGGER: Millis = Millis(20);

#[derive(Clone, Debug, Hash)]
pub(crate) struct Engine {
    pub(crate) raft: Raft,
    pub(crate) lua: lua::Engine,
    /// The numbers 1 and 2 name strong databases too.
    pub(crate) all_are_strong: bool,
    /// Keys that this node has deleted because they were over.
    pub(crate) expired: u64,
    pub(super) me: NodeId,
    pub(super) incarnation: u64,
    pub(super) limits: Limits,
    pub(super) timing: Timing,
    pub(super) applied: Applied,
    pub(super) content: Content,
    pub(super) sessions: Sessions,
    pub(super) inbox: Inbox,
    pub(super) copies: Copies,
    pub(super) post: Post,
    pub(super) work: Work,
    /// The members to which this node's own link is live.
    pub(crate) connected: Votes,
    /// The term that the inbox is for.
    led: Option<Term>,
    checkpoint: Option<Checkpoint>,
    /// The disk has records of Raft that are not durable yet.
    is_writing: bool,
    /// What the log last said of `all_are_strong`.
    were_all_strong: bool,
    /// The time of the last turn.
    now: Instant,
    /// The disk gets what is due by this time: that of the last turn, or the end of time if this node stops.
    writes_due: Instant,
}

/// What the engine works on in a turn.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    pub(crate) now: Now,
    pub(crate) tables: &'a mut Tables,
    pub(crate) rng: &'a mut Rng,
    /// This node should not lead: it stops, or its clock or its disk is not in order.
    pub(crate) is_reluctant: bool,
}

/// What is under way between turns.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Work {
    /// The changes of the next entry. Empty between turns.
    pub(super) changes: Vec<u8>,
    /// The followers whose requests are in that entry.
    pub(super) awaiting: Votes,
    /// Long work that the followers were told of, and when it begins.
    pub(super) long: Option<(Job, Instant)>,
    /// The last turn has left something that can go on at once.
    pub(super) is_left: bool,
    /// No request is overdue before this time.
    pub(super) deadline: Option<Instant>,
    /// When a leader looks for keys that are over.
    pub(super) sweep_at: Option<Instant>,
    pub(super) last_number: u64,
    /// Bytes of the next entry that the last one suggests.
    pub(super) size_hint: usize,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Job {
    Forwarded(Box<Forwarded>),
    Own(LinkId),
}

/// What a checkpoint has yet to get.
#[derive(Clone, Debug, Hash)]
struct Checkpoint {
    image: ImageWriter,
    records: VecDeque<Record>,
}

/// Starting.
impl Engine {
    pub(crate) fn new(
        members: &Members,
        limits: Limits,
        timing: Timing,
        all_are_strong: bool,
    ) -> Self {
        let config = Config {
            heartbeat: timing.heartbeat,
            silence: timing.silence,
            stagger: STAGGER,
            window: limits.entries_window,
            kept: limits.entries_kept,
            kept_for_snapshot: limits.entries_kept_for_snapshot,
        };
        Self {
            raft: Raft::new(members.me(), members.map(), config),
            lua: lua::Engine::new(&limits, timing.heartbeat),
            all_are_strong,
            expired: 0,
            me: members.me(),
            incarnation: 0,
            limits,
            timing,
            applied: Applied::default(),
            content: Content::Whole,
            sessions: Sessions::default(),
            inbox: Inbox::default(),
            copies: Copies::default(),
            post: Post::default(),
            work: Work::default(),
            connected: Votes::default(),
            led: None,
            checkpoint: None,
            is_writing: false,
            were_all_strong: false,
            now: Instant::ZERO,
            writes_due: Instant::ZERO,
        }
    }

    /// Replays a part of the checkpoint or the log. Only a repair leaves gaps. A member then keeps the log before the
    /// first one, and gets the rest from a leader. A node alone keeps all that it can.
    pub(crate) fn recover(&mut self, part: &[u8], tables: &mut Tables) {
        let is_alone = self.raft.map().members.len() == 1;
        match (Part::decode(part), &mut self.content) {
            (Some(Part::Raft(record)), _) => {
                if self.raft.restore(record.clone()).is_err() && is_alone {
                    self.leap_to(record, tables);
                }
                self.apply_without_notes(tables);
                self.raft.compact(self.applied.committed().index);
            }
            (Some(Part::Numbers { all_are_strong }), _) => self.were_all_strong = all_are_strong,
            (Some(Part::Begin(head)), _) => {
                let _ = self.raft.restore(Record::Snapshot(head.snapshot.clone()));
                let reader = ImageReader::begin(head, tables);
                self.applied =
                    Applied::at(reader.head.snapshot.last, tables, reader.head.version_base);
                if !is_alone {
                    self.content = Content::Loading { from: (self.me, 0), size: 0, reader };
                }
            }
            (Some(Part::Keys(puts)), Content::Loading { reader, .. }) => {
                drop(reader.on_keys(puts, tables))
            }
            (Some(Part::Keys(puts)), _) if is_alone => drop(tables.apply_all(puts, |_, _| {})),
            (Some(Part::End { parts }), Content::Loading { reader, .. })
                if reader.is_whole(parts) =>
            {
                self.content = Content::Whole;
            }
            _ if is_alone => {}
            (Some(Part::End { .. } | Part::Keys(_)) | None, _) => self.content = Content::Missing,
        }
    }

    /// Goes on behind a gap in the log, as if the missing entries had no changes.
    fn leap_to(&mut self, record: Record, tables: &mut Tables) {
        if let Record::Entry { previous: last, .. } = record {
            let _ = self.raft.restore(Record::Commit(self.raft.last()));
            self.apply_without_notes(tables);
            let _ = self
                .raft
                .restore(Record::Snapshot(Snapshot { last, map: self.raft.map().clone().into() }));
            self.applied = Applied::at(last, tables, self.applied.version_base);
            let _ = self.raft.restore(record);
        }
    }

    /// Takes part from now on, or goes on under a higher incarnation.
    pub(crate) fn start(&mut self, turn: &mut Turn<'_>, incarnation: u64) {
        if self.incarnation == 0 && !self.content.is_whole() {
            tracing::error!(
                "the checkpoint of the strong databases is damaged; this node needs a leader's copy"
            );
            self.content = Content::Missing;
        }
        if incarnation > self.incarnation {
            self.hide_flights();
            self.incarnation = incarnation;
            self.raft.set_fitness(self.fitness(turn));
            self.raft.start(turn.now.mono, incarnation, turn.rng);
        }
    }

    pub(crate) const fn is_started(&self) -> bool {
        self.incarnation > 0
    }

    /// Whether the tables are those of the log.
    pub(crate) const fn is_whole(&self) -> bool {
        self.content.is_whole()
    }

    /// The last committed entry that the tables have.
    pub(crate) const fn applied(&self) -> raft::Position {
        self.applied.committed()
    }

    /// Whether the numbers 1 and 2 are about to name other databases than when this directory was last used.
    pub(crate) const fn hides_levels(&self) -> bool {
        self.all_are_strong && !self.were_all_strong
    }

    /// Whether this node leads, and another one could.
    pub(crate) fn can_hand_over(&self) -> bool {
        self.raft.successor(self.now).is_some()
    }

    /// Whether this node counts for a quorum.
    pub(crate) fn votes(&self) -> bool {
        self.is_started() && self.raft.promise().mark == Mark::None
    }
}

/// Clients.
impl Engine {
    #[inline(always)]
    pub(crate) fn submit(&mut self, now: Instant, link: LinkId, request: &Submission<'_>) {
        self.sessions.submit(now, link, request);
        self.work.deadline.get_or_insert(now + self.timing.request);
    }

    /// A connection is gone.
    pub(crate) fn forget(&mut self, link: LinkId, tables: &mut Tables) {
        self.sessions.remove(link, tables);
        self.work.long.take_if(|(job, _)| matches!(job, Job::Own(own) if *own == link));
    }

    /// The next requests whose flight is over. [`Engine::on_delivered`] must follow.
    pub(crate) fn poll_over(&mut self) -> Option<(LinkId, &Batch, &Replies, Outcome)> {
        self.sessions.poll_over()
    }

    /// `is_blocked` says that the client must read before it gets more.
    pub(crate) fn on_delivered(&mut self, now: Instant, link: LinkId, is_blocked: bool) {
        self.sessions.on_delivered(now, link, is_blocked);
        if let Some(since) = self.sessions.get(link).and_then(Session::waits_since) {
            self.work.is_left = true;
            self.work.deadline =
                Earliest::of(self.work.deadline, Some(since + self.timing.request));
        }
    }

    /// A client has read enough of its replies.
    pub(crate) fn unblock(&mut self, link: LinkId) {
        if self.sessions.get(link).is_some_and(|session| session.is_blocked) {
            self.sessions.set_blocked(link, false);
            (self.work.is_left, self.work.deadline) = (true, Some(Instant::ZERO));
        }
    }

    /// How many clients wait, and the bytes of their requests.
    pub(crate) fn load(&self) -> (usize, usize) {
        (self.sessions.busy(), self.sessions.size())
    }
}

/// The end of a turn.
impl Engine {
    pub(crate) fn end_turn(&mut self, turn: &mut Turn<'_>) {
        (self.now, self.work.is_left) = (turn.now.mono, false);
        self.writes_due = self.writes_due.max(turn.now.mono);
        self.raft.set_fitness(self.fitness(turn));
        self.raft.advance();
        self.follow_log(turn);
        self.serve(turn);
        self.raft.end_turn(turn.now.mono, turn.rng);
        self.follow_log(turn);
        self.end_flights(turn);
        while let Some((to, message)) = self.raft.poll_message() {
            self.post.send_encoded(to, message.body.is_answer(), |out| {
                Message::Raft(&[]).encode(out);
                message.encode(out);
            });
        }
        while let Some((to, message)) = self.inbox.poll_reply(self.raft.commit()) {
            self.post.send_encoded(to, false, |out| *out = message);
        }
        self.send_snapshots(turn);
        self.raft.compact(self.applied.committed().index);
    }

    /// Whether the next turn does long work.
    pub(crate) const fn will_be_busy(&self) -> bool {
        self.work.long.is_some()
    }

    /// Shows the frames for each member, and whether they are answers.
    pub(crate) fn take_frames(&mut self, show: impl FnMut(NodeId, bool, &[u8])) {
        self.post.take(show);
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        due.now_if(self.work.is_left);
        due.maybe(self.work.long.as_ref().map(|(_, at)| *at));
        due.maybe(self.work.deadline.filter(|_| self.sessions.busy() > 0));
        due.maybe(self.work.sweep_at);
        due.maybe(self.copies.next_timer());
        due.maybe(self.raft.next_timer());
        due.maybe(self.raft.next_write().filter(|_| !self.is_writing));
        due.get()
    }

    const fn fitness(&self, turn: &Turn<'_>) -> Fitness {
        match (self.content.is_whole(), turn.is_reluctant) {
            (false, _) => Fitness::Void,
            (true, true) => Fitness::Reluctant,
            (true, false) => Fitness::Fit,
        }
    }

    /// Makes the tables and the inbox what the role and the commit index ask for.
    pub(super) fn follow_log(&mut self, turn: &mut Turn<'_>) {
        self.follow_role();
        if self.content.is_whole() {
            let outcome = self.apply_with_notes(turn);
            self.on_applied(outcome);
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
        self.inbox = Inbox::default();
        if let Some((Job::Own(link), _)) = self.work.long.take() {
            self.sessions.update(link);
        }
        (self.work.sweep_at, self.work.is_left) = (None, true);
    }

    fn apply_without_notes(&mut self, tables: &mut Tables) {
        if self.content.is_whole() {
            let outcome = self.applied.follow(&self.raft, tables, |_, _, _| {});
            self.on_applied(outcome);
        }
    }

    fn on_applied(&mut self, outcome: Result<(), Unreadable>) {
        if let Err(Unreadable(at)) = outcome {
            tracing::error!(entry = %at, "an entry of the strong databases can't be read; this node needs a leader's copy");
            self.content = Content::Missing;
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

    fn begin_image(&mut self, tables: &mut Tables) -> ImageWriter {
        let snapshot = self
            .raft
            .snapshot(self.applied.committed().index)
            .expect("an entry stays until it is applied");
        let head = Head {
            version: self.applied.committed_version(),
            version_base: self.applied.version_base,
            snapshot,
        };
        ImageWriter::new(head, self.applied.begin_image(&self.raft, tables))
    }
}

/// The disk.
impl Engine {
    pub(crate) fn has_unwritten(&self) -> bool {
        self.raft.has_unwritten(self.writes_due) || self.were_all_strong != self.all_are_strong
    }

    /// Appends what the log lacks, with entries of at most `room` bytes. Returns whether it must be synced.
    /// [`Engine::on_written`] comes before the next call.
    pub(crate) fn write(&mut self, room: usize, out: &mut Vec<u8>) -> bool {
        if std::mem::replace(&mut self.were_all_strong, self.all_are_strong) != self.all_are_strong
        {
            Entry::encode_strong(out, |out| Part::encode_numbers(self.all_are_strong, out));
        }
        self.raft.poll_write(room as u64, |record| {
            self.is_writing = true;
            Entry::encode_strong(out, |out| Part::encode_record(record, out));
        })
    }

    /// This node stops, so its disk gets each commit index at once.
    pub(crate) const fn write_all(&mut self) {
        self.writes_due = Instant::FAR;
    }

    /// The disk has all that it was given.
    pub(crate) fn on_written(&mut self, now: Instant, rng: &mut Rng) {
        if std::mem::take(&mut self.is_writing) {
            self.raft.on_written(now, rng);
        }
    }

    /// Whether only a checkpoint is missing for a snapshot to count.
    pub(crate) const fn needs_checkpoint(&self) -> bool {
        matches!(self.content, Content::Loaded(_))
    }

    /// While a snapshot comes in, the old files are all that this node has.
    pub(crate) fn may_begin_checkpoint(&self) -> bool {
        match self.content {
            Content::Loaded(_) => self.raft.durable() == self.raft.last().index,
            Content::Loading { .. } | Content::Missing => false,
            Content::Whole => true,
        }
    }

    pub(super) const fn is_saving(&self) -> bool {
        self.checkpoint.is_some()
    }

    /// A checkpoint begins, together with a new segment of the log. It has what is committed now, and the entries after
    /// that: some of them are only in the segments that it replaces.
    pub(crate) fn begin_checkpoint(&mut self, tables: &mut Tables) {
        let mut records = VecDeque::from([Record::Promise(self.raft.promise())]);
        let image = if let Content::Loaded(head) = &self.content {
            ImageWriter::new(head.clone(), tables.begin_image())
        } else {
            let (image, mut previous) = (self.begin_image(tables), self.applied.committed());
            while let Some(entry) = self.raft.entry(previous.index.next()).cloned() {
                let position = raft::Position { term: entry.term, index: previous.index.next() };
                records.push_back(Record::Entry {
                    previous: std::mem::replace(&mut previous, position),
                    entry,
                });
            }
            image
        };
        self.checkpoint = Some(Checkpoint { image, records });
    }

    /// Appends about `size` bytes of the checkpoint. Returns false if it has all.
    pub(crate) fn write_checkpoint(
        &mut self,
        tables: &mut Tables,
        size: usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let Some(Checkpoint { image, records }) = &mut self.checkpoint else { return false };
        if !image.is_done() {
            Entry::encode_strong(out, |out| image.write(tables, size, out));
            if image.is_done() && self.all_are_strong {
                Entry::encode_strong(out, |out| Part::encode_numbers(true, out));
            }
        }
        while image.is_done()
            && out.len() < size
            && let Some(record) = records.pop_front()
        {
            Entry::encode_strong(out, |out| Part::encode_record(&record, out));
        }
        !out.is_empty()
    }

    /// The checkpoint is durable, or has failed.
    pub(crate) fn end_checkpoint(&mut self, tables: &mut Tables, is_saved: bool) {
        let Some(mut checkpoint) = self.checkpoint.take() else { return };
        checkpoint.image.abandon(tables);
        if let Content::Loaded(head) = &self.content
            && is_saved
        {
            tracing::info!(entry = %head.snapshot.last, "this node has the leader's snapshot");
            self.applied = Applied::at(head.snapshot.last, tables, head.version_base);
            self.raft.install(head.snapshot.clone());
            self.raft.set_fitness(Fitness::Fit);
            self.content = Content::Whole;
        }
    }
}
