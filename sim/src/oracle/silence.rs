//! Checks that a node's own long turns don't keep it from noticing that other nodes have fallen silent.

use std::collections::BTreeMap;

use super::{Failure, Kind};

/// A follower that would rather not lead, and is last in line, gives up on its leader within this many timeouts.
const TIMEOUTS: u64 = 3;
/// Number of long turns after the timeout that may each delay the verdict.
const TURNS: usize = 3;

/// What one node has heard, and when it was busy.
#[derive(Debug, Default)]
pub struct Hearing {
    /// When the node last got bytes or a `Busy` frame, by the sender's host.
    heard_us: BTreeMap<usize, u64>,
    turn_ends_us: Vec<u64>,
}

impl Hearing {
    pub fn on_heard(&mut self, now_us: u64, from: usize) {
        self.heard_us.insert(from, now_us);
    }

    pub fn on_long_turn_ended(&mut self, now_us: u64) {
        self.turn_ends_us.push(now_us);
    }

    /// Checks node `id`, which has just had a turn, and believes that at least one of the hosts `trusted` is alive.
    pub fn check(
        &self,
        id: usize,
        trusted: &[usize],
        now_us: u64,
        timeout_us: u64,
    ) -> Result<(), Failure> {
        let Some(heard_us) = trusted.iter().filter_map(|host| self.heard_us.get(host)).max() else {
            return Ok(());
        };
        let mut late =
            self.turn_ends_us.iter().filter(|end_us| **end_us > heard_us + TIMEOUTS * timeout_us);
        if late.nth(TURNS - 1).is_none_or(|end_us| now_us < end_us + TIMEOUTS * timeout_us) {
            return Ok(());
        }
        let detail = format!(
            "n{id} relies on the nodes {trusted:?}, which have been silent since {heard_us} us"
        );
        Err(Failure::new(Kind::Liveness, "silence", &detail))
    }

    pub fn last_turn_end_us(&self) -> Option<u64> {
        self.turn_ends_us.last().copied()
    }

    pub const fn has_had_many_long_turns(&self) -> bool {
        self.turn_ends_us.len() >= TURNS
    }
}
