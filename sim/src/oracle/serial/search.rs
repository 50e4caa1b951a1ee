//! Searches for one order of the requests on all keys.
//!
//! [`data::check::search`] is designed for requests that all affect each other. With many keys it would try every order
//! of unrelated requests, and every subset of the requests in doubt. This search *takes* a request (appends it to the
//! order) only when it must:
//!
//! - Of the remaining requests, the one that ends first is *due*. Only requests that have started by then can come
//!   before it. Of those, only the related ones need to be tried: those that share a key with it or precede it in a
//!   pipeline, directly or transitively. All others can just as well come later.
//! - A read whose reply matches is taken at once, because it changes nothing.
//! - A request in doubt is taken only if the next answered request needs it.
//! - A value expires only when a request accesses it. It may expire once some clock can show its expiry, and must
//!   expire when all clocks do.
//!
//! The state that has come furthest with the fewest requests in doubt is tried first.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Effect, Keys, digest_of};

/// The penalty in a state's priority for each request in doubt that was taken since the last answered request, measured
/// in answered requests.
const DOUBT_COST: i64 = 6;

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) start: u64,
    /// When the reply arrived, or `None` if the request is in doubt.
    pub(super) end: Option<u64>,
    /// The index of the previous request in the same pipeline.
    pub(super) after: Option<usize>,
    pub(super) effect: Effect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Explained,
    /// No order exists. The longest partial order ends where the request with this index is due.
    Stuck(usize),
    Undecided,
}

/// A state of the search: the result of a prefix of an order.
#[derive(Clone)]
struct State {
    keys: Keys,
    /// Number of requests that have started. `open` lists those of them that are not taken yet.
    started: usize,
    open: Vec<usize>,
    answered: usize,
    /// The requests in doubt that were taken since the last answered one. Each comes with the keys as they would be
    /// without it, or with `None` if it is known to be needed.
    doubts: Vec<(usize, Option<Keys>)>,
}

struct Search<'r> {
    requests: &'r [Request],
    by_start: Vec<usize>,
    /// The keys of each request. `bits` has the same sets as bit masks; if two keys share a bit, their requests merely
    /// count as related.
    keys: Vec<Vec<usize>>,
    bits: Vec<u128>,
    seen: BTreeSet<u64>,
    /// The states to explore, ordered by priority and then by insertion. The last one is explored first.
    queue: BTreeMap<(i64, usize), State>,
}

pub(super) fn run(requests: &[Request], key_count: usize, states_max: usize) -> Verdict {
    let mut search = Search::new(requests);
    let keys = Keys::empty(key_count);
    search.push(State { keys, started: 0, open: Vec::new(), answered: 0, doubts: Vec::new() });
    let mut furthest = (0, 0);
    while let Some((_, mut state)) = search.queue.pop_last() {
        let Some((now, due)) = search.advance(&mut state) else { return Verdict::Explained };
        if search.seen.len() > states_max {
            return Verdict::Undecided;
        }
        furthest = furthest.max((state.answered, due));
        // Push in reverse, because among equal priorities the state pushed last is tried first.
        for index in search.choices(&state, due).into_iter().rev() {
            for expired in search.expiries(&state.keys, index, now) {
                if let Some(next) = search.take(&state, index, &expired) {
                    search.push(next);
                }
            }
        }
    }
    Verdict::Stuck(furthest.1)
}

impl<'r> Search<'r> {
    fn new(requests: &'r [Request]) -> Self {
        let mut by_start: Vec<usize> = (0..requests.len()).collect();
        by_start.sort_by_key(|index| requests[*index].start);
        let keys: Vec<Vec<usize>> = requests.iter().map(|request| request.effect.keys()).collect();
        let bits = |(request, keys): (&Request, &Vec<usize>)| match request.effect {
            Effect::Flush => u128::MAX,
            _ => keys.iter().fold(0, |bits, key| bits | 1 << (key % 128)),
        };
        let bits = requests.iter().zip(&keys).map(bits).collect();
        Self { requests, by_start, keys, bits, seen: BTreeSet::new(), queue: BTreeMap::new() }
    }

    fn push(&mut self, state: State) {
        let doubts = state.doubts.iter().fold(0, |all, (index, without)| {
            all ^ digest_of((index, without.as_ref().map(|keys| keys.digest)))
        });
        if self.seen.insert(digest_of((state.keys.digest, state.started, &state.open, doubts))) {
            let used = state.started - state.open.len() - state.answered;
            let promise =
                state.answered as i64 - used as i64 - DOUBT_COST * state.doubts.len() as i64;
            self.queue.insert((promise, self.seen.len()), state);
        }
    }

