//! The sharding work of a turn, before and after the strong databases run.

use super::{
    message::{Answer, Question, State},
    planner::Planner,
    router::{LocalAddress, Round},
    routing_table::RoutingTable,
    scatter::Part,
    shard_link::{LinkEvent, ShardLink},
    state::{Outlook, Shards},
    survey::{self, CrossSlotCount},
};
use crate::{Action, numbering::Proposal, tracking::Trackers};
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
use strong::{Engine, Turn};

/// Borrows what chooses the shard for a request, and leaves the router free to be changed.
macro_rules! routing {
    ($shards:ident, $now:ident) => {
        RoutingTable {
            now: $now,
            timeout: $shards.timing.request,
            owners: &$shards.owners,
            shard_links: &$shards.shard_links,
            me: $shards.me(),
        }
    };
}

/// Before the strong databases run.
impl Shards {
    /// Closes silent links, and passes the shard links' events to the engine. Returns whether [`Shards::update_layout`]
    /// is due.
    pub(crate) fn take_inputs(
        &mut self,
        now: Instant,
        strong: &mut Engine,
        tables: &Tables,
    ) -> bool {
        for origin in self.origins.silent(now, &self.timing) {
            self.close_origin(origin, (strong, tables));
        }
        if self.is_dirty {
            self.take_events(now, strong);
        }
        self.needs_list |= self.needs_update;
        std::mem::take(&mut self.needs_update) && strong.serving_term().is_some()
    }

    /// Sends the leader this member's count of cross-slot requests, if a second shard is waiting for that.
    pub(crate) fn send_crossings(&mut self, me: NodeId, found: impl FnOnce() -> Crossings) {
        if std::mem::take(&mut self.survey.is_owed)
            && self.me() == ShardId::FIRST
            && let Some(candidate_id) = self.plan.as_ref().and_then(survey::candidate_id)
            && let Some(shard_link) = self
                .shard_links
                .get_mut(&ShardId::FIRST)
                .filter(|shard_link| shard_link.term().is_some())
        {
            shard_link.ask(&Question::Crossings(CrossSlotCount::new(me, candidate_id, &found())));
            self.is_dirty = true;
        }
    }

