//! A source works as usual while `quorate import --follow` follows it, and the tool goes on whatever the source does.

use redis::Value;

use super::{
    cut_over::{Redis, ask, text, url, wait_for_copy},
    import_follow::{follow, wait_for_output},
};
use crate::common::{Nodes, free_ports, installed, program_in, quorate, wait_until};

pub(crate) fn send(redis: &Redis, requests: &str) {
    for request in requests.split("; ") {
        ask(redis.port, request).expect(request);
    }
}

/// Starts two primaries and a replica of the first. The key `b` belongs to the first primary, and `a` to the second.
pub(crate) fn cluster(program: &str, lines: &str) -> [Redis; 3] {
    let buses = free_ports(3);
    let all = [0, 1, 2].map(|at| {
        let redis = Redis::start_program(
            program,
            &format!("cluster-enabled yes\ncluster-port {}\n{lines}", buses[at]),
        );
        send(&redis, &format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1));
        redis
    });
    send(&all[0], "CLUSTER ADDSLOTSRANGE 0 8191");
    send(&all[1], "CLUSTER ADDSLOTSRANGE 8192 16383");
    for (from, to) in [(0, 1), (0, 2), (1, 2)] {
        send(&all[from], &format!("CLUSTER MEET 127.0.0.1 {} {}", all[to].port, buses[to]));
    }
    let replicate = format!("CLUSTER REPLICATE {}", text(all[0].port, "CLUSTER MYID"));
    wait_until("a replica", || ask(all[2].port, &replicate).is_ok());
    all[2].wait_for_link();
    for redis in &all {
        wait_until("a cluster", || text(redis.port, "CLUSTER INFO").contains("cluster_state:ok"));
    }
    all
}

#[test]
fn redis_does_not_rely_on_the_tool() {
    if !installed("redis-server") {
        return;
    }
    let (mut nodes, mut redis) =
        (Nodes::start(1), Redis::start("shutdown-timeout 1000\nmin-replicas-to-write 1"));
    let tool = follow(&url(redis.port), &nodes, &[]);
    wait_for_output(&tool, "counts this tool for min-replicas-to-write");
    wait_for_copy(nodes.ports[0]);
    send(&redis, "CONFIG SET min-replicas-to-write 0");
    let mut connection = redis::Client::open(url(redis.port)).unwrap().get_connection().unwrap();
    redis::cmd("INCR").arg("a").exec(&mut connection).unwrap();
    nodes.wait_for_value("a", "1");
    assert_eq!(redis::cmd("WAIT").arg(1).arg(500).query::<u64>(&mut connection).unwrap(), 0);
    send(&redis, "FAILOVER TIMEOUT 500");
    wait_until("the end of the failover", || {
        text(redis.port, "INFO").contains("state:no-failover")
    });
    nodes.process(0).signal("STOP");
    send(&redis, "INCR a");
    redis.process.signal("TERM");
    assert!(redis.process.wait().success());
    nodes.process(0).signal("CONT");
    nodes.wait_for_value("a", "2");
}

#[test]
fn valkey_moves_a_slot_and_its_own_options_are_followed() {
    let Some(program) = program_in("QUORATE_VALKEY_SERVER") else { return };
    let (nodes, [first, second, _replica]) = (Nodes::start(1), cluster(&program, ""));
    send(&first, "HSETEX b PXAT 4102444800000 FIELDS 2 early 1 late 2");
    let _tool = follow(&url(first.port), &nodes, &[]);
    wait_for_copy(nodes.ports[0]);
    send(&first, "HEXPIRE b 99999999999999 FIELDS 1 late; HSETEX b XX FIELDS 1 last 3");
    nodes.client(0).wait_for("HGET b last", "3");
    let times = ask(nodes.ports[0], "HPEXPIRETIME b FIELDS 2 early late").unwrap();
    assert_eq!(times, Value::Array([4_102_444_800_000, (1 << 46) - 1].map(Value::Int).into()));

    let [from, to] = [&first, &second].map(|server| text(server.port, "CLUSTER MYID"));
    send(&second, &format!("CLUSTER SETSLOT 0 IMPORTING {from} TIMEOUT 10000"));
    send(&first, &format!("CLUSTER SETSLOT 0 MIGRATING {to} TIMEOUT 10000"));
    for server in [&second, &first] {
        send(server, &format!("CLUSTER SETSLOT 0 NODE {to} TIMEOUT 10000"));
    }
    send(&second, "SET a 1");
    nodes.wait_for_value("a", "1");
}

