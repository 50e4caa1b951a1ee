//! What must hold while the members change.

use quorate::{
    members::{Intent, Map, Stage},
    node::Node,
    record::{Ballot, Db},
};

use super::{hosts, is_quorum};
use crate::{
    event_sim::World,
    history::{Entry, Outcome},
    oracle::{Failure, Kind, majority_evidence::Voters, maps, orderly_stop},
};

/// From the errors of nodes that take no such request now.
const JOINING: &str = "LOADING this node is joining";
const LEAVING: &str = "NOREPLICAS this node is leaving";

impl World<'_> {
    /// A node keeps every map under which it has said anything (M2).
    pub(super) fn check_spoken(&self, id: usize) -> Result<(), Failure> {
        let (epoch, spoken) = (self.roster.machines[id].epoch, self.roster.machines[id].spoken);
        if epoch >= spoken || self.hosts[id].has_lost {
            return Ok(());
        }
        Err(maps::failure(&format!("n{id} is back in epoch {epoch}, and has spoken in {spoken}")))
    }

    /// The first node has adopted `map`.
    pub(super) fn check_step(&mut self, before: &Map, map: &Map) -> Result<(), Failure> {
        for member in &before.members {
            let Some(machine) = self.roster.machines.get_mut(member.id.index()) else { continue };
            match map.get(member.id) {
                Some(member) if member.stays() => {}
                Some(_) => _ = machine.leaves_us.get_or_insert(self.net.now_us),
                None => machine.is_dropped = member.intent == Intent::Dead,
            }
        }
        match map.stage {
            Stage::Rescued => {
                self.lost = true;
                self.disaster_loss.on_loss(0);
                self.majority_evidence.forget();
            }
            Stage::Joint => {
                self.roster.led = (0..self.case.config.slots).map(|slot| self.led(slot)).collect();
            }
            Stage::Steady if before.stage == Stage::Joint && *map == before.advanced() => {
                let mut stores = self.stores(Node::votes);
                stores.retain(|(id, _)| hosts(before.those(|_| true)).contains(id));
                self.majority_evidence.on_voting(Voters::under(map, &stores))?;
                self.check_promised(map)?;
            }
            Stage::Steady => {}
        }
        Ok(())
    }

    /// The highest ballot under which a member leads a slot.
    fn led(&self, slot: u32) -> Ballot {
        let leads = |node: &&Node| node.leader_of(slot) == Some(node.members().me());
        let leaders = self.members().map(|(_, node)| node).filter(leads);
        leaders.map(|node| node.promised(slot)).max().unwrap_or_default()
    }

    /// No majority of the new voters can follow a leader that was deposed before (M6).
    fn check_promised(&self, map: &Map) -> Result<(), Failure> {
        for (slot, ballot) in (0..).zip(&self.roster.led) {
            let lags = |node: &Node| node.votes() && node.promised(slot) < *ballot;
            if !is_quorum(map, |id| !self.node(id).is_some_and(lags)) {
                let epoch = map.epoch;
                let detail =
                    format!("no majority of epoch {epoch} promised {ballot} in slot {slot}");
                return Err(maps::failure(&detail));
            }
        }
        Ok(())
    }

    /// A member that still has a tombstone, though the members have changed and are all there.
    pub(in crate::event_sim) fn kept_tombstone(&self) -> Option<Failure> {
        self.members().filter(|_| self.case.changes_members()).find_map(|(id, node)| {
            let mut records = Db::ALL.into_iter().flat_map(|db| node.store().records(db));
            let kept = records.find(|kept| kept.value.is_none() && kept.expires_at_ms.is_none())?;
            let (key, db) = (String::from_utf8_lossy(kept.key), kept.db.number());
            let detail = format!("n{id} keeps that of {key} in database {db}: {}", kept.version);
            Some(Failure::new(Kind::Liveness, "tombstones", &detail))
        })
    }

    /// The members that were removed as dead.
    pub(in crate::event_sim) fn dropped(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|id| self.roster.machines[*id].is_dropped).collect()
    }

    /// Whether a node that has a reason for it says in these replies that it joins or leaves.
    pub(in crate::event_sim) fn turns_away(&self, node: usize, replies: &[u8]) -> bool {
        let says = |error| String::from_utf8_lossy(replies).contains(error);
        (self.roster.machines[node].leaves_us.is_some() && says(LEAVING))
            || (self.case.config.founders.is_some_and(|founders| node >= founders) && says(JOINING))
    }

    /// If only the members change, those that stay serve. Returns the time of the slowest request.
    pub(in crate::event_sim) fn longest_pause_ms(&self) -> Result<u64, Failure> {
        let config = &self.case.config;
        let end_us = |entry: &Entry| {
            entry.end_us.unwrap_or_else(|| entry.start_us + config.patience_ms() * 1000)
        };
        let must_serve = |entry: &&Entry| {
            let machine = &self.roster.machines[entry.node];
            let serves_us = machine.since_us.map(|since_us| since_us + config.join_ms() * 1000);
            (entry.db == 0 && entry.client < config.clients && !entry.op.keys().is_empty())
                && serves_us.is_some_and(|serves_us| serves_us <= entry.start_us)
                && machine.leaves_us.is_none_or(|leaves_us| end_us(entry) < leaves_us)
        };
        let (mut longest_us, mut before) = (0, None::<&Entry>);
        for entry in self.history.iter().filter(|_| self.case.only_changes_members()) {
            let is_behind = |before: &&Entry| {
                (before.client, before.start_us) == (entry.client, entry.start_us)
            };
            // In a pipeline it waits for the request before it, at which its client may have hung up.
            let ahead = before.replace(entry).filter(is_behind);
            if !must_serve(&entry) || ahead.is_some_and(|ahead| ahead.outcome == Outcome::Unknown) {
                continue;
            }
            if orderly_stop::failed(entry) {
                let failed = orderly_stop::describe_entry(entry);
                let detail = format!("{failed}, though only the members were changing");
                return Err(Failure::new(Kind::Liveness, "handover", &detail));
            }
            longest_us = longest_us.max(end_us(entry) - ahead.map_or(entry.start_us, end_us));
        }
        Ok(longest_us / 1000)
    }
}
