//! Splits the byte streams of connections into messages.
//!
//! A message between nodes is a frame. It counts as sent when its last byte is sent, and as delivered when its last
//! byte is read, because it has no effect before that. Between a client and a node, each write is one message.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

use node::wire::{FRAME_SIZE_MAX, Frame, FrameStep, name_of_message};

use super::{frame_keys::FrameKeys, moment::Moment};
use crate::oracle::DbKey;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub from: usize,
    pub to: usize,
    /// When the message's last byte was sent.
    pub sent: Moment,
    pub size: usize,
    /// The kind of the frame or, in the last frame of a longer message, of that message. `Request` or `Reply` if a
    /// client is involved.
    pub kind: String,
    /// The keys that the message is about, if known.
    pub keys: Vec<DbKey>,
    /// The entries of the history that the message belongs to, if a client is involved.
    pub entries: Range<usize>,
    pub fate: Fate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The message's last byte was read at this moment.
    Delivered(Moment),
    /// The connection was gone at this moment, before the message was read.
    Lost(Moment),
    /// The message was still in flight when the run ended.
    UnderWay,
}

/// The bytes that flow to one end of a connection.
#[derive(Debug)]
struct Stream {
    from: usize,
    to: usize,
    /// Whether the stream still begins with the single byte that a connecting node sends before its first frame.
    greets: bool,
    /// The history entries of the requests that a client last sent on this stream.
    entries: Range<usize>,
    /// The bytes of an incomplete frame.
    partial: Vec<u8>,
    /// The parts sent so far of a message about the strong databases that spans several frames.
    parts: Vec<u8>,
    sent: u64,
    read: u64,
    /// Messages that were not read yet.
    due: VecDeque<Due>,
}

#[derive(Clone, Copy, Debug)]
struct Due {
    end: u64,
    piece: u64,
    message: usize,
}

#[derive(Debug, Default)]
pub(super) struct Wire {
    nodes: usize,
    /// The streams, indexed by their receiving end.
    streams: Vec<Stream>,
    frame_keys: FrameKeys,
    /// The history entries of each client's latest requests, by host.
    asked: BTreeMap<usize, Range<usize>>,
    /// Number of bytes that nodes have read. `delivered` counts those of them that belong to completely read messages.
    read: u64,
    delivered: u64,
}

impl Wire {
    pub(super) fn new(nodes: usize, keys: Vec<Vec<u8>>) -> Self {
        Self { nodes, frame_keys: FrameKeys::new(keys), ..Self::default() }
    }

    /// Adds the two streams of a connection from `a` to `b`. The first of `ends` is that of `a`.
    pub(super) fn on_connect(&mut self, ends: (usize, usize), a: usize, b: usize) {
        // The ends of a connection differ in the last bit only.
        assert_eq!((self.streams.len(), ends.1), (ends.0, ends.0 + 1), "ends come in pairs");
        let between_nodes = a < self.nodes && b < self.nodes;
        for (from, to, greets) in [(b, a, false), (a, b, between_nodes)] {
            let (partial, parts, due) = (Vec::new(), Vec::new(), VecDeque::new());
            let (sent, read, entries) = (0, 0, 0..0);
            self.streams.push(Stream {
                from,
                to,
                greets,
                entries,
                partial,
                parts,
                sent,
                read,
                due,
            });
        }
    }

    pub(super) fn on_asked(&mut self, host: usize, entries: Range<usize>) {
        self.asked.insert(host, entries);
    }

    pub(super) fn on_sent(
        &mut self,
        at: Moment,
        end: usize,
        piece: u64,
        bytes: &[u8],
        messages: &mut Vec<Message>,
    ) {
        let (from, to) = (self.streams[end].from, self.streams[end].to);
        let client = from.max(to);
        if client == from {
            self.streams[end].entries = self.asked.get(&client).cloned().unwrap_or(0..0);
        }
        // A reply belongs to the requests on its connection, even if the client has sent others
        // since.
        let asked = if client == from { end } else { end ^ 1 };
        let entries = self.streams[asked].entries.clone();
        let stream = &mut self.streams[end];
        stream.partial.extend_from_slice(bytes);
        let mut whole: Vec<(usize, String, Vec<DbKey>)> = Vec::new();
        let mut taken = 0;
        if client >= self.nodes {
            let kind = if from == client { "Request" } else { "Reply" };
            taken = stream.partial.len();
            whole.push((taken, kind.to_owned(), Vec::new()));
        }
        while client < self.nodes {
            let lead = usize::from(stream.greets);
            let rest = stream.partial.get(taken + lead..).unwrap_or_default();
            let (size, kind, keys) = match Frame::next(rest, FRAME_SIZE_MAX) {
                FrameStep::Complete { frame, consumed } => {
                    let keys = self.frame_keys.of(from, to, &frame);
                    (consumed, name(&frame, &mut stream.parts), keys)
                }
                FrameStep::Incomplete { .. } => break,
                FrameStep::Broken(_) => (rest.len(), "Broken".to_owned(), Vec::new()),
            };
            stream.greets = false;
            whole.push((lead + size, kind, keys));
            taken += lead + size;
        }
        stream.partial.drain(..taken);
        for (size, kind, keys) in whole {
            stream.sent += size as u64;
            stream.due.push_back(Due { end: stream.sent, piece, message: messages.len() });
            let (fate, entries) = (Fate::UnderWay, entries.clone());
            messages.push(Message { from, to, sent: at, size, kind, keys, entries, fate });
        }
    }

