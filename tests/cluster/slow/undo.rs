//! `quorate undo`: what comes back, what is left, and that it can be interrupted and repeated.

use std::{process::Command, thread, time::Duration};

use serde_json::{Value as Json, json};

use crate::{
    backups::{address, json_of},
    common::{Client, Nodes, PATIENCE, Process, quorate, wait_until},
    copies::run,
    directory::expect_refusal,
    history::{listed, repeat},
    shard_backups::sharded,
};

fn undo(nodes: &Nodes, flags: &[&str]) -> Json {
    json_of(&[&["undo", &address(nodes), "--yes"], flags].concat())
}

/// Runs an undo that must report keys without their old content. Returns its report and its error.
fn undo_incomplete(nodes: &Nodes, flags: &[&str]) -> (Json, String) {
    let outcome = quorate(&[&["undo", &address(nodes), "--yes", "--json"], flags].concat());
    expect_refusal(&outcome, 1, &["is not back", "--into-db"]);
    (serde_json::from_str(&outcome.stdout).expect("JSON"), outcome.stderr)
}

/// Runs the commands that an error advises.
fn follow_advice(error: &str) {
    for line in error.lines().filter_map(|line| line.trim().strip_prefix("quorate undo")) {
        let script = format!("\"$0\" undo {line}");
        let shell =
            Command::new("sh").args(["-c", &script, env!("CARGO_BIN_EXE_quorate")]).output();
        assert!(shell.as_ref().is_ok_and(|it| it.status.success()), "{line}: {shell:?}");
    }
}

fn latest_event(nodes: &Nodes) -> String {
    undo(nodes, &["--dry-run"])["event"]["name"].as_str().expect("a name").to_owned()
}

/// Returns the numbers of keys that are restored, already back, written since and deleted since.
fn counts(report: &Json) -> [u64; 4] {
    ["restored", "already_back", "written_since", "deleted_since"]
        .map(|name| report[name].as_u64().expect("a count"))
}

/// Sends each request, and checks its reply.
fn check(client: &mut Client, steps: &[(&str, &str)]) {
    for (request, reply) in steps {
        assert_eq!(client.ask(request), *reply, "{request}");
    }
}

/// Runs a command on `key` for each `i` from 1 to `count`. `arguments` is Lua.
fn fill(client: &mut Client, command: &str, key: &str, arguments: &str, count: usize) {
    let script =
        format!("for i = 1, {count} do redis.call('{command}', KEYS[1], {arguments}) end return 1");
    check(client, &[(&format!("EVAL \"{script}\" 1 {key}"), "1")]);
}

fn deletion(prefix: &str, numbers: std::ops::Range<usize>) -> String {
    numbers.fold("DEL".to_owned(), |request, number| format!("{request} {prefix}{number}"))
}

/// Runs an undo that must report similar changes. Returns the numbers of restored and of left keys, and the flags that
/// it advises.
fn undo_part(nodes: &Nodes, flags: &[&str]) -> ([u64; 2], String) {
    let outcome = quorate(&[&["undo", &address(nodes), "--yes", "--json"], flags].concat());
    expect_refusal(&outcome, 1, &["leaves out"]);
    let report: Json = serde_json::from_str(&outcome.stdout).expect("JSON");
    let advice =
        outcome.stderr[outcome.stderr.find("--all").expect("a command")..].replace('\'', "");
    (["restored", "similar"].map(|name| report[name].as_u64().expect("a count")), advice)
}

