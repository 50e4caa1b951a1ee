//! Several shards in memory: what clients see while slots move and leaders fail.

use base::{
    limits::Timing,
    shards::{Phase, ShardId},
    slot::Slot,
    time::Millis,
};
use harness::cluster::{Cluster, Setup};

/// Nodes of one shard.
const NODES: usize = 3;
const SLOTS: u32 = 16;

/// Clusters of three nodes each. A node has the number of its cluster times three, plus its own.
pub(crate) struct Shards(pub(crate) Cluster);

impl Shards {
    /// None is a shard of another one yet.
    pub(crate) fn apart(clusters: usize) -> Self {
        Self::apart_with(clusters, Timing::DEFAULT)
    }

    pub(crate) fn apart_with(clusters: usize, timing: Timing) -> Self {
        let mut cluster = Cluster::new(Setup {
            nodes: NODES,
            clusters,
            slots: SLOTS,
            timing,
            ..Setup::default()
        });
        cluster.advance(Millis(3000));
        Self(cluster)
    }

    pub(crate) fn new(count: usize) -> Self {
        let mut shards = Self::apart(count);
        (1..count).for_each(|shard| shards.add(shard));
        shards
    }

    pub(crate) fn add(&mut self, shard: usize) {
        assert_eq!(
            self.ask(1, &format!("SHARDS ADD localhost:{}", 9001 + shard * NODES)),
            format!(":{shard}")
        );
        self.balance();
    }

    /// Waits until no shard joins or leaves, and each slot is where the assignment wants it.
    #[track_caller]
    pub(crate) fn balance(&mut self) {
        let is_done = |cluster: &Cluster| {
            let shard_state = |shard: ShardId| {
                cluster.node(cluster.leader_beside(usize::from(shard.0) * NODES)?)?.shard_state()
            };
            shard_state(ShardId::FIRST).is_some_and(|first| {
                first.assignment.shards.iter().all(|shard| {
                    let served = || {
                        shard_state(shard.id)
                            .filter(|own| own.holding.released.is_none())
                            .map(|own| own.served().among(&own.holding.levels.served(own.me)))
                    };
                    shard.phase == Phase::Active
                        && served() == Some(first.assignment.targets.slots_of(shard.id))
                })
            })
        };
        assert!(self.0.advance_until(Millis(20_000), is_done), "{}", self.ask(0, "SHARDS"));
        self.0.advance(Millis(100));
    }

    pub(crate) fn leader(&self, shard: usize) -> usize {
        self.0.leader_beside(shard * NODES).expect("one was elected")
    }

    /// A key whose slot this shard is to have.
    pub(crate) fn key_of(&self, shard: usize) -> String {
        let assignment = &self
            .0
            .node(self.leader(0))
            .and_then(|node| node.shard_state())
            .expect("there are shards")
            .assignment;
        let is_there = |key: &String| {
            usize::from(assignment.targets.of(Slot::of(key.as_bytes(), SLOTS).0).shard.0) == shard
        };
        (0..1000).map(|number| format!("k{number}")).find(is_there).expect("it has a slot")
    }

    pub(crate) fn ask(&mut self, node: usize, requests: &str) -> String {
        let client = self.0.connect(node);
        self.say(client, requests)
    }

    pub(crate) fn say(&mut self, client: usize, requests: &str) -> String {
        self.0.send(client, format!("{requests}\r\n").as_bytes());
        self.heard(client, 20)
    }

    pub(crate) fn heard(&mut self, client: usize, ms: u64) -> String {
        self.0.advance(Millis(ms));
        crate::three::words(self.0.take_received(client))
    }

    /// Sends a command with each of the first 40 keys, in one pipeline.
    fn each(&mut self, node: usize, command: impl Fn(usize) -> String) -> String {
        self.ask(node, &(0..40).map(command).collect::<Vec<_>>().join("\r\n"))
    }

    fn keys_at(&self, node: usize) -> u64 {
        self.0.node(node).expect("it is up").tables().keys.totals().keys
    }
}

fn numbers(form: impl Fn(usize) -> String) -> String {
    (0..40).map(form).collect::<Vec<_>>().join(" ")
}

