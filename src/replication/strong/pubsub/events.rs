//! The entries that were committed in this turn, for this node's Pub/Sub subscribers and the clients that cache keys.

use std::{collections::BTreeMap, sync::Arc};

use super::backlog::{Released, Succession};
use crate::{format::notes::Note, request_id::OriginId};
use base::{
    probe::{Mutant, planted},
    record::{
        NodeId, Version,
        fields::{Body, Fields},
    },
};
use data::{
    messages::{Listening, Message, Place, Reader},
    store::strong::Change,
};
use net::LinkId;
use raft::{Index, Payload, Raft};

#[derive(Clone, Debug, Default, Hash)]
pub struct CommittedEvents {
    /// The id under which the leaders of all shards know this node, once there are shards.
    pub origin: Option<OriginId>,
    /// Whether any client needs committed entries. `wants_authors` is whether any needs to know which changes are its
    /// own.
    is_wanted: bool,
    wants_authors: bool,
    /// The last entry that was examined.
    last: Index,
    entries: Vec<Arc<Vec<u8>>>,
    /// Whether some entries before `entries` were skipped, and will never be seen on this node.
    has_gap: bool,
    /// Maps the last version of a run of changes to the version before the run and the client that made the changes.
    authors: BTreeMap<Version, (Version, LinkId)>,
    /// The clients that have received replies from another shard in this turn.
    relayed: Vec<LinkId>,
}

