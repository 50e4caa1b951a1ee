//! Transactions have the same replies as in Redis, on one connection and with another client that
//! writes in between. On three nodes, of which one is killed, they are atomic.
//!
//! Some requests are not drawn because the difference is intended: SELECT of a weaker level,
//! HELLO and similar ones between MULTI and EXEC, which are refused here; and those that
//! `differential` lists.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use base::rng::Rng;

use super::{
    common::{Client, Nodes, installed, wait_until},
    differential::{Generator, Server, node_and_redis, request},
};

/// Number of requests in a run.
const REQUESTS: usize = 12_000;
/// Number of requests in each pipeline.
const PIPELINE: usize = 40;
/// A few keys in different slots, so that requests often conflict.
const FEW: [&str; 4] = ["a", "x", "y", "z"];
/// How long the clients of three nodes work.
const DURATION: Duration = Duration::from_secs(4);

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

/// The keys that a command may have.
#[derive(Clone, Copy, PartialEq)]
enum Keys {
    /// Any keys, outside of transactions.
    Alone,
    /// Any keys, in a transaction.
    Apart,
    /// A few keys, in a transaction that may watch one.
    Few,
}

/// Draws a command that is valid both inside and outside a transaction.
fn command(generator: &mut Generator, keys: Keys) -> Vec<Vec<u8>> {
    let any = |generator: &mut Generator| match keys {
        Keys::Alone | Keys::Apart => generator.key(),
        Keys::Few => generator.of(&FEW).into(),
    };
    let (key, other) = (generator.of(&FEW).into(), generator.of(&FEW).into());
    match generator.0.below(14) {
        0 | 1 => vec![b"SET".to_vec(), any(generator), generator.value()],
        2 => {
            vec![generator.of(&["GET", "GETDEL", "INCR", "STRLEN", "TYPE"]).into(), any(generator)]
        }
        3 if keys == Keys::Few => vec![b"MGET".to_vec(), key, other],
        3 => generator.several(),
        4 => vec![b"APPEND".to_vec(), key, generator.value()],
        5 => vec![b"SETRANGE".to_vec(), key, generator.small(), generator.value()],
        6 => vec![b"MSETNX".to_vec(), key, generator.value(), other, generator.value()],
        7 => vec![generator.of(&["RENAME", "RENAMENX"]).into(), key, other],
        8 if keys == Keys::Alone => vec![b"RENAME".to_vec(), generator.key(), generator.key()],
        8 => vec![b"COPY".to_vec(), key, other, b"REPLACE".to_vec()],
        9 => vec![b"COPY".to_vec(), key, other],
        10 => {
            let mut lcs = vec![b"LCS".to_vec(), key, other];
            while generator.chance(40) {
                lcs.push(generator.of(&["IDX", "len", "WITHMATCHLEN", "MINMATCHLEN", "2"]).into());
            }
            lcs
        }
        11 => {
            vec![b"SET".to_vec(), key, generator.value(), generator.of(&["NX", "XX", "BAD"]).into()]
        }
        12 => vec![b"PING".to_vec()],
        _ => vec![b"ECHO".to_vec(), generator.value()],
    }
}

/// Draws the next step of a session. Most steps come in a valid order.
fn session(generator: &mut Generator) -> Vec<Vec<Vec<u8>>> {
    let mut requests = Vec::new();
    let keys = match generator.0.below(10) {
        0 => Keys::Alone,
        1..=5 => Keys::Few,
        _ => Keys::Apart,
    };
    if keys == Keys::Few && generator.chance(60) {
        requests.push(vec![b"WATCH".to_vec(), generator.of(&FEW).into()]);
    }
    if keys != Keys::Alone {
        requests.push(words("MULTI"));
    }
    for _ in 0..generator.0.below(6) {
        requests.push(match generator.0.below(40) {
            0 if keys != Keys::Alone => words("MULTI"),
            1 if keys != Keys::Alone => words("WATCH a"),
            2 => words("NONSENSE"),
            3 => words("GET"),
            4 => words("UNWATCH"),
            5 => words("MSET a"),
            6 => words("MSET a b c"),
            7 => words("CLIENT nonsense"),
            _ => command(generator, keys),
        });
    }
    requests.push(match generator.0.below(20) {
        0 => words("DISCARD"),
        1 => words("EXEC now"),
        2 => words("RESET"),
        _ => words("EXEC"),
    });
    requests
}

