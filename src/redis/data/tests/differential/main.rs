//! Runs random requests on the tables and on Redis, and checks that the replies are the same. No node takes part.
//!
//! Uses the `redis-server` on the path. `QUORATE_DIFFERENTIAL` sets the number of requests. These are not generated:
//! - what the repository's `tests/cluster/differential.rs` lists: OBJECT, large offsets, long fractions;
//! - scripts that raise an error, because quorate undoes their writes;
//! - FLUSHALL in a transaction or a script, which quorate refuses;
//! - NX or XX after IFEQ or IFNE. Redis 8.8 refuses them only in the other order, and quorate refuses both orders.
//!
//! [`Pair::is_alike`] lists the differences that are allowed.

#![cfg(unix)]

mod command_table;
mod documents;
#[path = "../../tx/tests/drawing.rs"]
mod drawing;
#[path = "../../tx/tests/host.rs"]
mod host;
mod propagation;
mod replica;
mod server;
#[path = "../../../../../tests/support/skip.rs"]
mod skip;
mod types;

use std::time::{SystemTime, UNIX_EPOCH};

use base::{proto::Style, rng::Rng};
use drawing::{DATABASES, Drawing, KEYS};
use host::{Ask, Host, Words};
use quorate_data::{acl, command, lua, store, tx};
use server::{Reply, Server};

const REQUESTS: usize = 10_000;

fn words(line: &str) -> Words {
    line.split(' ').map(Vec::from).collect()
}

fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_millis() as u64
}

struct Pair {
    host: Host,
    redis: Server,
    /// The longest time so far between our execution of a request and Redis'.
    lag_ms: u64,
    differences: Vec<String>,
}

impl Pair {
    fn replies(&mut self, ask: &Ask) -> [Reply; 2] {
        let mut requests = vec![words(&format!("SELECT {}", self.host.context.db.number()))];
        match ask {
            Ask::One(words) => requests.push(words.clone()),
            Ask::Multi(_, commands) => {
                requests.extend([&[words("MULTI")], &commands[..], &[words("EXEC")]].concat());
            }
        }
        self.host.wall_ms = wall_ms();
        let theirs = self.redis.ask(&requests);
        self.lag_ms = self.lag_ms.max(wall_ms().abs_diff(self.host.wall_ms) + 1);
        let ran = self.host.lead(ask);
        let mut ours = &ran.reply[..];
        let reply = Reply::read(&mut ours);
        assert!(ours.is_empty(), "more than one reply to {ask:?}");
        self.host.tables.forget_undo(self.host.tables.savepoint());
        [reply, theirs]
    }

    /// Runs a request on both sides and records any difference. `commands` are the commands inside the request.
    fn compare(&mut self, ask: &Ask, commands: &[Words]) {
        let [ours, theirs] = self.replies(ask);
        let (ours, theirs) = match ask {
            Ask::One(words) if words[0] != b"EVAL" => (vec![ours], vec![theirs]),
            Ask::One(_) | Ask::Multi(..) => {
                assert_eq!(
                    (&ours.bytes, ours.items.len()),
                    (&theirs.bytes, commands.len()),
                    "{ours:?}"
                );
                (ours.items, theirs.items)
            }
        };
        for ((words, ours), theirs) in commands.iter().zip(ours).zip(theirs) {
            if !self.is_alike(words, ours.clone(), theirs.clone()) {
                self.note(std::slice::from_ref(words), &ours, &theirs);
            }
        }
    }

    fn note(&mut self, commands: &[Words], ours: &Reply, theirs: &Reply) {
        let shown = |word: &Vec<u8>| format!("{:.24}", word.escape_ascii().to_string());
        let commands: Vec<Vec<_>> =
            commands.iter().map(|words| words.iter().map(shown).collect()).collect();
        self.differences.push(format!("{commands:?}\n    ours  {ours:?}\n    Redis {theirs:?}"));
    }

