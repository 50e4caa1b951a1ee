//! Commands on whole collections: the leader may be silent for long, and their results may be of any size.

use base::time::Millis;
use data::store::strong::StrongDb;
use harness::cluster::{Cluster, Setup};

/// The members of `big` have 40 MiB, more than one entry takes.
const MEMBERS: usize = 640;
const FILL: &str =
    "EVAL \"for n = ARGV[1], 640, 4 do redis.call('sadd', 'big', n .. ('x'):rep(65536)) end\" 0";

struct Three {
    cluster: Cluster,
    /// The leader first.
    nodes: [usize; 3],
}

impl Three {
    fn new() -> Self {
        let mut cluster = Cluster::new(Setup::default());
        cluster.advance(Millis(3000));
        let leader = cluster.leader().expect("one was elected");
        Self { cluster, nodes: [0, 1, 2].map(|ahead| (leader + ahead) % 3) }
    }

    fn with_big_set() -> Self {
        let mut three = Self::new();
        (1..=4).for_each(|first| assert_eq!(three.ask(0, &format!("{FILL} {first}")), "$-1"));
        assert_eq!(three.ask(0, "SET target old EX 1000"), "+OK");
        three
    }

    fn send(&mut self, node: usize, requests: &str) -> usize {
        let client = self.cluster.connect(self.nodes[node]);
        self.cluster.send(client, format!("{requests}\r\n").as_bytes());
        client
    }

    fn heard(&mut self, client: usize, ms: u64) -> String {
        self.cluster.advance(Millis(ms));
        let text = String::from_utf8(self.cluster.take_received(client)).expect("text");
        text.lines().collect::<Vec<_>>().join(" ")
    }

    fn ask(&mut self, node: usize, requests: &str) -> String {
        let client = self.send(node, requests);
        self.heard(client, 20)
    }

    fn keys(&self, node: usize) -> u64 {
        let node = self.cluster.node(self.nodes[node]).expect("it runs");
        node.store().strong.counts(StrongDb::FIRST).keys
    }

    /// The term and the index of the last entry at the first leader.
    fn log(&self) -> (u64, u64) {
        let last = self.cluster.node(self.nodes[0]).expect("it runs").raft().last();
        (last.term.0, last.index.0)
    }

    fn stall_followers(&mut self, is_stalled: bool) {
        self.nodes[1..].iter().for_each(|follower| self.cluster.stall_disk(*follower, is_stalled));
    }

    /// Begins SUNIONSTORE, and stops it halfway: the followers' disks take nothing.
    fn stage_a_part(&mut self, node: usize) -> usize {
        let client = self.send(node, "SUNIONSTORE target big");
        self.cluster.settle();
        self.stall_followers(true);
        assert_eq!(self.heard(client, 10), "");
        assert_eq!(self.keys(0), 3, "a part is built");
        client
    }
}

#[test]
fn a_result_that_no_entry_could_hold_is_logged_in_pieces_and_takes_effect_at_once() {
    let mut three = Three::with_big_set();
    for node in 0..2 {
        let before = three.log();
        let requests = "SUNIONSTORE target big\r\nSCARD target\r\nTTL target\r\nDBSIZE";
        assert_eq!(three.ask(node, requests), format!(":{MEMBERS} :{MEMBERS} :-1 :2"));
        assert!(three.log().0 == before.0 && three.log().1 > before.1 + 100);
    }
    let waiter = three.send(2, "BLMOVE sorted other LEFT LEFT 0\r\nSTRLEN none");
    assert_eq!(three.ask(1, "SORT big ALPHA LIMIT 0 100 STORE sorted\r\nLLEN sorted"), ":100 :99");
    assert!(three.heard(waiter, 0).starts_with("$65539 100xxx"));
    assert!(three.cluster.agrees());
    let refused = three.ask(0, "MULTI\r\nSUNIONSTORE again big\r\nEXEC");
    assert!(refused.contains("can write at most 35651584 bytes"), "{refused}");
}

