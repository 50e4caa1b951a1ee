//! The cluster ports of three nodes, while nodes fail.

use base::{members::MemberAddress, slot::Slot, time::Millis};
use harness::cluster::{Cluster, Setup};
use node::ClusterOptions;

use super::three::Three;

const FIRST_PORT: usize = 19000;
const SLOTS: u32 = 16;

pub(crate) fn turn_on(cluster: &mut Cluster, node: usize, advertise: Option<&str>) {
    let advertise = advertise.map(|text| MemberAddress::parse(text).expect("valid"));
    let options = ClusterOptions { port: (FIRST_PORT + node) as u16, advertise };
    cluster.drive(node).expect("it is up").0.set_cluster_port(options);
}

fn start() -> Three {
    let mut cluster = Cluster::new(Setup { slots: SLOTS, ..Setup::default() });
    (0..3).for_each(|node| turn_on(&mut cluster, node, None));
    Three::of(cluster)
}

fn connect(three: &mut Three, node: usize) -> usize {
    three.cluster.connect_to_port(three.nodes[node], FIRST_PORT + three.nodes[node])
}

fn ask(three: &mut Three, node: usize, request: &str) -> String {
    let client = connect(three, node);
    three.say(client, request)
}

/// The nodes in a reply to CLUSTER SLOTS, the master first.
fn listed(reply: &str) -> Vec<usize> {
    let numbers = reply.split(' ').filter_map(|word| word.strip_prefix(':')?.parse::<usize>().ok());
    numbers.filter_map(|port| port.checked_sub(FIRST_PORT)).collect()
}

#[test]
fn all_name_the_leader_and_serve_as_on_the_main_port() {
    let mut three = start();
    let (leader, slots) = (three.nodes[0], ask(&mut three, 0, "CLUSTER SLOTS"));
    let id = ask(&mut three, 0, "CLUSTER MYID");
    assert!(
        slots.starts_with(&format!(":0 :15 127.0.0.1 :{} {id} ", FIRST_PORT + leader)),
        "{slots}"
    );
    assert!(id.len() == 40 && id.bytes().all(|digit| digit.is_ascii_hexdigit()), "{id}");
    assert_eq!(listed(&slots).len(), 3);
    let shard = ask(&mut three, 0, "CLUSTER MYSHARDID");
    for node in 0..3 {
        assert_eq!(ask(&mut three, node, "CLUSTER SLOTS"), slots);
        assert_eq!(ask(&mut three, node, "CLUSTER MYSHARDID"), shard);
        let requests = "ASKING\r\nREADONLY\r\nREADWRITE\r\nINCR a\r\nRESET\r\nASKING";
        assert_eq!(
            ask(&mut three, node, requests),
            format!("+OK +OK +OK :{} +RESET +OK", node + 1)
        );
    }
    let replicas = ask(&mut three, 1, &format!("MULTI\r\nCLUSTER REPLICAS {id}\r\nGET a\r\nEXEC"));
    assert!(
        replicas.contains(&format!("myself,slave {id}")) && replicas.ends_with("connected 3"),
        "{replicas}"
    );
}

#[test]
fn the_ports_differ_in_what_they_say_about_the_node() {
    let mut three = start();
    let port = FIRST_PORT + three.nodes[0];
    assert!(ask(&mut three, 0, "HELLO").contains("mode cluster role master"));
    assert!(ask(&mut three, 1, "HELLO").contains("mode cluster role replica"));
    assert!(three.ask(1, "HELLO").contains("mode standalone role master"));
    assert_eq!(ask(&mut three, 1, "ROLE"), format!("slave 127.0.0.1 :{port} connected :0"));
    assert_eq!([ask(&mut three, 0, "ROLE"), three.ask(1, "ROLE")], ["master :0"; 2]);
    let (here, there) = (ask(&mut three, 1, "INFO"), three.ask(1, "INFO"));
    for line in
        ["redis_mode:cluster", "cluster_enabled:1", "role:slave", &format!("master_port:{port}")]
    {
        assert!(here.contains(line) && !there.contains(line), "{line}");
    }
    assert!(
        ask(&mut three, 0, "CLUSTER meet a 1").starts_with("-ERR CLUSTER meet is not supported: ")
    );
    assert!(ask(&mut three, 0, "CLUSTER other").starts_with("-ERR unknown subcommand 'other'"));
    assert!(ask(&mut three, 0, "CLUSTER HELP").contains("+MYSHARDID"));
    for request in ["CLUSTER SLOTS", "CLUSTER HELP", "CLUSTER COUNTKEYSINSLOT x"] {
        assert_eq!(three.ask(0, request), "-ERR This instance has cluster support disabled");
    }
    for request in ["CLUSTER MEET a 1", "CLUSTER MYSHARDID", "ASKING"] {
        assert!(three.ask(0, request).starts_with("-ERR unknown "), "{request}");
    }
}

