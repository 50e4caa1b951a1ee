//! Turns a snapshot into an RDB file, while the tables go on changing.
//!
//! The writer does not know the time. So keys and fields that are due stay in the file, and a replica removes them when
//! their deletion arrives.

use std::sync::Arc;

use super::{
    encoder::{FileOptions, Misfit, Outline, RdbEncoder},
    key::KeyCursor,
};
use crate::store::strong::{Library, SharedKey, SnapshotId, Tables};

#[derive(Clone, Debug, Hash)]
pub struct RdbWriter {
    /// `None` once the file is complete or abandoned.
    encoder: Option<RdbEncoder>,
    /// The start of the file, until it is written.
    header: Vec<u8>,
    /// The libraries that are not written yet, the next one last.
    libraries: Vec<Arc<Library>>,
    /// `None` once no key is left in the snapshot.
    snapshot: Option<SnapshotId>,
    /// The large key that is being written.
    large: Option<(SharedKey, KeyCursor)>,
    /// Why the receiver can't load the file. Empty until that is complete.
    pub misfits: Vec<Misfit>,
}

impl RdbWriter {
    /// Takes over a snapshot that has not been read yet. The writer ends it.
    pub fn new(id: SnapshotId, options: FileOptions, tables: &mut Tables) -> Self {
        let (mut libraries, mut header) =
            (tables.old_values.snapshot(id).take_libraries(), Vec::new());
        libraries.reverse();
        let has_libraries = libraries.iter().any(|library| !library.is_index());
        let mut outline = Outline { has_libraries, ..Outline::default() };
        let mut snapshot = None;
        if options.only_libraries {
            libraries.retain(|library| !library.is_index());
            tables.end_snapshot(id);
        } else {
            (snapshot, outline.counts) = (Some(id), tables.old_values.snapshot(id).counts);
        }
        let encoder = Some(RdbEncoder::begin(&options, &outline, &mut header));
        Self { encoder, header, libraries, snapshot, large: None, misfits: Vec::new() }
    }

    /// Returns the search indexes that are not written yet.
    #[must_use]
    pub fn indexes(&self) -> Vec<search::Definition> {
        self.libraries.iter().filter_map(|library| library.index()).collect()
    }

    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.encoder.is_none()
    }

    /// Does about `size` bytes of work, which may append nothing. Only a library is written whole whatever its size.
    pub fn write(&mut self, tables: &mut Tables, size: usize, out: &mut Vec<u8>) {
        out.append(&mut self.header);
        let mut budget = size.max(1);
        while budget > 0
            && let Some(encoder) = &mut self.encoder
        {
            let cost = if let Some(library) = self.libraries.pop() {
                if library.is_index() {
                    encoder.index(&library.code, out);
                } else {
                    encoder.library(&library.code, out);
                }
                library.code.len()
            } else if let Some((key, cursor)) = &mut self.large {
                let cost = encoder.key(key.get(), cursor, budget, out);
                key.release_pages();
                cost
            } else if let Some(id) = self.snapshot {
                let cost = tables.read_small_keys(id, budget, |key| {
                    encoder.key(key, &mut { KeyCursor::START }, usize::MAX, out)
                });
                if cost.is_none() {
                    tables.end_snapshot(id);
                    self.snapshot = None;
                }
                cost.unwrap_or(0)
            } else {
                self.misfits = self.encoder.take().map(|it| it.end(out)).unwrap_or_default();
                return;
            };
            budget = budget.saturating_sub(cost);
            self.advance_large(tables);
        }
    }

    /// Releases all that the writer holds in the tables. Does nothing if the file is complete.
    pub fn abandon(&mut self, tables: &mut Tables) {
        self.large.take().into_iter().for_each(|(key, _)| tables.old_values.discard_key(key));
        self.snapshot.take().into_iter().for_each(|id| tables.end_snapshot(id));
        (self.encoder, self.header, self.libraries) = Default::default();
    }

    /// Releases the large key if it is written, and takes the next one that waits in the snapshot.
    fn advance_large(&mut self, tables: &mut Tables) {
        if let Some((key, _)) = self.large.take_if(|(_, cursor)| cursor.is_done()) {
            tables.old_values.discard_key(key);
        }
        if self.large.is_none()
            && let Some(id) = self.snapshot
            && let Some(key) = tables.old_values.snapshot(id).take_shared()
        {
            self.large = Some((key, KeyCursor::START));
        }
    }
}
