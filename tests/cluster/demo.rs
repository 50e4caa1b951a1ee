//! `quorate demo`: a cluster of three nodes in one terminal.

use std::{
    fs,
    io::{self, PipeWriter, Write as _},
    net::TcpListener,
    process::Command,
};

use super::common::{Client, PATIENCE, Process, answers, free_ports, wait_for_strong, wait_until};

#[test]
fn the_demo_suggests_commands_that_work() {
    let ports = free_ports(3);
    let args = ["demo", "--port", &ports[0].to_string()].map(str::to_owned);
    let mut demo = Process::start(&args);
    wait_until("three nodes that answer", || ports.iter().all(|port| answers(*port)));
    wait_until("what to try", || demo.printed().contains("Ctrl-C"));
    let printed = demo.printed();
    for port in &ports {
        assert!(printed.contains(&format!("nc localhost {port}")), "{printed}");
    }
    ports.iter().for_each(|port| wait_for_strong(*port));
    // Runs the suggested command.
    assert_eq!(Client::connect(ports[0]).ask("SET name john"), "OK");
    Client::connect(ports[1]).wait_for("GET name", "john");
    Client::connect(ports[2]).wait_for("GET name", "john");
    assert_eq!(Client::connect(ports[2]).ask("DEL name"), "1");
    Client::connect(ports[0]).wait_for("GET name", "Not Found");
    Client::connect(ports[0]).send(b"SHUTDOWN\n");
    wait_until("one node that has stopped", || !answers(ports[0]));
    assert_eq!(Client::connect(ports[1]).ask("SET name jane"), "OK");
    Client::connect(ports[2]).wait_for("GET name", "jane");
    demo.signal("INT");
    assert_eq!(demo.wait().code(), Some(0));
    assert!(!ports.iter().any(|port| answers(*port)));
}

#[test]
fn the_demo_leaves_no_files_without_a_directory() {
    let place = tempfile::tempdir().expect("a place for tests");
    let kept = place.path().join("kept");
    let run = |flags: &[&str], request: &str, reply: &str| {
        let ports = free_ports(3);
        let temporary = tempfile::tempdir().expect("a place for tests");
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["demo", "--port", &ports[0].to_string()]).args(flags);
        command.env("TMPDIR", temporary.path());
        let mut demo = Process::spawn(command);
        wait_until("three nodes that answer", || ports.iter().all(|port| answers(*port)));
        Client::connect(ports[0]).wait_for(request, reply);
        demo.signal("TERM");
        assert_eq!(demo.wait().code(), Some(0));
        let left = fs::read_dir(temporary.path()).expect("it is there").count();
        assert_eq!(left, 0, "temporary directories");
    };
    run(&[], "SET a 1", "OK");
    run(&["--data", &kept.display().to_string()], "SET a 1", "OK");
    assert_eq!(fs::read_dir(&kept).expect("it was made").count(), 3, "a folder for each node");
}

/// A demo whose standard input is a pipe.
struct Demo {
    process: Process,
    input: PipeWriter,
}

impl Demo {
    fn start(first_port: u16) -> Self {
        let (reader, input) = io::pipe().expect("a pipe");
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["demo", "--port", &first_port.to_string()]);
        // Other demos of these tests would take the default ports while a node is stopped.
        for flag in ["--sentinel-port", "--cluster-port"] {
            command.args([flag, &free_ports(3)[0].to_string()]);
        }
        let process = Process::spawn_with_input(command, reader.into());
        wait_until("what to try", || process.printed().contains("Ctrl-C"));
        Self { process, input }
    }

    /// Types a line, and waits for new output that contains `reply`.
    fn enter(&mut self, line: &str, reply: &str) {
        let before = self.process.printed().len();
        writeln!(self.input, "{line}").expect("the demo reads");
        wait_until(reply, || self.process.printed()[before..].contains(reply));
    }
}

#[test]
fn the_demo_stops_and_starts_nodes_with_their_data() {
    let ports = free_ports(3);
    let mut demo = Demo::start(ports[0]);
    assert!(demo.process.printed().contains(&format!("start {}", ports[0])));
    ports.iter().for_each(|port| wait_for_strong(*port));
    demo.enter("status", "leader");
    assert_eq!(Client::connect(ports[0]).ask("SET name john"), "OK");
    demo.enter(&format!("kill {}", ports[0]), "has stopped");
    assert!(!answers(ports[0]));
    Client::connect(ports[1]).wait_for("GET name", "john");
    demo.enter(&format!("stop {}", ports[1]), "has stopped");
    Client::connect(ports[2]).send(b"SHUTDOWN\n");
    let stopped = format!("Node {} has stopped", ports[2]);
    wait_until("the last node's end", || demo.process.printed().contains(&stopped));
    demo.enter("status", &format!("{}  stopped", ports[2]));
    for port in &ports {
        demo.enter(&format!("start {port}"), "is running again");
    }
    ports.iter().for_each(|port| Client::connect(*port).wait_for("GET name", "john"));
    demo.enter("quit", "");
    assert_eq!(demo.process.wait().code(), Some(0));
}

#[test]
fn the_demo_explains_bad_input_and_goes_on() {
    let ports = free_ports(3);
    let (mut demo, first) = (Demo::start(ports[0]), ports[0]);
    demo.enter("\nSET a 1", "Unknown command \"SET a 1\"");
    demo.enter(&"x".repeat(1000), "Unknown command");
    demo.enter("stop", "stop PORT");
    demo.enter("kill 70000", "kill PORT");
    demo.enter("start 1", "No node has port 1.");
    demo.enter(&format!("start {first}"), "is already running");
    for port in &ports {
        demo.enter(&format!("kill {port}"), "has stopped");
    }
    demo.enter(&format!("stop {first}"), "is not running");
    let _takes_the_port = TcpListener::bind(("127.0.0.1", first)).expect("the port is free");
    demo.enter(&format!("start {first}"), "is in use");
    // No node is left to catch the signal.
    demo.process.signal("TERM");
    assert_eq!(demo.process.wait().code(), Some(0));
}

#[test]
fn the_demo_reads_its_terminal_only_in_the_foreground() {
    let first = free_ports(3)[0];
    // The shell leaves the typed line to the demo. A demo that read it would be suspended, and `jobs` would say so.
    let script = format!("set -m; \"$0\" demo --port {first} & read -r _; sleep 1; jobs; fg");
    let mut shell = Command::new("bash");
    shell.args(["-c", &script, env!("CARGO_BIN_EXE_quorate")]).env("LC_ALL", "C");
    let patience = Some(PATIENCE.as_millis() as u64);
    let mut terminal = rexpect::session::spawn_command(shell, patience).expect("a terminal");
    terminal.exp_string("Ctrl-C").expect("the demo starts");
    terminal.send_line("\nquit").expect("the terminal reads");
    terminal.exp_string("Running").expect("the demo is not suspended");
    terminal.exp_eof().expect("the demo ends");
}
