//! Runs the bodies of the fuzz targets on their seed corpus and on random bytes.

use std::{collections::BTreeSet, fs, path::PathBuf};

use harness::fuzzing;
use node::wire::{FRAME_SIZE_MAX, Frame, FrameStep};
use proptest::prelude::{any, proptest};

fn run(target: &str, body: fn(&[u8])) {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fuzz/seeds").join(target);
    let entries = fs::read_dir(&folder).expect("the folder of seeds");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("readable").path()).collect();
    paths.sort();
    assert!(paths.len() >= 3, "{target} has no seeds");
    for path in &paths {
        println!("{}", path.display());
        body(&fs::read(path).expect("a readable seed"));
    }
}

#[test]
fn resp() {
    run("resp", fuzzing::resp);
}

#[test]
fn text() {
    run("text", fuzzing::text);
}

#[test]
fn connection() {
    run("connection", fuzzing::connection);
    run("resp", fuzzing::connection);
    run("text", fuzzing::connection);
}

#[test]
fn peer() {
    run("peer", fuzzing::peer);
}

#[test]
fn log() {
    run("log", fuzzing::log);
}

#[test]
fn model() {
    run("model", fuzzing::model);
}

#[test]
fn backup() {
    run("backup", fuzzing::backup);
}

#[test]
fn rdb() {
    run("rdb", fuzzing::rdb);
}

#[test]
fn lua() {
    run("lua", fuzzing::lua);
}

proptest! {
    #[test]
    fn random_scripts(data in proptest::collection::vec(any::<u8>(), 1..40)) {
        fuzzing::lua(&data);
    }

    #[test]
    fn random_clients(data in proptest::collection::vec(any::<u8>(), 0..300)) {
        fuzzing::resp(&data);
        fuzzing::text(&data);
        fuzzing::connection(&data);
    }

    #[test]
    fn random_peers(data in proptest::collection::vec(any::<u8>(), 0..300)) {
        fuzzing::peer(&data);
    }

    #[test]
    fn random_files(data in proptest::collection::vec(any::<u8>(), 1..300)) {
        fuzzing::log(&data);
    }

    #[test]
    fn random_histories(data in proptest::collection::vec(any::<u8>(), 6..250)) {
        fuzzing::model(&data);
    }
}

/// Each kind of frame is in a seed. Begin and welcome are missing because the target itself sends
/// them.
#[test]
fn peer_seeds_have_every_kind_of_frame() {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fuzz/seeds/peer");
    let mut kinds = BTreeSet::new();
    for entry in fs::read_dir(&folder).expect("the folder of seeds") {
        let bytes = fs::read(entry.expect("readable").path()).expect("a readable seed");
        let mut rest = bytes.get(1..).unwrap_or_default();
        while let FrameStep::Complete { consumed, .. } = Frame::next(rest, FRAME_SIZE_MAX) {
            kinds.insert(rest[4]);
            rest = &rest[consumed..];
        }
    }
    kinds.extend([2, 14]);
    assert_eq!(kinds, (1..=64).collect());
}
