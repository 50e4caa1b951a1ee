//! ReadIndex: a leader confirms its leadership before it answers a read (`docs/protocol.md#reads`).
//!
//! A deposed leader does not know that it is deposed. So a read, or a write whose condition failed,
//! is answered only when a majority, asked after the request had arrived, has confirmed that it
//! promised no higher ballot, and when the writes that the answer shows are committed. One round of
//! questions serves all reads of a turn. This is the read index of Ongaro's dissertation
//! ("Consensus: Bridging Theory and Practice", 2014, section 6.4) for many slots at once.

use std::collections::BTreeMap;

use crate::{
    LinkId,
    conn::Ticket,
    ctx::Ctx,
    inflight::Number,
    paxos::{
        Paxos,
        pipelined_gets::PipelinedGets,
        request::{ReplyTo, Request},
    },
    wire,
};
use base::{
    members::{Quorums, Votes},
    probe::{
        Mutant,
        claims::{Word, say},
        planted,
    },
    record::{Ballot, NodeId},
    slot::SlotSet,
    time::Instant,
};
use data::command::op::{Action, Answer, Held, Op};
use log::Batch;

/// Reads for which memory is kept when none waits.
const READS_KEPT: usize = 1024;

/// A read with its answer.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct Read {
    pub(crate) request: Request,
    pub(crate) answer: Answer<'static>,
    /// The last sequence number when it arrived.
    pub(crate) since: u64,
    pub(crate) gets: PipelinedGets,
    /// Its place among all reads.
    number: u64,
    /// Writes that the answer shows, as far as they are not known to be committed.
    after: Vec<Number>,
}

impl Read {
    pub(crate) fn new(
        request: Request,
        answer: Answer<'static>,
        since: u64,
        after: Vec<Number>,
    ) -> Self {
        Self { request, answer, since, gets: PipelinedGets::default(), number: 0, after }
    }

    pub(crate) fn is_in(&self, slots: &SlotSet) -> bool {
        self.request.slots().any(|slot| slots.contains(slot))
    }

    /// The next write that it waits for; `open` tells whether a write is not committed.
    fn next_open(&mut self, open: impl Fn(Number) -> bool) -> Option<Number> {
        while let Some(number) = self.after.pop() {
            if open(number) {
                return Some(number);
            }
        }
        None
    }

    fn size(&self) -> usize {
        self.answer.size() + self.request.bytes().len() + self.gets.size()
    }

    /// Whether this reply is the next one behind those of the read and its GETs.
    pub(crate) fn is_before(&self, next: (LinkId, Ticket)) -> bool {
        matches!(self.request.origin, ReplyTo::Client { link, ticket }
            if (link, Ticket(ticket.0 + 1 + self.gets.len() as u64)) == next)
    }

    /// This read and its GETs, which will not get the answers that they have.
    fn split(mut self) -> Vec<Self> {
        let ReplyTo::Client { link, ticket } = self.request.origin else { return vec![self] };
        let Self { since, number, request: Request { slot, deadline, .. }, .. } = self;
        let gets = std::mem::take(&mut self.gets);
        let reads = gets.iter(ticket).map(|(ticket, key, _)| {
            let request = Request::new(
                ReplyTo::Client { link, ticket },
                &Op::new(key, Action::Get),
                slot,
                deadline,
            );
            Self { number, ..Self::new(request, Answer::Nil, since, Vec::new()) }
        });
        std::iter::once(self).chain(reads).collect()
    }
}

/// The slots of reads, each with the number of its read.
fn placed(reads: &[Read]) -> impl Iterator<Item = (u32, u64)> {
    reads.iter().flat_map(|read| read.request.slots().map(|slot| (slot, read.number)))
}

/// One question to all members, for all reads of a turn.
#[derive(Clone, Debug, PartialEq, Hash)]
struct Round {
    id: u64,
    slots: Vec<(u32, Ballot)>,
    votes: Votes,
    /// See [`Reads::wait_for_log`].
    unlogged: Option<Batch>,
    reads: Vec<Read>,
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(crate) struct Reads {
    /// Not asked about yet.
    gathering: Vec<Read>,
    /// Memory for the reads after these.
    spare: Vec<Read>,
    /// What to ask for them, as they arrived.
    slots: Vec<(u32, Ballot)>,
    rounds: Vec<Round>,
    /// Confirmed, and waiting for a write.
    blocked: BTreeMap<Number, Vec<Read>>,
    unlogged: Option<Batch>,
    last_id: u64,
    last_number: u64,
    /// By slot: the number of the last read answered before an earlier one. Empty when none waits.
    answered: BTreeMap<u32, u64>,
    count: usize,
    /// Bytes of all reads.
    size: usize,
}

impl Reads {
    pub(crate) const fn len(&self) -> usize {
        self.count
    }

