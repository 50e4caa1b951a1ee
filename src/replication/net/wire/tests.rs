//! Tests that frames read back as they were written, and that malformed ones are refused.

use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

use super::*;
use crate::{
    encoding::{Encoding, Plain},
    golden::damaged,
};
use base::record::{Db, NodeId, Version};

/// Returns the frame kinds that exist. The gaps are kinds of earlier releases.
fn kinds() -> Vec<u8> {
    let mut kinds =
        Vec::from_iter(<Plain as Encoding<'_, Frame<'_>>>::KINDS.iter().cloned().flatten());
    kinds.sort_unstable();
    kinds
}

/// Returns the recorded bytes and debug text of one frame of each kind.
fn golden() -> impl Iterator<Item = (Vec<u8>, &'static str)> {
    include_str!("../../../../tests/node/golden/frames.txt").lines().map(|line| {
        let (hex, text) = line.split_once(' ').expect("two parts");
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("a byte");
        ((0..hex.len()).step_by(2).map(byte).collect(), text)
    })
}

fn encoded(frame: &Frame<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame.encode(&mut bytes);
    bytes
}

#[test]
fn a_frame_is_incomplete_at_any_cut() {
    for (bytes, text) in golden() {
        for cut in 0..bytes.len() {
            let need = if cut < 4 { FRAME_HEAD } else { bytes.len() };
            assert_eq!(Frame::next(&bytes[..cut], 1000), FrameStep::Incomplete { need }, "{text}");
        }
    }
}

/// A body that was cut, extended or changed is refused, or reads as another frame that has exactly those bytes.
#[test]
fn a_damaged_body_never_reads_as_the_original() {
    for (original, text) in golden() {
        let kind = original[4];
        for body in damaged(&original[FRAME_HEAD..]) {
            let bytes = [&(body.len() as u32 + 1).to_le_bytes()[..], &[kind], &body].concat();
            match Frame::next(&bytes, 1000) {
                FrameStep::Complete { frame, consumed } => {
                    assert_eq!((consumed, &encoded(&frame)), (bytes.len(), &bytes), "{text}");
                }
                FrameStep::Broken(error) => assert_eq!(error, FrameError::Body { kind }, "{text}"),
                FrameStep::Incomplete { .. } => panic!("{text} has its declared size"),
            }
        }
    }
}

type Push<'a> = &'a dyn Fn(&mut Vec<u8>, u64, u32, &[u8]);

proptest! {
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
        let list = with(&|list, a, b, _| push_applied_clock(list, a, u64::from(b)));
        prop_assert!(applied_clocks(&list).eq(rows().map(|(a, b, _)| Some((a, u64::from(b))))));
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
        prop_assert!(ends(directory_ids(&bytes)) && ends(incarnations(&bytes)) && ends(applied_clocks(&bytes)));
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
    for (kind, (bytes, text)) in kinds().into_iter().zip(golden()) {
        let FrameStep::Complete { frame, .. } = Frame::next(&bytes, 1000) else {
            panic!("{text} is not read");
        };
        assert_eq!((bytes[4], format!("{frame:?}").as_str()), (kind, text));
        assert_eq!(encoded(&frame), bytes, "{text}");
    }
    assert_eq!(golden().count(), kinds().len());
}
