//! The readers of backups, directories and RDB files, on real files and on damaged ones.
//!
//! Each file of `RDB_FILES` was saved by the server in its name after `redis-cli < all_types.txt`. Older
//! servers refuse some of these commands. The folder `raft-directory` is that of a node alone which was killed after
//! `redis-cli < all_changes.txt`, and `fuzz/seeds/backup/format-3` is its backup. The folder `shard-directory`
//! is that of a node alone, after a second shard was added and removed again. Its checkpoint is from the time between.
//! `fuzz/seeds/backup/format-5` is the backup of the second of two shards, after `MSET a 1 b 2`.
//!
//! `pieces-directory.tar.gz` is the directory of a node alone that was killed after `SETRANGE saved 16777216 end`,
//! `SET small 1`, `SAVE` and an RPUSH of 4,500,000 zero bytes to `logged`. `format-6` is its backup, and `format-7` is
//! that of the second of two shards after `SETRANGE a 16777216 end`.
//!
//! `format-8-directory.tar.gz` is also that of a killed node alone. Its checkpoint has the hash `small` and the library
//! `saved`, and its log the hash `large` and the library `logged`. In both hashes the field `f` expires.
//!
//! `format-9-directory.tar.gz` has the users `saved` and `gone` in its checkpoint. Its log adds `logged`, and deletes
//! `gone`. Each user's password is its name.
//!
//! `format-10-directory.tar.gz` follows a source. Its checkpoint has the key `old`, a later mark, a time and the staged
//! key `saved`. Its log switches to that key, and stages `logged` in database 3.

use std::{collections::BTreeMap, fs, io, path::Path, process::Command};

use base::{
    record::{Db, KEY_SIZE_MAX, NodeId, Record, STRONG_VALUE_SIZE_MAX, VALUE_SIZE_MAX, Version},
    rng::Rng,
};
use data::{
    rdb::{self, Unfit, Value},
    store::strong::{Change, StrongDb},
};
use harness::fuzzing;
use log::{
    Entry,
    backup::{Reader, Writer},
};
use node::backup::{BackupReader, BackupWriter, Piece};
use serde_json::json;

use super::{
    backups::{address, json_of, path, visible_strings},
    common::{Nodes, quorate},
    copies::run,
    directory::expect_refusal,
};

/// The RDB fixtures, each with its number of keys that are not strings.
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

/// Returns the strings of `all_types.txt`, with those of Redis' database 5 in database `fifth`.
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

/// Returns the strings that exist after `all_changes.txt`.
pub(super) fn changed_strings() -> Strings {
    let end = Some(4_102_444_800_123);
    let all: [(u64, &str, &str, Option<u64>); 9] = [
        (0, "kept", "saved", None),
        (0, "grown", "hello world", end),
        (0, "patched", "jello", None),
        (0, "ends", "soon", end),
        (1001, "one", "1", None),
        (1002, "two", "2", None),
        (3, "moved", "from 0", None),
        (15, "swapped", "from 4", None),
        (15, "late", "15", None),
    ];
    all.map(|(db, key, value, end)| ((db, key.into()), (value.into(), end))).into()
}

/// Returns the strings of an RDB file, and for each other key its type and the start of its name.
fn read_rdb(file: &[u8]) -> io::Result<(Strings, Vec<(String, String)>)> {
    let (mut reader, mut strings, mut others) =
        (rdb::Reader::new(file)?, Strings::new(), Vec::new());
    while let Some(key) = reader.next_key()? {
        let name = format!("{:.6}", String::from_utf8_lossy(key.name));
        match key.content {
            Ok(Value::String(value)) => {
                strings.insert((key.db, key.name.into()), (value, key.expires_at_ms));
            }
            Ok(value) => others.push((value.type_name().to_owned(), name)),
            Err(Unfit::Empty) => others.push(("empty".to_owned(), name)),
            Err(Unfit::TooLarge) => others.push(("large".to_owned(), name)),
            Err(Unfit::Type(kind)) => others.push((kind.to_owned(), name)),
        }
    }
    Ok((strings, others))
}

/// Calls `visit` with each entry of a backup.
fn read_backup(file: &[u8], mut visit: impl FnMut(Entry<'_>)) -> io::Result<()> {
    let mut reader = Reader::new(file)?;
    while let Some(block) = reader.next_block()? {
        block.into_iter().for_each(&mut visit);
    }
    Ok(())
}

/// Returns the value of each record in a backup, by database number and key. A tombstone has no value.
pub(super) fn records_of(file: &str) -> Vec<((u8, String), Option<String>)> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
    let told = |db: u8, record: Record<'_>| ((db, text(record.key)), record.value.map(text));
    let (mut all, mut reader) = (Vec::new(), BackupReader::default());
    let read = read_backup(&fs::read(file).expect("a backup"), |entry| match entry {
        Entry::Record(Record { db: Db::USERS, key: node::lineage::KEY, .. }) => {}
        Entry::Record(record) => all.push(told(record.db.number(), record)),
        Entry::Strong(part) => match reader.take(part).expect("a part of an image") {
            Piece::Begin(_) => all.clear(),
            Piece::Keys(keys) => all.extend(keys.iter().map(|(db, one)| told(db.number(), one))),
            Piece::AllAreStrong(_) | Piece::End => {}
        },
        _ => {}
    });
    read.expect("an intact backup");
    reader.finish().expect("a whole image");
    all
}

