//! `--strong-databases auto`, and `quorate strong-databases`.

use std::fs;

use serde_json::Value;

use super::common::{
    Client, Nodes, Process, answers, free_ports, quorate, run_with_input, wait_for, wait_until,
};

const AUTO: &[&str] = &["--strong-databases", "auto"];

fn address(nodes: &Nodes) -> String {
    format!("localhost:{}", nodes.ports[0])
}

/// Whether database 1 is strong, judged by the first requests of a new connection.
fn is_strong(port: u16) -> bool {
    let mut client = Client::connect(port);
    assert_eq!(client.ask("SELECT 1"), "OK");
    let is_final =
        |reply: &String| !reply.starts_with("NOREPLICAS") && !reply.starts_with("INDOUBT");
    let reply = wait_for("a leader", || Some(client.ask("INCRBY probe 0")).filter(is_final));
    assert!(reply == "0" || reply.contains("needs the strong database"), "{reply}");
    if reply == "0" {
        client.ask("DEL probe");
    }
    reply == "0"
}

fn wait_for_all(nodes: &Nodes, value: &str) {
    for node in 0..nodes.ports.len() {
        let line = format!("strong_databases:{value}\r");
        wait_until(&line, || nodes.client(node).info("strong").contains(&line));
        assert_eq!(is_strong(nodes.ports[node]), value == "all");
    }
}

fn problems(nodes: &Nodes, node: usize) -> Vec<String> {
    let status: Value = serde_json::from_str(&nodes.client(node).ask("STATUSJSON")).expect("JSON");
    let all = status["problems"].as_array().expect("a list").iter();
    all.filter_map(|problem| Some(problem["name"].as_str()?.to_owned())).collect()
}

fn restart_all(nodes: &mut Nodes) {
    let all = Vec::from_iter(0..nodes.ports.len());
    nodes.kill_all(&all);
    nodes.restart_all(&all);
}

/// Adds a member with these flags, and returns whether it has a strong database 1 once it is a voter.
fn joins_as_strong(nodes: &Nodes, flags: &[&str]) -> bool {
    let (port, folder) = (free_ports(1)[0], tempfile::tempdir().expect("a folder"));
    let data = folder.path().join("data").display().to_string();
    let args = [&port.to_string(), "--data", &data, "--join", &address(nodes)].map(str::to_owned);
    let args = Vec::from_iter(args.into_iter().chain(flags.iter().map(|flag| (*flag).to_owned())));
    let _process = Process::start(&args);
    wait_until("the new member", || answers(port));
    Client::connect(port).wait_for("GET missing", "Not Found");
    is_strong(port)
}

#[test]
fn a_new_cluster_gets_sixteen_strong_databases_and_so_does_a_member_without_the_flag() {
    let mut nodes = Nodes::start_with(3, AUTO);
    wait_for_all(&nodes, "all");
    restart_all(&mut nodes);
    wait_for_all(&nodes, "all");
    assert!(joins_as_strong(&nodes, &[]));
}

#[test]
fn an_existing_cluster_keeps_its_levels_also_at_a_new_disk_and_a_new_member() {
    let mut nodes = Nodes::start(3);
    nodes.add_flag("--strong-databases=auto");
    restart_all(&mut nodes);
    wait_for_all(&nodes, "default");
    nodes.kill(2);
    fs::remove_dir_all(nodes.directory(2)).expect("it is there");
    nodes.restart(2);
    nodes.client(2).wait_for("GET missing", "Not Found");
    assert!(!is_strong(nodes.ports[2]));
    restart_all(&mut nodes);
    wait_for_all(&nodes, "default");
    assert!(!joins_as_strong(&nodes, AUTO));
}

#[test]
fn a_restored_cluster_has_the_value_of_its_backup() {
    for (flags, value) in [(&[][..], "default"), (AUTO, "all")] {
        let from = Nodes::start_with(1, flags);
        let mut client = from.client(0);
        assert_eq!(["SELECT 1", "SET k v"].map(|request| client.ask(request)), ["OK"; 2]);
        let file = from.directory(0).with_extension("backup").display().to_string();
        assert_eq!(quorate(&["backup", "--from", &address(&from), &file]).code, Some(0));
        let mut new = Nodes::prepare(3, AUTO);
        let data = new.directory(1).display().to_string();
        assert_eq!(quorate(&["restore", &file, "--data", &data]).code, Some(0));
        new.start_all();
        wait_for_all(&new, value);
        let mut client = new.client(0);
        assert_eq!(["SELECT 1", "GET k"].map(|request| client.ask(request)), ["OK", "v"]);
    }
}

