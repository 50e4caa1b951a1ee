//! Streams with idempotent producers and released entries, in files, in the tools, and on the way to and from Redis.
//!
//! The fixtures have the data of `FILL`, and must not change. `format-12-directory.tar.gz` has the first three commands
//! in its checkpoint, and the others in its log. `fuzz/seeds/backup/format-12` is its backup.

use std::fs;

use super::{
    backups::{address, json_of, path},
    common::{Nodes, installed, program_in, wait_until},
    copies::run,
    formats::{fixture, start_on_packed},
    slow::{
        cut_over::{Redis, ask, text, url, wait_for_copy},
        import_follow::follow,
        standby::standby_of,
    },
};

/// The IDs lie in the year 2255, so that `*` is predictable and no idempotent ID expires.
const FILL: &str = "XADD jobs 9000000000000-0 f v; XCFGSET jobs IDMP-DURATION 3600; XADD jobs IDMP shop 7 * f v; \
    XGROUP CREATE jobs g 0; XREADGROUP GROUP g ann STREAMS jobs >; \
    XNACK jobs g FAIL IDS 2 9000000000000-1 9000000000000-0; XADD jobs IDMPAUTO till * g w; \
    XADD later 9000000000000-0 f v; XADD later IDMP shop 7 MAXLEN 0 * f v";

fn send(port: u16, requests: &str) {
    requests.split("; ").for_each(|request| drop(ask(port, request).expect(request)));
}

/// Returns the strings and numbers of a reply, separated by spaces.
fn flat(port: u16, request: &str) -> String {
    fn words(reply: redis::Value) -> Vec<String> {
        match reply {
            redis::Value::Array(all) => all.into_iter().flat_map(words).collect(),
            redis::Value::BulkString(bytes) => vec![String::from_utf8_lossy(&bytes).into_owned()],
            redis::Value::Int(number) => vec![number.to_string()],
            other => vec![format!("{other:?}")],
        }
    }
    words(ask(port, request).expect(request)).join(" ")
}

/// Checks that a server which takes writes has the data of `FILL`. It then has one released entry less.
#[track_caller]
fn expect_filled(port: u16) {
    assert!(flat(port, "XINFO STREAM jobs").contains("idmp-duration 3600"));
    let resent = ["jobs IDMP shop 7 * f v", "jobs IDMPAUTO till * g w", "later IDMP shop 7 * f v"];
    assert_eq!(
        resent.map(|words| flat(port, &format!("XADD {words}"))),
        ["9000000000000-1", "9000000000000-2", "9000000000000-1"]
    );
    assert_eq!(flat(port, "XPENDING jobs g - + 9"), "9000000000000-0  -1 1 9000000000000-1  -1 1");
    let claimed = flat(port, "XREADGROUP GROUP g bob CLAIM 60000 COUNT 1 STREAMS jobs >");
    assert!(claimed.starts_with("jobs 9000000000000-1 "), "{claimed}");
}

fn identity_format(nodes: &Nodes) -> String {
    let identity = fs::read_to_string(nodes.directory(0).join("identity")).expect("an identity");
    identity.lines().next().expect("a title").replace("quorate identity ", "")
}

#[test]
fn a_directory_of_format_12_is_verified_and_opened() {
    expect_filled(start_on_packed("format-12-directory.tar.gz", 12).ports[0]);
}

mod slow {
    use super::*;

    #[test]
    fn only_an_extended_stream_raises_the_formats() {
        let nodes = Nodes::start(1);
        let format_of_backup = |name| {
            run(&["backup", "--from", &address(&nodes), &path(&nodes, name)]);
            json_of(&["verify", &path(&nodes, name)])["format"].clone()
        };
        send(nodes.ports[0], "XADD plain * f v; XCFGSET plain IDMP-MAXSIZE 100");
        assert!(format_of_backup("before") == 4 && identity_format(&nodes) == "11");
        send(nodes.ports[0], FILL);
        assert_eq!(format_of_backup("after"), 12);
        wait_until("format 12", || identity_format(&nodes) == "12");
    }

