//! The sequential model of what requests do to the keys of one tag (key prefix) in one strong database.
//!
//! Every value is a list of numbers. A string has one for its SET and one for each APPEND, and no two writes have the
//! same number. So a write that is lost, repeated or out of order shows in the next read.

use data::check::Model;
use std::{fmt, rc::Rc};

/// The names of a tag's keys. Actions refer to a key by its index in this array.
pub(super) const NAMES: [&str; 5] = ["a", "b", "n", "p", "q"];
pub(super) const STRINGS: [usize; 2] = [0, 1];
pub(super) const COUNTER: usize = 2;
pub(super) const LISTS: [usize; 2] = [3, 4];
/// Number of bytes that encode one number in a string value.
pub(super) const PIECE_SIZE: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Append(usize, u32),
    /// BLPOP of a key. The second field is the timeout in milliseconds, or 0 for none.
    BlockingPop(usize, u64),
    Copy(usize, usize),
    Delete(usize),
    /// Not a request: the values that stem from the SET with this number expire. If a key is given, only that key's
    /// value expires.
    Expire(u32, Option<usize>),
    Flush,
    Get(usize),
    Increment,
    Multi(Vec<Self>),
    Pop(usize),
    Push(usize, std::ops::Range<u32>),
    /// LRANGE of a whole list.
    Range(usize),
    Rename(usize, usize),
    /// SET: the key, the number of the write, and an optional time to live in milliseconds.
    Set(usize, u32, Option<u64>),
    Version(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Each(Vec<Self>),
    Nil,
    NoSuchKey,
    Number(i64),
    Ok,
    Value(Vec<u32>),
}

/// An action, with what the history knows about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Op {
    pub(super) action: Action,
    /// The start of the request. It must not see a value that had certainly expired by this time.
    pub(super) start: u64,
    /// The time by which the value that the action sets has certainly expired, if it has an expiry.
    pub(super) over_by: u64,
    /// A bit that identifies a write in doubt, and 0 for other requests. Such a write can't take effect after a later
    /// request of its connection, which has that bit in `fences` (L7, S6).
    pub(super) bit: u128,
    pub(super) fences: u128,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Keys {
    values: [Option<Value>; NAMES.len()],
    fenced: u128,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Value {
    numbers: Rc<Vec<u32>>,
    /// The number of the SET that gave the value an expiry, and the time by which it has certainly expired.
    expiry: Option<(u32, u64)>,
}

#[derive(Clone, Debug)]
pub(super) struct Tag;

impl Model for Tag {
    type State = Keys;
    type Op = Op;
    type Outcome = Reply;

    fn initial() -> Keys {
        Keys::default()
    }

    fn step(before: &Keys, op: &Op) -> (Keys, Reply) {
        let mut keys = before.clone();
        if keys.fenced & op.bit != 0 {
            return (keys, Reply::Nil);
        }
        let reply = keys.run(&op.action, op);
        // A write in doubt that changes nothing is treated as if it had not run.
        if op.bit == 0 || keys != *before {
            keys.fenced |= op.fences;
        }
        (keys, reply)
    }
}

impl Keys {
    fn at(&mut self, key: usize, op: &Op) -> &mut Option<Value> {
        self.values[key].take_if(|value| value.expiry.is_some_and(|(_, end)| end < op.start));
        &mut self.values[key]
    }

    fn numbers(&mut self, key: usize, op: &Op) -> &mut Vec<u32> {
        Rc::make_mut(&mut self.at(key, op).get_or_insert_default().numbers)
    }

    fn run(&mut self, action: &Action, op: &Op) -> Reply {
        match *action {
            Action::Append(key, number) => {
                let numbers = self.numbers(key, op);
                numbers.push(number);
                Reply::Number((numbers.len() * PIECE_SIZE) as i64)
            }
            Action::BlockingPop(key, _) | Action::Pop(key) => {
                let first =
                    self.values[key].as_mut().map(|list| Rc::make_mut(&mut list.numbers).remove(0));
                self.values[key].take_if(|list| list.numbers.is_empty());
                first.map_or(Reply::Nil, |first| Reply::Value(vec![first]))
            }
            Action::Copy(from, to) => {
                let Some(value) = self.at(from, op).clone() else { return Reply::Number(0) };
                self.values[to] = Some(value);
                Reply::Number(1)
            }
            Action::Delete(key) => Reply::Number(self.at(key, op).take().is_some().into()),
            Action::Expire(number, only) => {
                let is_over = |value: &mut Value| value.expiry.is_some_and(|(of, _)| of == number);
                let keys = only.map_or(0..NAMES.len(), |key| key..key + 1);
                self.values[keys].iter_mut().for_each(|value| _ = value.take_if(is_over));
                Reply::Ok
            }
            Action::Flush => {
                self.values = Default::default();
                Reply::Ok
            }
            Action::Get(key) | Action::Range(key) => self
                .at(key, op)
                .as_ref()
                .map_or(Reply::Nil, |value| Reply::Value(value.numbers.to_vec())),
            Action::Increment => {
                let numbers = self.numbers(COUNTER, op);
                *numbers = vec![numbers.first().map_or(1, |count| count + 1)];
                Reply::Number(numbers[0].into())
            }
            Action::Multi(ref all) => {
                Reply::Each(all.iter().map(|one| self.run(one, op)).collect())
            }
            Action::Push(key, ref elements) => {
                let numbers = self.numbers(key, op);
                numbers.extend(elements.clone());
                Reply::Number(numbers.len() as i64)
            }
            Action::Rename(from, to) => {
                let Some(value) = self.at(from, op).take() else { return Reply::NoSuchKey };
                self.values[to] = Some(value);
                Reply::Ok
            }
            Action::Set(key, number, life) => {
                let expiry = life.map(|_| (number, op.over_by));
                self.values[key] = Some(Value { numbers: Rc::new(vec![number]), expiry });
                Reply::Ok
            }
            Action::Version(key) => self.at(key, op).as_ref().map_or(Reply::Nil, |_| Reply::Ok),
        }
    }
}

impl Reply {
    /// Returns the numbers in the reply's values.
    pub(super) fn numbers(&self) -> Vec<u32> {
        match self {
            Self::Each(all) => all.iter().flat_map(Self::numbers).collect(),
            Self::Value(numbers) => numbers.clone(),
            _ => Vec::new(),
        }
    }
}

impl Action {
    /// Returns the numbers that the action writes.
    pub(super) fn numbers(&self) -> Vec<u32> {
        match self {
            Self::Append(_, number) | Self::Set(_, number, _) => vec![*number],
            Self::Multi(all) => all.iter().flat_map(Self::numbers).collect(),
            Self::Push(_, numbers) => numbers.clone().collect(),
            _ => Vec::new(),
        }
    }

    /// Returns whether the action adds data, so that a full shard refuses it.
    pub(super) fn adds_data(&self) -> bool {
        match self {
            Self::Append(..)
            | Self::Copy(..)
            | Self::Increment
            | Self::Push(..)
            | Self::Set(..) => true,
            Self::Multi(all) => all.iter().any(Self::adds_data),
            _ => false,
        }
    }

    pub(super) fn may_write(&self) -> bool {
        match self {
            Self::Get(_) | Self::Range(_) | Self::Version(_) => false,
            Self::Multi(all) => all.iter().any(Self::may_write),
            _ => true,
        }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.action)
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}
