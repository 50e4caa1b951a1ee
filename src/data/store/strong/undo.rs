//! How to take changes back, newest first. Old records are copied here, so that a value is still overwritten in place.

use std::collections::VecDeque;

use super::change::StrongDb;
use base::{buffer::OutBuf, record::Version};

/// Each step is its bytes, then their size u32, a database u8 and one of these.
const RESTORE: u8 = 0;
const REMOVE: u8 = 1;
const REARRANGE: u8 = 2;
const TRAILER_SIZE: usize = 6;

#[derive(Clone, Debug, Default)]
pub(super) struct Undo {
    steps: OutBuf,
    /// Bytes that have left `steps` at the front.
    forgotten: u64,
    /// Flushes and swaps, each with the position of its step.
    arrangements: VecDeque<(u64, Arrangement)>,
}

/// Which records each database has, and when that last changed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Binding {
    /// The place of its records among all databases.
    pub(super) place: usize,
    /// The last flush or swap.
    pub(super) replaced: Version,
    /// No key that came after this version has gone by a flush or swap.
    pub(super) lost: Version,
}

/// The bindings before a flush or swap.
#[derive(Clone, Copy, Debug)]
pub(super) enum Arrangement {
    /// It holds the old records.
    Flush(StrongDb, Binding),
    Swap([(StrongDb, Binding); 2]),
}

pub(super) enum Step {
    Rearrange(Arrangement),
    /// The key did not exist.
    Remove(StrongDb, Vec<u8>),
    /// An encoded record.
    Restore(StrongDb, Vec<u8>),
}

impl Undo {
    /// Where the next step goes, counted from the first byte ever.
    pub(super) const fn end(&self) -> u64 {
        self.forgotten + self.steps.len() as u64
    }

    pub(super) const fn size(&self) -> usize {
        self.steps.len()
    }

    /// A key is about to change. `held` is its record.
    #[inline]
    pub(super) fn note(&mut self, db: StrongDb, key: &[u8], held: Option<&[u8]>) {
        self.push(held.unwrap_or(key), db, if held.is_some() { RESTORE } else { REMOVE });
    }

    pub(super) fn note_arrangement(&mut self, arrangement: Arrangement) {
        self.arrangements.push_back((self.end(), arrangement));
        self.push(&[], StrongDb::FIRST, REARRANGE);
    }

    #[inline]
    fn push(&mut self, bytes: &[u8], db: StrongDb, kind: u8) {
        let [a, b, c, d] = (bytes.len() as u32).to_le_bytes();
        self.steps.extend(bytes);
        self.steps.extend(&[a, b, c, d, db.number(), kind]);
    }

    /// Takes the newest step.
    pub(super) fn pop(&mut self) -> Option<Step> {
        let &[a, b, c, d, db, kind] = self.steps.pending().last_chunk::<TRAILER_SIZE>()?;
        let (all, db) = (self.steps.tail(), StrongDb::new(db)?);
        all.truncate(all.len() - TRAILER_SIZE);
        let bytes = all.split_off(all.len() - u32::from_le_bytes([a, b, c, d]) as usize);
        Some(match kind {
            RESTORE => Step::Restore(db, bytes),
            REMOVE => Step::Remove(db, bytes),
            _ => Step::Rearrange(self.arrangements.pop_back()?.1),
        })
    }

    /// Drops the steps before a position. `release` gets the places of flushed databases among them.
    pub(super) fn forget(&mut self, until: u64, mut release: impl FnMut(usize)) {
        let count = until.saturating_sub(self.forgotten);
        self.steps.consume_of_peer(count as usize);
        self.forgotten += count;
        while let Some((_, arrangement)) = self.arrangements.pop_front_if(|(at, _)| *at < until) {
            if let Arrangement::Flush(_, Binding { place, .. }) = arrangement {
                release(place);
            }
        }
    }
}
