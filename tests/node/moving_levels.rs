//! The keys of the weaker databases follow their slots, while members fail at each step.

use base::{
    limits::Limits,
    record::Db,
    shards::{Levels, ShardId},
    time::Millis,
};
use harness::cluster::{Cluster, Setup};

use crate::{
    shards::Shards,
    stage::{OWN_CLOCKS, Stage},
};

/// Its slot is among those that the second shard is to get.
const KEY: &str = "{a}";

fn levels(cluster: &Cluster, node: usize) -> Option<&Levels> {
    Some(&cluster.node(node)?.shard_state()?.holding.levels)
}

/// The second shard has joined, and has no slot yet. Both databases have a key, and have had another one.
fn before_move() -> Shards {
    let mut cluster =
        Cluster::new(Setup { clusters: 2, slots: 2, timing: OWN_CLOCKS, ..Setup::default() });
    cluster.advance(Millis(200));
    let mut shards = Shards(cluster);
    assert_eq!(
        shards.ask(0, "SHARDS STOP\r\nSHARDS ADD localhost:9003\r\nSHARDS STOP"),
        "+OK :1 +OK"
    );
    for db in [1, 2] {
        let requests = format!("MSET {KEY} old {KEY}gone old\r\nDEL {KEY}gone");
        assert_eq!(shards.ask_in(db, 0, &requests), "+OK :1");
    }
    shards.0.advance(Millis(200));
    assert!(levels(&shards.0, 3).is_some_and(|of| of.served(ShardId(1)).is_empty()));
    shards
}

impl Shards {
    /// It takes no time, so the move has at most begun.
    fn begin_move(&mut self) {
        let client = self.0.connect(self.leader(0));
        self.0.send(client, b"SHARDS BALANCE\r\n");
    }

    fn has_moved(&self) -> bool {
        levels(&self.0, self.leader(1)).is_some_and(|of| !of.served(ShardId(1)).is_empty())
    }

    /// Lets one thing happen on each link or disk, or else a millisecond pass.
    fn step(&mut self) {
        while !(self.0.deliver() || self.0.run_disks() || self.0.run_due()) {
            self.0.pass(Millis(1));
        }
    }

    /// Ends all faults and moves. Returns whether each node then shows this value, and none has other keys.
    fn ends_with(&mut self, db: u8, value: &str) -> bool {
        self.0.heal();
        for node in 0..6 {
            self.0.stall_disk(node, false);
            if self.0.node(node).is_none() {
                self.0.restart(node);
            }
        }
        let is_over = |cluster: &Cluster| {
            (0..6).all(|node| {
                let live =
                    cluster.node(node).map(|at| at.databases().live(Db::ALL[usize::from(db)]));
                let served =
                    levels(cluster, node).map(|of| of.served(ShardId(node as u16 / 3)).len());
                (served, live) == (Some(1), Some(u64::from(node >= 3)))
            })
        };
        let is_over = self.0.advance_until(Millis(5000), is_over);
        let shown = [0, 1, 2, 3, 4, 5].map(|node| {
            let client = self.connect_to(db, node);
            self.await_reply(client, &format!("MGET {KEY} {KEY}gone"))
        });
        is_over && shown.iter().all(|shown| *shown == format!("{value} $-1"))
    }
}

/// The strong databases move at the same time.
fn together() -> Shards {
    let mut shards = before_move();
    shards.begin_move();
    shards
}

/// They have moved while a member was away, so no other entry is logged during the next attempt.
fn afterwards() -> Shards {
    let mut shards = before_move();
    let [away, _] = shards.followers(0);
    shards.0.crash(away);
    shards.begin_move();
    shards.0.advance(Millis(50));
    assert!(
        shards.0.node(shards.leader(1)).expect("a node").shard_state().expect("a layout").serves(1)
    );
    shards.0.restart(away);
    shards.0.advance(Millis(900));
    shards
}

/// Whether a scenario holds after every so many steps of a move, from its first entry to its last.
fn at_each_step(begin: fn() -> Shards, stride: usize, is_kept: impl Fn(Shards) -> bool) -> bool {
    let is_moving =
        |shards: &Shards| levels(&shards.0, shards.leader(0)).is_some_and(|of| of.moving.is_some());
    (0..200)
        .step_by(stride)
        .map(|steps| {
            let mut shards = begin();
            while !is_moving(&shards) {
                shards.step();
            }
            (0..steps).for_each(|_| shards.step());
            shards
        })
        .take_while(|shards| !shards.has_moved())
        .all(is_kept)
}

