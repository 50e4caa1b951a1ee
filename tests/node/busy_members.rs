//! Failures while a member has one long turn after the other, and what operators can do about a busy leader.

use std::cell::Cell;

use base::{running::Running, time::Millis};
use harness::cluster::{FIRST_CLUSTER_PORT, Setup};
use node::{Busy, Task};

use crate::three::Three;

/// Lets a node have long turns for three seconds, with short pauses between them.
fn run_slow_reads(three: &mut Three, node: usize) {
    for _ in 0..15 {
        three.be_busy(&[node], Millis(180));
        three.cluster.advance(Millis(20));
    }
}

#[test]
fn slow_reads_at_a_follower_do_not_prevent_a_failover() {
    let mut three = Three::new();
    three.cluster.freeze(three.nodes[0]);
    let client = three.wait(2, "INCR n");
    run_slow_reads(&mut three, 1);
    assert_eq!(three.heard(client, 0), ":1");
}

#[test]
fn a_cut_off_leader_with_slow_reads_steps_down_and_fails_its_requests() {
    let mut three = Three::new();
    three.isolate(0);
    let client = three.wait(0, "INCR n");
    run_slow_reads(&mut three, 0);
    assert_eq!(three.raft(0).leads(), None);
    assert!(three.heard(client, 0).starts_with("-INDOUBT"));
}

#[test]
fn followers_report_a_busy_leader_and_accept_a_kill_only_while_its_script_runs() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, "ACL SETUSER viewer on >pw +status"), "+OK");
    let leader = three.cluster.freeze(three.nodes[0]);
    let task = Task {
        turn: 1,
        has_resigned: false,
        script: Some(1),
        command: Some("evalsha"),
        client: "10.0.0.9:7".parse().ok(),
    };
    let frame = Busy { task: Some(task), ..leader.as_ref().expect("it runs").busy_frame() };
    for _ in 0..40 {
        three.cluster.advance(Millis(90));
        three.tell_busy(&frame);
    }
    let status = three.ask(1, "STATUS");
    assert!(status.contains("busy for 3 s with EVALSHA from 10.0.0.9:7"), "{status}");
    let limited = three.ask(1, "AUTH viewer pw\r\nSTATUS");
    assert!(limited.contains("with EVALSHA, and") && !limited.contains("10.0.0.9"), "{limited}");
    assert_eq!(three.ask(1, "SCRIPT KILL"), "+OK");
    three.cluster.thaw(three.nodes[0], leader);
    let (leader, now) = three.cluster.drive(three.nodes[0]).expect("it runs");
    leader.handle_long_turn(now);
    three.cluster.advance(Millis(10));
    assert!(three.ask(1, "FUNCTION KILL").starts_with("-NOTBUSY"));
    assert!(!three.ask(1, "STATUS").contains("busy for"));
}

#[test]
fn a_follower_does_not_repeat_a_read_that_has_timed_out_at_the_leader() {
    thread_local!(static NANOS: Cell<u64> = const { Cell::new(0) });
    let mut three = Three::new();
    let (leader, _) = three.cluster.drive(three.nodes[0]).expect("it runs");
    leader.set_clock(Some(|| NANOS.replace(NANOS.get() + 40_000_000_000)));
    let replies = three.ask(1, "INCR n\r\nEVAL_RO \"for n = 1, 3e4 do end return 7\" 1 n");
    assert!(replies.contains("script-timeout"), "{replies}");
}

#[test]
fn a_leader_that_has_resigned_is_replaced_and_its_script_can_still_be_killed() {
    let mut three = Three::new();
    let leader = three.cluster.freeze(three.nodes[0]).expect("it runs");
    let task = Task { script: Some(1), has_resigned: true, ..Task::default() };
    for _ in 0..30 {
        three.cluster.advance(Millis(90));
        three.tell_busy(&Busy { task: Some(task), ..leader.busy_frame() });
    }
    assert_eq!(three.ask(1, "INCR n\r\nSCRIPT KILL"), ":1 +OK");
    three.cluster.advance(Millis(500));
    assert!(three.ask(1, "SCRIPT KILL").starts_with("-NOTBUSY"));
}

