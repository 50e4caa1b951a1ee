//! Shards whose members all go back to older disks (S11).

use crate::stage::Stage;
use base::{
    probe::{Mutant, plant},
    shards::{ShardId, ShardState},
};
use harness::cluster::Setup;
use serde_json::Value;
use std::ops::Range;

impl Stage {
    fn members(&self, shard: usize) -> Range<usize> {
        let count = self.cluster.cluster_of(0).len();
        shard * count..(shard + 1) * count
    }

    /// The disks of a shard can go back to what they have now.
    fn copy_disks(&mut self, shard: usize) {
        self.members(shard).for_each(|node| self.cluster.mark_disk(node));
    }

    fn stop(&mut self, shard: usize) {
        self.members(shard).for_each(|node| self.cluster.crash(node));
    }

    fn start(&mut self, shard: usize) {
        for node in self.members(shard) {
            self.cluster.restart(node);
            self.cluster.wake(node);
        }
    }

    /// With `is_cold` by a disaster recovery start. Otherwise nothing tells its nodes.
    fn go_back(&mut self, shard: usize, is_cold: bool) {
        self.stop(shard);
        for node in self.members(shard) {
            if is_cold {
                self.cluster.lose_tail(node);
                self.cluster.restart_after_disaster(node);
            } else {
                self.cluster.roll_disk_back(node);
                self.cluster.restart(node);
            }
            self.cluster.wake(node);
        }
    }

    /// A key of a strong database, and one of the eventual database.
    fn read(&mut self, node: usize, key: &str) -> String {
        [0, 2].map(|db| self.ask_in(db, node, &format!("GET {key}"))).join(" ")
    }

    fn write(&mut self, node: usize, pairs: &str) {
        for db in [0, 2] {
            assert_eq!(self.ask_in(db, node, &format!("MSET {pairs}")), "+OK");
        }
    }

    fn json(&mut self, node: usize, request: &str) -> Value {
        let client = self.send(node, request);
        let reply = self.heard_in_full(client);
        serde_json::from_str(reply.split_once('\n').expect("a bulk string").1).expect("JSON")
    }

    /// What a node lists as the setback of a shard. Its status has that problem as well.
    fn behind(&mut self, node: usize, shard: usize) -> String {
        let listed = self.json(node, "SHARDS JSON")["shards"][shard]["behind"].clone();
        let status = self.json(node, "STATUSJSON")["problems"].to_string();
        assert!(listed.is_null() || status.contains("shard_behind"), "{status}");
        listed.as_str().unwrap_or("-").to_owned()
    }

    fn recover(&mut self, shard: usize) {
        assert_eq!(self.ask(self.leader(shard), "SHARDS RECOVER"), "+OK");
        self.run(2000);
    }

    /// Stops these nodes, and damages the part of their checkpoints that has the shard state.
    fn lose_shard_state(&mut self, nodes: Range<usize>) {
        nodes.clone().for_each(|node| assert_eq!(self.ask(node, "SAVE"), "+OK"));
        for node in nodes {
            self.cluster.crash(node);
            self.cluster.disk_mut(node).damage_checkpoint(2);
        }
    }

    fn start_cold(&mut self, nodes: Range<usize>) {
        for node in nodes {
            self.cluster.restart_after_disaster(node);
            self.cluster.wake(node);
        }
    }

    /// Whether the nodes answer a read or a write of `key` in the next seconds. The requests don't wait for each
    /// other, so some are waiting when a leader is elected.
    fn answers_any(&mut self, nodes: Range<usize>, key: &str) -> bool {
        let mut clients = Vec::new();
        for _ in 0..20 {
            for node in nodes.clone() {
                for request in [format!("GET {key}"), format!("SET {key} lost")] {
                    clients.push(self.send(node, &request));
                }
            }
            self.run(200);
        }
        self.run(8000);
        let mut replies = Vec::from_iter(clients.into_iter().map(|client| self.heard(client)));
        replies.extend(nodes.map(|node| self.ask_in(2, node, &format!("SET {key} lost"))));
        replies.iter().any(|reply| !["-NOREPLICAS", "-INDOUBT"].contains(&reply.as_str()))
    }

    fn problems(&mut self, node: usize) -> String {
        self.json(node, "STATUSJSON")["problems"].to_string()
    }

