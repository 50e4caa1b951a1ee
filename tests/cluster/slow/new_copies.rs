//! What the target of `quorate import --follow` shows while it is copied anew, and the age that it reports.

use super::{
    cut_over::{Redis, ask, text, url, wait_for_copy},
    followed_sources::{cluster, send},
    import_follow::{follow, wait_for_output},
};
use crate::{
    common::{Nodes, Process, installed, program_in, wait_until},
    shard_backups::sharded,
};

/// Follows a Redis with 10 MB in 100 keys, and the key `old`.
fn followed(nodes: &Nodes) -> (Redis, Process) {
    let redis = Redis::start("enable-debug-command yes\nrdbcompression no");
    send(&redis, "DEBUG POPULATE 100 key 100000; RPUSH old 1");
    let tool = follow(&url(redis.port), nodes, &[]);
    wait_for_copy(nodes.ports[0]);
    (redis, tool)
}

/// Renames `old` to `new` in such a way that only a new copy shows it.
fn break_stream(redis: &Redis, tool: &Process) {
    tool.signal("STOP");
    send(redis, "CLIENT KILL TYPE replica; DEBUG CHANGE-REPL-ID; RENAME old new");
    tool.signal("CONT");
}

fn status(nodes: &Nodes) -> String {
    format!("{:?}", ask(nodes.ports[0], "FOLLOW STATUS"))
}

/// Returns the number of keys, and whether `old` and `new` exist.
fn keys(nodes: &Nodes) -> [String; 3] {
    ["DBSIZE", "EXISTS old", "EXISTS new"].map(|request| nodes.client(0).ask(request))
}

fn begin_slow_copy(redis: &Redis, tool: &Process, nodes: &Nodes) {
    send(redis, "CONFIG SET rdb-key-save-delay 200000");
    break_stream(redis, tool);
    wait_until("a staged batch", || {
        status(nodes).split('"').any(|word| word.starts_with("staged:") && !word.ends_with(":0"))
    });
}

fn age_ms(nodes: &Nodes) -> Option<u64> {
    let info = text(nodes.ports[0], "INFO replication");
    info.lines().find_map(|line| line.strip_prefix("following_age_ms:")?.parse().ok())
}

#[test]
fn shards_keep_the_old_copy_until_the_new_one_is_complete() {
    if !installed("redis-server") {
        return;
    }
    let [nodes, _second] = sharded::<2>(&[]);
    let (redis, mut tool) = followed(&nodes);
    begin_slow_copy(&redis, &tool, &nodes);
    tool.kill();
    assert_eq!(keys(&nodes), ["101", "1", "0"]);
    assert!(!status(&nodes).contains("copy:"));

    send(&redis, "CONFIG SET rdb-key-save-delay 0");
    let tool = follow(&url(redis.port), &nodes, &[]);
    wait_for_output(&tool, "copied      101 keys");
    assert_eq!(keys(&nodes), ["101", "0", "1"]);
    assert!(!status(&nodes).contains("staged:"));
    send(&redis, "RPUSH new 2");
    nodes.client(0).wait_for("LLEN new", "2");
}

#[test]
fn a_source_that_loses_its_data_during_a_new_copy_leaves_the_old_one() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let (redis, mut tool) = followed(&nodes);
    begin_slow_copy(&redis, &tool, &nodes);
    tool.signal("STOP");
    send(&redis, "CLIENT KILL TYPE replica; FLUSHALL");
    tool.signal("CONT");
    assert_eq!(tool.wait().code(), Some(2));
    wait_for_output(&tool, "keeps its last complete copy");
    assert!(!status(&nodes).contains("staged:"));
    assert_eq!(nodes.client(0).ask("FOLLOW STOP"), "OK");
    assert_eq!(keys(&nodes), ["101", "1", "0"]);
}

#[test]
fn a_target_without_room_for_two_copies_is_overwritten() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start_with(1, &["--max-memory", "15mb"]);
    let (redis, tool) = followed(&nodes);
    break_stream(&redis, &tool);
    wait_until("the new copy", || {
        assert!(["101", "102"].contains(&keys(&nodes)[0].as_str()));
        tool.printed().matches("copied ").count() == 2
    });
    wait_for_output(&tool, "overwritten in place");
    assert_eq!(keys(&nodes), ["101", "0", "1"]);
}

