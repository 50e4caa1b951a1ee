//! Handles the opening and closing of links between shards, and each message on them.

use super::{
    levels::{self, Mail},
    listening::{Wish, Word},
    message::{Answer, LONG_SIZE, MESSAGE_SIZE_MAX, Question, State},
    report::{Pace, slots_left},
    state::{End, Shards},
};
use crate::{
    Action, Busy, LinkId,
    strong::{Engine, Guest, Response, Sender},
    wire::{Frame, PEER_BYTE},
};
use base::{
    members::MemberAddress,
    probe::{Flaw, flawed},
    shards::{Phase, Plan, ShardId},
    time::Instant,
};
use data::store::strong::Tables;
use net::Target;

/// Links.
impl Shards {
    /// Handles the opening of a link that this node has dialed to a shard. `own` is this node's address.
    pub(crate) fn on_dialed(
        &mut self,
        now: Instant,
        link: LinkId,
        shard: ShardId,
        own: &MemberAddress,
    ) {
        let (me, relay) = (self.me(), self.relays.get_mut(&shard));
        let Some((relay, plan)) = relay.zip(self.plan.as_ref()) else {
            return self.actions.push_back(Action::Close(link));
        };
        // A joining cluster may be a shard already. Use a temporary name, because two links to it under one name would
        // close each other.
        let has_joined = relay.state.as_ref().is_some_and(|state| is_of(state, plan, shard));
        let is_probe = joins(plan, shard) && !has_joined && !flawed(Flaw::NamesItselfEarly);
        let Some(opened) = relay.on_opened(now, link, is_probe, &self.timing) else {
            return self.actions.push_back(Action::Close(link));
        };
        let guest = if is_probe { self.name.0 ^ u64::from(shard.0) } else { self.name.0 };
        let address = own.to_string();
        let hello = Frame::Shard {
            guest,
            cluster: plan.cluster,
            shard: me.0,
            plan: plan.number,
            address: address.as_bytes(),
        };
        opened.send_bytes(&[PEER_BYTE]);
        hello.encode(opened.queue());
        self.links.insert(link, End::Relay(shard));
        self.is_stirred = true;
    }

    pub(crate) fn on_dial_failed(&mut self, now: Instant, shard: ShardId) {
        self.relays.entry(shard).and_modify(|relay| relay.on_dial_failed(now, &self.timing));
        self.is_stirred = true;
    }

    pub(crate) fn on_refused(&mut self, shard: ShardId, cause: String) {
        self.relays.entry(shard).and_modify(|relay| relay.refusal = Some(cause));
        (self.has_news, self.is_stirred) = (true, true);
    }

