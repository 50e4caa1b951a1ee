//! With several shards, users, scripts and the keyspace events are the whole cluster's.

use std::ops::Range;

use crate::{shards::Shards, three::holds_but_not_with};
use base::{
    probe::Mutant,
    record::{NodeId, Version},
    shards::Catalog,
    time::Millis,
};

const NO_LOGIN: &str = "-NOAUTH Authentication required.";
const FIRST: Range<usize> = 0..3;
const SECOND: Range<usize> = 3..6;

fn knows(shards: &Shards, node: usize, user: &str) -> bool {
    let users = shards.0.node(node).expect("it is up").users();
    users.iter().any(|line| line.starts_with(format!("user {user} ").as_bytes()))
}

/// Nothing passes between these nodes and those.
fn part(shards: &mut Shards, these: Range<usize>, those: Range<usize>) {
    for (one, other) in these.flat_map(|one| those.clone().map(move |other| (one, other))) {
        shards.0.stall(one, other);
        shards.0.stall(other, one);
    }
}

fn crash(shards: &mut Shards, nodes: Range<usize>) {
    nodes.for_each(|node| shards.0.crash(node));
}

fn restart(shards: &mut Shards, nodes: Range<usize>) {
    nodes.for_each(|node| shards.0.restart(node));
}

/// With time for a shard that does not answer.
fn ask_slowly(shards: &mut Shards, node: usize, requests: &str) -> String {
    let client = shards.0.connect(node);
    shards.say(client, requests) + &shards.heard(client, 2000)
}

/// Returns the hash of a script that returns this number.
fn load(shards: &mut Shards, node: usize, number: usize) -> String {
    let hash = ask_slowly(shards, node, &format!("SCRIPT LOAD \"return {number}\""));
    assert_eq!(hash.len(), 40, "{hash}");
    hash
}

fn all_answer(shards: &mut Shards, nodes: Range<usize>, requests: &str, wanted: &str) {
    nodes.for_each(|node| assert_eq!(shards.ask(node, requests), wanted, "at node {node}"));
}

#[test]
fn a_change_at_any_node_is_at_all_nodes_when_it_is_answered() {
    let mut shards = Shards::new(3);
    for node in 0..9 {
        let requests = format!("ACL SETUSER u{node} on >word ~* +@all\r\nAUTH u{node} word");
        let client = shards.0.connect(node);
        assert_eq!(shards.0.ask(client, format!("{requests}\r\n").as_bytes()), b"+OK\r\n+OK\r\n");
        assert!((0..9).all(|other| knows(&shards, other, &format!("u{node}"))));
        assert_eq!(shards.ask((node + 4) % 9, &format!("ACL DELUSER u{node} nobody")), ":1");
        assert!(shards.0.is_closed(client));
        assert!(!(0..9).any(|other| knows(&shards, other, &format!("u{node}"))));
    }
    assert!(shards.ask(7, "ACL SETUSER x +nonsense").starts_with("-ERR Error in ACL SETUSER"));
    assert!(shards.ask(7, "ACL SETUSER default off").contains("would leave no user"));
    assert!(shards.ask(7, "CONFIG SET requirepass x hz 20").contains("of their own"));
    let long = format!("*3\r\n$3\r\nACL\r\n$7\r\nSETUSER\r\n$70000\r\n{}", "x".repeat(70_000));
    assert!(shards.ask(7, &long).contains("at most 65535 bytes"));
    let requests = "MULTI\r\nACL SETUSER ann\r\nACL DELUSER ann\r\nEXEC";
    assert_eq!(shards.ask(4, requests), "+OK +QUEUED +QUEUED +OK :1");

    assert_eq!(shards.ask(5, "CONFIG SET notify-keyspace-events Eg"), "+OK");
    all_answer(&mut shards, 0..9, "CONFIG GET notify-keyspace-events", "notify-keyspace-events gE");
    // By the clocks its connection is later than the change.
    FIRST.for_each(|node| shards.0.set_clock(node, -5000));
    assert_eq!(shards.ask(8, "CONFIG SET requirepass word\r\nGET k"), "+OK $-1");
    all_answer(&mut shards, 0..9, "GET k\r\nAUTH word\r\nGET k", &format!("{NO_LOGIN} +OK $-1"));
}

