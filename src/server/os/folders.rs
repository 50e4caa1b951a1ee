//! Creates private folders, and makes their entries durable.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
    sync::Once,
};

/// The mode of a new file with keys, values or passwords: only its owner may use it.
pub const PRIVATE_FILE_MODE: u32 = 0o600;
/// The mode of a new directory for such private files: only its owner may use it.
pub const PRIVATE_DIR_MODE: u32 = 0o700;

/// Creates a directory that only its owner may use, if it does not exist. Its ancestors get the default mode.
pub fn create_private(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(PRIVATE_DIR_MODE).create(path)
}

/// Creates a node's data directory, if it does not exist. That is often inside a project, so a new one tells Git to
/// ignore it. An existing folder gets no such file, because it may hold the user's own files.
pub fn create_data_directory(path: &Path) -> io::Result<()> {
    let is_new = !path.exists();
    create_private(path)?;
    if is_new {
        let mut options = File::options();
        let file = options.write(true).create_new(true).mode(PRIVATE_FILE_MODE);
        // A node does not need the file, and must also start on a full disk.
        let _ = file.open(path.join(".gitignore")).and_then(|mut file| file.write_all(b"*\n"));
    }
    Ok(())
}

/// Makes the names in a directory durable. Some network shares have no such call, and leave that to their server.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    sync_open_directory(&File::open(path)?, path)
}

/// Like [`sync_directory`], for one that was opened at `path`.
pub(crate) fn sync_open_directory(directory: &File, path: &Path) -> io::Result<()> {
    static WARNING: Once = Once::new();
    match directory.sync_all() {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            WARNING.call_once(|| {
                tracing::warn!(
                    "the file system of {} can't sync directories; unless it stores new names at once, a power \
                     failure can lose recent files",
                    path.display()
                );
            });
            Ok(())
        }
        other => other,
    }
}