#[test]
fn keys_of_all_types_follow_their_slots_and_any_node_serves_them() {
    let mut shards = Shards::apart(3);
    let long = (0..400).map(|number| format!(" element{number}")).collect::<String>();
    shards.each(0, |at| {
        format!(
            "SET k{at} {at} EX 1000\r\nRPUSH l{at}{long}\r\n\
            SELECT 5\r\nHSET k{at} f {at}\r\nSELECT 0"
        )
    });
    let version = |shards: &mut Shards| shards.each(0, |at| format!("VERSION k{at}"));
    let check = |shards: &mut Shards, node| {
        assert_eq!(shards.each(node, |at| format!("GET k{at}")), numbers(|at| at.to_string()));
        assert_eq!(
            shards.each(node, |at| format!("LINDEX l{at} 399")),
            numbers(|_| "element399".into())
        );
        assert_eq!(
            shards.each(node, |at| format!("EXPIRE k{at} 1000 NX")),
            numbers(|_| ":0".into())
        );
        assert_eq!(shards.ask(node, "DBSIZE\r\nSELECT 5\r\nDBSIZE\r\nHGET k7 f"), ":80 +OK :40 7");
    };
    let before = version(&mut shards);
    (1..3).for_each(|shard| shards.add(shard));
    (0..9).for_each(|node| check(&mut shards, node));
    let held = [0, 3, 6].map(|node| shards.keys_at(node));
    assert!(held.iter().sum::<u64>() == 120 && held.iter().all(|keys| *keys > 20), "{held:?}");
    let after = version(&mut shards);
    assert!(
        before != after
            && before
                .split(' ')
                .zip(after.split(' '))
                .all(|(old, new)| (old.len(), old) <= (new.len(), new))
    );

    assert_eq!(shards.ask(4, "SHARDS REMOVE 1\r\nSHARDS REMOVE 2"), "+OK +OK");
    shards.balance();
    [0, 2, 4, 8].into_iter().for_each(|node| check(&mut shards, node));
    assert_eq!([0, 3, 6].map(|node| shards.keys_at(node)), [120, 0, 0]);
    assert_eq!(shards.ask(1, "RENAME k1 k2"), "+OK");
}

#[test]
fn what_must_be_atomic_needs_one_slot() {
    let mut shards = Shards::new(2);
    let refused = |shards: &mut Shards, requests| shards.ask(4, requests).contains("CROSSSLOT");
    for requests in [
        "RENAME a b",
        "MSETNX a 1 b 2",
        "WATCH a b",
        "BLPOP a b 0",
        "SWAPDB 0 3",
        "MULTI\r\nSET a 1\r\nSET b 2\r\nEXEC",
        "MULTI\r\nDBSIZE\r\nEXEC",
        "WATCH a\r\nMULTI\r\nSET b 2\r\nEXEC",
        "EVAL \"return redis.call('get','b')\" 1 a",
        "EVAL \"return redis.call('get','b')\" 0",
        "SORT a BY weight*",
    ] {
        assert!(refused(&mut shards, requests), "{requests}");
    }
    for node in [0, 1, 3, 4] {
        let requests = "WATCH {a}1\r\nMULTI\r\nSET {a}1 x\r\nEVAL \"return redis.call('get','{a}1')\" 1 a\r\nEXEC";
        assert_eq!(shards.ask(node, requests), "+OK +OK +QUEUED +QUEUED +OK x");
        assert_eq!(shards.ask(node, "SORT {a}l BY {a}*\r\nEVAL \"return 1\" 0\r\nDBSIZE"), ":1 :1");
    }
}

#[test]
fn commands_on_several_or_all_keys_cover_all_shards() {
    let mut shards = Shards::new(3);
    let (keys, pairs) = (numbers(|at| format!("k{at}")), numbers(|at| format!("k{at} {at}")));
    assert_eq!(
        shards.ask(4, &format!("MSET {pairs}\r\nMGET {keys} none")),
        format!("+OK {} $-1", numbers(|at| at.to_string()))
    );
    assert_eq!(
        shards.ask(7, &format!("EXISTS {keys} k1\r\nDEL k0 k1 k2 k3 none\r\nDBSIZE")),
        ":41 :4 :36"
    );
    assert_eq!(shards.ask(1, "MSET k0 0 k1"), "-ERR wrong number of arguments for 'mset' command");
    assert_eq!(shards.ask(2, "KEYS k?").split(' ').count(), 6);
    assert!(shards.ask(8, "RANDOMKEY").starts_with('k'));
    let (mut cursor, mut found) = (None, 0);
    while cursor.as_deref() != Some("0") {
        let reply = shards.ask(5, &format!("SCAN {} COUNT 7", cursor.as_deref().unwrap_or("0")));
        (cursor, found) =
            (reply.split(' ').next().map(str::to_owned), found + reply.split(' ').count() - 1);
    }
    assert_eq!(found, 36);
    let netcat = shards.0.connect(3);
    shards.0.send(netcat, b"MGET k4 k5 k6 k0\nFLUSHDB\nDBSIZE\n");
    assert_eq!(shards.heard(netcat, 200), "4 5 6 Not Found END OK 0");
}

#[test]
fn a_write_takes_effect_once_whenever_the_leader_of_its_shard_dies() {
    for steps in 0..8 {
        let mut shards = Shards::new(2);
        let (key, leader, client) = (shards.key_of(1), shards.leader(1), shards.0.connect(1));
        shards.0.send(client, format!("INCR {key}\r\nGET {key}\r\nINCR {key}\r\n").as_bytes());
        for step in 0..steps {
            _ = if step % 3 == 2 { shards.0.run_disks() } else { shards.0.deliver() };
        }
        shards.0.crash(leader);
        assert_eq!(shards.heard(client, 1500), ":1 1 :2", "after {steps} steps");
    }
}

