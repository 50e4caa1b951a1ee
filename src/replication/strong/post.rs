//! Splits outgoing messages into frames and reassembles incoming ones. A long message spans several frames, each of
//! which shows that its sender is alive.

use std::collections::BTreeMap;

use crate::message::Message;
use base::{
    buffer::{free_spare, make_room},
    limits::RequestLimits,
    record::NodeId,
};
use net::wire::{FRAME_HEAD, Frame};

/// Maximum message bytes in one frame: what a slow link carries well within a heartbeat.
const PART_SIZE_MAX: usize = 64 * 1024;
/// Maximum size of a message. The longest one carries the largest reply.
const MESSAGE_SIZE_MAX: usize = RequestLimits::REPLY_SIZE_CEILING + 16 * 1024 * 1024;
/// Capacity that the buffers keep between uses: enough for the writes of a turn.
const KEPT_SIZE_MAX: usize = 2 * 1024 * 1024;

#[derive(Clone, Debug, Default)]
pub struct Post {
    /// Outgoing frames, keyed by receiver and by whether they are answers.
    frames: BTreeMap<(NodeId, bool), Vec<u8>>,
    encoded: Vec<u8>,
    /// For each sender, the bytes received since [`Post::has_received_much`] last returned true.
    received: BTreeMap<NodeId, usize>,
    /// For each sender, the partly received message. Only messages on the link that the sender has dialed span several
    /// frames.
    begun: BTreeMap<NodeId, Vec<u8>>,
}

/// Leaves out `received`: the exhaustive search sends too little for those counts to have an effect.
impl std::hash::Hash for Post {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (&self.frames, &self.begun).hash(state);
    }
}

impl Post {
    pub(crate) fn send(&mut self, to: NodeId, message: &Message<'_>) {
        self.send_with(to, message, |_| {});
    }

    /// Sends a message whose last field is left empty in `message` and appended by `rest`.
    pub(crate) fn send_with(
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

    pub(crate) fn send_encoded(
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

    /// Passes the outgoing frames to `show`, with the receiving member and whether they are answers, and then clears
    /// them.
    #[inline]
    pub fn poll_frames(&mut self, mut show: impl FnMut(NodeId, bool, &mut Vec<u8>)) {
        for (&(to, is_answer), frames) in
            self.frames.iter_mut().filter(|(_, frames)| !frames.is_empty())
        {
            show(to, is_answer, frames);
            frames.clear();
            frames.shrink_to(KEPT_SIZE_MAX);
        }
    }

    /// Frees the capacity that the buffers keep for reuse.
    pub fn free_spare(&mut self) {
        self.frames.values_mut().chain([&mut self.encoded]).for_each(free_spare);
    }

    /// Counts bytes received from a member. Returns true each time they add up to a full frame.
    pub(crate) fn has_received_much(&mut self, from: NodeId, size: usize) -> bool {
        let received = self.received.entry(from).or_default();
        *received += size;
        *received >= PART_SIZE_MAX && std::mem::take(received) > 0
    }

    /// Buffers a part of a message other than the last. Returns false if the message is too long.
    pub(crate) fn on_part(&mut self, from: NodeId, part: &[u8]) -> bool {
        let begun = self.begun.entry(from).or_default();
        begun.extend_from_slice(part);
        begun.len() <= MESSAGE_SIZE_MAX
    }

    /// Returns the bytes of the buffered parts from all members.
    pub fn begun_size(&self) -> usize {
        self.begun.values().map(Vec::len).sum()
    }

    /// Removes and returns the buffered parts from a member. Called when the last part arrives, or when the link
    /// closes.
    pub(crate) fn take_begun(&mut self, from: NodeId) -> Option<Vec<u8>> {
        self.begun.remove(&from)
    }

    /// Drops the frames queued for the link that this node had dialed, which has closed. The start of their message may
    /// have been lost with it.
    pub(crate) fn on_disconnected(&mut self, to: NodeId) {
        self.frames.remove(&(to, false));
    }
}
