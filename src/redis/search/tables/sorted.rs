//! A sorted list in blocks. Unlike a `BTreeSet`, it takes its order from the caller, and counts a range quickly.
//!
//! A position is given as a predicate that holds for exactly the elements before it.

const BLOCK_LEN_MAX: usize = 512;
/// A block grows by this many elements, instead of doubling.
const GROWTH: usize = 32;

#[derive(Clone, Debug, Default)]
pub(crate) struct Sorted<T> {
    /// No block is empty.
    blocks: Vec<Vec<T>>,
}

impl<T> Sorted<T> {
    pub(crate) fn insert(&mut self, element: T, is_before: &dyn Fn(&T) -> bool) {
        let (at, offset) = self.find(is_before);
        let Some(block) = self.blocks.get_mut(at) else { return self.blocks.push(vec![element]) };
        if block.len() == block.capacity() {
            block.reserve_exact(GROWTH);
        }
        block.insert(offset, element);
        if block.len() >= BLOCK_LEN_MAX {
            let upper = block.split_off(BLOCK_LEN_MAX / 2);
            block.shrink_to_fit();
            self.blocks.insert(at + 1, upper);
        }
    }

    /// Removes the element at a position, where there must be one.
    pub(crate) fn remove(&mut self, is_before: &dyn Fn(&T) -> bool) {
        let (at, offset) = self.find(is_before);
        let block = &mut self.blocks[at];
        block.remove(offset);
        if block.is_empty() {
            self.blocks.remove(at);
        } else if block.capacity() > 2 * block.len() {
            block.shrink_to_fit();
        }
    }

    /// Returns the elements between two positions, in slices.
    pub(crate) fn range(
        &self,
        start: &dyn Fn(&T) -> bool,
        end: &dyn Fn(&T) -> bool,
    ) -> impl Iterator<Item = &[T]> + use<'_, T> {
        let (start, end) = (self.find(start), self.find(end));
        (start.0..=end.0).filter_map(move |at| {
            let block = self.blocks.get(at)?;
            let from = if at == start.0 { start.1 } else { 0 };
            block.get(from..if at == end.0 { end.1 } else { block.len() })
        })
    }

    /// Iterates over the elements, but leaves out runs of them. `run_of` returns a test for the run that begins with an
    /// element, of which only that one is visited.
    pub(crate) fn skipping<F: Fn(&T) -> bool>(
        &self,
        run_of: impl Fn(&T) -> F,
    ) -> impl Iterator<Item = &T> {
        let (mut rest, mut blocks) = (&[][..], &self.blocks[..]);
        std::iter::from_fn(move || {
            if rest.is_empty() {
                rest = blocks.split_off_first()?;
            }
            let element = rest.split_off_first()?;
            let is_in_run = run_of(element);
            skip_run(&mut rest, &is_in_run);
            if rest.is_empty() {
                skip_run(&mut blocks, |block| block.last().is_some_and(&is_in_run));
                rest = blocks.split_off_first().map_or(&[], Vec::as_slice);
                skip_run(&mut rest, &is_in_run);
            }
            Some(element)
        })
    }

    /// Returns the block of a position, and the offset in it.
    fn find(&self, is_before: &dyn Fn(&T) -> bool) -> (usize, usize) {
        let Some((_, others)) = self.blocks.split_last() else { return (0, 0) };
        let at = others.partition_point(|block| block.last().is_some_and(is_before));
        (at, self.blocks[at].partition_point(is_before))
    }
}

/// Skips the leading items that pass a test, in growing steps. No later item may pass it.
fn skip_run<T>(items: &mut &[T], is_in_run: impl Fn(&T) -> bool) {
    let mut step = 1;
    while items.get(step - 1).is_some_and(&is_in_run) {
        *items = &items[step..];
        step *= 2;
    }
    *items = &items[items[..items.len().min(step - 1)].partition_point(is_in_run)..];
}
