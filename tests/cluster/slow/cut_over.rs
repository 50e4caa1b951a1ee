//! `quorate import --cut-over` under write load, and after runs that failed or were killed.

use std::{
    fs,
    io::{self, Read, Write as _},
    net::TcpStream,
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
};

use redis::{Connection, RedisResult, Value};
use tempfile::TempDir;

use super::{
    handbook::{nodes_with_slow_disks, slow_disk_mark},
    import_follow,
};
use crate::{
    backups::{address, json_of},
    common::{Nodes, Outcome, PATIENCE, Process, free_ports, installed, quorate, wait_until},
    directory::expect_refusal,
    shard_backups::sharded,
};

/// A Redis with a configuration file.
pub(crate) struct Redis {
    pub(crate) port: u16,
    pub(crate) folder: TempDir,
    /// The program, and the flags after the file's name.
    command: Vec<String>,
    pub(crate) process: Process,
}

impl Redis {
    pub(crate) fn start(lines: &str) -> Self {
        Self::start_program("redis-server", lines)
    }

    pub(crate) fn start_program(program: &str, lines: &str) -> Self {
        Self::start_with(&format!("save \"\"\nrepl-diskless-sync-delay 0\n{lines}"), &[program])
    }

    fn start_with(lines: &str, command: &[&str]) -> Self {
        let command = Vec::from_iter(command.iter().map(|word| (*word).to_owned()));
        let (port, folder) = (free_ports(1)[0], tempfile::tempdir().expect("a folder"));
        let text = format!("port {port}\nbind 127.0.0.1\n{lines}\n");
        fs::write(folder.path().join("redis.conf"), text).expect("a written file");
        Self { process: Self::spawn(folder.path(), port, &command), port, folder, command }
    }

    fn spawn(folder: &Path, port: u16, words: &[String]) -> Process {
        let mut command = Command::new(&words[0]);
        command.arg(folder.join("redis.conf")).args(&words[1..]).current_dir(folder);
        let process = Process::spawn(command);
        wait_until("a Redis", || ask(port, "PING").map_or_else(|it| !it.is_io_error(), |_| true));
        process
    }

    pub(crate) fn restart(&mut self) {
        self.process.kill();
        self.process = Self::spawn(self.folder.path(), self.port, &self.command);
    }

    fn replica(&self) -> Self {
        let replica = Self::start(&format!("replicaof 127.0.0.1 {}", self.port));
        replica.wait_for_link();
        replica
    }

    pub(crate) fn wait_for_link(&self) {
        wait_until("a replica", || text(self.port, "INFO").contains("master_link_status:up"));
    }
}

pub(crate) fn url(port: u16) -> String {
    format!("redis://127.0.0.1:{port}")
}

/// The connection has no timeout, because a read with one [can be interrupted](Uninterrupted).
pub(super) fn connect(port: u16) -> RedisResult<Connection> {
    redis::Client::open(url(port))?.get_connection()
}

/// Returns the command whose words are separated by spaces.
fn command(words: &str) -> redis::Cmd {
    let mut command = redis::Cmd::new();
    command.arg(Vec::from_iter(words.split(' ')));
    command
}

/// Repeats a read that the exit of another test's process has interrupted, which the redis crate does not.
struct Uninterrupted<'a>(&'a mut TcpStream);

impl Read for Uninterrupted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                outcome => return outcome,
            }
        }
    }
}

pub(crate) fn ask(port: u16, words: &str) -> RedisResult<Value> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    ask_on(&mut stream, words)
}

pub(super) fn ask_on(stream: &mut TcpStream, words: &str) -> RedisResult<Value> {
    stream.write_all(&command(words).get_packed_command())?;
    redis::Parser::new().parse_value(Uninterrupted(stream))?.extract_error()
}

pub(crate) fn text(port: u16, words: &str) -> String {
    command(words).query(&mut connect(port).expect("a connection")).expect("a reply")
}

/// Returns the code of the error with which a server refuses a write.
pub(crate) fn refusal(port: u16) -> Option<String> {
    Some(ask(port, "SET {a}probe 1").err()?.code()?.to_owned())
}