/// Sends the same requests to both servers, and compares the replies.
fn compare(servers: &mut [Server; 2], requests: &[Vec<Vec<u8>>]) -> Vec<String> {
    let bytes = requests.iter().flat_map(|words| request(words)).collect::<Vec<u8>>();
    servers.iter_mut().for_each(|server| server.send(&bytes));
    let differ = requests.iter().filter_map(|words| {
        let [ours, theirs] = servers.each_mut().map(Server::reply);
        let words: Vec<String> = words.iter().map(|w| w.escape_ascii().to_string()).collect();
        let (a, b) = (ours.escape_ascii(), theirs.escape_ascii());
        (ours != theirs).then(|| format!("{words:?}\n    ours  {a}\n    Redis {b}"))
    });
    differ.collect()
}

#[test]
fn transactions_are_answered_like_in_redis() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, port, _redis) = node_and_redis();
    let (mut differ, mut asked) = (Vec::new(), 0);
    for (seed, version) in [(5, "2"), (6, "3")] {
        let mut servers = [Server::connect(nodes.ports[0]), Server::connect(port)];
        for server in &mut servers {
            server.send(&request(&[b"HELLO".to_vec(), version.into()]));
            server.reply();
        }
        let mut generator = Generator(Rng::new(seed));
        while asked < REQUESTS / 2 * (seed as usize - 4) {
            let mut requests = Vec::new();
            while requests.len() < PIPELINE {
                requests.extend(session(&mut generator));
            }
            asked += requests.len();
            differ.extend(compare(&mut servers, &requests));
        }
    }
    let shown = differ.iter().take(20).cloned().collect::<Vec<String>>().join("\n");
    assert!(differ.is_empty(), "{} of {asked} replies differ:\n{shown}", differ.len());
}

/// The requests of several sessions, with an empty line between them.
const COUNTED: &str = "\
SET n 1
SET s text
MULTI
INCR n
INCR s
GET n
MGET n s
PING
EXEC

MULTI
SET n 2 NONSENSE
SET n 2
EXEC

MULTI
GET
NONSENSE
INCR n
EXEC

MULTI
SAVE
EXEC

MULTI
SELECT 0
ECHO a
EXEC

MULTI
EXEC

MULTI
INCR n
DISCARD

EXEC
WATCH n
SET n 5
MULTI
INCR n
GET n
EXEC";

/// Returns the calls, rejections and failures of each command, and the errors of each kind.
fn counted(server: &mut Server) -> Vec<String> {
    let mut lines = Vec::new();
    for section in ["commandstats", "errorstats"] {
        server.send(&request(&words(&format!("INFO {section}"))));
        let text = String::from_utf8(server.reply()).expect("text");
        let kept = text.lines().filter(|line| !line.contains("cmdstat_info"));
        let kept =
            kept.filter_map(|line| line.split_once(':').filter(|(name, _)| name.contains("stat_")));
        lines.extend(kept.map(|(name, figures)| {
            let figures = figures
                .split(',')
                .filter(|figure| !figure.starts_with("usec") && !figure.starts_with("slowlog"));
            format!("{name}:{}", figures.collect::<Vec<_>>().join(","))
        }));
    }
    lines.sort();
    lines
}

/// A queued request counts as a call when EXEC executes it.
#[test]
fn requests_in_transactions_are_counted_like_in_redis() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, port, _redis) = node_and_redis();
    let mut servers = [Server::connect(nodes.ports[0]), Server::connect(port)];
    for session in COUNTED.split("\n\n") {
        let requests: Vec<_> = session.lines().map(words).collect();
        let reset = [words("CONFIG RESETSTAT")];
        assert_eq!(compare(&mut servers, &reset), [""; 0]);
        assert_eq!(compare(&mut servers, &requests), [""; 0]);
        let [ours, theirs] = servers.each_mut().map(counted);
        assert_eq!(ours, theirs, "{session}");
        assert!(ours.iter().any(|line| line.contains("_exec:") || line.contains("_discard:")));
    }
    // Each queued request also counts as an operation with a latency.
    let mut client = nodes.client(0);
    let begun = |client: &mut Client| {
        let info = client.info("load");
        let line = |name: &str| {
            let line = info.lines().find_map(|line| line.strip_prefix(name)).expect("a line");
            let digits = line.split(|c: char| !c.is_ascii_digit()).next().expect("a number");
            digits.parse::<u64>().expect("a number")
        };
        (line("requests_strong:"), line("latency_us_strong:count="))
    };
    let (requests, latencies) = begun(&mut client);
    let (_, begin) = (servers[0].send(&request(&words("MULTI"))), servers[0].reply());
    assert_eq!(begin, b"+OK\r\n");
    let both = [words("SET n 1"), words("PING"), words("MGET n s"), words("INCR n"), words("EXEC")];
    let bytes: Vec<u8> = both.iter().flat_map(|words| request(words)).collect();
    servers[0].send(&bytes);
    both.iter().for_each(|_| drop(servers[0].reply()));
    assert_eq!(begun(&mut client), (requests + 3, latencies + 3));
}

