//! SHARDS: the shards, and how far their moves are, as this node has heard.

use super::{message::State, relay::Relay};
use crate::{admin::problems::size, strong::Obstacle};
use base::{
    shards::{Owner, Owners, Phase, Plan, Shard, ShardId},
    time::Instant,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const NO_LEADER: &str =
    "has no leader that this node reaches; start its members, or check the network";
const LACKS_USERS: &str =
    "gets no slots until all its members have the users of the cluster; start those that are down";
const FULL: &str = "it has no room; raise its max-memory, or free its disk";
const MISFIT: &str =
    "their logs contradict each other; one of them may have been set back to earlier data";

pub(super) struct Report<'a> {
    pub(super) now: Instant,
    pub(super) me: ShardId,
    pub(super) plan: &'a Plan,
    pub(super) owners: &'a Owners,
    pub(super) relays: &'a BTreeMap<ShardId, Relay>,
    /// It stands in for that of this node's shard while there is no link to its leader.
    pub(super) own: &'a State,
    /// When this node first saw the present moves, and how many slots they had left then.
    pub(super) began: Option<(Instant, u32)>,
}

/// The slots that are not where the plan wants them.
pub(super) fn slots_left(plan: &Plan, owners: &Owners) -> u32 {
    let misplaced = |(slots, target): (_, Owner)| {
        owners
            .within(&slots)
            .filter(|(_, owner)| owner.shard != target.shard)
            .map(|(run, _)| run.end - run.start)
            .sum::<u32>()
    };
    plan.targets.runs().map(misplaced).sum()
}

impl Report<'_> {
    fn state(&self, shard: ShardId) -> Option<&State> {
        let told = self.relays.get(&shard).and_then(|relay| relay.state.as_ref());
        told.or_else(|| (shard == self.me).then_some(self.own))
    }

    /// Only one that this node reaches.
    fn leader(&self, shard: ShardId) -> Option<String> {
        let is_reached =
            self.relays.get(&shard).map_or(shard == self.me, |relay| relay.term().is_some());
        self.state(shard).filter(|_| is_reached)?.leader().map(ToString::to_string)
    }

    fn members(&self, shard: &Shard) -> Vec<String> {
        self.state(shard.id)
            .map_or(&shard.members, |state| &state.members)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    /// The percentage that is done, and the seconds that the rest will take at the pace so far.
    fn progress(&self, left: u32) -> (u32, Option<u64>) {
        let Some((at, all)) = self.began.filter(|(_, all)| *all > left) else { return (0, None) };
        let seconds =
            (self.now.since(at).0 * u64::from(left) / u64::from(all - left)).div_ceil(1000);
        ((all - left) * 100 / all, Some(seconds).filter(|_| !self.plan.is_stopped))
    }

    /// What keeps slots from moving, or from being served, and what to do.
    fn problems(&self) -> Vec<String> {
        let mut problems =
            Vec::from_iter(Some(self.plan.refusal.clone()).filter(|refusal| !refusal.is_empty()));
        for Shard { id, phase, .. } in &self.plan.shards {
            if self.leader(*id).is_none() && *phase != Phase::Joining {
                problems.push(format!("shard {id} {NO_LEADER}"));
                let refusal = self.relays.get(id).and_then(|relay| relay.refusal.as_ref());
                problems.extend(
                    refusal.map(|why| format!("TLS with a member of shard {id} fails: {why}")),
                );
            }
            if self.state(*id).is_some_and(|state| state.role.lacks_users)
                && *phase == Phase::Joining
            {
                problems.push(format!("shard {id} {LACKS_USERS}"));
            }
            let obstacle = self.state(*id).and_then(|state| state.obstacle);
            problems.extend(obstacle.map(|(to, obstacle)| match obstacle {
                Obstacle::Full => format!("shard {to} takes no slots of shard {id}: {FULL}"),
                _ => format!("shard {to} takes no slots of shard {id}: {MISFIT}"),
            }));
        }
        problems
    }

    pub(super) fn text(&self) -> String {
        let row = |[id, phase, slots, keys, bytes, members]: [&str; 6]| {
            format!("{id:<5}  {phase:<7}  {slots:>5}  {keys:>10}  {bytes:>10}  {members}\n")
        };
        let mut text = row(["shard", "state", "slots", "keys", "bytes", "members"]);
        for shard in &self.plan.shards {
            let (state, leader) = (self.state(shard.id), self.leader(shard.id));
            let marked = |name: String| {
                if Some(&name) == leader.as_ref() { name + " (leader)" } else { name }
            };
            text += &row([
                &shard.id.to_string(),
                shard.phase.name(),
                &self.owners.slots_of(shard.id).len().to_string(),
                &state.map_or_else(|| "-".to_owned(), |state| state.keys.to_string()),
                &state.map_or_else(|| "-".to_owned(), |state| size(state.bytes)),
                &self.members(shard).into_iter().map(marked).collect::<Vec<_>>().join(", "),
            ]);
        }
        let left = slots_left(self.plan, self.owners);
        text += &match self.progress(left) {
            _ if left == 0 => String::new(),
            _ if self.plan.is_stopped => {
                format!("moves: stopped with {left} slots left; SHARDS BALANCE goes on\n")
            }
            (percent, Some(seconds)) => {
                format!("moves: {left} slots left, {percent} % done, about {seconds} s to go\n")
            }
            (_, None) => format!("moves: {left} slots left\n"),
        };
        if self.plan.get(self.me).is_none() {
            text += &format!("this node's shard, {}, is removed; it can be stopped\n", self.me);
        }
        self.problems().iter().fold(text, |text, problem| text + "problem: " + problem + "\n")
    }

    pub(super) fn json(&self) -> String {
        let shards = self.plan.shards.iter().map(|shard| {
            let (state, slots) = (self.state(shard.id), self.owners.slots_of(shard.id));
            json!({
                "id": shard.id.0,
                "state": shard.phase.name(),
                "slots": slots.len(),
                "ranges": slots.ranges().iter().map(|run| json!([run.start, run.end - 1])).collect::<Value>(),
                "keys": state.map(|state| state.keys),
                "bytes": state.map(|state| state.bytes),
                "max_memory": state.map(|state| state.memory_max),
                "leader": self.leader(shard.id),
                "members": self.members(shard),
            })
        });
        let left = slots_left(self.plan, self.owners);
        let (percent, seconds_left) = self.progress(left);
        let moves = json!({ "slots_left": left, "percent": percent, "seconds_left": seconds_left });
        let all = json!({
            "shard": self.me.0,
            "plan": self.plan.number,
            "next_id": self.plan.next_id().0,
            "stopped": self.plan.is_stopped,
            "rate": self.plan.rate,
            "shards": shards.collect::<Value>(),
            "moves": (left > 0).then_some(moves),
            "refusal": Some(&self.plan.refusal).filter(|refusal| !refusal.is_empty()),
            "problems": self.problems(),
        });
        format!("{all}\n")
    }
}
