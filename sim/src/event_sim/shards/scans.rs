//! A client that writes some keys before the first shard is added, and then lists them while their slots move.

use super::{clients::Context, connection::Connection, setup::MS};
use crate::{
    chance::Chance,
    event_sim::World,
    oracle::{Failure, Kind},
};
use base::slot::Slot;
use data::command::op::Answer;
use std::collections::BTreeSet;

/// The database of these keys. No other client uses it.
const DB: u8 = 7;
const KEYS: usize = 24;

#[derive(Clone, Debug)]
enum Task {
    Count,
    List,
    Read,
    /// A SCAN in progress: its cursor, and the keys returned so far.
    Scan(String, BTreeSet<String>),
    Write,
}

#[derive(Debug)]
pub(super) struct ScanClient {
    chance: Chance,
    connection: Option<Connection>,
    /// The current task, which is retried until it succeeds. A scan may continue at any node.
    task: Task,
    asked_at: Option<u64>,
    /// When the client sends its next request.
    pub(super) turn: u64,
    /// Number of completed tasks.
    pub(super) done: u64,
}

impl ScanClient {
    pub(super) const fn new(seed: u64) -> Self {
        let chance = Chance::new(seed, "shard scans", 0);
        Self { chance, connection: None, task: Task::Write, asked_at: None, turn: 0, done: 0 }
    }

    /// Makes the client send its next request at once, because slots are moving.
    pub(super) fn speed_up(&mut self, now: u64) {
        self.turn = self.turn.min(now);
    }

    /// Drops the current task, so that the next request reads all values.
    pub(super) fn read_next(&mut self) {
        (self.task, self.connection, self.asked_at, self.turn) = (Task::Read, None, None, 0);
    }

    pub(super) fn run(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
    ) -> Result<(), Failure> {
        if let Some(connection) = &mut self.connection {
            let (node, answer, is_closed) =
                (connection.node, connection.poll(world).pop(), connection.is_closed(world));
            match (answer, self.asked_at) {
                (Some(Answer::Error(error)), Some(start)) => {
                    (self.asked_at, self.connection) = (None, None);
                    context.excuse(node, start, &error)?;
                }
                (Some(answer), _) => {
                    self.asked_at = None;
                    self.on_answer(&answer).map_err(|why| {
                        Failure::new(Kind::Safety, "scan", &format!("at n{node}: {why}"))
                    })?;
                }
                (None, _) if is_closed => (self.asked_at, self.connection) = (None, None),
                (None, _) => {}
            }
        }
        if self.turn <= world.now_us() {
            self.turn = world.now_us() + 1 + self.chance.below(300 * MS);
            if self.asked_at.is_none() && !context.open.is_empty() {
                self.ask(world, context);
            }
        }
        Ok(())
    }

    fn ask(&mut self, world: &mut World<'_>, context: Context<'_>) {
        let node = self.chance.pick(context.open);
        let command = match &self.task {
            Task::Read => names().fold("MGET".to_owned(), |words, key| words + " " + &key),
            Task::Write => {
                names().fold("MSET".to_owned(), |words, key| format!("{words} {key} {key}"))
            }
            Task::Count => "DBSIZE".to_owned(),
            Task::List => "KEYS *".to_owned(),
            Task::Scan(cursor, _) => {
                format!("SCAN {cursor} COUNT {}", self.chance.pick(&[2, 5, 10]))
            }
        };
        let connection = self.connection.get_or_insert_with(|| Connection::open(world, node, DB));
        world.log(format_args!("the scanning client on n{} sends {command:.24}", connection.node));
        connection.send(world, &command);
        self.asked_at = Some(world.now_us());
    }

    fn on_answer(&mut self, answer: &Answer<'_>) -> Result<(), String> {
        let all = Vec::from_iter(names());
        let is_right = match (&mut self.task, answer) {
            (Task::Count, Answer::Integer(count)) => *count == KEYS as i64,
            (Task::List, _) => {
                let mut found = texts(answer);
                found.sort();
                found == all
            }
            (Task::Read, _) => texts(answer) == all,
            (Task::Scan(cursor, found), Answer::List(pair)) if pair.len() == 2 => {
                *cursor = texts(answer).concat();
                found.extend(texts(&pair[1]));
                if cursor != "0" {
                    if self.chance.percent(50) {
                        self.connection = None;
                    }
                    return Ok(());
                }
                found.iter().eq(&all)
            }
            (Task::Write, Answer::Ok) => true,
            _ => false,
        };
        if !is_right {
            return Err(format!("{:?} of {KEYS} keys ends with {:?}", self.task, texts(answer)));
        }
        self.task = match self.chance.below(5) {
            0 => Task::Count,
            1 => Task::List,
            2 => Task::Read,
            _ => Task::Scan("0".to_owned(), BTreeSet::new()),
        };
        (self.done, self.connection) = (self.done + 1, None);
        Ok(())
    }
}

/// Returns the slots of the client's keys, in a database with `count` slots.
pub(super) fn slots(count: u32) -> Vec<u32> {
    names().map(|name| Slot::of(name.as_bytes(), count).0).collect()
}

/// Returns the names of the client's keys. The value of each key is its name.
fn names() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("k{number:02}"))
}

/// Returns the strings and integers in a reply as text. The reply may be a list or a single value.
fn texts(answer: &Answer<'_>) -> Vec<String> {
    let text = |one: &Answer<'_>| match one {
        Answer::Bulk(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        Answer::Integer(number) => Some(number.to_string()),
        _ => None,
    };
    match answer {
        Answer::List(all) => all.iter().filter_map(text).collect(),
        other => text(other).into_iter().collect(),
    }
}
