//! Tells a damaged copy of a file that this server knows from another file that somebody has put in its place.
//!
//! Both have an unknown hash. The first is no reason to stay down, because the log has all its data. The second is
//! meant to replace the data, so it must be loaded or refused. A file counts as damaged only if it is not a whole dump,
//! and has the [`Outline`] of a known file.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
    path::Path,
};

use data::rdb;
use migration::RedisFiles;

use super::{
    dump_files::{base_path, placeholder, placeholder_hash},
    record::{Kind, KnownFile, Outline, READ_SIZE, Record, hash_of},
};

/// The last bytes of a dump: a marker, and the checksum.
const TRAILER_SIZE: usize = 9;

/// Returns the known file of which `path`, whose hash is unknown, is a damaged copy.
pub(super) fn original(
    files: &RedisFiles,
    record: &Record,
    kind: Kind,
    path: &Path,
) -> Option<KnownFile> {
    let known = record.contents.files.iter().rev().filter(|known| known.kind == kind);
    // Imported append-only files have commands without a checksum.
    let mut known = known.filter(|known| kind == Kind::Snapshot || known.origin.is_own());
    if path != files.manifest() {
        return known.find(|known| is_damaged_copy(path, known)).copied();
    }
    // Redis always adds a file for commands.
    let base = base_path(files);
    if !files.parts().all(|part| part == base || part == path) {
        return None;
    }
    let hash = hash_of(std::slice::from_ref(&base)).ok();
    let is_emptied = base.metadata().is_ok_and(|it| it.len() == 0);
    known
        .find(|known| is_emptied || hash == Some(known.hash) || is_damaged_copy(&base, known))
        .copied()
}

fn is_damaged_copy(path: &Path, known: &KnownFile) -> bool {
    let (Some(outline), Ok(found)) = (known.outline, path.metadata()) else { return false };
    let size = found.len();
    let examine = || match known.kind {
        _ if size > outline.size => Ok(false),
        Kind::AppendOnly if known.hash == placeholder_hash() => {
            Ok(is_damaged_placeholder(&fs::read(path)?))
        }
        // A Redis before version 7 writes commands into the same file.
        Kind::AppendOnly if may_have_commands(path, size)? => Ok(false),
        Kind::AppendOnly | Kind::Snapshot => {
            let is_alike =
                size == outline.size || size == 0 || Outline::of(path)?.head == outline.head;
            io::Result::Ok(is_alike && !is_whole_dump(path, size)?)
        }
    };
    examine().unwrap_or_else(|error| size == outline.size && os::is_medium_error(&error))
}

/// Whether the bytes are not empty, and mostly either those of the placeholder or zeros.
fn is_damaged_placeholder(bytes: &[u8]) -> bool {
    let placeholder = placeholder();
    let pairs = bytes.iter().zip(placeholder.as_bytes());
    2 * pairs.filter(|(found, own)| found == own || **found == 0).count() > bytes.len()
}

/// Whether a file is nearly empty, or ends like a command.
fn may_have_commands(path: &Path, size: u64) -> io::Result<bool> {
    let Some(end_at) = size.checked_sub(2) else { return Ok(true) };
    let mut end = [0; 2];
    File::open(path)?.read_exact_at(&mut end, end_at)?;
    Ok(end == *b"\r\n")
}

/// Whether a file ends like a dump, with the right checksum or with none.
fn is_whole_dump(path: &Path, size: u64) -> io::Result<bool> {
    let Some(body_size) = size.checked_sub(TRAILER_SIZE as u64) else { return Ok(false) };
    let (file, mut buffer, mut checksum) = (File::open(path)?, vec![0; READ_SIZE], 0);
    let mut body = (&file).take(body_size);
    while let count @ 1.. = body.read(&mut buffer)? {
        checksum = rdb::file::extend_checksum(checksum, &buffer[..count]);
    }
    let (mut found, mut wanted) = ([0; TRAILER_SIZE], Vec::new());
    file.read_exact_at(&mut found, body_size)?;
    rdb::file::end(checksum, &mut wanted);
    Ok(found[..] == wanted[..] || (found[0] == wanted[0] && found[1..] == [0; TRAILER_SIZE - 1]))
}
