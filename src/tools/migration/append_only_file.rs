//! The formats of Redis' append-only files: the manifest that lists them, and the commands in each.

use std::io::{self, Read};

use base::{
    limits::Limits,
    proto::{Args, Dialect, Progress, Step, Workspace, next_request},
};

const READ_SIZE: u64 = 64 * 1024;
/// Maximum length of an annotation, such as `#TS:1700000000`.
const ANNOTATION_SIZE_MAX: usize = 1024;

/// Returns the names of the base file and then of the incremental files, or `None` if the manifest is damaged.
pub(crate) fn files_of(manifest: &str) -> Option<Vec<String>> {
    let (mut base, mut increments, mut workspace) = (Vec::new(), Vec::new(), Workspace::new());
    for line in manifest.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty()) {
        // The words are quoted as in an inline command.
        let line = format!("{line}\r\n");
        let Step::Complete { args, .. } =
            parse(line.as_bytes(), &mut workspace, &mut Progress::default())
        else {
            return None;
        };
        let field =
            |name: &[u8]| args.pairs().find(|(key, _)| *key == name).map(|(_, value)| value);
        let name = str::from_utf8(field(b"file")?).ok().filter(|name| !name.contains('/'))?;
        match field(b"type")? {
            b"b" if base.is_empty() => base.push(name.to_owned()),
            b"i" => increments.push(name.to_owned()),
            // A rewrite has replaced this file.
            b"h" => {}
            _ => return None,
        }
    }
    Some([base, increments].concat()).filter(|files| !files.is_empty())
}

/// Passes each command and its encoding to `take`. Returns whether the input has ended between two commands. `offset`
/// is the input's position in its file.
pub(crate) fn read_commands(
    mut input: impl Read,
    mut offset: u64,
    mut take: impl FnMut(Args<'_>, &[u8]) -> io::Result<()>,
) -> io::Result<bool> {
    let (mut workspace, mut progress) = (Workspace::new(), Progress::default());
    let (mut buffer, mut start) = (Vec::new(), 0);
    loop {
        let rest: &[u8] = &buffer[start..];
        let consumed = match rest.first() {
            None => 0,
            Some(b'#') => {
                match rest.iter().take(ANNOTATION_SIZE_MAX).position(|byte| *byte == b'\n') {
                    Some(end) => end + 1,
                    None if rest.len() < ANNOTATION_SIZE_MAX => 0,
                    None => break,
                }
            }
            Some(b'*') => match parse(rest, &mut workspace, &mut progress) {
                Step::Complete { args, consumed, .. } => {
                    take(args, &rest[..consumed])?;
                    consumed
                }
                Step::Incomplete { .. } => 0,
                _ => break,
            },
            Some(_) => break,
        };
        (start, offset) = (start + consumed, offset + consumed as u64);
        if consumed == 0 {
            buffer.drain(..std::mem::take(&mut start));
            if input.by_ref().take(READ_SIZE).read_to_end(&mut buffer)? == 0 {
                return Ok(buffer.is_empty());
            }
        }
    }
    Err(io::Error::other(format!(
        "byte {offset}: damaged: no valid command follows; see redis-check-aof"
    )))
}

fn parse<'a>(bytes: &'a [u8], workspace: &'a mut Workspace, progress: &mut Progress) -> Step<'a> {
    next_request(bytes, Dialect::Resp, false, &Limits::DEFAULT, workspace, progress)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_manifest_lists_the_base_first() {
        let manifest =
            "file \"a b\" seq 2 type i startoffset 0\nfile c seq 1 type h\nfile d seq 2 type b\n";
        assert_eq!(files_of(manifest).expect("valid"), ["d", "a b"]);
        for damaged in
            ["", "file a seq 1", "file ../a seq 1 type i", "file a type b\nfile c type b"]
        {
            assert_eq!(files_of(damaged), None, "{damaged}");
        }
    }

    proptest! {
        #[test]
        fn a_file_that_is_cut_anywhere_yields_its_whole_commands(size in 0..150_000_usize, junk: Vec<u8>) {
            let (note, command) = ("#TS:1\r\n", "*2\r\n$4\r\nINCR\r\n$1\r\n#\r\n");
            let (unit, mut count) = (format!("{note}{command}"), 0);
            let bytes = Vec::from_iter(unit.bytes().cycle().take(size));
            let is_whole = read_commands(&bytes[..], 0, |_, raw| {
                count += usize::from(raw == command.as_bytes());
                Ok(())
            });
            prop_assert_eq!(is_whole.ok(), Some([0, note.len()].contains(&(size % unit.len()))));
            prop_assert_eq!(count, size / unit.len());
            drop(read_commands(bytes.chain(&junk[..]), 0, |_, _| Ok(())));
            drop(files_of(&String::from_utf8_lossy(&junk)));
        }
    }
}
