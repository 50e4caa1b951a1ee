//! Three nodes in memory, for scenarios in which clients get replies late.

use base::{
    probe::{Mutant, plant},
    time::Millis,
};
use harness::cluster::{Cluster, Setup};

pub(crate) struct Three {
    pub(crate) cluster: Cluster,
    /// The leader first.
    pub(crate) nodes: [usize; 3],
}

impl Three {
    pub(crate) fn new() -> Self {
        Self::on(Setup::default())
    }

    pub(crate) fn on(setup: Setup) -> Self {
        Self::of(Cluster::new(setup))
    }

    pub(crate) fn of(mut cluster: Cluster) -> Self {
        cluster.advance(Millis(3000));
        let leader = cluster.leader().expect("one was elected");
        Self { cluster, nodes: [0, 1, 2].map(|ahead| (leader + ahead) % 3) }
    }

    /// Connects to a node, and sends requests that have no reply yet.
    pub(crate) fn wait(&mut self, node: usize, requests: &str) -> usize {
        let client = self.cluster.connect(self.nodes[node]);
        assert_eq!(self.cluster.ask(client, format!("{requests}\r\n").as_bytes()), b"");
        client
    }

    /// Connects to a node as a client library, and sends a pipeline with one request for each line.
    pub(crate) fn library(&mut self, node: usize, requests: &str) -> usize {
        let client = self.cluster.connect(self.nodes[node]);
        self.cluster.send(client, &arrays(requests));
        self.cluster.settle();
        client
    }

    pub(crate) fn ask(&mut self, node: usize, requests: &str) -> String {
        let client = self.cluster.connect(self.nodes[node]);
        self.say(client, requests)
    }

    /// Connects to a node, and sends requests that have these replies.
    #[track_caller]
    pub(crate) fn client(&mut self, node: usize, requests: &str, replies: &str) -> usize {
        let client = self.cluster.connect(self.nodes[node]);
        assert_eq!(self.say(client, requests), replies);
        client
    }

    pub(crate) fn say(&mut self, client: usize, requests: &str) -> String {
        self.cluster.send(client, format!("{requests}\r\n").as_bytes());
        self.heard(client, 10)
    }

    pub(crate) fn restart(&mut self, node: usize) {
        self.cluster.crash(self.nodes[node]);
        self.cluster.restart(self.nodes[node]);
    }

    /// Nothing passes between a node and the others.
    pub(crate) fn isolate(&mut self, node: usize) {
        (1..3)
            .for_each(|ahead| self.cluster.stall(self.nodes[node], self.nodes[(node + ahead) % 3]));
        (1..3)
            .for_each(|ahead| self.cluster.stall(self.nodes[(node + ahead) % 3], self.nodes[node]));
    }

    /// What a client has got after some time, without sizes and line ends.
    pub(crate) fn heard(&mut self, client: usize, ms: u64) -> String {
        self.cluster.advance(Millis(ms));
        words(self.cluster.take_received(client))
    }
}

/// Encodes each line as a RESP array of its words.
pub(crate) fn arrays(requests: &str) -> Vec<u8> {
    let mut text = String::new();
    for request in requests.lines() {
        text += &format!("*{}\r\n", request.split(' ').count());
        text.extend(request.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())));
    }
    text.into_bytes()
}

/// Replies without sizes and line ends.
pub(crate) fn words(replies: Vec<u8>) -> String {
    let text = String::from_utf8(replies).expect("text");
    let words =
        text.lines().filter(|line| !line.starts_with(['*', '$', '>']) || line.ends_with("-1"));
    words.collect::<Vec<_>>().join(" ")
}

/// A scenario that tells whether a promise was kept must tell that it was not with the bug.
pub(crate) fn holds_but_not_with(bug: Mutant, is_kept: impl Fn() -> bool) {
    assert!(is_kept());
    plant(Some(bug));
    let is_kept = is_kept();
    plant(None);
    assert!(!is_kept, "{bug:?} was not noticed");
}
