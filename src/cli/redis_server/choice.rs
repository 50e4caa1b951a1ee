//! Decides at a start whether the node's own data or one of Redis' files counts.
//!
//! The own data has every write, so it wins unless somebody has put another file where Redis would load it.
//! A file that has only changed by [`damage`] is not another one.

use std::{
    io,
    path::{Path, PathBuf},
};

use migration::RedisFiles;
use tool::Failure;
use tracing::warn;

use super::{
    damage,
    dump_files::placeholder_hash,
    neighbours,
    record::{Kind, KnownFile, Origin, Outline, Record, hash_of},
    storage::{has_data, is_of_second_server},
};

/// One of Redis' files that is there.
#[derive(Clone)]
pub(super) struct Found {
    pub(super) kind: Kind,
    pub(super) path: PathBuf,
    /// The hash that the file had before any damage.
    hash: u64,
    is_damaged: bool,
}

/// The result of a [`Choice`].
pub(super) struct Chosen {
    /// The file to import, if any.
    pub(super) source: Option<Found>,
    pub(super) has_damaged_snapshot: bool,
}

pub(super) struct Choice<'a> {
    pub(super) files: &'a RedisFiles,
    pub(super) data: &'a Path,
    /// Whether the data directory is in `dir`, so that the two are copied and lost together.
    pub(super) is_in_dir: bool,
    pub(super) record: &'a mut Record,
}

