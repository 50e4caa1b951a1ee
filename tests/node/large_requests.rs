//! The limits on the size of requests, and requests that are too large for one turn or one batch of the log.

use base::{limits::Limits, record::Db, time::Millis};
use harness::cluster::{Cluster, Setup};

const MIB: usize = 1024 * 1024;

/// A cluster, and a client of its first node.
fn start(nodes: usize, limits: Limits) -> (Cluster, usize) {
    let mut cluster = Cluster::new(Setup { nodes, limits, piece: 64 * 1024, ..Setup::default() });
    cluster.advance(Millis(1000));
    let client = cluster.connect(0);
    assert_eq!(ask(&mut cluster, client, &request(&["PING"])), "+PONG\r\n");
    (cluster, client)
}

fn request(words: &[&str]) -> String {
    let elements: String =
        words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{elements}", words.len())
}

fn ask(cluster: &mut Cluster, client: usize, requests: &str) -> String {
    String::from_utf8_lossy(&cluster.ask(client, requests.as_bytes())).into_owned()
}

fn buffers(cluster: &Cluster) -> usize {
    cluster.node(0).expect("it is up").client_buffers()
}

#[test]
fn announced_sizes_take_no_memory() {
    let (mut cluster, _) = start(1, Limits::DEFAULT);
    for header in ["*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$536870912\r\nab", "*50000000\r\n$3\r\nDEL\r\n"] {
        let client = cluster.connect(0);
        assert_eq!(ask(&mut cluster, client, header), "");
        assert!(!cluster.is_closed(client));
    }
    assert!(buffers(&cluster) < 4096, "{} bytes", buffers(&cluster));
}

#[test]
fn a_new_limit_applies_to_the_next_request_and_the_connection_goes_on() {
    let (mut cluster, client) = start(1, Limits::DEFAULT);
    let set = request(&["SET", "k", &"v".repeat(MIB + 1)]);
    let error = "-ERR Protocol error: invalid bulk length; an argument has at most 1048576 bytes \
        (proto-max-bulk-len)";
    let requests = format!("CONFIG SET proto-max-bulk-len 1mb\r\n{set}EXISTS k\r\n");
    assert_eq!(ask(&mut cluster, client, &requests), format!("+OK\r\n{error}\r\n:0\r\n"));
    let requests = format!("CONFIG SET proto-max-bulk-len 2mb\r\n{set}EXISTS k\r\n");
    assert_eq!(ask(&mut cluster, client, &requests), "+OK\r\n+OK\r\n:1\r\n");
    assert!(buffers(&cluster) < 4096, "{} bytes are kept", buffers(&cluster));
}

#[test]
fn queued_commands_and_watched_keys_share_the_limit_of_a_request() {
    let (mut cluster, client) = start(1, Limits { request_size_max: 200_000, ..Limits::DEFAULT });
    let error = "-ERR a transaction with its watched keys has at most 200000 bytes \
        (client-query-buffer-limit)\r\n";
    let (key, value) = ("k".repeat(60_000), "v".repeat(100_000));
    let (watch, set) = (request(&["WATCH", &key, &key]), request(&["SET", "k", &value]));
    assert_eq!(ask(&mut cluster, client, &watch.repeat(2)), format!("+OK\r\n{error}"));
    // The header is enough for the refusal.
    let (header, rest) = set.split_at(40);
    assert_eq!(ask(&mut cluster, client, &format!("MULTI\r\n{header}")), format!("+OK\r\n{error}"));
    assert!(ask(&mut cluster, client, &format!("{rest}EXEC\r\n")).starts_with("-EXECABORT"));
    let small = request(&["SET", "k", &value[..1000]]).repeat(200);
    let replies = ask(&mut cluster, client, &format!("MULTI\r\n{small}EXEC\r\nEXISTS k\r\n"));
    assert!(replies.contains(error) && replies.ends_with("errors.\r\n:0\r\n"), "{replies}");
    let replies = ask(&mut cluster, client, &format!("MULTI\r\n{set}EXEC\r\n"));
    assert_eq!(replies, "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n");
}

#[test]
fn a_transaction_is_read_to_its_end_although_its_client_reads_nothing() {
    let limits = Limits { output_pause: 100, buffers_total: 400_000, ..Limits::DEFAULT };
    let (mut cluster, client) = start(1, limits);
    cluster.set_room(client, 0);
    let set = request(&["SET", "k", &"v".repeat(1000)]);
    ask(&mut cluster, client, &format!("MULTI\r\n{}EXEC\r\n", set.repeat(200)));
    let other = cluster.connect(0);
    assert_eq!(ask(&mut cluster, other, "STRLEN k\r\n"), ":1000\r\n");
}

#[test]
fn large_writes_to_database_2_wait_while_the_log_is_full() {
    let value = "v".repeat(4 * MIB);
    let pairs = ["a", "b", "c", "d", "e"].map(|key| [key, &value]);
    let sets: String = pairs.iter().map(|[key, value]| request(&["SET", key, value])).collect();
    let mset = request(&[&["MSET"], pairs.as_flattened()].concat());
    // The reply to PING is not read at first, so that the whole pipeline waits in the connection.
    for requests in [mset, format!("MULTI\r\n{sets}EXEC\r\n"), format!("PING\r\n{sets}")] {
        let limits = Limits { log_gathered_max: MIB, output_pause: 5, ..Limits::DEFAULT };
        let (mut cluster, client) = start(1, limits);
        let keys =
            |cluster: &Cluster| cluster.node(0).expect("it is up").store().live(Db::EVENTUAL);
        ask(&mut cluster, client, "SELECT 1002\r\n");
        cluster.stall_disk(0, true);
        let other = cluster.connect(0);
        ask(&mut cluster, other, "SELECT 1002\r\nSET first 1\r\n");
        cluster.set_room(client, 0);
        ask(&mut cluster, client, &requests);
        cluster.set_room(client, usize::MAX);
        cluster.settle();
        assert_eq!(keys(&cluster), 1 + 2, "one slice has two of these values");
        cluster.stall_disk(0, false);
        cluster.advance(Millis(10));
        assert!(cluster.take_received(client).ends_with(b"+OK\r\n"));
        assert_eq!(keys(&cluster), 1 + pairs.len() as u64);
    }
}

#[test]
fn a_request_larger_than_all_operations_in_progress_may_be_is_answered() {
    let (mut cluster, client) = start(3, Limits { requests_size_max: 1000, ..Limits::DEFAULT });
    let (other, set) = (cluster.connect(0), request(&["SET", "k", &"v".repeat(300_000)]));
    let (first, second) = set.split_at(150_000);
    assert_eq!(ask(&mut cluster, client, first), "");
    cluster.send(other, set.repeat(2).as_bytes());
    assert_eq!(ask(&mut cluster, client, second), "+OK\r\n");
    assert_eq!(cluster.take_received(other), b"+OK\r\n+OK\r\n");
}

#[test]
fn the_least_recently_used_script_makes_room_for_the_bytes_of_another() {
    let (mut cluster, client) = start(1, Limits { scripts_size_max: 250, ..Limits::DEFAULT });
    let hashes = [1, 2, 3].map(|number| {
        let load = request(&["SCRIPT", "LOAD", &format!("return {number:93}")]);
        ask(&mut cluster, client, &load)[5..45].to_owned()
    });
    let exists = format!("SCRIPT EXISTS {}\r\n", hashes.join(" "));
    assert_eq!(ask(&mut cluster, client, &exists), "*3\r\n:0\r\n:1\r\n:1\r\n");
}
