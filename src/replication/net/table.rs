//! A table of open links, for nodes and for clients.

use std::collections::VecDeque;

/// Identifies a link. The driver chooses small, dense numbers, and may reuse one once its link is closed and the turn
/// has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u32);

impl LinkId {
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// Open links of one kind by their ids, and which of them have output.
#[derive(Clone, Debug, Hash)]
pub struct Table<T> {
    rows: Vec<Option<Row<T>>>,
    dirty: VecDeque<LinkId>,
    open: usize,
}

#[derive(Clone, Debug, Hash)]
struct Row<T> {
    link: Box<T>,
    /// Whether the link is in `dirty`, the queue of links with output.
    is_dirty: bool,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { rows: Vec::new(), dirty: VecDeque::new(), open: 0 }
    }
}

impl<T> Table<T> {
    pub fn insert(&mut self, id: LinkId, link: T) {
        if self.rows.len() <= id.index() {
            self.rows.resize_with(id.index() + 1, || None);
        }
        let row = self.rows.get_mut(id.index()).expect("the table was just grown");
        assert!(row.is_none(), "link {} opened twice", id.0);
        *row = Some(Row { link: Box::new(link), is_dirty: false });
        self.open += 1;
    }

    pub fn remove(&mut self, id: LinkId) -> Option<Box<T>> {
        let row = self.rows.get_mut(id.index())?.take()?;
        self.open -= 1;
        Some(row.link)
    }

    #[inline]
    pub fn get(&self, id: LinkId) -> Option<&T> {
        self.rows.get(id.index())?.as_ref().map(|row| &*row.link)
    }

    #[inline]
    pub fn get_mut(&mut self, id: LinkId) -> Option<&mut T> {
        self.rows.get_mut(id.index())?.as_mut().map(|row| &mut *row.link)
    }

    pub const fn len(&self) -> usize {
        self.open
    }

    pub const fn is_empty(&self) -> bool {
        self.open == 0
    }

    pub fn iter(&self) -> impl Iterator<Item = (LinkId, &T)> {
        let numbered = self.rows.iter().enumerate();
        numbered.filter_map(|(index, row)| Some((LinkId(index as u32), &*row.as_ref()?.link)))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (LinkId, &mut T)> {
        let numbered = self.rows.iter_mut().enumerate();
        numbered.filter_map(|(index, row)| Some((LinkId(index as u32), &mut *row.as_mut()?.link)))
    }

    /// Notes that a link has output.
    #[inline]
    pub fn mark_dirty(&mut self, id: LinkId) {
        if let Some(Some(row)) = self.rows.get_mut(id.index())
            && !std::mem::replace(&mut row.is_dirty, true)
        {
            self.dirty.push_back(id);
        }
    }

    /// Removes and returns the next link from the queue of links with output.
    #[inline]
    pub fn pop_dirty(&mut self) -> Option<LinkId> {
        let id = self.dirty.pop_front()?;
        if let Some(Some(row)) = self.rows.get_mut(id.index()) {
            row.is_dirty = false;
        }
        Some(id)
    }
}
