//! Requests that need more memory or disk space than is left. The limits are scaled down from MiB to KiB.

use base::{limits::Limits, record::Db};
use data::{command::parameters::Settings, rdb};
use node::{Fullness, Measured, Space};

use crate::stage::Stage;

const DISK_SIZE: u64 = 64 << 20;

/// Gives each node a `max-memory` of `limit` bytes.
fn with_memory(mut stage: Stage, limit: u64) -> Stage {
    (0..stage.cluster.len()).for_each(|id| limit_memory(&mut stage, id, limit));
    stage
}

fn limit_memory(stage: &mut Stage, id: usize, limit: u64) {
    let (node, _) = stage.cluster.drive(id).expect("the node is up");
    node.set_settings(Settings { memory_max: limit, memory_excess: 32 << 10, ..*node.settings() });
}

/// Tells a node that its disk has `room` bytes besides the reserve and the room for a checkpoint.
fn leave_disk(stage: &mut Stage, id: usize, room: u64) {
    let (node, now) = stage.cluster.drive(id).expect("the node is up");
    let free = Space::reserve(DISK_SIZE) + node.disk_room_wanted() + room;
    let space = Space { fullness: Fullness::Fine, bytes: Some((free, DISK_SIZE)) };
    node.handle_measured(now, Measured { space, ..Measured::default() });
    stage.run(100);
}

fn numbered(count: usize, request: &str) -> String {
    Vec::from_iter((0..count).map(|at| request.replace('#', &at.to_string()))).join(";")
}

/// Checks that short requests with results of over 100 kB get `error` at `node`, and change nothing.
fn refuses_large_results(stage: &mut Stage, node: usize, error: &str) {
    let member = "m".repeat(5000);
    let setup = format!("FLUSHDB;SETRANGE {{a}}s 4999 x;SADD {{a}}t {member}");
    assert_eq!(stage.ask(node, &setup), "+OK :5000 :1");
    let script = |calls: &str| format!("EVAL \"for i = 1, 40 do {calls} end\" 1 {{a}}");
    for request in [
        "SETBIT {a} 4294967295 1".to_owned(),
        "SETRANGE {a}s 200000 x".to_owned(),
        "BF.RESERVE {a} 0.01 100000".to_owned(),
        "BF.INSERT {a} CAPACITY 1 EXPANSION 100000000 ITEMS a b".to_owned(),
        "BITFIELD {a} SET u8 4000000000 1 SET u8 3000000000 1".to_owned(),
        format!("SORT {{a}}t BY nosort {}STORE {{a}}", "GET # ".repeat(60)),
        format!("MULTI;{};EXEC", numbered(40, "COPY {a}s {a}#")),
        format!("MULTI;{};EXEC", numbered(40, "SUNIONSTORE {a}# {a}t")),
        script("redis.pcall('BITOP', 'NOT', '{a}' .. i, '{a}s')"),
        script("redis.call('DEL', '{a}t') redis.pcall('SETRANGE', '{a}' .. i, 5000, 'x')"),
    ] {
        assert_eq!(stage.ask(node, &request).rsplit(' ').next(), Some(error), "{request}");
        assert_eq!(stage.ask(node, "DBSIZE;STRLEN {a}s;SCARD {a}t"), ":2 :5000 :1", "{request}");
    }
}

#[test]
fn a_result_beyond_the_memory_limit_is_refused_at_any_node() {
    for stage in [Stage::new(1, 3), Stage::balanced(2, 1)] {
        let stage = &mut with_memory(stage, 100_000);
        (0..stage.cluster.len()).for_each(|node| refuses_large_results(stage, node, "-OOM"));
    }
}

#[test]
fn a_result_beyond_the_free_disk_space_is_refused_at_any_node() {
    for stage in [Stage::new(1, 3), Stage::balanced(2, 1)] {
        let stage = &mut with_memory(stage, 0);
        let nodes = 0..stage.cluster.len();
        for node in nodes.clone() {
            nodes.clone().for_each(|id| leave_disk(stage, id, 100_000));
            refuses_large_results(stage, node, "-MISCONF");
            for db in 0..3 {
                let set = format!("SET large {}", "v".repeat(60_000));
                assert_eq!(stage.ask_in(db, node, &set), "-MISCONF");
                assert_eq!(stage.ask_in(db, node, "EXISTS large"), ":0");
            }
        }
    }
}