/// Waits until every shard has a complete copy, of which the positions have no `copy:` in front.
pub(crate) fn wait_for_copy(port: u16) {
    let is_complete = |shard: &Vec<Value>| {
        shard[3] != Value::Array(Vec::new()) && !format!("{:?}", shard[3]).contains("copy:")
    };
    wait_until("a complete copy", || {
        let shards = command("FOLLOW STATUS")
            .query::<Vec<Vec<Value>>>(&mut connect(port).expect("a connection"));
        shards.is_ok_and(|shards| shards.iter().all(is_complete))
    });
}

fn follow(source: u16, target: &Nodes) -> Process {
    let args = ["import", &url(source), "--follow", "--to", &address(target)].map(str::to_owned);
    let process = Process::start(&args);
    wait_for_copy(target.ports[0]);
    process
}

/// The limit of the pause is generous, because the tests share a busy machine.
fn cut_over(source: u16, target: u16) -> Outcome {
    quorate(&["import", &url(source), "--cut-over", "--to", &url(target), "--max-pause", "10s"])
}

fn expect_success(outcome: &Outcome) {
    assert_eq!(outcome.code, Some(0), "{}{}", outcome.stdout, outcome.stderr);
}

/// A client that pushes 0, 1, 2 and so on to a list. It moves to the next of two servers whenever one refuses.
pub(crate) struct Writer {
    key: &'static str,
    /// The number of writes that each server has acknowledged.
    counts: Arc<[AtomicUsize; 2]>,
    stops: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Writer {
    /// `how` is a request that takes the key and the number as its last arguments.
    pub(crate) fn start(how: &'static str, key: &'static str, ports: [u16; 2]) -> Self {
        let (counts, stops) = (Arc::<[AtomicUsize; 2]>::default(), Arc::<AtomicBool>::default());
        let (counted, is_over) = (Arc::clone(&counts), Arc::clone(&stops));
        let thread = thread::spawn(move || {
            let (mut servers, mut at, mut next) =
                (ports.map(|it| connect(it).expect("a connection")), 0, 0);
            while !is_over.load(Relaxed) {
                match command(&format!("{how} {key} {next}")).query::<u64>(&mut servers[at]) {
                    Ok(_) => {
                        counted[at].fetch_add(1, Relaxed);
                        next += 1;
                    }
                    Err(error) => {
                        assert!(!error.is_io_error() && error.code() != Some("INDOUBT"), "{error}");
                        at = 1 - at;
                    }
                }
            }
        });
        let writer = Self { key, counts, stops, thread };
        writer.wait_for_writes(0);
        writer
    }

    pub(crate) fn wait_for_writes(&self, server: usize) {
        let before = self.counts[server].load(Relaxed);
        wait_until("more writes", || self.counts[server].load(Relaxed) > before + 20);
    }

    /// Checks that the list at `port` has every acknowledged write once, and no other.
    pub(crate) fn finish(self, port: u16) {
        self.stops.store(true, Relaxed);
        self.thread.join().expect("a writer");
        let total = self.counts.iter().map(|count| count.load(Relaxed)).sum();
        let request = command(&format!("LRANGE {} 0 -1", self.key));
        let list: Vec<usize> =
            request.query(&mut connect(port).expect("a connection")).expect("a list");
        assert!(list.iter().copied().eq(0..total), "{} of {total} writes", list.len());
    }
}

/// Starts one client that writes directly, and one that uses a script.
fn writers(ports: [u16; 2]) -> [Writer; 2] {
    let script = "EVAL return(redis.call('RPUSH',KEYS[1],ARGV[1])) 1";
    [Writer::start("RPUSH", "direct", ports), Writer::start(script, "scripted", ports)]
}

fn finish(writers: [Writer; 2], port: u16) {
    for writer in writers {
        writer.wait_for_writes(1);
        writer.finish(port);
    }
}

#[test]
fn no_write_is_lost_and_redis_stays_closed_after_a_restart_or_failover() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, mut redis) = (Nodes::start(3), Redis::start("min-replicas-max-lag 0"));
    let mut replica = redis.replica();
    let second = replica.replica();
    let writers = writers([redis.port, nodes.ports[1]]);
    let mut follower = follow(redis.port, &nodes);
    let mut transaction = connect(redis.port).unwrap();
    for words in ["MULTI", "SET late 1"] {
        command(words).exec(&mut transaction).unwrap();
    }
    let done = cut_over(redis.port, nodes.ports[0]);
    expect_success(&done);
    assert!(done.stderr.is_empty() && done.stdout.contains("min-replicas-to-write 0; CONFIG"));
    finish(writers, nodes.ports[2]);
    assert!(follower.wait().success());
    assert!(command("EXEC").exec(&mut transaction).is_err());

    redis.restart();
    replica.restart();
    for server in [&redis, &replica, &second] {
        ask(server.port, "REPLICAOF NO ONE").unwrap();
        assert_eq!(refusal(server.port).as_deref(), Some("NOREPLICAS"));
    }
    assert!(cut_over(redis.port, nodes.ports[0]).stdout.contains("had been opened before"));
    let again = ["import", &url(redis.port), "--follow", "--to", &address(&nodes)];
    expect_refusal(&quorate(&again), 2, &["is not empty"]);
}

