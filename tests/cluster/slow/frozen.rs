//! How subcommands handle a node that accepts connections but never answers, and lists of nodes.

use std::{fs, net::TcpListener};

use crate::common::{Nodes, Outcome, Process, free_ports, private_file, quorate, wait_until};

/// Each subcommand that talks to nodes. `NODES` stands for the list of nodes.
const COMMANDS: [&str; 9] = [
    "status NODES",
    "cli NODES SET a 1",
    "top NODES --once -i 0.1",
    "members NODES",
    "backup --from NODES --db strong,quorum DIR/new.backup",
    "restore DIR/old.backup --to NODES",
    "import DIR/empty.rdb --to NODES",
    "bench NODES -N 20 -c 2 --keys 5",
    "check NODES --seconds 1 --clients 3",
];

fn run(command: &str, list: &str, nodes: &Nodes, flags: &[&str]) -> Outcome {
    let folder = nodes.data.path().display().to_string();
    let words = command.split(' ').map(|word| word.replace("NODES", list).replace("DIR", &folder));
    let mut words: Vec<String> = words.collect();
    let at = if words[0] == "cli" { 2 } else { words.len() };
    words.splice(at..at, flags.iter().map(|flag| (*flag).to_owned()));
    quorate(&words)
}

fn write_inputs(nodes: &Nodes) {
    let backup = run(
        "backup DIR/PORT DIR/old.backup".replace("PORT", &nodes.ports[0].to_string()).as_str(),
        "",
        nodes,
        &[],
    );
    assert_eq!(backup.code, Some(0), "{}", backup.stderr);
    fs::write(nodes.data.path().join("empty.rdb"), b"REDIS0009\xff\0\0\0\0\0\0\0\0")
        .expect("a place for tests");
}

#[test]
fn every_subcommand_gives_up_on_a_frozen_node_and_takes_the_next_of_a_list() {
    let mut nodes = Nodes::start(1);
    write_inputs(&nodes);
    // The kernel accepts connections for this listener, as it does for a stopped process.
    let frozen = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    let frozen = frozen.local_addr().expect("it is bound");
    let list = format!("{frozen},localhost:{},localhost:{}", free_ports(1)[0], nodes.ports[0]);
    for command in COMMANDS {
        let outcome = run(command, &list, &nodes, &["--timeout", "1"]);
        assert_eq!(outcome.code, Some(0), "{command}: {}", outcome.stderr);
        assert!(!outcome.stderr.contains("os error"), "{command}: {}", outcome.stderr);
    }
    fs::remove_file(nodes.data.path().join("new.backup")).expect("it was written");
    nodes.process(0).signal("STOP");
    let one = format!("localhost:{}", nodes.ports[0]);
    for command in COMMANDS {
        let Outcome { code, stderr, .. } = run(command, &one, &nodes, &["-t", "100ms"]);
        assert_eq!(code, Some(1), "{command}: {stderr}");
        let said = stderr.contains(&format!("{one}: no answer within 0.1 s"));
        assert!(said || command.starts_with("check"), "{command}: {stderr}");
    }
}

#[test]
fn a_node_with_a_majority_is_preferred() {
    let (mut cut_off, whole) = (Nodes::start(2), Nodes::start(1));
    cut_off.kill(1);
    let first = format!("localhost:{}", cut_off.ports[0]);
    wait_until("the loss of the majority", || quorate(&["status", &first]).code == Some(1));
    let outcome = quorate(&["cli", &format!("{first},{}", whole.ports[0]), "SET", "a", "1"]);
    assert_eq!((outcome.stdout.as_str(), outcome.stderr.as_str()), ("OK\n", ""));
    let outcome = quorate(&["status", &format!("{first},{}", cut_off.ports[1])]);
    assert_eq!(outcome.code, Some(1));
    assert!(outcome.stdout.contains("majority   not reached"), "{}", outcome.stdout);
}

#[test]
fn cli_waits_for_a_silent_node_only_while_it_is_alive() {
    let mut nodes = Nodes::start(1);
    let port = nodes.ports[0].to_string();
    let mut monitor = Process::start(&["cli", &port, "-t", "1", "MONITOR"].map(String::from));
    // By default a command may take longer than the 5 seconds after which a silent node is given up.
    let waited = quorate(&["cli", &port, "DEBUG", "SLEEP", "5.5"]);
    assert_eq!((waited.code, waited.stdout.as_str()), (Some(0), "OK\n"), "{}", waited.stderr);
    let waited = quorate(&["cli", &port, "-t", "1", "DEBUG", "SLEEP", "2"]);
    let said = "gave no answer within 1 s; the command may or may not have taken effect";
    assert!(waited.stderr.contains(said), "{}", waited.stderr);
    assert!(monitor.is_running(), "{}", monitor.logged());
    nodes.process(0).signal("STOP");
    assert_eq!(monitor.wait().code(), Some(1));
}

#[test]
fn no_subcommand_shows_a_part_of_a_password() {
    let folder = tempfile::tempdir().expect("a place for tests");
    let file = private_file(folder.path(), "password", "QQ,ZZ@X!X");
    let nodes = Nodes::prepare(1, &["--password-file", &file]);
    let node = Process::start(&nodes.args(0));
    wait_until("the start", || node.printed().contains("\ndata "));
    write_inputs(&nodes);
    let (port, dead) = (nodes.ports[0], free_ports(1)[0]);
    let check = |outcome: &Outcome, what: &str| {
        let text = format!("{}{}", outcome.stdout, outcome.stderr);
        let text = text.replace(&*nodes.data.path().to_string_lossy(), "");
        assert!(
            ["QQ", "ZZ", "X!X", "'!'"].iter().all(|part| !text.contains(part)),
            "{what}: {text}"
        );
    };
    let list = format!("redis://:QQ,ZZ@X!X@localhost:{dead},localhost:{port}");
    for command in COMMANDS {
        let outcome = run(command, &list, &nodes, &[]);
        assert_eq!(outcome.code, Some(0), "{command}: {}", outcome.stderr);
        check(&outcome, command);
    }
    let misplaced = [
        "NODES",
        "verify NODES",
        "demo NODES",
        "members add NODES",
        "import NODES --dry-run",
        "bench --level NODES",
        "config 1 --peers NODES",
        "config 1 --join NODES",
        "config 1 --listen NODES",
        "config 1 --advertise NODES",
        "config 1 --http NODES",
    ];
    for list in [
        "redis://:QQ,ZZ@localhost:x",
        "http://ann:QQ,ZZ@localhost:1",
        "redis://ann:QQ",
        "X!X,ZZ@localhost:1",
        "redis://localhost:1?password=QQ",
    ] {
        // Without a scheme, the argument is a file name.
        let is_address = |command: &&str| {
            list.contains("://")
                || !command.starts_with("verify") && !command.starts_with("bench --")
        };
        for command in COMMANDS.into_iter().chain(misplaced).filter(is_address) {
            let outcome = run(command, list, &nodes, &[]);
            assert_eq!(outcome.code, Some(2), "{command} {list}: {}", outcome.stderr);
            check(&outcome, &format!("{command} {list}"));
        }
    }
}
