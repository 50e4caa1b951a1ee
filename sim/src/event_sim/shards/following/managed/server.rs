//! The connections of the managed Redis. It is a host in the simulated network, and answers a request when it arrives.

use client::{Value, append_request, elements};
use data::{command::Spec, store::strong::StrongDb};

use super::store::{Sender, Store};
use crate::{
    case::{Managed, SourceFaultKind},
    event_sim::{
        World,
        net::{EndId, Segment},
        shards::setup::MS,
    },
    oracle::{Failure, Kind},
};

/// The commands that the server never has, besides those that the case names.
const UNKNOWN: [&str; 8] =
    ["ACL", "CLUSTER", "CONFIG", "FOLLOW", "PSYNC", "REPLCONF", "SUBSCRIBE", "SYNC"];
/// The COUNT that SCAN gets in place of the client's, so that keys change between its pages.
const SCAN_COUNT: &[u8] = b"4";
const HELLO: [&str; 8] =
    ["server", "redis", "version", "8.0.0", "mode", "standalone", "role", "master"];
const OK: &[u8] = b"+OK\r\n";

pub(super) struct Server<'a> {
    managed: &'a Managed,
    host: usize,
    pub(super) store: Store,
    clients: Vec<Client>,
    /// Number of the network's ends that have been searched for new connections.
    known_ends: usize,
    paused_until: u64,
    /// Until when nothing is sent to subscribers.
    subscribers_wait_until: u64,
}

struct Client {
    end: EndId,
    db: StrongDb,
    patterns: Vec<Vec<u8>>,
    has_events: bool,
    input: Vec<u8>,
    output: Vec<u8>,
}

impl<'a> Server<'a> {
    pub(super) fn new(managed: &'a Managed, host: usize, seed: u64) -> Self {
        Self {
            managed,
            host,
            store: Store::new(&managed.events, seed),
            clients: Vec::new(),
            known_ends: 0,
            paused_until: 0,
            subscribers_wait_until: 0,
        }
    }

    pub(super) const fn is_paused(&self, now: u64) -> bool {
        now < self.paused_until
    }

    /// Whether there are subscribers, and none of them has got an event.
    pub(super) fn owes_first_event(&self) -> bool {
        self.clients.iter().any(|client| !client.patterns.is_empty())
            && !self.clients.iter().any(|client| client.has_events)
    }

    pub(super) fn begin_fault(&mut self, world: &mut World<'_>, kind: SourceFaultKind) {
        match kind {
            SourceFaultKind::Drop { only_subscribers } => {
                let is_dropped = |it: &mut Client| !only_subscribers || !it.patterns.is_empty();
                for client in self.clients.extract_if(.., is_dropped) {
                    world.net.close(client.end);
                }
            }
            SourceFaultKind::LateEvents { for_ms } => {
                self.subscribers_wait_until = world.now_us() + for_ms * MS;
            }
        }
    }

    /// Accepts connections, and answers what has arrived. Fails if the tool sends a write.
    pub(super) fn run(&mut self, world: &mut World<'_>) -> Result<(), Failure> {
        let (now, ends) = (world.now_us(), self.known_ends..world.net.ends.len());
        self.known_ends = ends.end;
        for end in ends.filter(|end| world.net.place(*end) == self.host) {
            self.clients.push(Client {
                end,
                db: StrongDb::FIRST,
                patterns: Vec::new(),
                has_events: false,
                input: Vec::new(),
                output: Vec::new(),
            });
        }
        self.publish();
        for at in 0..self.clients.len() {
            let Client { end, input, .. } = &mut self.clients[at];
            if world.net.ends[*end].inbox.is_empty() {
                continue;
            }
            input.extend(world.net.read(*end, usize::MAX));
            while let Some(request) = self.clients[at].next_request() {
                let words = Vec::from_iter(elements(&request).iter().filter_map(Value::text));
                let reply = self.answer(world, at, &words)?;
                self.publish();
                self.clients[at].output.extend(reply);
            }
        }
        self.clients.retain_mut(|Client { end, patterns, output, .. }| {
            if world.net.ends[*end].fin || world.net.ends[*end].closed {
                world.net.close(*end);
                return false;
            }
            if !output.is_empty() && (patterns.is_empty() || now >= self.subscribers_wait_until) {
                world.net.transmit(*end, Segment::Bytes(std::mem::take(output)));
            }
            true
        });
        Ok(())
    }

