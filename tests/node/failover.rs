//! Operators move the leadership of three nodes, at each of their ports.

use base::time::Millis;
use harness::cluster::{Cluster, Setup};
use node::SentinelOptions;

use super::{cluster_port::turn_on, three::Three};

const CLUSTER_PORT: usize = 19000;
const SENTINEL_PORT: usize = 26379;
const BY_SENTINEL: &str = "SENTINEL FAILOVER mymaster";

fn start() -> Three {
    let mut cluster = Cluster::new(Setup::default());
    for node in 0..3 {
        turn_on(&mut cluster, node, None);
        let port = (SENTINEL_PORT + node) as u16;
        let options = SentinelOptions::new(port, "mymaster");
        cluster.drive(node).expect("it is up").0.set_sentinel(options);
    }
    Three::of(cluster)
}

fn ask_at(three: &mut Three, node: usize, first_port: usize, requests: &str) -> String {
    let client = three.cluster.connect_to_port(three.nodes[node], first_port + three.nodes[node]);
    three.say(client, requests)
}

fn to(three: &Three, node: usize) -> String {
    format!("FAILOVER TO localhost {}", 9000 + three.nodes[node])
}

/// The leader's place in [`Three::nodes`].
fn leader(three: &Three) -> Option<usize> {
    three.nodes.iter().position(|node| Some(*node) == three.cluster.leader())
}

#[test]
fn any_node_moves_the_leadership_to_any_member_and_no_request_fails() {
    for (asked, target) in [(0, 1), (0, 2), (1, 1), (1, 2), (1, 0)] {
        let mut three = start();
        let waiter = three.wait(0, "BLPOP jobs 0");
        let writers = [0, 1, 2].map(|node| three.cluster.connect(three.nodes[node]));
        let operator = three.cluster.connect(three.nodes[asked]);
        three.cluster.send(operator, format!("{}\r\n", to(&three, target)).as_bytes());
        for (node, writer) in writers.into_iter().enumerate() {
            three.cluster.send(writer, format!("INCR n{node}\r\nINCR n{node}\r\n").as_bytes());
        }
        assert_eq!(three.heard(operator, 10), "+OK");
        assert_eq!(leader(&three), Some(target));
        writers.into_iter().for_each(|writer| assert_eq!(three.heard(writer, 10), ":1 :2"));
        assert_eq!(three.ask(2, "RPUSH jobs one"), ":1");
        assert_eq!(three.heard(waiter, 10), "jobs one");
    }
}

#[test]
fn without_a_target_the_leadership_moves_once_to_a_live_member() {
    for asked in [0, 2] {
        let mut three = start();
        three.cluster.crash(three.nodes[1]);
        three.cluster.advance(Millis(1000));
        assert_eq!(three.ask(asked, "FAILOVER"), "+OK");
        three.cluster.advance(Millis(10_000));
        assert_eq!(leader(&three), Some(2));
    }
}

#[test]
fn a_replica_of_the_cluster_port_takes_over() {
    let mut three = start();
    let refused = ask_at(&mut three, 0, CLUSTER_PORT, "CLUSTER FAILOVER");
    assert_eq!(refused, "-ERR You should send CLUSTER FAILOVER to a replica");
    assert_eq!(ask_at(&mut three, 1, CLUSTER_PORT, "CLUSTER FAILOVER NOW"), "-ERR syntax error");
    for (node, option) in [(1, ""), (2, "FORCE"), (0, "TAKEOVER")] {
        let requests = format!("CLUSTER FAILOVER {option}\r\nROLE");
        assert!(ask_at(&mut three, node, CLUSTER_PORT, &requests).starts_with("+OK master"));
        assert_eq!(leader(&three), Some(node));
    }
    let by_cluster_port = format!("FAILOVER TO 127.0.0.1 {}", CLUSTER_PORT + three.nodes[1]);
    assert_eq!(three.ask(0, &by_cluster_port), "+OK");
    assert_eq!(leader(&three), Some(1));
}

#[test]
fn a_sentinel_begins_a_failover_and_announces_its_end() {
    let mut three = start();
    let listener = three.cluster.connect_to_port(three.nodes[2], SENTINEL_PORT + three.nodes[2]);
    three.say(listener, "SUBSCRIBE +switch-master");
    let other = ask_at(&mut three, 1, SENTINEL_PORT, "SENTINEL FAILOVER other");
    assert_eq!(other, "-ERR No such master with that name");
    let twice = ask_at(&mut three, 1, SENTINEL_PORT, &format!("{BY_SENTINEL}\r\n{BY_SENTINEL}"));
    assert_eq!(twice, "+OK -INPROG Failover already in progress");
    let [old, new] = [three.nodes[0], three.cluster.leader().expect("one was elected")];
    assert_ne!(old, new);
    let switch = format!("mymaster 127.0.0.1 {} 127.0.0.1 {}", 9000 + old, 9000 + new);
    assert_eq!(three.heard(listener, 3000), format!("message +switch-master {switch}"));
}

