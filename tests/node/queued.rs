//! Requests about the connection or the node between MULTI and EXEC, on three nodes in memory.

use base::{rng::Rng, time::Millis};

use crate::{messages::forgetful, three::Three};

#[test]
fn a_transaction_subscribes_at_its_place_and_its_messages_follow_its_reply() {
    for node in 0..2 {
        let mut three = Three::new();
        let requests =
            "MULTI\r\nPUBLISH news a\r\nSUBSCRIBE news\r\nPUBLISH news b\r\nINCR n\r\nEXEC";
        let replies =
            "+OK +QUEUED +QUEUED +QUEUED +QUEUED :0 subscribe news :1 :1 :1 message news b";
        let client = three.client(node, requests, replies);
        assert_eq!(three.ask(2, "PUBLISH news c"), ":1");
        assert_eq!(three.heard(client, 0), "message news c");
        assert!(three.say(client, "GET n").starts_with("-ERR Can't execute 'get'"));
    }
}

#[test]
fn a_transaction_that_is_not_carried_out_subscribes_to_nothing() {
    let mut three = Three::new();
    let requests = "WATCH k\r\nSET k 1\r\nMULTI\r\nSSUBSCRIBE news\r\nCLIENT SETNAME me\r\nEXEC\r\nCLIENT GETNAME";
    three.client(1, requests, "+OK +OK +OK +QUEUED +QUEUED *-1 $-1");
    assert_eq!(three.ask(2, "SPUBLISH news a"), ":0");
    assert!(three.ask(1, "INFO clients").contains("pubsub_clients:0"));
}

#[test]
fn a_transaction_that_subscribes_without_a_majority_ends_its_connection() {
    let mut three = Three::new();
    let client = three.client(1, "MULTI\r\nSUBSCRIBE news", "+OK +QUEUED");
    three.isolate(1);
    three.cluster.send(client, b"EXEC\r\n");
    assert!(three.heard(client, 4000).starts_with("-NOREPLICAS"));
    assert!(three.cluster.is_closed(client));
}

#[test]
fn a_transaction_does_not_subscribe_at_the_place_of_an_earlier_client() {
    let (mut three, requests) = (Three::new(), "MULTI\r\nINCR n\r\nSUBSCRIBE news\r\nEXEC");
    three.cluster.stall(three.nodes[0], three.nodes[2]);
    let earlier = three.client(2, requests, "+OK +QUEUED +QUEUED");
    assert_eq!(three.ask(0, "INCR n\r\nPUBLISH news 2"), ":2 :0");
    let later = three.cluster.reconnect(earlier).expect("it is open");
    assert_eq!(three.say(later, requests), "+OK +QUEUED +QUEUED");
    three.cluster.heal();
    assert_eq!(three.heard(later, 200), ":3 subscribe news :1");
}

#[test]
fn wait_in_a_transaction_counts_and_does_not_wait() {
    let mut three = Three::new();
    three.isolate(2);
    assert_eq!(three.ask(0, "MULTI\r\nSET k 1\r\nWAIT 2 0\r\nEXEC"), "+OK +QUEUED +QUEUED +OK :1");
}

#[test]
fn a_person_gets_the_answers_of_the_node_among_those_of_the_leader() {
    let mut three = Three::new();
    let person = three.cluster.connect(three.nodes[1]);
    let requests =
        "MULTI\nECHO QUEUED\nCONFIG SET notify-keyspace-events E\nMGET a\nSSUBSCRIBE a b\nEXEC\n";
    three.cluster.send(person, requests.as_bytes());
    let replies = "\"QUEUED\" OK Not Found END ssubscribe a 1 ssubscribe b 2 END";
    assert_eq!(three.heard(person, 200), format!("OK {}{replies}", "QUEUED ".repeat(4)));
    assert_eq!(three.ask(2, "SPUBLISH b hello"), ":1");
    assert_eq!(three.heard(person, 0), "smessage b hello");
}

#[test]
fn a_client_that_ends_its_input_or_is_killed_gets_a_whole_reply() {
    let mut three = Three::new();
    let client = three.wait(1, "");
    three.cluster.send(client, b"MULTI\r\nSUBSCRIBE news\r\nEXEC\r\n");
    three.cluster.half_close(client);
    assert_eq!(three.heard(client, 20), "+OK +QUEUED subscribe news :1");
    let requests = "MULTI\r\nCLIENT KILL USER default SKIPME no\r\nCLIENT ID\r\nINCR n\r\nEXEC";
    let replies = "+OK +QUEUED +QUEUED +QUEUED :1 -ERR the connection is being closed :1";
    let killed = three.client(2, requests, replies);
    assert!(three.cluster.is_closed(client) && three.cluster.is_closed(killed));
}

/// Each message is a count that its script has raised. So the first one must follow the count that was read.
#[test]
fn under_faults_a_client_that_reads_and_subscribes_gets_exactly_the_later_messages_or_is_closed() {
    let publish = "EVAL \"redis.call('publish', 'news', redis.call('incr', 'n'))\" 0\r\n";
    let subscribe = "MULTI\r\nGET n\r\nSUBSCRIBE news\r\nEXEC\r\n";
    let mut lasted = 0;
    for seed in 0..30 {
        let (mut three, rng) =
            (if seed % 2 == 0 { Three::new() } else { forgetful() }, &mut Rng::new(seed));
        three.ask(0, "SET n 0");
        let mut clients = Vec::new();
        for _ in 0..60 {
            let (node, other) = (rng.below(3) as usize, rng.below(3) as usize);
            let (client, subscribes) =
                (three.cluster.connect(three.nodes[node]), rng.below(3) == 0);
            three.cluster.send(client, if subscribes { subscribe } else { publish }.as_bytes());
            clients.extend(subscribes.then_some(client));
            (0..rng.below(30)).for_each(|_| _ = three.cluster.nudge(rng.below(64) as usize));
            match rng.below(32) {
                0 => three.restart(other),
                1 => three.isolate(other),
                2 if node != other => three.cluster.cut(node, other),
                3..8 => three.cluster.heal(),
                8..20 => three.cluster.advance(Millis(rng.below(300))),
                _ => {}
            }
        }
        three.cluster.heal();
        three.cluster.advance(Millis(5000));
        let last: u64 = three.ask(0, "GET n").parse().expect("a number");
        let mut open = 0;
        for client in clients {
            let heard = three.heard(client, 0);
            let before_error = heard.split('-').next().unwrap_or_default();
            let numbers: Vec<u64> =
                before_error.split(' ').filter_map(|word| word.parse().ok()).collect();
            assert!(numbers.windows(2).all(|pair| pair[0] + 1 == pair[1]), "seed {seed}: {heard}");
            let is_open = !three.cluster.is_closed(client) && !heard.contains('-');
            assert!(!is_open || numbers.last() == Some(&last), "seed {seed}: {heard}");
            open += u64::from(is_open);
        }
        assert_eq!(three.ask(0, "PUBSUB NUMSUB news"), format!("news :{open}"), "seed {seed}");
        lasted += open;
    }
    assert!(lasted > 50, "{lasted} lasted");
}