/// Returns the replies, or `None` if the connection breaks.
fn ask(server: &mut Option<Server>, port: u16, requests: &[Vec<Vec<u8>>]) -> Option<Vec<String>> {
    if server.is_none() {
        *server = Some(Server::try_connect(port).ok()?);
    }
    let open = server.as_mut()?;
    let bytes = requests.iter().flat_map(|words| request(words)).collect::<Vec<u8>>();
    let replies = open.try_send(&bytes).and_then(|()| {
        requests.iter().map(|_| open.try_reply()).collect::<std::io::Result<Vec<Vec<u8>>>>()
    });
    match replies {
        Ok(replies) => {
            Some(replies.into_iter().map(|reply| reply.escape_ascii().to_string()).collect())
        }
        Err(_) => {
            *server = None;
            None
        }
    }
}

/// The counters that the clients of the three nodes share.
#[derive(Default)]
struct Counted {
    /// Increments of a watched number.
    acknowledged: AtomicU64,
    doubtful: AtomicU64,
    conflicts: AtomicU64,
    /// Reads that found a whole pair, and those that found half of a transaction.
    pairs: AtomicU64,
    unequal: Mutex<Vec<String>>,
    /// The errors that clients of the surviving node have received.
    errors: Mutex<Vec<String>>,
    over: AtomicBool,
}

/// Increments a number with WATCH as often as possible.
fn count_up(port: u16, counted: &Counted) {
    let mut server = None;
    while !counted.over.load(Ordering::Relaxed) {
        let first = [words("UNWATCH"), words("WATCH {n}"), words("GET {n}")];
        let Some(replies) = ask(&mut server, port, &first) else { continue };
        let next = match replies[2].split("\\r\\n").nth(1).map(str::parse::<u64>) {
            Some(Ok(number)) => number + 1,
            _ if replies[2] == "$-1\\r\\n" => 1,
            // The read was refused.
            _ => continue,
        };
        let then = [words("MULTI"), words(&format!("SET {{n}} {next}")), words("EXEC")];
        match ask(&mut server, port, &then).as_deref() {
            Some([.., done]) if done == "*1\\r\\n+OK\\r\\n" => &counted.acknowledged,
            Some([.., done]) if done == "*-1\\r\\n" => &counted.conflicts,
            Some([.., done])
                if ["-EXECABORT", "-LOADING", "-NOREPLICAS"]
                    .iter()
                    .any(|it| done.starts_with(it)) =>
            {
                continue;
            }
            Some(_) | None => &counted.doubtful,
        }
        .fetch_add(1, Ordering::Relaxed);
    }
}

