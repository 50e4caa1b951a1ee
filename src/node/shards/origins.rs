//! The links that nodes of any shard (*origins*) have dialed to this node, and what each origin has been sent.

use super::message::{Answer, Reach, Role, State};
use crate::LinkId;
use base::{
    limits::Timing,
    members::MEMBERS_MAX,
    shards::{SHARDS_MAX, ShardId, ShardState},
    time::{Instant, Millis},
};
use net::Link;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use strong::OriginId;

/// Maximum number of origins: one for each node of the largest cluster.
const ORIGINS_MAX: usize = SHARDS_MAX * MEMBERS_MAX;
/// An origin is disconnected after this many `silence` periods without a sign of life. An idle origin pings once per
/// period.
const SILENCES: u64 = 3;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Origins {
    all: BTreeMap<OriginId, AcceptedLink>,
    /// Origins that must be sent this node's state.
    pinged: Vec<OriginId>,
    /// The role and the shard state that were last sent to all origins.
    role: Role,
    shard_state: Option<Arc<ShardState>>,
    /// Links that have new output since this list was last drained.
    pub(super) written: Vec<LinkId>,
    /// Origins that run protocol 18.
    old: BTreeSet<OriginId>,
    /// When to check next for silent origins.
    pub(super) check_at: Option<Instant>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct AcceptedLink {
    pub(super) id: LinkId,
    pub(super) link: Link,
    /// The cluster ID in the origin's assignment.
    pub(super) cluster: u64,
    /// The number of the newest assignment that the origin has.
    assignment: u64,
    has_holding: bool,
    /// Whether the origin has sent [`Question::Keepalive`](super::message::Question::Keepalive).
    has_keepalive: bool,
}

impl Origins {
    pub(super) fn has_room(&self) -> bool {
        self.all.len() < ORIGINS_MAX
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = OriginId> {
        self.all.keys().copied()
    }

    pub(super) fn get(&self, origin: OriginId) -> Option<&AcceptedLink> {
        self.all.get(&origin)
    }

    pub(super) fn get_mut(&mut self, origin: OriginId) -> Option<&mut AcceptedLink> {
        self.all.get_mut(&origin)
    }

    /// Adds an origin, which must have no other link.
    pub(super) fn insert(
        &mut self,
        now: Instant,
        (origin, link): (OriginId, LinkId),
        (cluster, assignment): (u64, u64),
    ) {
        self.all.insert(
            origin,
            AcceptedLink {
                id: link,
                link: Link::new(now),
                cluster,
                assignment,
                has_holding: false,
                has_keepalive: false,
            },
        );
        self.pinged.push(origin);
        self.check_at.get_or_insert(now);
    }

    pub(super) fn remove(&mut self, origin: OriginId) -> Option<LinkId> {
        self.old.remove(&origin);
        self.all.remove(&origin).map(|accepted| accepted.id)
    }

    /// Infers the protocol of an origin of this cluster from one of its questions. An origin of protocol 19 sends
    /// `Keepalive` before any other.
    #[inline]
    pub(super) fn on_question(&mut self, origin: OriginId, is_keepalive: bool) {
        let Some(accepted) = self.all.get_mut(&origin).filter(|accepted| !accepted.has_keepalive)
        else {
            return;
        };
        accepted.has_keepalive = is_keepalive;
        if is_keepalive {
            self.old.remove(&origin);
            // The states sent to this origin so far lack the unreachable members.
            if self.role.reach != Reach::default() {
                self.on_ping(origin);
            }
        } else {
            self.old.insert(origin);
        }
    }

    pub(super) fn has_old(&self) -> bool {
        !self.old.is_empty()
    }

    /// Resets the silence timers, because this node was too busy to read from its origins.
    pub(super) fn on_long_turn(&mut self, now: Instant) {
        self.all.values_mut().for_each(|accepted| accepted.link.handle_alive(now));
    }

    pub(super) fn on_ping(&mut self, origin: OriginId) {
        if self.pinged.last() != Some(&origin) {
            self.pinged.push(origin);
        }
    }

    pub(super) fn send(&mut self, origin: OriginId, answer: &Answer) {
        if let Some(accepted) = self.all.get_mut(&origin) {
            accepted.link.send(|out| answer.encode(out));
            self.written.push(accepted.id);
        }
    }

    pub(super) fn send_to_all(&mut self, answer: &Answer) {
        Vec::from_iter(self.ids()).into_iter().for_each(|origin| self.send(origin, answer));
    }

    /// Sends an answer that only protocol 19 has to the origins that speak it.
    pub(super) fn send_to_upgraded(&mut self, answer: &Answer) {
        for accepted in self.all.values_mut().filter(|accepted| accepted.has_keepalive) {
            accepted.link.send(|out| answer.encode(out));
            self.written.push(accepted.id);
        }
    }

    /// Sends each origin the state, assignment and slot ownership that it lacks. All answers caused by the committed
    /// entries must already have been queued.
    pub(super) fn send_updates(
        &mut self,
        role: Role,
        shard_state: Option<&Arc<ShardState>>,
        state: impl FnOnce(Role) -> State,
    ) {
        let is_new = shard_state.map(Arc::as_ptr) != self.shard_state.as_ref().map(Arc::as_ptr);
        if is_new || role != self.role {
            self.all.values_mut().for_each(|accepted| accepted.has_holding &= !is_new);
            self.pinged = self.all.keys().copied().collect();
            (self.role, self.shard_state) = (role.clone(), shard_state.cloned());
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
        for origin in std::mem::take(&mut self.pinged) {
            let may_be_old = self.all.get(&origin).is_some_and(|accepted| !accepted.has_keepalive);
            self.send(origin, for_old.as_ref().filter(|_| may_be_old).unwrap_or(&state));
            let Some((accepted, shard_state)) = self.all.get_mut(&origin).zip(shard_state) else {
                continue;
            };
            let ShardState { me, holding, assignment, .. } = &**shard_state;
            if accepted.cluster != assignment.cluster {
                continue;
            }
            if *me == ShardId::FIRST && accepted.assignment < assignment.number {
                accepted.assignment = assignment.number;
                accepted.link.send(|out| Answer::TargetAssignment(assignment.clone()).encode(out));
            }
            if !std::mem::replace(&mut accepted.has_holding, true) {
                accepted
                    .link
                    .send(|out| Answer::Holding(assignment.number, holding.clone()).encode(out));
            }
        }
    }

    /// Returns the origins that have been silent for too long.
    pub(super) fn silent(&mut self, now: Instant, timing: &Timing) -> Vec<OriginId> {
        if self.check_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        self.check_at = (!self.all.is_empty()).then_some(now + timing.silence);
        let timeout = Millis(SILENCES * timing.silence.0);
        let silent = self.all.iter_mut().filter_map(|(origin, accepted)| {
            accepted.link.poll_silent(now, timeout).then_some(*origin)
        });
        silent.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An origin of protocol 18 closes the link if a state contains bytes that it does not know.
    #[test]
    fn an_origin_hears_of_unreachable_members_only_when_it_has_said_its_protocol() {
        let (mut origins, origin) = (Origins::default(), OriginId(1));
        let reach = Reach { missed: 0b110, is_cut_off: true };
        let told = |origins: &mut Origins| {
            origins.send_updates(Role { reach, ..Role::default() }, None, |role| State {
                role,
                ..State::default()
            });
            let link = &mut origins.get_mut(origin).unwrap().link;
            let answer = Answer::decode(&link.poll_output()[size_of::<u32>()..]);
            link.handle_written(link.unsent().len());
            let Some(Answer::State(state)) = answer else { panic!("{answer:?}") };
            state.role.reach
        };
        origins.insert(Instant::ZERO, (origin, LinkId(1)), (7, 0));
        assert_eq!(told(&mut origins), Reach::default());
        origins.on_question(origin, true);
        assert_eq!(told(&mut origins), reach);
    }
}