    pub(crate) const fn size(&self) -> usize {
        self.size
    }

    /// `led` are the read's slots, with the ballots under which this node leads them.
    pub(crate) fn add(&mut self, mut read: Read, led: &[(u32, Ballot)]) {
        self.last_number += 1;
        read.number = self.last_number;
        self.count += 1;
        self.size += read.size();
        if !self.slots.ends_with(led) {
            self.slots.extend_from_slice(led);
        }
        self.gathering.push(read);
    }

    /// The last read, unless its round has begun.
    pub(crate) fn last_unasked(&self) -> Option<&Read> {
        self.gathering.last()
    }

    /// Adds a GET to that read. Returns false if it has no room.
    #[inline]
    pub(crate) fn join_last(&mut self, key: &[u8], held: Option<Held<'_>>) -> bool {
        let Some(Read { gets, .. }) = self.gathering.last_mut() else { return false };
        let (before, joined) = (gets.size(), gets.push(key, held));
        self.count += usize::from(joined);
        self.size += gets.size() - before;
        joined
    }

    /// This batch of the log has a write that is not in flight, since no other member has to vote for
    /// it. Later reads may show it, so they wait for the batch.
    pub(crate) const fn wait_for_log(&mut self, batch: Batch) {
        self.unlogged = Some(batch);
    }

    pub(crate) fn on_durable(&mut self, batch: Batch) {
        let rounds = self.rounds.iter_mut().map(|round| &mut round.unlogged);
        for unlogged in rounds.chain([&mut self.unlogged]) {
            unlogged.take_if(|unlogged| *unlogged <= batch);
        }
    }

    /// Takes back the memory of reads that are answered, for the next ones.
    pub(crate) fn reuse(&mut self, reads: Vec<Read>) {
        if (self.spare.capacity()..=READS_KEPT).contains(&reads.capacity()) {
            self.spare = reads;
        }
    }

    /// Starts a round for the reads that have arrived, with this node's own vote. Returns what to
    /// ask the others, unless there are no reads.
    pub(crate) fn begin_round(&mut self, me: NodeId) -> Option<(u64, &[(u32, Ballot)])> {
        if self.gathering.is_empty() {
            return None;
        }
        self.last_id += 1;
        let votes = Votes::from_iter([me]);
        let mut slots = std::mem::take(&mut self.slots);
        // Each slot once, under the last ballot that this node led it under, which is the highest.
        slots.sort_unstable_by(|a, b| b.cmp(a));
        slots.dedup_by_key(|(slot, _)| *slot);
        slots.reverse();
        self.rounds.push(Round {
            id: self.last_id,
            slots,
            votes,
            unlogged: self.unlogged,
            reads: std::mem::replace(&mut self.gathering, std::mem::take(&mut self.spare)),
        });
        self.rounds.last().map(|round| (round.id, &round.slots[..]))
    }

    /// Voids all confirmations, also those on their way.
    pub(crate) fn restart_rounds(&mut self, me: NodeId) {
        for round in &mut self.rounds {
            self.last_id += 1;
            (round.id, round.votes) = (self.last_id, Votes::from_iter([me]));
        }
    }

    /// The rounds that a peer has not answered.
    pub(crate) fn unanswered(&self, peer: NodeId) -> impl Iterator<Item = (u64, &[(u32, Ballot)])> {
        let rounds = self.rounds.iter().filter(move |round| !round.votes.contains(peer));
        rounds.map(|round| (round.id, &round.slots[..]))
    }

    /// The slots and ballots of a round.
    pub(crate) fn asked(&self, id: u64) -> &[(u32, Ballot)] {
        let round = self.rounds.iter().find(|round| round.id == id);
        round.map_or(&[], |round| &round.slots)
    }

    /// A member confirms a round. It confirms no other one: later rounds were asked later, and
    /// earlier ones asked about other slots.
    pub(crate) fn on_confirmed(&mut self, by: NodeId, id: u64) {
        if let Some(round) = self.rounds.iter_mut().find(|round| round.id == id) {
            round.votes.add(by);
        }
    }

    /// What a member confirmed in an earlier incarnation no longer counts.
    pub(crate) fn retract(&mut self, member: NodeId) {
        self.rounds.iter_mut().for_each(|round| round.votes.retract(member));
    }

    /// Takes out the reads that a majority has confirmed and that wait for no write. `open` tells
    /// whether a write is not committed.
    pub(crate) fn take_confirmed(
        &mut self,
        quorums: Quorums,
        open: impl Fn(Number) -> bool,
    ) -> Vec<Read> {
        let is_met = |votes| quorums.is_met(votes) || planted(Mutant::ReadUnconfirmed);
        let is_over = |round: &mut Round| is_met(round.votes) && round.unlogged.is_none();
        let mut confirmed = self.rounds.extract_if(.., is_over);
        let mut reads = confirmed.next().map_or_else(Vec::new, |round| round.reads);
        confirmed.for_each(|round| reads.extend(round.reads));
        self.free(reads, open)
    }

