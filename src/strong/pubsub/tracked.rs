//! The keys that clients at other shards may have cached (`docs/protocol.md#caches-across-shards`). Only a leader has
//! this state, for one term and one link of each guest (a node that relays requests to it). It examines no entries
//! while no guest has registered anything.

use super::{
    notices::{Interest, Notice},
    served::Served,
};
use crate::request_id::Guest;
use base::probe::{Flaw, flawed};
use data::{
    messages::{Listening, Reader},
    store::strong::{Change, StrongDb},
};
use raft::{Index, Payload, Raft};
use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

/// Maximum bytes of tracked keys, which count with `ITEM_COST` extra bytes for each guest that tracks them. Beyond that
/// some are dropped.
const SIZE_MAX: usize = 256 * 1024 * 1024;
const ITEM_COST: usize = 64;
/// Maximum bytes of unsent notices for one guest. Beyond that the guest is told that any key may have changed.
const UNSENT_SIZE_MAX: usize = 4 * 1024 * 1024;

type Name = Box<[u8]>;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Tracked {
    registrations: BTreeMap<Guest, Registration>,
    /// The guests that track each key, with the numbers of their registrations. Guests that have left stay here
    /// until the key changes.
    keys: BTreeMap<Name, SmallVec<[(Guest, u64); 1]>>,
    size: usize,
    /// The guests that track prefixes.
    with_prefixes: BTreeSet<Guest>,
    /// The guests that have unsent notices.
    unnotified: BTreeSet<Guest>,
    /// The last entry that was examined.
    last: Index,
    served: Served,
    /// The counter that numbers both registrations and sent batches of notices.
    serial: u64,
}

#[derive(Clone, Debug, Default, Hash)]
struct Registration {
    number: u64,
    prefixes: BTreeSet<Name>,
    unsent: Vec<u8>,
    /// The serial number of the last batch of notices with a [`Notice::Read`], or `u64::MAX` while one is unsent.
    read_at: u64,
}

/// Messages from and to guests.
impl Tracked {
    /// Handles a guest's update on what its clients track. The guest will be notified of the changes committed after
    /// `committed`.
    pub(crate) fn on_interest(&mut self, guest: Guest, interest: Interest<'_>, committed: Index) {
        if self.registrations.is_empty() {
            self.last = committed;
        }
        match interest {
            Interest::Forget(serial, keys) => {
                // The guest may not know yet that a script has read one of these keys again.
                let is_informed = |registration: &Registration| {
                    registration.read_at <= serial || flawed(Flaw::ForgetsScriptReads)
                };
                if self.registrations.get(&guest).is_some_and(is_informed) {
                    keys.iter().for_each(|key| self.retain(key, |(other, _)| other != guest));
                }
            }
            Interest::Leave => self.forget(guest),
            Interest::Prefixes(number, prefixes) => {
                self.with_prefixes.remove(&guest);
                self.with_prefixes.extend((!prefixes.is_empty()).then_some(guest));
                self.registration(guest).prefixes = prefixes.into_iter().map(Box::from).collect();
                self.notify(guest, Notice::Confirmed(number));
            }
            Interest::Reads(keys) => {
                self.registration(guest);
                keys.iter().for_each(|key| self.list(guest, key));
            }
        }
    }

    /// Drops the registration of a guest that has left, or whose link has closed.
    pub(crate) fn forget(&mut self, guest: Guest) {
        self.with_prefixes.remove(&guest);
        self.unnotified.remove(&guest);
        if self.registrations.remove(&guest).is_some() && self.registrations.is_empty() {
            *self = Self { serial: self.serial, ..Self::default() };
        }
    }

    /// Returns the guests that have unsent notices.
    #[inline]
    pub(crate) fn unnotified(&self) -> impl Iterator<Item = Guest> {
        self.unnotified.iter().copied()
    }

    /// Removes and returns a guest's unsent notices, with their serial number.
    pub(crate) fn take(&mut self, guest: Guest) -> Option<(u64, Vec<u8>)> {
        let registration = self.registrations.get_mut(&self.unnotified.take(&guest)?)?;
        self.serial += 1;
        registration.read_at = registration.read_at.min(self.serial);
        Some((self.serial, std::mem::take(&mut registration.unsent)))
    }

