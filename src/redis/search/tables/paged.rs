//! An array in pages, which grows without moving its elements.
//!
//! A page is allocated only up to the last element that was written, so a sparse array is small.

const PAGE_LEN: usize = 512;

#[derive(Clone, Debug, Default)]
pub(crate) struct Paged<T> {
    pages: Vec<Vec<T>>,
    /// The number of elements for which the pages have room.
    capacity: usize,
}

impl<T: Default> Paged<T> {
    /// An element that was never written is either `None` or the default value.
    #[inline]
    pub(crate) fn get(&self, at: u32) -> Option<&T> {
        self.pages.get(at as usize / PAGE_LEN)?.get(at as usize % PAGE_LEN)
    }

    /// Returns an element that was written before.
    #[inline]
    pub(crate) fn at(&self, at: u32) -> &T {
        &self.pages[at as usize / PAGE_LEN][at as usize % PAGE_LEN]
    }

    pub(crate) fn at_mut(&mut self, at: u32) -> &mut T {
        let (page, at) = (at as usize / PAGE_LEN, at as usize % PAGE_LEN);
        if page >= self.pages.len() {
            self.pages.resize_with(page + 1, Vec::new);
        }
        let page = &mut self.pages[page];
        if at >= page.len() {
            self.capacity -= page.capacity();
            page.reserve_exact((at + 1).next_power_of_two() - page.len());
            self.capacity += page.capacity();
            page.resize_with(at + 1, T::default);
        }
        &mut page[at]
    }

    /// Returns the allocated bytes, which never decrease.
    pub(crate) const fn allocated(&self) -> usize {
        self.capacity * size_of::<T>() + self.pages.capacity() * size_of::<Vec<T>>()
    }

    /// Frees the last page, and returns whether any is left.
    pub(crate) fn free_some(&mut self) -> bool {
        self.pages.pop();
        !self.pages.is_empty()
    }

    /// Replaces an element by the default value, without allocating.
    pub(crate) fn take(&mut self, at: u32) -> T {
        if self.get(at).is_some() { std::mem::take(self.at_mut(at)) } else { T::default() }
    }
}
