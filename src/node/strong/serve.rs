//! Starts the attempt to run a batch of requests: at a leader, at a follower, or on this node's local data.

use super::{
    engine::{Engine, Turn},
    job::{Job, Source},
    lead::ENTRY_SIZE_MAX,
    message::Message,
    notes::Note,
    session::{Attempt, Class, Confirmation, Patience, Session},
    settle::{Spent, read},
};
use crate::LinkId;
use base::{
    probe::{Hook, Mutant, planted, reached},
    record::{NodeId, Version},
    time::Millis,
};
use data::{
    messages::Events,
    store::{
        PREFETCH_MAX,
        strong::{StrongDb, Tables},
    },
    tx::{Listing, Mode, Options, Tx},
};
use raft::Round;

/// How often a leader looks for expired keys. It examines at most `SWEPT_PER_TURN` records per turn.
const SWEEP: Millis = Millis(100);
const SWEPT_PER_TURN: usize = 2048;

impl Engine {
    /// Starts the attempts of the queued batches, as far as the turn's budget allows.
    pub(super) fn serve(&mut self, turn: &mut Turn<'_>) {
        let mut spent = Spent::default();
        let may_run = !(turn.is_mixed || self.work.notice.is_some()) || self.has_given_notice(turn);
        let queued = self.sessions.queued().len();
        let (mut own, has_requests) = (queued, queued > 0 || !self.inbox.is_empty());
        while may_run && self.serve_due_waits(turn, &mut spent) {
            let forwarded =
                !self.inbox.is_empty() && self.takes_writes() && !self.is_unsure(turn.tables);
            if own == 0 && !forwarded {
                break;
            } else if spent.is_enough(&self.lua) {
                self.work.is_left = true;
                break;
            }
            if let Some(job) = forwarded.then(|| self.inbox.pop()).flatten() {
                self.run_job(turn, job, &mut spent);
            }
            if forwarded && !self.serve_due_waits(turn, &mut spent) {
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
        self.serve_shards(turn, has_requests);
        self.propose(turn.tables);
    }

    /// Serves the blocked clients that are due. They come first: no other request may see a changed key before the
    /// clients blocked on it are served. Returns false if some are left for the next turn.
    #[inline]
    fn serve_due_waits(&mut self, turn: &mut Turn<'_>, spent: &mut Spent) -> bool {
        let is_done = self.waits.next_timer().is_none_or(|due| due > turn.now.mono)
            || !self.takes_writes()
            || self.wake(turn, turn.now.mono, spent);
        self.work.is_left |= !is_done;
        is_done
    }

    /// Evicts a key. Returns false if this node can't do so at the moment. [`Engine::propose`] must be called
    /// afterwards.
    pub(crate) fn evict(&mut self, turn: &mut Turn<'_>, db: StrongDb, key: &[u8]) -> bool {
        self.follow_log(turn);
        let is_served =
            turn.tables.layout().is_none_or(|layout| layout.serves(turn.tables.key(key).slot.0));
        let Some(mode) = self.leader_mode().filter(|_| self.takes_writes() && is_served) else {
            return false;
        };
        let options = Options { waiters: Some(&mut self.waits.queues), ..turn.options(mode) };
        let mut tx = Tx::new(turn.tables, &mut self.work.changes, turn.rng, options);
        tx.select(db);
        let existed = tx.delete(tx.key(key));
        if existed {
            tx.notify((Events::EVICTED, "evicted"), tx.key(key));
        }
        existed
    }

    /// Whether this node leads, and is not too far ahead of the commit index or its disk.
    pub(crate) fn takes_writes(&self) -> bool {
        self.raft.leads().is_some() && self.is_serving() && self.has_room()
    }

    fn has_room(&self) -> bool {
        let behind = self.raft.size_after(self.raft.commit().min(self.raft.durable()));
        behind <= self.limits.log_gathered_max as u64
    }

    /// Whether there is a leader ready to serve, so that a new request is likely to succeed.
    pub(crate) fn is_serving(&self) -> bool {
        self.raft.is_serving() && (self.raft.leads().is_none() || self.applied.founding.is_done())
    }

    /// Whether the tables match the log, and include all keys of the initial import (founding).
    pub(crate) const fn has_copy(&self) -> bool {
        self.content.is_whole() && self.applied.founding.is_done()
    }

    pub(super) fn leader_mode(&self) -> Option<Mode> {
        let term = self.raft.leads().filter(|_| self.has_copy())?;
        Some(Mode::Leader { floor: self.applied.floor(term) })
    }

    /// Prefetches the first key of each queued client. Clients without pipelines have one request each, so their keys
    /// are loaded together.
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
        let has_copy = self.has_copy();
        // `is_behind` means that this node can't wait for its own log to deliver the replies.
        let is_behind =
            !has_copy || self.raft.leader_commit() > self.raft.commit() || self.is_held_by_disk();
        let has_majority = self.raft.leader().is_some() || self.raft.reaches_quorum();
        let Some(session) = self.sessions.get_mut(link) else { return };
        session.progress_at = session.progress_at.min(turn.now.mono);
        let Some((class, blocks)) =
            session.batches.front().map(|batch| (batch.class, batch.blocks))
        else {
            return;
        };
        if blocks {
            session.patience.get_or_insert_with(|| Patience::new(turn.now.mono)).is_over |=
                session.has_left;
        }
        let (is_fenced, has_waited) = (session.is_fenced, session.has_waited);
        if class == Class::Own {
            return self.count_own(turn, link, spent);
        } else if (session.is_routed || turn.tables.layout().is_some())
            && self.route(link, turn.tables)
        {
            return;
        }
        let is_local = class == Class::Copy
            || (matches!(class, Class::Keys | Class::Scan) && (!has_majority || has_waited));
        match class {
            Class::Keyless => self.run_here(turn, link, Mode::Keyless, spent),
            Class::Export => self.export(turn, link),
            Class::Keys
                if leads
                    && has_copy
                    && (is_local || is_serving)
                    && turn.tables.sharded().is_none() =>
            {
                self.list_committed(turn, link, !is_local)
            }
            Class::Keys | Class::Scan if leads && has_copy && has_waited => {
                self.read_committed(turn, link, spent)
            }
            _ if is_local && (has_copy || (self.is_new && self.content.is_whole())) => {
                self.run_here(turn, link, Mode::Copy, spent)
            }
            _ if !is_serving || (is_full && class == Class::Write) => {}
            _ if leads => {
                let block = self.sessions.get(link).and_then(|session| session.patience.clone());
                self.run_job(turn, Job::new(Source::Client(link), block), spent);
            }
            Class::Keys | Class::Read | Class::Scan if !is_behind && !is_fenced => {
                let question = self.raft.ask();
                self.sessions
                    .get_mut(link)
                    .into_iter()
                    .for_each(|session| session.attempt = Attempt::Asked(question));
            }
            _ => self.forward(link, is_behind || self.is_disk_stuck_for(self.timing.silence)),
        }
    }

    /// Whether a follower's disk keeps it from asking for a read index, or from getting the entries up to one.
    pub(super) fn is_held_by_disk(&self) -> bool {
        self.is_disk_stuck_for(self.timing.silence)
            && (self.raft.holds_messages() || self.raft.leader_commit() > self.raft.commit())
    }

    /// Runs requests that change nothing on this node's own tables.
    fn run_here(&mut self, turn: &mut Turn<'_>, link: LinkId, mode: Mode, spent: &mut Spent) {
        let Some(session) = self.sessions.get_mut(link) else { return };
        let leads = self.raft.leads().map(|term| Confirmation {
            term,
            round: Round(0),
            saw: turn.tables.version(),
        });
        spent.add(read(turn, session, (mode, leads), &mut self.lua, &self.limits), 0);
        self.work.is_left |= matches!(session.attempt, Attempt::Listing(..) | Attempt::Waiting);
    }

    /// Runs reads on a leader's committed keys, so that they don't wait for writes that lack a majority.
    fn read_committed(&mut self, turn: &mut Turn<'_>, link: LinkId, spent: &mut Spent) {
        self.propose(turn.tables);
        let Some(session) = self.sessions.get_mut(link) else { return };
        self.applied.with_committed(&self.raft, turn.tables, |tables| {
            let turn = &mut Turn { tables, rng: turn.rng, ..*turn };
            spent.add(read(turn, session, (Mode::Copy, None), &mut self.lua, &self.limits), 0);
        });
        self.work.is_left |= matches!(session.attempt, Attempt::Waiting);
    }

    /// Starts KEYS on a leader's committed keys. With `confirms`, the reply waits until a majority has confirmed the
    /// leader.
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

    /// Deletes expired keys that no request has touched (L9).
    fn sweep(&mut self, turn: &mut Turn<'_>) {
        let Some(mode) = self.leader_mode() else { return };
        let is_due = self.work.sweep_at.take_if(|at| *at <= turn.now.mono).is_some();
        if is_due && self.takes_writes() {
            let mut found = Vec::new();
            let is_done = turn.tables.find_expired(turn.now.wall_ms, SWEPT_PER_TURN, &mut found);
            self.work.sweep_at = (!is_done).then_some(turn.now.mono + Millis(1));
            let options = Options { waiters: Some(&mut self.waits.queues), ..turn.options(mode) };
            let mut tx = Tx::new(turn.tables, &mut self.work.changes, turn.rng, options);
            for (db, key) in &found {
                tx.select(*db);
                tx.meet(tx.key(key));
            }
            found.iter().for_each(|_| reached(Hook::ExpiredByLeader));
            self.expired += tx.finish().expired;
        }
        let version = turn.tables.version();
        let has_changed = self.work.swept.replace(version) != Some(version);
        if self.work.sweep_at.is_none() && (is_due || has_changed) && turn.tables.has_expiring() {
            self.work.sweep_at = Some(turn.now.mono + SWEEP);
        }
    }

    /// Proposes the changes collected so far as one Raft entry.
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
        let is_whole = changes.len() <= 4 * self.limits.entry_piece || self.work.is_mixed;
        let piece_size = if is_whole { usize::MAX } else { self.limits.entry_piece };
        if is_whole {
            // The entry may stay in memory for a while, and is accounted by its length, not its capacity.
            changes.shrink_to(changes.len() + changes.len() / 4);
        }
        let awaiting = std::mem::take(&mut self.work.awaiting).with(self.listening_to(&changes));
        let at = self.raft.propose(changes, piece_size).expect("only a leader makes changes");
        self.applied.on_proposed(at, tables);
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
        (session.attempt, session.is_hidden) = (Attempt::Sent { term, number }, false);
        self.sessions.sent.insert(number, link);
        self.send_attempt(leader, link, is_behind);
    }

    /// Resends the batches forwarded in the leader's term. Called for a new link to the leader, since they may not have
    /// arrived.
    pub(super) fn forward_again(&mut self, leader: NodeId) {
        let waits =
            |link| self.sessions.get(link).is_some_and(|session| session.patience.is_some());
        let links = self.sessions.sent.values().copied();
        let links = links.filter(|link| !(planted(Mutant::WaitsNotResent) && waits(*link)));
        for link in links.collect::<Vec<_>>() {
            self.send_attempt(leader, link, !self.content.is_whole() || self.is_held_by_disk());
        }
    }

    pub(super) fn send_attempt(&mut self, leader: NodeId, link: LinkId, is_behind: bool) {
        let Some(Session { attempt: Attempt::Sent { term, number }, batches, patience, .. }) =
            self.sessions.get(link)
        else {
            return;
        };
        let Some(batch) = batches.front().filter(|_| *term == self.raft.term()) else { return };
        let (term, incarnation, number, requests) = (*term, self.incarnation, *number, &[]);
        let wait = patience.as_ref().map(|patience| patience.told(self.now));
        let message = Message::Forward { term, incarnation, number, is_behind, wait, requests };
        self.post.send_with(leader, &message, |out| batch.requests.encode(batch.first, out));
    }
}
