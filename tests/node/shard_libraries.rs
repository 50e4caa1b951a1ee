//! With several shards, the libraries of functions are the whole cluster's (S12).

use std::ops::Range;

use crate::{cluster_port::turn_on, shards::Shards, stage::Stage, three::holds_but_not_with};
use base::probe::Mutant;

const NOT_FOUND: &str = "-ERR Function not found";

/// Returns FUNCTION LOAD for the library `name`, whose function of the same name returns `number`.
fn load(options: &str, name: &str, number: usize) -> String {
    let register = format!("redis.register_function('{name}', function() return {number} end)");
    format!("FUNCTION LOAD {options} \"#!lua name={name}\\n{register}\"")
}

fn replace(number: usize) -> String {
    load("REPLACE", "f", number)
}

impl Stage {
    /// Nothing passes between these nodes and those.
    fn separate(&mut self, these: Range<usize>, those: Range<usize>) {
        for (one, other) in these.flat_map(|one| those.clone().map(move |other| (one, other))) {
            self.cluster.stall(one, other);
            self.cluster.stall(other, one);
        }
    }

    /// The names of the libraries in a node's tables.
    fn libraries(&self, node: usize) -> String {
        let all = self.cluster.node(node).expect("it is up").tables().metadata.libraries();
        Vec::from_iter(all.iter().map(|library| String::from_utf8_lossy(&library.name))).join(" ")
    }
}

#[test]
fn a_change_at_any_node_is_in_every_shard_when_it_is_answered() {
    let mut shards = Shards::new(3);
    let keys = [0, 1, 2].map(|shard| format!("FCALL f 1 {}", shards.key_of(shard))).join("\r\n");
    let calls = format!("{keys}\r\nFCALL f 0");
    for node in 0..9 {
        let replies = shards.ask(node, &format!("{}\r\n{calls}", replace(node)));
        assert_eq!(replies, format!("f :{node} :{node} :{node} :{node}"));
    }
    assert_eq!(shards.ask(7, &load("", "f", 8)), "-ERR Library 'f' already exists");
    let replies = shards.ask(4, &format!("FUNCTION DELETE f\r\n{calls}"));
    assert_eq!(replies, format!("+OK {}", [NOT_FOUND; 4].join(" ")));
    assert_eq!(shards.ask(4, "FUNCTION DELETE f"), "-ERR Library not found");
    let replies = shards.ask(8, &format!("{}\r\nFUNCTION FLUSH\r\n{calls}", replace(1)));
    assert_eq!(replies, format!("f +OK {}", [NOT_FOUND; 4].join(" ")));
}

#[test]
fn a_change_is_in_doubt_while_a_shard_is_out_of_reach_and_arrives_there_later() {
    holds_but_not_with(Mutant::AnswersBeforeCopies, || {
        let mut stage = Stage::balanced(2, 3);
        stage.separate(0..3, 3..6);
        let reply = stage.ask(0, &replace(1));
        stage.run(3000);
        assert_eq!(stage.ask(3, &load("", "g", 2)), "-NOREPLICAS");
        stage.cluster.heal();
        stage.run(3000);
        assert!((0..6).all(|node| stage.libraries(node) == "f"));
        reply == "-INDOUBT"
    });
}

#[test]
fn a_shard_that_is_cut_off_from_the_first_gets_the_libraries_from_another_one() {
    let mut stage = Stage::balanced(3, 1);
    stage.separate(0..1, 2..3);
    stage.run(1000);
    assert_eq!(stage.ask(1, &replace(1)), "f");
    assert_eq!(stage.ask(2, "FCALL f 0;FCALL f 1 K3"), ":1 :1");
}

#[test]
fn a_reply_waits_for_the_next_leader_of_a_shard() {
    let mut stage = Stage::balanced(2, 3);
    let (leader, [follower, _]) = (stage.leader(1), stage.followers(1));
    stage.mute_leader(1);
    let client = stage.send(0, &replace(1));
    assert!(stage.run_until(50, |stage| stage.libraries(leader) == "f"));
    stage.run(50);
    assert_eq!(stage.cluster.peek_received(client), 0, "the copy is not committed");
    stage.kill(leader);
    assert_eq!(stage.heard(client), "f");
    assert_eq!(stage.ask(follower, "FCALL f 1 K2"), ":1");
}

#[test]
pub(crate) fn a_change_that_the_first_shard_does_not_commit_is_not_copied() {
    let mut stage = Stage::balanced(2, 3);
    let leader = stage.leader(0);
    stage.mute_leader(0);
    stage.send(leader, &replace(1));
    stage.run(100);
    assert_eq!(stage.libraries(leader), "f");
    assert_eq!(stage.libraries(stage.leader(1)), "");
}

