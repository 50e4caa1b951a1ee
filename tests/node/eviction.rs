//! Eviction, on a cluster in memory: which keys go, which never do, and that replicas agree.

use base::{limits::Limits, probe::Mutant, protocol::Protocol, record::Db, rng::Rng, time::Millis};
use harness::cluster::{Cluster, Setup};

use node::Measured;

use crate::three::{Three, holds_but_not_with};

/// Room for about a thousand keys.
const LIMIT: u64 = 160_000;

struct Cache {
    cluster: Cluster,
    policy: &'static str,
    db: Db,
    clients: [usize; 3],
}

impl Cache {
    fn new(policy: &'static str, db: Db) -> Self {
        Self::on(Setup::default(), policy, db)
    }

    fn on(setup: Setup, policy: &'static str, db: Db) -> Self {
        let mut cache = Self { cluster: Cluster::new(setup), policy, db, clients: [0; 3] };
        (0..3).for_each(|node| cache.connect(node));
        cache.cluster.advance(Millis(1000));
        cache
    }

    fn connect(&mut self, node: usize) {
        let (policy, db) = (self.policy, self.db.number());
        self.clients[node] = self.cluster.connect(node);
        let set = format!("CONFIG SET maxmemory {LIMIT} maxmemory-policy {policy}");
        let mut replies = self.ask(node, &format!("{set}\nSELECT {db}")).into_bytes();
        if replies.is_empty() {
            // A node that has just started lets clients wait until it has heard of the users.
            self.cluster.advance(Millis(2000));
            replies = self.cluster.take_received(self.clients[node]);
        }
        assert_eq!(replies, b"OK\nOK\n");
    }

    fn ask(&mut self, node: usize, requests: &str) -> String {
        let reply = self.cluster.ask(self.clients[node], format!("{requests}\n").as_bytes());
        String::from_utf8(reply).expect("text")
    }

    /// Sends a request for each of a hundred keys. `{}` stands for their numbers.
    fn hundred(&mut self, node: usize, request: &str) -> String {
        let request = request.replace("VALUE", &"v".repeat(100));
        let all: Vec<String> = (0..100).map(|n| request.replace("{}", &n.to_string())).collect();
        self.ask(node, &all.join("\n"))
    }

    /// How many keys begin so, once all replicas are the same and within the limit.
    fn left(&mut self, prefix: &str) -> usize {
        assert!(self.cluster.advance_until(Millis(60_000), Cluster::agrees));
        let databases = self.cluster.node(0).expect("it is up").databases();
        assert!(
            databases.resident_bytes().0 <= LIMIT + LIMIT / 16,
            "{:?}",
            databases.resident_bytes()
        );
        let strong = databases.strong.keys.records().map(|(_, record)| record);
        let values =
            databases.store.records(self.db).chain(strong).filter(|record| record.value.is_some());
        values.filter(|record| record.key.starts_with(prefix.as_bytes())).count()
    }
}

/// Writes three times what fits, and reads a hundred older keys in some of the 30 rounds. Returns how many
/// of these are left.
fn survivors(policy: &'static str, db: Db, reads: fn(u32) -> u32) -> usize {
    let mut cache = Cache::new(policy, db);
    cache.hundred(0, "SET old{} VALUE EX 9000");
    for round in 0..30 {
        (0..reads(round)).for_each(|_| drop(cache.hundred(0, "GET old{}")));
        assert_eq!(
            cache.hundred(0, &format!("SET new{round}.{{}} VALUE EX 1000")),
            "OK\n".repeat(100)
        );
    }
    assert!(cache.left("") > 850, "{policy} evicts too much: {}", cache.left(""));
    cache.left("old")
}

#[test]
fn each_policy_keeps_what_it_values() {
    let (always, at_first) = (|_| 1, |round| if round == 0 { 10 } else { 0 });
    for db in Db::ALL {
        let kept = [
            survivors("allkeys-lru", db, always),
            survivors("allkeys-lfu", db, at_first),
            survivors("volatile-ttl", db, |_| 0),
        ];
        let lost =
            [survivors("allkeys-lru", db, at_first), survivors("allkeys-random", db, always)];
        assert!(
            kept == [100; 3] && lost.iter().all(|left| *left < 50),
            "{db:?}: {kept:?} {lost:?}"
        );
    }
}

