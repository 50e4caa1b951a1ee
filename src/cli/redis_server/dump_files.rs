//! Writes the node's dumps as Redis' files: the snapshot, and the append-only file.
//!
//! Each appears by a rename, after the record lists it. A file that Redis has written is never deleted, but renamed.
//! While the append-only file would lack writes, a placeholder stands in for it, with which Redis does not start.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use migration::RedisFiles;
use node::{DumpPart, DumpTargets};
use os::{AtPath, OpenDirectory};
use tool::output::now_ms;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::record::{Kind, KnownFile, Origin, Outline, Record};

/// After this many bytes the free space is checked, and the file is synced, so that it does not delay the log.
const SYNC_SIZE: usize = 8 * 1024 * 1024;
/// Precedes the time in the name of an imported file that has become outdated.
pub(super) const KEPT_MARK: &str = "imported-";
/// The only command of the placeholder. Redis does not know it, and prints it before it exits.
const PLACEHOLDER: &str =
    "The data is in quorate's log. Start quorate here and stop it once, and Redis can load it";

pub(super) struct DumpFiles {
    files: RedisFiles,
    /// The `dir` that these files belong in. `None` if it could not be opened.
    dir: Option<OpenDirectory>,
    /// `None` if the server keeps nothing.
    record: Option<Record>,
    /// The name of the unfinished file. It is the same after a crash, so that such files don't pile up.
    temporary: PathBuf,
    unfinished: Option<Unfinished>,
}

struct Unfinished {
    file: File,
    hasher: Xxh3,
    version: u128,
    unsynced: usize,
}

impl DumpFiles {
    /// `owner` tells this server from others in the same `dir`.
    pub(super) fn new(files: RedisFiles, record: Option<Record>, owner: &str) -> Self {
        let temporary = files.dir.join(format!("temp-{owner}.rdb"));
        let dir = OpenDirectory::new(&files.dir).ok();
        let mut this = Self { files, dir, record, temporary, unfinished: None };
        this.discard();
        this
    }

    /// Puts the placeholder where Redis would find no append-only file, and so would start empty.
    pub(super) fn write_placeholder(&mut self) {
        if self.record.is_none() || self.files.find_append_only().is_some() {
            return;
        }
        let (hash, temporary) = (placeholder_hash(), self.temporary.with_extension("aof"));
        let outline = Some(Outline::of_bytes(placeholder().as_bytes()));
        let new = KnownFile {
            kind: Kind::AppendOnly,
            hash,
            origin: Origin::Written,
            version: 0,
            outline,
        };
        let written = self.replace(new, |this| {
            write_synced(&temporary, &placeholder())?;
            this.publish_append_only(&temporary, true)
        });
        if let Err(error) = written {
            tracing::warn!("after a crash, Redis would start empty on these files: {error}");
        }
    }

    /// Fails if a mount or a rename has brought other files of Redis to the path of `dir`.
    fn check_dir(&self) -> io::Result<()> {
        let Some(dir) = self.dir.as_ref().filter(|dir| dir.at_path() == AtPath::Another) else {
            return Ok(());
        };
        if self.files.find_snapshot().is_some() || self.files.find_append_only().is_some() {
            return Err(io::Error::other(
                "another directory has been mounted or moved there, and its files are left unchanged",
            ));
        }
        dir.reopen()
    }

    fn begin(&mut self, version: u128) -> io::Result<()> {
        self.check_dir()?;
        self.discard();
        let file = File::create_new(&self.temporary)?;
        self.unfinished = Some(Unfinished { file, hasher: Xxh3::new(), version, unsynced: 0 });
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(unfinished) = &mut self.unfinished else { return Ok(()) };
        unfinished.file.write_all(bytes)?;
        unfinished.hasher.update(bytes);
        unfinished.unsynced += bytes.len();
        if unfinished.unsynced >= SYNC_SIZE {
            unfinished.unsynced = 0;
            unfinished.file.sync_data()?;
            if self.record.is_some() && !os::has_spare_room(&self.temporary) {
                return Err(ErrorKind::StorageFull.into());
            }
        }
        Ok(())
    }

