//! Several shards in memory: subscribers, caches on the cluster port, and WAIT.

use base::{limits::Limits, probe::Mutant, slot::Slot, time::Millis};
use harness::cluster::{Cluster, Setup};

use crate::{shards::Shards, stage::Stage, three::holds_but_not_with};

const NODES: usize = 3;
const FIRST_CLUSTER_PORT: usize = 19_000;

pub(crate) fn members(shard: usize) -> std::ops::Range<usize> {
    shard * NODES..(shard + 1) * NODES
}

pub(crate) fn follower(shards: &Shards, shard: usize) -> usize {
    members(shard).find(|node| *node != shards.leader(shard)).expect("there are three")
}

/// A key or channel in one of the 16 slots. The last ones go to the shards that are added.
pub(crate) fn name_in(slot: u32) -> String {
    let mut names = (0..1000).map(|number| format!("k{number}"));
    names.find(|name| Slot::of(name.as_bytes(), 16).0 == slot).expect("each slot has some")
}

#[track_caller]
fn subscriber(shards: &mut Shards, node: usize, request: &str) -> usize {
    let client = shards.0.connect(node);
    let reply = shards.say(client, request);
    assert!(reply.contains("subscribe ") && !reply.starts_with('-'), "{reply}");
    client
}

/// Nothing passes between some nodes and the members of a shard.
pub(crate) fn part(shards: &mut Shards, nodes: impl IntoIterator<Item = usize>, shard: usize) {
    for node in nodes {
        for member in members(shard) {
            shards.0.stall(node, member);
            shards.0.stall(member, node);
        }
    }
}

pub(crate) fn take_steps(shards: &mut Shards, steps: usize) {
    for step in 0..steps {
        _ = if step % 3 == 2 { shards.0.run_disks() } else { shards.0.deliver() };
    }
}

/// Takes one step after the other, and not one more.
#[track_caller]
pub(crate) fn step_until(shards: &mut Shards, is_done: impl Fn(&Shards) -> bool) {
    for _ in 0..100_000 {
        let mut steps = Vec::new();
        shards.0.list_steps(&mut steps);
        if steps.is_empty() {
            shards.0.skip_to(shards.0.next_timer().expect("there are heartbeats"));
        }
        for step in steps {
            shards.0.take_step(step, usize::MAX);
            if is_done(shards) {
                return;
            }
        }
    }
    panic!("it never happens");
}

pub(crate) fn with_cluster_ports() -> Shards {
    let mut cluster = Cluster::new(Setup { clusters: 2, ..Setup::default() });
    (0..2 * NODES).for_each(|node| crate::cluster_port::turn_on(&mut cluster, node, None));
    cluster.advance(Millis(3000));
    Shards(cluster)
}

pub(crate) fn cluster_client(shards: &mut Shards, node: usize) -> usize {
    shards.0.connect_to_port(node, FIRST_CLUSTER_PORT + node)
}

/// In RESP3, with the reply to CLIENT TRACKING.
fn tracker(shards: &mut Shards, client: usize) -> String {
    shards.say(client, "HELLO 3");
    shards.say(client, "CLIENT TRACKING ON")
}

