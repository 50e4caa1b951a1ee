//! A follower finds the replies to its forwarded requests in the log.

use super::FollowerReads;
use crate::{
    client::session::Class,
    feeds::Feeds,
    format::notes::Note,
    replication::replicator::Replicator,
    request_id::RequestId,
    shard::logged_replies::LoggedReplies,
    testing::{CLIENT, Member, finished, sessions_with},
};
use base::limits::Limits;
use data::{lua, tx::Replies};

/// Forwards a request, and returns what its client gets from an entry with `note` for the given incarnation.
fn reply_from(request: &str, incarnation: u64, note: &Note<'_>) -> Option<String> {
    let ((mut leader, mut follower), mut sessions) = (Member::pair(), sessions_with(request));
    leader.write("SET a first");
    sessions.pop_queued();
    let Replicator { log, post, .. } = &mut follower.replicator;
    sessions.open(CLIENT).is_fenced = true;
    sessions.ask_leader(CLIENT, Class::Write, log, post);
    sessions.update(CLIENT);

    let (id, entry) =
        (RequestId::of_follower(log.me, incarnation, 1), &mut leader.replicator.log.entry);
    Note::Begin { id, wall_ms: 0 }.encode(entry);
    note.encode(entry);
    Note::End(Replies::default().lookups).encode(entry);
    leader.write("SET a second");
    leader.run_with(&mut follower);

    follower.with(|Replicator { log, .. }, turn| {
        let (feeds, logged) = (&mut Feeds::default(), &mut LoggedReplies::default());
        let lua = &mut lua::Engine::new(&Limits::DEFAULT);
        FollowerReads::default().apply_entries(turn, log, &mut sessions, feeds, logged, lua);
        sessions.advance(turn, log, lua);
    });
    finished(&mut sessions)
}

#[test]
fn a_follower_takes_only_the_replies_for_its_own_incarnation() {
    assert_eq!(reply_from("INCR n", 1, &Note::Reply(b":7\r\n")).as_deref(), Some(":7\r\n"));
    assert_eq!(reply_from("INCR n", 2, &Note::Reply(b":7\r\n")), None);
}

#[test]
fn a_read_that_the_log_leaves_out_is_repeated_at_its_place() {
    assert_eq!(reply_from("GET a", 1, &Note::Reads(1)).as_deref(), Some("$5\r\nfirst\r\n"));
}
