//! Failures while a member has one long turn after the other, and what operators can do about a busy leader.

use std::cell::Cell;

use base::time::Millis;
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
    let leader = three.cluster.freeze(three.nodes[0]);
    let task = Task {
        turn: 1,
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
