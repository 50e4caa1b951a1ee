//! Requests that arrive while earlier ones of their connection are under way (L8).

use base::time::Millis;
use harness::cluster::{Cluster, Setup};

/// The replies to two reads at a follower. Between them a write is acknowledged, while the read index of the first one
/// is on its way.
fn reads_around_a_write() -> String {
    let mut cluster = Cluster::new(Setup { nodes: 3, ..Setup::default() });
    cluster.advance(Millis(3000));
    let leader = cluster.leader().expect("one was elected");
    let follower = (leader + 1) % 3;
    let (writer, reader) = (cluster.connect(leader), cluster.connect(follower));
    assert_eq!(cluster.ask(writer, b"SET k old\n"), b"OK\n");
    cluster.advance(Millis(100));

    cluster.stall(leader, follower);
    assert_eq!(cluster.ask(reader, b"GET k\n"), b"");
    assert_eq!(cluster.ask(writer, b"SET k new\n"), b"OK\n");
    assert_eq!(cluster.ask(reader, b"GET k\n"), b"");
    cluster.heal();
    cluster.advance(Millis(100));
    String::from_utf8(cluster.take_received(reader)).expect("text")
}

#[test]
fn a_later_read_has_a_read_index_of_its_own() {
    assert_eq!(reads_around_a_write(), "old\nnew\n");
}
