//! `quorate import --follow` of real Redis servers, and of a mock whose stream is damaged.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    os::unix::process::ExitStatusExt as _,
    process::Command,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    thread,
    time::Instant,
};

use serde_json::Value as Json;

use crate::{
    backups::{address, path},
    common::{Nodes, PATIENCE, Process, free_ports, installed, quorate, wait_until},
    directory::expect_refusal,
    fleet::names,
    import_sources::{Redis, redis_cluster},
    shard_backups::sharded,
};

const FLAGS: &str = "--repl-diskless-sync-delay 0 --repl-backlog-size 64mb";

pub(crate) fn follow(source: &str, nodes: &Nodes, flags: &[&str]) -> Process {
    let to = names(&nodes.ports);
    let args = [&["import", source, "--follow", "--to", &to], flags].concat();
    Process::start(&Vec::from_iter(args.into_iter().map(str::to_owned)))
}

pub(crate) fn wait_for_output(tool: &Process, text: &str) {
    wait_until(text, || tool.printed().contains(text) || tool.logged().contains(text));
}

fn connect(port: u16) -> redis::Connection {
    redis::Client::open(("127.0.0.1", port))
        .expect("an address")
        .get_connection()
        .expect("a server")
}

fn status(nodes: &Nodes) -> String {
    let reply = redis::cmd("FOLLOW").arg("STATUS").query(&mut connect(nodes.ports[0]));
    format!("{:?}", reply.unwrap_or(redis::Value::Nil))
}

/// Repeats `write` on another thread while `during` runs.
fn under_load(mut write: impl FnMut() + Send, during: impl FnOnce()) {
    let (is_done, begun) = (AtomicBool::new(false), Instant::now());
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) && begun.elapsed() < 4 * PATIENCE {
                write();
            }
        });
        during();
        is_done.store(true, Relaxed);
    });
}

