//! Tests that frames read back as they were written, and that malformed ones are refused.

use proptest::{
    prelude::{any, prop_assert, prop_assert_eq, proptest},
    sample::select,
};

use super::*;
use base::{
    record::{Db, NodeId, Version},
    rng::Rng,
};

/// Returns the frame kinds that exist. The gaps are kinds of earlier releases.
fn kinds() -> Vec<u8> {
    let exists =
        |kind: &u8| Frame::draw(*kind, &mut Draw { rng: Rng::new(0), pool: &[] }).is_some();
    (0..=u8::MAX).filter(exists).collect()
}

/// Generates the fields of a frame: numbers from a seed, and byte strings from a pool.
pub(super) struct Draw<'a> {
    rng: Rng,
    pool: &'a [u8],
}

impl<'a> Draw<'a> {
    pub(super) fn u8(&mut self) -> u8 {
        self.rng.bits() as u8
    }

    pub(super) fn u16(&mut self) -> u16 {
        self.rng.bits() as u16
    }

    pub(super) fn u32(&mut self) -> u32 {
        self.rng.bits() as u32
    }

    pub(super) fn u64(&mut self) -> u64 {
        self.rng.bits()
    }

    pub(super) fn u128(&mut self) -> u128 {
        u128::from(self.u64()) << 64 | u128::from(self.u64())
    }

    pub(super) fn flag(&mut self) -> bool {
        self.rng.below(2) == 1
    }

    pub(super) fn db(&mut self) -> Db {
        Db::ALL[self.rng.below(Db::COUNT as u64) as usize]
    }

    pub(super) fn node(&mut self) -> NodeId {
        NodeId(self.u16())
    }

    pub(super) fn version(&mut self) -> Version {
        Version::from_bits(self.u128())
    }

    pub(super) fn pair(&mut self) -> (u64, u64) {
        (self.u64(), self.u64())
    }

    pub(super) fn sized(&mut self) -> &'a [u8] {
        &self.pool[..self.rng.below(self.pool.len() as u64 + 1) as usize]
    }

    pub(super) const fn rest(&mut self) -> &'a [u8] {
        self.pool
    }
}

fn frame(kind: u8, seed: u64, pool: &[u8]) -> Frame<'_> {
    Frame::draw(kind, &mut Draw { rng: Rng::new(seed), pool }).expect("a kind of frame")
}

fn encoded(frame: &Frame<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame.encode(&mut bytes);
    bytes
}

type Push<'a> = &'a dyn Fn(&mut Vec<u8>, u64, u32, &[u8]);

proptest! {
    #[test]
    fn every_frame_reads_back_at_any_cut(
        kind in select(kinds()),
        seed in any::<u64>(),
        pool in proptest::collection::vec(any::<u8>(), 0..80),
        cut in any::<proptest::sample::Index>(),
    ) {
        let frame = frame(kind, seed, &pool);
        let bytes = encoded(&frame);
        prop_assert_eq!(bytes[4], kind);
        let whole = FrameStep::Complete { frame, consumed: bytes.len() };
        prop_assert_eq!(Frame::next(&bytes, 1000), whole);
        let cut = cut.index(bytes.len());
        let need = if cut < 4 { FRAME_HEAD } else { bytes.len() };
        prop_assert_eq!(Frame::next(&bytes[..cut], 1000), FrameStep::Incomplete { need });
    }

    /// A body that is truncated within its fixed part is refused. Truncated within its variable part, it reads as a
    /// different frame.
    #[test]
    fn cut_bodies_never_read_as_the_whole(
        kind in select(kinds()),
        seed in any::<u64>(),
        pool in proptest::collection::vec(any::<u8>(), 0..80),
    ) {
        let frame = frame(kind, seed, &pool);
        let bytes = encoded(&frame);
        for size in 0..bytes.len() - FRAME_HEAD {
            let mut cut = bytes[..FRAME_HEAD + size].to_vec();
            cut[..4].copy_from_slice(&(size as u32 + 1).to_le_bytes());
            match Frame::next(&cut, 1000) {
                FrameStep::Complete { frame: read, consumed } => {
                    prop_assert_eq!(consumed, cut.len());
                    prop_assert!(read != frame);
                    prop_assert_eq!(encoded(&read), cut);
                }
                FrameStep::Broken(error) => prop_assert_eq!(error, FrameError::Body { kind }),
                FrameStep::Incomplete { .. } => prop_assert!(false, "its size is declared"),
            }
        }
    }

    #[test]
    fn frames_without_a_variable_part_have_one_size(kind in select(kinds()), seed in any::<u64>()) {
        let mut bytes = encoded(&frame(kind, seed, &[]));
        let fixed = bytes.len() == encoded(&frame(kind, seed, &[0; 40])).len();
        bytes.push(0);
        bytes[0] += 1;
        if fixed {
            let broken = FrameStep::Broken(FrameError::Body { kind });
            prop_assert_eq!(Frame::next(&bytes, 1000), broken);
        }
    }

    #[test]
    fn lists_read_back(
        entries in proptest::collection::vec(
            (any::<u64>(), any::<u32>(), proptest::collection::vec(any::<u8>(), 0..20)),
            0..20,
        ),
    ) {
        let with = |push: Push<'_>| {
            let mut list = Vec::new();
            entries.iter().for_each(|(a, b, bytes)| push(&mut list, *a, *b, bytes));
            list
        };
        let version = |a| Version::at(a, NodeId(1), a);
        let rows = || entries.iter().map(|(a, b, bytes)| (*a, *b, bytes.as_slice()));

        let list = with(&|list, a, _, _| push_directory_id(list, a));
        prop_assert!(directory_ids(&list).eq(rows().map(|(a, ..)| Some(a))));
        let list = with(&|list, a, _, _| push_incarnation(list, a));
        prop_assert!(incarnations(&list).eq(rows().map(|(a, ..)| Some(a))));
        let list = with(&|list, a, b, _| push_mark(list, a, u64::from(b)));
        prop_assert!(marks(&list).eq(rows().map(|(a, b, _)| Some((a, u64::from(b))))));
        let list = with(&|list, _, _, bytes| push_key(list, bytes));
        prop_assert!(keys(&list).eq(rows().map(|(.., bytes)| Some(bytes))));
        let list = with(&|list, a, _, bytes| push_offer(list, version(a), bytes));
        prop_assert!(offers(&list).eq(rows().map(|(a, _, bytes)| Some((version(a), bytes)))));
        let list = with(&|list, _, _, bytes| push_record(list, bytes));
        prop_assert!(records(&list).eq(rows().map(|(.., bytes)| Some(bytes))));
        let list = with(&|list, a, b, _| push_state(list, version(a), b > 9));
        prop_assert!(states(&list).eq(rows().map(|(a, b, _)| Some((version(a), b > 9)))));
    }

    /// A malformed list yields one `None`, and nothing after it.
    #[test]
    fn malformed_lists_end_once(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
        fn ends<T>(mut list: impl Iterator<Item = Option<T>>) -> bool {
            !list.any(|entry| entry.is_none()) || list.next().is_none()
        }
        prop_assert!(ends(directory_ids(&bytes)) && ends(incarnations(&bytes)) && ends(marks(&bytes)));
        prop_assert!(ends(keys(&bytes)) && ends(offers(&bytes)));
        prop_assert!(ends(records(&bytes)) && ends(states(&bytes)));
    }

    #[test]
    fn bits_read_back(set in proptest::collection::btree_set(0..200_usize, 0..30)) {
        let mut bits = Vec::new();
        set.iter().for_each(|index| set_bit(&mut bits, *index));
        let read: Vec<usize> = (0..300).filter(|index| bit(&bits, *index)).collect();
        prop_assert_eq!(read, set.into_iter().collect::<Vec<_>>());
    }
}

