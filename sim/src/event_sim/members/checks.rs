//! Invariants that are checked during membership changes.

use super::{hosts, is_quorum};
use crate::{
    event_sim::World,
    history::{Entry, Outcome},
    oracle::{Failure, Kind, configurations, majority_evidence::Voters, orderly_stop},
};
use base::{
    members::{Configuration, Intent, Stage},
    probe::{
        Hook,
        claims::{Claim, Says},
    },
    record::{Db, Record},
};
use node::Node;

/// Parts of the errors with which a node rejects requests that it can't serve in its current state. The code of the
/// last two depends on the client.
const NO_USERS: &str = "LOADING this node does not have the users";
const JOINING: &str = "LOADING this node is joining";
const LEAVING: &str = "this node is leaving";
const DISPLACED: &str = "this node may not have the data";

impl World<'_> {
    /// Checks that a node has not gone back to a configuration older than one under which it has sent a message (M2).
    pub(super) fn check_sent_epoch(&self, id: usize) -> Result<(), Failure> {
        let (epoch, sent_epoch) =
            (self.membership.machines[id].epoch, self.membership.machines[id].sent_epoch);
        if epoch >= sent_epoch || self.hosts[id].has_lost() {
            return Ok(());
        }
        Err(configurations::failure(&format!(
            "n{id} is back in epoch {epoch}, and has sent messages in {sent_epoch}"
        )))
    }

    /// Returns the configuration that a node had during all of its last turn. Returns `None` if that turn changed it,
    /// or if it is the initial configuration.
    fn configuration_of_turn(&self, id: usize) -> Option<&Configuration> {
        let configuration = self.node(id)?.configuration();
        (!configuration.is_first() && !self.membership.machines[id].has_adopted)
            .then_some(configuration)
    }

    /// Whether a node can have answered under this configuration.
    fn has_sent_under(&self, id: usize, configuration: &Configuration) -> bool {
        let machine = self.membership.machines.get(id);
        machine.is_some_and(|machine| machine.sent_epoch.max(machine.epoch) >= configuration.epoch)
    }

    /// Checks that the answers counted for a write or read come from a quorum, and were given under the node's
    /// configuration (M2, M3).
    pub(in crate::event_sim) fn check_counted(
        &self,
        id: usize,
        claim: &Claim,
    ) -> Result<(), Failure> {
        let (Says::HeldBy(votes), Some(configuration)) =
            (claim.says, self.configuration_of_turn(id))
        else {
            return Ok(());
        };
        let counts = |other: usize| votes >> other & 1 == 1;
        let mut counted = (0..self.hosts.len()).filter(|other| counts(*other));
        if is_quorum(configuration, counts)
            && counted.all(|other| self.has_sent_under(other, configuration))
        {
            return Ok(());
        }
        let (db, epoch) = (claim.db, configuration.epoch);
        Err(configurations::failure(&format!(
            "n{id} counted {votes:#b} in database {db}, no quorum that has epoch {epoch}"
        )))
    }

    /// Checks that a node raises its GC watermark, and so removes tombstones, only after answers from all members (M9,
    /// M10).
    pub(in crate::event_sim) fn check_informed(
        &self,
        id: usize,
        hook: Hook,
    ) -> Result<(), Failure> {
        let Some(configuration) = self.configuration_of_turn(id) else { return Ok(()) };

        let has_shown = |other| {
            other == id || self.membership.passes.get(&(other, id)) >= Some(&configuration.epoch)
        };
        let mut all = configuration.members.iter().map(|member| member.id.index());
        let are_enough = hook != Hook::WatermarkRaised || all.all(has_shown);
        if are_enough {
            return Ok(());
        }
        Err(configurations::failure(&format!(
            "n{id} passed {} on too few answers of epoch {}",
            hook.name(),
            configuration.epoch
        )))
    }

    /// Checks that a majority of the new voters has the values that a leaving member has written in the eventual
    /// database (M7).
    fn check_handed_over(
        &self,
        before: &Configuration,
        configuration: &Configuration,
    ) -> Result<(), Failure> {
        let lacks = |node: &Node, record: &Record<'_>| {
            let held = node.store().get(record.db, record.key).map(|held| held.version);
            held.max(Some(node.store().flushed(record.db))) < Some(record.version)
        };
        for id in before.those(|member| member.intent == Intent::Leaves).filter(|_| !self.lost) {
            let records = self
                .node(id.index())
                .into_iter()
                .flat_map(|node| node.store().records(Db::EVENTUAL));
            let lasting = records.filter(|own| own.value.is_some() && own.expires_at_ms.is_none());
            for own in lasting.filter(|record| record.version.node() == id) {
                if !is_quorum(configuration, |other| {
                    !self.node(other).is_some_and(|node| lacks(node, &own))
                }) {
                    return Err(configurations::failure(&format!(
                        "{id} leaves, and no majority has its {}",
                        own.version
                    )));
                }
            }
        }
        Ok(())
    }

    /// Records and checks the step from the configuration `before` to `configuration`, when the first node has adopted
    /// `configuration`.
    pub(super) fn check_step(
        &mut self,
        before: &Configuration,
        configuration: &Configuration,
    ) -> Result<(), Failure> {
        for member in &before.members {
            let Some(machine) = self.membership.machines.get_mut(member.id.index()) else {
                continue;
            };
            match configuration.get(member.id) {
                Some(member) if member.stays() => {}
                Some(_) => _ = machine.leaves_us.get_or_insert(self.net.now_us),
                None => machine.is_dropped = member.intent == Intent::Dead,
            }
        }
        match configuration.stage {
            Stage::Rescued => {
                self.lost = true;
                self.disaster_loss.on_loss(0);
                self.majority_evidence.forget();
            }
            Stage::Steady
                if before.stage == Stage::Joint && *configuration == before.advanced() =>
            {
                let mut stores = self.stores(Node::votes);
                stores.retain(|(id, _)| hosts(before.those(|_| true)).contains(id));
                self.majority_evidence.on_voting(Voters::under(configuration, &stores))?;

                self.check_handed_over(before, configuration)?;
            }
            Stage::Joint | Stage::Steady => {}
        }
        Ok(())
    }

    /// In a run with membership changes, returns a failure if a member still has a tombstone, although all members are
    /// up.
    pub(in crate::event_sim) fn kept_tombstone(&self) -> Option<Failure> {
        self.members().filter(|_| self.case.changes_members()).find_map(|(id, node)| {
            let mut records = Db::ALL.into_iter().flat_map(|db| node.store().records(db));
            let kept = records.find(|kept| kept.value.is_none() && kept.expires_at_ms.is_none())?;
            let (key, db) = (String::from_utf8_lossy(kept.key), kept.db.number());
            let detail = format!("n{id} keeps that of {key} in database {db}: {}", kept.version);
            Some(Failure::new(Kind::Liveness, "tombstones", &detail))
        })
    }

    /// Returns the members that were removed as dead.
    pub(in crate::event_sim) fn dropped(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|id| self.membership.machines[*id].is_dropped).collect()
    }

    /// Whether these replies contain an error that the node may legitimately return: it is joining, leaving or fenced,
    /// or does not have the users yet.
    pub(in crate::event_sim) fn turns_away(&self, node: usize, replies: &[u8]) -> bool {
        let says = |error| String::from_utf8_lossy(replies).contains(error);
        (self.membership.machines[node].leaves_us.is_some() && says(LEAVING))
            || (self.has_foreign_run() && says(DISPLACED))
            || (self.case.config.founders.is_some_and(|founders| node >= founders) && says(JOINING))
            || says(NO_USERS)
    }

    /// In a run whose only faults are membership changes, checks that the members that stay have served all requests.
    /// Returns the duration of the slowest request.
    pub(in crate::event_sim) fn longest_pause_ms(&self) -> Result<u64, Failure> {
        let config = &self.case.config;
        let end_us = |entry: &Entry| {
            entry.end_us.unwrap_or_else(|| entry.start_us + config.timeout_ms() * 1000)
        };
        let must_serve = |entry: &&Entry| {
            let machine = &self.membership.machines[entry.node];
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
            // A pipelined request waits for the one before it, during which the client may have disconnected.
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
