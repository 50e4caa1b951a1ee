//! Tracks how recently and how often keys were used. This is a count-min sketch, so that records need no extra space.
//!
//! A key has two cells in one cache line, which it shares with other keys. So its usage may be overestimated, but never
//! underestimated. Time is counted in uses, and counts are halved as it passes, as in TinyLFU (Einziger, Friedman and
//! Manes 2017).

use xxhash_rust::xxh3::xxh3_64;

use crate::wire::{self, Frame};
use base::record::{Db, Record};
use data::store::Store;

/// Maximum bytes of key hashes that are sent to the leader in one turn. The leader does not learn of further uses in
/// that turn.
const UNSENT_SIZE_MAX: usize = 256 * 1024;
/// Number of parts of the sketch. The sketch grows one part at a time.
const PARTS: usize = 256;
const LINE: usize = 16;
/// Gives between two and four cells for each key.
const KEYS_PER_LINE: usize = LINE / 2;
/// Number of ticks that pass during as many uses as there are keys.
const TICKS_PER_ROUND: usize = 64;
/// Counts are halved every 2^10 ticks.
const PERIOD_BITS: u32 = 10;
/// Number of low bits of a cell that hold its count. The bits above hold the tick of its last use.
const COUNT_BITS: u32 = 8;
const COUNT_MAX: u32 = (1 << COUNT_BITS) - 1;
const TICK_MAX: u32 = u32::MAX >> COUNT_BITS;

#[derive(Clone, Debug, Default)]
pub(crate) struct Usage {
    parts: Vec<Vec<[u32; LINE]>>,
    tick: u32,
    /// Number of uses since the last tick.
    uses: usize,
    /// Hashes of the keys that clients have used in this turn, not yet sent to the leader.
    unsent: Vec<u8>,
}

/// The estimated usage of a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Used {
    /// Ticks since the last use.
    pub(super) idle: u32,
    pub(super) count: u32,
}

impl Usage {
    pub(crate) fn touch(&mut self, store: &Store, key: &[u8]) {
        self.touch_hashed(store, xxh3_64(key));
    }

    /// Records a use of a key that the leader may evict, and queues its hash to be sent to the leader.
    pub(crate) fn touch_and_report(&mut self, store: &Store, key: &[u8]) {
        let hash = xxh3_64(key);
        self.touch_hashed(store, hash);
        if self.unsent.len() < UNSENT_SIZE_MAX {
            self.unsent.extend_from_slice(&hash.to_le_bytes());
        }
    }

    /// Records which keys the clients of a peer use, as far as a frame shows it.
    pub(crate) fn on_frame(&mut self, store: &Store, frame: &Frame<'_>) {
        let touch = |key| self.touch(store, key);
        match *frame {
            Frame::Record { record, .. } => {
                let written = Record::decode(record).ok().filter(|record| record.value.is_some());
                written.map(|record| record.key).into_iter().for_each(touch);
            }
            Frame::Query { keys, .. } => wire::keys(keys).map_while(|key| key).for_each(touch),
            _ => {}
        }
    }

    pub(crate) fn take_unsent(&mut self, tell: impl FnOnce(&[u8])) {
        if !self.unsent.is_empty() {
            tell(&self.unsent);
            self.unsent.clear();
        }
    }

    /// Records the uses that a follower has sent. `hashes` comes from its [`Usage::take_unsent`].
    pub(crate) fn on_reported(&mut self, store: &Store, hashes: &[u8]) {
        hashes
            .as_chunks()
            .0
            .iter()
            .for_each(|hash| self.touch_hashed(store, u64::from_le_bytes(*hash)));
    }

    fn touch_hashed(&mut self, store: &Store, hash: u64) {
        let keys = Db::ALL.into_iter().map(|db| store.live(db)).sum::<u64>() as usize;
        self.uses += 1;
        if self.uses > keys / TICKS_PER_ROUND {
            (self.uses, self.tick) = (0, (self.tick + 1) & TICK_MAX);
        }
        if self.parts.is_empty() {
            self.parts = vec![vec![[0; LINE]]; PARTS];
        }
        let (part, line, cells) = place(hash);
        let part = &mut self.parts[part];
        while part.len() * PARTS * KEYS_PER_LINE < keys {
            part.extend_from_within(..);
        }
        let line = line & (part.len() - 1);
        let counts = cells.map(|cell| read(part[line][cell], self.tick).count);
        let own = (counts[0].min(counts[1]) + 1).min(COUNT_MAX);
        for (cell, count) in cells.into_iter().zip(counts) {
            part[line][cell] = self.tick << COUNT_BITS | count.max(own);
        }
    }

    pub(super) fn of(&self, key: &[u8]) -> Used {
        let (part, line, cells) = place(xxh3_64(key));
        let line = self.parts.get(part).map_or(&[0; LINE], |part| &part[line & (part.len() - 1)]);
        let [a, b] = cells.map(|cell| read(line[cell], self.tick));
        Used { idle: a.idle.max(b.idle), count: a.count.min(b.count) }
    }

    /// Returns the size of the sketch in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.parts.iter().map(|part| size_of_val(&part[..]) as u64).sum()
    }
}

/// Returns a key's position in the sketch: its part, its line (to be taken modulo the number of lines), and its two
/// cells.
fn place(hash: u64) -> (usize, usize, [usize; 2]) {
    let [part, a, b, ..] = hash.to_le_bytes().map(usize::from);
    (part % PARTS, (hash >> 32) as usize, [a % LINE, b % LINE])
}

fn read(cell: u32, now: u32) -> Used {
    let then = cell >> COUNT_BITS;
    let idle = now.wrapping_sub(then) & TICK_MAX;
    let periods = ((then + idle) >> PERIOD_BITS) - (then >> PERIOD_BITS);
    Used { idle, count: (cell & COUNT_MAX).checked_shr(periods).unwrap_or(0) }
}
