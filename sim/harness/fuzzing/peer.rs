//! Fuzzes the frames between members. Decoded frames must encode to the same bytes, and nothing that a peer sends may
//! break a node.

use crate::MemoryLog;
use base::{
    limits::{Limits, Timing},
    members::{Configuration, Members},
    protocol::Protocol,
    record::NodeId,
    time::{Instant, Now},
};
use node::{
    Access, Addresses, LinkId, Node, NodeConfig, Origin,
    turn::{Transport, finish_turn},
    wire::{
        self, FRAME_SIZE_MAX, Frame, FrameStep, Hello, PEER_BYTE, PROTOCOL, Watermark, Welcome,
    },
};

/// Runs one input. Its first byte chooses how the rest is used.
pub fn peer(data: &[u8]) {
    let Some((mode, rest)) = data.split_first() else { return };
    round_trip(rest);
    let (mut node, mut disk) = (node(), MemoryLog::default());
    let now = Now { mono: Instant::ZERO, wall_ms: 1_000 };
    let link = LinkId(0);
    let dialed = mode & 1 == 1;
    node.handle_open(
        now,
        link,
        if dialed { Origin::Dialed(NodeId(1)) } else { Origin::Accepted(Addresses::UNKNOWN) },
    );
    let mut input = Vec::new();
    if !dialed {
        input.push(PEER_BYTE);
    }
    if mode & 2 == 2 {
        append_handshake(&node, dialed, &mut input);
    }
    input.extend_from_slice(rest);
    for piece in input.chunks(usize::from(mode >> 2) + 1) {
        node.handle_bytes(now, link, piece);
        finish_turn(&mut node, now, &mut NullTransport, &mut disk);
        disk.work(&mut node, now);
        finish_turn(&mut node, now, &mut NullTransport, &mut disk);
        assert!(node.wants_read(link) || node.poll_dirty().is_none());
    }
    node.databases().check();
}

fn round_trip(mut bytes: &[u8]) {
    while let FrameStep::Complete { frame, consumed } = Frame::next(bytes, FRAME_SIZE_MAX) {
        let mut again = Vec::new();
        frame.encode(&mut again);
        assert_eq!(again, bytes[..consumed]);
        list_round_trip(frame);
        bytes = &bytes[consumed..];
    }
}

/// Checks that the items of a frame's list, up to the first malformed one, encode to a prefix of that list.
fn list_round_trip(frame: Frame<'_>) {
    let mut again = Vec::new();
    let out = &mut again;
    let list = match frame {
        Frame::Answers { entries, .. } => {
            let read = wire::states(entries).flatten();
            read.for_each(|(version, accepted)| wire::push_state(out, version, accepted));
            entries
        }
        Frame::Query { keys, .. } | Frame::QueryFull { keys, .. } => {
            wire::keys(keys).flatten().for_each(|key| wire::push_key(out, key));
            keys
        }
        Frame::Watermark(Watermark { row, .. }) => {
            let read = wire::applied_clocks(row).flatten();
            read.for_each(|(incarnation, hlc)| wire::push_applied_clock(out, incarnation, hlc));
            row
        }
        Frame::DisasterStart { directory_ids, .. } | Frame::Formation { directory_ids } => {
            wire::directory_ids(directory_ids)
                .flatten()
                .for_each(|directory_id| wire::push_directory_id(out, directory_id));
            directory_ids
        }
        Frame::FullAnswers { records, .. } => {
            wire::records(records).flatten().for_each(|record| wire::push_record(out, record));
            records
        }
        Frame::Offer { entries, .. } => {
            let read = wire::offers(entries).flatten();
            read.for_each(|(version, key)| wire::push_offer(out, version, key));
            entries
        }
        Frame::Configuration { configuration } | Frame::Joined { configuration, .. } => {
            out.extend(Configuration::decode(configuration).iter().flat_map(Configuration::encode));
            configuration
        }
        _ => &[],
    };
    assert!(list.starts_with(&again));
}

pub(super) fn node() -> Node {
    let members = Members::form("localhost:9000", &["localhost:9001".to_owned()]);
    let members = members.expect("two names");
    let (limits, timing) = (Limits::DEFAULT, Timing::DEFAULT);
    let config = NodeConfig {
        members,
        incarnation: 5,
        protocol: Protocol::NEWEST,
        slots: 8,
        limits,
        timing,
        access: Access::default(),
        synced: true,
        seed: 3,
    };
    Node::new(config, Now::default())
}

/// Appends the handshake frames of a well-behaved peer to `input`.
fn append_handshake(node: &Node, dialed: bool, input: &mut Vec<u8>) {
    if dialed {
        let (incarnation, generation, pos, wall_ms) = (9, 0, 0, 1_000);
        let (directory_id, formed) = (8, true);
        let welcome =
            Welcome { incarnation, generation, pos, wall_ms, directory_id, formed, logged: (0, 0) };
        return Frame::Welcome(welcome).encode(input);
    }
    let hello = Hello {
        protocol: PROTOCOL,
        cluster: node.members().cluster_id(),
        slots: 8,
        from: NodeId(1),
        to: NodeId(0),
        incarnation: 9,
        directory_id: 8,
        formed: true,
        members: b"",
    };
    Frame::Hello(hello).encode(input);
    Frame::Begin { generation: 1, pos: 0 }.encode(input);
}

/// A transport that accepts and discards everything.
pub(super) struct NullTransport;

impl Transport for NullTransport {
    fn dial(&mut self, _peer: NodeId) {}

    fn send(&mut self, _link: LinkId, bytes: &[u8]) -> usize {
        bytes.len()
    }

    fn close(&mut self, _link: LinkId) {}
}
