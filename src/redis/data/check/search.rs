//! Searches for an order of operations that explains a history, for any model.
//!
//! Follows J. M. Wing and C. Gong, "Testing and verifying concurrent objects", Journal of Parallel and Distributed
//! Computing 17, 1993, with the memoization of G. Lowe, "Testing for linearizability", Concurrency and Computation:
//! Practice and Experience 29(4), 2017.
//!
//! The starts and ends of all operations are kept in a list, sorted by time. Any operation whose start comes before the
//! first end in the list may be the next to take effect, because no remaining operation ended before it. The search
//! tries one. If the model's reply is the one that the client saw, the operation is *taken*: its start and end leave
//! the list, and the search continues from the front. When the search reaches an end, that operation should have been
//! taken already, so the last choice is undone and the next one is tried. Lowe's addition: the same *set* of taken
//! operations with the same state has the same continuations, whatever their order was, so each such pair is visited
//! only once.
//!
//! Pending operations have no end in the list: they may be taken at any time, or never. Among pending operations with
//! the same request, the one that started first is taken first, because it can explain whatever a later one could. A
//! pending operation is taken only if it changes the reply of the next operation or the state after it; otherwise the
//! order would be just as good without it. An operation is never taken before the one that its client sent before it.
//! The search succeeds when no end is left. It loops instead of recursing, because histories may be long.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{Hash, Hasher},
};

use hashbrown::HashTable;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use super::{
    history::{History, Operation},
    model::Model,
};

/// The result of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is an order that explains every reply.
    Linearizable,
    /// The budget ran out before the search finished.
    Unknown,
    /// No order explains every reply.
    Violation(Violation),
}

/// Why a history is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The positions of the operations that `reason` names, in the same order.
    pub operations: Vec<usize>,
    pub reason: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

/// Limits how much work a search may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Maximum number of pairs of (operations taken, state) to visit. This limits memory, because each pair is
    /// remembered, and time, because each visit tries the operations that are open at that point.
    pub visits_max: usize,
}

impl Default for Budget {
    /// For scale: ten thousand operations of eight clients took 20,000 to 40,000 visits when they were linearizable,
    /// and 200,000 when the last one was not.
    fn default() -> Self {
        Self { visits_max: 1_000_000 }
    }
}

/// Looks for an order that explains the history.
pub fn check<M: Model>(history: &History<M>, budget: &Budget) -> Verdict {
    check_with(history, budget, &Rules::ALL)
}

/// The rules that make the search correct. The tests switch off one at a time, to show that their histories would
/// detect the flaw.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    /// A pending operation may take effect.
    pub(super) pending_acts: bool,
    /// An operation that ended is taken before one that started later.
    pub(super) real_time: bool,
    /// The same set of taken operations with a different state counts as a different pair to visit.
    pub(super) state_matters: bool,
}

impl Rules {
    pub(super) const ALL: Self = Self { pending_acts: true, real_time: true, state_matters: true };
}

pub(super) fn check_with<M: Model>(
    history: &History<M>,
    budget: &Budget,
    rules: &Rules,
) -> Verdict {
    let mut search = Search::new(history, rules);
    loop {
        if search.ends_left == 0 {
            return Verdict::Linearizable;
        }
        if search.visited.len() >= budget.visits_max {
            return Verdict::Unknown;
        }
        let entry = search.timeline.entries[search.cursor];
        match entry {
            Entry::Start(operation) if search.maybe_take(operation) => {}
            Entry::Start(_) => search.skip(),
            Entry::End(_) if !rules.real_time => search.skip(),
            Entry::End(operation) => {
                search.on_stuck(operation);
                if !search.put_back() {
                    return Verdict::Violation(search.violation());
                }
            }
            Entry::Tail => {
                if !search.put_back() {
                    return Verdict::Violation(search.violation());
                }
            }
        }
    }
}

/// An operation that was taken, with the search's `state` and `without_last` from before, for backtracking.
struct Choice<S> {
    index: usize,
    state: S,
    without_last: Option<S>,
}

struct Search<'a, M: Model> {
    history: &'a History<M>,
    rules: &'a Rules,
    timeline: Timeline,
    /// For each pending operation, the previous pending operation with the same request.
    twins: Vec<Option<usize>>,
    /// For each completed operation, the previous completed operation of the same client.
    earlier: Vec<Option<usize>>,
    /// Index of the timeline entry to look at next.
    cursor: usize,
    /// Number of completed operations that are not taken yet.
    ends_left: usize,
    /// The state after the operations taken.
    state: M::State,
    taken: Taken,
    /// The operations taken, in order, each with the state before it.
    choices: Vec<Choice<M::State>>,
    /// If the last operation taken is pending, the state before that operation.
    without_last: Option<M::State>,
    /// The hash of every pair that was visited. With 128 bits, collisions are negligible.
    visited: HashTable<u128>,
    /// The dead end at which the most operations were taken, for the report of a violation.
    furthest: Option<DeadEnd<M>>,
}

