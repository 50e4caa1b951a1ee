//! Fuzzes the messages between shards. Nothing that the forwarding node or the serving node sends may break the other.

use crate::cluster::{Cluster, Setup};
use base::time::Millis;

/// Runs one input. Its first byte chooses the sender and the link. Of the two links from one node to the other, one
/// carries its requests and one its responses.
pub fn shard(data: &[u8]) {
    let Some((mode, messages)) = data.split_first() else { return };
    let mut cluster = Cluster::new(Setup { nodes: 1, clusters: 2, slots: 4, ..Setup::default() });
    let client = cluster.connect(0);
    cluster.advance(Millis(100));
    cluster.send(client, b"MSET a 1 b 2 c 3 d 4\nSHARDS ADD localhost:9001\n");
    cluster.advance(Millis(1000));
    assert_eq!(cluster.take_received(client), b"OK\n1\n");
    cluster.send(client, b"INCR a\nINCR b\nMGET a b c d\n");
    let from = usize::from(mode & 1);
    cluster.forge((from, 1 - from), usize::from(mode >> 1 & 1), messages);
    cluster.advance(Millis(2000));
    (0..cluster.len())
        .filter_map(|node| cluster.node(node))
        .for_each(|node| node.databases().check());
}