/// Returns a RESTORE that replaces the key `k` with a string of `size` zeros. It is compressed to about a hundredth, so
/// the size of the request does not show what it needs.
fn restore_zeros(size: u32, options: &str) -> String {
    // In LZF: one literal zero, and then references that each repeat the last byte 250 times.
    assert_eq!(size % 250, 1);
    let lzf = [vec![0, 0], [0xe0, 241, 0].repeat(size as usize / 250)].concat();
    let lzf_size = (lzf.len() as u32).to_be_bytes();
    let body = [&[0, 0xc3, 0x80][..], &lzf_size, &[0x80], &size.to_be_bytes(), &lzf].concat();
    let payload = String::from_iter(rdb::seal(body, 9).iter().map(|byte| format!("\\x{byte:02x}")));
    format!("RESTORE k 1000000 \"{payload}\" REPLACE {options}")
}

#[test]
fn restore_needs_room_for_the_decompressed_value() {
    for (memory, disk, error) in [(100_000, 10 << 20, "-OOM"), (0, 100_000, "-MISCONF")] {
        for node in 0..3 {
            let stage = &mut with_memory(Stage::new(1, 3), memory);
            (0..3).for_each(|id| leave_disk(stage, id, disk));
            assert_eq!(stage.ask(node, &restore_zeros(10_001, "")), "+OK");
            for size in [150_001, 1_000_001] {
                assert_eq!(stage.ask(node, &restore_zeros(size, "")), error, "{size} bytes");
                assert_eq!(stage.ask(node, "STRLEN k"), ":10001");
            }
        }
    }
}

#[test]
fn restore_decompresses_nothing_far_beyond_the_memory_limit() {
    // The value has expired and is never stored, so only the check in the decoder can refuse it.
    let stage = &mut with_memory(Stage::new(1, 1), 100_000);
    assert_eq!(stage.ask(0, &restore_zeros(150_001, "ABSTTL")), "+OK");
    assert_eq!(stage.ask(0, &restore_zeros(1_000_001, "ABSTTL")), "-OOM");
}

/// Checks that a value of 200 kB in `db` stays at its shard while the new shard has only this much room, although that
/// shard is not full, and that it moves once there is enough.
fn moves_only_into_room(db: Db, limits: Limits, memory: u64, disk: u64) {
    let (mut stage, value) = (Stage::with(2, 1, limits), "v".repeat(200_000));
    let set_room = |stage: &mut Stage, memory, disk| {
        limit_memory(stage, 1, memory);
        leave_disk(stage, 1, disk);
    };
    let has_value = |stage: &Stage, node| {
        stage.cluster.node(node).expect("it is up").databases().stored_bytes(db) > 200_000
    };
    assert_eq!(stage.ask_in(db.number(), 0, &format!("*3;$3;SET;$3;K2;$200000;{value}")), "+OK");
    set_room(&mut stage, memory, disk);
    stage.add(1);
    assert!(!stage.run_until(2000, |stage| has_value(stage, 1)), "{db:?} has moved");
    assert!(stage.ask_in(db.number(), 1, "GET K2") == value, "{db:?} before the move");

    set_room(&mut stage, 0, 10 << 20);
    let has_moved = |stage: &Stage| has_value(stage, 1) && !has_value(stage, 0);
    assert!(stage.run_until(10_000, has_moved), "{db:?} has not moved");
    assert!(stage.ask_in(db.number(), 1, "GET K2") == value, "{db:?} after the move");
}

#[test]
fn a_slot_of_a_strong_database_waits_for_room_for_its_value() {
    moves_only_into_room(Db::STRONG, Limits::DEFAULT, 150_000, 10 << 20);
    moves_only_into_room(Db::STRONG, Limits::DEFAULT, 0, 100_000);
}

#[test]
fn a_value_that_moves_in_pieces_needs_room_for_all_of_them() {
    let limits = Limits { whole_value_max: 4096, checkpoint_slice: 4096, ..Limits::DEFAULT };
    moves_only_into_room(Db::STRONG, limits, 150_000, 10 << 20);
    moves_only_into_room(Db::STRONG, limits, 0, 100_000);
}

#[test]
fn a_slot_of_a_weaker_database_waits_for_room_for_its_value() {
    for db in [Db::QUORUM, Db::EVENTUAL] {
        moves_only_into_room(db, Limits::DEFAULT, 150_000, 10 << 20);
        moves_only_into_room(db, Limits::DEFAULT, 0, 100_000);
    }
}

