//! Scripts that a follower runs itself, because they seem to only read.

use crate::three::Three;

const READS: &str = "EVAL \"return redis.call('get', KEYS[1])\" 1 k";
const HIDES_A_WRITE: &str =
    "EVAL \"redis.call('get', KEYS[1]) return redis['call']('incr', KEYS[1])\" 1 k";

#[test]
fn a_script_that_only_reads_needs_a_majority_but_no_disk() {
    let mut three = Three::new();
    assert_eq!(three.ask(1, &format!("SET k old\r\n{READS}")), "+OK old");
    assert_eq!(three.ask(2, "SET k new"), "+OK");
    (0..3).for_each(|node| three.cluster.stall_disk(node, true));
    assert_eq!(three.ask(1, &format!("{READS}\r\nGET k\r\n{READS}")), "new new new");
    (0..3).for_each(|node| three.cluster.stall_disk(node, false));

    three.isolate(1);
    let reader = three.wait(1, READS);
    let reply = three.heard(reader, 5000);
    assert!(reply.starts_with("-NOREPLICAS"), "{reply}");
}

#[test]
fn a_script_that_writes_after_all_takes_effect_once_and_in_order() {
    let mut three = Three::new();
    assert_eq!(three.ask(0, "SET k 1"), "+OK");
    assert_eq!(three.ask(1, &format!("{READS}\r\n{HIDES_A_WRITE}\r\n{READS}")), "1 :2 2");
    assert_eq!(three.ask(2, "GET k"), "2");
}

#[test]
fn a_script_that_hides_a_command_without_keys_runs_at_the_leader() {
    let script = "EVAL \"redis.call('get', KEYS[1]) return #redis['call']('time')\" 1 k";
    let mut three = Three::new();
    assert_eq!(three.ask(1, &format!("SET k 1\r\n{script}")), "+OK :2");
    assert_eq!(three.ask(1, script), ":2");
    // A script's commands are counted where it runs.
    let counts = [0, 1].map(|node| three.ask(node, "INFO commandstats"));
    assert!(counts[0].contains("cmdstat_time:calls=2,"), "{}", counts[0]);
    assert!(!counts[1].contains("cmdstat_time"), "{}", counts[1]);
}
