//! Logs when a member or a majority can't be reached, and when it can be again.

use std::collections::BTreeMap;

use crate::peers::Peers;
use base::{
    members::Members,
    record::NodeId,
    time::{Instant, Millis},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct ReachLog {
    majority: Reach,
    members: BTreeMap<NodeId, Reach>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Reach {
    lost_since: Option<Instant>,
    told: bool,
}

impl Reach {
    /// Returns whether the member or majority is reachable, if that should be logged now. A loss is logged only after
    /// the timeout `patience`, because a starting node takes a moment to reach the others.
    fn on_look(&mut self, now: Instant, reached: bool, patience: Millis) -> Option<bool> {
        if reached {
            self.lost_since = None;
            return std::mem::take(&mut self.told).then_some(true);
        }
        let since = *self.lost_since.get_or_insert(now);
        let news = !self.told && since + patience <= now;
        self.told |= news;
        news.then_some(false)
    }
}

impl ReachLog {
    /// Logs changes in which members are reachable. Only for a node that votes; a node that does not logs other
    /// messages.
    pub(crate) fn look(
        &mut self,
        now: Instant,
        members: &Members,
        peers: &Peers,
        patience: Millis,
    ) {
        self.log_members(now, members, peers, patience);
        let (reached, count, needed) = peers.tally(true);
        match self.majority.on_look(now, reached >= needed, patience) {
            Some(true) => tracing::info!("majority reached again"),
            Some(false) => {
                let gone = peers.iter().filter(|peer| !peer.votes_in_reach());
                let gone: Vec<&str> = gone.map(|peer| members.name(peer.id)).collect();
                tracing::warn!(
                    "majority lost: {reached} of {} nodes reached, {needed} needed; all databases but 2 \
                     refuse requests until {} can be reached again",
                    count,
                    gone.join(" or ")
                );
            }
            None => {}
        }
    }

    fn log_members(&mut self, now: Instant, members: &Members, peers: &Peers, patience: Millis) {
        self.members.retain(|id, _| members.map().get(*id).is_some());
        for peer in peers.iter() {
            let (name, reach) = (members.name(peer.id), self.members.entry(peer.id).or_default());
            match reach.on_look(now, peer.live, patience) {
                Some(true) => tracing::info!(peer = %name, "member reached again"),
                Some(false) => tracing::warn!(
                    peer = %name,
                    problem = "member_down",
                    "member unreachable: start it, or check the network"
                ),
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_majority_is_told_once_and_its_return_too() {
        let mut reach = Reach::default();
        let mut look =
            |ms: u64, reached| reach.on_look(Instant::from_micros(ms * 1000), reached, Millis(500));
        assert_eq!([look(0, false), look(400, false), look(450, true)], [None; 3]);
        assert_eq!([look(1000, false), look(1499, false)], [None; 2]);
        assert_eq!([look(1500, false), look(9000, false)], [Some(false), None]);
        assert_eq!(
            [look(9001, true), look(9002, true), look(9003, false)],
            [Some(true), None, None]
        );
        assert_eq!(look(9600, false), Some(false));
    }
}