#[test]
fn a_message_of_any_log_reaches_the_subscribers_of_all_nodes() {
    let (mut shards, names) = (Shards::apart(3), [0, 9, 15].map(name_in));
    let request = format!("SUBSCRIBE {}", names.join(" "));
    let mut clients = Vec::from_iter((0..5).map(|node| subscriber(&mut shards, node, &request)));
    (1..3).for_each(|shard| shards.add(shard));
    clients.extend((5..9).map(|node| subscriber(&mut shards, node, &request)));
    let by_pattern = subscriber(&mut shards, 4, "PSUBSCRIBE k*");
    let by_shard = subscriber(&mut shards, 8, &format!("S{request}"));
    let key = shards.key_of(2);
    for (node, name) in (0..9).zip(names.iter().cycle()) {
        let script = format!("\"return redis.call('publish', '{name}', 'a')\"");
        for requests in [
            format!("PUBLISH {name} a"),
            format!("MULTI\r\nDEL {key}\r\nPUBLISH {name} a\r\nEXEC"),
            format!("EVAL {script} 0"),
            format!("EVAL {script} 1 {key}"),
        ] {
            assert!(shards.ask(node, &requests).ends_with(":10"), "{requests}");
            for client in &clients {
                assert_eq!(shards.heard(*client, 0), format!("message {name} a"), "{requests}");
            }
            assert_eq!(shards.heard(by_pattern, 0), format!("pmessage k* {name} a"));
        }
        let requests = format!("SPUBLISH {name} b\r\nPUBSUB NUMSUB {name}\r\nPUBSUB NUMPAT");
        assert_eq!(shards.ask(node, &requests), format!(":1 {name} :9 :1"));
        assert_eq!(shards.heard(by_shard, 0), format!("smessage {name} b"));
    }
    assert!(shards.say(clients[0], "UNSUBSCRIBE").ends_with(":0"));
    shards.0.half_close(by_pattern);
    let crashed = follower(&shards, 1);
    shards.0.crash(crashed);
    shards.0.advance(Millis(10));
    names.iter().for_each(|name| assert_eq!(shards.ask(7, &format!("PUBLISH {name} c")), ":7"));
    shards.0.restart(crashed);

    // The nodes of a removed shard go on as relays.
    assert_eq!(shards.ask(0, "SHARDS REMOVE 2"), "+OK");
    shards.balance();
    shards.0.advance(Millis(1000));
    let script = format!("EVAL \"return redis.call('publish', '{}', 'd')\" 0", names[0]);
    assert_eq!(shards.ask(7, &script), ":7");
    [1, 8].into_iter().for_each(|at| assert!(shards.heard(clients[at], 0).ends_with(" d")));
}

#[test]
fn the_events_of_all_keys_reach_one_subscriber() {
    let mut shards = Shards::new(2);
    for node in [0, 3] {
        assert_eq!(shards.ask(node, "CONFIG SET notify-keyspace-events Ex"), "+OK");
    }
    let client = subscriber(&mut shards, 4, "SUBSCRIBE __keyevent@0__:expired");
    for key in [0, 1].map(|shard| shards.key_of(shard)) {
        assert_eq!(shards.ask(1, &format!("SET {key} v PX 50")), "+OK");
        assert_eq!(shards.heard(client, 300), format!("message __keyevent@0__:expired {key}"));
    }
}

#[test]
fn on_the_cluster_port_an_event_comes_only_from_the_shard_of_its_key() {
    let mut shards = with_cluster_ports();
    shards.add(1);
    assert_eq!(shards.ask(0, "CONFIG SET notify-keyspace-events KE$"), "+OK");
    let clients = [0, 1].map(|shard| {
        let node = shards.leader(shard);
        let client = cluster_client(&mut shards, node);
        shards.say(client, "SUBSCRIBE __keyevent@0__:set news\r\nPSUBSCRIBE __keyspace@*");
        client
    });
    for shard in 0..2 {
        let key = shards.key_of(shard);
        assert_eq!(shards.ask(1, &format!("SET {key} v")), "+OK");
        let events = format!(
            "pmessage __keyspace@* __keyspace@0__:{key} set message __keyevent@0__:set {key}"
        );
        assert_eq!(shards.heard(clients[shard], 100), events);
        assert_eq!(shards.heard(clients[1 - shard], 0), "");
    }
    assert_eq!(shards.ask(1, "PUBLISH news a"), ":2");
    assert_eq!(clients.map(|client| shards.heard(client, 100)), ["message news a"; 2]);
}

#[test]
fn each_message_comes_once_whenever_the_leader_of_its_shard_dies() {
    for steps in 0..8 {
        let mut shards = Shards::new(2);
        let (name, leader, publisher) = (shards.key_of(1), shards.leader(1), shards.0.connect(1));
        let client = subscriber(&mut shards, 2, &format!("SUBSCRIBE {name}"));
        shards.0.send(publisher, format!("PUBLISH {name} a\r\nPUBLISH {name} b\r\n").as_bytes());
        take_steps(&mut shards, steps);
        shards.0.crash(leader);
        assert_eq!(shards.heard(publisher, 1500).matches(':').count(), 2, "after {steps} steps");
        assert_eq!(shards.say(publisher, &format!("PUBLISH {name} c")), ":1");
        let all = ["a", "b", "c"].map(|text| format!("message {name} {text}"));
        assert_eq!(shards.heard(client, 0), all.join(" "), "after {steps} steps");
    }
}