#[test]
fn libraries_that_read_the_version_of_valkey_are_followed() {
    let Some(program) = program_in("QUORATE_VALKEY_SERVER") else { return };
    let (nodes, valkey) = (Nodes::start(1), Redis::start_program(&program, ""));
    let load = |name: &str| {
        let code = format!(
            "#!lua\tname={name}\nlocal\tis_new=server.VALKEY_VERSION_NUM>=0x080000\n\
             server.register_function{{function_name='{name}',flags={{'no-writes'}},\
             callback=function()return\tis_new\tand\tserver.SERVER_NAME\tend}}"
        );
        send(&valkey, &format!("FUNCTION LOAD {code}"));
    };
    load("copied");
    let _tool = follow(&url(valkey.port), &nodes, &[]);
    wait_for_copy(nodes.ports[0]);
    load("streamed");
    for name in ["copied", "streamed"] {
        nodes.client(0).wait_for(&format!("FCALL_RO {name} 0"), "valkey");
    }
}

#[test]
fn the_tool_waits_for_an_atomic_slot_migration() {
    for (variable, at, request) in [
        ("QUORATE_REDIS_SERVER", 1, "CLUSTER MIGRATION IMPORT 3300 3300"),
        ("QUORATE_VALKEY_SERVER", 0, "CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE ID"),
    ] {
        let Some(program) = program_in(variable) else { continue };
        let (nodes, all) = (Nodes::start(1), cluster(&program, "rdbcompression no"));
        for number in 0..50 {
            send(&all[0], &format!("SET {{b}}{number} {}", "x".repeat(20_000)));
        }
        let tool = follow(&url(all[0].port), &nodes, &[]);
        wait_for_copy(nodes.ports[0]);
        send(&all[0], "CONFIG SET rdb-key-save-delay 100000");
        send(&all[at], &request.replace("ID", &text(all[1].port, "CLUSTER MYID")));
        wait_for_output(&tool, "is moving slots");
        wait_until("the slot", || ask(all[1].port, "SET b 1").is_ok());
        nodes.wait_for_value("b", "1");
        nodes.client(0).wait_for("DBSIZE", "51");
    }
}

#[test]
fn the_other_primaries_are_followed_while_one_fails_over() {
    if !installed("redis-server") {
        return;
    }
    let lines = "cluster-require-full-coverage no\nrepl-ping-replica-period 50";
    let (nodes, [mut first, second, replica]) = (Nodes::start(1), cluster("redis-server", lines));
    let tool = follow(&url(first.port), &nodes, &[]);
    wait_for_copy(nodes.ports[0]);
    first.process.kill();
    wait_for_output(&tool, "trying again");
    send(&second, "SET a 1");
    nodes.wait_for_value("a", "1");
    send(&replica, "CLUSTER FAILOVER TAKEOVER");
    wait_until("a new primary", || ask(replica.port, "SET b 1").is_ok());
    nodes.wait_for_value("b", "1");
    assert!(!tool.logged().contains("anew"), "{}", tool.logged());
}