/// A dead end of the search: `operation` could not be explained after `taken` operations had led to `state`.
struct DeadEnd<M: Model> {
    taken: usize,
    operation: usize,
    state: M::State,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(history: &'a History<M>, rules: &'a Rules) -> Self {
        let timeline = Timeline::new(history);
        let operations = history.operations();
        Self {
            history,
            rules,
            twins: twins(operations),
            earlier: earlier(operations),
            cursor: timeline.first(),
            timeline,
            ends_left: operations.iter().filter(|operation| operation.end.is_some()).count(),
            state: M::initial(),
            taken: Taken::new(history),
            choices: Vec::new(),
            without_last: None,
            visited: HashTable::new(),
            furthest: None,
        }
    }

    /// Takes operation `index` next, if its reply matches and that leads to a pair that was not visited yet. Returns
    /// whether it was taken.
    fn maybe_take(&mut self, index: usize) -> bool {
        let operation = &self.history.operations()[index];
        let (state, answer) = M::step(&self.state, &operation.op);
        if operation.outcome.as_ref().is_some_and(|seen| *seen != answer) {
            return false;
        }
        // A pending operation that changes nothing can be left out.
        let pending = operation.end.is_none();
        if pending && (state == self.state || !self.rules.pending_acts) {
            return false;
        }
        let before = [self.twins[index], self.earlier[index]];
        if before.into_iter().flatten().any(|other| !self.taken.contains(other)) {
            return false;
        }
        if let Some(without) = &self.without_last
            && M::step(without, &operation.op) == (state.clone(), answer)
        {
            return false;
        }
        self.taken.flip(index);
        let without_last = pending.then(|| self.state.clone());
        let pair = self.fingerprint(&state, without_last.as_ref());
        if self.visited.find(pair as u64, |seen| *seen == pair).is_some() {
            self.taken.flip(index);
            return false;
        }
        self.visited.insert_unique(pair as u64, pair, |seen| *seen as u64);
        self.timeline.unlink(index);
        self.choices.push(Choice {
            index,
            state: std::mem::replace(&mut self.state, state),
            without_last: std::mem::replace(&mut self.without_last, without_last),
        });
        self.ends_left -= usize::from(!pending);
        self.cursor = self.timeline.first();
        true
    }

    /// Returns a hash of the set of taken operations and of everything else that the rest of the search depends on.
    fn fingerprint(&self, state: &M::State, without_last: Option<&M::State>) -> u128 {
        let mut hasher = Xxh3Default::new();
        if self.rules.state_matters {
            state.hash(&mut hasher);
        }
        without_last.hash(&mut hasher);
        hasher.write_u128(self.taken.hash);
        hasher.digest128()
    }

    fn skip(&mut self) {
        self.cursor = self.timeline.next[self.cursor];
    }

    /// Undoes the last choice and moves the cursor to the entry after it. Returns false if there is no choice to undo.
    fn put_back(&mut self) -> bool {
        let Some(Choice { index, state, without_last }) = self.choices.pop() else { return false };
        (self.state, self.without_last) = (state, without_last);
        self.taken.flip(index);
        self.timeline.relink(index);
        self.ends_left += usize::from(self.history.operations()[index].end.is_some());
        self.cursor = self.timeline.next[self.timeline.start_of[index]];
        true
    }

    fn on_stuck(&mut self, operation: usize) {
        let taken = self.choices.len();
        if self.furthest.as_ref().is_none_or(|furthest| furthest.taken < taken) {
            self.furthest = Some(DeadEnd { taken, operation, state: self.state.clone() });
        }
    }

    fn violation(&self) -> Violation {
        let operations = self.history.operations();
        let Some(DeadEnd { taken, operation, state }) = &self.furthest else {
            let reason = "no order explains the answers, even without regard to time".to_owned();
            return Violation { operations: Vec::new(), reason };
        };
        let reason = format!(
            "no order explains all {} operations: the longest explains {taken}, with the state \
             {state:?} then, and cannot place {} before what started after it",
            operations.len(),
            operations[*operation],
        );
        Violation { operations: vec![*operation], reason }
    }
}