#[test]
fn keys_without_an_expiry_outlast_volatile_eviction_and_faults() {
    for seed in 0..6 {
        let (mut rng, mut cache) =
            (Rng::new(seed), Cache::new("volatile-lru", Db::ALL[seed as usize % 3]));
        cache.hundred(0, "SET lock{} VALUE");
        for round in 0..40 {
            let [a, b] = [rng.below(3), rng.below(3)].map(|node| node as usize);
            match rng.below(8) {
                0 => {
                    cache.cluster.crash(a);
                    cache.cluster.restart(a);
                    cache.connect(a);
                }
                1 if a != b => cache.cluster.stall(a, b),
                2 => cache.cluster.heal(),
                _ => cache.cluster.advance(Millis(rng.below(600))),
            }
            cache.hundred(b, &format!("SET page{round}.{{}} VALUE EX 1000"));
        }
        cache.cluster.heal();
        cache.cluster.advance(Millis(15_000));
        assert_eq!(cache.left("lock"), 100, "seed {seed}");
    }
}

#[test]
fn an_outdated_replica_evicts_no_key_whose_expiry_was_removed() {
    for (db, hears) in
        [(Db::STRONG, false), (Db::QUORUM, false), (Db::QUORUM, true), (Db::EVENTUAL, false)]
    {
        let mut cache = Cache::new("volatile-lru", db);
        cache.hundred(0, "SET lock{} VALUE EX 1000");
        cache.cluster.advance(Millis(1000));
        // Node 2 gets no stream of the others, but may still ask them.
        cache.cluster.shield(2);
        for other in 0..2 {
            cache.cluster.cut(other, 2);
            if !hears {
                cache.cluster.stall(2, other);
            }
        }
        cache.cluster.advance(Millis(2000));
        assert_eq!(cache.hundred(0, "SET lock{} VALUE"), "OK\n".repeat(100));
        cache.cluster.advance(Millis(100));
        assert_eq!(cache.ask(2, "CONFIG SET maxmemory 1000"), "OK\n");
        cache.cluster.advance(Millis(3000));
        cache.cluster.heal();
        cache.cluster.advance(Millis(5000));
        assert_eq!(cache.left("lock"), 100, "{db:?}");
    }
}

#[test]
fn a_cache_stays_full_and_its_tombstones_few_while_a_node_is_down() {
    const TOMBSTONES: u64 = 50_000;
    for db in [Db::QUORUM, Db::EVENTUAL] {
        let limits = Limits { tombstones_size_max: TOMBSTONES, ..Limits::DEFAULT };
        let mut cache = Cache::on(Setup { limits, ..Setup::default() }, "allkeys-lru", db);
        cache.hundred(2, "SET old{} VALUE");
        cache.cluster.advance(Millis(1000));
        cache.cluster.crash(2);
        cache.cluster.advance(Millis(2000));
        // The tombstones of all evicted keys would take ten times the limit.
        for round in 0..100 {
            let replies = cache.hundred(round % 2, &format!("SET new{round}.{{}} VALUE"));
            assert_eq!(replies, "OK\n".repeat(100));
            cache.cluster.advance(Millis(200));
            for databases in
                (0..2).map(|node| cache.cluster.node(node).expect("it is up").databases())
            {
                assert!(
                    databases.resident_bytes().1 < 2 * TOMBSTONES,
                    "{db:?}, round {round}: {:?}",
                    databases.resident_bytes()
                );
            }
        }
        cache.cluster.restart(2);
        assert_eq!(cache.left("old"), 0, "{db:?}: evicted keys are back");
        assert!(cache.left("new") > 850, "{db:?}: {}", cache.left("new"));
    }
}

/// Starts three nodes with these policies, the leader's first. They have a key with an expiry and one without.
fn with_policies(policies: [&str; 3]) -> Three {
    let mut three = Three::new();
    for (node, policy) in policies.into_iter().enumerate() {
        set(&mut three, node, &format!("maxmemory-policy {policy}"));
    }
    assert_eq!(three.ask(0, "SET page 1 EX 1000\r\nSET lock 1"), "+OK +OK");
    three
}

