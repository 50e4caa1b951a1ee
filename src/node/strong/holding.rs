//! Long work: a request during which the leader is silent, and serves nobody else.
//!
//! The leader tells its followers first, so that they elect no other. For most such work the notice is for
//! [`LONG_WORK`]. A command on whole collections gets as long as it needs, and a second notice says when it is over.
//! Its result may be built afterwards, over many turns. The time of such a command counts for no request's deadline.

use super::{
    engine::{Engine, LONG_WORK, Turn},
    inbox::Job,
    long::{Held, Long, Needs},
    message::Message,
    settle::Spent,
};
use base::{
    record::NodeId,
    time::{Instant, Millis},
};
use data::tx::Tx;

/// A sixth of what a processor goes through in ZUNIONSTORE, the slowest. Too much time costs little, for the second
/// notice ends it. With too little, a busy machine would depose one leader after the other.
const KEYS_PER_MS: u64 = 250;
/// No notice is for longer.
const SILENCE_MAX: Millis = Millis(260_000);

impl Needs {
    /// How long the leader may be silent for it. None if it is not.
    fn silence(&self) -> Option<Millis> {
        let span = Millis(LONG_WORK.0 + self.keys as u64 / KEYS_PER_MS);
        self.staged.is_none().then_some(span.min(SILENCE_MAX))
    }
}

impl Engine {
    /// How long the next turn may take, if it does long work.
    pub(crate) fn silence_ahead(&self) -> Option<Millis> {
        self.work.long.as_ref()?.needs.silence()
    }

    /// Whether one request holds up all others.
    pub(crate) const fn holds_up(&self) -> bool {
        self.work.long.is_some()
    }

    pub(super) fn is_staging(&self) -> bool {
        self.work.long.as_ref().is_some_and(|long| long.needs.staged.is_some())
    }

    /// When long work can go on. Pieces are made as fast as a majority takes them.
    pub(super) fn long_due(&self) -> Option<Instant> {
        let long = self.work.long.as_ref()?;
        let behind = self.raft.size_after(self.raft.commit().min(self.raft.durable()));
        let has_room = self.is_serving() && behind <= self.limits.entries_window / 2;
        (long.needs.staged.is_none() || has_room).then_some(long.at)
    }

    /// The first request of a job has turned out to be long work.
    pub(super) fn put_off(&mut self, turn: &mut Turn<'_>, job: Job, needs: Needs) {
        match needs.silence() {
            Some(span) if needs.keys > 0 => self.announce(turn, span),
            Some(span) => {
                let (until, term) = (turn.now.mono + span, self.raft.term());
                for (member, ..) in self.raft.followers().collect::<Vec<_>>() {
                    self.post.send(member, &Message::Busy { term });
                    self.raft.on_sign_of_life(until, member, turn.rng);
                }
            }
            None => {}
        }
        // The notice must leave first, at the end of this turn.
        self.work.long = Some(Long { job, needs, at: turn.now.mono + Millis(1) });
    }

    /// Does the long work that is due, or builds a piece of its result.
    pub(super) fn do_long_work(&mut self, turn: &mut Turn<'_>, spent: &mut Spent) {
        self.work.held.is_open &= self.raft.leads() == Some(self.work.held.term);
        let is_due = self.long_due().is_some_and(|at| at <= turn.now.mono);
        let has_ended = self.work.held.is_open && self.silence_ahead().is_none();
        if has_ended || (is_due && self.is_staging()) {
            self.announce(turn, Millis(0));
        }
        let Some(mut long) = self.work.long.take_if(|_| is_due) else { return };
        if let Some(staged) = long.needs.staged.as_mut().filter(|staged| !staged.is_built()) {
            let Some(mode) = self.leader_mode() else { return };
            let changes = &mut self.work.changes;
            staged.build(&mut Tx::new(turn.tables, changes, turn.rng, mode, turn.now.wall_ms));
            self.work.long = Some(long);
            return;
        }
        self.work.granted = long.needs;
        self.work.is_left |= self.work.held.is_open;
        // The disk can't report meanwhile.
        self.unwritten_since.take_if(|_| self.work.held.is_open);
        self.lua.set_long(true);
        self.run_job(turn, long.job, spent);
        self.lua.set_long(false);
        self.work.granted = Needs::default();
    }

    /// Says that requests were held up until now, and that this leader may be silent for so much longer.
    fn announce(&mut self, turn: &mut Turn<'_>, span: Millis) {
        let (term, until) = (self.raft.term(), turn.now.mono + span);
        self.work.held = Held { term, until: Some(until), is_open: span.0 > 0 };
        for (member, ..) in self.raft.followers().collect::<Vec<_>>() {
            self.post.send(member, &Message::Holds { term, span });
            self.raft.expect_at(until + LONG_WORK, member, turn.rng);
        }
    }

    /// The leader has said that. Returns how long it may be silent.
    pub(super) fn on_holds(&mut self, turn: &mut Turn<'_>, leader: NodeId, span: Millis) -> Millis {
        let span = span.min(SILENCE_MAX);
        let (term, until) = (self.raft.term(), turn.now.mono + span);
        self.work.held = Held { term, until: Some(until), is_open: false };
        self.raft.expect_at(until, leader, turn.rng);
        span
    }

    /// Whether no request is overdue yet, because the leader has held them all up.
    pub(crate) fn is_held_up(&mut self, now: Instant) -> bool {
        let Held { term, until: Some(until), .. } = &mut self.work.held else { return false };
        if *term != self.raft.term() || self.raft.leader().is_none() {
            *until = now.min(*until);
        }
        now < *until + self.timing.request
    }
}
