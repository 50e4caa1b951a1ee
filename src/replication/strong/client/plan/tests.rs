//! Where a batch runs, by its class and the state of its node.

use super::Plan;
use crate::{
    client::session::Class,
    testing::{CLIENT, Member, sessions_with},
};
use base::{record::NodeId, time::Instant};

fn plan(member: &Member, request: &str) -> Plan {
    let mut sessions = sessions_with(request);
    let session = sessions.open(CLIENT);
    let class = session.begin_attempt(Instant::ZERO).unwrap();
    Plan::of(class, session, member.log(), &member.tables, false)
}

#[test]
fn requests_run_by_the_role_of_their_node() {
    let ((leader, follower), starting) = (Member::pair(), Member::new(NodeId(0)));
    for request in ["GET a", "SET a 1", "SCAN 0", "KEYS *"] {
        let plans = [&leader, &follower, &starting].map(|member| plan(member, request));
        assert_eq!(plans, [Plan::AtLeader, Plan::AtFollower, Plan::Wait], "{request}");
    }
    assert_eq!(plan(&starting, "EVAL return 0"), Plan::Keyless);
}

#[test]
fn a_leader_without_memory_holds_writes_but_not_reads() {
    let (mut leader, _) = Member::pair();
    leader.replicator.log.allowance.holds_writes = true;
    assert_eq!(plan(&leader, "SET a 1"), Plan::Wait);
    assert_eq!(plan(&leader, "GET a"), Plan::AtLeader);
}

#[test]
fn tables_without_the_initial_import_are_read_only_at_a_new_node() {
    let (member, mut sessions) = (Member::new(NodeId(0)), sessions_with("GET a"));
    let session = &*sessions.open(CLIENT);
    let of = |is_new| Plan::of(Class::Copy, session, member.log(), &member.tables, is_new);
    assert_eq!([of(false), of(true)], [Plan::Wait, Plan::ReadCopy]);
}
