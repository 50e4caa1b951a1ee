//! `quorate verify`, `backup` and `restore` on directories of running and stopped nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{Read as _, Write as _},
    net::{Shutdown, TcpListener},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
};

use base::record::Db;

use super::{
    backups::{address, path},
    common::{Client, Nodes, Outcome, free_ports, quorate, wait_for_strong, wait_until},
    directory::{expect_refusal, files},
    formats::records_of,
};

/// Number of keys that a client writes during a backup.
const KEYS: u64 = 500;

pub(super) fn run(args: &[&str]) -> Outcome {
    let outcome = quorate(args);
    assert_eq!(outcome.code, Some(0), "{args:?}: {}{}", outcome.stdout, outcome.stderr);
    outcome
}

/// Returns the numbers in a backup by key, and checks that each key occurs once.
fn numbers(file: &str) -> BTreeMap<u64, u64> {
    let number = |text: &str| -> u64 { text.trim_start_matches('k').parse().expect("a number") };
    let mut numbers = BTreeMap::new();
    for ((_, key), value) in records_of(file) {
        let value = number(&value.expect("nothing was deleted"));
        assert_eq!(numbers.insert(number(&key), value), None, "a key stands there twice");
    }
    numbers
}

/// Returns the values in a backup by database and key. A tombstone has no value.
fn values(file: &str) -> BTreeMap<(u8, String), Option<String>> {
    records_of(file).into_iter().collect()
}

/// Step `n` writes its number to two keys at once: by MSET, or by MULTI in two databases.
fn write_groups(nodes: &Nodes, stop: &AtomicBool, acknowledged: &AtomicU64) {
    let client = redis::Client::open(format!("redis://{}", address(nodes))).expect("a URL");
    let connection = &mut client.get_connection().expect("a node");
    for first in (0..).step_by(20).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let mut steps = redis::pipe();
        for n in first..first + 20 {
            // The values are long enough for a snapshot of many parts.
            let (group, value) = (n % KEYS, format!("{n:02000}"));
            let [a, b] = ["a", "b"].map(|name| format!("{name}{group}"));
            if group % 2 == 0 {
                steps.mset(&[(&a, &value), (&b, &value)]);
            } else {
                steps.cmd("MULTI").set(&a, &value).cmd("SELECT").arg(3).set(&b, &value);
                steps.cmd("SELECT").arg(0).cmd("EXEC");
            }
        }
        steps.exec(connection).expect("no errors");
        acknowledged.store(first + 20, Ordering::Relaxed);
    }
}

/// Returns a node with keys in all databases, one of them deleted, and its backup.
fn backed_up() -> (Nodes, String) {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    for db in 0..3 {
        assert_eq!(client.ask(&format!("SELECT {}", Db::ALL[db as usize].name())), "OK");
        for key in 0..100 {
            assert_eq!(client.ask(&format!("SET k{key} {db}.{key}")), "OK");
        }
        assert_eq!(client.ask("DEL k9"), "1");
    }
    // Tombstones are removed when all members have them.
    wait_until("removed tombstones", || {
        let info = client.info("replication");
        ["quorum", "eventual"].iter().all(|name| info.contains(&format!("tombstones_{name}:0")))
    });
    // The removals are on disk once a later write is on disk.
    assert_eq!(client.ask("SET k0 2.0"), "OK");
    let file = nodes.data.path().join("one.backup").display().to_string();
    let made = run(&["backup", &nodes.directory(0).display().to_string(), &file]);
    let told = format!("{file}: 297 records, ");
    assert!(made.stdout.starts_with(&told), "{}", made.stdout);
    let left = files(nodes.data.path(), ".quorate-backup");
    assert!(left.is_empty(), "{left:?}");
    (nodes, file)
}

fn expect_all(port: u16, databases: &[u8]) {
    let mut client = Client::connect(port);
    for db in databases {
        assert_eq!(client.ask(&format!("SELECT {}", Db::ALL[usize::from(*db)].name())), "OK");
        client.wait_for("DBSIZE", "99");
        assert_eq!(client.ask("GET k42"), format!("{db}.42"));
        assert_eq!(client.ask("GET k9"), "Not Found");
    }
}

