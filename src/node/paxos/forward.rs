//! Requests that this node can't execute itself: forwarded to a leader, or parked until there is
//! one.
//!
//! Requests of one slot keep their order, because those of one client must. So all forwarded
//! requests of a slot are with one leader, which refuses those behind a request that it has
//! refused. The others are parked in the order in which they came.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    ctx::Ctx,
    paxos::{
        Answer, IN_DOUBT, Outcome, Paxos,
        request::{CROSS_SLOT, Request},
    },
    wire::Frame,
};
use base::{
    probe::{
        Hook,
        claims::{Word, must, say},
        reached,
    },
    record::NodeId,
    time::{Earliest, Instant, Millis},
};

/// First byte of the answer to a forwarded request: the answer follows.
pub(super) const ANSWERED: u8 = 1;
/// First byte of the answer to a forwarded request: refused without a version. Its slots follow.
pub(super) const NOT_ASSIGNED: u8 = 0;
/// The same, and the batch is larger than an atomic one may be.
pub(super) const TOO_LARGE: u8 = 2;
/// How soon a refused request is tried again, if nothing else happens.
pub(super) const RETRY: Millis = Millis(10);

/// All refusals counted for these slots. Neither side counts a refusal that the other does not
/// count sooner or later, so two sums are equal only if all their parts are.
pub(super) fn refusals_of(refusals: &BTreeMap<u32, u32>, slots: impl Iterator<Item = u32>) -> u32 {
    let counts = slots.filter_map(|slot| refusals.get(&slot));
    counts.fold(0, |sum, count| sum.wrapping_add(*count))
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Forwarded {
    pub(crate) to: NodeId,
    pub(crate) request: Request,
}

/// The forwarded requests of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Sent {
    to: NodeId,
    count: usize,
    /// The ids of the last request that may write, and of the last one that was answered.
    last_write: u64,
    last_answered: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Forwards {
    /// By the id under which the peer knows it.
    open: BTreeMap<u64, Forwarded>,
    /// By slot.
    sent: BTreeMap<u32, Sent>,
    /// Requests that wait for a leader, by number: in the order in which they came.
    parked: BTreeMap<u64, Request>,
    /// By slot: how many requests are parked.
    slots: BTreeMap<u32, usize>,
    /// Slots with parked requests and no forwarded ones any more.
    released: BTreeSet<u32>,
    last_id: u64,
    last_number: u64,
    first_number: u64,
    /// Bytes of all requests.
    size: usize,
}

impl Forwards {
    /// Ids begin above `first`. A leader may still answer a request of an earlier incarnation of
    /// this node, so no two incarnations use the same ids.
    pub(crate) fn new(first: u64) -> Self {
        let middle = u64::MAX / 2;
        Self { last_id: first, last_number: middle, first_number: middle, ..Self::default() }
    }

    pub(crate) const fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn len(&self) -> usize {
        self.open.len() + self.parked.len()
    }

    pub(crate) fn parked(&self) -> usize {
        self.parked.len()
    }

    /// Returns the id under which the peer will answer.
    pub(crate) fn send(&mut self, to: NodeId, mut request: Request) -> u64 {
        self.number(&mut request);
        self.last_id += 1;
        self.size += request.bytes().len();
        let writes = !request.is_read();
        for slot in request.slots() {
            let sent = self.sent.entry(slot);
            let sent = sent.or_insert(Sent { to, count: 0, last_write: 0, last_answered: 0 });
            must(|| sent.to == to, "requests of a slot that are on their way are with one leader");
            sent.count += 1;
            if writes {
                sent.last_write = self.last_id;
            }
        }
        self.open.insert(self.last_id, Forwarded { to, request });
        self.last_id
    }

    /// A peer has answered or refused a request.
    pub(crate) fn take(&mut self, from: NodeId, id: u64) -> Option<Request> {
        if self.open.get(&id)?.to != from {
            return None;
        }
        let request = self.open.remove(&id)?.request;
        self.on_returned(&request);
        Some(request)
    }

    /// A request that was taken out has its answer.
    pub(crate) fn on_answered(&mut self, request: &Request, id: u64) {
        for slot in request.slots() {
            say(Word::Answered { at_leader: false, slot, number: id });
            if let Some(sent) = self.sent.get_mut(&slot) {
                sent.last_answered = sent.last_answered.max(id);
            }
        }
    }

    /// Takes back the requests that a peer will not answer any more, in the order in which they
    /// came. Tells of each whether a later one of its slot was answered or may have written.
    pub(crate) fn take_all_of(&mut self, peer: NodeId) -> Vec<(Request, bool)> {
        let gone = self.open.extract_if(.., |_, forwarded| forwarded.to == peer);
        let last = |sent: &Sent| sent.last_write.max(sent.last_answered);
        let last = |slot| self.sent.get(&slot).map_or(0, last);
        let gone = gone.map(|(id, Forwarded { request, .. })| {
            let overtaken = request.slots().any(|slot| last(slot) > id);
            if request.is_read() && !overtaken {
                for slot in request.slots() {
                    say(Word::BegunAgain { at_leader: false, slot, number: id });
                }
            }
            (request, overtaken)
        });
        let mut gone: Vec<(Request, bool)> = gone.collect();
        // A request that was refused and sent again has a higher id than those behind it.
        gone.sort_by_key(|(request, _)| request.number);
        let numbers = || gone.iter().map(|(request, _)| request.number);
        must(|| numbers().is_sorted(), "requests are taken back in the order in which they came");
        gone.iter().for_each(|(request, _)| self.on_returned(request));
        gone
    }

    pub(crate) fn park(&mut self, mut request: Request) {
        self.number(&mut request);
        self.size += request.bytes().len();
        request.slots().for_each(|slot| *self.slots.entry(slot).or_default() += 1);
        self.parked.insert(request.number, request);
    }

    /// Whether a request of the slot is parked, so that later ones must not overtake it.
    pub(crate) fn is_parked(&self, slot: u32) -> bool {
        self.slots.contains_key(&slot)
    }

    /// Whether a request of the slot is with another node than `leader`. That node may refuse it,
    /// so later ones must not overtake it.
    pub(crate) fn is_elsewhere(&self, slot: u32, leader: NodeId) -> bool {
        self.sent.get(&slot).is_some_and(|sent| sent.to != leader)
    }

    pub(crate) fn take_parked(&mut self) -> impl Iterator<Item = Request> + use<> {
        let parked = std::mem::take(&mut self.parked);
        self.slots.clear();
        self.released.clear();
        self.size -= parked.values().map(|request| request.bytes().len()).sum::<usize>();
        parked.into_values()
    }

    /// Takes out the requests whose deadline has passed: forwarded ones, and parked ones.
    pub(crate) fn expire(&mut self, now: Instant) -> (Vec<Request>, Vec<Request>) {
        let late = self.open.extract_if(.., |_, forwarded| forwarded.request.deadline <= now);
        let sent: Vec<Request> = late.map(|(_, forwarded)| forwarded.request).collect();
        sent.iter().for_each(|request| self.on_returned(request));
        let late = self.parked.extract_if(.., |_, request| request.deadline <= now);
        let parked: Vec<Request> = late.map(|(_, request)| request).collect();
        for slot in parked.iter().flat_map(Request::slots) {
            if let Some(count) = self.slots.get_mut(&slot) {
                *count -= 1;
            }
        }
        self.slots.retain(|_, count| *count > 0);
        self.size -= parked.iter().map(|request| request.bytes().len()).sum::<usize>();
        (sent, parked)
    }

    /// All requests may wait equally long, so the oldest tells.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let sent = self.open.first_key_value().map(|(_, sent)| sent.request.deadline);
        let parked = self.parked.first_key_value().map(|(_, request)| request.deadline);
        Earliest::of(sent, parked)
    }

    /// Whether parked requests can be tried again, because no forwarded ones are left in their
    /// slots.
    pub(crate) fn has_released(&self) -> bool {
        !self.released.is_empty()
    }

    /// Numbers a request that this node's own leader gave back: it came before all others here.
    pub(crate) fn number_first(&mut self, request: &mut Request) {
        if request.number == 0 {
            self.first_number -= request.span();
            request.number = self.first_number;
        }
        self.released.extend(request.slots().filter(|slot| self.slots.contains_key(slot)));
    }

    fn number(&mut self, request: &mut Request) {
        if request.number == 0 {
            request.number = self.last_number + 1;
            self.last_number += request.span();
        }
    }

    fn on_returned(&mut self, request: &Request) {
        self.size -= request.bytes().len();
        for slot in request.slots() {
            let Some(sent) = self.sent.get_mut(&slot) else { continue };
            sent.count -= 1;
            if sent.count == 0 {
                self.sent.remove(&slot);
                if self.slots.contains_key(&slot) {
                    self.released.insert(slot);
                }
            }
        }
    }
}

