//! The meter of the requests that a node runs outside the strong databases, and SCRIPT KILL during a search.
//!
//! `src/redis/data/tests/costs` tests the commands of the strong databases.

use std::cell::Cell;

use base::{limits::RequestLimits, running::Running, time::Millis};
use data::command::parameters::Settings;

use crate::stage::Stage;

const LOW: RequestLimits =
    RequestLimits { work_size_max: 256 * 1024, time_max: Millis(1), ..RequestLimits::DEFAULT };

thread_local! {
    static RUNNING: &'static Running = Box::leak(Box::default());
    static KILLS: Cell<usize> = const { Cell::new(0) };
}

fn set_limits(stage: &mut Stage, nodes: usize, requests: RequestLimits) {
    for id in 0..nodes {
        let (node, _) = stage.cluster.drive(id).expect("it runs");
        node.set_settings(Settings { requests, ..*node.settings() });
    }
}

/// A clock that stands still, and kills whatever can be killed when it is read.
fn killing_clock() -> u64 {
    let running = RUNNING.with(|running| *running);
    if let Some(script) = running.script() {
        running.kill(script);
        KILLS.set(KILLS.get() + 1);
    }
    0
}

/// Returns the whole reply to a request in a database.
fn ask(stage: &mut Stage, db: u8, node: usize, request: &str) -> String {
    let client = stage.send_in(db, node, request);
    stage.heard_in_full(client).trim_end().to_owned()
}

#[track_caller]
fn assert_refused(reply: &str, setting: &str) {
    assert!(reply.contains(setting) && reply.ends_with("nothing written"), "{reply:.200}");
}

#[test]
fn databases_1_and_2_have_the_limits_of_memory_and_time() {
    for shards in [1, 2] {
        let stage = &mut Stage::balanced(shards, 1);
        let (name, value) = ("a".repeat(3000), "v".repeat(20_000));
        for db in [1, 2] {
            set_limits(stage, shards, RequestLimits::DEFAULT);
            assert_eq!(ask(stage, db, 0, &format!("SET {name} 1")), "+OK");
            assert_eq!(ask(stage, db, 0, &format!("SET k {value}")), "+OK");
            set_limits(stage, shards, LOW);
            let pattern = format!("*{}b", "a".repeat(1500));
            for request in ["KEYS", "SCAN 0 COUNT 99 MATCH"] {
                // A page of SCAN ends with its shard, so it may take several to reach the key.
                let mut reply = ask(stage, db, 0, &format!("{request} {pattern}"));
                while let Some(cursor) = reply.lines().nth(2).filter(|cursor| *cursor != "0") {
                    reply = ask(stage, db, 0, &format!("SCAN {cursor} COUNT 99 MATCH {pattern}"));
                }
                assert_refused(&reply, "script-timeout");
            }
            for node in 0..shards {
                assert_refused(
                    &ask(stage, db, node, &format!("MGET{}", " k".repeat(50))),
                    "max-process-memory",
                );
            }
            assert!(ask(stage, db, 0, "MGET k k").ends_with(&value));
        }
    }
}

#[test]
fn commands_that_describe_the_server_have_the_limits_too() {
    let stage = &mut Stage::new(1, 1);
    set_limits(stage, 1, RequestLimits { time_max: Millis(99), ..LOW });
    for command in ["INFO", "DOCS"] {
        let request = format!("COMMAND {command}{}", " client".repeat(500));
        assert_refused(&ask(stage, 0, 0, &request), "max-process-memory");
    }
    set_limits(stage, 1, LOW);
    assert_refused(
        &ask(stage, 0, 0, &format!("CONFIG GET{}", " *z".repeat(3000))),
        "script-timeout",
    );
    let request = format!("COMMAND LIST FILTERBY PATTERN {}z", "*".repeat(9000));
    assert_refused(&ask(stage, 0, 0, &request), "script-timeout");
    assert!(ask(stage, 0, 0, "COMMAND INFO get").contains("readonly"));
}

#[test]
fn script_kill_ends_a_search_in_a_transaction_and_the_merge_of_parts() {
    let costly = format!("strlen(timefmt(@n,'{}'))", "%255Y".repeat(200));
    for shards in [1, 2] {
        let stage = &mut Stage::balanced(shards, 1);
        assert_eq!(ask(stage, 0, 0, "FT.CREATE i SCHEMA n NUMERIC"), "+OK");
        stage.run(1000);
        (0..40).for_each(|n| assert_eq!(ask(stage, 0, 0, &format!("HSET doc{n} n {n}")), ":1"));
        let (node, _) = stage.cluster.drive(0).expect("it runs");
        node.set_clock(Some(killing_clock));
        node.set_running(Some(RUNNING.with(|running| *running)));
        // The steps after SORTBY run in the merge.
        let search = format!("FT.AGGREGATE i * SORTBY 1 @n MAX 99 APPLY \"{costly}\" AS x");
        let reply =
            ask(stage, 0, 0, &if shards == 1 { format!("MULTI;{search};EXEC") } else { search });
        assert!(
            reply.ends_with("-ERR Script killed by user with SCRIPT KILL; nothing written"),
            "{reply}"
        );
        assert!((1..=2).contains(&KILLS.take()), "the search went on after the kill");
        assert_eq!(ask(stage, 0, 0, "FT.SEARCH i * LIMIT 0 0"), "*1\r\n:40");
    }
}