/// The node's own copy is replaced too, as a backup of its directory shows.
#[test]
fn a_restored_node_that_replaces_a_lost_disk_takes_the_data_of_the_cluster() {
    let mut nodes = Nodes::start(3);
    let (file, directory) = (path(&nodes, "backup"), nodes.directory(2).display().to_string());
    assert_eq!(nodes.client(0).ask("MSET deleted 1 changed old"), "OK");
    run(&["backup", "--from", &address(&nodes), &file]);
    nodes.kill(2);
    let mut client = nodes.client(0);
    client.wait_for("SET changed new", "OK");
    assert_eq!(client.ask("DEL deleted"), "1");
    fs::remove_dir_all(&directory).expect("ours");
    run(&["restore", &file, "--data", &directory]);
    nodes.restart(2);
    nodes.wait_for_value("changed", "new");
    assert_eq!(nodes.client(2).ask("GET deleted"), "Not Found");
    let (copy, expected) =
        (path(&nodes, "copy"), [((0, "changed".to_owned()), Some("new".to_owned()))]);
    wait_until("the data of the cluster on its disk", || {
        let _ = fs::remove_file(&copy);
        run(&["backup", &directory, &copy]);
        records_of(&copy) == expected
    });
}

#[test]
fn a_backup_can_be_restored_into_a_running_cluster() {
    let (_from, file) = backed_up();
    let nodes = Nodes::start(2);
    let to = format!("localhost:{}", nodes.ports[0]);
    assert_eq!(nodes.client(1).ask("SET k42 mine"), "OK");
    nodes.wait_for_value("k42", "mine");
    let restored = run(&["restore", &file, "--to", &to, "--db", "strong,eventual"]);
    assert!(restored.stdout.contains("198 records written; left out 0"), "{}", restored.stdout);
    nodes.ports.iter().for_each(|port| expect_all(*port, &[0, 2]));
    let mut client = nodes.client(0);
    assert_eq!(client.ask("SELECT quorum"), "OK");
    assert_eq!(client.ask("DBSIZE"), "0");
    run(&["restore", &file, "--to", &to]);
    nodes.ports.iter().for_each(|port| expect_all(*port, &[0, 1, 2]));
}

/// Starts a server that accepts one connection, answers the first bytes with `replies`, and closes when the client has
/// finished or pauses.
fn mock_server(replies: &'static [u8]) -> (u16, thread::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    let port = listener.local_addr().expect("it is bound").port();
    let answer = thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a client");
        let _ = stream.read(&mut [0; 4096]).expect("a request");
        stream.write_all(replies).expect("it reads");
        stream.shutdown(Shutdown::Write).expect("it is open");
        let _ = stream.read_to_end(&mut Vec::new());
    });
    (port, answer)
}

#[test]
fn a_restore_reports_failed_writes() {
    let nodes = Nodes::start(1);
    let requests = ["SET a 1\n", "SET b 2\n", "SET c 3\n"].map(str::to_owned);
    nodes.client(0).pipeline(&requests);
    let file = nodes.data.path().join("backup").display().to_string();
    run(&["backup", &nodes.directory(0).display().to_string(), &file]);
    // The replies to HELLO, to DBSIZE and to the writes.
    for (replies, printed, parts) in [
        (
            &b"+HELLO\r\n:0\r\n+OK\r\n-OOM no room\r\n+OK\r\n"[..],
            "2 records written",
            ["1 records were refused", "database 0, key ", ": OOM no room"],
        ),
        (
            b"+HELLO\r\n:0\r\n+OK\r\n",
            "1 records written",
            ["closed the connection", "2 more records may", ""],
        ),
        (
            b"+HELLO\r\n:0\r\n+OK\r\n+",
            "1 records written",
            ["closed the connection", "2 more records may", ""],
        ),
    ] {
        let (port, answer) = mock_server(replies);
        let outcome = quorate(&["restore", &file, "--to", &format!("localhost:{port}")]);
        expect_refusal(&outcome, 1, &parts);
        assert!(outcome.stdout.contains(printed), "{}", outcome.stdout);
        answer.join().expect("it answers");
    }
}

mod slow {
    use super::*;

