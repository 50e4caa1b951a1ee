//! A node that is started with `--join` adds itself. During a fault it can become a voter before MEMBERS REPLACE gets
//! through, and the command must still remove the old member then.

use crate::stage::Stage;

fn names(stage: &Stage, node: usize) -> Vec<String> {
    let configuration = stage.cluster.node(node).expect("it runs").configuration();
    assert!(!configuration.is_changing(), "{configuration:?}");
    configuration.names()
}

#[test]
pub(crate) fn a_member_is_replaced_by_a_node_that_has_joined_before_the_command() {
    // The sixth founder only provides the machine for the successor.
    let mut stage = Stage::new(1, 6);
    stage.kill(5);
    assert_eq!(stage.ask(0, "MEMBERS REMOVE 5 DEAD"), "+OK");
    stage.run(1000);
    stage.kill(4);

    let address = stage.cluster.retire(5);
    assert_eq!(stage.ask(0, &format!("MEMBERS ADD {address}")), "+OK");
    let configuration = stage.cluster.node(0).unwrap().configuration().clone();
    stage.cluster.join(5, configuration, &address);
    stage.cluster.wake(5);
    stage.run(3000);
    let mut wanted = names(&stage, 0);
    assert_eq!(wanted.len(), 6);
    wanted.remove(4);

    for node in [1, 2, 5] {
        assert_eq!(stage.ask(node, &format!("MEMBERS REPLACE 4 {address} DEAD")), "+OK");
    }
    stage.run(3000);
    assert_eq!(names(&stage, 5), wanted);
    assert_eq!(stage.ask(5, "GET K2"), "old");
}