/// Only the last large batch came back, and the exit code was 0.
#[test]
fn a_deletion_in_batches_is_no_success_until_all_are_undone() {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    repeat(&mut client, "SET user:# v", 400, "OK");
    for batch in [0..50, 50..160, 160..170, 170..300, 300..303] {
        check(&mut client, &[("SET lock v", "OK"), ("DEBUG SLEEP 1.1", "OK")]);
        client.ask(&deletion("user:", batch));
    }
    check(&mut client, &[("SET user:0 new", "OK")]);
    let event = listed(&["--from", &address(&nodes)], 2)["events"][1]["position"].to_string();
    assert_eq!(undo_part(&nodes, &["--event", &event, "--dry-run"]).0, [130, 172]);
    let (numbers, advice) = undo_part(&nodes, &[]);
    assert_eq!(numbers, [130, 172]);
    check(&mut client, &[("DEL lock", "1")]);
    let flags = Vec::from_iter(advice.split_whitespace());
    assert_eq!(counts(&undo(&nodes, &flags)), [172, 130, 1, 0]);
    assert_eq!(counts(&undo(&nodes, &["--event", &event])), [0, 130, 0, 0]);
    check(
        &mut client,
        &[("DBSIZE", "400"), ("GET user:0", "new"), ("DEL user:1", "1"), ("DEL user:399", "1")],
    );
    // Without --until, a key that came back and was deleted again stays deleted.
    assert_eq!(
        counts(&undo(&nodes, &[&flags[..3], &["--match", "user:*"]].concat())),
        [1, 301, 1, 1]
    );
}

/// Revoked tokens came back in place of some carts, whose deletion was too small to be listed.
#[test]
fn a_deletion_that_others_have_followed_is_not_undone_unseen() {
    let nodes = Nodes::start(1);
    let (mut client, node) = (nodes.client(0), address(&nodes));
    repeat(&mut client, "SET token:# v", 500, "OK");
    repeat(&mut client, "SET cart:# v", 40, "OK");
    let (tokens, carts) = (deletion("token:", 0..500), deletion("cart:", 0..40));
    check(&mut client, &[(&tokens, "500"), ("DEBUG SLEEP 1.1", "OK"), (&carts, "40")]);
    let later = "deleted 40 keys after this event, most recently cart:39";
    expect_refusal(&quorate(&["undo", &node, "--yes"]), 2, &["--event", later]);
    assert!(quorate(&["undo", &node]).stdout.contains(later));
    check(&mut client, &[("DBSIZE", "0")]);
    assert_eq!(counts(&undo(&nodes, &["--event", &latest_event(&nodes)])), [500, 0, 0, 0]);
}

/// Only the last key came back, and the exit code was 0.
#[test]
fn keys_that_were_overwritten_together_are_no_success_until_all_are_back() {
    let [nodes, _second] = sharded(&[]);
    let (mut client, flags) = (nodes.client(0), ["--changes", "--match", "u:*"]);
    repeat(&mut client, "SET u:# good", 30, "OK");
    for number in 0..20 {
        check(&mut client, &[("DEBUG SLEEP 0.02", "OK"), (&format!("SET u:{number} bad"), "OK")]);
    }
    check(&mut client, &[("SET u:19 worse", "OK")]);
    let (numbers, advice) = undo_part(&nodes, &flags);
    assert_eq!(numbers, [1, 19]);
    let all = Vec::from_iter(advice.split_whitespace());
    assert_eq!(counts(&undo(&nodes, &all)), [20, 0, 0, 0]);
    repeat(&mut client, "GET u:#", 30, "good");
    check(&mut client, &[("SET u:0 new", "OK")]);
    assert_eq!(counts(&undo(&nodes, &[&all[..3], &flags].concat())), [0, 19, 1, 0]);
}

/// A standby receives a small flush in this form.
#[test]
fn a_deletion_that_is_no_event_is_undone_by_its_period() {
    let nodes = Nodes::start(1);
    let (mut client, node) = (nodes.client(0), address(&nodes));
    repeat(&mut client, "SET k# v", 50, "OK");
    check(&mut client, &[(&deletion("k", 0..50), "50")]);
    expect_refusal(&quorate(&["undo", &node, "--yes"]), 2, &["--all --since"]);
    let since = listed(&["--from", &node, "--match", "k0"], 2)["events"][1]["position"].to_string();
    assert_eq!(counts(&undo(&nodes, &["--all", "--since", &since])), [50, 0, 0, 0]);
    check(&mut client, &[("FLUSHALL", "OK")]);
    for (since, why) in [("1h ago", "too early"), (&since, "whole database")] {
        expect_refusal(&quorate(&["undo", &node, "--yes", "--all", "--since", since]), 2, &[why]);
    }
}