    fn registration(&mut self, guest: Guest) -> &mut Registration {
        self.serial += 1;
        self.registrations
            .entry(guest)
            .or_insert_with(|| Registration { number: self.serial, ..Registration::default() })
    }

    fn notify(&mut self, guest: Guest, notice: Notice<'_>) {
        let Some(registration) = self.registrations.get_mut(&guest) else { return };
        if matches!(notice, Notice::Read(..)) {
            registration.read_at = u64::MAX;
        }
        if registration.unsent.len() > UNSENT_SIZE_MAX {
            let last =
                Notice::all(&registration.unsent).filter(|it| matches!(it, Notice::Confirmed(_)));
            let mut brief = Vec::new();
            last.last().into_iter().chain([Notice::All]).for_each(|it| it.encode(&mut brief));
            registration.unsent = brief;
        }
        notice.encode(&mut registration.unsent);
        self.unnotified.insert(guest);
    }
}

/// The list of keys.
impl Tracked {
    fn list(&mut self, guest: Guest, key: &[u8]) {
        let Some(registration) = self.registrations.get(&guest) else { return };
        let (guests, item) =
            (self.keys.entry(key.into()).or_default(), (guest, registration.number));
        match guests.binary_search_by_key(&guest, |(other, _)| *other) {
            Ok(at) => guests[at] = item,
            Err(at) => {
                guests.insert(at, item);
                self.size += key.len() + ITEM_COST;
            }
        }
        self.keep_size(SIZE_MAX);
    }

    fn keep_size(&mut self, size_max: usize) {
        while self.size > size_max
            && let Some((key, guests)) = self.keys.pop_first()
        {
            self.size -= guests.len() * (key.len() + ITEM_COST);
            guests.into_iter().for_each(|(guest, _)| self.notify(guest, Notice::Dropped(&key)));
        }
    }

    fn retain(&mut self, key: &[u8], stays: impl Fn((Guest, u64)) -> bool) {
        let Some(guests) = self.keys.get_mut(key) else { return };
        let before = guests.len();
        guests.retain(|item| stays(*item));
        self.size -= (before - guests.len()) * (key.len() + ITEM_COST);
        if guests.is_empty() {
            self.keys.remove(key);
        }
    }
}

/// Following the log.
impl Tracked {
    /// Examines the entries up to `committed`, before Raft drops them from memory.
    #[inline]
    pub(crate) fn follow(&mut self, raft: &Raft, committed: Index) {
        while !self.registrations.is_empty() && self.last < committed {
            self.last = self.last.next();
            match raft.entry(self.last).map(|entry| &entry.payload) {
                Some(Payload::Data(changes)) => self.on_entry(changes.whole()),
                Some(_) => {}
                None => {
                    (self.last, self.served) = (committed, Served::default());
                    self.notify_all();
                }
            }
        }
    }

    fn on_entry(&mut self, changes: &[u8]) {
        let (mut client, mut is_flushing) = (None, false);
        for change in Change::all(changes).flatten() {
            let Change::Note(note) = change else {
                match change.key() {
                    _ if is_flushing || !self.served.concerns_caches(&change) => {}
                    // Name no author: a request also deletes keys that it finds expired, and its client can't know of
                    // that.
                    Some(key) if matches!(change, Change::Delete { .. }) => self.on_key(key, None),
                    Some(key) => self.on_key(key, client),
                    None => self.notify_all(),
                }
                continue;
            };
            match (Listening::decode(note), client) {
                (Some(Listening::Flushes(begins)), _) => {
                    is_flushing = begins;
                    if begins {
                        self.notify_all();
                    }
                }
                (Some(Listening::Reads { key, .. }), Some((guest, reader))) => {
                    self.notify(guest, Notice::Read(reader, key));
                    self.list(guest, key);
                }
                (Some(Listening::Relayed(next)), _) => {
                    client = next.map(|(guest, reader)| (Guest(guest), reader));
                }
                _ => {}
            }
        }
    }

