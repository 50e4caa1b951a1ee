//! `--standby-of`, `quorate promote` and `quorate demote`.

use std::{fs, path::Path};

use super::{
    cut_over::{connect, text, url},
    import_follow::follow,
};
use crate::{
    backups::path,
    common::{
        Client, Nodes, Outcome, Process, free_ports, private_file, quorate, wait_for, wait_until,
    },
    formats::fixture,
    shard_backups::sharded,
};

pub(super) fn address(nodes: &Nodes, node: usize) -> String {
    format!("localhost:{}", nodes.ports[node])
}

pub(crate) fn standby_of(source: &Nodes, count: u16) -> Nodes {
    let standby = Nodes::start_with(count, &["--standby-of", &address(source, 0)]);
    wait_for_status(&standby, "copy       at most");
    standby
}

pub(super) fn wait_for_status(nodes: &Nodes, words: &str) {
    // A node that is still loading answers with an error.
    let status = || redis::cmd("STATUS").query::<String>(&mut connect(nodes.ports[0])?);
    wait_until(words, || status().is_ok_and(|status| status.contains(words)));
}

#[track_caller]
pub(super) fn run(args: &[&str], code: i32, words: &str) {
    let Outcome { code: actual, stdout, stderr } = quorate(args);
    let output = stdout + &stderr;
    assert!(actual == Some(code) && output.contains(words), "{actual:?}: {output}");
}

#[track_caller]
pub(super) fn send(nodes: &Nodes, requests: &str) {
    let mut client = nodes.client(0);
    for request in requests.split("; ") {
        assert_eq!(client.ask(request), "OK", "{request}");
    }
}

#[test]
fn a_standby_outlasts_its_leader_and_the_one_node_that_it_was_given() {
    let mut source = Nodes::start(3);
    send(&source, "SET k 1");
    let mut standby = standby_of(&source, 3);
    assert!(standby.client(1).ask("SET k 0").contains("quorate promote"));
    source.kill(0);
    let leader = standby.leader();
    standby.kill(leader);
    source.client(1).wait_for("SET k 2", "OK");
    standby.wait_for_value("k", "2");
    let leader = standby.leader();
    assert!(!standby.process(leader).logged().contains("anew"));
    run(&["promote", &address(&standby, leader)], 0, "none was lost");
}

#[test]
fn a_promotion_brings_over_users_settings_scripts_and_versions() {
    let source = Nodes::start(1);
    send(&source, "SET lock 1; ACL SETUSER shop on >old +@all ~*; ACL SETUSER gone on >old");
    let standby = standby_of(&source, 1);
    send(&standby, "AUTH gone old");
    send(&source, "ACL SETUSER shop >new <old; CONFIG SET notify-keyspace-events Ex");
    send(&source, "SELECT 1; SET one 1");
    assert_eq!(source.client(0).ask("ACL DELUSER gone"), "1");
    let hash = source.client(0).ask("SCRIPT LOAD return(7)");
    run(&["promote", &address(&standby, 0)], 0, "none was lost");

    let mut client = standby.client(0);
    for login in ["gone old", "shop old"] {
        assert!(client.ask(&format!("AUTH {login}")).starts_with("WRONGPASS"));
    }
    send(&standby, "AUTH shop new; SELECT 1; SET one 2 XX");
    assert_eq!(client.ask(&format!("EVALSHA {hash} 0")), "7");
    client.ask("CONFIG GET notify-keyspace-events");
    assert_eq!(client.line().expect("a value").as_deref(), Some("xE"));

    // One of the two directions would lower the version, whichever cluster began with the higher one.
    for (old, new) in [(&standby, &source), (&source, &standby)] {
        send(old, "SET lock 2");
        let token = old.client(0).ask("VERSION lock");
        run(&["promote", &address(new, 0)], 0, "is its standby");
        send(new, "SET lock 3");
        assert!(new.client(0).ask("VERSION lock") > token);
        old.wait_for_value("lock", "3");
    }
}