    /// A backup of a node that writes and takes checkpoints has exactly the first writes up to some
    /// point, and at least those that were acknowledged before the backup began.
    #[test]
    fn a_backup_of_a_running_node_is_consistent() {
        let nodes = Nodes::start(1);
        let directory = nodes.directory(0).display().to_string();
        let (stop, acknowledged) = (AtomicBool::new(false), AtomicU64::new(0));
        thread::scope(|scope| {
            scope.spawn(|| {
                let mut client = nodes.client(0);
                let mut next = 0;
                while !stop.load(Ordering::Relaxed) {
                    let set = |n: u64| format!("SET k{} {n}\n", n % KEYS);
                    let batch: Vec<String> = (next..next + 20).map(set).collect();
                    assert!(client.pipeline(&batch).iter().all(|reply| reply == "OK"));
                    next += 20;
                    acknowledged.store(next, Ordering::Relaxed);
                }
            });
            scope.spawn(|| {
                let mut client = nodes.client(0);
                while !stop.load(Ordering::Relaxed) {
                    assert_eq!(client.ask("SAVE"), "OK");
                }
            });
            for round in 0..10 {
                let file = nodes.data.path().join(format!("{round}.backup"));
                let before = acknowledged.load(Ordering::Relaxed);
                run(&["backup", &directory, &file.display().to_string()]);
                let numbers = numbers(&file.display().to_string());
                let written = numbers.values().max().map_or(0, |last| last + 1);
                assert!(written >= before, "{before} were acknowledged, {written} are there");
                let last_of = |key: u64| (written - 1 - key) / KEYS * KEYS + key;
                let expected = (0..KEYS.min(written)).map(|key| (key, last_of(key))).collect();
                assert_eq!(numbers, expected, "the state after {written} writes");
                run(&["verify", &directory]);
            }
            stop.store(true, Ordering::Relaxed);
        });
    }

    /// Each backup has exactly the steps up to some point, whichever node it was taken from.
    #[test]
    fn a_backup_has_no_half_transaction() {
        let nodes = Nodes::start(3);
        let (stop, acknowledged) = (AtomicBool::new(false), AtomicU64::new(0));
        let copies = thread::scope(|scope| {
            scope.spawn(|| write_groups(&nodes, &stop, &acknowledged));
            let copy = |round: usize| {
                wait_until("all keys", || acknowledged.load(Ordering::Relaxed) > KEYS);
                let (file, before) =
                    (path(&nodes, &round.to_string()), acknowledged.load(Ordering::Relaxed));
                if round.is_multiple_of(2) {
                    run(&["backup", "--from", &address(&nodes), &file, "--db", "strong"]);
                    return (file, before);
                }
                run(&["backup", &nodes.directory(round % 3).display().to_string(), &file]);
                (file, 0)
            };
            let copier = scope.spawn(move || (0..6).map(copy).collect::<Vec<_>>());
            let copies = copier.join();
            stop.store(true, Ordering::Relaxed);
            copies.expect("all backups succeed")
        });
        let mut most = 0;
        for (file, before) in copies {
            let number = |value: Option<String>| value.expect("a value").parse().expect("a number");
            let held: BTreeMap<_, u64> =
                records_of(&file).into_iter().map(|(key, value)| (key, number(value))).collect();
            let steps = held.values().max().map_or(0, |last| last + 1);
            assert!(steps >= before, "{before} were acknowledged, {steps} are there");
            let keys = |n: u64| {
                [(0, format!("a{}", n % KEYS)), (n as u8 % 2 * 3, format!("b{}", n % KEYS))]
            };
            let last =
                (steps.saturating_sub(KEYS)..steps).flat_map(|n| keys(n).map(|key| (key, n)));
            assert_eq!(held, last.collect(), "the state after {steps} steps");
            most = most.max(steps);
        }
        assert!(most > KEYS, "only {most} steps");
    }

