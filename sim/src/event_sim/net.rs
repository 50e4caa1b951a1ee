//! The event queue, the clock and the network.
//!
//! A connection has two ends and delivers bytes in order, each segment after its own latency. A
//! partition holds segments back, like TCP, which retransmits them. Data is lost only with its
//! connection: a reset drops what is in flight, and an end can be void, so that everything sent to
//! it vanishes. A full window makes the sender wait.

use crate::{
    case::{Case, Chop, Leaving},
    recording::Recording,
};
use base::record::{Db, NodeId};
use node::{Busy, Interrupt};
use slab::Slab;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, VecDeque},
};

/// Number of clients per node that check at the end of a run whether it serves: one per database.
pub(super) const PROBES: usize = Db::COUNT;

/// Maximum number of bytes that arrive at once over a bandwidth-limited link.
const PACKET_SIZE: usize = 1000;

/// The least and the most latency within a process.
const LOCAL_LATENCY_US: (u64, u64) = (10, 100);

/// An index in [`Net::ends`].
pub(super) type EndId = usize;

/// A scheduled event. Most events name the incarnation or attempt that they are for, and are ignored if a later one has
/// begun.
#[derive(Debug)]
pub(super) enum Event {
    /// A node gets a connection that the operating system has accepted: node, incarnation, and the node's end.
    Accept(usize, u64, EndId),
    /// A segment arrives at this end, with its sequence number.
    Arrive(EndId, u64, Segment),
    Begin(usize),
    /// A `Busy` frame arrives alongside the link with this end.
    Busy(EndId, Box<Busy>),
    /// A request arrives at the keepalive thread of this node.
    Interrupt(usize, Interrupt),
    /// A stopping node has closed its log: node and incarnation.
    Closed(usize, u64),
    /// A log batch has reached the disk: node and incarnation.
    Disk(usize, u64),
    End(usize),
    /// The operator checks or retries the command with this index.
    Command(usize),
    /// The turn of this node has ended, and input is queued for it.
    Free(usize),
    /// A client's step times out: client and step number.
    GiveUp(usize, u64),
    /// A part of a checkpoint has reached the disk: node and incarnation.
    Image(usize, u64),
    /// An input for the impostor of the fault with this index.
    Impostor(usize, Input),
    /// A heartbeat has passed in a long turn: node, and the fault that causes the turn.
    Keepalive(usize, usize),
    /// Something is due for the subscriber, publisher or caching client with this index.
    PubSub(usize),
    Pump(EndId),
    /// The periodic work of the Redis replica with this index is due.
    RedisReplica(usize),
    /// The uploaders of the archive take their steps.
    Archive,
    Refused(Call),
    /// A process that has exited by itself is restarted: node, and the incarnation that ended.
    Respawn(usize, u64),
    /// The second part of a torn step is due: client and step number.
    Rest(usize, u64),
    /// The sender at this end, which had to wait, may write again.
    Room(EndId),
    /// The session with this index begins, or polls its connection.
    Session(usize),
    /// A backup times out: client, session, and number of the timeout.
    Silence(usize, u64, u64),
    /// A leader crashes or freezes in the middle of a fatal request: node and fault.
    FatalStop(usize, usize),
    /// A connection attempt arrives.
    Syn(Call),
    /// The answer to a successful connection attempt arrives, with the caller's end.
    SynAck(Call, EndId),
    Timer(usize, u64),
    /// Something is due for the queue producer or consumer with this index.
    Queue(usize, QueueEvent),
    /// A client's next step may be due.
    Wake(usize),
}

/// What is due for a queue producer or consumer.
#[derive(Clone, Copy, Debug)]
pub(super) enum QueueEvent {
    Begin,
    Leave(Leaving),
}

/// An input for an impostor, a process that wrongly believes it is a member.
#[derive(Clone, Copy, Debug)]
pub(super) enum Input {
    /// The impostor's connection attempt has reached this host.
    Called(usize),
    Opened(usize, EndId),
    Refused(usize),
    Timer(u64),
}

/// A connection attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) from: Caller,
    pub(super) to: usize,
}

