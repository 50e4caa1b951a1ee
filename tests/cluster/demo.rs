//! `quorate demo`: a cluster of three nodes in one terminal.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, PipeWriter, Read as _, Write as _},
    net::TcpListener,
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::Value;

use super::common::{
    Client, PATIENCE, Process, answers, free_ports, quorate, wait_for, wait_for_strong, wait_until,
};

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
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["demo", "--port", &first_port.to_string()]);
        // Other demos of these tests would take the default ports while a node is stopped.
        for flag in ["--sentinel-port", "--cluster-port"] {
            command.args([flag, &free_ports(3)[0].to_string()]);
        }
        Self::spawn(command)
    }

    /// Starts a demo on port 0, and returns it with its main ports.
    fn on_free_ports(flags: &[&str]) -> (Self, Vec<u16>) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["demo", "--port", "0"]).args(flags);
        let demo = Self::spawn(command);
        wait_until("the line of JSON", || demo.process.printed().ends_with("}\n"));
        let ports = demo.ports("ports");
        (demo, ports)
    }

    fn spawn(command: Command) -> Self {
        let (reader, input) = io::pipe().expect("a pipe");
        let process = Process::spawn_with_input(command, reader.into());
        wait_until("what to try", || process.printed().contains("Ctrl-C"));
        Self { process, input }
    }

    /// Returns a list of ports from the line of JSON.
    fn ports(&self, name: &str) -> Vec<u16> {
        let printed = self.process.printed();
        ports_in(printed.lines().find(|line| line.starts_with('{')).expect("it is printed"), name)
    }

    /// Types a command for a node, and returns its answer, which must be one line.
    fn ask(&mut self, command: &str, port: u16) -> String {
        let before = self.process.printed().len();
        self.enter(&format!("{command} {port}"), "\n");
        let answer = self.process.printed()[before..].replace(&port.to_string(), "PORT");
        assert_eq!(answer.lines().count(), 1, "{answer}");
        answer
    }

    /// Types a line, and waits for new output that contains `reply`.
    fn enter(&mut self, line: &str, reply: &str) {
        let before = self.process.printed().len();
        writeln!(self.input, "{line}").expect("the demo reads");
        wait_until(reply, || self.process.printed()[before..].contains(reply));
    }
}

fn ports_in(json: &str, name: &str) -> Vec<u16> {
    let mut all: Value = serde_json::from_str(json).expect("JSON");
    serde_json::from_value(all[name].take()).expect("a list of ports")
}

#[test]
fn port_0_gives_free_ports_on_which_the_cluster_has_formed() {
    let (mut demo, ports) = Demo::on_free_ports(&[]);
    // A cluster that had not formed yet would never serve without this node.
    assert!(demo.ask("kill", ports[0]).starts_with("Node PORT has stopped."));
    Client::connect(ports[1]).wait_for("SET name john", "OK");
    assert_eq!(demo.ask("start", ports[0]), "Node PORT is running again.\n");

    let (sentinels, clusters) = (demo.ports("sentinel_ports"), demo.ports("cluster_ports"));
    assert_eq!([&ports, &sentinels, &clusters].map(Vec::len), [3; 3]);
    assert!(!sentinels.contains(&26_379) && !clusters.contains(&19_000));
    for node in 0..3 {
        Client::connect(ports[node]).wait_for("GET name", "john");
        assert!(Client::connect(sentinels[node]).info("server").contains("redis_mode:sentinel"));
        assert!(Client::connect(clusters[node]).info("server").contains("redis_mode:cluster"));
    }
}

#[test]
fn port_0_is_refused_with_a_directory() {
    let place = tempfile::tempdir().expect("a place for tests");
    let outcome = quorate(&["demo", "--port", "0", "--data", &place.path().display().to_string()]);
    assert!(outcome.code == Some(2) && outcome.stderr.contains("leave out --data"));
}

