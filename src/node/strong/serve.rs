//! How the attempt of some requests begins: at a leader, at a follower, or on this node's copy.

use super::{
    engine::{Engine, Job, LONG_WORK, Turn},
    inbox::Forwarded,
    message::{Message, encode_replies},
    notes::{Note, READ_REPLY_SIZE_MAX},
    session::{Attempt, Class, Confirmation, Session},
    settle::{Spent, read},
};
use crate::LinkId;
use base::probe::{Hook, reached};
use base::{
    probe::{Mutant, planted},
    record::{NodeId, Version},
    time::Millis,
};
use data::{
    store::{
        PREFETCH_MAX,
        strong::{StrongDb, Tables},
    },
    tx::{Listing, Mode, Replies, Stop, Tx},
};
use raft::{Position, Round};

/// An entry takes no more requests once it has so many bytes.
const ENTRY_SIZE_MAX: usize = 1024 * 1024;
/// How often a leader looks for keys that are over, and at how many records in a turn.
const SWEEP: Millis = Millis(100);
const SWEPT_PER_TURN: usize = 2048;

impl Engine {
    /// Begins the attempts that can begin.
    pub(super) fn serve(&mut self, turn: &mut Turn<'_>) {
        let mut spent = Spent::default();
        if let Some((job, _)) = self.work.long.take_if(|(_, at)| *at <= turn.now.mono) {
            self.lua.set_long(true);
            self.run_job(turn, job, &mut spent);
            self.lua.set_long(false);
        }
        let queued = self.sessions.queued().len();
        let mut own = queued;
        while self.work.long.is_none() {
            let forwarded = !self.inbox.is_empty() && self.takes_writes();
            if own == 0 && !forwarded {
                break;
            } else if spent.is_enough(&self.lua) {
                self.work.is_left = true;
                break;
            }
            if let Some(forwarded) = forwarded.then(|| self.inbox.pop()).flatten() {
                self.run_job(turn, Job::Forwarded(Box::new(forwarded)), &mut spent);
            }
            if self.work.long.is_some() {
                break;
            }
            if own > 1 && (queued - own).is_multiple_of(PREFETCH_MAX) {
                self.prefetch(turn.tables);
            }
            if let Some(link) = (own > 0).then(|| self.sessions.pop_queued()).flatten() {
                self.begin_attempt(turn, link, &mut spent);
                self.sessions.update(link);
            }
            own = own.saturating_sub(1);
        }
        self.sweep(turn);
        self.propose(turn.tables);
    }

    /// Deletes a key to make room. Returns false if this node can't now. [`Engine::propose`] must follow.
    pub(crate) fn evict(&mut self, turn: &mut Turn<'_>, db: StrongDb, key: &[u8]) -> bool {
        self.follow_log(turn);
        let Some(mode) = self.leader_mode().filter(|_| self.takes_writes()) else { return false };
        let tx =
            &mut Tx::new(turn.tables, &mut self.work.changes, turn.rng, mode, turn.now.wall_ms);
        tx.select(db);
        tx.delete(tx.key(key))
    }

    /// Whether this node leads, and its entries are not too far ahead of the commit index or its disk.
    pub(crate) fn takes_writes(&self) -> bool {
        self.raft.leads().is_some() && self.is_serving() && self.has_room()
    }

    fn has_room(&self) -> bool {
        let behind = self.raft.size_after(self.raft.commit().min(self.raft.durable()));
        behind <= self.limits.log_gathered_max as u64
    }

    /// Whether a new request has a good chance.
    pub(crate) fn is_serving(&self) -> bool {
        self.raft.is_serving() && (self.raft.leads().is_none() || self.applied.founding.is_done())
    }

    /// Whether the tables are those of the log, with all keys that the cluster began with.
    pub(crate) const fn has_copy(&self) -> bool {
        self.content.is_whole() && self.applied.founding.is_done()
    }