#[test]
fn a_server_is_copied_and_followed_until_the_target_stops() {
    if !installed("redis-server") {
        return;
    }
    for diskless in ["yes", "no"] {
        let nodes = Nodes::start(1);
        let flags = format!("{FLAGS} --repl-diskless-sync {diskless}");
        let (redis, mut client) = (Redis::start(nodes.data.path(), &flags), nodes.client(0));
        redis.ask(
            "SET a 1\nHSET h f v\nEVAL \"for i = 1, 50000 do redis.call('RPUSH', 'big', i) end\" 0\n\
             PEXPIREAT big 4102444800000\nSELECT 1\nSET moved 1\nSELECT 7\nSET left 1",
        );
        let mut tool = follow(&redis.url(""), &nodes, &["--db", "0,1=3", "--json"]);
        wait_for_output(&tool, r#""state":"following""#);
        redis.ask("MULTI\nINCR a\nSELECT 1\nINCR moved\nEXEC");
        client.wait_for("GET a", "2");
        let reads = ["GET a", "HGET h f", "LLEN big", "PEXPIRETIME big", "SELECT 3", "GET moved"];
        assert_eq!(
            reads.map(|read| client.ask(read)),
            ["2", "v", "50000", "4102444800000", "OK", "2"]
        );
        assert!(client.ask("SET b 1").contains("READONLY"));

        assert_eq!(client.ask("FOLLOW STOP"), "OK");
        assert_eq!(tool.wait().code(), Some(0));
        wait_for_output(&tool, r#""state":"ended""#);
        let last: Json = serde_json::from_str(tool.printed().lines().last().unwrap()).unwrap();
        assert_eq!((&last["keys"], &last["commands"]), (&Json::from(4), &Json::from(2)));
        assert_eq!(last["left_out"]["database 7 not in --db"]["keys"], 1);
    }
}

#[test]
fn a_key_that_is_renewed_during_a_slow_copy_survives() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let redis = Redis::start(nodes.data.path(), &format!("{FLAGS} --rdb-key-save-delay 100000"));
    redis.ask("EVAL \"for i = 1, 40 do redis.call('SET', i, i) end\" 0\nSET lease held PX 2000");
    let renew = || assert_eq!(redis.ask("PEXPIRE lease 2000"), "1\n");
    under_load(renew, || {
        let tool = follow(&redis.url(""), &nodes, &[]);
        wait_for_output(&tool, "copied      41 keys");
        nodes.client(0).wait_for("GET lease", "held");
    });
}

#[test]
fn each_write_is_applied_once_although_the_tool_and_the_leader_are_killed() {
    if !installed("redis-server") {
        return;
    }
    let mut nodes = Nodes::start(3);
    let redis = Redis::start(nodes.data.path(), FLAGS);
    let mut tool = follow(&redis.url(""), &nodes, &[]);
    wait_for_output(&tool, "following");
    let (mut source, written) = (connect(redis.port), AtomicU64::new(0));
    let write = || {
        let next = written.fetch_add(1, Relaxed) + 1;
        redis::pipe().atomic().incr("count", 1).rpush("list", next).exec(&mut source).unwrap();
    };
    let advance = |nodes: &Nodes| {
        let (wanted, mut client) = (written.load(Relaxed) + 20, nodes.client(nodes.leader()));
        wait_until("more writes", || {
            client.ask("GET count").parse().is_ok_and(|count: u64| count > wanted)
        });
    };
    under_load(write, || {
        for _ in 0..2 {
            advance(&nodes);
            tool.kill();
            tool = follow(&redis.url(""), &nodes, &[]);
            advance(&nodes);
            let leader = nodes.leader();
            nodes.kill(leader);
            advance(&nodes);
            nodes.restart(leader);
        }
    });
    let count = written.load(Relaxed);
    nodes.client(0).wait_for("GET count", &count.to_string());
    let list: Vec<u64> =
        redis::cmd("LRANGE").arg(&["list", "0", "-1"]).query(&mut connect(nodes.ports[0])).unwrap();
    assert!(list.into_iter().eq(1..=count));
    assert!(redis.ask("INFO stats").contains("sync_full:1\r"));

    tool.signal("INT");
    assert_eq!(tool.wait().signal(), Some(2));
    assert!(nodes.client(0).ask("SET a 1").contains("READONLY"));
}

#[test]
fn a_sentinel_leads_to_the_new_primary_without_another_copy() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let mut primary = Redis::start(nodes.data.path(), FLAGS);
    let replica =
        Redis::start(nodes.data.path(), &format!("--replicaof 127.0.0.1 {}", primary.port));
    replica.wait_for("master_link_status:up");
    let (port, file) = (free_ports(1)[0], path(&nodes, "sentinel.conf"));
    let watch = |server: &Redis| format!("MONITOR main 127.0.0.1 {} 2", server.port);
    fs::write(&file, format!("port {port}\nbind 127.0.0.1\nsentinel {}\n", watch(&primary)))
        .unwrap();
    let mut command = Command::new("redis-server");
    command.args([&file, "--sentinel"]);
    let sentinel = Redis { port, process: Process::spawn(command) };
    wait_until("a Sentinel", || TcpStream::connect(("127.0.0.1", port)).is_ok());

    let tool = follow(&sentinel.url(""), &nodes, &[]);
    wait_for_output(&tool, "following");
    primary.ask("SELECT 5\nINCR count");
    // The Sentinel's own messages must have reached the replica too, or the tool would be ahead of it.
    sentinel.ask("SENTINEL REMOVE main");
    primary.ask("SET last 1\nWAIT 1 20000");
    nodes.wait_for_value("last", "1");
    primary.process.kill();
    replica.ask("REPLICAOF NO ONE\nSELECT 5\nINCR count");
    sentinel.ask(&format!("SENTINEL {}", watch(&replica)));
    let mut client = nodes.client(0);
    client.ask("SELECT 5");
    client.wait_for("GET count", "2");
    assert!(!tool.logged().contains("anew"), "{}", tool.logged());
}

#[test]
fn a_source_whose_backlog_is_gone_is_copied_anew() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let redis =
        Redis::start(nodes.data.path(), "--repl-diskless-sync-delay 0 --repl-backlog-size 16kb");
    redis.ask("SET old 1");
    wait_for_output(&follow(&redis.url(""), &nodes, &[]), "following");
    redis.wait_for("connected_slaves:0");
    redis.ask(
        "DEL old\nEVAL \"for i = 1, 20000 do redis.call('INCR', 'count') end\" 0\nSET a 1\nSET b 1",
    );
    let tool = follow(&redis.url(""), &nodes, &[]);
    wait_for_output(&tool, "copying everything anew");
    nodes.client(0).wait_for("GET count", "20000");
    assert_eq!(nodes.client(0).ask("EXISTS old"), "0");
}

