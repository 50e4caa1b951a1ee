//! The links that nodes of any shard (*guests*) have dialed to this node, and what each guest has been sent.

use super::message::{Answer, Reach, Role, State};
use crate::{LinkId, strong::Guest};
use base::{
    limits::Timing,
    members::MEMBERS_MAX,
    shards::{Layout, SHARDS_MAX, ShardId},
    time::{Instant, Millis},
};
use net::Link;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum number of guests: one for each node of the largest cluster.
const GUESTS_MAX: usize = SHARDS_MAX * MEMBERS_MAX;
/// A guest is disconnected after this many `silence` periods without a sign of life. An idle guest pings once per
/// period.
const SILENCES: u64 = 3;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Guests {
    all: BTreeMap<Guest, Visit>,
    /// Guests that must be sent this node's state.
    pinged: Vec<Guest>,
    /// The role and the layout that were last sent to all guests.
    role: Role,
    layout: Option<Arc<Layout>>,
    /// Links that have new output since this list was last drained.
    pub(super) written: Vec<LinkId>,
    /// Guests that run protocol 18.
    old: BTreeSet<Guest>,
    /// When to check next for silent guests.
    pub(super) check_at: Option<Instant>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Visit {
    pub(super) id: LinkId,
    pub(super) link: Link,
    /// The cluster ID in the guest's plan.
    pub(super) cluster: u64,
    /// The number of the newest plan that the guest has.
    plan: u64,
    has_holding: bool,
    /// Whether the guest has sent [`Question::Keepalive`](super::message::Question::Keepalive).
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

    /// Adds a guest, which must have no other link.
    pub(super) fn insert(
        &mut self,
        now: Instant,
        (guest, link): (Guest, LinkId),
        (cluster, plan): (u64, u64),
    ) {
        self.all.insert(
            guest,
            Visit {
                id: link,
                link: Link::new(now),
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
        self.all.remove(&guest).map(|visit| visit.id)
    }

    /// Infers the protocol of a guest of this cluster from one of its questions. A guest of protocol 19 sends
    /// `Keepalive` before any other.
    #[inline]
    pub(super) fn on_question(&mut self, guest: Guest, is_keepalive: bool) {
        let Some(visit) = self.all.get_mut(&guest).filter(|visit| !visit.has_keepalive) else {
            return;
        };
        visit.has_keepalive = is_keepalive;
        if is_keepalive {
            self.old.remove(&guest);
            // The states sent to this guest so far lack the unreachable members.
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

    /// Resets the silence timers, because this node was too busy to read from its guests.
    pub(super) fn on_long_turn(&mut self, now: Instant) {
        self.all.values_mut().for_each(|visit| visit.link.handle_alive(now));
    }

    pub(super) fn on_ping(&mut self, guest: Guest) {
        if self.pinged.last() != Some(&guest) {
            self.pinged.push(guest);
        }
    }

    pub(super) fn say(&mut self, guest: Guest, answer: &Answer) {
        if let Some(visit) = self.all.get_mut(&guest) {
            visit.link.send(|out| answer.encode(out));
            self.written.push(visit.id);
        }
    }

    pub(super) fn say_to_all(&mut self, answer: &Answer) {
        Vec::from_iter(self.all.keys().copied())
            .into_iter()
            .for_each(|guest| self.say(guest, answer));
    }

    /// Sends each guest the state, plan and slot ownership that it lacks. All answers caused by the committed entries
    /// must already have been queued.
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
                visit.link.send(|out| Answer::Plan(plan.clone()).encode(out));
            }
            if !std::mem::replace(&mut visit.has_holding, true) {
                visit.link.send(|out| Answer::Holding(plan.number, holding.clone()).encode(out));
            }
        }
    }

    /// Returns the guests that have been silent for too long.
    pub(super) fn silent(&mut self, now: Instant, timing: &Timing) -> Vec<Guest> {
        if self.check_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        self.check_at = (!self.all.is_empty()).then_some(now + timing.silence);
        let timeout = Millis(SILENCES * timing.silence.0);
        let silent = self
            .all
            .iter_mut()
            .filter_map(|(guest, visit)| visit.link.poll_silent(now, timeout).then_some(*guest));
        silent.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A guest of protocol 18 closes the link if a state contains bytes that it does not know.
    #[test]
    fn a_guest_hears_of_unreachable_members_only_when_it_has_said_its_protocol() {
        let (mut guests, guest) = (Guests::default(), Guest(1));
        let reach = Reach { missed: 0b110, is_cut_off: true };
        let told = |guests: &mut Guests| {
            guests.tell(Role { reach, ..Role::default() }, None, |role| State {
                role,
                ..State::default()
            });
            let link = &mut guests.get_mut(guest).unwrap().link;
            let answer = Answer::decode(&link.poll_output()[size_of::<u32>()..]);
            link.handle_written(link.unsent().len());
            let Some(Answer::State(state)) = answer else { panic!("{answer:?}") };
            state.role.reach
        };
        guests.insert(Instant::ZERO, (guest, LinkId(1)), (7, 0));
        assert_eq!(told(&mut guests), Reach::default());
        guests.on_question(guest, true);
        assert_eq!(told(&mut guests), reach);
    }
}
