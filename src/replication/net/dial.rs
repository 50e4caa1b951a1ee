//! Dialing: whom a node connects to, and the state of its attempts.

use base::{
    limits::Timing,
    record::NodeId,
    rng::Rng,
    shards::ShardId,
    time::{Instant, Millis},
};

/// Whom a node dials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Target {
    /// Another member of the node's own cluster or shard.
    Member(NodeId),
    /// Whichever member of this shard the node currently tries, in its search for the leader.
    Shard(ShardId),
}

/// Keeps one connection to a target open. `C` is what the owner stores about an open connection.
#[derive(Clone, Debug, Hash)]
pub struct Dialer<C>(State<C>);

#[derive(Clone, Debug, Hash)]
enum State<C> {
    /// The target is to be dialed at this time.
    Waiting {
        until: Instant,
    },
    /// The driver is connecting, and has failed unless it succeeds by this time.
    Connecting {
        until: Instant,
    },
    Connected(C),
}

/// What the owner of a [`Dialer`] has to do.
#[derive(Debug, PartialEq, Eq)]
pub enum DialStep<'a, C> {
    /// Nothing, until this time.
    Wait(Instant),
    /// Ask the driver to connect, and call [`Dialer::handle_dialing`]. Or postpone that with [`Dialer::retry_at`].
    Dial,
    /// The driver has not connected in time: call [`Dialer::retry_at`].
    TimedOut,
    /// Ping the other side, and check that it is alive.
    Connected(&'a mut C),
}

/// The pause before a member is dialed again. It doubles with each failure.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct Backoff {
    failures: u32,
}

impl<C> Dialer<C> {
    /// Creates a dialer that wants to dial at once.
    pub const fn new(now: Instant) -> Self {
        Self(State::Waiting { until: now })
    }

    pub fn poll(&mut self, now: Instant) -> DialStep<'_, C> {
        match &mut self.0 {
            State::Waiting { until } | State::Connecting { until } if now < *until => {
                DialStep::Wait(*until)
            }
            State::Waiting { .. } => DialStep::Dial,
            State::Connecting { .. } => DialStep::TimedOut,
            State::Connected(connection) => DialStep::Connected(connection),
        }
    }

    /// Returns when the next attempt starts or the current one times out, or `None` while connected.
    pub const fn poll_timeout(&self) -> Option<Instant> {
        match self.0 {
            State::Waiting { until } | State::Connecting { until } => Some(until),
            State::Connected(_) => None,
        }
    }

    /// Records that the driver is connecting, and has time until `deadline`.
    pub fn handle_dialing(&mut self, deadline: Instant) {
        self.0 = State::Connecting { until: deadline };
    }

    pub fn handle_open(&mut self, connection: C) {
        self.0 = State::Connected(connection);
    }

    /// Forgets the connection or the current attempt, and dials again at `time`.
    pub fn retry_at(&mut self, time: Instant) {
        self.0 = State::Waiting { until: time };
    }

    /// Skips the rest of the pause before the next attempt.
    pub fn hurry(&mut self, now: Instant) {
        if let State::Waiting { until } = &mut self.0 {
            *until = now.min(*until);
        }
    }

    pub const fn is_connecting(&self) -> bool {
        matches!(self.0, State::Connecting { .. })
    }

    pub const fn connection(&self) -> Option<&C> {
        if let State::Connected(connection) = &self.0 { Some(connection) } else { None }
    }

    pub const fn connection_mut(&mut self) -> Option<&mut C> {
        if let State::Connected(connection) = &mut self.0 { Some(connection) } else { None }
    }
}

impl Backoff {
    /// Counts a failure, and returns the pause. It has jitter, so that restarting nodes don't dial in step.
    pub fn handle_failure(&mut self, timing: &Timing, rng: &mut Rng) -> Millis {
        let longest = timing.redial_max.0;
        let pause = timing.redial_min.0.checked_shl(self.failures).unwrap_or(longest).min(longest);
        self.failures = (self.failures + 1).min(16);
        Millis(pause / 2 + rng.below(pause / 2 + 1))
    }

    /// Starts again with the shortest pause, because the other side has answered.
    pub const fn reset(&mut self) {
        self.failures = 0;
    }
}