    /// On a leader, logs the layout change that follows from received plans, states and invitations. `own` is the state
    /// of this node.
    pub(crate) fn update_layout(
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
            shard_links: &self.shard_links,
            own,
            survey: &self.survey,
            in_reach,
        };
        let (slots, mut invited) = (turn.tables.slots(), Vec::new());
        let mut to_renumber = Vec::new();
        let may_join = |(_, plan): &(ShardId, Plan)| {
            own.keys == 0
                && !own.role.lacks_users
                && plan.catalog.is_whole()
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
                self.plan.clone().filter(|received| received.number > layout.plan.number)
            };
            plan.map(|plan| Layout { plan, ..layout.clone() })
        });
        for id in to_renumber {
            self.shard_links
                .entry(id)
                .and_modify(|shard_link| shard_link.ask(&Question::Numbering(numbering)));
            self.is_dirty = true;
        }
        for (id, plan) in invited.into_iter().filter_map(|id| Some((id, self.plan.clone()?))) {
            self.shard_links
                .entry(id)
                .and_modify(|shard_link| shard_link.ask(&Question::Invite { id, plan }));
            self.is_dirty = true;
        }
    }

    fn take_events(&mut self, now: Instant, strong: &mut Engine) {
        for (shard, event) in self.shard_links.take_events() {
            match event {
                LinkEvent::Close(link) => {
                    self.actions.extend(self.links.remove(link).map(|_| Action::Close(link)))
                }
                LinkEvent::Dial => self.actions.push_back(Action::Dial(Target::Shard(shard))),
                LinkEvent::Reach(is_in_reach) => {
                    strong.handle_shard_reachable(shard, is_in_reach);
                    self.incoming.on_reach(shard);
                    self.caches.on_reach(shard, is_in_reach);
                    self.router.retry_stalled();
                }
                LinkEvent::Said { client, number, said } => {
                    let routing = &routing!(self, now);
                    self.router.on_response(routing, strong, client, shard, number, said);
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
        (outlook, reached): (Outlook<'_>, LocalAddress<'_>),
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
            self.router.retry_stalled();
            (self.is_dirty, self.needs_update, self.review.is_due) = (true, true, true);
        }
        self.outgoing.run((now, &self.timing), strong, &mut self.origins);
        self.is_dirty |= self.incoming.is_due(now, strong.subscriptions());
        self.is_dirty |= self.caches.is_due(outlook.trackers);
        if !strong.events().is_wanted() {
            self.incoming.drop_messages(strong.subscriptions());
        }
        self.answer_origins(outlook, strong);
        while let Some((shard, transfer)) = strong.poll_transfer() {
            if let Some((term, shard_link)) = self
                .shard_links
                .get_mut(&shard)
                .and_then(|shard_link| Some((shard_link.term()?, shard_link)))
            {
                shard_link.ask(&Question::Transfer { term, transfer });
                self.is_dirty = true;
            }
        }
        let is_due = [self.shard_links.due_at(), self.router.due_at]
            .into_iter()
            .flatten()
            .any(|due| due <= now);
        if std::mem::take(&mut self.is_dirty) || is_due || strong.has_routed() {
            self.run_shard_links(now, (outlook, reached), strong, rng);
        }
    }

    fn answer_origins(&mut self, outlook: Outlook<'_>, strong: &mut Engine) {
        while let Some((origin, number, said)) = strong.poll_response() {
            self.origins.send(origin, &Answer::Said(number, said));
        }
        self.origins.send_updates(outlook.role(strong), self.layout.as_ref(), |role| {
            outlook.state(role, strong)
        });
        if let Some(span) = strong.poll_announced_silence() {
            self.origins.send_to_all(&Answer::Busy(span));
        }
        self.origins.written.drain(..).for_each(|link| self.links.mark_dirty(link));
    }

    fn run_shard_links(
        &mut self,
        now: Instant,
        (outlook, reached): (Outlook<'_>, LocalAddress<'_>),
        strong: &mut Engine,
        rng: &mut Rng,
    ) {
        if std::mem::take(&mut self.needs_list)
            || self.needs_update
            || (self.shard_links.is_empty() && strong.has_routed())
        {
            self.list_shard_links(now, outlook, strong);
        }
        self.shard_links.run_timers(now, &self.timing);
        self.take_events(now, strong);
        self.incoming.run((now, &self.timing), &mut self.shard_links, strong.subscriptions_mut());
        self.caches.run(self.me(), &mut self.shard_links, outlook.trackers);
        self.run_router(now, reached, outlook.trackers, strong, rng);
        // Run the timers again, because a shard link with pending requests pings more often.
        self.shard_links.run_timers(now, &self.timing);
        self.shard_links.end_turn(|link| self.links.mark_dirty(link));
    }

    /// Sends the rounds that can start, and ends the attempts that have replies.
    fn run_router(
        &mut self,
        now: Instant,
        reached: LocalAddress<'_>,
        trackers: &Trackers,
        strong: &mut Engine,
        rng: &mut Rng,
    ) {
        let routing = &routing!(self, now);
        let overdue = self.router.run_timers(routing, strong);
        self.cancel(overdue);
        while let Some(client) = self.router.poll_runnable(strong) {
            let routing = &routing!(self, now);
            match self.router.begin_round(routing, strong, client, reached, rng) {
                Round::Nothing => {}
                Round::Parts(parts) => {
                    let (me, Some(routed)) = (self.me(), strong.routed(client, now)) else {
                        continue;
                    };
                    let has_reader = routed.batch.requests.context.reader.is_some();
                    for (mut part, mut requests) in parts {
                        let Some(shard_link) = self.shard_links.get_mut(&part.shard) else {
                            continue;
                        };
                        let to = (part.shard, part.shard == me, &mut *shard_link);
                        part.is_tracked = self.caches.before_send(
                            (client, trackers),
                            to,
                            (&mut requests, has_reader),
                        );
                        if let Some(number) = shard_link.send(client, &requests, routed.wait) {
                            part.number = number;
                            self.router.on_sent(client, part);
                        }
                    }
                    self.router.end_round(now, strong, client, rng);
                }
                Round::Unblock(shard, number) => {
                    self.shard_links
                        .entry(shard)
                        .and_modify(|shard_link| shard_link.ask(&Question::EndWait { number }));
                }
            }
        }
    }

    /// Cancels parts whose replies are not needed. They may still take effect.
    pub(super) fn cancel(&mut self, parts: Vec<Part>) {
        for part in parts {
            self.shard_links
                .entry(part.shard)
                .and_modify(|shard_link| shard_link.cancel(part.number));
        }
    }

    /// Keeps one shard link for each shard of the plan, unless the first shard is alone and nothing is left to relay.
    fn list_shard_links(&mut self, now: Instant, outlook: Outlook<'_>, strong: &Engine) {
        let has_routed = strong.has_routed();
        let (me, Some(plan)) = (self.me(), &self.plan) else { return };
        self.incoming.list(me, (plan, &self.owners), strong.subscriptions());
        let is_needed =
            plan.shards.len() > 1 || me != ShardId::FIRST || has_routed || !self.router.is_empty();
        for shard in plan.shards.iter().filter(|_| is_needed) {
            let shard_link =
                self.shard_links.entry(shard.id).or_insert_with(|| ShardLink::new(now));
            if shard.id == me {
                shard_link.list(now, &Vec::from_iter(outlook.members.addresses().cloned()));
            } else {
                shard_link.list(now, &shard.members);
            }
        }
        self.shard_links.retain(|shard, shard_link| {
            let stays = (is_needed && plan.get(*shard).is_some())
                || !shard_link.is_idle()
                || self.incoming.needs(*shard);
            // A retired shard link is removed once its last events are taken.
            let is_retiring = !stays && shard_link.retire(now);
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
