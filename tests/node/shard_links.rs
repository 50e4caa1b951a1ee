//! How nodes find the leaders of other shards, and the assignment
//! (`docs/internals/shards.md#connections-between-shards`).

use crate::stage::Stage;
use base::shards::ShardId;

#[test]
pub(crate) fn a_shard_that_is_added_again_under_another_address_keeps_its_links() {
    let mut stage = Stage::balanced(2, 3);
    let ([origin, _], host) = (stage.followers(0), stage.leader(1));
    let wires = |stage: &Stage| {
        Vec::from_iter(stage.cluster.wires().filter(|(_, from, to)| (*from, *to) == (origin, host)))
    };
    let before = wires(&stage);
    stage.send(0, &format!("SHARDS ADD 127.0.0.2:{}", 9000 + host));
    stage.run(100);
    let refusal = &stage.shard_state(origin).unwrap().assignment.refusal;
    assert!(refusal.ends_with("it is shard 1 already"), "{refusal}");
    assert_eq!(wires(&stage), before);
}

#[test]
pub(crate) fn a_node_that_learns_the_members_of_a_new_shard_dials_them_at_once() {
    let mut stage = Stage::new(2, 3);
    let ([origin, _], [absent, _]) = (stage.followers(0), stage.followers(1));
    (3..6).for_each(|member| stage.cluster.stall(origin, member));
    // The cluster joins only when this member is back.
    stage.cluster.crash(absent);
    stage.send(0, &format!("SHARDS ADD localhost:{}", 9000 + stage.leader(1)));
    // The first dial of that address is given up after 450 ms, and the second one would be after 1 s.
    stage.run(500);
    stage.cluster.heal();
    stage.cluster.restart(absent);
    stage.cluster.wake(absent);
    stage.until_owned(stage.leader(1), 2);
    let reader = stage.send(origin, "GET K2");
    let is_prompt = stage.run_until(50, |stage| stage.cluster.peek_received(reader) > 0);
    assert_eq!(format!("{is_prompt} {}", stage.heard(reader)), "true old");
}

#[test]
pub(crate) fn a_shard_that_misses_a_plan_gets_it_from_the_one_that_gives_it_slots() {
    let mut stage = Stage::balanced(3, 1);
    let epoch = |stage: &Stage| stage.shard_state(1).unwrap().holding.owners.of(3).epoch;
    let before = epoch(&stage);
    stage.cluster.stall(0, 1);
    assert_eq!(stage.ask(0, "SHARDS REMOVE 2"), "+OK");
    stage.run(100);
    assert_eq!(epoch(&stage) - before, 1);
}

/// The nodes of other shards still reach the old leader, which never learns of the new one.
#[test]
fn a_leader_that_is_cut_off_from_its_shard_holds_no_clients_of_the_others() {
    for (nodes, minority) in [(3, 1), (5, 2)] {
        let mut stage = Stage::balanced(2, nodes);
        stage.run(1000);
        let old = stage.leader(1);
        let members = Vec::from_iter((0..nodes).map(|ahead| nodes + (old + ahead) % nodes));
        let (few, many) = members.split_at(minority);
        for (a, b) in few.iter().flat_map(|a| many.iter().map(move |b| (*a, *b))) {
            stage.cluster.stall(a, b);
            stage.cluster.stall(b, a);
        }
        let [writer, reader] = ["INCR K2n", "GET K3"].map(|request| stage.send(0, request));
        let is_led = |node: &usize, stage: &Stage| {
            stage.cluster.leader_beside(*node).is_some_and(|it| many.contains(&it))
        };
        assert!(stage.run_until(1000, |stage| is_led(&many[0], stage)));
        // One heartbeat for the next ping, and one to spare.
        let are_answered = |stage: &Stage| {
            [writer, reader].iter().all(|client| stage.cluster.peek_received(*client) > 0)
        };
        assert!(stage.run_until(180, are_answered), "{nodes} nodes");
        assert_eq!([stage.heard(writer), stage.heard(reader)], [":1", "old"]);
    }
}

#[test]
fn a_cluster_that_agrees_too_late_can_be_added_again() {
    for is_removed in [false, true] {
        let mut stage = Stage::new(2, 3);
        assert_eq!(stage.ask_in(2, 0, "SET K3 weak"), "+OK");
        (3..6).for_each(|node| stage.cluster.stall_disk(node, true));
        stage.add(1);
        stage.run(if is_removed { 300 } else { 12_000 });
        if is_removed {
            assert_eq!(stage.ask(0, "SHARDS REMOVE 1"), "+OK");
        }
        (3..6).for_each(|node| stage.cluster.stall_disk(node, false));
        stage.run(3000);
        assert_eq!(stage.shard_state(0).unwrap().assignment.shards.len(), 1);
        assert_eq!(stage.shard_state(3).unwrap().me, ShardId(1));

        assert_eq!(stage.ask(0, "SHARDS ADD localhost:9003"), ":2");
        stage.until_owned(4, 3);
        stage.run(1000);
        for node in 0..6 {
            assert_eq!(stage.ask(node, "MGET K0 K3;SET K2 new"), "old old +OK");
            assert_eq!(stage.ask_in(2, node, "GET K3"), "weak");
        }

        // Once it has had slots, others may still send it what is meant for that number.
        assert_eq!(stage.ask(0, "SHARDS REMOVE 2"), "+OK");
        stage.run(12_000);
        assert_eq!(stage.ask(0, "SHARDS ADD localhost:9003"), ":3");
        stage.run(300);
        let refusal = &stage.shard_state(0).unwrap().assignment.refusal;
        assert!(refusal.contains("was a shard"), "{refusal}");
    }
}

#[test]
pub(crate) fn a_starting_node_finds_a_shard_whose_members_were_all_replaced() {
    let mut stage = Stage::balanced(2, 3);
    for (old, other) in [(3, 4), (4, 5), (5, 3)] {
        let id = stage.cluster.node(old).unwrap().members().me();
        stage.kill(old);
        let address = stage.cluster.retire(old);
        stage.send(other, &format!("MEMBERS REPLACE {id} {address} DEAD"));
        stage.run(500);
        let configuration = stage.cluster.node(other).unwrap().configuration().clone();
        stage.cluster.join(old, configuration, &address);
        stage.cluster.wake(old);
        stage.run(3000);
    }
    (0..3).for_each(|node| stage.cluster.crash(node));
    for node in 0..3 {
        stage.cluster.restart(node);
        stage.cluster.wake(node);
    }
    stage.run(2000);
    assert_eq!(stage.ask(0, "GET K2"), "old");
}