#[test]
fn keys_follow_their_slots_there_and_back_while_clients_write() {
    let limits = Limits { checkpoint_slice: 256, ..Limits::DEFAULT };
    let mut shards = Shards(Cluster::new(Setup { clusters: 3, limits, ..Setup::default() }));
    shards.0.advance(Millis(1000));
    let clients = [(1, 1), (2, 2)].map(|(db, node)| shards.connect_to(db, node));
    let pairs = String::from_iter((0..200).map(|at| format!(" k{at} {at}")));
    for client in clients {
        assert_eq!(
            shards.say(client, &format!("MSET{pairs}\r\nSET t v PXAT 1800000000000")),
            "+OK +OK"
        );
    }
    let mut round = 0;
    for (change, held) in
        [("ADD localhost:9003", 2), ("ADD localhost:9006", 3), ("REMOVE 1", 2), ("REMOVE 2", 1)]
    {
        assert!(!shards.ask(0, &format!("SHARDS {change}")).starts_with('-'));
        for _ in 0..12 {
            let requests = format!(
                "DEL k{round}\r\nSET n{round} 1\r\nSET n{round} 2\r\nGET n{round}\r\nDBSIZE\r\n"
            );
            clients.into_iter().for_each(|client| shards.0.send(client, requests.as_bytes()));
            let expected = b":1\r\n+OK\r\n+OK\r\n$1\r\n2\r\n:201\r\n";
            let is_answered =
                |all: &Cluster| clients.iter().all(|one| all.peek_received(*one) >= expected.len());
            shards.0.advance(Millis(15));
            shards.0.advance_until(Millis(200), is_answered);
            clients
                .into_iter()
                .for_each(|client| assert_eq!(shards.0.take_received(client), expected));
            round += 1;
        }
        shards.balance();
        for db in [Db::QUORUM, Db::EVENTUAL] {
            let live = Vec::from_iter(
                (0..9).map(|node| shards.0.node(node).unwrap().databases().live(db)),
            );
            assert_eq!(
                (live.iter().sum::<u64>(), live.iter().filter(|keys| **keys > 0).count()),
                (603, 3 * held)
            );
            let keys = String::from_iter((0..200).map(|at| format!(" k{at}")));
            let replies = shards.ask_in(
                db.number(),
                3,
                &format!("EXISTS{keys}\r\nGET k199\r\nPEXPIRETIME t"),
            );
            assert_eq!(replies, format!(":{} 199 :1800000000000", 200 - round));
        }
    }
}

#[test]
pub(crate) fn the_leader_of_the_owner_may_die_at_any_step() {
    assert!(at_each_step(together, 1, |mut shards| {
        shards.0.crash(shards.leader(0));
        shards.0.advance(Millis(200));
        shards.ends_with(1, "old") && shards.ends_with(2, "old")
    }));
}

#[test]
pub(crate) fn the_leader_of_the_next_owner_may_lose_its_disk_at_any_step() {
    assert!(at_each_step(together, 1, |mut shards| {
        let (leader, followers) = (shards.leader(1), shards.followers(1));
        followers.into_iter().for_each(|follower| shards.0.stall(leader, follower));
        shards.0.advance(Millis(20));
        shards.0.crash(leader);
        shards.0.start(leader);
        shards.ends_with(1, "old") && shards.ends_with(2, "old")
    }));
}

#[test]
pub(crate) fn a_member_may_start_again_without_the_others_at_any_step() {
    let is_kept = |shard| {
        at_each_step(afterwards, 3, |mut shards| {
            let [node, _] = shards.followers(shard);
            shards.0.crash(node);
            shards.0.advance(Millis(20));
            shards.part(node, 0..6);
            shards.0.restart(node);
            assert!(shards.0.advance_until(Millis(2000), |all| all.node(node).unwrap().votes()));
            let client = shards.0.connect(node);
            assert_eq!(shards.await_reply(client, "SELECT 1002"), "+OK");
            let is_written = shards.say(client, &format!("SET {KEY} new")) == "+OK";
            // One that is refused later must not take effect when the links are back.
            shards.0.crash(node);
            shards.ends_with(2, if is_written { "new" } else { "old" })
        })
    };
    assert!(is_kept(1));
    assert!(is_kept(0));
}

#[test]
pub(crate) fn a_write_that_only_one_member_has_is_not_left_behind() {
    let mut shards = before_move();
    let [node, _] = shards.followers(0);
    shards.part(node, 0..6);
    assert_eq!(shards.ask_in(2, node, &format!("SET {KEY} new")), "+OK");
    shards.begin_move();
    shards.0.advance(Millis(1500));
    let is_told = shards.ask(4, "SHARDS").contains("only while all members of both are up");
    let is_served = shards.ask_in(1, 4, &format!("GET {KEY}")) == "old";
    assert!(shards.ends_with(2, "new"));
    assert!(is_told);
    assert!(is_served);
}