#[test]
fn every_shard_publishes_the_events_that_any_node_was_asked_for() {
    let mut shards = Shards::new(2);
    let subscriber = shards.0.connect(1);
    assert_eq!(
        shards.say(subscriber, "SUBSCRIBE __keyevent@0__:set"),
        "subscribe __keyevent@0__:set :1"
    );
    for (node, shard) in [(4, 0), (2, 1)] {
        let key = shards.key_of(shard);
        let set = |letters| format!("CONFIG SET notify-keyspace-events {letters}\r\nSET {key} v");
        assert_eq!(shards.ask(node, &[set("E$"), set("\"\"")].join("\r\n")), "+OK +OK +OK +OK");
        assert_eq!(shards.heard(subscriber, 100), format!("message __keyevent@0__:set {key}"));
    }
}

#[test]
fn the_default_user_is_reset_from_the_first_shard_and_changes_outlast_the_others() {
    let mut shards = Shards::new(2);
    assert_eq!(shards.ask(4, "ACL SETUSER ann on >a\r\nCONFIG SET requirepass lost"), "+OK +OK");
    for (node, reply) in [(5, NO_LOGIN), (2, "+PONG")] {
        shards.0.crash(node);
        shards.0.restart(node);
        shards.0.drive(node).expect("it is up").0.reset_default_user();
        shards.0.advance(Millis(3000));
        all_answer(&mut shards, 0..6, "PING", reply);
    }
    assert_eq!(shards.ask(4, "SHARDS REMOVE 1"), "+OK");
    shards.balance();
    // The nodes of the removed shard still relay requests.
    assert_eq!(shards.ask(1, "ACL DELUSER ann"), ":1");
    assert!(!(0..6).any(|node| knows(&shards, node, "ann")));
}

#[test]
fn a_shard_that_joins_takes_the_users_and_the_password_file_of_the_first() {
    let mut shards = Shards::apart(2);
    assert_eq!(shards.ask(0, "ACL SETUSER ann on >a ~* +@all\r\nSET k v"), "+OK +OK");
    let hash = load(&mut shards, 0, 7);
    assert_eq!(shards.ask(3, "ACL SETUSER eve on >e ~* +@all"), "+OK");
    let admin = shards.0.connect(0);
    assert_eq!(shards.say(admin, "PING"), "+PONG");
    let set_file = |shards: &mut Shards, nodes: Range<usize>, password: &str| {
        for node in nodes {
            shards.0.drive(node).expect("it is up").0.set_password(password.as_bytes());
        }
        shards.0.advance(Millis(200));
    };
    set_file(&mut shards, FIRST, "word");
    assert_eq!(shards.say(admin, "SHARDS ADD localhost:9004"), ":1");
    shards.balance();
    let requests = format!("GET k\r\nAUTH word\r\nAUTH ann a\r\nGET k\r\nEVALSHA {hash} 0");
    all_answer(&mut shards, SECOND, &requests, &format!("{NO_LOGIN} +OK +OK v :7"));
    assert!(!(0..6).any(|node| knows(&shards, node, "eve")));
    let image = shards.0.ask(admin, b"SNAPSHOT 0 3\r\n");
    assert!(image.starts_with(b"$") && !String::from_utf8_lossy(&image).contains("+@all"));
    set_file(&mut shards, FIRST, "next");
    set_file(&mut shards, SECOND, "own");
    all_answer(&mut shards, 0..6, "AUTH next", "+OK");

    // The file still counts after a change of the default user's rules, which ends no earlier login.
    assert_eq!(shards.ask(4, "AUTH next\r\nACL SETUSER default -flushall"), "+OK +OK");
    let earlier = shards.0.connect(4);
    assert_eq!(shards.say(earlier, "AUTH next"), "+OK");
    set_file(&mut shards, FIRST, "last");
    all_answer(&mut shards, 0..6, "AUTH last", "+OK");
    assert_eq!(shards.say(earlier, "PING"), "+PONG");
    let late = shards.0.connect(4);
    shards.0.send(late, b"AUTH next\r\n");
    assert!(shards.heard(late, 300).starts_with("-WRONGPASS"));

    // A member that has lost its disk gets them from its shard.
    crash(&mut shards, 0..4);
    shards.0.start(3);
    let client = shards.0.connect(3);
    shards.0.send(client, b"GET k\r\nAUTH ann a\r\n");
    assert_eq!(shards.heard(client, 2000), format!("{NO_LOGIN} +OK"));
}

