//! Eviction, on a cluster in memory: which keys go, which never do, and that replicas agree.

use base::{limits::Limits, record::Db, rng::Rng, time::Millis};
use harness::cluster::{Cluster, Setup};

use crate::three::Three;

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
        let set = format!(
            "CONFIG SET maxmemory {LIMIT} maxmemory-policy {policy} maxmemory-databases {db}"
        );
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

#[test]
fn a_limit_that_the_policy_cannot_reach_refuses_writes_and_says_why() {
    let mut three = Three::new();
    assert_eq!(three.ask(1, "CONFIG SET maxmemory-policy allkeys-lru\r\nSET lock mine"), "+OK +OK");
    assert_eq!(three.ask(1, "CONFIG SET maxmemory 1"), "+OK");
    assert!(three.ask(1, "SET other 1").contains("evicted only from the databases in"));
    assert!(three.ask(1, "FLUSHALL\r\nSET first 1").starts_with("+OK -OOM"));
}

#[test]
fn the_leader_evicts_for_a_follower_with_a_lower_limit_as_long_as_both_allow_it() {
    let mut three = Three::new();
    let limit =
        "SET k v\r\nCONFIG SET maxmemory-databases 0 maxmemory-policy allkeys-lru maxmemory 1";
    assert_eq!(three.ask(1, limit), "+OK +OK");
    three.cluster.advance(Millis(500));
    assert_eq!(three.ask(0, "EXISTS k\r\nCONFIG SET maxmemory-databases 0"), ":1 +OK");
    three.cluster.advance(Millis(150));
    assert_eq!(three.ask(0, "EXISTS k"), ":0");
    assert_eq!(three.ask(1, "CONFIG SET maxmemory 0\r\nSET k v"), "+OK +OK");
    three.cluster.advance(Millis(500));
    assert_eq!(three.ask(0, "EXISTS k"), ":1");
}
