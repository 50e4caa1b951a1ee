//! Replays the mistakes of `docs/operate/disasters.md` under heavy load, with one shard and with two.
//! `tests/ecosystem/apps/undo.py` replays the first with BullMQ, and `tests/drills/reference` all of them.

use std::{
    collections::VecDeque,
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

const DISASTERS: &str = include_str!("../../../docs/operate/disasters.md");
const NODES: [&str; 3] = ["db1:9000", "db2:9000", "db3:9000"];

/// The commands of a page that have not been replayed yet, each with the output that the page shows.
struct Page {
    steps: VecDeque<(&'static str, &'static str)>,
    /// Words of the page, such as addresses, and what stands for them in the test.
    replacements: Vec<(&'static str, String)>,
    /// The working directory of the commands.
    folder: TempDir,
}

impl Page {
    fn new(text: &'static str, nodes: &Nodes) -> Self {
        let blocks = text.split("```").skip(1).step_by(2);
        let steps = blocks.flat_map(|block| block.split("\n$ quorate ").skip(1));
        let addresses = nodes.ports.iter().map(|port| format!("localhost:{port}"));
        Self {
            steps: steps.map(|step| step.split_once('\n').unwrap_or((step, ""))).collect(),
            replacements: NODES.into_iter().zip(addresses).collect(),
            folder: tempfile::tempdir().expect("a folder"),
        }
    }

    fn localize(&self, text: &str) -> String {
        self.replacements
            .iter()
            .fold(text.to_owned(), |text, (word, local)| text.replace(word, local))
    }

    /// Returns a shell that runs `script`, in which `$0` is the program.
    fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", script, env!("CARGO_BIN_EXE_quorate")]).current_dir(self.folder.path());
        shell
    }

    /// Runs the next command, which must contain `part` and succeed. Returns its output.
    fn attempt(&self, part: &str) -> String {
        let (command, _) = *self.steps.front().expect("another command");
        assert!(command.contains(part), "{command}");
        self.confirm(command)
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

    /// Whether the output has all lines that the page shows for the next command, apart from their numbers.
    fn shows(&self, printed: &str) -> bool {
        let (printed, shown) = (without_numbers(printed), without_numbers(self.steps[0].1));
        shown.lines().all(|shown| printed.lines().any(|line| is_shown(line, shown)))
    }

    /// Runs the next command once. It must print what the page shows.
    fn run(&mut self, part: &str) -> String {
        let printed = self.attempt(part);
        assert!(self.shows(&printed), "the page shows:\n{}", self.steps[0].1);
        self.steps.pop_front();
        printed
    }

    fn finish(&self) {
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
    let library = crate::damage::build_library("slow_disk.c", nodes.data.path());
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
