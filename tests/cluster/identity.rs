//! The identity file: how a start raises that of an earlier release, and which milestone it keeps.

use std::{fs, path::Path};

use base::members::Members;
use log::{Disk as _, Home, Milestone, Mode, OpenError, Reached, Report};
use memory_disk::{Fate, InjectedFault, MemoryDisk};

use super::formats::unpack;

/// The directories that earlier releases have written, each with its format and its milestone. Format 1 is in the tests
/// of the crate `quorate-disk`.
const FIXTURES: [(&str, u16, Milestone); 9] = [
    ("../node/golden/joined", 3, Milestone::Opened),
    ("raft-directory", 4, Milestone::Raft),
    ("collections-directory", 5, Milestone::Raft),
    ("shard-directory", 6, Milestone::Shards),
    ("pieces-directory.tar.gz", 7, Milestone::Raft),
    ("format-8-directory.tar.gz", 8, Milestone::Raft),
    ("format-9-directory.tar.gz", 9, Milestone::Raft),
    ("format-10-directory.tar.gz", 10, Milestone::Raft),
    ("format-11-directory.tar.gz", 11, Milestone::Raft),
];

/// What a power failure does to the unsynced sectors, and how many unsynced changes of names survive it.
const FAILURES: [(Fate, usize); 3] =
    [(Fate::Lost, 0), (Fate::TornAfter, 1), (Fate::Lost, usize::MAX)];

/// Returns a disk in memory with the files of a fixture.
fn load(name: &str) -> MemoryDisk {
    let scratch = tempfile::tempdir().unwrap();
    let mut folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster").join(name);
    if folder.is_file() {
        folder = scratch.path().join("data");
        unpack(name, &folder);
    }
    let mut disk = MemoryDisk::default();
    for file in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        disk.put(file.file_name().to_str().unwrap(), &fs::read(file.path()).unwrap());
    }
    disk
}

/// Opens a directory. Returns the report, and the encoded entries that were replayed.
fn open(disk: &mut MemoryDisk, home: &Home) -> Result<(Report, Vec<u8>), OpenError> {
    let mut entries = Vec::new();
    let replay = &mut |entry: log::Entry<'_>| entry.encode(&mut entries);
    let opened = memory_disk::open(disk, home, 1, &Mode::Normal, replay, &mut |_| {})?;
    Ok((opened.report, entries))
}

fn has_format(disk: &MemoryDisk, format: u16) -> bool {
    disk.bytes("identity").unwrap().starts_with(format!("quorate identity {format}\n").as_bytes())
}

#[test]
fn only_a_directory_that_has_had_raft_records_misses_its_log() {
    let home = Home::of(&Members::form("localhost:9000", &[]).unwrap(), 16);
    let mut disk = MemoryDisk::default();
    // The node ends after it has written its identity file, and before its first batch.
    assert_eq!(open(&mut disk, &home).unwrap().0.milestone, Milestone::Opened);
    assert_eq!(disk.names().unwrap(), ["identity"]);
    assert!(has_format(&disk, 11) && log::is_unused(&mut disk) && !log::lacks_log(&mut disk));

    for (saved, kept) in [
        (Milestone::Raft, Milestone::Raft),
        (Milestone::Shards, Milestone::Shards),
        (Milestone::Raft, Milestone::Shards),
    ] {
        log::save_milestone(&mut disk, Reached { milestone: saved, ..Reached::default() }).unwrap();
        assert_eq!(open(&mut disk, &home).unwrap().0.milestone, kept);
        assert!(!log::is_unused(&mut disk) && log::lacks_log(&mut disk));
    }
}

#[test]
fn a_directory_keeps_the_format_of_extended_streams() {
    let mut disk = load("shard-directory");
    let home = Home::read(&mut disk).unwrap();
    for has_extended_streams in [true, false] {
        let reached = Reached { milestone: Milestone::Raft, has_extended_streams };
        log::save_milestone(&mut disk, reached).unwrap();
        assert_eq!(open(&mut disk, &home).unwrap().0.milestone, Milestone::Shards);
        assert!(has_format(&disk, 12));
    }
}

mod slow {
    use super::*;

    #[test]
    fn an_older_directory_is_raised_although_the_power_fails_at_any_point() {
        for (name, format, milestone) in FIXTURES {
            let mut old = load(name);
            assert!(has_format(&old, format), "{name}");
            let home = Home::read(&mut old).unwrap();
            let mut raised = old.clone();
            let (first, entries) = open(&mut raised, &home).unwrap();
            assert!(has_format(&raised, 11) && !entries.is_empty(), "{name}");

            // The last round opens the directory without a crash, and loses the power afterwards.
            for change in old.changes() + 1..=raised.changes() + 1 {
                for (fate, names_kept) in FAILURES {
                    let place = format!("{name}, change {change}, {fate:?}, {names_kept} names");
                    let mut disk = old.clone();
                    disk.set_fault(Some(InjectedFault::Crash(change)));
                    assert_eq!(
                        open(&mut disk, &home).is_ok(),
                        change > raised.changes(),
                        "{place}"
                    );
                    disk.lose_power(&mut || fate, &mut |unsynced| unsynced.min(names_kept));
                    assert!(has_format(&disk, format) || has_format(&disk, 11), "{place}");

                    let (report, replayed) = open(&mut disk, &home).expect(&place);
                    assert!(has_format(&disk, 11) && replayed == entries, "{place}");
                    assert_eq!((report.milestone, report.loss), (milestone, first.loss), "{place}");
                    assert_eq!(Home::read(&mut disk).as_ref(), Some(&home), "{place}");
                }
            }
        }
    }
}
