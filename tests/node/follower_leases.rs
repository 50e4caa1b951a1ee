//! Followers that read under a lease of their own.

use base::{limits::Timing, probe::Mutant, time::Millis};
use harness::cluster::{Cluster, Setup};

use super::{
    busy_deadlines::keep_busy,
    sentinel::options,
    three::{Three, holds_but_not_with},
};

const FIRST_CLUSTER_PORT: usize = 19000;
const LEASE: Millis = Millis(1000);
const TIMING: Timing = Timing { lease: LEASE, has_follower_leases: true, ..Timing::DEFAULT };

/// Returns three nodes that have run `writes`, and of which node 1 holds a lease.
fn start(writes: &str) -> Three {
    let mut three =
        Three::on(Setup { timing: TIMING, has_cluster_ports: true, ..Setup::default() });
    let replies = three.ask(0, writes);
    assert!(!replies.contains("-ERR"), "{replies}");
    assert!(takes_lease(&mut three, 1));
    three
}

fn takes_lease(three: &mut Three, node: usize) -> bool {
    three.ask(node, "GET nothing");
    three.cluster.advance(Millis(200));
    three.ask(node, "INFO strong").contains("read_lease:held")
}

/// Makes a write that the leader acknowledges, while node 1 has its entry but can't learn of the commit.
fn write_unseen(three: &mut Three, write: &str) {
    let [leader, holder, _] = three.nodes;
    three.cluster.stall(holder, leader);
    let writer = three.wait(0, write);
    three.cluster.heal();
    three.cluster.stall(leader, holder);
    let reply = three.heard(writer, 10);
    assert!(!reply.is_empty() && !reply.starts_with('-'), "{write}: {reply}");
}

#[test]
fn a_holder_reads_without_the_other_nodes_until_its_lease_runs_out() {
    let library = "#!lua name=l\\nredis.register_function{function_name='f', flags={'no-writes'}, \
                   callback=function(keys) return redis.call('GET', keys[1]) end}";
    let mut three = start(&format!("SET a 1\r\nHSET h f 2\r\nFUNCTION LOAD \"{library}\""));
    three.isolate(1);
    for (read, reply) in [
        ("GET a", "1"),
        ("MULTI\r\nGET a\r\nHGET h f\r\nEXEC", "+OK +QUEUED +QUEUED 1 2"),
        ("EVAL_RO \"return redis.call('GET', KEYS[1])\" 1 a", "1"),
        ("EVAL \"return redis.call('GET', KEYS[1])\" 1 a", "1"),
        ("EVAL_RO \"return redis.call('GET', 'a')\" 0", "1"),
        ("EVAL \"return redis.call('GET', 'a')\" 0", "1"),
        ("FCALL f 1 a", "1"),
        ("DBSIZE", ":2"),
    ] {
        assert_eq!(three.ask(1, read), reply);
    }
    assert!(three.ask(1, "INFO strong").contains("leased_reads:8 "));
    three.cluster.advance(Millis(LEASE.0 * 2 / 3));
    assert!(!three.ask(1, "GET a").contains('1'));
}

const DATA: &str = "SET other 1\r\nSET s old\r\nHSET h f old\r\nRPUSH l s\r\nZADD z 1 m\r\nXADD x 1-1 f old\r\n\
    JSON.SET j $ 1\r\nPFADD p a\r\nFT.CREATE i PREFIX 1 h SCHEMA f TAG";
/// Writes that name their keys, each with reads that it changes.
const CONFLICTS: &[(&str, &[&str])] = &[
    (
        "SET s newer",
        &["GET s", "MGET other s", "STRLEN s", "GETRANGE s 0 -1", "SORT_RO l BY nosort GET *"],
    ),
    ("SET s newer", &["EVAL_RO \"return redis.call('GET', 's')\" 1 other", "BITCOUNT s"]),
    (
        "SET absent 1",
        &[
            "GET absent",
            "EXISTS absent",
            "TYPE absent",
            "DBSIZE",
            "KEYS a*",
            "SCAN 0 MATCH a* COUNT 99",
        ],
    ),
    ("DEL s", &["GET s", "OBJECT ENCODING s", "MEMORY USAGE s"]),
    ("RENAME s t", &["GET s", "GET t"]),
    ("EXPIREAT s 9999999999", &["EXPIRETIME s"]),
    ("HSET h f new", &["HGET h f", "HGETALL h", "FT.SEARCH i @f:{new} NOCONTENT"]),
    ("RPUSH l b", &["LRANGE l 0 -1"]),
    ("ZINCRBY z 1 m", &["ZSCORE z m", "ZUNION 1 z WITHSCORES"]),
    ("XADD x 2-1 f new", &["XLEN x", "XREAD STREAMS x 1-1"]),
    ("JSON.SET j $ 2", &["JSON.GET j"]),
    ("PFADD p b", &["PFCOUNT p"]),
];

/// Whether a read at the holder waits for the commit of `write`, and then shows it.
fn waits_for(write: &str, read: &str) -> bool {
    let mut three = start(DATA);
    let before = three.ask(1, read);
    write_unseen(&mut three, write);
    let reader = three.cluster.connect(three.nodes[1]);
    let early = three.say(reader, read);
    three.cluster.heal();
    let (late, after) = (three.heard(reader, 10), three.ask(1, read));
    assert_ne!(after, before, "{write} does not change {read}");
    early.is_empty() && late == after
}

#[test]
fn every_kind_of_read_waits_for_a_write_in_flight_that_changes_it() {
    for (write, reads) in CONFLICTS {
        reads.iter().for_each(|read| assert!(waits_for(write, read), "{write}; {read}"));
    }
    holds_but_not_with(Mutant::ReadsKeyInFlight, || waits_for("SET s newer", "GET s"));
}