/// Returns the parts of a snapshot with these databases, keys and values.
pub(super) fn image<'a>(keys: impl IntoIterator<Item = (u8, &'a [u8], &'a [u8])>) -> Vec<Vec<u8>> {
    let (mut parts, version) = (Vec::new(), Version::from_bits(1 << 64));
    let mut write = |part: &[u8]| {
        parts.push(part.to_vec());
        io::Result::Ok(())
    };
    let mut writer = BackupWriter::begin(version, &mut write).expect("memory");
    for (db, key, value) in keys {
        let record = Record {
            db: Db::STRONG,
            key,
            version,
            expires_at_ms: None,
            value: Some(value),
            is_collection: false,
        };
        let db = StrongDb::new(db).expect("a database");
        writer.push(Change::Put { db, record }, &mut write).expect("memory");
    }
    writer.finish(write).expect("memory");
    parts
}

pub(super) fn strong(parts: &[Vec<u8>]) -> impl Iterator<Item = Entry<'_>> {
    parts.iter().map(|part| Entry::Strong(part))
}

pub(super) fn write_backup<'a>(entries: impl IntoIterator<Item = Entry<'a>>) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), 1).expect("memory");
    entries.into_iter().for_each(|entry| writer.push(entry).expect("memory"));
    writer.finish().expect("memory").0
}

pub(super) fn record<'a>(key: &'a [u8], value: &'a [u8], hlc: u64) -> Entry<'a> {
    let (db, version) = (Db::QUORUM, Version::at(hlc, NodeId(0), 1));
    Entry::Record(Record {
        db,
        key,
        version,
        expires_at_ms: None,
        value: Some(value),
        is_collection: false,
    })
}

