//! Runs the bodies of the fuzz targets on their seed corpus and on random bytes.

use std::{collections::BTreeSet, fs, path::PathBuf};

use harness::fuzzing;
use node::wire::{FRAME_SIZE_MAX, Frame, FrameError, FrameStep};
use proptest::{
    prelude::{any, prop_oneof, proptest},
    sample::Index,
};

fn seeds(target: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fuzz/seeds").join(target);
    let entries = fs::read_dir(&folder).expect("the folder of seeds");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("readable").path()).collect();
    paths.sort();
    assert!(paths.len() >= 3, "{target} has no seeds");
    paths.into_iter().map(|path| (path.clone(), fs::read(path).expect("a readable seed"))).collect()
}

fn run(target: &str, body: fn(&[u8])) {
    for (path, bytes) in seeds(target) {
        println!("{}", path.display());
        body(&bytes);
    }
}

#[test]
fn acl_file() {
    run("acl", fuzzing::acl_file);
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
fn shard() {
    run("shard", fuzzing::shard);
}

/// Seeds whose names begin with `bad` are malformed, and no others.
#[test]
fn strong() {
    for (path, bytes) in seeds("strong") {
        let is_bad =
            path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"bad"));
        assert_eq!(fuzzing::is_read_by_strong(&bytes), !is_bad, "{}", path.display());
    }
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
fn archive() {
    run("archive", |bytes| assert!(fuzzing::s3_archive(bytes) > 0));
}

#[test]
fn rdb() {
    run("rdb", fuzzing::rdb);
}

#[test]
fn dump() {
    run("dump", fuzzing::dump);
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

    /// Random bytes seldom get past the first field, so these are seeds with some bytes changed.
    #[test]
    fn changed_seeds_of_the_strong_databases(
        seed in proptest::sample::select(seeds("strong")),
        edits in proptest::collection::vec((any::<Index>(), prop_oneof![0..9_u8, any::<u8>()]), 1..4),
    ) {
        let (_, mut bytes) = seed;
        edits.into_iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = byte);
        fuzzing::strong(&bytes);
    }

    #[test]
    fn changed_messages_between_shards(
        seed in proptest::sample::select(seeds("shard")),
        edits in proptest::collection::vec((any::<Index>(), prop_oneof![0..9_u8, any::<u8>()]), 1..4),
    ) {
        let (_, mut bytes) = seed;
        edits.into_iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = byte);
        fuzzing::shard(&bytes);
    }

    #[test]
    fn changed_acl_files(
        seed in proptest::sample::select(seeds("acl")),
        edits in proptest::collection::vec((any::<Index>(), prop_oneof![32..64_u8, any::<u8>()]), 1..4),
    ) {
        let (_, mut bytes) = seed;
        edits.into_iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = byte);
        fuzzing::acl_file(&bytes);
    }

    #[test]
    fn changed_payloads(
        seed in proptest::sample::select(seeds("dump")),
        edits in proptest::collection::vec((any::<Index>(), prop_oneof![0..9_u8, any::<u8>()]), 1..4),
    ) {
        let (_, mut bytes) = seed;
        edits.into_iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = byte);
        fuzzing::dump(&bytes);
    }

    #[test]
    fn changed_archives(
        seed in proptest::sample::select(seeds("archive")),
        edits in proptest::collection::vec((any::<Index>(), prop_oneof![0..9_u8, any::<u8>()]), 1..4),
    ) {
        let (_, mut bytes) = seed;
        edits.into_iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = byte);
        fuzzing::s3_archive(&bytes);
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
    let mut kinds = BTreeSet::new();
    for (_, bytes) in seeds("peer") {
        let mut rest = bytes.get(1..).unwrap_or_default();
        while let FrameStep::Complete { consumed, .. } = Frame::next(rest, FRAME_SIZE_MAX) {
            kinds.insert(rest[4]);
            rest = &rest[consumed..];
        }
    }
    kinds.extend([2, 14]);
    let exists = |kind: &u8| {
        Frame::next(&[1, 0, 0, 0, *kind], 1) != FrameStep::Broken(FrameError::Kind(*kind))
    };
    assert_eq!(kinds, (0..=u8::MAX).filter(exists).collect());
}
