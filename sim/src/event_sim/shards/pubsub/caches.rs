//! Clients that cache counters with CLIENT TRACKING, and connections that increment the counters.

use crate::{
    chance::Chance,
    event_sim::World,
    event_sim::shards::{
        clients::Context,
        connection::{Connection, Value},
        setup::{MS, Setup},
    },
    oracle::{Failure, Kind},
};
use std::collections::{BTreeMap, VecDeque};

/// The database of the cached keys. No other client flushes it.
const DB: u8 = 5;
const CLIENTS_MAX: usize = 4;
/// Maximum delay of an invalidation without a fault, even behind requests that wait for a move.
const DELAY_MAX: u64 = 300 * MS;

#[derive(Debug)]
pub(in crate::event_sim::shards) struct Caches {
    keys: Vec<String>,
    /// For each key, the acknowledged values of the counter, each with the time at which it was first seen.
    counts: Vec<BTreeMap<u64, u64>>,
    /// Pending requests on connections of their own: the connection, the key, and for a read the number of the client
    /// that will cache the result.
    one_offs: Vec<(Connection, usize, Option<u64>)>,
    clients: Vec<Client>,
    last_number: u64,
    /// Number of invalidations that named a cached key.
    pub(in crate::event_sim::shards) invalidations: u64,
}

#[derive(Debug)]
struct Client {
    number: u64,
    connection: Connection,
    options: &'static str,
    is_on: bool,
    /// What each outstanding reply will be, in order.
    awaited: VecDeque<Awaited>,
    values: BTreeMap<usize, u64>,
    /// The key that another connection reads for this client. Cleared if the key is invalidated meanwhile.
    borrowed: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
enum Awaited {
    Nothing,
    On,
    /// The value of one key, or a list with the values of two keys.
    Read(usize, Option<usize>),
    Write(usize),
}

impl Caches {
    pub(super) fn new(setup: &Setup) -> Self {
        let keys =
            Vec::from_iter(setup.tags.iter().take(setup.used_slots).map(|tag| format!("v{tag}")));
        Self {
            counts: vec![BTreeMap::new(); keys.len()],
            keys,
            one_offs: Vec::new(),
            clients: Vec::new(),
            last_number: 0,
            invalidations: 0,
        }
    }

    /// Performs one random action: connect, read, write or disconnect.
    pub(super) fn act(&mut self, world: &mut World<'_>, chance: &mut Chance, node: usize) {
        let [key, other] = [(); 2].map(|()| chance.below(self.keys.len() as u64) as usize);
        let (at, name) = (chance.below(CLIENTS_MAX as u64) as usize, self.keys[key].clone());
        let Some(client) = self.clients.get_mut(at) else {
            return self.connect(world, chance, node);
        };
        let (commands, last) = match chance.below(40) {
            0 => return self.clients.remove(at).connection.leave(world),
            1..10 => return self.send_one_off(world, node, key, None),
            _ if !client.is_on || client.awaited.len() > 8 => return,
            10..14 => (format!("INCR {name}"), Awaited::Write(key)),
            14..26 if client.options.contains("BCAST") => {
                let number = client.number;
                if self.one_offs.iter().all(|(.., of)| *of != Some(number)) {
                    client.borrowed = Some(key);
                    self.send_one_off(world, node, key, Some(number));
                }
                return;
            }
            14..20 => {
                (format!("MGET {name} {}", self.keys[other]), Awaited::Read(key, Some(other)))
            }
            20..26 => {
                let script = format!("EVAL_RO return\tredis.call('get','{name}') 1 {name}:other");
                (script, Awaited::Read(key, None))
            }
            26..30 => {
                (format!("MULTI;GET {name};INCR {name}:other;EXEC"), Awaited::Read(key, None))
            }
            _ => (format!("GET {name}"), Awaited::Read(key, None)),
        };
        let chooses = if client.options.contains("OPTIN") { "CLIENT CACHING YES;" } else { "" };
        client.send(world, &format!("{chooses}{commands}"), last);
    }

    fn connect(&mut self, world: &mut World<'_>, chance: &mut Chance, node: usize) {
        let all =
            ["", "", " NOLOOP", " OPTIN", " OPTOUT NOLOOP", " BCAST", " BCAST PREFIX v NOLOOP"];
        self.last_number += 1;
        let mut client = Client {
            number: self.last_number,
            connection: Connection::open_resp3(world, node, DB),
            options: chance.pick(&all),
            is_on: false,
            awaited: VecDeque::new(),
            values: BTreeMap::new(),
            borrowed: None,
        };
        client.send(world, &format!("CLIENT TRACKING ON{}", client.options), Awaited::On);
        self.clients.push(client);
    }

    fn send_one_off(
        &mut self,
        world: &mut World<'_>,
        node: usize,
        key: usize,
        client: Option<u64>,
    ) {
        if client.is_some() || self.one_offs.len() < 2 * self.keys.len() {
            let command =
                format!("{} {}", if client.is_some() { "GET" } else { "INCR" }, self.keys[key]);
            world.log(format_args!(
                "a connection on n{node} sends {command} for the cache {client:?}"
            ));
            let connection = Connection::open_resp3(world, node, DB);
            connection.send_all(world, &command);
            self.one_offs.push((connection, key, client));
        }
    }

