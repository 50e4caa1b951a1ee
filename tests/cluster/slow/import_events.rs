//! `quorate import --follow` and `--cut-over` of real Redis servers that lack PSYNC and CONFIG, as managed ones do.

use std::{
    net::TcpStream,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use super::{
    cut_over::ask_on,
    import_follow::{follow, wait_for_output},
};
use crate::{
    backups::address,
    common::{Nodes, Outcome, PATIENCE, Process, installed, quorate, wait_until},
    directory::expect_refusal,
    import_sources::{Redis, redis_cluster},
    shard_backups::sharded,
};

/// The user `app` has what a managed service allows.
const MANAGED: &str =
    "ACL SETUSER app on >sesame ~* &* +@all -psync -sync -replconf -config -debug";
const EVERY_TYPE: &str = "SET string 1 PX 900000\nRPUSH list a b\nSADD set a b\nZADD zset 1.5 a -inf b\nHSET hash f v\n\
    PEXPIRE hash 900000\nXADD stream 1-1 f v\nXADD stream 2-1 f v\nXADD stream 3-1 f v\nXGROUP CREATE stream g 0\n\
    XREADGROUP GROUP g ann COUNT 2 STREAMS stream >\nXDEL stream 1-1\nXGROUP CREATE empty g $ MKSTREAM\n\
    EVAL \"for i = 1, 3000 do for _, c in ipairs{'RPUSH', 'SADD'} do redis.call(c, c, i) end \
    for _, c in ipairs{'HSET', 'ZADD'} do redis.call(c, c, i, i) end redis.call('XADD', 'XADD', i, 'f', i) end\" 0\n\
    XGROUP CREATE XADD g 0\nXREADGROUP GROUP g bob COUNT 2000 STREAMS XADD >\n\
    FUNCTION LOAD \"#!lua name=one\\nredis.register_function('f', function() return 1 end)\"\nSELECT 5\nSET other 1";

fn managed(nodes: &Nodes, events: &str, rules: &str) -> Redis {
    let redis = Redis::start(nodes.data.path(), "");
    redis.ask(&format!("CONFIG SET notify-keyspace-events \"{events}\"\n{MANAGED} {rules}"));
    redis
}

fn start_following(redis: &Redis, nodes: &Nodes) -> Process {
    let tool = follow(&redis.url("app"), nodes, &[]);
    wait_for_output(&tool, "following");
    tool
}

fn compare(redis: &Redis, nodes: &Nodes) -> Outcome {
    quorate(&["compare", &redis.url(""), &address(nodes), "--strict", "--wait", "0.1"])
}

fn wait_until_equal(redis: &Redis, nodes: &Nodes, after: &str) {
    wait_until(after, || compare(redis, nodes).code == Some(0));
}

fn cut_over(redis: &Redis, nodes: &Nodes, flags: &[&str]) -> Process {
    let args = ["import", &redis.url("app"), "--cut-over", "--to", &address(nodes)];
    Process::start(&Vec::from_iter(args.iter().chain(flags).map(|word| (*word).to_owned())))
}

fn figure(redis: &Redis, name: &str) -> u64 {
    let info = redis.ask("INFO");
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|value| value.trim().parse().ok()).expect("a number in INFO")
}

/// Sends a request with the numbers from 1 on while `during` runs, unless Redis holds one. `during` gets the number of
/// those that were answered.
pub(super) fn writing<T>(port: u16, request: &str, during: impl FnOnce(&AtomicU64) -> T) -> T {
    let (is_done, answered, begun) = (AtomicBool::new(false), AtomicU64::new(0), Instant::now());
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a server");
    stream.set_read_timeout(Some(Duration::from_secs(5))).expect("a socket");
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) && begun.elapsed() < 4 * PATIENCE {
                let next = answered.load(Relaxed) + 1;
                if ask_on(&mut stream, &format!("{request} {next}")).is_err() {
                    return;
                }
                answered.store(next, Relaxed);
                thread::sleep(Duration::from_millis(1));
            }
        });
        let outcome = during(&answered);
        is_done.store(true, Relaxed);
        outcome
    })
}

