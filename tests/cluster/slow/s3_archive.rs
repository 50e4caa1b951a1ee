//! The archive in S3: uploads across a failover, retention, a store that fails, and the stored format.

use std::fs;

use crate::{
    common::{Client, Nodes, Process, wait_for, wait_for_strong, wait_until},
    formats::unpack,
    minio::{ACCESS_KEY, Minio, SECRET_KEY},
};

pub(crate) const ARCHIVE: &str = "s3://bucket/prefix";

fn start(minio: &Minio, count: u16, flags: &[&str]) -> Nodes {
    let mut nodes = Nodes::prepare(count, &[&["--archive", ARCHIVE], flags].concat());
    // An empty node answers only once its peers run.
    let spawn = |node| Process::spawn(minio.command(&nodes.args(node)));
    let all = Vec::from_iter((0..nodes.ports.len()).map(spawn));
    all.into_iter().enumerate().for_each(|(node, process)| nodes.adopt(node, process));
    nodes.ports.iter().for_each(|port| wait_for_strong(*port));
    nodes
}

fn keys(minio: &Minio, prefix: &str) -> Vec<String> {
    let listing = minio.client().list(prefix).expect("a listing");
    let own = listing.objects.iter().map(|object| format!("{prefix}{}", object.name));
    own.chain(listing.folders.iter().flat_map(|folder| keys(minio, &format!("{prefix}{folder}"))))
        .collect()
}

/// Returns how many objects contain this text.
fn copies(minio: &Minio, text: &str) -> usize {
    let objects =
        keys(minio, "").into_iter().filter_map(|key| minio.client().get(&key, u64::MAX).ok());
    objects.filter(|bytes| String::from_utf8_lossy(bytes).contains(text)).count()
}

/// Restores an archive into a new node and starts it, or returns the error.
pub(crate) fn restore(minio: &Minio, archive: &str) -> Result<Nodes, String> {
    let mut nodes = Nodes::prepare(1, &[]);
    let outcome =
        minio.quorate(&["restore", archive, "--data", nodes.directory(0).to_str().expect("UTF-8")]);
    if outcome.code != Some(0) {
        return Err(outcome.stderr);
    }
    nodes.start_all();
    Ok(nodes)
}

/// Stores the objects of a fixture in the bucket, and returns their keys and contents.
pub(crate) fn upload(minio: &Minio, fixture: &str) -> Vec<(String, Vec<u8>)> {
    let parent = tempfile::tempdir().expect("a place for tests");
    let (folder, mut objects) = (parent.path().join("objects"), Vec::new());
    for key in unpack(fixture, &folder) {
        let bytes = fs::read(folder.join(&key)).expect("an unpacked file");
        minio.client().put(&key, &bytes).expect("a bucket");
        objects.push((key, bytes));
    }
    objects
}

fn wait_for_key(minio: &Minio, key: &str) -> Nodes {
    let has_key = |nodes: &Nodes| nodes.client(0).ask(&format!("EXISTS {key}")) == "1";
    wait_for("an archive with the key", || restore(minio, ARCHIVE).ok().filter(has_key))
}

#[test]
fn a_new_leader_continues_without_a_checkpoint() {
    let Some(minio) = Minio::start() else { return };
    let mut nodes = start(&minio, 3, &[]);
    let leader = nodes.leader();
    assert_eq!(nodes.client(leader).ask("SET a first-value"), "OK");
    wait_for_key(&minio, "a");
    (0..3).for_each(|node| assert_eq!(nodes.client(node).ask("SAVE"), "OK"));
    assert_eq!(nodes.client(leader).ask("SET b 2"), "OK");
    nodes.kill(leader);
    nodes.client((leader + 1) % 3).wait_for("SET c 3", "OK");
    assert_eq!(wait_for_key(&minio, "c").client(0).ask("EXISTS a b c"), "3");
    assert_eq!(copies(&minio, "first-value"), 1, "{:#?}", keys(&minio, ""));
}

