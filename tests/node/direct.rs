//! Pipelined requests to the strong databases are taken in runs if they come as arrays, and one by one if they come as
//! lines. Clients see no difference.

use base::{rng::Rng, time::Millis};
use harness::cluster::{Cluster, Setup};

/// `K` is replaced by one of a few keys.
const REQUESTS: [&str; 27] = [
    "GET K",
    "GET K",
    "get K",
    "SET K 1",
    "SET K 22",
    "set K text",
    "SET K 7 PX 20",
    "SET K 8 PX 40",
    "SET K 9 KEEPTTL",
    "SET K 5 NX",
    "SET K 6 GET",
    "INCR K",
    "INCR K",
    "DECRBY K 500",
    "APPEND K 0",
    "PTTL K",
    "GETDEL K",
    "DEL K",
    "MGET K k0",
    "GET",
    "SET K 1 WRONG",
    "CLIENT REPLY SKIP",
    "SELECT 0",
    "SELECT 1002",
    "MULTI",
    "EXEC",
    "EXEC",
];

fn array(line: &str) -> String {
    let words = line.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", line.split(' ').count(), words.collect::<String>())
}

fn inline(line: &str) -> String {
    format!("{line}\r\n")
}

struct Session {
    cluster: Cluster,
    client: usize,
    encode: fn(&str) -> String,
}

impl Session {
    fn new(nodes: usize, encode: fn(&str) -> String) -> Self {
        let mut cluster = Cluster::new(Setup { nodes, ..Setup::default() });
        cluster.advance(Millis(1000));
        let client = cluster.connect(0);
        assert_eq!(cluster.ask(client, b"PROTO RESP\r\n"), b"+OK\r\n");
        Self { cluster, client, encode }
    }

    fn ask(&mut self, lines: &[impl AsRef<str>]) -> String {
        let bytes: String = lines.iter().map(|line| (self.encode)(line.as_ref())).collect();
        String::from_utf8(self.cluster.ask(self.client, bytes.as_bytes())).expect("text")
    }

    /// Lets the disk finish, and returns the replies that waited for it.
    fn finish_writes(&mut self) -> String {
        self.cluster.stall_disk(0, false);
        self.ask(&[""; 0])
    }

    fn counts(&mut self) -> Vec<String> {
        let other = self.cluster.connect(0);
        let info = String::from_utf8(self.cluster.ask(other, b"INFO everything\n")).expect("text");
        let names = ["cmdstat_", "errorstat_", "keyspace_", "requests_", "latency_us_", "db"];
        let counts = info.lines().filter(|line| names.iter().any(|name| line.starts_with(name)));
        counts.map(str::to_owned).collect()
    }
}

#[test]
fn replies_their_times_and_counts_are_those_of_the_general_way() {
    for seed in 0..30 {
        let (mut rng, nodes) = (Rng::new(seed), if seed % 3 == 0 { 3 } else { 1 });
        let mut both = [array, inline].map(|encode| Session::new(nodes, encode));
        for _ in 0..40 {
            let mut lines = Vec::new();
            for _ in 0..=rng.below(12) {
                let request = REQUESTS[rng.below(REQUESTS.len() as u64) as usize];
                let times = if request.contains(" K") { rng.below(4) } else { 0 };
                lines.extend(
                    (0..=times).map(|_| request.replacen(" K", &format!(" k{}", rng.below(3)), 1)),
                );
            }
            let [direct, general] = both.each_mut().map(|session| {
                session.cluster.stall_disk(0, true);
                let early = session.ask(&lines);
                session.cluster.advance(Millis(15));
                (early, session.finish_writes())
            });
            assert_eq!(direct, general, "seed {seed}: {lines:?}");
        }
        let [direct, general] = both.each_mut().map(Session::counts);
        assert!(direct.iter().any(|line| line.starts_with("cmdstat_incr:")), "{direct:?}");
        assert_eq!(direct, general, "seed {seed}");
    }
}

#[test]
fn rules_limits_and_observers_hold_from_the_next_request_on() {
    let mut session = Session::new(1, array);
    let monitor = session.cluster.connect(0);
    session.ask(&["SET a 1"]);
    let replies = session.ask(&[
        "CONFIG SET maxmemory 1",
        "SET a 2",
        "CONFIG SET maxmemory 0 slowlog-log-slower-than 0",
        "GET a",
        "GET a",
        "CONFIG SET slowlog-log-slower-than 1000",
        "SLOWLOG LEN",
        "ACL SETUSER ann on >secret ~a +get",
        "AUTH ann secret",
        "GET a",
        "GET b",
        "SET a 3",
    ]);
    let replies: Vec<&str> = replies.lines().filter_map(|line| line.split(' ').next()).collect();
    let expected = "+OK -OOM +OK $1 1 $1 1 +OK :3 +OK +OK $1 1 -NOPERM -NOPERM";
    assert_eq!(replies.join(" "), expected);
    session.cluster.ask(monitor, b"MONITOR\r\n");
    session.ask(&["GET a", "GET a"]);
    let shown = String::from_utf8(session.cluster.take_received(monitor)).expect("text");
    assert_eq!(shown.matches(r#""GET" "a""#).count(), 2, "{shown}");
}

#[test]
fn a_large_value_is_sent_as_it_was_when_it_was_read() {
    let [old, new] = ["o", "n"].map(|letter| letter.repeat(100_000));
    let bulk = |value: &str| format!("${}\r\n{value}\r\n", value.len());
    for (nodes, db) in [(1, 0), (3, 1002)] {
        let mut session = Session::new(nodes, array);
        session.ask(&[format!("SELECT {db}"), format!("SET k {old}")]);
        session.cluster.stall_disk(0, true);
        let set = format!("SET k {new}");
        let requests = ["GET k", "SET a 1", "GET k", &set, "GET k", "GET k", "DEL k", "GET k"];
        // In a strong database, requests that arrive together are answered together.
        let (first, rest) = requests.split_at(if db == 0 { 1 } else { requests.len() });
        let early = session.ask(first) + &session.ask(rest);
        assert!(early == bulk(&old), "what follows a write waits for the log");
        let late = ["+OK\r\n", &bulk(&old), "+OK\r\n", &bulk(&new), &bulk(&new), ":1\r\n$-1\r\n"];
        assert!(session.finish_writes() == late.concat());
        assert!(session.cluster.node(0).expect("it runs").client_buffers() < old.len());
    }
}
