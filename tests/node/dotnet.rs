//! Replays the requests of StackExchange.Redis 3.1.31 and 2.13.17, as captured from their connections.
//!
//! The library writes only to a node that it takes for a master. It takes the role from the handshake of a connection,
//! and asks again only after a minute, or never if it lacks INFO. So the node must close a connection to move it.

use base::{probe::Mutant, time::Millis};
use harness::cluster::{Cluster, Setup};
use node::SentinelOptions;

use super::three::{Three, holds_but_not_with};

const FIRST_SENTINEL_PORT: usize = 26379;
/// The library ends a handshake by having 16 random bytes echoed.
const ECHO: &str = "ECHO 0123456789abcdef";
const SHARED_PORT: usize = 6379;
const LOGIN: &str = "AUTH app secret";
const NEW_USER: &str = "ACL SETUSER app on >secret ~* &* +@all -@dangerous";
/// The suspect timeout and an election.
const FAILOVER_MS: u64 = 1000;

/// What decides the requests of a handshake.
#[derive(Clone, Copy, Debug)]
struct Library {
    version: &'static str,
    info: Info,
    /// Whether its addresses lead to the shared ports.
    is_at_shared_port: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Info {
    Allowed,
    /// The user lacks `@dangerous`.
    Forbidden,
    /// The connection string has `$INFO=`.
    Disabled,
}

const V3: Library = Library { version: "3.1.31", info: Info::Allowed, is_at_shared_port: false };
const V2: Library = Library { version: "2.13.17", info: Info::Allowed, is_at_shared_port: false };
/// Those that learn the role. Without INFO, version 3 takes it from HELLO.
const CHOOSERS: [Library; 4] =
    [V3, V2, Library { info: Info::Forbidden, ..V3 }, Library { info: Info::Disabled, ..V3 }];

impl Library {
    fn handshake(self) -> Vec<String> {
        let (version, says_hello) = (self.version, self.version == V3.version);
        let (has_info, replica) =
            (self.info != Info::Disabled, if says_hello { "replica" } else { "slave" });
        let requests = [
            (self.info == Info::Forbidden, LOGIN),
            (says_hello, "HELLO 3"),
            (true, &format!("CLIENT SETNAME host(SE.Redis-v{version})")),
            (true, "CLIENT SETINFO lib-name SE.Redis"),
            (true, &format!("CLIENT SETINFO lib-ver {version}")),
            (true, "CLIENT ID"),
            (true, &format!("CONFIG GET {replica}-read-only")),
            (true, "CONFIG GET databases"),
            (true, "SENTINEL MASTERS"),
            (has_info, "INFO replication"),
            (has_info, "INFO server"),
            (!has_info && !says_hello, "SET 0123456789abcdef replica-read-only PX 1 NX"),
            (true, "CLUSTER NODES"),
            (true, "GET __Booksleeve_TieBreak"),
            (true, ECHO),
        ];
        requests.iter().filter(|(is_sent, _)| *is_sent).map(|(_, it)| (*it).to_owned()).collect()
    }
}

/// Sends requests in one piece, as arrays.
fn send(three: &mut Three, client: usize, requests: &[impl AsRef<str>]) {
    let mut bytes = String::new();
    for request in requests {
        let words: Vec<&str> = request.as_ref().split(' ').collect();
        bytes += &format!("*{}\r\n", words.len());
        bytes.extend(words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())));
    }
    three.cluster.send(client, bytes.as_bytes());
}

fn say(three: &mut Three, client: usize, request: &str) -> String {
    send(three, client, &[request]);
    three.heard(client, 10)
}

/// The library's connection to one node.
struct Endpoint {
    library: Library,
    node: usize,
    client: usize,
    replies: String,
}

impl Endpoint {
    fn connect(three: &mut Three, library: Library, node: usize) -> Self {
        let port = if library.is_at_shared_port { SHARED_PORT } else { 9000 + three.nodes[node] };
        let client = three.cluster.connect_to_port(three.nodes[node], port);
        send(three, client, &library.handshake());
        Self { library, node, client, replies: String::new() }
    }

    /// Whether the handshake is complete, and has not revealed a replica.
    fn takes_writes(&self) -> bool {
        let signs = ["role replica", "role:slave", "-READONLY"];
        self.replies.ends_with(&ECHO["ECHO ".len()..])
            && !signs.iter().any(|sign| self.replies.contains(sign))
    }
}

/// Lets time pass, in which closed connections are opened again. Returns which endpoints take writes then.
fn run(three: &mut Three, endpoints: &mut [Endpoint], ms: u64) -> Vec<bool> {
    for _ in 0..ms / 10 {
        three.cluster.advance(Millis(10));
        for endpoint in &mut *endpoints {
            let heard = three.heard(endpoint.client, 0);
            endpoint.replies = format!("{} {heard}", endpoint.replies).trim().to_owned();
            if three.cluster.is_closed(endpoint.client) {
                *endpoint = Endpoint::connect(three, endpoint.library, endpoint.node);
            }
        }
    }
    endpoints.iter().map(Endpoint::takes_writes).collect()
}