    /// Starts the other shard, which was down, and makes `shard` a shard again.
    fn rejoin(&mut self, shard: usize, node: usize) {
        assert!(self.problems(node).contains("start the other shards"), "{}", self.problems(node));
        self.start(1 - shard);
        self.run(8000);
        // The second time is for the slots that it has lost.
        (0..2).for_each(|_| self.recover(shard));
        assert!(!self.problems(node).contains("shard_behind"), "{}", self.problems(node));
        assert_eq!(self.ask(node, ["GET K2", "GET K0"][shard]), ["new", "old"][shard]);
        self.write(node, "K0 last K2 last");
    }
}

/// The disks of both shards were copied before slots 2 and 3 moved. All keys were `old` then, and K2 is `new` now. A
/// third cluster is at hand.
fn after_move(nodes: usize) -> Stage {
    let mut stage = Stage::new(3, nodes);
    stage.write(0, "K0 old K2 old");
    stage.ask(0, "SHARDS STOP");
    stage.add(1);
    stage.run(500);
    (0..2).for_each(|shard| stage.copy_disks(shard));
    stage.ask(0, "SHARDS BALANCE");
    stage.run(500);
    stage.write(0, "K2 new");
    stage
}

#[test]
pub(crate) fn after_a_disaster_recovery_start_a_shard_serves_only_when_it_has_compared_its_slots() {
    for nodes in [1, 3] {
        let mut stage = after_move(nodes);
        stage.stop(1);
        stage.go_back(0, true);
        stage.run(3000);
        // A restart does not end that.
        stage.stop(0);
        stage.start(0);
        stage.run(3000);
        let early = format!("{} {}", stage.read(nodes - 1, "K2"), stage.behind(0, 0));
        stage.start(1);
        stage.run(3000);
        assert_eq!(
            format!("{early}, {} {}", stage.read(0, "K2"), stage.read(nodes, "K0")),
            "-NOREPLICAS -NOREPLICAS comparing, new new old old"
        );
    }
}

#[test]
pub(crate) fn a_shard_that_hears_of_later_owners_gives_its_slots_up_and_takes_the_later_plan() {
    for nodes in [1, 3] {
        let mut stage = after_move(nodes);
        stage.go_back(0, false);
        stage.run(3000);
        let is_stopped = stage.shard_state(0).is_some_and(|own| own.assignment.is_stopped);
        let keys = stage.json(0, "SHARDS JSON")["shards"][0]["keys"].clone();
        assert_eq!(
            format!("{} {keys} {is_stopped} {}", stage.read(0, "K2"), stage.behind(0, 0)),
            "new new 3 false -"
        );
    }
}

#[test]
pub(crate) fn slots_that_a_shard_has_lost_are_reported_and_an_operator_gets_them_back_empty() {
    for (nodes, is_cold) in [(1, false), (3, true)] {
        let mut stage = after_move(nodes);
        stage.go_back(1, is_cold);
        stage.run(3000);
        let says_why = [0, 2].map(|db| {
            let client = stage.send_in(db, 0, "SET K2 last");
            stage
                .heard_in_full(client)
                .starts_with("-NOREPLICAS shard 1 has gone back to older data")
        });
        let told = format!("{says_why:?} {} {}", stage.behind(0, 1), stage.read(nodes, "K0"));
        stage.recover(1);
        assert_eq!(
            format!("{told}, {} {}", stage.behind(0, 1), stage.read(0, "K2")),
            "[true, true] lost_slots old old, - $-1 $-1"
        );
    }
}

/// Slot 3 has gone over the second shard to the third one. Only the second one remembers that.
#[test]
pub(crate) fn keys_of_slots_that_no_other_shard_has_are_kept() {
    let mut stage = after_move(1);
    stage.ask(0, "SHARDS STOP");
    stage.add(2);
    stage.run(300);
    stage.copy_disks(2);
    stage.ask(0, "SHARDS BALANCE");
    stage.run(500);
    stage.stop(2);
    stage.go_back(0, true);
    stage.go_back(2, true);
    stage.run(3000);
    let behind = stage.behind(0, 0);
    stage.recover(0);
    assert_eq!(format!("{behind} {}", stage.ask(0, "GET K2;GET K3")), "comparing new old");
}

#[test]
fn an_operator_lets_a_shard_go_on_while_another_one_is_down() {
    let mut stage = after_move(3);
    stage.stop(1);
    stage.go_back(0, true);
    stage.run(3000);
    assert_eq!(stage.ask(stage.followers(0)[0], "SHARDS RECOVER"), "-ERR");
    stage.recover(0);
    assert_eq!(stage.read(1, "K0"), "old old");
    stage.start(1);
    stage.run(3000);
    assert_eq!(stage.read(1, "K2"), "new new");
}

