//! Commands that build, edit and read keys which are large enough to spill: collections of several leaves, and
//! records that share pages. Spaces separate their words, and their replies depend on nothing but the keys.

use std::ops::Range;

use super::{Session, Task};
use crate::chance::Chance;

/// The hash tag of all keys.
pub const TAG: &str = "{backlog}";
/// The bytes of an element or a string.
pub const ELEMENT_SIZE: usize = 200;
/// Number of elements that one command adds.
const GROUP: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Hash,
    /// One hash for each group of elements. Every other one is large enough to be a tree.
    Jobs,
    List,
    Set,
    SortedSet,
    Stream,
    /// One key for each element.
    Strings,
}

impl Shape {
    pub const ALL: [Self; 7] = [
        Self::Hash,
        Self::Jobs,
        Self::List,
        Self::Set,
        Self::SortedSet,
        Self::Stream,
        Self::Strings,
    ];

    /// Returns the commands that add the elements with these numbers.
    pub fn fill(self, numbers: Range<u64>) -> Vec<String> {
        let groups = numbers.clone().step_by(GROUP as usize);
        groups.flat_map(|first| self.add(first..numbers.end.min(first + GROUP))).collect()
    }

    fn add(self, numbers: Range<u64>) -> Vec<String> {
        let key = self.key(numbers.start);
        let all = |word: fn(u64) -> String| Vec::from_iter(numbers.clone().map(word)).join(" ");
        let field = |n| format!("f{n} {}", element(n));
        match self {
            Self::Hash => vec![format!("HSET {key} {}", all(field))],
            Self::Jobs => {
                let data = "d".repeat((numbers.start / GROUP % 2) as usize * 800 + 1);
                vec![format!("HSET {key} {} data {data}", all(field))]
            }
            Self::List => vec![format!("RPUSH {key} {}", all(element))],
            Self::Set => vec![format!("SADD {key} {}", all(element))],
            Self::SortedSet => {
                vec![format!("ZADD {key} {}", all(|n| format!("{} {}", n / 30, element(n))))]
            }
            Self::Stream => {
                numbers.map(|n| format!("XADD {key} {}-1 f {}", n + 1, element(n))).collect()
            }
            Self::Strings => {
                vec![format!(
                    "MSET {}",
                    all(|n| format!("{} {}", Self::Strings.key(n), element(n)))
                )]
            }
        }
    }

    /// Draws a command that writes. The elements `0..count` were added before.
    pub fn edit(self, chance: &mut Chance, count: u64) -> String {
        let [n, m] = [(); 2].map(|()| chance.below(count));
        let (key, old, new) = (self.key(n), element(n), element(count + m));
        let other = self.key(m);
        let choices = match self {
            _ if chance.percent(15) => vec![
                format!("COPY {key} {TAG}copy REPLACE"),
                format!("RENAME {TAG}copy {key}"),
                format!("EXPIRE {key} 100000000"),
                format!("PERSIST {key}"),
                format!("UNLINK {TAG}copy"),
            ],
            Self::Hash => vec![format!("HDEL {key} f{n} f{m}"), format!("HSET {key} f{n} {new}")],
            Self::Jobs => vec![
                format!("DEL {key}"),
                format!("HDEL {key} data"),
                format!("HINCRBY {key} attempts 1"),
                format!("RENAME {key} {other}"),
            ],
            Self::List => vec![
                format!("LINSERT {key} BEFORE {old} {new}"),
                format!("LMOVE {key} {key} LEFT RIGHT"),
                format!("LPOP {key} 3"),
                format!("LREM {key} {} {old}", chance.pick(&[-1, 0, 1])),
                format!("LSET {key} {} {new}", n / 2),
                format!("LTRIM {key} {} -{}", n / 4, m / 4 + 1),
            ],
            Self::Set => vec![format!("SADD {key} {new}"), format!("SREM {key} {old}")],
            Self::SortedSet => vec![
                format!("ZINCRBY {key} {m} {old}"),
                format!("ZPOPMIN {key} 2"),
                format!("ZREM {key} {old}"),
                format!("ZREMRANGEBYRANK {key} {n} {}", n + m / 3),
            ],
            Self::Stream => vec![
                format!("XADD {key} {}-* f {new}", 2 * count),
                format!("XDEL {key} {n}-1 {m}-1"),
                format!("XTRIM {key} MINID {}", n / 2),
            ],
            Self::Strings => vec![
                format!("APPEND {key} a"),
                format!("DEL {key} {other}"),
                format!("GETSET {key} {new}"),
                format!("RENAME {key} {other}"),
                format!("SET {key} {new}"),
            ],
        };
        choices[chance.below(choices.len() as u64) as usize].clone()
    }

    /// Draws a command that reads a few elements, or searches all of them for one.
    pub fn read(self, chance: &mut Chance, count: u64) -> String {
        let n = chance.below(count);
        let (key, old, is_first) = (self.key(n), element(n), chance.percent(50));
        match self {
            Self::Hash | Self::Jobs => format!("HMGET {key} f{n} attempts"),
            Self::List if is_first => format!("LPOS {key} {old} COUNT 0"),
            Self::List => format!("LRANGE {key} {n} {}", n + 3),
            Self::Set => format!("SISMEMBER {key} {old}"),
            Self::SortedSet if is_first => format!("ZRANK {key} {old}"),
            Self::SortedSet => format!("ZRANGE {key} {n} {} WITHSCORES", n + 3),
            Self::Stream => format!("XRANGE {key} {n} + COUNT 3"),
            Self::Strings => format!("GET {key}"),
        }
    }

    /// Returns the key that has the element with this number.
    pub fn key(self, number: u64) -> String {
        match self {
            Self::Jobs => format!("{TAG}job{}", number / GROUP),
            Self::Strings => format!("{TAG}string{number}"),
            Self::Hash | Self::List | Self::Set | Self::SortedSet | Self::Stream => {
                format!("{TAG}{self:?}")
            }
        }
    }
}

/// Returns the bytes of these commands in `sessions`.
pub(super) fn size_in(sessions: &[Session]) -> u64 {
    let commands = sessions.iter().flat_map(|session| match &session.task {
        Task::Commands(commands) => &commands[..],
        _ => &[],
    });
    commands.filter(|command| command.contains(TAG)).map(|command| command.len() as u64).sum()
}

fn element(number: u64) -> String {
    let letter = char::from(b'a' + (number % 26) as u8);
    format!("{number:04}{}", letter.to_string().repeat(ELEMENT_SIZE - 4))
}
