//! Client-side caching across shards: this node asks the leaders of other shards to report changes of the keys that its
//! clients cache (`docs/protocol.md#caches-across-shards`). Everything registered with a leader lasts for one link and
//! one term.

use super::{listening::Wish, message::Question, relay::Relay, relays::Relays};
use crate::{
    LinkId,
    client::listeners::Trackers,
    strong::{Interest, Notice},
};
use base::{
    probe::{Flaw, flawed},
    shards::ShardId,
};
use data::{command::Spec, tx::Requests};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Caches {
    /// Tracking state for each shard whose leader is reachable.
    sources: BTreeMap<ShardId, Source>,
    /// Shards whose leader may need an update.
    due: BTreeSet<ShardId>,
    /// The value of [`Trackers::number`] at the last call of `run`.
    number: u64,
    /// Notices that are not yet delivered to clients: the shard, the encoded notices, and their serial number (0 if
    /// they came from a previous leader).
    news: Vec<(ShardId, Vec<u8>, u64)>,
    lapses: Vec<Lapse>,
}

#[derive(Clone, Debug, Default, Hash)]
struct Source {
    stage: Stage,
    /// The clients that may have read keys from this shard.
    clients: BTreeSet<LinkId>,
    /// Numbers of the last set of prefixes that was sent to the leader, and of the last one that it confirmed; 0 for
    /// none.
    told: u64,
    confirmed: u64,
    /// The serial number of the last notices delivered to clients, and the changed keys in them that the leader tracks
    /// for this node.
    serial: u64,
    changed: Vec<Box<[u8]>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    New,
    /// The leader was asked whether it supports key tracking. A leader of an earlier release never answers.
    Asked,
    Able,
    /// The leader was sent keys or prefixes to track.
    Tracking,
}

/// A loss of invalidations: some changes in a shard will never be reported, so the affected clients must drop their
/// caches.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Lapse {
    /// The clients that may have read keys from that shard.
    pub(crate) clients: BTreeSet<LinkId>,
    /// Clients whose prefixes have a number above this one must drop their caches too.
    pub(crate) prefixes_after: u64,
}

/// Input from other shards.
impl Caches {
    /// Handles gaining or losing the link to the leader of a shard.
    pub(super) fn on_reach(&mut self, shard: ShardId, is_in_reach: bool) {
        let lost = self.sources.remove(&shard).filter(|lost| lost.stage == Stage::Tracking);
        if let Some(Source { clients, .. }) = lost.filter(|_| !flawed(Flaw::CachesOverFailover)) {
            self.lapses.push(Lapse { clients, prefixes_after: 0 });
        }
        if is_in_reach {
            self.sources.insert(shard, Source::default());
            self.due.insert(shard);
        }
        // The next leader has serial numbers and confirmations of its own.
        self.news.iter_mut().filter(|(from, ..)| *from == shard).for_each(|old| old.2 = 0);
    }

    pub(super) fn on_able(&mut self, shard: ShardId) {
        if let Some(source) = self.sources.get_mut(&shard).filter(|of| of.stage == Stage::Asked) {
            source.stage = Stage::Able;
            self.due.insert(shard);
        }
    }

    pub(super) fn on_notices(&mut self, shard: ShardId, serial: u64, notices: Vec<u8>) {
        self.news.push((shard, notices, serial));
    }

    /// Removes a client that has disconnected.
    pub(super) fn forget(&mut self, client: LinkId) {
        if self.number > 0 {
            self.sources.values_mut().for_each(|source| _ = source.clients.remove(&client));
        }
    }
}

/// Delivery to clients.
impl Caches {
    /// Calls `show` with each notice about a single key. Returns the cache drops that the other notices and the lost
    /// links require.
    pub(crate) fn hand_out(&mut self, mut show: impl FnMut(Notice<'_>)) -> Vec<Lapse> {
        for (shard, notices, serial) in std::mem::take(&mut self.news) {
            let mut source = self.sources.get_mut(&shard).filter(|_| serial > 0);
            for notice in Notice::all(&notices) {
                match (notice, &mut source) {
                    (Notice::All, Some(Source { clients, .. })) => {
                        self.lapses.push(Lapse { clients: clients.clone(), prefixes_after: 0 });
                    }
                    (Notice::Confirmed(number), Some(Source { confirmed, .. })) => {
                        // Another connection may have read a key that has changed in the meantime.
                        let prefixes_after = std::mem::replace(confirmed, number);
                        let lapse = Lapse { clients: BTreeSet::new(), prefixes_after };
                        self.lapses.extend((!flawed(Flaw::TrustsLatePrefixes)).then_some(lapse));
                    }
                    (Notice::Changed { key, is_listed: true, .. }, Some(source)) => {
                        source.changed.push(key.into());
                        self.due.insert(shard);
                        show(notice);
                    }
                    _ => show(notice),
                }
            }
            source.into_iter().for_each(|source| source.serial = serial);
        }
        std::mem::take(&mut self.lapses)
    }

    /// Returns the highest prefix-set number that all other reachable shards have confirmed.
    pub(crate) fn confirmed(&self, me: ShardId) -> u64 {
        let others = self.sources.iter().filter(|(shard, _)| **shard != me);
        others.map(|(_, source)| source.confirmed).min().unwrap_or(u64::MAX)
    }
}

/// Output to other shards.
impl Caches {
    #[inline]
    pub(super) const fn is_due(&self, trackers: &Trackers) -> bool {
        self.number != trackers.number()
    }

