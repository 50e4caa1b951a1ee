//! Dials a member again every 100 ms while an earlier dial has had no answer.
//!
//! A machine that is down answers nothing, and the system repeats a dial only after a second. A member that has lost
//! its disk would serve as an empty cluster for that long. The first dial stays open, because it may just be slow, and
//! each spare dial replaces the previous one. Whichever connects first becomes the dial of the member.

use std::collections::BTreeMap;

use base::{
    record::NodeId,
    time::{Instant, Millis},
};
use node::LinkId;

const INTERVAL: Millis = Millis(100);
/// Maximum number of spare dials beside one dial. They last until the node has given that up and begun the next.
const SPARE_DIALS_MAX: usize = 12;

#[derive(Default)]
pub(super) struct SpareDials(BTreeMap<NodeId, SpareDial>);

struct SpareDial {
    link: Option<LinkId>,
    /// When the next one starts, unless there have been enough.
    next_at: Option<Instant>,
    count: usize,
}

impl SpareDials {
    /// Schedules the first spare dial beside a dial that has just started. Returns an earlier one, to be closed.
    pub(super) fn begin(&mut self, now: Instant, peer: NodeId) -> Option<LinkId> {
        self.0.insert(peer, SpareDial { link: None, next_at: Some(now + INTERVAL), count: 0 })?.link
    }

    /// Ends the spare dials to a member. Returns the open one, to be closed.
    pub(super) fn end(&mut self, peer: NodeId) -> Option<LinkId> {
        self.0.remove(&peer)?.link
    }

    /// Forgets `link` if it is the spare dial to this member, and returns it then.
    pub(super) fn take(&mut self, peer: NodeId, link: LinkId) -> Option<LinkId> {
        self.0.get_mut(&peer)?.link.take_if(|it| *it == link)
    }

    /// Starts those that are due. `dial` gets the member, the number of its spare dials so far, and the one to close.
    pub(super) fn run(
        &mut self,
        now: Instant,
        mut dial: impl FnMut(NodeId, usize, Option<LinkId>) -> Option<LinkId>,
    ) {
        let is_due = |spare: &SpareDial| spare.next_at.is_some_and(|at| at <= now);
        for (peer, spare) in self.0.iter_mut().filter(|(_, spare)| is_due(spare)) {
            spare.link = dial(*peer, spare.count, spare.link.take());
            spare.count += 1;
            spare.next_at = (spare.count < SPARE_DIALS_MAX).then_some(now + INTERVAL);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn times(&self) -> impl Iterator<Item = Instant> {
        self.0.values().filter_map(|spare| spare.next_at)
    }
}