impl Paxos {
    pub(crate) fn on_forward_answered(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        bytes: &[u8],
    ) {
        let request = self.forwards.take(from, id);
        match (bytes.split_first(), request) {
            (Some((&ANSWERED, rest)), Some(request)) => {
                self.forwards.on_answered(&request, id);
                let answer = Answer::decode(rest).map_or(IN_DOUBT, Answer::into_owned);
                self.outcomes.push(Outcome::Answered { origin: request.origin, answer });
            }
            (Some((&ANSWERED, _)), None) => {}
            (Some(_) | None, request) => {
                // Counted even if nobody waits any more: the peer has counted it too.
                let (slots, _) = bytes.get(1..).unwrap_or_default().as_chunks::<4>();
                let slots = slots.iter().copied().map(u32::from_le_bytes);
                if let Some(peer) = ctx.peers.get_mut(from) {
                    for slot in slots.filter(|slot| *slot < self.slots) {
                        *peer.refusals_seen.entry(slot).or_default() += 1;
                    }
                }
                let Some(request) = request else { return };
                if bytes.first() == Some(&TOO_LARGE) {
                    return self.execute_separately(ctx, &request, CROSS_SLOT);
                }
                self.retry_at = Some(ctx.now.mono + RETRY);
                self.forwards.park(request);
            }
        }
    }

