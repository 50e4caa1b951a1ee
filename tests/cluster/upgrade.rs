//! This release beside the one before, which `tests/upgrade` builds.

use std::{env, process::Command};

use super::{
    common::{Client, Nodes, Process, wait_for_strong, wait_until},
    fleet::{change, members, wait_for_members},
    traffic::Traffic,
};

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

#[test]
fn nodes_are_upgraded_one_after_the_other_and_back() {
    let Ok(old) = env::var("QUORATE_PREVIOUS") else {
        return eprintln!("SKIPPED: run tests/upgrade");
    };
    let (old, new) = (&old[..], env!("CARGO_BIN_EXE_quorate"));
    let mut nodes = Nodes::prepare(3, &["--suspect-timeout", "3000"]);
    (0..3).for_each(|node| nodes.adopt(node, start(&nodes, node, old)));
    wait_for_all(&nodes);
    let all = nodes.ports.clone();
    let traffic = Traffic::start(&all).checked(&all);
    for (program, node) in
        [new, old, new].into_iter().flat_map(|program| [0, 1, 2].map(|node| (program, node)))
    {
        traffic.aim_at(&[all[(node + 1) % 3], all[(node + 2) % 3]]);
        nodes.process(node).signal("TERM");
        assert!(nodes.take(node).wait().success());
        nodes.adopt(node, start(&nodes, node, program));
        wait_for_all(&nodes);
        let runs_lua =
            |port: &u16| Client::connect(*port).ask("EVAL return( 0").contains("compiling");
        wait_until("Lua only among new nodes", || {
            all.iter().all(|port| runs_lua(port) == (program == new && node == 2))
        });
        if node < 2 {
            assert!(all.iter().all(|at| members(*at, "remove 1").stderr.contains("upgrade it")));
        }
    }
    change(all[0], "remove 2");
    wait_for_members(&all[..2]);
    traffic.verify(&all[..2]).iter().for_each(|written| assert_eq!(written.failures, [""; 0]));

    nodes.kill(0);
    let mut too_old = start(&nodes, 0, old);
    assert_eq!(too_old.wait().code(), Some(2));
    wait_until("the cause", || too_old.logged().contains("format"));
}