    fn leader_mode(&self) -> Option<Mode> {
        let term = self.raft.leads().filter(|_| self.has_copy())?;
        Some(Mode::Leader { floor: self.applied.floor(term) })
    }

    /// Clients without pipelines have one request each, so their keys are loaded together.
    fn prefetch(&self, tables: &Tables) {
        let first =
            self.sessions.queued().filter_map(|link| self.sessions.get(link)?.batches.front());
        tables.prefetch(
            first.map(|batch| (batch.requests.context.db, batch.requests.likely_key(batch.first))),
        );
    }

    fn begin_attempt(&mut self, turn: &mut Turn<'_>, link: LinkId, spent: &mut Spent) {
        let (is_serving, leads) = (self.is_serving(), self.raft.leads().is_some());
        let is_full = leads && !self.has_room();
        // It can't wait for its own log.
        let has_copy = self.has_copy();
        let is_behind = !has_copy || self.raft.leader_commit() > self.raft.commit();
        let has_majority = self.raft.leader().is_some() || self.raft.reaches_quorum();
        let Some(session) = self.sessions.get_mut(link) else { return };
        session.progress_at = session.progress_at.min(turn.now.mono);
        let Some(class) = session.batches.front().map(|batch| batch.class) else { return };
        let is_local = class == Class::Copy
            || (matches!(class, Class::Keys | Class::Scan)
                && (!has_majority || session.has_waited));
        match class {
            Class::Keyless => self.run_here(turn, link, Mode::Keyless, spent),
            Class::Export => self.export(turn, link),
            Class::Keys if leads && has_copy && (is_local || is_serving) => {
                self.list_committed(turn, link, !is_local)
            }
            _ if is_local && (has_copy || self.is_new) => {
                self.run_here(turn, link, Mode::Copy, spent)
            }
            _ if !is_serving || (is_full && class == Class::Write) => {}
            _ if leads => self.run_job(turn, Job::Own(link), spent),
            Class::Keys | Class::Read | Class::Scan if !is_behind && !session.is_fenced => {
                session.attempt = Attempt::Asked(self.raft.ask());
            }
            _ => self.forward(link, is_behind),
        }
    }

    /// Carries out requests without a change, on what this node has.
    fn run_here(&mut self, turn: &mut Turn<'_>, link: LinkId, mode: Mode, spent: &mut Spent) {
        let Some(session) = self.sessions.get_mut(link) else { return };
        let leads = self.raft.leads().map(|term| Confirmation {
            term,
            round: Round(0),
            saw: turn.tables.version(),
        });
        spent.add(read(turn, session, (mode, leads), &mut self.lua, self.limits.output_pause), 0);
        self.work.is_left |= matches!(session.attempt, Attempt::Listing(..) | Attempt::Waiting);
    }

    /// Begins KEYS at a leader.
    fn list_committed(&mut self, turn: &mut Turn<'_>, link: LinkId, confirms: bool) {
        self.propose(turn.tables);
        let wait = confirms.then(|| Confirmation {
            term: self.raft.term(),
            round: self.raft.confirm(),
            saw: Version::NONE,
        });
        let Some(session) = self.sessions.get_mut(link) else { return };
        let listing =
            Listing::new(self.applied.begin_image(&self.raft, turn.tables), turn.now.wall_ms);
        session.attempt = Attempt::Listing(Box::new(listing), wait);
    }

    /// Carries out requests as the leader.
    fn run_job(&mut self, turn: &mut Turn<'_>, job: Job, spent: &mut Spent) {
        let Some(mode) = self.leader_mode() else { return };
        if self.work.changes.is_empty() {
            self.work.changes.reserve(self.work.size_hint);
        }
        let at = Position { term: self.raft.term(), index: self.raft.last().index.next() };
        let is_long = match &job {
            Job::Forwarded(forwarded) => self.run_forwarded(turn, forwarded, (mode, at), spent),
            Job::Own(link) => self.run_own(turn, *link, (mode, at), spent),
        };
        if is_long {
            // The notice must leave first, at the end of this turn.
            let until = turn.now.mono + LONG_WORK;
            for (member, ..) in self.raft.followers().collect::<Vec<_>>() {
                self.post.send(member, &Message::Busy { term: at.term });
                self.raft.on_sign_of_life(until, member, turn.rng);
            }
            self.work.long = Some((job, turn.now.mono + Millis(1)));
        }
        if self.work.changes.len() >= ENTRY_SIZE_MAX {
            self.propose(turn.tables);
        }
    }

