//! Logs when a member or a majority can't be reached, and when it can be again.

use std::collections::BTreeMap;

use crate::Node;
use base::{
    record::NodeId,
    time::{Instant, Millis, Now},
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
    /// Whether it is in reach, if that is to be logged now. A loss is logged only after some
    /// time, for a node that starts takes a moment to reach the others.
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

impl Node {
    /// A node that does not vote logs something else.
    pub(crate) fn log_reach(&mut self, now: Now) {
        if !self.voting.recovery.votes()
            || self.stopping.draining.is_some()
            || self.capacity.disk.is_cut_off
        {
            return;
        }
        self.log_members(now);
        let (reached, count, needed) = self.peers.tally(true);
        match self.admin.observer.reach.majority.on_look(
            now.mono,
            reached >= needed,
            self.setup.timing.silence,
        ) {
            Some(true) => tracing::info!("majority reached again"),
            Some(false) => {
                let gone = self.peers.iter().filter(|peer| !peer.votes_in_reach());
                let gone: Vec<&str> = gone.map(|peer| self.members.name(peer.id)).collect();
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

    fn log_members(&mut self, now: Now) {
        let members = &mut self.admin.observer.reach.members;
        members.retain(|id, _| self.members.map().get(*id).is_some());
        for peer in self.peers.iter() {
            let (name, reach) = (self.members.name(peer.id), members.entry(peer.id).or_default());
            match reach.on_look(now.mono, peer.live, self.setup.timing.silence) {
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
