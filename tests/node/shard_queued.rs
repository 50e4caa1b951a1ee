//! SUBSCRIBE and its kin between MULTI and EXEC, on several shards in memory.

use base::{
    probe::Mutant,
    time::{Instant, Millis},
};

use crate::{
    shard_messages::{
        cluster_client, follower, members, name_in, step_until, take_steps, with_cluster_ports,
    },
    shards::Shards,
    three::holds_but_not_with,
};

/// Publishes the next count of a key on the channel with its name.
fn count(key: &str) -> String {
    format!("EVAL \"return redis.call('publish', KEYS[1], redis.call('incr', KEYS[1]))\" 1 {key}")
}

fn read_and_subscribe(key: &str) -> String {
    format!("MULTI\r\nGET {key}\r\nSUBSCRIBE {key}\r\nEXEC\r\n")
}

/// The count that was read, and those of the messages.
fn numbers(heard: &str) -> Vec<u64> {
    heard.split(' ').filter_map(|word| word.parse().ok()).collect()
}

#[test]
fn a_transaction_subscribes_at_its_place_in_any_shard() {
    let mut shards = Shards::new(2);
    for (node, key) in (0..6).flat_map(|node| [0, 1].map(|of| (node, of))) {
        let (key, client) = (shards.key_of(key), shards.0.connect(node));
        let requests = format!(
            "MULTI\r\nPUBLISH {key} a\r\nSUBSCRIBE {key}\r\nPUBLISH {key} b\r\nDEL {key}\r\nEXEC"
        );
        let queued = format!("+OK{}", " +QUEUED".repeat(4));
        let replies = format!("{queued} :0 subscribe {key} :1 :1 :0 message {key} b");
        assert_eq!(shards.say(client, &requests), replies);
        assert_eq!(shards.ask(5 - node, &format!("PUBLISH {key} c")), ":1");
        assert_eq!(shards.say(client, "QUIT"), format!("message {key} c +OK"));
    }
}

#[test]
fn a_transaction_unsubscribes_at_its_place_and_a_person_can_follow_it() {
    let mut shards = Shards::new(2);
    let ([own, key], client) = ([0, 1].map(|of| shards.key_of(of)), shards.0.connect(1));
    shards.say(client, &format!("HELLO 3\r\nSUBSCRIBE {key} {own}"));
    let requests = format!(
        "MULTI\r\nPUBLISH {key} a\r\nUNSUBSCRIBE {key}\r\nPUBLISH {key} b\r\nPSUBSCRIBE x*\r\nEXEC"
    );
    let replies = format!(":1 unsubscribe {key} :1 :0 psubscribe x* :2 message {key} a");
    assert_eq!(shards.say(client, &requests), format!("+OK{} {replies}", " +QUEUED".repeat(4)));
    assert_eq!(shards.ask(4, &format!("PUBLISH {key} c\r\nPUBLISH x d")), ":0 :1");
    let person = shards.0.connect(4);
    shards.0.send(person, b"MULTI\nSSUBSCRIBE a\nEXEC\n");
    assert_eq!(shards.heard(person, 200), "OK QUEUED ssubscribe a 1 END");
}

#[test]
fn a_transaction_that_is_not_carried_out_subscribes_to_nothing() {
    let mut shards = with_cluster_ports();
    shards.add(1);
    let [own, key] = [0, 1].map(|of| shards.key_of(of));
    let (plain, clustered) = (shards.0.connect(1), cluster_client(&mut shards, 1));
    for (client, before, queued, reply) in [
        (plain, format!("WATCH {key}\r\nSET {key} 1"), format!("GET {key}"), "*-1"),
        (plain, "PING".to_owned(), format!("MGET {own} {key}"), "-CROSSSLOT"),
        (clustered, "PING".to_owned(), format!("GET {key}"), "-MOVED"),
    ] {
        let requests =
            format!("{before}\r\nMULTI\r\nSUBSCRIBE news\r\n{queued}\r\nEXEC\r\nECHO on");
        let heard = shards.say(client, &requests);
        assert!(heard.contains(reply) && heard.ends_with(" on"), "{heard}");
        assert_eq!(shards.ask(4, "PUBLISH news a"), ":0");
    }
    assert!(shards.ask(1, "INFO clients").contains("pubsub_clients:0"));
}

#[test]
pub(crate) fn a_message_of_another_shard_that_follows_the_read_is_not_missed() {
    let mut shards = Shards::new(2);
    let ([channel, key], node) = ([0, 1].map(|of| shards.key_of(of)), follower(&shards, 0));
    let (client, leader) = (shards.0.connect(node), shards.leader(1));
    let requests = format!("MULTI\r\nINCR {key}\r\nSUBSCRIBE {channel}\r\nEXEC\r\n");
    shards.0.send(client, requests.as_bytes());
    let has_run = |shards: &Shards| {
        shards.0.node(leader).is_some_and(|at| at.tables().keys.totals().keys > 0)
    };
    step_until(&mut shards, has_run);
    shards.0.stall(leader, node);
    assert_eq!(shards.ask(leader, &format!("GET {key}\r\nPUBLISH {channel} a")), "1 :1");
    shards.0.heal();
    assert!(
        shards
            .heard(client, 20)
            .ends_with(&format!(":1 subscribe {channel} :1 message {channel} a"))
    );
}

