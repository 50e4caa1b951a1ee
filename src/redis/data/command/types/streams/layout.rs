//! The elements of a stream other than its entries, and the keys by which they are found. The parent module's
//! documentation shows their layout.

use super::{
    fields::{Reader, Writer},
    id::Id,
};
use crate::store::strong::{CollectionHeader, Kind};

pub(super) const STREAM: CollectionHeader = CollectionHeader::plain(Kind::Stream);
pub(super) const EXTENDED_STREAM: CollectionHeader =
    CollectionHeader { is_extended: true, ..STREAM };

pub(super) const METADATA: u8 = 0;
pub(super) const SHAPE: u8 = 1;
pub(super) const GROUP: u8 = 2;
pub(super) const OF_GROUP: u8 = 3;
pub(super) const IDEMPOTENCE: u8 = 4;
pub(super) const PRODUCER: u8 = 5;
pub(super) const MESSAGE: u8 = 6;
/// The owner of a released entry is this number plus the entry's *turn*, which rises with each release in its group.
pub(super) const RELEASED: u64 = 1 << 56;
/// The highest delivery count, which XNACK FATAL sets.
pub(super) const DELIVERIES_MAX: u64 = i64::MAX as u64;
/// The last byte of a group whose `entries_read` can be trusted. Earlier releases miscount after XTRIM and XDEL. They
/// ignore this byte, and drop it when they change the group.
const COUNTED_RIGHT: u8 = 1;

/// The stream's metadata that cannot be derived from its entries. Adding an entry changes none of it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Metadata {
    /// The stream's last id is this one, or that of its last entry if that is greater.
    pub(super) last_id: Id,
    pub(super) max_deleted_id: Id,
    /// Number of entries that were added and later deleted or trimmed.
    pub(super) removed: u64,
    /// The number that the next new group gets.
    pub(super) next_group: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Group {
    pub(super) number: u64,
    /// The ID of the last entry that the group has delivered.
    pub(super) last_id: Id,
    /// Number of entries added to the stream up to `last_id`, if that is known.
    pub(super) entries_read: Option<u64>,
}

/// The kinds of elements that belong to a group.
#[derive(Clone, Copy, Debug)]
pub(super) enum GroupPart {
    Consumers = 0,
    Names = 1,
    Pending = 2,
    Owned = 3,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Consumer {
    pub(super) number: u64,
    /// When the consumer last asked for entries.
    pub(super) seen_ms: u64,
    /// When the consumer last received an entry.
    pub(super) active_ms: Option<u64>,
}

/// An entry that was delivered and is not acknowledged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pending {
    pub(super) id: Id,
    /// The number of the consumer that owns the entry, or at least `RELEASED`.
    pub(super) owner: u64,
    pub(super) delivered_ms: u64,
    pub(super) deliveries: u64,
}

impl Metadata {
    pub(super) fn element(self) -> Writer {
        let ids = Writer::new().byte(METADATA).id(self.last_id).id(self.max_deleted_id);
        ids.number(self.removed).number(self.next_group)
    }

    #[inline]
    pub(super) fn read(element: &[u8]) -> Self {
        let mut fields = Reader::behind(element, 1);
        let (last_id, max_deleted_id) = (fields.id(), fields.id());
        Self { last_id, max_deleted_id, removed: fields.number(), next_group: fields.number() }
    }
}

impl Group {
    pub(super) fn key(name: &[u8]) -> Writer {
        Writer::new().byte(GROUP).name(name)
    }

    pub(super) fn value(self) -> Writer {
        let fields = Writer::new().number(self.number).id(self.last_id);
        fields.maybe(self.entries_read).byte(COUNTED_RIGHT)
    }

    /// Decodes a group, and returns whether its `entries_read` can be trusted.
    pub(super) fn read(mut value: Reader<'_>) -> (Self, bool) {
        let (number, last_id, entries_read) = (value.number(), value.id(), value.maybe());
        (Self { number, last_id, entries_read }, value.byte() == COUNTED_RIGHT)
    }

    /// Returns the key prefix of all elements that belong to this group.
    pub(super) fn start(self) -> Writer {
        Writer::new().byte(OF_GROUP).number(self.number)
    }

    /// Returns the key prefix of this group's elements of one kind.
    pub(super) fn part(self, part: GroupPart) -> Writer {
        self.start().byte(part as u8)
    }

    /// Returns the key prefix of the IDs that are pending for one consumer.
    pub(super) fn owned_by(self, consumer: u64) -> Writer {
        self.part(GroupPart::Owned).number(consumer)
    }
}

impl Consumer {
    pub(super) fn value(self) -> Writer {
        Writer::new().number(self.number).number(self.seen_ms).maybe(self.active_ms)
    }

    pub(super) fn read(mut value: Reader<'_>) -> Self {
        Self { number: value.number(), seen_ms: value.number(), active_ms: value.maybe() }
    }
}

impl Pending {
    pub(super) const fn released(id: Id, turn: u64, deliveries: u64) -> Self {
        Self { id, owner: RELEASED + turn, delivered_ms: 0, deliveries }
    }

    /// Returns the entry's place in the order of release, unless a consumer owns it.
    pub(super) const fn turn(self) -> Option<u64> {
        self.owner.checked_sub(RELEASED)
    }

    /// Whether XCLAIM and XPENDING take the entry to have been idle for `idle_min_ms`. A released one always has.
    pub(super) const fn is_idle(self, idle_min_ms: u64, wall_ms: u64) -> bool {
        self.idle_ms(wall_ms) >= idle_min_ms || self.turn().is_some()
    }

    pub(super) fn value(self) -> Writer {
        let deliveries = self.deliveries.min(DELIVERIES_MAX);
        Writer::new().number(self.owner).number(self.delivered_ms).number(deliveries)
    }

    pub(super) fn read(id: Id, mut value: Reader<'_>) -> Self {
        Self { id, owner: value.number(), delivered_ms: value.number(), deliveries: value.number() }
    }

    /// Returns the time since the delivery. It saturates at 0, because a new leader's clock may be behind the delivery
    /// time.
    pub(super) const fn idle_ms(self, wall_ms: u64) -> u64 {
        wall_ms.saturating_sub(self.delivered_ms)
    }
}
