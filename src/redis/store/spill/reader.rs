//! A [`Reader`] keeps the pages that it has read, so that their bytes can be borrowed like those of hot values.
//!
//! It frees them only when it is released or dropped. So a reader must not last longer than a command, a key or a
//! slice. A command that walks far uses [`Sequence::walk`](crate::sequence::Sequence::walk), which keeps no page.
//!
//! Commands can't be told that a read has failed. So a reader with an allowance unwinds the stack when that is used
//! up, and the caller of the command undoes the request (D6).

use std::{
    cell::{Cell, OnceCell},
    panic::resume_unwind,
    sync::Arc,
};

use super::file::Page;

/// The memory that a page takes in a reader besides its bytes.
const PAGE_COST: usize = 96;

#[derive(Debug, Default)]
pub struct Reader {
    /// A digital search tree: the bits of a page's number, lowest first, lead to it. It only grows, so it can do so
    /// while bytes are borrowed.
    root: OnceCell<Box<Loaded>>,
    size: Cell<usize>,
    allowance: Option<Allowance>,
}

#[derive(Debug)]
struct Loaded {
    number: u64,
    bytes: Arc<[u8]>,
    next: [OnceCell<Box<Self>>; 2],
}

/// What a command may read.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    /// The bytes that it may borrow at once.
    pub size_max: usize,
    /// The value of [`SpillFile::waited_nanos`](super::SpillFile::waited_nanos) after which it may start no read.
    pub waited_nanos_max: u64,
}

/// What a reader unwinds with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exhausted {
    Size,
    Time,
}

impl Reader {
    /// Returns the bytes that the reader keeps.
    #[inline(always)]
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size.get()
    }

    /// Frees the pages.
    #[cold]
    pub fn release(&mut self) {
        (self.root, self.size) = Default::default();
    }

    pub(crate) const fn has_allowance(&self) -> bool {
        self.allowance.is_some()
    }

    pub(crate) const fn set_allowance(&mut self, allowance: Option<Allowance>) {
        self.allowance = allowance;
    }

    /// Returns the bytes of a page, and keeps them.
    pub(crate) fn borrow(&self, page: &Page) -> &[u8] {
        let (mut cell, mut bits) = (&self.root, page.number());
        loop {
            let loaded = cell.get_or_init(|| {
                let size = self.size() + page.size() + PAGE_COST;
                if self.allowance.is_some_and(|allowance| size > allowance.size_max) {
                    resume_unwind(Box::new(Exhausted::Size));
                }
                let bytes = self.read(page);
                self.size.set(size);
                Box::new(Loaded { number: page.number(), bytes, next: Default::default() })
            });
            if loaded.number == page.number() {
                return &loaded.bytes;
            }
            (cell, bits) = (&loaded.next[bits as usize % 2], bits / 2);
        }
    }

    /// Returns the bytes of a page without keeping them.
    pub(crate) fn read(&self, page: &Page) -> Arc<[u8]> {
        if self.allowance.is_some_and(|it| page.file().waited_nanos() > it.waited_nanos_max) {
            resume_unwind(Box::new(Exhausted::Time));
        }
        page.read()
    }
}

/// Returns an empty reader: what a reader keeps is no part of its owner's state.
impl Clone for Reader {
    fn clone(&self) -> Self {
        Self::default()
    }
}
