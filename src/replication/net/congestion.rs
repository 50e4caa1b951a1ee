//! Detects that a member's heartbeats are queued behind other data (`docs/internals/peer-connections.md#busy-nodes`).
//!
//! Raft shares a link with the records of the weaker databases, and a slow link may spend longer than the election
//! timeout on those records. Their bytes then count as a sign of life. They can't always count, because a member that
//! has stopped leading keeps sending records. A member's pings wait in the same queue as its Raft messages, so pings
//! that arrive without Raft messages distinguish the two cases.

use crate::wire::Frame;
use base::time::{Instant, Millis};

/// After this many pings without a message for the strong databases, the sender is assumed to have no such messages to
/// send.
const PINGS_MAX: u8 = 3;

/// Tracks the recent traffic on a link that another member has dialed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Congestion {
    /// When a ping or a message for the strong databases last arrived, or a delay was last reported.
    since: Instant,
    /// Number of pings since the last message for the strong databases.
    pings: u8,
    /// When a ping last arrived, or was last reported as overdue.
    pinged_at: Instant,
}

/// Hashes nothing: the exhaustive search lets an election start at any point, so these fields must not distinguish its
/// states.
impl std::hash::Hash for Congestion {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}

impl Congestion {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { since: now, pings: PINGS_MAX, pinged_at: now }
    }

    #[inline]
    pub(crate) const fn on_frame(&mut self, now: Instant, frame: &Frame<'_>) {
        match frame {
            Frame::Strong { .. } => (self.since, self.pings) = (now, 0),
            Frame::Ping { .. } => {
                (self.since, self.pings) = (now, self.pings.saturating_add(1));
                self.pinged_at = now;
            }
            _ => {}
        }
    }

    /// Called when bytes arrive. Returns whether Raft messages may be queued behind them, and returns true at most once
    /// per heartbeat.
    #[inline]
    pub(crate) fn poll_delay(&mut self, now: Instant, heartbeat: Millis) -> bool {
        let is_delayed = self.pings < PINGS_MAX && now > self.since + heartbeat;
        if is_delayed {
            self.since = now;
        }
        is_delayed
    }

    /// Called when bytes arrive. Returns true once for every two heartbeats that pass without a ping.
    #[inline]
    pub(crate) fn poll_overdue_ping(&mut self, now: Instant, heartbeat: Millis) -> bool {
        let is_overdue = now > self.pinged_at + heartbeat + heartbeat;
        if is_overdue {
            self.pinged_at = now;
        }
        is_overdue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT: Millis = Millis(100);
    const RAFT: Frame<'_> = Frame::Strong { is_last: true, part: &[] };
    const PING: Frame<'_> = Frame::Ping { asked_ms: 0 };

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Millis(ms)
    }

    #[test]
    fn bytes_that_delay_heartbeats_are_reported_once_per_heartbeat() {
        let mut link = Congestion::new(at(0));
        link.on_frame(at(0), &RAFT);
        let reported: Vec<u64> =
            (0..500).step_by(60).filter(|ms| link.poll_delay(at(*ms), HEARTBEAT)).collect();
        assert_eq!(reported, [120, 240, 360, 480]);
    }

    #[test]
    fn a_ping_is_overdue_every_two_heartbeats_even_if_raft_messages_arrive() {
        let mut link = Congestion::new(at(0));
        link.on_frame(at(100), &PING);
        let is_overdue = |ms: &u64| {
            link.on_frame(at(*ms), &RAFT);
            link.poll_overdue_ping(at(*ms), HEARTBEAT)
        };
        let reported: Vec<u64> = (100..900).step_by(50).filter(is_overdue).collect();
        assert_eq!(reported, [350, 600, 850]);
    }

    #[test]
    fn the_records_of_a_member_that_has_stopped_leading_do_not_count() {
        let mut link = Congestion::new(at(0));
        link.on_frame(at(0), &RAFT);
        (1..=u64::from(PINGS_MAX)).for_each(|count| link.on_frame(at(100 * count), &PING));
        assert!(!link.poll_delay(at(5000), HEARTBEAT));
        link.on_frame(at(6000), &RAFT);
        assert!(link.poll_delay(at(7000), HEARTBEAT));
    }
}