fn start(has_sentinels: bool) -> Three {
    let mut cluster = Cluster::new(Setup::default());
    for at in 0..3 {
        let node = cluster.drive(at).expect("it is up").0;
        node.set_shared_port(SHARED_PORT as u16);
        if has_sentinels {
            node.set_sentinel(SentinelOptions::new((FIRST_SENTINEL_PORT + at) as u16, "mymaster"));
        }
    }
    let mut three = Three::of(cluster);
    (0..3).for_each(|node| assert_eq!(three.ask(node, NEW_USER), "+OK"));
    three
}

fn connect_to_all(three: &mut Three, library: Library) -> [Endpoint; 3] {
    [0, 1, 2].map(|node| Endpoint::connect(three, library, node))
}

#[test]
fn the_handshake_shows_a_standalone_server() {
    let mut three = start(true);
    for (library, node) in [(V3, 0), (V3, 1), (V2, 0), (V2, 1)] {
        let client = three.cluster.connect(three.nodes[node]);
        for request in library.handshake() {
            let expected = match (&*request, node) {
                ("HELLO 3", 0) => "mode standalone role master",
                ("HELLO 3", _) => "mode standalone role replica",
                ("INFO replication", 0) => "role:master",
                ("INFO replication", _) => "role:slave master_host:127.0.0.1 master_port:900",
                ("INFO server", _) => "redis_mode:standalone",
                ("CONFIG GET databases", _) => "databases 16",
                ("CONFIG GET replica-read-only" | "CONFIG GET slave-read-only", _) => "-read-only ",
                // Any other reply would make the library treat the node as a Sentinel, or as part of a Redis Cluster.
                ("SENTINEL MASTERS" | "CLUSTER NODES", _) => "-ERR ",
                ("CLIENT ID", _) => ":",
                ("GET __Booksleeve_TieBreak", _) if library.version == V3.version => "_",
                ("GET __Booksleeve_TieBreak", _) => "$-1",
                (ECHO, _) => "0123456789abcdef",
                _ => "+OK",
            };
            let reply = say(&mut three, client, &request);
            assert!(reply.contains(expected), "{request} at node {node}: {reply}");
        }
    }
}

#[test]
fn a_sentinel_shows_that_it_is_one_and_announces_the_next_master() {
    let mut three = start(true);
    let (first, port) = (9000 + three.nodes[0], FIRST_SENTINEL_PORT + three.nodes[1]);
    let client = three.cluster.connect_to_port(three.nodes[1], port);
    // Version 3 subscribes on the connection on which it asks.
    let dialogue = [
        ("HELLO 3", "mode sentinel"),
        ("SENTINEL MASTERS", "name mymaster"),
        ("INFO replication", ""),
        ("INFO server", "redis_mode:sentinel"),
        ("PING", "+PONG"),
        ("SUBSCRIBE +switch-master", "subscribe +switch-master :1"),
        ("SUBSCRIBE +sentinel", "subscribe +sentinel :2"),
        ("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", &format!("127.0.0.1 {first}")),
        ("SENTINEL REPLICAS mymaster", &format!("ip 127.0.0.1 port {} ", 9000 + three.nodes[2])),
    ];
    for (request, expected) in dialogue {
        let reply = say(&mut three, client, request);
        assert!(!reply.starts_with('-') && reply.contains(expected), "{request}: {reply}");
    }
    three.isolate(0);
    let heard = three.heard(client, FAILOVER_MS);
    let next = 9000 + three.cluster.leader_beside(three.nodes[0]).expect("one was elected");
    assert_eq!(
        heard,
        format!("message +switch-master mymaster 127.0.0.1 {first} 127.0.0.1 {next}")
    );
}

/// Whether the library writes to the new leader, and not to the other follower, soon after the leader has failed.
fn finds_the_new_leader(library: Library, has_sentinels: bool, fault: fn(&mut Three)) -> bool {
    let mut three = start(has_sentinels);
    let mut endpoints = connect_to_all(&mut three, library);
    assert_eq!(run(&mut three, &mut endpoints, 50), [true, false, false], "{library:?}");
    fault(&mut three);
    let takes_writes = run(&mut three, &mut endpoints[1..], FAILOVER_MS);
    let leader = three.cluster.leader_beside(three.nodes[0]).expect("one was elected");
    takes_writes == [1, 2].map(|node| three.nodes[node] == leader)
}

#[test]
fn the_library_finds_the_new_leader_without_a_sign_from_the_old_one() {
    let faults: [fn(&mut Three); 2] =
        [|three| three.cluster.crash(three.nodes[0]), |three| three.isolate(0)];
    for library in CHOOSERS {
        for (has_sentinels, fault) in
            [true, false].into_iter().flat_map(|it| faults.map(|f| (it, f)))
        {
            holds_but_not_with(Mutant::KeepsClientsOfOldRole, || {
                finds_the_new_leader(library, has_sentinels, fault)
            });
        }
    }
}

fn await_next_leader(three: &mut Three) {
    let first = three.nodes[0];
    let has_moved = |it: &Cluster| it.leader_beside(first).is_some_and(|leader| leader != first);
    assert!(three.cluster.advance_until(Millis(FAILOVER_MS), has_moved));
}

