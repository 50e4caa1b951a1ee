//! Replays the requests of Jedis 7.5.3, Lettuce 7.7.0 and Redisson 4.7.0, as captured from their connections with
//! default settings, and checks the replies and events by which they choose their node.

use std::assert_matches;

use base::time::Millis;
use client::{Value, append_request};
use harness::cluster::{Cluster, Setup};
use node::SentinelOptions;

use super::three::Three;

const FIRST_PORT: usize = 9000;
const FIRST_SENTINEL_PORT: usize = 26379;
/// The suspect timeout and an election.
const FAILOVER_MS: u64 = 1000;
/// How often Redisson asks for the master.
const SCAN_MS: u64 = 1000;
/// How long Lettuce's `MasterReplica` waits after an event before it asks for the master.
const REFRESH_MS: u64 = 5000;
/// How long a request may wait for its reply.
const REPLY_MAX: Millis = Millis(2000);

/// How a leader ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Killed,
    Silent,
    Stopped,
    Transferred,
}

const FAULTS: [Fault; 4] = [Fault::Killed, Fault::Silent, Fault::Stopped, Fault::Transferred];

/// Three nodes with true roles and Sentinel ports. A node is known by its place in [`Three::nodes`].
struct Stage(Three);

impl Stage {
    fn new() -> Self {
        let mut cluster = Cluster::new(Setup::default());
        for node in 0..3 {
            let options = SentinelOptions::new((FIRST_SENTINEL_PORT + node) as u16, "mymaster");
            let (running, _) = cluster.drive(node).expect("it is up");
            running.set_sentinel(options);
        }
        Self(Three::of(cluster))
    }

    fn connect(&mut self, node: usize) -> usize {
        self.0.cluster.connect(self.0.nodes[node])
    }

    fn connect_to_sentinel(&mut self, node: usize) -> usize {
        self.0.cluster.connect_to_port(self.0.nodes[node], FIRST_SENTINEL_PORT + self.0.nodes[node])
    }

    fn send(&mut self, client: usize, words: &[&str]) {
        let mut request = Vec::new();
        append_request(words, &mut request);
        self.0.cluster.send(client, &request);
    }

    /// Sends a request whose words have no spaces, and waits for its reply.
    #[track_caller]
    fn call(&mut self, client: usize, request: &str) -> Value {
        self.send(client, &request.split(' ').collect::<Vec<_>>());
        self.0.cluster.advance_until(REPLY_MAX, |cluster| cluster.peek_received(client) > 0);
        let [reply] = self.received(client, 0).try_into().expect(request);
        reply
    }

    /// Returns what a client has received after some time.
    fn received(&mut self, client: usize, ms: u64) -> Vec<Value> {
        self.0.cluster.advance(Millis(ms));
        let bytes = self.0.cluster.take_received(client);
        let mut rest = &bytes[..];
        std::iter::from_fn(|| (!rest.is_empty()).then(|| Value::read(&mut rest).expect("RESP")))
            .collect()
    }

    fn strike(&mut self, fault: Fault) {
        match fault {
            Fault::Killed => self.0.cluster.crash(self.0.nodes[0]),
            Fault::Silent => self.0.isolate(0),
            Fault::Stopped => self.0.cluster.shut_down(self.0.nodes[0]),
            Fault::Transferred => assert_eq!(self.0.ask(1, "FAILOVER"), "+OK"),
        }
    }

    /// Returns the node that leads after a fault.
    fn successor(&self) -> usize {
        let leader = self.0.cluster.leader();
        (1..3).find(|node| Some(self.0.nodes[*node]) == leader).expect("a follower was elected")
    }

    /// Returns the node that has this main port.
    #[track_caller]
    fn node_at(&self, host: &str, port: &str) -> usize {
        assert_eq!(host, "127.0.0.1");
        let has_port = |node: &usize| (FIRST_PORT + node).to_string() == port;
        self.0.nodes.iter().position(has_port).expect(port)
    }

    /// Returns the node in a reply to SENTINEL GET-MASTER-ADDR-BY-NAME.
    #[track_caller]
    fn named(&self, reply: &Value) -> usize {
        let [host, port] = texts(reply).try_into().expect("a host and a port");
        self.node_at(&host, &port)
    }

