//! Chooses the error code for a request that the cluster could not serve (`docs/internals/requests.md#outages`).
//!
//! Such a *refused* request has had no effect, and the node writes NOREPLICAS for it. Client libraries take that code
//! for a permanent error, and some workers exit at it. So it is renamed to a code after which they try again:
//! CLUSTERDOWN on the cluster port, and LOADING elsewhere. This happens after the statistics have counted the error.
//!
//! After LOADING, some libraries send their whole pipeline again. So a pipeline gets that code only if none of its
//! writes can take effect, whether they come before the refused request or after it.
//!
//! RESP does not mark the end of a pipeline. Here it ends when the client has been sent all replies, and has no
//! unfinished request. A long pipeline is sent in pieces, and the node may answer one piece before the next arrives. So
//! the input that follows a long piece still belongs to the same pipeline.

use std::hash::{Hash, Hasher};

use base::{
    buffer::OutBuf,
    probe::{Mutant, planted},
    proto::Style,
    time::{Instant, Millis},
};

/// Libraries send a pipeline of fewer bytes than this in one piece. Their smallest write buffers have this size.
const PIECE_SIZE_MIN: usize = 4096;
/// The further pieces of a refused pipeline are expected within this time. Later input is its repetition.
const PIECE_GAP_MAX: Millis = Millis(1000);

/// What a connection knows of the pipeline that its client is sending. A single request is a pipeline too.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pipeline {
    /// Whether the client uses the port that emulates Redis Cluster.
    pub(super) speaks_cluster: bool,
    /// Whether the client sends RESP arrays, and is not one of quorate's own tools. People and those tools get
    /// NOREPLICAS and INDOUBT unchanged.
    pub(super) is_of_library: bool,
    state: State,
    /// The number of bytes that have arrived since the connection was last idle.
    piece_size: usize,
    /// When the node last read from the client, or became ready to read again.
    active_at: Instant,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum State {
    /// No answered request has written, so the client may send the pipeline again.
    #[default]
    Repeatable,
    /// Some write of the pipeline may take effect.
    Unrepeatable,
    /// The client was told LOADING, and may send the pipeline again. Its remaining requests must be refused.
    Refused,
}

/// Leaves out the size and the time, so that the exhaustive search does not tell states apart by them.
impl Hash for Pipeline {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.speaks_cluster, self.is_of_library, self.state).hash(state);
    }
}

impl Pipeline {
    /// Called before `size` bytes from the client are parsed. `is_idle` says that the client has been sent all replies,
    /// and has no unfinished request.
    #[inline]
    pub(super) fn on_bytes(&mut self, now: Instant, size: usize, is_idle: bool) {
        if is_idle {
            let is_repetition =
                self.state == State::Refused && self.active_at + PIECE_GAP_MAX <= now;
            let goes_on = self.piece_size >= PIECE_SIZE_MIN && !is_repetition;
            if !goes_on || planted(Mutant::EndsPipelineAtPiece) {
                self.state = State::Repeatable;
            }
            self.piece_size = 0;
        }
        self.piece_size = self.piece_size.saturating_add(size);

        // A client that keeps repeating a long pipeline must not prolong its refusal.
        if self.state != State::Refused {
            self.active_at = now;
        }
    }

    /// Called when a pause of the connection ends. The next piece may have waited in the socket meanwhile.
    pub const fn on_resume(&mut self, now: Instant) {
        self.active_at = now;
    }

    /// Records that a write of the pipeline has taken effect, or may do so.
    #[inline]
    pub fn on_possible_write(&mut self) {
        if self.state == State::Repeatable && !planted(Mutant::LoadingBesideWrite) {
            self.state = State::Unrepeatable;
        }
    }

    /// Whether a write of the pipeline has taken effect, or may do so.
    pub fn may_have_written(&self) -> bool {
        self.state == State::Unrepeatable
    }

    /// Whether the remaining requests of the pipeline must be refused, because an earlier one has got LOADING.
    #[inline]
    pub fn is_refused(&self) -> bool {
        self.state == State::Refused && !planted(Mutant::WritesAfterLoading)
    }

    /// Whether the client is a library that reads replies in `style`, and can do no harm by repeating the pipeline.
    pub fn may_be_repeated(&self, style: Style) -> bool {
        self.is_of_library && style != Style::Plain && !self.may_have_written()
    }

    /// Returns the reply to send in place of `reply`, if that is a NOREPLICAS error which this client should get under
    /// another code. Plain text is for people, who get the same text on every port.
    #[inline]
    pub fn renamed_refusal(&mut self, reply: &[u8], style: Style) -> Option<Vec<u8>> {
        let cause = reply.strip_prefix(b"-NOREPLICAS ").filter(|_| style != Style::Plain)?;
        if self.speaks_cluster {
            return Some([b"-CLUSTERDOWN ", cause].concat());
        }
        if !self.may_be_repeated(style) {
            return None;
        }
        self.state = State::Refused;
        Some([b"-LOADING ", cause].concat())
    }

    /// Like [`Pipeline::renamed_refusal`], for the reply that follows the first `before` bytes of `out`.
    /// `follows_unanswered` says that an earlier request has no reply yet, and so may still write.
    #[inline]
    pub(super) fn rename_refusal(
        &mut self,
        out: &mut OutBuf,
        before: usize,
        style: Style,
        follows_unanswered: bool,
    ) {
        let reply = out.pending().get(before..).unwrap_or_default();
        if !reply.starts_with(b"-NOREPLICAS ") {
            return;
        }
        if follows_unanswered {
            self.on_possible_write();
        }
        if let Some(renamed) = self.renamed_refusal(reply, style) {
            let size = reply.len();
            let bytes = out.tail();
            bytes.truncate(bytes.len() - size);
            bytes.extend(renamed);
        }
    }
}
