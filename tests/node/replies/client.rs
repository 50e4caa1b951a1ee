//! The clusters that the requests go to, and the ways in which a client sends them.

use base::time::Millis;
use harness::cluster::{Cluster, FIRST_CLUSTER_PORT, Setup};
use node::SentinelOptions;

use super::{
    requests::to_resp,
    tokens::{self, Tokens},
};

const FIRST_SENTINEL_PORT: usize = 26379;
/// How long a client collects the replies to a pipeline.
const PIPELINE_TIME: Millis = Millis(15);
/// How long a client waits for the reply to a single request. That to a wrong password is delayed.
const REPLY_TIMEOUT: Millis = Millis(5000);
/// Hash tags that stand for `%` and `^` in requests. With two shards, the first owns `%` and the second `^`.
const TAGS: [(char, &str); 2] = [('%', "{b}"), ('^', "{a}")];

/// The node that a client connects to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    /// The leader of a cluster without shards.
    Leader,
    /// A follower in a cluster without shards.
    Follower,
    /// The leader of the first of two shards.
    Owner,
    /// A follower in the second of two shards.
    OtherShard,
}

impl Place {
    pub(super) const ALL: [Self; 4] = [Self::Leader, Self::Follower, Self::Owner, Self::OtherShard];

    pub(super) const fn name(self) -> &'static str {
        ["leader", "follower", "owner", "other-shard"][self as usize]
    }
}

/// How a client sends its requests. The last three use RESP2.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Resp2,
    Resp3,
    Text,
    /// Each request is a transaction of its own.
    Multi,
    /// The connection has sent READONLY.
    ReadOnly,
    ClusterPort,
}

impl Mode {
    pub(super) const ALL: [Self; 6] =
        [Self::Resp2, Self::Resp3, Self::Text, Self::Multi, Self::ReadOnly, Self::ClusterPort];

    pub(super) const fn name(self) -> &'static str {
        ["resp2", "resp3", "text", "multi", "readonly", "cluster-port"][self as usize]
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) mode: Mode,
    pub(super) place: Place,
    pub(super) db: u8,
}

#[derive(Clone, Copy)]
pub(super) enum Port {
    Main,
    Cluster,
    Sentinel,
}

#[derive(Clone, Copy)]
pub(super) struct Client {
    id: usize,
    is_text: bool,
}

pub(super) struct TestCluster {
    cluster: Cluster,
    /// The node that clients connect to.
    node: usize,
    /// The clients whose closed connection has been reported.
    closed: Vec<usize>,
}

impl TestCluster {
    pub(super) fn new(place: Place) -> Self {
        let clusters = if place < Place::Owner { 1 } else { 2 };
        let setup = Setup { clusters, slots: 4, has_cluster_ports: true, ..Setup::default() };
        let mut cluster = Cluster::new(setup);
        for node in 0..cluster.len() {
            let options = SentinelOptions::new((FIRST_SENTINEL_PORT + node) as u16, "mymaster");
            cluster.drive(node).expect("the node is up").0.set_sentinel(options);
            cluster.wake(node);
        }
        cluster.advance(Millis(1000));
        let mut this = Self { cluster, node: 0, closed: Vec::new() };
        if clusters == 2 {
            this.prepare(&["SHARDS ADD localhost:9003"]);
            this.cluster.advance(Millis(1000));
        }
        let first = if place == Place::OtherShard { 3 } else { 0 };
        let leader = this.cluster.leader_beside(first).expect("a leader was elected");
        this.node = match place {
            Place::Leader | Place::Owner => leader,
            Place::Follower | Place::OtherShard => first + (leader + 1) % 3,
        };
        this
    }

    /// Sends requests that must succeed, and waits until all nodes know of their effects.
    pub(super) fn prepare(&mut self, requests: &[&str]) {
        let client = Client { id: self.cluster.connect(self.node), is_text: false };
        for request in requests {
            let reply = self.ask(client, request);
            assert!(reply[0].starts_with(['+', ':']), "{request}: {reply:?}");
        }
        self.disconnect(client);
        self.cluster.advance(Millis(10));
    }

    pub(super) fn connect(&mut self, Target { mode, db, .. }: Target, port: Port) -> Client {
        let id = match port {
            Port::Main => self.cluster.connect(self.node),
            Port::Cluster => {
                self.cluster.connect_to_port(self.node, FIRST_CLUSTER_PORT + self.node)
            }
            Port::Sentinel => {
                self.cluster.connect_to_port(self.node, FIRST_SENTINEL_PORT + self.node)
            }
        };
        let client = Client { id, is_text: mode == Mode::Text };
        if db != 0 {
            self.ask(client, &format!("SELECT {}", harness::select_number(db)));
        }
        match mode {
            Mode::Resp3 => _ = self.ask(client, "HELLO 3"),
            Mode::ReadOnly => _ = self.ask(client, "READONLY"),
            _ => {}
        }
        client
    }

    pub(super) fn disconnect(&mut self, client: Client) {
        self.cluster.cut_client(client.id);
    }

    /// Sends one request, or a pipeline of several with ` ; ` between them, and returns what comes back.
    pub(super) fn ask(&mut self, client: Client, requests: &str) -> Tokens {
        let requests =
            TAGS.iter().fold(requests.to_owned(), |text, (sign, tag)| text.replace(*sign, tag));
        for request in requests.split(" ; ") {
            let bytes =
                if client.is_text { format!("{request}\n").into() } else { to_resp(request) };
            self.cluster.send(client.id, &bytes);
        }
        if requests.contains(" ; ") {
            self.cluster.advance(PIPELINE_TIME);
        } else {
            let is_done = |it: &Cluster| it.peek_received(client.id) > 0 || it.is_closed(client.id);
            self.cluster.advance_until(REPLY_TIMEOUT, is_done);
        }
        let reply = self.receive(client);
        if reply.is_empty() { vec!["(nothing)".to_owned()] } else { reply }
    }

    pub(super) fn receive(&mut self, client: Client) -> Tokens {
        let bytes = self.cluster.take_received(client.id);
        let mut reply =
            if client.is_text { tokens::of_text(&bytes) } else { tokens::of_resp(&bytes) };
        for redirection in reply.iter_mut().filter(|token| token.starts_with("-MOVED ")) {
            for (shard, first) in [0, 3].into_iter().enumerate() {
                if let Some(leader) = self.cluster.leader_beside(first) {
                    let port = format!(":{}", FIRST_CLUSTER_PORT + leader);
                    *redirection =
                        redirection.replace(&port, &format!(":<leader of shard {shard}>"));
                }
            }
        }
        if self.cluster.is_closed(client.id) && !self.closed.contains(&client.id) {
            self.closed.push(client.id);
            reply.push("(closed)".to_owned());
        }
        reply
    }
}