#[test]
fn a_subscription_holds_whenever_the_leader_of_another_shard_dies() {
    for steps in 0..6 {
        let mut shards = Shards::new(2);
        let (name, leader, client) = (shards.key_of(1), shards.leader(1), shards.0.connect(2));
        assert_eq!(shards.ask(0, &format!("PUBLISH {name} old")), ":0");
        shards.0.send(client, format!("SUBSCRIBE {name}\r\n").as_bytes());
        take_steps(&mut shards, steps);
        shards.0.crash(leader);
        assert_eq!(shards.heard(client, 1500), format!("subscribe {name} :1"), "{steps} steps");
        assert_eq!(shards.ask(0, &format!("PUBLISH {name} new")), ":1");
        assert_eq!(shards.heard(client, 0), format!("message {name} new"), "{steps} steps");
    }
}

#[test]
fn the_next_leader_sends_what_the_last_one_has_not() {
    holds_but_not_with(Mutant::ListensFromNow, || {
        let mut shards = Shards::new(2);
        let (name, leader) = (shards.key_of(1), shards.leader(1));
        let client = subscriber(&mut shards, 2, &format!("SUBSCRIBE {name}"));
        shards.0.stall(leader, 2);
        assert_eq!(shards.ask(0, &format!("PUBLISH {name} a")), ":1");
        shards.0.crash(leader);
        shards.heard(client, 1500) == format!("message {name} a")
    });
}

#[test]
pub(crate) fn the_answer_to_unsubscribe_follows_the_earlier_messages_of_other_shards() {
    let mut shards = Shards::new(2);
    let (name, leader) = (shards.key_of(1), shards.leader(1));
    let client = subscriber(&mut shards, 2, &format!("SUBSCRIBE {name}"));
    shards.0.stall(leader, 2);
    assert_eq!(shards.ask(0, &format!("PUBLISH {name} a")), ":1");
    assert_eq!(shards.say(client, "UNSUBSCRIBE"), "");
    shards.0.crash(leader);
    assert_eq!(shards.heard(client, 1500), format!("message {name} a unsubscribe {name} :0"));
}

#[test]
pub(crate) fn a_message_that_a_failover_takes_back_reaches_no_other_shard() {
    let mut shards = Shards::new(2);
    let (name, leader) = (shards.key_of(1), shards.leader(1));
    let client = subscriber(&mut shards, 2, &format!("SUBSCRIBE {name}"));
    members(1).for_each(|member| shards.0.stall(leader, member));
    assert_eq!(shards.ask(leader, &format!("PUBLISH {name} a")), "");
    members(1).for_each(|member| shards.0.cut(leader, member));
    shards.0.crash(leader);
    assert!(shards.heard(client, 1500).is_empty());
    assert!(!shards.0.is_closed(client));
}

#[test]
pub(crate) fn a_subscriber_gets_exactly_the_messages_that_have_counted_it() {
    let mut shards = Shards::new(2);
    let ([own, other], client) = ([0, 1].map(|of| shards.key_of(of)), shards.0.connect(2));
    shards.0.stall(2, shards.leader(1));
    let early = shards.say(client, &format!("SUBSCRIBE {own} {other}"));
    let counts = shards.ask(3, &format!("PUBLISH {own} a\r\nPUBLISH {other} b"));
    assert_eq!(counts, ":1 :0");
    shards.0.heal();
    let all = format!("subscribe {own} :1 subscribe {other} :2 message {own} a");
    assert!(early.is_empty());
    assert_eq!(shards.heard(client, 20), all);
}

#[test]
pub(crate) fn a_channel_keeps_its_order_and_its_last_messages_when_its_shard_is_removed() {
    let mut shards = Shards::new(2);
    let (name, node, leader) = (shards.key_of(1), follower(&shards, 0), shards.leader(0));
    let client = subscriber(&mut shards, node, &format!("SUBSCRIBE {name}"));
    part(&mut shards, [node], 1);
    assert_eq!(shards.ask(leader, &format!("PUBLISH {name} a")), ":1");
    assert_eq!(shards.ask(leader, "SHARDS REMOVE 1"), "+OK");
    shards.balance();
    assert_eq!(shards.ask(leader, &format!("PUBLISH {name} b")), ":1");
    shards.0.heal();
    assert_eq!(shards.heard(client, 3000), format!("message {name} a message {name} b"));
    assert!(!shards.0.is_closed(client));
}

