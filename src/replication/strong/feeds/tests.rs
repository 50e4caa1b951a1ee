//! What replicas and standbys get from the log.

use super::Feeds;
use crate::{standbys::tail::LogPosition, testing::Member};
use net::LinkId;

fn entries_for_replicas(feeds: &mut Feeds, member: &Member) -> usize {
    feeds.follow(member.log());
    feeds.poll_for_replicas(member.log()).unwrap().0.entries().count()
}

#[test]
fn replicas_get_each_later_entry_once_it_is_committed() {
    let ((mut leader, mut follower), mut feeds) = (Member::pair(), Feeds::default());
    leader.write("SET before 1");
    leader.run_with(&mut follower);
    assert!(feeds.poll_for_replicas(leader.log()).is_none());
    assert!(feeds.set_replicas(true, true, false, &mut leader.replicator.log));
    assert!(leader.log().propagates());

    leader.write("SET after 1");
    assert_eq!(entries_for_replicas(&mut feeds, &leader), 0);
    leader.run_with(&mut follower);
    assert_eq!(entries_for_replicas(&mut feeds, &leader), 1);
    assert_eq!(entries_for_replicas(&mut feeds, &leader), 0);
}

#[test]
fn entries_stay_in_memory_until_a_standby_has_read_them() {
    let ((mut leader, mut follower), mut feeds) = (Member::pair(), Feeds::default());
    let (link, from) = (LinkId(1), LogPosition::committed(leader.log()));
    feeds.standbys.limits.unread_max = 1024;
    feeds.standbys.open(link, from, leader.log());
    leader.write("SET unread 1");
    leader.run_with(&mut follower);
    assert_eq!(feeds.follow(leader.log()), from.entry.index);

    assert!(feeds.standbys.poll(link, leader.log()).unwrap().is_some());
    assert_eq!(feeds.follow(leader.log()), leader.log().committed().index);
}
