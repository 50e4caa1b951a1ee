//! Users from an ACL file, and keyspace events from a node's settings.

use base::{probe::Mutant, protocol::Protocol, time::Millis};
use data::{acl::AclFile, messages::Events, tx::NEEDS_UPGRADE};
use harness::cluster::{Cluster, Setup};
use node::AclTask;

use crate::{
    shards::Shards,
    three::{Three, holds_but_not_with},
};

const ANN: &str = "user ann on >pw ~* +@all";
const BOB: &str = "user bob on >pw ~* +@all";
const EVE: &str = "user eve on >pw ~* +@all";

fn parse(text: &str) -> Result<AclFile, String> {
    AclFile::parse(text, |_| Err("no such file".into()))
}

/// Gives a file to a node that has just started.
fn mount(cluster: &mut Cluster, node: usize, text: &str) {
    let (node, now) = cluster.drive(node).expect("it is up");
    node.set_acl_file(now, Some("users.acl".into()), parse(text).expect("valid"));
}

fn founded_with(text: &str) -> Three {
    let mut cluster = Cluster::new(Setup::default());
    (0..3).for_each(|node| mount(&mut cluster, node, text));
    Three::of(cluster)
}

fn change(three: &mut Three, node: usize, text: &str) {
    let (node, _) = three.cluster.drive(three.nodes[node]).expect("it is up");
    node.handle_acl_file(parse(text).expect("valid"));
    three.cluster.advance(Millis(500));
}

fn restart_all(three: &mut Three, text: &str) {
    (0..3).for_each(|node| three.cluster.crash(node));
    for node in 0..3 {
        three.cluster.restart(node);
        mount(&mut three.cluster, node, text);
    }
}

fn users(three: &mut Three) -> String {
    let all = [0, 1, 2].map(|node| three.ask(node, "ACL USERS"));
    assert!(all.iter().all(|users| *users == all[0]), "{all:?}");
    all[0].clone()
}

/// Sends requests that end with ACL LOAD or ACL SAVE, and acts as the driver. Returns the client.
fn use_file(cluster: &mut Cluster, node: usize, requests: &str, text: &str) -> usize {
    let client = cluster.connect(node);
    cluster.send(client, format!("{requests}\r\n").as_bytes());
    cluster.advance(Millis(10));
    let (node, now) = cluster.drive(node).expect("it is up");
    let outcome = match node.poll_acl_task().expect("a task") {
        AclTask::Load => parse(text),
        AclTask::Save(lines) => parse(str::from_utf8(&lines).expect("text")),
    };
    node.handle_acl_task_done(now, outcome);
    client
}

fn ask_with_file(three: &mut Three, node: usize, requests: &str, text: &str) -> String {
    let client = use_file(&mut three.cluster, three.nodes[node], requests, text);
    three.heard(client, 500)
}

#[test]
fn errors_name_the_line_and_no_password() {
    for (line, why) in [
        ("secret", "must begin with the word user"),
        ("user", "followed by a name"),
        ("user ann >secret", "Duplicate user 'ann'"),
        ("user bob on secret", "'(redacted)': Syntax error"),
        ("user bob <secret", "does not exist"),
        ("user bob (>secret", "Unmatched"),
        ("user bob >secret +nonsense", "'+nonsense': Unknown command"),
        ("user bob password-file=x", "no such file"),
    ] {
        let error = parse(&format!("{ANN}\n\n{line}")).expect_err(line);
        assert!(
            error.starts_with("line 3: ") && error.contains(why) && !error.contains("secret"),
            "{error}"
        );
    }
    assert_eq!(parse(&format!("{ANN}\n{BOB}")), parse(&format!("# new\r\n\t{BOB} \r\n{ANN}\n")));
}

#[test]
fn a_new_cluster_is_never_open_and_keeps_its_first_logins() {
    let (mut cluster, text) = (Cluster::new(Setup::default()), format!("user default off\n{ANN}"));
    (1..3).for_each(|node| cluster.crash(node));
    mount(&mut cluster, 0, &text);
    cluster.advance(Millis(3000));
    let client = cluster.connect(0);
    assert!(cluster.ask(client, b"ACL USERS\r\n").starts_with(b"-NOAUTH"));
    assert_eq!(cluster.ask(client, b"AUTH ann pw\r\n"), b"+OK\r\n");
    for node in 1..3 {
        cluster.start(node);
        mount(&mut cluster, node, &text);
    }
    let mut three = Three::of(cluster);
    assert_eq!(three.say(client, "SET k 1"), "+OK");

    change(&mut three, 1, BOB);
    assert!(three.cluster.is_closed(client));
    assert!(three.ask(2, "GET k").starts_with("-NOAUTH"), "default has no line, and stays off");
}

