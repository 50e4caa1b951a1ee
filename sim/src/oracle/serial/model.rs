//! The sequential model of a whole database. [`Strings`] is the model of each single key.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    rc::Rc,
};

use crate::oracle::strings::{Held, Strings, StringsOp, StringsOutcome, Term};
use data::check::Model;

/// The state of the database: what each key holds, indexed by the key's number.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    /// Shared between clones until one of them changes, because the search discards most clones unchanged.
    held: Rc<[Option<Rc<Held>>]>,
    /// A hash of the contents.
    pub(super) digest: u64,
}

/// An operation on one key, and its reply if that is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) key: usize,
    pub(super) op: StringsOp,
    pub(super) told: Option<StringsOutcome>,
}

/// An atomic operation on the database, with its reply if that is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// MSETNX: the steps run only if none of their keys exists. The bool is the reply: whether they ran.
    Claim(Vec<Step>, Option<bool>),
    Each(Vec<Step>),
    Flush,
    /// COPY, which keeps the source, RENAME, which replaces the target, or RENAMENX.
    Move {
        from: usize,
        to: usize,
        keeps: bool,
        replaces: bool,
        told: Option<Moved>,
    },
    /// DEL or EXISTS on several keys: the reply is only the sum of the counts.
    Sum(Vec<Step>, Option<i64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moved {
    Done,
    NameTaken,
    NoSource,
    /// COPY did nothing. Its reply does not give the reason.
    NotCopied,
}

pub(super) fn digest_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Keys {
    pub(super) fn empty(count: usize) -> Self {
        Self { held: vec![None; count].into(), digest: 0 }
    }

    pub(super) fn term(&self, key: usize) -> Option<Term> {
        self.get(key)?.term()
    }

    pub(super) fn remove(&mut self, key: usize) {
        self.put(key, None);
    }

    fn get(&self, key: usize) -> Option<Held> {
        self.held[key].as_deref().copied()
    }

    fn put(&mut self, key: usize, held: Option<Held>) {
        let before = self.get(key);
        if before != held {
            for one in [before, held].into_iter().flatten() {
                self.digest ^= digest_of((key, one));
            }
            Rc::make_mut(&mut self.held)[key] = held.map(Rc::new);
        }
    }

    fn take(&mut self, step: &Step) -> StringsOutcome {
        let (held, outcome) = Strings::step(&self.get(step.key), &step.op);
        self.put(step.key, held);
        outcome
    }
}

impl Effect {
    /// Returns the keys that the effect names. A flush names none.
    pub(super) fn keys(&self) -> Vec<usize> {
        let mut keys = match self {
            Self::Claim(steps, _) | Self::Each(steps) | Self::Sum(steps, _) => {
                steps.iter().map(|step| step.key).collect()
            }
            Self::Flush => Vec::new(),
            Self::Move { from, to, .. } => vec![*from, *to],
        };
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    pub(super) fn is_read(&self) -> bool {
        let (Self::Each(steps) | Self::Sum(steps, _)) = self else { return false };
        let reads = |op| matches!(op, StringsOp::Exists | StringsOp::Left { .. } | StringsOp::Read);
        steps.iter().all(|step| reads(step.op))
    }

    /// Applies the effect to `keys`. Returns whether the known reply matches; if not, `keys` must be discarded.
    pub(super) fn apply(&self, keys: &mut Keys) -> bool {
        match *self {
            Self::Claim(ref steps, told) => {
                let is_free = steps.iter().all(|step| keys.get(step.key).is_none());
                for step in steps.iter().filter(|_| is_free) {
                    keys.take(step);
                }
                fits(told, is_free)
            }
            Self::Each(ref steps) => steps.iter().all(|step| fits(step.told, keys.take(step))),
            Self::Flush => {
                *keys = Keys::empty(keys.held.len());
                true
            }
            Self::Move { from, to, keeps, replaces, told } => {
                let held = keys.get(from);
                let moves = held.is_some() && (replaces || keys.get(to).is_none());
                if moves {
                    keys.put(from, held.filter(|_| keeps));
                    keys.put(to, held);
                }
                let moved = match held {
                    _ if moves => Moved::Done,
                    _ if keeps => Moved::NotCopied,
                    Some(_) => Moved::NameTaken,
                    None => Moved::NoSource,
                };
                fits(told, moved)
            }
            Self::Sum(ref steps, told) => {
                let found = steps.iter().filter(|step| keys.take(step) == StringsOutcome::Count(1));
                fits(told, found.count() as i64)
            }
        }
    }
}

fn fits<T: PartialEq>(told: Option<T>, outcome: T) -> bool {
    told.is_none_or(|told| told == outcome)
}
