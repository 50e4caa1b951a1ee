//! What a peer lacks of this node's stream and, if this node leads, of its log; and for how long. Records and entries
//! have no time of their own, so the ends of both are noted whenever the driver has measured.

use std::collections::VecDeque;

use crate::{peers::Peer, strong::Engine};
use base::time::{Instant, Millis};
use raft::Index;

/// With more, the last one stands for all later ones.
const MARKS_MAX: usize = 1024;

/// What a peer has not acknowledged, of stream and log together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Behind {
    pub(super) bytes: u64,
    /// Of the log. Only a leader knows them.
    pub(super) entries: Option<u64>,
    /// It lacks more than `bytes`, and a repair pass or a snapshot sends it.
    pub(super) is_far: bool,
}

impl Behind {
    pub(super) fn of(peer: &Peer, strong: &Engine) -> Self {
        let lacks = strong.lacks(peer.id);
        Self {
            bytes: peer.outbox.len() as u64 + lacks.map_or(0, |lacks| lacks.bytes),
            entries: lacks.map(|lacks| lacks.entries),
            is_far: peer.outbox.is_behind() || lacks.is_some_and(|lacks| lacks.is_far),
        }
    }

    /// Whether the peer may lack more than the figures say.
    pub(super) const fn is_catching_up(self, peer: &Peer) -> bool {
        self.is_far || !peer.is_whole() || !peer.live
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Lag {
    /// The ends at each time, as far as they are not acknowledged.
    marks: VecDeque<(Ends, Instant)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ends {
    /// The session, and the position in it.
    stream: (u64, u64),
    /// 0 unless this node led.
    log: Index,
}

impl Lag {
    pub(super) fn look(&mut self, now: Instant, peer: &Peer, strong: &Engine) {
        self.marks.retain(|(ends, _)| ends.are_ahead_of(peer, strong));
        let log = strong.raft.leads().map_or(Index(0), |_| strong.raft.last().index);
        let ends = Ends { stream: (peer.generation, peer.outbox.end()), log };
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
        !peer.is_whole()
            || self.stream > (peer.generation, peer.outbox.acked())
            || strong.matched(peer.id).is_some_and(|matched| self.log > matched)
    }
}