/// For each type a key, a write with `#` for a number, and a read with its reply after the writes of 1, 2 and 3.
const TYPES: [(&str, &str, &str, &str); 11] = [
    ("counter", "INCRBY counter #", "GET counter", "6"),
    ("text", "APPEND text #", "GET text", "123"),
    ("bits", "SETBIT bits # 1", "BITCOUNT bits", "3"),
    ("visitors", "PFADD visitors #", "PFCOUNT visitors", "3"),
    ("tags*", "SADD tags* #", "SCARD tags*", "3"),
    ("hash", "HSET hash # v", "HLEN hash", "3"),
    ("ranks", "ZADD ranks # #", "ZCARD ranks", "3"),
    ("list", "RPUSH list #", "LLEN list", "3"),
    ("stream", "XADD stream #-0 f v", "XLEN stream", "3"),
    ("json", "JSON.MERGE json $ '{\"#\":1}'", "JSON.OBJLEN json", "3"),
    ("bloom", "BF.ADD bloom #", "BF.CARD bloom", "3"),
];

fn write_all_types(client: &mut Client, number: usize) {
    for (_, write, ..) in TYPES {
        let reply = client.ask(&write.replace('#', &number.to_string()));
        assert!(!reply.starts_with("ERR"), "{write}: {reply}");
    }
}

/// The exit code was 0, although a set had only the members that were added after the flush.
#[test]
fn keys_that_were_written_again_are_no_success_and_their_old_values_can_be_had() {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    (1..=3).for_each(|number| write_all_types(&mut client, number));
    check(&mut client, &[("RPUSH queue old", "1"), ("SET other v", "OK"), ("SELECT 4", "OK")]);
    check(&mut client, &[("SADD far old", "1"), ("FLUSHALL", "OK"), ("SADD far new", "1")]);
    check(&mut client, &[("SELECT 15", "OK"), ("SET used v", "OK"), ("SELECT 0", "OK")]);
    write_all_types(&mut client, 4);
    check(&mut client, &[("RPUSH queue new", "1"), ("LPOP queue", "new")]);
    assert!(undo(&nodes, &["--dry-run"])["notes"].to_string().contains("13 keys is not back"));
    assert!(undo_incomplete(&nodes, &["--limit", "2"]).1.contains("--limit 13 names all"));
    let (report, error) = undo_incomplete(&nodes, &[]);
    assert_eq!(counts(&report), [0, 1, 12, 1]);
    follow_advice(&error);
    check(&mut client, &[("SCARD tags*", "1"), ("SELECT 13", "OK"), ("SISMEMBER far old", "1")]);
    check(&mut client, &[("SELECT 14", "OK"), ("DBSIZE", "12"), ("LINDEX queue 0", "old")]);
    for (key, _, read, old) in TYPES {
        assert!(error.contains(&format!("\"{key}\" (db 0)")), "{key}: {error}");
        check(&mut client, &[(read, old)]);
    }

    let page = include_str!("../../../docs/operate/disasters.md");
    let merge =
        page.lines().skip_while(|line| *line != "SELECT 15").take_while(|line| *line != "```");
    merge.for_each(|line| drop(client.ask(&line.replace("15", "14").replace("tags", "tags*"))));
    check(&mut client, &[("SCARD tags*", "4")]);
    assert_eq!(counts(&undo(&nodes, &["--match", "tags*"])), [0, 0, 1, 0]);
    let (_, error) = undo_incomplete(&nodes, &["--match", "counter"]);
    assert!(error.contains("1 key is not back"), "{error}");
}

