//! The only member of a cluster continues after a repair that has lost its log.

use base::{record::Version, time::Millis};
use harness::cluster::{Cluster, Setup};

/// Writes a key, and returns the term and the version of that write.
fn write(cluster: &mut Cluster) -> (u64, Version) {
    cluster.wake(0);
    cluster.advance(Millis(2000));
    let client = cluster.connect(0);
    assert_eq!(cluster.ask(client, b"SET a 1\n"), b"OK\n");
    let node = cluster.node(0).expect("it is up");
    (node.raft().term().0, node.tables().version())
}

#[test]
fn terms_and_versions_rise_after_the_only_member_has_lost_its_log() {
    let mut cluster = Cluster::new(Setup { nodes: 1, ..Setup::default() });
    cluster.mark_disk(0);
    write(&mut cluster);
    cluster.lose_power(0);
    cluster.restart(0);
    let before = write(&mut cluster);

    cluster.crash(0);
    cluster.lose_tail(0);
    cluster.restart(0);
    let repaired = write(&mut cluster);
    assert!(repaired.0 > before.0 && repaired.1 > before.1, "{before:?}, then {repaired:?}");

    cluster.crash(0);
    cluster.restart(0);
    let later = write(&mut cluster);
    assert!(later.0 > repaired.0 && later.1 > repaired.1, "{repaired:?}, then {later:?}");
}
