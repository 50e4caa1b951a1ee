//! The relays of a node, one for each shard. A turn looks only at those that were changed or are due, so what a relayed
//! request costs does not grow with the number of shards.

use super::relay::{Event, Relay};
use crate::LinkId;
use base::{limits::Timing, shards::ShardId, time::Instant};
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::Deref,
};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Relays {
    all: BTreeMap<ShardId, Relay>,
    /// The relays that were changed. Only these can have events, new output or an earlier timer.
    changed: BTreeSet<ShardId>,
    /// When each relay must next run its timers, indexed by shard and by time.
    due: BTreeMap<ShardId, Instant>,
    timers: BTreeSet<(Instant, ShardId)>,
}

impl Deref for Relays {
    type Target = BTreeMap<ShardId, Relay>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

/// Mutable access, which marks the relays as changed.
impl Relays {
    pub(super) fn get_mut(&mut self, shard: &ShardId) -> Option<&mut Relay> {
        self.all.get_mut(shard).inspect(|_| _ = self.changed.insert(*shard))
    }

    pub(super) fn entry(&mut self, shard: ShardId) -> Entry<'_, ShardId, Relay> {
        self.changed.insert(shard);
        self.all.entry(shard)
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Relay> {
        self.changed.extend(self.all.keys());
        self.all.values_mut()
    }

    pub(super) fn retain(&mut self, stays: impl FnMut(&ShardId, &mut Relay) -> bool) {
        self.changed.extend(self.all.keys());
        self.all.retain(stays);
    }
}

/// Work in each turn.
impl Relays {
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    pub(super) fn run_timers(&mut self, now: Instant, timing: &Timing) {
        let due = self.timers.iter().take_while(|(at, _)| *at <= now);
        self.changed.extend(due.map(|(_, shard)| shard));
        for shard in &self.changed {
            let next = self.all.get_mut(shard).map(|relay| relay.run_timers(now, timing));
            let before = match next {
                Some(at) => self.due.insert(*shard, at),
                None => self.due.remove(shard),
            };
            if before != next {
                before.into_iter().for_each(|at| _ = self.timers.remove(&(at, *shard)));
                self.timers.extend(next.map(|at| (at, *shard)));
            }
        }
    }

    pub(super) fn take_events(&mut self) -> Vec<(ShardId, Event)> {
        let mut all = Vec::new();
        for shard in &self.changed {
            let events = self.all.get_mut(shard).into_iter().flat_map(Relay::take_events);
            all.extend(events.map(|event| (*shard, event)));
        }
        all
    }

    /// Calls `on_output` with each link that has output. Must come right after [`Relays::run_timers`].
    pub(super) fn end_turn(&mut self, mut on_output: impl FnMut(LinkId)) {
        self.changed.retain(|shard| {
            let Some(relay) = self.all.get(shard) else { return false };
            relay
                .link()
                .filter(|_| !relay.output().is_empty())
                .into_iter()
                .for_each(&mut on_output);
            relay.has_events()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::members::MemberAddress;

    #[test]
    fn a_turn_runs_only_the_relays_that_were_changed_or_are_due() {
        let (timing, now, mut relays) = (Timing::DEFAULT, Instant::ZERO, Relays::default());
        let turn = |relays: &mut Relays, now| {
            relays.run_timers(now, &timing);
            let (run, events) = (relays.changed.len(), relays.take_events());
            relays.end_turn(|_| unreachable!("there is no link"));
            (run, Vec::from_iter(events.into_iter().map(|(shard, _)| shard.0)))
        };
        (0..100)
            .for_each(|shard| _ = relays.entry(ShardId(shard)).or_insert_with(|| Relay::new(now)));
        assert_eq!([turn(&mut relays, now), turn(&mut relays, now)], [(100, vec![]), (0, vec![])]);

        // The other relays look for an address again after a heartbeat. This relay gets an address, and dials it.
        let listed = &mut relays.get_mut(&ShardId(7)).unwrap().search.listed;
        listed.push(MemberAddress::parse("localhost:1").unwrap());
        assert_eq!(turn(&mut relays, now), (1, vec![]));
        assert_eq!(relays.due_at(), Some(now + timing.heartbeat));
        assert_eq!(turn(&mut relays, now + timing.heartbeat), (100, vec![7]));

        relays.retain(|shard, _| shard.0 == 7);
        turn(&mut relays, now + timing.heartbeat);
        assert_eq!(relays.due_at(), Some(now + timing.heartbeat + timing.silence));
    }
}
