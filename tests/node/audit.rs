//! The audit trail, as the JSON log of nodes in memory shows it.

use std::{cell::RefCell, io, sync::Once};

use base::time::Millis;
use serde_json::Value;

use crate::{stage::Stage, three::Three};

thread_local! {
    static LOG: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Writes to the log of the current test.
struct TestLog;

impl io::Write for TestLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn start_logging() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let format = tracing_subscriber::fmt().json().flatten_event(true);
        format.with_env_filter("quorate::audit=info").with_writer(|| TestLog).init();
    });
    LOG.take();
}

/// Returns these fields of each line with `message` since the last call, separated by `|`.
fn lines(message: &str, fields: &[&str]) -> Vec<String> {
    let log = String::from_utf8(LOG.take()).expect("the log is text");
    let events = log.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let shown = |event: Value| {
        let values = fields.iter().filter_map(|field| event.get(field));
        let values =
            values.map(|value| value.as_str().map_or_else(|| value.to_string(), Into::into));
        Vec::from_iter(values).join("|")
    };
    events.filter(|event| event["message"] == message).map(shown).collect()
}

fn requests() -> Vec<String> {
    lines("request", &["command", "db", "outcome", "error", "user"])
}

fn flushes() -> Vec<String> {
    lines("flush committed", &["command", "db", "user", "name"])
}

#[test]
fn each_request_is_logged_once_with_its_outcome() {
    start_logging();
    let mut three = Three::new();
    for node in [0, 1] {
        for (sent, logged) in [
            ("SET k v\r\nCONFIG GET timeout", &[][..]),
            ("FLUSHALL", &["FLUSHALL|0|done|default"]),
            ("SELECT 1001\r\nFLUSHDB", &["FLUSHDB|1001|done|default"]),
            ("SELECT 1002\r\nFLUSHDB", &["FLUSHDB|1002|done|default"]),
            (
                "SWAPDB 0 99\r\nGET k\r\nSWAPDB 0 3",
                &["SWAPDB 0 99|0|refused|ERR|default", "SWAPDB 0 3|0|done|default"],
            ),
            ("CONFIG SET timeout 500", &["CONFIG SET timeout 500|0|done|default"]),
            ("MEMBERS REMOVE x", &["MEMBERS REMOVE x|0|refused|ERR|default"]),
            ("MULTI\r\nFLUSHDB\r\nDISCARD", &[]),
            ("MULTI\r\nFLUSHDB\r\nNOSUCH\r\nEXEC", &["FLUSHDB|0|refused|EXECABORT|default"]),
            (
                "WATCH k\r\nSET k w\r\nMULTI\r\nFLUSHDB\r\nEXEC",
                &["FLUSHDB|0|refused|WATCH|default"],
            ),
            (
                "MULTI\r\nSCRIPT FLUSH\r\nSELECT 4\r\nFLUSHDB x\r\nFLUSHDB\r\nEXEC",
                &[
                    "FLUSHDB x|4|refused|ERR|default",
                    "FLUSHDB|4|done|default",
                    "SCRIPT FLUSH|4|done|default",
                ],
            ),
        ] {
            three.ask(node, sent);
            three.cluster.advance(Millis(500));
            assert_eq!(requests(), logged, "{sent}");
        }
    }
}

#[test]
fn a_denied_request_is_logged_unless_its_client_has_not_logged_in() {
    start_logging();
    let mut three = Three::new();
    three.ask(1, "ACL SETUSER bob on >hunter2 +get\r\nCONFIG SET requirepass hunter3");
    three.cluster.advance(Millis(500));
    let changes = [
        "ACL SETUSER bob on >(redacted) +get|0|done|default",
        "CONFIG SET requirepass (redacted)|0|done|default",
    ];
    assert_eq!(requests(), changes);
    assert!(three.ask(2, "FLUSHALL").starts_with("-NOAUTH"));
    assert!(three.ask(2, "AUTH bob hunter2\r\nFLUSHALL").starts_with("+OK -NOPERM"));
    assert_eq!(requests(), ["FLUSHALL|0|refused|NOPERM|bob"]);
}

#[test]
fn a_flush_whose_client_is_gone_is_in_doubt_until_it_is_committed() {
    start_logging();
    let mut three = Three::new();
    three.nodes.into_iter().for_each(|node| three.cluster.stall_disk(node, true));
    let client = three.wait(1, "FLUSHDB");
    three.cluster.advance(Millis(10));
    assert!(LOG.with_borrow(Vec::is_empty));
    three.cluster.cut_client(client);
    three.cluster.advance(Millis(10));
    assert_eq!(requests(), ["FLUSHDB|0|in doubt|default"]);
    three.nodes.into_iter().for_each(|node| three.cluster.stall_disk(node, false));
    three.cluster.advance(Millis(1000));
    assert_eq!(flushes(), ["FLUSHDB|0|default|"; 3]);
}

#[test]
fn every_member_logs_the_flush_of_a_script_unless_it_is_undone() {
    start_logging();
    let mut three = Three::new();
    let script = "EVAL \"redis.call('select', 5) redis.call('flushdb') return ARGV[1] + 1\" 0";
    for node in [0, 1] {
        assert_eq!(three.ask(node, &format!("CLIENT SETNAME job\r\n{script} 1")), "+OK :2");
        assert!(three.ask(node, &format!("{script} x")).starts_with("-ERR"));
        three.cluster.advance(Millis(1000));
        assert_eq!(flushes(), ["FLUSHDB|5|default|job"; 3]);
    }
}

#[test]
fn a_flush_that_a_deposed_leader_undoes_is_not_logged_as_committed() {
    start_logging();
    let mut three = Three::new();
    three.isolate(0);
    let client = three.wait(0, "FLUSHDB");
    assert!(three.heard(client, 20_000).starts_with('-'));
    assert_eq!(three.ask(1, "SET k v"), "+OK");
    three.cluster.heal();
    three.cluster.advance(Millis(5000));
    assert_eq!(three.ask(0, "GET k"), "v");
    assert_eq!(flushes(), [""; 0]);
}

#[test]
fn the_members_of_all_shards_learn_who_has_flushed() {
    start_logging();
    let mut stage = Stage::balanced(2, 3);
    let node = stage.followers(1)[0];
    let client = stage.send(node, "CLIENT SETNAME job;FLUSHALL");
    stage.run(2000);
    assert_eq!(stage.heard(client), "+OK +OK");
    assert_eq!(flushes(), ["FLUSHALL|default|job"; 6]);
}
