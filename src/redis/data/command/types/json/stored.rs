//! Converts between a document and the elements of its collection.

use base::meter::Meter;
use json::{
    Document, Excerpt, Patch, Path, Value,
    chunks::{self, Chunk, Chunks},
};
use store::{
    sequence::{Edit, Sequence},
    strong::{Collection, CollectionHeader, Kind},
};

pub(super) const JSON: CollectionHeader = CollectionHeader::plain(Kind::Json);

/// The elements of a collection, as the chunks of a document.
#[derive(Clone, Copy)]
pub(super) struct Stored<'a>(pub(super) Sequence<'a>);

impl Chunks for Stored<'_> {
    fn size(&self) -> usize {
        // The size of a sequence includes two bytes for each element.
        self.0.size() - 2 * self.0.len()
    }

    fn at(&self, offset: usize) -> Option<Chunk<'_>> {
        self.0.at_offset(offset).map(|(rank, start, bytes)| Chunk { rank, start, bytes })
    }
}

/// Calls `visit` with the root of an [`Excerpt`], unless the collection has only its first chunks so far, or `meter`
/// stops the work.
pub(crate) fn with_document(
    collection: Collection<'_>,
    paths: &[&Path],
    meter: &Meter,
    visit: impl FnOnce(Value<'_>),
) {
    let (stored, base) = (Stored(collection.elements), meter.size());
    if let Some(excerpt) = Excerpt::new(&stored, paths, meter) {
        visit(excerpt.root().value());
    }
    meter.release_to(base);
}

pub(super) fn is_complete(elements: Sequence<'_>) -> bool {
    elements.get(0).and_then(json::encoded_size) == Some(Stored(elements).size())
}

/// Returns the edit that stores a document in an empty collection.
pub(super) fn build(document: &Document) -> Edit {
    let mut edit = Edit::new();
    chunks::split(document.encoded().bytes()).for_each(|chunk| edit.push(&[chunk]));
    edit
}

/// Returns the edit that applies `patch` to a document.
pub(super) fn edit(stored: Stored<'_>, patch: &Patch) -> Edit {
    let mut edit = Edit::new();
    // Later chunks come first, so that the ranks of the earlier ones stay valid.
    for rewrite in chunks::rewrites(&stored, patch).iter().rev() {
        let mut rank = rewrite.chunks.start;
        for chunk in chunks::split(&rewrite.bytes) {
            if rank < rewrite.chunks.end {
                edit.replace(rank, &[chunk]);
            } else {
                edit.insert(rank, &[chunk]);
            }
            rank += 1;
        }
        edit.remove(rank..rewrite.chunks.end);
    }
    edit
}
