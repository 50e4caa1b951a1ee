//! How a node with subscribers listens to the other shards (`docs/protocol.md#messages-between-shards`). It tells each
//! leader its counts, and asks each new one to go on behind the last entry that it has got.
//!
//! A node does none of this before its first client subscribes.

use super::{
    listening::{Portion, Wish},
    merge::{Merge, Standing},
    message::Question,
    relays::Relays,
};
use crate::strong::{Released, Subscriptions, Succession, notes_in};
use base::{
    limits::Timing,
    probe::{Flaw, flawed},
    shards::{Owners, Phase, Plan, ShardId},
    time::{Instant, Millis},
};
use data::messages::{Listening, Message};
use raft::Index;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// So many times the silence may pass in a failover, until all nodes have found the next leader.
const SILENCES_UNTIL_LOST: u64 = 4;
/// Bytes of the changes of counts that are kept for new leaders.
const RECENT_SIZE_MAX: usize = 16 * 1024 * 1024;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Feeds {
    pub(crate) merge: Merge,
    /// This node's shard, and the others that may publish.
    pub(crate) me: ShardId,
    listed: BTreeSet<ShardId>,
    all: BTreeMap<ShardId, Feed>,
    past: Past,
    /// The number of the last change of subscriptions when it last ran.
    number: Option<u64>,
    /// The same when no client last listened. The moves until then were not followed.
    idle_at: u64,
    recent: Recent,
    pub(crate) outage: Outage,
    /// When the leaders in reach may be asked again about those that are not.
    asks_at: Instant,
    pub(super) due_at: Option<Instant>,
}

/// The shards that will publish nothing which this node lacks.
#[derive(Clone, Debug, Default, Hash)]
struct Past {
    /// The last plan before its first subscriber had numbers below this one, and had still listed these.
    before: ShardId,
    listed: BTreeSet<ShardId>,
    /// It has listened to these up to this entry. A node whose plan is outdated may list one of them again.
    ended: BTreeMap<ShardId, Index>,
}

/// The changes of counts that may not be confirmed yet. A new leader is told them before the present counts, so that it
/// sends what was published before an UNSUBSCRIBE.
#[derive(Clone, Debug, Default, Hash)]
struct Recent {
    /// Each until the deadline of its requests.
    changes: VecDeque<(Instant, Vec<u8>)>,
    size: usize,
}

/// The shards of which this node has heard nothing for longer than a failover takes.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Outage {
    pub(crate) lost: Vec<ShardId>,
    /// One of them that others reach. It may be publishing what this node does not get.
    pub(crate) alive: Option<ShardId>,
    /// It is time to look at all subscribers again.
    pub(crate) is_due: bool,
}

#[derive(Clone, Debug, Default, Hash)]
struct Feed {
    /// The present leader has all counts.
    is_asked: bool,
    /// The number of the last change that had taken effect when it was added.
    added_after: u64,
    /// The number of the counts with which it has begun.
    began_with: u64,
    /// It may have passed over messages that a subscriber must get. It is asked anew on another link.
    is_spoiled: bool,
    lost_since: Option<Instant>,
    /// Since when a change of subscriptions has not been confirmed.
    owes_since: Option<Instant>,
    /// From when to when the leaders of other shards have reached it, while this node has not.
    seen: Option<(Instant, Instant)>,
    /// It is no longer listed. It ends when its leader has confirmed this number, and so has sent all that was before.
    ends_at: Option<u64>,
}

/// What comes.
impl Feeds {
    /// Hints about owners may name a shard before the plan does.
    pub(super) fn list(
        &mut self,
        me: ShardId,
        (plan, owners): (&Plan, &Owners),
        counts: &Subscriptions,
    ) {
        if counts.last_number() == 0 {
            self.past.before = plan.next_id();
            self.past.listed = plan.shards.iter().map(|shard| shard.id).collect();
        }
        let joined = plan.shards.iter().filter(|shard| shard.phase != Phase::Joining);
        let all = joined.map(|shard| shard.id).chain(owners.runs().map(|(_, owner)| owner.shard));
        (self.me, self.listed) = (me, all.filter(|shard| *shard != me).collect());
    }

    /// Whether it needs the link to a shard.
    pub(super) fn needs(&self, shard: ShardId) -> bool {
        self.all.contains_key(&shard) && !flawed(Flaw::DropsLastMessages)
    }

    /// The link to the leader of a shard is new, or is gone.
    pub(super) fn on_reach(&mut self, shard: ShardId) {
        self.all.entry(shard).and_modify(|feed| (feed.is_asked, feed.is_spoiled) = (false, false));
    }

