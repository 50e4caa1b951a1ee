//! Subscribers of keyspace events, the writes that cause the events, and the oracles for those events and for eviction.
//!
//! Each key is set once and deleted at most once, so its events are known: `set`, then `expire` if it has an expiry,
//! and then at most one of `del`, `expired` and `evicted`. Shards evict by a volatile policy, so a key without an
//! expiry must never be evicted. At the end all keys are read, which shows which events each open subscriber must have
//! got.

use std::collections::BTreeMap;

use crate::{
    chance::Chance,
    event_sim::{
        World,
        shards::{
            connection::{Connection, Value},
            setup::Setup,
        },
    },
    oracle::{Failure, Kind},
};

/// The command that switches on the events that the subscribers expect.
pub(in crate::event_sim::shards) const ENABLE_KEYSPACE_EVENTS: &str =
    "CONFIG SET notify-keyspace-events Kg$xe";

const ORACLE: &str = "keyspace";
const ORACLE_EVICTION: &str = "eviction";
/// The database of these keys. No other client uses it.
const DB: u8 = 6;
const KEYS_MAX: usize = 200;
const SUBSCRIBERS_MAX: usize = 3;
/// Maximum number of writes that wait for their reply.
const PENDING_MAX: usize = 6;
/// A time to live in milliseconds that outlasts a run by every clock.
const WEEK_MS: u64 = 7 * 24 * 3_600_000;

#[derive(Debug)]
pub(in crate::event_sim::shards) struct Keyspace<'a> {
    setup: &'a Setup,
    keys: Vec<Key>,
    /// The writes that wait for their reply, each with the index of its key.
    pending: Vec<(Connection, usize)>,
    subscribers: Vec<Subscriber>,
    /// The connection of the final read, and when that was sent.
    reader: Option<(Connection, u64)>,
    /// Number of events that subscribers have received, and how many of those were evictions.
    pub(in crate::event_sim::shards) events: u64,
    pub(in crate::event_sim::shards) evictions: u64,
}

#[derive(Clone, Debug)]
struct Key {
    name: String,
    ttl_ms: Option<u64>,
    set_at: u64,
    set: Write,
    del: Write,
    /// When a subscriber was first told that the key is gone.
    removed_at: Option<u64>,
    /// Whether the final read has found the key.
    exists: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Write {
    Acknowledged,
    /// The write was not sent, or was refused.
    Absent,
    /// The write has no reply, or is in doubt.
    Unknown,
}

#[derive(Debug)]
struct Subscriber {
    connection: Connection,
    /// When the subscription was confirmed.
    since: Option<u64>,
    /// The events received so far, by the index of their key.
    events: BTreeMap<usize, Vec<String>>,
}

impl<'a> Keyspace<'a> {
    pub(super) const fn new(setup: &'a Setup) -> Self {
        Self {
            setup,
            keys: Vec::new(),
            pending: Vec::new(),
            subscribers: Vec::new(),
            reader: None,
            events: 0,
            evictions: 0,
        }
    }

    /// At random, may add a subscriber at `node`, and may also send it one write: a SET of a new key or a DEL of an
    /// existing one.
    pub(super) fn act(&mut self, world: &mut World<'_>, chance: &mut Chance, node: usize) {
        let old = chance.below(KEYS_MAX as u64) as usize;
        let may_delete = |key: &Key| (key.set, key.del) == (Write::Acknowledged, Write::Absent);
        if self.subscribers.len() < SUBSCRIBERS_MAX && chance.percent(30) {
            let connection = Connection::open_resp3(world, node, DB);
            connection.send(world, &format!("PSUBSCRIBE __keyspace@{DB}__:*"));
            self.subscribers.push(Subscriber { connection, since: None, events: BTreeMap::new() });
        }
        if self.pending.len() >= PENDING_MAX || chance.percent(40) {
            return;
        }
        // New keys become less likely as their number approaches `KEYS_MAX`.
        if old >= self.keys.len() {
            let (at, ttl_ms) = (
                self.keys.len(),
                chance.pick(&[None, None, Some(5), Some(150), Some(WEEK_MS), Some(WEEK_MS)]),
            );
            let name = format!("{}:{at}", self.setup.tags[at % self.setup.used_slots]);
            let expiry = ttl_ms.map(|ms| format!(" PX {ms}")).unwrap_or_default();
            self.write(world, node, at, &format!("SET {name} 1{expiry}"));
            let (set_at, set, del) = (world.now_us(), Write::Unknown, Write::Absent);
            self.keys.push(Key { name, ttl_ms, set_at, set, del, removed_at: None, exists: None });
        } else if may_delete(&self.keys[old]) && chance.percent(30) {
            self.keys[old].del = Write::Unknown;
            self.write(world, node, old, &format!("DEL {}", self.keys[old].name));
        }
    }