    pub(crate) fn waits_for(&self, number: Number) -> bool {
        self.blocked.contains_key(&number)
    }

    /// Takes out the reads that waited for this write, and now for no other.
    pub(crate) fn on_committed(
        &mut self,
        number: Number,
        open: impl Fn(Number) -> bool,
    ) -> Vec<Read> {
        let reads = self.blocked.remove(&number).unwrap_or_default();
        self.free(reads, open)
    }

    /// Returns the reads that wait for no write, and keeps the others.
    fn free(&mut self, reads: Vec<Read>, open: impl Fn(Number) -> bool) -> Vec<Read> {
        let waits = reads.iter().any(|read| !read.after.is_empty());
        let (mut free, rest) = if waits { (Vec::new(), reads) } else { (reads, Vec::new()) };
        for mut read in rest {
            match read.next_open(&open) {
                Some(number) => self.blocked.entry(number).or_default().push(read),
                None => free.push(read),
            }
        }
        self.forget(&free);
        self.on_answered(&free);
        free
    }

    /// Takes out all reads for which `which` is true, wherever they wait.
    pub(crate) fn take(&mut self, mut which: impl FnMut(&Read) -> bool) -> Vec<Read> {
        let mut taken = Vec::new();
        let rounds = self.rounds.iter_mut().map(|round| &mut round.reads);
        let lists = rounds.chain(self.blocked.values_mut()).chain([&mut self.gathering]);
        for list in lists {
            taken.extend(list.extract_if(.., |read| which(read)));
        }
        self.blocked.retain(|_, reads| !reads.is_empty());
        self.rounds.retain(|round| !round.reads.is_empty());
        self.forget(&taken);
        taken.into_iter().flat_map(Read::split).collect()
    }

    fn on_answered(&mut self, reads: &[Read]) {
        for (slot, number) in placed(reads) {
            say(Word::Answered { at_leader: true, slot, number });
        }
        if self.is_empty() {
            return self.answered.clear();
        }
        // Nearly always all reads that still wait came later, and none is overtaken.
        let next = self.rounds.first().and_then(|round| round.reads.first());
        let oldest =
            if self.blocked.is_empty() { next.map_or(u64::MAX, |read| read.number) } else { 0 };
        for (slot, number) in placed(reads).filter(|(_, number)| *number > oldest) {
            let last = self.answered.entry(slot).or_default();
            *last = number.max(*last);
        }
    }

    pub(crate) fn on_again(read: &Read) {
        for (slot, number) in placed(std::slice::from_ref(read)) {
            say(Word::BegunAgain { at_leader: true, slot, number });
        }
    }

    /// Whether a later read of the same slot was answered before this one.
    pub(crate) fn is_overtaken(&self, read: &Read) -> bool {
        let last = |slot| self.answered.get(&slot).copied().unwrap_or_default();
        read.request.slots().any(|slot| last(slot) > read.number)
    }

    fn forget(&mut self, reads: &[Read]) {
        self.count -= reads.iter().map(|read| 1 + read.gets.len()).sum::<usize>();
        self.size -= reads.iter().map(Read::size).sum::<usize>();
    }

    /// The first deadline. All reads may wait equally long, so the oldest of each list tells.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let rounds = self.rounds.first().map(|round| &round.reads);
        let blocked = self.blocked.values().flat_map(|reads| reads.first());
        let first = rounds.and_then(|reads| reads.first()).into_iter();
        let first = first.chain(self.gathering.first()).chain(blocked);
        first.map(|read| read.request.deadline).min()
    }

    pub(crate) fn any(&self, slots: &SlotSet) -> bool {
        let rounds = self.rounds.iter().flat_map(|round| &round.reads);
        let reads = rounds.chain(self.blocked.values().flatten()).chain(&self.gathering);
        reads.into_iter().any(|read| read.is_in(slots))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.gathering.is_empty() && self.rounds.is_empty() && self.blocked.is_empty()
    }
}

impl Paxos {
    pub(crate) fn on_confirmed(&mut self, ctx: &mut Ctx<'_>, from: NodeId, id: u64, bits: &[u8]) {
        let mut deposed = SlotSet::new(self.slots);
        for (index, (slot, ballot)) in self.leader.reads.asked(id).iter().enumerate() {
            if wire::bit(bits, index) && self.acceptor.promised(*slot) == *ballot {
                deposed.insert(*slot);
            }
        }
        if !deposed.is_empty() {
            self.step_down(ctx, &deposed);
        }
        self.leader.reads.on_confirmed(from, id);
        self.leader.release_reads();
    }
}