#[test]
pub(crate) fn connections_of_the_empty_cluster_get_nothing_of_the_keys() {
    let mut shards = Shards::apart(2);
    let clients = Vec::from_iter(SECOND.map(|node| shards.0.connect(node)));
    clients.iter().for_each(|client| assert_eq!(shards.say(*client, "PING"), "+PONG"));
    let requests = "SET k v\r\nCONFIG SET requirepass word\r\nSHARDS ADD localhost:9004";
    assert_eq!(shards.ask(0, requests), "+OK +OK :1");
    shards.balance();
    assert!(clients.iter().all(|client| shards.say(*client, "GET k").is_empty()));
    // The user stays open, but a request that waits has got its permission before.
    let mut shards = Shards::apart(2);
    let client = shards.0.connect(4);
    assert_eq!(shards.say(client, "BLPOP jobs 0"), "");
    let requests =
        "ACL SETUSER admin on >a ~* +@all\r\nAUTH admin a\r\nACL SETUSER default resetkeys";
    assert_eq!(shards.ask(0, requests), "+OK +OK +OK");
    shards.add(1);
    assert_eq!(shards.ask(0, "AUTH admin a\r\nRPUSH jobs secret"), "+OK :1");
    assert!(!shards.heard(client, 100).contains("secret"));
}

#[test]
pub(crate) fn a_shard_gets_no_slots_while_a_member_lacks_the_users() {
    let mut shards = Shards::apart(2);
    let away = 3 + (shards.leader(1) + 1) % 3;
    assert_eq!(shards.ask(0, "CONFIG SET requirepass w"), "+OK");
    // Its leader agrees before it misses it.
    shards.part(away, 3..6);
    let request = format!("AUTH w\r\nSHARDS ADD localhost:{}", 9000 + shards.leader(1));
    assert_eq!(shards.ask(0, &request), "+OK :1");
    shards.0.crash(away);
    shards.0.heal();
    shards.0.advance(Millis(12_000));
    let shard_state = shards.0.node(shards.leader(1)).and_then(|node| node.shard_state());
    let has_slots = !shard_state.expect("it has agreed").served().is_empty();
    let report = shards.ask(0, "AUTH w\r\nSHARDS");
    assert!(has_slots || report.contains("until all its members have the users"), "{report}");
    shards.0.restart(away);
    shards.balance();
    assert_eq!(shards.ask(away, "GET k"), NO_LOGIN);
    assert!(!has_slots);
}

