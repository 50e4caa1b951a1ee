//! What client libraries get while a node has no majority, and that none of it makes them repeat a write.

use base::{probe::Mutant, time::Millis};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::three::{Three, arrays, holds_but_not_with};

/// Longer than a request waits for a majority.
const REFUSED_MS: u64 = 2000;

/// Returns a cluster whose first follower is cut off, and knows that.
fn cut_off() -> Three {
    let mut three = Three::new();
    three.isolate(1);
    three.cluster.advance(Millis(1000));
    three
}

/// Returns the first word of each reply that a client has got after some time.
fn codes(three: &mut Three, client: usize, ms: u64) -> String {
    three.cluster.advance(Millis(ms));
    let text = String::from_utf8(three.cluster.take_received(client)).unwrap();
    Vec::from_iter(text.lines().map(|line| line.split(' ').next().unwrap())).join(" ")
}

#[test]
fn a_library_gets_loading_and_is_served_again_after_the_outage() {
    let rows = [
        ("GET a", "-LOADING"),
        ("INCR a", "-LOADING"),
        ("BRPOP jobs 1", "-LOADING"),
        ("XREADGROUP GROUP g c BLOCK 1 STREAMS s >", "-LOADING"),
        ("PUBLISH news 1", "-LOADING"),
        ("WATCH a", "-LOADING"),
        ("EVAL return(redis.call('incr',KEYS[1])) 1 a", "-LOADING"),
        ("INCR a\nGET a\nPING\nINCR b", "-LOADING -LOADING +PONG -LOADING"),
        ("MULTI\nINCR a\nINCR b\nEXEC", "+OK +QUEUED +QUEUED -LOADING"),
        ("MULTI\nINCR a\nINFO\nEXEC", "+OK +QUEUED +QUEUED -LOADING"),
        ("INCR a\nBRPOP jobs 1\nSCAN 0\nINCR b", "-LOADING -LOADING -LOADING -LOADING"),
        ("GET a\nCONFIG SET timeout 100", "-LOADING -LOADING"),
        ("CONFIG SET timeout 100\nGET a", "+OK -NOREPLICAS"),
        ("PING", "+PONG"),
    ];
    let mut three = cut_off();
    let clients = rows.map(|(requests, _)| three.library(1, requests));
    three.cluster.advance(Millis(REFUSED_MS));
    for (client, (requests, replies)) in clients.iter().zip(rows) {
        assert_eq!(codes(&mut three, *client, 0), replies, "{requests}");
    }
    three.cluster.heal();
    three.cluster.advance(Millis(2000));
    for (client, count) in clients.into_iter().zip(1..) {
        three.cluster.send(client, &arrays("INCR a"));
        assert_eq!(three.heard(client, 10), format!(":{count}"));
    }
}

#[test]
fn a_subscriber_gets_loading() {
    let mut three = cut_off();
    let client = three.library(1, "PSUBSCRIBE a*\nPSUBSCRIBE b*");
    assert_eq!(codes(&mut three, client, REFUSED_MS), "-LOADING -LOADING");
}

#[test]
fn the_cause_stays_in_the_error_and_people_and_tools_keep_its_code() {
    let mut three = cut_off();
    let library = three.library(1, "SET a 1");
    let person = three.wait(1, "SET a 1");
    let tool = three.library(1, "CLIENT SETINFO LIB-NAME quorate-tool\nSET a 1");
    let of_level = three.library(1, "SELECT 1001\nSET a 1");
    let refusal = three.heard(person, REFUSED_MS);
    let cause = refusal.strip_prefix("-NOREPLICAS ").expect("the code for people");
    assert_eq!(three.heard(library, 0), format!("-LOADING {cause}"));
    assert_eq!(three.heard(tool, 0), format!("+OK {refusal}"));
    assert_eq!(codes(&mut three, of_level, 0), "+OK -NOREPLICAS");
    assert!(three.ask(1, "INFO errorstats").contains("errorstat_NOREPLICAS:count=4"));
}

