//! The readers of backups and RDB files, on real files and on damaged ones.
//!
//! Each file of `fuzz/seeds/rdb` was saved by the server in its name after `redis-cli < all_types.txt`. Older
//! servers refuse some of these commands.

use std::{collections::BTreeMap, fs, io};

use base::{
    record::{Db, KEY_SIZE_MAX, NodeId, Record, VALUE_SIZE_MAX, Version},
    rng::Rng,
};
use data::rdb::{self, Content};
use harness::fuzzing;
use log::{
    Entry,
    archive::{Reader, Writer},
};

/// With the number of their keys that are no strings.
const RDB_FILES: [(&str, usize); 5] = [
    ("redis-6.2", 11),
    ("redis-7.0", 11),
    ("redis-8.6", 12),
    ("redis-8.8", 14),
    ("valkey-9.1", 11),
];

/// Value and expiry by database and key.
pub(super) type Strings = BTreeMap<(u64, Vec<u8>), (Vec<u8>, Option<u64>)>;

pub(super) fn fixture(name: &str) -> String {
    format!("{}/fuzz/seeds/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// The strings of `all_types.txt`, with Redis' database 5 as `fifth`.
pub(super) fn all_strings(fifth: u64) -> Strings {
    let lasting: [(&[u8], &[u8]); 10] = [
        (b"plain", b"hello"),
        (b"", b""),
        (b"\x00\xff\r\n", b"\xfe\x00"),
        (b"int8", b"-7"),
        (b"int16", b"-300"),
        (b"int32", b"-70000"),
        (b"int64", b"5000000000"),
        (b"12", b"twelve"),
        (b"packed", &b"abc".repeat(20)),
        (b"long", &[&[0; 20_000][..], b"end"].concat()),
    ];
    let mut all =
        Strings::from(lasting.map(|(key, value)| ((0, key.into()), (value.into(), None))));
    all.insert((0, b"expiring".into()), (b"soon".into(), Some(4_102_444_800_123)));
    all.insert((fifth, b"five".into()), (b"5".into(), None));
    all
}

/// The strings, and the types of the other keys with the start of their names.
fn read_rdb(file: &[u8]) -> io::Result<(Strings, Vec<(String, String)>)> {
    let (mut reader, mut strings, mut others) =
        (rdb::Reader::new(file)?, Strings::new(), Vec::new());
    while let Some(key) = reader.next_key()? {
        let name = format!("{:.6}", String::from_utf8_lossy(key.name));
        match key.content {
            Content::String(value) => {
                strings.insert((key.db, key.name.into()), (value.into(), key.expires_at_ms));
            }
            Content::TooLarge => others.push(("large".to_owned(), name)),
            Content::Other(kind) => others.push((kind.to_owned(), name)),
        }
    }
    Ok((strings, others))
}

/// Calls `visit` with each entry of a backup.
pub(super) fn read_backup(file: &[u8], mut visit: impl FnMut(Entry<'_>)) -> io::Result<()> {
    let mut reader = Reader::new(file)?;
    while let Some(block) = reader.next_block()? {
        block.into_iter().for_each(&mut visit);
    }
    Ok(())
}

pub(super) fn write_backup<'a>(entries: impl IntoIterator<Item = Entry<'a>>) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), 1).expect("memory");
    entries.into_iter().for_each(|entry| writer.push(entry).expect("memory"));
    writer.finish().expect("memory").0
}

pub(super) fn record<'a>(key: &'a [u8], value: &'a [u8], hlc: u64) -> Entry<'a> {
    let (db, version) = (Db::QUORUM, Version::at(hlc, NodeId(0), 1));
    Entry::Record(Record { db, key, version, expires_at_ms: None, value: Some(value) })
}

/// The file cut off, or with a byte changed, added or removed.
fn damaged(file: &[u8], rng: &mut Rng) -> Vec<u8> {
    let (mut file, at) = (file.to_vec(), rng.below(file.len() as u64) as usize);
    match rng.below(6) {
        0 => file.truncate(at),
        1 => file.insert(at + 1, rng.bits() as u8),
        2 => drop(file.remove(at)),
        _ => file[at] ^= 1 + rng.below(255) as u8,
    }
    file
}

#[test]
fn rdb_files_are_read_and_any_damage_is_noticed() {
    let mut rng = Rng::new(1);
    for (server, count) in RDB_FILES {
        let file = fs::read(fixture(&format!("rdb/{server}"))).expect("a fixture");
        let (strings, others) = read_rdb(&file).expect(server);
        assert_eq!((strings, others.len()), (all_strings(5), count), "{server}");
        assert!(others.iter().all(|(kind, name)| name.starts_with(kind)), "{server}: {others:?}");
        for round in 0..500 {
            assert!(read_rdb(&damaged(&file, &mut rng)).is_err(), "{server}, round {round}");
        }
        (0..20).for_each(|_| fuzzing::rdb(&damaged(&file, &mut rng)));
        assert!(read_rdb(&[&file, &b"0f".repeat(20)[..]].concat()).is_ok(), "from redis-cli");
        assert!(read_rdb(&[&file, &b"*1\r\n$8\r\nFLUSHALL\r\n"[..]].concat()).is_err());
    }
}

#[test]
fn strings_of_an_rdb_file_may_be_as_large_as_those_of_a_record() {
    let text =
        |byte, size: usize| [&[0x80][..], &(size as u32).to_be_bytes(), &vec![byte; size]].concat();
    let key = |name, key_size, size| [vec![0], text(name, key_size), text(0, size)].concat();
    let keys = [
        key(b'a', KEY_SIZE_MAX + 1, 1),
        key(b'b', 1, VALUE_SIZE_MAX + 1),
        key(b'c', KEY_SIZE_MAX, VALUE_SIZE_MAX),
    ];
    let (strings, others) = read_rdb(&[b"REDIS0004", &keys.concat()[..], &[255]].concat()).unwrap();
    assert_eq!(others, ["aaaaaa", "b"].map(|name| ("large".to_owned(), name.to_owned())));
    let sizes: Vec<_> =
        strings.iter().map(|((_, key), (value, _))| (key.len(), value.len())).collect();
    assert_eq!(sizes, [(KEY_SIZE_MAX, VALUE_SIZE_MAX)]);
}

#[test]
fn backups_are_read_back_and_any_damage_is_noticed() {
    let (mut rng, bytes) = (Rng::new(2), b"compressible".repeat(4000));
    for count in 0..20 {
        let mut part = |size_max| &bytes[..rng.below(size_max) as usize];
        let entries: Vec<_> = (1..=count).map(|hlc| record(part(20), part(48_000), hlc)).collect();
        let (file, mut rest) = (write_backup(entries.clone()), entries.into_iter());
        read_backup(&file, |entry| assert_eq!(Some(entry), rest.next())).expect("intact");
        assert!(rest.next().is_none() && file.len() < 10_000);
        for round in 0..50 {
            assert!(read_backup(&damaged(&file, &mut rng), |_| {}).is_err(), "{count}, {round}");
        }
    }
}

#[test]
fn a_block_has_room_for_the_largest_record_and_is_missed() {
    let bytes = vec![0; VALUE_SIZE_MAX];
    let file =
        write_backup([record(b"", &bytes[..65_500], 1), record(&bytes[..KEY_SIZE_MAX], &bytes, 1)]);
    let mut reader = Reader::new(&file[..]).unwrap();
    let start = reader.offset as usize;
    assert_eq!(reader.next_block().unwrap().map(|block| block.len()), Some(2));
    let without = [&file[..start], &file[reader.offset as usize..]].concat();
    assert!(read_backup(&without, |_| {}).is_err());
}
