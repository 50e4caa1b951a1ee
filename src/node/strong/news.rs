//! The entries that were committed in this turn, for the subscribers of this node and the clients that cache keys.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    notes::{Note, Tag},
    shard::{Guest, Released, Succession},
};
use crate::LinkId;
use base::{
    probe::{Flaw, flawed},
    record::{
        NodeId, Version,
        fields::{Body, Fields},
    },
};
use data::{
    messages::{Listening, Message, Place, Reader},
    store::strong::Change,
};
use raft::{Index, Payload, Raft};

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct News {
    /// How the leaders of all shards know this node, once there are any.
    pub(crate) guest: Option<Guest>,
    /// Whether any client listens, and whether any wants to know which changes are its own.
    is_wanted: bool,
    wants_authors: bool,
    /// The last entry that was looked at.
    last: Index,
    entries: Vec<Arc<Vec<u8>>>,
    /// Some entries before those will never be seen here.
    has_gap: bool,
    /// By the last version of some changes in a row: the version before them, and the client that has made them.
    authors: BTreeMap<Version, (Version, LinkId)>,
    /// The clients that have got replies of another shard in this turn.
    relayed: Vec<LinkId>,
}

/// One thing that a committed entry says.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Item<'a> {
    /// With the client of this node that has made it, if that is known.
    Change(Change<'a>, Option<LinkId>),
    /// See [`Listening::Flushes`].
    Flushes(bool),
    Released(Released),
    Succession(Succession),
    /// The changes of this node's subscriptions take effect, up to this number.
    Heard(u64),
    Message(Message<'a>),
    /// The script of a client of this node has read a key.
    Reads(LinkId, &'a [u8]),
    /// What follows comes from relayed requests of this client of this node, or no longer does.
    Relayed(Option<Reader>),
    /// The script of whoever has relayed it has read a key.
    RelayedReads(&'a [u8]),
    /// The transaction of a client of this node has come to its next SUBSCRIBE, or one of its kin. See
    /// [`Address::name_of`] and [`Place`] for its name.
    Subscribes(LinkId, &'a [u8]),
}

/// How the log names a client. A later one may have the same address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Address {
    pub(crate) member: NodeId,
    pub(crate) link: LinkId,
}

impl Address {
    pub(crate) fn to_bits(self) -> u64 {
        u64::from(self.member.0) << 32 | u64::from(self.link.0)
    }

    /// That of the client in such a name, or in that of a [`Place`].
    pub(crate) fn link_in(name: &[u8]) -> Option<LinkId> {
        Fields::of(name).u32().map(LinkId)
    }

    /// How it names a transaction of that client. No other one of its node has this incarnation and number.
    pub(crate) fn name_of(self, incarnation: u64, number: u64) -> Vec<u8> {
        let mut name = Vec::new();
        let serial = if flawed(Flaw::TakesEarlierPlaces) { (0, 0) } else { (incarnation, number) };
        Body::of(&mut name).u64(self.to_bits()).pair(serial);
        name
    }
}

impl<'a> Item<'a> {
    /// None if it concerns the client of another member.
    fn of_listening(note: Listening<'a>, member: NodeId, guest: Option<Guest>) -> Option<Self> {
        let is_own = |other: u64| guest == Some(Guest(other));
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
                Some(at) => is_own(at.guest).then_some(Self::Subscribes(LinkId(at.link), name)),
                None => Some(Self::Subscribes(link(Fields::of(name).u64()?)?, name)),
            },
        }
    }
}

impl News {
    pub(crate) fn want(&mut self, is_wanted: bool, wants_authors: bool) {
        (self.is_wanted, self.wants_authors) = (is_wanted, wants_authors);
        if !is_wanted {
            *self = Self { guest: self.guest, last: self.last, ..Self::default() };
        }
    }

    pub(crate) const fn is_wanted(&self) -> bool {
        self.is_wanted
    }

    /// A client may have read keys whose changes this node does not see.
    pub(crate) fn on_relayed(&mut self, link: LinkId) {
        self.relayed.extend(self.is_wanted.then_some(link));
    }

    pub(crate) fn take_relayed(&mut self) -> Vec<LinkId> {
        std::mem::take(&mut self.relayed)
    }

    /// Whether entries were skipped since the last call.
    pub(crate) fn poll_gap(&mut self) -> bool {
        std::mem::take(&mut self.has_gap)
    }

    /// Takes the entries so far, whose changes end at this version.
    pub(super) fn take(&mut self, committed: Version) -> Self {
        let later = self.authors.split_off(&Version::from_bits(committed.to_bits() + 1));
        let authors = std::mem::replace(&mut self.authors, later);
        let entries = std::mem::take(&mut self.entries);
        Self { guest: self.guest, entries, authors, ..Self::default() }
    }

    /// What they say, in order, to the node with this id and incarnation.
    pub(crate) fn items(&self, own: (NodeId, u64)) -> impl Iterator<Item = Item<'_>> {
        let changes = self.entries.iter().flat_map(|entry| Change::all(entry).flatten());
        changes.filter_map(move |change| {
            let Change::Note(note) = change else {
                return Some(Item::Change(change, self.author_of(change.version()?)));
            };
            Message::decode(note).map(Item::Message).or_else(|| match Note::decode(note) {
                Some(Note::Heard(Tag { member, incarnation, number })) => {
                    let is_current = incarnation == own.1 || flawed(Flaw::TakesEarlierNotes);
                    (member == own.0 && is_current).then_some(Item::Heard(number))
                }
                Some(_) => None,
                None => match Listening::decode(note) {
                    Some(note) => Item::of_listening(note, own.0, self.guest),
                    None => (Succession::decode(note).map(Item::Succession))
                        .or_else(|| Released::decode(note).map(Item::Released)),
                },
            })
        })
    }

    /// Keeps the entries up to this one, before they leave Raft's memory.
    #[inline]
    pub(super) fn follow(&mut self, raft: &Raft, committed: Index) {
        let is_hasty = flawed(Flaw::DeliversUncommitted) && raft.leads().is_some();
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

    /// The tables are a snapshot that ends at this entry.
    pub(super) fn skip_to(&mut self, last: Index) {
        self.entries.clear();
        (self.last, self.has_gap) = (last, self.is_wanted);
    }

    /// A client of this node has made the changes after the first of these versions, up to the second.
    #[inline]
    pub(super) fn on_changed(&mut self, link: LinkId, (before, last): (Version, Version)) {
        if self.wants_authors && before < last {
            self.authors.insert(last, (before, link));
        }
    }

    /// What a leader has done and not committed is undone.
    pub(super) fn on_new_term(&mut self) {
        self.authors.clear();
    }

    fn author_of(&self, version: Version) -> Option<LinkId> {
        let (_, (before, link)) = self.authors.range(version..).next()?;
        (*before < version).then_some(*link)
    }
}