#[test]
fn a_wait_goes_on_through_a_move_and_a_failover() {
    let mut shards = Shards::apart(2);
    let clients = Vec::from_iter((0..16).map(|at| shards.0.connect(at % NODES)));
    for (at, client) in clients.iter().enumerate() {
        assert_eq!(shards.say(*client, &format!("BLPOP k{at} 0")), "");
    }
    shards.add(1);
    shards.0.advance(Millis(15_000));
    shards.0.crash(shards.leader(1));
    shards.0.advance(Millis(3000));
    for (at, client) in clients.iter().enumerate() {
        assert_eq!(shards.ask(0, &format!("RPUSH k{at} job")), ":1");
        assert_eq!(shards.heard(*client, 10), format!("k{at} job"));
    }
    let (client, key) = (shards.0.connect(0), shards.key_of(1));
    let id = shards.say(client, &format!("CLIENT ID\r\nBLPOP {key} 0"));
    assert_eq!(shards.ask(0, &format!("CLIENT UNBLOCK {}", &id[1..])), ":1");
    assert_eq!(shards.say(client, &format!("BLPOP {key} 0.01")), "*-1 *-1");
}

#[test]
fn a_shard_without_a_majority_fails_only_its_own_slots() {
    for down in [0, 1] {
        let mut shards = Shards::new(3);
        let (lost, kept, client) =
            (shards.key_of(down), shards.key_of(1 - down), shards.0.connect(7));
        [0, 1].into_iter().for_each(|node| shards.0.crash(down * NODES + node));
        shards.0.advance(Millis(1000));
        shards.0.send(client, format!("SET {kept} 1\r\nSET {lost} 1\r\nGET {kept}\r\n").as_bytes());
        let replies = shards.heard(client, 2000);
        assert!(
            replies.starts_with(&format!("+OK -NOREPLICAS shard {down} "))
                && replies.ends_with("not written 1"),
            "{replies}"
        );
        (0..9)
            .filter(|node| shards.0.node(*node).is_some())
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|node| shards.0.crash(node));
        (0..9).for_each(|node| shards.0.restart(node));
        shards.0.advance(Millis(3000));
        assert_eq!(shards.ask(8, &format!("MGET {kept} {lost}")), "1 $-1");
    }
}

#[test]
fn a_cluster_that_would_lose_keys_or_is_not_there_is_refused() {
    let mut shards = Shards::apart(2);
    assert_eq!(shards.ask(3, "SET k v"), "+OK");
    for (port, why) in [(9003, "it holds 1 keys"), (9050, "no leader of it has answered")] {
        assert!(shards.ask(0, &format!("SHARDS ADD localhost:{port}")).starts_with(':'));
        shards.balance();
        let report = shards.ask(2, "SHARDS");
        assert!(
            report.contains(&format!("the cluster of localhost:{port} was not added: {why}")),
            "{report}"
        );
    }
    assert_eq!(shards.ask(3, "GET k\r\nMSETNX a 1 b 2"), "v :1");
    assert_eq!(shards.ask(0, "GET k\r\nMSETNX a 1 b 2"), "$-1 :1");
    assert!(shards.ask(0, "SHARDS ADD localhost:9001").starts_with("-ERR that node is a member"));
}

#[test]
fn the_cluster_port_sends_clients_to_the_leader_of_the_owner() {
    let mut cluster =
        Cluster::new(Setup { nodes: NODES, clusters: 3, slots: SLOTS, ..Setup::default() });
    // The last shard has no such port.
    (0..2 * NODES).for_each(|node| crate::cluster_port::turn_on(&mut cluster, node, None));
    cluster.advance(Millis(3000));
    let mut shards = Shards(cluster);
    (1..3).for_each(|shard| shards.add(shard));
    let ([own, other, third], client) =
        ([0, 1, 2].map(|shard| shards.key_of(shard)), shards.0.connect_to_port(1, 19_001));
    let slot = Slot::of(other.as_bytes(), SLOTS).0;
    let requests = format!("SET {own} 1\r\nSET {other} 2\r\nSET {third} 3\r\nGET {own}\r\nDBSIZE");
    for _ in 0..2 {
        let leader = shards.leader(1);
        assert_eq!(
            shards.say(client, &requests),
            format!("+OK -MOVED {slot} 127.0.0.1:{} +OK 1 :1", 19_000 + leader)
        );
        let nodes = shards.say(client, "CLUSTER NODES");
        assert_eq!(nodes.matches("master ").count(), 2, "{nodes}");
        shards.0.crash(leader);
        shards.0.advance(Millis(1000));
    }
    assert!(shards.say(client, &format!("MGET {own} {other}")).starts_with("-CROSSSLOT"));
    assert!(shards.say(client, "CLUSTER INFO").contains("cluster_slots_assigned:16"));
}