#[test]
fn the_sentinel_port_takes_the_right_to_run_failover() {
    let mut three = start();
    let users = "ACL SETUSER app on >a +@all -failover\r\nACL SETUSER ops on >b +failover";
    let set_up = format!("{users}\r\nCONFIG SET requirepass sesame");
    let client = three.cluster.connect(three.nodes[0]);
    assert_eq!(three.say(client, &set_up) + &three.heard(client, 1000), "+OK +OK +OK");
    let try_as = |three: &mut Three, login: &str, pause| {
        let before = leader(three);
        let replies = ask_at(three, 1, SENTINEL_PORT, &format!("{login}\r\n{BY_SENTINEL}"));
        three.cluster.advance(Millis(pause));
        let code = replies.split(' ').rfind(|word| word.starts_with(['+', '-']));
        (code.expect("a reply").to_owned(), leader(three) != before)
    };
    assert_eq!(try_as(&mut three, "PING", 1000), ("-NOAUTH".to_owned(), false));
    assert_eq!(try_as(&mut three, "AUTH app a", 1000), ("-NOPERM".to_owned(), false));
    assert_eq!(try_as(&mut three, "AUTH wrong", 0), ("-NOAUTH".to_owned(), false));
    let too_soon = try_as(&mut three, "AUTH sesame", 1000);
    assert_eq!(too_soon, ("-NOAUTH".to_owned(), false), "guessing is slowed down");
    for login in ["AUTH sesame", "AUTH ops b", "HELLO 2 AUTH ops b"] {
        assert_eq!(try_as(&mut three, login, 1000), ("+OK".to_owned(), true), "{login}");
    }
    assert!(three.ask(0, "AUTH app a\r\nFAILOVER").starts_with("+OK -NOPERM"));
}

#[test]
fn wrong_requests_get_the_errors_of_redis() {
    let mut three = start();
    three.cluster.crash(three.nodes[2]);
    three.cluster.advance(Millis(1000));
    for (request, error) in [
        ("FAILOVER ABORT", "No failover in progress."),
        ("FAILOVER ABORT TIMEOUT 5", "syntax error"),
        ("FAILOVER TO localhost", "syntax error"),
        ("FAILOVER TIMEOUT 5 TIMEOUT 5", "syntax error"),
        ("FAILOVER TIMEOUT soon", "value is not an integer or out of range"),
        ("FAILOVER TIMEOUT 0", "FAILOVER timeout must be greater than 0"),
        (
            "FAILOVER FORCE",
            "FAILOVER with force option requires both a timeout and target HOST and IP.",
        ),
        ("FAILOVER TO localhost 9007", "FAILOVER target HOST and PORT is not a replica."),
        ("FAILOVER TO localhost -1", "FAILOVER target HOST and PORT is not a replica."),
        (&to(&three, 2), "FAILOVER target replica is not online."),
    ] {
        assert_eq!(three.ask(0, request), format!("-ERR {error}"));
    }
    three.cluster.crash(three.nodes[1]);
    three.cluster.advance(Millis(1000));
    assert!(three.ask(0, "FAILOVER").starts_with("-NOREPLICAS"));

    let mut alone = Cluster::new(Setup { nodes: 1, ..Setup::default() });
    alone.wake(0);
    alone.advance(Millis(1000));
    let client = alone.connect(0);
    assert_eq!(
        alone.ask(client, b"FAILOVER\r\n"),
        b"-ERR FAILOVER requires connected replicas.\r\n"
    );
}

#[test]
fn a_target_that_lacks_writes_never_leads_and_holds_up_writes_only_briefly() {
    let mut three = start();
    three.cluster.stall_disk(three.nodes[1], true);
    let writer = three.client(0, "SET n 0", "+OK");
    let operator = three.wait(2, &format!("{} TIMEOUT 1500 FORCE", to(&three, 1)));
    assert_eq!(three.ask(2, "FAILOVER"), "-ERR FAILOVER already in progress.");
    three.cluster.advance(Millis(500));
    for count in 1..=8 {
        assert_eq!(three.say(writer, "INCR n"), format!(":{count}"));
        three.cluster.advance(Millis(90));
    }
    assert_eq!(three.heard(operator, 0), "");
    assert!(three.heard(operator, 300).starts_with("-INDOUBT the leadership has not moved"));

    let operator = three.wait(2, &format!("{} TIMEOUT 60000", to(&three, 1)));
    assert_eq!(three.ask(2, "FAILOVER ABORT"), "+OK");
    assert!(three.heard(operator, 0).starts_with("-INDOUBT the failover was aborted"));
    three.cluster.stall_disk(three.nodes[1], false);
    three.cluster.advance(Millis(10_000));
    assert_eq!(leader(&three), Some(0));
}

#[test]
fn all_members_keep_one_replication_id_through_a_failover() {
    let mut three = Three::new();
    let id = |three: &mut Three, node| {
        let info = three.ask(node, "INFO replication");
        let id = info.split(' ').find_map(|field| field.strip_prefix("master_replid:"));
        id.expect("INFO has it").to_owned()
    };
    let first = id(&mut three, 0);
    assert!(first.len() == 40 && first.bytes().all(|digit| digit.is_ascii_hexdigit()), "{first}");
    assert_ne!(first, "0".repeat(40));
    three.restart(0);
    three.cluster.advance(Millis(5000));
    for node in 0..3 {
        assert_eq!(id(&mut three, node), first);
    }
}

#[test]
fn a_leader_that_lacks_the_link_to_a_follower_hands_over_to_the_member_that_reaches_both() {
    let mut three = Three::new();
    let [leader, follower, third] = three.nodes;
    three.cluster.stall(leader, follower);
    three.cluster.stall(follower, leader);
    let client = three.wait(1, "INCR n");
    assert_eq!(three.heard(client, 1500), ":1");
    let term = three.raft(2).leads();
    three.cluster.advance(Millis(10_000));
    assert_eq!((three.cluster.leader(), three.raft(2).leads()), (Some(third), term));
}