/// Writes or reads both keys of a pair.
fn write_and_read(port: u16, (client, stays_up): (usize, bool), counted: &Counted) {
    let (mut server, mut number) = (None, 0);
    while !counted.over.load(Ordering::Relaxed) {
        number += 1;
        let value = format!("v{client}.{number}");
        let set = |key: &str| words(&format!("SET p{key} {value}"));
        let writes = [words("MULTI"), set("a"), set("b"), words("EXEC")];
        let done = ask(&mut server, port, &writes);
        let acknowledged =
            done.as_ref().is_some_and(|replies| replies[3] == "*2\\r\\n+OK\\r\\n+OK\\r\\n");
        if !acknowledged && stays_up {
            counted.errors.lock().expect("no panics").push(format!("{done:?}"));
        }
        let reads = [words("MULTI"), words("GET pa"), words("GET pb"), words("EXEC")];
        let Some(replies) = ask(&mut server, port, &reads) else { continue };
        let values: Vec<&str> =
            replies[3].split("\\r\\n").filter(|part| part.starts_with('v')).collect();
        match values[..] {
            [] => {}
            [a, b] if a == b => _ = counted.pairs.fetch_add(1, Ordering::Relaxed),
            _ => counted.unequal.lock().expect("no panics").push(replies[3].clone()),
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn writes_of_other_clients_fail_a_watch_like_in_redis() {
        if !installed("redis-server") {
            return;
        }
        let (nodes, port, _redis) = node_and_redis();
        let mut first = [Server::connect(nodes.ports[0]), Server::connect(port)];
        let mut second = [Server::connect(nodes.ports[0]), Server::connect(port)];
        let mut generator = Generator(Rng::new(9));
        let (mut differ, mut failed) = (Vec::new(), 0);
        for _ in 0..600 {
            let mut watch = vec![b"WATCH".to_vec()];
            for _ in 0..1 + generator.0.below(2) {
                watch.push(generator.of(&FEW).into());
            }
            differ.extend(compare(&mut first, &[watch]));
            for _ in 0..generator.0.below(3) {
                let other = command(&mut generator, Keys::Alone);
                let by = if generator.chance(30) { &mut first } else { &mut second };
                differ.extend(compare(by, &[other]));
            }
            differ.extend(compare(&mut first, &[words("MULTI")]));
            for _ in 0..generator.0.below(3) {
                let key: Vec<u8> = generator.of(&FEW).into();
                let queued = vec![b"SET".to_vec(), key, generator.value()];
                differ.extend(compare(&mut first, &[queued]));
            }
            if generator.chance(20) {
                let other = command(&mut generator, Keys::Alone);
                differ.extend(compare(&mut second, &[other]));
            }
            first.iter_mut().for_each(|server| server.send(&request(&words("EXEC"))));
            let [ours, theirs] = first.each_mut().map(Server::reply);
            failed += usize::from(theirs == b"*-1\r\n");
            if ours != theirs {
                let (ours, theirs) = (ours.escape_ascii(), theirs.escape_ascii());
                differ.push(format!("EXEC\n    ours  {ours}\n    Redis {theirs}"));
            }
        }
        let shown = differ.iter().take(20).cloned().collect::<Vec<String>>().join("\n");
        assert!(differ.is_empty(), "{} replies differ:\n{shown}", differ.len());
        assert!(failed > 50, "only {failed} of them failed");
    }

    #[test]
    fn transactions_on_three_nodes_are_atomic() {
        let mut nodes = Nodes::start(3);
        let ports = nodes.ports.clone();
        let (counted, leader) = (Counted::default(), nodes.leader());
        thread::scope(|scope| {
            for (client, port) in ports.iter().copied().enumerate() {
                let counted = &counted;
                scope.spawn(move || count_up(port, counted));
                scope.spawn(move || {
                    write_and_read(port, (client, client == (leader + 2) % 3), counted)
                });
            }
            thread::sleep(DURATION / 4);
            for victim in [leader, (leader + 1) % 3] {
                nodes.kill(victim);
                thread::sleep(DURATION / 4);
                nodes.restart(victim);
                thread::sleep(DURATION / 8);
            }
            counted.over.store(true, Ordering::Relaxed);
        });
        let [acknowledged, doubtful, conflicts, pairs] =
            [&counted.acknowledged, &counted.doubtful, &counted.conflicts, &counted.pairs]
                .map(|count| count.load(Ordering::Relaxed));
        let [wrong, errors] =
            [counted.unequal, counted.errors].map(|all| all.into_inner().expect("no panics"));
        let mut total = 0;
        wait_until("the number", || {
            let told = nodes.client(2).ask("GET {n}");
            told.parse().map(|number| total = number).is_ok()
        });
        let told = format!(
            "{acknowledged} sure, {doubtful} in doubt, {conflicts} conflicts, {pairs} reads"
        );
        eprintln!("{told}; the number is {total}");
        assert!(wrong.is_empty() && errors.is_empty(), "{told}; {wrong:?} {errors:?}");
        assert!(
            (acknowledged..=acknowledged + doubtful).contains(&total),
            "{told}; the number is {total}"
        );
        assert!(acknowledged > 20 && conflicts > 0 && pairs > 20, "{told}");
    }
}