impl Choice<'_> {
    /// Makes the record list the files that are there, but does not store it.
    pub(super) fn make(mut self) -> Result<Chosen, Failure> {
        let (has_data, others) =
            (has_data(self.data), neighbours::records(&self.files.dir, self.data));
        let mut found = self.find(has_data).map_err(Failure::refused)?;
        let is_written = |by: &Record, file: &Found| {
            by.find(file.kind, file.hash).is_some_and(|known| known.origin.is_own())
        };
        let is_of_other = |file: &Found| {
            let mut sharing =
                others.iter().filter(|it| it.contents.snapshot == self.files.snapshot);
            !is_written(self.record, file) && sharing.any(|other| is_written(other, file))
        };
        // A changed `appendfilename` or `appenddirname` gives a new data directory, which gets what Redis would load.
        let is_renamed = !has_data && self.is_in_dir && !is_of_second_server(self.data);
        found.retain(|file| !is_of_other(file) || (is_renamed && file.kind == self.loaded_kind()));
        let chosen = match self.record.path() {
            _ if !has_data => found.first().cloned(),
            None => {
                self.warn_if_changed();
                None
            }
            Some(path) if self.record.damaged.is_some() && !self.record.is_mixed() => {
                self.check_unchanged_since(&path)?;
                None
            }
            Some(_) => self.choose_replacement(&found, others.is_empty())?,
        };
        if let Some(file) = chosen.as_ref().filter(|file| file.hash == placeholder_hash()) {
            return Err(Failure::Refused(format!(
                "{} is only a placeholder for data that was in quorate's log, and {} lacks it. Put that directory \
                 back, or move the append-only files away to start with the last snapshot",
                file.path.display(),
                self.data.display()
            )));
        }
        self.note(&found, chosen.is_some());
        let has_damaged_snapshot =
            found.iter().any(|it| it.kind == Kind::Snapshot && it.is_damaged);
        Ok(Chosen { source: chosen, has_damaged_snapshot })
    }

    /// Returns the files, beginning with the one that Redis would load.
    fn find(&self, has_data: bool) -> io::Result<Vec<Found>> {
        // A crash may have interrupted the removal of an outdated append-only file, which begins with the manifest.
        let append_only = self.files.find_append_only().filter(|it| !has_data || !is_missing(it));
        let mut paths =
            [(Kind::Snapshot, self.files.find_snapshot()), (Kind::AppendOnly, append_only)];
        if self.files.is_append_only {
            paths.reverse();
        }
        let mut found = Vec::new();
        for (kind, path) in paths {
            let Some(path) = path else { continue };
            let named = |error| io::Error::other(format!("{}: {error}", path.display()));
            let hash = self.files.list(&path).map_err(named).and_then(|paths| hash_of(&paths));
            let is_known = hash.as_ref().is_ok_and(|hash| self.record.find(kind, *hash).is_some());
            if has_data
                && !is_known
                && let Some(known) = damage::original(self.files, self.record, kind, &path)
            {
                warn!(
                    "{} is damaged, so don't use it as a backup. The server starts with its own data, and the next \
                     save replaces the file",
                    path.display()
                );
                found.push(Found { kind, path, hash: known.hash, is_damaged: true });
                continue;
            }
            match hash {
                Ok(hash) => found.push(Found { kind, path, hash, is_damaged: false }),
                Err(error) if kind == self.loaded_kind() || (found.is_empty() && !has_data) => {
                    return Err(error);
                }
                Err(_) => {}
            }
        }
        Ok(found)
    }

    const fn loaded_kind(&self) -> Kind {
        if self.files.is_append_only { Kind::AppendOnly } else { Kind::Snapshot }
    }

    /// Returns the file that replaces the data of a directory with a record.
    fn choose_replacement(
        &self,
        found: &[Found],
        is_alone: bool,
    ) -> Result<Option<Found>, Failure> {
        let (kind, data) = (self.loaded_kind(), self.data.display());
        let is_new = |file: &&Found| {
            let known = self.record.find(file.kind, file.hash);
            known.is_none_or(|it| it.origin == Origin::Ignored && kind == Kind::Snapshot)
        };
        // Without append-only files, a snapshot is taken in their place.
        let first = found.first().filter(|file| file.kind == kind || kind == Kind::AppendOnly);
        if self.record.is_mixed() {
            return match first.filter(|_| kind == Kind::Snapshot) {
                Some(file) => Ok(Some(file.clone())),
                None => Err(Failure::Refused(format!(
                    "another copy has been unpacked over {data}; empty dir, and unpack the copy again"
                ))),
            };
        }
        let is_last = |it: &KnownFile| (it.kind, it.origin) == (kind, Origin::WrittenLast);
        let has_stopped = self.record.contents.files.iter().any(is_last);
        match first.filter(is_new) {
            Some(file) if file.kind == kind || has_stopped => return Ok(Some(file.clone())),
            // The append-only files are missing because of a crash, and Redis would have had them.
            Some(file) => {
                return Err(Failure::Refused(format!(
                    "{} has changed, and may be older than the data of this server, which has not stopped in order. \
                     Move either that file or {data} away",
                    file.path.display()
                )));
            }
            None => {}
        }
        let is_deleted = has_stopped && found.iter().all(|file| file.kind != kind);
        if let Some(record) =
            self.record.path().filter(|_| is_deleted && is_alone && self.is_in_dir)
        {
            let files = self.files;
            let name = if files.is_append_only { &files.append_dir } else { &files.snapshot };
            return Err(Failure::Refused(format!(
                "{name} has been deleted since the last stop, but {data} still has the data. To start without them, \
                 move that directory away; to keep them, delete {}",
                record.display()
            )));
        }
        if let Some(file) = found.iter().filter(|file| file.kind == Kind::Snapshot).find(is_new) {
            warn!(
                "{} has changed, but is not loaded, as in Redis with appendonly yes; to load it, start with \
                 appendonly no",
                file.path.display()
            );
        }
        Ok(None)
    }

    /// Checks that the own data can be used although `record` is damaged. A record is stored after each file it lists.
    fn check_unchanged_since(&self, record: &Path) -> Result<(), Failure> {
        let record = record.display();
        if self.files.modified() > self.record.damaged.and_then(|it| it.modified) {
            return Err(Failure::Refused(format!(
                "{record} is damaged, and Redis' files have changed since it was written. To load them, move {} \
                 away; to keep this server's data, delete the damaged file",
                self.data.display()
            )));
        }
        warn!("{record} is damaged, and is written again; the server starts with its own data");
        Ok(())
    }

    /// A directory without a record comes from a release that wrote no files for Redis, so those are the imported ones.
    fn warn_if_changed(&self) {
        let last_run = self.data.join("identity").metadata().and_then(|it| it.modified()).ok();
        if last_run.is_some() && self.files.modified() > last_run {
            warn!(
                "Redis' files have changed, but this start does not load them; to do that, move {} away",
                self.data.display()
            );
        }
    }

    fn note(&mut self, found: &[Found], imports: bool) {
        let is_first = imports || self.record.path().is_none() || self.record.damaged.is_some();
        let mut files = Vec::new();
        for (at, &Found { kind, hash, ref path, is_damaged }) in found.iter().enumerate() {
            let outline = Outline::of(path).ok().filter(|_| kind == Kind::Snapshot && !is_damaged);
            let new = |origin| KnownFile { kind, hash, origin, version: 0, outline };
            let known = self.record.find(kind, hash).filter(|_| !imports).map(|known| KnownFile {
                version: if is_damaged { 0 } else { known.version },
                outline: outline.or(known.outline),
                ..known
            });
            // Append-only files that this server has no use for may be those of a running Redis.
            let is_used =
                kind == Kind::Snapshot || at == 0 || self.record.find(kind, hash).is_some();
            files.extend(match known {
                Some(known) if known.origin.is_own() => {
                    Some(KnownFile { origin: Origin::Written, ..known })
                }
                Some(known) => Some(known),
                None if is_first && is_used => Some(new(Origin::Imported)),
                None => (kind == Kind::Snapshot).then(|| new(Origin::Ignored)),
            });
            if is_first && is_used && kind == Kind::AppendOnly {
                self.record.contents.has_single_append_file = *path != self.files.manifest();
            }
        }
        self.record.contents.files = files;
        self.record.contents.snapshot.clone_from(&self.files.snapshot);
    }
}

fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}
