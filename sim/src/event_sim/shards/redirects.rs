//! The slot maps of clients in cluster mode, and the oracles for `MOVED`. These clients update their maps only from
//! `MOVED` replies, and not from every one, so the maps are stale.

use super::{connection::Line, net::Net, observer::Watch, setup::Case};
use crate::oracle::{Failure, Kind};
use base::slot::Slot;
use data::command::op::Answer;
use harness::cluster::FIRST_CLUSTER_PORT;
use std::collections::BTreeMap;

const ORACLE: &str = "moved";
/// Number of redirects of one request after which client libraries give up.
pub(super) const REDIRECTS_MAX: u32 = 16;

/// A `MOVED` reply, which redirects a client to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Moved {
    pub(super) slot: u32,
    pub(super) node: usize,
}

impl Moved {
    pub(super) fn of(answer: &Answer<'_>) -> Option<Self> {
        let Answer::Error(error) = answer else { return None };
        let (slot, address) = error.strip_prefix("MOVED ")?.split_once(' ')?;
        let port: usize = address.rsplit(':').next()?.parse().ok()?;
        Some(Self { slot: slot.parse().ok()?, node: port.checked_sub(FIRST_CLUSTER_PORT)? })
    }

    /// Checks the redirect that node `from` sent for a request on `slot`. It must name that slot, and a node of a shard
    /// that owns or has owned it.
    pub(super) fn check(self, (from, slot): (usize, u32), watch: &Watch) -> Result<(), Failure> {
        if self.slot == slot && watch.has_owned(self.node, slot) {
            return Ok(());
        }
        let detail = format!("n{from} says {self:?} for slot {slot}, which was never there");
        Err(Failure::new(Kind::Safety, ORACLE, &detail))
    }
}

/// Returns the failure for a request that was redirected too often by nodes that no fault excuses.
pub(super) fn circle(start: u64, slot: u32) -> Failure {
    let detail = format!("a request for slot {slot} is sent on again and again, at {start} us");
    Failure::new(Kind::Liveness, ORACLE, &detail)
}

/// The node that a client sends its requests to, by client and slot.
pub(super) type Maps = BTreeMap<(usize, u32), usize>;

/// A check at the end of a run: asks a node's cluster port for the slot map, and for a key of each slot that clients
/// use.
#[derive(Debug)]
pub(super) struct Survey {
    line: Line,
    answers: Vec<Answer<'static>>,
}

impl Survey {
    pub(super) fn begin(net: &mut Net, case: &Case, node: usize) -> Self {
        let line = Line::open_direct(net, node, 0);
        line.send(net, "CLUSTER SLOTS");
        case.tags[..case.used_slots].iter().for_each(|tag| line.send(net, &format!("TYPE {tag}")));
        Self { line, answers: Vec::new() }
    }

    /// Returns the result of the check, or `None` while replies are missing. The node must name the leader of each
    /// slot's owner, and serve only the slots of its own shard.
    pub(super) fn poll(
        &mut self,
        net: &mut Net,
        case: &Case,
        watch: &Watch,
    ) -> Option<Result<(), String>> {
        self.answers.extend(self.line.poll(net));
        (self.answers.len() > case.used_slots || self.line.is_closed(net)).then_some(())?;
        self.line.leave(net);
        let leader = |slot| watch.owner(slot).and_then(|at| net.cluster.leader_beside(at));
        let is_right = |(tag, answer): (&String, &Answer<'_>)| {
            let Slot(slot) = Slot::of(tag.as_bytes(), case.setup.slots);
            let own = net.cluster.fellows(self.line.node);
            leader(slot).is_some_and(|node| match own.contains(&node) {
                true => matches!(answer, Answer::Status(_)),
                false => Moved::of(answer) == Some(Moved { slot, node }),
            })
        };
        let is_sound = self.answers.split_first().is_some_and(|(map, answers)| {
            (0..case.setup.slots).all(|slot| masters(map, slot) == [leader(slot)])
                && answers.len() == case.used_slots
                && case.tags.iter().zip(answers).all(is_right)
        });
        let why = || format!("the cluster port of n{} says {:?}", self.line.node, self.answers);
        Some(is_sound.then_some(()).ok_or_else(why))
    }
}

/// The masters that a reply to CLUSTER SLOTS names for a slot.
fn masters(map: &Answer<'_>, slot: u32) -> Vec<Option<usize>> {
    let Answer::List(ranges) = map else { return Vec::new() };
    let master = |range: &Answer<'_>| {
        let Answer::List(range) = range else { return None };
        let [Answer::Integer(first), Answer::Integer(last), Answer::List(master), ..] = &range[..]
        else {
            return None;
        };
        let Some(Answer::Integer(port)) = master.get(1) else { return None };
        let node = (*port as usize).checked_sub(FIRST_CLUSTER_PORT);
        (*first..=*last).contains(&slot.into()).then_some(node)
    };
    ranges.iter().filter_map(master).collect()
}
