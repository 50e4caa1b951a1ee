//! Busy time counts toward no deadline: what waits outside the strong databases while nodes are busy for a long time.

use base::{limits::Timing, record::NodeId, time::Millis};
use harness::cluster::Cluster;

use crate::{
    stage::Stage,
    three::{Three, words},
};

/// Longer than every deadline of a request, and than a stop may take.
const LONG: Millis = Millis(12_000);
/// The route by which nodes dial shard 0. Those of the other shards follow it.
const FIRST_ROUTE: u16 = 8192;

/// The `busy` nodes take no turn for `span`, while their Busy frames reach those that have a link with them.
pub(crate) fn keep_busy(cluster: &mut Cluster, busy: &[usize], span: Millis) {
    let leaders = Vec::from_iter((0..cluster.len()).step_by(3).map(|at| cluster.leader_beside(at)));
    let frozen = Vec::from_iter(busy.iter().map(|node| (*node, cluster.freeze(*node))));
    let heartbeat = Timing::DEFAULT.heartbeat;
    for _ in 0..span.0 / heartbeat.0 {
        cluster.advance(heartbeat);
        for (from, node) in &frozen {
            let frame = node.as_ref().expect("it runs").busy_frame();
            for to in 0..cluster.len() {
                let Some((node, now)) = cluster.drive(to) else { continue };
                if to / 3 == from / 3 || leaders.contains(&Some(to)) {
                    node.handle_busy(now, None, &frame);
                }
                if leaders.contains(&Some(*from)) {
                    node.handle_busy(now, Some(NodeId(FIRST_ROUTE + (from / 3) as u16)), &frame);
                }
            }
        }
    }
    for (at, node) in frozen {
        cluster.thaw(at, node);
        let (node, now) = cluster.drive(at).expect("it runs");
        node.handle_long_turn(now);
    }
}

/// Sends a request without letting anything happen.
fn begin(cluster: &mut Cluster, client: usize, request: &str) {
    cluster.send(client, format!("{request}\r\n").as_bytes());
}

#[test]
fn database_1_and_the_replicas_command_wait_for_busy_members() {
    let mut three = Three::new();
    let [writer, locator] = [0; 2].map(|node| three.cluster.connect(three.nodes[node]));
    assert_eq!(three.say(writer, "SELECT 1001"), "+OK");
    assert_eq!(three.say(locator, "SELECT 1002\r\nSET other 1"), "+OK +OK");
    begin(&mut three.cluster, writer, "SET key value");
    begin(&mut three.cluster, locator, "REPLICAS other");
    keep_busy(&mut three.cluster, &three.nodes[1..], LONG);
    assert_eq!([writer, locator].map(|client| three.cluster.peek_received(client)), [0, 0]);
    assert_eq!(three.heard(writer, 100), "+OK");
    let copies = three.heard(locator, 0);
    assert!(copies.contains("localhost") && !copies.contains("unreachable"), "{copies}");
}

#[test]
fn database_1_still_fails_in_time_once_the_busy_members_are_dead() {
    let mut three = Three::new();
    let writer = three.cluster.connect(three.nodes[0]);
    assert_eq!(three.say(writer, "SELECT 1001"), "+OK");
    begin(&mut three.cluster, writer, "SET key value");
    keep_busy(&mut three.cluster, &three.nodes[1..], LONG);
    three.nodes[1..].iter().for_each(|node| three.cluster.crash(*node));
    assert!(three.heard(writer, Timing::DEFAULT.request.0).starts_with("-NOREPLICAS"));
}

#[test]
fn a_stopping_node_waits_for_its_busy_leader() {
    let mut three = Three::new();
    let client = three.cluster.connect(three.nodes[1]);
    begin(&mut three.cluster, client, "SET key value");
    three.cluster.deliver();
    three.cluster.shut_down(three.nodes[1]);
    keep_busy(&mut three.cluster, &three.nodes[..1], LONG);
    assert!(!three.cluster.node(three.nodes[1]).expect("it runs").is_drained());
    assert_eq!(three.heard(client, 100), "+OK");
}

#[test]
fn a_long_turn_does_not_use_up_the_time_for_a_login() {
    let mut three = Three::new();
    let admin = three.cluster.connect(three.nodes[0]);
    assert_eq!(three.say(admin, "ACL SETUSER default >secret"), "+OK");
    let stranger = three.cluster.connect(three.nodes[0]);
    three.cluster.advance(Millis(55_000));
    keep_busy(&mut three.cluster, &three.nodes[..1], LONG);
    three.cluster.advance(Millis(4000));
    assert!(!three.cluster.is_closed(stranger));
    three.cluster.advance(Millis(2000));
    assert!(three.cluster.is_closed(stranger));
}