#[test]
fn without_the_first_shard_changes_are_refused_and_logins_and_scripts_work() {
    let mut shards = Shards::new(2);
    let key = shards.key_of(1);
    assert_eq!(shards.ask(4, "ACL SETUSER ann on >a ~* +@all"), "+OK");
    let before = load(&mut shards, 1, 1);
    crash(&mut shards, 0..6);
    restart(&mut shards, SECOND);
    shards.0.advance(Millis(3000));
    for request in ["ACL DELUSER ann", "CONFIG SET requirepass x", "SCRIPT FLUSH"] {
        let refusal = ask_slowly(&mut shards, 4, request);
        assert!(refusal.starts_with("-NOREPLICAS shard 0 keeps the users"), "{refusal}");
    }
    let during = load(&mut shards, 5, 2);
    let requests = format!("AUTH ann a\r\nEVALSHA {before} 1 {key}\r\nEVALSHA {during} 1 {key}");
    all_answer(&mut shards, SECOND, &requests, "+OK :1 :2");
    restart(&mut shards, FIRST);
    shards.0.advance(Millis(3000));
    all_answer(&mut shards, 0..6, &requests, "+OK :1 :2");
}

#[test]
fn a_script_reaches_the_first_shard_although_its_node_has_stopped_before() {
    let mut shards = Shards::new(2);
    crash(&mut shards, FIRST);
    let hash = load(&mut shards, 5, 1);
    shards.0.crash(5);
    restart(&mut shards, FIRST);
    shards.0.advance(Millis(3000));
    all_answer(&mut shards, 0..5, &format!("SCRIPT EXISTS {hash}"), ":1");
}

#[test]
pub(crate) fn a_shard_that_was_away_lets_no_deleted_user_in() {
    let mut shards = Shards::new(2);
    assert_eq!(shards.ask(4, "ACL SETUSER ann on >a ~* +@all"), "+OK");
    let flushed = load(&mut shards, 4, 1);
    crash(&mut shards, SECOND);
    assert!(ask_slowly(&mut shards, 1, "ACL DELUSER ann").starts_with("-INDOUBT"));
    assert_eq!(shards.ask(1, "SCRIPT FLUSH"), "+OK");
    let loaded = load(&mut shards, 1, 2);
    part(&mut shards, FIRST, SECOND);
    restart(&mut shards, SECOND);
    let client = shards.0.connect(4);
    shards.0.send(client, b"AUTH ann a\r\n");
    let early = shards.heard(client, 200);
    shards.0.heal();
    let replies = early + &shards.heard(client, 3000);
    all_answer(&mut shards, 0..6, &format!("SCRIPT EXISTS {flushed} {loaded}"), ":0 :1");
    assert!(replies.starts_with("-WRONGPASS"));
}

#[test]
pub(crate) fn a_member_that_has_heard_less_brings_no_user_back() {
    let mut shards = Shards::new(2);
    let leader = shards.leader(1);
    let [informed, late] = [1, 2].map(|ahead| 3 + (leader + ahead) % 3);
    // Its record of the catalog wins over the later ones of the others. A clock that is further ahead is corrected.
    shards.0.set_clock(late, 900);
    part(&mut shards, late..late + 1, SECOND);
    assert_eq!(shards.ask(0, "ACL SETUSER ann on >a"), "+OK");
    [late, leader].into_iter().for_each(|node| part(&mut shards, node..node + 1, FIRST));
    let client = shards.0.connect(0);
    shards.0.send(client, b"ACL DELUSER ann\r\n");
    shards.0.advance(Millis(100));
    assert!(!knows(&shards, informed, "ann") && knows(&shards, late, "ann"));
    crash(&mut shards, FIRST);
    shards.0.heal();
    let mut has_returned = false;
    for choice in 0..2000 {
        shards.0.nudge(choice);
        has_returned |= [leader, informed].iter().any(|node| knows(&shards, *node, "ann"));
    }
    shards.0.advance(Millis(1000));
    assert!(!has_returned);
    assert!(!SECOND.into_iter().any(|node| knows(&shards, node, "ann")));
}