#[test]
fn a_file_with_only_comments_removes_users_only_after_another_file() {
    let mut three = founded_with("# a placeholder");
    assert_eq!(three.ask(1, "ACL SETUSER joe"), "+OK");
    restart_all(&mut three, "# a placeholder");
    three.cluster.advance(Millis(3000));
    assert_eq!(users(&mut three), "default joe");

    let mut three = founded_with(ANN);
    change(&mut three, 1, "# nobody");
    assert_eq!(users(&mut three), "default");
}

#[test]
fn the_passwords_of_a_removed_line_for_the_default_user_end() {
    for (command, wanted) in [("-flushall", [false, true, false]), (">own", [false, false, true])] {
        let mut three = founded_with(&format!("user default on >line ~* +@all\n{ANN}"));
        for node in 0..3 {
            three.cluster.drive(node).expect("it is up").0.set_password(b"file");
        }
        assert_eq!(three.ask(1, &format!("AUTH line\r\nACL SETUSER default {command}")), "+OK +OK");
        change(&mut three, 1, ANN);
        let accepted =
            ["line", "file", "own"].map(|it| three.ask(2, &format!("AUTH {it}")) == "+OK");
        assert_eq!(accepted, wanted, "{command}");
    }
}

#[test]
fn there_is_nothing_to_load_without_a_file() {
    let mut three = Three::new();
    assert!(three.ask(1, "ACL LOAD").contains("not configured to use an ACL file"));
    assert_eq!(three.ask(1, "ACL SAVE"), "+OK");
}

#[test]
fn only_a_changed_file_applies_at_a_start_and_before_any_client() {
    let mut three = founded_with(ANN);
    assert_eq!(three.ask(1, "ACL SETUSER joe"), "+OK");
    three.cluster.crash(three.nodes[0]);
    three.cluster.start(three.nodes[0]);
    mount(&mut three.cluster, three.nodes[0], ANN);
    three.cluster.advance(Millis(5000));
    for (text, wanted) in [
        (ANN, "ann default joe"),
        ("", "ann default joe"),
        (BOB, "bob default"),
        ("# nobody", "default"),
        (ANN, "ann default"),
    ] {
        restart_all(&mut three, text);
        let client = three.cluster.connect(0);
        three.cluster.send(client, b"ACL USERS\r\n");
        assert_eq!(three.heard(client, 3000), wanted);
        assert_eq!(users(&mut three), wanted);
    }
}

#[test]
fn the_first_file_of_a_further_member_undoes_nothing() {
    holds_but_not_with(Mutant::ReloadsAclFile, || {
        let mut three = Three::new();
        for (node, text) in [ANN, ANN, BOB].into_iter().enumerate() {
            three.restart(node);
            mount(&mut three.cluster, three.nodes[node], text);
            three.cluster.advance(Millis(3000));
            assert_eq!(three.ask(node, &format!("ACL SETUSER u{node}")), "+OK");
        }
        three.cluster.advance(Millis(120_000));
        let differs =
            [0, 1, 2].map(|node| three.ask(node, "STATUS").contains("ACL file is not the one"));
        assert_eq!(differs, [false, false, true]);
        users(&mut three) == "ann default u0 u1 u2"
    });
}

#[test]
fn late_copies_change_nothing() {
    for (last, wanted) in [(EVE, "default eve joe"), (ANN, "ann default joe")] {
        holds_but_not_with(Mutant::FollowsLateAclFile, || {
            let mut three = founded_with(ANN);
            change(&mut three, 1, BOB);
            assert_eq!(users(&mut three), "bob default");
            change(&mut three, 1, last);
            assert_eq!(three.ask(0, "ACL SETUSER joe"), "+OK");
            [(0, BOB), (2, BOB), (2, last), (0, last)].into_iter().all(|(node, text)| {
                change(&mut three, node, text);
                users(&mut three) == wanted
            })
        });
    }
}

#[test]
fn a_machine_from_an_old_image_changes_nothing() {
    holds_but_not_with(Mutant::FollowsLateAclFile, || {
        let mut three = founded_with(ANN);
        (0..3).for_each(|node| change(&mut three, node, BOB));
        three.cluster.crash(three.nodes[2]);
        three.cluster.start(three.nodes[2]);
        mount(&mut three.cluster, three.nodes[2], ANN);
        three.cluster.advance(Millis(5000));
        users(&mut three) == "bob default"
    });
}