#[test]
fn keys_at_the_levels_stay_behind_only_on_request() {
    let source = Nodes::start(1);
    send(&source, "SET k 1; SELECT eventual; SET session 1");
    let (standby, copy) = (standby_of(&source, 1), Nodes::start(1));
    run(&["promote", &address(&standby, 0)], 2, "1 key at the levels");
    send(&source, "SET k 2");
    run(&["promote", &address(&standby, 0), "--skip-levels"], 0, "none was lost");
    assert_eq!(standby.client(0).ask("GET k"), "2");

    send(&standby, "SELECT quorum; SET session 1");
    let _follower = follow(&url(standby.ports[0]), &copy, &[]);
    copy.wait_for_value("k", "2");
    let cut_over = [
        "import",
        &url(standby.ports[0]),
        "--cut-over",
        "--to",
        &address(&copy, 0),
        "--max-pause=10s",
    ];
    run(&cut_over, 2, "--skip-levels");
    send(&standby, "SET k 3");
    run(&[&cut_over[..], &["--skip-levels"]].concat(), 0, "takes writes");
    assert_eq!(copy.client(0).ask("GET k"), "3");
}

/// The fixture is from a cluster whose numbers 1 and 2 selected the levels, and has keys at both.
#[test]
fn the_tools_work_beside_closed_numbers_and_never_write_to_them() {
    let (mut closed, open) = (Nodes::prepare(1, &[]), Nodes::start(1));
    let data = closed.directory(0).display().to_string();
    run(&["restore", &fixture("backup/format-3"), "--data", &data], 0, "");
    closed.start_all();
    let (old, new, file) = (address(&closed, 0), address(&open, 0), path(&open, "backup"));
    send(&open, "SET zero 0; SELECT 1; SET first 1");
    run(&["backup", "--from", &new, &file], 0, "");
    run(&["restore", &file, "--to", &old], 2, "databases 1 and 2 are closed");
    run(&["import", &new, "--to", &old, "--db", "1=2"], 2, "databases 1 and 2 are closed");
    run(&["import", &new, "--to", &old], 1, "database 1 is closed in the cluster: 1 key");
    assert_eq!(closed.client(0).ask("GET zero"), "0");
    run(&["import", &old, "--to", &new], 1, "database 1001 not in --db: 1 key");
    run(&["compare", &old, &new, "--wait", "0"], 1, "different   3 keys");
    run(&["cli", &old, "--rdb", &path(&open, "dump.rdb")], 2, "would lack the quorum");

    let standby = standby_of(&closed, 1);
    run(&["promote", &address(&standby, 0)], 2, "2 keys at the levels");
    run(&["promote", &address(&standby, 0), "--skip-levels"], 0, "is its standby");
    send(&standby, "SELECT 1; SET later 1");
    wait_until("open numbers", || closed.client(0).info("strong").contains("strong_databases:all"));
    let mut client = closed.client(0);
    assert_eq!(client.ask("SELECT 1"), "OK");
    client.wait_for("GET later", "1");
}

#[test]
fn copied_users_do_not_lock_the_feeder_out() {
    let source = Nodes::start(1);
    send(&source, "ACL SETUSER admin on >a +@all ~*");
    let page = include_str!("../../../docs/reference/standby.md");
    send(&source, page.lines().find(|line| line.starts_with("ACL SETUSER")).expect("the rules"));
    send(&source, "ACL SETUSER default off -@all resetkeys");
    let folder = source.data.path();
    private_file(folder, "password", "secret");
    let login = "user = \"standby\"\npassword-file = \"password\"\n";
    let config = private_file(folder, "source.toml", login);
    let mut standby = Nodes::start(1);
    standby.kill(0);
    for flag in ["--standby-of", &address(&source, 0), "--standby-config", &config] {
        standby.add_flag(flag);
    }
    for value in ["1", "2"] {
        let _process = Process::start(&standby.args(0));
        let port = standby.ports[0];
        let mut client = wait_for("a node", || Client::try_connect(port));
        client.wait_for("AUTH admin a", "OK");
        wait_until("the default user", || {
            standby.client(0).try_ask("PING").is_ok_and(|it| it.starts_with("NOAUTH"))
        });
        send(&source, &format!("AUTH admin a; SET k {value}"));
        client.wait_for("GET k", value);
    }
}