#[test]
pub(crate) fn a_leader_that_has_missed_a_deletion_does_not_undo_it() {
    let (mut catalog, at) = (Catalog::default(), |hlc| Version::at(hlc, NodeId(0), 1));
    catalog.merge(b"ann", at(6), None);
    catalog.merge(b"ann", at(5), Some(b"on"));
    assert!(catalog.value(b"ann").is_none());
    for steps in 0..12 {
        let mut shards = Shards::new(2);
        assert_eq!(shards.ask(4, "ACL SETUSER ann on >a"), "+OK");
        let (leader, client) = (shards.leader(0), shards.0.connect(4));
        shards.0.send(client, b"ACL DELUSER ann\r\n");
        for step in 0..steps {
            _ = if step % 3 == 2 { shards.0.run_disks() } else { shards.0.deliver() };
        }
        shards.0.crash(leader);
        shards.0.start(leader);
        let reply = shards.heard(client, 4000);
        let known = (0..6).filter(|node| knows(&shards, *node, "ann")).count();
        let fits = if reply == ":1" { known == 0 } else { reply.starts_with("-INDOUBT") };
        assert!(fits && known % 6 == 0, "after {steps} steps: {reply}, and {known} know the user");
    }
}

#[test]
fn scripts_reach_all_nodes_and_a_flush_takes_them_everywhere() {
    let mut shards = Shards::new(3);
    for node in 0..9 {
        let hash = shards.ask(node, &format!("SCRIPT LOAD \"return {node}\""));
        all_answer(&mut shards, 0..9, &format!("SCRIPT EXISTS {hash}"), ":1");
        let again = format!("SCRIPT FLUSH\r\nSCRIPT LOAD \"return {node}\"\r\nEVALSHA {hash} 1 k");
        assert_eq!(shards.ask(node, &again), format!("+OK {hash} :{node}"));
        all_answer(&mut shards, 0..9, &format!("SCRIPT EXISTS {hash}"), ":1");
        assert_eq!(shards.ask((node + 4) % 9, "SCRIPT FLUSH"), "+OK");
        all_answer(&mut shards, 0..9, &format!("SCRIPT EXISTS {hash}"), ":0");
        assert_eq!(shards.ask(node, &format!("EVAL \"return {node}\" 0")), format!(":{node}"));
        shards.0.advance(Millis(200));
        all_answer(&mut shards, 0..9, &format!("SCRIPT EXISTS {hash}"), ":1");
    }
}

#[test]
pub(crate) fn a_flush_that_is_heard_of_late_spares_a_later_load() {
    let mut shards = Shards::new(2);
    let earlier = load(&mut shards, 4, 1);
    part(&mut shards, FIRST, SECOND);
    assert_eq!(ask_slowly(&mut shards, 0, "SCRIPT FLUSH"), "+OK");
    let later = load(&mut shards, 4, 2);
    shards.0.heal();
    shards.0.advance(Millis(3000));
    assert!(
        (0..6).all(|node| shards.ask(node, &format!("SCRIPT EXISTS {earlier} {later}")) == ":0 :1")
    );
}

#[test]
fn more_scripts_than_fit_come_to_rest_and_loaded_ones_stay() {
    let limits = base::limits::Limits { scripts_max: 4, ..Default::default() };
    let setup = harness::cluster::Setup { clusters: 2, limits, ..Default::default() };
    let mut shards = Shards(harness::cluster::Cluster::new(setup));
    shards.0.advance(Millis(3000));
    shards.add(1);
    let loaded = load(&mut shards, 4, 100);
    for number in 0..24 {
        let reply = shards.ask(number % 6, &format!("EVAL \"return {number}\" 0"));
        assert_eq!(reply, format!(":{number}"));
    }
    shards.0.advance(Millis(1000));
    let clocks =
        |shards: &Shards| Vec::from_iter((0..6).map(|at| shards.0.node(at).map(|it| it.clock())));
    let before = clocks(&shards);
    shards.0.advance(Millis(1000));
    assert_eq!(clocks(&shards), before);
    all_answer(&mut shards, 0..6, &format!("EVALSHA {loaded} 0"), ":100");
}

