//! A client that chooses its node by role follows the leadership.

use base::probe::Mutant;
use sim::case::{Case, Fault, FaultKind, Port, Roles, When};

use crate::status::{counting_case, oracle_with};

/// Returns a case in which each node in turn gets a fault, so that one of them hits the leader.
fn case_with(roles: Roles, kind: impl Fn(usize) -> FaultKind) -> Case {
    let mut case = Case { roles: Some(roles), ..counting_case(12_000, [2000]) };
    let fault =
        |node| Fault { when: When::At(3000 + 3000 * node as u64), for_ms: 1500, kind: kind(node) };
    case.faults = (0..3).map(fault).collect();
    case
}

#[test]
fn a_client_learns_new_roles_only_because_its_connections_are_closed() {
    let kinds: [fn(usize) -> FaultKind; 2] =
        [|node| FaultKind::Failover { node, port: Port::Main }, |node| FaultKind::Pause { node }];
    for case in kinds.map(|kind| case_with(Roles::True, kind)) {
        let found = oracle_with(&case, Some(Mutant::KeepsClientsOfOldRole));
        assert_eq!((found, oracle_with(&case, None)), (Some("roles"), None));
    }
}

#[test]
fn a_client_learns_that_a_restarted_node_has_become_a_master() {
    let case = case_with(Roles::AllMasters, |node| FaultKind::Kill { node });
    let found = oracle_with(&case, Some(Mutant::KeepsClientsOfOldRole));
    assert_eq!((found, oracle_with(&case, None)), (Some("roles"), None));
}