    /// One node is paused while the others acknowledge writes. A backup of the eventual level needs all nodes,
    /// because a write may be on one node only.
    #[test]
    fn a_cluster_backup_has_writes_that_a_lagging_node_lacks() {
        let mut nodes = Nodes::start(3);
        let from = format!("localhost:{}", nodes.ports[2]);
        let file = |name: &str| nodes.data.path().join(name).display().to_string();
        let [refused, part, whole, one] = ["refused", "part", "whole", "one"].map(file);
        let directory = nodes.directory(0).display().to_string();
        nodes.process(0).signal("STOP");
        let mut client = nodes.client(1);
        let mut expected = BTreeMap::new();
        for db in 0..3 {
            assert_eq!(client.ask(&format!("SELECT {}", Db::ALL[db as usize].name())), "OK");
            for key in 0..100 {
                let request = format!("SET k{key} {db}.{key} PX {}", 10_000_000 + key);
                wait_until("a leader", || client.ask(&request) == "OK");
                expected.insert((db, format!("k{key}")), Some(format!("{db}.{key}")));
            }
            assert_eq!(client.ask("DEL k9"), "1");
            expected.insert((db, "k9".to_owned()), None);
        }
        // The strong databases have no tombstones.
        expected.remove(&(0, "k9".to_owned()));
        let outcome = quorate(&["backup", "--from", &from, &refused, "--timeout", "5"]);
        let frozen = format!("localhost:{}: ", nodes.ports[0]);
        expect_refusal(
            &outcome,
            1,
            &["eventual database takes 3 of 3 nodes, reached 2", &frozen, "--db strong,quorum"],
        );
        assert!(fs::metadata(&refused).is_err(), "half a backup");
        run(&["backup", "--from", &from, &part, "--db", "strong,quorum"]);
        let strong = expected.iter().filter(|((db, _), _)| *db < 2);
        assert_eq!(
            values(&part),
            strong.map(|(key, value)| (key.clone(), value.clone())).collect()
        );
        // The output names the source.
        let copied = run(&["backup", &directory, &one]);
        for words in ["0 records", "one node of 3", "use --from"] {
            assert!(copied.stdout.contains(words), "{words}: {}", copied.stdout);
        }
        nodes.process(0).signal("CONT");
        wait_until("all nodes", || quorate(&["backup", "--from", &from, &whole]).code == Some(0));
        let visible = |values: BTreeMap<_, Option<String>>| -> BTreeMap<(u8, String), String> {
            values.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
        };
        assert_eq!(visible(values(&whole)), visible(expected));
        // The result can be restored like any other backup.
        let fresh = Nodes::start(1);
        run(&["restore", &whole, "--to", &format!("localhost:{}", fresh.ports[0])]);
        expect_all(fresh.ports[0], &[0, 1, 2]);
    }

    /// Keys are written and deleted during the backup. Each key must have the state that it had when the backup began,
    /// or a later one.
    #[test]
    fn a_cluster_backup_has_all_writes_acknowledged_before() {
        let nodes = Nodes::start(3);
        let (stop, acknowledged) = (AtomicBool::new(false), AtomicU64::new(0));
        thread::scope(|scope| {
            scope.spawn(|| {
                // Each round sets every key to the number of the round, and deletes every third one.
                let mut client = nodes.client(0);
                for round in 1.. {
                    let set = |key: u64| format!("SET k{key} {round}\n");
                    let sets: Vec<String> = (0..KEYS).map(set).collect();
                    let replies = client.pipeline(&sets);
                    assert!(replies.iter().all(|reply| reply == "OK"), "{replies:?}");
                    let dels: Vec<String> =
                        (0..KEYS).step_by(3).map(|key| format!("DEL k{key}\n")).collect();
                    assert!(client.pipeline(&dels).iter().all(|reply| reply == "1"));
                    acknowledged.store(round, Ordering::Relaxed);
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                }
            });
            wait_until("a round", || acknowledged.load(Ordering::Relaxed) > 0);
            for round in 0..5 {
                let file = nodes.data.path().join(format!("{round}.backup")).display().to_string();
                let before = acknowledged.load(Ordering::Relaxed);
                run(&["backup", "--from", &format!("localhost:{}", nodes.ports[1]), &file]);
                let values = values(&file);
                for key in 0..KEYS {
                    match values.get(&(0, format!("k{key}"))).cloned().flatten() {
                        Some(value) => {
                            let least = before + u64::from(key % 3 == 0);
                            let value: u64 = value.parse().expect("a round");
                            assert!(value >= least, "k{key} is of round {value}, not {least}");
                        }
                        None => assert_eq!(key % 3, 0, "k{key} is missing"),
                    }
                }
            }
            stop.store(true, Ordering::Relaxed);
        });
    }

