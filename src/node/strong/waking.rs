//! How blocking commands block and are unblocked, at the leader and at the client's node.

use super::{
    engine::{Engine, Turn},
    inbox::{Job, Owner},
    lead::{ENTRY_SIZE_MAX, Ran},
    message::Message,
    notes::Tag,
    session::{Attempt, Batch, Ending, Patience, Session},
    settle::Spent,
    shard::GUEST,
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
        } else if self.waits.renew(Owner::Own(link), true, tables).is_none()
            && let Some(leader) = self.raft.leader()
        {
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
        let patience = match &mut job {
            Job::Forwarded(forwarded) => forwarded.patience.as_mut(),
            Job::Own(link) => {
                self.sessions.get_mut(*link).and_then(|session| session.patience.as_mut())
            }
        };
        let Some(patience) = patience else { return };
        let until = wait.timeout_ms.map(|ms| patience.end(Millis(ms)));
        patience.memo = Some(wait.state.clone());
        match &job {
            Job::Forwarded(forwarded) => self.tell_waits(forwarded.tag, &wait.state),
            Job::Own(link) => {
                self.sessions
                    .get_mut(*link)
                    .into_iter()
                    .for_each(|session| session.attempt = Attempt::Parked);
                self.sessions.park(*link);
            }
        }
        reached(Hook::WaitBegun);
        self.waits.add(job, wait, until, tables);
    }

    /// Runs the blocked commands whose keys have changed, and those that have timed out at `now`. Returns false if some
    /// are left, because the entry is full or the turn's budget is spent.
    pub(super) fn wake(&mut self, turn: &mut Turn<'_>, now: Instant, spent: &mut Spent) -> bool {
        while self.work.changes.len() < ENTRY_SIZE_MAX && !spent.is_enough(&self.lua) {
            let Some((mut job, is_over)) = self.waits.poll(now, turn.tables) else { return true };
            let patience = match &mut job {
                Job::Forwarded(forwarded) => forwarded.patience.as_mut(),
                Job::Own(link) => {
                    self.sessions.get_mut(*link).and_then(|session| session.patience.as_mut())
                }
            };
            patience.into_iter().for_each(|patience| patience.is_over |= is_over);
            spent.add_request();
            let ran = self.run_requests(turn, &job, spent);
            if matches!(ran, Ran::Waits(_)) {
                self.waits.put_back(job);
                continue;
            }
            reached(Hook::WaitEnded);
            self.waits.remove(job.owner(), turn.tables);
            if let Job::Own(link) = job {
                self.sessions.unpark(link, turn.now.mono);
            }
            self.work.deadline.get_or_insert(turn.now.mono + self.timing.request);
            self.work.is_left |= matches!(ran, Ran::Elsewhere);
        }
        false
    }

    /// Suspends the blocking commands of a member whose link has closed, including those that have not blocked yet.
    /// Their clients may be gone too.
    pub(super) fn suspend_waits(&mut self, member: NodeId) {
        self.waits.on_silenced(member);
        self.inbox.on_silenced(member);
    }

    /// Drops a member's suspended commands when it forwards a new request. On a new link, a member first resends all
    /// blocking commands that it still has.
    #[inline]
    pub(super) fn on_new_request(&mut self, member: NodeId, tables: &Tables) {
        if self.waits.is_silenced(member) {
            self.waits.remove_suspended(member, tables);
            self.inbox.remove_suspended(member);
        }
    }

    /// Handles a blocking command that a member has resent, and that this leader has already accepted.
    pub(super) fn on_repeated(
        &mut self,
        tag: Tag,
        is_behind: bool,
        again: &Patience,
        tables: &Tables,
    ) {
        let parked = self.waits.renew(Owner::Member(tag), again.is_over, tables);
        let is_parked = parked.is_some();
        let forwarded = match parked {
            Some(Job::Forwarded(forwarded)) => Some(&mut **forwarded),
            Some(Job::Own(_)) | None => self.inbox.find(tag),
        };
        let Some(forwarded) = forwarded else { return };
        forwarded.is_behind |= is_behind;
        forwarded.is_suspended = false;
        forwarded.patience.iter_mut().for_each(|patience| patience.is_over |= again.is_over);
        if let Some(memo) = forwarded
            .patience
            .as_ref()
            .and_then(|patience| patience.memo.clone())
            .filter(|_| is_parked)
        {
            self.tell_waits(tag, &memo);
        }
    }

    fn tell_waits(&mut self, tag @ Tag { member, incarnation, number }: Tag, memo: &[u8]) {
        if member == GUEST {
            return self.tell_guest_waits(tag, memo);
        }
        self.post.send(member, &Message::Waits { incarnation, number, memo });
    }
}
