//! The sharding work of a turn, before and after the strong databases run.

use super::{
    message::{Answer, Question, State},
    planner::Planner,
    relay::{Event, Relay},
    router::{Reached, Round},
    scatter::Part,
    state::{Outlook, Shards},
    survey::{self, Count},
    ways::Ways,
};
use crate::{
    Action,
    client::listeners::Trackers,
    numbering::Proposal,
    strong::{Engine, Turn},
};
use base::{
    members::Votes,
    record::NodeId,
    rng::Rng,
    shards::{Layout, Plan, ShardId},
    time::Instant,
};
use data::{crossings::Crossings, store::strong::Tables};
use net::Target;
use std::sync::Arc;

/// Borrows what chooses the shard for a request, and leaves the router free to be changed.
macro_rules! ways {
    ($shards:ident, $now:ident) => {
        Ways {
            now: $now,
            patience: $shards.timing.request,
            owners: &$shards.owners,
            relays: &$shards.relays,
            me: $shards.me(),
        }
    };
}

/// Before the strong databases run.
impl Shards {
    /// Closes silent links, and passes the relays' events to the engine. Returns whether [`Shards::follow_news`] is
    /// due.
    pub(crate) fn take_inputs(
        &mut self,
        now: Instant,
        strong: &mut Engine,
        tables: &Tables,
    ) -> bool {
        for guest in self.guests.silent(now, &self.timing) {
            self.close_guest(guest, (strong, tables));
        }
        if self.is_stirred {
            self.take_events(now, strong);
        }
        self.needs_list |= self.has_news;
        std::mem::take(&mut self.has_news) && strong.serving_term().is_some()
    }

    /// Sends the leader this member's count of cross-slot requests, if a second shard is waiting for that.
    pub(crate) fn tell_crossings(&mut self, me: NodeId, found: impl FnOnce() -> Crossings) {
        if std::mem::take(&mut self.survey.is_owed)
            && self.me() == ShardId::FIRST
            && let Some(occasion) = self.plan.as_ref().and_then(survey::occasion)
            && let Some(relay) =
                self.relays.get_mut(&ShardId::FIRST).filter(|relay| relay.term().is_some())
        {
            relay.ask(&Question::Crossings(Count::new(me, occasion, &found())));
            self.is_stirred = true;
        }
    }

    /// On a leader, logs the layout change that follows from received plans, states and invitations. `own` is the state
    /// of this node.
    pub(crate) fn follow_news(
        &mut self,
        own: &State,
        numbering: Proposal,
        strong: &mut Engine,
        turn: &mut Turn<'_>,
    ) {
        let in_reach = strong.connected().with(Votes::from_iter(strong.raft().leader()));
        let planner = Planner {
            now: turn.now.mono,
            was_busy_lately: turn.now.mono < self.busy_at + self.timing.request,
            relays: &self.relays,
            own,
            survey: &self.survey,
            in_reach,
        };
        let (slots, mut invited) = (turn.tables.slots(), Vec::new());
        let mut to_renumber = Vec::new();
        let may_join = |(_, plan): &(ShardId, Plan)| {
            own.keys == 0
                && !own.role.lacks_users
                && plan.roster.is_whole()
                && plan.targets.slots() == slots
        };
        let joined = self
            .invited
            .take()
            .filter(may_join)
            .map(|(id, plan)| Layout::new(id, turn.rng.bits(), plan));
        strong.change_layout(turn, |layout| {
            let Some(layout) = layout else { return joined };
            if let Some(again) = joined.filter(|next| may_join_again(layout, &next.plan)) {
                return Some(Layout { lift: layout.lift, ..again });
            }
            let plan = if layout.me == ShardId::FIRST {
                invited = planner.invited(&layout.plan);
                to_renumber = planner.to_renumber(&layout.plan);
                planner.next(&layout.plan)
            } else {
                self.plan.clone().filter(|heard| heard.number > layout.plan.number)
            };
            plan.map(|plan| Layout { plan, ..layout.clone() })
        });
        for id in to_renumber {
            self.relays.entry(id).and_modify(|relay| relay.ask(&Question::Numbering(numbering)));
            self.is_stirred = true;
        }
        for (id, plan) in invited.into_iter().filter_map(|id| Some((id, self.plan.clone()?))) {
            self.relays.entry(id).and_modify(|relay| relay.ask(&Question::Invite { id, plan }));
            self.is_stirred = true;
        }
    }

