//! Replays the commands of `docs/move/from-redis.md` and `docs/operate/standby.md`, and tests what a move checks and
//! copies besides keys.

use std::{env, fs, path::Path, process::Command};

use serde_json::json;
use tempfile::TempDir;

use super::{
    backups::{address, json_of},
    common::{Nodes, Process, installed, quorate},
    copies::run,
    cut_over::{Redis, Writer, ask, refusal, text, url, wait_for_copy},
    directory::expect_refusal,
};

const ALL_STRONG: [&str; 2] = ["--strong-databases", "auto"];

/// The commands of a page that have not been replayed yet, with local addresses in place of its host names.
struct Page {
    commands: std::vec::IntoIter<String>,
    folder: TempDir,
}

impl Page {
    fn read(page: &str, hosts: &[(&str, u16)]) -> Self {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
        let mut text = fs::read_to_string(docs.join(page)).expect("a page");
        for (host, port) in hosts {
            let usual = if host.starts_with("redis") { 6379 } else { 9000 };
            text = text.replace(&format!("-h {host}"), &format!("-p {port}"));
            for between in [':', ' '] {
                let local = format!("127.0.0.1{between}{port}");
                text = text.replace(&format!("{host}{between}{usual}"), &local);
            }
        }
        // The tests share a busy machine.
        let text = text.replace(" --cut-over\n", " --cut-over --max-pause 10s\n");
        let blocks = text.split("```").skip(1).step_by(2);
        let lines = blocks.flat_map(|block| block.trim_end().lines().skip(1));
        let commands = Vec::from_iter(lines.map(|line| line.trim().to_owned()));
        Self { commands: commands.into_iter(), folder: tempfile::tempdir().expect("a folder") }
    }

    /// Returns the page's next command, which must contain `part`. `prefix` goes before it.
    fn next(&mut self, prefix: &str, part: &str) -> Command {
        let line = self.commands.next().expect("another command");
        assert!(line.contains(part), "{line}");
        let programs = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a folder");
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{prefix} {line}")]).current_dir(self.folder.path());
        shell.env("PATH", format!("{}:{}", programs.display(), env::var("PATH").expect("PATH")));
        shell
    }

    /// Runs the next command, which must succeed. Returns its output.
    fn run(&mut self, part: &str) -> String {
        let output = self.next("timeout 60", part).output().expect("a shell");
        let [out, err] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).expect("text"));
        assert!(output.status.success(), "{part}: {out}{err}");
        out
    }

    /// Starts the next command, and waits until it has copied everything to the node at `port`.
    fn follow(&mut self, port: u16) -> Process {
        let process = Process::spawn(self.next("exec", "--follow"));
        wait_for_copy(port);
        process
    }

    fn finish(mut self) {
        assert_eq!(self.commands.next(), None, "this command is not replayed");
    }
}

#[test]
fn the_move_page_leads_to_quorate_and_back() {
    if !installed("redis-server") || !installed("redis-cli") {
        return;
    }
    let (nodes, redis) = (Nodes::start_with(3, &ALL_STRONG), Redis::start(""));
    let (old, new) = (redis.port, nodes.ports[0]);
    let hosts = [("redis1", old), ("db1", new), ("db2", nodes.ports[1]), ("db3", nodes.ports[2])];
    let mut page = Page::read("move/from-redis.md", &hosts);
    for words in ["SET name john EX 1000", "HSET user a 1", "ACL SETUSER app on >sesame ~* +@all"] {
        ask(old, words).unwrap();
    }
    let writer = Writer::start("RPUSH", "jobs", [old, new]);

    assert!(page.run("--dry-run").contains("app: --copy-users copies it"));
    let mut follower = page.follow(new);
    assert!(page.run("compare").ends_with("equal\n"));
    page.run("--cut-over");
    writer.wait_for_writes(1);
    assert!(follower.wait().success());
    assert_eq!(refusal(old).as_deref(), Some("NOREPLICAS"));
    assert_eq!(text(new, "AUTH app sesame"), "OK");

    assert_eq!(page.run("REPLICAOF"), "OK\n");
    redis.wait_for_link();
    assert!(page.run("compare").ends_with("equal\n"));
    page.run("--cut-over");
    writer.wait_for_writes(0);
    writer.finish(old);
    assert_eq!(refusal(new).as_deref(), Some("READONLY"));

    ask(new, "FOLLOW STOP").unwrap();
    page.run("--replace-all");
    assert!(page.run("compare").ends_with("equal\n"));
    ask(old, "SAVE").unwrap();
    fs::copy(redis.folder.path().join("dump.rdb"), page.folder.path().join("dump.rdb")).unwrap();
    for part in ["dump.rdb", "--rdb", "--db"] {
        assert!(page.run(part).contains("imported    3 keys"), "{part}");
    }
    page.finish();
}

