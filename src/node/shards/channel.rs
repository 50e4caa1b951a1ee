//! Framing and buffers of one link between shards. Each message is prefixed with its size as a u32.

use base::{buffer::OutBuf, limits::RequestLimits, record::fields::Fields, time::Instant};

/// Maximum size of a message, chosen to fit the largest reply.
const MESSAGE_SIZE_MAX: usize = RequestLimits::REPLY_SIZE_CEILING + 16 * 1024 * 1024;
/// Messages above this size count as long: on a slow link they take more than a heartbeat to transfer.
const LONG_SIZE: usize = 64 * 1024;
/// Capacity that the input buffer keeps allocated: enough for the requests of a turn.
const KEPT_SIZE_MAX: usize = 256 * 1024;

#[derive(Clone, Debug, Hash)]
pub(super) struct Channel {
    input: Vec<u8>,
    pub(super) out: OutBuf,
    heard: Instant,
    /// Whether the link was backed up and has since accepted more output. Like received bytes, this shows that the
    /// other side is alive.
    has_progress: bool,
    is_backed_up: bool,
}

/// The bytes received on a link, moved out of the channel while their messages are handled.
#[derive(Debug)]
pub(super) struct Input(Vec<u8>);

impl Channel {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            input: Vec::new(),
            out: OutBuf::new(),
            heard: now,
            has_progress: false,
            is_backed_up: false,
        }
    }

    pub(super) fn send(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        let out = self.out.tail();
        let start = out.len() + size_of::<u32>();
        out.resize(start, 0);
        encode(out);
        let size = (out.len() - start) as u32;
        out[start - size_of::<u32>()..start].copy_from_slice(&size.to_le_bytes());
    }

    pub(super) fn consume(&mut self, count: usize) {
        self.has_progress |= self.is_backed_up && count > 0;
        self.out.consume_of_peer(count);
        self.is_backed_up = !self.out.is_empty();
    }

    /// Returns when the other side last showed that it is alive.
    pub(super) fn last_sign(&mut self, now: Instant) -> Instant {
        if std::mem::take(&mut self.has_progress) {
            self.heard = self.heard.max(now);
        }
        self.heard
    }

    /// Resets the silence timer, because the other side is known to be alive or this node was too busy to read from it.
    pub(super) fn on_alive(&mut self, now: Instant) {
        self.heard = self.heard.max(now);
    }

    /// Whether a long message is in transit, in either direction.
    pub(super) const fn has_long_message(&self) -> bool {
        self.has_long_input() || self.out.len() > LONG_SIZE
    }

    pub(super) const fn has_long_input(&self) -> bool {
        self.input.len() > LONG_SIZE
    }

    /// Appends `bytes` to the input and returns all buffered input. [`Channel::keep`] must follow, unless the link is
    /// closed.
    pub(super) fn receive(&mut self, now: Instant, bytes: &[u8]) -> Input {
        self.heard = self.heard.max(now);
        self.input.extend_from_slice(bytes);
        Input(std::mem::take(&mut self.input))
    }

    pub(super) fn keep(&mut self, Input(rest): Input) {
        self.input = rest;
    }
}

impl Input {
    /// Calls `handle` with each complete message, and keeps the remaining bytes. Returns `None` if a message is too
    /// long or `handle` rejects it.
    pub(super) fn each(&mut self, mut handle: impl FnMut(&[u8]) -> Option<()>) -> Option<()> {
        let (mut fields, mut taken) = (Fields::of(&self.0), 0);
        while let Some(size) = fields.u32() {
            (size as usize <= MESSAGE_SIZE_MAX).then_some(())?;
            let Some(message) = fields.bytes(size as usize) else { break };
            handle(message)?;
            taken += size_of::<u32>() + message.len();
        }
        if taken > 0 {
            self.0.drain(..taken);
            self.0.shrink_to(KEPT_SIZE_MAX);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_come_whole_however_they_are_cut() {
        let (mut sender, sent) = (Channel::new(Instant::ZERO), [&b"one"[..], b"", b"three"]);
        sent.iter().for_each(|message| sender.send(|out| out.extend(*message)));
        for size in 1..=sender.out.len() {
            let (mut receiver, mut got) = (Channel::new(Instant::ZERO), Vec::new());
            for piece in sender.out.pending().chunks(size) {
                let mut input = receiver.receive(Instant::ZERO, piece);
                input
                    .each(|message| {
                        got.push(message.to_vec());
                        Some(())
                    })
                    .unwrap();
                receiver.keep(input);
            }
            assert_eq!(got, sent);
        }
        assert_eq!(Input(vec![255; 4]).each(|_| Some(())), None);
    }
}
