//! The sentinel ports of three nodes, while nodes fail.

use base::{members::MemberAddress, time::Millis};
use harness::cluster::{Cluster, Setup};
use node::SentinelOptions;

use super::three::Three;

const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";
const UNKNOWN: &str =
    "-IDONTKNOW this node reaches no leader, and can't name one that serves; ask another sentinel";
const SHARED_PORT: usize = 6379;
const FIRST_PORT: usize = 26379;

fn turn_on(cluster: &mut Cluster, node: usize, advertise: Option<&str>) {
    let advertise = advertise.map(|text| MemberAddress::parse(text).expect("valid"));
    cluster
        .drive(node)
        .expect("it is up")
        .0
        .set_sentinel(SentinelOptions { advertise, ..options(node) });
}

pub(crate) fn options(node: usize) -> SentinelOptions {
    SentinelOptions::new((FIRST_PORT + node) as u16, "mymaster")
}

fn start() -> Three {
    start_with(options)
}

fn start_with(options: impl Fn(usize) -> SentinelOptions) -> Three {
    let mut cluster = Cluster::new(Setup::default());
    (0..3).for_each(|node| cluster.drive(node).expect("it is up").0.set_sentinel(options(node)));
    Three::of(cluster)
}

/// Starts three nodes with shared ports. Only `sentinels` have a sentinel port.
fn start_with_sentinels(sentinels: &[usize]) -> Three {
    let mut cluster = Cluster::new(Setup::default());
    for at in 0..3 {
        let node = cluster.drive(at).expect("it is up").0;
        node.set_shared_port(SHARED_PORT as u16);
        if sentinels.contains(&at) {
            node.set_sentinel(options(at));
        }
    }
    Three::of(cluster)
}

fn connect(three: &mut Three, node: usize) -> usize {
    three.cluster.connect_to_port(three.nodes[node], FIRST_PORT + three.nodes[node])
}

fn ask(three: &mut Three, node: usize, request: &str) -> String {
    let client = connect(three, node);
    three.say(client, request)
}

fn subscribe(three: &mut Three, node: usize, channel: &str) -> usize {
    let client = connect(three, node);
    let confirmed = three.say(client, &format!("SUBSCRIBE {channel}"));
    assert_eq!(confirmed, format!("subscribe {channel} :1"));
    client
}

fn address(node: usize) -> String {
    format!("127.0.0.1 {}", 9000 + node)
}

fn leader(three: &Three) -> String {
    address(three.cluster.leader().expect("one was elected"))
}

#[test]
fn all_name_the_leader_and_announce_the_next_one_once() {
    let mut three = start();
    let first = leader(&three);
    (0..3).for_each(|node| assert_eq!(ask(&mut three, node, ADDRESS), first));
    let listeners = [1, 2].map(|node| subscribe(&mut three, node, "+switch-master"));
    three.cluster.crash(three.nodes[0]);
    for listener in listeners {
        let heard = three.heard(listener, 3000);
        assert_eq!(heard, format!("message +switch-master mymaster {first} {}", leader(&three)));
    }
    (1..3).for_each(|node| assert_eq!(ask(&mut three, node, ADDRESS), leader(&three)));
}

#[test]
fn members_tell_each_other_their_ports_in_each_run() {
    let mut three = start();
    let (other, port) = (three.nodes[1], FIRST_PORT + three.nodes[1]);
    let listed = |three: &mut Three| ask(three, 0, "SENTINEL SENTINELS mymaster");
    assert_eq!(listed(&mut three).matches("flags sentinel").count(), 2);
    assert!(listed(&mut three).contains(&format!("ip 127.0.0.1 port {port} ")));

    three.restart(1);
    turn_on(&mut three.cluster, other, Some("outside:7000"));
    three.cluster.advance(Millis(2000));
    assert!(listed(&mut three).contains(&format!("ip outside port {port} ")));

    three.restart(1);
    three.cluster.advance(Millis(2000));
    assert_eq!(listed(&mut three).matches("flags").count(), 1, "it runs without the port");
    assert_eq!(three.ask(1, "SET a 1"), "+OK");
}

#[test]
fn a_node_that_is_cut_off_never_names_itself_after_it_has_noticed() {
    for node in 0..3 {
        let mut three = start();
        let (first, client) = (leader(&three), connect(&mut three, node));
        let listener = subscribe(&mut three, node, "+sdown");
        // Its links fall silent one after the other, first that to the leader.
        let [own, other] = [node, usize::from(node == 0)].map(|at| three.nodes[at]);
        three.cluster.stall(own, other);
        three.cluster.stall(other, own);
        three.cluster.advance(Millis(100));
        three.isolate(node);
        let mut answers: Vec<String> = (0..300).map(|_| three.say(client, ADDRESS)).collect();
        answers.dedup();
        assert_eq!(answers, [&first, UNKNOWN]);
        assert!(three.heard(listener, 0).contains(&format!("+sdown master mymaster {first}")));
        three.cluster.heal();
        three.cluster.advance(Millis(3000));
        assert_eq!(three.say(client, ADDRESS), leader(&three));
    }
}

