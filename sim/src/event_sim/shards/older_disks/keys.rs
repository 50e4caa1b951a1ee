//! A client with one key in each slot and in each of the strong and quorum databases. It has one request at a time for
//! each key.

use data::command::op::Answer;

use super::insist;
use crate::{
    chance::Chance,
    dialect::is_refusal,
    event_sim::{
        World,
        shards::{connection::Connection, setup::Setup},
    },
    oracle::Failure,
};

const ORACLE: &str = "older disks";
/// Percentage of the idle keys that get a request in each round.
const REQUESTS_PERCENT: u64 = 15;

#[derive(Debug)]
pub(super) struct Keys {
    pub(super) all: Vec<Key>,
    last_number: u64,
}

#[derive(Debug)]
pub(super) struct Key {
    name: String,
    pub(super) db: u8,
    pub(super) slot: u32,
    /// The last acknowledged value, or `None` if that may be lost.
    pub(super) acknowledged: Option<u64>,
    in_doubt: Vec<u64>,
    /// The nodes that may serve an old value, or accept a write that is deleted later.
    pub(super) unreliable: Vec<usize>,
    /// The connection of the pending request, and the value that it writes, if any.
    pending: Option<(Connection, Option<u64>)>,
}

impl Keys {
    pub(super) fn new(setup: &Setup) -> Self {
        let key = |(tag, db): (usize, u8)| Key {
            name: format!("{}older", setup.tags[tag]),
            db,
            slot: setup.slot_of(tag),
            acknowledged: None,
            in_doubt: Vec::new(),
            unreliable: Vec::new(),
            pending: None,
        };
        let all = (0..setup.used_slots).flat_map(|tag| [(tag, 0), (tag, 1)]).map(key).collect();
        Self { all, last_number: 0 }
    }

    /// Describes a request that has no reply yet.
    pub(super) fn unanswered(&self) -> Option<String> {
        self.all.iter().find_map(|key| {
            let (connection, value) = key.pending.as_ref()?;
            let (node, request, db) = (connection.node, key.request(*value), key.db);
            Some(format!("n{node} does not answer {request} in database {db}"))
        })
    }

    /// Checks the replies that have arrived, and sends further requests to some of `nodes`.
    pub(super) fn run(
        &mut self,
        world: &mut World<'_>,
        nodes: &[usize],
        chance: &mut Chance,
    ) -> Result<(), Failure> {
        for key in &mut self.all {
            key.receive(world)?;
            if key.pending.is_none() && !nodes.is_empty() && chance.percent(REQUESTS_PERCENT) {
                self.last_number += 1;
                let value = chance.percent(50).then_some(self.last_number);
                let connection = Connection::open(world, chance.pick(nodes), key.db);
                connection.send(world, &key.request(value));
                key.pending = Some((connection, value));
            }
        }
        Ok(())
    }

    /// Reads and then writes each key, at nodes that must all be reliable now.
    pub(super) fn verify(
        &mut self,
        world: &mut World<'_>,
        nodes: &[usize],
        chance: &mut Chance,
    ) -> Result<(), Failure> {
        for key in &mut self.all {
            key.unreliable.clear();
            self.last_number += 1;
            for value in [None, Some(self.last_number), None] {
                let node = chance.pick(nodes);
                let answer = insist(world, (node, key.db), &key.request(value))?;
                key.on_answer(node, value, Some(answer))?;
            }
        }
        Ok(())
    }
}

impl Key {
    fn request(&self, value: Option<u64>) -> String {
        match value {
            Some(value) => format!("SET {} {value}", self.name),
            None => format!("GET {}", self.name),
        }
    }

    fn receive(&mut self, world: &mut World<'_>) -> Result<(), Failure> {
        let Some((connection, value)) = &mut self.pending else { return Ok(()) };
        let (answer, node, value) = (connection.poll(world).pop(), connection.node, *value);
        if answer.is_none() && !connection.is_closed(world) {
            return Ok(());
        }
        connection.leave(world);
        self.pending = None;
        let (request, db) = (self.request(value), self.db);
        world.log(format_args!("n{node} answers {request} in database {db} with {answer:?}"));
        self.on_answer(node, value, answer)
    }

    fn on_answer(
        &mut self,
        node: usize,
        written: Option<u64>,
        answer: Option<Answer<'_>>,
    ) -> Result<(), Failure> {
        let is_reliable = !self.unreliable.contains(&node);
        let read = match (written, answer) {
            (Some(_), Some(Answer::Error(error))) if is_refusal(&error) => {
                return Ok(());
            }
            (Some(_), Some(Answer::Ok)) if is_reliable => {
                self.acknowledged = written;
                return Ok(());
            }
            (None, Some(Answer::Bulk(text))) => String::from_utf8_lossy(&text).parse().ok(),
            (None, Some(Answer::Nil)) => None,
            _ => {
                self.in_doubt.extend(written);
                return Ok(());
            }
        };
        let is_explained = self.acknowledged.is_none()
            || read == self.acknowledged
            || read.is_some_and(|read| self.in_doubt.contains(&read));
        if is_explained || !is_reliable {
            return Ok(());
        }
        let detail = format!("n{node} reads {read:?}, but {:?} is acknowledged", self.acknowledged);
        Err(Failure::of_key(ORACLE, self.db, self.name.as_bytes(), detail))
    }
}