#[test]
pub(crate) fn a_node_that_has_missed_a_whole_shard_closes_its_subscribers() {
    let (mut shards, name) = (Shards::apart(2), name_in(15));
    let node = if shards.leader(0) == 2 { 0 } else { 2 };
    let client = subscriber(&mut shards, node, &format!("SUBSCRIBE {name}"));
    // Of its leader's entries it gets none for now, and so it knows of no shard.
    let (leader, operator) = (shards.leader(0), shards.0.connect(1));
    shards.0.stall(leader, node);
    shards.0.send(operator, b"SHARDS ADD localhost:9004\r\n");
    let owns = |shards: &Shards, node: usize| {
        shards.0.node(node).and_then(|at| at.shard_state()).is_some_and(|own| own.serves(15))
    };
    step_until(&mut shards, |shards| owns(shards, shards.leader(1)));
    assert_eq!(shards.ask(leader, &format!("PUBLISH {name} a\r\nSHARDS REMOVE 1")), ":0 +OK");
    step_until(&mut shards, |shards| {
        shards.0.node(leader).and_then(|at| at.shard_state()).is_some_and(|own| !own.is_sharded())
    });
    shards.0.heal();
    assert!(shards.heard(client, 3000).is_empty());
    assert!(shards.0.is_closed(client));
}

#[test]
pub(crate) fn a_subscription_that_has_not_waited_for_a_shard_misses_none_of_its_messages() {
    let mut shards = Shards::new(2);
    let (name, node, leader) = (shards.key_of(1), follower(&shards, 0), shards.leader(1));
    subscriber(&mut shards, node, "SUBSCRIBE first");
    // That leader can commit nothing, so it confirms no subscription.
    members(1).for_each(|member| shards.0.stall_disk(member, true));
    shards.ask(leader, &format!("SET {name} 1"));
    let [early, late] = [0; 2].map(|_| shards.0.connect(node));
    shards.0.send(early, b"SUBSCRIBE second\r\n");
    shards.0.advance(Millis(1100));
    shards.0.stall(node, leader);
    assert!(shards.say(late, &format!("SUBSCRIBE {name}")).starts_with("subscribe"));
    assert_eq!(shards.ask(leader, &format!("PUBLISH {name} a")), "");
    members(1).for_each(|member| shards.0.stall_disk(member, false));
    shards.0.advance(Millis(20));
    shards.0.heal();
    assert_eq!(shards.heard(late, 1000), format!("message {name} a"));
}

#[test]
pub(crate) fn a_subscription_that_waits_for_a_shard_does_not_span_a_snapshot() {
    let limits = Limits { entries_kept: 0, ..Limits::DEFAULT };
    let setup = Setup { nodes: NODES, clusters: 2, slots: 16, limits, ..Setup::default() };
    let mut shards = Shards(Cluster::new(setup));
    shards.0.advance(Millis(3000));
    shards.add(1);
    let (name, node, leader) = (shards.key_of(0), follower(&shards, 0), shards.leader(0));
    part(&mut shards, [node], 1);
    let client = shards.0.connect(node);
    assert_eq!(shards.say(client, &format!("SUBSCRIBE {name}")), "");
    shards.ask(leader, &format!("PUBLISH {name} 1"));
    shards.0.stall(leader, node);
    shards.ask(leader, &format!("PUBLISH {name} 2"));
    shards.0.cut(leader, node);
    shards.ask(leader, &format!("PUBLISH {name} 3"));
    shards.0.heal();
    part(&mut shards, [node], 1);
    shards.0.advance(Millis(200));
    shards.0.heal();
    assert!(shards.heard(client, 100).starts_with("-NOREPLICAS"));
}

#[test]
fn the_first_subscriber_of_a_node_gets_no_old_message_behind_a_newer_one() {
    [false, true].into_iter().for_each(subscribe_while_the_last_owner_is_away);
}

