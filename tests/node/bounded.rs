//! Requests on many keys, or on all: they take several turns, so that others are served meanwhile,
//! and are answered once and in order.

use base::time::Millis;
use data::store::strong::StrongDb;
use harness::cluster::{Cluster, Setup};

const MANY: usize = 3000;

fn cluster() -> Cluster {
    let mut cluster = Cluster::new(Setup { slots: 64, ..Setup::default() });
    cluster.advance(Millis(1000));
    cluster
}

fn frame(words: impl IntoIterator<Item = String>) -> Vec<u8> {
    let words: Vec<String> = words.into_iter().collect();
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n{word}\r\n", word.len()).into_bytes());
    }
    bytes
}

fn key(number: usize) -> String {
    format!("key:{number}")
}

fn command(name: &str, keys: impl Iterator<Item = usize>) -> Vec<u8> {
    frame(std::iter::once(name.to_owned()).chain(keys.map(key)))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn commands_on_many_keys_answer_once_and_in_order_in_every_database() {
    for db in 0..3 {
        let mut cluster = cluster();
        let client = cluster.connect(1);
        let pairs = (0..MANY).flat_map(|n| [key(n), format!("v{n}")]);
        let set = frame(std::iter::once("MSET".to_owned()).chain(pairs));
        let mut all = frame(["SELECT".to_owned(), db.to_string()]);
        // One behind another, without waiting.
        all.extend(frame(["SET", "key:7", "before"].map(str::to_owned)));
        all.extend(set);
        all.extend(frame(["SET", "key:8", "behind"].map(str::to_owned)));
        all.extend(command("EXISTS", 0..MANY + 10));
        all.extend(command("MGET", 0..MANY));
        all.extend(command("DEL", 5..MANY));
        all.extend(frame(["GET", "key:4"].map(str::to_owned)));
        all.extend(frame(["KEYS", "key:*"].map(str::to_owned)));
        cluster.send(client, &all);
        cluster.advance(Millis(2000));
        let got = text(&cluster.take_received(client));
        let values = (0..MANY).map(|n| if n == 8 { "behind".to_owned() } else { format!("v{n}") });
        let values: String =
            values.map(|value| format!("${}\r\n{value}\r\n", value.len())).collect();
        let head = format!("+OK\r\n+OK\r\n+OK\r\n+OK\r\n:{MANY}\r\n*{MANY}\r\n{values}");
        let rest = got.strip_prefix(&head).unwrap_or_else(|| panic!("database {db}: {got:.300}"));
        let rest = rest.strip_prefix(&format!(":{}\r\n$2\r\nv4\r\n", MANY - 5));
        let rest = rest.expect("what was deleted, and what was left");
        let mut keys: Vec<&str> = rest.split("\r\n").filter(|line| line.starts_with('k')).collect();
        keys.sort_unstable();
        assert_eq!(keys, ["key:0", "key:1", "key:2", "key:3", "key:4"], "{rest}");
        assert!(cluster.advance_until(Millis(5000), Cluster::agrees));
    }
}

/// The work of a turn is bounded, so other clients are served between the parts of a large request.
#[test]
fn others_are_served_while_much_is_done_for_one() {
    let mut cluster = Cluster::new(Setup { nodes: 1, slots: 64, ..Setup::default() });
    cluster.advance(Millis(1000));
    let (greedy, modest) = (cluster.connect(0), cluster.connect(0));
    for client in [greedy, modest] {
        assert_eq!(text(&cluster.ask(client, b"SELECT 1002\r\n")), "+OK\r\n");
    }
    let pairs = (0..MANY).flat_map(|n| [key(n), "v".to_owned()]);
    cluster.ask(greedy, &frame(std::iter::once("MSET".to_owned()).chain(pairs)));
    let request = command("MGET", 0..MANY);
    cluster.send(greedy, &request);
    cluster.send(modest, b"PING\r\n");
    // The requests of both clients arrive; then no time passes and no timer runs.
    let mut answered = Vec::new();
    for choice in 0.. {
        cluster.nudge(choice);
        if cluster.peek_received(modest) > 0 {
            answered.push("modest");
            break;
        }
        assert!(choice < 1000);
    }
    assert_eq!(cluster.peek_received(greedy), 0, "not within one turn");
    cluster.settle();
    assert!(cluster.peek_received(greedy) > MANY * 7);
    assert_eq!(answered, ["modest"]);
}

/// First more keys than a turn can delete, then more tombstones than a turn can check. While a
/// member is away, none of them is removed.
#[test]
fn a_flush_of_many_keys_and_then_of_many_tombstones_takes_several_turns() {
    let mut cluster = cluster();
    cluster.crash(2);
    cluster.advance(Millis(3000));
    let client = cluster.connect(0);
    let pairs = (0..MANY).flat_map(|n| [key(n), "v".to_owned()]);
    let set = frame(std::iter::once("MSET".to_owned()).chain(pairs));
    for request in [&set[..], b"FLUSHDB\r\n", b"FLUSHDB\r\n"] {
        cluster.send(client, request);
        cluster.advance(Millis(2000));
        assert_eq!(text(&cluster.take_received(client)), "+OK\r\n");
    }
    assert_eq!(text(&cluster.ask(client, b"DBSIZE\r\n")), ":0\r\n");
}

#[test]
fn the_requests_of_a_closed_client_end() {
    let mut cluster = cluster();
    let (leaves, stays) = (cluster.connect(0), cluster.connect(0));
    cluster.ask(leaves, b"SELECT 1001\r\n");
    let pairs = (0..MANY).flat_map(|n| [key(n), "v".to_owned()]);
    cluster.send(leaves, &frame(std::iter::once("MSET".to_owned()).chain(pairs)));
    cluster.nudge(0);
    let killed = cluster.ask(stays, b"CLIENT KILL TYPE normal\r\n");
    assert_eq!(text(&killed), ":1\r\n");
    cluster.advance(Millis(100));
    assert_eq!(text(&cluster.ask(stays, b"PING\r\n")), "+PONG\r\n");
    assert!(cluster.is_closed(leaves));
    cluster.shut_down(0);
    assert!(cluster.advance_until(Millis(3000), |cluster| {
        cluster.node(0).is_some_and(node::Node::is_drained)
    }));
}

/// A turn has room for one long script, also at a leader that gets them from a peer.
#[test]
fn long_scripts_take_turns() {
    let request = "EVAL \"for i = 1, 5000 do end return redis.call('incr', KEYS[1])\" 1 n\r\n";
    for (nodes, asked) in [(1, 0), (3, 0), (3, 1)] {
        let mut setup = Setup { nodes, piece: 1 << 20, ..Setup::default() };
        setup.limits.script_steps_max = 10_000;
        let mut cluster = Cluster::new(setup);
        // The first turn of a node alone.
        cluster.connect(0);
        cluster.advance(Millis(1000));
        let leader = cluster.leader().expect("one was elected");
        let [greedy, modest] = [(); 2].map(|()| cluster.connect((leader + asked) % nodes));
        cluster.ask(greedy, request.replace(" n\r", " other\r").as_bytes());
        cluster.send(greedy, request.repeat(20).as_bytes());
        // No timer runs.
        while cluster.deliver() {}
        let tables = cluster.node(leader).expect("it runs").tables();
        assert_eq!(
            tables.keys.get(StrongDb::FIRST, b"n").and_then(|record| record.value),
            Some(&b"1"[..])
        );
        cluster.send(modest, request.as_bytes());
        cluster.advance(Millis(1000));
        let [many, one] = [greedy, modest].map(|client| {
            let replies = text(&cluster.take_received(client));
            replies.lines().map(|line| line[1..].parse().expect(line)).collect::<Vec<u32>>()
        });
        assert!(many.is_sorted() && many.len() == 20, "{many:?}");
        assert_eq!(many.iter().chain(&one).sum::<u32>(), (1..=21).sum::<u32>(), "each runs once");
        assert!(nodes > 1 || one[0] <= 3, "clients take turns: {one:?}");
    }
}