    #[test]
    fn a_backup_of_format_12_is_restored_in_every_way() {
        let (file, mut new) = (fixture("backup/format-12"), Nodes::prepare(1, &[]));
        run(&["restore", &file, "--data", &new.directory(0).display().to_string()]);
        let checkpoint = fs::read(new.directory(0).join("checkpoint-0000000000000001")).unwrap();
        assert!(checkpoint.starts_with(b"quorachk\x05\0"), "release 0.4.0 must refuse it");
        new.start_all();
        expect_filled(new.ports[0]);

        let (dump, to) = (path(&new, "dump.rdb"), address(&new));
        run(&["restore", &file, "--to", &to]);
        expect_filled(new.ports[0]);
        run(&["restore", &file, "--rdb", &dump]);
        assert!(fs::read(&dump).unwrap().starts_with(b"REDIS0014"));
        run(&["import", &dump, "--to", &to, "--replace-all", "--strict"]);
        expect_filled(new.ports[0]);
    }

    #[test]
    fn an_undo_brings_them_back() {
        let nodes = Nodes::start(1);
        send(nodes.ports[0], &format!("{FILL}; FLUSHALL"));
        assert_eq!(json_of(&["undo", &address(&nodes), "--yes", "--strict"])["restored"], 2);
        expect_filled(nodes.ports[0]);
    }

    #[test]
    fn a_standby_gets_them_in_the_copy_and_in_the_stream() {
        for is_in_copy in [true, false] {
            let source = Nodes::start(1);
            send(source.ports[0], if is_in_copy { FILL } else { "SET a 1" });
            let standby = standby_of(&source, 1);
            send(source.ports[0], if is_in_copy { "SET a 1" } else { FILL });
            run(&["promote", &address(&standby)]);
            expect_filled(standby.ports[0]);
        }
    }

    #[test]
    fn they_are_followed_from_redis_in_the_copy_and_in_the_stream() {
        let Some(program) = program_in("QUORATE_REDIS_SERVER") else { return };
        for is_in_copy in [true, false] {
            let (nodes, redis) = (Nodes::start(1), Redis::start_program(&program, ""));
            send(redis.port, if is_in_copy { FILL } else { "SET a 1" });
            let _tool = follow(&url(redis.port), &nodes, &[]);
            wait_for_copy(nodes.ports[0]);
            send(redis.port, if is_in_copy { "SET a 1" } else { FILL });
            send(redis.port, "XADD jobs IDMP shop 7 * f v; SET last 1");
            nodes.wait_for_value("last", "1");
            run(&["compare", &url(redis.port), &address(&nodes), "--strict"]);
            run(&[
                "import",
                &url(redis.port),
                "--cut-over",
                "--to",
                &url(nodes.ports[0]),
                "--max-pause",
                "10s",
            ]);
            expect_filled(nodes.ports[0]);
        }
    }

    /// Starts a replica of `nodes`, which gets `FILL` in its snapshot or afterwards, and then promotes it.
    fn promoted_replica(program: &str, lines: &str, is_in_snapshot: bool) -> Redis {
        let nodes = Nodes::start(1);
        send(nodes.ports[0], if is_in_snapshot { FILL } else { "SET a 1" });
        let lines = format!("replicaof 127.0.0.1 {}\n{lines}", nodes.ports[0]);
        let replica = Redis::start_program(program, &lines);
        replica.wait_for_link();
        send(nodes.ports[0], if is_in_snapshot { "SET a 1" } else { FILL });
        send(nodes.ports[0], "SET last 1");
        wait_until("the last write", || flat(replica.port, "EXISTS last") == "1");
        assert!(text(replica.port, "INFO stats").contains("unexpected_error_replies:0"));
        send(replica.port, "REPLICAOF NO ONE");
        replica
    }

    #[test]
    fn a_recent_replica_gets_them() {
        let Some(program) = program_in("QUORATE_REDIS_SERVER") else { return };
        expect_filled(promoted_replica(&program, "", false).port);
        expect_filled(promoted_replica(&program, "repl-diskless-load swapdb", true).port);
    }

    #[test]
    fn an_older_replica_gets_the_entries_and_can_claim_the_released_ones() {
        let old = installed("redis-server").then(|| "redis-server".to_owned());
        for program in old.into_iter().chain(program_in("QUORATE_VALKEY_SERVER")) {
            for is_in_snapshot in [true, false] {
                let replica = promoted_replica(&program, "", is_in_snapshot);
                assert_eq!(flat(replica.port, "XLEN jobs"), "3");
                let claimed = flat(replica.port, "XAUTOCLAIM jobs g bob 60000 0 JUSTID");
                assert_eq!(claimed, "0-0 9000000000000-0 9000000000000-1");
            }
        }
    }
}
