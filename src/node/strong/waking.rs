//! How blocking commands block and are unblocked, at the leader and at the client's node.

use super::{
    engine::{Engine, Turn},
    job::{Job, JobId, Source},
    lead::ENTRY_SIZE_MAX,
    message::Message,
    request_id::{RequestId, Sender},
    session::{Attempt, Batch, Ending, Session},
    settle::Spent,
    shard::{Due, Said},
};
use crate::LinkId;
use base::{
    probe::{Flaw, Hook, flawed, reached},
    record::NodeId,
    time::{Instant, Millis},
};
use data::{store::strong::Tables, tx::Wait};

/// At the client's node.
impl Engine {
    /// Returns the number of this node's clients that are blocked on a key.
    pub(crate) fn waiting(&self) -> usize {
        self.sessions.parked()
    }

    pub(crate) fn is_waiting(&self, link: LinkId) -> bool {
        self.sessions.get(link).is_some_and(|session| session.is_parked)
    }

    /// Whether the client's blocking command was told to end, and has no reply yet.
    pub(crate) fn is_ending_wait(&self, link: LinkId) -> bool {
        let patience = self.sessions.get(link).and_then(|session| session.patience.as_ref());
        patience.is_some_and(|patience| patience.is_over)
    }

    /// Returns the number of keys that this node's clients are blocked on, and how many of those keys would unblock a
    /// client by being deleted.
    pub(crate) fn awaited_keys(&self) -> (usize, usize) {
        let mut all = Vec::new();
        for Batch { requests, first, .. } in self.sessions.parked_batches() {
            let called = requests.called(*first);
            let keys = called.keys_of(requests.args(*first)).into_iter();
            // The second key of BLMOVE and BRPOPLPUSH is the destination.
            let count = if matches!(called.name, "blmove" | "brpoplpush") { 1 } else { keys.len() };
            let (db, outlasts) = (requests.context.db, called.name != "xreadgroup");
            all.extend(keys.take(count).map(|(key, _)| ((db, key), outlasts)));
        }
        all.sort_unstable();
        all.dedup_by_key(|(key, _)| *key);
        (all.len(), all.iter().filter(|(_, outlasts)| !outlasts).count())
    }

    /// Whether one of the client's requests is blocked on a key, or may block later.
    pub(crate) fn may_wait(&self, link: LinkId) -> bool {
        self.sessions.get(link).is_some_and(|of| of.batches.iter().any(|batch| batch.blocks))
    }

    /// Asks the leader to unblock a client, unless it has already served that client.
    pub(crate) fn end_wait(&mut self, link: LinkId, ending: Ending, tables: &Tables) {
        let Some(session) = self.sessions.open(link) else { return };
        session.has_left |= ending == Ending::Left;
        session.is_unblocked |= ending == Ending::Error;
        let Some(patience) = &mut session.patience else { return };
        (patience.is_over, self.work.is_left) = (true, true);
        if matches!(session.attempt, Attempt::Routed) {
            self.routed.push_back(link);
        } else if let Some(job) = self.waits.renew(JobId::Client(link), true, tables) {
            job.expire();
        } else if let Some(leader) = self.raft.leader() {
            self.send_attempt(leader, link, !self.content.is_whole());
        }
    }

    /// Handles the leader's message that a forwarded command is blocked. From the leader of an earlier term, the
    /// message does not make the client count as blocked.
    pub(super) fn on_waits(&mut self, number: u64, memo: &[u8]) {
        let Some(link) = self.sessions.sent.get(&number).copied() else { return };
        let Some(Session { attempt, patience: Some(patience), .. }) = self.sessions.get_mut(link)
        else {
            return;
        };
        patience.memo = Some(memo.to_vec());
        if matches!(attempt, Attempt::Sent { term, .. } if *term == self.raft.term()) {
            self.sessions.park(link);
        }
    }

    /// Puts blocked commands back under the request deadline once their leader is gone, and tells the leader about
    /// abandoned ones.
    pub(super) fn watch_parked(&mut self) {
        let term = self.raft.term();
        let is_lost = self.raft.leads().is_none() && !self.is_serving();
        if std::mem::replace(&mut self.work.parked_in, term) != term || is_lost {
            self.unpark_all();
        }
        // An unreachable leader may come back with its blocked commands, and is told then.
        let Some(leader) = self.raft.leader() else { return };
        while let Some((sent_in, number)) = self.sessions.abandoned.pop() {
            if sent_in == term && !flawed(Flaw::ServesTheGone) {
                self.post.send(leader, &Message::Gone { incarnation: self.incarnation, number });
            }
        }
    }

