//! Fuzzes the backup reader with arbitrary bytes.

use std::io;

use log::{Entry, backup};
use node::backup::{BackupReader, Keys, Piece, Replay};

/// Checks that any input that parses as a backup is unchanged by writing it and reading it again.
pub fn backup(data: &[u8]) {
    strong_parts(data);
    // A fuzzer cannot find valid checksums, so the bytes are also wrapped in a block that has one.
    let sealed = written(|writer| match data.split_first() {
        Some((size, payload)) => writer.write_block((*size).into(), payload),
        None => Ok(()),
    });
    for file in [data, &sealed] {
        let Ok(entries) = entries_of(file) else { continue };
        let again = written(|writer| {
            let mut reader = backup::Reader::new(file)?;
            while let Some(block) = reader.next_block()? {
                block.into_iter().try_for_each(|entry| writer.push(entry))?;
            }
            Ok(())
        });
        assert_eq!(entries_of(&again).expect("it was just written"), entries);
        strong_parts(&entries);
    }
}

/// Checks the strong-database parts among `entries`: each is either rejected, or contains the keys that the reader
/// validated.
fn strong_parts(mut entries: &[u8]) {
    let (mut reader, mut replays) = (BackupReader::default(), [false, true].map(Replay::new));
    while let Ok(Some(entry)) = Entry::split_first(&mut entries) {
        let Entry::Strong(part) = entry else { continue };
        let replayed = replays.each_mut().map(|replay| replay.take(part, &mut |_| {}));
        if let Ok(Piece::Keys(keys)) = reader.take(part) {
            // For a piece of a large value, the keys are those of the change that it completes.
            assert!(keys == Keys::of(part) || Keys::of(part).changes().next().is_none());
            assert_eq!(replayed, [Ok(()); 2]);
        }
    }
}

fn written(fill: impl FnOnce(&mut backup::Writer<Vec<u8>>) -> io::Result<()>) -> Vec<u8> {
    let mut writer = backup::Writer::new(Vec::new(), 0).expect("memory takes it");
    fill(&mut writer).and_then(|()| writer.finish()).expect("memory takes it").0
}

fn entries_of(file: &[u8]) -> io::Result<Vec<u8>> {
    let (mut reader, mut entries) = (backup::Reader::new(file)?, Vec::new());
    while let Some(block) = reader.next_block()? {
        block.iter().for_each(|entry| entry.encode(&mut entries));
    }
    Ok(entries)
}