    /// Handles an accepted link that has started with the frame `hello`. Requests still on an earlier link of the same
    /// guest must never be executed, because the guest will be told that they were not (S4).
    pub(crate) fn on_guest(
        &mut self,
        now: Instant,
        (link, hello): (LinkId, Frame<'_>),
        (strong, tables): (&mut Engine, &Tables),
    ) {
        let Frame::Shard { guest, cluster, shard, plan, address } = hello else { return };
        if !flawed(Flaw::KeepsEarlierLink) {
            self.close_guest(Guest(guest), (strong, tables));
        }
        if !self.guests.has_room() {
            return self.actions.push_back(Action::Close(link));
        }
        self.guests.insert(now, (Guest(guest), link), (cluster, plan));
        self.links.insert(link, End::Guest(Guest(guest)));
        if let Some(relay) = self.relays.get_mut(&ShardId(shard))
            && self.plan.as_ref().is_some_and(|own| own.cluster == cluster)
        {
            relay.search.met = MemberAddress::decode(address);
        }
    }

    pub(super) fn close_guest(&mut self, guest: Guest, (strong, tables): (&mut Engine, &Tables)) {
        if let Some(link) = self.guests.get(guest).map(|visit| visit.id) {
            self.forget_guest(guest, (strong, tables));
            self.actions.push_back(Action::Close(link));
        }
    }

    fn forget_guest(&mut self, guest: Guest, (strong, tables): (&mut Engine, &Tables)) {
        self.guests.remove(guest).into_iter().for_each(|link| _ = self.links.remove(link));
        self.feeding.forget(guest, strong);
        strong.handle_origin_closed(guest, tables);
    }

    /// Handles a link that has closed, or has no more input. With `closes` the driver has yet to close it.
    pub(crate) fn on_gone(
        &mut self,
        now: Instant,
        (link, closes): (LinkId, bool),
        parts: (&mut Engine, &Tables),
    ) {
        match self.links.remove(link).as_deref() {
            Some(End::Guest(guest)) => self.forget_guest(*guest, parts),
            Some(End::Relay(shard)) => {
                let relay = self.relays.get_mut(shard).filter(|relay| relay.link() == Some(link));
                relay.into_iter().for_each(|relay| relay.on_closed(now, &self.timing));
                self.is_stirred = true;
            }
            None => return,
        }
        self.actions.extend(closes.then_some(Action::Close(link)));
    }

    pub(crate) fn on_bytes(
        &mut self,
        now: Instant,
        (link, bytes): (LinkId, &[u8]),
        (strong, tables): (&mut Engine, &Tables),
    ) {
        let (Some(end), Some(open)) = (self.links.get(link).copied(), self.link_mut(link)) else {
            return;
        };
        let mut input = open.handle_bytes(now, bytes);
        while let Some(message) = input.next_message(MESSAGE_SIZE_MAX).transpose() {
            let handled = message.ok().and_then(|message| match end {
                End::Guest(guest) => {
                    self.on_question(now, guest, Question::decode(message)?, (strong, tables))
                }
                End::Relay(shard) => Answer::decode(message)
                    .map(|answer| self.on_answer(now, (link, shard), answer, strong)),
            });
            if handled.is_none() {
                tracing::warn!(
                    "link between shards closed: a message can't be read; do all nodes run a release with shards?"
                );
                return self.on_gone(now, (link, true), (strong, tables));
            }
        }
        let Some(open) = self.link_mut(link) else { return };
        open.keep(input);
        // The pings of a guest wait behind its long message, so send it the state without a ping.
        if let End::Guest(guest) = end
            && open.partial_size() > LONG_SIZE
        {
            self.guests.on_ping(guest);
        }
    }
}

/// Busy nodes.
impl Shards {
    /// Handles a Busy frame. `dialed` is the target of the connection, if this node dialed it. Returns whether the
    /// sender has a link with this node.
    pub(crate) fn on_busy(&mut self, now: Instant, dialed: Option<Target>, busy: &Busy) -> bool {
        let visit = self.guests.get_mut(Guest(busy.guest));
        let is_guest = visit.map(|visit| visit.link.handle_alive(now)).is_some();
        let Some(Target::Shard(shard)) = dialed else { return is_guest };
        let Some(relay) = self.relays.get_mut(&shard) else { return is_guest };
        let own = busy.request.filter(|request| request.sender == Sender::Origin(self.name));
        relay.on_busy(now, own.map(|request| request.number));
        self.is_stirred = true;
        true
    }

    pub(crate) fn on_long_turn(&mut self, now: Instant) {
        self.guests.on_long_turn(now);
        self.relays.values_mut().for_each(|relay| relay.on_busy(now, None));
        self.is_stirred = true;
    }

    /// Restarts the timeouts of everything that waits for a shard, because a node has been busy until `now`.
    pub(crate) fn postpone(&mut self, now: Instant) {
        self.busy_at = now;
        self.router.postpone(now);
        self.feeds.postpone(now, &self.timing);
        self.commons.postpone(now + self.timing.request);
    }

    /// Returns whether a dialed node has reported since the last call that its shard is held up.
    pub(crate) fn take_held_up(&mut self) -> bool {
        std::mem::take(&mut self.has_held_up_host)
    }