    pub(super) fn forward(&mut self, ctx: &mut Ctx<'_>, leader: NodeId, request: Request) {
        reached(Hook::Forwarded);
        let Some(to) = ctx.peers.get_mut(leader) else { return self.forwards.park(request) };
        let seen = refusals_of(&to.refusals_seen, request.slots());
        let mut op = Vec::with_capacity(4 + request.bytes().len());
        op.extend_from_slice(&seen.to_le_bytes());
        op.extend_from_slice(request.bytes());
        let id = self.forwards.send(leader, request);
        to.ask(&Frame::Forward { id, request: &op });
    }

    /// Tells a peer that its request got no version. Requests of the same slots that the peer sends
    /// before it knows will be refused too: they must not overtake this one.
    pub(super) fn refuse(
        &self,
        ctx: &mut Ctx<'_>,
        (node, id): (NodeId, u64),
        slots: impl Iterator<Item = u32>,
    ) {
        self.refuse_as(ctx, NOT_ASSIGNED, (node, id), slots);
    }

    /// The same, with this first byte.
    pub(super) fn refuse_as(
        &self,
        ctx: &mut Ctx<'_>,
        first: u8,
        (node, id): (NodeId, u64),
        slots: impl Iterator<Item = u32>,
    ) {
        if let Some(peer) = ctx.peers.get_mut(node) {
            let mut answer = vec![first];
            for slot in slots {
                say(Word::Refused { peer: node.0, slot });
                *peer.refusals_sent.entry(slot).or_default() += 1;
                answer.extend_from_slice(&slot.to_le_bytes());
            }
            peer.say(&Frame::Answer { id, answer: &answer });
        }
    }

    pub(super) fn try_parked(&mut self, ctx: &mut Ctx<'_>) {
        for request in self.forwards.take_parked() {
            self.route_request(ctx, request);
        }
    }

    pub(crate) fn answer_forwarded(ctx: &mut Ctx<'_>, node: NodeId, id: u64, answer: &Answer<'_>) {
        let mut bytes = Vec::with_capacity(1 + answer.size());
        bytes.push(ANSWERED);
        answer.encode(&mut bytes);
        ctx.say(node, &Frame::Answer { id, answer: &bytes });
    }
}
