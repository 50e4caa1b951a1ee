//! `--like-redis`: the defaults that it changes, what overrides them, and clusters that have it in part or get it late.

use std::{fs, process::Command};

use serde_json::Value;

use super::common::{Client, Nodes, Process, answers, free_ports, wait_for_strong, wait_until};

const LIKE_REDIS: &str = "--like-redis";
const CHANGED: [&str; 5] = [
    "strong-databases",
    "max-memory-databases",
    "extended-redis-compatibility",
    "sentinel-replicas",
    "restore-if-empty",
];

fn program(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(args);
    command
}

/// Returns each setting that `quorate config` shows otherwise than without any, as `name=value (origin)`.
fn shown(flags: &[&str], variables: &[(&str, &str)]) -> Vec<String> {
    let config = |flags: &[&str], variables: &[(&str, &str)]| {
        let mut command = program(&[&["config", "9000", "--json"], flags].concat());
        let output = command.envs(variables.iter().copied()).output().expect("it runs");
        serde_json::from_slice::<Value>(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    };
    let (plain, all) = (config(&[], &[]), config(flags, variables));
    let is_given = |name: &str| ["like-redis", "archive", "config"].contains(&name);
    let all = all.as_object().expect("an object").iter();
    let text = |value: &Value| value.as_str().expect("text").rsplit('/').next().map(str::to_owned);
    all.filter(|(name, setting)| !is_given(name) && plain[*name] != **setting)
        .filter_map(|(name, it)| {
            Some(format!("{name}={} ({})", text(&it["value"])?, text(&it["origin"])?))
        })
        .collect()
}

fn sorted<const N: usize>(mut lines: [&str; N]) -> [&str; N] {
    lines.sort_unstable();
    lines
}

fn parameter(client: &mut Client, name: &str) -> String {
    assert_eq!(client.ask(&format!("CONFIG GET {name}")), name);
    let [value, _end] = [(); 2].map(|()| client.line().expect("a reply").expect("a line"));
    value
}

/// Returns `maxmemory-databases` and `extended-redis-compatibility`.
fn parameters(port: u16) -> [String; 2] {
    ["maxmemory-databases", "extended-redis-compatibility"]
        .map(|name| parameter(&mut Client::connect(port), name))
}

fn problem(port: u16, name: &str) -> Option<String> {
    let status: Value =
        serde_json::from_str(&Client::connect(port).ask("STATUSJSON")).expect("JSON");
    let mut all = status["problems"].as_array().expect("a list").iter();
    all.find(|problem| problem["name"] == name).map(Value::to_string)
}

fn restart_with_flag(nodes: &mut Nodes, node: usize, flags: &[&str]) -> Process {
    nodes.kill(node);
    let mut command = program(&[LIKE_REDIS]);
    command.args(nodes.args(node)).args(flags);
    let process = Process::spawn(command);
    wait_until("the node", || answers(nodes.ports[node]));
    wait_for_strong(nodes.ports[node]);
    process
}

#[test]
fn the_flag_the_variable_and_the_key_change_five_defaults_and_nothing_else() {
    let folder = tempfile::tempdir().expect("a folder");
    let (archive, file) = (folder.path().display().to_string(), folder.path().join("q.toml"));
    fs::write(&file, "like-redis = true\n").expect("a folder");
    let file = file.display().to_string();
    let four = [
        "extended-redis-compatibility=yes (default with like-redis)",
        "max-memory-databases=0,1,2 (default with like-redis)",
        "sentinel-replicas=true (default with like-redis)",
        "strong-databases=auto (default with like-redis)",
    ];
    let in_order = |flags: &[&str], variables: &[(&str, &str)]| {
        let mut lines = shown(flags, variables);
        lines.sort();
        lines
    };
    assert_eq!(in_order(&[LIKE_REDIS], &[]), four);
    assert_eq!(in_order(&[], &[("QUORATE_LIKE_REDIS", "yes")]), four);
    assert_eq!(in_order(&["--config", &file], &[]), four);
    assert_eq!(in_order(&["--config", &file], &[("QUORATE_LIKE_REDIS", "no")]), [""; 0]);
    assert_eq!(in_order(&["--archive", &archive], &[]), [""; 0]);
    let restores = "restore-if-empty=true (default with like-redis)";
    let five = sorted([four[0], four[1], four[2], four[3], restores]);
    assert_eq!(in_order(&[LIKE_REDIS, "--archive", &archive], &[]), five);
}

#[test]
fn a_setting_that_is_given_wins_although_it_has_the_old_default() {
    let folder = tempfile::tempdir().expect("a folder");
    let (archive, file) = (folder.path().display().to_string(), folder.path().join("q.toml"));
    let base = [LIKE_REDIS, "--archive", &archive];
    for (name, value) in CHANGED.into_iter().zip(["default", "1,2", "no", "false", "false"]) {
        let written = if value == "false" { value.to_owned() } else { format!("{value:?}") };
        fs::write(&file, format!("{name} = {written}\n")).expect("a folder");
        let (flag, config) = (format!("--{name}={value}"), format!("--config={}", file.display()));
        let variable = format!("QUORATE_{}", name.to_uppercase().replace('-', "_"));
        for (lines, origin) in [
            (shown(&[&base[..], &[&flag]].concat(), &[]), "command line".to_owned()),
            (shown(&base, &[(&variable, value)]), format!("variable {variable}")),
            (shown(&[&base[..], &[&config]].concat(), &[]), "q.toml, line 1".to_owned()),
        ] {
            assert!(lines.contains(&format!("{name}={value} ({origin})")), "{lines:?}");
            assert_eq!(
                lines.iter().filter(|line| line.contains("like-redis")).count(),
                4,
                "{lines:?}"
            );
        }
    }
    let output =
        program(&["config", "9000", "--restore-if-empty=maybe"]).output().expect("it runs");
    assert!(String::from_utf8_lossy(&output.stderr).contains("yes or no"), "{output:?}");
}

#[test]
fn a_new_node_has_lists_in_database_1_and_evicts_from_it() {
    let flags = [LIKE_REDIS, "--max-memory", "1mb", "--max-memory-policy", "allkeys-lru"];
    let nodes = Nodes::start_with(1, &flags);
    wait_for_strong(nodes.ports[0]);
    let mut client = nodes.client(0);
    assert_eq!([client.ask("SELECT 1"), client.ask("LPUSH jobs a")], ["OK", "1"]);
    for key in 0..100 {
        assert_eq!(client.ask(&format!("SETRANGE k{key} 19999 x")), "20000");
    }
    assert_eq!(parameters(nodes.ports[0]), ["0,1,2", "yes"]);
    assert_eq!(problem(nodes.ports[0], "evicts_nothing"), None);
}

#[test]
fn a_reload_applies_given_settings_but_neither_the_switch_nor_its_defaults() {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports(1)[0]);
    let file = folder.path().join("q.toml");
    let write = |lines: &str| {
        let text = format!("port = {port}\ndata = 'data'\nlog = 'info'\n{lines}\n");
        fs::write(&file, text).expect("a folder");
    };
    write("like-redis = true");
    let mut command = program(&["--config", &file.display().to_string()]);
    command.env_remove("QUORATE_LOG");
    let node = Process::spawn(command);
    wait_until("its first lines", || node.printed().contains("\ntry "));
    let reload = |lines: &str| {
        let count = || node.logged().matches("configuration reloaded").count();
        let before = count();
        write(lines);
        node.signal("HUP");
        wait_until("the reload", || count() > before);
        parameters(port)
    };
    assert_eq!(reload("like-redis = true\nmax-memory-databases = '2'"), ["2", "yes"]);
    assert_eq!(reload("like-redis = true"), ["0,1,2", "yes"]);
    assert_eq!(Client::connect(port).ask("CONFIG SET maxmemory-databases 0"), "OK");
    assert_eq!(reload("like-redis = true"), ["0", "yes"]);
    assert!(!node.logged().contains("needs a restart"));
    assert_eq!(reload(""), ["0", "yes"]);
    assert!(
        node.logged().lines().any(|it| it.contains("needs a restart") && it.contains("like-redis"))
    );

    // The old default must be saved, because it is not the default of this node.
    write("like-redis = true");
    assert_eq!(Client::connect(port).ask("CONFIG SET maxmemory-databases 1,2"), "OK");
    assert_eq!(Client::connect(port).ask("CONFIG REWRITE"), "OK");
    let saved = fs::read_to_string(&file).expect("the file");
    assert!(saved.ends_with("like-redis = true\nmax-memory-databases = \"1,2\"\n"), "{saved}");
}