#[test]
fn a_node_that_is_cut_off_closes_the_clients_that_need_a_leader() {
    let mut three = start();
    let closed = [
        three.client(0, "SET a 1", "+OK"),
        three.client(0, "SUBSCRIBE news\r\nPING", "subscribe news :1 pong "),
        three.wait(0, "BLPOP jobs 0"),
    ];
    let kept = [
        three.client(0, "SELECT 1002\r\nGET a", "+OK $-1"),
        three.client(0, "SELECT 1002\r\nSET b 1\r\nSELECT 0\r\nGET a", "+OK +OK +OK 1"),
        three.client(0, "READONLY\r\nGET a", "+OK 1"),
        three.client(0, "PING", "+PONG"),
        three.client(1, "GET a", "1"),
    ];
    three.isolate(0);
    three.cluster.advance(Millis(1000));
    assert!(!closed.iter().any(|client| three.cluster.is_closed(*client)));
    three.cluster.advance(Millis(1000));
    assert!(closed.iter().all(|client| three.cluster.is_closed(*client)));
    let late = three.cluster.connect(three.nodes[0]);
    three.say(late, "GET a");
    three.cluster.advance(Millis(500));
    assert!(three.cluster.is_closed(late));
    assert!(!kept.iter().any(|client| three.cluster.is_closed(*client)));
}

#[test]
fn a_client_is_closed_before_its_request_is_refused() {
    for node in 0..3 {
        let mut three = start();
        let client = three.client(node, "SET a 1", "+OK");
        three.isolate(node);
        assert_eq!(three.say(client, "SET a 2") + &three.heard(client, 3000), "");
        assert!(three.cluster.is_closed(client));
    }
}

#[test]
fn a_node_that_has_never_had_a_leader_keeps_its_clients() {
    let mut three = start();
    three.isolate(1);
    three.restart(1);
    turn_on(&mut three.cluster, three.nodes[1], None);
    let client = three.wait(1, "GET a");
    assert!(three.heard(client, 5000).starts_with('-'));
    assert!(!three.cluster.is_closed(client));
    assert_eq!(ask(&mut three, 1, &format!("PING\r\n{ADDRESS}")), format!("+PONG {UNKNOWN}"));
}

#[test]
fn without_the_port_no_client_is_closed() {
    let mut three = Three::new();
    let client = three.client(0, "SET a 1", "+OK");
    three.isolate(0);
    three.cluster.advance(Millis(10_000));
    assert!(!three.cluster.is_closed(client));
}

#[test]
fn a_client_may_stay_at_the_shared_port_of_a_former_leader() {
    let mut three = start_with_sentinels(&[0, 1, 2]);
    let at_main_port = three.client(0, "SET a 1", "+OK");
    let client = three.cluster.connect_to_port(three.nodes[0], SHARED_PORT);
    assert!(three.say(client, "INCR a\r\nROLE").starts_with(":2 master"));
    three.isolate(0);
    three.cluster.advance(Millis(1000));
    three.cluster.heal();
    three.cluster.advance(Millis(10_000));
    assert_ne!(three.cluster.leader(), Some(three.nodes[0]));
    assert!(three.cluster.is_closed(at_main_port));
    assert!(three.say(client, "INCR a\r\nROLE").starts_with(":3 master"));
}

#[test]
fn the_port_needs_no_login_and_leaves_most_places_to_clients() {
    let mut three = start();
    let set = three.ask(0, "CONFIG SET maxclients 40 requirepass sesame");
    assert_eq!(set, "+OK");
    assert!(three.ask(0, ADDRESS).starts_with("-ERR unknown command"));
    let clients: Vec<usize> = (0..50).map(|_| connect(&mut three, 0)).collect();
    assert_eq!(three.say(clients[49], ADDRESS), leader(&three));
    assert_eq!(clients.iter().filter(|client| !three.cluster.is_closed(**client)).count(), 10);
    assert_eq!(three.ask(0, "AUTH sesame\r\nPING"), "+OK +PONG");
}

