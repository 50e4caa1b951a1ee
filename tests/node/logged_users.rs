//! ACL users in the Raft log, in a cluster with one shard.

use base::{
    probe::Mutant,
    record::{Db, NodeId, Record, Version},
    time::Millis,
};
use log::Entry;

use crate::three::{Three, holds_but_not_with};

const JOE: &str = "ACL SETUSER joe on >pw ~* +@all";

/// Sends requests, and returns the replies that arrive within `ms`.
fn ask_for(three: &mut Three, node: usize, requests: &str, ms: u64) -> String {
    let client = three.cluster.connect(three.nodes[node]);
    three.cluster.send(client, format!("{requests}\r\n").as_bytes());
    three.heard(client, ms)
}

/// Makes a change that node 1 does not hear of. That node can still forward requests.
fn change_behind_its_back(three: &mut Three, change: &str) {
    [0, 2].into_iter().for_each(|from| three.cluster.stall(three.nodes[from], three.nodes[1]));
    three.cluster.advance(Millis(5));
    assert!(["+OK", ":1"].contains(&&*ask_for(three, 0, change, 100)));
}

#[test]
fn a_change_without_a_majority_is_not_acknowledged() {
    for node in [0, 1] {
        holds_but_not_with(Mutant::UsersOutsideLog, || {
            let mut three = Three::new();
            assert_eq!(three.ask(0, JOE), "+OK");
            three.isolate(node);
            let in_doubt = ask_for(&mut three, node, "ACL DELUSER joe", 5000);
            let refused = ask_for(&mut three, node, "ACL SETUSER ann", 5000);
            three.cluster.heal();
            three.cluster.advance(Millis(5000));
            in_doubt.starts_with("-INDOUBT")
                && refused.starts_with("-NOREPLICAS")
                && three.ask(node, "ACL USERS") == "default joe"
        });
    }
}

#[test]
fn changes_of_one_user_at_all_nodes_add_up() {
    let mut three = Three::new();
    let clients = three.nodes.map(|node| three.cluster.connect(node));
    for client in clients {
        three.cluster.send(client, format!("ACL SETUSER joe ~key{client}\r\n").as_bytes());
    }
    clients.iter().for_each(|client| assert_eq!(three.heard(*client, 100), "+OK"));
    assert_eq!(three.ask(1, "ACL LIST").matches("~key").count(), 3);
}

#[test]
fn a_change_takes_effect_once_whenever_the_leader_dies() {
    for steps in 0..12 {
        let mut three = Three::new();
        assert_eq!(three.ask(0, JOE), "+OK");
        let client = three.cluster.connect(three.nodes[1]);
        three.cluster.send(client, b"ACL DELUSER joe\r\nACL USERS\r\n");
        (0..steps).for_each(|_| _ = three.cluster.nudge(0));
        three.cluster.crash(three.nodes[0]);
        assert_eq!(three.heard(client, 3000), ":1 default", "after {steps} steps");
    }
}

