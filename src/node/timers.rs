//! The node's timers.

use crate::Node;
use base::time::{Earliest, Instant, Now};

impl Node {
    pub(crate) fn run_timers(&mut self, now: Now) {
        self.run_link_timers(now);
        self.check_clock(now);
        self.run_client_timers(now);
        if self.stopping.draining.is_some_and(|until| until <= now.mono) {
            self.stopping.overdue = true;
        }
    }

    /// The next time that [`Node::run_timers`] has something to do. Asked after each turn.
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        self.note_link_timers(&mut due);
        self.note_client_timers(&mut due);
        due.maybe(self.stopping.draining.filter(|_| !self.stopping.overdue));
        due.maybe(self.strong.next_timer());
        due.maybe(self.quorum.next_deadline());
        due.maybe(self.capacity.eviction.due_at);
        due.get()
    }

    pub(crate) fn tick(&mut self, now: Now) {
        self.log_obstacle(now);
        self.log_reach(now);
        self.run_horizon(now);

        if self.quorum.next_deadline().is_some_and(|deadline| deadline <= now.mono) {
            let refusal = self.voting.recovery.refusal(&self.peers, "no majority answered in time");
            let (quorum, mut ctx) = self.quorum(now);
            quorum.expire(&mut ctx, &refusal);
        }
    }
}
