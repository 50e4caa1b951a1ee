//! Reads while a stuck disk keeps a forwarded write from being committed (L16).

use crate::three::Three;

#[test]
fn a_follower_with_a_stuck_disk_serves_reads_while_its_forwarded_write_waits() {
    let mut three = Three::new();
    assert_eq!(three.ask(1, "SET k old"), "+OK");
    three.cluster.crash(three.nodes[2]);
    three.cluster.stall_disk(three.nodes[1], true);
    let writer = three.wait(1, "SET k new");
    for _ in 0..3 {
        assert_eq!(three.heard(writer, 100), "");
        assert_eq!(three.ask(1, "GET k"), "old");
    }
    three.cluster.stall_disk(three.nodes[1], false);
    assert_eq!(three.heard(writer, 100), "+OK");
    assert_eq!(three.ask(1, "GET k"), "new");
}

#[test]
fn the_other_follower_serves_reads_after_the_forwarding_one_has_died() {
    let mut three = Three::new();
    assert_eq!(three.ask(1, "SET k old"), "+OK");
    (1..3).for_each(|node| three.cluster.stall_disk(three.nodes[node], true));
    let writer = three.wait(1, "SET k new");
    assert_eq!(three.heard(writer, 10), "");
    three.cluster.crash(three.nodes[1]);

    // The leader can't know that the dead follower has not acknowledged the write.
    let reader = three.wait(2, "GET k");
    assert_eq!(three.heard(reader, 100), "");
    three.cluster.stall_disk(three.nodes[2], false);
    assert_eq!(three.heard(reader, 100), "new");
}
