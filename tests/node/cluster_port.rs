//! The cluster ports of three nodes, while nodes fail.

use base::{members::MemberAddress, slot::Slot, time::Millis};
use harness::cluster::{Cluster, Setup};
use node::ClusterOptions;

use super::three::Three;

pub(crate) const FIRST_PORT: usize = 19000;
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
    assert!(three.ask(1, "HELLO").contains("mode standalone role replica"));
    assert_eq!(ask(&mut three, 1, "ROLE"), format!("slave 127.0.0.1 :{port} connected :0"));
    assert_eq!([ask(&mut three, 0, "ROLE"), three.ask(0, "ROLE")], ["master :0"; 2]);
    let main_port = 9000 + three.nodes[0];
    assert_eq!(three.ask(1, "ROLE"), format!("slave 127.0.0.1 :{main_port} connected :0"));
    let (here, there) = (ask(&mut three, 1, "INFO"), three.ask(1, "INFO"));
    for line in ["redis_mode:cluster", "cluster_enabled:1", &format!("master_port:{port}")] {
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
    for db in [0, 1, 5, 1001, 1002] {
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
    for request in ["CLUSTER SLOTS", "CLUSTER NODES", "HELLO 3"] {
        assert!(ask(&mut three, 0, request).starts_with("-CLUSTERDOWN "), "{request}");
    }
    assert!(three.ask(0, "HELLO").contains("mode standalone"));
    assert!(ask(&mut three, 0, "CLUSTER INFO").starts_with("cluster_state:fail"));
    let others = listed(&ask(&mut three, 1, "CLUSTER SLOTS"));
    assert!(others.len() == 2 && !others.contains(&three.nodes[0]), "{others:?}");
}

#[test]
fn a_refusal_is_clusterdown_on_the_cluster_port_only() {
    let mut three = start();
    let own_errors = "SET k \"-NOREPLICAS a\"\r\nGET k\r\nEVAL \"return {err='NOREPLICAS b'}\" 1 k";
    assert_eq!(ask(&mut three, 1, own_errors), "+OK -NOREPLICAS a -NOREPLICAS b");
    // This script has written, although its error reads like a refusal of the node.
    let imitation = "EVAL \"redis.call('incr', KEYS[1]) return {err='NOREPLICAS c; not written'}\" 1 n\r\nGET n";
    assert_eq!(ask(&mut three, 1, imitation), "-NOREPLICAS c; not written 1");
    // A node that has never had a leader keeps its clients.
    three.isolate(1);
    three.restart(1);
    turn_on(&mut three.cluster, three.nodes[1], None);
    three.cluster.advance(Millis(3000));
    let requests = [
        "GET a\r\nSET a 1",
        "EVAL \"return 1\" 1 a",
        "WATCH a",
        "MULTI\r\nSET a 1\r\nEXEC",
        "SELECT 1001\r\nSET a 1",
        "SUBSCRIBE news",
    ];
    for request in requests {
        let clients = [connect(&mut three, 1), three.cluster.connect(three.nodes[1])];
        let [here, there] =
            clients.map(|client| three.say(client, request) + &three.heard(client, 3000));
        assert!(
            here.contains("-CLUSTERDOWN ") && !here.contains("NOREPLICAS"),
            "{request}: {here}"
        );
        assert!(there.contains('-') && !there.contains("CLUSTERDOWN"), "{request}: {there}");
    }
    assert!(three.ask(1, "INFO errorstats").contains("errorstat_NOREPLICAS"));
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

#[test]
fn a_follower_that_is_cut_off_claims_no_slots_and_answers_no_reads() {
    for node in 1..3 {
        let mut three = start();
        assert_eq!(three.ask(0, "SET a old"), "+OK");
        let [reader, idle] = [node; 2].map(|node| connect(&mut three, node));
        assert_eq!(three.say(idle, "READONLY"), "+OK");
        three.cluster.advance(Millis(100));
        three.isolate(node);
        assert_eq!(three.say(reader, "READONLY\r\nGET a"), "+OK old", "a replica reads its copy");
        three.cluster.advance(Millis(3000));
        assert!(three.cluster.is_closed(reader));
        assert_eq!(three.say(idle, "GET a"), "");
        assert_eq!(ask(&mut three, node, "READONLY\r\nGET a"), "+OK");
        assert!(ask(&mut three, node, "CLUSTER NODES").starts_with("-CLUSTERDOWN "));
        assert!(ask(&mut three, node, "ROLE").starts_with("slave "));
        assert!(ask(&mut three, node, "INFO replication").contains("master_link_status:down"));
    }
}

/// Cuts the node of a client off, and has another node overwrite the key. Returns what the client reads then.
fn read_after_overwrite(three: &mut Three, node: usize, client: usize) -> String {
    three.isolate(node);
    let writer = three.cluster.connect(three.nodes[(node + 1) % 3]);
    three.say(writer, "SET a new");
    three.say(client, "GET a") + &three.heard(client, 3000)
}

#[test]
fn readonly_has_no_effect_for_a_client_that_takes_the_node_for_the_master() {
    // It was sent to the leader, or a write follows it.
    for (node, opening) in [(0, "SET a old\r\nREADONLY"), (1, "READONLY\r\nSET a old")] {
        let mut three = start();
        let client = connect(&mut three, node);
        assert_eq!(three.say(client, opening), "+OK +OK");
        assert_eq!(read_after_overwrite(&mut three, node, client), "");
        assert!(three.cluster.is_closed(client));
    }
}

#[test]
fn readonly_ends_for_good_when_the_replica_is_elected() {
    let mut three = start();
    assert_eq!(three.ask(0, "SET a old"), "+OK");
    let client = connect(&mut three, 1);
    assert_eq!(three.say(client, "READONLY"), "+OK");
    for node in [1, 0] {
        assert_eq!(ask(&mut three, node, "CLUSTER FAILOVER"), "+OK");
        three.cluster.advance(Millis(1000));
        assert_eq!(three.cluster.leader(), Some(three.nodes[node]));
    }
    assert_eq!(read_after_overwrite(&mut three, 1, client), "");
}
