//! Tests the oracle for a node that keeps refusing its clients.

use base::{
    probe::{Hook, Mutant, plant},
    time::Millis,
};
use raft::Term;
use sim::{
    case::{Case, Fault, FaultKind, Op, Step, When},
    oracle::slowness::{self, Terms},
    runner::{Simulator, run_case},
};

use crate::regressions::failure;

/// Returns a case without faults, in which a client of one of three nodes increments a key at these times.
pub(crate) fn counting_case(span_ms: u64, times_ms: impl IntoIterator<Item = u64>) -> Case {
    let plain = r#"{"version": 1, "seed": 1, "config": {"nodes": 3, "clients": 1}}"#;
    let mut case = Case::from_json(plain).expect("a case");
    let step = |at_ms| {
        let ops = vec![Op::Add { key: "n".to_owned(), by: 1 }];
        Step { at_ms, client: 0, node: 0, fresh: false, ops, db: None, torn: None }
    };
    case.config.span_ms = span_ms;
    case.workload.steps = times_ms.into_iter().map(step).collect();
    case
}

/// Returns the oracle that fails with this planted bug, if any.
pub(crate) fn oracle_with(case: &Case, bug: Option<Mutant>) -> Option<&'static str> {
    plant(bug);
    let failure = run_case(case, Simulator::Event, false).failure;
    plant(None);
    failure.map(|failure| failure.oracle)
}

#[test]
fn a_node_that_refuses_for_ten_seconds_must_name_a_problem() {
    let mut case = counting_case(20_000, (2000..20_000).step_by(1000));
    let kill =
        |node| Fault { when: When::At(3000), for_ms: 16_000, kind: FaultKind::Kill { node } };
    case.faults = vec![kill(1), kill(2)];
    let found = oracle_with(&case, Some(Mutant::HidesProblems));
    assert_eq!((found, oracle_with(&case, None)), (Some("status"), None));
}

#[test]
fn a_member_that_is_down_explains_no_refusal() {
    let mut case = counting_case(20_000, (2000..20_000).step_by(1000));
    case.faults = Vec::from([1, 2].map(|node| fault(3000, 16_000, FaultKind::Kill { node })));
    assert_eq!(oracle_with(&case, Some(Mutant::HidesMissingMajority)), Some("status"));
}

#[test]
fn a_node_that_says_that_it_is_ready_must_serve() {
    let mut case = counting_case(3000, [2000]);
    // With these numbers the final requests are too far apart to count as one series of refusals.
    (case.config.core, case.config.clients, case.config.slots) = (vec![0], 60, 256);
    let found = oracle_with(&case, Some(Mutant::HidesMissingMajority));
    assert_eq!((found, oracle_with(&case, None)), (Some("service"), None));
}

#[test]
fn the_status_must_say_how_to_go_on_without_a_majority_that_is_gone() {
    let mut case = counting_case(4000, [2000]);
    case.config.founders = Some(3);
    let death = |node| fault(3000, 0, FaultKind::Death { node, fatal: true });
    case.faults = vec![death(1), death(2)];
    let found = oracle_with(&case, Some(Mutant::HidesRescue));
    assert_eq!((found, oracle_with(&case, None)), (Some("completion"), None));
}

#[test]
fn the_status_must_name_the_right_members_for_a_cold_start() {
    let case = |seed| {
        let mut case = Case { seed, ..counting_case(4000, [2000]) };
        case.config.disks.everysec = true;
        case.faults = Vec::from([1, 2].map(|node| fault(3000, 100, FaultKind::PowerLoss { node })));
        case
    };
    let cases = Vec::from_iter((0..6).map(case));
    assert!(cases.iter().all(|case| oracle_with(case, None).is_none()));
    assert!(
        cases.iter().any(|case| oracle_with(case, Some(Mutant::AdvisesWrongMembers)).is_some())
    );
}

#[test]
fn slow_nodes_with_different_priorities_may_transfer_the_leadership_but_hold_no_other_election() {
    let mut case = counting_case(9000, [2000]);
    case.faults = vec![fault(8000, 500, FaultKind::Busy { node: 0 })];
    (case.config.timing.request, case.config.timing.progress) = (Millis(30_000), Millis(30_000));
    assert_eq!(case.slowed_from_ms(), Some(8000));
    case.config.priorities = vec![1, 2, 2];
    let busy = |node| vec![fault(8000, 4000, FaultKind::Busy { node })];
    let cases = [0, 1, 2].map(|node| Case { faults: busy(node), ..case.clone() });
    let found = |bug| Vec::from_iter(cases.iter().filter_map(|case| oracle_with(case, bug)));
    assert_eq!((found(Some(Mutant::IgnoresBusyLeader)), found(None)), (vec!["slowness"], vec![]));
    let mut is_accepted = |priorities: [i32; 3], transferred: u64| {
        case.config.priorities = priorities.into();
        let terms =
            Terms { seen: [Term(4), Term(5)].into(), transferred: [Term(transferred)].into() };
        slowness::check(&case, &[], &terms).is_ok()
    };
    assert!(is_accepted([0, 0, 1], 4));
    assert!(!is_accepted([0, 0, 1], 3));
    assert!(!is_accepted([1, 1, 1], 4));
}