    #[test]
    fn a_fresh_cluster_begins_from_a_backup() {
        let (_from, file) = backed_up();
        let mut nodes = Nodes::prepare(3, &[]);
        let directories = [0, 1, 2].map(|node| nodes.directory(node).display().to_string());
        for directory in &directories {
            let restored = run(&["restore", &file, "--data", directory]);
            assert!(restored.stdout.contains("297 records"), "{}", restored.stdout);
            run(&["verify", directory]);
        }
        let [directory, ..] = directories;
        nodes.start_all();
        nodes.ports.iter().for_each(|port| expect_all(*port, &[0, 1, 2]));
        // New writes have higher versions than restored ones, on every node.
        assert_eq!(nodes.client(2).ask("SET k42 new"), "OK");
        nodes.wait_for_value("k42", "new");
        nodes.kill(0);
        nodes.restart(0);
        assert_eq!(nodes.client(0).ask("GET k43"), "0.43");
        let again = quorate(&["restore", &file, "--data", &directory]);
        expect_refusal(&again, 3, &["another process uses this data directory"]);
        nodes.kill(0);
        let again = quorate(&["restore", &file, "--data", &directory]);
        expect_refusal(&again, 2, &["is not empty"]);
    }

    /// It does not matter which node is restored and which starts first. Once the cluster serves, it no
    /// longer needs that node.
    #[test]
    fn one_restored_directory_is_enough() {
        let (_from, file) = backed_up();
        for order in [[0, 1, 2], [2, 0, 1], [1, 2, 0]] {
            let mut nodes = Nodes::prepare(3, &[]);
            let [restored, other, last] = order;
            let directory = nodes.directory(restored).display().to_string();
            run(&["restore", &file, "--data", &directory]);
            nodes.restart_all(&[last, restored, other]);
            wait_for_strong(nodes.ports[last]);
            nodes.kill(restored);
            let mut client = nodes.client(last);
            for db in 0..2 {
                assert_eq!(client.ask(&format!("SELECT {}", Db::ALL[db as usize].name())), "OK");
                for key in (0..100).filter(|key| *key != 9) {
                    wait_until("a value", || {
                        let reply = client.ask(&format!("GET k{key}"));
                        assert_ne!(reply, "Not Found", "k{key} of database {db}");
                        reply == format!("{db}.{key}")
                    });
                }
                assert_eq!(client.ask("GET k9"), "Not Found");
            }
        }
    }

    /// Merging the backups would bring back the key that was deleted between them.
    #[test]
    fn the_newest_of_two_backups_wins_whole() {
        let from = Nodes::start(1);
        let (old, new, mut client) = (path(&from, "old"), path(&from, "new"), from.client(0));
        assert_eq!(client.ask("MSET deleted 1 changed old"), "OK");
        run(&["backup", "--from", &address(&from), &old]);
        assert_eq!([client.ask("SET changed new"), client.ask("DEL deleted")], ["OK", "1"]);
        run(&["backup", &from.directory(0).display().to_string(), &new]);
        for files in [[Some(&old), Some(&old), Some(&new)], [Some(&new), None, Some(&old)]] {
            let mut nodes = Nodes::prepare(3, &[]);
            for (node, file) in
                files.iter().enumerate().filter_map(|(node, file)| Some((node, (*file)?)))
            {
                run(&["restore", file, "--data", &nodes.directory(node).display().to_string()]);
            }
            nodes.start_all();
            nodes.wait_for_value("changed", "new");
            (0..3).for_each(|node| assert_eq!(nodes.client(node).ask("GET deleted"), "Not Found"));
        }
    }

    #[test]
    fn a_node_that_was_not_emptied_does_not_undo_a_restore() {
        let (_from, file) = backed_up();
        let mut nodes = Nodes::start(3);
        for db in 0..3 {
            nodes.db = db;
            nodes.client(2).wait_for("SET k42 later", "OK");
        }
        nodes.db = 0;
        let empty = |nodes: &mut Nodes, which: [usize; 2]| {
            nodes.kill_all(&[0, 1, 2]);
            which.iter().for_each(|node| fs::remove_dir_all(nodes.directory(*node)).expect("ours"));
        };
        empty(&mut nodes, [0, 1]);
        run(&["restore", &file, "--data", &nodes.directory(0).display().to_string()]);
        nodes.restart_all(&[0, 1, 2]);
        let advice = format!(
            "directory of localhost:{}, localhost:{} aside",
            nodes.ports[1], nodes.ports[2]
        );
        for node in [0, 2] {
            wait_until("advice", || nodes.process(node).logged().contains(&advice));
        }
        assert!((0..3).all(|node| !nodes.process(node).logged().contains("--cold-start")));
        empty(&mut nodes, [1, 2]);
        nodes.start_all();
        nodes.ports.iter().for_each(|port| expect_all(*port, &[0, 1, 2]));
    }