/// Who connects, and in which attempt.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    Client {
        client: usize,
        session: u64,
    },
    /// A client that makes a backup.
    BackupClient {
        client: usize,
        session: u64,
    },
    Node {
        node: usize,
        incarnation: u64,
        attempt: u64,
        /// The member that the caller expects at the dialed address.
        peer: usize,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Segment {
    Bytes(Vec<u8>),
    /// The sender has closed its side.
    Fin,
    /// The connection is broken.
    Reset,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Owner {
    Client {
        client: usize,
        session: u64,
    },
    /// A client that makes a backup, and the node that it is connected to.
    BackupClient {
        client: usize,
        session: u64,
        node: usize,
    },
    Node {
        node: usize,
        link: u32,
    },
    Impostor {
        link: u32,
    },
    /// A subscriber, a publisher or a client that caches keys.
    PubSubClient {
        connection: usize,
    },
    /// A producer or a consumer.
    QueueClient {
        connection: usize,
    },
    RedisReplica {
        replica: usize,
    },
    /// Not assigned yet.
    #[default]
    Nobody,
}

/// One side of a connection.
#[derive(Debug, Default)]
pub(super) struct End {
    pub(super) owner: Owner,
    /// The number of this end's host. Nodes are numbered first, then clients.
    place: usize,
    pub(super) other: EndId,
    /// Whether this end is closed for both reading and writing.
    pub(super) closed: bool,
    /// Whether segments that arrive here are dropped without notifying the sender.
    void: bool,
    /// Whether the other side is a member that can't prove its membership.
    pub(super) unproved: bool,
    /// Whether the connection is a socket pair between a node and its feeder.
    pub(super) is_of_feeder: bool,
    /// The route that the node at this end has dialed, if it has requested a keepalive connection alongside the link.
    pub(super) keepalive: Option<NodeId>,
    /// The port at which this end was accepted, or 0 if the node need not know.
    pub(super) port: u16,
    /// Number of faults that hold back what is sent to this end.
    stalls: u32,
    /// Whether this end's receive window is closed, so that nothing can be sent to it.
    pub(super) is_full: bool,
    /// Whether this end has ever been read from.
    pub(super) was_read: bool,
    /// Bytes that have arrived but have not been read.
    pub(super) inbox: VecDeque<u8>,
    /// Whether the other side has closed, so that end of file follows the bytes in the inbox.
    pub(super) fin: bool,
    /// Number of bytes on their way to this end, including those that a partition holds back.
    in_flight: usize,
    arrives_us: u64,
    held: Vec<(u64, Segment)>,
    /// Number of segments sent to this end. `delivered` counts those delivered in order, and `early` holds those that
    /// arrived out of order.
    sent: u64,
    delivered: u64,
    early: BTreeMap<u64, Segment>,
    /// Whether the last write was a short write.
    pub(super) short: bool,
    /// Nothing is read before this time.
    pub(super) rests_until_us: u64,
    draws: u64,
}

/// The event queue and all connections.
#[derive(Debug)]
pub(super) struct Net {
    /// Time, sequence number, and index in `events`. Small, since a heap moves its entries often.
    heap: BinaryHeap<Reverse<(u64, u64, usize)>>,
    events: Slab<Event>,
    next: u64,
    pub(super) now_us: u64,
    pub(super) ends: Vec<End>,
    seed: u64,
    latency_us: (u64, u64),
    window: usize,
    pub(super) chop: Option<Chop>,
    /// Indexed by sending and receiving host: the number of faults that hold messages back (`blocked`), and the extra
    /// latency (`slower_us`).
    blocked: Vec<Vec<u32>>,
    slower_us: Vec<Vec<u64>>,
    /// The nodes whose links to other nodes have limited bandwidth, each with its limit in bytes per millisecond.
    pub(super) narrow: Vec<(usize, u64)>,
    nodes: usize,
    /// For each host, whether it is without power.
    pub(super) dark: Vec<bool>,
    /// For each node, whether its whole process is paused.
    pub(super) frozen: Vec<bool>,
    pub(super) cut_writes: u64,
    pub(super) cut_reads: u64,
    /// Records all messages, if the run is recorded.
    pub(super) recording: Option<Box<Recording>>,
}

impl Net {
    pub(super) fn new(case: &Case) -> Self {
        let config = &case.config;
        let hosts = config.nodes + config.clients + PROBES * config.nodes;
        let mut slower_us = vec![vec![0; hosts]; hosts];
        if let Some((a, b, by_ms)) = config.slow_link {
            (slower_us[a][b], slower_us[b][a]) = (by_ms * 1000, by_ms * 1000);
        }
        Self {
            heap: BinaryHeap::new(),
            events: Slab::new(),
            next: 0,
            now_us: 0,
            ends: Vec::new(),
            seed: case.seed,
            latency_us: (config.latency_ms.0 * 1000 + 50, config.latency_ms.1 * 1000),
            window: config.window_bytes,
            chop: config.chop,
            blocked: vec![vec![0; hosts]; hosts],
            slower_us,
            narrow: Vec::new(),
            nodes: config.nodes,
            dark: vec![false; hosts],
            frozen: vec![false; config.nodes],
            cut_writes: 0,
            cut_reads: 0,
            recording: None,
        }
    }

    pub(super) fn schedule(&mut self, at_us: u64, event: Event) {
        self.next += 1;
        let place = self.events.insert(event);
        self.heap.push(Reverse((at_us.max(self.now_us), self.next, place)));
    }

    /// Removes and returns the next event that is due by `until_us`. Advances the clock to that event, or to `until_us`
    /// if there is none.
    pub(super) fn pop(&mut self, until_us: u64) -> Option<Event> {
        match self.heap.peek() {
            Some(Reverse((at_us, _, _))) if *at_us <= until_us => {
                let Reverse((at_us, _, place)) = self.heap.pop()?;
                self.now_us = at_us;
                Some(self.events.remove(place))
            }
            _ => {
                self.now_us = until_us;
                None
            }
        }
    }

    /// Connects two hosts. Returns the end on `a` and the end on `b`.
    pub(super) fn connect(&mut self, a: usize, b: usize) -> (EndId, EndId) {
        let first = self.ends.len();
        for (place, other) in [(a, first + 1), (b, first)] {
            self.ends.push(End { place, other, ..End::default() });
        }
        if let Some(recording) = &mut self.recording {
            recording.on_connect((first, first + 1), a, b);
        }
        (first, first + 1)
    }

    /// Returns the host of an end.
    pub(super) fn place(&self, end: EndId) -> usize {
        self.ends[end].place
    }

    /// Returns the host at the other side of a connection. Nodes are numbered first, then clients.
    pub(super) fn caller(&self, end: EndId) -> usize {
        self.ends[self.ends[end].other].place
    }

    /// Returns a random number below `bound`, from this end's own random sequence.
    pub(super) fn draw(&mut self, end: EndId, bound: u64) -> u64 {
        let draws = &mut self.ends[end].draws;
        *draws += 1;
        // SplitMix64 (Steele, Lea, Flood 2014).
        let mut bits = self.seed ^ (end as u64).rotate_left(32) ^ *draws;
        bits = bits.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^= bits >> 31;
        ((u128::from(bits) * u128::from(bound)) >> 64) as u64
    }

    pub(super) fn latency_us(&mut self, from: EndId) -> u64 {
        let (least, most) =
            if self.ends[from].is_of_feeder { LOCAL_LATENCY_US } else { self.latency_us };
        let (a, b) = (self.ends[from].place, self.ends[self.ends[from].other].place);
        let slower = self.slower_us[a][b];
        least + slower + self.draw(from, most.saturating_sub(least) + 1)
    }

    /// Whether messages between two hosts are held back.
    pub(super) fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.blocked[from][to] > 0
    }

    pub(super) fn block(&mut self, from: usize, to: usize) {
        self.blocked[from][to] += 1;
    }

    /// Removes one of the faults that hold messages back. After the last one, the held segments are sent on.
    pub(super) fn unblock(&mut self, from: usize, to: usize) {
        self.blocked[from][to] -= 1;
        if self.is_blocked(from, to) {
            return;
        }
        for end in 0..self.ends.len() {
            if self.ends[end].place == to && self.ends[self.ends[end].other].place == from {
                self.release(end);
            }
        }
    }

    /// Holds back what is sent to one end.
    pub(super) fn stall(&mut self, end: EndId) {
        self.ends[end].stalls += 1;
    }

    pub(super) fn unstall(&mut self, end: EndId) {
        self.ends[end].stalls -= 1;
        self.release(end);
    }

    fn is_held(&self, to: EndId) -> bool {
        self.ends[to].stalls > 0 || self.is_blocked(self.caller(to), self.ends[to].place)
    }

    /// Sends on the segments that were held back for an end, unless a fault still holds them.
    fn release(&mut self, to: EndId) {
        if self.is_held(to) {
            return;
        }
        let mut held = std::mem::take(&mut self.ends[to].held);
        held.sort_by_key(|(number, _)| *number);
        for (number, segment) in held {
            self.travel(to, number, segment);
        }
    }

    /// Whether nothing more can arrive at this end. A client with TCP keepalive finds that out even if the other
    /// machine has lost power.
    pub(super) fn is_dead(&self, end: EndId) -> bool {
        let End { closed, other, in_flight, .. } = self.ends[end];
        closed || (self.ends[other].closed && in_flight == 0)
    }

    /// Whether some bytes that this end has sent have not been delivered.
    pub(super) fn has_unacknowledged(&self, end: EndId) -> bool {
        self.ends[self.ends[end].other].in_flight > 0
    }

    pub(super) fn slow_down(&mut self, a: usize, b: usize, by_us: i64) {
        for (from, to) in [(a, b), (b, a)] {
            let slower = &mut self.slower_us[from][to];
            *slower = slower.saturating_add_signed(by_us);
        }
    }

    /// Returns the most that any link adds to the time of a message.
    pub(super) fn added_latency_max_us(&self) -> u64 {
        self.slower_us.iter().flatten().copied().max().unwrap_or(0)
    }

    /// Decides whether the next read or write at this end is cut short. If so, returns the limits to apply.
    pub(super) fn cut(&mut self, end: EndId) -> Option<Chop> {
        let chop = self.chop?;
        let whole = chop.whole_percent > 0 && self.draw(end, 100) < chop.whole_percent;
        (!whole).then_some(chop)
    }

    /// Sends as many of `bytes` as the window has room for, or fewer if the write is cut short. Returns the number of
    /// bytes sent.
    pub(super) fn send(&mut self, from: EndId, bytes: &[u8]) -> usize {
        if self.ends[from].closed {
            return 0;
        }
        let to = &self.ends[self.ends[from].other];
        let passes = !to.void && !self.is_held(self.ends[from].other);
        if self.ends[from].short && !passes {
            return 0;
        }
        let window = if to.is_full { 0 } else { self.window };
        let room = window.saturating_sub(to.in_flight + to.inbox.len());
        // A node takes the rest of a cut write for a sign of life, so only the window limits its writes to a node
        // that is frozen, or whose machine is off.
        let is_still = self.frozen.get(to.place) == Some(&true) || self.dark[to.place];
        let may_cut = self.place(from) >= self.nodes || !is_still;
        let most = self.cut(from).filter(|_| may_cut).map_or(usize::MAX, |chop| chop.write_max);
        let taken = bytes.len().min(room).min(most);
        if taken < bytes.len() {
            self.ends[from].short = true;
            if taken < room {
                // The write was cut short although the window has room, so let the sender continue soon. During a
                // partition the node would take that for a sign of life, so there it continues only when the other side
                // has read.
                self.cut_writes += 1;
                let rest_us = 1 + self.draw(from, 2000);
                if passes {
                    self.schedule(self.now_us + rest_us, Event::Room(from));
                }
            }
        }
        let size = if self.bytes_per_ms(from).is_some() { PACKET_SIZE } else { usize::MAX };
        for packet in bytes[..taken].chunks(size) {
            self.transmit(from, Segment::Bytes(packet.to_vec()));
        }
        taken
    }

    /// Returns the bandwidth of this end's connection in each direction, if a fault limits it.
    fn bytes_per_ms(&self, end: EndId) -> Option<u64> {
        let places = [self.ends[end].place, self.caller(end)];
        let joins_nodes = places.iter().all(|place| *place < self.nodes);
        let narrow = self.narrow.iter().filter(|(node, _)| joins_nodes && places.contains(node));
        narrow.map(|(_, bytes_per_ms)| (*bytes_per_ms).max(1)).min()
    }

    pub(super) fn transmit(&mut self, from: EndId, segment: Segment) {
        let to = self.ends[from].other;
        if let Segment::Bytes(bytes) = &segment {
            self.ends[to].in_flight += bytes.len();
        }
        self.ends[to].sent += 1;
        let number = self.ends[to].sent;
        if let (Some(recording), Segment::Bytes(bytes)) = (&mut self.recording, &segment) {
            recording.on_sent(self.now_us, to, number, bytes);
        }
        if self.is_held(to) {
            self.ends[to].held.push((number, segment));
        } else {
            self.travel(to, number, segment);
        }
    }

    fn travel(&mut self, to: EndId, number: u64, segment: Segment) {
        let latency_us = self.latency_us(self.ends[to].other);
        let mut at_us = (self.now_us + latency_us).max(self.ends[to].arrives_us + 1);
        if let (Segment::Bytes(bytes), Some(bytes_per_ms)) = (&segment, self.bytes_per_ms(to)) {
            at_us += bytes.len() as u64 * 1000 / bytes_per_ms;
        }
        self.ends[to].arrives_us = at_us;
        self.schedule(at_us, Event::Arrive(to, number, segment));
    }

    /// Handles the arrival of a segment. Returns whether the end's owner has something new to handle.
    pub(super) fn arrive(&mut self, end: EndId, number: u64, segment: Segment) -> bool {
        if self.is_held(end) {
            self.ends[end].held.push((number, segment));
            return false;
        }
        // These bytes are never acknowledged, so they keep occupying the sender's window.
        if self.ends[end].void || self.dark[self.ends[end].place] {
            self.lose(end, number);
            return false;
        }
        // A segment that was held back may arrive after later ones.
        if number != self.ends[end].delivered + 1 {
            self.ends[end].early.insert(number, segment);
            return false;
        }
        self.ends[end].delivered += 1;
        let mut news = self.deliver(end, segment);
        while let Some(segment) = {
            let here = &mut self.ends[end];
            here.early.remove(&(here.delivered + 1))
        } {
            self.ends[end].delivered += 1;
            news |= self.deliver(end, segment);
        }
        news
    }

    /// Delivers the next segment in order. Returns whether the end's owner has something new to handle.
    fn deliver(&mut self, end: EndId, segment: Segment) -> bool {
        let other = self.ends[end].other;
        let here = &mut self.ends[end];
        if let Segment::Bytes(bytes) = &segment {
            here.in_flight -= bytes.len();
        }
        if here.closed {
            let number = here.delivered;
            self.lose(end, number);
            // This side has closed the connection, so it answers with a reset.
            if segment != Segment::Reset && !self.ends[other].closed {
                self.transmit(end, Segment::Reset);
            }
            return false;
        }
        match segment {
            Segment::Bytes(bytes) if here.inbox.is_empty() => here.inbox = bytes.into(),
            Segment::Bytes(bytes) => here.inbox.extend(bytes),
            Segment::Fin => here.fin = true,
            Segment::Reset => here.closed = true,
        }
        true
    }

    /// Reads at most `most` bytes.
    pub(super) fn read(&mut self, end: EndId, most: usize) -> Vec<u8> {
        let inbox = &mut self.ends[end].inbox;
        let size = inbox.len().min(most);
        let bytes = if size == inbox.len() {
            Vec::from(std::mem::take(inbox))
        } else {
            inbox.drain(..size).collect()
        };
        self.ends[end].was_read = true;
        if let Some(recording) = &mut self.recording {
            recording.on_read(self.now_us, end, size);
        }
        if !self.ends[end].inbox.is_empty() {
            self.cut_reads += 1;
        }
        let other = self.ends[end].other;
        if self.ends[other].short {
            let latency_us = self.latency_us(end);
            self.schedule(self.now_us + latency_us, Event::Room(other));
        }
        bytes
    }

    /// Closes an end. Bytes already sent still arrive, followed by a FIN.
    pub(super) fn close(&mut self, end: EndId) {
        if !std::mem::replace(&mut self.ends[end].closed, true) {
            self.lose(end, self.ends[end].delivered);
            self.transmit(end, Segment::Fin);
        }
    }

    /// Closes an end without notifying the other side. With `void`, segments that arrive later do not cause a reset
    /// either.
    pub(super) fn vanish(&mut self, end: EndId, void: bool) {
        self.ends[end].closed = true;
        self.ends[end].void |= void;
        self.lose(end, self.ends[end].delivered);
    }

    /// Records that no segment up to `number` will be read at this end any more.
    fn lose(&mut self, end: EndId, number: u64) {
        if let Some(recording) = &mut self.recording {
            recording.on_lost(self.now_us, end, number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_window_limits_a_write_to_a_frozen_node() {
        let mut case = Case::draw(1);
        case.config.nodes = 3;
        case.config.slow_link = None;
        case.config.window_bytes = 100;
        case.config.chop =
            Some(Chop { read_max: 10, write_max: 10, stall_percent: 0, whole_percent: 0 });
        let mut net = Net::new(&case);
        let (end, _) = net.connect(0, 1);
        assert_eq!(net.send(end, &[0; 50]), 10);
        net.frozen[1] = true;
        for taken in [50, 40, 0] {
            assert_eq!(net.send(end, &[0; 50]), taken);
        }
    }
}
