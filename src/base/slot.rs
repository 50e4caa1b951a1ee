//! Slots: groups of keys, which are the unit of digests, repair and leadership. [`SlotSet`] is a
//! set of them.
//!
//! The slot of a key is CRC-16/XMODEM modulo the number of slots, as in Redis Cluster. If the key
//! has a hash tag, that alone counts: the text between the first `{` and the first `}` after it,
//! unless that is empty.

/// Slots of a production cluster. Simulations use fewer, with more keys in each.
pub const SLOTS: u32 = 16_384;

/// The most slots of a cluster: as many as the checksum has values.
pub const SLOTS_MAX: u32 = 1 << 16;
/// The longest result of [`SlotSet::to_bytes`].
pub const SLOT_SET_SIZE_MAX: usize = SLOTS_MAX as usize / 8;

const POLYNOMIAL: u16 = 0x1021;
/// By `n` and byte: the checksum of that byte followed by `n` zeros.
static TABLES: [[u16; 256]; 8] = tables();

/// A slot's number, below the cluster's number of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u32);

impl Slot {
    /// The slot of `key`, of `slots`. There must be at least one.
    #[inline]
    pub fn of(key: &[u8], slots: u32) -> Self {
        let checksum = u32::from(checksum(hash_tag(key)));
        // A division takes as long as the checksum.
        Self(if slots.is_power_of_two() { checksum & (slots - 1) } else { checksum % slots })
    }

    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// A set of slots, with a bit for each slot that exists.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SlotSet {
    /// Slot 0 is the lowest bit of the first word. Bits from `slots` on are zero.
    words: Vec<u64>,
    slots: u32,
}

impl SlotSet {
    /// The empty set.
    pub fn new(slots: u32) -> Self {
        Self { words: vec![0; slots.div_ceil(u64::BITS) as usize], slots }
    }

    pub fn full(slots: u32) -> Self {
        let mut words = vec![u64::MAX; slots.div_ceil(u64::BITS) as usize];
        let used = slots % u64::BITS;
        if let Some(last) = words.last_mut().filter(|_| used > 0) {
            *last = (1 << used) - 1;
        }
        Self { words, slots }
    }

    /// # Panics
    /// If one of `members` does not exist.
    pub fn of(slots: u32, members: impl IntoIterator<Item = u32>) -> Self {
        let mut set = Self::new(slots);
        members.into_iter().for_each(|slot| {
            set.insert(slot);
        });
        set
    }

    pub const fn slots(&self) -> u32 {
        self.slots
    }

    /// Adds a slot. Returns whether it was missing.
    ///
    /// # Panics
    /// If there is no such slot. A number that a peer has sent must be checked before.
    pub fn insert(&mut self, slot: u32) -> bool {
        assert!(slot < self.slots, "slot {slot} of {}", self.slots);
        let (word, mask) = self.place(slot).expect("below the number of slots");
        let missing = *word & mask == 0;
        *word |= mask;
        missing
    }

    /// Removes a slot. Returns whether it was there.
    pub fn remove(&mut self, slot: u32) -> bool {
        let Some((word, mask)) = self.place(slot) else { return false };
        let held = *word & mask != 0;
        *word &= !mask;
        held
    }

    /// False for a slot that does not exist.
    #[inline]
    pub fn contains(&self, slot: u32) -> bool {
        let word = self.words.get((slot / u64::BITS) as usize);
        word.is_some_and(|word| word >> (slot % u64::BITS) & 1 == 1)
    }

    pub fn len(&self) -> usize {
        self.words.iter().map(|word| word.count_ones() as usize).sum()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    /// The slots in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        (0..).step_by(u64::BITS as usize).zip(&self.words).flat_map(|(first, word)| {
            let mut left = *word;
            std::iter::from_fn(move || {
                let at = (left != 0).then(|| left.trailing_zeros())?;
                left &= left - 1;
                Some(first + at)
            })
        })
    }

    pub fn union_with(&mut self, other: &Self) {
        self.combine(other, |own, theirs| own | theirs);
    }

    pub fn subtract(&mut self, other: &Self) {
        self.combine(other, |own, theirs| own & !theirs);
    }

    pub fn intersect_with(&mut self, other: &Self) {
        self.combine(other, |own, theirs| own & theirs);
    }

    /// Appends the bits, with slot 0 the lowest of the first byte, and without zero bytes at the
    /// end.
    pub fn to_bytes(&self, out: &mut Vec<u8>) {
        let start = out.len();
        self.words.iter().for_each(|word| out.extend_from_slice(&word.to_le_bytes()));
        let used = out.iter().skip(start).rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        out.truncate(start + used);
    }

    pub fn to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.to_bytes(&mut bytes);
        bytes
    }

    /// Reads the bytes of [`SlotSet::to_bytes`]. None if they name a slot that does not exist.
    pub fn from_bytes(slots: u32, bytes: &[u8]) -> Option<Self> {
        let size = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let mut set = Self::new(slots);
        let mut pieces = bytes.get(..size)?.chunks(8);
        for word in &mut set.words {
            let Some(piece) = pieces.next() else { break };
            let mut whole = [0; 8];
            whole.iter_mut().zip(piece).for_each(|(to, from)| *to = *from);
            *word = u64::from_le_bytes(whole);
        }
        let last = set.words.last().copied().unwrap_or_default();
        let used = slots % u64::BITS;
        let over = used != 0 && last >> used != 0;
        (pieces.next().is_none() && !over).then_some(set)
    }

    fn place(&mut self, slot: u32) -> Option<(&mut u64, u64)> {
        let word = self.words.get_mut((slot / u64::BITS) as usize)?;
        Some((word, 1 << (slot % u64::BITS)))
    }

    fn combine(&mut self, other: &Self, rule: impl Fn(u64, u64) -> u64) {
        assert_eq!(self.slots, other.slots, "sets of one cluster");
        for (own, theirs) in self.words.iter_mut().zip(&other.words) {
            *own = rule(*own, *theirs);
        }
    }
}

