//! Messages on their way in frames. A long one spans several, each of which shows that its sender is alive.

use std::collections::BTreeMap;

use super::message::Message;
use crate::wire::{FRAME_HEAD, Frame};
use base::{buffer::make_room, limits::RequestLimits, record::NodeId};

/// Bytes of a message in one frame: what a slow link carries well within a heartbeat.
const PART_SIZE_MAX: usize = 64 * 1024;
/// The longest message is one with the largest reply.
const MESSAGE_SIZE_MAX: usize = RequestLimits::REPLY_SIZE_CEILING + 16 * 1024 * 1024;
/// What the buffers keep allocated: enough for the writes of a turn.
const KEPT_SIZE_MAX: usize = 2 * 1024 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct Post {
    /// Frames, by receiver and by whether they are answers.
    frames: BTreeMap<(NodeId, bool), Vec<u8>>,
    encoded: Vec<u8>,
    /// By sender: bytes that have come since [`Post::has_received_much`] last returned true.
    received: BTreeMap<NodeId, usize>,
    /// By sender: the beginning of a message. Only those on the sender's own link are long.
    begun: BTreeMap<NodeId, Vec<u8>>,
}

/// The exhaustive search sends too little for the counts of received bytes to have an effect.
impl std::hash::Hash for Post {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (&self.frames, &self.begun).hash(state);
    }
}

impl Post {
    pub(super) fn send(&mut self, to: NodeId, message: &Message<'_>) {
        self.send_with(to, message, |_| {});
    }

    /// `rest` appends the last field, which `message` leaves empty.
    pub(super) fn send_with(
        &mut self,
        to: NodeId,
        message: &Message<'_>,
        rest: impl FnOnce(&mut Vec<u8>),
    ) {
        self.send_encoded(to, message.is_answer(), |out| {
            message.encode(out);
            rest(out);
        });
    }

    pub(super) fn send_encoded(
        &mut self,
        to: NodeId,
        is_answer: bool,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        encode(&mut self.encoded);
        let (frames, mut parts) =
            (self.frames.entry((to, is_answer)).or_default(), self.encoded.chunks(PART_SIZE_MAX));
        make_room(frames, self.encoded.len() + parts.len() * (FRAME_HEAD + 1));
        while let Some(part) = parts.next() {
            Frame::Strong { is_last: parts.len() == 0, part }.encode(frames);
        }
        self.encoded.clear();
        self.encoded.shrink_to(KEPT_SIZE_MAX);
    }

    /// Shows the frames for each member, and whether they are answers. They are gone afterwards.
    pub(super) fn take(&mut self, mut show: impl FnMut(NodeId, bool, &mut Vec<u8>)) {
        for (&(to, is_answer), frames) in
            self.frames.iter_mut().filter(|(_, frames)| !frames.is_empty())
        {
            show(to, is_answer, frames);
            frames.clear();
            frames.shrink_to(KEPT_SIZE_MAX);
        }
    }

    /// Counts bytes from a member. Returns true each time that they add up to the size of a full frame.
    pub(super) fn has_received_much(&mut self, from: NodeId, size: usize) -> bool {
        let received = self.received.entry(from).or_default();
        *received += size;
        *received >= PART_SIZE_MAX && std::mem::take(received) > 0
    }

    /// A part of a message that is not its last. Returns false if the message is too long.
    pub(super) fn on_part(&mut self, from: NodeId, part: &[u8]) -> bool {
        let begun = self.begun.entry(from).or_default();
        begun.extend_from_slice(part);
        begun.len() <= MESSAGE_SIZE_MAX
    }

    /// The parts that have come before the last one. The link that brought them is gone, or that one has come.
    pub(super) fn take_begun(&mut self, from: NodeId) -> Option<Vec<u8>> {
        self.begun.remove(&from)
    }

    /// The link that this node has dialed is gone, with the beginning of whatever was on it.
    pub(super) fn on_disconnected(&mut self, to: NodeId) {
        self.frames.remove(&(to, false));
    }
}