    /// Returns whether the first request is long work. `at` is the entry that is being made.
    fn run_own(
        &mut self,
        turn: &mut Turn<'_>,
        link: LinkId,
        (mode, at): (Mode, Position),
        spent: &mut Spent,
    ) -> bool {
        let Some(session @ Session { attempt: Attempt::Waiting, .. }) = self.sessions.get_mut(link)
        else {
            return false;
        };
        let Some(batch) = session.batches.front() else { return false };
        let mut confirm = |saw| {
            let round =
                if planted(Mutant::LeaderUnconfirmed) { Round(0) } else { self.raft.confirm() };
            Confirmation { term: at.term, round, saw }
        };
        let (before, size_max, is_long) =
            (self.work.changes.len(), self.limits.output_pause, self.lua.is_long());
        let tx =
            &mut Tx::new(turn.tables, &mut self.work.changes, turn.rng, mode, turn.now.wall_ms);
        let goes_on = |tx: &mut Tx<'_>, replies: &Replies, _| {
            replies.size() < size_max && tx.changes.len() < ENTRY_SIZE_MAX && !is_long
        };
        let stop = batch.requests.run(
            (batch.first, true),
            (tx, &mut self.lua),
            &mut session.replies,
            goes_on,
        );
        spent.add(&session.replies, tx.changes.len() - before);
        (session.replies.lookups, session.is_fenced) = (tx.lookups, false);
        self.expired += tx.expired;
        if session.replies.is_empty() {
            return stop == Stop::Long;
        }
        session.attempt = if tx.changes.len() > before {
            Attempt::Logged(at)
        } else {
            Attempt::Confirming(confirm(tx.saw()))
        };
        self.sessions.update(link);
        false
    }

    /// The same for the requests of a follower. They are logged even if they change nothing (L6).
    fn run_forwarded(
        &mut self,
        turn: &mut Turn<'_>,
        forwarded: &Forwarded,
        (mode, at): (Mode, Position),
        spent: &mut Spent,
    ) -> bool {
        let (Forwarded { tag, is_behind, requests }, wall_ms) = (forwarded, turn.now.wall_ms);
        let (before, size_max, is_long) =
            (self.work.changes.len(), self.limits.output_pause, self.lua.is_long());
        Note::Begin { tag: *tag, wall_ms }.encode(&mut self.work.changes);
        let (tx, replies) = (
            &mut Tx::new(turn.tables, &mut self.work.changes, turn.rng, mode, wall_ms),
            &mut Replies::default(),
        );
        requests.run((0, false), (tx, &mut self.lua), replies, |tx, replies, at| {
            let reply = replies.bytes(at, at + 1);
            let is_left_out =
                reply.len() > READ_REPLY_SIZE_MAX && !requests.may_write(at) && !is_long;
            if is_left_out { Note::Read } else { Note::Reply(reply) }.encode(tx.changes);
            replies.size() < size_max && tx.changes.len() < ENTRY_SIZE_MAX && !is_long
        });
        spent.add(replies, tx.changes.len() - before);
        replies.lookups = tx.lookups;
        self.expired += tx.expired;
        if replies.is_empty() {
            self.work.changes.truncate(before);
            return true;
        }
        Note::End(replies.lookups).encode(&mut self.work.changes);
        self.work.awaiting.add(tag.member);
        if *is_behind {
            let mut message = Vec::new();
            Message::Replies { incarnation: tag.incarnation, number: tag.number, replies: &[] }
                .encode(&mut message);
            encode_replies(replies, &mut message);
            self.inbox.reply_after(at.index, tag.member, message);
        }
        false
    }

    /// Deletes keys that are over and that no request has met (L9).
    fn sweep(&mut self, turn: &mut Turn<'_>) {
        let Some(mode) = self.leader_mode() else { return };
        let is_due = self.work.sweep_at.take_if(|at| *at <= turn.now.mono).is_some();
        if is_due && self.takes_writes() {
            let mut found = Vec::new();
            let is_done = turn.tables.find_expired(turn.now.wall_ms, SWEPT_PER_TURN, &mut found);
            self.work.sweep_at = (!is_done).then_some(turn.now.mono + Millis(1));
            let tx =
                &mut Tx::new(turn.tables, &mut self.work.changes, turn.rng, mode, turn.now.wall_ms);
            for (db, key) in &found {
                tx.select(*db);
                tx.meet(tx.key(key));
            }
            found.iter().for_each(|_| reached(Hook::ExpiredByLeader));
            self.expired += tx.expired;
        }
        let version = turn.tables.version();
        let has_changed = self.work.swept.replace(version) != Some(version);
        if self.work.sweep_at.is_none() && (is_due || has_changed) && turn.tables.has_expiring() {
            self.work.sweep_at = Some(turn.now.mono + SWEEP);
        }
    }

    /// Makes an entry of the changes so far.
    pub(crate) fn propose(&mut self, tables: &Tables) {
        if self.work.changes.is_empty() {
            return;
        }
        let mut changes = std::mem::take(&mut self.work.changes);
        if self.raft.followers().next().is_some()
            && let Some(digest) = self.digests.poll(self.now, tables)
        {
            Note::Digest(digest).encode(&mut changes);
        }
        self.work.size_hint = changes.len().min(ENTRY_SIZE_MAX);
        // It may stay in memory for a while, and counts by its length.
        changes.shrink_to(changes.len() + changes.len() / 4);
        let at = self.raft.propose(changes).expect("only a leader makes changes");
        self.applied.on_proposed(at, tables);
        let awaiting = std::mem::take(&mut self.work.awaiting);
        if awaiting.count() > 0 {
            let followers: Vec<NodeId> = self.raft.followers().map(|(member, ..)| member).collect();
            followers
                .into_iter()
                .filter(|member| awaiting.contains(*member))
                .for_each(|member| self.raft.notify(member));
        }
    }

    fn forward(&mut self, link: LinkId, is_behind: bool) {
        let (Some(session), Some(leader)) = (self.sessions.get_mut(link), self.raft.leader())
        else {
            return;
        };
        reached(Hook::Forwarded);
        self.work.last_number += 1;
        let (term, number) = (self.raft.term(), self.work.last_number);
        // A snapshot that is on its way may be of a later moment than these requests.
        (session.attempt, session.is_hidden) =
            (Attempt::Sent { term, number }, !self.content.is_whole());
        self.sessions.sent.insert(number, link);
        self.send_attempt(leader, link, is_behind);
    }

    /// There is a new link to the leader, so what was forwarded in its term may not have arrived.
    pub(super) fn forward_again(&mut self, leader: NodeId) {
        for link in self.sessions.sent.values().copied().collect::<Vec<_>>() {
            self.send_attempt(leader, link, !self.content.is_whole());
        }
    }

    fn send_attempt(&mut self, leader: NodeId, link: LinkId, is_behind: bool) {
        if let Some(Session { attempt: Attempt::Sent { term, number }, batches, .. }) =
            self.sessions.get(link)
            && let Some(batch) = batches.front().filter(|_| *term == self.raft.term())
        {
            let message = Message::Forward {
                term: *term,
                incarnation: self.incarnation,
                number: *number,
                is_behind,
                requests: &[],
            };
            self.post.send_with(leader, &message, |out| batch.requests.encode(batch.first, out));
        }
    }
}
