//! What the owner of a real directory does when it is deleted, moved or replaced.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{IDENTITY, LOCK};
use crate::disk::directory::{Directory, REPLACED};
use log::{Disk as _, header::UNFINISHED};

/// Returns an owned data directory with an identity file and a segment.
fn with_data(path: &Path, wall_ms: u64) -> Directory {
    let mut disk = Directory::own_data(path).expect("nobody has it");
    let home = log::Home::of(&base::members::Members::single(1), 8);
    let who = (&home, &log::RunInfo::default());
    let opened = log::open(&mut disk, who, wall_ms, &log::Mode::Normal, &mut |_| {}, &mut |_| {});
    let mut entry = Vec::new();
    log::Entry::Gap.encode(&mut entry);
    opened.expect("it opens").appender.append(&mut disk, &entry, false).expect("room");
    disk
}

fn contents(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let mut files = Vec::from_iter(paths.map(|path| (path.clone(), fs::read(path).unwrap())));
    files.sort();
    files
}

#[test]
fn a_directory_that_arrives_at_the_path_stays_unchanged() {
    for is_deleted in [false, true] {
        let parent = tempfile::tempdir().expect("a place for tests");
        let [path, other, moved] = ["data", "other", "moved"].map(|it| parent.path().join(it));
        let mut disk = with_data(&path, 2);
        drop(with_data(&other, 1));
        fs::rename(&path, &moved).unwrap();
        assert_eq!(disk.take_lost_files(), Ok(false));
        assert!(!path.exists() && disk.check_path().is_err());
        if is_deleted {
            fs::remove_dir_all(&moved).unwrap();
        }
        fs::rename(&other, &path).unwrap();
        let before = contents(&path);
        assert_eq!(log::recovered(&mut disk).is_err(), is_deleted);
        assert_eq!(disk.create(UNFINISHED).is_err(), is_deleted);
        assert_eq!(disk.take_lost_files().expect_err("it is replaced").action, REPLACED);
        assert_eq!(contents(&path), before);
    }
}

#[test]
fn a_deleted_directory_is_made_again() {
    for is_made_by_hand in [false, true] {
        let parent = tempfile::tempdir().expect("a place for tests");
        let path = parent.path().join("data");
        let disk = with_data(&path, 1);
        let mut reader = disk.reader();
        fs::remove_dir_all(&path).unwrap();
        if is_made_by_hand {
            fs::create_dir(&path).unwrap();
        }
        assert_eq!(disk.take_lost_files(), Ok(true));
        assert!(log::Home::read(&mut reader).is_some() && path.join(IDENTITY).exists());
        Directory::own(&path).expect_err("it is locked again");
    }
}

#[test]
fn files_that_are_copied_in_stay_unchanged() {
    let (segment, checkpoint) = ("log-0000000000000001", "checkpoint-0000000000000001");
    for (from, to) in [(IDENTITY, IDENTITY), (LOCK, LOCK), (segment, checkpoint)] {
        let parent = tempfile::tempdir().expect("a place for tests");
        let [path, other] = ["data", "other"].map(|it| parent.path().join(it));
        let mut disk = with_data(&path, 2);
        drop(with_data(&other, 1));
        fs::rename(other.join(from), path.join(to)).unwrap();
        let before = fs::read(path.join(to)).unwrap();
        assert!(log::recovered(&mut disk).is_err(), "{to} passes for the node's own");
        assert!(!disk.rewrite_identity());
        assert!(disk.create(UNFINISHED).is_err() && !path.join(UNFINISHED).exists());
        let error = disk.take_lost_files().expect_err("it is replaced");
        assert!(error.action == REPLACED && error.reason.contains(to), "{error}");
        assert_eq!(fs::read(path.join(to)).unwrap(), before);
    }
}

#[test]
#[should_panic(expected = "passes for the node's own")]
fn overwrites_other_files() {
    base::probe::plant(Some(base::probe::Mutant::OverwritesOtherFiles));
    files_that_are_copied_in_stay_unchanged();
}
