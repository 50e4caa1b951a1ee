//! The history that a node keeps in its data directory, and its copy in an archive.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
};

use crate::{
    common::{Client, Nodes, quorate, serve_args, wait_for, wait_until},
    directory::{expect_refusal, files},
};

const SECRET: &str = "a-value-that-must-be-forgotten";

fn has_secret(directory: &Path) -> bool {
    let has = |bytes: Vec<u8>| bytes.windows(SECRET.len()).any(|part| part == SECRET.as_bytes());
    files(directory, "").iter().any(|file| fs::read(file).is_ok_and(has))
}

fn ask_all(client: &mut Client, requests: &[&str]) {
    for request in requests {
        assert_eq!(client.ask(request), "OK", "{request}");
    }
}

/// Starts a node whose archive is the folder `archive` beside its data directory. That folder does not exist yet,
/// and an empty node would wait for it, so the node first forms its cluster without an archive.
fn with_archive() -> (Nodes, PathBuf) {
    let mut nodes = Nodes::start(1);
    nodes.kill(0);
    let root = nodes.data.path().join("archive");
    nodes.add_flag(&format!("--archive={}", root.display()));
    nodes.start_all();
    (nodes, root)
}

fn subfolder(root: &Path) -> PathBuf {
    let has_log = |folder: &PathBuf| !files(folder, "log-").is_empty();
    wait_for("a subfolder with a log", || files(root, "").pop().filter(has_log))
}

#[test]
fn deleted_data_stays_until_it_is_purged() {
    let (mut nodes, root) = with_archive();
    fs::create_dir(&root).unwrap();
    let (data, archive) = (nodes.directory(0), subfolder(&root));
    ask_all(&mut nodes.client(0), &[&format!("SET k {SECRET}"), "SAVE", "FLUSHALL", "SAVE"]);
    wait_until("the secret in the archive", || has_secret(&archive));
    nodes.kill(0);
    nodes.restart(0);
    let mut client = nodes.client(0);
    let old: u64 = files(&data, "old-").iter().map(|file| file.metadata().unwrap().len()).sum();
    assert!(client.info("persistence").contains(&format!("history_bytes:{old}\r\n")));
    assert!(old > 0 && has_secret(&data));
    ask_all(&mut client, &["CONFIG SET keep-history 0", "SAVE"]);
    assert!(!has_secret(&data));
    wait_until("a purged archive", || !has_secret(&archive));
}

#[test]
fn history_is_limited_by_its_size() {
    let nodes = Nodes::start_with(1, &["--max-history-size", "1mb"]);
    let mut client = nodes.client(0);
    ask_all(&mut client, &[&format!("SET k {}", SECRET.repeat(100)), "FLUSHALL", "SAVE"]);
    assert!(has_secret(&nodes.directory(0)));
    for size in ["0", "10", "0%", "101%", "much"] {
        assert!(client.ask(&format!("CONFIG SET max-history-size {size}")).contains("like 20gb"));
    }
    ask_all(&mut client, &["CONFIG SET max-history-size 1kb"]);
    wait_until("a smaller history", || !has_secret(&nodes.directory(0)));
}

#[test]
fn history_expires_while_the_node_is_idle() {
    let nodes = Nodes::start_with(1, &["--keep-history", "1s"]);
    let mut client = nodes.client(0);
    ask_all(&mut client, &["SET k v", "SAVE"]);
    wait_until("no old files", || files(&nodes.directory(0), "old-").is_empty());
    assert!(client.ask("CONFIG SET keep-history 24").contains("a time like 24h"));
}

#[test]
fn a_missing_archive_is_a_problem_that_heals() {
    let (nodes, root) = with_archive();
    let mut client = nodes.client(0);
    for round in 0..2 {
        wait_until("a problem", || client.info("persistence").contains("archive_status:err"));
        ask_all(&mut client, &[&format!("SET k{round} {SECRET}"), "SAVE"]);
        fs::create_dir(&root).unwrap();
        wait_until("a copy", || has_secret(&subfolder(&root)));
        wait_until("no problem", || client.info("persistence").contains("archive_status:ok"));
        fs::rename(&root, root.with_extension(round.to_string())).unwrap();
    }
}

/// A link to another file system stands in for the mount.
#[test]
fn nothing_is_archived_below_the_mount_point() {
    let Ok(disk) = tempfile::tempdir_in("/dev/shm") else {
        return crate::skip::skip("there is no /dev/shm");
    };
    let (nodes, root) = with_archive();
    let status = || quorate(&["status", &nodes.ports[0].to_string()]).stdout;
    symlink(disk.path(), &root).unwrap();
    subfolder(&root);
    fs::remove_file(&root).unwrap();
    fs::create_dir(&root).unwrap();
    wait_until("a problem", || status().contains("not mounted"));
    fs::remove_dir(&root).expect("the mount point is empty");
    symlink(disk.path(), &root).unwrap();
    wait_until("no problem", || nodes.client(0).info("persistence").contains("archive_status:ok"));
}

#[test]
fn the_archive_outlives_the_data_directory() {
    let (mut nodes, root) = with_archive();
    fs::create_dir(&root).unwrap();
    let archive = subfolder(&root);
    ask_all(&mut nodes.client(0), &["SET a 1", "SAVE", &format!("SET b {SECRET}")]);
    wait_until("the growing segment", || has_secret(&archive));
    nodes.process(0).signal("TERM");
    assert!(nodes.take(0).wait().success());
    for path in files(&archive, "").iter().chain([&archive]) {
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
    }

    fs::remove_dir_all(nodes.directory(0)).unwrap();
    nodes.restart(0);
    wait_until("a second subfolder", || files(&root, "").len() == 2);
    nodes.kill(0);
    let (data, file) = (nodes.directory(0), nodes.data.path().join("backup"));
    fs::remove_dir_all(&data).unwrap();
    let [from, file, to] = [&archive, &file, &data].map(|path| path.display().to_string());
    for args in [&["backup", &from, &file][..], &["restore", &file, "--data", &to]] {
        let outcome = quorate(args);
        assert_eq!(outcome.code, Some(0), "{}", outcome.stderr);
        assert!(!outcome.stdout.contains("complete:"), "an archive may lack the last writes");
    }
    nodes.restart(0);
    nodes.client(0).wait_for("EXISTS a b", "2");
    nodes.kill(0);

    fs::remove_dir_all(&data).unwrap();
    fs::rename(&archive, &data).unwrap();
    let started = quorate(&serve_args(nodes.ports[0], &[], nodes.data.path()));
    expect_refusal(&started, 2, &["it is an archive"]);
}