#[test]
fn a_lost_source_needs_force_and_returns_as_the_standby() {
    let mut source = Nodes::start(1);
    send(&source, "SET k old");
    let mut standby = standby_of(&source, 1);
    let (near, far) = (&address(&source, 0), &address(&standby, 0));
    source.kill(0);
    run(&["promote", far], 1, "The copy is at most");
    assert!(standby.client(0).ask("SET k new").starts_with("READONLY"));
    run(&["promote", far, "--force"], 0, "its copy was at most");

    // Even without keys, the promoted cluster ignores its old setting.
    send(&standby, "FLUSHALL");
    standby.kill(0);
    standby.start_all();
    wait_for_status(&standby, "has not fenced its former source");
    run(&["promote", far, "--force"], 0, "promoted before");
    source.restart(0);
    wait_for_status(&standby, "has returned, and is fenced");
    run(&["status", near], 1, "refuses requests: fenced");
    assert!(source.client(0).ask("SET k lost").starts_with("READONLY"));
    assert_eq!(source.client(0).ask("GET k"), "old");
    send(&standby, "SET other new");

    run(&["demote", far, "--standby-of", near, "--yes"], 2, "swap the addresses");
    run(&["demote", near, "--standby-of", near, "--yes"], 2, "the same cluster");
    run(&["demote", near, "--standby-of", far], 2, &format!("{far} was promoted"));
    run(&["demote", near, "--standby-of", far, "--yes"], 0, "complete copy");
    wait_until("a standby", || !text(standby.ports[0], "STATUS").contains("former"));
    run(&["demote", far, "--standby-of", near, "--yes"], 2, "is a standby");
    run(&["promote", near], 0, "none was lost");
    assert_eq!(["GET k", "GET other"].map(|it| source.client(0).ask(it)), ["Not Found", "new"]);
}

#[test]
fn a_source_that_returns_without_its_data_replaces_neither_keys_nor_users() {
    let mut source = Nodes::start(1);
    send(&source, "SET k old; ACL SETUSER shop on >s");
    let mut standby = standby_of(&source, 1);
    source.kill(0);
    fs::remove_dir_all(source.directory(0)).expect("it exists");
    source.start_all();
    send(&source, "SET k new");
    wait_until("the refusal", || standby.process(0).logged().contains("quorate demote"));
    let log = standby.process(0).logged();
    let advice = log.split("`quorate ").nth(1).expect("there is advice");
    assert!(advice.starts_with("promote --force`"), "{advice}");
    run(&["promote", &address(&standby, 0)], 1, "--force");
    assert_eq!(standby.client(0).ask("GET k"), "old");
    send(&standby, "AUTH shop s");
    send(&source, "SET k newer");
}

#[test]
fn a_source_that_returns_empty_is_fenced_until_the_watch_ends() {
    let mut source = Nodes::start(1);
    let standby = standby_of(&source, 1);
    let (near, far) = (&address(&source, 0), &address(&standby, 0));
    source.kill(0);
    fs::remove_dir_all(source.directory(0)).expect("it exists");
    run(&["promote", far, "--force"], 0, "It fences");
    source.start_all();
    wait_for_status(&source, "in favour of");
    for cluster in [far, near] {
        run(&["promote", cluster, "--detach"], 0, "independent");
    }
    for cluster in [&source, &standby] {
        send(cluster, "SET k 1");
        assert!(!text(cluster.ports[0], "STATUS").contains("fenced"));
    }
}

#[test]
fn after_a_switch_a_standby_that_returns_empty_is_fenced_but_a_detached_one_is_not() {
    let mut source = Nodes::start(1);
    let standby = standby_of(&source, 1);
    let (near, far) = (&address(&source, 0), &address(&standby, 0));
    run(&["promote", far], 0, "none was lost");
    source.kill(0);
    fs::remove_dir_all(source.directory(0)).expect("it exists");
    source.start_all();
    wait_for_status(&standby, "has returned, and is fenced");
    run(&["promote", near], 2, "quorate demote");
    run(&["demote", near, "--standby-of", far], 0, "complete copy");
    wait_until("a standby", || !text(standby.ports[0], "STATUS").contains("former"));
    run(&["promote", near, "--detach"], 0, "independent");
    wait_until("the end of the watch", || {
        !quorate(&["cli", far, "FOLLOW", "STATUS"]).stdout.contains("standby")
    });
    send(&source, "SET k 1");
}