    fn write(&mut self, world: &mut World<'_>, node: usize, key: usize, command: &str) {
        world.log(format_args!("a writer on n{node} sends {command}"));
        let connection = Connection::open_resp3(world, node, DB);
        connection.send(world, command);
        self.pending.push((connection, key));
    }

    pub(super) fn receive(&mut self, world: &mut World<'_>) -> Result<(), Failure> {
        self.pending.retain_mut(|(connection, key)| {
            let (reply, key) = (connection.poll_resp3(world).pop(), &mut self.keys[*key]);
            let outcome = match &reply {
                None if !connection.is_closed(world) => return true,
                Some(Value::Error(error)) if !error.starts_with("INDOUBT") => Write::Absent,
                Some(Value::Text(_)) => Write::Acknowledged,
                _ => Write::Unknown,
            };
            world.log(format_args!("the writer of {} gets {reply:?}", key.name));
            *(if key.set == Write::Acknowledged { &mut key.del } else { &mut key.set }) = outcome;
            connection.leave(world);
            false
        });
        for mut subscriber in std::mem::take(&mut self.subscribers) {
            let mut has_failed = false;
            for value in subscriber.connection.poll_resp3(world) {
                world.log(format_args!(
                    "a keyspace subscriber on n{} gets {value:?}",
                    subscriber.connection.node
                ));
                match &value {
                    Value::Push(words) if let [_, _, channel, event] = &words[..] => {
                        self.on_event(
                            &mut subscriber,
                            channel.text(),
                            event.text(),
                            world.now_us(),
                        )?;
                    }
                    Value::Push(_) => subscriber.since = Some(world.now_us()),
                    _ => has_failed = true,
                }
            }
            if has_failed || subscriber.connection.is_closed(world) {
                subscriber.connection.leave(world);
            } else {
                self.subscribers.push(subscriber);
            }
        }
        self.receive_final_read(world)
    }

    fn on_event(
        &mut self,
        subscriber: &mut Subscriber,
        channel: &str,
        event: &str,
        now: u64,
    ) -> Result<(), Failure> {
        let at = channel.rsplit(':').next().and_then(|number| number.parse::<usize>().ok());
        let Some(at) = at.filter(|at| *at < self.keys.len()) else {
            return Err(Failure::new(
                Kind::Safety,
                ORACLE,
                &format!("nobody has written {channel}"),
            ));
        };
        let (key, events) = (&mut self.keys[at], subscriber.events.entry(at).or_default());
        events.push(event.to_owned());
        if is_removal(event) {
            key.removed_at.get_or_insert(now);
        }
        self.events += 1;
        self.evictions += u64::from(event == "evicted");
        key.check_events(events, self.setup.evicts)
    }

    fn receive_final_read(&mut self, world: &mut World<'_>) -> Result<(), Failure> {
        let Some((connection, sent_at)) = &mut self.reader else { return Ok(()) };
        match connection.poll_resp3(world).pop() {
            None if !connection.is_closed(world) => return Ok(()),
            Some(Value::List(values)) => {
                for (key, value) in self.keys.iter_mut().zip(values) {
                    key.exists = Some(value != Value::Null);
                    key.check_final_read(*sent_at, self.setup.evicts)?;
                }
            }
            _ => {}
        }
        self.reader = None;
        Ok(())
    }

    /// Ends the workload by reading all keys. Describes a reply or an event that has not arrived yet, if there is one.
    pub(in crate::event_sim::shards) fn finish(&mut self, world: &mut World<'_>) -> Option<String> {
        if let Some((connection, _)) = self.pending.first() {
            return Some(format!("a writer on n{} has no reply", connection.node));
        }
        if self.keys.iter().any(|key| key.exists.is_none()) {
            self.reader.get_or_insert_with(|| {
                let connection = Connection::open_resp3(world, 0, DB);
                let names = Vec::from_iter(self.keys.iter().map(|key| &*key.name));
                connection.send(world, &format!("MGET {}", names.join(" ")));
                (connection, world.now_us())
            });
            return Some("the keys can't be read".to_owned());
        }
        self.subscribers.iter().find_map(|Subscriber { connection, since, events }| {
            let who = format!("the subscriber on n{}", connection.node);
            let Some(since) = since else { return Some(format!("{who} has no reply")) };
            let mut later = self.keys.iter().enumerate().filter(|(_, key)| key.set_at > *since);
            later.find_map(|(at, key)| {
                let events = events.get(&at).map_or(&[][..], Vec::as_slice);
                key.lacks_event(events)
                    .then(|| format!("{who} is open, and has only {events:?} of {key:?}"))
            })
        })
    }
}

impl Key {
    fn may_expire(&self) -> bool {
        self.ttl_ms.is_some_and(|ms| ms < WEEK_MS)
    }

