//! Exit code 0 means that nothing is missing: evicted keys, `--strict`, lost output and cancelled changes.

use std::{
    fs::{self, File},
    io,
    process::{Command, Stdio},
};

use serde_json::Value as Json;

use super::cut_over::{Redis, ask, url};
use crate::{
    backups::{PROGRAM, address, json_of, path},
    common::{Nodes, Outcome, Process, free_ports, installed, quorate, wait_until},
    copies::run,
    directory::expect_refusal,
    formats::fixture,
    shard_backups::{add, sharded},
};

const CACHE: [&str; 4] = ["--max-memory", "4mb", "--eviction-policy", "allkeys-lru"];

/// Writes `count` keys of 1,000 bytes. `options` are those of SET.
fn fill(nodes: &Nodes, prefix: &str, count: u64, options: &str) {
    let value = "x".repeat(1000);
    let requests =
        Vec::from_iter((0..count).map(|n| format!("SET {prefix}{n} {value} {options}\n")));
    assert!(nodes.client(0).pipeline(&requests).iter().all(|reply| reply == "OK"));
}

/// Runs a command that writes `count` keys. It must fail, and count exactly those that `target` lacks.
fn expect_evictions(args: &[&str], count: u64, target: &Nodes) {
    let outcome = quorate(&[args, &["--json"]].concat());
    expect_refusal(&outcome, 1, &["evicted", "database 0, key k"]);
    let report: Json = serde_json::from_str(&outcome.stdout).expect("only JSON");
    let present: u64 = target.client(0).ask("DBSIZE").parse().expect("a number");
    assert_eq!(report["evicted"], count - present);
    assert_eq!(report["complete"], false);
}

/// Runs a command that succeeds, and fails with `--strict` for the reason `why`.
fn expect_skip(args: &[&str], why: &str) {
    run(args);
    expect_refusal(&quorate(&[args, &["--strict"]].concat()), 1, &["--strict", why]);
}

fn run_with(args: &[&str], input: impl Into<Stdio>, output: impl Into<Stdio>) -> Outcome {
    let mut command = Command::new("timeout");
    command.args(["30", PROGRAM]).args(args).stdin(input).stdout(output);
    let output = command.output().expect("timeout is installed");
    let stderr = String::from_utf8(output.stderr).expect("text");
    Outcome { code: output.status.code(), stdout: String::new(), stderr }
}

#[test]
fn an_import_or_restore_fails_if_the_leader_evicts_its_keys() {
    let (source, target) = (Nodes::start(1), Nodes::start_with(3, &CACHE));
    fill(&source, "k", 5000, "");
    let (from, file) = (address(&source), path(&source, "backup"));
    run(&["backup", "--from", &from, &file]);
    let follower = format!("127.0.0.1:{}", target.ports[(target.leader() + 1) % 3]);
    expect_evictions(&["import", &from, "--to", &follower], 5000, &target);
    expect_evictions(&["restore", &file, "--to", &follower], 5000, &target);

    assert_eq!(target.client(0).ask("ACL SETUSER mover on >sesame ~* +@read +@write"), "OK");
    target.client(0).wait_for("AUTH mover sesame", "OK");
    let without_info = format!("redis://mover:sesame@{}", address(&target));
    expect_evictions(&["restore", &file, "--to", &without_info], 5000, &target);
}

#[test]
fn a_resumed_run_reports_the_keys_that_the_interrupted_one_lost() {
    let source = Nodes::start(1);
    // Keys that expire don't serve as the sample by which a resumed run recognises its cluster.
    let mut bytes = b"REDIS0009".to_vec();
    for n in 0..5000 {
        let (end_ms, key) = ((1_u64 << 42).to_le_bytes(), format!("\0\x05k{n:04}"));
        bytes.extend([&b"\xfc"[..], &end_ms, key.as_bytes(), b"\x43\xe8", &[b'x'; 1000]].concat());
    }
    bytes.extend(b"\xfe\x03\0\x04last\x01v\xff\0\0\0\0\0\0\0\0");
    let (rdb, backup) = (path(&source, "dump.rdb"), path(&source, "backup"));
    fs::write(&rdb, bytes).unwrap();
    run(&["import", &rdb, "--to", &address(&source)]);
    run(&["backup", "--from", &address(&source), &backup]);

    for (command, file, policy) in [
        ("import", &rdb, "allkeys-lru"),
        ("import", &rdb, "noeviction"),
        ("restore", &backup, "noeviction"),
    ] {
        let target = Nodes::start_with(1, &CACHE);
        let (mut client, to) = (target.client(0), address(&target));
        assert_eq!(client.ask("ACL SETUSER some on >word +@all ~k*"), "OK");
        let refused = quorate(&[command, file, "--to", &format!("redis://some:word@{to}")]);
        expect_refusal(&refused, 1, &["database 3, key last: NOPERM", "has evicted"]);
        assert_eq!(
            client.ask(&format!("CONFIG SET maxmemory 1gb maxmemory-policy {policy}")),
            "OK"
        );
        let resume = [command, file, "--to", &to, "--resume"];
        expect_evictions(&resume, 5000, &target);
        run(&resume);
        assert_eq!(client.ask("DBSIZE"), "5000", "the run after that starts over");
    }
}

