//! Changes values of a document. The document itself stays as it is: the result is a [`Patch`], which lists the byte
//! ranges to replace. So a command that fails has changed nothing.
//!
//! All changes refer to the original document. A change inside a value that is replaced or removed has no effect, and a
//! value that is changed twice gets only the first change.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use crate::{
    encoding::{self, Header, NULL, OBJECT, STRING},
    error::Error,
    limits::{DOCUMENT_SIZE_MAX, NESTING_MAX},
    value::{Encoded, Parts, Value},
};

/// Collects changes. Each `target` must be a value of the editor's document.
///
/// A method fails if the document would be nested too deeply or grow too large.
#[derive(Debug)]
pub struct Editor<'a> {
    root: Encoded<'a>,
    size_max: usize,
    /// The changes, by the offset of their value.
    changes: BTreeMap<usize, Change>,
    /// Number of bytes that were handed in so far.
    given: usize,
    /// The members that merges have added, with the offset of their object.
    added: BTreeSet<(usize, Vec<u8>)>,
}

#[derive(Debug)]
enum Change {
    Remove,
    Replace(Vec<u8>),
    /// Replaces ranges of the payload, after which an array or object has `count` items or members.
    Splice {
        splices: Vec<Splice>,
        count: usize,
    },
}

/// A range of the document, and the bytes that replace it.
#[derive(Clone, Debug)]
pub(crate) struct Splice {
    pub(crate) old: Range<usize>,
    pub(crate) new: Vec<u8>,
}

/// The difference between two documents.
#[derive(Clone, Debug, Default)]
pub struct Patch {
    /// In ascending order, without overlaps.
    pub(crate) splices: Vec<Splice>,
    pub(crate) growth: isize,
}

impl<'a> Editor<'a> {
    #[must_use]
    pub fn new(root: Encoded<'a>, size_max: usize) -> Self {
        let size_max = size_max.max(root.bytes.len()).min(DOCUMENT_SIZE_MAX);
        Self { root, size_max, changes: BTreeMap::new(), given: 0, added: BTreeSet::new() }
    }