#[test]
fn users_that_would_not_fit_into_a_plan_are_refused() {
    let mut shards = Shards::apart(2);
    let pattern = "x".repeat(600_000);
    let create = |shards: &mut Shards, node, name: &str| {
        let client = shards.0.connect(node);
        let head = format!("*4\r\n$3\r\nACL\r\n$7\r\nSETUSER\r\n$1\r\n{name}\r\n$600001\r\n");
        shards.say(client, &format!("{head}~{pattern}"))
    };
    assert_eq!([create(&mut shards, 0, "a"), create(&mut shards, 0, "b")], ["+OK", "+OK"]);
    shards.add(1);
    assert!(shards.ask(0, "SHARDS").contains("was not added: with several shards the rules"));
    assert_eq!(shards.ask(0, "ACL DELUSER b\r\nSHARDS ADD localhost:9004"), ":1 :2");
    shards.0.advance(Millis(500));
    assert!(knows(&shards, 4, "a") && create(&mut shards, 4, "b").contains("may take 1 MiB"));
}

#[test]
fn a_change_of_users_is_in_doubt_until_every_shard_has_logged_it() {
    holds_but_not_with(Mutant::UsersInOneShard, || {
        let mut shards = Shards::new(2);
        assert_eq!(shards.ask(0, "ACL SETUSER ann on >a ~* +@all"), "+OK");
        part(&mut shards, FIRST, SECOND);
        let reply = ask_slowly(&mut shards, 0, "ACL DELUSER ann");
        shards.0.heal();
        shards.0.advance(Millis(5000));
        assert_eq!(shards.ask(0, "ACL DELUSER ann"), ":0");
        assert!(!knows(&shards, 4, "ann"));
        reply.starts_with("-INDOUBT")
    });
}

#[test]
fn another_shard_refuses_a_deleted_user_whose_node_has_not_heard_of_that() {
    holds_but_not_with(Mutant::TrustsOutdatedUsers, || {
        let mut shards = Shards::new(2);
        assert_eq!(shards.ask(0, "ACL SETUSER ann on >a ~* +@all"), "+OK");
        let (leader, key) = (shards.leader(0), shards.key_of(1));
        let stale = (leader + 1) % 3;
        let ann = shards.0.connect(stale);
        assert_eq!(shards.say(ann, "AUTH ann a"), "+OK");
        part(&mut shards, stale..stale + 1, FIRST);
        let admin = shards.0.connect(leader);
        assert_eq!(shards.say(admin, "ACL DELUSER ann") + &shards.heard(admin, 200), ":1");
        shards.say(ann, &format!("SET {key} 1")).starts_with("-NOPERM")
    });
}

#[test]
fn strong_databases_needs_every_member_of_every_shard() {
    holds_but_not_with(Mutant::SwitchesWithoutAll, || {
        let mut shards = Shards::new(2);
        let follower = 3 + (shards.leader(1) + 1) % 3;
        shards.0.crash(follower);
        shards.0.advance(Millis(100));
        assert!(
            shards.ask(0, "STRONGDATABASES ALL").starts_with("-NOREPLICAS the switch needs all")
        );
        shards.0.restart(follower);
        shards.0.advance(Millis(3000));
        assert_eq!(shards.ask(0, "STRONGDATABASES ALL"), "+OK");
        shards.0.stall_disk(follower, true);
        ask_slowly(&mut shards, 0, "STRONGDATABASES ALL").starts_with("-INDOUBT")
    });
}

#[test]
fn a_change_that_was_sent_to_a_crashed_leader_is_in_doubt_and_not_resent() {
    let mut shards = Shards::new(2);
    let (leader, client) = (shards.leader(0), shards.0.connect(4));
    part(&mut shards, 4..5, leader..leader + 1);
    assert_eq!(shards.say(client, "ACL SETUSER ann on"), "");
    shards.0.crash(leader);
    let reply = shards.heard(client, 4000);
    assert!(reply.starts_with("-INDOUBT the leader of shard 0"), "{reply}");
    assert!(!knows(&shards, 4, "ann"));
}