fn subscribe_while_the_last_owner_is_away(has_listened: bool) {
    let (mut shards, name) = (Shards::new(2), name_in(15));
    let (node, leader) = (follower(&shards, 0), shards.leader(0));
    if has_listened {
        let earlier = subscriber(&mut shards, node, "SUBSCRIBE other");
        shards.say(earlier, "QUIT");
    }
    part(&mut shards, [node], 1);
    assert_eq!(shards.ask(leader, &format!("PUBLISH {name} old")), ":0");
    // The weaker databases can't move without that member, so the shard stays.
    shards.0.crash(follower(&shards, 1));
    assert_eq!(shards.ask(leader, "SHARDS REMOVE 1"), "+OK");
    shards.0.advance(Millis(1000));
    let client = shards.0.connect(node);
    shards.0.send(client, format!("PSUBSCRIBE {name}\r\n").as_bytes());
    assert_eq!(shards.heard(client, 1000), format!("psubscribe {name} :1"));
    assert_eq!(shards.ask(leader, &format!("PUBLISH {name} new")), ":1");
    shards.0.heal();
    assert_eq!(shards.heard(client, 2000), format!("pmessage {name} {name} new"));
    assert!(shards.0.is_closed(client));
}

#[test]
fn nothing_is_missed_whenever_a_leader_dies_in_a_move() {
    for (steps, dying) in (0..12).map(|round| (round / 2 * 7, round % 2)) {
        let (mut shards, name) = (Shards::new(2), name_in(8));
        let (leader, request) = (shards.leader(dying), format!("SUBSCRIBE {name}"));
        let nodes = [0, 1].map(|shard| follower(&shards, shard));
        let clients = nodes.map(|node| subscriber(&mut shards, node, &request));
        let (operator, publisher) = (shards.0.connect(nodes[0]), shards.0.connect(nodes[1]));
        shards.0.send(operator, b"SHARDS REMOVE 1\r\n");
        for number in 0..50 {
            shards.0.send(publisher, format!("PUBLISH {name} {number}\r\n").as_bytes());
            _ = if number % 3 == 2 { shards.0.run_disks() } else { shards.0.deliver() };
            if number == steps {
                shards.0.crash(leader);
            }
        }
        assert_eq!(shards.heard(publisher, 2000).matches(':').count(), 50, "{steps}, {dying}");
        let all = Vec::from_iter((0..50).map(|number| format!("message {name} {number}")));
        for client in clients {
            assert_eq!(shards.heard(client, 0), all.join(" "), "{steps} steps, shard {dying}");
            assert!(!shards.0.is_closed(client));
        }
    }
}

#[test]
pub(crate) fn after_a_partition_a_subscriber_gets_all_messages_or_is_closed() {
    let outcome = |ms| {
        let mut shards = Shards::new(2);
        let (name, client) = (shards.key_of(1), subscriber(&mut shards, 2, "PSUBSCRIBE k*"));
        part(&mut shards, members(0), 1);
        assert_eq!(shards.ask(3, &format!("PUBLISH {name} a")), ":1");
        shards.0.advance(Millis(ms));
        shards.0.heal();
        (shards.heard(client, 2000) == format!("pmessage k* {name} a"), shards.0.is_closed(client))
    };
    assert_eq!(outcome(5000), (true, false));
    assert_eq!(outcome(11_000), (false, true));
}

#[test]
pub(crate) fn a_node_that_alone_cannot_reach_a_shard_has_no_subscribers() {
    let mut shards = Shards::new(2);
    let nodes = [follower(&shards, 0), shards.leader(0)];
    let clients = nodes.map(|node| subscriber(&mut shards, node, "PSUBSCRIBE k*"));
    part(&mut shards, [nodes[0]], 1);
    shards.0.advance(Millis(4500));
    assert_eq!(clients.map(|client| shards.0.is_closed(client)), [true, false]);
    assert!(shards.ask(nodes[0], "PSUBSCRIBE k*").starts_with("-NOREPLICAS shard 1 "));
}

