//! A Redis that replicates from the test, and gets the translation of the changes as its stream of commands.
//! A second host gets the same commands through FOLLOW APPLY.
//!
//! `QUORATE_REDIS_REPLICA` names another server to use as the replica, such as Valkey.

use std::{
    io::{BufReader, Write as _},
    net::{TcpListener, TcpStream},
    time::{Duration, Instant},
};

use base::record::Record;
use quorate_data::{
    command::value_of,
    propagation::Translator,
    rdb::{self, Value},
};

use crate::{
    host::{Ask, Host, LEADER, Words},
    server::{PATIENCE, Reply, Server},
    store::strong::{Change, StrongDb, Tables},
    tx::{Options, Tx},
    wall_ms, words,
};

/// A full synchronization with an RDB file that has no keys and no checksum.
const FULL_SYNC: &[u8] =
    b"+FULLRESYNC 0123456789012345678901234567890123456789 0\r\n$18\r\nREDIS0009\xff\0\0\0\0\0\0\0\0";

pub(crate) struct Replica {
    pub(crate) server: Server,
    /// Whether the `entries-read` of groups is compared. A client can raise it above the number of added entries, and
    /// XGROUP SETID then caps it on the replica, as it does in Redis' own replication.
    pub(crate) compares_entries_read: bool,
    standby: Host,
    link: TcpStream,
    translator: Translator,
    /// Number of bytes of commands sent so far.
    offset: usize,
    /// The commands since the last comparison.
    recent: Vec<u8>,
}

impl Replica {
    /// Returns `None` if there is no recent Redis.
    pub(crate) fn start(name: &str) -> Option<Self> {
        let name = &format!("{name}-replica");
        let mut server = match std::env::var("QUORATE_REDIS_REPLICA") {
            Ok(program) => Server::start_as(&program, name)?,
            Err(_) => Server::start_recent(name)?,
        };
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        assert!(server.ask(&[words(&format!("REPLICAOF 127.0.0.1 {port}"))]).starts_with("+OK"));
        let (mut link, _) = listener.accept().expect("the replica");
        link.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        link.set_nodelay(true).expect("an option");
        let requests = &mut BufReader::new(link.try_clone().expect("a socket"));
        while !Reply::read(requests).items[0].bytes.ends_with(b"PSYNC\r\n") {
            link.write_all(b"+OK\r\n").expect("an open link");
        }
        link.write_all(FULL_SYNC).expect("an open link");
        let mut standby = Host { wall_ms: wall_ms(), ..Host::new(4, 2) };
        assert_eq!(standby.lead(&Ask::One(words("FOLLOW START test"))).reply, b"+OK\r\n");
        let (translator, offset, recent) = Default::default();
        let mut replica =
            Self { server, compares_entries_read: true, standby, link, translator, offset, recent };
        replica.wait_for("master_link_status:up");
        Some(replica)
    }

    /// Sends the commands for a log entry.
    pub(crate) fn send(&mut self, entry: &[u8]) {
        let start = self.recent.len();
        self.translator.translate(entry, &mut self.recent).expect("an entry with its notes");
        self.link.write_all(&self.recent[start..]).expect("an open link");
        self.offset += self.recent.len() - start;
        // Each payload starts in database 0, so it needs a translator of its own.
        let mut payload = Vec::new();
        Translator::default().translate(entry, &mut payload).expect("an entry with its notes");
        let request =
            [words("FOLLOW APPLY 0 test"), vec![Vec::new(), Vec::new(), payload]].concat();
        self.standby.wall_ms = wall_ms();
        let reply = self.standby.lead(&Ask::One(request)).reply;
        assert!(reply == b"+OK\r\n", "{}\n{}", self.recent_commands(), reply.escape_ascii());
        self.standby.tables.forget_undo(self.standby.tables.savepoint());
    }

    /// Waits until the replica has applied all commands, and checks that none has failed.
    pub(crate) fn catch_up(&mut self) {
        let info = self.wait_for(&format!("slave_repl_offset:{}\r", self.offset));
        let failed = Vec::from_iter(info.lines().filter(|line| {
            line.starts_with("cmdstat_") && !line.contains("rejected_calls=0,failed_calls=0")
        }));
        let is_clean = info.contains("unexpected_error_replies:0\r");
        assert!(is_clean, "{failed:?} among\n{}", self.recent_commands());
    }