#[test]
fn an_existing_node_keeps_the_keys_of_its_weaker_databases_under_their_numbers() {
    let mut nodes = Nodes::start(1);
    wait_for_strong(nodes.ports[0]);
    let mut client = nodes.client(0);
    for db in 0..3 {
        assert_eq!(
            [client.ask(&format!("SELECT {db}")), client.ask(&format!("SET k {db}"))],
            ["OK", "OK"]
        );
    }
    let _node = restart_with_flag(&mut nodes, 0, &[]);
    let mut client = Client::connect(nodes.ports[0]);
    for db in 0..3 {
        assert_eq!(client.ask(&format!("SELECT {db}")), "OK");
        client.wait_for("GET k", &db.to_string());
    }
    assert!(client.ask("LPUSH jobs a").contains("run quorate strong-databases all"));
    assert_eq!(parameters(nodes.ports[0]), ["0,1,2", "yes"]);
}

#[test]
fn the_status_names_members_that_differ_where_clients_can_notice() {
    let mut nodes = Nodes::start(2);
    let [plain, other] = [nodes.ports[0], nodes.ports[1]];
    wait_for_strong(plain);
    let _node = restart_with_flag(&mut nodes, 1, &["--sentinel-replicas=false"]);
    let says = |part: &str| {
        let has_part =
            |port| problem(port, "settings_differ").is_some_and(|text| text.contains(part));
        wait_until(part, || has_part(plain) && has_part(other));
    };
    let agree = || {
        wait_until("no problem", || {
            [plain, other].iter().all(|it| problem(*it, "settings_differ").is_none())
        });
    };
    let set =
        |words: &str| assert_eq!(Client::connect(plain).ask(&format!("CONFIG SET {words}")), "OK");
    says(&format!("is yes at localhost:{other} but not at localhost:{plain}"));
    // Without a policy, max-memory-databases has no effect.
    set("extended-redis-compatibility yes");
    agree();
    set("maxmemory-policy allkeys-lru");
    says(&format!("max-memory-databases has 0 at localhost:{other} but not"));
    set("maxmemory-databases 0,1,2");
    agree();
}