fn set(three: &mut Three, node: usize, parameters: &str) {
    assert_eq!(three.ask(node, &format!("CONFIG SET {parameters}")), "+OK");
}

/// Restarts a node, which then gets the policy `allkeys-lru`.
fn restart_as_cache(three: &mut Three, node: usize) {
    three.restart(node);
    three.cluster.advance(Millis(5000));
    set(three, node, "maxmemory-policy allkeys-lru");
}

/// Gives these nodes a limit that no key fits, and returns whether each of the two keys is left.
fn left_under_limit(three: &mut Three, nodes: &[usize]) -> String {
    nodes.iter().for_each(|node| set(three, *node, "maxmemory 1"));
    three.cluster.advance(Millis(1000));
    three.ask(nodes[0], "EXISTS page\r\nEXISTS lock")
}

#[test]
fn the_most_cautious_policy_applies_whoever_has_it_and_whoever_has_the_limit() {
    for (cautious, left) in
        [("noeviction", ":1 :1"), ("volatile-ttl", ":0 :1"), ("allkeys-random", ":0 :0")]
    {
        for (member, limited) in (0..3).flat_map(|member| [(member, 0), (member, 1)]) {
            let mut policies = ["allkeys-lru"; 3];
            policies[member] = cautious;
            let found = left_under_limit(&mut with_policies(policies), &[limited]);
            assert_eq!(found, left, "{policies:?} with a limit at {limited}");
        }
    }
    holds_but_not_with(Mutant::IgnoresCautiousPolicy, || {
        let mut three = with_policies(["allkeys-lru", "allkeys-lru", "noeviction"]);
        left_under_limit(&mut three, &[0]) == ":1 :1"
    });
}

#[test]
fn a_cautious_member_spares_the_keys_of_every_level() {
    for db in Db::ALL {
        let mut cache = Cache::new("allkeys-lru", db);
        assert_eq!(cache.ask(2, "CONFIG SET maxmemory-policy noeviction"), "OK\n");
        let replies = (0..20).map(|round| cache.hundred(0, &format!("SET k{round}.{{}} VALUE")));
        let replies = String::from_iter(replies);
        assert!(replies.contains("a more cautious eviction policy"), "{db:?}");
        assert_eq!(cache.left("k"), replies.lines().filter(|it| *it == "OK").count(), "{db:?}");
    }
}

#[test]
fn writes_get_oom_and_the_status_names_the_member_until_that_allows_eviction() {
    for (policy, reason) in [
        ("noeviction", "does not allow eviction"),
        ("volatile-lru", "evicts only keys with an expiry"),
    ] {
        let mut three = with_policies(["allkeys-lru", "allkeys-lru", policy]);
        left_under_limit(&mut three, &[0]);
        assert!(three.ask(0, "SET other 1").contains("Another member has a more cautious"));
        let (status, port) = (three.ask(0, "STATUS"), 9000 + three.nodes[2]);
        let text = format!("has the policy allkeys-lru, but localhost:{port} {reason};");
        assert!(status.contains("memory_full") && status.contains(&text), "{status}");
        set(&mut three, 2, "maxmemory-policy allkeys-lfu");
        three.cluster.advance(Millis(1000));
        assert_eq!(three.ask(0, "DBSIZE"), ":0");
    }
}

#[test]
fn the_last_report_of_a_member_that_is_down_counts_for_a_new_leader_and_after_restarts() {
    for (policy, left) in
        [("noeviction", ":1 :1"), ("volatile-lru", ":0 :1"), ("allkeys-lru", ":0 :0")]
    {
        for restarted in [&[][..], &[1], &[1, 2]] {
            let mut three = with_policies([policy, "allkeys-lru", "allkeys-lru"]);
            three.cluster.crash(three.nodes[0]);
            three.cluster.advance(Millis(3000));
            restarted.iter().for_each(|node| restart_as_cache(&mut three, *node));
            assert_eq!(left_under_limit(&mut three, &[1, 2]), left, "{policy} {restarted:?}");
        }
    }
}

