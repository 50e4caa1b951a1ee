//! Replies on their way to clients: who gets which, when they may leave, and how much memory they may hold.

use crate::{
    Action, LinkId, Node,
    client::{Input, state::Client},
    conn::{Connection, Ticket, Wait},
    reply_to::ReplyTo,
};
use base::{
    probe::{Hook, Mutant, planted, reached},
    proto::reply::ReplyWriter,
    time::{Earliest, Instant, Millis, Now},
};
use data::command::op::Answer;

/// How often a client that does not read is looked at.
const WATCH: Millis = Millis(1000);

/// A client whose requests wait because it does not read its replies.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Watch {
    pub(crate) link: LinkId,
    /// The result of [`passed`] at the last look, and since when it is the same.
    pub(crate) passed: u64,
    pub(crate) since: Instant,
    pub(crate) look_at: Instant,
}

impl Watch {
    pub(crate) fn new(now: Now, link: LinkId, connection: &Connection) -> Self {
        let passed = passed(connection);
        Self { link, passed, since: now.mono, look_at: now.mono + WATCH }
    }
}

/// Bytes of replies that a client has read and of requests that it has sent: while the sum grows, the
/// client is alive.
fn passed(connection: &Connection) -> u64 {
    connection.written() + connection.unparsed() as u64
}

/// A client whose buffers have grown too large in this turn.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Overfull {
    link: LinkId,
    /// The buffers of all clients together are over their limit.
    all: bool,
}

impl Node {
    /// Hands the answer to an operation to whoever it is for.
    pub(crate) fn deliver_answer(&mut self, now: Now, origin: ReplyTo, answer: Answer<'static>) {
        match origin {
            ReplyTo::Client { link, ticket } => {
                self.count_answer(now, link, ticket, std::slice::from_ref(&answer));
                self.reply(link, ticket, |writer| answer.write(writer));
            }

            ReplyTo::Eviction { size, .. } => self.capacity.eviction.on_answer(now, size, &answer),

            ReplyTo::Part { fan_out, index } => {
                if let Some(joined) = self.clients.fan_outs.on_part(fan_out, index, answer) {
                    self.count_answer(now, joined.link, joined.ticket, joined.answers());
                    if let Some(counts) = joined.counts() {
                        self.admin.stats.count_each(now.mono, &mut self.admin.observer, &counts);
                    }
                    self.reply(joined.link, joined.ticket, |writer| joined.write(writer));
                }
            }
        }
    }

