//! Slots: groups of keys, which are the unit of digests and repair.
//!
//! The slot of a key is CRC-16/XMODEM modulo the number of slots, as in Redis Cluster. If the key
//! has a hash tag, that alone counts: the text between the first `{` and the first `}` after it,
//! unless that is empty.

/// Number of slots of a production cluster. Simulations use fewer, with more keys in each.
pub const SLOTS: u32 = 16_384;

/// The most slots of a cluster: as many as the checksum has values.
pub const SLOTS_MAX: u32 = 1 << 16;
/// Bytes of a set of slots in the logs of earlier releases.
pub const SLOT_SET_SIZE_MAX: usize = SLOTS_MAX as usize / 8;

const POLYNOMIAL: u16 = 0x1021;
/// `TABLES[n][byte]` is the checksum of that byte followed by `n` zero bytes.
static TABLES: [[u16; 256]; 8] = tables();

/// A slot's number, below the cluster's number of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u32);

impl Slot {
    /// Returns the slot of `key` in a cluster with `slots` slots, which must be at least 1.
    #[inline]
    pub fn of(key: &[u8], slots: u32) -> Self {
        let checksum = u32::from(checksum(hash_tag(key)));
        // Avoid the division if possible: it takes as long as the checksum.
        Self(if slots.is_power_of_two() { checksum & (slots - 1) } else { checksum % slots })
    }

    /// Returns the slot of all keys that begin with `prefix`, or `None` unless the prefix contains a whole hash tag.
    #[must_use]
    pub fn of_tag(prefix: &[u8], slots: u32) -> Option<Self> {
        (hash_tag(prefix).len() < prefix.len()).then(|| Self::of(prefix, slots))
    }

    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// Computes CRC-16/XMODEM eight bytes at a time. The checksum of a block is the XOR of one table entry per byte, so the
/// lookups don't depend on each other.
#[inline]
fn checksum(bytes: &[u8]) -> u16 {
    let sum = |bytes: &[u8]| {
        let placed = bytes.iter().rev().zip(&TABLES);
        placed.fold(0, |sum, (byte, table)| sum ^ table[usize::from(*byte)])
    };
    let (head, blocks) = bytes.as_rchunks::<8>();
    blocks.iter().fold(sum(head), |before, &[a, b, c, d, e, f, g, h]| {
        let [high, low] = u16::to_be_bytes(before);
        sum(&[a ^ high, b ^ low, c, d, e, f, g, h])
    })
}

const fn tables() -> [[u16; 256]; 8] {
    let (mut tables, mut byte) = ([[0; 256]; 8], 0);
    while byte < 256 {
        let (mut sum, mut bit) = ((byte as u16) << 8, 0);
        while bit < 64 {
            sum = sum << 1 ^ if sum >> 15 == 1 { POLYNOMIAL } else { 0 };
            tables[bit / 8][byte] = sum;
            bit += 1;
        }
        byte += 1;
    }
    tables
}

/// Whether any of the bytes is `{`. The XOR turns braces into zeros, and only a zero byte gains its highest bit when
/// one is subtracted.
const fn has_brace(bytes: [u8; 8]) -> bool {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let word = u64::from_le_bytes(bytes) ^ u64::from_le_bytes([b'{'; 8]);
    word.wrapping_sub(ONES) & !word & (ONES << 7) != 0
}

#[inline]
fn hash_tag(key: &[u8]) -> &[u8] {
    // For a short key, checking two 8-byte words is faster than calling memchr.
    if let (..=16, Some(first), Some(last)) = (key.len(), key.first_chunk(), key.last_chunk())
        && !(has_brace(*first) | has_brace(*last))
    {
        return key;
    } else if key.len() < 8 && key.iter().all(|byte| *byte != b'{') {
        return key;
    }
    let Some(open) = memchr::memchr(b'{', key) else { return key };
    let inside = &key[open + 1..];
    match inside.iter().position(|byte| *byte == b'}') {
        Some(0) | None => key,
        Some(close) => &inside[..close],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static CRC: crc::Crc<u16> = crc::Crc::<u16>::new(&crc::CRC_16_XMODEM);

    #[test]
    fn agrees_with_redis_cluster() {
        // Values from `CLUSTER KEYSLOT` of redis-server 7.0 and from the check value of the cluster
        // specification.
        assert_eq!(checksum(b"123456789"), 0x31c3);
        assert_eq!(Slot::of(b"foo", SLOTS), Slot(12_182));
        assert_eq!(Slot::of(b"somekey", SLOTS), Slot(11_058));
        assert_eq!(Slot::of(b"", SLOTS), Slot(0));
    }

    #[test]
    fn hash_tags_keep_keys_together() {
        assert_eq!(hash_tag(b"{user1000}.following"), b"user1000");
        assert_eq!(hash_tag(b"foo{}{bar}"), b"foo{}{bar}");
        assert_eq!(hash_tag(b"foo{{bar}}zap"), b"{bar");
        assert_eq!(hash_tag(b"foo{bar}{zap}"), b"bar");
        assert_eq!(hash_tag(b"foo{bar"), b"foo{bar");
    }

    #[test]
    fn a_tag_is_found_at_any_place() {
        for (before, after) in (0..20).flat_map(|before| (0..20).map(move |after| (before, after)))
        {
            for other in [0, b'z', b'|', 0xfb, 0xff] {
                let key = [vec![other; before], b"{t}".to_vec(), vec![other; after]].concat();
                assert_eq!(hash_tag(&key), b"t");
            }
        }
    }

    #[test]
    fn the_checksum_is_that_of_a_library_at_every_length() {
        let bytes: Vec<u8> = (1..=50_u8).map(|n| n.wrapping_mul(151)).collect();
        for bytes in (0..=50).map(|size| &bytes[..size]) {
            assert_eq!(checksum(bytes), CRC.checksum(bytes));
        }
    }
}
