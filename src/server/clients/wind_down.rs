//! Stops handing out jobs to clients a moment before they are closed (`docs/internals/requests.md#planned-closes`).
//!
//! Many workers take a job with one request, and record it with a second one, often on another connection. If their
//! connections close in between, the job is lost. A crash can do that, but a stop or a change of role need not. So
//! those begin with a *wind-down*, in which the blocked pops of the clients are withdrawn, and new ones are held. All
//! other requests are served as usual.

use crate::connections::{
    Connection, Connections,
    jobs::{Jobs, RECORDING_MAX},
    state::Client,
};
use base::{
    probe::{Mutant, planted},
    time::{Instant, Millis},
};
use driver::LinkId;
use strong::Engine;

/// The deadlines of a wind-down. Each client's part is in its [`Jobs`].
#[derive(Clone, Copy, Debug, Hash)]
pub struct WindDown {
    /// When to check next whether the clients may be closed.
    due_at: Instant,
    /// When they are closed even if a pop is still under way, as it is without a leader.
    ends_by: Instant,
}

impl WindDown {
    /// Begins a wind-down of the clients on `links` that lasts for `span`, and at most for twice as long. Also returns
    /// the clients whose pops the caller must withdraw.
    ///
    /// Returns `None` if none of them is taking a job, or has taken one within `span`. They can then be closed at once.
    pub fn begin(
        now: Instant,
        span: Millis,
        links: &[LinkId],
        table: &mut Connections,
        strong: &Engine,
    ) -> Option<(Self, Vec<LinkId>)> {
        let may_have_job = |Client { connection, jobs, .. }: &Client| {
            let is_taking =
                connection.has_open() && connection.last().is_some_and(|last| last.may_take_job());
            is_taking || jobs.taken_at.is_some_and(|at| now < at + span)
        };
        let is_needed = links.iter().filter_map(|link| table.get(*link)).any(may_have_job);
        if !is_needed || planted(Mutant::ClosesWithoutWindDown) {
            return None;
        }

        let wind_down = Self { due_at: now + span, ends_by: now + span + span };
        let mut withdrawn = Vec::new();
        for &link in links {
            table.change(link, |client| {
                wind_down.include(&mut client.jobs);

                // A withdrawn pop gets no reply, so no other request may be waiting for one, or start behind it.
                let connection = &mut client.connection;
                let is_alone = connection.replies.places() == 1 && !connection.is_closing();
                if is_alone && strong.sessions.has_only_blocking_pop(link) {
                    connection.pause_until_answered();
                    withdrawn.push(link);
                }
            });
        }
        Some((wind_down, withdrawn))
    }

    /// Lets a client take part, for example one that has just connected.
    pub fn include(&self, jobs: &mut Jobs) {
        jobs.closes_at = jobs.closes_at.max(Some(self.due_at));
    }

    /// Whether the clients may be closed now. They are closed together, because a worker that loses one connection may
    /// drop all the others.
    pub fn poll_ended(&mut self, now: Instant, table: &Connections) -> bool {
        if now < self.due_at {
            return false;
        }
        let closes_at = |Client { connection, jobs, .. }: &Client| {
            let closes_at = jobs.closes_at?;
            Some(if is_popping(connection) { now + RECORDING_MAX } else { closes_at })
        };
        let latest = table.iter().filter_map(|(_, client)| closes_at(client)).max();
        self.due_at = latest.unwrap_or(now).min(self.ends_by);
        self.due_at <= now
    }

    /// Extends the wind-down by `span`, for which the node was busy and has served nobody.
    pub fn postpone(&mut self, span: Millis) {
        self.due_at = self.due_at + span;
        self.ends_by = self.ends_by + span;
    }

    pub const fn next_timer(&self) -> Instant {
        self.due_at
    }
}

/// Whether the client's last request is a pop that has no reply yet.
fn is_popping(connection: &Connection) -> bool {
    connection.has_open() && connection.last().is_some_and(|last| last.pops)
}