#[test]
fn the_leader_judges_the_requests_of_an_outdated_node_by_the_new_rules() {
    for (change, requests) in [
        ("ACL DELUSER joe", "SET written 1"),
        ("ACL SETUSER joe resetkeys", "SET written 1"),
        ("ACL SETUSER joe -set", "MULTI\r\nINCR written\r\nSET other 1\r\nEXEC"),
        ("ACL SETUSER joe -set", r#"EVAL "redis.call('SET', KEYS[1], 1)" 1 written"#),
        ("ACL SETUSER joe resetpass >new", "AUTH joe pw\r\nSET written 1"),
        ("ACL SETUSER default off", "RESET\r\nSET written 1"),
        ("ACL SETUSER joe -acl", "ACL SETUSER intruder"),
    ] {
        holds_but_not_with(Mutant::TrustsOutdatedUsers, || {
            let mut three = Three::new();
            let admin = three.client(0, JOE, "+OK");
            let joe = three.client(1, "AUTH joe pw", "+OK");
            change_behind_its_back(&mut three, change);
            three.say(joe, requests);
            three.say(admin, "EXISTS written\r\nACL GETUSER intruder") == ":0 $-1"
        });
    }
}

#[test]
fn a_client_of_an_outdated_node_goes_on_if_the_new_rules_allow_it() {
    for change in ["ACL SETUSER joe resetpass >new", "ACL SETUSER joe -get", "ACL SETUSER ann"] {
        let mut three = Three::new();
        assert_eq!(three.ask(0, JOE), "+OK");
        let joe = three.client(1, "AUTH joe pw", "+OK");
        change_behind_its_back(&mut three, change);
        assert_eq!(three.say(joe, "INCR count"), "");
        three.cluster.heal();
        assert_eq!(three.heard(joe, 100), ":1");
    }
}

#[test]
fn the_first_change_takes_the_users_of_an_earlier_release_into_the_log() {
    holds_but_not_with(Mutant::ConvertsNoUsers, || {
        let mut three = Three::new();
        let (_, now) = three.cluster.drive(three.nodes[0]).expect("it is up");
        for node in three.nodes {
            three.cluster.crash(node);
            for key in [b"bob", b"joe"] {
                let record = Record {
                    db: Db::USERS,
                    key,
                    version: Version::at_unix_ms(now.wall_ms, NodeId(0)),
                    expires_at_ms: None,
                    value: Some(b"on nopass ~* +@all"),
                    is_collection: false,
                };
                three.cluster.add_to_log(node, &Entry::Record(record));
            }
            three.cluster.restart(node);
        }
        three.cluster.advance(Millis(3000));
        three.cluster.crash(three.nodes[2]);
        three.cluster.advance(Millis(100));
        assert_eq!(three.ask(1, "ACL USERS\r\nACL DELUSER bob"), "bob default joe :1");
        three.cluster.start(three.nodes[2]);
        three.cluster.advance(Millis(3000));
        (0..3).all(|node| three.ask(node, "ACL USERS") == "default joe")
    });
}

#[test]
fn the_default_user_is_reset_without_a_majority_and_logged_later() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, "CONFIG SET requirepass lost"), "+OK");
    three.nodes.into_iter().for_each(|node| three.cluster.crash(node));
    three.cluster.restart(three.nodes[1]);
    assert!(ask_for(&mut three, 1, "PING", 3000).starts_with("-NOAUTH"));
    three.restart(1);
    three.cluster.drive(three.nodes[1]).expect("it is up").0.reset_default_user();
    three.cluster.advance(Millis(3000));
    assert_eq!(three.ask(1, "PING"), "+PONG");
    [0, 2].into_iter().for_each(|node| three.cluster.restart(three.nodes[node]));
    three.cluster.advance(Millis(5000));
    assert_eq!(three.ask(2, "ACL SETUSER default >new"), "+OK");
    for node in 0..3 {
        assert!(ask_for(&mut three, node, "AUTH lost", 300).starts_with("-WRONGPASS"));
        assert_eq!(three.ask(node, "AUTH new"), "+OK");
    }
}

#[test]
fn users_beyond_a_megabyte_reach_an_empty_member_and_outlast_a_restart() {
    let mut three = Three::new();
    let pattern = "k".repeat(30_000);
    for user in 0..40 {
        assert_eq!(three.ask(user % 3, &format!("ACL SETUSER u{user} ~{pattern}")), "+OK");
    }
    (0..3).for_each(|node| assert_eq!(ask_for(&mut three, node, "SAVE", 3000), "+OK"));
    three.cluster.crash(three.nodes[2]);
    three.cluster.start(three.nodes[2]);
    three.cluster.advance(Millis(3000));
    (0..3).for_each(|node| three.restart(node));
    three.cluster.advance(Millis(3000));
    for node in three.nodes {
        let node = three.cluster.node(node).expect("it is up");
        assert_eq!(
            (node.users().len(), node.tables().metadata.users().catalog.created_after(0).count()),
            (41, 40)
        );
    }
}

#[test]
fn a_user_that_is_created_again_inherits_no_login() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, JOE), "+OK");
    let [busy, idle] = [(); 2].map(|()| three.client(1, "AUTH joe pw", "+OK"));
    change_behind_its_back(&mut three, "ACL DELUSER joe");
    change_behind_its_back(&mut three, "ACL SETUSER joe on >other ~* +@all");
    three.say(busy, "SET written 1");
    three.cluster.heal();
    assert_eq!(ask_for(&mut three, 1, "EXISTS written", 1000), ":0");
    assert!(three.cluster.is_closed(idle));
}

#[test]
fn the_parameters_beside_a_password_are_set_only_with_it() {
    let mut three = Three::new();
    three.isolate(1);
    three.cluster.advance(Millis(3000));
    let requests = "CONFIG SET timeout 77 requirepass x\r\nCONFIG GET timeout";
    let refused = ask_for(&mut three, 1, requests, 3000);
    assert!(refused.starts_with("-NOREPLICAS") && refused.ends_with("timeout 0"), "{refused}");
    assert_eq!(three.ask(2, requests), "+OK timeout 77");
}
