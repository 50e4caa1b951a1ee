//! The destination of the entries that `quorate backup --from` receives, with its progress display.

use tool::{Progress, output::keys};

use super::file::Visit;

pub(super) struct Sink<'a> {
    /// Called with each entry.
    pub(super) visit: &'a mut Visit<'a>,
    progress: Progress,
    /// Number of keys copied so far, out of an estimated `total`.
    pub(super) copied: u64,
    total: u64,
}

impl<'a> Sink<'a> {
    pub(super) fn new(visit: &'a mut Visit<'a>, total: u64) -> Self {
        Self { visit, progress: Progress::new("copying"), copied: 0, total }
    }

    pub(super) fn show_progress(&mut self) {
        self.progress.show(self.copied, self.total, || keys(self.copied));
    }
}
