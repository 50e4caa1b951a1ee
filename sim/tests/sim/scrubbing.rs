//! Tests the oracle for damage that a running node has found.

use base::probe::{Mutant, plant};
use sim::{
    case::{Case, Fault, FaultKind, Op, Step, When},
    runner::{Simulator, run_case},
};

#[test]
fn a_running_node_must_replace_a_damaged_file() {
    let plain =
        r#"{"version": 1, "seed": 1, "config": {"nodes": 3, "clients": 1, "span_ms": 5000}}"#;
    let mut case = Case::from_json(plain).expect("a case");
    let kind = FaultKind::BitRot { node: 1, is_scrubbed: true };
    case.faults = vec![Fault { when: When::At(3000), for_ms: 100, kind }];
    let ops = vec![Op::Add { key: "n".to_owned(), by: 1 }];
    let step = Step { at_ms: 2000, client: 0, node: 0, fresh: false, ops, db: None, torn: None };
    case.workload.steps = vec![step];
    let oracle = || run_case(&case, Simulator::Event, false).failure.map(|it| it.oracle);
    plant(Some(Mutant::KeepsDamagedFiles));
    let found = oracle();
    plant(None);
    assert_eq!((found, oracle()), (Some("disk"), None));
}