#[test]
fn the_former_source_follows_without_a_new_copy() {
    let mut source = Nodes::start(3);
    assert_eq!(source.client(0).ask("RPUSH list a"), "1");
    let mut standby = standby_of(&source, 3);
    for (round, (old, new)) in [(&source, &standby), (&standby, &source)].into_iter().enumerate() {
        wait_for_status(old, "standby    reads the log");
        run(&["promote", &address(new, 1)], 0, "none was lost");
        let length = (round + 2).to_string();
        assert_eq!(new.client(0).ask("RPUSH list b"), length);
        old.client(2).wait_for("LLEN list", &length);
    }
    let copies = |nodes: &mut Nodes| -> usize {
        (0..3).map(|node| nodes.process(node).logged().matches("standby: copying").count()).sum()
    };
    assert_eq!((copies(&mut source), copies(&mut standby)), (0, 1));
}

#[test]
fn a_switch_needs_the_logins_of_both_directions() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = |name: &str, text: &str| private_file(folder.path(), name, text);
    let login = |name: &str| {
        file(&format!("{name}.toml"), &format!("password-file = {:?}", file(name, name)))
    };
    let (to_near, to_far) = (login("near"), login("far"));
    let back = file("back.toml", "password-file = \"near\"");
    let ports = free_ports(2);
    let (near, far) = (&format!("localhost:{}", ports[0]), &format!("localhost:{}", ports[1]));
    let start = |port: u16, config: &str, more: &[&str]| {
        let (port, data) = (port.to_string(), folder.path().join(port.to_string()));
        let args =
            [&port, "--data", &data.to_string_lossy(), "--config", config].map(str::to_owned);
        Process::start(&Vec::from_iter(
            args.into_iter().chain(more.iter().map(|it| (*it).to_owned())),
        ))
    };
    let settings =
        file("node.toml", &format!("password-file = \"far\"\nstandby-config = {to_near:?}"));
    let _nodes = [
        start(ports[0], &to_near, &["--standby-config", &back]),
        start(ports[1], &settings, &["--standby-of", near]),
    ];
    wait_until("a copy", || {
        quorate(&["status", far, "--config", &to_far]).stdout.contains("at most")
    });

    run(&["promote", far, "--force", "--config", &to_far], 1, "The source is running");
    run(&["promote", far, "--config", &settings], 1, "could not follow");
    let demote =
        ["demote", near, "--standby-of", far, "--config", &to_near, "--source-config", &to_far];
    run(&["promote", far, "--config", &to_far, "--detach"], 0, "independent");
    run(&demote, 1, "could not follow");
    run(&["demote", far, "--standby-of", near, "--config", &settings], 0, "complete copy");
    run(&["cli", near, "--config", &to_near, "SET", "k", "1"], 0, "OK");
    file("back.toml", "password-file = \"far\"");
    run(&["promote", far, "--config", &settings], 0, "none was lost");
}

/// Starts a node with these settings, in a folder of its own.
fn node_with(folder: &Path, port: u16, settings: &str) -> (Process, String) {
    let settings = format!("port = {port}\ndata = \"{port}\"\n{settings}");
    let config = private_file(folder, &format!("{port}.toml"), &settings);
    (Process::start(&["--config".to_owned(), config.clone()]), config)
}