#[test]
fn status_needs_no_other_permission() {
    let nodes = Nodes::start(1);
    assert_eq!(nodes.client(0).ask("ACL SETUSER some on >word +status"), "OK");
    run(&["status", &format!("redis://some:word@{}", address(&nodes))]);
}

#[test]
fn evictions_in_another_shard_are_noticed() {
    let (source, first, second) = (Nodes::start(1), Nodes::start(1), Nodes::start_with(1, &CACHE));
    add(&first, &second, 2);
    fill(&source, "k", 10_000, "");
    expect_evictions(&["import", &address(&source), "--to", &address(&first)], 10_000, &first);
}

#[test]
fn the_eviction_of_other_keys_is_no_failure() {
    let (source, target) = (Nodes::start(1), Nodes::start_with(1, &CACHE));
    assert_eq!(target.client(0).ask("CONFIG SET maxmemory-policy volatile-lru"), "OK");
    fill(&target, "old", 3000, "EX 1000");
    fill(&source, "k", 2000, "");
    assert_eq!(json_of(&["import", &address(&source), "--to", &address(&target)])["evicted"], 0);
    assert!(!target.client(0).info("stats").contains("evicted_keys:0"));
}

#[test]
fn an_import_fails_on_what_no_flag_excludes() {
    let nodes = Nodes::start(1);
    let (to, file) = (address(&nodes), fixture("rdb/redis-8.8"));
    for target in [&["--to", &to][..], &["--dry-run"]] {
        let import = [&["import", &file], target].concat();
        expect_refusal(&quorate(&import), 1, &["3 keys left out"]);
        run(&[&import[..], &["--skip-unsupported"]].concat());
    }
    run(&["import", &file, "--to", &to, "--strict", "--db", "5", "--skip-functions"]);
    let expired = path(&nodes, "expired.rdb");
    fs::write(&expired, b"REDIS0004\xfd\x01\x00\x00\x00\x00\x01k\x01v\xff").unwrap();
    run(&["import", &expired, "--to", &to, "--strict"]);
    let both = quorate(&["import", &to, "--to", &to, "--follow", "--skip-unsupported", "--strict"]);
    expect_refusal(&both, 2, &["cannot be used with"]);
    if !installed("redis-server") {
        return;
    }
    let redis = Redis::start("user admin on >old ~* +@all\nuser reader on >sesame ~* +@read");
    let import = ["import", &url(redis.port), "--to", &to];
    ask(redis.port, "SET a 1").unwrap();
    run(&[&import[..], &["--strict", "--copy-users"]].concat());
    ask(redis.port, "ACL SETUSER admin >new").unwrap();
    expect_skip(&[&import[..], &["--copy-users"]].concat(), "user admin is not copied");
    let reader = format!("redis://reader:sesame@127.0.0.1:{}", redis.port);
    expect_skip(&["import", &reader, "--to", &to, "--db", "0"], "refuses INFO");
    ask(redis.port, "MOVE a 1").unwrap();
    run(&[&import[..], &["--strict"]].concat());
}

#[test]
fn strict_backups_and_restores_fail_on_missing_shards_and_users() {
    let [first, _second] = sharded(&[]);
    let (at, whole, part) = (address(&first), path(&first, "whole"), path(&first, "part"));
    assert_eq!(first.client(0).ask("ACL SETUSER app on"), "OK");
    assert_eq!(first.client(0).ask("RPUSH jobs 1"), "1");
    run(&["backup", "--from", &at, &whole, "--with-users", "--strict"]);
    let restore = ["restore", &whole, "--to", &at];
    expect_skip(&restore, "users");
    run(&[&restore[..], &["--skip-users", "--strict"]].concat());
    let into_level = quorate(&[&restore[..], &["--dry-run", "--into-db", "eventual"]].concat());
    expect_refusal(&into_level, 1, &["would refuse 1 key"]);

    let directory = first.directory(0).display().to_string();
    expect_refusal(&quorate(&["backup", &directory, &part, "--strict"]), 1, &["only a part"]);
    expect_skip(&["restore", &part, "--to", &at], "only a part");
    for flag in ["--data", "--rdb"] {
        let outcome = quorate(&["restore", &part, flag, &path(&first, flag), "--strict"]);
        expect_refusal(&outcome, 1, &["--strict"]);
    }
}