#[test]
fn a_sentinel_names_the_primary_and_the_replicas_that_are_down() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, redis) = (Nodes::start(1), Redis::start(""));
    let [up, mut down] = [redis.replica(), redis.replica()];
    let lines = format!("sentinel monitor main 127.0.0.1 {} 1", redis.port);
    let sentinel = Redis::start_with(&lines, &["redis-server", "--sentinel"]);
    wait_until("two replicas", || text(sentinel.port, "INFO").contains("slaves=2"));
    down.process.kill();
    let writers = writers([redis.port, nodes.ports[0]]);
    assert_eq!(json_of(&["import", &url(sentinel.port), "--dry-run"])["importable"], 2);
    let _follower = follow(sentinel.port, &nodes);
    let done = cut_over(sentinel.port, nodes.ports[0]);
    expect_success(&done);
    assert!(done.stderr.contains(&format!("failover: can't talk to 127.0.0.1:{}", down.port)));
    let compared = json_of(&["compare", &url(sentinel.port), &url(redis.port)]);
    assert_eq!(compared["keys"], 2);
    finish(writers, nodes.ports[0]);
    wait_until("a failover", || ask(sentinel.port, "SENTINEL FAILOVER main").is_ok());
    // The Sentinel closes the connections of the replica that it promotes.
    let info = || connect(up.port).and_then(|mut it| command("INFO").query::<String>(&mut it));
    wait_until("a new primary", || info().is_ok_and(|info| info.contains("role:master")));
    assert_eq!(refusal(up.port).as_deref(), Some("NOREPLICAS"));
}

#[test]
fn all_primaries_of_a_redis_cluster_hand_over_to_several_shards() {
    if !installed("redis-server") {
        return;
    }
    let (shards, buses): ([Nodes; 2], _) = (sharded(&[]), free_ports(2));
    let all = [0, 1].map(|at| {
        let redis = Redis::start(&format!("cluster-enabled yes\ncluster-port {}", buses[at]));
        let (first, last) = (at * 8192, at * 8192 + 8191);
        ask(redis.port, &format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1)).unwrap();
        ask(redis.port, &format!("CLUSTER ADDSLOTSRANGE {first} {last}")).unwrap();
        redis
    });
    ask(all[0].port, &format!("CLUSTER MEET 127.0.0.1 {} {}", all[1].port, buses[1])).unwrap();
    for redis in &all {
        wait_until("a cluster", || text(redis.port, "CLUSTER INFO").contains("cluster_state:ok"));
    }
    // The slots of these keys are 3300 and 15495.
    let to = shards[0].ports[0];
    let writers =
        [(0, "b"), (1, "a")].map(|(at, key)| Writer::start("RPUSH", key, [all[at].port, to]));
    let _follower = follow(all[0].port, &shards[0]);
    expect_success(&cut_over(all[1].port, to));
    finish(writers, shards[1].ports[0]);
}

