//! Finds out which server this one has replaced, so that the dumps are written for it.
//!
//! An imported file names that server, and the record keeps it. Each dump names it too, so it outlasts a restore and
//! the loss of the record.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use data::rdb::Receiver;
use migration::RedisFiles;
use tracing::{info, warn};

use super::{dump_files::KEPT_MARK, record::Contents};

/// The name of the program if it stands in for Valkey.
pub(super) const VALKEY_NAME: &str = "valkey-server";

/// Makes the record name the server of an imported file, if the file tells it.
pub(super) fn record(files: &RedisFiles, source: &Path, contents: &mut Contents) {
    if let Some(receiver) = files.server_of(source) {
        contents.receiver = Some(receiver.to_string());
        contents.has_single_append_file |= receiver.is_before_redis_7();
    }
}

/// Returns the server that the dumps are for. `contents` is `None` if the server keeps nothing.
pub(super) fn choose(files: &RedisFiles, contents: Option<&mut Contents>) -> Receiver {
    let known = match contents {
        Some(contents) => recorded(files, contents),
        None => files.find_snapshot().and_then(|path| files.server_of(&path)),
    };
    let is_valkey = env::args_os().next().is_some_and(|it| Path::new(&it).ends_with(VALKEY_NAME));
    match known {
        Some(old) if old.is_too_old() => {
            warn!("dumps need Redis 5 or later, so {old} can't load them")
        }
        Some(receiver) => info!("dumps are written for {receiver}"),
        None if is_valkey => return Receiver::ANY_VALKEY,
        None => {}
    }
    known.unwrap_or_default()
}

/// A record of an earlier release, or one that was damaged, is completed from the files that are there.
fn recorded(files: &RedisFiles, contents: &mut Contents) -> Option<Receiver> {
    let append_only = files.find_append_only().filter(|_| files.is_append_only);
    for source in [append_only, files.find_snapshot(), last_kept_snapshot(files)].iter().flatten() {
        if contents.receiver.is_none() {
            record(files, source, contents);
        }
    }
    Receiver::parse(contents.receiver.as_ref()?.as_bytes())
}

fn last_kept_snapshot(files: &RedisFiles) -> Option<PathBuf> {
    let prefix = format!("{}.{KEPT_MARK}", files.snapshot);
    let entries = fs::read_dir(&files.dir).ok()?.flatten();
    let kept = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    kept.map(|entry| entry.path()).max()
}