    /// Returns the node that an entry of SENTINEL MASTER or SENTINEL REPLICAS describes.
    fn described(&self, entry: &Value) -> usize {
        self.node_at(&field(entry, "ip"), &field(entry, "port"))
    }
}

#[track_caller]
fn elements(reply: &Value) -> &[Value] {
    match reply {
        Value::Array(elements) | Value::Push(elements) => elements,
        _ => panic!("not a list: {reply:?}"),
    }
}

#[track_caller]
fn texts(reply: &Value) -> Vec<String> {
    elements(reply).iter().map(|element| element.lossy_text().into_owned()).collect()
}

#[track_caller]
fn field(reply: &Value, name: &str) -> String {
    reply.field(name).expect(name).lossy_text().into_owned()
}

/// Whether Lettuce and Redisson use a listed replica or Sentinel.
fn is_up(entry: &Value) -> bool {
    !["s_down", "o_down", "disconnected"].iter().any(|flag| field(entry, "flags").contains(flag))
}

fn jedis_handshake(stage: &mut Stage, client: usize) -> usize {
    for request in ["CLIENT SETINFO LIB-NAME jedis", "CLIENT SETINFO LIB-VER 7.5.3"] {
        assert_eq!(stage.call(client, request).lossy_text(), "OK");
    }
    client
}

