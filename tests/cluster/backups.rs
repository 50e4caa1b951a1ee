//! Backups in pipes and on terminals, of all formats, and interrupted.

use std::{
    fs,
    io::{self, Read as _},
    net::{Shutdown, TcpListener, TcpStream},
    process::Command,
    thread,
};

use base::record::{Db, NodeId, Version};
use log::Entry;
use serde_json::{Value as Json, json};

use super::{
    common::{Nodes, PATIENCE, Process, quorate, run_with_input, wait_for},
    copies::run,
    directory::{expect_refusal, files},
    formats::{Strings, all_strings, fixture, record, write_backup},
};

pub(super) const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");

pub(super) fn json_of(args: &[&str]) -> Json {
    serde_json::from_str(&run(&[args, &["--json"]].concat()).stdout).expect("only JSON")
}

pub(super) fn address(nodes: &Nodes) -> String {
    format!("127.0.0.1:{}", nodes.ports[0])
}

pub(super) fn path(nodes: &Nodes, name: &str) -> String {
    nodes.data.path().join(name).display().to_string()
}

/// All that clients see.
pub(super) fn held(nodes: &Nodes) -> Strings {
    let mut held = Strings::new();
    for db in 0..3 {
        let client =
            redis::Client::open(format!("redis://{}/{db}", address(nodes))).expect("a URL");
        let connection = &mut client.get_connection().expect("a node");
        for key in redis::cmd("KEYS").arg("*").query::<Vec<Vec<u8>>>(connection).expect("keys") {
            let asked = redis::pipe().get(&key).cmd("PEXPIRETIME").arg(&key).query(connection);
            let (value, end): (Vec<u8>, i64) = asked.expect("a value");
            held.insert((db, key), (value, end.try_into().ok()));
        }
    }
    held
}

/// The fixtures stay as they are, so that backups of released versions can always be restored.
#[test]
fn each_format_is_restored_in_both_ways() {
    for format in [1, 2] {
        let file = fixture(&format!("backup/format-{format}"));
        let told = json_of(&["verify", &file]);
        assert_eq!((&told["format"], &told["keys"]), (&json!(format), &json!([11, 0, 1])));
        let mut nodes = Nodes::prepare(1, &[]);
        let directory = nodes.directory(0).display().to_string();
        fs::create_dir_all(&directory).unwrap();
        fs::write(nodes.directory(0).join("checkpoint.tmp"), "of a restore that was killed")
            .unwrap();
        assert_eq!(json_of(&["restore", &file, "--data", &directory])["records"], 12);
        assert_eq!(json_of(&["verify", &directory])["records"], 12);
        nodes.start_all();
        assert_eq!(held(&nodes), all_strings(2));

        assert_eq!(nodes.client(0).ask("FLUSHALL"), "OK");
        let (bytes, cut, to) = (fs::read(&file).unwrap(), path(&nodes, "cut"), address(&nodes));
        fs::write(&cut, &bytes[..bytes.len() - 1]).unwrap();
        expect_refusal(&quorate(&["restore", &cut, "--to", &to]), 2, &["nothing was restored"]);
        expect_refusal(&quorate(&["verify", &cut]), 2, &["cut, byte "]);
        assert_eq!(held(&nodes), Strings::new());
        run_with_input(PROGRAM, &["restore", "-", "--to", &to], &bytes);
        assert_eq!(held(&nodes), all_strings(2));
    }
}

/// The data takes several ranges of slots.
#[test]
fn a_backup_goes_through_a_pipe() {
    let (from, to) = (Nodes::start(1), Nodes::start(1));
    let sets: Vec<_> = (0..100).map(|key| format!("SETRANGE k{key} 100000 {key}\n")).collect();
    from.client(0).pipeline(&sets);
    let script = r#""$0" backup --from "$1" - | "$0" restore - --to "$2""#;
    let told = run_with_input("sh", &["-c", script, PROGRAM, &address(&from), &address(&to)], b"");
    assert!(told.contains(" 100 records written") && held(&from) == held(&to), "{told}");
    let file = path(&from, "backup");
    let told = json_of(&["backup", "--from", &address(&from), &file]);
    assert_eq!(told["bytes"], fs::metadata(&file).unwrap().len());
}

#[test]
fn a_flush_during_a_backup_covers_the_records_before_it() {
    let nodes = Nodes::start(1);
    let flush = Entry::Flush { db: Db::QUORUM, version: Version::at(2, NodeId(0), 1) };
    let file = path(&nodes, "backup");
    fs::write(&file, write_backup([record(b"old", b"", 1), record(b"new", b"", 3), flush]))
        .unwrap();
    assert_eq!(json_of(&["restore", &file, "--to", &address(&nodes)])["deleted"], 1);
    assert_eq!(held(&nodes).into_keys().collect::<Vec<_>>(), [(1, b"new".to_vec())]);
}

fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    listener.set_nonblocking(true).expect("a socket");
    let address = listener.local_addr().expect("it is bound").to_string();
    (listener, address)
}

fn accept(listener: &TcpListener) -> TcpStream {
    let (client, _) = wait_for("a client", || listener.accept().ok());
    client.set_nonblocking(false).expect("a socket");
    client
}

/// The header of the file is written before the first node is asked.
#[test]
fn a_killed_backup_leaves_no_file() {
    let (folder, (listener, from)) = (tempfile::tempdir().unwrap(), listen());
    let file = folder.path().join("backup").display().to_string();
    let mut backup = Process::start(&["backup", "--from", &from, &file].map(str::to_owned));
    let _unanswered = accept(&listener);
    backup.kill();
    assert_eq!(files(folder.path(), "backup").len(), 0);
}

/// Passes one connection on to a node, and breaks it after `limit` bytes of requests.
fn relay(listener: &TcpListener, nodes: &str, limit: u64) {
    let (client, node) = (accept(listener), TcpStream::connect(nodes).expect("a node"));
    node.set_read_timeout(Some(PATIENCE)).expect("a socket");
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &node, &mut &client));
        let _ = io::copy(&mut (&client).take(limit), &mut &node);
        let _ = node.shutdown(Shutdown::Write);
    });
}

#[test]
fn an_interrupted_restore_is_resumed() {
    let (nodes, empty, (listener, to)) = (Nodes::start(1), Nodes::start(1), listen());
    let keys: Vec<String> = (0..5000).map(|key| format!("k{key}")).collect();
    let (file, note) = (path(&nodes, "backup"), path(&nodes, "backup.resume"));
    fs::write(&file, write_backup(keys.iter().map(|key| record(key.as_bytes(), b"v", 1)))).unwrap();
    let restore = |nodes: &Nodes, limit, flags: &[&str]| {
        let node = address(nodes);
        thread::scope(|scope| {
            scope.spawn(|| relay(&listener, &node, limit));
            quorate(&[&["restore", &file, "--to", &to, "--json"], flags].concat())
        })
    };
    expect_refusal(&restore(&nodes, 80_000, &[]), 1, &["--resume"]);
    let mut client = nodes.client(0);
    assert_eq!([client.ask("SELECT 1"), client.ask("SET k0 newer")], ["OK", "OK"]);
    expect_refusal(&restore(&empty, u64::MAX, &["--resume"]), 2, &["lacks a key"]);
    expect_refusal(&restore(&nodes, u64::MAX, &["--resume", "--db", "1"]), 2, &["of another"]);
    expect_refusal(&restore(&nodes, u64::MAX, &["--resume-file", &file]), 2, &["no resume file"]);
    let resumed = restore(&nodes, u64::MAX, &["--resume"]);
    assert_eq!(resumed.code, Some(0), "{}", resumed.stderr);
    assert_eq!([client.ask("DBSIZE"), client.ask("GET k0")], ["5000", "newer"]);
    assert!(fs::metadata(note).is_err());
}

#[test]
fn a_resumed_restore_writes_what_was_refused() {
    let nodes = Nodes::start(1);
    let (file, to) = (path(&nodes, "backup"), address(&nodes));
    fs::write(&file, write_backup([b"a", b"b", b"c"].map(|key| record(key, b"v", 1)))).unwrap();
    assert_eq!(nodes.client(0).ask("ACL SETUSER some on >word +@all ~a ~c"), "OK");
    let refused = quorate(&["restore", &file, "--to", &format!("redis://some:word@{to}")]);
    expect_refusal(&refused, 1, &["database 1, key b: NOPERM"]);
    assert_eq!(json_of(&["restore", &file, "--to", &to, "--resume"])["written_before"], 1);
    assert_eq!(held(&nodes).len(), 3);
}

#[test]
fn a_terminal_gets_progress_and_no_backup() {
    let on_terminal = |args: &[&str]| {
        let mut command = Command::new(PROGRAM);
        command.args(args);
        let session = rexpect::session::spawn_command(command, Some(PATIENCE.as_millis() as u64));
        session.and_then(|mut session| session.exp_eof()).expect("it ends")
    };
    let file = fixture("backup/format-2");
    let shown = on_terminal(&["verify", &file]);
    assert!(shown.contains("checking: 9") && shown.contains("\r\x1b[Kbackup  "), "{shown:?}");
    assert_eq!(run(&["verify", &file]).stderr, "");
    assert!(on_terminal(&["backup", "data", "-"]).contains("standard output is a terminal"));
}

#[test]
fn check_prints_json() {
    let nodes = Nodes::start(1);
    let told = json_of(&["check", &address(&nodes), "--seconds", "1", "--clients", "1"]);
    assert!(told["passed"] == true && told["answers"].as_u64() > Some(0), "{told}");
}