    /// Takes the reads whose replies match the state. Returns the end time and index of the request that is due next,
    /// or `None` if no answered request is left.
    fn advance(&self, state: &mut State) -> Option<(u64, usize)> {
        loop {
            let due = self.open_until_due(state)?;
            let fits = |index: &usize| {
                self.requests[*index].effect.is_read()
                    && self.is_next_of_client(state, *index)
                    && self
                        .apply(&state.keys, *index, &[])
                        .is_some_and(|after| after.digest == state.keys.digest)
            };
            let read = state.doubts.is_empty().then(|| state.open.iter().position(fits));
            let Some(place) = read.flatten() else { return Some(due) };
            state.open.remove(place);
            state.answered += 1;
        }
    }

    fn open_until_due(&self, state: &mut State) -> Option<(u64, usize)> {
        let ending = |index: &usize| Some((self.requests[*index].end?, *index));
        let mut due = state.open.iter().filter_map(ending).min();
        while let Some(next) = self.by_start.get(state.started)
            && due.is_none_or(|(end, _)| self.requests[*next].start <= end)
        {
            state.open.push(*next);
            state.started += 1;
            due = due.into_iter().chain(ending(next)).min();
        }
        due
    }

    fn is_next_of_client(&self, state: &State, index: usize) -> bool {
        self.requests[index].after.is_none_or(|before| !state.open.contains(&before))
    }

    /// Returns the requests that may have to come next, sorted by their end time.
    fn choices(&self, state: &State, due: usize) -> Vec<usize> {
        let taken = state.doubts.iter().map(|(index, _)| self.bits[*index]);
        let (mut related, mut bits) = (vec![due], taken.fold(self.bits[due], |all, one| all | one));
        while let Some(other) = state.open.iter().find(|other| {
            let precedes = |index: &usize| self.requests[*index].after == Some(**other);
            !related.contains(other)
                && (self.bits[**other] & bits != 0 || related.iter().any(precedes))
        }) {
            related.push(*other);
            bits |= self.bits[*other];
        }
        related
            .retain(|index| self.is_next_of_client(state, *index) && !self.has_twin(state, *index));
        related.sort_by_key(|index| self.requests[*index].end.unwrap_or(u64::MAX));
        related
    }

    /// Returns whether the request is in doubt and an earlier open request in doubt has the same effect. That one can
    /// explain whatever this one can.
    fn has_twin(&self, state: &State, index: usize) -> bool {
        let Request { end: None, effect, .. } = &self.requests[index] else { return false };
        let earlier = state.open.iter().take_while(|other| **other != index);
        earlier
            .map(|other| &self.requests[*other])
            .any(|other| other.end.is_none() && other.effect == *effect)
    }

    /// Returns every subset of a request's keys that the request may find expired by `now`.
    fn expiries(&self, keys: &Keys, index: usize, now: u64) -> Vec<Vec<usize>> {
        let mut sets = vec![Vec::new()];
        for key in &self.keys[index] {
            if keys.term(*key).is_some_and(|term| term.over_from <= now) {
                let with: Vec<Vec<usize>> =
                    sets.iter().map(|set| [&set[..], &[*key]].concat()).collect();
                sets.splice(..0, with);
            }
        }
        sets
    }

    /// Returns the keys after request `index`, if it finds the keys in `expired` expired. Returns `None` if its reply
    /// does not match.
    fn apply(&self, keys: &Keys, index: usize, expired: &[usize]) -> Option<Keys> {
        let (request, mut keys) = (&self.requests[index], keys.clone());
        for key in &self.keys[index] {
            if keys.term(*key).is_some_and(|term| term.over_by < request.start) {
                keys.remove(*key);
            }
        }
        expired.iter().for_each(|key| keys.remove(*key));
        request.effect.apply(&mut keys).then_some(keys)
    }

    /// Returns the state after taking request `index`. Returns `None` if its reply does not match, or if it shows that
    /// a request in doubt was taken before it was needed.
    fn take(&self, state: &State, index: usize, expired: &[usize]) -> Option<State> {
        let keys = self.apply(&state.keys, index, expired)?;
        let is_answered = self.requests[index].end.is_some();
        let is_same = |other: &Keys| other.digest == keys.digest;
        let mut doubts = Vec::new();
        for (doubt, without) in &state.doubts {
            // Without the request in doubt, the key may hold a different value, which may not be able to expire.
            let without = without.as_ref().filter(|without| {
                expired.iter().all(|key| without.term(*key) == state.keys.term(*key))
            });
            let Some(without) = without.and_then(|keys| self.apply(keys, index, expired)) else {
                doubts.push((*doubt, None));
                continue;
            };
            let can_wait = || self.apply(&without, *doubt, &[]).is_some_and(|late| is_same(&late));
            if is_same(&without) || (is_answered && can_wait()) {
                return None;
            }
            doubts.push((*doubt, Some(without)));
        }
        if is_answered {
            doubts.clear();
        } else if is_same(&state.keys) {
            return None;
        } else {
            doubts.push((index, Some(state.keys.clone())));
        }
        let open = state.open.iter().copied().filter(|other| *other != index).collect();
        let answered = state.answered + usize::from(is_answered);
        Some(State { keys, started: state.started, open, answered, doubts })
    }
}
