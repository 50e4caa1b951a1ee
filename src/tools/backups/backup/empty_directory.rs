//! Which directories count as empty, so that a restore may fill them.

use std::path::Path;

use tool::{Failure, output::escape_controls};

/// The name of the restored checkpoint until it is complete. A node removes such a file when it starts.
pub(crate) const UNFINISHED: &str = "checkpoint.tmp";
/// The file that exists while `restore --data` runs, and after it was killed.
pub(crate) const RESTORE_MARK: &str = "restore-unfinished";

/// Entries that file systems and storage appliances keep in the root of an empty volume, besides hidden ones.
const VOLUME_ENTRIES: [&str; 5] =
    ["lost+found", "#recycle", "@eaDir", "$RECYCLE.BIN", "System Volume Information"];

pub(crate) fn check_empty(directory: &Path, names: &[String]) -> Result<(), Failure> {
    let Some(name) = names.iter().find(|name| is_content(name)) else { return Ok(()) };
    Err(Failure::Refused(format!(
        "{} is not empty, it has {}; choose a new directory",
        escape_controls(directory.display()),
        escape_controls(name)
    )))
}

/// Returns whether an entry with this name makes a directory count as not empty.
fn is_content(name: &str) -> bool {
    ![UNFINISHED, RESTORE_MARK].contains(&name)
        && !name.starts_with('.')
        && !VOLUME_ENTRIES.contains(&name)
}
