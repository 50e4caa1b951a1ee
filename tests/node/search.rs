//! Search indexes together with users, transactions, expiry, the memory limit and shards.

use std::cell::Cell;

use harness::cluster::Setup;

use crate::stage::{OWN_CLOCKS, Stage};

const CREATE: &str = "FT.CREATE i SCHEMA n NUMERIC t TAG";
const COUNT: &str = "FT.SEARCH i * LIMIT 0 0";
const NAMES: &str = "FT.SEARCH i * NOCONTENT SORTBY n";

fn fill(stage: &mut Stage, count: usize) {
    let requests = Vec::from_iter((1..=count).map(|n| format!("HSET d{n} n {n} t {n}")));
    assert_eq!(stage.ask(0, &requests.join(";")), vec![":2"; count].join(" "));
}

fn memory(stage: &Stage, node: usize) -> u64 {
    stage.cluster.node(node).expect("it is up").tables().memory()
}

#[test]
fn a_search_waits_for_an_index_that_takes_many_turns() {
    let mut stage = Stage::new(1, 3);
    fill(&mut stage, 3000);
    for node in 0..3 {
        assert_eq!(stage.ask(node, &format!("{CREATE};{COUNT};FT.DROPINDEX i")), "+OK :3000 +OK");
    }
    assert_eq!(
        stage.ask(1, &format!("MULTI;{CREATE};{COUNT};EXEC")),
        "+OK +QUEUED +QUEUED +OK :3000"
    );
}

/// Sends requests while an index is being built, and checks that it still grows in small steps. Returns the replies.
fn ask_during_build(mut stage: Stage, requests: &str) -> String {
    fill(&mut stage, 3000);
    let before = memory(&stage, 0);
    stage.send(0, CREATE);
    assert!(stage.run_until(100, |stage| memory(stage, 0) > before));
    let client = stage.send(0, requests);
    let (last, largest_step) = (Cell::new(before), Cell::new(0));
    stage.run_until(100, |stage| {
        let now = memory(stage, 0);
        largest_step.set(largest_step.get().max(now - last.replace(now)));
        false
    });
    assert!(largest_step.get() < (last.get() - before) / 4, "{largest_step:?} of {last:?}");
    stage.heard(client)
}

#[test]
fn a_transaction_does_not_build_an_index_at_once() {
    let replies = ask_during_build(Stage::new(1, 1), &format!("MULTI;{COUNT};EXEC"));
    assert_eq!(replies, "+OK +QUEUED :3000");
}

#[test]
fn a_script_does_not_build_an_index_at_once() {
    let script = "return redis.call('FT.SEARCH', 'i', '*', 'LIMIT', 0, 0)";
    assert_eq!(ask_during_build(Stage::new(1, 1), &format!("EVAL \"{script}\" 0")), ":3000");

    let mut stage = Stage::new(1, 1);
    let hash = stage.ask(0, &format!("SCRIPT LOAD \"{script}\""));
    assert_eq!(ask_during_build(stage, &format!("EVALSHA {hash} 0")), ":3000");

    let mut stage = Stage::new(1, 1);
    let library = format!("#!lua name=l\\nredis.register_function('f', function() {script} end)");
    assert_eq!(stage.ask(0, &format!("FUNCTION LOAD \"{library}\"")), "l");
    assert_eq!(ask_during_build(stage, "FCALL f 0"), ":3000");
}

#[test]
fn errors_without_a_code_are_counted() {
    let mut stage = Stage::new(1, 1);
    assert_eq!(stage.ask(0, "FT.DROPINDEX i"), "-Unknown");
    let info = stage.ask(0, "INFO errorstats commandstats");
    assert!(info.contains("errorstat_ERR:count=1") && info.contains("failed_calls=1"), "{info}");
}

#[test]
fn a_search_without_a_majority_fails() {
    let mut stage = Stage::new(1, 3);
    assert_eq!(stage.ask(0, CREATE), "+OK");
    let leader = stage.leader(0);
    stage.followers(0).into_iter().for_each(|node| stage.kill(node));
    stage.run(3000);
    assert_eq!(stage.ask(leader, COUNT), "-NOREPLICAS");
}

#[test]
fn an_index_follows_undo_expiry_swaps_and_flushes() {
    let mut stage = Stage::new(1, 3);
    fill(&mut stage, 3);
    assert_eq!(stage.ask(0, &format!("{CREATE};FUNCTION FLUSH;FUNCTION LIST")), "+OK +OK");
    for change in ["'DEL', 'd1'", "'HSET', 'd4', 'n', 4", "'FLUSHDB'", "'FT.DROPINDEX', 'i', 'DD'"]
    {
        let script = format!("redis.call({change}) redis.pcall('FT.SEARCH', 'i', '*') error('no')");
        assert_eq!(
            stage.ask(stage.leader(0), &format!("EVAL \"{script}\" 0;{NAMES}")),
            "-ERR :3 d1 d2 d3"
        );
    }
    assert_eq!(stage.ask(1, &format!("SWAPDB 0 3;{COUNT};SWAPDB 0 3;{COUNT}")), "+OK :0 +OK :3");
    assert_eq!(stage.ask(1, "PEXPIRE d1 20;HPEXPIRE d2 20 FIELDS 1 n"), ":1 :1");
    stage.run(20);
    assert_eq!(stage.ask(2, "FT.SEARCH i '@n:[0 9]' NOCONTENT"), ":1 d3");
    assert_eq!(stage.ask(2, "FT._LIST;FLUSHDB;FT._LIST"), "i +OK");
}

