//! Load on a cluster that changes: a writer for each database, and `quorate check`.

use std::{
    collections::BTreeMap,
    sync::{Arc, RwLock, Weak},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use serde_json::Value;

use super::{
    common::{Client, quorate, wait_until},
    fleet::names,
};

/// The pause between writes, which leaves CPU time for other tests.
const PAUSE: Duration = Duration::from_millis(4);

pub(crate) struct Traffic {
    targets: Arc<RwLock<Vec<u16>>>,
    /// The threads end when this is dropped.
    running: Arc<()>,
    writers: Vec<JoinHandle<Written>>,
    checker: Option<JoinHandle<u64>>,
}

/// What the writer of one database has seen.
#[derive(Default)]
pub(crate) struct Written {
    /// The reply that GET must give for each key.
    expected: BTreeMap<String, String>,
    pub(crate) failures: Vec<String>,
    longest: Duration,
}

fn connect(port: u16, db: usize) -> Option<Client> {
    let mut client = Client::try_connect(port)?;
    let is_ready = client.try_ask("PING").ok()? == "PONG";
    let select = format!("SELECT {}", harness::select_number(db as u8));
    (is_ready && client.try_ask(&select).ok()? == "OK").then_some(client)
}

/// Sets new keys at all targets in turn, and deletes every third one again.
fn write(db: usize, targets: &RwLock<Vec<u16>>, running: &Weak<()>) -> Written {
    let (mut written, mut clients) = (Written::default(), BTreeMap::new());
    for count in (0..).take_while(|_| running.strong_count() > 0) {
        thread::sleep(PAUSE);
        let targets = targets.read().expect("nobody panics with it");
        clients.retain(|port, _| targets.contains(port));
        let (port, key) = (targets[count / 4 % targets.len()], format!("w{count}"));
        let Some(mut client) = clients.remove(&port).or_else(|| connect(port, db)) else {
            continue;
        };
        let mut ask = |request: String, wanted: &str| {
            let began = Instant::now();
            let reply = client.try_ask(&request).unwrap_or_else(|error| error.to_string());
            written.longest = written.longest.max(began.elapsed());
            written
                .failures
                .extend((reply != wanted).then(|| format!("{port}: {request}: {reply}")));
            reply == wanted
        };
        let deletes = count % 3 == 0;
        if ask(format!("SET {key} {count}"), "OK") && (!deletes || ask(format!("DEL {key}"), "1")) {
            written
                .expected
                .insert(key, if deletes { "Not Found".to_owned() } else { count.to_string() });
            clients.insert(port, client);
        }
    }
    written
}

impl Traffic {
    pub(crate) fn start(targets: &[u16]) -> Self {
        let (targets, running) = (Arc::new(RwLock::new(targets.to_vec())), Arc::new(()));
        let writers = [0, 1, 2].map(|db| {
            let (targets, running) = (Arc::clone(&targets), Arc::downgrade(&running));
            thread::spawn(move || write(db, &targets, &running))
        });
        Self { targets, running, writers: writers.into(), checker: None }
    }

    /// Also runs `quorate check` repeatedly, against all nodes that may exist.
    pub(crate) fn checked(mut self, ports: &[u16]) -> Self {
        let (nodes, running) = (names(ports), Arc::downgrade(&self.running));
        let check = move || {
            let outcome = quorate(&["check", &nodes, "--seconds", "4", "--clients", "3", "--json"]);
            assert_eq!(outcome.code, Some(0), "{}{}", outcome.stdout, outcome.stderr);
            serde_json::from_str::<Value>(&outcome.stdout).expect("JSON")["answers"]
                .as_u64()
                .expect("a count")
        };
        self.checker = Some(thread::spawn(move || {
            std::iter::from_fn(|| (running.strong_count() > 0).then(&check)).sum()
        }));
        self
    }

    /// Directs the writes to these nodes. Once this returns, no write goes to another node.
    pub(crate) fn set_targets(&self, ports: &[u16]) {
        *self.targets.write().expect("nobody panics with it") = ports.to_vec();
    }

    /// Stops the load, and checks that the own copy of each of these nodes has every acknowledged write.
    pub(crate) fn verify(self, ports: &[u16]) -> Vec<Written> {
        drop(self.running);
        let all: Vec<Written> =
            self.writers.into_iter().map(|writer| writer.join().expect("a writer")).collect();
        if let Some(checker) = self.checker {
            eprintln!("{} answers were linearizable", checker.join().expect("the check passes"));
        }
        for (db, Written { expected, failures, longest }) in all.iter().enumerate() {
            eprintln!(
                "database {db}: {} keys, {} failures, longest {longest:?}",
                expected.len(),
                failures.len()
            );
            assert!(!expected.is_empty(), "{failures:?}");
            for port in ports {
                let mut client = connect(*port, db).expect("it serves");
                assert_eq!(client.ask("READONLY"), "OK");
                let what = format!("all writes of database {db} at {port}");
                wait_until(&what, || client.table(expected.keys()).iter().eq(expected.values()));
            }
        }
        all
    }
}