#[test]
fn a_replaced_string_is_no_failure_but_a_flushed_level_is() {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    let level = [("SELECT quorum", "OK"), ("SET session v", "OK"), ("SELECT 0", "OK")];
    check(&mut client, &level);
    check(
        &mut client,
        &[("MSET page old name ann", "OK"), ("FLUSHALL", "OK"), ("SET page new", "OK")],
    );
    expect_refusal(&quorate(&["undo", &address(&nodes), "--yes"]), 1, &["have no history"]);
    check(&mut client, &[("GET name", "ann"), ("GET page", "new")]);
    let notes = undo(&nodes, &["--only-db", "0"])["notes"].to_string();
    assert!(notes.contains("1 key is not back") && notes.contains("--into-db"), "{notes}");
}

#[test]
fn keys_that_were_written_after_they_came_back_lack_nothing() {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    (1..=3).for_each(|number| write_all_types(&mut client, number));
    fill(&mut client, "RPUSH", "medium", "i", 2000);
    fill(&mut client, "RPUSH", "large", "string.rep('j', 1000)", 2000);
    check(&mut client, &[("HSET job state new", "1"), ("FLUSHALL", "OK")]);
    let event = latest_event(&nodes);
    assert_eq!(counts(&undo(&nodes, &[])), [14, 0, 0, 0]);
    write_all_types(&mut client, 4);
    check(&mut client, &[("DEL job", "1"), ("LPOP medium", "1"), ("RPUSH large v", "2001")]);
    assert_eq!(counts(&undo(&nodes, &["--event", &event])), [0, 0, 13, 1]);
}

/// The tools failed with "the node has removed … meanwhile", although they needed nothing from that file.
#[test]
fn the_tools_go_on_while_old_files_are_removed() {
    let nodes = Nodes::start_with(1, &["--keep-history", "0"]);
    let (mut client, node) = (nodes.client(0), address(&nodes));
    fill(&mut client, "RPUSH", "ballast", "string.rep('j', 1000)", 2000);
    let directory = nodes.directory(0).to_string_lossy().into_owned();
    let mut during_checkpoints = |args: &[&str], pause_ms| {
        thread::scope(|scope| {
            let tool = scope.spawn(|| quorate(args));
            for _ in 0..3 {
                thread::sleep(Duration::from_millis(pause_ms));
                check(&mut client, &[("SET k v", "OK"), ("SAVE", "OK")]);
            }
            tool.join().expect("it ends")
        })
    };
    for (round, pause_ms) in [1, 5, 20, 60].into_iter().enumerate() {
        let file = nodes.data.path().join(format!("{round}.backup")).display().to_string();
        let place: &[&str] = if round % 2 == 1 { &["--from", &node] } else { &[&directory] };
        let backup = ["backup", "--before", "end", "--with-users"];
        for args in [
            [&["history"], place].concat(),
            [&backup, place, &[&file]].concat(),
            vec!["verify", &directory],
        ] {
            let outcome = during_checkpoints(&args, pause_ms);
            assert_eq!(outcome.code, Some(0), "{args:?}: {}", outcome.stderr);
        }
        expect_refusal(&during_checkpoints(&["undo", &node, "--yes"], pause_ms), 2, &["no flush"]);
    }
}

#[test]
fn a_del_of_a_missing_key_does_not_keep_it_from_coming_back() {
    let nodes = Nodes::start(1);
    check(&mut nodes.client(0), &[("SET k v", "OK"), ("FLUSHALL", "OK"), ("DEL k", "0")]);
    assert_eq!(counts(&undo(&nodes, &[])), [1, 0, 0, 0]);
}

