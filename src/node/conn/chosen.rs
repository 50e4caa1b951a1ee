//! What a connection keeps for the strong databases.

use base::proto::Style;
use data::{
    store::strong::StrongDb,
    tx::{Context, Watched},
};

#[derive(Clone, Debug, Hash)]
pub(super) struct Chosen {
    /// That of its last request. The database counts while the connection is at the strong level.
    pub(super) context: Context,
    pub(super) watched: Vec<Watched>,
    watched_size: usize,
    /// The last SELECT since MULTI.
    pub(super) selects: Option<StrongDb>,
}

impl Default for Chosen {
    fn default() -> Self {
        let context = Context {
            db: StrongDb::FIRST,
            style: Style::Resp,
            all_are_strong: false,
            user: None,
            shortage: None,
            reader: None,
            extent: Default::default(),
        };
        Self { context, watched: Vec::new(), watched_size: 0, selects: None }
    }
}

impl Chosen {
    /// The memory that these keys take while they are watched.
    pub(super) fn size_of<'k>(keys: impl Iterator<Item = &'k [u8]>) -> usize {
        keys.map(|key| size_of::<Watched>() + key.len()).sum()
    }

    pub(super) fn watch(&mut self, more: Vec<Watched>) {
        self.watched_size += Self::size_of(more.iter().map(|watched| &*watched.key));
        self.watched.extend(more);
    }

    /// The transaction is over.
    pub(super) fn take(&mut self) -> (Vec<Watched>, Option<StrongDb>) {
        self.watched_size = 0;
        (std::mem::take(&mut self.watched), self.selects.take())
    }

    pub(super) const fn memory(&self) -> usize {
        self.watched_size
    }
}
