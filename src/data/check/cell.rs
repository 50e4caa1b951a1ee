//! A key of database 0 as a [`Model`]: every operation of [`crate::command::op`] on one value.
//!
//! The result comes from [`Op::apply`], which nodes use too: a mistake there is for its own tests
//! to find. Expiry and VERSION are left out, because time and ballots are no part of the state.

use super::model::Model;
use crate::command::op::{Action, Answer, Condition, Effect, Held, Op, SetReply};
use base::record::Version;
use std::fmt::{self, Display};

/// The model of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell;

/// An encoded operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked(Box<[u8]>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told(pub Answer<'static>);

impl Asked {
    pub fn new(op: &Op<'_>) -> Self {
        Self(op.encoded().into_boxed_slice())
    }

    pub fn op(&self) -> Op<'_> {
        Op::decode(&self.0).expect("encoded by ourselves")
    }

    pub fn words(&self) -> Vec<Vec<u8>> {
        let Op { key, action } = self.op();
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
            Action::Set { value, condition: Condition::Absent, reply: SetReply::Flag, .. } => {
                ("SETNX", vec![value])
            }
            Action::Set { value, condition, reply, .. } => {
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
            Action::Version => ("VERSION", Vec::new()),
            // No workload has them yet.
            other => unreachable!("{other:?} is not checked"),
        };
        let words = [name.as_bytes(), key].into_iter().chain(rest);
        words.map(<[u8]>::to_vec).collect()
    }
}

impl Model for Cell {
    type State = Option<Vec<u8>>;
    type Op = Asked;
    type Outcome = Told;

    fn initial() -> Self::State {
        None
    }

    fn step(state: &Self::State, asked: &Self::Op) -> (Self::State, Self::Outcome) {
        let held = |value| Held { value, expires_at_ms: None, version: Version::NONE };
        let (effect, answer) = asked.op().apply(state.as_deref().map(held), 0);
        let after = match effect {
            Effect::Delete => None,
            Effect::None => state.clone(),
            Effect::Put { value, .. } => Some(value.into_owned()),
        };
        (after, Told(answer.into_owned()))
    }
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

impl Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Answer::Bulk(value) | Answer::Written(value) => value.escape_ascii().fmt(f),
            Answer::Error(text) | Answer::Status(text) | Answer::Text(text) => f.write_str(text),
            Answer::Integer(number) => number.fmt(f),
            Answer::List(answers) => {
                answers.iter().try_for_each(|answer| write!(f, "[{}]", Self(answer.clone())))
            }
            Answer::Nil => f.write_str("nothing"),
            Answer::NilList => f.write_str("no list"),
            Answer::NotSet => f.write_str("not set"),
            Answer::Ok => f.write_str("OK"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::op::Expiry;

    #[test]
    fn words_are_what_the_parser_takes() {
        let action = Action::Set {
            value: b"v",
            condition: Condition::Equal(b"w"),
            reply: SetReply::Held,
            expiry: Expiry::Never,
        };
        let asked = Asked::new(&Op::new(b"key", action));
        assert_eq!(asked.to_string(), "SET v IFEQ w GET");
        assert_eq!(asked.words().concat(), b"SETkeyvIFEQwGET");
        assert_eq!(
            Asked::new(&Op::new(b"k", Action::Increment { by: -2 })).to_string(),
            "INCRBY -2"
        );
    }
}