#[test]
fn a_policy_that_can_evict_nothing_is_a_problem() {
    let nodes = Nodes::start(1);
    let port = nodes.ports[0];
    wait_for_strong(port);
    let mut client = nodes.client(0);
    for (requests, reason) in [
        (&["SETRANGE large 999999 x"][..], None),
        (&["CONFIG SET maxmemory-policy allkeys-lru"], Some("applies to no strong database")),
        (&["SELECT 2", "SET cached 1"], None),
        (&["DEL cached", "SELECT 0"], Some("--like-redis")),
        (&["CONFIG SET maxmemory-databases 0,1,2"], None),
        (&["CONFIG SET maxmemory-policy volatile-lru"], None),
        (&["CONFIG SET maxmemory 1050000"], Some("no key has an expiry")),
        (&["EXPIRE large 1000"], None),
    ] {
        for request in requests {
            let reply = client.ask(request);
            assert!(reply == "OK" || reply.parse::<u32>().is_ok(), "{request}: {reply}");
        }
        let found = problem(port, "evicts_nothing");
        assert_eq!(found.is_some(), reason.is_some(), "{requests:?}: {found:?}");
        assert!(found.unwrap_or_default().contains(reason.unwrap_or_default()), "{requests:?}");
    }
}

#[test]
fn a_demo_has_it_unless_its_directory_is_from_an_earlier_release() {
    let (folder, ports) = (tempfile::tempdir().expect("a folder"), free_ports(3));
    let run = || {
        let mut command = program(&["demo", "--port", &ports[0].to_string(), "--data"]);
        command.arg(folder.path());
        let mut demo = Process::spawn(command);
        wait_until("what to try", || demo.printed().contains("Ctrl-C"));
        let found = parameters(ports[2]);
        demo.signal("TERM");
        assert_eq!(demo.wait().code(), Some(0));
        (found, demo.printed().contains("earlier release"))
    };
    for _ in 0..2 {
        assert_eq!(run(), (["0,1,2", "yes"].map(str::to_owned), false));
    }
    fs::remove_file(folder.path().join("like-redis")).expect("the marker");
    for _ in 0..2 {
        assert_eq!(run(), (["1,2", "no"].map(str::to_owned), true));
    }
}
