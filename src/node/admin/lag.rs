//! For how long a peer has been lacking something. Records have no time of their own in the stream, so
//! its end is noted whenever the driver has measured.

use std::collections::VecDeque;

use crate::peers::Peer;
use base::time::{Instant, Millis};

/// With more, the last one stands for all later ones.
const MARKS_MAX: usize = 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct Lag {
    /// The session and the end of its stream at each time, as far as they are not acknowledged.
    marks: VecDeque<((u64, u64), Instant)>,
}

impl Lag {
    pub(super) fn look(&mut self, now: Instant, peer: &Peer) {
        self.marks.retain(|(mark, _)| lacks(peer, *mark));
        let (end, is_full) = ((peer.generation, peer.outbox.end()), self.marks.len() == MARKS_MAX);
        match self.marks.back_mut() {
            Some((last, _)) if *last == end || is_full => *last = end,
            Some(_) | None => self.marks.push_back((end, now)),
        }
    }

    pub(super) fn age(&self, now: Instant, peer: &Peer) -> Millis {
        let oldest = self.marks.iter().find(|(mark, _)| lacks(peer, *mark));
        oldest.map_or(Millis(0), |(_, at)| now.since(*at))
    }
}

fn lacks(peer: &Peer, mark: (u64, u64)) -> bool {
    !peer.is_whole() || mark > (peer.generation, peer.outbox.acked())
}
