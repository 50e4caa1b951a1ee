//! A stop or a change of role hands out no more jobs, and lets workers record the ones that they have.

use base::{probe::Mutant, time::Millis};

use crate::three::{Three, arrays, holds_but_not_with};

fn say(three: &mut Three, client: usize, requests: &str) -> String {
    three.cluster.send(client, &arrays(requests));
    three.heard(client, 10)
}

/// Advances the time until a node has drained, and returns how many milliseconds that took, in steps of 10.
fn drain(three: &mut Three, node: usize) -> u64 {
    for ms in (0..5000).step_by(10) {
        if three.cluster.drive(three.nodes[node]).is_none_or(|(node, _)| node.is_drained()) {
            return ms;
        }
        three.cluster.advance(Millis(10));
    }
    panic!("the node does not stop");
}

#[test]
fn a_worker_records_its_job_on_a_new_connection_while_its_node_stops() {
    for (node, pop) in [(0, "BRPOP jobs 0"), (1, "BRPOP jobs 0"), (1, "RPOP jobs")] {
        holds_but_not_with(Mutant::ClosesWithoutWindDown, || {
            let mut three = Three::new();
            assert_eq!(three.ask(2, "LPUSH jobs a b"), ":2");
            let worker = three.library(node, pop);
            assert!(three.heard(worker, 10).ends_with('a'));
            three.cluster.shut_down(three.nodes[node]);
            three.cluster.advance(Millis(500));
            let records = three.library(node, "HSET taken a 1");
            let is_recorded = three.heard(records, 10) == ":1";

            // The next pop gets no job and no reply, and nor does a request behind it.
            assert_eq!(say(&mut three, worker, pop) + &say(&mut three, worker, "PING"), "");
            assert!(drain(&mut three, node) <= 500);
            assert_eq!(three.ask(2, "LRANGE jobs 0 -1"), "b");
            is_recorded
        });
    }
}

#[test]
fn a_blocked_pop_is_withdrawn_and_its_connection_stays_until_the_others_close() {
    for node in [0, 1] {
        let mut three = Three::new();
        let worker = three.library(node, "BLMOVE jobs taken LEFT RIGHT 0");
        let subscriber = three.library(node, "SUBSCRIBE news");
        three.cluster.shut_down(three.nodes[node]);
        three.cluster.advance(Millis(200));
        assert_eq!(three.ask(2, "LPUSH jobs a"), ":1");
        assert_eq!(say(&mut three, worker, "PING") + &three.heard(worker, 700), "");
        assert!(!three.cluster.is_closed(worker) && !three.cluster.is_closed(subscriber));
        assert!(drain(&mut three, node) <= 100);
        three.cluster.settle();
        assert!(three.cluster.is_closed(worker) && three.cluster.is_closed(subscriber));
        assert_eq!(three.ask(2, "LLEN jobs"), ":1");
    }
}

#[test]
fn scripts_run_until_shortly_before_the_close() {
    let (mut three, script) = (Three::new(), "EVAL return(redis.call('incr',KEYS[1])) 1 n");
    let client = three.library(1, script);
    assert_eq!(three.heard(client, 10), ":1");
    three.cluster.shut_down(three.nodes[1]);
    three.cluster.advance(Millis(700));
    assert_eq!(say(&mut three, client, script), ":2");
    three.cluster.advance(Millis(100));
    assert_eq!(say(&mut three, client, "INCR n"), ":3");
    assert_eq!(say(&mut three, client, script), "");
}

#[test]
fn a_pop_behind_a_write_is_not_held_because_the_client_would_repeat_both() {
    let mut three = Three::new();
    let worker = three.library(1, "RPOP jobs");
    three.heard(worker, 10);
    three.cluster.shut_down(three.nodes[1]);
    three.cluster.advance(Millis(900));
    assert_eq!(say(&mut three, worker, "LPUSH jobs a\nRPOP jobs"), ":1 a");
    // The worker gets its time for that job too.
    three.cluster.advance(Millis(200));
    assert_eq!(say(&mut three, worker, "HSET taken a 1"), ":1");
}

#[test]
fn a_node_stops_at_once_without_workers_and_within_three_seconds_without_a_majority() {
    let mut three = Three::new();
    let former_worker = three.library(1, "RPOP jobs");
    three.heard(former_worker, 1100);
    assert_eq!(say(&mut three, former_worker, "INCR n"), ":1");
    three.cluster.shut_down(three.nodes[1]);
    assert!(drain(&mut three, 1) <= 50);

    let mut three = Three::new();
    three.library(1, "BRPOP jobs 0");
    three.isolate(1);
    three.cluster.shut_down(three.nodes[1]);
    assert!(drain(&mut three, 1) < 3000);
}

/// Moves the leadership while a worker at `node` takes `pause_ms` to record each job. Returns whether it records all.
fn records_through_transfer(node: usize, pause_ms: u64) -> bool {
    let mut three = Three::new();
    three.ask(2, &format!("LPUSH jobs {}", ["job"; 200].join(" ")));
    let [pops, records] = [(); 2].map(|()| three.library(node, "ROLE"));
    three.heard(pops, 10);
    three.heard(records, 0);
    three.library(2, &format!("FAILOVER TO 127.0.0.1 {}", 9000 + three.nodes[1]));

    let mut recorded = 0;
    while say(&mut three, pops, "BRPOP jobs 0") == "jobs job" {
        three.cluster.advance(Millis(pause_ms));
        recorded += usize::from(say(&mut three, records, "INCR taken").starts_with(':'));
    }
    three.cluster.advance(Millis(300));
    assert!(three.cluster.is_closed(pops) && three.cluster.is_closed(records));
    three.ask(2, "LLEN jobs") == format!(":{}", 200 - recorded)
}

#[test]
fn a_change_of_role_closes_no_worker_that_has_just_taken_a_job() {
    // The former leader and the new one both close the clients that have asked for the role.
    for node in [0, 1] {
        holds_but_not_with(Mutant::ClosesWithoutWindDown, || {
            [70, 200].into_iter().all(|pause_ms| records_through_transfer(node, pause_ms))
        });
    }
}
