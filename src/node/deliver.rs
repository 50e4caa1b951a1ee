//! The end of a turn: answers go to clients, and frames to the other members.

use crate::{LinkId, Node, conn::Ticket, links::End, peers::Service, reply_to::ReplyTo};
use base::{
    buffer::move_bytes,
    probe::{Hook, Mutant, planted, reached},
    proto::reply::ReplyWriter,
    time::Now,
};
use data::command::op::Answer;

/// A client whose buffers have grown too large in this turn.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Overfull {
    link: LinkId,
    /// The buffers of all clients together are over their limit.
    all: bool,
}

impl Node {
    /// The inputs of a turn are over: sends the questions that its requests need, all at once. Part of
    /// [`crate::turn::finish_turn`].
    pub fn end_inputs(&mut self, now: Now) {
        let now = self.peers.clock.read(now);
        self.observer.on_turn(now);
        self.checkpoint.keep_fresh(now, self.limits.checkpoint_rest);
        self.watch_disk(now);
        self.maybe_heard(now);
        if self.membership.due_at.is_some() {
            self.run_membership(now);
        }
        if self.peers.service != Service::Full {
            self.run_relays(now);
        }
        if self.observer.settings.memory_max > 0 || self.capacity.eviction.due_at.is_some() {
            self.evict(now);
        }
        self.end_turn_of_strong(now);

        let (quorum, mut ctx) = self.quorum(now);
        quorum.end_turn(&mut ctx);
        self.maybe_whole(now);
        self.restart_repair_of_new_voters(now);
        self.maybe_rejoin();
        self.maybe_start_disaster(now);
        self.run_waits(now);
        self.run_locates(now);
        self.run_sleeps(now);
        if !planted(Mutant::UsersNotReread) {
            self.read_changed_users(now);
        }
        self.run_admission(now);
        self.run_catch_up(now);
        self.expect_expiry(now);
        self.deliver(now);
        self.end_turn_of_scripts(now);
        self.note_peer_logs(now, false);
    }

    /// Answers finished requests, and moves frames for other members into their links.
    fn deliver(&mut self, now: Now) {
        for (origin, answer) in self.quorum.take_outcomes() {
            self.deliver_answer(now, origin, answer);
        }
        self.limit_buffers(now);
        while let Some(link) = self.answered.pop() {
            self.note_ended(now, link);
        }
        self.send_frames(now);
    }

    /// Hands the answer to an operation to whoever it is for.
    pub(crate) fn deliver_answer(&mut self, now: Now, origin: ReplyTo, answer: Answer<'static>) {
        match origin {
            ReplyTo::Client { link, ticket } => {
                self.count_answer(now, link, ticket, std::slice::from_ref(&answer));
                self.reply(link, ticket, |writer| answer.write(writer));
            }

            ReplyTo::Eviction { size, .. } => self.capacity.eviction.on_answer(now, size, &answer),

            ReplyTo::Part { fan_out, index } => {
                if let Some(joined) = self.fan_outs.on_part(fan_out, index, answer) {
                    self.count_answer(now, joined.link, joined.ticket, joined.answers());
                    if let Some(counts) = joined.counts() {
                        self.stats.count_each(now.mono, &mut self.observer, &counts);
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
        if let Some(End::Client { asked, .. }) = self.links.end_mut(link) {
            let absence = self.stats.load.on_answered(now.mono, asked, ticket);
            self.stats.traffic.on_answers(absence, answers);
        }
    }

    /// Writes a reply, if the client is still connected.
    pub(crate) fn reply(
        &mut self,
        link: LinkId,
        ticket: Ticket,
        write: impl FnOnce(&mut ReplyWriter<'_>),
    ) {
        let Some(End::Client { connection, .. }) = self.links.end_mut(link) else { return };
        let before = connection.buffered();
        if connection.reply(ticket, &self.limits, write) {
            self.on_replies_given(link, before);
        }
    }

    /// A connection that held so many bytes `before` has got replies.
    pub(crate) fn on_replies_given(&mut self, link: LinkId, before: usize) {
        let Some(End::Client { connection, .. }) = self.links.end(link) else { return };
        let after = connection.buffered();
        self.buffered = self.buffered + after - before;
        let all = self.buffered > self.limits.buffers_total && after > before;
        if all || connection.is_paused() {
            // It is not closed here, for the caller may have more replies for it.
            self.overfull.push(Overfull { link, all });
        }
        if connection.can_resume() {
            self.resumable.push_back(link);
        }
        self.links.mark_dirty(link);
        if self.answered.last() != Some(&link) {
            self.answered.push(link);
        }
    }

    /// Frees memory if all buffers together are too large, and watches clients that don't read.
    fn limit_buffers(&mut self, now: Now) {
        for Overfull { link, all } in std::mem::take(&mut self.overfull) {
            if all {
                self.free_buffers(now);
            }
            self.watch(now, link);
        }
    }

    /// Moves questions and answers for other members into their links, and notes links whose stream has
    /// grown. If the outbox of a peer has overflowed, its link is closed and the session ends.
    pub(crate) fn send_frames(&mut self, now: Now) {
        let (mut behind, position) = (Vec::new(), self.position());
        for peer in self.peers.iter_mut() {
            let grown = !peer.asks.is_empty() || peer.outbox.has_unsent();
            if (grown || peer.outbox.is_behind())
                && let Some(link) = peer.link().filter(|_| peer.live)
                && let Some(open) = self.links.peer_mut(link)
            {
                peer.logs.tell_asked(position, open.out.tail());
                move_bytes(&mut peer.asks, open.out.tail());
                if peer.outbox.is_behind() {
                    behind.push((peer.id, link));
                } else {
                    self.links.mark_dirty(link);
                }
            }
            if !peer.says.is_empty()
                && let Some(link) = peer.inbound
                && let Some(open) = self.links.peer_mut(link)
            {
                peer.logs.tell_said(position, open.out.tail());
                open.out.extend(&peer.says);
                self.links.mark_dirty(link);
            }
            peer.asks.clear();
            peer.says.clear();
        }
        for (id, link) in behind {
            tracing::warn!(peer = %self.members.name(id), "peer too far behind: a repair pass sends what it lacks");
            reached(Hook::Behind);
            self.stats.behind += 1;
            self.close(now, link);
        }
    }
}