    /// Checks that the replica has the keys of `tables`. None of them may have expired by the real clock.
    pub(crate) fn compare(&mut self, tables: &Tables) {
        self.catch_up();
        for db in StrongDb::all() {
            let count =
                self.server.ask(&[words(&format!("SELECT {}", db.number())), words("DBSIZE")]);
            assert_eq!(
                count.number(),
                Some(tables.keys.counts(db).keys as i64),
                "{}",
                self.recent_commands()
            );
        }
        assert_eq!(self.standby.tables.keys.totals().keys, tables.keys.totals().keys);
        for (db, Record { key, .. }) in tables.keys.records() {
            let select = words(&format!("SELECT {}", db.number()));
            let of_key = |name: &str| -> Words { vec![name.into(), key.into()] };
            let dump = self.server.ask(&[select, of_key("DUMP")]);
            let value = rdb::load(dump.body(), u64::MAX).expect("a payload").expect("a value");
            let end = self.server.ask(&[of_key("PEXPIRETIME")]).number();
            let in_redis = (value, end.and_then(|at| u64::try_from(at).ok()));
            let all = [stored(tables, db, key), in_redis, stored(&self.standby.tables, db, key)];
            let [ours, in_redis, in_standby] = all.map(|(value, end)| {
                let head = format!("{} until {end:?}", value.type_name());
                [vec![head], lines(value, self.compares_entries_read)].concat()
            });
            for (name, theirs) in [("Redis", in_redis), ("standby", in_standby)] {
                let at = ours.iter().zip(&theirs).take_while(|(a, b)| a == b).count();
                let (key, ours, theirs) = (key.escape_ascii(), ours.get(at), theirs.get(at));
                assert!(
                    ours == theirs,
                    "{}\n{key}\n  ours  {ours:?}\n  {name} {theirs:?}",
                    self.recent_commands()
                );
            }
        }
        self.recent.clear();
    }

    /// Sends all keys again as a slot move delivers them, in parts of about `size` bytes, and compares the result.
    pub(crate) fn compare_after_move(&mut self, host: &Host, size: usize) {
        let (mut from, mut to, mut rng) =
            (host.tables.clone(), Tables::new(4, 3), host.rng.clone());
        let (snapshot, mut is_done) = (from.begin_snapshot(), false);
        while !is_done {
            let mut entry = Vec::new();
            let options = Options { propagates: true, ..Options::new(LEADER, host.wall_ms) };
            let mut tx = Tx::new(&mut to, &mut entry, &mut rng, options);
            let import = |change: Change<'_>| assert!(change.key().is_none() || tx.import(change));
            is_done = from.read_snapshot(snapshot, size, import);
            self.send(&entry);
        }
        self.compare(&to);
    }

    /// Returns INFO once it contains `text`.
    fn wait_for(&mut self, text: &str) -> String {
        let start = Instant::now();
        loop {
            let info = self.server.ask(&[words("INFO replication stats commandstats")]);
            let info = String::from_utf8_lossy(info.body()).into_owned();
            if info.contains(text) {
                return info;
            }
            assert!(start.elapsed() < PATIENCE, "no {text} in {info}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn recent_commands(&self) -> String {
        let (mut rest, mut all) = (&self.recent[..], Vec::new());
        while !rest.is_empty() {
            let shown = |word: &Reply| format!("{:.24}", word.body().escape_ascii().to_string());
            let words = Vec::from_iter(Reply::read(&mut rest).items.iter().map(shown));
            all.push(format!("{:.160}", words.join(" ")));
        }
        all[all.len().saturating_sub(100)..].join("\n")
    }
}

/// Returns the value of a key and its expiry time.
fn stored(tables: &Tables, db: StrongDb, key: &[u8]) -> (Value, Option<u64>) {
    let found = tables.keys.find(db, tables.keys.key(key)).expect("the key");
    let record = tables.keys.record(db, found);
    let string = || Value::String(record.value.unwrap_or_default().to_vec());
    (tables.keys.collection(db, found).map_or_else(string, value_of), record.expires_at_ms)
}

/// Describes a value, without the order of members and the times of consumers, in which a replica may differ.
fn lines(value: Value, has_entries_read: bool) -> Vec<String> {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let sorted = |mut all: Vec<String>| {
        all.sort();
        all
    };
    match value {
        Value::Hash(all, expiries) => {
            let fields = all.pairs(0..all.len()).zip(expiries.iter());
            sorted(
                fields
                    .map(|((name, value), at)| format!("{} {} {at:?}", text(name), text(value)))
                    .collect(),
            )
        }
        Value::List(all) => all.iter().map(text).collect(),
        Value::Module(value) => vec![format!("{value:?}")],
        Value::Set(all) => sorted(all.iter().map(text).collect()),
        Value::SortedSet(members, scores) => sorted(
            members
                .iter()
                .zip(scores)
                .map(|(member, score)| format!("{} {score}", text(member)))
                .collect(),
        ),
        Value::Stream(stream) => {
            // XSETID can't clear the greatest deleted ID, so a replica may have 0-1 instead.
            let counters = (stream.last, stream.added, stream.deleted_max.max((0, 1)));
            let mut all = vec![format!("{counters:?}")];
            for (id, fields) in &stream.entries {
                all.push(format!(
                    "{id:?} {:?}",
                    Vec::from_iter(stream.fields.range(fields.clone()).map(text))
                ));
            }
            for group in &stream.groups {
                let read = group.read.filter(|_| has_entries_read);
                all.push(format!("{} {:?} {read:?}", text(&group.name), group.last));
                all.extend(group.consumers.iter().map(|consumer| text(&consumer.name)));
                all.extend(group.pending.iter().map(|pending| format!("{pending:?}")));
                all.push(format!("released {:?}", group.released));
            }
            // A replica counts only the IDs that it has got, and no duplicates.
            let rdb::Producers { duration_s, ids_max, all: producers, .. } = &stream.producers;
            all.push(format!("{ids_max} IDs for {duration_s} s"));
            all.extend(sorted(producers.iter().map(|producer| format!("{producer:?}")).collect()));
            all
        }
        Value::String(value) => vec![text(&value)],
    }
}