    pub(super) fn on_read(
        &mut self,
        at: Moment,
        end: usize,
        size: usize,
        messages: &mut [Message],
    ) {
        let stream = &mut self.streams[end];
        stream.read += size as u64;
        let by_node = stream.to < self.nodes;
        self.read += if by_node { size as u64 } else { 0 };
        while let Some(due) = stream.due.front().copied().filter(|due| due.end <= stream.read) {
            stream.due.pop_front();
            let message = &mut messages[due.message];
            message.fate = Fate::Delivered(at);
            self.delivered += if by_node { message.size as u64 } else { 0 };
        }
    }

    pub(super) fn on_lost(&mut self, at: Moment, end: usize, piece: u64, messages: &mut [Message]) {
        let due = &mut self.streams[end].due;
        while let Some(lost) = due.pop_front_if(|due| due.piece <= piece) {
            messages[lost.message].fate = Fate::Lost(at);
        }
    }

    pub(super) const fn unfinished(&self) -> u64 {
        self.read - self.delivered
    }
}

/// Returns the name of a frame's kind. A long message about the strong databases is named at its last frame; `parts`
/// collects the contents of its frames until then.
fn name(frame: &Frame<'_>, parts: &mut Vec<u8>) -> String {
    /// A writer that keeps only the first word, because the debug output of a frame may be long.
    struct Word(String);

    impl std::fmt::Write for Word {
        fn write_str(&mut self, text: &str) -> std::fmt::Result {
            let word = text.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
            self.0.push_str(word);
            if word.len() == text.len() { Ok(()) } else { Err(std::fmt::Error) }
        }
    }
    if let Frame::Strong { is_last, part } = frame {
        parts.extend_from_slice(part);
        let name = if *is_last { name_of_message(&std::mem::take(parts)) } else { Some("Part") };
        return name.unwrap_or("Broken").to_owned();
    }
    let mut word = Word(String::new());
    // `Word` stops the formatting early with an error, as intended.
    let _ = std::fmt::write(&mut word, format_args!("{frame:?}"));
    word.0
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: Moment = Moment { at_us: 7, order: 1 };

    fn ping(asked_ms: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        Frame::Ping { asked_ms }.encode(&mut bytes);
        bytes
    }

    #[test]
    fn a_frame_is_delivered_with_its_last_byte() {
        let mut wire = Wire::new(2, Vec::new());
        let mut messages = Vec::new();
        wire.on_connect((0, 1), 0, 1);
        let bytes = [vec![0], ping(1), ping(2)].concat();
        let (first, second) = bytes.split_at(ping(1).len() + 3);
        wire.on_sent(AT, 1, 1, first, &mut messages);
        assert_eq!(messages.len(), 1);
        wire.on_sent(AT, 1, 2, second, &mut messages);
        let summary = |m: &Message| (m.from, m.to, m.kind.clone(), m.size);
        assert_eq!(summary(&messages[0]), (0, 1, "Ping".to_owned(), ping(1).len() + 1));
        assert_eq!(summary(&messages[1]), (0, 1, "Ping".to_owned(), ping(2).len()));
        wire.on_read(AT, 1, ping(1).len(), &mut messages);
        assert_eq!(messages[0].fate, Fate::UnderWay);
        assert_eq!(wire.unfinished(), ping(1).len() as u64);
        wire.on_read(AT, 1, 1, &mut messages);
        assert_eq!((messages[0].fate, wire.unfinished()), (Fate::Delivered(AT), 0));
        wire.on_read(AT, 1, 1, &mut messages);
        assert_eq!((messages[1].fate, wire.unfinished()), (Fate::UnderWay, 1));
        wire.on_lost(AT, 1, 1, &mut messages);
        assert_eq!(messages[1].fate, Fate::UnderWay, "it ends in the second piece");
        wire.on_lost(AT, 1, 2, &mut messages);
        assert_eq!(messages[1].fate, Fate::Lost(AT));
    }

    #[test]
    fn a_message_in_several_frames_is_named_by_the_last() {
        let parts = &mut Vec::new();
        let mut name_of = |is_last, part| name(&Frame::Strong { is_last, part }, parts);
        // The byte for the kind `Declined`, followed by the number.
        assert_eq!(name_of(false, &[8, 1, 0, 0]), "Part");
        assert_eq!(name_of(true, &[0; 5]), "Declined");
        assert_eq!(name_of(true, &[0; 5]), "Broken");
    }

    #[test]
    fn messages_of_clients_belong_to_their_requests() {
        let mut wire = Wire::new(1, Vec::new());
        let mut messages = Vec::new();
        wire.on_connect((0, 1), 3, 0);
        wire.on_asked(3, 5..7);
        wire.on_sent(AT, 1, 1, b"GET k", &mut messages);
        wire.on_asked(3, 7..9);
        wire.on_sent(AT, 0, 1, b"Not Found", &mut messages);
        let summary = |m: &Message| (m.from, m.to, m.kind.clone(), m.entries.clone());
        assert_eq!(summary(&messages[0]), (3, 0, "Request".to_owned(), 5..7));
        assert_eq!(summary(&messages[1]), (0, 3, "Reply".to_owned(), 5..7));
    }
}