/// The values are at the second shard, which waits for the disk of a member.
fn in_move() -> Shards {
    let mut shards = before_move();
    shards.0.stall_disk(shards.followers(1)[0], true);
    shards.begin_move();
    shards.0.advance(Millis(50));
    assert!(
        shards.0.node(shards.leader(1)).expect("a node").databases().live(Db::EVENTUAL) == 1
            && !shards.has_moved()
    );
    shards
}

#[test]
pub(crate) fn a_write_waits_for_a_move() {
    let mut shards = in_move();
    let client = shards.connect_to(2, 1);
    let early = shards.say(client, &format!("SET {KEY} new"));
    assert!(shards.ends_with(2, "new"));
    assert_eq!(early + &shards.heard(client, 0), "+OK");
}

#[test]
pub(crate) fn a_key_that_was_deleted_after_a_failed_attempt_does_not_return() {
    let mut shards = in_move();
    assert_eq!(shards.ask(0, "SHARDS STOP"), "+OK");
    shards.0.advance(Millis(1000));
    assert_eq!(shards.ask_in(2, 1, &format!("DEL {KEY}")), ":1");
    shards.begin_move();
    assert!(shards.ends_with(1, "old"));
    assert_eq!(shards.ask_in(2, 4, &format!("GET {KEY}")), "$-1");
}

#[test]
pub(crate) fn a_flush_waits_while_keys_arrive_that_another_shard_still_owns() {
    let mut shards = Shards(Cluster::new(Setup { clusters: 3, slots: 16, ..Setup::default() }));
    shards.0.advance(Millis(200));
    (1..3).for_each(|shard| shards.add(shard));
    let pairs = String::from_iter((0..64).map(|at| format!(" k{at} v")));
    assert_eq!(shards.ask_in(2, 0, &format!("MSET{pairs}")), "+OK");
    let [node, slow] = shards.followers(1);
    crate::cluster_port::turn_on(&mut shards.0, node, None);
    shards.0.stall_disk(slow, true);
    assert_eq!(shards.ask(0, "SHARDS REMOVE 2"), "+OK");
    assert!(shards.0.advance_until(Millis(500), |all| {
        levels(all, node).is_some_and(|of| of.moving.is_some())
    }));
    let client = shards.0.connect_to_port(node, 19000 + node);
    let early = shards.say(client, "SELECT 1002\r\nFLUSHDB");
    shards.0.stall_disk(slow, false);
    assert_eq!(early, "+OK");
    assert_eq!(shards.heard(client, 500), "+OK");
}

/// Whether a scenario holds whichever of its links a follower of the first shard finds slow.
fn with_slow_links(is_kept: impl Fn(Shards, usize) -> bool) -> bool {
    (0..6).all(|links| {
        let mut shards = before_move();
        let (leader, [node, other]) = (shards.leader(0), shards.followers(0));
        shards.0.hold((node, leader), links % 3);
        shards.0.hold((node, other), links / 3);
        is_kept(shards, node)
    })
}

#[test]
pub(crate) fn a_move_waits_for_writes_that_have_no_version_yet() {
    assert!(with_slow_links(|mut shards, node| {
        let client = shards.connect_to(1, node);
        shards.say(client, &format!("SET {KEY} new"));
        shards.begin_move();
        shards.0.advance(Millis(50));
        shards.ends_with(1, "new")
    }));
}

#[test]
pub(crate) fn a_deletion_that_comes_late_does_not_hide_a_write_after_the_slot_has_returned() {
    assert!(with_slow_links(|mut shards, node| {
        shards.0.set_clock(node, 20_000);
        assert_eq!(shards.ask_in(2, node, &format!("SET {KEY}gone v\r\nDEL {KEY}gone")), "+OK :1");
        shards.begin_move();
        shards.0.advance(Millis(50));
        let (leader, has_moved) = (shards.leader(0), shards.has_moved());
        assert_eq!(shards.ask(leader, "SHARDS REMOVE 1"), "+OK");
        shards.0.advance(Millis(80));
        let client = shards.connect_to(2, leader);
        shards.say(client, &format!("SET {KEY}gone new"));
        shards.0.heal();
        shards.0.advance(Millis(200));
        !has_moved || shards.ask_in(2, leader, &format!("GET {KEY}gone")) == "new"
    }));
}

#[test]
fn a_value_that_has_expired_only_for_the_leader_does_not_return_with_its_slot() {
    for db in [1, 2] {
        let mut shards = before_move();
        let [follower, _] = shards.followers(0);
        assert_eq!(shards.ask_in(db, follower, &format!("SET {KEY}gone old PX 20000")), "+OK");
        shards.0.set_clock(shards.leader(0), 30_000);
        shards.begin_move();
        shards.balance();
        assert_eq!(shards.ask_in(db, follower, &format!("DEL {KEY}gone")), ":0");
        assert_eq!(shards.ask(0, "SHARDS REMOVE 1"), "+OK");
        shards.balance();
        assert_eq!(shards.ask_in(db, follower, &format!("MGET {KEY} {KEY}gone")), "old $-1");
    }
}