#[test]
fn a_change_that_names_no_key_makes_all_reads_wait() {
    for write in ["FLUSHALL", "SWAPDB 0 3"] {
        holds_but_not_with(Mutant::OverlooksFlushInFlight, || waits_for(write, "GET s"));
    }
}

#[test]
fn other_keys_are_read_beside_a_write_in_flight() {
    let mut three = start(DATA);
    write_unseen(&mut three, "SET s new");
    assert_eq!(three.ask(1, "EVAL_RO \"return redis.call('GET', 'other')\" 1 other"), "1");
    let reader = three.client(1, "GET other\r\nGET s\r\nGET other", "1");
    three.cluster.heal();
    assert_eq!(three.heard(reader, 10), "new 1");
}

/// Whether a holder, after READONLY, reads other keys beside a write in flight, and waits for that write.
fn reads_freshly_after_readonly(first_port: Option<usize>) -> bool {
    let mut three = start(DATA);
    let holder = three.nodes[1];
    let client = match first_port {
        Some(first) => three.cluster.connect_to_port(holder, first + holder),
        None => three.cluster.connect(holder),
    };
    assert_eq!(three.say(client, "READONLY"), "+OK");
    write_unseen(&mut three, "SET s new");
    let early = three.say(client, "GET other\r\nGET s");
    three.cluster.heal();
    early == "1" && three.heard(client, 10) == "new"
}

#[test]
fn readonly_reads_no_stale_value_on_either_port() {
    assert!(reads_freshly_after_readonly(Some(FIRST_CLUSTER_PORT)));
    holds_but_not_with(Mutant::ReadOnlySkipsLease, || reads_freshly_after_readonly(None));
}

#[test]
fn readonly_reads_no_stale_value_at_a_node_that_is_cut_off() {
    for (node, other) in [(0, 1), (1, 0)] {
        let mut three = start("SET s old");
        let reader = three.client(node, "READONLY\r\nGET s", "+OK old");
        three.isolate(node);
        three.cluster.advance(Millis(3 * LEASE.0));
        assert_eq!(three.ask(other, "SET s new"), "+OK");
        let reply = three.say(reader, "GET s") + &three.heard(reader, 5000);
        assert!(reply.starts_with("-NOREPLICAS"), "{reply}");
    }
}

#[test]
fn readonly_still_reads_database_1_without_the_other_nodes() {
    let mut three = start("SELECT 1001\r\nSET a 1");
    three.isolate(1);
    assert_eq!(three.ask(1, "SELECT 1001\r\nREADONLY\r\nGET a"), "+OK +OK 1");
}

#[test]
fn a_node_that_is_cut_off_sends_its_readonly_clients_to_another() {
    let mut cluster = Cluster::new(Setup { timing: TIMING, ..Setup::default() });
    (0..3).for_each(|node| cluster.drive(node).expect("it is up").0.set_sentinel(options(node)));
    let mut three = Three::of(cluster);
    let reader = three.client(1, "READONLY\r\nGET a", "+OK $-1");
    three.isolate(1);
    three.cluster.advance(Millis(3 * LEASE.0));
    assert!(three.cluster.is_closed(reader));
}

#[test]
fn a_series_of_long_reads_at_a_holder_delays_writes_once() {
    let mut three = start("SET a 1");
    let (holder, writer) = (three.nodes[1], three.cluster.connect(three.nodes[0]));
    let delays = [0; 3].map(|_| {
        three.cluster.send(writer, b"SET a 2\r\n");
        keep_busy(&mut three.cluster, &[holder], Millis(LEASE.0 / 2));
        let is_delayed = three.cluster.peek_received(writer) == 0;
        assert_eq!(three.heard(writer, LEASE.0), "+OK");
        assert_eq!(three.ask(1, "GET a"), "2");
        is_delayed
    });
    assert_eq!(delays, [true, false, false]);
    three.cluster.advance(Millis(10 * LEASE.0));
    assert!(takes_lease(&mut three, 1));
}

#[test]
fn a_killed_holder_delays_writes_once_by_less_than_the_lease() {
    let mut three = start("SET a 1");
    three.cluster.crash(three.nodes[1]);
    let writer = three.wait(0, "SET a 2");
    assert_eq!(three.heard(writer, LEASE.0 * 4 / 5), "+OK");
    assert_eq!(three.say(writer, "SET a 3"), "+OK");
}

#[test]
fn an_orderly_stop_and_a_failover_do_not_wait_for_the_lease() {
    let mut three = start("SET a 1");
    three.cluster.shut_down(three.nodes[1]);
    three.cluster.advance(Millis(10));
    three.cluster.crash(three.nodes[1]);
    assert_eq!(three.ask(0, "SET a 2"), "+OK");

    let mut three = start("SET a 1");
    assert!(takes_lease(&mut three, 2));
    assert_eq!(three.ask(0, "FAILOVER\r\nSET a 2"), "+OK +OK");
    assert_ne!(three.cluster.leader(), Some(three.nodes[0]));
}

#[test]
fn a_lease_that_keeps_lapsing_is_a_problem_in_the_status() {
    let mut three = start("SET a 1");
    let has_problem_after = |three: &mut Three, seconds| {
        for _ in 0..seconds {
            let writer = three.cluster.connect(three.nodes[0]);
            three.say(writer, "INCR n");
            assert!(!three.heard(writer, 1000).contains('-'));
            three.ask(1, "GET a");
        }
        three.ask(1, "STATUS").contains("can't keep its lease")
    };
    assert!(!has_problem_after(&mut three, 7));
    three.cluster.stall_disk(three.nodes[1], true);
    assert!(has_problem_after(&mut three, 7));
    three.cluster.stall_disk(three.nodes[1], false);
    assert!(!has_problem_after(&mut three, 12));
}