#[test]
pub(crate) fn the_error_that_a_library_exists_waits_for_the_other_shards() {
    let mut stage = Stage::balanced(2, 3);
    stage.separate(0..3, 3..6);
    let clients = [0, 1].map(|node| stage.send(node, &load("", "f", 1)));
    stage.run(200);
    assert_eq!(clients.map(|client| stage.cluster.peek_received(client)), [0, 0]);
    stage.cluster.heal();
    let mut replies = clients.map(|client| stage.heard(client));
    replies.sort();
    assert_eq!(replies, ["-ERR", "f"]);
}

#[test]
pub(crate) fn a_cluster_that_joins_has_the_libraries_in_place_of_its_own_before_it_is_given_slots()
{
    let mut stage = Stage::new(2, 3);
    assert_eq!(stage.ask(0, "FLUSHALL"), "+OK");
    let mut leaders = [0, 1].map(|shard| stage.leader(shard));
    leaders.iter().for_each(|node| assert_eq!(stage.ask(*node, &load("", "own", 1)), "own"));
    // Each cluster has its own range of stamps. The one with the higher range joins the other.
    leaders
        .sort_by_key(|node| stage.cluster.node(*node).unwrap().tables().metadata.libraries().stamp);
    let [first, second] = leaders;
    assert_eq!(stage.ask(first, &format!("FUNCTION FLUSH;{}", replace(1))), "+OK f");
    stage.send(first, &format!("SHARDS ADD localhost:{}", 9000 + second));
    let is_given_slots = |stage: &Stage| {
        let logged = stage.cluster.node(first).and_then(|it| it.tables().metadata.shard_state());
        logged.is_some_and(|logged| logged.assignment.has_several())
    };
    assert!(stage.run_until(2000, is_given_slots));
    assert_eq!(stage.libraries(second), "f");
    stage.run(500);
    assert!((0..6).all(|node| stage.libraries(node) == "f"));
}

#[test]
fn the_nodes_of_a_removed_shard_do_not_use_its_old_libraries() {
    let mut shards = Shards::new(2);
    assert_eq!(shards.ask(0, &replace(1)), "f");
    assert_eq!(shards.ask(0, "SHARDS REMOVE 1"), "+OK");
    shards.balance();
    assert_eq!(shards.ask(0, &replace(2)), "f");
    for node in 3..6 {
        assert_eq!(shards.ask(node, "FCALL f 0"), ":2");
        assert!(shards.ask(node, "FUNCTION LIST WITHCODE").contains("return 2"));
    }
}

#[test]
fn a_first_shard_on_older_disks_gets_the_libraries_back() {
    let mut stage = Stage::balanced(2, 1);
    stage.cluster.mark_disk(0);
    assert_eq!(stage.ask(0, &replace(1)), "f");
    stage.cluster.crash(0);
    stage.cluster.roll_disk_back(0);
    stage.cluster.restart(0);
    stage.cluster.wake(0);
    stage.run(3000);
    assert_eq!(stage.ask(0, "FCALL f 1 K0"), ":1");
    assert_eq!(stage.ask(0, &replace(2)), "f");
    assert_eq!(stage.ask(1, "FCALL f 1 K2"), ":2");
}

#[test]
fn a_client_in_cluster_mode_can_send_each_change_to_all_shards() {
    let mut shards = Shards::new(2);
    (0..6).for_each(|node| turn_on(&mut shards.0, node, None));
    let clients = [1, 0].map(|shard| {
        let leader = shards.leader(shard);
        shards.0.connect_to_port(leader, 19000 + leader)
    });
    let mut all_answer = |request: &str, wanted: &str| {
        clients.into_iter().for_each(|client| assert_eq!(shards.say(client, request), wanted));
    };
    all_answer(&load("", "f", 1), "f");
    all_answer(&load("", "f", 2), "-ERR Library 'f' already exists");
    all_answer("FCALL f 0", ":1");
    all_answer("FUNCTION DELETE f", "+OK");
    all_answer("FCALL f 0", NOT_FOUND);
}

#[test]
fn a_transaction_can_call_functions_but_not_change_them() {
    let mut stage = Stage::balanced(2, 1);
    assert_eq!(stage.ask(1, &replace(1)), "f");
    for node in 0..2 {
        let client = stage.send(node, "MULTI;SET K0 new;FUNCTION FLUSH;EXEC");
        let replies = stage.heard_in_full(client);
        assert!(replies.contains("-EXECABORT") && replies.contains("with several shards"));
        let replies = stage.ask(node, "MULTI;GET K0;FCALL f 1 K0;EXEC");
        assert_eq!(replies, "+OK +QUEUED +QUEUED old :1");
    }
}
