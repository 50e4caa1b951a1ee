//! Tests the oracle for a node that keeps refusing its clients.

use base::probe::{Mutant, plant};
use sim::{
    case::{Case, Fault, FaultKind, Op, Step, When},
    runner::{Simulator, run_case},
};

#[test]
fn a_node_that_refuses_for_ten_seconds_must_name_a_problem() {
    let plain =
        r#"{"version": 1, "seed": 1, "config": {"nodes": 3, "clients": 1, "span_ms": 20000}}"#;
    let mut case = Case::from_json(plain).expect("a case");
    let kill =
        |node| Fault { when: When::At(3000), for_ms: 16_000, kind: FaultKind::Kill { node } };
    case.faults = vec![kill(1), kill(2)];
    let step = |second: u64| Step {
        at_ms: 1000 * second,
        client: 0,
        node: 0,
        fresh: false,
        ops: vec![Op::Add { key: "n".to_owned(), by: 1 }],
        db: None,
        torn: None,
    };
    case.workload.steps = (2..20).map(step).collect();
    let oracle = || run_case(&case, Simulator::Event, false).failure.map(|it| it.oracle);
    plant(Some(Mutant::HidesProblems));
    let found = oracle();
    plant(None);
    assert_eq!((found, oracle()), (Some("status"), None));
}