#[test]
fn keys_that_a_demotion_has_replaced_come_back_on_request() {
    let (nodes, other) = (Nodes::start(1), Nodes::start(1));
    let node = address(&nodes);
    check(
        &mut nodes.client(0),
        &[("MSET a old b old c old", "OK"), ("SELECT 3", "OK"), ("SET d old", "OK")],
    );
    check(&mut other.client(0), &[("MSET a new b new", "OK")]);
    run(&["demote", &node, "--standby-of", &address(&other), "--yes"]);
    run(&["promote", &node]);
    check(&mut nodes.client(0), &[("DEL b", "1")]);
    expect_refusal(&quorate(&["undo", &node, "--yes"]), 2, &["--event"]);
    let event = listed(&["--from", &node], 2)["events"][0]["position"].to_string();
    assert_eq!(counts(&undo(&nodes, &["--event", &event])), [2, 0, 1, 1]);
    check(&mut nodes.client(0), &[("GET a", "new"), ("GET c", "old"), ("DBSIZE", "2")]);
}

#[test]
fn a_flush_is_undone_except_for_what_clients_have_done_since() {
    let mut nodes = Nodes::start(3);
    let (mut client, node) = (nodes.client(0), address(&nodes));
    expect_refusal(&quorate(&["undo", &node, "--yes"]), 2, &["no flush", "--changes"]);
    repeat(&mut client, "SET k# old PXAT 99999999999999", 50, "OK");
    check(&mut client, &[("FLUSHALL", "OK"), ("MSET k0 new k1 new", "OK"), ("DEL k1", "1")]);
    let unasked = quorate(&["undo", &node]);
    assert!(unasked.code == Some(2) && unasked.stderr.contains("--yes"), "{}", unasked.stderr);
    assert!(unasked.stdout.contains("FLUSHALL by") && unasked.stdout.contains("\"k0\""));
    assert_eq!(counts(&undo(&nodes, &["--dry-run"])), [48, 0, 1, 1]);
    check(&mut client, &[("DBSIZE", "1")]);

    nodes.kill(if nodes.leader() == 1 { 2 } else { 1 });
    let report = undo(&nodes, &[]);
    assert_eq!(counts(&report), [48, 0, 1, 1]);
    assert_eq!(report["keys"]["deleted_since"], json!([{ "db": 0, "key": "k1" }]));
    check(&mut client, &[("GET k0", "new"), ("PEXPIRETIME k2", "99999999999999"), ("DEL k2", "1")]);
    assert_eq!(counts(&undo(&nodes, &[])), [0, 47, 1, 2]);
    check(&mut client, &[("EXISTS k1 k2", "0")]);
    assert_ne!(quorate(&["undo", &node, "--yes", "--strict"]).code, Some(0));
    assert_eq!(counts(&undo(&nodes, &["--overwrite"])), [3, 47, 0, 0]);
    check(&mut client, &[("GET k0", "old"), ("DBSIZE", "50")]);
}

/// A repeated run used to bring back the keys that were deleted after it had read the log.
#[test]
fn jobs_that_finish_during_a_repeated_run_stay_finished() {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    repeat(&mut client, "SET job:# v", 5000, "OK");
    check(&mut client, &[("FLUSHALL", "OK")]);
    let report = undo(&nodes, &[]);
    let event = report["event"]["name"].as_str().unwrap();
    let mut tool =
        Process::start(&["undo", &address(&nodes), "--yes", "--event", event].map(str::to_owned));
    let mut left = 5000;
    while left > 0 && tool.is_running() {
        left -= 1;
        check(&mut client, &[(&format!("DEL job:{left}"), "1")]);
    }
    assert!(tool.wait().success());
    check(&mut client, &[("DBSIZE", &left.to_string()), ("FLUSHALL", "OK")]);
    // Keys that another flush has removed do come back.
    assert!(counts(&undo(&nodes, &["--event", event]))[0] >= left);
}

