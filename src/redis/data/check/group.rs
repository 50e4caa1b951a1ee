//! A [`Model`] of a small group of keys, with multi-key commands and transactions of such commands.
//!
//! The whole group is one object, and a transaction is one step. So a history is linearizable only if the transactions
//! are strictly serializable: no transaction is seen or left half done, even if its result is unknown. All values are
//! numbers.

use std::fmt::{self, Display};

use super::{cell::Observed, model::Model};
use crate::command::op::Answer;

/// Number of keys in a group.
pub const SIZE: usize = 3;

type Values = [Option<i64>; SIZE];

/// The model of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group;

/// A command on a group. Keys are given by their indexes, which are below [`SIZE`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// INCRBY.
    Add(usize, i64),
    /// MSETNX, with the same value for all keys.
    Claim(Vec<usize>, i64),
    /// COPY with REPLACE, to another key.
    Copy { from: usize, to: usize },
    /// DEL.
    Delete(Vec<usize>),
    /// MGET.
    Read(Vec<usize>),
    /// MSET, with the same value for all keys.
    Write(Vec<usize>, i64),
}

/// Commands that run atomically. A single command is sent alone, and several are sent between MULTI and EXEC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The name of the group, which is the prefix of the names of its keys.
    pub group: String,
    pub commands: Vec<Command>,
}

impl Command {
    /// Returns the command's name and arguments. `name` maps the index of a key to its name.
    fn words(&self, name: impl Fn(usize) -> String) -> Vec<String> {
        let each = |keys: &[usize]| keys.iter().map(|key| name(*key)).collect();
        let pairs = |keys: &[usize], value: &i64| {
            keys.iter().flat_map(|key| [name(*key), value.to_string()]).collect()
        };
        let (command, rest): (&str, Vec<String>) = match self {
            Self::Add(key, by) => ("INCRBY", vec![name(*key), by.to_string()]),
            Self::Claim(keys, value) => ("MSETNX", pairs(keys, value)),
            Self::Copy { from, to } => ("COPY", vec![name(*from), name(*to), "REPLACE".to_owned()]),
            Self::Delete(keys) => ("DEL", each(keys)),
            Self::Read(keys) => ("MGET", each(keys)),
            Self::Write(keys, value) => ("MSET", pairs(keys, value)),
        };
        [command.to_owned()].into_iter().chain(rest).collect()
    }

    fn apply(&self, values: &mut Values) -> Answer<'static> {
        match self {
            Self::Add(key, by) => {
                Answer::Integer(*values[*key].insert(values[*key].unwrap_or(0) + by))
            }
            Self::Claim(keys, _) if keys.iter().any(|key| values[*key].is_some()) => {
                Answer::Integer(0)
            }
            Self::Claim(keys, value) => {
                keys.iter().for_each(|key| values[*key] = Some(*value));
                Answer::Integer(1)
            }
            Self::Copy { from, to } => {
                values[*to] = values[*from].or(values[*to]);
                Answer::Integer(values[*from].is_some().into())
            }
            Self::Delete(keys) => Answer::Integer(
                keys.iter().map(|key| i64::from(values[*key].take().is_some())).sum(),
            ),
            Self::Read(keys) => {
                let bulk = |value: i64| Answer::Bulk(value.to_string().into_bytes().into());
                Answer::List(
                    keys.iter().map(|key| values[*key].map_or(Answer::Nil, bulk)).collect(),
                )
            }
            Self::Write(keys, value) => {
                keys.iter().for_each(|key| values[*key] = Some(*value));
                Answer::Ok
            }
        }
    }
}

impl Transaction {
    /// The name of a key of the group.
    pub fn key(&self, number: usize) -> String {
        format!("{}:{}", self.group, letter(number))
    }

    /// Returns the name and arguments of each command.
    pub fn words(&self) -> Vec<Vec<String>> {
        self.commands.iter().map(|command| command.words(|key| self.key(key))).collect()
    }
}

const fn letter(key: usize) -> char {
    (b'a' + key as u8) as char
}

impl Model for Group {
    type State = Values;
    type Op = Transaction;
    type Outcome = Observed;

    fn initial() -> Self::State {
        [None; SIZE]
    }