#[test]
fn every_change_arrives_also_those_without_an_event() {
    if !installed("redis-server") {
        return;
    }
    for (events, rules) in [("AKE", ""), ("AK", "-dump")] {
        let nodes = Nodes::start(1);
        let redis = managed(&nodes, events, rules);
        redis.ask(EVERY_TYPE);
        let changes = figure(&redis, "rdb_changes_since_last_save");
        let mut tool = start_following(&redis, &nodes);
        assert_eq!(compare(&redis, &nodes).code, Some(0), "{rules}");
        assert_eq!(figure(&redis, "rdb_changes_since_last_save"), changes);
        assert!(nodes.client(0).info("replication").contains("following_consistent:0"));
        assert!(
            quorate(&["status", &address(&nodes)]).stdout.contains("a state that it never had")
        );
        for change in [
            "DEL set\nRENAME list string\nLPOP RPUSH\nPERSIST hash\nMOVE zset 5\nSET brief 1 PX 50",
            "XREADGROUP GROUP g bob STREAMS stream >",
            "XACK XADD g 7-0",
            "FUNCTION FLUSH",
            "MULTI\nCLIENT KILL TYPE pubsub\nSET unseen 1\nDEL HSET\nEXEC",
            "XCLAIM XADD g ann 0 8-0",
            "SWAPDB 0 5",
            "FLUSHDB",
        ] {
            redis.ask(change);
            wait_until_equal(&redis, &nodes, change);
        }
        tool.kill();
        redis.ask("SET meanwhile 1\nSELECT 5\nDEL hash");
        let _tool = start_following(&redis, &nodes);
        assert_eq!(compare(&redis, &nodes).code, Some(0), "{rules}");
    }
}

#[test]
fn missing_events_and_permissions_stop_the_tool_before_the_target_changes() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    for (events, rules, why) in [
        ("", "+config", "notify-keyspace-events \"\""),
        ("A", "+config", "set notify-keyspace-events to AKE"),
        ("", "", "changes keys without sending events"),
        ("KEg$", "", "sends no events for RPUSH"),
        ("AKE", "resetchannels", "+@pubsub"),
        ("AKE", "-xpending", "refuses XPENDING"),
        ("AKE", "resetkeys ~app:*", "the user needs ~*"),
    ] {
        let redis = managed(&nodes, events, rules);
        let args = ["import", &redis.url("app"), "--follow", "--to", &address(&nodes)];
        let run = |_: &AtomicU64| writing(redis.port, "RPUSH list", |_| quorate(&args));
        expect_refusal(&writing(redis.port, "SET string", run), 2, &[why]);
        assert!(nodes.client(0).info("replication").contains("standing:open"), "{why}");
    }
}

#[test]
fn a_large_key_that_keeps_changing_is_not_read_in_a_loop() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let redis = managed(&nodes, "AKE", "");
    redis
        .ask("EVAL \"for i = 1, 20000 do redis.call('RPUSH', 'queue', string.rep(i, 200)) end\" 0");
    let _tool = start_following(&redis, &nodes);
    let (before, mut client) = (figure(&redis, "total_net_output_bytes"), nodes.client(0));
    writing(redis.port, "LPUSH queue", |_| {
        for round in 1..=10 {
            redis.ask(&format!("SET small {round}"));
            client.wait_for("GET small", &round.to_string());
        }
    });
    // The list has 17 MB.
    assert!(figure(&redis, "total_net_output_bytes") - before < 40_000_000);
    wait_until_equal(&redis, &nodes, "the last push");
}