#[test]
fn a_restarted_sentinel_announces_its_first_leader() {
    let mut three = start();
    three.isolate(1);
    three.restart(1);
    turn_on(&mut three.cluster, three.nodes[1], None);
    let listener = subscribe(&mut three, 1, "+switch-master");
    three.cluster.heal();
    let (heard, own) = (three.heard(listener, 3000), address(three.nodes[1]));
    assert_eq!(heard, format!("message +switch-master mymaster {own} {}", leader(&three)));
}

#[test]
fn sentinels_are_listed_with_their_published_ports() {
    let published =
        |node| SentinelOptions { announced_port: Some(31_000 + node as u16), ..options(node) };
    let mut three = start_with(published);
    let ([own, second, third], listener) = (three.nodes, subscribe(&mut three, 0, "+sdown"));
    let listed = ask(&mut three, 0, "SENTINEL SENTINELS mymaster");
    assert!(
        [second, third].iter().all(|node| listed.contains(&format!("port {} ", 31_000 + node))),
        "{listed}"
    );
    assert!(ask(&mut three, 0, "INFO").contains(&format!("tcp_port:{} ", FIRST_PORT + own)));
    three.cluster.crash(second);
    assert!(three.heard(listener, 1000).contains(&format!(" 127.0.0.1 {} @ ", 31_000 + second)));
}

/// What ROLE, INFO and HELLO say on the main port.
fn roles(three: &mut Three, node: usize) -> String {
    roles_at(three, node, 9000 + three.nodes[node])
}

fn roles_at(three: &mut Three, node: usize, port: usize) -> String {
    let after = |text: String, name: &str| {
        text.split_once(name)
            .and_then(|(_, rest)| rest.split(' ').next())
            .unwrap_or_default()
            .to_owned()
    };
    let [role, info, hello] = ["ROLE", "INFO replication", "HELLO"].map(|request| {
        let client = three.cluster.connect_to_port(three.nodes[node], port);
        three.say(client, request)
    });
    format!("{} {} {}", after(role, ""), after(info, "role:"), after(hello, "role "))
}

const MASTER: &str = "master master master";
const REPLICA: &str = "slave slave replica";

#[test]
fn a_node_is_a_master_on_its_shared_port_unless_it_is_cut_off() {
    let roles = |three: &mut Three, node| roles_at(three, node, SHARED_PORT);
    for node in 0..2 {
        let mut three = start_with_sentinels(&[]);
        assert_eq!(roles(&mut three, node), MASTER);
        three.isolate(node);
        for _ in 0..50 {
            assert_eq!(roles(&mut three, 2), MASTER, "also during the election");
        }
        assert_eq!(roles(&mut three, node), REPLICA);
        assert!(three.ask(node, "INFO replication").contains("master_link_status:down"));
        three.restart(node);
        let restarted = three.cluster.drive(three.nodes[node]).expect("it is up").0;
        restarted.set_shared_port(SHARED_PORT as u16);
        three.cluster.advance(Millis(3000));
        assert_eq!(roles(&mut three, node), REPLICA);
        three.cluster.heal();
        three.cluster.advance(Millis(3000));
        assert_eq!(roles(&mut three, node), MASTER);
    }
}

#[test]
fn the_listed_replicas_say_that_they_are_and_serve() {
    let mut three = start_with_sentinels(&[0, 1, 2]);
    let listed = ask(&mut three, 1, "SENTINEL REPLICAS mymaster");
    for node in 0..3 {
        let is_listed =
            listed.contains(&format!("ip 127.0.0.1 port {} ", 9000 + three.nodes[node]));
        let expected = if node == 0 { (false, MASTER) } else { (true, REPLICA) };
        assert_eq!((is_listed, &*roles(&mut three, node)), expected);
        assert_eq!(three.ask(node, "INCR a"), format!(":{}", node + 1));
    }
    let master = format!("slave 127.0.0.1 :{} connected :0", 9000 + three.nodes[0]);
    assert_eq!(three.ask(1, "ROLE"), master);
}

#[test]
fn roles_are_true_without_a_sentinel_port_and_another_node_lists_such_replicas() {
    let mut three = start_with_sentinels(&[]);
    assert_eq!([0, 1, 2].map(|node| roles(&mut three, node)), [MASTER, REPLICA, REPLICA]);
    assert_eq!([0, 1, 2].map(|node| roles_at(&mut three, node, SHARED_PORT)), [MASTER; 3]);

    let mut three = start_with_sentinels(&[1]);
    let asked = three.nodes.iter().position(|node| *node == 1).expect("a member");
    let listed = ask(&mut three, asked, "SENTINEL REPLICAS mymaster");
    let is_listed = three.nodes.map(|node| listed.contains(&format!(" port {} ", 9000 + node)));
    assert_eq!(is_listed, [false, true, true], "{listed}");
}