fn fault(at_ms: u64, for_ms: u64, kind: FaultKind) -> Fault {
    Fault { when: When::At(at_ms), for_ms, kind }
}

#[test]
fn a_node_lists_no_problem_of_a_member_that_has_stopped() {
    let mut case = counting_case(8000, (2000..8000).step_by(250));
    let fault = |at_ms, kind| Fault { when: When::At(at_ms), for_ms: 3000, kind };
    case.faults = vec![
        fault(3000, FaultKind::LowDisk { node: 2, whole_shard: false }),
        fault(4000, FaultKind::Kill { node: 2 }),
    ];
    let found = oracle_with(&case, Some(Mutant::ListsStaleProblems));
    assert_eq!((found, oracle_with(&case, None)), (Some("status"), None));
}

/// The stalled batch has a new bound on the follower's versions, so most of its frames wait for that batch.
#[test]
fn a_leader_learns_of_a_stalled_disk_that_holds_back_the_frames_of_its_follower() {
    assert_eq!(failure(include_str!("regressions/stall_behind_held_frames.json")), None);
}

#[test]
fn a_leaving_node_whose_removal_waits_for_another_member_needs_no_problem() {
    assert_eq!(failure(include_str!("regressions/removal_waits_for_another_member.json")), None);
}

/// Node 2 learns of a horizon that only node 0 has, and node 0 stops for good before node 2 has caught up.
const LOST_HORIZON: &str = include_str!("regressions/horizon_of_a_lost_member.json");

#[test]
fn database_1_may_wait_for_the_only_holder_of_a_horizon_if_the_status_says_so() {
    let case = Case::from_json(LOST_HORIZON).expect("a case");
    let found = oracle_with(&case, Some(Mutant::HidesProblems));
    assert_eq!((found, failure(LOST_HORIZON)), (Some("service"), None));
}

#[test]
fn database_1_serves_again_when_the_only_holder_of_a_horizon_is_removed_as_dead() {
    let mut case = Case::from_json(LOST_HORIZON).expect("a case");
    (case.config.founders, case.config.core) = (Some(3), vec![0, 1, 2]);
    let when = When::OnNth { node: 2, hook: Hook::FellBehind.name().to_owned(), nth: 1 };
    case.faults.push(Fault { when, for_ms: 0, kind: FaultKind::Death { node: 0, fatal: false } });
    assert_eq!(oracle_with(&case, None), None);
}

#[test]
fn the_most_cautious_eviction_policy_applies() {
    let case = |seed| Case { policies: Some(seed), ..counting_case(3000, [2000]) };
    let cases = Vec::from_iter((0..16).map(case));
    assert!(cases.iter().all(|case| oracle_with(case, None).is_none()));
    for bug in [Mutant::IgnoresCautiousPolicy, Mutant::IgnoresUnknownPolicy] {
        let is_found = |case| oracle_with(case, Some(bug)) == Some("policies");
        assert!(cases.iter().any(is_found), "{bug:?}");
    }
}

#[test]
fn a_dump_is_refused_if_database_1_has_a_key() {
    let mut case = counting_case(6000, [2000]);
    (case.redis_replicas, case.asks_for_dumps) = (vec![3000], true);
    let found = oracle_with(&case, Some(Mutant::DumpLacksWeakerKeys));
    assert_eq!((found, oracle_with(&case, None)), (Some("replica"), None));
}

/// The leader was wiped just after it had logged a joint configuration, and the status blamed the network.
#[test]
fn the_status_advises_a_rescue_if_the_members_of_an_unfinished_change_have_lost_their_majority() {
    assert_eq!(failure(include_str!("regressions/joint_configuration_without_quorum.json")), None);
}

#[test]
fn the_status_advises_a_cold_start_after_a_power_failure_during_a_copy() {
    assert_eq!(failure(include_str!("regressions/power_failure_during_a_copy.json")), None);
}