    fn step(state: &Self::State, transaction: &Self::Op) -> (Self::State, Self::Outcome) {
        let mut values = *state;
        let answer = match &transaction.commands[..] {
            [command] => command.apply(&mut values),
            all => Answer::List(all.iter().map(|command| command.apply(&mut values)).collect()),
        };
        (values, Observed(answer))
    }
}

/// Shows the keys without the group's prefix.
impl Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let short = |command: &Command| command.words(|key| letter(key).into()).join(" ");
        f.write_str(&self.commands.iter().map(short).collect::<Vec<_>>().join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            Budget,
            keys::{Event, Fate, Request, judge},
        },
        Command::{Add, Claim, Copy, Delete, Read, Write},
        *,
    };

    fn transaction(commands: &[Command]) -> Transaction {
        Transaction { group: "g".to_owned(), commands: commands.to_vec() }
    }

    fn event((start, end): (u64, u64), commands: &[Command], fate: Fate) -> Event {
        Event { process: 0, asked: Request::Group(transaction(commands)), start, end, fate }
    }

    /// Returns an MGET of the first two keys that returned `values`.
    fn read(start: u64, values: [Option<i64>; 2]) -> Event {
        let answer = Read(vec![0, 1]).apply(&mut [values[0], values[1], None]);
        event((start, start + 1), &[Read(vec![0, 1])], Fate::Ok(Observed(answer)))
    }

    fn passes(events: &[Event]) -> bool {
        let judgement = judge(events, &Budget::default());
        assert_eq!((judgement.keys, judgement.undecided.len()), (SIZE, 0));
        judgement.violations.is_empty()
    }

    #[test]
    fn each_command_has_its_words_and_its_answer() {
        let all = transaction(&[
            Claim(vec![0, 1], 5),
            Claim(vec![1, 2], 6),
            Add(1, -2),
            Copy { from: 2, to: 0 },
            Copy { from: 1, to: 2 },
            Delete(vec![0]),
            Read(vec![0, 2]),
            Write(vec![0], 9),
        ]);
        assert_eq!(all.words()[0], ["MSETNX", "g:a", "5", "g:b", "5"]);
        assert_eq!(
            all.to_string(),
            "MSETNX a 5 b 5; MSETNX b 6 c 6; INCRBY b -2; COPY c a REPLACE; COPY b c REPLACE; DEL a; MGET a c; MSET a 9"
        );
        let (values, observed) = Group::step(&Group::initial(), &all);
        assert_eq!(values, [Some(9), Some(3), Some(3)]);
        assert_eq!(observed.to_string(), "[1][0][3][0][1][1][[nothing][3]][OK]");
    }

    #[test]
    fn half_of_a_write_under_way_is_a_violation() {
        let write = event((0, 10), &[Write(vec![0, 1], 7)], Fate::Ok(Observed(Answer::Ok)));
        assert!(passes(&[write.clone(), read(2, [None, None]), read(4, [Some(7), Some(7)])]));
        assert!(!passes(&[write.clone(), read(2, [Some(7), None])]));
        assert!(!passes(&[write, read(11, [None, None])]), "it was acknowledged");
    }

    #[test]
    fn a_transaction_in_doubt_takes_effect_whole_and_once_or_never() {
        let transfer = event((0, 1), &[Add(0, -3), Add(1, 3)], Fate::Unknown("INDOUBT".to_owned()));
        let allows = |values| passes(&[transfer.clone(), read(5, values)]);
        assert!(allows([None, None]) && allows([Some(-3), Some(3)]));
        assert!(!allows([Some(-3), None]) && !allows([None, Some(3)]));
        assert!(!allows([Some(-6), Some(6)]));
    }

    #[test]
    fn two_transactions_that_each_miss_the_write_of_the_other_are_a_violation() {
        let skewed = |own: usize| {
            let observed =
                Observed(Answer::List(vec![Answer::List(vec![Answer::Nil]), Answer::Ok]));
            event((0, 10), &[Read(vec![1 - own]), Write(vec![own], 1)], Fate::Ok(observed))
        };
        assert!(passes(&[skewed(0)]) && passes(&[skewed(1)]));
        assert!(!passes(&[skewed(0), skewed(1)]));
    }
}
