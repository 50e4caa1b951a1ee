//! Measures how long this node has waited for a sign of life, when its own turns can be long.
//!
//! A node reads nothing during a turn, and sends only at the end of one. After a long turn it first reads its sockets,
//! but a peer that was not asked has not answered. So a long turn restarts the measurement, until the peer has had time
//! for one round trip. Later ones don't, or a steady series of slow requests would hide a failure for ever.

use crate::{
    probe::{Mutant, planted},
    time::Instant,
};

/// Number of long turns that restart the measurement between two signs of life. A heartbeat becomes due during the
/// first, and is sent at the end of the next turn, which may be long too.
const RESTARTS_MAX: u8 = 2;

#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct Silence {
    since: Instant,
    restarts: u8,
}

impl Silence {
    #[must_use]
    pub const fn new(now: Instant) -> Self {
        Self { since: now, restarts: 0 }
    }

    /// Returns the time from which a timeout counts.
    #[inline]
    #[must_use]
    pub const fn since(self) -> Instant {
        self.since
    }

    #[inline]
    pub fn on_sign_of_life(&mut self, now: Instant) {
        *self = Self::new(self.since.max(now));
    }

    /// Handles a long turn of this node, which has ended `now`.
    pub fn on_long_turn(&mut self, now: Instant) {
        if self.restarts < RESTARTS_MAX || planted(Mutant::LongTurnIsSignOfLife) {
            self.since = self.since.max(now);
            self.restarts = self.restarts.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Millis;

    #[test]
    fn only_the_first_long_turns_after_a_sign_of_life_restart_the_silence() {
        let at = |ms| Instant::ZERO + Millis(ms);
        let mut silence = Silence::new(at(0));
        [100, 200, 300].into_iter().for_each(|ms| silence.on_long_turn(at(ms)));
        assert_eq!(silence.since(), at(200));
        silence.on_sign_of_life(at(400));
        silence.on_long_turn(at(500));
        assert_eq!(silence.since(), at(500));
    }
}