#[test]
fn sizes_and_kinds_are_checked_before_anything_is_kept() {
    let too_long = FrameError::Size { size: 17, limit: 16 };
    assert_eq!(Frame::next(&[17, 0, 0, 0], 16), FrameStep::Broken(too_long));
    for kind in (0..=u8::MAX).filter(|kind| !kinds().contains(kind)) {
        let bytes = [1, 0, 0, 0, kind];
        assert_eq!(Frame::next(&bytes, 16), FrameStep::Broken(FrameError::Kind(kind)));
    }
    assert_eq!(Frame::next(&[0, 0, 0, 0], 16), FrameStep::Broken(FrameError::Kind(0)));
    assert_eq!(offers(&[1, 2, 3]).collect::<Vec<_>>(), [None]);
    assert_eq!(directory_ids(&[1, 2, 3]).collect::<Vec<_>>(), [None]);
    let mut held = Vec::new();
    push_state(&mut held, Version::NONE, true);
    held.push(0);
    assert_eq!(states(&held).collect::<Vec<_>>(), [Some((Version::NONE, true)), None]);
    held[16] = 2;
    assert_eq!(states(&held).collect::<Vec<_>>(), [None], "a flag of a later format");
}

#[test]
fn stream_frames_are_as_long_as_their_constants_say() {
    let (pos, version) = (1, Version::from_bits(3));
    let size = |frame: Frame<'_>| encoded(&frame).len();
    assert_eq!(size(Frame::Flush { pos, db: Db::QUORUM, version }), FLUSH_SIZE);
    assert_eq!(size(Frame::Record { pos, record: b"record" }), STREAM_OVERHEAD + 6);
}

#[test]
fn flags_are_zero_or_one() {
    let mut bytes = Vec::new();
    Frame::Formed { directory_id: 1, formed: true }.encode(&mut bytes);
    *bytes.last_mut().expect("not empty") = 2;
    let broken = FrameStep::Broken(FrameError::Body { kind: bytes[4] });
    assert_eq!(Frame::next(&bytes, 100), broken);
}

/// Checks one frame of each kind against its golden bytes and text. Only a new [`PROTOCOL`] may change the bytes.
#[test]
fn the_bytes_of_each_kind_are_as_ever() {
    let golden = include_str!("../../../tests/golden/frames.txt").lines();
    for (kind, line) in kinds().into_iter().zip(golden.clone()) {
        let (hex, text) = line.split_once(' ').expect("two parts");
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("a byte");
        let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        let FrameStep::Complete { frame, .. } = Frame::next(&bytes, 1000) else {
            panic!("{text} is not read");
        };
        assert_eq!((bytes[4], format!("{frame:?}").as_str()), (kind, text));
        assert_eq!(encoded(&frame), bytes, "{text}");
    }
    assert_eq!(golden.count(), kinds().len());
}
