//! The accounting and the deadlines of sessions.

use crate::{
    client::session::{Attempt, Outcome},
    testing::{CLIENT, Member, TIMEOUT, sessions_with},
};
use base::{record::NodeId, time::Instant};
use data::lua;

#[test]
fn the_requests_of_a_blocked_client_count_as_stalled() {
    let mut sessions = sessions_with("BLPOP jobs 0");
    let size = sessions.size();
    assert!(size > 0);
    sessions.pop_queued();
    sessions.on_blocked_here(CLIENT, &[]);
    assert_eq!((sessions.size(), sessions.stalled_size(), sessions.busy()), (0, size, 0));
    assert_eq!(sessions.blocking_keys(), (1, 0));

    sessions.unblock_all(Instant::ZERO);
    assert_eq!((sessions.size(), sessions.stalled_size(), sessions.busy()), (size, 0, 1));
}

#[test]
fn only_the_writes_of_a_client_that_has_given_up_fail() {
    for (request, fails) in [("SET a 1", true), ("GET a", false)] {
        let mut sessions = sessions_with(request);
        sessions.abandon(CLIENT);
        assert_eq!(sessions.open(CLIENT).begin_attempt(Instant::ZERO).is_none(), fails);
    }
}

#[test]
fn an_overdue_write_is_in_doubt_only_if_it_was_sent() {
    for is_sent in [false, true] {
        let (mut member, mut sessions) = (Member::new(NodeId(0)), sessions_with("SET a 1"));
        if is_sent {
            sessions.pop_queued();
            sessions.open(CLIENT).attempt = Attempt::Sent { term: raft::Term(1), number: 1 };
            sessions.update(CLIENT);
        }
        member.with(|replicator, turn| {
            turn.now.mono = turn.now.mono + TIMEOUT;
            let lua = &mut lua::Engine::new(&replicator.log.limits);
            sessions.advance(turn, &replicator.log, lua);
        });
        let outcome = sessions.poll_finished().unwrap().outcome;
        assert_eq!(outcome, Outcome::Failed { end: 1, is_in_doubt: is_sent });
    }
}
