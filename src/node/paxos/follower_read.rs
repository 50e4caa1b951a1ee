//! Follower reads: a follower answers a read without the leader, if a majority has accepted the
//! same version (`docs/protocol.md#follower-reads`).
//!
//! The follower asks all members for the version of the key. If a majority, itself included, has
//! accepted the same one, that version is chosen. No newer one was chosen before the question, or a
//! member of this majority would show it. An absent key counts as a version, and differs from a
//! tombstone. In all other cases the leader answers: the newest of different versions may never be
//! chosen.

use std::collections::BTreeMap;

use crate::{
    ctx::Ctx,
    paxos::{Paxos, request::Request},
    wire,
};
use base::{
    members::{Quorums, Votes},
    probe::{
        Hook, Mutant,
        claims::{HEARD, accepted_by, held_by_majority, must},
        planted, reached,
    },
    record::{Db, NodeId, Version},
    time::Instant,
};
use data::command::op::Held;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FollowerRead {
    pub(crate) request: Request,
    /// This node's version; none if the key is absent.
    pub(crate) version: Version,
    same: Votes,
    other: Votes,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct FollowerReads {
    gathering: Vec<FollowerRead>,
    asked: BTreeMap<u64, Batch>,
    last_id: u64,
    slots: Counts,
}

/// Reads that share one question.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Batch {
    reads: Vec<Option<FollowerRead>>,
    /// The members that were asked.
    asked: Votes,
    /// After this time the leader answers.
    until: Instant,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Decided {
    /// A majority has the same version.
    pub(crate) chosen: Vec<FollowerRead>,
    /// For the leader to answer.
    pub(crate) unclear: Vec<Request>,
}

impl FollowerReads {
    pub(crate) const fn len(&self) -> usize {
        self.slots.all
    }

    /// `version` is this node's own, and accepted.
    pub(crate) fn begin(&mut self, me: NodeId, request: Request, version: Version) {
        let same = Votes::from_iter([me]);
        self.slots.add(request.slot);
        self.gathering.push(FollowerRead { request, version, same, other: Votes::default() });
    }

    /// Starts a question to the members `asked`. Returns its id and the keys.
    pub(crate) fn ask(
        &mut self,
        until: Instant,
        asked: Votes,
    ) -> Option<(u64, impl Iterator<Item = &[u8]>)> {
        if self.gathering.is_empty() {
            return None;
        }
        self.last_id += 1;
        let reads = self.gathering.drain(..).map(Some).collect();
        self.asked.insert(self.last_id, Batch { reads, asked, until });
        let batch = self.asked.get(&self.last_id)?;
        let reads = batch.reads.iter().flatten();
        let keys = reads.filter_map(|read| read.request.op().map(|op| op.key));
        Some((self.last_id, keys))
    }

    /// `answers` has, for each key of a question, the member's version and whether it was accepted.
    pub(crate) fn on_answers(
        &mut self,
        from: NodeId,
        id: u64,
        answers: impl Iterator<Item = (Version, bool)>,
        quorums: Quorums,
    ) -> Decided {
        let mut decided = Decided::default();
        let Some(batch) = self.asked.get_mut(&id) else { return decided };
        for (place, (version, accepted)) in batch.reads.iter_mut().zip(answers) {
            let Some(read) = place else { continue };
            if read.is_same(version) && accepted {
                read.same.add(from);
                read.claim();
            } else {
                read.other.add(from);
            }
            let to_come = read.to_come(batch.asked);
            if quorums.is_met(read.same) {
                decided.chosen.extend(place.take());
            } else if !quorums.is_met(read.same.with(to_come)) {
                decided.unclear.extend(place.take().map(|read| read.request));
            } else {
                must(|| to_come.count() > 0, "a read waits only for members that were asked");
            }
        }
        if batch.reads.iter().all(Option::is_none) {
            self.asked.remove(&id);
        }
        decided.chosen.iter().for_each(|read| self.slots.remove(read.request.slot));
        decided.unclear.iter().for_each(|request| self.slots.remove(request.slot));
        decided
    }

    pub(crate) fn take_slot(&mut self, slot: u32) -> Vec<Request> {
        if !self.slots.clear(slot) {
            return Vec::new();
        }
        let batches = self.asked.values_mut();
        let places = batches.flat_map(|batch| batch.reads.iter_mut());
        let asked = places.filter_map(|place| place.take_if(|read| read.request.slot == slot));
        let mut taken: Vec<FollowerRead> = asked.collect();
        taken.extend(self.gathering.extract_if(.., |read| read.request.slot == slot));
        self.asked.retain(|_, batch| batch.reads.iter().any(Option::is_some));
        taken.into_iter().map(|read| read.request).collect()
    }

    /// What a member showed in an earlier incarnation no longer counts.
    pub(crate) fn retract(&mut self, member: NodeId) {
        let batches = self.asked.values_mut();
        let reads = batches.flat_map(|batch| batch.reads.iter_mut().flatten());
        for read in reads.filter(|read| read.same.contains(member)) {
            read.same.retract(member);
            read.other.add(member);
        }
    }

    /// Takes out the reads that were not decided in time.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Request> {
        let mut late = Vec::new();
        while let Some(first) = self.asked.first_entry()
            && first.get().until <= now
        {
            let reads = first.remove().reads.into_iter().flatten();
            late.extend(reads.map(|read| read.request));
        }
        late.iter().for_each(|request| self.slots.remove(request.slot));
        late
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.asked.first_key_value().map(|(_, batch)| batch.until)
    }
}