#[test]
fn writes_to_the_quorum_database_of_a_busy_shard_succeed() {
    for is_leader_busy in [true, false] {
        let mut stage = Stage::balanced(2, 3);
        let [node, _] = stage.followers(0);
        let client = stage.send_in(1, node, "SET K3 first");
        assert_eq!(stage.heard(client), "+OK");
        stage.send_more(client, "SET K3 second;GET K3");
        let busy = if is_leader_busy { vec![stage.leader(1)] } else { stage.followers(1).to_vec() };
        keep_busy(&mut stage.cluster, &busy, LONG);
        assert_eq!(stage.heard(client), "+OK second", "{is_leader_busy}");
    }
}

#[test]
fn a_strong_write_waits_for_the_busy_followers_of_another_shard() {
    let mut stage = Stage::balanced(2, 3);
    let client = stage.send(stage.followers(0)[0], "SET K3 new");
    let busy = stage.followers(1);
    keep_busy(&mut stage.cluster, &busy, LONG);
    assert_eq!(stage.heard(client), "+OK");
}

#[test]
fn a_change_of_users_and_a_subscription_wait_for_a_busy_first_shard() {
    let mut stage = Stage::balanced(2, 3);
    let [node, _] = stage.followers(1);
    let admin = stage.send(node, "ACL SETUSER alice on");
    let subscriber = stage.send(node, "SUBSCRIBE K0");
    let busy = [stage.leader(0)];
    keep_busy(&mut stage.cluster, &busy, LONG);
    assert_eq!(stage.cluster.peek_received(subscriber), 0, "shard 0 does not know of it yet");
    assert_eq!(stage.heard(admin), "+OK");
    assert!(stage.heard(subscriber).starts_with("subscribe"));
    assert_eq!(stage.ask(0, "PUBLISH K0 news"), ":1");
    assert!(stage.heard(subscriber).ends_with("news"));
}

/// Lets a node have long turns for eight seconds, with short pauses between them.
fn run_slow_reads(cluster: &mut Cluster, node: usize) {
    for _ in 0..40 {
        keep_busy(cluster, &[node], Millis(180));
        cluster.advance(Millis(20));
    }
}

#[test]
fn a_node_with_slow_reads_closes_its_subscribers_only_without_a_majority() {
    let mut three = Three::new();
    let subscriber = three.client(1, "SUBSCRIBE news", "subscribe news :1");
    for (victim, is_closed) in [(0, false), (2, true)] {
        three.cluster.crash(three.nodes[victim]);
        run_slow_reads(&mut three.cluster, three.nodes[1]);
        assert_eq!(three.cluster.is_closed(subscriber), is_closed);
    }
}

#[test]
fn slow_reads_do_not_hide_from_a_subscriber_that_a_shard_is_down() {
    let mut stage = Stage::balanced(2, 3);
    let [node, _] = stage.followers(0);
    let subscriber = stage.send(node, "SUBSCRIBE K3");
    assert!(stage.heard(subscriber).starts_with("subscribe"));
    (3..6).for_each(|member| stage.cluster.crash(member));
    run_slow_reads(&mut stage.cluster, node);
    assert!(stage.cluster.is_closed(subscriber));
}

#[test]
fn slow_reads_do_not_keep_a_request_waiting_for_a_shard_that_is_down() {
    for (down, db, request, error) in [
        (0, 0, "ACL SETUSER alice on", "-NOREPLICAS"),
        (1, 0, "ACL SETUSER alice on", "-INDOUBT"),
        (1, 1, "SET K3 new", "-NOREPLICAS"),
        (1, 2, "SET K3 new", "-NOREPLICAS"),
    ] {
        let mut stage = Stage::balanced(2, 3);
        let [node, _] = stage.followers(1 - down);
        (3 * down..3 * down + 3).for_each(|member| stage.cluster.crash(member));
        stage.run(100);
        let client = stage.send_in(db, node, request);
        stage.run(5);
        run_slow_reads(&mut stage.cluster, node);
        let reply = words(stage.cluster.take_received(client));
        assert!(
            reply.starts_with(error),
            "{request} in database {db} without shard {down}: {reply}"
        );
    }
}

#[test]
fn slow_reads_do_not_postpone_a_strong_request_for_a_shard_that_has_just_failed() {
    let load = "FUNCTION LOAD \"#!lua name=f\\nredis.register_function('f', function() end)\"";
    for (request, error) in [
        ("GET K3", "-NOREPLICAS"),
        ("SET K3 new", "-NOREPLICAS"),
        ("PUBLISH K3 news", "-NOREPLICAS"),
        ("DBSIZE", "-NOREPLICAS"),
        (load, "-INDOUBT"),
    ] {
        let mut stage = Stage::balanced(2, 3);
        let [node, _] = stage.followers(0);
        (3..6).for_each(|member| stage.cluster.crash(member));
        stage.run(100);
        let client = stage.send(node, request);
        stage.run(5);
        assert_eq!(stage.cluster.peek_received(client), 0, "{request} waits for shard 1");
        run_slow_reads(&mut stage.cluster, node);
        let reply = words(stage.cluster.take_received(client));
        assert!(reply.starts_with(error), "{request}: {reply}");
    }
}