#[test]
fn after_a_power_failure_a_shard_waits_for_no_other() {
    for nodes in [1, 3] {
        let mut stage = Stage::of(Setup { clusters: 2, nodes, synced: false, ..Setup::default() });
        stage.write(0, "K0 old");
        stage.add(1);
        stage.run(500);
        (0..2 * nodes).for_each(|node| stage.cluster.lose_power(node));
        stage.start(0);
        stage.run(3000);
        assert_eq!(stage.read(0, "K0"), "old old");
    }
}

#[test]
fn a_move_of_database_2_that_is_given_up_after_it_has_ended_stays_ended() {
    let mut stage = Stage::new(2, 1);
    stage.write(0, "K2 old");
    stage.add(1);
    let is_moving = |own: &ShardState| own.holding.levels.moving.is_some();
    assert!(stage.run_until(2000, |stage| stage.shard_state(0).is_some_and(is_moving)));
    stage.copy_disks(0);
    stage.run(500);
    stage.write(0, "K2 new");
    stage.stop(1);
    stage.go_back(0, false);
    stage.run(1000);
    stage.start(1);
    stage.run(3000);
    assert_eq!([0, 1].map(|node| stage.read(node, "K2")), ["new new"; 2]);
}

#[test]
pub(crate) fn a_cluster_that_has_forgotten_that_it_is_a_shard_serves_nothing_until_it_is_one_again()
{
    let mut stage = Stage::new(2, 3);
    stage.write(0, "K0 old K2 old");
    stage.run(500);
    stage.copy_disks(0);
    stage.add(1);
    stage.run(500);
    stage.write(0, "K2 new");
    stage.go_back(0, true);
    stage.run(8000);
    let early = format!(
        "{} {}",
        [0, 1, 2].map(|node| stage.read(node, "K2")).join(" "),
        stage.behind(3, 0)
    );
    stage.recover(0);
    let right = format!("{}forgotten, new new old old", "-NOREPLICAS ".repeat(6));
    assert_eq!(format!("{early}, {} {}", stage.read(0, "K2"), stage.read(1, "K0")), right);
}

#[test]
fn a_shard_whose_checkpoints_have_lost_the_shard_state_serves_nothing_until_it_rejoins() {
    for (nodes, shard) in [(1, 0), (3, 0), (3, 1)] {
        let mut stage = after_move(nodes);
        let (members, key) = (stage.members(shard), ["K2", "K0"][shard]);
        stage.stop(1 - shard);
        stage.lose_shard_state(members.clone());
        stage.start_cold(members.clone());
        assert!(!stage.answers_any(members.clone(), key), "{nodes} nodes, shard {shard}");
        stage.stop(shard);
        stage.start(shard);
        assert!(!stage.answers_any(members.clone(), key), "after a restart");
        stage.rejoin(shard, members.start);
    }
}

#[test]
fn one_damaged_member_keeps_empty_ones_from_serving_the_slots_of_other_shards() {
    let answers = |bug| {
        let mut stage = after_move(3);
        stage.lose_shard_state(2..3);
        stage.stop(1);
        plant(bug);
        for node in 0..2 {
            stage.cluster.crash(node);
            stage.cluster.start(node);
            stage.cluster.crash(node);
        }
        stage.start_cold(0..3);
        let answers = stage.answers_any(0..3, "K2");
        plant(None);
        answers
    };
    assert_eq!([None, Some(Mutant::ForgetsShards)].map(answers), [false, true]);
}

#[test]
fn a_log_from_before_the_first_shard_was_added_serves_nothing_after_a_rescue() {
    let mut stage = Stage::new(2, 3);
    stage.cluster.crash(0);
    stage.run(2000);
    assert_eq!(stage.ask(1, "SHARDS ADD localhost:9003"), ":1");
    stage.run(3000);
    stage.write(1, "K2 new");
    stage.stop(1);
    stage.lose_shard_state(1..3);
    stage.start(0);
    stage.run(5000);
    stage.send(0, "MEMBERS RESCUE NONE ACCEPT-LOSS");
    assert!(!stage.answers_any(0..3, "K2"));
    stage.rejoin(0, 0);
}

#[test]
fn a_shard_without_its_state_rejoins_after_a_rescue_has_removed_a_member() {
    let mut stage = after_move(3);
    stage.stop(1);
    stage.lose_shard_state(0..3);
    for node in 0..2 {
        stage.cluster.restart(node);
        stage.cluster.wake(node);
    }
    stage.run(5000);
    stage.send(0, "MEMBERS RESCUE 2 ACCEPT-LOSS");
    assert!(!stage.answers_any(0..2, "K2"));
    stage.rejoin(0, 0);
}

