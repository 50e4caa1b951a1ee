//! Nodes and tools with more data than memory, and a scratch file that is slow or fails.

use std::{
    fs,
    ops::Range,
    os::unix::fs::FileExt as _,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use base::{
    limits::Timing,
    members::Members,
    probe::{Mutant, plant},
    time::Millis,
};
use os::{AccessOptions, DataOptions, Listeners, Reactor, SpillSettings, config::Fsync};

use crate::{
    backups::{PROGRAM, address, path},
    common::{Client, Nodes, Process, quorate, wait_for, wait_for_strong, wait_until},
    directory::expect_refusal,
};

const LIMIT: u64 = 128 << 20;
const FLAGS: [&str; 6] =
    ["--max-process-memory", "128mb", "--max-spill", "512mb", "--fsync", "everysec"];
const TOOL_TIME_MAX: Duration = Duration::from_secs(180);
const JOB_SIZE: usize = 10_000;
/// The number of jobs, which together exceed the limit of the process.
const JOBS: usize = 15_000;
/// The imitated medium has cached none of the first hundred of so many jobs.
const UNCACHED_JOBS: usize = 2000;
/// Reads a hundred values, in an order that no hint foresees.
const READ_MANY: &str =
    "EVAL \"for n = 99, 0, -1 do redis.call('GET', 'job:' .. n * 37 % 100) end return 1\" 0";

fn job(number: usize) -> String {
    format!("{number:09}.").repeat(JOB_SIZE / 10)
}

/// Sends a request for each number, in which `#` stands for the number and `@` for its job.
fn send_each(client: &mut Client, request: &str, count: usize) {
    let line = |number: usize| {
        format!("{request}\n").replace('#', &number.to_string()).replace('@', &job(number))
    };
    for reply in client.pipeline(&Vec::from_iter((0..count).map(line))) {
        assert!(reply.len() < 20, "{request}: {reply}");
    }
}

/// Stores a value of `size` bytes for each number. All writes must succeed.
fn set_pages(client: &mut Client, numbers: Range<usize>, size: usize) {
    let value = "v".repeat(size);
    for number in numbers {
        let request =
            format!("*3\r\n$3\r\nSET\r\n$8\r\npage:{number:03}\r\n${size}\r\n{value}\r\n");
        client.send(request.as_bytes());
        assert_eq!(client.line().expect("a reply").as_deref(), Some("+OK\r"));
    }
}

/// The system can take back the pages of the program.
fn assert_was_within_limit(process: &Process) {
    let peak = process.memory_peak() - process.memory_figure("RssFile:");
    assert!(peak < LIMIT, "the process has taken {} MiB", peak >> 20);
}

/// Runs a tool, which must succeed in less memory than the jobs take.
fn run_within_limit(args: &[&str]) -> Process {
    let (mut tool, mut peak) =
        (Process::start(&Vec::from_iter(args.iter().map(|&arg| arg.to_owned()))), 0);
    let began = Instant::now();
    while tool.is_running() {
        assert!(began.elapsed() < TOOL_TIME_MAX, "{args:?} does not end");
        let status =
            fs::read_to_string(format!("/proc/{}/status", tool.id())).expect("a Linux /proc");
        let kib = status.lines().find_map(|line| {
            line.strip_prefix("RssAnon:")?.split_whitespace().next()?.parse().ok()
        });
        peak = peak.max(kib.unwrap_or(0_u64) << 10);
        thread::sleep(Duration::from_millis(5));
    }
    assert!(
        tool.wait().success() && (1..LIMIT).contains(&peak),
        "{args:?} has taken {} MiB",
        peak >> 20
    );
    tool
}

fn assert_equal(one: &Nodes, other: &Nodes) {
    let outcome = quorate(&["compare", &address(one), &address(other)]);
    assert_eq!(outcome.code, Some(0), "{}{}", outcome.stdout, outcome.stderr);
}

/// Starts a node that spills all it can, to a medium whose reads take this many milliseconds.
fn start_cold(nodes: &mut Nodes, node: usize, read_ms: &str) {
    let mut command = Command::new(PROGRAM);
    command
        .args(nodes.args(node))
        .envs([("_QUORATE_SPILLS_ALL", "1"), ("_QUORATE_SPILL_READ_MS", read_ms)]);
    nodes.adopt(node, Process::spawn(command));
}

fn wait_for_leadership(port: u16) {
    wait_until("the preferred leader", || Client::connect(port).leads());
    wait_for_strong(port);
}

fn term(port: u16) -> u64 {
    let info = Client::connect(port).info("all");
    info.lines().find_map(|line| line.strip_prefix("term:")?.trim().parse().ok()).expect("a term")
}

#[test]
fn a_directory_that_cannot_hold_the_file_is_named() {
    let folder = tempfile::tempdir().expect("a place for tests");
    let [data, missing] =
        ["data", "missing"].map(|name| folder.path().join(name).display().to_string());
    for (size, directory, why) in [
        ("1mb", &*missing, "No such file or directory"),
        ("1mb", "/proc", "that this user may write to"),
        ("1mb", "/dev/shm", "it is in memory"),
        ("8192gb", &*data, "needs 16777216 MiB, which is twice max-spill, but the disk can spare"),
    ] {
        let outcome =
            quorate(&["0", "--data", &data, "--max-spill", size, "--spill-dir", directory]);
        expect_refusal(&outcome, 2, &["can't spill to", directory, why, "spill-dir"]);
    }
    expect_refusal(&quorate(&["0", "--data", &data, "--max-spill", "8"]), 2, &["from 1mb"]);
}

#[test]
fn sighup_raises_max_spill_and_a_size_that_the_disk_lacks_changes_nothing() {
    let folder = tempfile::tempdir().expect("a place for tests");
    let file = folder.path().join("quorate.toml");
    fs::write(&file, "").expect("a place for tests");
    let mut nodes = Nodes::start_with(1, &["--config", &file.display().to_string()]);
    let mut client = nodes.client(0);
    let refusal = client.ask("CONFIG SET maxmemory 9mb max-spill 8192gb");
    assert!(refusal.contains("'max-spill'") && refusal.contains("the disk can spare"), "{refusal}");
    assert!(!client.info("memory").contains("maxmemory:9437184"));

    for (size, logged) in
        [("8192gb", "setting not changed: can't spill"), ("8mb", "setting changed")]
    {
        assert!(!client.info("memory").contains("spill_limit"));
        fs::write(&file, format!("max-spill = \"{size}\"")).expect("a place for tests");
        nodes.process(0).signal("HUP");
        wait_until("the reload", || nodes.process(0).logged().contains(logged));
    }
    assert!(client.info("memory").contains("spill_limit:8388608"));
}

#[test]
fn a_cache_evicts_for_values_that_are_too_large_to_spill() {
    let mut nodes =
        Nodes::start_with(1, &[&FLAGS[..], &["--eviction-policy", "allkeys-lru"]].concat());
    set_pages(&mut nodes.client(0), 0..30, 5_000_000);
    assert_was_within_limit(nodes.process(0));
}

#[test]
fn writes_wait_for_a_snapshot_that_fills_the_file_and_get_no_error() {
    let flags = ["--max-memory", "16mb", "--max-spill", "32mb", "--fsync", "everysec"];
    let nodes = Nodes::start_with(1, &flags);
    let mut client = nodes.client(0);
    send_each(&mut client, "SET job:# @", 4500);
    let stalled_replica = nodes.client(0);
    stalled_replica.send(b"*1\r\n$4\r\nSYNC\r\n");
    for round in 0..3 {
        send_each(&mut client, &format!("SET job:# {round}@"), 4500);
        let info = client.info("memory");
        let size = info.lines().find_map(|line| line.strip_prefix("spill_file_bytes:"));
        assert!(size.and_then(|size| size.trim().parse::<u64>().ok()).expect("a size") <= 64 << 20);
    }
    assert_eq!(client.ask("GET job:0"), format!("2{}", job(0)));
}

#[test]
fn a_standby_copies_a_stream_beyond_its_memory_with_its_group() {
    let source = Nodes::start_with(1, &FLAGS);
    let mut client = source.client(0);
    assert_eq!(client.ask("XGROUP CREATE jobs workers 0 MKSTREAM"), "OK");
    send_each(&mut client, "XADD jobs 1-# job @", JOBS);
    let take_two = "EVAL \"return #redis.call('XREADGROUP', 'GROUP', 'workers', 'one', 'COUNT', 2, \
                    'STREAMS', 'jobs', '>')\" 0";
    assert_eq!([client.ask(take_two), client.ask("XDEL jobs 1-0")], ["1", "1"]);
    let mut standby =
        Nodes::start_with(1, &[&FLAGS[..], &["--standby-of", &address(&source)]].concat());
    assert_eq!(client.ask("SET last 1"), "OK");
    standby.wait_for_value("last", "1");
    assert_was_within_limit(standby.process(0));
    let pending = "EVAL_RO \"return redis.call('XPENDING', 'jobs', 'workers')[1]\" 0";
    assert_eq!(standby.client(0).ask(pending), "2");
    assert_equal(&source, &standby);
}

#[test]
fn a_key_beyond_the_memory_is_imported_and_compared() {
    for request in
        ["RPUSH jobs @", "HSET jobs # @", "SADD jobs @", "ZADD jobs # @", "XADD jobs 1-# job @"]
    {
        let source = Nodes::start_with(1, &FLAGS);
        send_each(&mut source.client(0), request, JOBS);
        let target = Nodes::start_with(1, &FLAGS);
        let import = quorate(&["import", &address(&source), "--to", &address(&target)]);
        assert_eq!(import.code, Some(0), "{request}: {}{}", import.stdout, import.stderr);
        assert_equal(&source, &target);
    }
}

#[test]
fn a_damaged_page_ends_the_node_and_a_restart_has_the_value() {
    let mut nodes = Nodes::prepare(1, &["--max-spill", "16mb"]);
    start_cold(&mut nodes, 0, "0");
    wait_for_strong(nodes.ports[0]);
    let mut client = nodes.client(0);
    send_each(&mut client, "SET job:# @", 100);
    let files = fs::read_dir(format!("/proc/{}/fd", nodes.process(0).id())).expect("a Linux /proc");
    let is_scratch = |path: &Path| path.metadata().is_ok_and(|about| about.len() == 32 << 20);
    let scratch =
        files.flatten().map(|entry| entry.path()).find(|path| is_scratch(path)).expect("the file");
    let scratch = fs::File::options().write(true).open(scratch).expect("it is ours");
    scratch.write_all_at(&[7; 1 << 20], 0).expect("a disk");

    client.try_ask("GET job:0").expect_err("no reply");
    let mut ended = nodes.take(0);
    assert_eq!(ended.wait().code(), Some(3));
    wait_until("the cause", || ended.logged().contains("has a wrong checksum"));
    nodes.restart(0);
    nodes.wait_for_value("job:0", &job(0));
}

#[test]
fn a_leader_whose_read_hangs_is_replaced() {
    let mut nodes = Nodes::prepare(3, &["--max-spill", "64mb"]);
    nodes.restart_all(&[1, 2]);
    nodes.add_flag("--leader-priority=1");
    start_cold(&mut nodes, 0, "600000");
    wait_for_leadership(nodes.ports[0]);
    let (mut client, before) = (nodes.client(0), term(nodes.ports[1]));
    send_each(&mut client, "SET job:# @", UNCACHED_JOBS);
    client.send(format!("{READ_MANY}\n").as_bytes());
    wait_until("an election", || term(nodes.ports[1]) > before);
    nodes.client(1).wait_for("GET job:0", &job(0));
}

#[test]
fn a_leader_that_reads_for_long_stays() {
    assert!(!has_election_during_long_read(None));
}

#[test]
fn reading_looks_blocked() {
    assert!(has_election_during_long_read(Some(Mutant::ReadingLooksBlocked)));
}

/// The followers are processes. The leader runs in a thread of the test, where the bug can be planted.
fn has_election_during_long_read(bug: Option<Mutant>) -> bool {
    let mut nodes = Nodes::prepare(3, &["--max-spill", "64mb", "--suspect-timeout", "1s"]);
    nodes.restart_all(&[1, 2]);
    let (port, names) = (
        nodes.ports[0],
        Vec::from_iter(nodes.ports.iter().map(|port| format!("localhost:{port}"))),
    );
    let read_delay = Some(Duration::from_millis(50));
    let data = DataOptions {
        path: nodes.directory(0),
        keeps_nothing: false,
        fsync: Fsync::EverySec,
        archive: None,
        archive_interval: Millis(0),
        archive_reader: None,
        repair: false,
        disaster_start: false,
        process_max: 0,
        memory_max: 0,
        spill: SpillSettings { size_max: 64 << 20, directory: None, spills_all: true, read_delay },
    };
    let (sender, receiver) = std::sync::mpsc::channel();
    let leader = thread::spawn(move || {
        plant(bug);
        let (listeners, access) =
            (Listeners::bind(port, &[]).expect("a free port"), AccessOptions::default());
        let members = Members::form(&names[0], &names[1..]).expect("valid");
        let timing = Timing::with_silence(Millis(1000)).expect("valid");
        let reactor = Reactor::new(listeners, members, 1000, timing, access, &data, &mut |_| {});
        let mut reactor = reactor.expect("it starts");
        reactor.change_settings(|settings| settings.leader_priority = 1);
        sender.send(reactor.stopper()).expect("the test waits");
        reactor.run().expect("it ends well");
    });
    let stopper = wait_for("the leader's start", || receiver.try_recv().ok());
    wait_for_leadership(port);
    let mut client = Client::connect(port);
    send_each(&mut client, "SET job:# @", UNCACHED_JOBS);
    let before = term(nodes.ports[1]);
    let reply = client.try_ask(READ_MANY);
    let has_election = term(nodes.ports[1]) > before;
    stopper.kill();
    leader.join().expect("no panic");
    assert!(has_election || reply.is_ok_and(|reply| reply == "1"));
    has_election
}

mod very_slow {
    use super::*;

    #[test]
    fn a_backlog_beyond_memory_outlasts_its_leader_and_a_replaced_disk() {
        let mut nodes = Nodes::start_with(3, &FLAGS);
        let leader = nodes.leader();
        let (wiped, other) = ((leader + 1) % 3, (leader + 2) % 3);
        send_each(&mut nodes.client(other), "LPUSH queue @", JOBS);
        send_each(&mut nodes.client(other), "HSET job:# data @", JOBS / 3);
        assert_was_within_limit(nodes.process(leader));
        for node in [leader, wiped] {
            nodes.kill(node);
            if node == wiped {
                fs::remove_dir_all(nodes.directory(node)).expect("a data directory");
            }
            nodes.restart(node);
            let port = nodes.ports[other].to_string();
            wait_until("a member that has caught up", || {
                quorate(&["can-stop", &port]).code == Some(0)
            });
        }
        let mut client = nodes.client(wiped);
        assert_eq!(client.ask(&format!("LREM queue 1 {}", job(0))), "1");
        let pops = client.pipeline(&vec!["RPOP queue\n".to_owned(); JOBS - 1]);
        assert!(pops.into_iter().eq((1..JOBS).map(job)));
        let reads = client.pipeline(&Vec::from_iter(
            (0..JOBS / 3).map(|number| format!("HGET job:{number} data\n")),
        ));
        assert!(reads.into_iter().eq((0..JOBS / 3).map(job)));
        (0..3).for_each(|node| assert_was_within_limit(nodes.process(node)));
    }

    #[test]
    fn a_list_beyond_memory_passes_through_backups_dumps_and_imports() {
        let mut source = Nodes::start_with(1, &FLAGS);
        send_each(&mut source.client(0), "RPUSH queue @", JOBS);
        let [live, stopped, dump] = ["live", "stopped", "dump.rdb"].map(|name| path(&source, name));
        run_within_limit(&["backup", "--from", &address(&source), &live]);
        assert_was_within_limit(source.process(0));
        source.kill(0);
        run_within_limit(&["backup", &source.directory(0).display().to_string(), &stopped]);
        run_within_limit(&["restore", &stopped, "--rdb", &dump]);

        let mut imported = Nodes::start_with(1, &FLAGS);
        run_within_limit(&["import", &dump, "--to", &address(&imported)]);
        let mut restored = Nodes::prepare(1, &FLAGS);
        run_within_limit(&[
            "restore",
            &live,
            "--data",
            &restored.directory(0).display().to_string(),
        ]);
        restored.start_all();
        let mut filled = Nodes::start_with(1, &FLAGS);
        run_within_limit(&["restore", &live, "--to", &address(&filled)]);
        for nodes in [&mut imported, &mut restored, &mut filled] {
            let pops = nodes.client(0).pipeline(&vec!["LPOP queue\n".to_owned(); JOBS]);
            assert!(pops.into_iter().eq((0..JOBS).map(job)));
            assert_was_within_limit(nodes.process(0));
        }
    }

    #[test]
    fn a_flush_of_values_beyond_memory_is_undone() {
        let mut nodes = Nodes::start_with(1, &FLAGS);
        let mut client = nodes.client(0);
        send_each(&mut client, "SET job:# @", JOBS / 10);
        send_each(&mut client, "RPUSH queue @", JOBS);
        send_each(&mut client, "XADD events 1-# job @", JOBS / 5);
        assert_eq!(client.ask("FLUSHALL"), "OK");
        run_within_limit(&["undo", &address(&nodes), "--yes"]);
        assert!(client.ask("LINDEX queue 7000") == job(7000));
        assert_eq!(
            [client.ask("LSET queue 7000 other"), client.ask("XLEN events")],
            ["OK", "3000"]
        );
        // The stream is found to be back, and the changed list is not.
        let again = run_within_limit(&["undo", &address(&nodes), "--dry-run", "--json"]);
        wait_until("the report", || again.printed().ends_with('\n'));
        let report: serde_json::Value = serde_json::from_str(&again.printed()).expect("JSON");
        assert_eq!(report["already_back"], JOBS / 10 + 1);
        let keys = Vec::from_iter((0..JOBS / 10).map(|number| format!("job:{number}")));
        assert!(client.table(&keys).into_iter().eq((0..JOBS / 10).map(job)));
        assert_was_within_limit(nodes.process(0));
    }

    #[test]
    fn a_full_cache_takes_large_writes_at_all_nodes_at_once() {
        let flags = ["--max-process-memory", "128mb", "--eviction-policy", "allkeys-lru"];
        let mut nodes = Nodes::start_with(3, &flags);
        nodes.ports.iter().copied().for_each(wait_for_strong);
        thread::scope(|scope| {
            for writer in 0..6 {
                let mut client = nodes.client(writer % 3);
                let numbers = 100 * writer..100 * (writer + 1);
                scope.spawn(move || set_pages(&mut client, numbers, 1_000_000));
            }
        });
        (0..3).for_each(|node| assert_was_within_limit(nodes.process(node)));
    }
}