    /// Sends pending tracking updates to the leaders. Must run before the requests of this turn are relayed.
    pub(super) fn run(&mut self, me: ShardId, relays: &mut Relays, trackers: &Trackers) {
        if std::mem::replace(&mut self.number, trackers.number()) != self.number {
            self.due.extend(self.sources.keys());
        }
        if !trackers.has_all_slots() {
            self.news.clear();
            self.lapses.clear();
        }
        while let Some(shard) = self.due.pop_first() {
            match self.sources.get_mut(&shard).zip(relays.get_mut(&shard)) {
                Some((source @ Source { stage: Stage::New, .. }, relay)) => {
                    relay.ask(&Question::Listening(Wish::Tracks));
                    source.stage = Stage::Asked;
                }
                Some((source, relay)) if source.stage != Stage::Asked && shard != me => {
                    source.bring_up_to_date(relay, trackers)
                }
                Some(_) | None => {}
            }
        }
    }

    /// Registers the keys that the requests `sent` read with the shard's leader, just before they are sent.
    /// `has_scripts` is whether the client caches what its scripts read. Returns false if the client will get no
    /// invalidations for the replies.
    #[inline]
    pub(super) fn before_send(
        &mut self,
        (client, trackers): (LinkId, &Trackers),
        (shard, is_own, relay): (ShardId, bool, &mut Relay),
        (sent, has_scripts): (&mut Requests, bool),
    ) -> bool {
        let Some(way) = trackers.way_of(client) else { return true };
        let is_able = |of: &&mut Source| matches!(of.stage, Stage::Able | Stage::Tracking);
        let Some(source) = self.sources.get_mut(&shard).filter(is_able) else { return false };
        if !way.has_all_slots {
            return false;
        }
        sent.context.reader = (has_scripts || way.no_loop).then(|| way.reader(has_scripts).0);
        // Invalidations for this node's own shard come from its own log.
        if is_own || flawed(Flaw::TracksAcrossShards) {
            return true;
        }
        let calls = (0..sent.len()).flat_map(|at| sent.commands(at).chain([sent.args(at)]));
        let reads = calls.filter_map(|args| Some((Spec::of(args).ok()?, args)));
        let reads = reads.filter(|(called, _)| called.is("readonly"));
        let keys = reads.flat_map(|(called, args)| called.keys_of(args)).map(|(key, _)| key);
        let keys = Vec::from_iter(keys.filter(|key| trackers.has_read(client, key)));
        if has_scripts || !keys.is_empty() {
            source.clients.insert(client);
            source.tell(relay, Interest::Reads(keys));
        }
        true
    }
}

impl Source {
    fn bring_up_to_date(&mut self, relay: &mut Relay, trackers: &Trackers) {
        if !trackers.has_all_slots() {
            if self.stage == Stage::Tracking {
                self.tell(relay, Interest::Leave);
            }
            return *self = Self { stage: Stage::Able, ..Self::default() };
        }
        let changed = std::mem::take(&mut self.changed);
        let unread = changed.iter().map(|key| &**key).filter(|key| !trackers.has_key(key));
        if let keys = Vec::from_iter(unread)
            && !keys.is_empty()
        {
            self.tell(relay, Interest::Forget(self.serial, keys));
        }
        if self.told != trackers.number()
            && let prefixes = trackers.prefixes_of_all_slots()
            && (self.told > 0 || !prefixes.is_empty())
        {
            self.told = trackers.number();
            self.tell(relay, Interest::Prefixes(self.told, prefixes));
        }
    }

    fn tell(&mut self, relay: &mut Relay, interest: Interest<'_>) {
        if let Some(term) = relay.term() {
            relay.ask(&Question::Listening(Wish::Track(term, interest)));
        }
        self.stage = Stage::Tracking;
    }
}