/// The standby kept its open connections, so its status was clean until they broke.
#[test]
fn a_password_that_the_standby_lacks_is_a_problem_until_its_files_have_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = |name: &str, text: &str| private_file(folder.path(), name, text);
    let declare = |admin: &str, feeder: &str| {
        let rules = "~* &* +@all";
        file("acl", &format!("user default on {admin} {rules}\nuser feeder on {feeder} {rules}\n"));
    };
    declare(">first", ">one");
    for (name, text) in [("near", "first"), ("far", "first"), ("feeder", "one")] {
        file(name, text);
    }
    file("login.toml", "user = \"feeder\"\npassword-file = \"feeder\"");
    let ports = free_ports(2);
    let shared = "acl-file = \"acl\"\nstandby-config = \"login.toml\"\npassword-file";
    let (mut source, near) = node_with(folder.path(), ports[0], &format!("{shared} = \"near\""));
    let settings = format!("{shared} = \"far\"\nstandby-of = [\"localhost:{}\"]", ports[0]);
    let (standby, far) = node_with(folder.path(), ports[1], &settings);
    let status = |config: &str| quorate(&["status", "--json", "--config", config]).stdout;
    let wait_for_problem = |words: &str| {
        wait_until(words, || {
            quorate(&["status", "--config", &far, "-a", "second"]).stdout.contains(words)
        });
    };
    let wait_for_health = |config: &str| {
        wait_until("no problem", || {
            let status = status(config);
            status.contains("\"problems\"")
                && !status.contains("\"name\":\"standby_")
                && !status.contains("acl_file_differs")
        })
    };
    wait_until("a copy", || quorate(&["status", "--config", &far]).stdout.contains("at most"));

    declare(">second", ">two");
    file("near", "second");
    wait_for_problem("put the source's password into that file");
    wait_for_problem("login.toml names");
    file("far", "second");
    file("feeder", "two");
    wait_for_health(&far);

    source.kill();
    let _source = Process::start(&["--config".to_owned(), near.clone()]);
    wait_until("a write", || quorate(&["cli", "--config", &near, "SET", "k", "7"]).code == Some(0));
    wait_until("the write", || {
        quorate(&["cli", "--config", &far, "GET", "k"]).stdout.contains('7')
    });
    assert!(!standby.logged().contains("anew"));
    run(&["promote", &format!("localhost:{}", ports[1]), "--config", &far], 0, "none was lost");
    wait_for_health(&near);

    // The open cluster needs its login to fence the other one, and for the way back.
    file("feeder", "wrong");
    wait_until("the problem", || status(&far).contains("standby_login"));
}

#[test]
fn an_interrupted_switch_is_a_problem_at_both_sides() {
    let source = Nodes::start(1);
    let standby = standby_of(&source, 1);
    let far = &address(&standby, 0);
    send(&source, &format!("FOLLOW START redis://{far}"));
    wait_for_status(&source, "repeat the `quorate promote`");
    wait_for_status(&standby, "the source is fenced");
    run(&["promote", far], 0, "none was lost");
}

#[test]
fn without_a_complete_copy_nothing_is_read() {
    let mut source = Nodes::start(1);
    send(&source, "SET k 1");
    source.kill(0);
    let mut standby = Nodes::start(1);
    standby.kill(0);
    standby.add_flag(&format!("--standby-of={}", address(&source, 0)));
    let _process = Process::start(&standby.args(0));
    wait_for("a node", || Client::try_connect(standby.ports[0]));
    wait_for_status(&standby, "following ");
    for request in
        ["GET k", "KEYS *", "SCAN 0", "EVAL \"return redis.call('get','k')\" 0", "PSYNC ? -1"]
    {
        assert!(standby.client(0).ask(request).starts_with("LOADING"), "{request}");
    }
    let (far, file) = (&address(&standby, 0), standby.data.path().join("backup"));
    run(
        &["backup", "--from", far, &file.to_string_lossy(), "--timeout", "1"],
        1,
        "no complete copy",
    );
    let directory = standby.directory(0).to_string_lossy().into_owned();
    run(&["backup", &directory, &file.to_string_lossy()], 2, "no complete copy");
    run(&["status", far], 1, "refuses requests: copy_incomplete");
    run(&["status", far, "--json"], 1, "\"ready\":false");
    source.start_all();
    standby.wait_for_value("k", "1");
}

