//! Detached entries: those that a repair has kept in the checkpoint, but which the replay could not apply, because
//! something before them is damaged. Another member may have that (L21).

use std::cmp::Reverse;

use base::record::NodeId;
use raft::{DataLoss, Index, Position, Record};

/// Maximum number of runs that a member offers. Each term and each damaged frame begins one.
pub(crate) const RUNS_MAX: usize = 1024;

net::messages! {
    /// The entries after `previous` and up to `last`, which all have the term of `last`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub(crate) struct Run {
        pub(crate) previous: Position,
        pub(crate) last: Position,
    }
}

impl Run {
    fn contains(&self, at: Position) -> bool {
        at.term == self.last.term && self.previous.index < at.index && at.index <= self.last.index
    }
}

/// What the replay has found out about a damaged log.
#[derive(Clone, Debug, Default, Hash)]
pub struct Detached {
    pub(crate) runs: Vec<Run>,
    /// The last of these entries that is known to be committed.
    pub(crate) commit: Position,
    /// Where the log ended when this member's acknowledgements last counted, unless the damage hides that (L22).
    pub(crate) end: Option<Position>,
    /// The last entry that was replayed after the last gap.
    newest: Option<Position>,
    /// Earlier releases don't mark gaps, so a damaged log without one may have lost its end.
    has_gap: bool,
    is_recovering: bool,
}

impl Detached {
    /// Replays a record. `is_attached` is whether it fits both the log and the tables.
    #[inline]
    pub(crate) fn replay(&mut self, record: &Record, is_attached: bool) {
        match *record {
            Record::Entry { previous, ref entry } => {
                let last = Position { term: entry.term, index: previous.index.next() };
                self.newest = Some(last);
                if !is_attached {
                    self.add(Run { previous, last });
                }
            }
            Record::Commit(at) if !is_attached => self.commit = self.commit.max(at),
            Record::Promise(promise) => self.is_recovering = promise.data_loss != DataLoss::None,
            Record::Commit(_) | Record::Snapshot(_) => {}
        }
        if self.has_gap && !self.is_recovering {
            self.end = self.newest;
        }
    }

    fn add(&mut self, run: Run) {
        let has_room = self.runs.len() < RUNS_MAX;
        match self.runs.last_mut() {
            Some(open) if open.last == run.previous && open.last.term == run.last.term => {
                open.last = run.last;
            }
            _ if has_room => self.runs.push(run),
            _ => {}
        }
    }

    /// Records that frames are missing here, which may have had the last entries.
    pub const fn on_gap(&mut self) {
        (self.newest, self.end, self.has_gap) = (None, None, true);
    }

    /// Whether a run reaches beyond a log that ends at `last`.
    #[inline]
    pub(crate) fn reaches_beyond(&self, last: Position) -> bool {
        self.runs.iter().any(|run| run.last > last)
    }
}

/// Runs that continue a log without a gap, each with a member that has it. The last one comes first.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Chain(Vec<(NodeId, Run)>);

impl Chain {
    /// Finds the chain that makes a log most up to date. The log ends at `last`, and `last_within` is its
    /// [`raft::Raft::last_within`].
    ///
    /// The search goes backwards, because the entries that follow the log need not lead to the newest one: a later
    /// leader may have replaced them.
    pub(crate) fn find(
        mut runs: Vec<(NodeId, Run)>,
        last: Position,
        last_within: impl Fn(Position) -> Option<Position>,
    ) -> Option<Self> {
        runs.retain(|(_, run)| run.contains(run.last));
        runs.sort_by_key(|(_, run)| Reverse(run.last));
        loop {
            let mut wanted = runs.first().map(|(_, run)| run.last).filter(|end| *end > last)?;
            let mut chain = Vec::new();
            // The run that reaches furthest back is taken. If it leads nowhere now, it never does, so it is removed.
            while let Some(at) = longest_with(wanted, &runs) {
                let (member, run) = runs.remove(at);
                let own = last_within(wanted).filter(|own| run.contains(*own));
                let previous = own.unwrap_or(run.previous);
                chain.push((member, Run { previous, last: wanted }));
                if last_within(previous) == Some(previous) {
                    return Some(Self(chain));
                }
                wanted = previous;
            }
        }
    }

