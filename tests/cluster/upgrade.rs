//! The upgrade from the last release before Raft, which `tests/upgrade` builds.

use std::{env, process::Command};

use super::{
    common::{Client, Nodes, Process, wait_for_strong, wait_until},
    fleet::{change, wait_for_members},
    traffic::Traffic,
};

/// Number of keys whose versions are compared.
const KEYS: usize = 300;

fn start(nodes: &Nodes, node: usize, program: &str) -> Process {
    let mut command = Command::new(program);
    command.args(nodes.args(node));
    Process::spawn(command)
}

fn wait_for_all(nodes: &Nodes) {
    wait_until("three voters", || {
        nodes.ports.iter().all(|port| Client::connect(*port).info("all").contains("voters:3"))
    });
    nodes.ports.iter().for_each(|port| wait_for_strong(*port));
}

fn replace(nodes: &mut Nodes, node: usize, program: &str) {
    nodes.process(node).signal("TERM");
    assert!(nodes.take(node).wait().success());
    nodes.adopt(node, start(nodes, node, program));
}

/// Returns the value and the version of each key that was written before the upgrade.
fn values_and_versions(port: u16) -> Vec<String> {
    let requests = (0..KEYS).flat_map(|key| [format!("GET t{key}\n"), format!("VERSION t{key}\n")]);
    Client::connect(port).pipeline(&requests.collect::<Vec<_>>())
}

#[test]
fn nodes_are_upgraded_one_after_the_other_and_only_the_first_can_go_back() {
    let Ok(old) = env::var("QUORATE_PREVIOUS") else {
        return eprintln!("SKIPPED: run tests/upgrade");
    };
    let (old, new) = (&old[..], env!("CARGO_BIN_EXE_quorate"));
    let mut nodes = Nodes::prepare(3, &["--suspect-timeout", "3000"]);
    (0..3).for_each(|node| nodes.adopt(node, start(&nodes, node, old)));
    wait_for_all(&nodes);
    let (all, mut client) = (nodes.ports.clone(), nodes.client(1));
    (0..KEYS).for_each(|key| client.wait_for(&format!("SET t{key} {key}"), "OK"));
    (0..KEYS).step_by(3).for_each(|key| assert_eq!(client.ask(&format!("DEL t{key}")), "1"));
    let (before, traffic) = (values_and_versions(all[1]), Traffic::start(&all[1..]));

    replace(&mut nodes, 0, new);
    wait_until("a node that says whom it waits for", || {
        let refusal = nodes.client(0).ask("GET t1");
        refusal.contains("upgrade them now")
            && all[1..].iter().all(|port| refusal.contains(&port.to_string()))
    });
    replace(&mut nodes, 0, old);
    wait_for_all(&nodes);
    traffic.set_targets(&all);
    for node in 0..3 {
        replace(&mut nodes, node, new);
    }
    wait_for_all(&nodes);
    all.iter().for_each(|port| assert_eq!(values_and_versions(*port), before));
    let mut client = nodes.client(2);
    assert_eq!(client.ask("SET later 1"), "OK");
    let later = client.ask("VERSION later");
    for token in before.iter().skip(1).step_by(2).filter(|token| *token != "Not Found") {
        assert!((token.len(), token) < (later.len(), &later), "{token} is not below {later}");
    }
    traffic.verify(&all);

    let traffic = Traffic::start(&all[..1]).checked(&all);
    change(all[0], "remove 2");
    wait_for_members(&all[..2]);
    traffic.verify(&all[..2]).iter().for_each(|written| assert_eq!(written.failures, [""; 0]));

    nodes.kill(0);
    let mut too_old = start(&nodes, 0, old);
    assert_eq!(too_old.wait().code(), Some(2));
    wait_until("the cause", || too_old.logged().contains("format"));
}
