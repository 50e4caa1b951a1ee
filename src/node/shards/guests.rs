//! The links that nodes of any shard have dialed to this one, and what each of them has been told.

use super::{
    channel::Channel,
    message::{Answer, Reach, Role, State},
};
use crate::{LinkId, strong::Guest};
use base::{
    limits::Timing,
    members::MEMBERS_MAX,
    shards::{Layout, SHARDS_MAX, ShardId},
    time::{Instant, Millis},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// One for each node of the largest cluster.
const GUESTS_MAX: usize = SHARDS_MAX * MEMBERS_MAX;
/// An idle guest pings once in the time of `silence`.
const SILENCES: u64 = 3;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Guests {
    all: BTreeMap<Guest, Visit>,
    /// Those that are owed the state.
    pinged: Vec<Guest>,
    /// What all were last told.
    role: Role,
    layout: Option<Arc<Layout>>,
    /// Those that have got output since this was last taken.
    pub(super) written: Vec<LinkId>,
    /// Those that run protocol 18.
    old: BTreeSet<Guest>,
    /// When to look for silent ones.
    pub(super) check_at: Option<Instant>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Visit {
    pub(super) link: LinkId,
    pub(super) channel: Channel,
    /// That of its plan.
    pub(super) cluster: u64,
    /// The number of the newest plan that it has.
    plan: u64,
    has_holding: bool,
    /// It has sent [`Question::Keepalive`](super::message::Question::Keepalive).
    has_keepalive: bool,
}

impl Guests {
    pub(super) fn has_room(&self) -> bool {
        self.all.len() < GUESTS_MAX
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = Guest> {
        self.all.keys().copied()
    }

    pub(super) fn get(&self, guest: Guest) -> Option<&Visit> {
        self.all.get(&guest)
    }

    pub(super) fn get_mut(&mut self, guest: Guest) -> Option<&mut Visit> {
        self.all.get_mut(&guest)
    }

    /// It has no other link.
    pub(super) fn insert(
        &mut self,
        now: Instant,
        (guest, link): (Guest, LinkId),
        (cluster, plan): (u64, u64),
    ) {
        self.all.insert(
            guest,
            Visit {
                link,
                channel: Channel::new(now),
                cluster,
                plan,
                has_holding: false,
                has_keepalive: false,
            },
        );
        self.pinged.push(guest);
        self.check_at.get_or_insert(now);
    }

    pub(super) fn remove(&mut self, guest: Guest) -> Option<LinkId> {
        self.old.remove(&guest);
        self.all.remove(&guest).map(|visit| visit.link)
    }

    /// A guest of this cluster has asked something. One of protocol 19 says that first of all.
    #[inline]
    pub(super) fn on_question(&mut self, guest: Guest, is_keepalive: bool) {
        let Some(visit) = self.all.get_mut(&guest).filter(|visit| !visit.has_keepalive) else {
            return;
        };
        visit.has_keepalive = is_keepalive;
        if is_keepalive {
            self.old.remove(&guest);
            // The states that it has got so far lack the reach.
            if self.role.reach != Reach::default() {
                self.on_ping(guest);
            }
        } else {
            self.old.insert(guest);
        }
    }

    pub(super) fn has_old(&self) -> bool {
        !self.old.is_empty()
    }

    /// This node was too busy to hear its guests.
    pub(super) fn on_long_turn(&mut self, now: Instant) {
        self.all.values_mut().for_each(|visit| visit.channel.on_alive(now));
    }

    pub(super) fn on_ping(&mut self, guest: Guest) {
        if self.pinged.last() != Some(&guest) {
            self.pinged.push(guest);
        }
    }

    pub(super) fn say(&mut self, guest: Guest, answer: &Answer) {
        if let Some(visit) = self.all.get_mut(&guest) {
            visit.channel.send(|out| answer.encode(out));
            self.written.push(visit.link);
        }
    }

    pub(super) fn say_to_all(&mut self, answer: &Answer) {
        Vec::from_iter(self.all.keys().copied())
            .into_iter()
            .for_each(|guest| self.say(guest, answer));
    }

    /// Tells each guest what it lacks. It must have all answers that the committed entries have caused.
    pub(super) fn tell(
        &mut self,
        role: Role,
        layout: Option<&Arc<Layout>>,
        state: impl FnOnce(Role) -> State,
    ) {
        let is_new = layout.map(Arc::as_ptr) != self.layout.as_ref().map(Arc::as_ptr);
        if is_new || role != self.role {
            self.all.values_mut().for_each(|visit| visit.has_holding &= !is_new);
            self.pinged = self.all.keys().copied().collect();
            (self.role, self.layout) = (role.clone(), layout.cloned());
        }
        if self.pinged.is_empty() {
            return;
        }
        let state = state(role);
        let for_old = (state.role.reach != Reach::default()).then(|| {
            let role = Role { reach: Reach::default(), ..state.role.clone() };
            Answer::State(State { role, ..state.clone() })
        });
        let state = Answer::State(state);
        for guest in std::mem::take(&mut self.pinged) {
            let may_be_old = self.all.get(&guest).is_some_and(|visit| !visit.has_keepalive);
            self.say(guest, for_old.as_ref().filter(|_| may_be_old).unwrap_or(&state));
            let Some((visit, layout)) = self.all.get_mut(&guest).zip(layout) else { continue };
            let Layout { me, holding, plan, .. } = &**layout;
            if visit.cluster != plan.cluster {
                continue;
            }
            if *me == ShardId::FIRST && visit.plan < plan.number {
                visit.plan = plan.number;
                visit.channel.send(|out| Answer::Plan(plan.clone()).encode(out));
            }
            if !std::mem::replace(&mut visit.has_holding, true) {
                visit.channel.send(|out| Answer::Holding(plan.number, holding.clone()).encode(out));
            }
        }
    }

    /// Those of which nothing was heard for too long.
    pub(super) fn silent(&mut self, now: Instant, timing: &Timing) -> Vec<Guest> {
        if self.check_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        self.check_at = (!self.all.is_empty()).then_some(now + timing.silence);
        let patience = Millis(SILENCES * timing.silence.0);
        let silent = self.all.iter_mut().filter_map(|(guest, visit)| {
            (visit.channel.last_sign(now) + patience <= now).then_some(*guest)
        });
        silent.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A guest of protocol 18 closes a link whose state has bytes that it does not know.
    #[test]
    fn a_guest_hears_of_unreachable_members_only_when_it_has_said_its_protocol() {
        let (mut guests, guest) = (Guests::default(), Guest(1));
        let reach = Reach { missed: 0b110, is_cut_off: true };
        let told = |guests: &mut Guests| {
            guests.tell(Role { reach, ..Role::default() }, None, |role| State {
                role,
                ..State::default()
            });
            let channel = &mut guests.get_mut(guest).unwrap().channel;
            let answer = Answer::decode(&channel.out.pending()[size_of::<u32>()..]);
            channel.consume(channel.out.len());
            let Some(Answer::State(state)) = answer else { panic!("{answer:?}") };
            state.role.reach
        };
        guests.insert(Instant::ZERO, (guest, LinkId(1)), (7, 0));
        assert_eq!(told(&mut guests), Reach::default());
        guests.on_question(guest, true);
        assert_eq!(told(&mut guests), reach);
    }
}
