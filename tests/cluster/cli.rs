//! The binary as its users see it: processes, their output and their exit codes. Other tests check what nodes do with
//! requests.
//!
//! No test waits for a fixed time: each waits for a condition, with a limit that only a stuck
//! program reaches. Each process ends with its test.

use std::{
    io::{BufRead as _, BufReader, Read as _},
    net::{TcpListener, TcpStream},
    process::{Child, Command, ExitStatus, Output, Stdio},
    thread,
    time::{Duration, Instant},
};

use tempfile::TempDir;

use super::common::free_ports;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");
/// The timeout of every wait, far longer than anything here takes.
const PATIENCE: Duration = Duration::from_secs(20);

#[test]
fn help_shows_examples() {
    let output = quorate(&["--help"]);
    assert_eq!(output.status.code(), Some(0));
    let text = stdout(&output);
    for part in ["Usage:", "demo", "--peers", "Examples:", "nc localhost 9000", "QUORATE_LOG"] {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
    assert!(output.stderr.is_empty());
}

#[test]
fn each_command_has_help_with_examples() {
    for (command, parts) in [
        ("backup", &["DIR", "FILE", "monday.backup"][..]),
        (
            "bench",
            &["--against", "--rate", "--zipf", "coordinated omission", "QUORATE_PASSWORD", "-a"],
        ),
        ("check", &["HOST:PORT,...", "--history", "Exit code 0"]),
        ("cli", &["--level", "--json", "-h, --host", "quorate cli < commands.txt", "NO_COLOR"]),
        ("compare", &["--db", "--wait", "--replicated-only", "exit code is 0"]),
        ("completions", &["bash", "zsh", "fish"]),
        ("demo", &["--port", "--data", "--shards"]),
        ("import", &["--dry-run", "--left-out", "dump.rdb", "redis://"]),
        ("manual", &["DIR", "man quorate"]),
        ("restore", &["--data", "--to", "--db", "monday.backup"]),
        ("shards", &["--wait", "--rate", "Exit code 0"]),
        ("status", &["HOST:PORT", "exit code 0"]),
        ("top", &["--once", "--json", "--interval", "Exit code 1", "QUORATE_PASSWORD", "-a"]),
        ("verify", &["DIR", "exit code 0"]),
    ] {
        let output = quorate(&[command, "--help"]);
        assert_eq!(output.status.code(), Some(0));
        let text = stdout(&output);
        assert!(text.contains("Examples:"), "{text}");
        for part in parts {
            assert!(text.contains(part), "no {part:?} in:\n{text}");
        }
    }
}

#[test]
fn help_as_an_argument_is_like_the_flag() {
    assert_eq!(stdout(&quorate(&["help"])), stdout(&quorate(&["--help"])));
    assert_eq!(stdout(&quorate(&["help", "top"])), stdout(&quorate(&["top", "--help"])));
    assert_eq!(quorate(&["help"]).status.code(), Some(0));
}

#[test]
fn a_disaster_recovery_start_needs_data_and_makes_no_directory() {
    let folder = TempDir::new().expect("a place for tests");
    let missing = folder.path().join("data");
    let output = quorate(&["0", "--cold-start", "--data", &missing.to_string_lossy()]);
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(2), "{error}");
    assert!(error.contains("needs data") && !missing.exists(), "{error}");
}

#[test]
fn completion_scripts_have_the_subcommands() {
    for (shell, begin, check) in
        [("bash", "_quorate()", "bash"), ("zsh", "#compdef quorate", "zsh"), ("fish", "#", "fish")]
    {
        let output = quorate(&["completions", shell]);
        assert_eq!(output.status.code(), Some(0));
        let script = stdout(&output);
        assert!(script.starts_with(begin), "{shell}: {script:.80}");
        for part in ["bench", "completions", "against", "cold-start"] {
            assert!(script.contains(part), "{shell}: no {part}");
        }
        // The shell itself checks the script, if it is installed.
        let folder = tempfile::tempdir().expect("a place for tests");
        let file = folder.path().join("script");
        std::fs::write(&file, script).expect("it can be written");
        match Command::new(check).arg("-n").arg(&file).output() {
            Ok(output) => assert!(output.status.success(), "{shell}: {}", stderr(&output)),
            Err(_) => crate::skip::skip(&format!("{shell} is not installed")),
        }
    }
}

#[test]
fn version_is_that_of_the_package_and_its_commit() {
    let output = quorate(&["--version"]);
    assert_eq!(output.status.code(), Some(0));
    let text = stdout(&output);
    let commit = text.strip_prefix(concat!("quorate ", env!("CARGO_PKG_VERSION"), " ("));
    // A copy without git does not know the commit.
    let commit = commit.and_then(|rest| rest.trim_end().strip_suffix(")")).expect("a commit");
    assert!(commit.starts_with("commit ") || commit == "of an unknown commit", "{text}");
}

#[test]
fn without_arguments_there_is_help_and_code_2() {
    let output = quorate(&[]);
    assert_eq!(output.status.code(), Some(2));
    assert!(output.stdout.is_empty());
    assert!(stderr(&output).contains("Usage:"));
}