    /// The leader of another shard reaches this one.
    pub(super) fn on_reached(&mut self, (now, timing): (Instant, &Timing), shard: ShardId) {
        let Some(feed) = self.all.get_mut(&shard) else { return };
        let since = feed.seen.filter(|(_, last)| is_recent(*last, (now, timing)));
        feed.seen = Some((since.map_or(now, |(since, _)| since), now));
    }

    pub(super) fn on_fed(
        &mut self,
        shard: ShardId,
        Portion { after, last, heard, notes }: &Portion,
    ) {
        let Some(feed) = self.all.get_mut(&shard) else { return };
        // Subscriptions have taken effect without this leader, which may have made the portion before it knew them.
        let is_left_out = self.merge.confirmed > self.merge.heard(shard).max(feed.began_with);
        feed.is_spoiled |= is_left_out && after < last && !flawed(Flaw::TakesEarlyPortions);
        if feed.is_spoiled {
            return;
        }
        feed.owes_since.take_if(|_| *heard > 0);
        // Later messages of their channels may be out already, if the slots have moved since.
        let may_be_old = feed.added_after.max(self.merge.heard(shard)) <= self.idle_at
            && self.idle_at < self.merge.confirmed;
        self.merge.has_gap |= *after != self.merge.received(shard) && !flawed(Flaw::ListensFromNow);
        for note in notes_in(notes) {
            if let Some(message) = Message::decode(note) {
                self.merge.has_gap |= may_be_old;
                self.merge.on_message(shard, message);
            } else if let Some(succession) = Succession::decode(note) {
                self.on_succession(shard, succession);
            } else if let Some(released) = Released::decode(note) {
                self.merge.on_released(shard, released);
            } else if let Some(Listening::Subscribes(name)) = Listening::decode(note) {
                self.merge.on_place(shard, name);
            }
        }
        self.merge.on_reached(shard, *last);
        if *heard > 0 {
            self.merge.on_heard(shard, *heard);
        }
    }

    /// A shard has taken slots. Their last owner may have come and gone while this node has heard nothing. It is waited
    /// for like one that is removed, and unless a plan still names it, its messages are lost.
    pub(crate) fn on_succession(&mut self, shard: ShardId, succession: Succession) {
        let (from, last) = succession.from;
        let is_known =
            self.past.covers(from, last) || from == self.me || self.all.contains_key(&from);
        if !is_known && self.number > Some(0) && !flawed(Flaw::SkipsUnknownOwner) {
            self.merge.add(self.me, Index(0));
            self.merge.add(from, self.past.received(from));
            self.all.insert(from, Feed::default());
            self.due_at = Some(Instant::ZERO);
        }
        self.merge.on_succession(shard, succession);
    }
}

/// A turn.
impl Feeds {
    pub(super) fn is_due(&self, now: Instant, subscriptions: &Subscriptions) -> bool {
        self.due_at.is_some_and(|due| due <= now)
            || self.number.unwrap_or(0) != subscriptions.last_number()
            || subscriptions.has_untold_abroad()
    }

