//! More requests than a node can hold at a time. The rest waits, with its client or its node, and
//! is answered in the end, or the client is closed.

use base::{limits::Limits, time::Millis};
use harness::cluster::{Cluster, Setup};

const SLOTS: u32 = 16;

/// A cluster, and its nodes with the leader first.
fn cluster(limits: Limits, piece: usize) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::new(Setup { limits, piece, slots: SLOTS, ..Setup::default() });
    cluster.advance(Millis(1000));
    let leader = cluster.leader().expect("one was elected");
    (cluster, [0, 1, 2].map(|at| (leader + at) % 3))
}

fn under_way(cluster: &Cluster, node: usize) -> (usize, usize) {
    cluster.node(node).expect("it is up").under_way()
}

#[test]
fn a_client_is_not_read_while_too_many_operations_are_in_progress() {
    let limits = Limits { requests_max: 10, ..Limits::DEFAULT };
    let (mut cluster, _) = cluster(limits, 64);
    cluster.stall_disk(1, true);
    cluster.stall_disk(2, true);
    let client = cluster.connect(0);
    assert_eq!(cluster.ask(client, b"SELECT 1001\n"), b"OK\n");
    let requests: String = (0..100).map(|n| format!("SET key{n} {n}\n")).collect();
    cluster.send(client, requests.as_bytes());
    cluster.settle();
    let (count, _) = under_way(&cluster, 0);
    // The last piece may exceed the limit.
    assert!((11..=16).contains(&count), "{count} operations");
    assert_eq!(cluster.take_received(client), b"");
    cluster.stall_disk(1, false);
    cluster.stall_disk(2, false);
    cluster.advance(Millis(100));
    assert_eq!(cluster.take_received(client), b"OK\n".repeat(100));
    assert_eq!(under_way(&cluster, 0), (0, 0));
}

#[test]
fn a_client_is_not_read_while_its_strong_requests_hold_too_many_bytes() {
    for asked in 0..2 {
        let (mut cluster, nodes) =
            cluster(Limits { requests_size_max: 1000, ..Limits::DEFAULT }, 64);
        (0..3).for_each(|node| cluster.stall_disk(node, true));
        let client = cluster.connect(nodes[asked]);
        let requests: String = (0..1000).map(|n| format!("SET key{n} {n}\n")).collect();
        assert_eq!(cluster.ask(client, requests.as_bytes()), b"");
        let (_, size) = under_way(&cluster, nodes[asked]);
        assert!((1000..3000).contains(&size), "{size} bytes");
        (0..3).for_each(|node| cluster.stall_disk(node, false));
        cluster.advance(Millis(100));
        assert_eq!(cluster.take_received(client), b"OK\n".repeat(1000));
        assert_eq!(under_way(&cluster, nodes[asked]), (0, 0));
    }
}

/// The node reads all requests of both clients at once, so only the leader itself can hold them
/// back.
#[test]
fn a_leader_limits_the_bytes_of_own_and_forwarded_requests() {
    const VALUE: usize = 10_000;
    let limits =
        Limits { requests_size_max: 3 * VALUE, output_pause: 3 * VALUE, ..Limits::DEFAULT };
    let (mut cluster, [leader, b, c]) = cluster(limits, usize::MAX);
    let key = "k";
    let writer = cluster.connect(leader);
    let set = format!("SET {key} {}\n", "v".repeat(VALUE));
    assert_eq!(cluster.ask(writer, set.as_bytes()), b"OK\n");
    let clients = [cluster.connect(leader), cluster.connect(b)];
    // No member confirms the leader.
    cluster.stall(b, leader);
    cluster.stall(c, leader);
    let gets = format!("GET {key}\n").repeat(50);
    cluster.send(clients[0], gets.as_bytes());
    cluster.settle();
    let (count, size) = under_way(&cluster, leader);
    assert_eq!(count, 1, "the requests of a client count as one");
    assert!(size <= 4 * VALUE + 50 * 100, "{size} bytes");
    cluster.heal();
    cluster.send(clients[1], gets.as_bytes());
    cluster.advance(Millis(2000));
    for client in clients {
        let received = cluster.take_received(client);
        assert_eq!(received.len(), 50 * (VALUE + 1), "{}", received.escape_ascii());
    }
    assert_eq!(under_way(&cluster, leader), (0, 0));
}

#[test]
fn a_client_with_more_replies_than_all_buffers_may_hold_is_closed() {
    const VALUE: usize = 10_000;
    let limits = Limits { buffers_total: 40 * VALUE, output_pause: 1 << 30, ..Limits::DEFAULT };
    for db in [0, 1002] {
        let (mut cluster, [leader, ..]) = cluster(limits, usize::MAX);
        let client = cluster.connect(leader);
        let set = format!("SELECT {db}\nSET big {}\n", "v".repeat(VALUE));
        assert_eq!(cluster.ask(client, set.as_bytes()), b"OK\nOK\n");
        (0..3).for_each(|node| cluster.stall_disk(node, true));
        // No reply gets past the first one.
        cluster.ask(client, format!("SET other 1\n{}", "GET big\n".repeat(10)).as_bytes());
        assert!(!cluster.is_closed(client));
        cluster.ask(client, "GET big\n".repeat(50).as_bytes());
        if db == 0 {
            // These reads begin when the write is committed.
            (0..3).for_each(|node| cluster.stall_disk(node, false));
            cluster.settle();
        }
        assert!(cluster.is_closed(client), "database {db}");
        assert_eq!(cluster.node(leader).expect("it is up").client_buffers(), 0);
    }
}