#[test]
fn a_port_in_use_is_reported_with_code_2() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    let port = taken.local_addr().expect("it is bound").port().to_string();
    for arguments in [&[port.as_str()][..], &["demo", "--port", &port]] {
        let output = quorate(arguments);
        assert_eq!(output.status.code(), Some(2));
        let expected = format!("quorate: port {port} is in use; ");
        assert!(stderr(&output).starts_with(&expected), "{}", stderr(&output));
    }
}

#[test]
fn log_filters_are_checked() {
    for wanted in ["quorate=loud", "loud", "quorat=debug"] {
        let mut command = Command::new(PROGRAM);
        let output = command.arg("0").env("QUORATE_LOG", wanted).output().expect("it runs");
        assert_eq!(output.status.code(), Some(2));
        assert!(stderr(&output).starts_with("quorate: the variable QUORATE_LOG is invalid: "));
    }
}

#[test]
fn unknown_log_levels_do_not_disable_the_log() {
    for (wanted, shows) in [("debug ", true), ("verbose", true), ("warning", false), (" ", true)] {
        let mut node = Running::start_with(&["0"], Some(wanted));
        node.lines(4);
        node.signal("TERM");
        assert_eq!(node.wait().code(), Some(0));
        assert_eq!(node.stderr().contains("INFO"), shows, "{wanted:?}");
    }
}

#[test]
fn all_nodes_can_be_given_one_list_with_spaces() {
    let ports = free_ports(2);
    let (port, peer) = (ports[0], ports[1]);
    let own = format!("localhost:{port},");
    let mut node = Running::start(&[&port.to_string(), "--peers", &own, &peer.to_string()]);
    let peers = &node.lines(2)[1];
    assert!(peers.contains(&format!("localhost:{peer}; this node is ")), "{peers}");
    assert!(peers.ends_with("a majority is 2 of 2: while one node is down, requests are refused"));
}

#[test]
fn a_node_starts_with_five_lines_and_stops_on_sigterm_with_code_0() {
    let mut node = Running::start(&["0"]);
    let text = node.lines(5);
    assert!(text[1].starts_with("peers      none; this node is n0 localhost:"), "{text:?}");
    assert!(text[1].ends_with("it is a majority by itself"), "{text:?}");
    let port = port_in(&text[0]);
    let data =
        format!("data       ./quorate-{port}: new; a write is acknowledged once it is synced");
    assert!(text[2].starts_with(&data), "{text:?}");
    assert!(text[3].starts_with(&format!("pages      http://localhost:{port}/ ")), "{text:?}");
    assert!(text[4].contains(&format!("nc localhost {port}")), "{text:?}");
    let _client = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    node.signal("TERM");
    assert_eq!(node.wait().code(), Some(0));
    let logs = node.stderr();
    assert!(logs.contains("received SIGTERM"), "{logs}");
    assert!(logs.trim_end().ends_with("stopped"), "the last lines of the log are written: {logs}");
    assert!(!logs.contains('\x1b'), "no colours into a file: {logs}");
}

#[test]
fn a_node_stops_on_sigint_too() {
    let mut node = Running::start(&["0"]);
    node.lines(4);
    node.signal("INT");
    assert_eq!(node.wait().code(), Some(0));
}