#[test]
fn a_write_for_a_slot_that_returns_outlasts_the_removal_of_the_last_other_shard() {
    let mut stage = Stage::balanced(2, 3);
    let (giver, taker, [follower, _]) = (stage.leader(1), stage.leader(0), stage.followers(0));
    stage.send(taker, "SHARDS REMOVE 1");
    let has_given = |of: &Levels| of.owners.slots_of(ShardId(1)).is_empty();
    assert!(stage.run_until(2000, |it| levels(&it.cluster, giver).is_some_and(has_given)));
    // The follower hears of that first, and relays to its own leader.
    stage.cluster.stall(giver, taker);
    let client = stage.send(follower, "SELECT 1002");
    assert_eq!(stage.heard(client), "+OK");
    stage.send_more(client, "SET K2 new");
    stage.run(20);
    stage.cluster.stall(follower, taker);
    stage.run(20);
    stage.cluster.heal();
    stage.cluster.stall(follower, taker);
    assert!(
        stage.run_until(200, |it| it.shard_state(follower).is_some_and(|own| !own.is_sharded()))
    );
    stage.run(5);
    stage.cluster.heal();
    assert_eq!(stage.heard(client), "+OK");
}

#[test]
fn values_that_only_a_deposed_leader_has_taken_are_deleted_too() {
    let mut stage = Stage::new(2, 3);
    let live = |it: &Stage, node| it.cluster.node(node).map(|at| at.databases().live(Db::EVENTUAL));
    assert_eq!(stage.ask(0, "SELECT 1002;SET K2 old"), "+OK +OK");
    let taker = stage.leader(1);
    stage.add(1);
    assert!(stage.run_until(2000, |it| live(it, taker) == Some(1)));
    stage.mute_leader(1);
    assert_eq!(stage.ask(0, "SHARDS STOP"), "+OK");
    stage.run(3000);
    assert_ne!(stage.leader(1), taker);
    stage.cluster.heal();
    stage.run(12_000);
    assert_eq!([0, 3, 4, 5].map(|node| live(&stage, node)), [1, 0, 0, 0].map(Some));
}

#[test]
fn a_flush_that_meets_the_beginning_of_a_move_is_carried_out() {
    // The first shard gives the slots, or takes them back.
    for is_back in [false, true] {
        let mut stage = if is_back { Stage::balanced(2, 1) } else { Stage::new(2, 1) };
        assert_eq!(stage.ask(0, "SELECT 1002;MSET K0 old K2 old"), "+OK +OK");
        let client = stage.send(0, "SELECT 1002");
        assert_eq!(stage.heard(client), "+OK");
        stage.send(0, if is_back { "SHARDS REMOVE 1" } else { "SHARDS ADD localhost:9001" });
        let has_logged = |it: &Stage| {
            let logged = it.cluster.node(0).and_then(|node| node.tables().metadata.shard_state());
            logged.is_some_and(|own| own.holding.levels.moving.is_some())
        };
        assert!(stage.run_until(2000, has_logged));
        stage.cluster.stall_disk(0, true);
        stage.send_more(client, "FLUSHDB");
        stage.run(1);
        stage.cluster.stall_disk(0, false);
        assert_eq!(stage.heard(client), "+OK");
        stage.run(2000);
        assert_eq!(stage.ask(0, "SELECT 1002;MGET K0 K2"), "+OK $-1 $-1");
        let served = levels(&stage.cluster, 0).map(|of| of.served(ShardId::FIRST).len());
        assert_eq!(served, Some(if is_back { 4 } else { 2 }));
    }
}

#[test]
fn a_shard_refuses_a_dump_while_another_still_has_the_weaker_databases_of_its_slots() {
    let mut shards = before_move();
    let follower = (0..3).find(|node| *node != shards.leader(0)).expect("a follower");
    shards.0.crash(follower);
    shards.begin_move();
    shards.0.advance(Millis(3000));
    assert!(!shards.has_moved());
    let mut dump_at = |shard| {
        let node = shards.leader(shard);
        super::cluster_port::turn_on(&mut shards.0, node, None);
        let client = shards.0.connect_to_port(node, super::cluster_port::FIRST_PORT + node);
        shards.0.send(client, b"SYNC\r\n");
        shards.0.advance(Millis(200));
        String::from_utf8_lossy(&shards.0.take_received(client)).into_owned()
    };
    let [owner, next_owner] = [dump_at(0), dump_at(1)];
    assert!(owner.contains("-ERR an RDB snapshot would lack"), "{owner}");
    assert!(next_owner.starts_with("-TRYAGAIN slots are moving"), "{next_owner}");
}
