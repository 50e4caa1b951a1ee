//! The engine's part in Pub/Sub: it sends and logs subscription changes, and hands out committed entries.

use super::{
    engine::{Engine, Turn},
    news::News,
    session::{Attempt, Moment, Outcome, Session},
    settle::Spent,
    shard::{Backlog, Tracked},
};
use crate::LinkId;
use base::{
    members::Votes,
    record::{NodeId, Version},
};
use data::{
    messages::Message,
    store::strong::Change,
    tx::{Mode, Options, Tx},
};

impl Engine {
    /// Returns the entries that were committed since the last call, and this node's id and incarnation for
    /// [`News::items`].
    pub(crate) fn take_news(&mut self) -> (News, (NodeId, u64)) {
        (self.news.take(self.applied.committed_version()), (self.me, self.incarnation))
    }

    /// Returns the current point in the history of a client's session.
    pub(crate) fn moment(&self, link: LinkId) -> Moment {
        self.sessions.get(link).map_or_else(Moment::default, |session| session.moment)
    }

    /// See [`super::session::Session::shows`].
    pub(crate) fn shows(&self, link: LinkId, since: Moment, change: Version) -> bool {
        self.sessions.get(link).is_some_and(|session| session.shows(since, change))
    }

    /// Whether this node will keep receiving committed entries, as far as it can tell.
    pub(crate) fn follows_log(&self) -> bool {
        (self.is_serving() || self.raft.is_sole_voter()) && self.is_whole()
    }

    /// Requests another turn, to send subscription changes that were made at the end of this one.
    pub(crate) const fn on_late_subscriptions(&mut self) {
        self.work.is_left = true;
    }

    /// Returns the Pub/Sub messages that the nodes of other shards may still need.
    pub(crate) const fn backlog(&self) -> &Backlog {
        &self.guests.backlog
    }

    /// Returns the keys that clients at other shards have cached.
    pub(crate) const fn tracked(&mut self) -> &mut Tracked {
        &mut self.guests.tracked
    }

    /// Answers a batch of PUBSUB commands from this node's subscriptions alone. Cluster clients sum the replies of all
    /// nodes.
    pub(super) fn count_own(&mut self, turn: &mut Turn<'_>, link: LinkId, spent: &mut Spent) {
        let Some(Session { batches, replies, attempt, .. }) = self.sessions.get_mut(link) else {
            return;
        };
        let (Some(batch), changes) = (batches.front(), &mut Vec::new()) else { return };
        let audience = Some(self.subscriptions.own());
        let options = Options { audience, ..Options::new(Mode::Keyless, turn.now.wall_ms) };
        let tx = &mut Tx::new(turn.tables, changes, turn.rng, options);
        batch.requests.run(batch.first, tx, &mut self.lua, replies, |_, replies, _| {
            replies.size() < self.limits.output_pause
        });
        spent.add(replies, 0);
        *attempt = Attempt::Over(Outcome::Answered);
    }

    /// Sends this node's subscription changes and, on a leader, logs those received. Runs before the requests of a
    /// turn.
    #[inline]
    pub(super) fn share_subscriptions(&mut self) {
        if self.subscriptions.has_untold() && self.is_started() {
            let members = self.raft.map().those(|member| self.connected.contains(member.id));
            self.subscriptions.tell(members, &mut self.post);
        }
        if self.subscriptions.has_unnoted() && self.leader_mode().is_some() && self.takes_writes() {
            let waiting = self.subscriptions.note(self.me, &mut self.work.changes);
            self.work.awaiting = self.work.awaiting.with(waiting);
        }
    }

    /// Returns the members that should be notified of the commit of these changes at once, because they have
    /// subscribers.
    pub(super) fn listening_to(&self, changes: &[u8]) -> Votes {
        let listening = self.subscriptions.listening();
        let is_message =
            |change| matches!(change, Some(Change::Note(note)) if Message::decode(note).is_some());
        let is_heard = listening.count() > 0 && Change::all(changes).any(is_message);
        if is_heard { listening } else { Votes::default() }
    }
}