/// One event in a committed entry.
#[derive(Clone, Copy, Debug)]
pub enum CommittedEvent<'a> {
    /// A change, with the client of this node that made it, if known.
    Change(Change<'a>, Option<LinkId>),
    /// See [`Listening::Flushes`].
    Flushes(bool),
    Released(Released),
    Succession(Succession),
    /// This node's subscription changes up to this number take effect.
    Subscribed(u64),
    Message(Message<'a>),
    /// A script run by this client of this node has read this key.
    Reads(LinkId, &'a [u8]),
    /// The following items come from relayed requests of this client of this node. None ends that.
    Relayed(Option<Reader>),
    /// A relayed script has read this key. The preceding `Relayed` item identifies its client.
    RelayedReads(&'a [u8]),
    /// A transaction of this client of this node has reached its next SUBSCRIBE or related command. The bytes identify
    /// the transaction: see [`Address::name_of`] and [`Place`].
    Subscribes(LinkId, &'a [u8]),
}

/// Identifies a client in the log. A later client may have the same address.
#[derive(Clone, Copy, Debug)]
pub struct Address {
    pub member: NodeId,
    pub link: LinkId,
}

impl Address {
    pub fn to_bits(self) -> u64 {
        u64::from(self.member.0) << 32 | u64::from(self.link.0)
    }

    /// Returns the client's link from a name made by `name_of`, or from the name of a [`Place`].
    pub fn link_in(name: &[u8]) -> Option<LinkId> {
        Fields::of(name).u32().map(LinkId)
    }

    /// Returns the name that identifies a transaction of this client in the log. No other transaction of its node has
    /// the same incarnation and number.
    pub fn name_of(self, incarnation: u64, number: u64) -> Vec<u8> {
        let mut name = Vec::new();
        Body::of(&mut name).u64(self.to_bits()).pair((incarnation, number));
        name
    }
}

impl<'a> CommittedEvent<'a> {
    /// Converts a note to an item. Returns None if the note concerns a client of another member.
    fn of_listening(note: Listening<'a>, member: NodeId, origin: Option<OriginId>) -> Option<Self> {
        let is_own = |other: u64| origin == Some(OriginId(other));
        let link = |bits: u64| (bits >> 32 == u64::from(member.0)).then_some(LinkId(bits as u32));
        match note {
            Listening::Flushes(begins) => Some(Self::Flushes(begins)),
            Listening::Reads { reader, key } if Reader(reader).is_relayed() => {
                Some(Self::RelayedReads(key))
            }
            Listening::Reads { reader, key } => Some(Self::Reads(link(reader)?, key)),
            Listening::Relayed(client) => {
                Some(Self::Relayed(client.filter(|of| is_own(of.0)).map(|(_, reader)| reader)))
            }
            Listening::Subscribes(name) => match Place::decode(name) {
                Some(at) => is_own(at.origin).then_some(Self::Subscribes(LinkId(at.link), name)),
                None => Some(Self::Subscribes(link(Fields::of(name).u64()?)?, name)),
            },
        }
    }
}

impl CommittedEvents {
    pub fn want(&mut self, is_wanted: bool, wants_authors: bool) {
        (self.is_wanted, self.wants_authors) = (is_wanted, wants_authors);
        if !is_wanted {
            *self = Self { origin: self.origin, last: self.last, ..Self::default() };
        }
    }

    #[inline]
    pub const fn is_wanted(&self) -> bool {
        self.is_wanted
    }

    /// Records that a client has received a relayed reply, so it may have read keys whose changes this node does not
    /// see.
    #[inline]
    pub fn on_relayed(&mut self, link: LinkId) {
        self.relayed.extend(self.is_wanted.then_some(link));
    }

    pub fn take_relayed(&mut self) -> Vec<LinkId> {
        std::mem::take(&mut self.relayed)
    }

    /// Whether entries were skipped since the last call.
    #[inline]
    pub fn poll_gap(&mut self) -> bool {
        std::mem::take(&mut self.has_gap)
    }

    /// Removes and returns the entries collected so far. `committed` is the version of their last change.
    pub(crate) fn take(&mut self, committed: Version) -> Self {
        let later = self.authors.split_off(&Version::from_bits(committed.to_bits() + 1));
        let authors = std::mem::replace(&mut self.authors, later);
        let entries = std::mem::take(&mut self.entries);
        Self { origin: self.origin, entries, authors, ..Self::default() }
    }

    /// Returns the encoded changes of each entry.
    pub fn entries(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().map(|entry| &entry[..])
    }

    /// Returns the events in the entries, in order, as seen by the node with this id and incarnation.
    pub fn items(&self, own: (NodeId, u64)) -> impl Iterator<Item = CommittedEvent<'_>> {
        let changes = self.entries.iter().flat_map(|entry| Change::all(entry).flatten());
        changes.filter_map(move |change| {
            let Change::Note(note) = change else {
                return Some(CommittedEvent::Change(change, self.author_of(change.version()?)));
            };
            Message::decode(note).map(CommittedEvent::Message).or_else(|| {
                match Note::decode(note) {
                    Some(Note::Subscriptions { member, incarnation, number }) => {
                        let is_current = incarnation == own.1 || planted(Mutant::TakesEarlierNotes);
                        (member == own.0 && is_current)
                            .then_some(CommittedEvent::Subscribed(number))
                    }
                    Some(_) => None,
                    None => match Listening::decode(note) {
                        Some(note) => CommittedEvent::of_listening(note, own.0, self.origin),
                        None => (Succession::decode(note).map(CommittedEvent::Succession))
                            .or_else(|| Released::decode(note).map(CommittedEvent::Released)),
                    },
                }
            })
        })
    }

    /// Collects the entries up to `committed`, before Raft drops them from memory.
    #[inline]
    pub(crate) fn follow(&mut self, raft: &Raft, committed: Index) {
        let is_hasty = planted(Mutant::DeliversUncommitted) && raft.leads().is_some();
        let committed = if is_hasty { raft.last().index } else { committed };
        self.has_gap |= self.is_wanted && committed < self.last;
        while self.is_wanted && self.last < committed {
            self.last = self.last.next();
            match raft.entry(self.last).map(|entry| &entry.payload) {
                Some(Payload::Data(changes)) => self.entries.push(Arc::clone(changes.whole())),
                Some(_) => {}
                None => return self.skip_to(committed),
            }
        }
        self.last = committed;
    }

    /// Drops the collected entries and skips to entry `last`, as when a snapshot replaces the tables.
    pub(crate) fn skip_to(&mut self, last: Index) {
        self.entries.clear();
        (self.last, self.has_gap) = (last, self.is_wanted);
    }

    /// Records that a client of this node made the changes with versions above `before`, up to and including `last`.
    #[inline]
    pub(crate) fn on_changed(&mut self, link: LinkId, before: Version, last: Version) {
        if self.wants_authors && before < last {
            self.authors.insert(last, (before, link));
        }
    }

    /// Forgets which clients made which changes, because a leader's uncommitted changes are undone.
    pub(crate) fn on_new_term(&mut self) {
        self.authors.clear();
    }

    fn author_of(&self, version: Version) -> Option<LinkId> {
        let (_, (before, link)) = self.authors.range(version..).next()?;
        (*before < version).then_some(*link)
    }
}