const SLOW_SCRIPT: &str = "EVAL \"redis.call('incr', KEYS[1]) for n = 1, 3e4 do end\" 1 n";

/// Makes each script at the first leader get killed, or else time out.
fn stop_scripts(three: &mut Three, kills: bool) {
    thread_local! {
        static RUNNING: &'static Running = Box::leak(Box::default());
        static NANOS: Cell<u64> = const { Cell::new(0) };
    }
    let (leader, _) = three.cluster.drive(three.nodes[0]).expect("it runs");
    leader.set_running(Some(RUNNING.with(|running| *running)));
    if kills {
        leader.set_clock(Some(|| {
            RUNNING.with(|running| running.kill(running.script().unwrap_or(0)));
            0
        }));
    } else {
        leader.set_clock(Some(|| NANOS.replace(NANOS.get() + 40_000_000_000)));
    }
}

#[test]
fn a_killed_script_may_be_sent_again_at_once() {
    let mut three = Three::new();
    stop_scripts(&mut three, true);
    for node in [0, 0, 1] {
        let reply = three.ask(node, SLOW_SCRIPT);
        assert!(reply.starts_with("-ERR Script killed"), "{reply}");
    }
}

#[test]
fn a_replaced_leader_does_not_pass_a_stopped_script_to_its_successor() {
    for (kills, before) in [(true, ""), (false, ""), (true, "INCR n\r\n")] {
        let mut three = Three::new();
        stop_scripts(&mut three, kills);
        three.isolate(0);
        let client = three.wait(0, &format!("{before}{SLOW_SCRIPT}"));
        three.cluster.advance(Millis(800));
        three.cluster.heal();
        let reply = three.heard(client, 2000);
        assert!(reply.contains("not sent to the next leader"), "{kills} {before}: {reply}");
        assert_eq!(three.say(client, "INCR n"), ":1");
    }
}

/// Requests that ask all members, with a part of their reply if one does not answer.
const QUESTIONS: [(&str, &str); 3] = [
    ("CLIENT PAUSE 10 WRITE", "INDOUBT"),
    ("CLIENT KILL ADDR 10.0.0.9 SCOPE CLUSTER", "INDOUBT"),
    ("REPLICAS k", "unreachable"),
];

#[test]
fn slow_reads_do_not_prolong_the_wait_for_an_answer_that_is_lost() {
    for (request, expected) in QUESTIONS {
        for (slow, restarts) in [(0, false), (1, false), (0, true)] {
            let mut three = Three::new();
            assert_eq!(three.ask(0, "SET k v"), "+OK");
            three.isolate(2);
            let client = three.wait(0, request);
            if restarts {
                three.cluster.advance(Millis(10));
                three.restart(2);
                three.cluster.heal();
            }
            (0..2).for_each(|_| run_slow_reads(&mut three, slow));
            let reply = three.heard(client, 0);
            assert!(reply.contains(expected), "{request}, {slow}, {restarts}: {reply}");
        }
    }
}

#[test]
fn the_answer_of_a_busy_member_is_awaited() {
    for (request, unexpected) in QUESTIONS {
        let mut three = Three::new();
        let client = three.client(0, "SET k v", "+OK");
        three.cluster.send(client, format!("{request}\r\n").as_bytes());
        three.be_busy(&[2], Millis(5000));
        let reply = three.heard(client, 10);
        assert!(!reply.is_empty() && !reply.contains(unexpected), "{request}: {reply}");
    }
}

#[test]
fn a_cut_off_node_with_slow_reads_sends_its_cluster_clients_away() {
    let mut three = Three::on(Setup { has_cluster_ports: true, ..Setup::default() });
    let node = three.nodes[0];
    let client = three.cluster.connect_to_port(node, FIRST_CLUSTER_PORT + node);
    assert_eq!(three.say(client, "GET k"), "$-1");
    three.isolate(0);
    (0..2).for_each(|_| run_slow_reads(&mut three, 0));
    assert!(three.cluster.is_closed(client));
}