#[test]
fn the_standby_page_switches_regions_and_survives_the_loss_of_one() {
    let [near, mut far] = [(); 2].map(|()| Nodes::start_with(1, &ALL_STRONG));
    let ports = [near.ports[0], far.ports[0]];
    let mut page = Page::read("operate/standby.md", &[("db1", ports[0]), ("far1", ports[1])]);
    let writer = Writer::start("RPUSH", "jobs", ports);
    let mut follower = page.follow(ports[1]);
    page.run("--cut-over");
    writer.wait_for_writes(1);
    writer.finish(ports[1]);
    assert!(follower.wait().success());

    assert!(page.run("--replace-all").contains("emptied"));
    let _follower = page.follow(ports[0]);
    ask(ports[1], "SET region far").unwrap();
    near.wait_for_value("region", "far");
    far.kill(0);
    assert!(!page.run("FOLLOW STATUS").contains("copy:"));
    page.run("FOLLOW STOP");
    assert_eq!(refusal(ports[0]), None);
    page.finish();
}

#[test]
fn a_dry_run_reports_the_setup_or_notes_what_it_may_not_ask() {
    if !installed("redis-server") {
        return;
    }
    let redis = Redis::start("maxmemory 1gb\nuser reader on >sesame ~* +@read");
    let library = "#!lua\tname=shop\nredis.register_function('one',function()end)";
    for words in [&format!("FUNCTION LOAD {library}"), "LOLWUT", "SET a 1"] {
        ask(redis.port, words).unwrap();
    }
    let report = json_of(&["import", &url(redis.port), "--dry-run"]);
    let check = &report["check"];
    assert_eq!((&report["importable"], &check["notes"]), (&json!(1), &json!([])));
    assert_eq!(check["users"][1], json!({ "name": "reader", "outcome": "--copy-users copies it" }));
    assert_eq!(check["settings"][1]["outcome"], "use --max-memory");
    assert_eq!(check["functions"], json!({ "shop": ["one"] }));
    assert_eq!(check["missing_commands"], json!({ "lolwut": 1 }));

    let reader = format!("redis://reader:sesame@127.0.0.1:{}", redis.port);
    let told = run(&["import", &reader, "--dry-run"]).stdout;
    assert_eq!(told.lines().filter(|line| line.starts_with("note ")).count(), 5, "{told}");
}

#[test]
fn users_are_copied_completely_or_not_at_all_and_lock_nobody_out() {
    if !installed("redis-server") {
        return;
    }
    let lines = "requirepass old\nnotify-keyspace-events Ex\nuser admin on >old ~* +@all\n\
                 user app on >sesame ~a* +get (~b* +set)";
    let (nodes, redis) = (Nodes::start(1), Redis::start(""));
    let (source, to, port) = (url(redis.port), address(&nodes), nodes.ports[0]);
    ask(port, "ACL SETUSER admin on >new ~* +@all").unwrap();
    // A selector with this pattern can't be stored.
    ask(redis.port, "ACL SETUSER zoe (~a))").unwrap();
    ask(redis.port, "ACL SETUSER ann on").unwrap();
    let refused = quorate(&["import", &source, "--to", &to, "--copy-users"]);
    expect_refusal(&refused, 2, &["zoe can't be copied", "nothing was copied"]);
    assert_eq!(ask(port, "ACL GETUSER ann").unwrap(), redis::Value::Nil);

    let redis = Redis::start(lines);
    let source = format!("redis://:old@127.0.0.1:{}", redis.port);
    let copy = || json_of(&["import", &source, "--to", &to, "--copy-users"])["copied_users"].take();
    let (first, second) = (copy(), copy());
    assert_eq!([&first["user admin"], &first["user default"]], ["kept", "kept"]);
    assert_eq!([&first["user app"], &second["user app"]], ["created", "unchanged"]);
    assert_eq!(text(port, "AUTH admin new"), "OK");
    let mut client = nodes.client(0);
    assert_eq!([client.ask("AUTH app sesame"), client.ask("SET b 1")], ["OK", "OK"]);
    assert!(client.ask("SET a 1").starts_with("NOPERM"));
    assert!(format!("{:?}", ask(port, "CONFIG GET notify-keyspace-events")).contains("xE"));
}