/// The number of reads, by slot and in all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Counts {
    of: BTreeMap<u32, usize>,
    all: usize,
}

impl Counts {
    fn add(&mut self, slot: u32) {
        *self.of.entry(slot).or_default() += 1;
        self.all += 1;
    }

    fn remove(&mut self, slot: u32) {
        if let Some(count) = self.of.get_mut(&slot) {
            *count -= 1;
            self.all -= 1;
            if *count == 0 {
                self.of.remove(&slot);
            }
        }
    }

    /// Returns whether the slot had any.
    fn clear(&mut self, slot: u32) -> bool {
        let count = self.of.remove(&slot);
        self.all -= count.unwrap_or_default();
        count.is_some()
    }
}

impl FollowerRead {
    /// Members that were asked and have not answered.
    const fn to_come(&self, asked: Votes) -> Votes {
        asked.without(self.same).without(self.other)
    }

    fn claim(&self) {
        if HEARD && let Some(op) = self.request.op() {
            accepted_by(self.same.bits(), Db::STRONG.number(), op.key, self.version.to_bits());
        }
    }

    fn is_same(&self, version: Version) -> bool {
        self.version == version || (version < self.version && planted(Mutant::FollowerReadNewest))
    }
}

impl Paxos {
    /// Sends the follower reads of a slot to the leader, because a later request goes there: a read
    /// that turns out to be undecided would come after it.
    pub(super) fn end_follower_reads(&mut self, ctx: &mut Ctx<'_>, slot: u32) {
        for request in self.follower_reads.take_slot(slot) {
            self.ask_leader(ctx, request);
        }
    }

    /// The members don't agree on the version that a follower read would show.
    pub(super) fn ask_leader(&mut self, ctx: &mut Ctx<'_>, request: Request) {
        reached(Hook::FollowerReadUnclear);
        self.route_request(ctx, request);
    }

    /// Starts a follower read, if this node's own record allows it. Returns whether it does.
    pub(super) fn begin_follower_read(&mut self, ctx: &mut Ctx<'_>, request: &Request) -> bool {
        let Some(op) = request.op() else { return false };
        let (version, accepted) = self.held(ctx, op.key);
        let waits = ctx.replica.group_commit.wait_for_key(Db::STRONG, op.key).is_some();
        let record = ctx.replica.store.get(Db::STRONG, op.key);
        let expired = record.is_some_and(|record| {
            record.value.is_some() && record.visible(ctx.now.wall_ms).is_none()
        });
        let fit = self.votes() && accepted && !waits && !expired && self.reaches_quorum(ctx.peers);
        if fit {
            self.follower_reads.begin(self.me, request.clone(), version);
        }
        fit
    }

