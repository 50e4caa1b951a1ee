//! Replication lag of a peer: how much of this node's stream it lacks, how much of the Raft log if this node is the
//! leader, and for how long. Records and entries carry no timestamps, so the end positions of the stream and the log
//! are sampled whenever the driver reports measurements.

use std::collections::VecDeque;

use crate::peers::Peer;
use base::time::{Instant, Millis};
use raft::Index;
use strong::Engine;

/// Maximum number of samples. Beyond this, the last sample stands for all later ones.
const MARKS_MAX: usize = 1024;

/// What a peer has not acknowledged, of the stream and the Raft log together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Behind {
    pub(super) bytes: u64,
    /// Number of Raft log entries that the peer lacks. Only a leader knows this.
    pub(super) entries: Option<u64>,
    /// Whether the peer lacks more than `bytes`, so that a repair pass or a snapshot must send the rest.
    pub(super) is_far: bool,
}

impl Behind {
    pub(super) fn of(peer: &Peer, strong: &Engine) -> Self {
        let lacks = strong.lag(peer.id);
        Self {
            bytes: peer.stream.outbox.len() as u64 + lacks.map_or(0, |lacks| lacks.bytes),
            entries: lacks.map(|lacks| lacks.entries),
            is_far: peer.stream.outbox.is_behind() || lacks.is_some_and(|lacks| lacks.is_far),
        }
    }

    /// Whether the peer may lack more than the figures say.
    pub(super) const fn is_catching_up(self, peer: &Peer) -> bool {
        self.is_far || !peer.stream.is_whole() || !peer.links.is_live()
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Lag {
    /// Samples of the end positions that the peer has not acknowledged yet, each with the time it was taken.
    marks: VecDeque<(Ends, Instant)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ends {
    /// The generation of the session, and the end position of the stream in that session.
    stream: (u64, u64),
    /// Last index of the Raft log; 0 unless this node was the leader.
    log: Index,
}

impl Lag {
    pub(super) fn look(&mut self, now: Instant, peer: &Peer, strong: &Engine) {
        self.marks.retain(|(ends, _)| ends.are_ahead_of(peer, strong));
        let log = strong.raft().leads().map_or(Index(0), |_| strong.raft().last().index);
        let ends = Ends { stream: (peer.stream.generation, peer.stream.outbox.end()), log };
        let is_full = self.marks.len() == MARKS_MAX;
        match self.marks.back_mut() {
            Some((last, _)) if *last == ends || is_full => *last = ends,
            Some(_) | None => self.marks.push_back((ends, now)),
        }
    }

    pub(super) fn age(&self, now: Instant, peer: &Peer, strong: &Engine) -> Millis {
        let oldest = self.marks.iter().find(|(ends, _)| ends.are_ahead_of(peer, strong));
        oldest.map_or(Millis(0), |(_, at)| now.since(*at))
    }
}

impl Ends {
    fn are_ahead_of(self, peer: &Peer, strong: &Engine) -> bool {
        !peer.stream.is_whole()
            || self.stream > (peer.stream.generation, peer.stream.outbox.acked())
            || strong.matched(peer.id).is_some_and(|matched| self.log > matched)
    }
}