    /// Before the requests of this turn are relayed, for they must not overtake a subscription.
    pub(super) fn run(
        &mut self,
        (now, timing): (Instant, &Timing),
        relays: &mut Relays,
        subscriptions: &mut Subscriptions,
    ) {
        if subscriptions.last_number() > 0 {
            self.follow_list(relays, subscriptions);
        }
        let number = subscriptions.last_number();
        let untold = subscriptions.take_untold_abroad(!self.all.is_empty());
        let has_changed = self.number.replace(number) != Some(number) || !untold.is_empty();
        self.recent.add((now, timing), &untold);
        let was_cut_off = self.outage.alive.take().is_some();
        self.due_at = None;
        self.outage.lost.clear();
        for (shard, feed) in &mut self.all {
            let mut relay = relays.get_mut(shard);
            if let Some(relay) = relay.as_mut().filter(|of| feed.is_spoiled && of.term().is_some())
            {
                relay.hang_up(now, Millis(1));
            }
            let leader = relay.and_then(|relay| Some((relay.term()?, relay)));
            feed.lost_since = leader.is_none().then(|| feed.lost_since.unwrap_or(now));
            feed.seen = feed.seen.filter(|_| leader.is_none());
            let owes = self.merge.heard(*shard) < number;
            feed.owes_since = owes.then(|| feed.owes_since.unwrap_or(now));
            if let Some((term, relay)) = leader.filter(|_| has_changed || !feed.is_asked) {
                let is_new = feed.begin((now, timing), number);
                let since = match &relay.state {
                    Some(state) if flawed(Flaw::ListensFromNow) => state.committed,
                    _ => self.merge.received(*shard),
                };
                let whole = is_new.then(|| self.recent.before(&subscriptions.all_counts()));
                let (since, counts) = (is_new.then_some(since), whole.as_ref().unwrap_or(&untold));
                relay.ask(&Question::Listening(Wish::Listen { term, since, number, counts }));
            }
            let standing = feed.standing(now, timing);
            self.merge.set_standing(*shard, standing);
            if standing == Standing::Lost {
                // What waits for the last messages of a removed shard must not pass before the gap is known.
                let is_cut_short = feed.ends_at.is_some_and(|end| self.merge.heard(*shard) < end);
                self.merge.has_gap |= is_cut_short && !flawed(Flaw::DropsLastMessages);
                self.outage.lost.push(*shard);
                let is_alive = feed.is_alive(now, timing) && !flawed(Flaw::StaysCutOff);
                self.outage.alive = self.outage.alive.or_else(|| is_alive.then_some(*shard));
            }
            if owes || feed.lost_since.is_some() || feed.ends_at.is_some() {
                self.due_at = Some(now + timing.heartbeat.min(Timing::DEFAULT.heartbeat));
            }
        }
        self.outage.is_due |= self.outage.alive.is_some() && !was_cut_off;
        if self.due_at.is_some() && self.asks_at <= now {
            (self.asks_at, self.outage.is_due) = (now + timing.silence, true);
            self.ask_about_lost(relays);
        }
    }

    /// A node has been busy until now. Shards that are not lost yet get their full time again.
    pub(super) fn postpone(&mut self, now: Instant, timing: &Timing) {
        for (_, feed) in self.all.iter_mut().filter(|(shard, _)| !self.outage.lost.contains(shard))
        {
            feed.lost_since = feed.lost_since.map(|_| now);
            feed.owes_since = feed.owes_since.map(|_| now);
        }
        self.recent.changes.iter_mut().for_each(|(until, _)| *until = now + timing.request);
    }

    /// No client listens.
    pub(super) fn drop_messages(&mut self, subscriptions: &Subscriptions) {
        self.idle_at = subscriptions.last_number();
        self.merge.clear();
        self.merge.has_gap = false;
    }

    fn follow_list(&mut self, relays: &Relays, counts: &mut Subscriptions) {
        for shard in &self.listed {
            // The first subscriber needs nothing old. Earlier ones need all that a new shard has ever published.
            let state = relays.get(shard).and_then(|relay| relay.state.as_ref());
            let since = state.filter(|_| self.number == Some(0)).map(|state| state.committed);
            self.merge.add(*shard, since.unwrap_or_else(|| self.past.received(*shard)));
            self.merge.add(self.me, Index(0));
            let new = || Feed { added_after: self.merge.confirmed, ..Feed::default() };
            self.all.entry(*shard).or_insert_with(new).ends_at = None;
        }
        self.all.retain(|shard, feed| {
            if self.listed.contains(shard) {
                return true;
            }
            let is_whole =
                self.merge.heard(*shard) >= *feed.ends_at.get_or_insert_with(|| counts.number());
            let received = self.merge.received(*shard);
            let ends = (is_whole || self.outage.lost.contains(shard)) && self.merge.remove(*shard);
            self.merge.has_gap |= ends && !is_whole && !flawed(Flaw::DropsLastMessages);
            self.past.ended.extend(ends.then_some((*shard, received)));
            !ends
        });
    }

    fn ask_about_lost(&self, relays: &mut Relays) {
        for (lost, _) in self.all.iter().filter(|(_, feed)| feed.lost_since.is_some()) {
            let others = relays.values_mut().filter(|relay| relay.term().is_some());
            others.for_each(|relay| relay.ask(&Question::Listening(Wish::Reaches(*lost))));
        }
    }
}

impl Past {
    /// Whether this node lacks no message of a shard up to this entry.
    fn covers(&self, shard: ShardId, last: Index) -> bool {
        match self.ended.get(&shard) {
            Some(received) => *received >= last,
            None => shard < self.before && !self.listed.contains(&shard),
        }
    }

