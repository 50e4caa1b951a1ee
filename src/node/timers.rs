//! The node's timers.

use crate::{Action, Node, ctx::exchange, peers::timers::Due};
use base::{
    members::Votes,
    time::{Earliest, Instant, Now},
};

impl Node {
    pub(crate) fn run_timers(&mut self, now: Now) {
        self.run_link_timers(now);
        self.peers.check_clock(now);
        self.run_client_timers(now);
        if self.stopping.draining.is_some_and(|until| until <= now.mono) {
            self.stopping.overdue = true;
        }
    }

    fn run_link_timers(&mut self, now: Now) {
        let pings = self.peers.pings_until(now.mono, &self.setup.timing);
        for id in self.members.peers().collect::<Votes>().iter(self.peers.ids) {
            let (position, is_apart) =
                (self.voting.position(&self.replica.group_commit), self.is_apart());
            let ctx = &mut exchange!(self, now);
            match ctx.run_timers(id, pings, position, is_apart) {
                Due::Nothing => {}
                Due::Dial => self.actions.push_back(Action::Dial(id)),
                Due::GaveUp => self.clients.accounts.admission.on_silence(),
                Due::Silent(link) => {
                    self.clients.accounts.admission.on_silence();
                    self.close(now, link);
                }
                Due::Talk { link, is_pinged, repairs } => {
                    if is_pinged {
                        self.removal.look_at_watermark(ctx, &self.voting.recovery);
                        ctx.tell_watermark(id, link, false);
                    }
                    if repairs {
                        ctx.start_repair(id, link);
                    }
                }
            }
        }
        for link in self.links.silent(now.mono, self.setup.timing.silence) {
            tracing::debug!(link = link.0, "node connection closed: nothing was heard on it");
            self.close(now, link);
        }
    }

    /// The next time that [`Node::run_timers`] has something to do. Asked after each turn.
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        self.peers.note_timers(&self.links, &self.setup.timing, &mut due);
        due.maybe(self.voting.next_timer());
        due.maybe(self.membership.due_at);
        due.maybe(self.removal.next_timer());
        due.maybe(self.rounds.next_timer());
        self.note_client_timers(&mut due);
        due.maybe(self.stopping.draining.filter(|_| !self.stopping.overdue));
        due.maybe(self.strong.next_timer());
        due.maybe(self.quorum.next_deadline());
        due.maybe(self.capacity.eviction.due_at);
        due.get()
    }

    pub(crate) fn tick(&mut self, now: Now) {
        if let Some(obstacle) = self.voting.recovery.new_obstacle(&self.peers, now.mono) {
            tracing::warn!("all databases but 2 are stuck: {obstacle}");
        }
        let is_stopping = self.stopping.draining.is_some();
        if self.votes() && !is_stopping && !self.capacity.disk.is_cut_off {
            let patience = self.setup.timing.silence;
            self.admin.observer.reach.look(now.mono, &self.members, &self.peers, patience);
        }
        let (rounds, ctx, parts) = &mut self.rounds(now);
        rounds.run(ctx, parts, is_stopping);

        if self.quorum.next_deadline().is_some_and(|deadline| deadline <= now.mono) {
            let refusal = self.voting.recovery.refusal(&self.peers, "no majority answered in time");
            let (quorum, mut ctx) = self.quorum(now);
            quorum.expire(&mut ctx, &refusal);
        }
    }
}