/// The library subscribes at any replica when it has lost its master, which takes a busy process some hundred
/// milliseconds. Whenever a handshake ends before that is confirmed, it subscribes at the master too, and receives
/// every message twice.
#[test]
fn a_slow_library_has_subscribed_at_a_follower_before_the_new_leader_closes() {
    let restart = |three: &mut Three| {
        three.cluster.shut_down(three.nodes[0]);
        await_next_leader(three);
        three.cluster.advance(Millis(20));
    };
    let faults: [&dyn Fn(&mut Three); 2] = [&|_| (), &restart];
    for before_the_end in faults {
        let mut three = start(true);
        let mut followers = [1, 2].map(|node| Endpoint::connect(&mut three, V3, node));
        run(&mut three, &mut followers, 50);
        let clients = followers.map(|endpoint| endpoint.client);
        let is_one_closed = |it: &Cluster| clients.iter().any(|client| it.is_closed(*client));
        before_the_end(&mut three);
        three.cluster.crash(three.nodes[0]);
        assert!(!three.cluster.advance_until(Millis(550), is_one_closed));
        for client in clients {
            assert_eq!(say(&mut three, client, "SUBSCRIBE news"), "subscribe news :1");
        }
        assert!(!is_one_closed(&three.cluster));
        assert!(three.cluster.advance_until(Millis(250), is_one_closed));
    }
}

#[test]
fn the_time_to_suspect_a_silent_leader_shortens_the_wait_to_close() {
    let mut three = start(true);
    let mut followers = [1, 2].map(|node| Endpoint::connect(&mut three, V3, node));
    run(&mut three, &mut followers, 50);
    let clients = followers.map(|endpoint| endpoint.client);
    three.isolate(0);
    await_next_leader(&mut three);
    let is_one_closed = |it: &Cluster| clients.iter().any(|client| it.is_closed(*client));
    assert!(three.cluster.advance_until(Millis(500), is_one_closed));
}

#[test]
fn in_a_transfer_the_library_always_has_a_master_and_ends_with_one() {
    for (library, has_sentinels) in CHOOSERS.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let mut three = start(has_sentinels);
        let mut endpoints = connect_to_all(&mut three, library);
        run(&mut three, &mut endpoints, 50);
        let operator = three.cluster.connect(three.nodes[2]);
        let request = format!("FAILOVER TO 127.0.0.1 {}", 9000 + three.nodes[1]);
        send(&mut three, operator, &[request]);
        let steps: Vec<Vec<bool>> =
            (0..1000).map(|_| run(&mut three, &mut endpoints, 10)).collect();
        let paused = steps.iter().filter(|step| !step.contains(&true)).count();
        assert!(paused <= 2, "{library:?} had no master for {paused} steps");
        assert_eq!(steps[999], [false, true, false], "{library:?}");
    }
}

#[test]
fn a_library_that_starts_while_the_nodes_lack_a_majority_writes_soon_after() {
    for (library, has_true_roles) in CHOOSERS.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let library = Library { is_at_shared_port: !has_true_roles, ..library };
        let mut three = start(false);
        (0..3).for_each(|node| three.isolate(node));
        three.cluster.advance(Millis(3000));
        let mut endpoints = connect_to_all(&mut three, library);
        assert_eq!(run(&mut three, &mut endpoints, 200), [false; 3], "{library:?}");
        three.cluster.heal();
        let takes_writes = run(&mut three, &mut endpoints, 3000);
        let leader = three.cluster.leader().expect("one was elected");
        let masters = three.nodes.map(|node| node == leader || !has_true_roles);
        assert_eq!(takes_writes, masters, "{library:?}");
    }
}

#[test]
fn version_2_without_info_takes_every_node_for_a_master_and_each_one_serves_it() {
    for info in [Info::Forbidden, Info::Disabled] {
        let mut three = start(true);
        let mut endpoints = connect_to_all(&mut three, Library { info, ..V2 });
        assert_eq!(run(&mut three, &mut endpoints, 50), [true; 3]);
        let lengths = endpoints.map(|endpoint| say(&mut three, endpoint.client, "RPUSH k 0"));
        assert_eq!(lengths, [":1", ":2", ":3"]);
    }
}

#[test]
fn all_nodes_have_the_same_tie_breaker_and_carry_the_configuration_channel() {
    let mut three = start(true);
    let listeners = three.nodes.map(|node| three.cluster.connect(node));
    for listener in listeners {
        let reply = say(&mut three, listener, "SUBSCRIBE __Booksleeve_MasterChanged");
        assert_eq!(reply, "subscribe __Booksleeve_MasterChanged :1");
    }
    assert_eq!(three.ask(1, "SET __Booksleeve_TieBreak db2:6379"), "+OK");
    assert!(three.ask(1, "PUBLISH __Booksleeve_MasterChanged *").starts_with(':'));
    for (node, listener) in listeners.into_iter().enumerate() {
        assert!(three.heard(listener, 10).starts_with("message __Booksleeve_MasterChanged"));
        assert_eq!(three.ask(node, "GET __Booksleeve_TieBreak"), "db2:6379");
    }
}