    pub(crate) fn has_old_guests(&self) -> bool {
        self.guests.has_old()
    }
}

/// Messages.
impl Shards {
    /// Handles a message from a guest. Returns `None` if the link must be closed.
    fn on_question(
        &mut self,
        now: Instant,
        guest: Guest,
        question: Question<'_>,
        (strong, tables): (&mut Engine, &Tables),
    ) -> Option<()> {
        let cluster = self.guests.get(guest)?.cluster;
        let is_own = strong.committed_layout().is_some_and(|own| own.plan.cluster == cluster);
        // A guest reveals its protocol version only once it knows that this node belongs to the intended shard.
        if is_own
            && !matches!(
                question,
                Question::Ping | Question::Invite { .. } | Question::Numbering(_)
            )
        {
            self.guests.on_question(guest, question == Question::Keepalive);
        }
        match question {
            Question::Keepalive => self.guests.say(guest, &Answer::Keepalive),
            Question::Ping => self.guests.on_ping(guest),
            Question::Invite { id: ShardId::FIRST, plan } => {
                self.on_reminder(now, plan, tables.layout())
            }
            Question::Invite { id, plan } => {
                (self.invited, self.has_news) = (Some((id, plan)), true)
            }
            Question::Numbering(proposal) => self.proposed_numbering = Some(proposal),
            _ if !is_own => return None,
            Question::Commons(query) => self.commons.home.queries.push((guest, query)),
            Question::Crossings(count) => {
                self.survey.on_count(count);
                self.has_news = true;
            }
            Question::EndWait { number } => strong.handle_relayed_unblock(guest, number, tables),
            Question::Levels(question) => self.mail.push(Mail::Question(guest, question)),
            Question::Gone { number } => strong.handle_relayed_cancel(guest, number, tables),
            Question::Inquire { term, number, since } => {
                strong.handle_inquiry((guest, term, number), since, tables)
            }
            Question::Listening(Wish::Listen { term, since, number, counts }) => {
                self.feeding.on_listen((guest, term), since, (number, counts), strong)?
            }
            Question::Listening(Wish::Reaches(shard)) => {
                if self.relays.get(&shard).is_some_and(|relay| relay.term().is_some()) {
                    self.guests.say(guest, &Answer::Listening(Word::Reached(shard)));
                }
            }
            Question::Listening(Wish::Track(term, interest)) => {
                strong.handle_interest((guest, term), interest)
            }
            Question::Listening(Wish::Tracks) => {
                self.guests.say(guest, &Answer::Listening(Word::Tracks))
            }
            Question::Relay { term, number, wait, requests } => {
                strong.handle_relayed(now, (guest, term, number), wait, requests).then_some(())?;
            }
            Question::Transfer { term, transfer } => {
                strong.handle_transfer((guest, term), transfer, tables)
            }
        }
        Some(())
    }

