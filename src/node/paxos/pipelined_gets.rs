//! GETs that follow a read of the same client and slot at its leader, with no write between.
//!
//! They need the same confirmation as that read. So they wait as a part of it, with keys and values in one
//! buffer, and are answered together. If it fails, each becomes a request of its own.

use crate::conn::Ticket;
use base::record::fields::{Body, Fields};
use data::command::op::{Answer, Held};

/// Bytes that are allocated at first, and the most that keys and values may have: growing copies them.
const SIZE_MIN: usize = 2048;
const SIZE_MAX: usize = u16::MAX as usize;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct PipelinedGets {
    /// For each its key, whether that exists, and its value.
    bytes: Vec<u8>,
    count: usize,
}

impl PipelinedGets {
    pub(super) const fn len(&self) -> usize {
        self.count
    }

    pub(super) const fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns false if there is no room.
    #[inline]
    pub(super) fn push(&mut self, key: &[u8], held: Option<Held<'_>>) -> bool {
        let value = held.map_or(&[][..], |held| held.value);
        if self.size() + key.len() + value.len() > SIZE_MAX {
            return false;
        }
        if self.count == 0 {
            self.bytes.reserve(SIZE_MIN);
        }
        Body::of(&mut self.bytes).sized(key).flag(held.is_some()).sized(value);
        self.count += 1;
        true
    }

    /// Keys and answers. `after` is the ticket of the read before them.
    pub(crate) fn iter(&self, after: Ticket) -> impl Iterator<Item = (Ticket, &[u8], Answer<'_>)> {
        let mut fields = Fields::of(&self.bytes);
        (after.0 + 1..).map_while(move |ticket| {
            let (key, exists, value) = (fields.sized()?, fields.flag()?, fields.sized()?);
            Some((
                Ticket(ticket),
                key,
                if exists { Answer::Bulk(value.into()) } else { Answer::Nil },
            ))
        })
    }
}
