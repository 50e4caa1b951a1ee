//! Converts between a document and the elements of its collection.

use std::borrow::Cow;

use json::{Document, Encoded, Patch, Value, chunks};
use store::{
    sequence::{Edit, Sequence},
    strong::{Collection, CollectionHeader, Kind},
};

pub(super) const JSON: CollectionHeader = CollectionHeader::plain(Kind::Json);

/// Calls `visit` with the root of a document, unless the collection has only its first chunks so far.
pub(crate) fn with_document(collection: Collection<'_>, visit: impl FnOnce(Value<'_>)) {
    if is_complete(collection.elements)
        && let Some(root) = Encoded::new(&join(collection.elements))
    {
        visit(root.value());
    }
}

pub(super) fn is_complete(elements: Sequence<'_>) -> bool {
    // The size of a sequence includes two bytes for each element.
    elements.get(0).and_then(json::encoded_size) == Some(elements.size() - 2 * elements.len())
}

/// Concatenates the chunks. A small document has only one, which is not copied.
pub(super) fn join(elements: Sequence<'_>) -> Cow<'_, [u8]> {
    if elements.len() <= 1 {
        return Cow::Borrowed(elements.get(0).unwrap_or_default());
    }
    let mut bytes = Vec::with_capacity(elements.size());
    elements.iter().for_each(|chunk| bytes.extend_from_slice(chunk));
    Cow::Owned(bytes)
}

/// Returns the bytes that [`join`] allocates.
pub(super) fn joined_size(elements: Sequence<'_>) -> usize {
    if elements.len() <= 1 { 0 } else { elements.size() }
}

/// Returns the edit that stores a document in an empty collection.
pub(super) fn build(document: &Document) -> Edit {
    let mut edit = Edit::new();
    chunks::split(document.encoded().bytes()).for_each(|chunk| edit.push(&[chunk]));
    edit
}

/// Returns the edit that applies `patch` to the document `old`, whose chunks are `elements`.
pub(super) fn edit(elements: Sequence<'_>, old: &[u8], patch: &Patch) -> Edit {
    let mut edit = Edit::new();
    // Later chunks come first, so that the ranks of the earlier ones stay valid.
    for rewrite in chunks::rewrites(old, &mut elements.iter().map(<[u8]>::len), patch).iter().rev()
    {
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
