//! Collects the function libraries of the source servers.
//!
//! A Redis Cluster does not copy libraries between its primaries, so each primary may have other ones.

use client::Target;
use tool::{Failure, output::display_key};

use crate::{
    scan::{Libraries, Server},
    source_state::SourceState,
};

#[derive(Default)]
pub(super) struct SourceLibraries {
    pub(super) readable: Libraries,
    /// The highest number of libraries on a server that does not show them.
    pub(super) denied: u64,
    /// Warnings about libraries that are not imported.
    pub(super) warnings: Vec<String>,
}

impl SourceLibraries {
    /// Adds the libraries of one server. Of two libraries with the same name, the first stays.
    pub(super) fn add(
        &mut self,
        target: &Target,
        server: &mut Server,
        state: &SourceState,
    ) -> Result<(), Failure> {
        let Some(libraries) = server.libraries()? else {
            if state.library_count() != Some(0) {
                self.warnings.push(format!(
                    "{target} refuses FUNCTION LIST, so it may have libraries of functions that are not imported; \
                     give the user +function|list"
                ));
            }
            self.denied = self.denied.max(state.library_count().unwrap_or(0));
            return Ok(());
        };
        for (name, code) in libraries {
            if self.readable.get(&name).is_some_and(|first| *first != code) {
                self.warnings.push(format!(
                    "the library {} of {target} is not imported, because another primary has other code for it",
                    display_key(&name)
                ));
            }
            self.readable.entry(name).or_insert(code);
        }
        Ok(())
    }
}
