//! Decides which search indexes of the source a copy gets, and reports the others.

use client::{ConnectOptions, Remote, Target};
use data::rdb::SearchIndexes;

use super::{
    halt::Halt,
    report::Report,
    selection::{Routes, Selection},
};
use crate::indexes::{OTHER_DATABASE, fetch};

const OTHER_PRIMARIES: &str = "search indexes are taken only from the primary with slot 0; those of the other \
                               primaries are assumed to be the same";

/// Whether the indexes that a stream has are copied. If not, it warns unless the user has left out their database.
pub(super) fn are_copied(selection: &Selection, routes: &Routes, report: &Report) -> bool {
    match selection.databases.get(&0) {
        Some(0) if routes.has_libraries => return true,
        // Only a standby has an observer, and all shards of its source have the same indexes.
        Some(0) if report.observer.is_none() => report.warn_once(OTHER_PRIMARIES),
        Some(0) | None => {}
        Some(_) => report.warn_once(OTHER_DATABASE),
    }
    false
}

/// Asks the primary for the indexes that its snapshot has in an unknown encoding. Fails if any is still missing,
/// unless `--skip-unsupported` is given.
pub(super) fn complete(
    indexes: &mut SearchIndexes,
    primary: &Target,
    options: &ConnectOptions,
    selection: &Selection,
    report: &Report,
) -> Result<(), Halt> {
    if indexes.has_unread {
        let asked = Remote::open(primary, options).and_then(|mut remote| fetch(&mut remote));
        let mut asked = asked.map_err(|failure| Halt::Lost(failure.to_string()))?;
        asked.has_unread |= asked.definitions.is_empty() && asked.unsupported.is_empty();
        asked.warnings.append(&mut indexes.warnings);
        *indexes = asked;
    }
    indexes.left_out().for_each(|text| report.warn_once(&text));
    if (indexes.has_unread || !indexes.unsupported.is_empty()) && !selection.skips_unsupported {
        return Err(Halt::failed(format!(
            "not all search indexes of {primary} can be copied; to leave those out, add --skip-unsupported"
        )));
    }
    Ok(())
}