    /// Counts answers for INFO: how long the client waited, and whether keys were found.
    pub(crate) fn count_answer(
        &mut self,
        now: Now,
        link: LinkId,
        ticket: Ticket,
        answers: &[Answer<'_>],
    ) {
        if let Some(Client { asked, .. }) = self.clients.table.get_mut(link) {
            let absence = self.admin.stats.load.on_answered(now.mono, asked, ticket);
            self.admin.stats.traffic.on_answers(absence, answers);
        }
    }

    /// Writes a reply, if the client is still connected.
    pub(crate) fn reply(
        &mut self,
        link: LinkId,
        ticket: Ticket,
        write: impl FnOnce(&mut ReplyWriter<'_>),
    ) {
        let Some(Client { connection, .. }) = self.clients.table.get_mut(link) else { return };
        let before = connection.buffered();
        if connection.reply(ticket, &self.setup.limits, write) {
            self.on_replies_given(link, before);
        }
    }

    /// A connection that held so many bytes `before` has got replies.
    pub(crate) fn on_replies_given(&mut self, link: LinkId, before: usize) {
        let Some(Client { connection, .. }) = self.clients.table.get(link) else { return };
        let after = connection.buffered();
        self.clients.buffered = self.clients.buffered + after - before;
        let all = self.clients.buffered > self.setup.limits.buffers_total && after > before;
        if all || connection.is_paused() {
            // It is not closed here, for the caller may have more replies for it.
            self.clients.overfull.push(Overfull { link, all });
        }
        if connection.can_resume() {
            self.clients.resumable.push_back(link);
        }
        self.clients.table.mark_dirty(link);
        if self.clients.answered.last() != Some(&link) {
            self.clients.answered.push(link);
        }
    }

    /// Frees memory if all buffers together are too large, and watches clients that don't read.
    fn limit_buffers(&mut self, now: Now) {
        for Overfull { link, all } in std::mem::take(&mut self.clients.overfull) {
            if all {
                self.free_buffers();
            }
            self.watch(now, link);
        }
    }

    /// While the buffers of all clients together are over their limit, closes the client with the
    /// largest ones.
    pub(crate) fn free_buffers(&mut self) {
        while self.clients.buffered > self.setup.limits.buffers_total {
            let clients = self
                .clients
                .table
                .iter()
                .map(|(link, client)| (client.connection.buffered(), link));
            let Some((bytes, link)) = clients.max() else { return };
            tracing::warn!(
                link = link.0,
                bytes,
                "client closed: the buffers of all clients are full, and it holds most of them"
            );
            self.close_client(link);
        }
    }

    /// Watches a client whose requests wait until it reads its replies.
    pub(crate) fn watch(&mut self, now: Now, link: LinkId) {
        if let Some(Client { connection, .. }) = self.clients.table.get(link)
            && connection.may_stall()
            && self.clients.slow_readers.iter().all(|watched| watched.link != link)
        {
            reached(Hook::ClientPaused);
            self.clients.slow_readers.push(Watch::new(now, link, connection));
        }
    }

    /// Closes clients that have read nothing for too long.
    fn run_watch(&mut self, now: Now) {
        let mut stalled = Vec::new();
        let (links, patience) = (&self.clients.table, self.setup.limits.output_stall);
        self.clients.slow_readers.retain_mut(|watch| {
            let Some(Client { connection, .. }) = links.get(watch.link) else { return false };
            if watch.look_at > now.mono {
                return true;
            }
            watch.look_at = now.mono + WATCH.min(patience);
            if passed(connection) != watch.passed || connection.output().is_empty() {
                (watch.passed, watch.since) = (passed(connection), now.mono);
            } else if watch.since + patience <= now.mono {
                stalled.push(watch.link);
            }
            connection.may_stall()
        });
        for link in stalled {
            tracing::warn!(link = link.0, "client closed: it does not read its replies");
            self.admin.stats.stalled += 1;
            self.close_client(link);
        }
    }

    /// Releases replies that waited for the disk.
    pub(crate) fn release(&mut self, now: Now) {
        let mut waiting = std::mem::take(&mut self.clients.held);
        let (group_commit, completed) = (&self.replica.group_commit, self.checkpoint.completed());
        let is_over = |wait: Wait| match wait {
            Wait::Durable(batch) => group_commit.is_durable(batch),
            Wait::Saved(count) => count <= completed,
        };
        let (links, watched, answered) =
            (&mut self.clients.table, &mut self.clients.slow_readers, &mut self.clients.answered);
        let buffered = &mut self.clients.buffered;
        waiting.retain(|link| {
            let Some(Client { connection, waits, .. }) = links.get_mut(*link) else {
                return false;
            };
            // Released replies move to another buffer.
            let before = connection.buffered();
            let released = connection.release(is_over);
            *buffered = *buffered + connection.buffered() - before;
            answered.push(*link);
            *waits = connection.is_held();
            let still = *waits;
            if released {
                links.mark_dirty(*link);
                // The client could not read them before, so it gets its full time from now on.
                watched.iter_mut().filter(|w| w.link == *link).for_each(|w| w.since = now.mono);
            }
            still
        });
        self.clients.held = waiting;
    }

    /// Closes a client's link.
    pub(crate) fn close_client(&mut self, link: LinkId) {
        self.forget_client(link);
        self.actions.push_back(Action::Close(link));
    }

    /// A client's link is gone.
    pub(crate) fn forget_client(&mut self, link: LinkId) {
        self.forget_inquiries(link);
        if let Some(client) = self.clients.table.remove(link) {
            self.clients.buffered -=
                if planted(Mutant::BuffersKept) { 0 } else { client.connection.buffered() };
            self.clients.slow_readers.retain(|watched| watched.link != link);
        }
    }

    /// See [`Node::output`].
    #[inline]
    pub(crate) fn client_output(&self, link: LinkId) -> [&[u8]; 3] {
        match self.clients.table.get(link) {
            Some(Client { connection, .. })
                if !self.clients.accounts.admission.holds() || connection.serves_only_pages() =>
            {
                connection.output_parts()
            }
            Some(_) | None => [&[]; 3],
        }
    }

    /// See [`Node::consume`].
    pub(crate) fn consume_of_client(&mut self, link: LinkId, count: usize) {
        let Some(Client { connection, .. }) = self.clients.table.get_mut(link) else { return };
        self.admin.stats.traffic.on_sent(count);
        let (before, waited) = (connection.buffered(), !connection.can_resume());
        connection.consume(count);
        // Replies that were held back may have moved into the output.
        self.clients.buffered = self.clients.buffered + connection.buffered() - before;
        if !connection.is_backed_up(&self.setup.limits) {
            self.strong.unblock(link);
        }
        if waited && connection.can_resume() {
            self.clients.resumable.push_back(link);
        }
        if connection.is_finished() {
            let action =
                if connection.has_ended() { Action::Close(link) } else { Action::HangUp(link) };
            self.forget_client(link);
            self.actions.push_back(action);
        }
    }

    /// See [`Node::wants_read`].
    pub(crate) fn reads_client(&self, link: LinkId) -> bool {
        match self.clients.table.get(link) {
            // It may be from the very peer that operations in progress wait for.
            Some(Client { fresh: true, .. }) if !planted(Mutant::HelloNotRead) => true,
            Some(Client { connection, .. }) => {
                (connection.wants_read() || connection.reads_ahead(self.room_ahead()))
                    && !self.holds_clients()
            }
            None => false,
        }
    }

    /// How many bytes are kept for a client that sends without reading its replies. It is a share of
    /// what is free, so that there is room for others however many do that, and for a buffer that has to
    /// double.
    const fn room_ahead(&self) -> usize {
        self.setup.limits.buffers_total.saturating_sub(self.clients.buffered) / 8
    }

    /// Bytes have come from a client, or from a link that has not shown yet whose it is.
    pub(crate) fn read_client(&mut self, now: Now, link: LinkId, bytes: &[u8]) {
        match self.clients.table.get(link) {
            Some(Client { fresh: true, .. }) if !bytes.is_empty() => {
                self.identify(now, link, bytes)
            }
            Some(_) => self.run_client(now, link, Input::Bytes(bytes)),
            None => {}
        }
    }

    /// Goes on with clients that have read enough of their replies.
    pub(crate) fn resume_clients(&mut self, now: Now) {
        for _ in 0..self.clients.resumable.len() {
            // The requests of all of them could make a batch that is too large for the log.
            if self.holds_clients() {
                break;
            }
            let Some(link) = self.clients.resumable.pop_front() else { break };
            self.run_client(now, link, Input::Resume);
        }
    }

    /// Whether a client or a background job can go on at once.
    pub(crate) fn can_resume_clients(&self) -> bool {
        let can_resume = !self.clients.resumable.is_empty() || self.clients.scripts.has_waiting();
        (can_resume && !self.holds_clients()) || self.can_run_background()
    }

    /// The node stops: clients get the replies to what they have sent.
    pub(crate) fn shut_clients(&mut self, now: Now) {
        let clients: Vec<LinkId> = self.clients.table.iter().map(|(link, _)| link).collect();
        for link in clients {
            self.run_client(now, link, Input::Shutdown);
        }
    }

    /// Whether a client has yet to get a reply.
    pub(crate) fn owes_clients(&self) -> bool {
        let mut connections = self.clients.table.iter().map(|(_, client)| &client.connection);
        connections.any(|connection| !connection.output().is_empty() || connection.is_held())
    }

    pub(crate) fn end_turn_of_clients(&mut self, now: Now) {
        self.limit_buffers(now);
        while let Some(link) = self.clients.answered.pop() {
            self.note_ended(now, link);
        }
    }

    pub(crate) fn run_client_timers(&mut self, now: Now) {
        self.run_watch(now);
        self.close_strangers(now);
        self.look_for_pauses(now);
    }

    pub(crate) fn note_client_timers(&self, due: &mut Earliest) {
        self.clients.slow_readers.iter().for_each(|watched| due.add(watched.look_at));
        due.maybe(self.next_look());
        due.maybe(self.clients.waits.next_timer());
        due.maybe(self.clients.locates.next_timer());
        due.maybe(self.clients.sleeps.next_timer());
        due.maybe(self.clients.strangers.next_timer());
        due.maybe(self.clients.accounts.admission.next_timer());
    }
}
