//! Runs operations, partitions, crashes and restarts on an in-memory cluster, and compares the result with a simple
//! key-value model.
//!
//! This tests the eventual database, and that all replicas converge. Time passes between operations and all clocks are
//! correct, so a later write wins wherever it was accepted, and the model predicts what every replica must hold in the
//! end. A crash loses nothing while all replicas agree. Otherwise it may lose what only that node had: any state since
//! the last agreement may survive, or none.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::{Cluster, Setup};
use base::{
    limits::{Limits, Timing},
    record::Db,
    time::Millis,
};

/// Maximum number of operations in one run: enough for every fault to combine with every other.
const STEPS_MAX: usize = 200;
/// The time within which a cluster without faults must converge: several repair passes, plus the longest redial delay.
const CONVERGENCE_TIMEOUT: Millis = Millis(120_000);
/// The time within which a node of a converged cluster must answer reads, and how often it is asked.
const SERVING_TIMEOUT: Millis = Millis(10_000);
const RETRY_EVERY: Millis = Millis(100);

type Key = u8;
type Value = Option<u16>;

/// The values that a key may hold.
#[derive(Clone, Debug, Default)]
struct Expected {
    /// The state that the last operation left.
    latest: Value,
    /// States that a crash may have brought back.
    others: BTreeSet<Value>,
    /// States since all replicas last agreed.
    recent: BTreeSet<Value>,
    /// Every state that the key was ever given.
    ever: BTreeSet<Value>,
}

impl Expected {
    fn write(&mut self, value: Value) {
        self.recent.insert(self.latest);
        self.ever.insert(value);
        self.latest = value;
    }

    /// Records the loss of a node. It may have been the only one that held some state since the last agreement, or that
    /// held the key at all.
    fn lose(&mut self) {
        self.others.extend(&self.recent);
        self.others.insert(None);
    }

    fn agree(&mut self, value: Value) {
        self.latest = value;
        self.others.clear();
        self.recent.clear();
    }

    fn allows(&self, value: Value) -> bool {
        value == self.latest || self.others.contains(&value)
    }
}

struct Model {
    cluster: Cluster,
    clients: Vec<Option<usize>>,
    keys: BTreeMap<Key, Expected>,
    next_value: u16,
}

/// Runs the operations in `data`, and checks that every replica ends up matching the model.
pub fn model(data: &[u8]) {
    let mut bytes = data.iter().copied();
    let mut draw = || bytes.next().unwrap_or(0);
    let limits = Limits {
        outbox_size_max: 64 + usize::from(draw()) * 8,
        link_output: 1 + usize::from(draw()),
        offer_size: 1 + usize::from(draw()),
        repair_span: 1 + u32::from(draw() % 5),
        ..Limits::DEFAULT
    };
    let setup = Setup {
        clusters: 1,
        nodes: 2 + usize::from(draw() % 3),
        slots: 1 + u32::from(draw() % 16),
        limits,
        timing: Timing::DEFAULT,
        piece: 1 + usize::from(draw()),
        ..Setup::default()
    };
    let mut model = Model {
        cluster: Cluster::new(setup),
        clients: vec![None; setup.nodes],
        keys: BTreeMap::new(),
        next_value: 0,
    };
    model.cluster.advance(Millis(100));
    let rest: Vec<u8> = bytes.collect();
    for step in rest.as_chunks::<3>().0.iter().take(STEPS_MAX) {
        model.step(*step);
    }
    model.end();
}

impl Model {
    fn step(&mut self, [what, place, key]: [u8; 3]) {
        // Later operations get higher versions.
        self.cluster.advance(Millis(2));
        let nodes = self.cluster.len();
        let (node, other) = (usize::from(place) % nodes, usize::from(place / 16) % nodes);
        let key = key % 24;
        match what % 17 {
            0..=4 => self.set(node, key),
            5..=6 => self.delete(node, key),
            7..=8 => self.get(node, key),
            9 => self.cluster.stall(node, other),
            10 => self.cluster.heal(),
            11 => self.cluster.cut(node, other),
            12 => self.crash(node),
            13 => self.restart(node),
            14 => self.cluster.advance(Millis(u64::from(place) * 20)),
            15 => self.flush(node, key),
            _ => self.restart_intact(node),
        }
    }

    fn set(&mut self, node: usize, key: Key) {
        self.next_value += 1;
        let value = self.next_value;
        if let Some(reply) = self.ask(node, &format!("SET k{key} {value}\n")) {
            assert_eq!(reply, "OK\n");
            self.keys.entry(key).or_default().write(Some(value));
        }
    }

    fn delete(&mut self, node: usize, key: Key) {
        match self.ask(node, &format!("DEL k{key}\n")).as_deref() {
            Some("1\n") => self.keys.entry(key).or_default().write(None),
            Some(reply) => assert_eq!(reply, "0\n"),
            None => {}
        }
    }

