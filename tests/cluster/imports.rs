//! `quorate import` of RDB files and of a running Redis.

use std::fs;

use serde_json::json;

use super::{
    backups::{PROGRAM, address, json_of, path, visible_strings},
    common::{Nodes, installed, private_file, quorate, run_with_input},
    copies::run,
    differential::node_and_redis,
    directory::expect_refusal,
    formats::{Strings, all_strings, fixture},
};

#[test]
fn a_file_is_checked_and_then_imported() {
    let nodes = Nodes::start(1);
    let (file, list, to) = (path(&nodes, "dump.rdb"), path(&nodes, "list"), address(&nodes));
    let good = fs::read(fixture("rdb/redis-8.8")).unwrap();
    let mut changed = good.clone();
    changed[good.windows(5).position(|part| part == b"hello").unwrap()] = b'j';
    for (bytes, why) in [
        (&changed[..], "checksum does not match; nothing was imported"),
        (&good[..good.len() - 1], "cut off"),
        (b"REDIS0099\x63", "unknown type 99"),
        (&fs::read(fixture("rdb/valkey-9.1-importing")).unwrap(), "only some of their keys"),
        (b"", "is not an RDB file"),
    ] {
        fs::write(&file, bytes).unwrap();
        expect_refusal(&quorate(&["import", &file, "--to", &to]), 2, &[why]);
    }
    fs::write(&file, b"REDIS0015\xff\0\0\0\0\0\0\0\0").unwrap();
    assert!(run(&["import", &file, "--dry-run"]).stderr.contains("newer than quorate knows"));
    fs::write(&file, b"REDIS0004\xfd\x01\x00\x00\x00\x00\x01k\x01v\xff").unwrap();
    let old = run(&["import", &file, "--to", &to]);
    assert!(old.stdout.contains("expired: 1 key") && old.stderr.contains("has no checksum"));
    fs::write(&file, &good).unwrap();
    expect_refusal(&quorate(&["import", &file, "--to", &to, "--db", "0,5"]), 2, &["twice"]);
    let told = run(&["import", &file, "--to", &to, "--dry-run", "--left-out", &list]).stdout;
    for part in ["importable  23 keys", "type array: 2 keys", "libraries   1"] {
        assert!(told.contains(part), "no {part} in {told}");
    }
    let list = fs::read_to_string(list).unwrap();
    assert!(list.lines().count() == 3 && list.contains("0\ttype module\tmodule:vectors\n"));
    let told = run(&["import", &file, "--dry-run", "--db", "0=2"]).stdout;
    for part in
        [r"list:\x1b[2J", "type set for database 2: 3 keys", "database 5 not in --db: 1 key"]
    {
        assert!(told.contains(part), "no {part} in {told}");
    }
    assert_eq!(visible_strings(&nodes), Strings::new());
    run_with_input(PROGRAM, &["import", "-", "--to", &to, "--db", "0,5=2"], &good);
    assert_eq!(visible_strings(&nodes), all_strings(2));
    for (flag, why) in [("5=16", "from 0 to 15"), ("0=1,5=quorum", "twice")] {
        expect_refusal(&quorate(&["import", &file, "--to", &to, "--db", flag]), 2, &[why]);
    }
    for fifth in [5, 15] {
        assert_eq!(nodes.client(0).ask("FLUSHALL"), "OK");
        run(&["import", &file, "--to", &to, "--db", &format!("0,5={fifth}")]);
        assert_eq!(visible_strings(&nodes), all_strings(fifth));
    }
}

#[test]
fn a_running_redis_is_imported() {
    if !installed("redis-server") {
        return;
    }
    let (nodes, port, _redis) = node_and_redis();
    let more = "SETRANGE huge 16777216 x\nSELECT 7\nDEBUG POPULATE 2500\n\
                ACL SETUSER old on >sesame ~* +@all -pexpiretime\nCONFIG SET requirepass sesame\n";
    let commands = [include_str!("all_types.txt"), more].concat();
    run_with_input("redis-cli", &["-p", &port.to_string()], commands.as_bytes());
    let (to, url) = (address(&nodes), |start: &str| format!("{start}127.0.0.1:{port}"));
    for (start, code) in [("redis://", 1), ("redis://:guessed@", 1), ("redis:/:guessed@", 2)] {
        let refused = quorate(&["import", &url(start), "--to", &to]);
        expect_refusal(&refused, code, &[if code == 1 { "--source-password-file" } else { "bad" }]);
        assert!(!refused.stderr.contains("guessed"), "{}", refused.stderr);
    }
    let told = json_of(&["import", &url("redis://:sesame@"), "--to", &to, "--db", "0,5=quorum"]);
    assert_eq!(visible_strings(&nodes), all_strings(1));
    assert_eq!(told["left_out"]["too large"], json!({ "keys": 1, "examples": ["huge"] }));
    assert_eq!(nodes.client(0).ask("SCARD set:large"), "3");
    assert_eq!(told["left_out"]["database 7 not in --db"]["keys"], 2500);
    assert!(!told.to_string().contains("sesame"));

    let mut client = nodes.client(0);
    assert_eq!(client.ask("FLUSHALL"), "OK");
    let password = private_file(nodes.data.path(), "password", "sesame\n");
    for db in [0, 7] {
        let source = format!("{}/{db}", url("redis://"));
        run(&[
            "import",
            &source,
            "--to",
            &to,
            "--source-user",
            "old",
            "--source-password-file",
            &password,
        ]);
    }
    assert_eq!(client.ask("DBSIZE"), "2522");
    // The expiry is read with PTTL, so it is off by the duration of that request.
    assert!(client.ask("PEXPIRETIME expiring").starts_with("4102444"));
}

#[test]
fn a_dry_run_asks_the_cluster_which_databases_are_strong() {
    let nodes = Nodes::start_with(1, &["--strong-databases", "all"]);
    let file = fixture("rdb/redis-8.8");
    let args = ["import", &file, "--dry-run", "--db", "0=2", "--to", &address(&nodes)];
    let told = run(&args).stdout;
    assert!(told.contains("importable") && !told.contains("for database 2"), "{told}");
    assert!(run(&args[..5]).stdout.contains("type set for database 2"));
    assert!(!nodes.client(0).info("keyspace").contains("keys="), "nothing is written");
}