#[test]
fn a_cluster_whose_other_shards_were_removed_serves_again_when_an_operator_says_so() {
    for nodes in [1, 3] {
        let mut stage = after_move(nodes);
        assert_eq!(stage.ask(0, "SHARDS REMOVE 1"), "+OK");
        stage.run(5000);
        stage.stop(1);
        stage.lose_shard_state(0..nodes);
        stage.start_cold(0..nodes);
        stage.run(3000);
        let early = stage.ask(stage.leader(0), "SHARDS RECOVER");
        assert!(!stage.answers_any(0..nodes, "K2"));
        assert_eq!(early, "-ERR", "running shards might not have found it yet");
        assert!(stage.problems(0).contains("SHARDS RECOVER"));
        stage.recover(0);
        for _ in 0..2 {
            stage.run(3000);
            (0..nodes).for_each(|node| stage.write(node, "K0 last K2 last"));
            assert!(!stage.problems(0).contains("shard_"), "{}", stage.problems(0));
            stage.stop(0);
            stage.start(0);
        }
    }
}

#[test]
fn a_shard_that_has_lost_all_its_disks_can_begin_empty() {
    let mut stage = after_move(1);
    stage.stop(1);
    stage.cluster.start(1);
    stage.cluster.wake(1);
    stage.run(4000);
    for behind in ["forgotten", "lost_slots"] {
        assert_eq!(stage.behind(0, 1), behind);
        stage.recover(1);
    }
    assert_eq!(format!("{} {}", stage.read(0, "K2"), stage.read(1, "K0")), "$-1 $-1 old old");
}

#[test]
fn an_empty_member_that_meets_no_other_hears_of_shards_from_a_guest() {
    let mut stage = after_move(3);
    stage.stop(1);
    stage.cluster.start(3);
    stage.cluster.wake(3);
    stage.run(4000);
    let written = stage.ask_in(2, 3, "SET K0 new");
    for node in [4, 5] {
        stage.cluster.restart(node);
        stage.cluster.wake(node);
    }
    stage.run(3000);
    assert_eq!(
        format!("{written} {} {}", stage.read(3, "K0"), stage.behind(3, 1)),
        "-NOREPLICAS old old -"
    );
}

/// The second shard goes back to when it owned slot 3, and can't hear from the third one, which owns that slot now.
#[test]
pub(crate) fn a_leaving_shard_stays_although_one_on_older_disks_claims_its_slots() {
    let mut stage = after_move(1);
    stage.copy_disks(1);
    stage.add(2);
    stage.run(2000);
    stage.write(0, "K3 new");
    stage.go_back(1, false);
    stage.cluster.stall(1, 2);
    stage.cluster.stall(2, 1);
    assert_eq!(stage.ask(0, "SHARDS REMOVE 2"), "+OK");
    stage.run(3000);
    assert!(stage.shard_state(0).is_some_and(|own| own.assignment.get(ShardId(2)).is_some()));
    stage.cluster.heal();
    stage.run(8000);
    assert!(stage.shard_state(0).is_some_and(|own| own.assignment.get(ShardId(2)).is_none()));
    stage.stop(2);
    assert_eq!(stage.read(0, "K3"), "new new");
}

/// By the first plan the second shard leaves, and by the second it keeps its slots.
#[test]
pub(crate) fn two_plans_with_one_number_do_not_move_slots_back_and_forth() {
    let mut stage = Stage::balanced(2, 1);
    let plan = |stage: &Stage, node| stage.shard_state(node).map(|own| own.assignment.clone());
    let before = plan(&stage, 1);
    stage.copy_disks(0);
    stage.send(0, "SHARDS REMOVE 1");
    assert!(stage.run_until(1000, |stage| plan(stage, 1) != before));
    stage.stop(1);
    stage.go_back(0, false);
    stage.run(1000);
    assert_eq!(stage.ask(0, "SHARDS BALANCE 1000000000"), "+OK");
    stage.start(1);
    stage.run(1000);
    let epoch = |stage: &Stage| stage.shard_state(0).unwrap().holding.owners.of(3).epoch;
    let settled = epoch(&stage);
    stage.run(500);
    assert_eq!(epoch(&stage), settled);
    assert_eq!(stage.ask(0, "MGET K0 K3"), "old old");
}
