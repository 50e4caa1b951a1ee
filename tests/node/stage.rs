//! Shards in memory that a test can halt at any step of a move.
//!
//! There are four slots. Shard 1 gets slot 2 and then slot 3, and shard 2 gets slot 3 of that one.

use base::{
    limits::{Limits, Timing},
    shards::ShardState,
    slot::Slot,
    time::{Instant, Millis},
};
use harness::cluster::{Cluster, Setup, Step, Wire};

const SLOTS: u32 = 4;
/// Nodes use their own clocks unless those are wrong. So a test can show with seconds what a difference of milliseconds
/// does in production.
pub(crate) const OWN_CLOCKS: Timing =
    Timing { skew_tolerated: Timing::DEFAULT.skew_max, ..Timing::DEFAULT };

pub(crate) struct Stage {
    pub(crate) cluster: Cluster,
    /// Of each cluster.
    nodes: usize,
    /// Nothing arrives on these.
    pub(crate) held: Vec<Wire>,
}

impl Stage {
    /// No shard is added yet. The keys `K0` to `K3` have these slots, and the value `old`.
    pub(crate) fn new(clusters: usize, nodes: usize) -> Self {
        Self::with(clusters, nodes, Limits::DEFAULT)
    }

    pub(crate) fn with(clusters: usize, nodes: usize, limits: Limits) -> Self {
        Self::of(Setup { nodes, clusters, limits, ..Setup::default() })
    }

    pub(crate) fn of(setup: Setup) -> Self {
        let (nodes, mut cluster) = (setup.nodes, Cluster::new(Setup { slots: SLOTS, ..setup }));
        (0..cluster.len()).for_each(|node| cluster.wake(node));
        let mut stage = Self { cluster, nodes, held: Vec::new() };
        stage.run(1000);
        assert_eq!(stage.ask(0, "MSET K0 old K1 old K2 old K3 old"), "+OK");
        stage
    }

    /// All are shards, and have their slots.
    pub(crate) fn balanced(clusters: usize, nodes: usize) -> Self {
        let mut stage = Self::new(clusters, nodes);
        for shard in 1..clusters {
            stage.add(shard);
            stage.run(300);
        }
        stage
    }

    /// Nothing happens yet.
    pub(crate) fn add(&mut self, shard: usize) {
        self.send(0, &format!("SHARDS ADD localhost:{}", 9000 + shard * self.nodes));
    }

    pub(crate) fn leader(&self, shard: usize) -> usize {
        self.cluster.leader_beside(shard * self.nodes).expect("one was elected")
    }

    pub(crate) fn followers(&self, shard: usize) -> [usize; 2] {
        [1, 2].map(|ahead| shard * self.nodes + (self.leader(shard) + ahead) % self.nodes)
    }

    /// What a node has committed.
    pub(crate) fn shard_state(&self, node: usize) -> Option<&ShardState> {
        self.cluster.node(node)?.shard_state()
    }

    /// Takes one step after the other until it is `done`, for at most so long.
    pub(crate) fn run_until(&mut self, ms: u64, done: impl Fn(&Self) -> bool) -> bool {
        let end = self.cluster.time() + Millis(ms);
        while self.cluster.time() < end {
            let mut steps = Vec::new();
            self.cluster.list_steps(&mut steps);
            steps.retain(
                |step| !matches!(step, Step::Deliver { wire, .. } if self.held.contains(wire)),
            );
            for step in &steps {
                self.cluster.take_step(*step, usize::MAX);
                if done(self) {
                    return true;
                }
            }
            let soon = Instant::from_micros(self.cluster.time().as_micros() + 10);
            let due = self.cluster.next_timer().map_or(end, |due| due.min(end));
            self.cluster.skip_to(if steps.is_empty() { due } else { soon });
        }
        false
    }

    pub(crate) fn run(&mut self, ms: u64) {
        self.run_until(ms, |_| false);
    }

    /// Until a node has just got the keys of a slot.
    pub(crate) fn until_copied(&mut self, node: usize, slot: u32) {
        let has_key = |stage: &Self| {
            let mut records =
                stage.cluster.node(node).into_iter().flat_map(|at| at.tables().keys.records());
            records.any(|(_, record)| Slot::of(record.key, SLOTS).0 == slot)
        };
        assert!(self.run_until(2000, has_key));
    }

    pub(crate) fn until_released(&mut self, node: usize, slot: u32) {
        assert!(self.run_until(2000, |stage| {
            stage.shard_state(node).is_some_and(|own| own.holding.has_released(slot))
        }));
    }

    pub(crate) fn until_owned(&mut self, node: usize, slot: u32) {
        assert!(
            self.run_until(2000, |stage| stage
                .shard_state(node)
                .is_some_and(|own| own.serves(slot)))
        );
    }

    /// Returns the client.
    pub(crate) fn send(&mut self, node: usize, requests: &str) -> usize {
        let client = self.cluster.connect(node);
        self.send_more(client, requests);
        client
    }

    /// `K2` stands for a tag of slot 2, and a semicolon ends a request.
    pub(crate) fn send_more(&mut self, client: usize, requests: &str) {
        let tag = |slot| {
            ('a'..='z').find(|tag| Slot::of(&[*tag as u8], SLOTS).0 == slot).expect("one has it")
        };
        let named =
            |text: String, slot| text.replace(&format!("K{slot}"), &format!("{{{}}}", tag(slot)));
        self.cluster.send(
            client,
            (0..SLOTS).fold(format!("{requests};").replace(';', "\r\n"), named).as_bytes(),
        );
    }

    /// The replies that come first.
    pub(crate) fn heard_in_full(&mut self, client: usize) -> String {
        self.run_until(3000, |stage| stage.cluster.peek_received(client) > 0);
        self.run(5);
        String::from_utf8(self.cluster.take_received(client)).expect("they are text")
    }

    /// The same. Of an error only its code is left.
    pub(crate) fn heard(&mut self, client: usize) -> String {
        let replies = self.heard_in_full(client);
        let lines = replies.lines().filter(|line| *line == "$-1" || !line.starts_with(['$', '*']));
        lines.filter_map(|line| line.split(' ').next()).collect::<Vec<_>>().join(" ")
    }

    pub(crate) fn ask(&mut self, node: usize, requests: &str) -> String {
        let client = self.send(node, requests);
        self.heard(client)
    }

    /// Sends one request in a database, for which 1 and 2 stand for the levels.
    pub(crate) fn send_in(&mut self, db: u8, node: usize, request: &str) -> usize {
        let client = self.send(node, &format!("SELECT {}", harness::select_number(db)));
        assert_eq!(self.heard(client), "+OK");
        self.send_more(client, request);
        client
    }

    pub(crate) fn ask_in(&mut self, db: u8, node: usize, request: &str) -> String {
        let client = self.send_in(db, node, request);
        self.heard(client)
    }

    /// Its followers hear nothing of a leader any more.
    pub(crate) fn mute_leader(&mut self, shard: usize) {
        let leader = self.leader(shard);
        self.followers(shard).into_iter().for_each(|follower| self.cluster.stall(leader, follower));
    }

    /// A node is killed, all partitions end, and another one is elected.
    pub(crate) fn kill(&mut self, node: usize) {
        self.cluster.crash(node);
        self.cluster.heal();
        self.run(1000);
    }
}