#[test]
fn a_redis_cluster_is_followed_into_shards_and_copied_anew_when_a_slot_moves() {
    if !installed("redis-server") {
        return;
    }
    let shards: [Nodes; 2] = sharded(&[]);
    let all = redis_cluster(shards[0].data.path());
    // Each primary accepts only the keys of its slots.
    let writes: String = (0..50).map(|at| format!("INCR k{at}\n")).collect();
    for redis in &all {
        redis.ask(&format!("CONFIG SET repl-diskless-sync-delay 0\n{writes}SET foo 1"));
    }
    let tool = follow(&all[0].url(""), &shards[0], &[]);
    wait_for_output(&tool, "copied      51 keys");
    for redis in &all {
        redis.ask(&writes);
    }
    let (mut client, reads) =
        (shards[1].client(0), Vec::from_iter((0..50).map(|at| format!("GET k{at}\n"))));
    wait_until("the writes", || client.pipeline(&reads) == ["2"; 50]);

    // `foo` is in slot 12182.
    let [to, from] = all.each_ref().map(|redis| redis.ask("CLUSTER MYID"));
    all[0].ask(&format!("CLUSTER SETSLOT 12182 IMPORTING {from}"));
    all[1].ask(&format!(
        "CLUSTER SETSLOT 12182 MIGRATING {to}MIGRATE 127.0.0.1 {} foo 0 5000",
        all[0].port
    ));
    for redis in &all {
        redis.ask(&format!("CLUSTER SETSLOT 12182 NODE {to}"));
    }
    assert_eq!(all[0].ask("INCR foo"), "2\n");
    wait_for_output(&tool, "has moved slots");
    client.wait_for("GET foo", "2");
}

#[test]
fn what_would_lose_data_is_refused_before_the_target_changes() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let (redis, mut client) =
        (Redis::start(nodes.data.path(), &format!("{FLAGS} --databases 32")), nodes.client(0));
    redis.ask("SET a 1\nACL SETUSER reader on >sesame ~* +@all -psync\nSELECT 20\nSET b 1");
    client.ask("SET own 1");
    let (to, source) = (address(&nodes), redis.url(""));
    for (source, flags, code, why) in [
        (&source, "--db 0", 2, "is not empty"),
        (&source, "--replace-all", 2, "uses database 20"),
        (&source, "--replace-all --db 1=quorum", 2, "only to strong databases"),
        (&redis.url("reader"), "--replace-all --db 0", 2, "without --follow"),
        (&format!("redis://{to}"), "--replace-all", 2, "can't follow itself"),
    ] {
        let args = ["import", source, "--follow", "--to", &to].into_iter().chain(flags.split(' '));
        expect_refusal(&quorate(&Vec::from_iter(args)), code, &[why]);
        assert_eq!(client.ask("APPEND own \"\""), "1", "{flags}");
    }
    assert!(follow(&source, &nodes, &["--replace-all", "--db", "0"]).wait().success());
    assert_eq!(client.ask("DBSIZE"), "0");
    assert!(client.ask("SET own 1").contains("READONLY"));
    wait_for_output(&follow(&source, &nodes, &["--db", "0"]), "following");
    assert_eq!([client.ask("EXISTS own"), client.ask("GET a")], ["0", "1"]);
}

#[test]
fn a_restart_after_the_target_was_opened_changes_neither_keys_nor_users() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let (redis, mut client) = (Redis::start(nodes.data.path(), FLAGS), nodes.client(0));
    redis.ask("SET a old\nACL SETUSER app on >old ~* +@read");
    let mut tool = follow(&redis.url(""), &nodes, &["--copy-users"]);
    wait_for_output(&tool, "following");
    assert_eq!(nodes.client(0).ask("AUTH app old"), "OK");
    for request in ["FOLLOW STOP", "SET a new", "ACL SETUSER app resetpass >new"] {
        assert_eq!(client.ask(request), "OK");
    }
    assert!(tool.wait().success());
    let again = ["import", &redis.url(""), "--follow", "--copy-users", "--to", &address(&nodes)];
    expect_refusal(&quorate(&again), 2, &["is not empty"]);
    assert_eq!([client.ask("AUTH app new"), client.ask("GET a")], ["OK", "new"]);
}