/// The checksum of a few bytes is the XOR of those of each in its place, so no byte waits for the one before it.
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

/// Braces become zeros, and only a zero gains its highest bit when one is subtracted.
const fn has_brace(bytes: [u8; 8]) -> bool {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let word = u64::from_le_bytes(bytes) ^ u64::from_le_bytes([b'{'; 8]);
    word.wrapping_sub(ONES) & !word & (ONES << 7) != 0
}

#[inline]
fn hash_tag(key: &[u8]) -> &[u8] {
    // Calling memchr takes longer than looking at two words.
    if let (..=16, Some(first), Some(last)) = (key.len(), key.first_chunk(), key.last_chunk())
        && !(has_brace(*first) | has_brace(*last))
    {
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
    use std::collections::BTreeSet;

    use proptest::prelude::{Strategy, any, prop_assert, prop_assert_eq, proptest};

    use super::*;

    static CRC: crc::Crc<u16> = crc::Crc::<u16>::new(&crc::CRC_16_XMODEM);

    fn set(slots: u32, of: &BTreeSet<u32>) -> SlotSet {
        let mut set = SlotSet::new(slots);
        of.iter().for_each(|slot| assert!(set.insert(*slot) && !set.insert(*slot)));
        set
    }

    fn members(set: &SlotSet) -> BTreeSet<u32> {
        let listed: Vec<u32> = set.iter().collect();
        assert!(listed.is_sorted());
        assert_eq!((listed.len(), listed.is_empty()), (set.len(), set.is_empty()));
        listed.into_iter().collect()
    }

    /// A number of slots, and two sets of them.
    fn sets() -> impl Strategy<Value = (u32, BTreeSet<u32>, BTreeSet<u32>)> {
        (1..200_u32).prop_flat_map(|slots| {
            let some = || proptest::collection::btree_set(0..slots, 0..40);
            (proptest::prelude::Just(slots), some(), some())
        })
    }

    proptest! {
        #[test]
        fn slot_sets_agree_with_plain_ones((slots, a, b) in sets(), taken in any::<u32>()) {
            let (left, right) = (set(slots, &a), set(slots, &b));
            prop_assert_eq!(members(&left), a.clone());
            for slot in 0..slots + 70 {
                prop_assert_eq!(left.contains(slot), a.contains(&slot));
            }
            let after = |change: fn(&mut SlotSet, &SlotSet)| {
                let mut changed = left.clone();
                change(&mut changed, &right);
                members(&changed)
            };
            prop_assert_eq!(after(SlotSet::union_with), &a | &b);
            prop_assert_eq!(after(SlotSet::subtract), &a - &b);
            prop_assert_eq!(after(SlotSet::intersect_with), &a & &b);
            let (mut smaller, mut plain, taken) = (left, a, taken % (slots + 70));
            prop_assert_eq!(smaller.remove(taken), plain.remove(&taken));
            prop_assert_eq!(members(&smaller), plain);
        }

        #[test]
        fn slot_sets_read_back((slots, a, _) in sets(), zeros in 0..20_usize) {
            let set = set(slots, &a);
            let mut bytes = vec![0];
            set.to_bytes(&mut bytes);
            let mut bytes = bytes.split_off(1);
            prop_assert_eq!(bytes.len(), a.last().map_or(0, |last| *last as usize / 8 + 1));
            prop_assert_eq!(SlotSet::from_bytes(slots, &bytes), Some(set.clone()));
            if let Some(last) = a.last() {
                prop_assert_eq!(SlotSet::from_bytes(*last, &bytes), None);
                prop_assert!(SlotSet::from_bytes(last + 1, &bytes).is_some());
            }
            bytes.resize(bytes.len() + zeros, 0);
            prop_assert_eq!(SlotSet::from_bytes(slots, &bytes), Some(set));
        }
    }

    #[test]
    fn full_sets_hold_every_slot_and_no_other() {
        for slots in [0, 1, 63, 64, 65, 128, SLOTS] {
            let full = SlotSet::full(slots);
            assert_eq!(members(&full), (0..slots).collect());
            let mut bytes = Vec::new();
            full.to_bytes(&mut bytes);
            assert_eq!(SlotSet::from_bytes(slots, &bytes), Some(full));
        }
        assert_eq!(SlotSet::from_bytes(64, &[0, 0, 0, 0, 0, 0, 0, 0, 1]), None);
        assert_eq!(SlotSet::from_bytes(0, &[1]), None);
    }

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
