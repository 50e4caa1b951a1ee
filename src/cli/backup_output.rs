//! Where `quorate backup --from` puts what the nodes show.

use super::{output::keys, progress::Progress};

pub(super) struct Output<V> {
    /// Takes each entry.
    pub(super) visit: V,
    progress: Progress,
    /// Keys so far, and about how many there are.
    pub(super) copied: u64,
    total: u64,
}

impl<V> Output<V> {
    pub(super) fn new(visit: V, total: u64) -> Self {
        Self { visit, progress: Progress::new("copying"), copied: 0, total }
    }

    pub(super) fn show_progress(&mut self) {
        self.progress.show(self.copied, self.total, || keys(self.copied));
    }
}