/// Returns, for each pending operation, the last pending operation that started before it with the same request.
fn twins<M: Model>(operations: &[Operation<M>]) -> Vec<Option<usize>> {
    let pending = operations.iter().enumerate().filter(|(_, operation)| operation.end.is_none());
    let mut pending: Vec<usize> = pending.map(|(index, _)| index).collect();
    pending.sort_by_key(|index| operations[*index].start);
    let mut twins = vec![None; operations.len()];
    for (position, index) in pending.iter().enumerate() {
        let same = |other: &&usize| operations[**other].op == operations[*index].op;
        twins[*index] = pending[..position].iter().rev().find(same).copied();
    }
    twins
}

/// Returns, for each completed operation, the previous completed operation of the same client.
fn earlier<M: Model>(operations: &[Operation<M>]) -> Vec<Option<usize>> {
    let mut last = BTreeMap::new();
    let ended = |operation: &Operation<M>| operation.end.and(operation.client);
    let each = operations.iter().enumerate();
    each.map(|(index, operation)| ended(operation).and_then(|client| last.insert(client, index)))
        .collect()
}

/// An entry of the timeline: the end or start of the operation with this index, or the list's sentinel.
#[derive(Clone, Copy, Debug)]
enum Entry {
    End(usize),
    Start(usize),
    Tail,
}

/// The starts and ends of the operations that are not taken, as a doubly linked list in time order. Entries keep their
/// indexes, so unlinking can be undone in reverse order.
struct Timeline {
    /// Sorted by time, with starts before ends at equal times. The tail is last.
    entries: Vec<Entry>,
    /// For each entry, the index of the next entry in the list.
    next: Vec<usize>,
    /// For each entry, the index of the previous entry in the list. The tail also serves as the head.
    previous: Vec<usize>,
    /// For each operation, the index of its start entry.
    start_of: Vec<usize>,
    /// For each operation, the index of its end entry, unless it is pending.
    end_of: Vec<Option<usize>>,
}

impl Timeline {
    fn new<M: Model>(history: &History<M>) -> Self {
        let operations = history.operations();
        let mut events = Vec::with_capacity(operations.len() * 2);
        for (index, operation) in operations.iter().enumerate() {
            events.push((operation.start, false, index));
            events.extend(operation.end.map(|end| (end, true, index)));
        }
        events.sort_unstable();
        let tail = events.len();
        let mut start_of = vec![tail; operations.len()];
        let mut end_of = vec![None; operations.len()];
        let mut entries = Vec::with_capacity(tail + 1);
        for (position, &(_, is_end, index)) in events.iter().enumerate() {
            if is_end {
                end_of[index] = Some(position);
                entries.push(Entry::End(index));
            } else {
                start_of[index] = position;
                entries.push(Entry::Start(index));
            }
        }
        entries.push(Entry::Tail);
        let ring = tail + 1;
        let next = (0..ring).map(|position| (position + 1) % ring).collect();
        let previous = (0..ring).map(|position| (position + tail) % ring).collect();
        Self { entries, next, previous, start_of, end_of }
    }

    /// Returns the index of the first entry. The list is a ring that the tail closes.
    fn first(&self) -> usize {
        self.next[self.entries.len() - 1]
    }

    fn unlink(&mut self, operation: usize) {
        for position in
            [Some(self.start_of[operation]), self.end_of[operation]].into_iter().flatten()
        {
            let (previous, next) = (self.previous[position], self.next[position]);
            self.next[previous] = next;
            self.previous[next] = previous;
        }
    }

    /// Undoes the most recent [`unlink`](Self::unlink) that is still in effect.
    fn relink(&mut self, operation: usize) {
        for position in
            [self.end_of[operation], Some(self.start_of[operation])].into_iter().flatten()
        {
            let (previous, next) = (self.previous[position], self.next[position]);
            self.next[previous] = position;
            self.previous[next] = position;
        }
    }
}

/// A set of operations.
struct Taken {
    taken: Vec<bool>,
    /// The XOR of the hashes of the operations in the set.
    hash: u128,
}

impl Taken {
    fn new<M: Model>(history: &History<M>) -> Self {
        Self { taken: vec![false; history.operations().len()], hash: 0 }
    }

    fn flip(&mut self, operation: usize) {
        self.taken[operation] = !self.taken[operation];
        self.hash ^= xxh3_128(&operation.to_le_bytes());
    }

    fn contains(&self, operation: usize) -> bool {
        self.taken[operation]
    }
}