#[test]
fn a_shard_that_is_down_costs_only_those_who_hear_of_no_other() {
    let mut shards = Shards::new(2);
    let [kept, lost] = [0, 1].map(|shard| shards.key_of(shard));
    let requests =
        [lost.clone(), format!("{kept} {lost}")].map(|names| format!("SUBSCRIBE {names}"));
    let [only, both] = requests.each_ref().map(|request| subscriber(&mut shards, 1, request));
    let down = [shards.leader(1), follower(&shards, 1)];
    down.into_iter().for_each(|node| shards.0.crash(node));
    shards.0.advance(Millis(11_000));
    assert_eq!([only, both].map(|client| shards.0.is_closed(client)), [true, false]);
    assert!(shards.ask(1, &requests[0]).starts_with("-NOREPLICAS shard 1 "));
    let late = subscriber(&mut shards, 1, "PSUBSCRIBE k*");
    assert_eq!(shards.ask(0, &format!("PUBLISH {kept} a")), ":2");
    down.into_iter().for_each(|node| shards.0.restart(node));
    shards.0.advance(Millis(3000));
    assert_eq!(shards.ask(0, &format!("PUBLISH {lost} b")), ":2");
    assert_eq!(shards.heard(both, 0), format!("message {kept} a message {lost} b"));
    assert_eq!(shards.heard(late, 0), format!("pmessage k* {kept} a pmessage k* {lost} b"));
}

#[test]
fn a_script_without_keys_reaches_all_from_the_cluster_port_of_a_removed_shard() {
    let mut shards = with_cluster_ports();
    shards.add(1);
    let (listener, client) =
        (subscriber(&mut shards, 1, "SUBSCRIBE news"), cluster_client(&mut shards, 4));
    assert_eq!(shards.ask(0, "SHARDS REMOVE 1"), "+OK");
    shards.balance();
    shards.0.advance(Millis(1000));
    assert_eq!(shards.say(client, "EVAL \"return redis.call('publish', 'news', 'a')\" 0"), ":1");
    assert_eq!(shards.heard(listener, 0), "message news a");
    assert_eq!(shards.say(client, "PUBSUB NUMSUB news"), "news :0");
}

#[test]
pub(crate) fn a_shard_that_has_not_heard_of_its_removal_publishes_nothing_in_vain() {
    let mut shards = Shards::new(2);
    let (node, leader) = (follower(&shards, 0), shards.leader(1));
    let listener = subscriber(&mut shards, node, "SUBSCRIBE news");
    // The weaker databases can't move without that member, so the shard stays without the other slots.
    let absent = follower(&shards, 1);
    shards.0.crash(absent);
    assert_eq!(shards.ask(0, "SHARDS REMOVE 1"), "+OK");
    shards.0.advance(Millis(500));
    shards.0.restart(absent);
    let first = shards.leader(0);
    let count =
        |shards: &Shards, node| Some(shards.0.node(node)?.shard_state()?.assignment.shards.len());
    step_until(&mut shards, |shards| count(shards, first) == Some(1));
    shards.0.stall(first, leader);
    shards.0.advance(Millis(200));
    assert_eq!([first, leader].map(|node| count(&shards, node)), [Some(1), Some(2)]);
    let client = shards.0.connect(leader);
    shards.say(client, "EVAL \"return redis.call('publish', 'news', 'a')\" 0");
    shards.0.heal();
    assert_eq!(shards.heard(listener, 1000), "message news a");
}

#[test]
fn on_the_cluster_port_pubsub_speaks_of_one_node() {
    let mut shards = with_cluster_ports();
    let (name, clients) = (name_in(15), [0, 1, 1].map(|node| cluster_client(&mut shards, node)));
    for client in clients {
        assert_eq!(
            shards.say(client, &format!("SSUBSCRIBE {name}")),
            format!("ssubscribe {name} :1")
        );
    }
    shards.add(1);
    let counts = [0, 1, 4].map(|node| {
        let client = cluster_client(&mut shards, node);
        shards.say(client, &format!("PUBSUB SHARDNUMSUB {name}\r\nPUBSUB SHARDCHANNELS"))
    });
    assert_eq!(
        counts,
        [format!("{name} :1 {name}"), format!("{name} :2 {name}"), format!("{name} :0")]
    );
    let (request, publishers) =
        (format!("SPUBLISH {name} a"), [0, 4].map(|node| cluster_client(&mut shards, node)));
    assert!(shards.say(publishers[0], &request).starts_with("-MOVED 15 "));
    assert_eq!(shards.say(publishers[1], &request), ":3");
    for client in clients {
        assert_eq!(shards.heard(client, 0), format!("smessage {name} a"));
    }
}