#[test]
fn a_standby_takes_over_from_a_follower_of_another_cluster() {
    let (old, new) = (Nodes::start(3), Nodes::start(1));
    let leader = old.leader();
    let source = old.ports[(leader + 1) % 3];
    let writers = writers([old.ports[leader], new.ports[0]]);
    let _follower = follow(source, &new);
    expect_refusal(&cut_over(new.ports[0], source), 2, &["follows another server itself"]);
    let circle = ["import", &url(new.ports[0]), "--follow", "--replace-all", "--to", &url(source)];
    expect_refusal(&quorate(&circle), 2, &["can't follow itself"]);
    expect_success(&quorate(&["cli", &source.to_string(), "--level", "quorum", "SET", "a", "1"]));
    expect_refusal(&cut_over(source, new.ports[0]), 2, &["keys at the levels", "--skip-levels"]);
    let (from, to) = (url(source), url(new.ports[0]));
    let done =
        quorate(&["import", &from, "--cut-over", "--to", &to, "--max-pause=10s", "--skip-levels"]);
    expect_success(&done);
    assert!(done.stderr.contains("the weaker databases"), "{}", done.stderr);
    finish(writers, new.ports[0]);
    assert_eq!(refusal(old.ports[leader]).as_deref(), Some("READONLY"));
}

#[test]
fn a_fenced_cluster_becomes_a_standby_under_another_name_of_its_successor() {
    let (old, new) = (Nodes::start(1), Nodes::start(1));
    for words in ["SET stale 1", "FOLLOW START redis://127.0.0.1:1"] {
        ask(old.ports[0], words).unwrap();
    }
    ask(new.ports[0], "SET fresh 1").unwrap();
    let back = ["import", &url(new.ports[0]), "--follow", "--to", &address(&old), "--replace-all"];
    expect_refusal(&quorate(&back[..5]), 2, &["is not empty"]);
    expect_success(&quorate(&back));
    assert_eq!(refusal(old.ports[0]).as_deref(), Some("READONLY"));
    let _follower = follow(new.ports[0], &old);
    assert_eq!(ask(old.ports[0], "EXISTS stale").unwrap(), Value::Int(0));
    assert_eq!(text(old.ports[0], "GET fresh"), "1");
}

#[test]
fn a_failed_cut_over_leaves_the_source_writable() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, redis, other) = (Nodes::start(1), Redis::start(""), Redis::start(""));
    let (replica, to) = (redis.replica(), nodes.ports[0]);
    expect_refusal(&cut_over(redis.port, to), 2, &["does not follow"]);
    let writers = writers([redis.port, to]);
    let follower = follow(redis.port, &nodes);
    expect_refusal(&cut_over(other.port, to), 1, &["follows another server"]);
    expect_refusal(&cut_over(replica.port, to), 1, &["is a replica"]);

    follower.signal("STOP");
    writers[0].wait_for_writes(0);
    let late = ["import", &url(redis.port), "--cut-over", "--to", &url(to), "--timeout", "2s"];
    expect_refusal(&quorate(&late), 1, &["behind", "is as it was before"]);
    follower.signal("CONT");

    // This user gets as far as the last step.
    ask(to, "ACL SETUSER watcher on >sesame ~* +@all -follow|stop").unwrap();
    let watcher = format!("redis://watcher:sesame@127.0.0.1:{to}");
    let denied = ["import", &url(redis.port), "--cut-over", "--to", &watcher, "--max-pause", "10s"];
    expect_refusal(&quorate(&denied), 1, &["refuses FOLLOW STOP", "is as it was before"]);
    writers[0].wait_for_writes(0);
    for server in [&redis, &replica] {
        let saved = fs::read_to_string(server.folder.path().join("redis.conf")).unwrap();
        assert!(saved.contains("CONFIG REWRITE") && !saved.contains("to-write 1000000"), "{saved}");
    }
    expect_success(&cut_over(redis.port, to));
    finish(writers, to);
}

