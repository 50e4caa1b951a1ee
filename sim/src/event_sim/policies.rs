//! Members with different eviction policies, of which the most cautious one must apply.
//!
//! The cluster gets keys with and without an expiry, and then a limit that none of them fits. Before that, the most
//! cautious member may stop, and the others may restart, so that they have only its last report, or none.

use base::record::Version;
use data::command::{
    eviction::{Policy, Scope},
    parameters::Settings,
};
use node::{Measured, Node};

use super::{
    World,
    net::{Owner, Segment},
    small_member,
};
use crate::{
    chance::Chance,
    dialect::bursts,
    oracle::{Failure, Kind},
};

const ORACLE: &str = "policies";
/// Most members get a policy that could evict, so that often a single one is more cautious.
const POLICIES: [&str; 6] =
    ["noeviction", "volatile-lru", "volatile-ttl", "allkeys-lru", "allkeys-lfu", "allkeys-random"];
/// The names of the keys that the cluster gets.
const LASTING: &str = "policies:lasting";
const EXPIRING: &str = "policies:expiring";
/// The least time between two steps.
const STEP_MS: u64 = 100;
/// Number of steps in which reports spread, or a wrong eviction would show.
const STEPS: usize = 12;

struct Run<'w, 'c> {
    world: &'w mut World<'c>,
    /// Each member with its policy.
    members: Vec<(usize, Policy)>,
    /// The keys that the most cautious policy may evict.
    scope: Scope,
    /// A version at which both keys exist.
    written: Version,
}

/// Does nothing unless the case has policies, and the cluster suits them. This step evicts keys, so it is the last.
pub(super) fn run(world: &mut World<'_>) -> Result<(), Failure> {
    let has_other_limits = world.case.spill.is_some() || world.case.oversized.is_some();
    let Some(seed) = world.case.policies.filter(|_| !has_other_limits) else { return Ok(()) };
    if world.case.config.has_old_nodes() || !small_member::is_possible(world) || !world.is_intact(0)
    {
        return Ok(());
    }
    let mut chance = Chance::new(seed, "policies", 1);
    let mut draw = |id| (id, chance.pick(&POLICIES).parse::<Policy>().expect("a policy"));
    let members = Vec::from_iter(world.members().map(|(id, _)| draw(id)));
    let cautious = members.iter().map(|(id, policy)| (policy.scope(), *id)).min();
    let Some((scope, cautious)) = cautious else { return Ok(()) };
    let run = &mut Run { world, members, scope, written: Version::NONE };
    if !run.write_keys()? {
        return Ok(());
    }

    // The limit comes while the most cautious member runs, after it has stopped, or after the others have restarted.
    let absence = chance.below(3);
    if absence > 0 {
        run.world.end_incarnation(cautious, true);
    }
    for (id, _) in run.members.clone() {
        if absence > 1 && id != cautious {
            run.world.end_incarnation(id, true);
            run.world.start(id);
        }
        run.world.hosts[id].memory_limit.bytes = 1;
    }
    (0..2 * STEPS).try_for_each(|_| run.step())?;

    // With all members up, the cluster must evict what all of them allow.
    if absence > 0 {
        run.world.start(cautious);
    }
    let until_us = run.world.net.now_us + run.world.case.settle_ms() * 1000;
    let allowed = run.keys(true);
    while let Some((id, key)) = run.find(&allowed, has_key) {
        if run.world.net.now_us > until_us {
            let detail = format!("n{id} keeps {key}, which the policies of all members may evict");
            return Err(Failure::new(Kind::Liveness, ORACLE, &detail));
        }
        run.step()?;
    }
    Ok(())
}

fn has_key(node: &Node, key: &str) -> bool {
    node.tables().keys.records().any(|(_, record)| record.key == key.as_bytes())
}

impl Run<'_, '_> {
    /// Writes the two keys. Returns whether all members have them.
    fn write_keys(&mut self) -> Result<bool, Failure> {
        let Some((_, end, _)) = self.world.call_any(self.members[0].0, Owner::Nobody) else {
            return Ok(false);
        };
        let requests = [format!("SET {LASTING} 1"), format!("SET {EXPIRING} 1 EX 1000000")];
        self.world.net.transmit(end, Segment::Bytes(bursts::encode_requests(&requests)));
        (0..STEPS).try_for_each(|_| self.step())?;
        let versions = self.world.members().map(|(_, node)| node.tables().version());
        self.written = versions.max().unwrap_or(Version::NONE);
        let has_both = |node| has_key(node, LASTING) && has_key(node, EXPIRING);
        Ok(self.members.iter().all(|(id, _)| self.world.node(*id).is_some_and(has_both)))
    }

    /// Returns the keys that the most cautious policy may evict, or the others.
    fn keys(&self, may_go: bool) -> Vec<&'static str> {
        let all = [(EXPIRING, Scope::Volatile), (LASTING, Scope::AllKeys)].into_iter();
        all.filter(|(_, least)| (self.scope >= *least) == may_go).map(|(key, _)| key).collect()
    }

    /// Returns a member that has applied the writes, and one of `keys` for which `is_found` holds there.
    fn find(
        &self,
        keys: &[&'static str],
        is_found: impl Fn(&Node, &str) -> bool,
    ) -> Option<(usize, &'static str)> {
        self.members.iter().find_map(|&(id, _)| {
            let node = self.world.node(id).filter(|node| node.raft_applied().is_some())?;
            let key = keys.iter().find(|key| is_found(node, key))?;
            (node.tables().version() >= self.written).then_some((id, *key))
        })
    }

    /// Gives each member its policy and its limit, lets a round trip pass, and checks the keys that must stay.
    fn step(&mut self) -> Result<(), Failure> {
        for &(id, policy) in &self.members {
            let (now, host) = (self.world.now(id), &mut self.world.hosts[id]);
            let (is_still, memory_max) = (host.is_still(), host.memory_limit.bytes);
            let Some(node) = host.node.as_mut().filter(|_| !is_still) else { continue };
            node.set_settings(Settings { policy, memory_max, ..*node.settings() });
            node.handle_measured(now, Measured::default());
            self.world.turn(id);
        }
        self.world.advance(STEP_MS.max(2 * self.world.case.config.slowest_ms()))?;
        let lost = self.find(&self.keys(false), |node, key| !has_key(node, key));
        let Some((id, key)) = lost.filter(|_| self.written != Version::NONE) else { return Ok(()) };
        let policies = Vec::from_iter(self.members.iter().map(|(_, policy)| policy.to_string()));
        let detail = format!("n{id} lacks {key}, and the policies are {}", policies.join(", "));
        Err(Failure::new(Kind::Safety, ORACLE, &detail))
    }
}
