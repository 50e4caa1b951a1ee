//! Checks that clients of other nodes get no error when a node is stopped, killed or frozen, or one link breaks.
//!
//! While nodes go down one at a time and there is no other fault, no request to the strong database at another node may
//! be refused, in doubt or unanswered. The other databases are not checked, because they have no leadership to
//! transfer. The same holds while [one disk lags](crate::case::Case::has_only_a_lagging_disk).

use super::{Failure, Kind, Observed, Stops};
use crate::{
    case::Op,
    describe,
    history::{Entry, Outcome},
};

const ORACLE: &str = "handover";

/// Checks all requests to nodes that did not stop.
pub fn check(observed: &Observed) -> Result<(), Failure> {
    let Some(stops) = &observed.stops else { return Ok(()) };
    let mut asked = observed.history.iter().filter(|entry| {
        // Before the first stop, the cluster may still be forming.
        let leaderless =
            matches!(entry.op, Op::Backup { .. } | Op::FlushAll | Op::Save | Op::SetUser { .. });
        let strong = !entry.is_leaderless() && !leaderless;
        strong && entry.client < stops.clients && entry.start_us >= stops.from_us
    });
    let Some(entry) = asked.find(|entry| failed(entry) && !stops.concern(entry)) else {
        return Ok(());
    };
    let detail = format!("{}, though only other nodes were away", describe_entry(entry));
    Err(Failure::new(Kind::Liveness, ORACLE, &detail))
}

/// Describes a request and its outcome, for a failure message.
pub(crate) fn describe_entry(entry: &Entry) -> String {
    let Entry { client, node, op, outcome, start_us, .. } = entry;
    let (asked, became) = (describe::request(op), describe::outcome(outcome));
    format!("c{client} asked n{node} at {start_us} us for {asked} -> {became}")
}

/// Whether a request failed or is in doubt.
pub(crate) fn failed(entry: &Entry) -> bool {
    let fails = |outcome: &Outcome| {
        matches!(outcome, Outcome::InDoubt | Outcome::Refused | Outcome::Unknown)
    };
    match &entry.outcome {
        Outcome::Each(each) => each.iter().any(fails),
        outcome => fails(outcome),
    }
}

impl Stops {
    /// Returns whether the node that received a request was away while the request was in progress.
    fn concern(&self, entry: &Entry) -> bool {
        let end_us = entry.end_us.unwrap_or(entry.start_us + self.timeout_us);
        self.hit(entry.node, entry.start_us, end_us)
    }

    /// Whether a node was away at some moment between two times.
    pub(super) fn hit(&self, node: usize, start_us: u64, end_us: u64) -> bool {
        self.away.iter().any(|away| {
            let back = away.until_us.is_some_and(|until_us| until_us < start_us);
            away.node == node && away.from_us <= end_us && !back
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::{Away, samples};

    /// Checks a read in a run in which node 1 was away from time 100 to 200. Returns the violation, if there is one.
    fn violation(node: usize, span: (u64, u64), outcome: Outcome) -> Option<String> {
        let entry = Entry { db: 0, ..samples::get("k", node, span, outcome) };
        let away = vec![Away { node: 1, from_us: 100, until_us: Some(200) }];
        let stops = Some(Stops { from_us: 100, away, clients: 3, timeout_us: 50 });
        let observed = Observed { history: vec![entry], stops, ..Observed::default() };
        check(&observed).err().map(|failure| failure.detail)
    }

    #[test]
    fn requests_to_other_nodes_must_succeed() {
        assert_eq!(violation(0, (110, 120), Outcome::Missing), None);
        for outcome in [Outcome::Refused, Outcome::InDoubt, Outcome::Unknown] {
            let why = violation(0, (110, 120), outcome);
            assert!(why.is_some_and(|why| why.contains("asked n0 at 110 us for GET k")));
        }
    }

    #[test]
    fn a_stopping_node_may_refuse_until_it_is_back() {
        assert_eq!(violation(1, (90, 105), Outcome::Unknown), None);
        assert_eq!(violation(1, (190, 230), Outcome::Refused), None);
        assert!(violation(1, (210, 230), Outcome::Refused).is_some());
    }

    #[test]
    fn requests_before_the_first_stop_may_fail() {
        assert_eq!(violation(0, (90, 99), Outcome::Refused), None);
    }

    #[test]
    fn requests_may_fail_if_other_faults_occur() {
        let entry = samples::get("k", 0, (110, 120), Outcome::Refused);
        let entry = Entry { db: 0, ..entry };
        let observed = Observed { history: vec![entry], ..Observed::default() };
        assert_eq!(check(&observed), Ok(()));
    }
}
