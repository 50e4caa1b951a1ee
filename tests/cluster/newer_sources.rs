//! RDB files that were saved during an atomic slot migration, or by a release that is newer than the reader.
//!
//! Each fixture `*-importing` was saved by a primary with the key `{a}own`, while it received the slot of the 20 keys
//! `{b}1` to `{b}20`. Valkey also received the empty slots 10 to 20.

use std::{fs, io};

use data::rdb::Reader;

use super::formats::fixture;

/// Reads a file to its end. Returns the reader and the number of keys.
fn read(file: &[u8]) -> io::Result<(Reader<&[u8]>, usize)> {
    let (mut reader, mut keys) = (Reader::new(file)?, 0);
    while reader.next_key()?.is_some() {
        keys += 1;
    }
    Ok((reader, keys))
}

#[test]
fn a_snapshot_shows_that_its_server_imports_slots() {
    for (server, received) in [("valkey-9.1", 3), ("redis-8.8", 5)] {
        let file = fs::read(fixture(&format!("rdb/{server}-importing"))).unwrap();
        let (reader, keys) = read(&file).unwrap();
        assert!(reader.verified && reader.is_importing_slots, "{server}");
        assert_eq!(keys, 1 + received, "{server}");
        assert!((0..file.len()).all(|size| read(&file[..size]).is_err()), "{server}");

        let file = fs::read(fixture(&format!("rdb/{server}"))).unwrap();
        assert!(!read(&file).unwrap().0.is_importing_slots, "{server}");
    }
    // In Redis, Valkey's opcode precedes the metadata of a key.
    let (reader, keys) = read(b"REDIS0014\xf3\x01name\0\0\x01k\x01v\xff\0\0\0\0\0\0\0\0").unwrap();
    assert_eq!((reader.is_importing_slots, keys), (false, 1));
}

#[test]
fn an_unknown_type_is_blamed_on_the_version_only_if_that_is_newer() {
    for (header, is_newer) in
        [("REDIS0014", false), ("REDIS0015", true), ("VALKEY080", false), ("VALKEY081", true)]
    {
        let empty = [header.as_bytes(), &[255], &[0; 8]].concat();
        assert_eq!(read(&empty).unwrap().0.why_newer().is_some(), is_newer, "{header}");
        for code in [29, 32, 242] {
            let why = read(&[header.as_bytes(), &[code]].concat()).err().unwrap().to_string();
            assert_eq!(why.contains("newer than quorate knows"), is_newer, "{why}");
            assert_eq!(why.contains("damaged"), !is_newer, "{why}");
        }
    }
}
