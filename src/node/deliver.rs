//! The end of a turn: answers go to clients, and frames to the other members.

use crate::{Node, ctx::ctx, peers::Service};
use base::{
    probe::{Mutant, planted},
    time::Now,
};

impl Node {
    /// The inputs of a turn are over: sends the questions that its requests need, all at once. Part of
    /// [`crate::turn::finish_turn`].
    pub fn end_inputs(&mut self, now: Now) {
        let now = self.peers.clock.read(now);
        self.admin.observer.on_turn(now);
        self.checkpoint.keep_fresh(now, self.setup.limits.checkpoint_rest);
        self.watch_disk(now);
        if self.voting.poll_heard(now.mono, &self.peers) {
            self.begin_voting(now);
        }
        if self.membership.due_at.is_some() {
            self.run_membership(now);
        }
        if self.peers.service != Service::Full {
            self.run_relays(now);
        }
        if self.admin.observer.settings.memory_max > 0 || self.capacity.eviction.due_at.is_some() {
            self.evict(now);
        }
        self.end_turn_of_strong(now);

        self.quorum.end_turn(&mut ctx!(self, now));
        self.removal.maybe_whole(&mut ctx!(self, now));
        self.run_recovery(now);
        self.run_waits(now);
        self.run_locates(now);
        self.run_sleeps(now);
        if !planted(Mutant::UsersNotReread) {
            self.read_changed_users(now);
        }
        self.run_admission(now);
        self.run_catch_up(now);
        self.removal.expect_expiry(now.mono, &self.replica.store);
        self.deliver(now);
        self.end_turn_of_scripts(now);
        self.peers.logs.note(now, &mut self.replica.group_commit, false);
    }

    /// Answers finished requests, and moves frames for other members into their links.
    fn deliver(&mut self, now: Now) {
        for (origin, answer) in self.quorum.take_outcomes() {
            self.deliver_answer(now, origin, answer);
        }
        self.end_turn_of_clients(now);
        self.send_frames(now);
    }
}
