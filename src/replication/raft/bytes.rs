//! The bytes of a proposal, shared by all entries that carry a part of it.
//!
//! A large proposal is sent and stored in pieces, so that no message and no disk write is large, and so that its
//! progress is visible. In memory it is one allocation: at the leader from the start, and at a follower once the last
//! entry has arrived.

use std::{
    hash::{Hash, Hasher},
    ops::Range,
    sync::Arc,
};

/// One entry's part of a proposal. Entries are compared, sent and stored by that part alone.
#[derive(Clone, Debug)]
pub struct Bytes {
    whole: Arc<Vec<u8>>,
    own: Range<usize>,
}

impl Bytes {
    #[inline]
    #[must_use]
    pub fn own(&self) -> &[u8] {
        &self.whole[self.own.clone()]
    }

    /// Returns the whole proposal, if these are the bytes of a [`crate::Payload::Data`] in a log.
    #[inline]
    #[must_use]
    pub const fn whole(&self) -> &Arc<Vec<u8>> {
        &self.whole
    }

    /// Splits off and returns the first `size` bytes. Returns `None` if at most `size` bytes are left.
    pub(crate) fn split_off_piece(&mut self, size: usize) -> Option<Self> {
        (self.own.len() > size).then(|| {
            let own = self.own.start..self.own.start + size;
            self.own.start = own.end;
            Self { whole: Arc::clone(&self.whole), own }
        })
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self { own: 0..bytes.len(), whole: Arc::new(bytes) }
    }
}

impl PartialEq for Bytes {
    fn eq(&self, other: &Self) -> bool {
        self.own() == other.own()
    }
}

impl Eq for Bytes {}

impl Hash for Bytes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.own().hash(state);
    }
}

/// Moves the parts of a proposal into one allocation.
#[cold]
pub(crate) fn join(parts: &mut [&mut Bytes]) {
    let mut whole = Vec::with_capacity(parts.iter().map(|part| part.own.len()).sum());
    let released = Arc::default();
    for part in parts.iter_mut() {
        let start = whole.len();
        whole.extend_from_slice(part.own());
        // Each part is freed at once, so that the proposal is not in memory twice.
        **part = Bytes { whole: Arc::clone(&released), own: start..whole.len() };
    }
    let whole = Arc::new(whole);
    parts.iter_mut().for_each(|part| part.whole = Arc::clone(&whole));
}
