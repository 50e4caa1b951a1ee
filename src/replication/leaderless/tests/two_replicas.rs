//! Two replicas exchange records through streams and repair passes, without a node.

use base::{
    limits::{Limits, Timing},
    members::{Members, Votes},
    record::{Db, NodeId},
    time::{Instant, Now},
};
use data::store::Store;
use log::GroupCommit;
use net::wire::{FRAME_SIZE_MAX, Frame, FrameStep, Welcome};
use quorate_leaderless::{
    Connectivity, GarbageCollector, PeerError, Quorum, Replica, Requester, Route,
};

const NOW: Now = Now { mono: Instant::ZERO, wall_ms: 1000 };
const DB: Db = Db::EVENTUAL;
const SENDER: NodeId = NodeId(0);
const RECEIVER: NodeId = NodeId(1);

#[derive(Clone, Copy)]
struct Nobody;

impl Requester for Nobody {
    fn deletes_only_volatile(&self) -> bool {
        false
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

struct Member {
    replica: Replica,
    group_commit: GroupCommit,
    quorum: Quorum<Nobody>,
    gc: GarbageCollector,
    peer: NodeId,
}

impl Member {
    fn new(own: &str, other: &str) -> Self {
        let members = Members::form(own, &[other.to_owned()]).expect("valid");
        let (limits, timing) = (Limits::DEFAULT, Timing::DEFAULT);
        let mut replica = Replica::new(Store::new(4, 1, 2), &members, 7, limits, timing, NOW);
        let peers: Votes = members.peers().collect();
        replica.set_connectivity(Connectivity {
            live: peers,
            inbound: peers,
            voting: peers,
            votes: true,
        });
        let (quorum, peer) =
            (Quorum::new(&members, limits, timing), members.peers().next().expect("a peer"));
        let group_commit = GroupCommit::new(Limits::DEFAULT.batch_keys_bits);
        Self { replica, group_commit, quorum, gc: GarbageCollector::default(), peer }
    }

    /// Handles frames, and returns what the member sends in response at once.
    fn receive(&mut self, mut bytes: &[u8]) -> Result<Vec<u8>, PeerError> {
        let (Self { replica, group_commit: log, quorum, gc, peer }, mut out) = (self, Vec::new());
        while let FrameStep::Complete { frame, consumed } = Frame::next(bytes, FRAME_SIZE_MAX) {
            bytes = &bytes[consumed..];
            match frame {
                Frame::Begin { generation, pos } => {
                    replica.handle_begin(log, *peer, generation, pos)?
                }
                Frame::Record { .. } => {
                    replica.handle_stream(NOW, log, *peer, &frame, consumed)?;
                    replica.acknowledge(log, *peer);
                }
                Frame::Ack { generation, pos } => _ = replica.handle_ack(*peer, generation, pos)?,
                Frame::Watermark(watermark) => {
                    gc.sweeper.handle_watermark(NOW, replica, log, *peer, &watermark, false)?
                }
                _ => gc.handle_repair_frame(NOW, replica, log, quorum, (*peer, frame), &mut out)?,
            }
        }
        Ok(out)
    }

    /// Returns the queued frames that wait for no batch of the log.
    fn responses(&mut self) -> Vec<u8> {
        let outputs = std::iter::from_fn(|| self.replica.poll_output());
        outputs
            .filter(|output| output.route == Route::Response(None))
            .flat_map(|output| output.frame)
            .collect()
    }

    fn sync(&mut self) {
        let (batch, entries, _) = self.group_commit.take();
        entries.clear();
        self.group_commit.on_durable(batch);
        self.replica.send_acks(&self.group_commit);
    }

    fn stream(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        self.replica.fill_link(self.peer, &mut out);
        out
    }

    fn value(&self, key: &[u8]) -> Option<&[u8]> {
        self.replica.read(NOW.wall_ms, DB, key).map(|held| held.value)
    }

    fn unacknowledged(&self) -> usize {
        self.replica.stream(self.peer).expect("a stream").outbox().len()
    }
}

fn pair() -> (Member, Member) {
    let (first, second) = ("localhost:9000", "localhost:9001");
    (Member::new(first, second), Member::new(second, first))
}

/// Starts or resumes the sender's stream. Returns the position at which it was resumed.
fn connect(sender: &mut Member, receiver: &mut Member) -> Option<u64> {
    let cursor = receiver.replica.stream(SENDER).expect("a stream").cursor();
    let welcome = Welcome {
        incarnation: 7,
        generation: cursor.generation,
        pos: cursor.pos,
        wall_ms: 0,
        directory_id: 0,
        formed: true,
        logged: (0, 0),
    };
    let mut out = Vec::new();
    let resumed = sender.replica.handle_welcome(RECEIVER, &welcome, &mut out);
    receiver.receive(&out).expect("the stream begins");
    resumed
}

#[test]
fn a_write_is_acknowledged_only_when_it_is_durable() {
    let (mut sender, mut receiver) = pair();
    connect(&mut sender, &mut receiver);
    sender.replica.set(NOW, &mut sender.group_commit, DB, b"k", b"v", None);
    receiver.receive(&sender.stream()).expect("in order");
    assert_eq!(receiver.value(b"k"), Some(&b"v"[..]));
    assert_eq!(receiver.responses(), []);
    receiver.sync();
    assert!(sender.unacknowledged() > 0);
    sender.receive(&receiver.responses()).expect("an acknowledgement");
    assert_eq!(sender.unacknowledged(), 0);
}

#[test]
fn a_stream_with_a_gap_is_refused_and_resumes_on_the_next_link() {
    let (mut sender, mut receiver) = pair();
    assert_eq!(connect(&mut sender, &mut receiver), None);
    sender.replica.set(NOW, &mut sender.group_commit, DB, b"lost", b"1", None);
    let lost = sender.stream().len() as u64;
    sender.replica.set(NOW, &mut sender.group_commit, DB, b"next", b"2", None);
    assert_eq!(receiver.receive(&sender.stream()), Err(PeerError::Gap { cursor: 0, pos: lost }));
    assert_eq!(receiver.value(b"next"), None);
    assert_eq!(connect(&mut sender, &mut receiver), Some(0));
    receiver.receive(&sender.stream()).expect("in order");
    assert!(receiver.value(b"lost").is_some() && receiver.value(b"next").is_some());
}

#[test]
fn a_repair_pass_copies_what_was_written_before_the_session() {
    let (mut sender, mut receiver) = pair();
    sender.replica.set(NOW, &mut sender.group_commit, DB, b"k", b"v", None);
    connect(&mut sender, &mut receiver);
    assert_eq!(sender.stream(), [], "nothing is kept for a peer that was never connected");
    let mut requests = Vec::new();
    sender.replica.start_repair(&mut sender.group_commit, RECEIVER, Instant::FAR, &mut requests);
    for _ in 0..20 {
        receiver.sync();
        let responses =
            [receiver.receive(&requests).expect("valid"), receiver.responses()].concat();
        requests = [sender.receive(&responses).expect("valid"), sender.stream()].concat();
    }
    assert_eq!(receiver.value(b"k"), Some(&b"v"[..]));
    assert!(receiver.replica.stream(SENDER).is_some_and(|stream| stream.has_full_pass()));
}