/// Returns the file truncated, or with a byte changed, added or removed.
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
fn strings_of_an_rdb_file_may_be_larger_than_those_of_databases_1_and_2() {
    let text =
        |byte, size: usize| [&[0x80][..], &(size as u32).to_be_bytes(), &vec![byte; size]].concat();
    let key = |name, key_size, size| [vec![0], text(name, key_size), text(0, size)].concat();
    // A compressed string whose declared size is above the limit is not decompressed completely.
    let over = (STRONG_VALUE_SIZE_MAX as u32 + 1).to_be_bytes();
    let keys = [
        key(b'a', KEY_SIZE_MAX + 1, 1),
        [&[0, 1, b'b', 0xc3, 2, 0x80][..], &over, &[0, 0]].concat(),
        key(b'c', KEY_SIZE_MAX, VALUE_SIZE_MAX + 1),
    ];
    let (strings, others) = read_rdb(&[b"REDIS0004", &keys.concat()[..], &[255]].concat()).unwrap();
    assert_eq!(others, ["aaaaaa", "b"].map(|name| ("large".to_owned(), name.to_owned())));
    let sizes: Vec<_> =
        strings.iter().map(|((_, key), (value, _))| (key.len(), value.len())).collect();
    assert_eq!(sizes, [(KEY_SIZE_MAX, VALUE_SIZE_MAX + 1)]);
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
fn the_backup_of_one_shard_says_that_it_is_a_part() {
    let (file, nodes) = (fixture("backup/format-5"), Nodes::start(1));
    let part = "shard 1, which owns 8192 of 16384 slots";
    assert!(run(&["verify", &file]).stdout.contains(&format!("part        {part}")));
    for (flag, target) in [("--data", path(&nodes, "new")), ("--to", address(&nodes))] {
        let told = run(&["restore", &file, flag, &target, "--json"]);
        assert!(
            told.stderr.contains(&format!("has only a part of its cluster: {part}")),
            "{}",
            told.stderr
        );
        assert!(told.stdout.contains(r#""ranges":[[8192,16383]]"#), "{}", told.stdout);
    }
    assert_eq!(["GET a", "DBSIZE"].map(|request| nodes.client(0).ask(request)), ["1", "1"]);
    let (bytes, mut rng) = (fs::read(file).expect("a fixture"), Rng::new(3));
    assert!((0..500).all(|_| read_backup(&damaged(&bytes, &mut rng), |_| {}).is_err()));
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

#[test]
fn a_block_has_room_for_the_largest_key_of_an_image() {
    let bytes = vec![0; VALUE_SIZE_MAX];
    let small = |size| (0, &b""[..], &bytes[..size]);
    let parts = image([small(32_700), small(32_700), (15, &bytes[..KEY_SIZE_MAX], &bytes[..])]);
    let (file, mut rest) = (write_backup(strong(&parts)), strong(&parts));
    read_backup(&file, |entry| assert!(Some(entry) == rest.next())).expect("intact");
    assert!(rest.next().is_none());
    let too_long = Entry::Strong(&bytes.repeat(3));
    assert!(Writer::new(Vec::new(), 1).unwrap().push(too_long).is_err());
}

#[test]
fn malformed_images_are_refused() {
    let nodes = Nodes::prepare(1, &[]);
    let (file, data) = (path(&nodes, "backup"), path(&nodes, "new"));
    let parts = image([(3, &b"k"[..], &b"v"[..])]);
    let [begin, keys, end] = [0, 1, 2].map(|part| Entry::Strong(&parts[part]));
    let version = Version::from_bits(1);
    let old = Record {
        db: Db::STRONG,
        key: b"k",
        version,
        expires_at_ms: None,
        value: Some(b"v"),
        is_collection: false,
    };
    for (entries, why) in [
        (vec![begin, keys], "a part is missing"),
        (vec![begin, end], "a part is missing"),
        (vec![keys, end], "out of place"),
        (vec![begin, Entry::Strong(&parts[1][..9]), end], "a key can't be read"),
        (vec![Entry::Strong(&[])], "a part can't be read"),
        (vec![begin, keys, end, Entry::Record(old)], "database 0 twice"),
    ] {
        fs::write(&file, write_backup(entries)).unwrap();
        expect_refusal(&quorate(&["verify", &file]), 2, &[why]);
        let restored = quorate(&["restore", &file, "--data", &data]);
        expect_refusal(&restored, 2, &[why, "nothing was restored"]);
    }
    let mut directory = os::Directory::own(Path::new(&data)).unwrap();
    let mut writer =
        log::CheckpointWriter::begin(&mut directory, log::Owner::NOBODY, log::Seq(1)).unwrap();
    for entry in [begin, Entry::Strong(&parts[1][..9]), end] {
        writer.push(&mut directory, entry).unwrap();
    }
    writer.finish(&mut directory).unwrap();
    let verified = quorate(&["verify", &data]);
    expect_refusal(&verified, 2, &["is not intact: 1 found"]);
    assert!(verified.stdout.contains("a change can't be read"), "{}", verified.stdout);
    expect_refusal(&quorate(&["backup", &data, &path(&nodes, "copy")]), 2, &["is damaged"]);
}

/// Copies a fixture folder to the data directory of the first node, and returns the folder's path.
fn install_fixture(nodes: &Nodes, name: &str) -> String {
    let data = nodes.directory(0);
    fs::create_dir(&data).expect("a directory");
    let fixture = format!("{}/tests/cluster/{name}", env!("CARGO_MANIFEST_DIR"));
    for file in fs::read_dir(&fixture).expect("a fixture").map(|file| file.expect("a file")) {
        fs::copy(file.path(), data.join(file.file_name())).expect("a copy");
    }
    fixture
}

/// The fixture stays as it is, so that directories of released versions can always be opened.
#[test]
fn a_directory_with_a_raft_log_is_verified_copied_and_opened() {
    let mut nodes = Nodes::prepare(1, &[]);
    let (fixture, file) = (install_fixture(&nodes, "raft-directory"), path(&nodes, "backup"));
    let told = json_of(&["verify", &fixture]);
    let figures =
        ["records", "tombstones", "flushes", "term", "commit_index"].map(|name| &told[name]);
    assert_eq!(json!(figures), json!([21, 2, 1, 1, 8]));
    assert!(run(&["verify", &fixture]).stdout.contains("term 1, committed up to entry 8\n"));
    assert_eq!(json_of(&["backup", &fixture, &file])["records"], 9);
    let other = Nodes::start(1);
    run(&["restore", &file, "--to", &address(&other)]);
    assert_eq!(visible_strings(&other), changed_strings());
    nodes.start_all();
    assert_eq!(visible_strings(&nodes), changed_strings());
}

/// This fixture must not change either.
#[test]
fn a_directory_whose_slots_left_and_came_back_is_verified_and_opened() {
    let mut nodes = Nodes::prepare(1, &[]);
    let told = json_of(&["verify", &install_fixture(&nodes, "shard-directory")]);
    assert_eq!(json!([told["records"], told["commit_index"]]), json!([8, 115]));
    nodes.add_flag(&format!("--advertise=localhost:{}", nodes.ports[0]));
    nodes.start_all();
    let all = [
        (0, "a", "moved"),
        (0, "b", "2"),
        (0, "c", "3"),
        (0, "d", "5"),
        (1001, "a", "one"),
        (1002, "d", "two"),
    ];
    let all = all.map(|(db, key, value)| ((db, key.into()), (value.into(), None)));
    assert_eq!(visible_strings(&nodes), Strings::from(all));
    assert_eq!(nodes.client(0).ask("LINDEX list 2"), "z");
    let told = json_of(&["shards", &address(&nodes)]);
    assert_eq!(json!([told["next_id"], told["shards"][0]["slots"]]), json!([2, 16384]));
}

/// Unpacks a fixture into a new folder, and returns the names of its files. No such fixture may ever change.
pub(super) fn unpack(name: &str, folder: &Path) -> Vec<String> {
    fs::create_dir(folder).expect("a new folder");
    let packed = format!("{}/tests/cluster/{name}", env!("CARGO_MANIFEST_DIR"));
    let tar = Command::new("tar").args(["-xzvf", &packed]).current_dir(folder).output();
    let output = tar.expect("tar is installed");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

/// Unpacks the directory of a node alone, which has this identity format, and verifies it.
pub(super) fn prepare_on_packed(name: &str, format: u16) -> Nodes {
    let mut nodes = Nodes::prepare(1, &[]);
    let data = nodes.directory(0);
    unpack(name, &data);
    let identity = fs::read_to_string(data.join("identity")).expect("an identity");
    assert!(identity.starts_with(&format!("quorate identity {format}\n")));
    run(&["verify", data.to_str().expect("a plain path")]);
    nodes.add_flag(&format!("--advertise=localhost:{}", nodes.ports[0]));
    nodes
}

/// Like [`prepare_on_packed`], and starts the node.
pub(super) fn start_on_packed(name: &str, format: u16) -> Nodes {
    let mut nodes = prepare_on_packed(name, format);
    nodes.start_all();
    nodes
}

#[test]
fn a_directory_with_expiring_fields_and_libraries_is_verified_and_opened() {
    let nodes = start_on_packed("format-8-directory.tar.gz", 8);
    let time = "EVAL \"return redis.call('hpexpiretime', KEYS[1], 'fields', 1, 'f')[1]\" 1";
    for (request, reply) in [
        (&*format!("{time} small"), "4102444800001"),
        (&format!("{time} large"), "4102444800002"),
        ("HLEN large", "2"),
        ("FCALL saved 0", "1"),
        ("FCALL logged 0", "2"),
    ] {
        assert_eq!(nodes.client(0).ask(request), reply, "{request}");
    }
}

#[test]
fn a_directory_with_logged_users_is_verified_and_opened() {
    let nodes = start_on_packed("format-9-directory.tar.gz", 9);
    assert_eq!(nodes.client(0).ask("AUTH saved saved"), "OK");
    assert_eq!(nodes.client(0).ask("AUTH logged logged"), "OK");
    assert_eq!(nodes.client(0).ask("ACL DELUSER saved logged gone"), "2");
}

#[test]
fn a_directory_with_staged_keys_is_verified_and_opened() {
    let nodes = start_on_packed("format-10-directory.tar.gz", 10);
    let mut client = nodes.client(0);
    assert_eq!([client.ask("DBSIZE"), client.ask("GET saved")], ["1", "v"]);
    let info = client.info("replication");
    assert!(info.contains("following_age_ms:") && !info.contains("following_age_ms:-1"));
    super::staging::apply(&nodes, "FOLLOW SWEEP 0 16383,FOLLOW SWITCH 3");
    assert_eq!(["DBSIZE", "SELECT 3", "GET logged"].map(|it| client.ask(it)), ["1", "OK", "v"]);
}

mod slow {
    use super::*;

    #[test]
    fn a_directory_and_backups_with_pieces_are_verified_and_opened() {
        let requests = [
            "GETRANGE saved 16777216 -1",
            "GET small",
            "EVAL \"return #redis.call('lindex', KEYS[1], 0)\" 1 logged",
        ];
        let check = |nodes: &Nodes| {
            assert_eq!(
                requests.map(|request| nodes.client(0).ask(request)),
                ["end", "1", "4500000"]
            );
        };
        check(&start_on_packed("pieces-directory.tar.gz", 7));

        let other = Nodes::start(1);
        for file in ["backup/format-6", "backup/format-7"].map(fixture) {
            run(&["verify", &file]);
            run(&["restore", &file, "--to", &address(&other)]);
        }
        check(&other);
        assert_eq!(other.client(0).ask("GETRANGE a 16777216 -1"), "end");
    }
}