#[test]
fn the_keys_of_a_slot_are_those_that_the_user_may_see() {
    let mut three = start();
    let Slot(slot) = Slot::of(b"t", SLOTS);
    let (count, list) =
        (format!("CLUSTER COUNTKEYSINSLOT {slot}"), format!("CLUSTER GETKEYSINSLOT {slot}"));
    assert_eq!(ask(&mut three, 1, "CLUSTER KEYSLOT {t}a"), format!(":{slot}"));
    for db in [0, 1, 2, 5] {
        let writes = format!("SELECT {db}\r\nMSET {{t}}a 1 {{t}}b 1 {{t}}c 1\r\nDEL {{t}}c");
        assert_eq!(ask(&mut three, 1, &format!("{writes}\r\n{count}")), "+OK +OK :1 :2", "{db}");
        let sizes = [0, 1, 9].map(|most| {
            ask(&mut three, 1, &format!("SELECT {db}\r\n{list} {most}")).matches("{t}").count()
        });
        assert_eq!(sizes, [0, 1, 2], "{db}");
    }
    assert_eq!(ask(&mut three, 1, "ACL SETUSER ann on >a ~{t}b +@all -cluster|nodes"), "+OK");
    assert_eq!(ask(&mut three, 1, &format!("AUTH ann a\r\n{list} 9")), "+OK {t}b");
    assert!(ask(&mut three, 1, "AUTH ann a\r\nCLUSTER NODES").starts_with("+OK -NOPERM"));
    assert_eq!(ask(&mut three, 1, "CLUSTER COUNTKEYSINSLOT 16"), "-ERR Invalid slot");
    assert_eq!(ask(&mut three, 1, &format!("{list} -1")), "-ERR Invalid slot or number of keys");
}

#[test]
fn a_question_during_an_election_is_answered_with_the_new_leader() {
    let mut three = start();
    let clients = [1, 2].map(|node| connect(&mut three, node));
    three.cluster.stall(three.nodes[1], three.nodes[2]);
    three.cluster.crash(three.nodes[0]);
    for client in clients {
        assert_eq!(three.cluster.ask(client, b"CLUSTER SLOTS\r\nPING\r\n"), b"");
    }
    three.cluster.heal();
    for client in clients {
        let (reply, leader) = (three.heard(client, 1000), three.cluster.leader());
        assert_eq!((listed(&reply).first().copied(), listed(&reply).len()), (leader, 2), "{reply}");
        assert!(leader.is_some() && reply.ends_with("+PONG"));
    }
    assert!(ask(&mut three, 1, "CLUSTER NODES").contains("slave,fail"));
}

#[test]
fn a_node_that_is_cut_off_sends_its_cluster_clients_to_the_others() {
    let mut three = start();
    let (client, plain) = (connect(&mut three, 0), three.client(0, "SET a 1", "+OK"));
    assert_eq!(three.say(client, "GET a"), "1");
    three.isolate(0);
    three.cluster.advance(Millis(3000));
    assert!(three.cluster.is_closed(client) && !three.cluster.is_closed(plain));
    for request in ["CLUSTER SLOTS", "HELLO 3"] {
        assert!(ask(&mut three, 0, request).starts_with("-NOREPLICAS "), "{request}");
    }
    assert!(three.ask(0, "HELLO").contains("mode standalone"));
    assert!(ask(&mut three, 0, "CLUSTER INFO").starts_with("cluster_state:fail"));
    let others = listed(&ask(&mut three, 1, "CLUSTER SLOTS"));
    assert!(others.len() == 2 && !others.contains(&three.nodes[0]), "{others:?}");
}

#[test]
fn a_member_is_listed_as_its_present_run_says() {
    let mut three = start();
    let id = ask(&mut three, 2, "CLUSTER MYID");
    three.restart(2);
    three.cluster.advance(Millis(3000));
    assert_eq!(listed(&ask(&mut three, 0, "CLUSTER SLOTS")), three.nodes[..2]);
    three.restart(2);
    turn_on(&mut three.cluster, three.nodes[2], Some("outside.example:7"));
    three.cluster.advance(Millis(3000));
    assert!(ask(&mut three, 0, "CLUSTER SLOTS").contains(&format!("outside.example :7 {id}")));
}