    fn take_events(&mut self, now: Instant, strong: &mut Engine) {
        for (shard, event) in self.relays.take_events() {
            match event {
                Event::Close(link) => {
                    self.actions.extend(self.links.remove(link).map(|_| Action::Close(link)))
                }
                Event::Dial => self.actions.push_back(Action::Dial(Target::Shard(shard))),
                Event::Reach(is_in_reach) => {
                    strong.handle_shard_reachable(shard, is_in_reach);
                    self.feeds.on_reach(shard);
                    self.caches.on_reach(shard, is_in_reach);
                    self.router.on_news();
                }
                Event::Said { client, number, said } => {
                    let ways = &ways!(self, now);
                    self.router.on_response(ways, strong, client, shard, number, said);
                }
            }
        }
    }
}

/// After the strong databases have run.
impl Shards {
    /// Sends the engine's output to other shards, and gives the engine the replies received from them.
    pub(crate) fn end_turn(
        &mut self,
        now: Instant,
        (outlook, reached): (Outlook<'_>, Reached<'_>),
        strong: &mut Engine,
        rng: &mut Rng,
    ) {
        if let Some(layout) = strong.committed_layout()
            && self.layout.as_ref().is_none_or(|known| !Arc::ptr_eq(known, layout))
        {
            self.layout = Some(Arc::clone(layout));
            self.owners.merge(&layout.holding.owners);
            self.level_owners.merge(&layout.holding.levels.owners);
            self.on_plan(now, &layout.plan);
            self.router.on_news();
            (self.is_stirred, self.has_news, self.review.is_due) = (true, true, true);
        }
        self.feeding.run((now, &self.timing), strong, &mut self.guests);
        self.is_stirred |= self.feeds.is_due(now, strong.subscriptions());
        self.is_stirred |= self.caches.is_due(outlook.trackers);
        if !strong.events().is_wanted() {
            self.feeds.drop_messages(strong.subscriptions());
        }
        self.answer_guests(outlook, strong);
        while let Some((shard, transfer)) = strong.poll_transfer() {
            if let Some((term, relay)) =
                self.relays.get_mut(&shard).and_then(|relay| Some((relay.term()?, relay)))
            {
                relay.ask(&Question::Transfer { term, transfer });
                self.is_stirred = true;
            }
        }
        let is_due =
            [self.relays.due_at(), self.router.due_at].into_iter().flatten().any(|due| due <= now);
        if std::mem::take(&mut self.is_stirred) || is_due || strong.has_routed() {
            self.run_relays(now, (outlook, reached), strong, rng);
        }
    }

    fn answer_guests(&mut self, outlook: Outlook<'_>, strong: &mut Engine) {
        while let Some((guest, number, said)) = strong.poll_response() {
            self.guests.say(guest, &Answer::Said(number, said));
        }
        self.guests
            .tell(outlook.role(strong), self.layout.as_ref(), |role| outlook.state(role, strong));
        if let Some(span) = strong.poll_announced_silence() {
            self.guests.say_to_all(&Answer::Busy(span));
        }
        self.guests.written.drain(..).for_each(|link| self.links.mark_dirty(link));
    }