    /// A member's versions of the keys of follower reads.
    pub(crate) fn on_answers(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        entries: &[u8],
    ) -> Option<()> {
        let answers: Vec<_> = wire::states(entries).collect::<Option<_>>()?;
        let decided = self.follower_reads.on_answers(from, id, answers.into_iter(), self.quorums);
        for read in decided.chosen {
            let Some(op) = read.request.op() else { continue };
            // This node's record may have changed since: then it is not the one that the others
            // have shown.
            if self.held(ctx, op.key).0 != read.version {
                self.ask_leader(ctx, read.request);
                continue;
            }
            reached(Hook::FollowerRead);
            held_by_majority(Db::STRONG.number(), op.key, read.version.to_bits());
            let record = ctx.replica.store.get(Db::STRONG, op.key);
            let held = record.and_then(|record| Held::of(&record, ctx.now.wall_ms));
            let ends = held.is_none() && record.is_some_and(|record| record.value.is_some());
            if ends {
                // It has expired by this node's clock, but only the leader may say so.
                self.ask_leader(ctx, read.request);
                continue;
            }
            let (_, answer) = op.apply(held, ctx.now.wall_ms);
            let answer = answer.into_owned();
            self.answer(read.request.origin, answer);
        }
        for request in decided.unclear {
            self.ask_leader(ctx, request);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::request::ReplyTo;
    use base::record::Ballot;
    use data::command::op::{Action, Op};

    const OTHERS: [NodeId; 2] = [NodeId(1), NodeId(2)];

    fn asked(version: Version) -> (FollowerReads, u64) {
        let mut reads = FollowerReads::default();
        let op = Op::new(b"k", Action::Get);
        let request = Request::new(ReplyTo::Nobody, &op, 0, Instant::ZERO);
        reads.begin(NodeId(0), request, version);
        let id = reads.ask(Instant::from_micros(5), Votes::from_iter(OTHERS)).map(|(id, _)| id);
        let id = id.expect("there is one");
        (reads, id)
    }

    fn version(seq: u64) -> Version {
        Version::accepted(Ballot::new(1, NodeId(0)), seq)
    }

    #[test]
    fn a_majority_of_the_same_accepted_version_decides() {
        let (mut reads, id) = asked(version(1));
        let decided =
            reads.on_answers(OTHERS[0], id, [(version(1), true)].into_iter(), Quorums::any(2, 5));
        assert_eq!((decided.chosen.len(), decided.unclear.len()), (1, 0));
        assert_eq!(reads.next_deadline(), None);
    }

    #[test]
    fn nothing_else_does() {
        for answer in [(version(2), true), (version(1), false), (Version::NONE, true)] {
            let (mut reads, id) = asked(version(1));
            let first = reads.on_answers(OTHERS[0], id, [answer].into_iter(), Quorums::any(2, 5));
            assert_eq!(first, Decided::default(), "the third may still be the same");
            let again = reads.on_answers(OTHERS[0], id, [answer].into_iter(), Quorums::any(2, 5));
            assert_eq!(again, Decided::default(), "a member counts once");
            let second = reads.on_answers(OTHERS[1], id, [answer].into_iter(), Quorums::any(2, 5));
            assert_eq!((second.chosen.len(), second.unclear.len()), (0, 1));
        }
        let (mut reads, _) = asked(version(1));
        assert_eq!(reads.expire(Instant::from_micros(4)).len(), 0);
        assert_eq!(reads.expire(Instant::from_micros(5)).len(), 1);
        assert_eq!(reads.take_slot(0), []);
    }

    #[test]
    fn nobody_waits_for_a_member_that_was_not_asked() {
        for (answer, outcome) in [(version(1), (1, 0)), (version(2), (0, 1))] {
            let mut reads = FollowerReads::default();
            let request =
                Request::new(ReplyTo::Nobody, &Op::new(b"k", Action::Get), 0, Instant::ZERO);
            reads.begin(NodeId(0), request, version(1));
            let asked = Votes::from_iter([OTHERS[0]]);
            let id = reads.ask(Instant::from_micros(5), asked).map(|(id, _)| id);
            let id = id.expect("there is one");
            let decided =
                reads.on_answers(OTHERS[0], id, [(answer, true)].into_iter(), Quorums::any(2, 5));
            assert_eq!((decided.chosen.len(), decided.unclear.len()), outcome);
        }
    }

    #[test]
    fn the_reads_of_a_slot_can_be_taken_out() {
        let (mut reads, id) = asked(version(1));
        let op = Op::new(b"k", Action::Get);
        for slot in [0, 1] {
            let request = Request::new(ReplyTo::Nobody, &op, slot, Instant::ZERO);
            reads.begin(NodeId(0), request, version(1));
        }
        assert_eq!(reads.take_slot(0).len(), 2);
        assert_eq!(reads.take_slot(0).len(), 0);
        let late =
            reads.on_answers(OTHERS[0], id, [(version(1), true)].into_iter(), Quorums::any(2, 5));
        assert_eq!(late, Decided::default());
        assert_eq!((reads.next_deadline(), reads.take_slot(1).len()), (None, 1));
        assert_eq!(reads.ask(Instant::ZERO, Votes::default()).map(|(id, _)| id), None);
    }
}
