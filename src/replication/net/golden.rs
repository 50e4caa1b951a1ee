//! Test support: compares messages with their recorded bytes, so that a change of the protocol is never an accident.

use std::{fmt::Debug, ops::RangeInclusive};

/// Checks samples of a type of [`messages!`](crate::messages) against the lines of `tests/node/golden/messages.txt`
/// that start with `label`. A new kind of message needs a sample and a line; the failing test prints the line.
#[macro_export]
macro_rules! assert_golden {
    ($label:literal, $type:ident, $samples:expr) => {
        $crate::golden::Table {
            golden: include_str!(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/../../../tests/node/golden/messages.txt"
            )),
            label: $label,
            kinds: <$crate::encoding::Plain as $crate::encoding::Encoding<'_, $type>>::KINDS,
            recode: |bytes, out| {
                $type::decode(bytes).inspect(|it| it.encode(out)).map(|it| format!("{it:?}"))
            },
        }
        .check(&$samples, $type::encode)
    };
}

/// One type of message, and its recorded bytes.
pub struct Table {
    pub golden: &'static str,
    pub label: &'static str,
    pub kinds: &'static [RangeInclusive<u8>],
    /// Decodes a message, appends its encoding to the vector, and returns its debug text.
    pub recode: fn(&[u8], &mut Vec<u8>) -> Option<String>,
}

impl Table {
    /// # Panics
    /// If a sample differs from its line or does not read back, or if a kind has no sample.
    pub fn check<T: Debug>(&self, samples: &[T], encode: impl Fn(&T, &mut Vec<u8>)) {
        let mut lines =
            self.golden.lines().filter(|line| line.split(' ').next() == Some(self.label));
        let mut kinds = self.kinds.to_vec();
        for sample in samples {
            let (mut bytes, mut again) = (Vec::new(), Vec::new());
            encode(sample, &mut bytes);
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(lines.next(), Some(&*format!("{} {hex}", self.label)), "{sample:?}");
            assert_eq!((self.recode)(&bytes, &mut again), Some(format!("{sample:?}")));
            assert_eq!(again, bytes, "{sample:?}");
            kinds.retain(|range| bytes.first().is_none_or(|kind| !range.contains(kind)));
            self.check_damaged(&bytes);
        }
        assert_eq!(lines.next(), None, "a line has no sample");
        assert_eq!(kinds, [], "a kind has no sample");
    }

    /// Checks that bytes which were cut, extended or changed are refused, or read as a message that reads back.
    fn check_damaged(&self, bytes: &[u8]) {
        for damaged in damaged(bytes) {
            let mut recoded = Vec::new();
            if let Some(text) = (self.recode)(&damaged, &mut recoded) {
                assert!(
                    damaged.len() == bytes.len() || recoded != bytes,
                    "{damaged:?} reads as {text}"
                );
                assert_eq!((self.recode)(&recoded, &mut Vec::new()), Some(text));
            }
        }
    }
}

/// Returns each prefix of `bytes`, `bytes` with one more byte, and `bytes` with each single bit flipped.
pub(crate) fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let prefixes = (0..bytes.len()).map(|size| bytes[..size].to_vec());
    let flipped = (0..8 * bytes.len()).map(|bit| {
        let mut copy = bytes.to_vec();
        copy[bit / 8] ^= 1 << (bit % 8);
        copy
    });
    prefixes.chain([[bytes, &[0]].concat()]).chain(flipped)
}