    fn is_alike(&self, words: &Words, mut ours: Reply, mut theirs: Reply) -> bool {
        let is_near = |most: u64| {
            let numbers = ours.number().zip(theirs.number()).filter(|(a, b)| *a.min(b) > 0);
            numbers.is_some_and(|(a, b)| a.abs_diff(b) <= most)
        };
        match &words[0][..] {
            _ if ours == theirs => true,
            // The two sides read their clocks a moment apart.
            b"PTTL" | b"PEXPIRETIME" => is_near(self.lag_ms),
            b"TTL" | b"EXPIRETIME" => is_near(self.lag_ms.div_ceil(1000)),
            // Keys come in any order.
            b"KEYS" | b"SCAN" => {
                for reply in [&mut ours, &mut theirs] {
                    reply.items.sort();
                    reply.items.iter_mut().for_each(|item| item.items.sort());
                }
                ours == theirs
            }
            // Arguments are checked even if there is no such key, as in Redis since 7.2.
            b"BITCOUNT" => ours.starts_with("-ERR") && theirs.starts_with(":0"),
            _ => false,
        }
    }

    /// Compares all keys. The reads come first, because Redis counts expired keys until it accesses them.
    fn compare_contents(&mut self) {
        for db in DATABASES {
            let mut commands = vec![words(&format!("SELECT {db}"))];
            for key in KEYS {
                commands.extend(["GET", "PEXPIRETIME"].map(|name| vec![name.into(), key.into()]));
            }
            commands.extend(["KEYS *", "DBSIZE"].map(words));
            self.compare(&Ask::Multi(Vec::new(), commands.clone()), &commands);
        }
        self.host.tables.check();
    }

    /// Watches a key while one command runs, and compares whether EXEC aborts.
    fn compare_watch(&mut self, drawing: &mut Drawing) {
        let (Ask::One(command), commands) = drawing.ask() else { return };
        if command[0] == b"EVAL" {
            return;
        }
        self.compare_contents();
        let (key, db) = (KEYS[drawing.rng.below(3) as usize], drawing.db());
        self.host.context.db = db;
        let watched = self.host.watch(key.as_bytes());
        self.redis
            .ask(&[words(&format!("SELECT {}", db.number())), words(&format!("WATCH {key}"))]);
        self.compare(&Ask::One(command.clone()), &commands);
        let existed = watched.watch.existed;
        let [ours, theirs] = self.replies(&Ask::Multi(vec![watched], Vec::new()));
        // In quorate, a swap also counts as a change of keys that neither database has.
        let is_cautious = command[0] == b"SWAPDB" && !existed && theirs.starts_with("*0");
        // Redis 7.0 creates a key whose expiry time has already passed. Later versions don't, and neither does quorate.
        let is_over = command[0] == b"SET"
            && command.iter().any(|word| word.ends_with(b"XAT"))
            && !existed
            && self.host.tables.keys.get(db, key.as_bytes()).is_none();
        if ours != theirs && !is_cautious && !(is_over && ours.starts_with("*0")) {
            self.note(&[words(&format!("WATCH {key} {existed}")), command], &ours, &theirs);
        }
    }
}

fn answered_like_in_redis(name: &str, host: Host, version: u64, style: Style) {
    let Some(mut redis) = Server::start(name) else { return };
    let count = std::env::var("QUORATE_DIFFERENTIAL").ok();
    let count = count.map_or(REQUESTS, |text| text.parse().expect("a number of requests"));
    let has_recent = !redis.ask(&[words("DIGEST a")]).starts_with("-");
    redis.ask(&[words(&format!("HELLO {version}"))]);
    let mut drawing = Drawing { rng: Rng::new(version), has_recent, is_brief: false };
    let mut pair = Pair { host, redis, lag_ms: 1, differences: Vec::new() };
    pair.host.context.style = style;
    for _ in 0..count {
        pair.host.context.db = drawing.db();
        let (ask, commands) = drawing.ask();
        pair.compare(&ask, &commands);
        if drawing.chance(5) {
            pair.compare_watch(&mut drawing);
        }
    }
    pair.compare_contents();
    let shown = pair.differences[..pair.differences.len().min(20)].join("\n");
    assert!(shown.is_empty(), "{} replies differ:\n{shown}", pair.differences.len());
}

#[test]
fn requests_are_answered_like_in_redis_in_resp2() {
    answered_like_in_redis("resp2", Host::new(16, 2), 2, Style::Resp);
}

#[test]
fn requests_are_answered_like_in_redis_in_resp3() {
    answered_like_in_redis("resp3", Host::new(16, 3), 3, Style::Resp3);
}

#[test]
fn requests_on_cold_values_are_answered_like_in_redis() {
    answered_like_in_redis("cold", Host::new(16, 2).cold(), 2, Style::Resp);
}