#[test]
fn a_pipeline_stops_at_the_limit_and_goes_on_after_a_deletion() {
    let stage = &mut with_memory(Stage::new(1, 3), 10_000);
    for node in 0..3 {
        let pipeline = numbered(5, "SETRANGE k# 3999 x") + ";DEL k0;SET small 1;FLUSHDB";
        assert_eq!(stage.ask(node, &pipeline), ":4000 :4000 :4000 -OOM -OOM :1 +OK +OK");
    }
}

#[test]
fn a_pipeline_into_an_empty_cache_evicts() {
    let stage = &mut with_memory(Stage::new(1, 1), 10_000);
    assert_eq!(stage.ask(0, "CONFIG SET maxmemory-policy allkeys-lru"), "+OK");
    assert_eq!(stage.ask(0, &numbered(50, "SETRANGE k# 3999 x")), [":4000"; 50].join(" "));
    assert_eq!(stage.ask(0, "SETRANGE large 50000 x"), "-OOM");
}

#[test]
fn what_a_script_writes_and_deletes_again_counts() {
    let stage = &mut with_memory(Stage::new(1, 1), 100_000);
    let calls = "redis.call('SETRANGE', 'k', 20000, 'x') redis.call('DEL', 'k')";
    let script = |count| format!("EVAL \"for i = 1, {count} do {calls} end return 1\" 0");
    assert_eq!(stage.ask(0, &[script(5), script(50), script(5)].join(";")), ":1 -OOM :1");
}

#[test]
fn the_disks_of_a_majority_decide() {
    let stage = &mut with_memory(Stage::new(1, 3), 0);
    let (leader, [first, second]) = (stage.leader(0), stage.followers(0));
    leave_disk(stage, leader, 10 << 20);
    leave_disk(stage, first, 100_000);
    assert_eq!(stage.ask(leader, "SETRANGE k 199999 x;DEL k"), ":200000 :1");
    leave_disk(stage, second, 100_000);
    assert_eq!(stage.ask(leader, "SETRANGE k 199999 x;SET k v"), "-MISCONF +OK");
    // The reply to a follower's write travels in the log.
    assert_eq!(
        stage.ask(first, "EVAL \"redis.call('DEL', 'k') return ('x'):rep(200000)\" 0"),
        "-MISCONF"
    );
    assert_eq!(stage.ask(leader, &numbered(3, "SETRANGE k# 29999 x")), ":30000 :30000 -MISCONF");
    assert_eq!(stage.ask(leader, "DEL k k0 k1"), ":3");
}

#[test]
fn a_pipeline_in_a_weaker_database_stops_before_the_disk_is_full() {
    for db in [1, 2] {
        let stage = &mut with_memory(Stage::new(1, 3), 0);
        (0..3).for_each(|id| leave_disk(stage, id, 100_000));
        let replies = stage.ask_in(db, 0, &numbered(20, &format!("SET k# {}", "v".repeat(10_000))));
        assert!(replies.starts_with("+OK") && replies.ends_with("-MISCONF"), "{replies}");
        assert_eq!(stage.ask_in(db, 0, "DBSIZE"), ":1");
    }
}

/// Returns the bytes of the records of a database at the node that has most.
fn most_bytes(stage: &Stage, db: Db) -> u64 {
    let bytes = |id| stage.cluster.node(id).expect("it is up").databases().stored_bytes(db);
    (0..stage.cluster.len()).map(bytes).max().unwrap_or(0)
}

/// The bytes of new data that a log and a checkpoint have room for in 100 kB.
const FIT_INTO_100_KB: u64 = 44_100;

#[test]
fn simultaneous_writes_at_all_nodes_fit_on_each_disk() {
    let value = |size| "v".repeat(size);
    for db in [Db::QUORUM, Db::EVENTUAL] {
        for (requests, are_some_written) in [
            (format!("SET @ {}", value(40_000)), false),
            (format!("SET @ {}", value(14_000)), true),
            (numbered(20, &format!("SET @# {}", value(2000))), true),
            (format!("MULTI;{};EXEC", numbered(20, &format!("SET @# {}", value(2000)))), false),
        ] {
            let stage = &mut with_memory(Stage::new(1, 3), 0);
            (0..3).for_each(|id| leave_disk(stage, id, 100_000));
            let clients = [0, 1, 2].map(|node| stage.send_in(db.number(), node, "PING"));
            for (client, name) in clients.into_iter().zip(["a", "b", "c"]) {
                stage.send_more(client, &requests.replace('@', name));
            }
            stage.run(100);
            let bytes = most_bytes(stage, db);
            assert!(bytes <= FIT_INTO_100_KB, "{bytes} bytes in {db:?}");
            assert_eq!(bytes > 0, are_some_written, "{db:?}");
        }
    }
}