    fn end(&mut self, targets: DumpTargets, is_last: bool) -> io::Result<()> {
        let Some(Unfinished { file, hasher, version, .. }) = self.unfinished.take() else {
            return Ok(());
        };
        file.sync_all()?;
        self.check_dir()?;
        let (hash, origin) = (hasher.digest(), Origin::Written);
        let outline = Some(Outline::of(&self.temporary)?);
        let known = |kind| KnownFile { kind, hash, origin, version, outline };
        let mut source = self.temporary.clone();
        if targets.snapshot {
            let snapshot = self.files.dir.join(&self.files.snapshot);
            self.replace(known(Kind::Snapshot), |this| {
                this.keep_imported_snapshot(&snapshot)?;
                publish(&source, &snapshot)
            })?;
            source = snapshot;
        }
        if targets.append_only {
            let is_own = self.has_own_append_only();
            self.replace(known(Kind::AppendOnly), |this| {
                if source != this.temporary {
                    fs::copy(&source, &this.temporary)?;
                    File::open(&this.temporary)?.sync_all()?;
                }
                this.publish_append_only(&this.temporary, is_own)
            })?;
        }
        let Some(record) = self.record.as_mut().filter(|_| is_last) else { return Ok(()) };
        let written = record.contents.files.iter_mut().filter(|file| file.hash == hash);
        written.for_each(|file| file.origin = Origin::WrittenLast);
        record.store_renamed()
    }

    /// Runs `work`, which publishes the file `new`, so that a start after a crash knows whichever file it finds.
    fn replace(
        &mut self,
        new: KnownFile,
        work: impl FnOnce(&Self) -> io::Result<()>,
    ) -> io::Result<()> {
        self.change_record(|files| {
            // Of the files that failed to appear, only the last may have done so after all.
            let first = files.iter().position(|file| file.kind == new.kind);
            let last = files.iter().rposition(|file| file.kind == new.kind);
            last.filter(|_| first != last).into_iter().for_each(|at| _ = files.remove(at));
            files.push(new);
        })?;
        work(self)?;
        self.change_record(|files| {
            files.retain(|file| file.kind != new.kind);
            files.push(new);
        })
    }

    fn change_record(&mut self, change: impl FnOnce(&mut Vec<KnownFile>)) -> io::Result<()> {
        let Some(record) = &mut self.record else { return Ok(()) };
        change(&mut record.contents.files);
        record.store()
    }

    fn known(&self, kind: Kind) -> impl Iterator<Item = &KnownFile> {
        let files = self.record.iter().flat_map(|record| &record.contents.files);
        files.filter(move |file| file.kind == kind)
    }

    fn has_own_append_only(&self) -> bool {
        self.known(Kind::AppendOnly).next().is_some_and(|file| file.origin.is_own())
    }

    /// The snapshot gets a second name if that is possible, so that the first is never missing.
    fn keep_imported_snapshot(&self, snapshot: &Path) -> io::Result<()> {
        if self.known(Kind::Snapshot).all(|file| file.origin.is_own()) || !snapshot.exists() {
            return Ok(());
        }
        let kept = kept_name(snapshot);
        fs::hard_link(snapshot, &kept).or_else(|_| fs::rename(snapshot, &kept))?;
        tracing::info!("the earlier {} is kept as {}", snapshot.display(), kept.display());
        Ok(())
    }

    /// Returns where a dump goes as the append-only file: the single file, or the base that a manifest lists.
    fn append_only_path(&self) -> PathBuf {
        if self.record.as_ref().is_some_and(|it| it.contents.has_single_append_file) {
            return self.files.dir.join(&self.files.append_file);
        }
        base_path(&self.files)
    }

