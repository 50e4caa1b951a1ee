//! Which connections a change of role closes, and how.

use base::{probe::Mutant, time::Millis};
use harness::cluster::{Cluster, Setup};
use node::SentinelOptions;

use super::three::{Three, holds_but_not_with, words};

const FIRST_SENTINEL_PORT: usize = 26379;
const SHARED_PORT: u16 = 6379;
const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

/// How long a former leader keeps its clients.
const DELAY_MS: u64 = 3000;
/// How much longer it keeps them if they take jobs.
const WIND_DOWN_MAX_MS: u64 = 500;

fn start() -> Three {
    start_with(true)
}

fn start_with(has_sentinels: bool) -> Three {
    let mut cluster = Cluster::new(Setup::default());
    for node in 0..3 {
        let options = SentinelOptions::new((FIRST_SENTINEL_PORT + node) as u16, "mymaster");
        let node = cluster.drive(node).expect("it is up").0;
        node.set_shared_port(SHARED_PORT);
        if has_sentinels {
            node.set_sentinel(options);
        }
    }
    Three::of(cluster)
}

/// Connects to a node, and sends requests whose replies don't matter.
fn client(three: &mut Three, node: usize, requests: &str) -> usize {
    let client = three.cluster.connect(three.nodes[node]);
    let replies = three.say(client, requests);
    assert!(!replies.starts_with('-'), "{requests}: {replies}");
    client
}

/// Makes the first follower the leader, within a client's longest pause.
fn transfer(three: &mut Three) {
    let operator = client(three, 2, &format!("FAILOVER TO 127.0.0.1 {}", 9000 + three.nodes[1]));
    three.heard(operator, 190);
    assert_eq!(three.cluster.leader(), Some(three.nodes[1]));
}

fn role(three: &mut Three, client: usize) -> String {
    let reply = words(three.cluster.ask(client, b"ROLE\r\n"));
    reply.split(' ').next().unwrap_or_default().to_owned()
}

#[test]
fn a_transfer_closes_the_clients_that_it_concerns() {
    // The requests, and whether the former leader, the new one and the other follower close the connection.
    let rows = [
        ("ROLE", [true, true, false]),
        ("INFO", [true, true, false]),
        ("INFO replication\r\nHELLO 2\r\nECHO connected", [true, true, false]),
        ("INFO memory", [true, false, false]),
        ("SET a 1", [true, false, false]),
        ("PING", [true, false, false]),
        ("SUBSCRIBE news", [true, false, false]),
        ("HELLO 3", [true, false, false]),
        ("HELLO 3\r\nCLIENT SETINFO LIB-NAME SE.Redis", [true, true, false]),
        ("HELLO 3 AUTH app secret", [true, true, false]),
        ("HELLO 3 SETNAME quorate-tool\r\nINFO\r\nGET a", [false; 3]),
        ("INFO\r\nMONITOR", [false; 3]),
        ("INFO\r\nPSYNC ? -1", [false; 3]),
        ("STATUS", [false; 3]),
        ("SELECT 1002\r\nSET a 1", [false; 3]),
    ];
    let mut three = start();
    assert_eq!(three.ask(0, "ACL SETUSER app on >secret ~* +@all -@dangerous"), "+OK");
    let clients = rows.map(|(requests, _)| {
        [0, 1, 2].map(|node| {
            let client = three.cluster.connect(three.nodes[node]);
            three.cluster.send(client, format!("{requests}\r\n").as_bytes());
            three.cluster.advance(Millis(10));
            client
        })
    });
    transfer(&mut three);
    let reader = client(&mut three, 0, "GET a");
    for wait_ms in [0, DELAY_MS, DELAY_MS] {
        three.cluster.advance(Millis(wait_ms));
        assert!(!three.cluster.is_closed(reader), "it came to a follower");
        for ((requests, [former, new, other]), clients) in rows.iter().zip(clients) {
            let expected = &[*former && wait_ms > 0, *new, *other];
            assert_eq!(clients.map(|it| three.cluster.is_closed(it)), *expected, "{requests}");
        }
    }
}

#[test]
fn a_former_leader_keeps_its_clients_if_it_leads_again() {
    let mut three = start();
    let kept = client(&mut three, 0, "ROLE");
    transfer(&mut three);
    let back = format!("FAILOVER TO 127.0.0.1 {}", 9000 + three.nodes[0]);
    client(&mut three, 2, &back);
    three.cluster.advance(Millis(2 * DELAY_MS));
    assert_eq!(role(&mut three, kept), "master");
}

#[test]
fn without_a_sentinel_port_a_former_leader_closes_only_those_that_take_it_for_the_master() {
    let mut three = start_with(false);
    let clients = ["ROLE", "ROLE", "SET a 1"].map(|requests| client(&mut three, 0, requests));
    transfer(&mut three);
    assert_eq!(role(&mut three, clients[1]), "slave");
    three.cluster.advance(Millis(DELAY_MS));
    assert_eq!(clients.map(|it| three.cluster.is_closed(it)), [true, false, false]);
}

