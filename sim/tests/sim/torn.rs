//! Tests of torn requests: a client sends a request in two parts, or sends only the first part.

use base::probe::{Mutant, plant};
use sim::{
    case::{Case, Dialect, Op, Options, Step, Then, Torn},
    history::Outcome,
    runner::{Simulator, run_case},
};

/// Returns a case with one node and one client, which sends a torn SET and later a GET of the same key.
fn case(dialect: Dialect, torn: Torn) -> Case {
    let mut case = Case::draw_with(4, Options { nodes: Some(1), ..Options::default() });
    case.faults.clear();
    case.config.clients = 1;
    // Data that a node has not read is lost when it answers a client that has disconnected.
    (case.config.chop, case.config.turn_us) = (None, 0);
    case.workload.dialects = vec![dialect];
    case.workload.databases = vec![1];
    let set = Op::Set { key: "k".to_owned(), value: "v0.1-abcdefgh".to_owned() };
    let step = |at_ms, op, torn| Step {
        at_ms,
        client: 0,
        node: 0,
        fresh: false,
        ops: vec![op],
        db: None,
        torn,
    };
    let get = Op::Get { key: "k".to_owned() };
    case.workload.steps = vec![step(2000, set, Some(torn)), step(5000, get, None)];
    case
}

#[test]
fn half_a_request_has_no_effect() {
    for permille in [0, 300, 800, 1000] {
        for (dialect, then) in [
            (Dialect::Resp, Then::Close),
            (Dialect::Resp, Then::Reset),
            (Dialect::Text, Then::Close),
            (Dialect::Text, Then::Reset),
        ] {
            let case = case(dialect, Torn { permille, then });
            let report = run_case(&case, Simulator::Event, false);
            assert_eq!(report.failure, None, "{dialect:?} {then:?} at {permille}");
            // The other entries are the final checks, which use other keys.
            let of_client = report.history.iter().filter(|entry| entry.client == 0);
            let outcomes = Vec::from_iter(of_client.map(|entry| &entry.outcome));
            assert_eq!(outcomes, [&Outcome::Missing]);
        }
    }
}

#[test]
fn the_second_half_of_a_request_makes_it_whole() {
    for simulator in [Simulator::Event, Simulator::Turmoil] {
        for dialect in [Dialect::Resp, Dialect::Text] {
            let torn = Torn { permille: 700, then: Then::Stall { for_ms: 400 } };
            let report = run_case(&case(dialect, torn), simulator, false);
            assert_eq!(report.failure, None, "{dialect:?} on the {simulator} simulator");
            let set = &report.history[0];
            assert_eq!(set.outcome, Outcome::Done);
            assert!(set.end_us > Some(set.start_us + 400_000), "it took no notice of the pause");
            assert_eq!(report.history[1].outcome, Outcome::Value(b"v0.1-abcdefgh".to_vec()));
        }
    }
}

/// Shows that the tests above can fail. With the bug, this half is a complete request, which is not in the history.
#[test]
fn an_effect_of_half_a_request_is_found() {
    let case = case(Dialect::Text, Torn { permille: 800, then: Then::Close });
    plant(Some(Mutant::RunsCutLine));
    let failure = run_case(&case, Simulator::Event, false).failure;
    plant(None);
    let failure = failure.expect("a value from nowhere");
    assert_eq!((failure.oracle, failure.key.as_deref()), ("linear", Some("k in database 1")));
}
