//! The only client of database 1. It sends one request at a time to any node, so it knows what each key may hold.

use super::{case::MS, line::Line, net::Net};
use crate::{
    chance::Chance,
    oracle::{Failure, Kind},
};
use data::command::op::Answer;

const KEYS: usize = 8;

/// The number of a SET, or none for a deleted key.
type Value = Option<u64>;

#[derive(Clone, Copy, Debug)]
enum Task {
    Read,
    Write(Value),
}

#[derive(Clone, Debug, Default)]
struct Key {
    acknowledged: Value,
    /// Each of these may take effect at any time.
    in_doubt: Vec<Value>,
}

#[derive(Debug)]
pub(super) struct Scribe {
    chance: Chance,
    keys: [Key; KEYS],
    /// The request under way, with its key.
    open: Option<(Line, usize, Task)>,
    last_value: u64,
    /// Once it writes no more: how many keys it has yet to read.
    unread: Option<usize>,
    /// When it asks next.
    turn: u64,
}

impl Scribe {
    pub(super) fn new(seed: u64) -> Self {
        let (chance, keys) = (Chance::new(seed, "shard scribe", 0), Default::default());
        Self { chance, keys, open: None, last_value: 0, unread: None, turn: 0 }
    }

    pub(super) const fn next_turn(&self) -> u64 {
        if self.open.is_some() { u64::MAX } else { self.turn }
    }

    /// Slots are moving.
    pub(super) fn stir(&mut self, now: u64) {
        self.turn = self.turn.min(now);
    }

    /// From now on it only reads each key once. Returns what is left of that.
    pub(super) fn finish(&mut self) -> Option<String> {
        self.turn = 0;
        let unread = *self.unread.get_or_insert(KEYS);
        (unread > 0).then(|| format!("{unread} keys of database 1 can't be read"))
    }

    /// The same as [`Scribe::run`], but it begins nothing unless it finishes.
    pub(super) fn look(&mut self, net: &mut Net, nodes: &[usize]) -> Result<(), Failure> {
        self.run(net, if self.unread.is_some() { nodes } else { &[] })
    }

    /// `nodes` are those of clusters that are or were shards.
    pub(super) fn run(&mut self, net: &mut Net, nodes: &[usize]) -> Result<(), Failure> {
        if let Some((line, key, task)) = &mut self.open {
            let (answer, asked) = (line.poll(net).pop(), (*key, *task));
            if answer.is_none() && !line.is_closed(net) {
                return Ok(());
            }
            let node = line.node;
            line.leave(net);
            self.open = None;
            let wrong =
                |why: String| Failure::new(Kind::Safety, "levels", &format!("at n{node}: {why}"));
            self.on_answer(asked, answer).map_err(wrong)?;
        }
        if self.turn <= net.now() && self.unread != Some(0) && !nodes.is_empty() {
            let pause = if self.unread.is_some() { 0 } else { self.chance.below(100 * MS) };
            self.turn = net.now() + 1 + pause;
            let node = self.chance.pick(nodes);
            // A member that has not heard that its cluster has joined is still a cluster of its own.
            let has_joined = net.cluster.node(node).is_some_and(|at| at.layout().is_some());
            if has_joined || net.cluster.fellows(node).contains(&0) {
                self.ask(net, node);
            }
        }
        Ok(())
    }

    fn ask(&mut self, net: &mut Net, node: usize) {
        self.last_value += 1;
        let key = self
            .unread
            .map_or_else(|| self.chance.below(KEYS as u64) as usize, |unread| unread - 1);
        let (task, command) = match self.chance.below(5).min(self.unread.map_or(4, |_| 0)) {
            0 | 1 => (Task::Read, format!("GET q{key}")),
            2 => (Task::Write(None), format!("DEL q{key}")),
            _ => (Task::Write(Some(self.last_value)), format!("SET q{key} {}", self.last_value)),
        };
        let line = Line::open(net, node, 1);
        net.tell(format_args!("the scribe on n{node} sends {command}"));
        line.send(net, &command);
        self.open = Some((line, key, task));
    }

    /// There is none if the connection has broken.
    fn on_answer(
        &mut self,
        (number, task): (usize, Task),
        answer: Option<Answer<'_>>,
    ) -> Result<(), String> {
        let key = &mut self.keys[number];
        let begins = |code| matches!(&answer, Some(Answer::Error(text)) if text.starts_with(code));
        let shown = match (task, &answer) {
            _ if begins("LOADING") || begins("NOREPLICAS") => return Ok(()),
            (Task::Read, None) => return Ok(()),
            (Task::Read, Some(Answer::Nil)) => None,
            (Task::Read, Some(Answer::Bulk(value))) => String::from_utf8_lossy(value).parse().ok(),
            (Task::Write(value), Some(Answer::Ok | Answer::Integer(_))) => {
                key.acknowledged = value;
                return Ok(());
            }
            (Task::Write(value), _) if answer.is_none() || begins("INDOUBT") => {
                key.in_doubt.push(value);
                return Ok(());
            }
            _ => return Err(format!("{task:?} of q{number} is answered {answer:?}")),
        };
        if shown != key.acknowledged && !key.in_doubt.contains(&shown) {
            return Err(format!("q{number} shows {shown:?} after {key:?}"));
        }
        self.unread = self.unread.map(|unread| if unread == number + 1 { number } else { unread });
        Ok(())
    }
}
