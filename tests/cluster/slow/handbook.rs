//! Replays the mistakes of `docs/operate/disasters.md` under load, and `docs/operate/slow.md` with each cause planted.
//! `tests/ecosystem/apps/undo.py` replays the first with BullMQ.

use std::{
    collections::VecDeque,
    fs,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use tempfile::TempDir;

use crate::{
    common::{Client, Nodes, PATIENCE, Process, wait_for_strong, wait_until},
    copies::run,
    shard_backups::add,
    shards_page::is_shown,
};

pub(crate) const DISASTERS: &str = include_str!("../../../docs/operate/disasters.md");
const SLOW: &str = include_str!("../../../docs/operate/slow.md");
const NODES: [&str; 3] = ["db1:9000", "db2:9000", "db3:9000"];
/// Three quarters of the delay in `slow_disk.c`.
const SLOW_DISK_MS: f64 = 112.0;
/// The pause of a well-behaved client after each request.
const PAUSE: Duration = Duration::from_millis(20);

/// The commands of a page that have not been replayed yet, each with the output that the page shows.
pub(crate) struct Page {
    steps: VecDeque<(&'static str, &'static str)>,
    /// Words of the page, such as addresses, and what stands for them in the test.
    pub(crate) replacements: Vec<(&'static str, String)>,
    /// The environment and the working directory of the commands.
    pub(crate) variables: Vec<(&'static str, String)>,
    pub(crate) folder: TempDir,
}

impl Page {
    fn new(text: &'static str, nodes: &Nodes) -> Self {
        Self::with_hosts(text, &NODES, &nodes.ports)
    }

    pub(crate) fn with_hosts(text: &'static str, hosts: &[&'static str], ports: &[u16]) -> Self {
        let blocks = text.split("```").skip(1).step_by(2);
        let steps = blocks.flat_map(|block| block.split("\n$ quorate ").skip(1));
        let addresses = ports.iter().map(|port| format!("localhost:{port}"));
        Self {
            steps: steps.map(|step| step.split_once('\n').unwrap_or((step, ""))).collect(),
            replacements: hosts.iter().copied().zip(addresses).collect(),
            variables: Vec::new(),
            folder: tempfile::tempdir().expect("a folder"),
        }
    }

    pub(crate) fn localize(&self, text: &str) -> String {
        self.replacements
            .iter()
            .fold(text.to_owned(), |text, (word, local)| text.replace(word, local))
    }

    /// Returns a shell that runs `script`, in which `$0` is the program.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", script, env!("CARGO_BIN_EXE_quorate")]).current_dir(self.folder.path());
        shell.envs(self.variables.iter().cloned());
        shell
    }

    /// Runs the program, and returns its output. Both `arguments` and the output have the page's node names.
    pub(crate) fn output(&self, arguments: &str) -> Result<String, String> {
        let line = self.localize(arguments);
        let script = format!("timeout {} \"$0\" 2>&1 {line}", PATIENCE.as_secs());
        let output = self.shell(&script).output().expect("a shell");
        let mut printed = String::from_utf8(output.stdout).expect("text");
        self.replacements.iter().for_each(|(word, local)| printed = printed.replace(local, word));
        println!("$ quorate {line}\n{printed}");
        if output.status.success() { Ok(printed) } else { Err(printed) }
    }

    /// Runs the next command, which must contain `part` and succeed. Returns its output.
    fn attempt(&self, part: &str) -> String {
        let (command, _) = *self.steps.front().expect("another command");
        assert!(command.contains(part), "{command}");
        if command.starts_with("undo ") {
            return self.confirm(command);
        }
        // The page shows replies as they appear at a terminal.
        self.output(&command.replace("cli ", "cli --no-raw ")).expect(command)
    }

    /// Runs a command at a terminal, and answers its question with yes. It must succeed.
    fn confirm(&self, arguments: &str) -> String {
        const QUESTION: &str = "another event: ";
        // The pipe keeps the progress out of the output.
        let script = format!("(\"$0\" {}; echo exit $?) 2>&1 | cat", self.localize(arguments));
        let patience = Some(PATIENCE.as_millis() as u64);
        let mut terminal =
            rexpect::session::spawn_command(self.shell(&script), patience).expect("a terminal");
        let preview = terminal.exp_string(QUESTION).expect("a question");
        terminal.send_line("yes").expect("it is open");
        let printed = format!("{preview}{QUESTION}yes\n{}", terminal.exp_eof().expect("an end"));
        println!("$ quorate {arguments}\n{printed}");
        assert_eq!(printed.lines().last(), Some("exit 0"));
        printed
    }

    /// Starts the next command, which must contain `part` and runs a node.
    pub(crate) fn start(&mut self, part: &str) -> Process {
        let (command, _) = self.steps.pop_front().expect("another command");
        assert!(command.contains(part), "{command}");
        Process::spawn(self.shell(&format!("exec \"$0\" {}", self.localize(command))))
    }

    /// Whether the output has all lines that the page shows for the next command, apart from their numbers.
    fn shows(&self, printed: &str) -> bool {
        let (printed, shown) = (without_numbers(printed), without_numbers(self.steps[0].1));
        shown.lines().all(|shown| printed.lines().any(|line| is_shown(line, shown)))
    }

    /// Runs the next command once. It must print what the page shows.
    pub(crate) fn run(&mut self, part: &str) -> String {
        let printed = self.attempt(part);
        assert!(self.shows(&printed), "the page shows:\n{}", self.steps[0].1);
        self.steps.pop_front();
        printed
    }

    /// Repeats the next command until it prints what the page shows, and that output `names_cause`.
    fn observe(&mut self, part: &str, names_cause: impl Fn(&str) -> bool) {
        wait_until(self.steps[0].1, || {
            let printed = self.attempt(part);
            self.shows(&printed) && names_cause(&printed)
        });
        self.steps.pop_front();
    }

    pub(crate) fn finish(&self) {
        assert_eq!(self.steps.front(), None, "this command is not replayed");
    }
}

/// Replaces each number with `#` and each unit of size with `B`, but keeps the nodes apart.
fn without_numbers(text: &str) -> String {
    let words =
        [(NODES[0], "one"), (NODES[1], "two"), (NODES[2], "three"), ("KiB", "B"), ("MiB", "B")];
    let text = words.iter().fold(text.to_owned(), |text, (word, other)| text.replace(word, other));
    let is_numeric = |letter: char| letter.is_ascii_digit() || letter == '.';
    let mut letters = Vec::from_iter(text.chars().map(|it| if is_numeric(it) { '#' } else { it }));
    letters.dedup_by(|second, first| (*first, *second) == ('#', '#'));
    String::from_iter(letters)
}

/// A client that sends one request after another, until it is stopped or gets an error.
struct Load {
    is_stopped: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    thread: Option<JoinHandle<()>>,
}

impl Load {
    /// `request` returns the request with a given number.
    fn start(
        mut client: Client,
        pause: Duration,
        request: impl Fn(usize) -> String + Send + 'static,
    ) -> Self {
        let (is_stopped, acknowledged) =
            (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let (must_stop, count) = (Arc::clone(&is_stopped), Arc::clone(&acknowledged));
        let is_accepted = |reply: String| !reply.starts_with("NO") && !reply.starts_with("INDOUBT");
        let thread = thread::spawn(move || {
            while !must_stop.load(Relaxed)
                && client.try_ask(&request(count.load(Relaxed))).is_ok_and(is_accepted)
            {
                count.fetch_add(1, Relaxed);
                thread::sleep(pause);
            }
        });
        Self { is_stopped, acknowledged, thread: Some(thread) }
    }

    fn acknowledged(&self) -> usize {
        self.acknowledged.load(Relaxed)
    }

    fn wait_for_more(&self, count: usize) {
        let goal = self.acknowledged() + count;
        wait_until("more replies", || self.acknowledged() >= goal);
    }

    fn has_ended(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_stopped.store(true, Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn undo_mistakes(nodes: &Nodes) {
    const WRITERS: usize = 6;
    let section =
        DISASTERS.split("\n## ").find(|it| it.starts_with("A mistake")).expect("a section");
    let key = |writer: usize, number: usize| format!("user:{}", 100 + number * WRITERS + writer);
    let (mut page, mut client) = (Page::new(section, nodes), nodes.client(2));
    assert_eq!(client.ask("MSET user:1 old user:17 right bull:mail:id 70"), "OK");
    let writers: [Load; WRITERS] = std::array::from_fn(|writer| {
        let request = move |number| format!("SET {} kept", key(writer, number));
        Load::start(nodes.client(writer % 3), Duration::ZERO, request)
    });
    writers.iter().for_each(|writer| writer.wait_for_more(20));
    assert_eq!(client.ask("FLUSHALL"), "OK");
    assert_eq!(client.ask("MSET user:1 new bull:mail:wait 1"), "OK");
    writers.iter().for_each(|writer| writer.wait_for_more(5));

    assert!(page.run("--exclude").contains("FLUSHALL by \"default\" from 127.0.0.1:"));
    for (writer, load) in writers.into_iter().enumerate() {
        let keys = Vec::from_iter((0..load.acknowledged()).map(|number| key(writer, number)));
        let lost = keys.iter().zip(client.table(&keys)).find(|(_, value)| value != "kept");
        assert_eq!(lost, None);
    }
    let replies = ["GET user:1", "GET user:17", "EXISTS bull:mail:id"].map(|it| client.ask(it));
    assert_eq!(replies, ["new", "right", "0"]);

    page.run("--into-db");
    let mut spare = nodes.client(1);
    let replies = ["SELECT 9", "DBSIZE", "GET bull:mail:id"].map(|it| spare.ask(it));
    assert_eq!(replies, ["OK", "1", "70"]);
    assert_eq!(spare.ask("FLUSHDB"), "OK");
    assert_eq!([spare.ask("DBSIZE"), client.ask("GET bull:mail:wait")], ["0", "1"]);

    assert_eq!(client.ask("SET user:17 wrong"), "OK");
    page.run("--changes");
    assert_eq!(client.ask("GET user:17"), "right");
    page.finish();
}

#[test]
fn undoing_a_flush_under_load_loses_no_acknowledged_write() {
    undo_mistakes(&Nodes::start(3));
}

#[test]
fn the_same_steps_undo_a_flush_of_two_shards() {
    let (first, second) = (Nodes::start(3), Nodes::start(1));
    add(&first, &second, 2);
    undo_mistakes(&first);
}

/// Starts three nodes, of which the first leads. A node's disk is slow while its [`slow_disk_mark`] exists.
pub(crate) fn nodes_with_slow_disks() -> Nodes {
    // The test expects one leader throughout, also on a busy machine.
    let mut nodes = Nodes::prepare(3, &["--suspect-timeout", "2s"]);
    let library = nodes.data.path().join("slow_disk.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/slow_disk.c");
    let built = Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status();
    assert!(built.expect("a C compiler, as for the build").success());
    for node in 0..3 {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(nodes.args(node)).env("LD_PRELOAD", &library);
        command.env("SLOW_DISK", slow_disk_mark(&nodes, node));
        nodes.adopt(node, Process::spawn(command));
    }
    nodes.ports.iter().for_each(|port| wait_for_strong(*port));
    if nodes.leader() != 0 {
        let first = format!("localhost:{}", nodes.ports[0]);
        run(&["failover", &first, "--to", &first]);
    }
    nodes
}

pub(crate) fn slow_disk_mark(nodes: &Nodes, node: usize) -> std::path::PathBuf {
    nodes.directory(node).with_extension("slow")
}

fn named_client(nodes: &Nodes, node: usize, name: &str) -> Client {
    let mut client = nodes.client(node);
    assert_eq!(client.ask(&format!("CLIENT SETNAME {name}")), "OK");
    client
}

fn first_row_ends_with(end: &str) -> impl Fn(&str) -> bool {
    move |table| table.lines().nth(1).is_some_and(|row| row.ends_with(end))
}

/// Returns the milliseconds that LATENCY DOCTOR gives for each disk.
fn disk_times(report: &str) -> Vec<f64> {
    let line = report.lines().find(|line| line.starts_with("A write to the disk"));
    line.unwrap_or_default().split(' ').filter_map(|word| word.parse().ok()).collect()
}

#[test]
fn the_steps_name_a_slow_script_a_hot_key_a_noisy_client_and_slow_disks() {
    const SCRIPT: &str =
        "EVAL \"for i = 1, 2e7 do end return redis.call('INCR', KEYS[1])\" 1 report";
    let nodes = nodes_with_slow_disks();
    let (mut page, mut admin) = (Page::new(SLOW, &nodes), nodes.client(1));
    // The client that suffers is at a follower.
    let _victim = Load::start(nodes.client(1), PAUSE, |number| format!("SET user:{number} x"));

    let script = Load::start(named_client(&nodes, 2, "reports"), PAUSE, |_| SCRIPT.to_owned());
    script.wait_for_more(2);
    page.observe("DOCTOR", |_| true);
    page.observe("SLOWLOG", |entry| entry.contains("2e7"));
    page.observe("SLOWLOG", |entry| entry.contains("2e7"));
    drop(script);

    let counters =
        [0, 1, 2].map(|node| Load::start(nodes.client(node), PAUSE, |_| "INCR visits".to_owned()));
    page.observe("--view keys", first_row_ends_with(" visits"));

    assert_eq!(admin.ask("ACL SETUSER crawler on >sesame ~* +@all"), "OK");
    let mut crawler = named_client(&nodes, 2, "import");
    crawler.wait_for("AUTH crawler sesame", "OK");
    let crawler = Load::start(crawler, Duration::ZERO, |number| format!("GET page:{number}"));
    page.observe("--view clients", first_row_ends_with(" import"));
    page.run("SETUSER");
    assert_eq!(page.run("KILL"), "(integer) 1\n");
    wait_until("the end of the noisy client", || crawler.has_ended());
    wait_until("a refused login", || nodes.client(2).ask("AUTH crawler sesame") != "OK");
    assert!(!counters.iter().any(Load::has_ended));
    drop(counters);

    for node in [0, 2] {
        fs::write(slow_disk_mark(&nodes, node), "").unwrap();
    }
    // Without this, the script would dominate the report for a minute.
    admin.ask("LATENCY RESET");
    page.observe("DOCTOR", |report| {
        disk_times(report).iter().map(|ms| *ms > SLOW_DISK_MS).eq([false, true, true])
    });
    page.finish();
}