#[test]
fn a_second_run_finishes_what_a_killed_one_began() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, redis) = (Nodes::start(1), Redis::start("min-replicas-to-write 1"));
    let (_replica, to) = (redis.replica(), nodes.ports[0]);
    wait_until("a replica that counts", || refusal(redis.port).is_none());
    let writers = writers([redis.port, to]);
    let follower = follow(redis.port, &nodes);
    // A run that is killed right after it has set the fence leaves this state.
    follower.signal("STOP");
    writers[0].wait_for_writes(0);
    ask(redis.port, "CONFIG SET min-replicas-to-write 1000001").unwrap();
    let late = ["import", &url(redis.port), "--cut-over", "--to", &url(to), "--timeout", "2s"];
    expect_refusal(&quorate(&late), 1, &["is not open", "CONFIG SET min-replicas-to-write 1;"]);
    assert_eq!(refusal(redis.port).as_deref(), Some("NOREPLICAS"));
    follower.signal("CONT");

    // Without its file, Redis can't save the fence.
    fs::remove_dir_all(redis.folder.path()).unwrap();
    let done = cut_over(redis.port, to);
    expect_success(&done);
    assert!(done.stderr.contains("a restart lifts the fence"), "{}", done.stderr);
    let strict = quorate(&["import", &url(redis.port), "--cut-over", "--to", &url(to), "--strict"]);
    expect_refusal(&strict, 1, &["a restart lifts the fence", "is open all the same"]);
    finish(writers, to);
}

#[test]
fn databases_that_stay_behind_are_stopped_only_on_request() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, redis) = (Nodes::start(1), Redis::start(""));
    for words in ["SET other 1", "MOVE other 5"] {
        ask(redis.port, words).unwrap();
    }
    let _follower = import_follow::follow(&url(redis.port), &nodes, &["--db", "0"]);
    wait_for_copy(nodes.ports[0]);
    // The Sentinel takes the tool for a replica, which is no reason for a warning.
    let lines = format!("sentinel monitor main 127.0.0.1 {} 1", redis.port);
    let sentinel = Redis::start_with(&lines, &["redis-server", "--sentinel"]);
    wait_until("a replica", || text(sentinel.port, "INFO").contains("slaves=1"));
    expect_refusal(&cut_over(sentinel.port, nodes.ports[0]), 2, &["in database 5"]);
    assert_eq!(refusal(redis.port), None);
    let (source, to) = (url(sentinel.port), address(&nodes));
    let done = quorate(&[
        "import",
        &source,
        "--cut-over",
        "--to",
        &to,
        "--max-pause=10s",
        "--stop-all-databases",
    ]);
    assert_eq!((done.code, done.stderr.as_str()), (Some(0), ""));
}

#[test]
fn a_redis_that_has_dropped_a_command_or_would_evict_is_not_opened() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let (source, replicate) = (nodes.ports[0], format!("replicaof 127.0.0.1 {}", nodes.ports[0]));
    let redis = Redis::start(&format!("rename-command SADD \"\"\n{replicate}"));
    redis.wait_for_link();
    ask(source, "SADD set a").unwrap();
    expect_refusal(&cut_over(source, redis.port), 1, &["lacks writes", "is as it was before"]);
    assert_eq!(refusal(source), None);
    for words in ["REPLICAOF NO ONE", "CONFIG RESETSTAT", &replicate] {
        ask(redis.port, words).unwrap();
    }
    redis.wait_for_link();
    ask(redis.port, "CONFIG SET maxmemory 1000 maxmemory-policy allkeys-lru").unwrap();
    expect_refusal(&cut_over(source, redis.port), 1, &["would evict"]);
    ask(redis.port, "CONFIG SET maxmemory 0").unwrap();
    expect_success(&cut_over(source, redis.port));
    assert_eq!(text(redis.port, "SRANDMEMBER set"), "a");
}

#[test]
fn a_standby_of_a_member_that_lags_is_opened_with_all_writes_from_another() {
    let (old, new) = (nodes_with_slow_disks(), Nodes::start(1));
    let (source, to, mark) = (old.ports[1], new.ports[0], slow_disk_mark(&old, 1));
    let _follower = follow(source, &new);
    fs::write(&mark, "hang").unwrap();
    for number in 0..300 {
        ask(old.ports[0], &format!("SET k{number} {}", "x".repeat(50_000))).unwrap();
    }
    wait_until("a cut-over", || cut_over(source, to).code == Some(0));
    assert_eq!(ask(to, "DBSIZE").unwrap(), Value::Int(300));
    fs::remove_file(mark).unwrap();
}