    /// Notifies the guests that track a changed key. The key stays tracked until its guest forgets it, because a read
    /// of it may be in progress.
    fn on_key(&mut self, (db, key): (StrongDb, &[u8]), client: Option<(Guest, Reader)>) {
        let all = self.keys.get(key).map_or(&[][..], |all| all);
        let is_registered = |(guest, number): &&_| {
            self.registrations.get(guest).is_some_and(|of| of.number == *number)
        };
        let listed =
            SmallVec::<[(Guest, u64); 4]>::from_iter(all.iter().filter(is_registered).copied());
        if listed.len() < all.len() {
            self.retain(key, |item| listed.contains(&item));
        }
        let is_broadcast = |guest: &Guest| {
            self.registrations
                .get(guest)
                .is_some_and(|registration| registration.has_prefix_of(key))
                && listed.binary_search_by_key(guest, |(other, _)| *other).is_err()
        };
        let others = self.with_prefixes.iter().copied().filter(is_broadcast);
        let others = SmallVec::<[_; 4]>::from_iter(others.map(|guest| (guest, false)));
        for (guest, is_listed) in listed.iter().map(|(guest, _)| (*guest, true)).chain(others) {
            let author = client.filter(|(own, _)| *own == guest).map(|(_, reader)| reader);
            self.notify(guest, Notice::Changed { db, key, author, is_listed });
        }
    }

    fn notify_all(&mut self) {
        let guests = Vec::from_iter(self.registrations.keys().copied());
        guests.into_iter().for_each(|guest| self.notify(guest, Notice::All));
    }
}

impl Registration {
    /// Whether a tracked prefix matches the key. No prefix starts with another, so only the last one that sorts before
    /// the key can match.
    fn has_prefix_of(&self, key: &[u8]) -> bool {
        let mut before = self.prefixes.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        before.next_back().is_some_and(|prefix| key.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::record::Version;

    const GUEST: Guest = Guest(7);

    fn delete(tracked: &mut Tracked, key: &[u8]) {
        let mut entry = Vec::new();
        Change::Delete { db: StrongDb::FIRST, version: Version::NONE, key }.encode(&mut entry);
        tracked.on_entry(&entry);
    }

    #[test]
    fn a_guest_is_told_what_there_is_no_room_for() {
        let mut tracked = Tracked::default();
        tracked.on_interest(GUEST, Interest::Reads(vec![b"a", b"b"]), Index(0));
        tracked.keep_size(ITEM_COST + 1);
        delete(&mut tracked, b"a");
        let (_, notices) = tracked.take(GUEST).unwrap();
        assert_eq!(Vec::from_iter(Notice::all(&notices)), [Notice::Dropped(b"a")]);

        let long = [b'k'; 60_000];
        tracked.on_interest(GUEST, Interest::Prefixes(5, vec![b"j", b"k"]), Index(0));
        (0..100).for_each(|_| delete(&mut tracked, &long));
        let (_, notices) = tracked.take(GUEST).unwrap();
        assert!(notices.len() < UNSENT_SIZE_MAX);
        assert!(Notice::all(&notices).take(2).eq([Notice::Confirmed(5), Notice::All]));
    }

    #[test]
    fn nothing_is_kept_for_guests_that_have_left() {
        let mut tracked = Tracked::default();
        tracked.on_interest(Guest(8), Interest::Reads(vec![b"b"]), Index(0));
        tracked.on_interest(GUEST, Interest::Reads(vec![b"a"]), Index(0));
        tracked.on_interest(GUEST, Interest::Leave, Index(0));
        tracked.on_interest(GUEST, Interest::Reads(Vec::new()), Index(0));
        delete(&mut tracked, b"a");
        assert_eq!((tracked.unnotified().count(), tracked.size), (0, ITEM_COST + 1));
        [GUEST, Guest(8)].into_iter().for_each(|guest| tracked.forget(guest));
        assert!(tracked.keys.is_empty() && tracked.size == 0);
    }
}