#[test]
fn a_key_that_was_left_out_still_replaces_others() {
    let Some(program) = program_in("QUORATE_REDIS_SERVER") else { return };
    let (nodes, redis) = (Nodes::start(1), Redis::start_program(&program, ""));
    let _tool = follow(&url(redis.port), &nodes, &["--skip-unsupported"]);
    wait_for_copy(nodes.ports[0]);
    send(
        &redis,
        "MSET renamed 1 copied 1 restored 1 kept 1; ARSET array 0 x; COPY array copied REPLACE",
    );
    let mut connection = redis::Client::open(url(redis.port)).unwrap().get_connection().unwrap();
    let payload: Vec<u8> = redis::cmd("DUMP").arg("array").query(&mut connection).unwrap();
    redis::cmd("RESTORE").arg(("restored", 0, payload, "REPLACE")).exec(&mut connection).unwrap();
    send(
        &redis,
        "RENAME array renamed; XADD events IDMPAUTO me MAXLEN ~ 5 LIMIT 9 * f v; \
         XADD events IDMPAUTO me MAXLEN 0 * f v; XADD events IDMPAUTO me * f v; RENAME kept last",
    );
    nodes.wait_for_value("last", "1");
    assert_eq!(["DBSIZE", "XLEN events"].map(|read| nodes.client(0).ask(read)), ["2", "1"]);
    assert_eq!(
        ask(nodes.ports[0], "XRANGE events - +").unwrap(),
        ask(redis.port, "XRANGE events - +").unwrap()
    );
}

#[test]
fn a_source_that_has_lost_most_keys_in_a_restart_is_not_copied() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, mut redis) = (Nodes::start(1), Redis::start(""));
    send(&redis, "SET saved 1; SAVE");
    (0..20).for_each(|number| send(&redis, &format!("SET k{number} 1")));
    let mut tool = follow(&url(redis.port), &nodes, &[]);
    wait_for_copy(nodes.ports[0]);
    redis.restart();
    assert_eq!(tool.wait().code(), Some(2));
    wait_for_output(&tool, "The source shows only 1 key of 21");
    assert_eq!(nodes.client(0).ask("DBSIZE"), "21");
}

#[test]
fn a_source_that_restarts_during_the_copy_is_copied_once_it_has_loaded() {
    if !installed("redis-server") {
        return;
    }
    let lines =
        "rdbcompression no\nkey-load-delay 10000\nloading-process-events-interval-bytes 1024";
    let (nodes, mut redis) = (Nodes::start(1), Redis::start(lines));
    (0..300).for_each(|number| send(&redis, &format!("SETRANGE k{number} 10000 x")));
    send(&redis, "SAVE; CONFIG SET rdb-key-save-delay 20000");
    let _tool = follow(&url(redis.port), &nodes, &[]);
    wait_until("a part of the copy", || {
        nodes.client(0).ask("DBSIZE").parse().is_ok_and(|keys: u32| keys >= 100)
    });
    redis.restart();
    nodes.client(0).wait_for("DBSIZE", "300");
}

#[test]
fn the_tool_leaves_a_frozen_node_of_the_target() {
    if !installed("redis-server") {
        return;
    }
    let (mut nodes, redis) = (Nodes::start(3), Redis::start(""));
    let _tool = follow(&url(redis.port), &nodes, &[]);
    wait_for_copy(nodes.ports[0]);
    for frozen in 0..3 {
        nodes.process(frozen).signal("STOP");
        send(&redis, "INCR count");
        nodes.client((frozen + 1) % 3).wait_for("GET count", &(frozen + 1).to_string());
        nodes.process(frozen).signal("CONT");
    }
}

#[test]
fn a_replaced_primary_is_fenced_before_it_has_connected_to_its_successor() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, [first, _second, replica]) = (Nodes::start(1), cluster("redis-server", ""));
    send(&first, "CONFIG SET masteruser nobody masterauth wrong");
    send(&replica, "CLUSTER FAILOVER TAKEOVER");
    wait_until("a failover", || text(first.port, "INFO").contains("role:slave"));
    let (source, to) = (url(replica.port), nodes.ports[0].to_string());
    let _tool = follow(&source, &nodes, &[]);
    wait_for_copy(nodes.ports[0]);
    wait_until("a cut-over", || {
        quorate(&["import", &source, "--cut-over", "--to", &to]).code == Some(0)
    });
    let setting = ask(first.port, "CONFIG GET min-replicas-to-write");
    assert!(format!("{setting:?}").contains("1000000"), "{setting:?}");
}
