//! Dials a member again every 100 ms while an earlier dial has had no answer.
//!
//! A machine that is down answers nothing, and the system repeats a dial only after a second. A member that has lost
//! its disk would serve as an empty cluster for that long. The first dial stays open, because it may just be slow, and
//! each spare dial replaces the previous one. Whichever connects first becomes the dial of the member.

use super::Sockets;
use base::{
    record::NodeId,
    time::{Instant, Millis},
};
use node::LinkId;

const INTERVAL: Millis = Millis(100);
/// Maximum number of spare dials beside one dial. They last until the node has given that up and begun the next.
const SPARE_DIALS_MAX: usize = 12;

pub(super) struct SpareDial {
    link: Option<LinkId>,
    /// When the next one starts, unless there have been enough.
    pub(super) next_at: Option<Instant>,
    count: usize,
}

/// Schedules the first spare dial beside a dial that has just started.
pub(super) fn begin(sockets: &mut Sockets, peer: NodeId) {
    end(sockets, peer);
    let next_at = Some(sockets.now + INTERVAL);
    sockets.spare_dials.insert(peer, SpareDial { link: None, next_at, count: 0 });
}

pub(super) fn end(sockets: &mut Sockets, peer: NodeId) {
    if let Some(link) = sockets.spare_dials.remove(&peer).and_then(|spare| spare.link) {
        sockets.retire(link);
    }
}

/// Starts the spare dials that are due.
pub(super) fn run(sockets: &mut Sockets) {
    let (now, mut all) = (sockets.now, std::mem::take(&mut sockets.spare_dials));
    for (peer, spare) in all.iter_mut().filter(|(_, it)| it.next_at.is_some_and(|at| at <= now)) {
        if let Some(earlier) = spare.link.take() {
            sockets.retire(earlier);
        }
        let address = sockets.routes.spare(now, *peer, spare.count);
        spare.link = address.and_then(|address| sockets.connect(*peer, address).ok());
        spare.count += 1;
        spare.next_at = (spare.count < SPARE_DIALS_MAX).then_some(now + INTERVAL);
    }
    sockets.spare_dials = all;
}

/// Handles the outcome of a TCP connect. Returns whether `link` is now the dial of the member. If not, it was a spare
/// dial that has failed, and is closed.
pub(super) fn on_answered(
    sockets: &mut Sockets,
    link: LinkId,
    peer: NodeId,
    is_connected: bool,
) -> bool {
    let spare = sockets.spare_dials.get_mut(&peer).and_then(|it| it.link.take_if(|it| *it == link));
    if spare.is_some() && !is_connected {
        sockets.retire(link);
        return false;
    }
    if let Some(first) = spare.and_then(|link| sockets.dialing.insert(peer, link)) {
        sockets.retire(first);
    }
    end(sockets, peer);
    true
}