    pub(super) fn unpark_all(&mut self) {
        if self.sessions.parked() > 0 && self.sessions.unpark_all(self.now) {
            self.work.deadline.get_or_insert(self.now + self.timing.request);
            self.work.is_left = true;
        }
    }
}

/// At the leader.
impl Engine {
    /// Blocks a request until one of its keys is ready or it times out.
    pub(super) fn park(&mut self, mut job: Job, wait: Wait, tables: &Tables) {
        let Some(block) = &mut job.block else { return };
        let until = wait.timeout_ms.map(|ms| block.end(Millis(ms)));
        block.memo = Some(wait.state.clone());
        self.report_blocked(job.id(), &wait.state);
        reached(Hook::WaitBegun);
        self.waits.add(job, wait, until, tables);
    }

    /// Runs the blocked commands whose keys have changed, and those that have timed out at `now`. Returns false if some
    /// are left, because the entry is full or the turn's budget is spent.
    pub(super) fn wake(&mut self, turn: &mut Turn<'_>, now: Instant, spent: &mut Spent) -> bool {
        while self.work.changes.len() < ENTRY_SIZE_MAX && !spent.is_enough(&self.lua) {
            let Some(job) = self.waits.poll(now, turn.tables) else { return true };
            spent.add_request();
            if self.run_watched(turn, &job, spent).is_some() {
                self.waits.put_back(job);
                continue;
            }
            reached(Hook::WaitEnded);
            self.waits.remove(job.id(), turn.tables);
            if let JobId::Client(client) = job.id() {
                self.sessions.unpark(client, turn.now.mono);
            }
            self.work.deadline.get_or_insert(turn.now.mono + self.timing.request);
        }
        false
    }

    /// Suspends the blocking commands of a member whose link has closed, including those that have not blocked yet.
    /// Their clients may be gone too.
    pub(super) fn suspend_waits(&mut self, member: NodeId) {
        self.waits.suspend(member);
        self.inbox.suspend(member);
    }

    /// Drops a member's suspended commands when it forwards a new request. On a new link, a member first resends all
    /// blocking commands that it still has.
    #[inline]
    pub(super) fn on_new_request(&mut self, member: NodeId, tables: &Tables) {
        if self.waits.is_silenced(member) {
            self.waits.remove_suspended(member, tables);
            self.inbox.remove_if(|job| job.is_suspended && job.id().is_from(member));
        }
    }

    /// Drops a batch whose client is gone, unless it has already run.
    pub(super) fn cancel(&mut self, id: RequestId, tables: &Tables) {
        self.inbox.remove_if(|job| job.id() == JobId::Remote(id));
        self.waits.remove(JobId::Remote(id), tables);
    }

    /// Handles a blocking command that another node has resent, and that this leader has already accepted. With `ends`
    /// it must stop blocking.
    pub(super) fn on_repeated(
        &mut self,
        id: RequestId,
        is_behind: bool,
        ends: bool,
        tables: &Tables,
    ) {
        let id = JobId::Remote(id);
        let parked = self.waits.renew(id, ends, tables);
        let is_parked = parked.is_some();
        let Some(job) = parked.or_else(|| self.inbox.find(id)) else { return };
        if let Source::Remote { is_behind: was_behind, .. } = &mut job.source {
            *was_behind |= is_behind;
        }
        job.is_suspended = false;
        if ends {
            job.expire();
        }
        if let Some(state) = job.block.as_ref().and_then(|block| block.memo.clone())
            && is_parked
        {
            self.report_blocked(id, &state);
        }
    }

    /// Tells the client's node that a command is blocked, and which state it has saved.
    fn report_blocked(&mut self, id: JobId, state: &[u8]) {
        match id {
            JobId::Client(client) => {
                if let Some(Session { attempt, patience: Some(patience), .. }) =
                    self.sessions.get_mut(client)
                {
                    *attempt = Attempt::Parked;
                    patience.memo = Some(state.to_vec());
                }
                self.sessions.park(client);
            }
            JobId::Remote(RequestId {
                sender: Sender::Follower { member, incarnation },
                number,
            }) => {
                self.post.send(member, &Message::Waits { incarnation, number, memo: state });
            }
            JobId::Remote(RequestId { sender: Sender::Guest(guest), number }) => {
                self.guests.owe(Due::Now, guest, number, Said::Waits(state.to_vec()));
            }
        }
    }
}