#[test]
fn a_large_removal_is_logged_in_pieces_and_keeps_the_expiry() {
    let mut three = Three::new();
    let push = format!("RPUSH list{}", " a b".repeat(15_000));
    (0..32).for_each(|_| assert!(three.ask(0, &push).starts_with(':')));
    let before = three.log().1;
    let requests =
        "EXPIRE list 1000\r\nLREM list 0 a\r\nLLEN list\r\nLPOS list a\r\nPERSIST list\r\nDBSIZE";
    assert_eq!(three.ask(1, requests), ":1 :480000 :480000 $-1 :1 :1");
    assert!(three.log().1 > before + 8 && three.cluster.agrees());
}

#[test]
fn a_failover_in_the_middle_leaves_no_part_and_the_request_is_run_again() {
    let mut three = Three::with_big_set();
    let client = three.stage_a_part(1);
    let reader = three.send(2, "READONLY\r\nGET target");
    assert_eq!(three.heard(reader, 0), "+OK $3 old");
    three.cluster.crash(three.nodes[0]);
    three.stall_followers(false);
    assert_eq!(three.heard(client, 1000), format!(":{MEMBERS}"));
    three.cluster.restart(three.nodes[0]);
    three.cluster.advance(Millis(3000));
    assert_eq!([0, 1, 2].map(|node| three.keys(node)), [2; 3]);
    assert!(three.cluster.agrees());
}

#[test]
fn a_request_that_is_overdue_in_the_middle_never_takes_effect() {
    let mut three = Three::with_big_set();
    let client = three.stage_a_part(0);
    three.cluster.send(client, b"SET target new\r\n");
    let errors = three.heard(client, 2000);
    assert_eq!(errors.matches("-NOREPLICAS").count(), 2, "{errors}");
    three.stall_followers(false);
    three.cluster.send(client, b"GET target\r\n");
    assert_eq!(three.heard(client, 1500), "$3 old");
    assert_eq!(three.keys(0), 2);
}

/// The leader expects millions of lookups. They end early, so the test lets the time pass instead.
fn announce_long_silence(three: &mut Three) -> usize {
    let fill =
        "for n = 1, 3000 do redis.call('zadd', 'a', n, n) redis.call('zadd', 'b', n, -n) end";
    three.ask(0, &format!("EVAL \"{fill}\" 0"));
    let client = three.send(1, &format!("ZINTERSTORE target 10001 a{}", " b".repeat(10_000)));
    three.cluster.settle();
    client
}

#[test]
fn the_followers_and_their_requests_wait_for_as_long_as_the_leader_has_said() {
    let mut three = Three::new();
    let (term, client) = (three.log().0, announce_long_silence(&mut three));
    let others = [three.send(2, "INCR n"), three.send(2, "GET none")];
    let leader = three.cluster.freeze(three.nodes[0]);
    assert_eq!(three.heard(client, 20_000), "");
    three.cluster.thaw(three.nodes[0], leader);
    assert_eq!(three.heard(client, 100), ":0");
    assert_eq!(others.map(|other| three.heard(other, 0)), [":1", "$-1"]);
    assert_eq!(three.log().0, term);
    // The rest of the notice is void.
    three.cluster.freeze(three.nodes[0]);
    assert!(three.cluster.advance_until(Millis(1000), |cluster| cluster.leader().is_some()));
}

#[test]
fn a_leader_that_dies_in_its_silence_is_replaced_at_once_and_no_request_fails() {
    let mut three = Three::new();
    let client = announce_long_silence(&mut three);
    let leader = three.cluster.freeze(three.nodes[0]);
    assert_eq!(three.heard(client, 10_000), "");
    three.cluster.thaw(three.nodes[0], leader);
    three.cluster.crash(three.nodes[0]);
    assert_eq!(three.heard(client, 300), ":0");
}
