//! `--rdb`: asks the server for a snapshot, as a replica does, and writes it to a file or to stdout.
//!
//! A file is replaced only by a complete snapshot, so a failed run leaves the last backup as it was. Like a backup, the
//! file can be read only by its owner.

use std::{
    fs::{File, Permissions},
    io::{self, BufRead, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use client::{Framing, Info, MARK_SIZE, Value, loader::Destination};
use os::PRIVATE_FILE_MODE;
use tempfile::TempPath;
use tool::{
    Failure,
    files::{STDIO, private_stdout},
    output::escape_controls,
};

use super::{command::connect, session::Session};

pub(super) fn run(session: &mut Session, path: &Path) -> Result<(), Failure> {
    let name = escape_controls(path.display());
    let mut output = Output::create(path)
        .map_err(|error| Failure::Refused(format!("can't write {name}: {error}")))?;
    let unwritable = |error: io::Error| Failure::disk("write", &name, &error);
    connect(session)?;
    let connection = session.connection().map_err(Failure::Remote)?;
    refuse_weaker_databases(&connection.call(&["INFO"]).map_err(unreadable)?)?;
    // A server that refuses one of these options still sends a snapshot.
    for option in [["REPLCONF", "capa", "eof"], ["REPLCONF", "rdb-only", "1"]] {
        connection.call(&option).map_err(unreadable)?;
    }
    connection.send(b"*1\r\n$4\r\nSYNC\r\n").map_err(unreadable)?;
    let size = copy(connection.input(), |bytes| output.file.write_all(bytes).map_err(unwritable))?;
    output.finish().map_err(unwritable)?;
    // A closed stderr is not an error.
    let _ = writeln!(io::stderr(), "Transfer finished with success after {size} bytes");
    Ok(())
}

/// Fails if a node has keys in the weaker databases, which its snapshot would lack. Other servers have no such fields.
fn refuse_weaker_databases(info: &Value) -> Result<(), Failure> {
    let info = Info::of(info);
    let (levels, strong, listed) = (info.levels(), info.strong_keyspace(), info.keyspace());
    for (number, level) in Destination::LEVELS {
        // A node that has not been upgraded lists a level under its old number.
        let old = u64::from(level.number());
        if levels.contains_key(&number) || listed.get(&old) != strong.get(&old) {
            let level = level.name();
            let why = format!("a snapshot would lack the {level} database; use quorate backup");
            return Err(Failure::Refused(why));
        }
    }
    Ok(())
}

/// Passes the snapshot to `write` without its framing, and returns its size.
fn copy(
    input: &mut impl BufRead,
    mut write: impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<u64, Failure> {
    let framing = Framing::read(input).map_err(unreadable)?;
    // `held` has the bytes that are not written yet, because they may be the start of the mark.
    let (mut held, mut size) = (Vec::new(), 0);
    loop {
        let is_complete = match &framing {
            Framing::Mark(mark) => held == mark,
            Framing::Size(announced) => size == *announced,
        };
        if is_complete {
            return Ok(size);
        }
        let bytes = input.fill_buf().map_err(unreadable)?;
        let count = bytes.len();
        if count == 0 {
            return Err(unreadable(io::Error::other("the server closed the connection")));
        }
        held.extend_from_slice(bytes);
        input.consume(count);
        let ready = match framing {
            Framing::Mark(_) => held.len().saturating_sub(MARK_SIZE),
            Framing::Size(announced) => (announced - size).min(held.len() as u64) as usize,
        };
        write(&held[..ready])?;
        held.drain(..ready);
        size += ready as u64;
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is the argument of map_err")]
fn unreadable(error: io::Error) -> Failure {
    Failure::Remote(format!("can't get the snapshot: {error}"))
}

struct Output {
    file: File,
    /// The temporary and the final name of a regular file.
    names: Option<(TempPath, PathBuf)>,
}

impl Output {
    fn create(path: &Path) -> io::Result<Self> {
        if path == Path::new(STDIO) {
            return Ok(Self { file: private_stdout()?, names: None });
        }
        if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Ok(Self { file: File::create(path)?, names: None });
        }
        // A symbolic link stays, and the file that it names is replaced.
        let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let (file, temporary) = tempfile::Builder::new()
            .prefix(".quorate-rdb-")
            .permissions(Permissions::from_mode(PRIVATE_FILE_MODE))
            .tempfile_in(path.parent().unwrap_or(&path))?
            .into_parts();
        Ok(Self { file, names: Some((temporary, path)) })
    }

    fn finish(self) -> io::Result<()> {
        let Some((temporary, path)) = self.names else { return Ok(()) };
        self.file.sync_all()?;
        temporary.persist(&path)?;
        File::open(path.parent().unwrap_or(&path))?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    fn copied(input: &str, read_size: usize) -> Result<String, String> {
        let mut file = Vec::new();
        let size = copy(&mut BufReader::with_capacity(read_size, input.as_bytes()), |bytes| {
            file.extend_from_slice(bytes);
            Ok(())
        });
        assert_eq!(size.map_err(|failure| failure.to_string())?, file.len() as u64);
        Ok(String::from_utf8(file).expect("text"))
    }

    #[test]
    fn only_a_complete_snapshot_is_a_success() {
        let mark = "m".repeat(MARK_SIZE);
        let marked = format!("\n$EOF:{mark}\r\nREDIS{mark}");
        for read_size in [1, 7, 1000] {
            assert_eq!(copied(&marked, read_size).as_deref(), Ok("REDIS"));
            assert_eq!(copied("\n$5\r\nREDIS*1\r\n", read_size).as_deref(), Ok("REDIS"));
            for (input, named) in [
                (&marked[..marked.len() - 1], "closed the connection"),
                ("$6\r\nREDIS", "closed the connection"),
                ("-NOPERM no\r\n", "NOPERM no"),
            ] {
                let error = copied(input, read_size).expect_err(input);
                assert!(error.contains(named), "{error}");
            }
        }
    }
}