    /// Increments all keys at `node`. Called at the end of a run.
    pub(super) fn write_all(&mut self, world: &mut World<'_>, node: usize) {
        (0..self.keys.len()).for_each(|key| self.send_one_off(world, node, key, None));
    }

    pub(super) fn receive(
        &mut self,
        world: &mut World<'_>,
        context: Context<'_>,
    ) -> Result<(), Failure> {
        let now = world.now_us();
        for mut client in std::mem::take(&mut self.clients) {
            for value in client.connection.poll_resp3(world) {
                world.log(format_args!("the cache {} gets {value:?}", client.number));
                self.take(&mut client, &value, now);
            }
            if !client.connection.is_closed(world) {
                self.check(&client, now, context)?;
                self.clients.push(client);
            }
        }
        for (mut connection, key, reader) in std::mem::take(&mut self.one_offs) {
            let reply = connection.poll_resp3(world).pop();
            if reply.is_none() && !connection.is_closed(world) {
                self.one_offs.push((connection, key, reader));
                continue;
            }
            world.log(format_args!(
                "the connection for {} and {reader:?} gets {reply:?}",
                self.keys[key]
            ));
            connection.leave(world);
            let Some(count) = reply.and_then(|reply| reply.count()) else { continue };
            self.counts[key].entry(count).or_insert(now);
            let client = self.clients.iter_mut().find(|client| Some(client.number) == reader);
            if let Some(client) = client.filter(|client| client.borrowed == Some(key)) {
                client.values.insert(key, count);
            }
        }
        Ok(())
    }

    fn take(&mut self, client: &mut Client, value: &Value, now: u64) {
        if let Value::Push(words) = value {
            let is_meant = |key: usize| match &words[1] {
                Value::List(keys) => keys.iter().any(|name| name.text() == self.keys[key]),
                _ => true,
            };
            let before = client.values.len();
            client.values.retain(|key, _| !is_meant(*key));
            client.borrowed.take_if(|key| is_meant(*key));
            self.invalidations +=
                u64::from(words[1] != Value::Null && client.values.len() < before);
            return;
        }
        let values =
            if let Value::List(all) = value { &all[..] } else { std::slice::from_ref(value) };
        match client.awaited.pop_front() {
            Some(Awaited::On) => client.is_on = value.text() == "OK",
            Some(Awaited::Read(key, other)) => {
                let read = [key].into_iter().chain(other).zip(values);
                client.values.extend(read.filter_map(|(key, value)| Some((key, value.count()?))));
            }
            Some(Awaited::Write(key)) => {
                client.borrowed.take_if(|other| *other == key);
                // With NOLOOP the client gets no invalidation for its own write, and keeps the key cached.
                if let Some((count, _)) = value.count().zip(client.values.remove(&key)) {
                    client.values.insert(key, count);
                }
                if let Some(count) = value.count() {
                    self.counts[key].entry(count).or_insert(now);
                }
            }
            Some(Awaited::Nothing) | None => {}
        }
    }

    fn check(&self, client: &Client, now: u64, context: Context<'_>) -> Result<(), Failure> {
        for (key, count) in &client.values {
            let Some((newer, at)) = self.counts[*key].range(count + 1..).next() else { continue };
            if context.stable_from.max(*at).saturating_add(DELAY_MAX) < now {
                let (Client { number, options, connection, .. }, key) = (client, &self.keys[*key]);
                let who = format!("the cache {number}{options} on n{}", connection.node);
                let detail = format!("{who} has {count} of {key}, which is {newer} since {at} us");
                return Err(Failure::new(Kind::Safety, "caches", &detail));
            }
        }
        Ok(())
    }

    /// Describes a request that has no reply yet, if there is one.
    pub(super) fn unfinished(&self) -> Option<String> {
        let waiting = self.clients.iter().filter(|client| !client.awaited.is_empty());
        let mut connections =
            waiting.map(|client| &client.connection).chain(self.one_offs.iter().map(|of| &of.0));
        connections.next().map(|connection| {
            format!("a request for a cached key on n{} has no reply", connection.node)
        })
    }

    /// Whether a client has a value that is known to be stale.
    pub(super) fn has_stale(&self) -> bool {
        let mut values = self.clients.iter().flat_map(|client| &client.values);
        values.any(|(key, count)| self.counts[*key].range(count + 1..).next().is_some())
    }
}

impl Client {
    /// Sends commands that are separated by semicolons. Only the reply to the last one matters, and `last` says what it
    /// is.
    fn send(&mut self, world: &mut World<'_>, commands: &str, last: Awaited) {
        world.log(format_args!(
            "the cache {} on n{} sends {commands}",
            self.number, self.connection.node
        ));
        self.connection.send_all(world, commands);
        self.awaited.extend(commands.matches(';').map(|_| Awaited::Nothing).chain([last]));
    }
}
