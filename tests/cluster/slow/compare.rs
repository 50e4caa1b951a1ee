//! `quorate compare` between clusters, and between Redis and a cluster.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde_json::Value as Json;

use crate::{
    backups::{address, json_of},
    common::{Nodes, free_ports, installed, private_file, quorate},
    copies::run,
    directory::expect_refusal,
    import_sources::{Redis, redis_cluster},
    shard_backups::sharded,
};

/// The requests that create a stream `@` with a group, a pending entry and a consumer that has none.
const STREAM: &str = "XADD @ 1 f v;XADD @ 2 f v;XGROUP CREATE @ g 0;XREADGROUP GROUP g c COUNT 1 STREAMS @ >;\
    XGROUP CREATECONSUMER @ g idle";

/// Requests for both sides, further ones for B, and the beginning of what is reported. `@` is the key.
const DIFFERENCES: &[(&str, &str, &str)] = &[
    ("SET @ a", "DEL @", "type is string in A, missing in B"),
    ("PING", "SADD @ a", "type is missing in A, set in B"),
    ("SET @ a", "DEL @;RPUSH @ a", "type is string in A, list in B"),
    ("SET @ a", "SET @ b", r#"value is "a" in A, "b" in B"#),
    ("SET @ 1", "SET @ 1.0", r#"value is "1" in A, "1.0" in B"#),
    ("SETRANGE @ 99999 a", "SETRANGE @ 70000 b", "value from byte 65536 on is"),
    ("SETRANGE @ 32767 a", "APPEND @ b", r#"value from byte 32768 on is missing in A, "b" in B"#),
    ("SET @ a", "PEXPIREAT @ 4102444800000", "expiry time is none in A, 4102444800000 in B"),
    (
        "SET @ a PXAT 4102444800000",
        "PEXPIREAT @ 4102444800001",
        "expiry time is 4102444800000 in A",
    ),
    ("PFADD @ a", "PFADD @ b", "value is HyperLogLog"),
    ("RPUSH @ a b", "LMOVE @ @ LEFT RIGHT", r#"element 0 is "a" in A, "b" in B; element 1 is"#),
    ("RPUSH @ #", "LSET @ 2999 b", r#"element 2999 is "2999" in A, "b" in B"#),
    ("RPUSH @ #", "RPUSH @ b", r#"element 3000 is missing in A, "b" in B"#),
    ("HSET @ #", "HSET @ 2000 b", r#"field "2000" is "2001" in A, "b" in B"#),
    ("HSET @ f v", "HSET @ g v", r#"field "g" is missing in A, "v" in B"#),
    (
        "HSET @ #",
        "HPEXPIREAT @ 4102444800000 FIELDS 1 8",
        r#"expiry time of field "8" is none in A"#,
    ),
    ("SADD @ #", "SREM @ 77", r#"member "77" is present in A, missing in B"#),
    ("ZADD @ #", "ZINCRBY @ 0.5 11", r#"score of "11" is 10.0 in A, 10.5 in B"#),
    ("PING", "XGROUP CREATE @ g 0 MKSTREAM", "type is missing in A, stream in B"),
    ("XADD @ 1 f v", "DEL @;XADD @ 1 f w", r#"entry 1-0 is "f v" in A, "f w" in B"#),
    (STREAM, "XSETID @ 9", "last-generated-id is 2-0 in A, 9-0 in B"),
    (STREAM, "XSETID @ 2 ENTRIESADDED 7", "entries-added is 2 in A, 7 in B"),
    (STREAM, "XGROUP CREATE @ h 0", r#"last-delivered-id of group "h" is missing in A, 0-0 in B"#),
    (STREAM, "XACK @ g 1", r#"owner of pending entry 1-0 of group "g" is "c" in A, missing in B"#),
    (
        STREAM,
        "XCLAIM @ g idle 0 1 JUSTID",
        r#"owner of pending entry 1-0 of group "g" is "c" in A"#,
    ),
    (
        STREAM,
        "XCLAIM @ g c 0 1",
        r#"delivery count of pending entry 1-0 of group "g" is 1 in A, 2"#,
    ),
    (STREAM, "XGROUP SETID @ g 1 ENTRIESREAD 2", r#"entries-read of group "g" is 1 in A, 2 in B"#),
    (STREAM, "XGROUP DELCONSUMER @ g idle", r#"consumer "idle" of group "g" is present in A"#),
];

fn connect(port: u16) -> redis::Connection {
    redis::Client::open(format!("redis://127.0.0.1:{port}"))
        .expect("an address")
        .get_connection()
        .expect("a connection")
}

/// Sends requests that are separated by semicolons, and must succeed. The word `#` stands for the numbers below 3000.
fn send(connection: &mut redis::Connection, requests: &str) {
    for request in requests.split(';') {
        let mut command = redis::Cmd::new();
        for word in request.split(' ') {
            match word {
                "#" => command.arg(Vec::from_iter(0..3000)),
                word => command.arg(word),
            };
        }
        command.exec(connection).unwrap_or_else(|error| panic!("{request}: {error}"));
    }
}

fn load_library(connection: &mut redis::Connection, name: &str, result: u32) {
    let code = format!(
        "#!lua name={name}\nredis.register_function('{name}', function() return {result} end)"
    );
    redis::cmd("FUNCTION").arg(&["LOAD", &code]).exec(connection).expect("a library");
}

/// Compares two servers that differ, and returns the report.
fn differences(a: &str, b: &str, flags: &[&str]) -> Json {
    let outcome = quorate(&[&["compare", a, b, "--json", "--show", "100"], flags].concat());
    expect_refusal(&outcome, 1, &["the servers differ"]);
    serde_json::from_str(&outcome.stdout).expect("JSON")
}

#[test]
fn each_kind_of_difference_is_named() {
    let all = [Nodes::start(1), Nodes::start(1)];
    let [a, b] = all.each_ref().map(address);
    let [mut at_a, mut at_b] = all.each_ref().map(|nodes| connect(nodes.ports[0]));
    for (key, (both, _, _)) in DIFFERENCES.iter().enumerate() {
        send(&mut at_a, &both.replace('@', &key.to_string()));
        send(&mut at_b, &both.replace('@', &key.to_string()));
    }
    assert_eq!(json_of(&["compare", &a, &b])["keys"], DIFFERENCES.len() - 2);
    for (key, (_, only_b, _)) in DIFFERENCES.iter().enumerate() {
        send(&mut at_b, &only_b.replace('@', &key.to_string()));
    }
    let report = differences(&a, &b, &["--wait", "0"]);
    let named = report["differences"].as_array().unwrap();
    for (key, (_, _, expected)) in DIFFERENCES.iter().enumerate() {
        let found = named.iter().find(|found| found["key"] == key.to_string().as_str());
        let what = found.and_then(|found| found["what"].as_str()).unwrap_or_default();
        assert!(what.starts_with(expected), "{expected}: {what}");
    }
    assert_eq!(report["different"], DIFFERENCES.len());
    let lenient = ["--wait", "0", "--replicated-only", "--expiry-tolerance", "1ms"];
    assert_eq!(differences(&a, &b, &lenient)["different"], DIFFERENCES.len() - 4);
    assert_eq!(differences(&b, &a, &["--wait", "0"])["different"], DIFFERENCES.len());
}

#[test]
fn databases_and_libraries_are_compared() {
    let all = [Nodes::start(1), Nodes::start(1)];
    let [a, b] = all.each_ref().map(address);
    let [mut at_a, mut at_b] = all.each_ref().map(|nodes| connect(nodes.ports[0]));
    send(&mut at_a, "SELECT 1;SET \x1b\n\u{e9} v");
    send(&mut at_b, "SELECT 5;SET \x1b\n\u{e9} v");
    run(&["compare", &a, &b, "--db", "0,1=5"]);
    run(&["compare", &format!("redis://{a}/1"), &format!("redis://{b}/5")]);
    let outcome = quorate(&["compare", &a, &b, "--wait", "0", "--show", "1"]);
    let rows = "different   2 keys\n  db 1 \"\\x1b\\n\\xc3\\xa9\": type is string in A, missing in B\n  \
                1 not shown\ndifferent\n";
    assert!(outcome.code == Some(1) && outcome.stdout.ends_with(rows), "{}", outcome.stdout);

    for (connection, result) in [(&mut at_a, 1), (&mut at_b, 2)] {
        send(connection, "SELECT 0");
        load_library(connection, "same", 0);
        load_library(connection, "other", result);
    }
    load_library(&mut at_b, "extra", 0);
    let report = differences(&a, &b, &["--db", "0", "--wait", "0"]);
    assert_eq!([&report["different"], &report["different_libraries"]], [0, 2]);
    assert_eq!([0, 1].map(|at| &report["differences"][at]["library"]), ["extra", "other"]);
    run(&["compare", &a, &b, "--db", "0", "--skip-functions"]);

    expect_refusal(&quorate(&["compare", &a, &b, "--db", "0,5"]), 2, &["a database twice"]);
    let nobody = format!("127.0.0.1:{}", free_ports(1)[0]);
    expect_refusal(&quorate(&["compare", &a, &nobody]), 2, &["can't talk to"]);
}

/// Writes to A and, one step later, to B, until `is_over` is set. B never gets the writes to the key `stuck`.
fn write_with_lag(ports: [u16; 2], is_over: &AtomicBool) {
    let [mut at_a, mut at_b] = ports.map(connect);
    let step = |n: u64| {
        format!(
            "INCR counter;HINCRBY hash hot 1;LPUSH list {n};LTRIM list 0 20;XADD stream MAXLEN 20 {n} f v;\
             ZADD ranks {n} m{};SET new{n} v;DEL new{};SET brief{n} v PX 100",
            n % 7,
            n / 2
        )
    };
    send(&mut at_a, &step(1));
    for n in (2..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        send(&mut at_a, &format!("{};SELECT 3;INCR stuck;SELECT 0", step(n)));
        send(&mut at_b, &step(n - 1));
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn writes_are_no_difference_and_hide_none() {
    let all = [(); 2].map(|()| Nodes::start_with(1, &["--fsync", "everysec"]));
    let ([a, b], ports) = (all.each_ref().map(address), all.each_ref().map(|nodes| nodes.ports[0]));
    let [mut at_a, mut at_b] = ports.map(connect);
    send(&mut at_a, "SELECT 3;SET stuck 1");
    send(&mut at_b, "SELECT 3;SET stuck 0;SELECT 0");
    let is_over = AtomicBool::new(false);
    // Nothing in the scope asserts, because a panic would leave the writer running.
    let [equal, different] = thread::scope(|scope| {
        scope.spawn(|| write_with_lag(ports, &is_over));
        let compare = |db| quorate(&["compare", &a, &b, "--wait", "2", "--json", "--db", db]);
        let equal = compare("0");
        let _ = redis::cmd("HSET").arg(&["hash", "cold", "v"]).exec(&mut at_b);
        let different = compare("0,3=3");
        is_over.store(true, Ordering::Relaxed);
        [equal, different]
    });
    assert_eq!(equal.code, Some(0), "{}{}", equal.stdout, equal.stderr);
    let report: Json = serde_json::from_str(&different.stdout).unwrap();
    let named = report["differences"].as_array().unwrap();
    assert_eq!(
        Vec::from_iter(named.iter().map(|found| &found["key"])),
        ["hash", "stuck"],
        "{report}"
    );
    assert_eq!(named[0]["what"], r#"field "cold" is missing in A, "v" in B"#);
}

#[test]
fn a_redis_replica_equals_a_cluster_whatever_the_encodings() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let flags =
        "--repl-diskless-sync-delay 0 --hll-sparse-max-bytes 0 --zset-max-ziplist-entries 0";
    let primary = Redis::start(nodes.data.path(), flags);
    let replica =
        Redis::start(nodes.data.path(), &format!("{flags} --replicaof 127.0.0.1 {}", primary.port));
    let requests = format!(
        "SET s v PXAT 4102444800000;HSET h #;SADD set #;RPUSH l #;ZADD z 0.1 a -0 b inf c 1e20 d;PFADD hll a b;\
         PFCOUNT hll;{}",
        STREAM.replace('@', "x")
    );
    let mut at_primary = connect(primary.port);
    replica.wait_for("master_link_status:up");
    send(&mut at_primary, &format!("{requests};WAIT 1 20000"));
    send(&mut connect(nodes.ports[0]), &requests);
    replica.ask("ACL SETUSER reader on >sesame ~* +@read +select +function|list");
    let (redis, cluster) = (format!("127.0.0.1:{}", replica.port), address(&nodes));
    let file = private_file(nodes.data.path(), "password", "sesame\n");
    let login = ["--source-user", "reader", "--source-password-file", &file];
    let report =
        json_of(&[&["compare", &redis, &cluster, "--replicated-only"], &login[..]].concat());
    assert_eq!([&report["keys"], &report["changing"]], [7, 0]);
    run(&["compare", &cluster, &replica.url("reader"), "--replicated-only"]);

    replica.ask("ACL SETUSER reader resetkeys ~s");
    expect_refusal(&quorate(&["compare", &replica.url("reader"), &cluster]), 2, &["NOPERM"]);
    expect_refusal(&quorate(&["compare", &replica.url("nobody"), &cluster]), 2, &["password"]);
}

#[test]
fn a_redis_cluster_is_compared_with_several_shards() {
    if !installed("redis-server") {
        return;
    }
    let shards: [Nodes; 2] = sharded(&[]);
    let (all, to) = (redis_cluster(shards[0].data.path()), address(&shards[1]));
    // Each primary accepts only the keys of its slots.
    let writes: String =
        (0..100).map(|at| format!("SET k{at} {at}\nHSET h{at} f {at}\n")).collect();
    all.iter().for_each(|redis| drop(redis.ask(&writes)));
    let source = all[0].url("");
    run(&["import", &source, "--to", &to]);
    assert_eq!(json_of(&["compare", &source, &to])["keys"], 200);
    send(&mut connect(shards[0].ports[0]), "DEL k1;DEL k2;HSET h3 f x;SELECT 4;SET k1 1");
    for (a, b) in [(&source, &to), (&to, &source)] {
        assert_eq!(differences(a, b, &["--wait", "0"])["different"], 4);
    }
}
