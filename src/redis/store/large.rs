//! A record that has an allocation of its own. Replies, undo records and snapshots share it instead of copying it.
//!
//! The allocation always has room for an expiry time, and at first for a longer key: a record that does not use this
//! room starts that many bytes later. So the value does not move when the record gains an expiry or is renamed.

use std::{ops::Range, sync::Arc};

use base::{
    buffer::Shared,
    record::{Encoded, KEY_SIZE_MAX, Record, Version},
};

/// The bytes of an encoded record that hold the size of its value.
const VALUE_SIZE: Range<usize> = 3..7;
/// A value that grows gets its size divided by this number as spare capacity, so that a run of appends rarely moves it.
const SPARE_PART: usize = 8;
/// The room for a longer key is the size of the value divided by this number. So a rename moves the value only if the
/// new name is itself that long.
const KEY_ROOM_PART: usize = 256;

#[derive(Clone, Debug)]
pub struct Large {
    /// Unused bytes up to `start`, and then exactly the encoded record.
    allocation: Arc<Vec<u8>>,
    start: usize,
}

/// Returns the room that a record needs in front of it to gain an expiry time.
const fn expiry_room(record: &Record<'_>) -> usize {
    if record.expires_at_ms.is_some() { 0 } else { size_of::<u64>() }
}

/// Returns the room that a new allocation has in front of its record.
fn front_room(record: &Record<'_>) -> usize {
    expiry_room(record) + (record.encoded_size() / KEY_ROOM_PART).min(KEY_SIZE_MAX)
}

impl Large {
    /// Copies a record into a new allocation in which its value can grow by `room` bytes without moving.
    pub(super) fn new(record: &Record<'_>, room: usize) -> Self {
        let start = front_room(record);
        let mut allocation = Vec::with_capacity(start + record.encoded_size() + room);
        allocation.resize(start, 0);
        record.encode(&mut allocation);
        Self { allocation: allocation.into(), start }
    }

    /// Returns the capacity with which a buffer of `size` bytes is [adopted](Large::adopt) without a new allocation.
    pub(super) const fn capacity_for(size: usize) -> usize {
        size + size / KEY_ROOM_PART + size_of::<u64>()
    }

    /// Takes over a buffer that ends with an encoded record of `size` bytes.
    pub(super) fn adopt(mut allocation: Vec<u8>, size: usize) -> Self {
        let at = allocation.len() - size;
        let start = front_room(&Encoded::at_start_of(&allocation[at..]).record()).max(at);
        allocation.resize(start + size, 0);
        allocation.copy_within(at..at + size, start);
        Self { allocation: allocation.into(), start }
    }

    /// The encoded record.
    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.allocation[self.start..]
    }

    /// Returns the encoded record, for a change that keeps the sizes of its parts. A shared record is copied first.
    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut Arc::make_mut(&mut self.allocation)[self.start..]
    }

    pub(super) fn record(&self) -> Record<'_> {
        Encoded::at_start_of(self.bytes()).record()
    }

    /// Returns the value without copying it, or `None` for a tombstone.
    pub(super) fn share_value(&self) -> Option<Shared> {
        Some(Shared::end_of(&self.allocation, self.record().value?.len()))
    }

    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.allocation) > 1
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.allocation.capacity()
    }

    /// Gives the record another key and version.
    pub(super) fn rename(&mut self, key: &[u8], version: Version) {
        let Record { db, expires_at_ms, value, is_collection, .. } = self.record();
        let head = Record { db, key, version, expires_at_ms, value: None, is_collection };
        self.reshape(&head, value.map_or(0, <[u8]>::len));
    }

    /// Gives the record the key, the version and the expiry of `head`, and cuts its value to `size` bytes or extends it
    /// with zeros. Returns the value, which moves only if it is shared or outgrows its allocation.
    pub(super) fn reshape(&mut self, head: &Record<'_>, size: usize) -> &mut [u8] {
        let old = self.record().value.unwrap_or_default();
        let (old_size, mut value_at) = (old.len(), self.allocation.len() - old.len());
        let head = &Record { value: Some(&[]), ..*head };
        if self.is_shared()
            || value_at + size > self.allocation.capacity()
            || value_at < expiry_room(head) + head.encoded_size()
        {
            let room = if size > old_size { size - old_size + old_size / SPARE_PART } else { 0 };
            *self = Self::new(&Record { value: Some(&old[..size.min(old_size)]), ..*head }, room);
            value_at = self.start + head.encoded_size();
        }
        self.start = value_at - head.encoded_size();
        let allocation = Arc::make_mut(&mut self.allocation);
        allocation.resize(value_at + size, 0);
        if size < old_size {
            allocation.shrink_to(allocation.len() + size / SPARE_PART);
        }
        let bytes = &mut allocation[self.start..];
        head.encode_into(bytes);
        bytes[VALUE_SIZE].copy_from_slice(&(size as u32).to_le_bytes());
        &mut allocation[value_at..]
    }
}