#[test]
fn a_read_behind_a_write_in_doubt_gets_no_loading() {
    for node in [0, 1] {
        holds_but_not_with(Mutant::LoadingBesideWrite, || {
            let mut three = Three::new();
            three.isolate(node);
            let client = three.library(node, "INCR a\nGET a");
            codes(&mut three, client, 3000) == "-INDOUBT -NOREPLICAS"
        });
    }
}

#[test]
fn a_request_behind_a_write_that_has_run_gets_no_loading() {
    holds_but_not_with(Mutant::LoadingBesideWrite, || {
        let mut three = Three::new();
        let client = three.library(1, "INCR a\nDEBUG SLEEP 1\nINCR b");
        three.isolate(1);
        codes(&mut three, client, 4000) == ":1 +OK -NOREPLICAS"
    });
}

#[test]
fn a_write_that_is_queued_behind_loading_does_not_run_when_the_majority_returns() {
    holds_but_not_with(Mutant::WritesAfterLoading, || {
        let mut three = cut_off();
        let client = three.library(1, "INCR a");
        three.cluster.advance(Millis(1700));
        three.cluster.send(client, &arrays("INCR b"));
        three.cluster.advance(Millis(150));
        three.cluster.heal();
        codes(&mut three, client, 2000) == "-LOADING -LOADING" && three.ask(1, "EXISTS b") == ":0"
    });
}

#[test]
fn the_rest_of_a_pipeline_is_refused_after_loading() {
    holds_but_not_with(Mutant::WritesAfterLoading, || {
        let mut three = cut_off();
        let client = three.library(1, "INCR a\nDEBUG SLEEP 3\nINCR b\nMULTI\nINCR b\nEXEC");
        three.cluster.advance(Millis(REFUSED_MS));
        three.cluster.heal();
        let replies = codes(&mut three, client, 4000);
        replies == "-LOADING +OK -LOADING +OK +QUEUED -LOADING"
            && three.ask(1, "EXISTS a b") == ":0"
    });
}

#[test]
fn the_pieces_of_a_long_pipeline_belong_together() {
    let code_after = |piece: &str, pause_ms| {
        let mut three = Three::new();
        let client = three.library(1, piece);
        three.heard(client, 10);
        three.cluster.crash(three.nodes[0]);
        three.cluster.crash(three.nodes[2]);
        three.cluster.advance(Millis(pause_ms));
        three.cluster.send(client, &arrays("INCR b"));
        codes(&mut three, client, 3000)
    };
    let long = ["INCR a"; 300].join("\n");
    holds_but_not_with(Mutant::EndsPipelineAtPiece, || code_after(&long, 500) == "-NOREPLICAS");
    assert_eq!(code_after(&long, 10_000), "-NOREPLICAS");
    assert_eq!(code_after(&["GET a"; 300].join("\n"), 500), "-LOADING");
    assert_eq!(code_after("INCR a", 500), "-LOADING");
}

#[test]
fn a_client_that_repeats_a_long_pipeline_without_a_pause_is_served_in_the_end() {
    let mut three = cut_off();
    let long = ["INCR a"; 300].join("\n");
    let client = three.library(1, &long);
    for attempt in 0.. {
        let replies = codes(&mut three, client, 100);
        if replies.ends_with(":300") {
            break;
        }
        assert!(attempt < 60 && !replies.contains(':'), "{replies}");
        if !replies.is_empty() {
            three.cluster.heal();
            three.cluster.send(client, &arrays(&long));
        }
    }
}

#[test]
fn the_bookkeeping_of_a_worker_ends_with_a_close_and_other_writes_stay_in_doubt() {
    let rows = [
        ("MULTI\nZREM unacked_index tag\nHDEL unacked tag\nEXEC", None),
        ("HSET rq:worker:one last_heartbeat 1\nEXPIRE rq:worker:one 480", None),
        ("MULTI\nHDEL unacked tag\nRPUSH celery task\nEXEC", Some("+QUEUED -INDOUBT")),
        ("HDEL unacked tag\nINCR a", Some("-INDOUBT -INDOUBT")),
        ("SET a 1", Some("-INDOUBT")),
        ("EVAL redis.call('hset',KEYS[1],'other',1) 1 unacked", Some("-INDOUBT")),
    ];
    for node in [0, 1] {
        let mut three = Three::new();
        assert_eq!(three.ask(node, "HSET unacked tag task"), ":1");
        three.isolate(node);
        let clients = rows.map(|(requests, _)| three.library(node, requests));
        three.cluster.advance(Millis(3000));
        for (client, (requests, end)) in clients.into_iter().zip(rows) {
            let replies = codes(&mut three, client, 0);
            assert_eq!(three.cluster.is_closed(client), end.is_none(), "{requests}");
            assert_eq!(replies.contains("INDOUBT"), end.is_some(), "{requests}");
            assert!(replies.ends_with(end.unwrap_or_default()), "{requests}: {replies}");
        }
    }
}