    fn run_relays(
        &mut self,
        now: Instant,
        (outlook, reached): (Outlook<'_>, Reached<'_>),
        strong: &mut Engine,
        rng: &mut Rng,
    ) {
        if std::mem::take(&mut self.needs_list)
            || self.has_news
            || (self.relays.is_empty() && strong.has_routed())
        {
            self.list_relays(now, outlook, strong);
        }
        self.relays.run_timers(now, &self.timing);
        self.take_events(now, strong);
        self.feeds.run((now, &self.timing), &mut self.relays, strong.subscriptions_mut());
        self.caches.run(self.me(), &mut self.relays, outlook.trackers);
        self.run_router(now, reached, outlook.trackers, strong, rng);
        // Run the timers again, because a relay with pending requests pings more often.
        self.relays.run_timers(now, &self.timing);
        self.relays.end_turn(|link| self.links.mark_dirty(link));
    }

    /// Sends the rounds that can start, and ends the attempts that have replies.
    fn run_router(
        &mut self,
        now: Instant,
        reached: Reached<'_>,
        trackers: &Trackers,
        strong: &mut Engine,
        rng: &mut Rng,
    ) {
        let ways = &ways!(self, now);
        let overdue = self.router.run_timers(ways, strong);
        self.cancel(overdue);
        while let Some(client) = self.router.poll_runnable(strong) {
            let ways = &ways!(self, now);
            match self.router.begin_round(ways, strong, client, reached, rng) {
                Round::Nothing => {}
                Round::Parts(parts) => {
                    let (me, Some(routed)) = (self.me(), strong.routed(client, now)) else {
                        continue;
                    };
                    let has_reader = routed.batch.requests.context.reader.is_some();
                    for (mut part, mut requests) in parts {
                        let Some(relay) = self.relays.get_mut(&part.shard) else { continue };
                        let to = (part.shard, part.shard == me, &mut *relay);
                        part.is_tracked = self.caches.before_send(
                            (client, trackers),
                            to,
                            (&mut requests, has_reader),
                        );
                        if let Some(number) = relay.send(client, &requests, routed.wait) {
                            part.number = number;
                            self.router.on_sent(client, part);
                        }
                    }
                    self.router.end_round(now, strong, client, rng);
                }
                Round::Unblock(shard, number) => {
                    self.relays
                        .entry(shard)
                        .and_modify(|relay| relay.ask(&Question::EndWait { number }));
                }
            }
        }
    }

    /// Cancels parts whose replies are not needed. They may still take effect.
    pub(super) fn cancel(&mut self, parts: Vec<Part>) {
        for part in parts {
            self.relays.entry(part.shard).and_modify(|relay| relay.cancel(part.number));
        }
    }

    /// Keeps one relay for each shard of the plan, unless the first shard is alone and nothing is left to relay.
    fn list_relays(&mut self, now: Instant, outlook: Outlook<'_>, strong: &Engine) {
        let has_routed = strong.has_routed();
        let (me, Some(plan)) = (self.me(), &self.plan) else { return };
        self.feeds.list(me, (plan, &self.owners), strong.subscriptions());
        let is_needed =
            plan.shards.len() > 1 || me != ShardId::FIRST || has_routed || !self.router.is_empty();
        for shard in plan.shards.iter().filter(|_| is_needed) {
            let relay = self.relays.entry(shard.id).or_insert_with(|| Relay::new(now));
            if shard.id == me {
                relay.list(now, &Vec::from_iter(outlook.members.addresses().cloned()));
            } else {
                relay.list(now, &shard.members);
            }
        }
        self.relays.retain(|shard, relay| {
            let stays = (is_needed && plan.get(*shard).is_some())
                || !relay.is_idle()
                || self.feeds.needs(*shard);
            // A retired relay is removed once its last events are taken.
            let is_retiring = !stays && relay.retire(now);
            self.needs_list |= is_retiring;
            stays || is_retiring
        });
    }
}

/// Whether a cluster that has agreed to be a shard may accept an invitation with this plan, and take a new ID. Its old
/// ID must not be in the plan, and must never have owned a slot, so that no other shard can be waiting for it.
fn may_join_again(own: &Layout, plan: &Plan) -> bool {
    plan.cluster == own.plan.cluster
        && plan.number >= own.plan.number
        && plan.get(own.me).is_none()
        && own.holding.is_unchanged()
}