#[test]
fn it_gets_exactly_the_later_messages_whenever_the_leader_dies() {
    holds_but_not_with(Mutant::SubscribesAgain, || {
        (0..14).all(|steps| {
            let mut shards = Shards::new(2);
            let (key, node, leader) = (shards.key_of(1), follower(&shards, 0), shards.leader(1));
            let (client, publisher) = (shards.0.connect(node), shards.0.connect(shards.leader(0)));
            shards.say(publisher, &count(&key));
            shards.0.send(client, read_and_subscribe(&key).as_bytes());
            for _ in 0..steps {
                shards.0.send(publisher, format!("{}\r\n", count(&key)).as_bytes());
                take_steps(&mut shards, 1);
                shards.0.run_disks();
            }
            shards.0.stall(leader, node);
            shards.say(publisher, &count(&key));
            shards.0.crash(leader);
            shards.0.advance(Millis(1500));
            shards.say(publisher, &count(&key));
            let heard = numbers(&shards.heard(client, 0));
            heard.len() > 1 && heard.iter().copied().eq(heard[0]..=steps + 3)
        })
    });
}

#[test]
pub(crate) fn it_gets_exactly_the_later_messages_while_its_slot_moves() {
    let mut shards = Shards::new(2);
    let (key, node) = (name_in(8), follower(&shards, 0));
    let (operator, publisher) = (shards.0.connect(0), shards.0.connect(members(1).start));
    shards.say(publisher, &count(&key));
    shards.0.send(operator, b"SHARDS REMOVE 1\r\n");
    let clients = Vec::from_iter((0..200).map(|_| {
        let client = shards.0.connect(node);
        shards.0.send(client, read_and_subscribe(&key).as_bytes());
        shards.0.send(publisher, format!("{}\r\n", count(&key)).as_bytes());
        let mut steps = Vec::new();
        shards.0.skip_to(Instant::from_micros(shards.0.time().as_micros() + 200));
        shards.0.list_steps(&mut steps);
        steps.into_iter().for_each(|step| shards.0.take_step(step, usize::MAX));
        client
    }));
    shards.balance();
    assert!(clients.into_iter().all(|client| {
        let heard = numbers(&shards.heard(client, 0));
        heard.iter().copied().eq(heard[0]..=201)
    }));
}

#[test]
fn a_transaction_from_before_a_shard_joined_gets_its_messages_at_a_lagging_node() {
    for (has_subscriber, has_unconfirmed) in [(false, false), (true, false), (false, true)] {
        let mut shards = Shards::apart(2);
        let (leader, node, channel) = (shards.leader(0), follower(&shards, 0), name_in(8));
        if has_subscriber {
            assert_eq!(shards.ask(node, "SUBSCRIBE other"), "subscribe other :1");
        }
        // The node connects to the second cluster, which can't join yet.
        shards.part(leader, 3..6);
        assert_eq!(shards.ask(leader, "SHARDS ADD localhost:9004"), ":1");
        shards.0.advance(Millis(50));
        shards.0.stall(leader, node);
        if has_unconfirmed {
            assert_eq!(shards.ask(node, "SUBSCRIBE other"), "");
        }
        let client = shards.0.connect(node);
        let transaction = format!("MULTI\r\nSET k v\r\nSUBSCRIBE {channel}\r\nEXEC");
        assert_eq!(shards.say(client, &transaction), "+OK +QUEUED +QUEUED");
        shards.ask(leader, &format!("PUBLISH {channel} 1"));
        shards.0.heal();
        shards.0.stall(leader, node);
        let second = shards.leader(1);
        let has_moved = shards.0.advance_until(Millis(1500), |cluster| {
            let state = cluster.node(second).and_then(|node| node.shard_state());
            state.is_some_and(|state| state.served().contains(8))
        });
        assert!(has_moved, "{}", shards.ask(leader, "SHARDS"));
        shards.ask(leader, &format!("PUBLISH {channel} 2"));
        shards.0.advance(Millis(500));
        shards.0.heal();
        shards.0.advance(Millis(200));
        shards.ask(leader, &format!("PUBLISH {channel} 3"));
        let messages = [1, 2, 3].map(|number| format!("message {channel} {number}")).join(" ");
        assert_eq!(shards.heard(client, 200), format!("+OK subscribe {channel} :1 {messages}"));
        shards.say(client, "UNSUBSCRIBE");
        assert_eq!(shards.ask(leader, &format!("PUBLISH {channel} 4")), ":0");
    }
}

#[test]
fn a_transaction_that_reaches_its_leader_after_a_shard_joined_is_told_to_retry() {
    let mut shards = Shards::apart(2);
    let (leader, node, key) = (shards.leader(0), follower(&shards, 0), name_in(0));
    shards.part(leader, 3..6);
    assert_eq!(shards.ask(leader, "SHARDS ADD localhost:9004"), ":1");
    shards.0.advance(Millis(50));
    shards.0.heal();
    shards.0.stall(node, leader);
    let client = shards.0.connect(node);
    let transaction = format!("MULTI\r\nINCR {key}\r\nSUBSCRIBE {key}\r\nEXEC");
    assert_eq!(shards.say(client, &transaction), "+OK +QUEUED +QUEUED");
    assert!(shards.0.advance_until(Millis(1500), |cluster| {
        let state = cluster.node(leader).and_then(|node| node.shard_state());
        state.is_some_and(|state| state.is_sharded())
    }));
    shards.0.heal();
    let reply = shards.heard(client, 500);
    assert!(reply.starts_with("-CROSSSLOT") && reply.ends_with("send it again"), "{reply}");
    let replies = format!("+OK +QUEUED +QUEUED :1 subscribe {key} :1");
    assert_eq!(shards.say(client, &transaction), replies);
}