#[test]
fn a_blocking_pop_in_doubt_closes_the_connection_unless_its_pipeline_writes() {
    let end_of = |requests: &str| {
        let mut three = Three::new();
        let client = three.library(1, requests);
        three.isolate(1);
        let replies = codes(&mut three, client, 6000);
        if three.cluster.is_closed(client) { format!("{replies} closed") } else { replies }
    };
    assert_eq!(end_of("BRPOP jobs 0"), " closed");
    assert_eq!(end_of("LLEN jobs\nBLMOVE jobs taken LEFT RIGHT 0\nGET a"), ":0 closed");
    assert_eq!(end_of("CLIENT SETINFO LIB-NAME quorate-tool\nBRPOP jobs 0"), "+OK -INDOUBT");
    assert_eq!(end_of("BRPOP jobs 0\nINCR a"), " closed");
    holds_but_not_with(Mutant::LoadingBesideWrite, || {
        end_of("INCR a\nBRPOP jobs 0") == ":1 -INDOUBT"
    });
}

/// Runs a client that repeats its pipeline after LOADING or a close, while its node is cut off at random times. Returns
/// how many pipelines it has repeated, or `None` if an increment has counted twice.
fn repeat_pipelines(seed: u64) -> Option<usize> {
    const OTHERS: [&str; 5] = ["GET a", "PING", "SCAN 0", "BRPOP jobs 0.3", "DEBUG SLEEP 0.6"];
    let (mut three, mut rng) = (Three::new(), StdRng::seed_from_u64(seed));
    let mut repeats = 0;
    for round in 0..6 {
        // Each increment has a key of its own.
        let keys = Vec::from_iter((0..3).map(|at| format!("n{round}.{at}")));
        let with_other = |key| format!("{}\nINCR {key}", OTHERS[rng.random_range(0..OTHERS.len())]);
        let mut requests = Vec::from_iter(keys.iter().map(with_other)).join("\n");
        if rng.random() {
            requests = format!("INCR {}\n{}", keys[0], requests.splitn(3, '\n').last().unwrap());
        }

        // The outage begins before the pipeline or within it, and ends about when a request is refused.
        let node = rng.random_range(0..3);
        if rng.random() {
            three.isolate(node);
            three.cluster.advance(Millis(rng.random_range(0..1000)));
        }
        let client = three.library(node, &requests);
        three.cluster.advance(Millis(rng.random_range(0..800)));
        three.isolate(node);
        three.cluster.advance(Millis(rng.random_range(1000..3000)));
        three.cluster.heal();

        let replies = codes(&mut three, client, 4000);
        if replies.contains("-LOADING") || three.cluster.is_closed(client) {
            repeats += 1;
            let again = three.library(node, &requests);
            three.heard(again, 2500);
        }
        let counts = three.ask(node, &format!("MGET {}", keys.join(" ")));
        assert!(!counts.starts_with('-'), "{counts}");
        if counts.contains('2') {
            return None;
        }
    }
    Some(repeats)
}

mod slow {
    use super::*;

    #[test]
    fn no_increment_counts_twice_for_a_client_that_repeats_its_pipelines() {
        for bug in [Mutant::LoadingBesideWrite, Mutant::WritesAfterLoading] {
            holds_but_not_with(bug, || {
                (0..8).map(repeat_pipelines).sum::<Option<usize>>().is_some_and(|all| all >= 8)
            });
        }
    }
}
