//! A [`Model`] of one key of a strong database, with the single-key commands that workloads send.
//!
//! The model does not call the nodes' command implementations, so it exposes their bugs. Expiry and VERSION are left
//! out, because time and versions are not part of the model's state.

use super::model::Model;
use crate::command::op::{Answer, Condition, Held, SetReply};
use base::{proto::integer, record::Version};
use std::fmt::{self, Display};

/// The model of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell;

/// A command of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action<'a> {
    Append { value: &'a [u8] },
    Delete,
    Exists,
    Get,
    GetDelete,
    Increment { by: i64 },
    Set { value: &'a [u8], condition: Condition<'a>, reply: SetReply },
    Strlen,
}

/// A command and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    key: Box<[u8]>,
    /// The value, and the operand of the condition. `action` holds empty slices in their place.
    bytes: [Box<[u8]>; 2],
    action: Action<'static>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed(pub Answer<'static>);

impl<'a> Action<'a> {
    /// Returns this action with its byte strings replaced by `other`, which is called with index 0 for the value and 1
    /// for the operand of the condition.
    fn with<'b>(self, mut other: impl FnMut(usize, &'a [u8]) -> &'b [u8]) -> Action<'b> {
        match self {
            Self::Append { value } => Action::Append { value: other(0, value) },
            Self::Delete => Action::Delete,
            Self::Exists => Action::Exists,
            Self::Get => Action::Get,
            Self::GetDelete => Action::GetDelete,
            Self::Increment { by } => Action::Increment { by },
            Self::Set { value, condition, reply } => {
                let condition = match condition {
                    Condition::Absent => Condition::Absent,
                    Condition::Always => Condition::Always,
                    Condition::Different(operand) => Condition::Different(other(1, operand)),
                    Condition::DigestDifferent(hash) => Condition::DigestDifferent(hash),
                    Condition::DigestEqual(hash) => Condition::DigestEqual(hash),
                    Condition::Equal(operand) => Condition::Equal(other(1, operand)),
                    Condition::Present => Condition::Present,
                };
                Action::Set { value: other(0, value), condition, reply }
            }
            Self::Strlen => Action::Strlen,
        }
    }
}

impl Asked {
    pub fn new(key: &[u8], action: Action<'_>) -> Self {
        let mut bytes = <[Box<[u8]>; 2]>::default();
        let action = action.with(|at, word| {
            bytes[at] = word.into();
            &[]
        });
        Self { key: key.into(), bytes, action }
    }

    pub fn key(&self) -> &[u8] {
        &self.key
    }

    pub fn action(&self) -> Action<'_> {
        self.action.with(|at, _| &self.bytes[at])
    }

    pub fn words(&self) -> Vec<Vec<u8>> {
        let (key, action) = (self.key(), self.action());
        let number;
        let (name, rest): (&str, Vec<&[u8]>) = match action {
            Action::Append { value } => ("APPEND", vec![value]),
            Action::Delete => ("DEL", Vec::new()),
            Action::Exists => ("EXISTS", Vec::new()),
            Action::Get => ("GET", Vec::new()),
            Action::GetDelete => ("GETDEL", Vec::new()),
            Action::Increment { by } => {
                number = by.to_string();
                ("INCRBY", vec![number.as_bytes()])
            }
            Action::Set { value, condition: Condition::Absent, reply: SetReply::Flag } => {
                ("SETNX", vec![value])
            }
            Action::Set { value, condition, reply } => {
                let mut words = vec![value];
                match condition {
                    Condition::Absent => words.push(b"NX"),
                    Condition::Always => {}
                    Condition::Different(operand) => words.extend([&b"IFNE"[..], operand]),
                    Condition::Equal(operand) => words.extend([&b"IFEQ"[..], operand]),
                    Condition::Present => words.push(b"XX"),
                    Condition::DigestDifferent(_) | Condition::DigestEqual(_) => {
                        unreachable!("no workload has digests")
                    }
                }
                if reply == SetReply::Held {
                    words.push(b"GET");
                }
                ("SET", words)
            }
            Action::Strlen => ("STRLEN", Vec::new()),
        };
        let words = [name.as_bytes(), key].into_iter().chain(rest);
        words.map(<[u8]>::to_vec).collect()
    }
}

impl Model for Cell {
    type State = Option<Vec<u8>>;
    type Op = Asked;
    type Outcome = Observed;

    fn initial() -> Self::State {
        None
    }

    fn step(state: &Self::State, asked: &Self::Op) -> (Self::State, Self::Outcome) {
        let old = state.as_deref().unwrap_or_default();
        let shown = || state.clone().map_or(Answer::Nil, |value| Answer::Bulk(value.into()));
        let (after, answer) = match asked.action() {
            Action::Append { value } => {
                (Some([old, value].concat()), Answer::Integer((old.len() + value.len()) as i64))
            }
            Action::Delete => (None, Answer::Integer(state.is_some().into())),
            Action::Exists => (state.clone(), Answer::Integer(state.is_some().into())),
            Action::Get => (state.clone(), shown()),
            Action::GetDelete => (None, shown()),
            Action::Increment { by } => match sum(state.as_deref(), by) {
                Ok(sum) => (Some(sum.to_string().into_bytes()), Answer::Integer(sum)),
                Err(error) => (state.clone(), Answer::Error(error.into())),
            },
            Action::Set { value, condition, reply } => {
                let held = |value| Held { value, expires_at_ms: None, version: Version::NONE };
                let is_met = condition.is_met(state.as_deref().map(held));
                let answer = match reply {
                    SetReply::Flag => Answer::Integer(is_met.into()),
                    SetReply::Held => shown(),
                    SetReply::Outcome if is_met => Answer::Ok,
                    SetReply::Outcome => Answer::NotSet,
                };
                (if is_met { Some(value.to_vec()) } else { state.clone() }, answer)
            }
            Action::Strlen => (state.clone(), Answer::Integer(old.len() as i64)),
        };
        (after, Observed(answer))
    }
}

fn sum(value: Option<&[u8]>, by: i64) -> Result<i64, &'static str> {
    let before =
        value.map_or(Some(0), integer).ok_or("ERR value is not an integer or out of range")?;
    before.checked_add(by).ok_or("ERR increment or decrement would overflow")
}

impl Display for Asked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, word) in self.words().iter().enumerate().filter(|(index, _)| *index != 1) {
            let space = if index == 0 { "" } else { " " };
            write!(f, "{space}{}", word.escape_ascii())?;
        }
        Ok(())
    }
}

impl Display for Observed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Answer::Bulk(value) | Answer::Written(value) => value.escape_ascii().fmt(f),
            Answer::Error(text) | Answer::Status(text) => f.write_str(text),
            Answer::Integer(number) => number.fmt(f),
            Answer::List(answers) => {
                answers.iter().try_for_each(|answer| write!(f, "[{}]", Self(answer.clone())))
            }
            Answer::Nil => f.write_str("nothing"),
            Answer::NotSet => f.write_str("not set"),
            Answer::Ok => f.write_str("OK"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_what_the_parser_takes() {
        let action =
            Action::Set { value: b"v", condition: Condition::Equal(b"w"), reply: SetReply::Held };
        let asked = Asked::new(b"key", action);
        assert_eq!(asked.to_string(), "SET v IFEQ w GET");
        assert_eq!(asked.words().concat(), b"SETkeyvIFEQwGET");
        assert_eq!(Asked::new(b"k", Action::Increment { by: -2 }).to_string(), "INCRBY -2");
    }
}