    /// Checks the events of this key that one subscriber has received so far.
    fn check_events(&self, events: &[String], evicts: bool) -> Result<(), Failure> {
        let has = |name: &str| events.iter().any(|event| event == name);
        if has("evicted") && !(evicts && self.ttl_ms.is_some()) {
            return Err(self.failure(ORACLE_EVICTION, "it was evicted"));
        }
        let is_possible = |event: &String| match &event[..] {
            "set" | "evicted" => true,
            "expire" => self.ttl_ms.is_some(),
            "del" => self.del != Write::Absent,
            "expired" => self.may_expire(),
            _ => false,
        };
        let rank = |event: &String| u8::from(event != "set") + u8::from(is_removal(event));
        let is_ordered = events.is_sorted_by(|a, b| rank(a) < rank(b));
        if self.set != Write::Absent && is_ordered && events.iter().all(is_possible) {
            return Ok(());
        }
        Err(self.failure(ORACLE, &format!("a subscriber has got {events:?}")))
    }

    /// Checks the result of the final read, which was sent at `sent_at`.
    fn check_final_read(&self, sent_at: u64, evicts: bool) -> Result<(), Failure> {
        let may_be_gone = self.set != Write::Acknowledged
            || self.del != Write::Absent
            || self.may_expire()
            || (evicts && self.ttl_ms.is_some());
        let must_be_gone = self.set == Write::Absent
            || self.del == Write::Acknowledged
            || self.removed_at.is_some_and(|at| at < sent_at);
        let oracle = if evicts { ORACLE_EVICTION } else { ORACLE };
        match self.exists {
            Some(true) if must_be_gone => Err(self.failure(oracle, "it exists in the end")),
            Some(false) if !may_be_gone => Err(self.failure(oracle, "it is gone in the end")),
            _ => Ok(()),
        }
    }

    /// Whether a subscriber that has listened since before the SET must get more than `events`.
    fn lacks_event(&self, events: &[String]) -> bool {
        let was_set =
            self.set == Write::Acknowledged || self.exists == Some(true) || !events.is_empty();
        let is_removed = self.exists == Some(false);
        let count = 1 + usize::from(self.ttl_ms.is_some()) + usize::from(is_removed);
        was_set && events.len() < count
    }

    fn failure(&self, oracle: &'static str, what: &str) -> Failure {
        Failure::of_key(oracle, DB, self.name.as_bytes(), format!("{what}: {self:?}"))
    }
}

fn is_removal(event: &str) -> bool {
    ["del", "evicted", "expired"].contains(&event)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(ttl_ms: Option<u64>) -> Key {
        let (name, set, del) = (String::new(), Write::Acknowledged, Write::Absent);
        Key { name, ttl_ms, set_at: 0, set, del, removed_at: None, exists: None }
    }

    fn events(names: &str) -> Vec<String> {
        names.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn each_kind_of_wrong_event_is_found() {
        let oracle = |key: &Key, names, evicts| {
            key.check_events(&events(names), evicts).err().map(|it| it.oracle)
        };
        assert_eq!(oracle(&key(Some(5)), "set expire expired", false), None);
        assert_eq!(oracle(&key(Some(WEEK_MS)), "evicted", true), None);
        for names in ["set set", "expire set", "set expire del", "expired evicted"] {
            assert_eq!(oracle(&key(Some(5)), names, true), Some(ORACLE), "{names}");
        }
        assert_eq!(oracle(&key(Some(WEEK_MS)), "expired", true), Some(ORACLE));
        assert_eq!(oracle(&Key { set: Write::Absent, ..key(None) }, "set", true), Some(ORACLE));
        assert_eq!(oracle(&key(None), "set evicted", true), Some(ORACLE_EVICTION));
        assert_eq!(oracle(&key(Some(5)), "evicted", false), Some(ORACLE_EVICTION));
    }

    #[test]
    fn a_key_goes_only_for_a_reason_and_with_an_event_and_does_not_return() {
        let gone = |ttl_ms| Key { exists: Some(false), ..key(ttl_ms) };
        assert!(gone(None).check_final_read(9, true).is_err());
        assert!(gone(Some(WEEK_MS)).check_final_read(9, false).is_err());
        assert!(gone(Some(WEEK_MS)).check_final_read(9, true).is_ok());
        assert!(gone(Some(WEEK_MS)).lacks_event(&events("set expire")));
        assert!(!gone(Some(WEEK_MS)).lacks_event(&events("set expire evicted")));
        let back = Key { exists: Some(true), removed_at: Some(5), ..key(Some(WEEK_MS)) };
        assert!(back.check_final_read(9, true).is_err() && back.check_final_read(4, true).is_ok());
    }
}
