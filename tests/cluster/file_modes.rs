//! Who may read the files that quorate writes, and which directories count as empty.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use super::{
    backups::{PROGRAM, address, path},
    common::{Nodes, Process, quorate},
    copies::run,
    directory::expect_refusal,
    formats::fixture,
};

/// Returns a command that runs the binary with these arguments and with a umask of 0.
fn without_umask(arguments: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("umask 0; exec '{PROGRAM}' {arguments}")]);
    command
}

/// Checks that only the owner has access to anything below `path`. Returns the number of files and folders checked.
fn assert_private(path: &Path) -> usize {
    let mode = path.metadata().expect("it exists").permissions().mode();
    assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());
    let entries = fs::read_dir(path).into_iter().flatten();
    1 + entries.map(|entry| assert_private(&entry.expect("ours").path())).sum::<usize>()
}

#[test]
fn only_the_owner_reads_data() {
    let mut nodes = Nodes::prepare(1, &[]);
    nodes.adopt(0, Process::spawn(without_umask(&nodes.args(0).join(" "))));
    nodes.client(0).wait_for("SET name john", "OK");
    assert_eq!(nodes.client(0).ask("SAVE"), "OK");
    let (from, rdb) = (address(&nodes), fixture("rdb/redis-8.8"));
    let old = nodes.data.path().join("old.rdb");
    fs::write(&old, "an earlier dump").unwrap();
    fs::set_permissions(&old, fs::Permissions::from_mode(0o644)).unwrap();
    for arguments in [
        format!("backup --from {from} named"),
        format!("backup --from {from} - > redirected"),
        "restore named --data restored".to_owned(),
        format!("import {rdb} --dry-run --left-out list --skip-unsupported"),
        format!("cli {from} --rdb new.rdb"),
        format!("cli {from} --rdb - > redirected.rdb"),
        format!("cli {from} --rdb old.rdb"),
    ] {
        let done = without_umask(&arguments).current_dir(nodes.data.path()).output().unwrap();
        assert!(done.status.success(), "{arguments}: {done:?}");
    }
    let entries = fs::read_dir(nodes.data.path()).unwrap();
    let seen: usize = entries.map(|entry| assert_private(&entry.unwrap().path())).sum();
    assert!(seen >= 10, "only {seen} files and folders");
}

#[test]
fn a_new_volume_counts_as_empty() {
    let mut nodes = Nodes::prepare(1, &[]);
    let (backup, data) = (fixture("backup/format-2"), path(&nodes, &nodes.ports[0].to_string()));
    for name in ["lost+found", ".snapshot"] {
        fs::create_dir_all(nodes.directory(0).join(name)).unwrap();
    }
    run(&["restore", &backup, "--data", &data]);
    expect_refusal(&quorate(&["restore", &backup, "--data", &data]), 2, &["it has checkpoint-"]);
    nodes.start_all();
    assert_eq!(nodes.client(0).ask("DBSIZE"), "11");
}