#[test]
fn one_generation_stays_and_returns_if_the_bucket_is_emptied() {
    let Some(minio) = Minio::start() else { return };
    let nodes = start(&minio, 1, &["--keep-archive", "0"]);
    assert_eq!(nodes.client(0).ask("MSET a deleted-value b 2"), "OK");
    wait_for_key(&minio, "a");
    assert_eq!(["DEL a", "SAVE"].map(|request| nodes.client(0).ask(request)), ["1", "OK"]);
    wait_until("an archive without the value", || copies(&minio, "deleted-value") == 0);
    assert_eq!(restore(&minio, ARCHIVE).unwrap().client(0).ask("EXISTS a b"), "1");
    keys(&minio, "").iter().for_each(|key| minio.client().delete(key).unwrap());
    assert_eq!(nodes.client(0).ask("SET c 3"), "OK");
    wait_for_key(&minio, "b");
}

#[test]
fn a_store_that_hangs_is_a_problem_that_heals() {
    let Some(minio) = Minio::start() else { return };
    let mut nodes = start(&minio, 1, &[]);
    let mut client = nodes.client(0);
    minio.process.signal("STOP");
    assert_eq!(client.ask("SET a 1"), "OK");
    wait_until("a problem", || client.info("persistence").contains("archive_status:err"));
    minio.process.signal("CONT");
    wait_until("no problem", || client.info("persistence").contains("archive_status:ok"));
    assert_eq!(client.ask("SET b 2"), "OK");
    nodes.process(0).signal("TERM");
    assert!(nodes.take(0).wait().success());
    assert_eq!(restore(&minio, ARCHIVE).unwrap().client(0).ask("EXISTS a b"), "2");
}

#[test]
fn a_refused_login_is_a_problem_at_each_member_and_is_not_logged() {
    let Some(minio) = Minio::start() else { return };
    let spawn_refused = |args: &[String]| {
        let mut command = minio.command(args);
        command.env("AWS_SESSION_TOKEN", "the-token");
        Process::spawn(command)
    };
    let assert_no_secret = |said: &str| {
        let secrets = [ACCESS_KEY, SECRET_KEY, "the-token"];
        assert!(secrets.iter().all(|secret| !said.contains(secret)), "{said}");
    };
    // An empty node does not serve, because the archive may have its data.
    let alone = Nodes::prepare(1, &["--archive", ARCHIVE, "--log", "trace"]);
    let empty = spawn_refused(&alone.args(0));
    wait_until("a node that waits", || empty.logged().contains("S3 refuses the login"));
    assert!(Client::connect(alone.ports[0]).ask("GET k").starts_with("LOADING"));
    assert_no_secret(&empty.logged());

    let mut nodes = start(&minio, 2, &["--log", "trace"]);
    nodes.kill_all(&[0, 1]);
    for node in 0..2 {
        nodes.adopt(node, spawn_refused(&nodes.args(node)));
    }
    for node in 0..2 {
        let status = || minio.quorate(&["status", &nodes.ports[node].to_string()]).stdout;
        let status = wait_for("a problem", || {
            Some(status()).filter(|it| it.contains("S3 refuses the login"))
        });
        assert_no_secret(&(status + &nodes.process(node).logged()));
    }
}

/// The fixture has two runs and a checkpoint, with the keys `a`, `b` and `c`, the key `weak` at the eventual level, and
/// a user.
#[test]
fn format_1_is_restored_and_each_missing_or_damaged_object_is_named() {
    let Some(minio) = Minio::start() else { return };
    let (client, objects) = (minio.client(), upload(&minio, "s3-archive-1.tar.gz"));
    let check = |nodes: Nodes| {
        let mut client = nodes.client(0);
        let requests = ["EXISTS a b c", "ACL DELUSER app", "SELECT eventual", "EXISTS weak"];
        assert_eq!(requests.map(|request| client.ask(request)), ["3", "1", "OK", "1"]);
    };
    check(restore(&minio, ARCHIVE).unwrap());
    for (key, bytes) in &objects {
        if key.ends_with("/spare") {
            restore(&minio, &format!("s3://bucket/{key}")).unwrap();
            continue;
        }
        // Nothing records the number of a manifest.
        let name = key.split_inclusive("manifest-").next().unwrap();
        for content in [None, Some([&[!bytes[0]], &bytes[1..]].concat())] {
            content
                .map_or_else(|| client.delete(key), |content| client.put(key, &content))
                .unwrap();
            let verified = minio.quorate(&["verify", ARCHIVE]);
            let said = verified.stdout + &verified.stderr;
            assert!(verified.code != Some(0) && said.contains(name), "{key}: {said}");
            restore(&minio, ARCHIVE)
                .map_or_else(|error| assert!(error.contains(name), "{key}: {error}"), check);
        }
        client.put(key, bytes).unwrap();
    }
}
