//! Large values that are sent from the store, without a copy in the output.
//!
//! The output has the line before such a value and the line end after it. So it is never empty while a value is
//! left, and whatever holds back the line holds back the value.

use std::collections::VecDeque;

use base::buffer::Shared;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Spliced {
    /// Each with the position in the output before which it belongs, counted from the first byte ever.
    values: VecDeque<(u64, Shared)>,
    /// Bytes that the values keep allocated.
    memory: usize,
}

impl Spliced {
    pub(super) fn push(&mut self, position: u64, value: Shared) {
        self.memory += value.memory();
        self.values.push_back((position, value));
    }

    pub(super) const fn memory(&self) -> usize {
        self.memory
    }

    /// What is sent first of `output`, which begins at `written`: bytes, a value, and the bytes up to the next one.
    /// Empty parts are at the end.
    #[inline]
    pub(super) fn parts<'a>(&'a self, output: &'a [u8], written: u64) -> [&'a [u8]; 3] {
        let offset = |(position, _): &(u64, Shared)| (position - written) as usize;
        let Some(first) = self.values.front().filter(|first| offset(first) < output.len()) else {
            return [output, &[], &[]];
        };
        let end = self.values.get(1).map_or(usize::MAX, offset).min(output.len());
        match output[..end].split_at(offset(first)) {
            ([], after) => [first.1.bytes(), after, &[]],
            (before, after) => [before, first.1.bytes(), after],
        }
    }

    /// So many bytes of these parts were sent. Returns how many of them are of the output.
    #[inline]
    pub(super) fn consume(&mut self, count: usize, written: u64) -> usize {
        let Some((position, value)) = self.values.front_mut() else { return count };
        let of_value = value.consume(count.saturating_sub((*position - written) as usize));
        if value.bytes().is_empty() {
            self.memory -= value.memory();
            self.values.pop_front();
        }
        count - of_value
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn values_are_in_their_places_however_much_is_sent_at_a_time() {
        let value = |text: &str| Shared::end_of(&Arc::new(format!("key{text}").into()), text.len());
        for most in 1..20 {
            let (mut spliced, output) = (Spliced::default(), b"a<>b<><>c");
            for (position, text) in [(2, "first"), (5, "2"), (7, "third")] {
                spliced.push(position, value(text));
            }
            let (mut sent, mut written) = (Vec::<u8>::new(), 0);
            for (free, expected) in [(1, "a"), (4, "a<first>b"), (9, "a<first>b<2><third>c")] {
                while written < free {
                    let parts = spliced.parts(&output[written..free], written as u64);
                    assert!(!parts[0].is_empty());
                    let count = most.min(parts.concat().len());
                    sent.extend(&parts.concat()[..count]);
                    written += spliced.consume(count, written as u64);
                }
                assert_eq!(sent, expected.as_bytes(), "{most} at a time");
            }
            assert_eq!(spliced.memory(), 0);
        }
    }
}