#[test]
fn a_cut_over_brings_every_acknowledged_write_even_without_its_events() {
    if !installed("redis-server") {
        return;
    }
    for (events, is_longer) in [("AKE", false), ("KEg$lhzxetd", true)] {
        let nodes = Nodes::start(3);
        let redis = managed(&nodes, events, "");
        redis.ask(EVERY_TYPE);
        let mut tool = start_following(&redis, &nodes);
        let cut = |_: &AtomicU64| {
            writing(redis.port, "SADD numbers", |answered| {
                let mut done = cut_over(&redis, &nodes, &[]);
                assert!(done.wait().success(), "{}", done.logged());
                assert_eq!(done.logged().contains("again during the pause"), is_longer);
                answered.load(Relaxed)
            })
        };
        let answered = writing(redis.port, "HSET hash count", cut);
        assert_eq!(nodes.client(0).ask("SCARD numbers"), answered.to_string());
        assert_eq!(compare(&redis, &nodes).code, Some(0));
        assert!(tool.wait().success(), "{}", tool.logged());
        assert_eq!(nodes.client(1).ask("SET own 1"), "OK");
        let again = ["import", &redis.url("app"), "--cut-over", "--to", &address(&nodes)];
        expect_refusal(&quorate(&again), 1, &["nothing is left to do"]);
    }
}

#[test]
fn without_a_pause_the_cut_over_waits_until_the_writers_have_stopped() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let (redis, mut client) = (managed(&nodes, "AKE", "-client"), nodes.client(0));
    let mut tool = start_following(&redis, &nodes);
    let mut second = writing(redis.port, "SET count", |answered| {
        let mut first = cut_over(&redis, &nodes, &["--timeout", "2"]);
        assert_eq!(first.wait().code(), Some(1));
        assert!(first.logged().contains("still takes writes"), "{}", first.logged());
        let wanted = answered.load(Relaxed) + 100;
        wait_until("the follower", || {
            client.ask("GET count").parse().is_ok_and(|at: u64| at > wanted)
        });
        let second = cut_over(&redis, &nodes, &[]);
        wait_for_output(&second, "Stop everything that writes");
        second
    });
    assert!(second.wait().success(), "{}", second.logged());
    assert_eq!(compare(&redis, &nodes).code, Some(0));
    assert!(tool.wait().success());
}

#[test]
fn another_server_or_an_emptied_one_does_not_replace_the_copy() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let [redis, other] = [(); 2].map(|()| managed(&nodes, "AKE", ""));
    redis.ask("SET a 1");
    other.ask("SET b 1");
    start_following(&redis, &nodes).kill();
    redis.ask("FLUSHALL");
    for (source, why) in [(&other, "follows redis://"), (&redis, "may have lost its data")] {
        for flag in ["--follow", "--cut-over"] {
            expect_refusal(
                &quorate(&["import", &source.url("app"), flag, "--to", &address(&nodes)]),
                2,
                &[why],
            );
        }
    }
    assert_eq!(nodes.client(0).ask("GET a"), "1");
}

#[test]
fn a_redis_cluster_is_followed_into_several_shards() {
    if !installed("redis-server") {
        return;
    }
    let shards: [Nodes; 2] = sharded(&[]);
    let (all, nodes) = (redis_cluster(shards[0].data.path()), &shards[1]);
    // Each primary accepts only the keys of its slots.
    let on_all = |lines: &str| all.iter().for_each(|redis| drop(redis.ask(lines)));
    let for_keys = |line: fn(u32) -> String| on_all(&String::from_iter((0..100).map(line)));
    on_all(&format!("CONFIG SET notify-keyspace-events AE\n{MANAGED}"));
    for_keys(|at| format!("SET k{at} {at}\nHSET h{at} f {at}\n"));
    let mut tool = start_following(&all[0], nodes);
    for_keys(|at| format!("DEL k{at}\nRPUSH l{at} {at}\n"));
    wait_until_equal(&all[0], nodes, "the changes");
    tool.kill();
    for_keys(|at| format!("DEL h{at}\nRPUSH l{at} {at}\n"));
    let mut done = cut_over(&all[1], nodes, &[]);
    assert!(done.wait().success(), "{}", done.logged());
    assert_eq!(
        (compare(&all[0], nodes).code, nodes.client(0).ask("DBSIZE")),
        (Some(0), "100".into())
    );
}