fn quorate(arguments: &[&str]) -> Output {
    let mut command = Command::new("timeout");
    command.args([&PATIENCE.as_secs().to_string(), PROGRAM]).args(arguments);
    command.env_remove("QUORATE_LOG").stdin(Stdio::null());
    command.output().expect("timeout is installed")
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Returns the port in the first line of a node's output.
fn port_in(line: &str) -> u16 {
    let address = line.split_whitespace().nth(1).expect("an address follows the word");
    let (_, port) = address.rsplit_once(':').expect("an address has a port");
    port.parse().expect("a port is a number")
}

/// A node in a folder of its own. Dropping it kills the process.
struct Running {
    child: Child,
    _folder: TempDir,
    stdout: BufReader<std::process::ChildStdout>,
}

impl Running {
    fn start(arguments: &[&str]) -> Self {
        Self::start_with(arguments, None)
    }

    /// Like `start`, with a value for `QUORATE_LOG`.
    fn start_with(arguments: &[&str], log: Option<&str>) -> Self {
        let folder = tempfile::tempdir().expect("a place for tests");
        let mut command = Command::new(PROGRAM);
        command.args(arguments).env_remove("QUORATE_LOG").stdin(Stdio::null());
        command.current_dir(folder.path()).envs(log.map(|log| ("QUORATE_LOG", log)));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the program was built");
        let stdout = child.stdout.take().expect("it is piped");
        Self { child, _folder: folder, stdout: BufReader::new(stdout) }
    }

    /// Returns the next lines of output, or fewer if the process ends.
    fn lines(&mut self, count: usize) -> Vec<String> {
        let lines = (&mut self.stdout).lines().take(count);
        lines.map(|line| line.expect("it prints text")).collect()
    }

    fn signal(&self, name: &str) {
        let signal = format!("-{name}");
        let id = self.child.id().to_string();
        let status = Command::new("kill").args([signal, id]).status();
        assert!(status.expect("there is a kill").success());
    }

    fn wait(&mut self) -> ExitStatus {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.child.try_wait().expect("it is our child") {
                return status;
            }
            assert!(Instant::now() < deadline, "it has not ended in {PATIENCE:?}");
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns everything that the process has written to stderr, once it has ended.
    fn stderr(&mut self) -> String {
        let mut text = String::new();
        let mut stderr = self.child.stderr.take().expect("it is piped");
        stderr.read_to_string(&mut text).expect("it logs text");
        text
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

mod slow {
    use super::*;

    #[test]
    fn usage_errors_are_printed_once_with_code_2() {
        let cases: &[(&[&str], &str)] = &[
            (
                &["banana"],
                "invalid value 'banana' for '<PORT>': it is neither a command nor a port",
            ),
            (&["65536"], "65536 is not in 0..=65535"),
            (&["9000", "--no-such-flag"], "unexpected argument '--no-such-flag'"),
            (&["--peers", "localhost:9001"], "<PORT>"),
            (&["9000", "--peers", "localhost"], "bad address \"localhost\": the port is missing"),
            (&["9000", "--peers", "localhost:9001,"], "bad address \"\": the host is missing"),
            (&["9000", "--peers", "db1:9001"], "loopback only"),
            // No machine has this address, so that nothing is opened if the check fails.
            (&["9000", "--listen", "198.51.100.1"], "--trust-network"),
            (&["9000", "--listen", "127.1"], "an IPv4 address has four numbers"),
            (&["9000", "--password-file", "/dev/null"], "every user of this machine may"),
            (&["9000", "--peers", "127.1:9000"], "an IPv4 address has four numbers"),
            (&["9000", "--peers", "localhost:9001,[::1]:9001"], "\"[::1]:9001\" is listed twice"),
            (&["9000", "--advertise", "localhost:x"], "the port must be a number from 1 to 65535"),
            (&["0", "--peers", "localhost:9001"], "peers can't know"),
            (&["verify"], "<DIR|FILE>"),
            (&["backup", "file"], "<DIR|HOST:PORT>"),
            (&["backup", "data", "file", "--from", "localhost:1"], "cannot be used with"),
            (&["backup", "data", "file", "--db", "quorum"], "cannot be used with"),
            (&["restore", "file"], "--data"),
            (&["restore", "file", "--data", "a", "--to", "localhost:1"], "cannot be used with"),
            (&["restore", "file", "--data", "a", "--db", "quorum"], "cannot be used with"),
            (&["restore", "file", "--to", "localhost:1", "--db", "3"], "invalid value '3'"),
            (&["restore", "file", "--to", "localhost:1", "--db", "2"], "eventual for 2"),
            (&["backup", "file", "--from", "localhost:1", "--db", "0,1"], "strong for 0"),
            (&["demo", "--port", "65534"], "65534 is not in 0..=65533"),
            (&["cli", "-p", "0"], "0 is not in 1.."),
            (&["cli", "--level", "weak"], "invalid value 'weak'"),
            (&["cli", "--level", "strong", "-n", "1"], "cannot be used with"),
            (&["cli", "--json", "--raw", "PING"], "cannot be used with"),
            (&["cli", "-x"], "<COMMAND>"),
            (&["completions"], "<SHELL>"),
            (&["completions", "csh"], "invalid value 'csh'"),
            (&["manual", "/dev/null/man"], "can't write to /dev/null/man"),
            (&["bench", "localhost:x"], "the port must be a number from 1 to 65535"),
            (&["bench", "--clients", "0"], "0 is not in 1..=10000"),
            (&["bench", "--reads", "101"], "must be a number from 0 to 100"),
            (&["bench", "--value-size", "9-8"], "invalid value '9-8'"),
            (&["bench", "--requests", "5", "--rate", "5"], "cannot be used with"),
            (&["top", "127.1"], "an IPv4 address has four numbers"),
            (&["bench", "http://localhost:9000"], "redis://"),
            (&["status", "--cert", "file"], "--key"),
            (&["status", "--cacert", "/none"], "can't read /none: No such file"),
            (&["status", "--askpass", "-a", "secret"], "cannot be used with"),
            (&["cli", "-h", "localhost:1", "-p", "2"], "its port is 1, but --port is 2"),
            (&["top", "::1:9000"], "put an IPv6 address in brackets"),
            (&["top", "--view", "commands", "--sort", "bytes"], "--sort needs --view"),
            (&["top", "--interval", "0"], "the interval must be 0.05 to 3600 seconds"),
        ];
        for (arguments, expected) in cases {
            let output = quorate(arguments);
            let text = stderr(&output);
            assert_eq!(output.status.code(), Some(2), "{arguments:?}: {text}");
            assert!(text.starts_with("quorate: "), "{arguments:?}: {text}");
            assert_eq!(text.matches("quorate: ").count(), 1, "{arguments:?}: {text}");
            assert!(text.contains(expected), "{arguments:?}: {text}");
            assert!(output.stdout.is_empty());
        }
    }
}