#[test]
fn an_index_follows_its_own_clock_through_expiries_that_the_leader_has_not_logged() {
    let mut stage = Stage::of(Setup { timing: OWN_CLOCKS, ..Setup::default() });
    let follower = stage.followers(0)[0];
    fill(&mut stage, 3);
    let expiries = "HEXPIRE d1 5 FIELDS 1 t;HEXPIRE d1 10 FIELDS 1 n;EXPIRE d2 5";
    assert_eq!(stage.ask(follower, &format!("{CREATE};{expiries}")), "+OK :1 :1 :1");
    for (ahead_ms, count) in [(6000, ":2"), (11_000, ":1"), (0, ":3")] {
        stage.cluster.set_clock(follower, ahead_ms);
        assert_eq!(stage.ask(follower, "FT.SEARCH i '@n:[0 9]' LIMIT 0 0"), count);
    }
}

#[test]
fn an_index_counts_toward_the_memory_limit() {
    let mut stage = Stage::new(1, 1);
    fill(&mut stage, 3000);
    let limit = memory(&stage, 0) + 10_000;
    assert_eq!(stage.ask(0, &format!("CONFIG SET maxmemory {limit}")), "+OK");
    assert_eq!(stage.ask(0, &format!("{CREATE};{COUNT}")), "+OK :3000");
    assert_eq!(stage.ask(0, "SET a b"), "-OOM");
    assert_eq!(stage.ask(0, "CONFIG SET maxmemory-policy allkeys-random"), "+OK");
    stage.run(100);
    assert!((limit * 9 / 10..=limit).contains(&memory(&stage, 0)), "{}", memory(&stage, 0));
}

#[test]
fn all_shards_are_searched_and_lose_their_documents_with_the_index() {
    let mut stage = Stage::new(2, 3);
    fill(&mut stage, 8);
    assert_eq!(stage.ask(0, &format!("{CREATE};FT.ALIASADD a i")), "+OK +OK");
    stage.add(1);
    stage.until_owned(3, 3);
    stage.run(1000);
    for node in 0..6 {
        assert_eq!(stage.ask(node, "FT.SEARCH a * NOCONTENT SORTBY n LIMIT 2 3"), ":8 d3 d4 d5");
        let opened = stage.ask(node, "FT.AGGREGATE i * LOAD 1 n SORTBY 1 @n WITHCURSOR COUNT 6");
        let read = format!("FT.CURSOR READ i {}", opened.rsplit(':').next().expect("an ID"));
        assert!(stage.ask(node, &read).ends_with("n 7 n 8 :0"));
    }
    assert!(stage.ask(4, &format!("MULTI;{COUNT};EXEC")).ends_with("-CROSSSLOT"));
    assert_eq!(
        stage.ask(4, "FT.DROPINDEX i DD;DBSIZE;FT._LIST;FT.DROPINDEX i DD"),
        "+OK :4 -Unknown"
    );
    assert_eq!(stage.ask(4, &format!("{CREATE};FLUSHDB;FT._LIST;{CREATE}")), "+OK +OK +OK");
}

#[test]
fn a_forwarded_aggregation_returns_all_rows_instead_of_a_cursor_at_the_leader() {
    let mut stage = Stage::new(1, 3);
    fill(&mut stage, 2);
    assert_eq!(stage.ask(0, CREATE), "+OK");
    let requests =
        "MULTI;HSET d3 n 3;FT.AGGREGATE i * LOAD 1 n SORTBY 1 @n WITHCURSOR COUNT 1;EXEC";
    assert_eq!(
        stage.ask(stage.followers(0)[0], requests),
        "+OK +QUEUED +QUEUED :1 :3 n 1 n 2 n 3 :0"
    );
}

#[test]
fn no_shard_deletes_documents_for_a_user_who_may_not_delete_all() {
    let mut stage = Stage::new(2, 3);
    fill(&mut stage, 8);
    assert_eq!(stage.ask(0, "FT.CREATE i PREFIX 1 d SCHEMA n NUMERIC"), "+OK");
    stage.add(1);
    stage.until_owned(3, 3);
    stage.run(1000);
    for (keys, expected) in [
        ("~d[2-8]", "-NOPERM :8"),
        ("~d ~d1*", "-NOPERM :8"),
        ("%R~d*", "-NOPERM :8"),
        ("~d*", "+OK -i:"),
    ] {
        assert_eq!(stage.ask(0, &format!("ACL SETUSER ann reset on >pw +@search {keys}")), "+OK");
        let dropped = stage.ask(4, "AUTH ann pw;FT.DROPINDEX i DD");
        assert_eq!(
            format!("{dropped} {}", stage.ask(4, COUNT)),
            format!("+OK {expected}"),
            "{keys}"
        );
    }
}

#[test]
fn dropping_an_index_deletes_the_documents_that_only_the_leader_sees_expired() {
    let mut stage = Stage::of(Setup { timing: OWN_CLOCKS, ..Setup::default() });
    let (leader, follower) = (stage.leader(0), stage.followers(0)[0]);
    fill(&mut stage, 3);
    let create = "FT.CREATE i FILTER '@n<3' SCHEMA n NUMERIC";
    let expiries = "EXPIRE d1 5;HEXPIRE d2 5 FIELDS 2 n t;HEXPIRE d3 5 FIELDS 1 t";
    assert_eq!(stage.ask(leader, &format!("{create};{expiries}")), "+OK :1 :1 :1 :1");
    stage.cluster.set_clock(leader, 10_000);
    let client = stage.send(leader, "FT.DROPINDEX i DD");
    stage.cluster.settle();
    stage.cluster.set_clock(leader, 0);
    assert_eq!(stage.heard(client), "+OK");
    assert_eq!(stage.ask(follower, "KEYS d*"), "d3");
}