    /// The values have 1 MiB, and there are more requests than fit into the restore's window.
    #[test]
    fn a_large_backup_can_be_restored_into_a_running_cluster() {
        let from = Nodes::start(1);
        let mut client = from.client(0);
        let small: Vec<String> = (0..5000).map(|key| format!("SET s{key} {key}\n")).collect();
        assert!(client.pipeline(&small).iter().all(|reply| reply == "OK"));
        let value = "v".repeat(1 << 20);
        for key in 0..20 {
            client.send(format!("*3\r\n$3\r\nSET\r\n$3\r\nb{key:02}\r\n$1048576\r\n").as_bytes());
            client.send(format!("{value}\r\n").as_bytes());
            assert_eq!(client.line().expect("a reply").as_deref(), Some("+OK\r"));
        }
        let file = from.data.path().join("backup").display().to_string();
        run(&["backup", &from.directory(0).display().to_string(), &file]);
        let to = Nodes::start(1);
        run(&["restore", &file, "--to", &format!("localhost:{}", to.ports[0])]);
        let mut client = to.client(0);
        assert_eq!(client.ask("DBSIZE"), "5020");
        let keys: BTreeSet<String> = ["b00", "b19"].map(str::to_owned).into();
        assert!(client.table(&keys).iter().all(|held| *held == value));
    }

    #[test]
    fn other_files_are_refused() {
        let (nodes, file) = backed_up();
        let place = nodes.data.path();
        let path = |name: &str| place.join(name).display().to_string();
        let directory = nodes.directory(0).display().to_string();
        fs::create_dir(place.join("empty")).expect("a place for tests");
        let refused =
            |args: &[&str], code, part: &str| expect_refusal(&quorate(args), code, &[part]);
        refused(&["verify", &path("none")], 2, "No such file or directory");
        refused(&["verify", &path("empty")], 2, "is not a quorate data directory");
        refused(&["backup", &file, &path("new")], 2, "Not a directory");
        refused(&["backup", &path("none"), &path("new")], 2, "No such file or directory");
        refused(&["backup", &path("empty"), &path("new")], 2, "is not a quorate data directory");
        refused(&["backup", &directory, &file], 2, "exists; choose another name");
        refused(&["backup", &directory, &path("none/new")], 2, "can't write");
        refused(&["restore", &path("none"), "--data", &path("new")], 2, "No such file");
        refused(&["restore", &path("empty"), "--data", &path("new")], 2, "nor an archive");
        let [port] = free_ports(1)[..] else { unreachable!("one port") };
        refused(&["restore", &file, "--to", &format!("localhost:{port}")], 1, "refused");

        let good = fs::read(&file).expect("a backup");
        let write = |name: &str, bytes: &[u8]| {
            fs::write(place.join(name), bytes).expect("room");
            path(name)
        };
        let text =
            write("text", b"this is nothing that quorate wrote, but long enough for a header");
        refused(&["verify", &text], 2, "is not a backup");
        refused(&["restore", &text, "--data", &path("new")], 2, "is not a backup");
        refused(&["restore", &write("nothing", b""), "--data", &path("new")], 2, "is not a backup");
        let cut = write("cut", &good[..good.len() - 9]);
        refused(&["restore", &cut, "--data", &path("new")], 2, "byte");
        let to = format!("localhost:{}", nodes.ports[0]);
        refused(&["restore", &cut, "--to", &to], 2, "byte");
        let mut flipped = good.clone();
        flipped[good.len() / 2] ^= 1;
        refused(&["restore", &write("flip", &flipped), "--data", &path("new")], 2, "damaged");
        let mut newer = good;
        newer[8] = 14;
        refused(&["restore", &write("newer", &newer), "--data", &path("new")], 2, "in format 14");
        // A node's own checkpoint is not all of its data.
        assert_eq!(nodes.client(0).ask("SAVE"), "OK");
        let checkpoint = files(&nodes.directory(0), "checkpoint-").remove(0).display().to_string();
        refused(&["restore", &checkpoint, "--data", &path("new")], 2, "is not a backup");
        assert!(!place.join("new").exists(), "nothing was made of what was refused");
    }
}