#[test]
fn a_standby_takes_what_its_own_settings_would_refuse() {
    let source = Nodes::start(1);
    let standby =
        Nodes::start_with(1, &["--max-memory", "1mb", "--standby-of", &address(&source, 0)]);
    for round in ["first", "later"] {
        for key in 0..4 {
            source.client(0).ask(&format!("SETRANGE {round}{key} 1000000 x"));
        }
        send(&source, &format!("SET last {round}"));
        standby.wait_for_value("last", round);
    }
    assert_eq!(standby.client(0).ask("DBSIZE"), "9");
}

#[test]
fn sentinels_name_only_the_open_cluster_and_its_clients_move() {
    let ports = free_ports(2);
    let source = Nodes::start_with(1, &["--sentinel-port", &ports[0].to_string()]);
    let flags = ["--sentinel-port", &ports[1].to_string(), "--standby-of", &address(&source, 0)];
    let standby = Nodes::start_with(1, &flags);
    wait_for_status(&standby, "copy       at most");
    for (old, new) in
        [((&source, ports[0]), (&standby, ports[1])), ((&standby, ports[1]), (&source, ports[0]))]
    {
        let ask = |port| Client::connect(port).ask("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
        assert!(ask(new.1).starts_with("IDONTKNOW") && !ask(old.1).starts_with("IDONTKNOW"));
        assert!(new.0.client(0).info("replication").contains("role:slave"));
        let (mut listener, mut worker) = (Client::connect(new.1), old.0.client(0));
        assert!(!Client::connect(new.1).ask("HELLO 3").contains("IDONTKNOW"));
        listener.ask("SUBSCRIBE +switch-master");
        assert_eq!(worker.ask("SET k 1"), "OK");
        run(&["promote", &address(new.0, 0)], 0, "none was lost");
        assert_eq!(worker.line().expect("the end of the connection"), None);
        let event = listener.line().expect("an event").expect("it is connected");
        assert!(event.ends_with(&format!("{}\"", new.0.ports[0])), "{event}");
        assert!(new.0.client(0).info("replication").contains("role:master"));
    }
}

#[test]
fn the_setting_leaves_a_cluster_with_keys_alone_and_says_so() {
    let (source, mut used) = (Nodes::start(1), Nodes::start(1));
    send(&used, "SELECT 7; SET own 1");
    used.kill(0);
    used.add_flag(&format!("--standby-of={}", address(&source, 0)));
    used.start_all();
    wait_for_status(&used, "quorate demote");
    send(&used, "SELECT 7; SET own 2 XX");
    run(&["promote", &address(&used, 0)], 2, "no standby");
}

#[test]
fn clusters_with_different_shards_swap_their_roles() {
    let (mut source, standby) = (sharded::<3>(&[]), sharded::<2>(&[]));
    send(&source[0], "MSET a 1 b 1 c 1 d 1; ACL SETUSER shop on >s");
    let (near, far) = (&address(&source[2], 0), &address(&standby[1], 0));
    run(&["demote", &address(&source[0], 0), "--standby-of", near, "--yes"], 2, "the same cluster");
    run(&["demote", far, "--standby-of", near], 0, "complete copy");
    run(&["promote", far], 0, "none was lost");
    send(&standby[1], "MSET e 1 f 1; AUTH shop s");
    assert!(!source[0].process(0).logged().contains("copying"));
    run(&["promote", near], 0, "none was lost");
    assert_eq!(source[1].client(0).ask("DBSIZE"), "6");
}

#[test]
fn import_repeats_changes_of_users_and_keeps_those_of_the_target() {
    let (source, target) = (Nodes::start(1), Nodes::start(1));
    send(&source, "ACL SETUSER shop on >old +@all ~*; ACL SETUSER gone on >old");
    send(&target, "ACL SETUSER own on >own");
    let from = &url(source.ports[0]);
    let _tool = follow(from, &target, &["--copy-users"]);
    target.client(0).wait_for("AUTH shop old", "OK");
    assert_eq!(source.client(0).ask("ACL DELUSER gone"), "1");
    send(&source, "ACL SETUSER shop >new <old");
    target.client(0).wait_for("AUTH shop new", "OK");
    target.client(0).wait_for("ACL GETUSER gone", "Not Found");
    run(&["import", from, "--to", &address(&target, 0), "--cut-over"], 0, ": own\n");
}