    /// Returns the run that directly follows the log.
    pub(crate) fn first(&self) -> Option<(NodeId, Run)> {
        self.0.last().copied()
    }

    pub(crate) fn index_of(&self, at: Position) -> Option<Index> {
        self.0.iter().any(|(_, run)| run.contains(at)).then_some(at.index)
    }
}

fn longest_with(entry: Position, runs: &[(NodeId, Run)]) -> Option<usize> {
    let candidates = runs.iter().enumerate().filter(|(_, (_, run))| run.contains(entry));
    candidates.min_by_key(|(_, (_, run))| run.previous.index).map(|(at, _)| at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::{Entry, Payload, Promise, Term, TermId};

    const fn at(term: u64, index: u64) -> Position {
        Position { term: Term(term), index: Index(index) }
    }

    const fn run(previous: Position, last: Position) -> Run {
        Run { previous, last }
    }

    /// Returns the first run of the chain for a log whose entries have these terms.
    fn first(terms: &[u64], runs: &[Run]) -> Option<Run> {
        let entries = terms.iter().zip(1..).map(|(term, index)| at(*term, index));
        let log = Vec::from_iter([at(0, 0)].into_iter().chain(entries));
        let last_within = |end: Position| {
            log.iter().copied().rfind(|own| own.term <= end.term && own.index <= end.index)
        };
        let runs = runs.iter().map(|run| (NodeId(0), *run)).collect();
        Some(Chain::find(runs, *log.last().unwrap(), last_within)?.first()?.1)
    }

    #[test]
    fn a_chain_begins_where_the_log_ends_and_has_no_gap() {
        let (early, late) = (run(at(1, 1), at(1, 5)), run(at(1, 5), at(2, 9)));
        assert_eq!(first(&[1, 1, 1], &[late, early]), Some(run(at(1, 3), at(1, 5))));
        assert_eq!(first(&[1, 1, 1, 1, 1], &[late, early]), Some(late));
        assert_eq!(first(&[1, 1, 1], &[late]), None);
        assert_eq!(first(&[1, 1, 1, 1, 1, 3], &[late, early]), None, "the log is more up to date");
        let behind_gap = run(at(2, 10), at(2, 12));
        assert_eq!(first(&[1], &[behind_gap, late, early]), Some(early));
    }

    #[test]
    fn overlapping_runs_of_two_members_close_each_others_gaps() {
        let of_one = [run(at(1, 2), at(1, 6)), run(at(1, 7), at(1, 9))];
        let of_other = [run(at(1, 1), at(1, 3)), run(at(1, 4), at(1, 9))];
        assert_eq!(first(&[1], &[of_one, of_other].concat()), Some(run(at(1, 1), at(1, 2))));
    }

    #[test]
    fn entries_that_a_later_leader_has_replaced_are_left_out() {
        let replaced = run(at(1, 1), at(3, 4));
        let kept = [run(at(1, 1), at(2, 2)), run(at(2, 2), at(4, 3))];
        assert_eq!(first(&[1], &[replaced, kept[0], kept[1]]), Some(kept[0]));
        assert_eq!(first(&[1, 3, 3], &[replaced, kept[0], kept[1]]), Some(kept[0]));
    }

    #[test]
    fn the_end_is_known_if_an_entry_that_counted_follows_the_last_gap() {
        let entry = |index: u64| Record::Entry {
            previous: at(1, index - 1),
            entry: Entry { term: Term(1), payload: Payload::Start(TermId::UNKNOWN) },
        };
        let promise = |data_loss| Record::Promise(Promise { data_loss, ..Promise::default() });
        let mut detached = Detached::default();
        detached.replay(&entry(1), true);
        detached.on_gap();
        detached.replay(&Record::Commit(at(1, 2)), false);
        assert_eq!(detached.end, None);
        [3, 4].into_iter().for_each(|index| detached.replay(&entry(index), false));
        detached.replay(&promise(DataLoss::Lost), true);
        detached.replay(&entry(2), true);
        assert_eq!(
            (detached.end, &detached.runs[..]),
            (Some(at(1, 4)), &[run(at(1, 2), at(1, 4))][..])
        );
        detached.replay(&promise(DataLoss::None), true);
        assert_eq!(detached.end, Some(at(1, 2)));
    }
}