    /// The last entry whose messages have come, of a shard to which this node does not listen now.
    fn received(&self, shard: ShardId) -> Index {
        let ended = self.ended.get(&shard).filter(|_| !flawed(Flaw::ListensAgainFromStart));
        ended.copied().unwrap_or_default()
    }
}

impl Recent {
    fn add(&mut self, (now, timing): (Instant, &Timing), counts: &[u8]) {
        if !counts.is_empty() {
            self.changes.push_back((now + timing.request, counts.to_vec()));
            self.size += counts.len();
        }
        while let Some((_, old)) =
            self.changes.pop_front_if(|(until, _)| *until <= now || self.size > RECENT_SIZE_MAX)
        {
            self.size -= old.len();
        }
    }

    fn before(&self, counts: &[u8]) -> Vec<u8> {
        Vec::from_iter(self.changes.iter().map(|(_, change)| &change[..]).chain([counts])).concat()
    }
}

impl Feed {
    /// Returns whether the leader is new. Subscriptions wait for a new one, even if they no longer did for the last.
    fn begin(&mut self, (now, timing): (Instant, &Timing), number: u64) -> bool {
        let is_new = !std::mem::replace(&mut self.is_asked, true);
        if is_new && self.standing(now, timing) != Standing::Prompt {
            self.owes_since = self.owes_since.map(|_| now);
        }
        self.began_with = if is_new { number } else { self.began_with };
        is_new
    }

    /// A subscription waits for half of its time, so that it is confirmed before its deadline.
    fn standing(&self, now: Instant, timing: &Timing) -> Standing {
        let has_passed = |since: Option<Instant>, span| since.is_some_and(|at| at + span <= now);
        let half = Millis(timing.request.0 / 2);
        if has_passed(self.lost_since, patience(timing)) {
            Standing::Lost
        } else if has_passed(self.lost_since, half)
            || has_passed(self.owes_since, half)
            || flawed(Flaw::ConfirmsByOwnLog)
        {
            Standing::Slow
        } else {
            Standing::Prompt
        }
    }

    /// Others may notice later that a leader is gone, and find the next one sooner. So a moment does not count.
    fn is_alive(&self, now: Instant, timing: &Timing) -> bool {
        self.seen.is_some_and(|(since, last)| {
            since + patience(timing) <= last && is_recent(last, (now, timing))
        })
    }
}

fn patience(timing: &Timing) -> Millis {
    timing.request.max(Millis(SILENCES_UNTIL_LOST * timing.silence.0))
}

/// Whether an answer of that time was one to the last question, or the one before.
fn is_recent(at: Instant, (now, timing): (Instant, &Timing)) -> bool {
    now <= at + timing.silence + timing.silence
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: ShardId = ShardId(1);

    /// Has got the messages of the other shard up to entry 7, and has then taken it for removed.
    fn after_an_end(counts: &mut Subscriptions) -> Feeds {
        let mut feeds = Feeds { number: Some(1), listed: [OTHER].into(), ..Feeds::default() };
        feeds.follow_list(&Relays::default(), counts);
        feeds.merge.on_reached(OTHER, Index(7));
        feeds.listed.clear();
        feeds.follow_list(&Relays::default(), counts);
        feeds.merge.on_heard(OTHER, counts.last_number());
        assert_eq!(feeds.merge.next(None), None);
        feeds.follow_list(&Relays::default(), counts);
        assert!(!feeds.needs(OTHER) && !feeds.merge.has_gap);
        feeds
    }

    #[test]
    fn a_shard_that_is_listed_again_is_asked_only_for_what_is_new() {
        for (flaw, since) in [(None, 7), (Some(Flaw::ListensAgainFromStart), 0)] {
            base::probe::plant_flaw(flaw);
            let mut counts = Subscriptions::default();
            let mut feeds = after_an_end(&mut counts);
            feeds.listed.insert(OTHER);
            feeds.follow_list(&Relays::default(), &mut counts);
            assert_eq!((feeds.needs(OTHER), feeds.merge.received(OTHER)), (true, Index(since)));
        }
    }

    #[test]
    fn a_shard_that_has_owned_slots_after_its_end_is_listened_to_again() {
        let mut feeds = after_an_end(&mut Subscriptions::default());
        let given_at = |last| Succession { from: (OTHER, Index(last)), at: Index(20) };
        feeds.on_succession(ShardId::FIRST, given_at(7));
        assert!(!feeds.needs(OTHER));
        feeds.on_succession(ShardId::FIRST, given_at(8));
        assert_eq!((feeds.needs(OTHER), feeds.merge.received(OTHER)), (true, Index(7)));
    }
}