#[test]
fn a_cache_on_the_cluster_port_drops_the_keys_of_slots_that_leave() {
    let mut shards = with_cluster_ports();
    let ([kept, moved], client) = ([0, 15].map(name_in), cluster_client(&mut shards, 1));
    assert_eq!(tracker(&mut shards, client), "+OK");
    assert_eq!(shards.say(client, &format!("GET {moved}")), "_");
    shards.add(1);
    let is_told = shards.heard(client, 0).starts_with("invalidate _");
    assert_eq!(shards.say(client, &format!("GET {kept}")), "_");
    assert_eq!(shards.ask(4, &format!("SET {kept} 1")), "+OK");
    assert_eq!(shards.heard(client, 0), format!("invalidate {kept}"));
    assert!(is_told);
}

#[test]
pub(crate) fn a_cache_on_the_cluster_port_keeps_nothing_that_was_relayed() {
    // The second shard has no such port, so there is nowhere to send the client.
    let mut cluster = Cluster::new(Setup { clusters: 2, ..Setup::default() });
    members(0).for_each(|node| crate::cluster_port::turn_on(&mut cluster, node, None));
    cluster.advance(Millis(3000));
    let mut shards = Shards(cluster);
    shards.add(1);
    let (key, client) = (shards.key_of(1), cluster_client(&mut shards, 1));
    assert_eq!(tracker(&mut shards, client), "+OK");
    assert_eq!(shards.say(client, &format!("GET {key}")), "_ invalidate _");
}

#[test]
pub(crate) fn wait_counts_a_relayed_write_at_a_majority_of_its_shard() {
    let mut shards = Shards::new(2);
    let ([own, other], leader) = ([0, 1].map(|shard| shards.key_of(shard)), shards.leader(0));
    shards.0.crash(follower(&shards, 1));
    let (client, waits) = (shards.0.connect(leader), "WAIT 2 1000\r\nWAITAOF 1 2 1000");
    let requests = format!("SET {own} 1\r\nGET {other}\r\n{waits}");
    assert_eq!(shards.say(client, &requests), "+OK $-1 :2 :1 :2");
    assert_eq!(shards.say(client, &format!("SET {other} 1\r\n{waits}")), "+OK :1 :0 :1");
}

#[test]
fn a_cluster_that_joins_does_not_wait_for_the_messages_of_a_shard_that_was_removed_before() {
    let mut shards = Shards::apart(3);
    shards.add(1);
    assert_eq!(shards.ask(0, "SHARDS REMOVE 1"), "+OK");
    shards.balance();
    let node = shards.leader(2);
    let client = subscriber(&mut shards, node, "SUBSCRIBE news");
    shards.add(2);
    assert_eq!(shards.heard(client, 3000), "");
    assert_eq!(shards.ask(0, "PUBLISH news a"), ":1");
    assert_eq!(shards.heard(client, 100), "message news a");
}

/// A cluster that has agreed too late to be shard 1 is added again, as shard 2.
#[test]
pub(crate) fn subscribers_are_counted_and_served_after_their_shard_gets_another_number() {
    let mut stage = Stage::new(2, NODES);
    members(1).for_each(|node| stage.cluster.stall_disk(node, true));
    stage.add(1);
    stage.run(12_000);
    members(1).for_each(|node| stage.cluster.stall_disk(node, false));
    stage.run(3000);
    let clients = Vec::from_iter(members(1).map(|node| stage.send(node, "SUBSCRIBE K0 K2")));
    clients.iter().for_each(|client| assert!(stage.heard(*client).starts_with("subscribe")));
    stage.add(1);
    stage.run(2000);
    let open = clients.iter().filter(|client| !stage.cluster.is_closed(**client)).count();
    assert_eq!(stage.ask(0, "PUBLISH K0 a;PUBLISH K2 a"), format!(":{open} :{open}"));
    for node in members(1) {
        let client = stage.send(node, "SUBSCRIBE K0 K2");
        assert_eq!(stage.heard(client).matches("subscribe").count(), 2);
        stage.ask(0, "PUBLISH K0 b;PUBLISH K2 b");
        assert_eq!(stage.heard(client).matches("message").count(), 2);
    }
}