#[test]
fn a_member_that_restarts_without_its_policy_stops_eviction() {
    let mut three = with_policies(["allkeys-lru"; 3]);
    three.restart(2);
    three.cluster.advance(Millis(3000));
    assert_eq!(left_under_limit(&mut three, &[0, 1]), ":1 :1");
}

#[test]
fn a_voter_whose_policy_nobody_knows_stops_eviction_until_it_is_back() {
    holds_but_not_with(Mutant::IgnoresUnknownPolicy, || {
        let mut three = with_policies(["allkeys-lru"; 3]);
        three.nodes.into_iter().for_each(|node| three.cluster.crash(node));
        (0..2).for_each(|node| three.cluster.restart(three.nodes[node]));
        three.cluster.advance(Millis(5000));
        (0..2).for_each(|node| set(&mut three, node, "maxmemory-policy allkeys-lru"));
        if left_under_limit(&mut three, &[0, 1]) != ":1 :1" {
            return false;
        }
        let text = format!("localhost:{} has not reported its policy", 9000 + three.nodes[2]);
        assert!(three.ask(0, "STATUS").contains(&text));
        three.cluster.restart(three.nodes[2]);
        three.cluster.advance(Millis(3000));
        set(&mut three, 2, "maxmemory-policy allkeys-lru");
        left_under_limit(&mut three, &[0]) == ":0 :0"
    });
}

#[test]
fn a_member_that_has_been_added_but_not_started_does_not_stop_eviction() {
    let mut three = with_policies(["allkeys-lru"; 3]);
    three.wait(0, "MEMBERS ADD localhost:9900");
    three.cluster.advance(Millis(1000));
    assert_eq!(three.cluster.node(three.nodes[0]).expect("it is up").members().len(), 4);
    assert_eq!(left_under_limit(&mut three, &[0]), ":0 :0");
}

/// Starts three nodes with these policies, of which the one at `old` speaks the protocol of release 0.4.0.
fn with_old_member(old: usize, policies: [&str; 3]) -> Three {
    let mut three = Three::new();
    let (leader, old) = (three.nodes[0], three.nodes[old]);
    three.cluster.crash(old);
    three.cluster.set_protocol(old, Protocol(22));
    three.cluster.restart(old);
    three.cluster.advance(Millis(3000));
    if three.cluster.leader() != Some(leader) {
        three.ask(1, &format!("FAILOVER TO 127.0.0.1 {}", 9000 + leader));
        three.cluster.advance(Millis(1000));
    }
    assert_eq!(three.cluster.leader(), Some(leader));
    for (node, policy) in policies.into_iter().enumerate() {
        set(&mut three, node, &format!("maxmemory-policy {policy}"));
    }
    let (node, now) = three.cluster.drive(old).expect("it is up");
    node.handle_measured(now, Measured::default());
    three.cluster.wake(old);
    assert_eq!(three.ask(0, "SET page 1 EX 1000\r\nSET lock 1"), "+OK +OK");
    three
}

#[test]
fn a_member_of_the_last_release_counts_by_its_own_report() {
    for (policy, left) in [("noeviction", ":1 :1"), ("allkeys-lru", ":0 :0")] {
        let mut three = with_old_member(2, ["allkeys-lru", "allkeys-lru", policy]);
        assert_eq!(left_under_limit(&mut three, &[0]), left);
    }
}

/// Such a leader would evict by the follower's policy, and its report does not tell that its own is volatile.
#[test]
fn a_leader_of_the_last_release_gets_no_limit_from_an_upgraded_follower() {
    let mut three = with_old_member(0, ["volatile-lru", "allkeys-lru", "allkeys-lru"]);
    assert_eq!(left_under_limit(&mut three, &[1]), ":1 :1");
}

#[test]
fn the_leader_evicts_for_a_follower_as_long_as_that_has_a_lower_limit() {
    let mut three = with_policies(["allkeys-lru"; 3]);
    assert_eq!(left_under_limit(&mut three, &[1]), ":0 :0");
    assert!(three.ask(1, "SET first 1").starts_with("-OOM"), "no key fits");
    assert_eq!(three.ask(1, "CONFIG SET maxmemory 0\r\nSET k v"), "+OK +OK");
    three.cluster.advance(Millis(500));
    assert_eq!(three.ask(0, "EXISTS k"), ":1");
}