    fn get(&mut self, node: usize, key: Key) {
        let Some(reply) = self.ask(node, &format!("GET k{key}\n")) else { return };
        let value = parse(&reply);
        let ever = self.keys.get(&key).is_some_and(|expected| expected.ever.contains(&value));
        assert!(value.is_none() || ever, "k{key} holds {value:?} from thin air");
    }

    fn flush(&mut self, node: usize, seldom: u8) {
        if seldom < 20 {
            return self.get(node, seldom);
        }
        if let Some(reply) = self.ask(node, "FLUSHDB\n") {
            assert_eq!(reply, "OK\n");
            self.keys.values_mut().for_each(|expected| expected.write(None));
        }
    }

    fn crash(&mut self, node: usize) {
        if self.cluster.node(node).is_some() {
            if self.cluster.agrees() && self.all_up() {
                self.learn();
            } else {
                self.keys.values_mut().for_each(Expected::lose);
            }
            self.cluster.crash(node);
            self.clients[node] = None;
        }
    }

    /// Restarts a node with its disk intact, so nothing is lost.
    fn restart_intact(&mut self, node: usize) {
        if self.cluster.node(node).is_some() {
            self.cluster.crash(node);
            self.cluster.restart(node);
            self.clients[node] = None;
            // The restarted node's first versions can be ahead of the clock, by as much as its logged clock bound was.
            self.cluster.advance(Millis(300));
        }
    }

    fn restart(&mut self, node: usize) {
        if self.cluster.node(node).is_none() {
            self.cluster.start(node);
        }
    }

    /// Checks and adopts the values that all replicas agree on. No older state can come back after that.
    fn learn(&mut self) {
        let Some(node) = self.cluster.node(0) else { return };
        for (key, expected) in &mut self.keys {
            let held = node.store().get(Db::EVENTUAL, format!("k{key}").as_bytes());
            let value = held.and_then(|held| held.value).map(<[u8]>::to_vec);
            let value = value.and_then(|value| String::from_utf8(value).ok());
            let value = value.and_then(|value| value.parse().ok());
            assert!(expected.allows(value), "k{key} holds {value:?}, expected {expected:?}");
            expected.agree(value);
        }
    }

    fn end(&mut self) {
        self.cluster.heal();
        for node in 0..self.cluster.len() {
            self.restart(node);
        }
        let agreed = self.cluster.advance_until(CONVERGENCE_TIMEOUT, Cluster::agrees);
        assert!(agreed, "replicas differ after {CONVERGENCE_TIMEOUT:?} without faults");
        self.learn();
        // Check that clients see what the stores hold.
        for node in 0..self.cluster.len() {
            self.wait_until_serving(node);
            for (key, latest) in self.keys.clone().iter().map(|(key, e)| (*key, e.latest)) {
                let reply = self.ask(node, &format!("GET k{key}\n")).expect("it serves");
                assert_eq!(parse(&reply), latest, "k{key} on node {node}");
            }
        }
    }

    /// Waits until a node answers reads. The replicas may be equal before a restarted node has heard from its peers.
    fn wait_until_serving(&mut self, node: usize) {
        for _ in 0..SERVING_TIMEOUT.0 / RETRY_EVERY.0 {
            if self.ask(node, "GET k0\n").is_some() {
                return;
            }
            self.cluster.advance(RETRY_EVERY);
        }
        panic!("node {node} refuses reads after {SERVING_TIMEOUT:?} without faults");
    }

    fn all_up(&self) -> bool {
        (0..self.cluster.len()).all(|node| self.cluster.node(node).is_some())
    }

    /// Sends a request and returns the reply. Returns `None` if the node is down, or refuses the request because it has
    /// not yet reached its peers.
    fn ask(&mut self, node: usize, request: &str) -> Option<String> {
        self.cluster.node(node)?;
        if self.clients[node].is_none() {
            let client = self.cluster.connect(node);
            assert_eq!(self.reply_to(client, "SELECT eventual\n")?, "OK\n");
            self.clients[node] = Some(client);
        }
        self.reply_to(self.clients[node]?, request)
    }

    fn reply_to(&mut self, client: usize, request: &str) -> Option<String> {
        let mut reply = self.cluster.ask(client, request.as_bytes());
        if reply.is_empty() {
            // The node waits at most this long to receive the ACL users from its peers.
            self.cluster.advance(Timing::DEFAULT.request);
            reply = self.cluster.take_received(client);
        }
        let reply = String::from_utf8(reply).expect("replies are text");
        let refusals =
            ["LOADING this node does not have the users", "NOREPLICAS this node is empty"];
        (!refusals.iter().any(|refusal| reply.contains(refusal))).then_some(reply)
    }
}

fn parse(reply: &str) -> Value {
    match reply {
        "Not Found\n" => None,
        value => Some(value.trim_end().parse().expect("values are numbers")),
    }
}
