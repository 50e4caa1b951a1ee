//! What differs for listening clients in a cluster with several shards.
//!
//! A shard that is down publishes nothing, so it costs no subscriber a message. Only those that can expect nothing from
//! the other shards are closed, for another node may serve them better. All are closed if this node alone is cut off.

use super::{subscribers::Subscribers, trackers::Trackers};
use crate::{
    client::connections::Connections,
    shards::{Feeds, Merge, Next, Outage},
    strong::{Engine, Item, notes_in},
};
use base::{
    probe::{Flaw, flawed},
    shards::{Owners, ShardId},
    slot::Slot,
    time::Now,
};
use data::messages::{Message, Topic, Topics};

/// Channels that begin so get their messages from the shards of keys.
const EVENTS: &[u8] = b"__key";

impl Subscribers {
    /// Closes the subscribers that miss messages of other shards.
    pub(super) fn watch_shards(
        &mut self,
        now: Now,
        (feeds, owners): (&mut Feeds, &Owners),
        strong: &mut Engine,
        table: &mut Connections,
    ) {
        let (counts, looks_at_all) =
            (&mut strong.subscriptions, std::mem::take(&mut feeds.outage.is_due));
        if std::mem::take(&mut feeds.merge.has_gap) {
            self.close_all(now, counts, table);
        }
        if !feeds.outage.lost.is_empty() {
            let why = |names: &Topics<()>| {
                let shard = missed_shard(names, &feeds.outage, owners)?;
                Some(format!(
                    "NOREPLICAS shard {shard} has no leader that this node reaches; SHARDS shows its members; \
                     the connection is closed"
                ))
            };
            self.close_those(now, (looks_at_all, why), counts, table);
        }
    }

    /// Delivers and confirms all that need not wait for another shard.
    pub(super) fn hand_out_merged(
        &mut self,
        now: Now,
        merge: &mut Merge,
        strong: &mut Engine,
        table: &mut Connections,
    ) {
        while let Some(next) = merge.next(self.first_open()) {
            match next {
                _ if std::mem::take(&mut merge.has_gap) => {
                    self.close_all(now, &mut strong.subscriptions, table)
                }
                Next::Confirm(number) => self.confirm(number, table),
                Next::Deliver(notes) => {
                    let messages = Vec::from_iter(notes_in(&notes).filter_map(Message::decode));
                    self.deliver(now, &messages, &mut strong.subscriptions, table);
                }
            }
        }
    }
}

impl Trackers {
    /// A node sees the changes of its own shard, and no others.
    pub(super) fn watch_shards(&mut self, now: Now, strong: &mut Engine, table: &mut Connections) {
        for link in strong.news.take_relayed() {
            if !flawed(Flaw::TrustsRelayedReads) {
                self.tell(link, None, strong, table);
            }
        }
        if strong.is_sharded() && !flawed(Flaw::TracksAcrossShards) {
            for link in self.of_all_slots() {
                self.tell(link, None, strong, table);
                self.forget(link);
                table.run(now, link, |client| client.connection.shut());
            }
        }
    }
}

/// Takes what this node's own log has for subscribers. Returns false for any other item.
pub(super) fn merge_own(item: Item<'_>, Feeds { merge, me, .. }: &mut Feeds) -> bool {
    match item {
        Item::Succession(succession) => merge.on_succession(*me, succession),
        Item::Heard(number) => merge.on_heard(*me, number),
        Item::Message(message) => merge.on_message(*me, message),
        _ => return false,
    }
    true
}

/// The shard without which a client with these subscriptions can't stay.
fn missed_shard(names: &Topics<()>, outage: &Outage, owners: &Owners) -> Option<ShardId> {
    let lost_owner = |(topic, name, ()): (Topic, &[u8], &())| {
        let owner = owners.of(Slot::of(name, owners.slots()).0).shard;
        let has_one = topic != Topic::Pattern && !name.starts_with(EVENTS);
        (has_one && outage.lost.contains(&owner)).then_some(owner)
    };
    let mut all = names.iter().map(lost_owner);
    let first = all.next()?;
    outage.alive.or_else(|| first.filter(|_| all.all(|owner| owner.is_some())))
}