#[test]
fn a_tool_has_no_name_until_its_user_gives_one() {
    let mut three = start();
    let tool = client(&mut three, 0, "HELLO 2 SETNAME quorate-tool");
    assert_eq!(three.say(tool, "CLIENT GETNAME"), "$-1");
    assert!(three.say(tool, "CLIENT INFO").contains("lib-name=quorate-tool"));
}

#[test]
fn only_the_new_leader_closes_clients_after_a_crash() {
    holds_but_not_with(Mutant::KeepsClientsOfOldRole, || {
        let mut three = start();
        let clients = [1, 2].map(|node| (three.nodes[node], client(&mut three, node, "ROLE")));
        three.cluster.crash(three.nodes[0]);
        three.cluster.advance(Millis(2000));
        let leader = three.cluster.leader().expect("one was elected");
        clients.iter().all(|(node, client)| three.cluster.is_closed(*client) == (*node == leader))
    });
}

#[test]
fn during_an_election_followers_stay_replicas_and_sentinels_wait() {
    let mut three = start();
    let tools = [1, 2].map(|node| client(&mut three, node, "HELLO 2 SETNAME quorate-tool"));
    let believers = [1, 2].map(|node| client(&mut three, node, "ROLE"));
    // No vote becomes durable, so the election can't end.
    [1, 2].into_iter().for_each(|node| three.cluster.stall_disk(three.nodes[node], true));
    three.cluster.crash(three.nodes[0]);
    three.cluster.advance(Millis(10));
    let sentinel =
        three.cluster.connect_to_port(three.nodes[1], FIRST_SENTINEL_PORT + three.nodes[1]);
    assert_eq!(three.say(sentinel, &format!("PING\r\n{ADDRESS}\r\nPING")), "+PONG");
    three.cluster.half_close(sentinel);
    for _ in 0..30 {
        assert_eq!(tools.map(|tool| role(&mut three, tool)), ["slave"; 2]);
        assert_eq!(three.heard(sentinel, 10), "");
    }
    assert_eq!(believers.map(|client| three.cluster.is_closed(client)), [false; 2]);
    let former = format!("slave 127.0.0.1 :{} connect :0", 9000 + three.nodes[0]);
    assert_eq!(three.say(tools[0], "ROLE"), former);

    [1, 2].into_iter().for_each(|node| three.cluster.stall_disk(three.nodes[node], false));
    let heard = three.heard(sentinel, 800);
    let leader = three.cluster.leader().expect("one was elected");
    assert_eq!(heard, format!("127.0.0.1 {} +PONG", 9000 + leader));
    assert!(three.cluster.is_closed(sentinel));
    let expected = [1, 2].map(|at| if three.nodes[at] == leader { "master" } else { "slave" });
    assert_eq!(tools.map(|tool| role(&mut three, tool)), expected);
}

#[test]
fn a_blocked_request_is_withdrawn_and_takes_no_job() {
    for node in [0, 1] {
        let mut three = start();
        let [alone, followed] = ["", "\r\nECHO next"].map(|next| {
            let client = client(&mut three, node, "ROLE");
            assert_eq!(three.say(client, &format!("BRPOP jobs 0{next}")), "");
            client
        });
        transfer(&mut three);
        three.cluster.advance(Millis(DELAY_MS + WIND_DOWN_MAX_MS));
        assert_eq!([alone, followed].map(|it| three.heard(it, 0)), ["", "*-1 next"]);
        assert!(three.cluster.is_closed(alone) && three.cluster.is_closed(followed));
        assert_eq!(three.ask(1, "LPUSH jobs a"), ":1");
        assert_eq!(three.ask(1, "LLEN jobs"), ":1");
    }
}

#[test]
fn a_client_may_complete_what_it_has_begun() {
    let rows = [
        ("MULTI\r\nINCR a\r\n", "EXEC\r\n", "+OK +QUEUED :1"),
        ("WATCH b\r\n", "MULTI\r\nINCR b\r\nEXEC\r\n", "+OK +OK +QUEUED :1"),
        ("INCR c\r\nINC", "R c\r\n", ":1 :2"),
    ];
    for (begun, rest, replies) in rows {
        let mut three = start();
        let [prompt, slow] = [(); 2].map(|()| client(&mut three, 0, "PING"));
        three.cluster.send(prompt, begun.as_bytes());
        assert_eq!(three.say(slow, "MULTI\r\nINCR never"), "+OK +QUEUED");
        transfer(&mut three);
        three.cluster.advance(Millis(DELAY_MS));
        three.cluster.send(prompt, rest.as_bytes());
        assert_eq!(three.heard(prompt, 10), replies);
        assert_eq!([prompt, slow].map(|it| three.cluster.is_closed(it)), [true, false]);
        three.cluster.advance(Millis(1000));
        assert!(three.cluster.is_closed(slow));
        assert_eq!(three.ask(1, "EXISTS never"), ":0");
    }
}