#[test]
fn a_change_waits_for_a_majority() {
    let mut three = founded_with(ANN);
    three.isolate(0);
    change(&mut three, 0, BOB);
    three.cluster.advance(Millis(3000));
    assert_eq!(users(&mut three), "ann default");
    three.cluster.heal();
    three.cluster.advance(Millis(5000));
    assert_eq!(users(&mut three), "bob default");
}

#[test]
fn load_replaces_all_users_or_none_and_save_undoes_nothing() {
    let loader = "user ann on >pw +acl|load";
    let mut three = founded_with(loader);
    assert_eq!(three.ask(0, "ACL SETUSER joe\r\nCONFIG GET aclfile"), "+OK aclfile users.acl");
    assert!(ask_with_file(&mut three, 1, "ACL LOAD", "user bob\nuser").starts_with("-ERR line 2"));
    assert_eq!(users(&mut three), "ann default joe");
    assert_eq!(ask_with_file(&mut three, 1, "AUTH ann pw\r\nACL LOAD", loader), "+OK +OK");
    assert_eq!(users(&mut three), "ann default");

    three.cluster.stall(three.nodes[2], three.nodes[0]);
    let saver = use_file(&mut three.cluster, three.nodes[2], "ACL SAVE", "");
    three.ask(0, "ACL SETUSER joe");
    three.cluster.heal();
    assert_eq!(three.heard(saver, 1000), "+OK");
    assert_eq!(users(&mut three), "ann default joe");
    assert_eq!(ask_with_file(&mut three, 0, "ACL LOAD", ""), "+OK");
    assert_eq!(users(&mut three), "default");
}

#[test]
fn shards_follow_the_files_of_the_first_one_and_any_load() {
    let mut shards = Shards::new(2);
    for (node, text) in [(1, ANN), (4, BOB)] {
        shards.0.crash(node);
        shards.0.restart(node);
        mount(&mut shards.0, node, text);
        shards.0.advance(Millis(5000));
        (0..6).for_each(|node| assert_eq!(shards.ask(node, "ACL USERS"), "ann default"));
    }
    let client = use_file(&mut shards.0, 4, "ACL LOAD", BOB);
    assert_eq!(shards.heard(client, 2000), "+OK");
    (0..6).for_each(|node| assert_eq!(shards.ask(node, "ACL USERS"), "bob default"));
}

#[test]
fn declared_events_override_config_set_only_when_they_change() {
    let mut three = Three::new();
    for (node, letters, wanted) in
        [(0, "xE", "xE"), (0, "xE", "gK"), (1, "xE", "gK"), (2, "lE", "lE"), (1, "", "")]
    {
        three.restart(node);
        let (node, now) = three.cluster.drive(three.nodes[node]).expect("it is up");
        node.declare_events(now, Events::parse(letters.as_bytes()).expect("valid"));
        three.cluster.advance(Millis(3000));
        for node in 0..3 {
            assert_eq!(
                three.cluster.node(node).expect("it is up").settings().events.to_string(),
                wanted
            );
        }
        assert_eq!(three.ask(0, "CONFIG SET notify-keyspace-events gK"), "+OK");
    }
}

/// A node of the last release would take a value with these letters for an empty one.
#[test]
fn the_events_of_overwrites_wait_until_all_members_are_upgraded() {
    let mut three = Three::new();
    let restart_as = |three: &mut Three, protocol| {
        three.cluster.crash(three.nodes[2]);
        three.cluster.set_protocol(three.nodes[2], protocol);
        three.cluster.restart(three.nodes[2]);
        three.cluster.advance(Millis(3000));
    };
    let setting = |three: &mut Three| three.ask(2, "CONFIG GET notify-keyspace-events");
    restart_as(&mut three, Protocol(22));
    assert_eq!(three.ask(1, "CONFIG SET notify-keyspace-events gK"), "+OK");
    for letters in ["Ko", "Kc"] {
        let reply = three.ask(1, &format!("CONFIG SET notify-keyspace-events {letters}"));
        assert_eq!(reply, format!("-{NEEDS_UPGRADE}"));
    }
    three.cluster.advance(Millis(100));
    let (node, now) = three.cluster.drive(three.nodes[1]).expect("it is up");
    node.declare_events(now, Events::parse(b"Ko").expect("valid"));
    three.cluster.advance(Millis(3000));
    assert_eq!(setting(&mut three), "notify-keyspace-events gK");

    restart_as(&mut three, Protocol::NEWEST);
    assert_eq!(setting(&mut three), "notify-keyspace-events oK");
    assert_eq!(three.ask(1, "CONFIG SET notify-keyspace-events Kc"), "+OK");
}