    fn on_answer(
        &mut self,
        now: Instant,
        (link, shard): (LinkId, ShardId),
        mut answer: Answer,
        strong: &mut Engine,
    ) {
        let is_meant = self.relays.get(&shard).is_some_and(|relay| relay.link() == Some(link));
        let reminds = match &mut answer {
            Answer::State(state) if is_meant => self.look_at_host(now, shard, state),
            _ => false,
        };
        let Some(relay) = self.relays.get_mut(&shard).filter(|relay| relay.link() == Some(link))
        else {
            return;
        };
        let Some(plan) = &self.plan else { return };
        self.is_stirred = true;
        match answer {
            Answer::State(state) => {
                let is_known = is_of(&state, plan, shard);
                self.has_held_up_host |= is_known && state.role.is_held_up;
                // Limit how often `has_news` is set: handling it costs work for each shard, and each shard answers
                // pings.
                if !relay.is_repeated(&state) || self.review_at <= now {
                    (self.has_news, self.review_at) = (true, now + self.timing.heartbeat);
                }
                relay.on_state(now, state, (is_known, joins(plan, shard)), &self.timing);
                self.survey.is_owed |= shard == ShardId::FIRST;
                if reminds {
                    self.remind(now, shard);
                }
            }
            Answer::Holding(_, holding) if !relay.is_known() => {
                (relay.has_had_slots, self.has_news) = (Some(!holding.is_unchanged()), true);
            }
            // Ignore the answer, because the address may have come to lead to another shard.
            _ if !relay.is_known() => {}
            Answer::Commons(reply) if shard == ShardId::FIRST => {
                self.commons.branch.replies.push(reply)
            }
            Answer::Commons(_) => {}
            Answer::Busy(span) => relay.on_notice(now, span),
            Answer::Keepalive => {
                self.actions.push_back(Action::DialKeepalive(link, Target::Shard(shard)))
            }
            Answer::Holding(number, holding) if holding.owners.slots() == self.owners.slots() => {
                self.owners.merge(&holding.owners);
                self.level_owners.merge(&holding.levels.owners);
                (relay.holding, self.has_news) = (Some((number, holding)), true);
                self.look_at_holding(now, shard, strong.serving_term().is_some());
                self.router.on_news();
                self.watch_moves(now);
            }
            Answer::Holding(..) => {}
            Answer::Listening(word) => self.on_listening(now, shard, word),
            Answer::Levels(answer) => {
                if matches!(answer, levels::Answer::Part(_)) {
                    relay.on_part_back(now);
                }
                self.mail.push(Mail::Answer(shard, answer));
            }
            Answer::Plan(plan) => self.on_plan(now, &plan),
            Answer::Said(attempt, Response::Moved(progress)) => {
                strong.handle_move_progress(now, (shard, attempt), progress)
            }
            Answer::Said(number, said) => relay.on_said(number, said),
        }
    }

    fn on_listening(&mut self, now: Instant, shard: ShardId, word: Word) {
        match word {
            Word::Fed(portion) => self.feeds.on_fed(shard, &portion),
            Word::Notices(serial, all) => self.caches.on_notices(shard, serial, all),
            Word::Reached(other) => self.feeds.on_reached((now, &self.timing), other),
            Word::Tracks => self.caches.on_able(shard),
        }
    }

    pub(super) fn on_plan(&mut self, now: Instant, plan: &Plan) {
        let is_newer = self
            .plan
            .as_ref()
            .is_none_or(|own| own.cluster == plan.cluster && own.number < plan.number);
        if is_newer && plan.targets.slots() == self.owners.slots() {
            let differs =
                |own: &Plan| own.targets != plan.targets || own.rate != plan.rate || own.is_stopped;
            self.pace.take_if(|_| self.plan.as_ref().is_some_and(differs));
            if self.plan.as_ref().is_none_or(|own| own.shards != plan.shards) {
                self.actions.push_back(Action::SetShards);
            }
            (self.plan, self.has_news, self.is_stirred) = (Some(plan.clone()), true, true);
            self.review.is_due = true;
            self.watch_moves(now);
        }
    }

    fn watch_moves(&mut self, now: Instant) {
        let left = self
            .plan
            .as_ref()
            .map_or(0, |plan| slots_left(plan, [&self.owners, &self.level_owners]));
        self.pace = (left > 0).then(|| Pace::after(self.pace, now, left));
    }
}

fn joins(plan: &Plan, shard: ShardId) -> bool {
    plan.get(shard).is_some_and(|listed| listed.phase == Phase::Joining)
}

/// Whether the sender of a state belongs to the shard that the plan lists, or once listed, under this ID.
fn is_of(State { role, .. }: &State, plan: &Plan, shard: ShardId) -> bool {
    let has_token = joins(plan, shard) || plan.get(shard).is_none_or(|it| it.token == role.token);
    (role.cluster, role.shard) == (plan.cluster, shard) && has_token
}
