//! The requests of the clients: all operations of the strong database, on a few keys that all clients share.
//!
//! Even keys hold text and odd keys hold numbers, so that INCR mostly succeeds. Each written value is unique.
//! Conditions compare with the value that the client saw last, so that they often hold.
//! Groups of keys get commands over several keys, alone and in transactions.

use std::sync::atomic::{AtomicU64, Ordering};

use base::rng::Rng;
use data::{
    check::{
        cell::{Action, Asked},
        group::{self, Command, Transaction},
        keys::Request,
    },
    command::op::{Condition, SetReply},
};

/// Number of operations on a key before a new key replaces it.
const OPERATIONS_MAX: u64 = 400;
/// An operation with an unknown outcome counts as this many operations, because it makes the history harder to check.
const UNKNOWN_WEIGHT: u64 = 40;

/// The keys that all clients share. A place is an index that stands for one key or group of keys at a time.
pub(super) struct Keys {
    prefix: String,
    /// The first place that holds a group. Lower places hold single keys.
    first_group: usize,
    /// Number of operations so far, by place.
    counts: Vec<AtomicU64>,
}

impl Keys {
    pub(super) fn new(prefix: String, keys: u64, groups: u64) -> Self {
        let counts = (0..keys + groups).map(|_| AtomicU64::new(0)).collect();
        Self { prefix, first_group: keys as usize, counts }
    }

    /// Counts one more operation on a place, and returns the name of its current key or group. A group's name has a
    /// hash tag, so its keys are in one slot.
    fn name(&self, index: usize) -> String {
        let count = self.counts[index].fetch_add(1, Ordering::Relaxed);
        let name = format!("{index}:{}", count / OPERATIONS_MAX);
        let name = if index < self.first_group { name } else { format!("{{{name}}}") };
        format!("{}:{name}", self.prefix)
    }

    /// Records that an operation on the key of this place has an unknown outcome, so that the key is replaced sooner.
    pub(super) fn on_unknown_outcome(&self, index: usize) {
        self.counts[index].fetch_add(UNKNOWN_WEIGHT, Ordering::Relaxed);
    }
}

/// Generates the requests of one client.
pub(super) struct Workload<'k> {
    keys: &'k Keys,
    rng: Rng,
    client: u64,
    writes: u64,
    /// The last value that this client has read, by place.
    seen: Vec<Vec<u8>>,
}

impl<'k> Workload<'k> {
    pub(super) fn new(keys: &'k Keys, rng: Rng, client: u64) -> Self {
        Self { keys, rng, client, writes: 0, seen: vec![Vec::new(); keys.counts.len()] }
    }

    /// Returns the place of the next operation's key, and the operation.
    pub(super) fn next(&mut self) -> (usize, Request) {
        let index = self.rng.below(self.keys.counts.len() as u64) as usize;
        let key = self.keys.name(index);
        let asked = match index {
            _ if index >= self.keys.first_group => Request::Group(self.transaction(key)),
            _ if index.is_multiple_of(2) => Request::Key(self.text(index, &key)),
            _ => Request::Key(self.number(index, &key)),
        };
        (index, asked)
    }

    /// Records that the client has read `value` from the key of this place.
    pub(super) fn on_read(&mut self, index: usize, value: &[u8]) {
        self.seen[index] = value.to_vec();
    }

    /// Returns true once in `times` calls, on average.
    pub(super) fn one_in(&mut self, times: u64) -> bool {
        self.rng.below(times) == 0
    }

    fn text(&mut self, index: usize, key: &str) -> Asked {
        self.writes += 1;
        let value = format!("{}.{}", self.client, self.writes).into_bytes();
        let seen = self.seen[index].clone();
        let action = match self.rng.below(24) {
            0..=6 => Action::Get,
            7 => Action::Strlen,
            8 => Action::Exists,
            9 | 10 => Action::Delete,
            11 => Action::GetDelete,
            12 => Action::Append { value: b"+" },
            choice => self.set(choice - 13, &value, &seen),
        };
        Asked::new(key.as_bytes(), action)
    }

    fn number(&mut self, index: usize, key: &str) -> Asked {
        self.writes += 1;
        let value = (self.client * 1_000_000_000 + self.writes * 1000).to_string().into_bytes();
        let seen = self.seen[index].clone();
        let action = match self.rng.below(24) {
            0..=5 => Action::Get,
            6..=11 => Action::Increment { by: 1 },
            12 => Action::Increment { by: -3 },
            13 => Action::Delete,
            14 => Action::Exists,
            choice => self.set(choice - 15, &value, &seen),
        };
        Asked::new(key.as_bytes(), action)
    }

    fn transaction(&mut self, group: String) -> Transaction {
        let count = if self.one_in(2) { 1 } else { 2 + self.rng.below(3) };
        Transaction { group, commands: (0..count).map(|_| self.command()).collect() }
    }

    fn command(&mut self) -> Command {
        self.writes += 1;
        let value = (self.client * 1_000_000_000 + self.writes * 1000).cast_signed();
        let first = self.rng.below(group::SIZE as u64) as usize;
        let count = 2 + self.rng.below(group::SIZE as u64 - 1) as usize;
        let keys: Vec<usize> = (first..first + count).map(|key| key % group::SIZE).collect();
        match self.rng.below(16) {
            0..=6 => Command::Read(keys),
            7..=9 => Command::Write(keys, value),
            10..=12 => Command::Add(first, 1),
            13 => Command::Copy { from: first, to: keys[1] },
            14 => Command::Claim(keys, value),
            _ => Command::Delete(keys),
        }
    }

    fn set<'v>(&mut self, choice: u64, value: &'v [u8], seen: &'v [u8]) -> Action<'v> {
        let condition = match choice {
            0..=2 => Condition::Always,
            3 | 4 => Condition::Absent,
            5 => Condition::Present,
            6 => Condition::Different(seen),
            _ => Condition::Equal(seen),
        };
        let reply = match self.rng.below(4) {
            0 if condition == Condition::Absent => SetReply::Flag,
            1 => SetReply::Held,
            _ => SetReply::Outcome,
        };
        Action::Set { value, condition, reply }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn all_operations_occur_and_keys_are_replaced() {
        let keys = Keys::new("check".to_owned(), 2, 0);
        let mut workload = Workload::new(&keys, Rng::new(7), 3);
        let (mut kinds, mut names) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..5 * OPERATIONS_MAX {
            let (index, Request::Key(asked)) = workload.next() else { panic!("a group") };
            let words = asked.words();
            let value = words.get(2).cloned().unwrap_or_default();
            kinds.insert(words.first().cloned());
            names.insert(words.get(1).cloned());
            workload.on_read(index, &value);
        }
        assert_eq!(kinds.len(), 9, "{kinds:?}");
        assert!((5..=7).contains(&names.len()), "{names:?}");
        keys.on_unknown_outcome(0);
    }

    #[test]
    fn groups_get_all_commands_alone_and_in_transactions() {
        let keys = Keys::new("check".to_owned(), 0, 1);
        let mut workload = Workload::new(&keys, Rng::new(7), 3);
        let (mut kinds, mut names) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..2 * OPERATIONS_MAX {
            let (_, Request::Group(asked)) = workload.next() else { panic!("a single key") };
            kinds.insert((asked.words().remove(0).remove(0), asked.commands.len() > 1));
            names.insert(asked.group);
        }
        assert_eq!((kinds.len(), names.len()), (2 * 6, 2), "{kinds:?} {names:?}");
    }
}
