//! SLOWLOG and INFO commandstats report execution time at the client's node, and LATENCY DOCTOR names what requests
//! wait for.

use std::cell::Cell;

use base::time::Millis;

use crate::three::Three;

/// A script that takes a little over 20 ms.
const SLOW: &str =
    "EVAL \"redis.call('incr', 'n') for i = 1, 20000 do os.clock() end return 1\" 1 n";

/// Returns three nodes whose clock for commands advances a microsecond with each reading.
fn with_clocks() -> Three {
    thread_local!(static NANOS: Cell<u64> = const { Cell::new(0) });
    let mut three = Three::new();
    for node in three.nodes {
        let (node, _) = three.cluster.drive(node).expect("it runs");
        node.set_clock(Some(|| NANOS.replace(NANOS.get() + 1000)));
    }
    three.cluster.advance(Millis(2000));
    three
}

/// Returns the field `usec` of a command in INFO commandstats.
fn micros(three: &mut Three, node: usize, command: &str) -> u64 {
    let info = three.ask(node, "INFO commandstats");
    let (_, line) = info.split_once(&format!("cmdstat_{command}:")).expect("it was called");
    let field = line.split(',').find_map(|field| field.strip_prefix("usec="));
    field.and_then(|field| field.parse().ok()).expect("a number")
}

#[test]
fn a_slow_script_is_logged_at_its_node_and_at_the_leader_and_its_neighbors_are_not() {
    let mut three = with_clocks();
    assert_eq!(three.ask(1, &format!("SET a 1\r\n{SLOW}\r\nSET b 1")), "+OK :1 +OK");
    assert_eq!([0, 1, 2].map(|node| three.ask(node, "SLOWLOG LEN")), [":1", ":1", ":0"]);
    let [leader, follower] = [0, 1].map(|node| three.ask(node, "SLOWLOG GET"));
    assert!(leader.contains(" EVAL ") && leader.contains("(forwarded)"), "{leader}");
    assert!(follower.contains(" EVAL ") && !follower.contains("(forwarded)"), "{follower}");
    assert!((19_900..25_000).contains(&micros(&mut three, 1, "eval")));
    assert_eq!(micros(&mut three, 1, "set"), 2);
    assert!(micros(&mut three, 0, "incr") > 0, "the leader has run the script");
    let report = three.ask(1, "LATENCY DOCTOR");
    assert!(report.starts_with("Most time went to executing commands."), "{report}");
}

#[test]
fn the_slow_command_of_a_transaction_is_logged_in_place_of_exec() {
    for node in [0, 1] {
        let mut three = with_clocks();
        three.ask(node, &format!("MULTI\r\nSET a 1\r\n{SLOW}\r\nEXEC"));
        let log = three.ask(node, "SLOWLOG GET");
        assert!(log.contains(" EVAL ") && !log.contains("EXEC") && !log.contains("SET"), "{log}");
        let [set, eval, exec] = ["set", "eval", "exec"].map(|name| micros(&mut three, node, name));
        assert!(set == 1 && eval >= 19_900 && exec >= eval, "{set} {eval} {exec}");
    }
}

#[test]
fn blocked_time_is_neither_execution_nor_a_delay() {
    let mut three = with_clocks();
    assert_eq!(three.ask(1, "CONFIG SET latency-monitor-threshold 50"), "+OK");
    let client = three.wait(1, "BLPOP jobs 0");
    three.cluster.advance(Millis(500));
    assert_eq!(three.ask(0, "RPUSH jobs a"), ":1");
    assert_eq!(three.heard(client, 10), "jobs a");
    assert_eq!(three.ask(1, "SLOWLOG LEN\r\nLATENCY LATEST"), ":0");
    assert!(micros(&mut three, 1, "blpop") < 10);
}

/// Returns what LATENCY DOCTOR says at `node` after `hold` has kept a write of its client waiting for 250 ms.
fn report_after(node: usize, hold: impl Fn(&mut Three)) -> String {
    let mut three = with_clocks();
    hold(&mut three);
    let client = three.wait(node, "SET a 1");
    three.cluster.advance(Millis(250));
    three.nodes.into_iter().for_each(|node| three.cluster.stall_disk(node, false));
    three.cluster.heal();
    assert_eq!(three.heard(client, 10), "+OK");
    assert_eq!(three.ask(node, "SLOWLOG LEN"), ":0");
    assert!(three.ask(node, "STATUSJSON").contains(r#""command":"SET""#), "it is listed in `slow`");
    three.ask(node, "LATENCY DOCTOR")
}

#[test]
fn the_disks_of_other_members_are_told_from_the_network() {
    for node in [0, 1] {
        let report = report_after(node, |three| {
            let others = (0..3).filter(|other| *other != node);
            others.for_each(|other| three.cluster.stall_disk(three.nodes[other], true));
        });
        assert!(report.starts_with("Most time went to waiting for the disk."), "{report}");
        let report = report_after(node, |three| three.isolate(0));
        assert!(report.starts_with("Most time went to waiting for a majority."), "{report}");
    }
}

#[test]
fn monitor_shows_the_commands_of_a_script_once() {
    let mut three = Three::new();
    let [leader, follower] = [0, 1].map(|node| three.client(node, "MONITOR", "+OK"));
    // The follower starts this script, and leaves it to the leader when it writes.
    three.ask(1, "EVAL \"redis.call('time') redis.call('set', 'k', 'v')\" 0");
    let shown = three.heard(leader, 10);
    assert_eq!(shown.matches(r#"[0 lua] "time""#).count(), 1, "{shown}");
    assert!(shown.ends_with(r#"[0 lua] "set" "k" "v""#), "{shown}");
    assert!(!three.heard(follower, 10).contains("lua]"));
}

#[test]
fn the_slow_log_shortens_requests_as_redis_does() {
    let mut three = Three::new();
    let client = three.client(0, "CONFIG SET slowlog-log-slower-than 0", "+OK");
    three.say(client, &format!("SADD {} {}", "k".repeat(130), "m ".repeat(40)));
    let log = three.say(client, "SLOWLOG GET 1");
    let (key, members) = ("k".repeat(128), "m ".repeat(29));
    let shown = format!("SADD {key}... (2 more bytes) {members}... (11 more arguments)");
    assert!(log.contains(&shown), "{log}");
}