    /// Whether no change was asked for.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.given == 0
    }

    pub fn replace(&mut self, target: Encoded<'a>, value: Value<'_>) -> Result<(), Error> {
        let new = self.encode(&[value], target.depth)?;
        self.change(target, Change::Replace(new));
        Ok(())
    }

    /// Removes a value from its array or object. The root can't be removed.
    pub fn remove(&mut self, target: Encoded<'a>) {
        self.change(target, Change::Remove);
    }

    /// Adds a member to an object that has none of this name.
    pub fn add_member(
        &mut self,
        target: Encoded<'a>,
        name: &[u8],
        value: Value<'_>,
    ) -> Result<(), Error> {
        let new = self.encode(&[Value::String(name), value], target.depth + 1)?;
        self.push_member(target, new);
        Ok(())
    }

    /// Inserts items into an array before the item at `index`.
    pub fn insert(
        &mut self,
        target: Encoded<'a>,
        index: usize,
        items: &[Value<'_>],
    ) -> Result<(), Error> {
        let at = self.item_offset(target, index);
        let splices = vec![Splice { old: at..at, new: self.encode(items, target.depth + 1)? }];
        self.change(target, Change::Splice { splices, count: target.count() + items.len() });
        Ok(())
    }

    /// Removes the item at `index` from an array, and returns it.
    pub fn pop(&mut self, target: Encoded<'a>, index: usize) -> Option<Value<'a>> {
        let item = target.parts().nth(index)?;
        let splices = vec![Splice { old: self.range(item.bytes), new: Vec::new() }];
        self.change(target, Change::Splice { splices, count: target.count().saturating_sub(1) });
        Some(item.value())
    }

    /// Keeps only these items of an array. The range `0..0` also empties an object.
    pub fn trim(&mut self, target: Encoded<'a>, kept: Range<usize>) {
        let payload = self.range(target.payload());
        let before = payload.start..self.item_offset(target, kept.start);
        let after = self.item_offset(target, kept.end.max(kept.start))..payload.end;
        let splices = [before, after].map(|old| Splice { old, new: Vec::new() }).into();
        self.change(target, Change::Splice { splices, count: kept.len() });
    }

    /// Appends to a string.
    pub fn append(&mut self, target: Encoded<'a>, suffix: &[u8]) -> Result<(), Error> {
        self.charge(suffix.len())?;
        let end = self.range(target.bytes).end;
        let splices = vec![Splice { old: end..end, new: suffix.to_vec() }];
        self.change(target, Change::Splice { splices, count: 0 });
        Ok(())
    }

    /// Applies a JSON merge patch (RFC 7396).
    pub fn merge(&mut self, target: Encoded<'a>, patch: Encoded<'_>) -> Result<(), Error> {
        self.charge(patch.bytes.len())?;
        check_nesting(target.depth + patch.nesting())?;
        self.merge_checked(target, patch);
        Ok(())
    }

    pub fn finish(mut self) -> Result<Patch, Error> {
        let mut patch = Patch::default();
        self.collect(self.root, &mut patch);
        Error::check_size(
            self.root.bytes.len().saturating_add_signed(patch.growth),
            self.size_max,
        )?;
        // Of two insertions at one offset, that into the inner value was collected first and must stay first.
        patch.splices.sort_by_key(|splice| (splice.old.start, splice.old.end));
        patch.splices.retain(|splice| self.root.bytes[splice.old.clone()] != splice.new);
        Ok(patch)
    }

    fn merge_checked(&mut self, target: Encoded<'a>, patch: Encoded<'_>) {
        if target.kind() != OBJECT || patch.kind() != OBJECT {
            let mut new = Vec::new();
            write_without_nulls(patch, &mut new);
            return self.change(target, Change::Replace(new));
        }
        let mut unused = patch.by_name();
        for (name, old) in target.members() {
            match unused.remove(name) {
                Some(value) if value.kind() == NULL => self.remove(old),
                Some(value) => self.merge_checked(old, value),
                None => {}
            }
        }
        let offset = self.range(target.bytes).start;
        for (name, value) in patch.members() {
            let is_new = value.kind() != NULL && unused.contains_key(name);
            if is_new && self.added.insert((offset, name.to_vec())) {
                let mut new = Vec::new();
                encoding::write_scalar(STRING, name, &mut new);
                write_without_nulls(value, &mut new);
                self.push_member(target, new);
            }
        }
    }

    fn push_member(&mut self, target: Encoded<'a>, member: Vec<u8>) {
        let Range { start, end } = self.range(target.bytes);
        if let Some(Change::Splice { splices, count }) = self.changes.get_mut(&start) {
            splices[0].new.extend(member);
            *count += 1;
        } else {
            let splices = vec![Splice { old: end..end, new: member }];
            self.change(target, Change::Splice { splices, count: target.count() + 1 });
        }
    }

    fn change(&mut self, target: Encoded<'a>, change: Change) {
        self.changes.entry(self.range(target.bytes).start).or_insert(change);
    }

    /// Encodes values that will be inside `depth` arrays and objects.
    fn encode(&mut self, values: &[Value<'_>], depth: usize) -> Result<Vec<u8>, Error> {
        let mut new = Vec::new();
        values.iter().for_each(|value| value.encode(&mut new));
        self.charge(new.len())?;
        check_nesting(
            depth + Parts { rest: &new, depth: 0 }.map(Encoded::nesting).max().unwrap_or(0),
        )?;
        Ok(new)
    }

    /// Counts new bytes, so that a large value for many targets fails before it has used up the memory.
    const fn charge(&mut self, size: usize) -> Result<(), Error> {
        self.given += size;
        Error::check_size(self.given, self.size_max)
    }

    /// Returns the position of a part of the document.
    fn range(&self, part: &[u8]) -> Range<usize> {
        let start = part.as_ptr().addr() - self.root.bytes.as_ptr().addr();
        start..start + part.len()
    }

    /// Returns the offset of an item, or of the array's end if there is no such item.
    fn item_offset(&self, array: Encoded<'a>, index: usize) -> usize {
        if index < array.count()
            && let Some(item) = array.parts().nth(index)
        {
            return self.range(item.bytes).start;
        }
        self.range(array.bytes).end
    }

    /// Returns the first offset in `range` at which a value is changed.
    fn next_change(&self, range: Range<usize>) -> Option<usize> {
        self.changes.range(range).next().map(|(offset, _)| *offset)
    }

    /// Adds the changes of `value` and of the values inside it to `patch`. Returns false if `value` is to be removed.
    fn collect(&mut self, value: Encoded<'a>, patch: &mut Patch) -> bool {
        let (whole, payload) = (self.range(value.bytes), self.range(value.payload()));
        let (splices, mut count) = match self.changes.remove(&whole.start) {
            Some(Change::Remove) => return false,
            Some(Change::Replace(new)) => {
                patch.push(Splice { old: whole, new });
                return true;
            }
            Some(Change::Splice { splices, count }) => (splices, count),
            None => (Vec::new(), value.count()),
        };
        let growth_before = patch.growth;
        let (mut start, mut next) = (payload.start, self.next_change(payload.clone()));
        for child in value.children() {
            let Some(changed) = next else { break };
            let end = self.range(child.bytes).end;
            if changed < end {
                let is_cut = splices.iter().any(|splice| splice.old.contains(&start));
                if !is_cut && !self.collect(child, patch) {
                    patch.push(Splice { old: start..end, new: Vec::new() });
                    count = count.saturating_sub(1);
                }
                next = self.next_change(end..payload.end);
            }
            start = end;
        }
        splices.into_iter().for_each(|splice| patch.push(splice));
        let size = payload.len().saturating_add_signed(patch.growth - growth_before);
        let mut new = Vec::new();
        Header { kind: value.kind(), size, count }.write(&mut new);
        patch.push(Splice { old: whole.start..payload.start, new });
        true
    }
}

impl Patch {
    /// Returns the changed document. `old` must be the document that was edited.
    #[must_use]
    pub fn apply(&self, old: &[u8]) -> Vec<u8> {
        spliced(0..old.len(), &self.splices, |range, new| new.extend_from_slice(&old[range]))
    }

    pub(crate) fn push(&mut self, splice: Splice) {
        self.growth += splice.growth();
        self.splices.push(splice);
    }
}

impl Splice {
    pub(crate) fn growth(&self) -> isize {
        self.new.len().cast_signed() - self.old.len().cast_signed()
    }
}

/// Returns what a `range` of a document becomes through `splices`, which are all within the range. `copy` appends a
/// part of the document.
pub(crate) fn spliced(
    range: Range<usize>,
    splices: &[Splice],
    mut copy: impl FnMut(Range<usize>, &mut Vec<u8>),
) -> Vec<u8> {
    let size = range.len().saturating_add_signed(splices.iter().map(Splice::growth).sum());
    let (mut new, mut at) = (Vec::with_capacity(size), range.start);
    for splice in splices {
        copy(at..splice.old.start, &mut new);
        new.extend_from_slice(&splice.new);
        at = splice.old.end;
    }
    copy(at..range.end, &mut new);
    new
}

const fn check_nesting(nesting: usize) -> Result<(), Error> {
    Error::check("nesting of the document", nesting, NESTING_MAX)
}

/// Writes the result of merging `patch` into a value that is not an object.
fn write_without_nulls(patch: Encoded<'_>, out: &mut Vec<u8>) {
    if patch.kind() != OBJECT {
        return out.extend_from_slice(patch.bytes);
    }
    let (start, mut count) = (encoding::open(out), 0);
    for (name, value) in patch.members().filter(|(_, value)| value.kind() != NULL) {
        encoding::write_scalar(STRING, name, out);
        write_without_nulls(value, out);
        count += 1;
    }
    encoding::close(OBJECT, count, start, out);
}
