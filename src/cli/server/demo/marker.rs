//! Decides whether the nodes of a demo have `--like-redis`. They have, unless their directory is from a release before
//! that setting: an upgrade never turns it on.

use std::{fs, path::Path};

use tool::Failure;

use crate::cli::settings::presets::LIKE_REDIS;

/// The beginning of the name of a node's directory. Its port follows.
pub(super) const NODE_PREFIX: &str = "quorate-";
const TEXT: &str =
    "While this file exists, `quorate demo` runs the nodes here with --like-redis.\n";

/// Whether the directory has the marker file, or no node yet.
pub(super) fn is_like_redis(data: &Path) -> bool {
    let is_node =
        |name: &str| name.strip_prefix(NODE_PREFIX).is_some_and(|it| it.parse::<u16>().is_ok());
    let mut entries = fs::read_dir(data).into_iter().flatten().flatten();
    data.join(LIKE_REDIS.switch).exists()
        || !entries.any(|it| it.file_name().to_str().is_some_and(is_node))
}

/// Creates the marker file, unless it exists.
pub(super) fn write(data: &Path) -> Result<(), Failure> {
    let path = data.join(LIKE_REDIS.switch);
    if path.exists() {
        return Ok(());
    }
    fs::write(&path, TEXT).map_err(|error| Failure::disk("write to", path.display(), &error))
}

/// Returns the line of the welcome text for a directory without the marker file.
pub(super) fn advice(data: &Path) -> String {
    let path = data.join(LIKE_REDIS.switch);
    format!(
        "These nodes keep the defaults of an earlier release. For --like-redis, create {}.\n",
        path.display()
    )
}
