//! Checks the invariants in each world (`docs/protocol.md#invariants`).

use std::collections::BTreeSet;

use super::{outcomes::Fate, world::World};
use base::{
    members::{Member, Stage},
    record::NodeId,
};
use node::Node;

impl World {
    /// Checks this world. `before` is the one before the last step.
    pub(super) fn judge(&self, before: &Self) -> Result<(), String> {
        let answered = self.outcomes != before.outcomes;
        if answered && !self.outcomes.is_legal(&self.acts, None) {
            return Err(format!("I15: not linearizable: {}", self.outcomes.tell(&self.acts)));
        }
        self.judge_tables()?;
        self.judge_leaders()?;
        self.judge_majorities(before, answered)
    }

    /// Whether the ballots are within the setup's limit.
    pub(super) fn is_within(&self) -> bool {
        let bound = self.setup.ballots;
        self.hosts().all(|host| host.promised().counter() <= bound)
    }

    /// I13: what a voting member has accepted is of no higher ballot than it has promised.
    fn judge_tables(&self) -> Result<(), String> {
        for (at, node) in self.voters() {
            let (held, promised) = (self.host(at).held.0, node.promised(0));
            if held.ballot() > promised {
                return Err(format!("I13: n{at} holds {held:?} and has promised {promised:?}"));
            }
        }
        Ok(())
    }

    /// I14: a node leads under a ballot of its own, which a majority has promised and not
    /// forgotten.
    fn judge_leaders(&self) -> Result<(), String> {
        for (at, node) in self.voters() {
            let ballot = node.promised(0);
            let may_have_promised =
                |id| self.voter(id).is_none_or(|voter| voter.promised(0) >= ballot);
            if node.slots_led() > 0 && !is_majority(node.map().voters(), may_have_promised) {
                return Err(format!(
                    "I14: n{at} leads under {ballot:?}, which no majority promised"
                ));
            }
            if node.slots_led() > 0 && ballot.node() != NodeId(at as u16) {
                return Err(format!("I14: n{at} leads, and its promise is {ballot:?}"));
            }
        }
        Ok(())
    }

    /// I16: whichever majority of the voting members is asked, the newest of their records is one
    /// that a read may return.
    fn judge_majorities(&self, before: &Self, answered: bool) -> Result<(), String> {
        // Values that could be read before need no second look, unless clients know more now.
        let known = if answered { BTreeSet::new() } else { before.shown() };
        for value in self.shown().difference(&known) {
            if !self.outcomes.is_legal(&self.acts, Some(*value)) {
                let value =
                    value.map_or("nothing".into(), |value| value.escape_ascii().to_string());
                let told = self.outcomes.tell(&self.acts);
                return Err(format!("I16: a majority of voters would show {value} after: {told}"));
            }
        }
        Ok(())
    }

    /// The values that quorums would show. A map counts while a quorum of it knows no later one.
    fn shown(&self) -> BTreeSet<Option<&[u8]>> {
        let mut shown = BTreeSet::new();
        for map in self.maps.values() {
            let answer = |id| {
                self.voter(id)
                    .filter(|node| node.map().epoch <= map.epoch)
                    .map(|_| &self.host(id.index()).held)
            };
            for (newest, value) in map.members.iter().filter_map(|member| answer(member.id)) {
                let is_asked = |id| answer(id).is_some_and(|(version, _)| version <= newest);
                if is_majority(map.voters(), is_asked)
                    && (map.stage != Stage::Joint
                        || is_majority(map.those(Member::stays), is_asked))
                {
                    shown.insert(value.as_deref());
                }
            }
        }
        shown
    }

    fn voter(&self, id: NodeId) -> Option<&Node> {
        self.node(id.index()).filter(|node| node.votes())
    }

    fn voters(&self) -> impl Iterator<Item = (usize, &Node)> {
        let up = self.hosts().enumerate().filter_map(|(at, host)| Some((at, host.node()?)));
        up.filter(|(_, node)| node.votes())
    }

    /// Whether every operation was sent and answered.
    pub(super) fn is_told(&self) -> bool {
        let over = |fate: &Fate| !matches!(fate, Fate::Asked { .. } | Fate::Unasked);
        self.outcomes.fates.iter().all(over)
    }
}

fn is_majority(of: impl Iterator<Item = NodeId>, counts: impl Fn(NodeId) -> bool) -> bool {
    of.map(|id| if counts(id) { 1 } else { -1 }).sum::<i32>() > 0
}