    fn answer(
        &mut self,
        world: &World<'_>,
        at: usize,
        words: &[&[u8]],
    ) -> Result<Vec<u8>, Failure> {
        let texts = Vec::from_iter(words.iter().map(|word| String::from_utf8_lossy(word)));
        let texts = Vec::from_iter(texts.iter().map(AsRef::as_ref));
        let (now, name, mut reply) = (world.now_us(), texts[0], Vec::new());
        let sender = if self.is_paused(now) { Sender::ClientInPause } else { Sender::Client };
        let client = &mut self.clients[at];
        let names = [name.to_owned(), format!("{name}|{}", texts.get(1).unwrap_or(&""))];
        if names.iter().any(|it| Spec::named(it.as_bytes()).is_some_and(|it| it.is("write"))) {
            let detail = format!("the tool sends {name} to the source");
            return Err(Failure::new(Kind::Safety, "copy", &detail));
        }
        match texts[..] {
            _ if UNKNOWN.contains(&name) || name.contains('.') || self.managed.refuses(name) => {
                reply.extend(format!("-ERR unknown command '{name}'\r\n").bytes());
            }
            ["CLIENT", "PAUSE", ms, "WRITE"] => {
                world.log(format_args!("the source pauses for {ms} ms"));
                self.paused_until = self.paused_until.max(now + ms.parse().unwrap_or(0) * MS);
                reply.extend(OK);
            }
            ["CLIENT", "UNPAUSE"] => {
                world.log(format_args!("the source ends its pause"));
                self.paused_until = 0;
                reply.extend(OK);
            }
            ["HELLO", ..] => append_request(&HELLO, &mut reply),
            ["INFO", ..] => {
                let info = self.store.info(texts.get(1).copied());
                reply.extend(format!("${}\r\n{info}\r\n", info.len()).bytes());
            }
            ["PING"] if client.patterns.is_empty() => reply.extend(b"+PONG\r\n"),
            ["PING"] => append_request(&["pong", ""], &mut reply),
            ["PSUBSCRIBE" | "PUNSUBSCRIBE", pattern] => {
                client.patterns.retain(|other| other != words[1]);
                client.patterns.extend((name == "PSUBSCRIBE").then(|| words[1].to_vec()));
                let (name, count) = (name.to_lowercase(), client.patterns.len());
                reply.extend(format!("*3\r\n+{name}\r\n+{pattern}\r\n:{count}\r\n").bytes());
            }
            ["SCAN", ..] => {
                let words = [words[0], words[1], b"COUNT", SCAN_COUNT];
                reply = self.store.run(now, sender, client.db, &words);
            }
            ["SELECT", number] => match number.parse().ok().and_then(StrongDb::new) {
                Some(db) => {
                    client.db = db;
                    reply.extend(OK);
                }
                None => reply.extend(b"-ERR DB index is out of range\r\n"),
            },
            _ => reply = self.store.run(now, sender, client.db, words),
        }
        Ok(reply)
    }

    /// Queues the new events for the subscribers. A pattern matches whatever begins like it.
    fn publish(&mut self) {
        for [channel, text] in self.store.published.drain(..) {
            for Client { patterns, has_events, output, .. } in &mut self.clients {
                let matches = |pattern: &&Vec<u8>| {
                    channel.starts_with(pattern.split(|it| *it == b'*').next().unwrap_or_default())
                };
                for pattern in patterns.iter().filter(matches) {
                    *has_events = true;
                    append_request(&[&b"pmessage"[..], pattern, &channel, &text], output);
                }
            }
        }
    }
}

impl Client {
    fn next_request(&mut self) -> Option<Value> {
        let mut rest = &self.input[..];
        let request = Value::read(&mut rest).ok()?;
        self.input.drain(..self.input.len() - rest.len());
        Some(request)
    }
}