/// Jedis asks each Sentinel once, and then follows whichever has published last.
#[test]
fn jedis_is_sent_to_the_next_leader_and_to_no_other_node() {
    for fault in FAULTS {
        let mut stage = Stage::new();
        let listeners = [0, 1, 2].map(|node| {
            let client = stage.connect_to_sentinel(node);
            jedis_handshake(&mut stage, client);
            let address = stage.call(client, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
            assert_eq!(stage.named(&address), 0);
            stage.call(client, "SUBSCRIBE +switch-master");
            client
        });
        stage.strike(fault);
        stage.0.cluster.advance(Millis(FAILOVER_MS));
        for (node, listener) in listeners.into_iter().enumerate() {
            let messages = stage.received(listener, 0);
            assert!(node == 0 || messages.len() == 1, "{fault:?}: {messages:?}");
            for message in messages {
                let payload = texts(&message).remove(2);
                let words: Vec<&str> = payload.split(' ').collect();
                let target = stage.node_at(words[3], words[4]);
                assert_eq!((words[0], target), ("mymaster", stage.successor()), "{fault:?}");
            }
        }
        let client = stage.connect(stage.successor());
        jedis_handshake(&mut stage, client);
        assert_eq!(stage.call(client, "RPUSH list 0"), Value::Integer(1));
    }
}

fn lettuce_handshake(stage: &mut Stage, client: usize) -> usize {
    let hello = stage.call(client, "HELLO 3");
    assert_matches!(hello.field("id"), Some(Value::Integer(_)), "{hello:?}");
    assert!(field(&hello, "version").starts_with(|first: char| first.is_ascii_digit()));
    for request in ["CLIENT SETINFO lib-name Lettuce", "CLIENT SETINFO lib-ver 7.7.0.RELEASE"] {
        assert_eq!(stage.call(client, request).lossy_text(), "OK");
    }
    // Lettuce ignores this error, which Redis returns too.
    let request = "CLIENT MAINT_NOTIFICATIONS on moving-endpoint-type internal-ip";
    assert!(stage.call(client, request).error().is_some());
    client
}

fn lettuce_connect(stage: &mut Stage, node: usize) -> usize {
    let client = stage.connect(node);
    lettuce_handshake(stage, client)
}

fn lettuce_connect_to_sentinel(stage: &mut Stage, node: usize) -> usize {
    let client = stage.connect_to_sentinel(node);
    lettuce_handshake(stage, client)
}

/// A plain connection asks a Sentinel only when it has been closed.
#[test]
fn a_plain_connection_of_lettuce_is_closed_and_then_finds_the_next_leader() {
    for fault in FAULTS {
        let mut stage = Stage::new();
        let client = lettuce_connect(&mut stage, 0);
        assert_eq!(stage.call(client, "RPUSH list 0"), Value::Integer(1));
        stage.strike(fault);
        let is_closed = |cluster: &Cluster| cluster.is_closed(client);
        assert!(stage.0.cluster.advance_until(Millis(REFRESH_MS), is_closed), "{fault:?}");
        let sentinel = lettuce_connect_to_sentinel(&mut stage, 1);
        let address = stage.call(sentinel, "SENTINEL get-master-addr-by-name mymaster");
        assert_eq!(stage.named(&address), stage.successor(), "{fault:?}");
        let successor = stage.successor();
        let client = lettuce_connect(&mut stage, successor);
        assert_eq!(stage.call(client, "RPUSH list 1"), Value::Integer(2));
    }
}

/// Lettuce takes the first Sentinel that completes the handshake, and no other if a later request fails.
#[test]
fn a_sentinel_that_is_cut_off_refuses_the_handshake_of_lettuce() {
    let mut stage = Stage::new();
    stage.strike(Fault::Silent);
    stage.0.cluster.advance(Millis(REFRESH_MS));
    let client = stage.connect_to_sentinel(0);
    assert!(stage.call(client, "HELLO 3").error().is_some_and(|it| it.starts_with("IDONTKNOW")));
}

/// Returns the master and the replicas that `MasterReplica` would use after asking this Sentinel.
fn lettuce_refresh(stage: &mut Stage, sentinel: usize) -> Vec<usize> {
    let client = lettuce_connect_to_sentinel(stage, sentinel);
    let master = stage.call(client, "SENTINEL master mymaster");
    let replicas = stage.call(client, "SENTINEL REPLICAS mymaster");
    let entries = [&master].into_iter().chain(elements(&replicas).iter().filter(|it| is_up(it)));
    let nodes: Vec<usize> = entries.map(|entry| stage.described(entry)).collect();
    for node in &nodes {
        let client = lettuce_connect(stage, *node);
        let named = stage.call(client, "CLIENT SETNAME lettuce#MasterReplicaTopologyRefresh");
        assert_eq!(named.lossy_text(), "OK");
        assert_eq!(stage.call(client, "PING NODES").lossy_text(), "NODES");
    }
    nodes
}

/// Whether an event starts the delay after which `MasterReplica` refreshes. No event makes it refresh sooner.
fn starts_refresh(event: &Value) -> bool {
    let [_, _, channel, payload] = texts(event).try_into().expect("a pmessage");
    match &*channel {
        "+switch-master" => payload.starts_with("mymaster "),
        "+slave" | "+sdown" | "-sdown" => payload.contains("@ mymaster "),
        _ => false,
    }
}

/// The refresh waits for every listed node, so a silent one must not be listed.
#[test]
fn lettuce_with_master_replica_gets_an_event_at_once_and_then_only_nodes_that_answer() {
    for fault in FAULTS {
        let mut stage = Stage::new();
        assert_eq!(lettuce_refresh(&mut stage, 0).len(), 3);
        let listener = lettuce_connect_to_sentinel(&mut stage, 1);
        stage.call(listener, "PSUBSCRIBE *");
        assert_eq!(stage.received(listener, REFRESH_MS), [], "an event would delay the next one");
        stage.strike(fault);
        let events =
            stage.received(listener, if fault == Fault::Silent { FAILOVER_MS } else { 100 });
        assert!(events.iter().any(starts_refresh), "{fault:?}: {events:?}");
        if fault == Fault::Stopped {
            stage.strike(Fault::Killed);
        }
        stage.0.cluster.advance(Millis(REFRESH_MS));
        let nodes = lettuce_refresh(&mut stage, 1);
        assert_eq!(nodes[0], stage.successor(), "{fault:?}");
        assert_eq!(nodes.len(), if fault == Fault::Transferred { 3 } else { 2 }, "{fault:?}");
    }
}

/// With a fixed list, Lettuce asks for the roles once and stays with that master.
#[test]
fn lettuce_with_a_fixed_list_finds_one_master_and_can_write_there_after_a_transfer() {
    let mut stage = Stage::new();
    let roles = [0, 1, 2].map(|node| {
        let client = lettuce_connect(&mut stage, node);
        stage.call(client, "ROLE")
    });
    assert_matches!(elements(&roles[0]), [_, Value::Integer(_), Value::Array(_)]);
    assert_eq!(texts(&roles[0])[0], "master");
    for role in &roles[1..] {
        let [name, host, Value::Integer(port), state, Value::Integer(_)] = elements(role) else {
            panic!("{role:?}")
        };
        assert_eq!([name, state].map(Value::lossy_text), ["slave", "connected"]);
        assert_eq!(stage.node_at(&host.lossy_text(), &port.to_string()), 0);
    }
    stage.strike(Fault::Transferred);
    stage.0.cluster.advance(Millis(REFRESH_MS));
    let client = lettuce_connect(&mut stage, 0);
    assert_eq!(stage.call(client, "RPUSH list 0"), Value::Integer(1));
    assert_eq!(stage.received(client, 2 * REFRESH_MS), []);
    assert!(!stage.0.cluster.is_closed(client), "the client is closed only once");
}

fn redisson_connect(stage: &mut Stage, node: usize) -> usize {
    let client = stage.connect(node);
    assert_eq!(stage.call(client, "PING").lossy_text(), "PONG");
    client
}

/// Returns the nodes that say `master` in a scan of replicated mode. Redisson moves to each of them in turn, and closes
/// its connections to the one before.
fn redisson_scan(stage: &mut Stage, nodes: &[usize]) -> Vec<usize> {
    let is_master = |node: &usize| {
        let client = redisson_connect(stage, *node);
        match stage.call(client, "INFO REPLICATION").info_field("role") {
            Some("master") => true,
            Some("slave") => false,
            other => panic!("Redisson knows no role {other:?}"),
        }
    };
    nodes.iter().copied().filter(is_master).collect()
}

#[test]
fn redisson_in_replicated_mode_stays_at_the_leader_and_moves_once_after_a_fault() {
    for fault in FAULTS {
        let mut stage = Stage::new();
        for _ in 0..5 {
            assert_eq!(redisson_scan(&mut stage, &[0, 1, 2]), [0]);
            stage.0.cluster.advance(Millis(SCAN_MS));
        }
        stage.strike(fault);
        let reached = if fault == Fault::Transferred { &[0, 1, 2][..] } else { &[1, 2] };
        let mut masters = Vec::new();
        // A scan may fall on any moment of the election.
        for _ in 0..FAILOVER_MS / 10 {
            masters.extend(redisson_scan(&mut stage, reached));
            stage.0.cluster.advance(Millis(10));
        }
        masters.dedup();
        assert_eq!(masters, [stage.successor()], "{fault:?}");
    }
}

/// Returns the master and the replicas that Sentinel mode would use after asking this Sentinel.
fn redisson_ask_sentinel(stage: &mut Stage, sentinel: usize) -> Vec<usize> {
    let client = stage.connect_to_sentinel(sentinel);
    assert_eq!(stage.call(client, "PING").lossy_text(), "PONG");
    let address = stage.call(client, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
    let mut nodes = vec![stage.named(&address)];
    let replicas = stage.call(client, "SENTINEL SLAVES mymaster");
    for entry in elements(&replicas).iter().filter(|entry| is_up(entry)) {
        assert_eq!(field(entry, "master-link-status"), "ok");
        let master = stage.node_at(&field(entry, "master-host"), &field(entry, "master-port"));
        assert_eq!(master, nodes[0], "Redisson ignores the replica of another master");
        nodes.push(stage.described(entry));
    }
    // Redisson does not start with fewer than two Sentinels, and forgets those that are down.
    let others = stage.call(client, "SENTINEL SENTINELS mymaster");
    assert_eq!(elements(&others).iter().filter(|entry| is_up(entry)).count(), nodes.len() - 1);
    nodes
}

#[test]
fn redisson_in_sentinel_mode_learns_the_next_leader_and_its_replica() {
    for fault in [Fault::Killed, Fault::Silent] {
        let mut stage = Stage::new();
        for sentinel in 0..3 {
            let nodes = redisson_ask_sentinel(&mut stage, sentinel);
            assert_eq!((nodes[0], nodes.len()), (0, 3));
        }
        stage.strike(fault);
        stage.0.cluster.advance(Millis(FAILOVER_MS));
        let successor = stage.successor();
        for sentinel in 1..3 {
            assert_eq!(redisson_ask_sentinel(&mut stage, sentinel), [successor, 3 - successor]);
        }
    }
}

/// Redisson sends reads to the replicas by default, without READONLY.
#[test]
fn a_replica_gives_redisson_no_stale_read() {
    let mut stage = Stage::new();
    let [writer, reader] = [0, 1].map(|node| redisson_connect(&mut stage, node));
    stage.0.cluster.stall(stage.0.nodes[0], stage.0.nodes[1]);
    assert_eq!(stage.call(writer, "RPUSH list 0"), Value::Integer(1));
    stage.send(reader, &["LLEN", "list"]);
    assert_eq!(stage.received(reader, 50), []);
    stage.0.cluster.heal();
    assert_eq!(stage.received(reader, 50), [Value::Integer(1)]);
}

/// A lock is a script, followed by a WAIT for as many replicas as INFO counts, or by a WAITAOF if INFO has
/// `aof_enabled:1`. Redisson fails if no replica confirms. The script here only stands in for Redisson's.
#[test]
fn a_lock_of_redisson_is_confirmed_at_once_by_the_leader_and_by_a_former_one() {
    let mut stage = Stage::new();
    let client = redisson_connect(&mut stage, 0);
    assert_matches!(stage.call(client, "WAIT 0 0"), Value::Integer(_));
    assert_eq!(elements(&stage.call(client, "WAITAOF 0 0 0")).len(), 2);
    let info = stage.call(client, "INFO ALL");
    assert_eq!(info.info_field("connected_slaves"), Some("2"));
    let unknown = stage.call(client, &format!("EVALSHA {} 1 lock owner", "0".repeat(40)));
    assert!(unknown.error().is_some_and(|error| error.starts_with("NOSCRIPT")));
    let digest = stage.call(client, "SCRIPT LOAD redis.call('hincrby',KEYS[1],ARGV[1],1)");
    for is_former_leader in [false, true] {
        if is_former_leader {
            stage.strike(Fault::Transferred);
        }
        // A follower knows only that a majority has the write.
        let replicas = Value::Integer(if is_former_leader { 1 } else { 2 });
        let both = Value::Array(vec![Value::Integer(1), replicas.clone()]);
        let waits: [(&[&str], _); 2] =
            [(&["WAIT", "2", "1000"], replicas), (&["WAITAOF", "1", "2", "1000"], both)];
        for (wait, confirmed) in waits {
            stage.send(client, &["EVALSHA", &digest.lossy_text(), "1", "lock", "owner"]);
            stage.send(client, wait);
            assert_eq!(stage.received(client, 200), [Value::Null, confirmed]);
        }
    }
}

/// Redisson leaves a former leader at its next scan. If it were closed before that, it would send its next command
/// again only after more than a second.
#[test]
fn a_former_leader_serves_redisson_until_its_next_scans() {
    let mut stage = Stage::new();
    let [writer, worker, subscriber] = [0; 3].map(|node| redisson_connect(&mut stage, node));
    assert_eq!(stage.0.ask(0, "CONFIG SET notify-keyspace-events Eg"), "+OK");
    stage.call(subscriber, "PSUBSCRIBE __keyevent@*:del");
    stage.send(worker, &["BLPOP", "jobs", "0"]);
    stage.strike(Fault::Transferred);
    assert_eq!(stage.received(worker, 2 * SCAN_MS), []);
    assert_eq!(stage.call(writer, "RPUSH jobs one"), Value::Integer(1));
    let jobs: Vec<_> = stage.received(worker, 100).iter().map(texts).collect();
    assert_eq!(jobs, [["jobs", "one"]]);
    let events: Vec<_> = stage.received(subscriber, 0).iter().map(texts).collect();
    assert_eq!(events, [["pmessage", "__keyevent@*:del", "__keyevent@0__:del", "jobs"]]);
}

/// Redisson sends a blocking command again if its connection ends. A nil would make `take()` return null.
#[test]
fn a_node_that_stops_gives_a_blocked_worker_of_redisson_no_reply() {
    for node in 0..2 {
        let mut stage = Stage::new();
        let worker = redisson_connect(&mut stage, node);
        stage.send(worker, &["BLPOP", "jobs", "0"]);
        assert_eq!(stage.received(worker, 100), []);
        let stopped = stage.0.nodes[node];
        stage.0.cluster.shut_down(stopped);
        assert_eq!(stage.received(worker, 1100), []);
        // The process exits now, which ends the connection.
        assert!(stage.0.cluster.node(stopped).is_some_and(node::Node::is_drained));
        assert_eq!(stage.0.ask(2, "RPUSH jobs one\r\nLLEN jobs"), ":1 :1");
    }
}