#[test]
fn each_key_of_a_mass_deletion_gets_its_last_value() {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    repeat(&mut client, "SET user:# old", 300, "OK");
    let requests = [
        deletion("user:", 0..150),
        "MSET user:299 last user:300 last".to_owned(),
        deletion("user:", 150..301),
    ];
    assert_eq!(client.pipeline(&requests.map(|request| request + "\n")), ["150", "OK", "151"]);
    assert_eq!(counts(&undo(&nodes, &[])), [301, 0, 0, 0]);
    check(
        &mut client,
        &[("GET user:0", "old"), ("GET user:299", "last"), ("GET user:300", "last")],
    );
}

#[test]
fn an_undo_does_not_take_its_own_write_for_the_mistake() {
    let [nodes, _second] = sharded(&[]);
    let (mut client, flags) = (nodes.client(0), ["--changes", "--match", "balance"]);
    for (right, mistake) in
        [("100", "SET balance wrong"), ("250", "DEL balance"), ("7", "EXPIRE balance 900")]
    {
        check(&mut client, &[(&format!("SET balance {right}"), "OK")]);
        client.ask(mistake);
        assert_eq!(counts(&undo(&nodes, &flags)), [1, 0, 0, 0]);
        assert_eq!(counts(&undo(&nodes, &flags)), [0, 1, 0, 0]);
        check(&mut client, &[("GET balance", right), ("TTL balance", "-1"), ("DBSIZE", "1")]);
    }
    let events = undo(&nodes, &flags)["events"].clone();
    let earlier = [&flags[..], &["--event", events[1]["name"].as_str().unwrap()]].concat();
    assert_eq!(counts(&undo(&nodes, &earlier)), [0, 0, 1, 0]);
    check(&mut client, &[("GET balance", "7")]);
}

#[test]
fn large_collections_are_listed_and_come_back() {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    let cases = [
        ("RPUSH", "i", "DEL #", "LLEN"),
        ("RPUSH", "i", "LTRIM # 0 9", "LLEN"),
        ("HSET", "i, i", "UNLINK #", "HLEN"),
        ("SADD", "i", "EXPIRE # 0", "SCARD"),
        ("ZADD", "i, i", "ZREMRANGEBYSCORE # 0 inf", "ZCARD"),
        ("XADD", "'*', 'job', i", "XTRIM # MAXLEN 0", "XLEN"),
    ];
    for (at, (command, arguments, mistake, length)) in cases.into_iter().enumerate() {
        let key = format!("jobs{at}");
        fill(&mut client, command, &key, arguments, 1500);
        client.ask(&mistake.replace('#', &key));
        assert_eq!(listed(&["--from", &address(&nodes)], at + 1)["events"][at]["elements"], 1500);
        assert_eq!(counts(&undo(&nodes, &[])), [1, 0, 0, 0], "{mistake}");
        assert_eq!(counts(&undo(&nodes, &[])), [0, 1, 0, 0], "{mistake}");
        check(&mut client, &[(&format!("{length} {key}"), "1500")]);
    }
    check(
        &mut client,
        &[("SET small v", "OK"), ("DEL small jobs0 jobs2", "3"), ("RENAME jobs1 other", "OK")],
    );
    assert_eq!(counts(&undo(&nodes, &["--event", &latest_event(&nodes)])), [3, 0, 0, 0]);
}

#[test]
fn an_event_that_is_partly_trimmed_after_it_was_listed_is_refused() {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    repeat(&mut client, "SET k:# v", 600, "OK");
    let halves = [deletion("k:", 0..300), deletion("k:", 300..600)];
    client.pipeline(
        &[&halves[0], "SAVE", "SET x 1", "DEBUG SLEEP 0.02", &halves[1]]
            .map(|request| format!("{request}\n")),
    );
    let event = listed(&["--from", &address(&nodes)], 1)["events"][0]["position"].to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(["undo", &address(&nodes)]);
    let patience = Some(PATIENCE.as_millis() as u64);
    let mut terminal = rexpect::session::spawn_command(command, patience).expect("a terminal");
    terminal.exp_string("another event: ").expect("a question");
    wait_until("a history", || !client.info("persistence").contains("history_bytes:0\r"));
    check(&mut client, &[("CONFIG SET keep-history 0", "OK")]);
    wait_until("the end of the history", || {
        client.info("persistence").contains("history_bytes:0\r")
    });
    terminal.send_line(&event).expect("it is open");
    terminal.exp_string("has a gap since the event").expect("a refusal");
}