#[test]
fn a_source_that_comes_back_empty_does_not_empty_the_target() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let (redis, mut client) = (Redis::start(nodes.data.path(), FLAGS), nodes.client(0));
    redis.ask("SET a 1");
    let mut tool = follow(&redis.url(""), &nodes, &[]);
    wait_for_output(&tool, "following");
    tool.kill();
    // A new backlog has a new replication id, as after a restart.
    redis.ask("FLUSHALL\nCONFIG SET repl-backlog-ttl 1");
    redis.wait_for("repl_backlog_active:0");
    let again = ["import", &redis.url(""), "--follow", "--to", &address(&nodes), "--replace-all"];
    expect_refusal(&quorate(&again[..5]), 2, &["source shows no keys"]);
    assert_eq!(client.ask("GET a"), "1");
    assert_eq!(quorate(&again).code, Some(0));
    assert_eq!(client.ask("DBSIZE"), "0");
}

/// Starts a server that answers the first PSYNC with `bytes` and then closes. It serves nobody after that.
fn mock(bytes: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    let url = format!("redis://{}", listener.local_addr().expect("it is bound"));
    let serve = |stream: TcpStream, bytes: &[u8]| {
        let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
        while let Some(count) = lines.next().and_then(|line| line[1..].parse::<usize>().ok()) {
            let words = Vec::from_iter(lines.by_ref().take(2 * count));
            let reply: &[u8] = match words[1].as_str() {
                "PSYNC" => {
                    (&stream).write_all(bytes).expect("the tool reads");
                    stream.shutdown(Shutdown::Write).expect("it is connected");
                    lines.for_each(drop);
                    return true;
                }
                "REPLCONF" => b"+OK\r\n",
                _ => b"-ERR unknown command\r\n",
            };
            (&stream).write_all(reply).expect("the tool reads");
        }
        false
    };
    thread::spawn(move || {
        listener.incoming().any(|stream| serve(stream.expect("a client"), &bytes))
    });
    url
}

#[test]
fn a_damaged_stream_stops_the_tool_and_leaves_the_target_consistent() {
    // The body of a DUMP ends with a checksum, as a file does. Here its version supplies the last two bytes of the
    // file.
    let file =
        data::rdb::seal(b"REDIS0009\x00\x01a\x01".to_vec(), u16::from_le_bytes([b'1', 0xff]));
    let mut flipped = file.clone();
    flipped[13] = b'7';
    let sized = |file: &[u8], size: usize| [format!("${size}\r\n").as_bytes(), file].concat();
    let then = |commands: &str| {
        [&sized(&file, file.len())[..], commands.replace(' ', "\r\n").as_bytes()].concat()
    };
    let (incr, mark) = ("*2 $4 INCR $1 a ", "m".repeat(40));
    let nodes = Nodes::start(1);
    for (sent, why, value) in [
        (sized(&file[..12], file.len()), "ends too early", None),
        (sized(&flipped, file.len()), "checksum does not match", None),
        (
            [format!("$EOF:{mark}\r\n").as_bytes(), &file, b"mm"].concat(),
            "does not end as announced",
            None,
        ),
        (then(&format!("{incr}*1 $5 MULTI {incr}*2 $4 IN")), "gave up", Some("2")),
        (then(&format!("{incr}*2 $3 INCR $1 a ")), "is damaged", Some("2")),
        (
            then(&format!("{incr}*2 $8 TOPK.ADD $1 a {incr}")),
            "can't apply TOPK.ADD \"a\"",
            Some("2"),
        ),
        (then(&format!("{incr}*3 $5 RPUSH $1 a $1 x ")), "RPUSH", Some("1")),
    ] {
        let answer = format!("\n+FULLRESYNC {} 100\r\n\n", "a".repeat(40));
        let (source, to) = (mock([answer.as_bytes(), &sent].concat()), address(&nodes));
        let outcome = quorate(&["import", &source, "--follow", "--to", &to, "--timeout", "2"]);
        expect_refusal(&outcome, 1, &[why, "still follows"]);
        assert_eq!(status(&nodes).contains("copy:"), value.is_none(), "{why}");
        let reply = nodes.client(0).ask("GET a");
        assert_eq!(reply.split(' ').next(), value.or(Some("LOADING")), "{why}");
        assert_eq!(["FOLLOW STOP", "FLUSHALL"].map(|it| nodes.client(0).ask(it)), ["OK"; 2]);
    }
}
