//! Writes that were acknowledged stay: beside a write in doubt, a flush on its way, and a cluster that becomes a shard.

use crate::stage::Stage;
use base::{
    limits::Timing,
    shards::{ShardId, ShardState},
    time::Millis,
};
use harness::cluster::Setup;

/// It is tried with each link from a follower to its leader. One of them has the forwarded write.
#[test]
pub(crate) fn a_request_for_several_shards_does_not_overtake_a_write_in_doubt() {
    for (request, right) in
        [("MSET K0 new K2 new", "new"), ("DEL K0 K2", "$-1"), ("FLUSHDB", "$-1")]
    {
        let with_slow_link = |link: usize| {
            let mut setup = Setup { clusters: 2, ..Setup::default() };
            setup.timing = Timing { request: Millis(200), progress: Millis(200), ..setup.timing };
            let mut stage = Stage::of(setup);
            stage.add(1);
            stage.run(500);
            let (leader, [node, _]) = (stage.leader(0), stage.followers(0));
            let towards =
                stage.cluster.wires().filter(|(_, from, to)| (*from, *to) == (node, leader));
            stage.held = towards.map(|(wire, ..)| wire).skip(link).take(1).collect();
            let client = stage.send(node, "SET K0 late");
            (stage.heard(client) == "-INDOUBT").then_some(())?;
            stage.send_more(client, request);
            stage.run(20);
            stage.held.clear();
            assert!(stage.heard(client).starts_with(['+', ':']));
            stage.run(20);
            Some(stage.ask(leader, "GET K0"))
        };
        assert_eq!(Vec::from_iter((0..3).filter_map(with_slow_link)).join(" "), right);
    }
}

/// The flush has been at the first shard, and is so late at the second one. Slot 1 would move there meanwhile.
fn flush_beside_move(db: u8, late_ms: u64) -> String {
    let mut setup = Setup { clusters: 2, ..Setup::default() };
    setup.timing = Timing { silence: Millis(3000), ..setup.timing };
    let mut stage = Stage::of(setup);
    stage.run(4000);
    stage.add(1);
    stage.run(500);
    let (a, b, [node, _]) = (stage.leader(0), stage.leader(1), stage.followers(0));
    assert_eq!(stage.ask_in(db, a, "MSET K0 old K2 old K3 old"), "+OK");
    stage.ask(a, "SHARDS STOP;SHARDS REMOVE 1");
    // The answer of the second shard is late, and the first one is asked last.
    let flusher = stage.send_in(db, node, "PING");
    stage.heard(flusher);
    stage.cluster.stall(node, b);
    stage.cluster.stall(b, node);
    stage.send_more(flusher, "FLUSHDB");
    stage.run(20);
    let between =
        format!("{} {}", stage.ask_in(db, a, "GET K0"), stage.ask_in(db, a, "SET K0 new"));
    stage.ask(a, "SHARDS BALANCE");
    stage.run(late_ms);
    stage.cluster.heal();
    format!("{between} {} {}", stage.heard(flusher), stage.ask_in(db, a, "GET K0"))
}

#[test]
pub(crate) fn a_flush_of_database_1_or_2_does_not_come_back_to_a_shard() {
    for db in [1, 2] {
        assert_eq!(flush_beside_move(db, 300), "$-1 +OK +OK new");
        assert_eq!(flush_beside_move(db, 1200), "$-1 +OK -INDOUBT new");
    }
}

fn refusal(stage: &Stage) -> String {
    stage.shard_state(0).map(|first| first.assignment.refusal.clone()).unwrap_or_default()
}

#[test]
pub(crate) fn a_node_takes_no_write_for_itself_once_it_has_agreed_to_be_a_shard() {
    let mut stage = Stage::new(2, 1);
    let writer = stage.send_in(2, 1, "PING");
    stage.heard(writer);
    stage.cluster.stall_disk(1, true);
    stage.add(1);
    stage.run(100);
    stage.send_more(writer, "SET K0 new");
    stage.run(10);
    stage.cluster.stall_disk(1, false);
    assert_eq!(format!("{} {}", stage.heard(writer), stage.ask_in(2, 0, "GET K0")), "+OK new");
}

#[test]
pub(crate) fn a_cluster_is_not_added_while_a_member_is_away() {
    let mut stage = Stage::new(2, 3);
    let [away, other] = stage.followers(1);
    let leader = stage.leader(1);
    for (from, to) in [(away, leader), (leader, away), (away, other), (other, away)] {
        stage.cluster.stall(from, to);
    }
    stage.run(1000);
    stage.send(0, &format!("SHARDS ADD localhost:{}", 9000 + leader));
    stage.run(1000);
    let written = stage.ask_in(2, away, "SET K0 new");
    stage.cluster.heal();
    stage.run(3000);
    assert_eq!(
        format!(
            "{written} {} {}",
            refusal(&stage).contains("it holds 1 keys"),
            stage.ask_in(2, leader, "GET K0")
        ),
        "+OK true new"
    );
}

#[test]
pub(crate) fn a_cluster_that_takes_a_write_while_it_agrees_is_refused_and_keeps_it() {
    let mut stage = Stage::new(2, 3);
    let (leader, [late, other]) = (stage.leader(1), stage.followers(1));
    let writer = stage.send_in(2, late, "PING");
    stage.heard(writer);
    [leader, other].into_iter().for_each(|from| stage.cluster.stall(from, late));
    stage.add(1);
    assert!(
        stage.run_until(300, |stage| stage.shard_state(leader).is_some_and(ShardState::is_joining))
    );
    stage.send_more(writer, "SET K0 new");
    let written = stage.heard(writer);
    stage.cluster.heal();
    stage.run(2000);
    let is_listed =
        stage.shard_state(0).is_some_and(|first| first.assignment.get(ShardId(1)).is_some());
    assert_eq!(is_listed, !refusal(&stage).contains("has taken writes while it was being added"));
    let kept =
        stage.cluster.node(leader).map_or(0, |node| node.store().live(base::record::Db::EVENTUAL));
    assert_eq!(format!("{written} {is_listed} {kept}"), "+OK false 1");
}
