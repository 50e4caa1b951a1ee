//! Runs the sessions of the manual and the README on a cluster in memory.

use base::time::Millis;
use harness::cluster::{Cluster, Setup};

use crate::pages::{assert_current, pages, read, readme};

/// A cluster of three, with a client for each node.
struct TestCluster {
    nodes: Cluster,
    clients: [Option<usize>; 3],
}

impl TestCluster {
    fn new() -> Self {
        let mut cluster = Cluster::new(Setup::default());
        cluster.advance(Millis(1000));
        Self { nodes: cluster, clients: [None; 3] }
    }

    /// Sends a request and returns the reply.
    fn ask(&mut self, node: usize, request: &str) -> String {
        let open = self.clients[node].filter(|client| !self.nodes.is_closed(*client));
        let client = open.unwrap_or_else(|| self.nodes.connect(node));
        self.clients[node] = Some(client);
        self.nodes.send(client, format!("{request}\n").as_bytes());
        self.nodes.settle();
        self.replies()
    }

    /// The replies that all clients have received since the last call.
    fn replies(&mut self) -> String {
        let clients = self.clients.into_iter().flatten();
        let replies = clients.map(|client| self.nodes.take_received(client));
        let replies: Vec<String> =
            replies.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).collect();
        replies.concat()
    }

    /// An event that is not a request.
    fn apply_event(&mut self, what: &str) {
        let words: Vec<&str> = what.split(' ').collect();
        let number = |word: &str| word.parse::<usize>().expect("a number");
        match words[..] {
            ["node", node, "is", "killed"] => {
                self.nodes.crash(number(node));
                self.clients[number(node)] = None;
            }
            ["node", node, "starts", "again"] => self.nodes.restart(number(node)),
            ["nodes", a, "and", b, "can't", ..] => {
                self.nodes.stall(number(a), number(b));
                self.nodes.stall(number(b), number(a));
            }
            ["all", "nodes", "can", ..] => self.nodes.heal(),
            [ms, "ms", "later"] => self.nodes.advance(Millis(number(ms) as u64)),
            _ => panic!("nothing that happens: {what}"),
        }
    }

    fn replay(&mut self, line: &str) -> String {
        match (line.strip_prefix("# "), line.split_once("> ")) {
            (Some(what), _) => {
                self.apply_event(what);
                format!("{line}\n{}", self.replies())
            }
            (None, Some((node, request))) if node.len() == 1 => {
                let node = node.parse().expect("a node");
                format!("{line}\n{}", self.ask(node, request))
            }
            // A reply, which is written again.
            (None, _) => String::new(),
        }
    }
}

#[test]
fn sessions_print_what_the_documents_show() {
    let mut sessions = 0;
    for path in pages() {
        let text = read(&path);
        if !text.contains("```session") {
            continue;
        }
        let (mut cluster, mut inside, mut played) = (TestCluster::new(), false, String::new());
        for line in text.lines() {
            if inside && line != "```" {
                played += &cluster.replay(line);
                continue;
            }
            sessions += usize::from(line == "```session");
            inside = line == "```session";
            played += line;
            played.push('\n');
        }
        assert_current(&path, &played);
    }
    assert!(sessions > 8, "the sessions were found");
}

/// Returns the node of the demo that has this port.
fn demo_node(port: &str) -> usize {
    port.parse::<usize>().expect("a port") - 9000
}

/// A command in a shell beside the demo.
fn run_in_shell(cluster: &mut TestCluster, command: &str) -> String {
    if let Some(rest) = command.strip_prefix("printf '") {
        let (requests, port) = rest.split_once("\\n' | nc -N localhost ").expect("netcat");
        let replies = requests.split("\\n").map(|request| cluster.ask(demo_node(port), request));
        return replies.collect();
    }
    let rest = command.strip_prefix("redis-cli -p ").expect("netcat or redis-cli");
    let (port, request) = rest.split_once(' ').expect("a request");
    let answer = cluster.ask(demo_node(port), request);
    // At a terminal redis-cli quotes a value.
    if request.starts_with("GET ") { format!("\"{}\"\n", answer.trim_end()) } else { answer }
}

/// A command in the demo's own terminal.
fn type_in_demo(cluster: &mut TestCluster, command: &str) {
    let event = match command.split_once(' ') {
        Some(("kill", port)) => format!("node {} is killed", demo_node(port)),
        Some(("start", port)) => format!("node {} starts again", demo_node(port)),
        _ => panic!("neither kill nor start: {command}"),
    };
    cluster.apply_event(&event);
    cluster.apply_event("1000 ms later");
}

/// `tests/repo/session` types the same into a real demo.
#[test]
fn sessions_print_what_the_readme_shows() {
    let text = read(&readme());
    let (mut cluster, mut played) = (TestCluster::new(), String::new());
    let (mut commands, mut answered) = (0, false);
    for line in text.lines() {
        let command = line.strip_prefix("$ ");
        let typed = line.strip_prefix("# Type in the demo: ");
        answered &= command.is_none() && typed.is_none() && line != "```";
        if answered {
            continue;
        }
        played += line;
        played.push('\n');
        if let Some(typed) = typed {
            type_in_demo(&mut cluster, typed);
        }
        if let Some(command) = command {
            played += &run_in_shell(&mut cluster, command);
            commands += 1;
            answered = true;
        }
    }
    assert!(commands > 3, "the sessions were found");
    assert_current(&readme(), &played);
}
