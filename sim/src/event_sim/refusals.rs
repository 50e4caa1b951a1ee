//! Checks that a node which keeps refusing its clients names a problem in its status.

use super::World;
use crate::{
    history::Outcome,
    oracle::{Failure, Kind},
};

/// A node must have named a problem when it has refused its clients for this long.
const REFUSING_MAX_US: u64 = 10_000_000;
/// After a longer time without a request, a refusal may have another cause than the one before.
const GAP_MAX_US: u64 = 2_000_000;

/// The latest series of refusals in the strong databases of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refusals {
    incarnation: u64,
    first_us: u64,
    last_us: u64,
    has_named_problem: bool,
}

impl World<'_> {
    /// Takes note of the reply to the entry of the history with this index.
    pub(super) fn check_refusal(&mut self, index: usize) {
        let (entry, now_us) = (&self.history[index], self.net.now_us);
        if entry.is_leaderless() {
            return;
        }
        let (id, is_refused) =
            (entry.node, matches!(entry.outcome, Outcome::InDoubt | Outcome::Refused));
        let (incarnation, earlier) = (self.hosts[id].incarnation, self.refusals.remove(&id));
        let Some(node) = self.node(id).filter(|_| is_refused) else { return };
        let continues = |it: &Refusals| {
            it.incarnation == incarnation && entry.start_us <= it.last_us + GAP_MAX_US
        };
        let new = Refusals { incarnation, first_us: now_us, last_us: 0, has_named_problem: false };
        let mut series = Refusals { last_us: now_us, ..earlier.filter(continues).unwrap_or(new) };
        series.has_named_problem =
            series.has_named_problem || !node.problem_names(self.now(id)).is_empty();
        if !series.has_named_problem && entry.start_us >= series.first_us + REFUSING_MAX_US {
            let detail = format!("n{id} has refused its clients for 10 s, and names no problem");
            self.note_claim(Err(Failure::new(Kind::Safety, "status", &detail)));
        }
        self.refusals.insert(id, series);
    }
}