#[test]
fn strict_reports_fail_on_missing_nodes_and_events() {
    let mut nodes = Nodes::start(3);
    let (at, down) = (address(&nodes), nodes.ports[2].to_string());
    for request in ["SET a 1", "SET a 2"] {
        assert_eq!(nodes.client(0).ask(request), "OK");
    }
    run(&["history", "--from", &at, "--match", "a", "--strict"]);
    expect_skip(&["history", "--from", &at, "--match", "a", "--limit", "1"], "left out: 1");
    run(&["compare", &at, &down, "--strict"]);
    run(&["shards", "cross-slot", "--at", &at, "--strict"]);
    nodes.kill(2);
    nodes.client(0).wait_for("SET a 3", "OK");
    expect_skip(&["shards", "cross-slot", "--at", &at], &down);
    expect_skip(&["bench", &at, &down, "--requests", "10", "--keys", "10"], &down);
}

#[test]
fn a_strict_comparison_fails_on_keys_that_keep_changing() {
    let sides = [Nodes::start(1), Nodes::start(1)];
    let mut clients = sides.each_ref().map(|side| side.client(0));
    let mut change = || [clients[0].ask("INCR count"), clients[1].ask("DECR count")];
    change();
    let args = ["compare", &address(&sides[0]), &address(&sides[1]), "--strict"];
    let mut compare = Process::start(&args.map(str::to_owned));
    wait_until("a comparison", || {
        change();
        !compare.is_running()
    });
    assert_eq!(compare.wait().code(), Some(2));
    wait_until("the reason", || compare.logged().contains("kept changing: 1"));
    let last_line = "\nundecided: 1 kept changing, and the rest is equal\n";
    wait_until("the last line", || compare.printed().ends_with(last_line));
}

#[test]
fn output_that_is_lost_is_a_failure() {
    let nodes = Nodes::start(1);
    let at = address(&nodes);
    for args in [&["completions", "bash"][..], &["status", &at, "--json"], &["cli", &at, "PING"]] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        expect_refusal(&run_with(args, Stdio::null(), full), 3, &["standard output"]);
        let (_, closed) = io::pipe().unwrap();
        assert_eq!(run_with(args, Stdio::null(), closed).code, Some(0));
    }
}

#[test]
fn cli_fails_if_commands_of_its_input_are_not_executed() {
    let nodes = Nodes::start(1);
    let (at, file) = (address(&nodes), path(&nodes, "commands"));
    let run_file = |text: &str| {
        fs::write(&file, text).unwrap();
        let (_, closed) = io::pipe().unwrap();
        run_with(&["cli", &at], File::open(&file).unwrap(), closed)
    };
    assert_eq!(run_file("MULTI\nSET a 1\nEXEC\n").code, Some(0));
    expect_refusal(&run_file("MULTI\nSET a 2\n"), 1, &["without EXEC"]);
    expect_refusal(&run_file("PING\nNONSENSE\n"), 1, &["1 of 2 commands failed"]);
    let cut = run_file(&"INCR count\n".repeat(50_000));
    expect_refusal(&cut, 1, &[&format!("first {} commands", nodes.client(0).ask("GET count"))]);
}

#[test]
fn waiting_for_a_change_of_members_fails_if_it_is_cancelled() {
    let nodes = Nodes::start(3);
    let (at, absent) = (address(&nodes), format!("localhost:{}", free_ports(1)[0]));
    for change in [&["add", &absent][..], &["replace", "2", "--with", &absent]] {
        let mut command = Command::new(PROGRAM);
        command.arg("members").args(change).args(["--at", &at, "--wait"]);
        let mut waiting = Process::spawn(command);
        wait_until("a change", || !json_of(&["members", &at])["change"].is_null());
        run(&["members", "stop", "--at", &at, "--wait"]);
        assert_eq!(waiting.wait().code(), Some(2));
        wait_until("the reason", || waiting.logged().contains("cancelled"));
    }
}
