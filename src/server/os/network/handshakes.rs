//! Limits on the TLS handshakes of accepted links: how many may be pending, how long one may take, and how many advance
//! in one turn.
//!
//! Anyone who can reach the port can start a handshake, and each one costs memory, and time in which the node serves
//! nobody.

use std::collections::VecDeque;

use base::time::{Instant, Millis};
use node::LinkId;

/// Maximum number of pending handshakes: enough for all clients of a large installation to connect at the same moment.
const HANDSHAKES_MAX: usize = 1000;
/// Number of additional handshakes allowed from this machine, so that its operator can always connect.
const RESERVED: usize = 50;
/// The handshake timeout: enough for four round trips on a bad mobile connection.
const TIMEOUT: Millis = Millis(10_000);
/// Maximum number of handshake steps in one turn. With the slowest key exchange (P-384), a step takes two milliseconds.
const STEPS_MAX: usize = 5;

/// The pending handshakes with their deadlines, oldest first.
#[derive(Debug, Default)]
pub(super) struct Handshakes {
    pending: VecDeque<(Instant, LinkId)>,
    /// Number of handshake steps attempted in this turn.
    steps: usize,
}

impl Handshakes {
    /// Registers the handshake of a link. Returns false if too many are pending.
    pub(super) fn begin(&mut self, now: Instant, link: LinkId, is_local: bool) -> bool {
        let reserved = if is_local { RESERVED } else { 0 };
        let fits = self.pending.len() < HANDSHAKES_MAX + reserved;
        if fits {
            self.pending.push_back((now + TIMEOUT, link));
        }
        fits
    }

    /// Removes a link whose handshake has ended, or that has closed.
    pub(super) fn end(&mut self, link: LinkId) {
        self.pending.retain(|(_, pending)| *pending != link);
    }

    /// Counts a handshake step, and returns whether it is still allowed in this turn.
    pub(super) const fn take_step(&mut self) -> bool {
        self.steps += 1;
        self.steps <= STEPS_MAX
    }

    pub(super) const fn begin_turn(&mut self) {
        self.steps = 0;
    }

    /// Extends the deadlines of all pending handshakes by `span`.
    pub(super) fn postpone(&mut self, span: Millis) {
        self.pending.iter_mut().for_each(|(until, _)| *until = *until + span);
    }

    /// Removes and returns a link whose handshake has timed out.
    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<LinkId> {
        self.pending.pop_front_if(|(until, _)| *until <= now).map(|(_, link)| link)
    }

    /// When the next handshake times out.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.pending.front().map(|(until, _)| *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_and_number_are_bounded_and_some_places_are_local() {
        let (mut handshakes, start) = (Handshakes::default(), Instant::ZERO);
        for link in 0..HANDSHAKES_MAX as u32 {
            assert!(handshakes.begin(start, LinkId(link), false));
        }
        let more = LinkId(9999);
        assert!(!handshakes.begin(start, more, false));
        assert!(handshakes.begin(start + Millis(1), more, true));
        handshakes.end(LinkId(0));
        assert_eq!(handshakes.due_at(), Some(start + TIMEOUT));
        assert_eq!(handshakes.pop_expired(start), None);
        let late = std::iter::from_fn(|| handshakes.pop_expired(start + TIMEOUT));
        assert_eq!(late.count(), HANDSHAKES_MAX - 1);
        assert_eq!(handshakes.due_at(), Some(start + Millis(1) + TIMEOUT));
        handshakes.postpone(Millis(30_000));
        assert_eq!(handshakes.due_at(), Some(start + Millis(30_001) + TIMEOUT));
    }

    #[test]
    fn a_turn_has_a_few_steps() {
        let mut handshakes = Handshakes::default();
        assert_eq!((0..100).filter(|_| handshakes.take_step()).count(), STEPS_MAX);
        handshakes.begin_turn();
        assert!(handshakes.take_step());
    }
}