/// Writes values of 1 kB to the eventual database at a node, one after the other, until one is refused.
fn fill_eventual(stage: &mut Stage, node: usize) {
    let mut sets = (0..100).map(|at| format!("SET {node}-{at} {}", "v".repeat(1000)));
    assert!(
        sets.any(|set| stage.ask_in(2, node, &set) == "-MISCONF"),
        "node {node} takes everything"
    );
}

#[test]
fn the_sides_of_a_partition_share_the_free_disk_space() {
    for cut in [&[(0, 1), (0, 2)][..], &[(0, 1), (0, 2), (1, 2)]] {
        let stage = &mut with_memory(Stage::new(1, 3), 0);
        (0..3).for_each(|id| leave_disk(stage, id, 100_000));
        for &(a, b) in cut {
            stage.cluster.stall(a, b);
            stage.cluster.stall(b, a);
        }
        stage.run(1000);
        (0..3).for_each(|node| fill_eventual(stage, node));
        stage.cluster.heal();
        stage.run(3000);
        let bytes = most_bytes(stage, Db::EVENTUAL);
        assert!((35_000..=FIT_INTO_100_KB).contains(&bytes), "{bytes} bytes with {cut:?} cut");
    }
}

#[test]
fn one_writer_gets_nearly_all_free_space_of_a_majority() {
    let stage = &mut with_memory(Stage::new(1, 3), 0);
    for (id, room) in [10 << 20, 100_000, 100_000].into_iter().enumerate() {
        leave_disk(stage, id, room);
    }
    fill_eventual(stage, 0);
    let bytes = most_bytes(stage, Db::EVENTUAL);
    assert!((40_000..=FIT_INTO_100_KB).contains(&bytes), "{bytes} bytes");
    assert_eq!(stage.ask_in(2, 0, "DEL 0-0"), ":1");
}

#[test]
fn used_memory_reaches_the_limit_when_writes_are_refused() {
    let stage = &mut with_memory(Stage::new(1, 1), 10_000);
    assert_eq!(stage.ask_in(2, 0, &format!("SET k {}", "v".repeat(2000))), "+OK");
    for (size, percent, reply) in [(3000, 50..55, "+OK"), (8000, 100..105, "-OOM")] {
        stage.ask(0, &format!("SETRANGE k {size} x"));
        for request in ["INFO memory", "EVAL \"return redis.call('INFO', 'memory')\" 0"] {
            let info = stage.ask(0, request);
            let used = info.split(' ').find_map(|line| line.strip_prefix("used_memory:"));
            assert!(percent.contains(&(used.unwrap().parse::<u64>().unwrap() / 100)), "{info}");
        }
        assert_eq!(stage.ask(0, "SET small 1"), reply);
    }
}

#[test]
fn a_value_counts_once_however_many_clients_read_it() {
    let stage = &mut Stage::with(1, 1, Limits { buffers_total: 4 << 20, ..Limits::DEFAULT });
    for (keys, are_all_served) in [(1, true), (10, false)] {
        // All reads wait for this write, and so get their replies in one turn.
        stage.cluster.stall_disk(0, true);
        stage.send(0, &numbered(10, "SETRANGE k# 999999 x"));
        stage.cluster.settle();
        let clients = Vec::from_iter((0..10).map(|_| stage.cluster.connect(0)));
        for (at, client) in clients.iter().enumerate() {
            stage.send_more(*client, &format!("GET k{}", at % keys));
        }
        stage.cluster.settle();
        stage.cluster.stall_disk(0, false);
        stage.cluster.settle();
        let is_served = |client: &usize| stage.cluster.peek_received(*client) > 1_000_000;
        assert_eq!(clients.iter().all(is_served), are_all_served, "{keys} keys");
        assert_eq!(stage.cluster.node(0).unwrap().miscounted(), 0);
    }
}

#[test]
fn the_memory_limit_bounds_the_memory_of_a_script() {
    let stage = &mut Stage::new(1, 1);
    let script = "EVAL \"return #('x'):rep(10000):rep(7000)\" 0";
    assert_eq!(stage.ask(0, &format!("{script};CONFIG SET maxmemory 10mb")), ":70000000 +OK");
    let client = stage.send(0, script);
    assert!(stage.heard_in_full(client).contains("max-memory"));
}