#[test]
fn a_key_that_moves_between_primaries_is_never_missing() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, [first, second, _replica]) = (Nodes::start(1), cluster("redis-server", ""));
    send(&first, "SET b 1; SET c 1");
    let tool = follow(&url(first.port), &nodes, &[]);
    wait_for_copy(nodes.ports[0]);
    send(&first, "DEL c");
    nodes.wait_for_value("c", "Not Found");

    // The deletion stands for the one of MIGRATE, and arrives before the other primary's stream reveals the move.
    let [from, to] = [&first, &second].map(|server| text(server.port, "CLUSTER MYID"));
    send(&second, &format!("CLUSTER SETSLOT 3300 IMPORTING {from}"));
    send(&first, &format!("CLUSTER SETSLOT 3300 MIGRATING {to}; DEL b"));
    wait_for_output(&tool, "is moving slots");
    assert_eq!(nodes.client(0).ask("GET b"), "1");
    for server in [&second, &first] {
        send(server, &format!("CLUSTER SETSLOT 3300 NODE {to}"));
    }
    send(&second, "SET b 2");
    nodes.wait_for_value("b", "2");
}

#[test]
fn the_result_of_a_search_by_polygon_arrives_in_a_new_copy() {
    let Some(program) = program_in("QUORATE_VALKEY_SERVER") else { return };
    let (nodes, valkey) = (Nodes::start(1), Redis::start_program(&program, ""));
    let _tool = follow(&url(valkey.port), &nodes, &[]);
    wait_for_copy(nodes.ports[0]);
    send(&valkey, "GEOADD all 1 1 in 9 9 out; GEOSEARCHSTORE found all BYPOLYGON 3 0 0 4 0 0 4");
    nodes.client(0).wait_for("ZCARD found", "1");
}

#[test]
fn the_copy_ages_while_nothing_feeds_it() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    let (redis, _tool) = followed(&nodes);
    wait_until("an age", || age_ms(&nodes).is_some());
    redis.process.signal("STOP");
    wait_until("an old copy", || age_ms(&nodes) > Some(4000));
    redis.process.signal("CONT");
    wait_until("a fresh copy", || age_ms(&nodes).is_some_and(|age| age < 4000));
}

#[test]
fn a_new_copy_needs_the_databases_of_the_old_one() {
    if !installed("redis-server") {
        return;
    }
    let nodes = Nodes::start(1);
    assert_eq!(nodes.client(0).ask("SET own 1"), "OK");
    let redis = Redis::start("enable-debug-command yes\nrdb-key-save-delay 200000");
    send(&redis, "DEBUG POPULATE 100");
    let mut first = follow(&url(redis.port), &nodes, &["--db", "0=3"]);
    wait_until("a copy", || status(&nodes).contains("copy:"));
    first.kill();
    let mut second = follow(&url(redis.port), &nodes, &[]);
    wait_for_output(&second, "other values of --db");
    assert_eq!(second.wait().code(), Some(2));
    let keyspace = nodes.client(0).info("keyspace");
    assert!(keyspace.contains("db0:keys=1,"), "{keyspace}");
}

/// The first run lists the databases that a run without `--db` follows while databases 1 and 2 are closed.
#[test]
fn a_copy_that_began_without_databases_1_and_2_goes_on_until_the_source_uses_them() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, redis) = (Nodes::start(1), Redis::start(""));
    let pairs = std::iter::once(0).chain(3..16).map(|db| format!("{db}={db}"));
    let mut first = follow(&url(redis.port), &nodes, &["--db", &Vec::from_iter(pairs).join(",")]);
    wait_for_copy(nodes.ports[0]);
    first.kill();

    let mut second = follow(&url(redis.port), &nodes, &[]);
    send(&redis, "SET later 1");
    nodes.client(0).wait_for("GET later", "1");
    send(&redis, "MOVE later 1");
    wait_for_output(&second, "database 1, which was closed here when this copy began");
    assert_eq!(second.wait().code(), Some(2));
}

#[test]
fn the_growth_of_one_primary_does_not_hide_the_loss_of_another() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, [first, mut second, _replica]) = (Nodes::start(1), cluster("redis-server", ""));
    (0..30).for_each(|number| send(&second, &format!("SET {{a}}{number} 1")));
    wait_for_output(&follow(&url(first.port), &nodes, &[]), "copied ");
    (0..40).for_each(|number| send(&first, &format!("SET {{b}}{number} 1")));
    second.restart();
    wait_until("a cluster", || text(second.port, "CLUSTER INFO").contains("cluster_state:ok"));
    wait_for_output(&follow(&url(first.port), &nodes, &[]), "only 0 keys of 30");
    assert_eq!(nodes.client(0).ask("DBSIZE"), "30");
}
