//! A disk that is slower than the clients: requests wait with their clients, and no batch grows far
//! above its limit.

use std::collections::BTreeMap;

use base::{
    limits::{Limits, Timing},
    members::Members,
    protocol::Protocol,
    record::NodeId,
    time::{Instant, Now},
};
use log::Batch;
use node::{
    Access, Addresses, Append, CheckpointPart, LinkId, Node, NodeConfig, Origin,
    turn::{Appended, Storage, Transport, finish_turn},
};

const NOW: Now = Now { mono: Instant::ZERO, wall_ms: 1_700_000_000_000 };
const CLIENTS: u32 = 20;
const GATHERED_MAX: usize = 1000;
/// The size of the values that clients write. A record takes some more bytes in the log.
const VALUE: usize = 400;
const RECORD_MAX: usize = VALUE + 100;

/// Collects the output of the node, by link.
#[derive(Default)]
struct Wires(BTreeMap<u32, Vec<u8>>);

impl Transport for Wires {
    fn dial(&mut self, _peer: NodeId) {}

    fn send(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        self.0.entry(link.0).or_default().extend(bytes);
        bytes.len()
    }

    fn close(&mut self, _link: LinkId) {}
}

/// Keeps a batch until it is told to finish it.
#[derive(Default)]
struct SlowDisk {
    at_work: Option<Batch>,
    sizes: Vec<usize>,
}

impl Storage for SlowDisk {
    fn is_idle(&self) -> bool {
        self.at_work.is_none()
    }

    fn append(&mut self, append: Append<'_>) -> Appended {
        self.at_work = Some(append.batch);
        self.sizes.push(append.entries.len());
        append.entries.clear();
        Appended::UnderWay
    }

    fn has_checkpoint_room(&self) -> bool {
        false
    }

    fn write_checkpoint(&mut self, _part: CheckpointPart<'_>) {}

    fn set_recovered(&mut self) {}
}

struct Fixture {
    node: Node,
    wires: Wires,
    disk: SlowDisk,
}

impl Fixture {
    fn new() -> Self {
        let limits = Limits { output_pause: 50, log_gathered_max: GATHERED_MAX, ..Limits::DEFAULT };
        let (members, timing) = (Members::single(9000), Timing::DEFAULT);
        let config = NodeConfig {
            members,
            incarnation: 1,
            protocol: Protocol::NEWEST,
            slots: 8,
            limits,
            timing,
            access: Access::default(),
            synced: true,
            seed: 1,
        };
        let node = Node::new(config, NOW);
        let mut fixture = Self { node, wires: Wires::default(), disk: SlowDisk::default() };
        for client in 0..=CLIENTS {
            fixture.node.handle_open(NOW, LinkId(client), Origin::Accepted(Addresses::UNKNOWN));
        }
        fixture
    }

    fn send(&mut self, client: u32, request: &str) {
        let link = LinkId(client);
        assert!(self.node.wants_read(link), "client {client} may not ask now");
        self.node.handle_bytes(NOW, link, request.as_bytes());
        self.turn();
    }

    fn turn(&mut self) {
        finish_turn(&mut self.node, NOW, &mut self.wires, &mut self.disk);
    }

    /// Runs the node until it needs time or the disk.
    fn settle(&mut self) {
        for _ in 0..1000 {
            if self.node.poll_timeout().is_none_or(|due| due > NOW.mono) {
                return;
            }
            self.node.handle_timeout(NOW);
            self.turn();
        }
        panic!("the node does not come to rest");
    }

    fn work(&mut self) {
        if let Some(batch) = self.disk.at_work.take() {
            self.node.handle_durable(NOW, batch);
            self.turn();
        }
    }
}

#[test]
fn waiting_clients_continue_only_as_fast_as_the_disk() {
    let value = "v".repeat(VALUE);
    let mut fixture = Fixture::new();
    for client in 0..=CLIENTS {
        fixture.send(client, "SELECT 1002\n");
    }
    fixture.send(CLIENTS, &format!("SET large {value}\n"));
    fixture.work();
    fixture.send(CLIENTS, "SET first 1\n");
    // Each client reads more than it is sent at a time, so it could always send its next write.
    for client in 0..CLIENTS {
        fixture.send(client, &format!("GET large\nSET k{client} {value}\n"));
    }
    fixture.send(CLIENTS, &format!("SET filler {}\n", "f".repeat(GATHERED_MAX)));
    fixture.settle();
    assert!(!fixture.node.wants_read(LinkId(CLIENTS)), "the log is full");
    while !fixture.disk.is_idle() {
        fixture.work();
        fixture.settle();
    }
    let (sizes, most) = (&fixture.disk.sizes, GATHERED_MAX + RECORD_MAX);
    assert!(sizes.iter().all(|size| *size < most), "batches of {sizes:?} bytes");
    for client in 0..CLIENTS {
        assert!(fixture.wires.0[&client].ends_with(b"\nOK\n"), "client {client} has no answer");
    }
}