#[test]
fn a_new_shard_takes_the_value_of_the_cluster_and_follows_a_switch() {
    let (first, mut second) = (Nodes::start(1), Nodes::start_with(3, AUTO));
    let added = quorate(&["shards", &address(&first), "add", &address(&second)]);
    assert_eq!(added.code, Some(0), "{}", added.stderr);
    wait_for_all(&second, "default");
    let guide = include_str!("../../docs/develop/weaker-databases.md");
    let command = guide.lines().find_map(|line| line.strip_prefix("quorate ")).expect("a command");
    let command = command.replace("db1:9000", &address(&second));
    let switched = quorate(&Vec::from_iter(command.split(' ')));
    assert_eq!(switched.code, Some(0), "{}", switched.stderr);
    restart_all(&mut second);
    wait_for_all(&first, "all");
    wait_for_all(&second, "all");
}

#[test]
fn a_switch_says_what_happens_to_keys_and_outlasts_a_restart() {
    let mut nodes = Nodes::start(3);
    let (node, mut old, mut other) = (address(&nodes), nodes.client(0), nodes.client(1));
    assert_eq!(["SELECT 1", "SET session 7"].map(|request| old.ask(request)), ["OK"; 2]);
    assert!(old.ask("STRONGDATABASES ALL").contains("SELECT 0 first"));
    assert_eq!(other.ask("PING"), "PONG");

    let refused = quorate(&["strong-databases", "all", &node]);
    assert_eq!(refused.code, Some(2));
    assert!(
        refused.stderr.contains("keys in database 1: 1, in database 2: 0"),
        "{}",
        refused.stderr
    );
    wait_for_all(&nodes, "default");

    let switched = quorate(&["strong-databases", "all", &node, "--yes"]);
    assert_eq!(switched.code, Some(0), "{}", switched.stderr);
    wait_for_all(&nodes, "all");
    assert!(old.try_ask("GET session").is_err(), "the connection in database 1 is closed");
    let requests = ["SELECT 1", "GET session", "SELECT quorum", "GET session", "SELECT 1"];
    assert_eq!(requests.map(|request| other.ask(request)), ["OK", "Not Found", "OK", "7", "OK"]);

    let (_, copy) = switched.stdout.split_once("after the switch: ").expect("a command");
    let copy = copy.replace("quorate ", concat!(env!("CARGO_BIN_EXE_quorate"), " "));
    run_with_input("sh", &["-c", &copy], b"");
    assert_eq!(other.ask("INCR session"), "8");
    restart_all(&mut nodes);
    wait_for_all(&nodes, "all");

    assert_eq!(quorate(&["strong-databases", "default", &node]).code, Some(2));
    assert_eq!(quorate(&["strong-databases", "default", &node, "--yes"]).code, Some(0));
    wait_for_all(&nodes, "default");
}

#[test]
fn a_flag_that_a_switch_overrides_is_a_problem() {
    let nodes = Nodes::start_with(1, &["--strong-databases", "all"]);
    assert_eq!(nodes.client(0).ask("STRONGDATABASES DEFAULT"), "OK");
    assert_eq!(problems(&nodes, 0), ["databases_differ"]);
}

#[test]
fn each_kind_of_refusal_in_databases_1_and_2_is_a_problem() {
    for requests in [
        &["SELECT 1", "INCR n"][..],
        &["SELECT 2", "LPUSH list a"],
        &["SELECT 1", "MULTI", "HSET h f v", "EXEC"],
        &["SELECT 2", "CLIENT TRACKING ON"],
        &["MULTI", "SELECT 1", "DISCARD"],
    ] {
        let nodes = Nodes::start(1);
        let mut client = nodes.client(0);
        assert!(client.ask("NOSUCH 1").starts_with("ERR") && problems(&nodes, 0).is_empty());
        requests.iter().for_each(|request| drop(client.ask(request)));
        assert_eq!(problems(&nodes, 0), ["database_refusals"], "{requests:?}");
        assert_eq!(nodes.client(0).ask("STRONGDATABASES ALL"), "OK");
        assert_eq!(problems(&nodes, 0), [""; 0]);
    }
}