#[test]
fn each_command_for_a_frozen_node_has_one_line_as_its_answer() {
    let (mut demo, ports) = Demo::on_free_ports(&[]);
    for (command, answer) in [
        ("resume", "Error: Node PORT is not frozen."),
        ("freeze", "Node PORT is frozen."),
        ("freeze", "Error: Node PORT is already frozen."),
        ("start", "Error: Node PORT is frozen. To let it go on, type: resume PORT"),
        ("resume", "Node PORT is running again."),
        ("freeze", "Node PORT is frozen."),
        ("kill", "Node PORT has stopped."),
        ("freeze", "Error: Node PORT is not running."),
        ("resume", "Error: Node PORT is not running."),
        ("start", "Node PORT is running again."),
        ("freeze", "Node PORT is frozen."),
        ("stop", "Node PORT has stopped."),
        ("thaw", "Error: Unknown command"),
    ] {
        let actual = demo.ask(command, ports[0]);
        assert!(actual.starts_with(answer), "{command}: {actual}");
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

mod slow {
    use super::*;

    #[test]
    fn a_frozen_leader_is_replaced_and_keeps_its_connections() {
        let (mut demo, ports) = Demo::on_free_ports(&[]);
        let leads = |port: &u16| Client::connect(*port).leads();
        let leader = wait_for("a leader", || ports.iter().copied().find(leads));
        let other = ports.iter().copied().find(|port| *port != leader).expect("a follower");
        let mut client = Client::connect(leader);
        assert_eq!(client.ask("SET name john"), "OK");

        demo.ask("freeze", leader);
        client.send(b"PING\n");
        Client::connect(other).wait_for("SET name jane", "OK");
        demo.enter("status", &format!("{leader}  frozen"));
        client.stream().set_read_timeout(Some(Duration::from_millis(100))).expect("it is open");
        assert_eq!(client.line().expect_err("no reply").kind(), io::ErrorKind::WouldBlock);

        demo.ask("resume", leader);
        client.stream().set_read_timeout(Some(PATIENCE)).expect("it is open");
        assert_eq!(client.line().expect("a reply").as_deref(), Some("PONG"));
        Client::connect(leader).wait_for("GET name", "jane");
    }

    #[test]
    fn frozen_nodes_hold_up_no_end_of_the_demo() {
        for ending in ["quit", "INT", "TERM", "HUP", "end of input"] {
            let temporary = tempfile::tempdir().expect("a place for tests");
            let mut command = Command::new("env");
            command.args(["--default-signal=HUP", env!("CARGO_BIN_EXE_quorate")]);
            command.args(["demo", "--port", "0"]).env("TMPDIR", temporary.path());
            let mut demo = Demo::spawn(command);
            for port in demo.ports("ports") {
                assert!(demo.ask("freeze", port).starts_with("Node PORT is frozen."));
            }
            match ending {
                "quit" => demo.enter("quit", ""),
                "end of input" => drop(demo.input),
                signal => demo.process.signal(signal),
            }
            assert_eq!(demo.process.wait().code(), Some(0), "{ending}");
            assert_eq!(fs::read_dir(&temporary).expect("it is there").count(), 0, "{ending}");
        }
    }

    #[test]
    fn the_demo_ends_when_both_its_pipes_are_closed() {
        // `timeout` ends the demo if this test fails.
        let mut command = Command::new("timeout");
        command.arg((2 * PATIENCE).as_secs().to_string());
        command.args([env!("CARGO_BIN_EXE_quorate"), "demo", "--port", "0"]);
        let mut demo = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("runs");
        let mut output = BufReader::new(demo.stdout.take().expect("it is piped"));
        let json = output.by_ref().lines().map_while(Result::ok).find(|it| it.starts_with('{'));
        let ports = ports_in(&json.expect("it is printed"), "ports");

        writeln!(demo.stdin.take().expect("it is piped"), "freeze {}", ports[0]).expect("it reads");
        output.read_line(&mut String::new()).expect("it answers");
        // No event shows that the demo stays, so it gets some time in which it could wrongly end.
        std::thread::sleep(Duration::from_millis(200));
        assert!(answers(ports[1]), "the end of the input alone does not end it");

        drop(output);
        let status = wait_for("the demo's end", || demo.try_wait().expect("it is our child"));
        assert_eq!(status.code(), Some(0));
    }

    #[test]
    fn port_0_works_with_shards() {
        let (_demo, ports) = Demo::on_free_ports(&["--shards", "2"]);
        assert_eq!(ports.len(), 6);
        for key in ["a", "b"] {
            assert_eq!(Client::connect(ports[0]).ask(&format!("SET {key} 1")), "OK");
            assert_eq!(Client::connect(ports[5]).ask(&format!("GET {key}")), "1");
        }
    }
}
