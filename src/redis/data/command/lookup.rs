//! Finds a command by its name, in a hash table that is made at compile time.

use super::spec::Spec;

/// Number of buckets in the hash table. Most are empty, so the first probe nearly always hits.
const PLACES: usize = 2048;
const NONE: u16 = u16::MAX;

pub(super) struct Index<const N: usize> {
    /// The buckets. Each holds a position in the command table, or `NONE`.
    places: [u16; PLACES],
    /// The name of each command in the command table, encoded by `packed`.
    names: [u64; N],
}

impl<const N: usize> Index<N> {
    pub(super) const fn of(table: &[Spec; N]) -> Self {
        assert!(N < NONE as usize);
        let (mut places, mut names, mut at) = ([NONE; PLACES], [0; N], 0);
        while at < N {
            names[at] = packed(table[at].name.as_bytes());
            let mut place = place(names[at]);
            while places[place] != NONE {
                assert!(names[at] != names[places[place] as usize], "two commands of one name");
                place = (place + 1) % PLACES;
            }
            places[place] = at as u16;
            at += 1;
        }
        Self { places, names }
    }

    /// Returns the position of the only command that can have this name, ignoring case. The match is certain for a name
    /// shorter than 8 bytes. The caller must compare longer names.
    #[inline]
    pub(super) const fn find(&self, name: &[u8]) -> Option<usize> {
        let number = packed(name);
        let mut place = place(number);
        loop {
            let at = self.places[place] as usize;
            if at >= N {
                return None;
            } else if self.names[at] == number {
                return Some(at);
            }
            place = (place + 1) % PLACES;
        }
    }
}

/// Encodes a name as a number: a byte of 1 followed by the name in lower case. For a name of 8 bytes or more, the
/// result is a hash whose highest byte is neither 0 nor 1.
#[inline]
const fn packed(name: &[u8]) -> u64 {
    // GET and SET need no loop.
    if let [first, second, third] = name {
        return 1 << 24 | lower(*first) << 16 | lower(*second) << 8 | lower(*third);
    }
    let (mut packed, mut rest) = (1_u64, name);
    while let [byte, later @ ..] = rest {
        (packed, rest) = (packed.rotate_left(8) ^ lower(*byte), later);
    }
    if name.len() < 8 { packed } else { packed | 1 << 63 }
}

/// Converts a byte to lower case. A table takes fewer instructions than `to_ascii_lowercase`.
#[inline]
const fn lower(byte: u8) -> u64 {
    const LOWER: [u8; 256] = {
        let (mut table, mut at) = ([0; 256], 0);
        while at < table.len() {
            table[at] = (at as u8).to_ascii_lowercase();
            at += 1;
        }
        table
    };
    LOWER[byte as usize] as u64
}

/// Returns the first bucket to probe for an encoded name.
const fn place(name: u64) -> usize {
    (name.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - PLACES.ilog2())) as usize
}