#[test]
fn a_run_that_is_killed_within_a_collection_can_be_repeated() {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    (0..10).for_each(|_| fill(&mut client, "RPUSH", "jobs", "string.rep('j', 1000)", 2000));
    for is_written in [false, true] {
        check(&mut client, &[("DEL jobs", "1")]);
        let mut tool = Process::start(&["undo".to_owned(), address(&nodes), "--yes".to_owned()]);
        while tool.is_running() && client.ask("DBSIZE") == "0" {
            thread::sleep(Duration::from_millis(1));
        }
        tool.kill();
        wait_until("the end of its requests", || {
            client.info("clients").contains("connected_clients:1\r")
        });
        assert!(["0", "20000"].contains(&client.ask("LLEN jobs").as_str()));
        let length = if is_written { client.ask("RPUSH jobs new") } else { "20000".to_owned() };
        let report = if is_written { undo_incomplete(&nodes, &[]).0 } else { undo(&nodes, &[]) };
        assert_eq!(
            [&report["event"]["key"], &report["written_since"]],
            [&json!("jobs"), &json!(u8::from(is_written))]
        );
        check(&mut client, &[("LLEN jobs", &length), ("DBSIZE", "1")]);
    }
}

#[test]
fn with_shards_a_queue_goes_into_another_database() {
    let [nodes, _second] = sharded(&[]);
    let mut client = nodes.client(0);
    repeat(&mut client, "SET user:# v", 40, "OK");
    repeat(&mut client, "HSET bull:{mail}:# data old", 30, "1");
    check(
        &mut client,
        &[("FLUSHALL", "OK"), ("FLUSHALL", "OK"), ("HSET bull:{mail}:1 data new", "1")],
    );
    let queue = ["--match", "bull:*", "--into-db", "9"];
    assert_eq!(counts(&undo(&nodes, &["--exclude", "bull:*"])), [40, 0, 0, 0]);
    assert_eq!(counts(&undo(&nodes, &queue)), [30, 0, 0, 0]);
    check(&mut client, &[("DBSIZE", "41"), ("SELECT 9", "OK"), ("DEL bull:{mail}:1", "1")]);
    // A job that a worker has finished does not run again.
    assert_eq!(counts(&undo(&nodes, &queue)), [0, 29, 0, 1]);
}

#[test]
fn a_shard_that_has_lost_only_a_few_keys_gets_them_back_too() {
    let [nodes, _second] = sharded(&[]);
    let mut client = nodes.client(0);
    repeat(&mut client, "SET user:{1}:# v", 150, "OK");
    repeat(&mut client, "SET user:# v", 20, "OK");
    check(
        &mut client,
        &[(&(deletion("user:{1}:", 0..150) + &deletion("user:", 0..20)[3..]), "170")],
    );
    assert_eq!(counts(&undo(&nodes, &[])), [170, 0, 0, 0]);
}

#[test]
fn databases_are_swapped_back_only_once() {
    let nodes = Nodes::start(1);
    let mut client = nodes.client(0);
    check(
        &mut client,
        &[("SET k v", "OK"), ("SWAPDB 0 5", "OK"), ("CONFIG SET requirepass secret", "OK")],
    );
    check(&mut client, &[("AUTH secret", "OK")]);
    for _ in 0..2 {
        undo(&nodes, &["--password", "secret"]);
        check(&mut client, &[("GET k", "v")]);
    }
}