#[test]
fn a_slow_reader_gets_its_replies_first() {
    let mut three = start();
    let reader = client(&mut three, 0, "PING");
    three.cluster.set_room(reader, 0);
    assert_eq!(three.say(reader, "INCR a\r\nINCR a"), "");
    transfer(&mut three);
    three.cluster.advance(Millis(DELAY_MS));
    assert!(!three.cluster.is_closed(reader));
    three.cluster.set_room(reader, usize::MAX);
    assert_eq!(three.heard(reader, 10), ":1 :2");
    assert!(three.cluster.is_closed(reader));
}

/// Connects to the shared port of a node, which must say that it is a master.
fn shared_client(three: &mut Three, node: usize) -> usize {
    let client = three.cluster.connect_to_port(three.nodes[node], SHARED_PORT.into());
    assert_eq!(role(three, client), "master");
    client
}

#[test]
fn a_transfer_closes_nothing_at_the_shared_ports() {
    let mut three = start();
    let clients = [0, 1, 2].map(|node| shared_client(&mut three, node));
    let at_main_ports = [0, 1, 2].map(|node| client(&mut three, node, "ROLE"));
    transfer(&mut three);
    three.cluster.advance(Millis(DELAY_MS + 100));
    assert_eq!(at_main_ports.map(|it| three.cluster.is_closed(it)), [true, true, false]);
    assert_eq!(clients.map(|it| three.cluster.is_closed(it)), [false; 3]);
}

#[test]
fn a_node_that_serves_again_closes_those_that_take_it_for_a_replica_at_its_shared_port() {
    let mut three = start_with(false);
    let [earlier, believer, monitor] = [(); 3].map(|()| shared_client(&mut three, 1));
    three.isolate(1);
    three.cluster.advance(Millis(1000));
    assert_eq!([believer, monitor].map(|it| role(&mut three, it)), ["slave"; 2]);
    three.cluster.advance(Millis(2000));
    assert!(!three.cluster.is_closed(believer));
    three.cluster.heal();
    for _ in 0..8 {
        three.cluster.advance(Millis(500));
        role(&mut three, monitor);
    }
    let closed = [earlier, believer, monitor].map(|it| three.cluster.is_closed(it));
    assert_eq!(closed, [false, true, false]);
}

mod slow {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_pipeline_that_is_written_in_pieces_is_answered_whole_whenever_it_begins() {
        let replies = |first_ms: u64, gap_ms: u64| {
            let mut three = start();
            let producer = client(&mut three, 0, "PING");
            transfer(&mut three);
            three.cluster.advance(Millis(first_ms));
            three.cluster.send(producer, b"ECHO first\r\n");
            three.cluster.advance(Millis(gap_ms));
            three.cluster.send(producer, b"ECHO second\r\n");
            let replies = three.heard(producer, 300);
            assert!(three.cluster.is_closed(producer));
            replies
        };
        let outcomes = |gap_ms: u64| {
            let around_close = (DELAY_MS - 250..DELAY_MS - 150).step_by(2);
            Vec::from_iter(BTreeSet::from_iter(
                around_close.map(|first_ms| replies(first_ms, gap_ms)),
            ))
        };
        assert_eq!(outcomes(3), ["", "first second"]);
        assert_eq!(outcomes(20), ["", "first", "first second"], "these are two pipelines");
    }

    #[test]
    fn every_request_that_ran_is_answered_whenever_the_transfer_begins() {
        for (node, steps) in [0, 1].into_iter().flat_map(|node| (0..40).map(move |it| (node, it))) {
            let mut three = start();
            let [writer, worker] = [(); 2].map(|()| client(&mut three, node, "ROLE"));
            let [producer, operator] = [(); 2].map(|()| client(&mut three, 2, "PING"));
            assert_eq!(three.say(worker, "BRPOP jobs 0"), "");
            let failover = format!("FAILOVER TO 127.0.0.1 {}\r\n", 9000 + three.nodes[1]);
            three.cluster.send(operator, failover.as_bytes());
            for step in 0..60 {
                if !three.cluster.is_closed(writer) {
                    three.cluster.send(writer, b"INCR n\r\n");
                }
                if step == steps {
                    three.cluster.send(producer, b"LPUSH jobs job\r\n");
                }
                (0..3).for_each(|choice| _ = three.cluster.nudge(step + choice));
            }
            let answered = three.heard(writer, DELAY_MS + 500).matches(':').count();
            assert!(three.cluster.is_closed(writer) && three.cluster.is_closed(worker));
            assert_eq!(three.ask(1, "INCRBY n 0"), format!(":{answered}"));
            let left = if three.heard(worker, 0) == "jobs job" { ":0" } else { ":1" };
            assert_eq!(three.ask(1, "LLEN jobs"), left);
        }
    }
}