    /// Renames `temporary` to the append-only file, and then uses that name for writing the manifest.
    fn publish_append_only(&self, temporary: &Path, is_own: bool) -> io::Result<()> {
        self.remove_append_only(is_own)?;
        let (dir, target) = (&self.files.dir, self.append_only_path());
        target.parent().map_or(Ok(()), fs::create_dir_all)?;
        publish(temporary, &target)?;
        if target.parent() == Some(dir) {
            return Ok(());
        }
        let base = target.file_name().unwrap_or_default().to_string_lossy();
        write_synced(temporary, &format!("file {} seq 1 type b\n", super::rewrite::line([base])))?;
        publish(temporary, &self.files.manifest())?;
        os::sync_directory(dir)
    }

    /// Deletes the files that this server has written if `is_own`, and renames all others. The manifest goes first,
    /// because without it the other files count for nothing.
    fn remove_append_only(&self, is_own: bool) -> io::Result<()> {
        let RedisFiles { dir, append_dir, append_file, .. } = &self.files;
        let (folder, manifest) = (dir.join(append_dir), self.files.manifest());
        let mut paths = vec![manifest.clone(), dir.join(append_file)];
        paths.extend(self.files.parts().filter(|path| *path != manifest));
        paths.retain(|path| path.is_file());
        let (kept, target) = (kept_name(&folder), self.append_only_path());
        for path in &paths {
            if is_own && (*path == target || (*path == manifest && target.starts_with(&folder))) {
                fs::remove_file(path)?;
            } else {
                fs::create_dir_all(&kept)?;
                fs::rename(path, kept.join(path.file_name().unwrap_or_default()))?;
            }
        }
        if kept.exists() {
            os::sync_directory(&kept)?;
            tracing::info!("the earlier append-only files are kept in {}", kept.display());
        }
        // The folder may be missing, or have the files of other servers.
        if fs::remove_dir(&folder).is_err() && folder.exists() {
            os::sync_directory(&folder)?;
        }
        os::sync_directory(dir)
    }

    fn discard(&mut self) {
        self.unfinished = None;
        // There is usually none.
        let _ = fs::remove_file(&self.temporary);
    }
}

impl os::DumpFiles for DumpFiles {
    fn write(&mut self, part: &DumpPart) -> io::Result<()> {
        let outcome = match part {
            DumpPart::Begin(version) => self.begin(version.to_bits()),
            DumpPart::Bytes(bytes) => self.append(bytes),
            DumpPart::End { targets, is_last } => self.end(*targets, *is_last),
            DumpPart::Abandon => Ok(()),
            DumpPart::RetireAppendOnly => {
                self.check_dir()?;
                let retired = self.remove_append_only(self.has_own_append_only()).and_then(|()| {
                    self.change_record(|files| files.retain(|it| it.kind != Kind::AppendOnly))
                });
                self.write_placeholder();
                let text = "the append-only files are outdated, but can't be removed";
                return retired.map_err(|error| io::Error::other(format!("{text}: {error}")));
            }
        };
        if outcome.is_err() || *part == DumpPart::Abandon {
            self.discard();
        }
        outcome.map_err(|error| io::Error::other(format!("{}: {error}", self.files.dir.display())))
    }
}

impl Drop for DumpFiles {
    fn drop(&mut self) {
        self.discard();
    }
}

/// Returns the only file that a manifest of this server lists.
pub(super) fn base_path(files: &RedisFiles) -> PathBuf {
    files.dir.join(&files.append_dir).join(format!("{}.1.base.rdb", files.append_file))
}

pub(super) fn placeholder_hash() -> u64 {
    xxh3_64(placeholder().as_bytes())
}

pub(super) fn placeholder() -> String {
    format!("*1\r\n${}\r\n{PLACEHOLDER}\r\n", PLACEHOLDER.len())
}

fn write_synced(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn publish(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    os::sync_directory(&to.with_file_name("."))
}

fn kept_name(path: &Path) -> PathBuf {
    path.with_added_extension(format!("{KEPT_MARK}{}", now_ms()))
}
