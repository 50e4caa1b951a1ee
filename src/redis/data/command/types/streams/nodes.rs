//! Emulates the boundaries of the listpack nodes in which Redis stores a stream, because trimming with `~` removes only
//! whole nodes.
//!
//! There are no such nodes here, so they are counted from the first entry. A node starts there in Redis too, as long as
//! nothing else has removed entries.

use super::{entries::Entry, stream::Stream};
use base::proto::integer;

/// A node has at most `NODE_LEN_MAX` entries, and accepts no entry whose names and values would bring it to
/// `NODE_SIZE_MAX` bytes.
pub(super) const NODE_LEN_MAX: usize = 100;
const NODE_SIZE_MAX: usize = 4096;
/// The fixed overhead of a node: the listpack itself, two counts of entries, and the terminator of the field names.
const EMPTY_SIZE: usize = 13;
/// About this many entries at the end of the trimmed range are measured. Earlier ones are assumed to form full nodes,
/// without being read, because measuring an entry takes longer than removing it.
const WEIGHED_MAX: usize = 4 * NODE_LEN_MAX;

/// Returns how many of the first `count_max` entries are in nodes that lie entirely within those entries.
pub(super) fn in_whole_nodes(stream: Stream<'_>, count_max: usize) -> usize {
    let (shapes, ranks) = (stream.shapes(), stream.entries());
    let mut whole = count_max.saturating_sub(WEIGHED_MAX) / NODE_LEN_MAX * NODE_LEN_MAX;
    let weighed = ranks.start + whole..ranks.end.min(ranks.start + count_max + 1);
    // The walk lends each entry only briefly, so the first one of the node is copied.
    let (mut node, mut first) = (Node { len: 0, size: NODE_SIZE_MAX }, Vec::new());
    stream.all.walk(weighed, false, |_, element| {
        let entry = shapes.entry(element);
        // `Entry::size` is a little too high, but needs no decoding.
        let exact_size = || entry.fields().map(|(name, value)| name.len() + value.len()).sum();
        if node.takes(entry.size()) || node.takes(exact_size()) {
            node.add(entry, shapes.entry(&first));
        } else {
            whole += std::mem::replace(&mut node, Node::new(entry)).len;
            if node.takes(0) {
                element.clone_into(&mut first);
            }
        }
        true
    });
    let is_whole = !node.takes(0) && whole + node.len <= count_max;
    if is_whole { whole + node.len } else { whole }
}

struct Node {
    len: usize,
    size: usize,
}

impl Node {
    fn new(first: Entry<'_>) -> Self {
        let names: usize = first.fields().map(|(name, _)| word_size(name)).sum();
        let size = EMPTY_SIZE + number_size(first.len as i64) + names;
        let mut node = Self { len: 0, size };
        node.add(first, first);
        node
    }

    const fn takes(&self, words_size: usize) -> bool {
        self.len < NODE_LEN_MAX && self.size + words_size < NODE_SIZE_MAX
    }

    /// Adds the size of an entry as Redis encodes it: flags, the difference between its ID and the first one, its field
    /// names unless they equal those of the first entry, its values, and a count of all these items.
    #[inline(always)]
    fn add(&mut self, entry: Entry<'_>, first: Entry<'_>) {
        let len = entry.len as i64;
        let distances = [(entry.id.ms, first.id.ms), (entry.id.seq, first.id.seq)]
            .map(|(own, other)| number_size(own.wrapping_sub(other) as i64));
        let values: usize = entry.values().map(word_size).sum();
        let rest = if entry.is_alike(first) {
            number_size(len + 3)
        } else {
            let names: usize = entry.fields().map(|(name, _)| word_size(name)).sum();
            number_size(len) + names + number_size(2 * len + 4)
        };
        self.size += number_size(0) + distances[0] + distances[1] + values + rest;
        self.len += 1;
    }
}

const fn number_size(number: i64) -> usize {
    match number {
        0..0x80 => 2,
        -0x1000..0x1000 => 3,
        -0x8000..0x8000 => 4,
        -0x80_0000..0x80_0000 => 5,
        -0x8000_0000..0x8000_0000 => 6,
        _ => 10,
    }
}

/// Returns the size of a string in a listpack. The result is exact for strings that are too short to fill a node.
#[inline(always)]
fn word_size(word: &[u8]) -> usize {
    match word.len() {
        len @ 0..64 => integer(word).map_or(len + 2, number_size),
        len @ 64..126 => len + 3,
        len => len + 4,
    }
}
