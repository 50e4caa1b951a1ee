//! Writes in flight: sent, but not yet acknowledged by a majority.
//!
//! A write has a position in the stream to each peer, and the cumulative acknowledgement of that
//! position is the peer's vote. This node votes once its log has the batch with the write. Votes
//! arrive in the order of the writes, so a queue per peer is enough.

use std::collections::VecDeque;

use base::{
    members::{Quorums, Votes},
    record::NodeId,
};
use log::Batch;

/// The sequence number of a write. Later writes have higher numbers.
pub(crate) type Number = u64;

/// A write in flight.
pub(crate) trait Replicated {
    /// Called once a majority has acknowledged it.
    fn on_majority(&self, votes: Votes);
}

/// The writes in flight. `T` is the state that the owner keeps for each write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Inflight<T> {
    me: NodeId,
    quorums: Quorums,
    /// The number of the first write in `open`.
    first: Number,
    /// The writes, ordered by number. An element is `None` once its write needs no more votes.
    open: VecDeque<Option<Pending<T>>>,
    /// By peer: the stream position at the end of each write, with the write's number, in ascending order.
    streams: Vec<VecDeque<(u64, Number)>>,
    own: VecDeque<(Batch, Number)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Pending<T> {
    votes: Votes,
    item: T,
}

impl<T: Replicated> Inflight<T> {
    pub(crate) fn new(me: NodeId, quorums: Quorums) -> Self {
        Self {
            me,
            quorums,
            first: 1,
            open: VecDeque::new(),
            streams: Vec::new(),
            own: VecDeque::new(),
        }
    }

    /// Returns the size of the range of numbers from the oldest write that needs votes to the newest write.
    pub(crate) fn span(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn next_number(&self) -> Number {
        self.first + self.open.len() as Number
    }

    /// Adds a write that is not logged yet.
    pub(crate) fn open(&mut self, item: T) -> Number {
        let number = self.next_number();
        self.open.push_back(Some(Pending { votes: Votes::default(), item }));
        number
    }

    /// Records the log batch that contains a write. This node votes for the write once the batch is durable.
    pub(crate) fn logged(&mut self, number: Number, batch: Batch) {
        self.own.push_back((batch, number));
    }

    /// Records that a write is in a peer's stream, and ends at position `end`.
    pub(crate) fn sent(&mut self, number: Number, peer: NodeId, end: u64) {
        if self.streams.len() <= peer.bit() {
            self.streams.resize_with(peer.bit() + 1, VecDeque::new);
        }
        self.streams[peer.bit()].push_back((end, number));
    }

    /// Returns the writes for which a peer will vote by acknowledging its stream.
    pub(crate) fn in_stream(&self, peer: NodeId) -> impl Iterator<Item = Number> {
        self.streams.get(peer.bit()).into_iter().flatten().map(|(_, number)| *number)
    }

    /// Switches to new quorums, and discards the votes of all peers (M3). Removes and returns the writes for which this
    /// node's own vote is enough.
    pub(crate) fn set_quorums(&mut self, quorums: Quorums) -> Vec<T> {
        (self.quorums, self.streams) = (quorums, Vec::new());
        let own = Votes::from_iter([self.me]);
        self.open.iter_mut().flatten().for_each(|pending| pending.votes = pending.votes.among(own));
        let logged: Vec<Number> =
            self.numbers().filter(|number| self.votes(*number) == Some(own)).collect();
        logged.into_iter().filter_map(|number| self.on_vote(self.me, number)).collect()
    }

    /// Returns a write if it still needs votes.
    pub(crate) fn get_mut(&mut self, number: Number) -> Option<&mut T> {
        let index = number.checked_sub(self.first)?;
        self.open.get_mut(index as usize)?.as_mut().map(|pending| &mut pending.item)
    }

    /// Returns a write if it still needs votes.
    pub(crate) fn get(&self, number: Number) -> Option<&T> {
        let index = number.checked_sub(self.first)?;
        self.open.get(index as usize)?.as_ref().map(|pending| &pending.item)
    }

    /// Returns the members that have voted for a write, if it still needs votes.
    pub(crate) fn votes(&self, number: Number) -> Option<Votes> {
        let index = number.checked_sub(self.first)?;
        self.open.get(index as usize)?.as_ref().map(|pending| pending.votes)
    }

    /// Removes and returns a write, which then collects no more votes.
    pub(crate) fn take(&mut self, number: Number) -> Option<T> {
        let index = number.checked_sub(self.first)?;
        let pending = self.open.get_mut(index as usize)?.take()?;
        self.trim();
        Some(pending.item)
    }

    /// Counts a member's vote for a write. Removes and returns the write if that makes a majority.
    pub(crate) fn on_vote(&mut self, by: NodeId, number: Number) -> Option<T> {
        let index = number.checked_sub(self.first)?;
        let pending = self.open.get_mut(index as usize)?.as_mut()?;
        pending.votes.add(by);
        if !self.quorums.is_met(pending.votes) {
            return None;
        }
        pending.item.on_majority(pending.votes);
        self.take(number)
    }

    /// Counts a peer's acknowledgement of its stream up to `pos`. Removes and returns the next write that has reached a
    /// majority.
    pub(crate) fn next_acked(&mut self, peer: NodeId, pos: u64) -> Option<T> {
        loop {
            let (_, number) =
                self.streams.get_mut(peer.bit())?.pop_front_if(|(end, _)| *end <= pos)?;
            if let Some(item) = self.on_vote(peer, number) {
                return Some(item);
            }
        }
    }

    /// Counts this node's votes for the writes up to the durable `batch`. Removes and returns the next write that has
    /// reached a majority.
    pub(crate) fn next_durable(&mut self, batch: Batch) -> Option<T> {
        loop {
            let (_, number) = self.own.pop_front_if(|(last, _)| *last <= batch)?;
            if let Some(item) = self.on_vote(self.me, number) {
                return Some(item);
            }
        }
    }

    /// Forgets the stream positions of a peer, because its stream has restarted or the peer has started to vote.
    pub(crate) fn on_restarted(&mut self, peer: NodeId) {
        if let Some(stream) = self.streams.get_mut(peer.bit()) {
            stream.clear();
        }
    }

    /// Discards a peer's votes, which came from an earlier incarnation.
    pub(crate) fn retract(&mut self, peer: NodeId) {
        self.open.iter_mut().flatten().for_each(|pending| pending.votes.retract(peer));
    }

    /// The oldest write that needs votes.
    pub(crate) fn oldest(&self) -> Option<Number> {
        (!self.open.is_empty()).then_some(self.first)
    }

    /// Returns the numbers of the writes that need votes, oldest first.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = Number> {
        let numbered = self.open.iter().enumerate();
        numbered.filter(|(_, place)| place.is_some()).map(|(index, _)| self.first + index as Number)
    }

    /// Iterates over the writes that need votes, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.open.iter().flatten().map(|pending| &pending.item)
    }

    /// Iterates mutably over the writes that need votes, oldest first.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.open.iter_mut().flatten().map(|pending| &mut pending.item)
    }

    fn trim(&mut self) {
        while matches!(self.open.front(), Some(None)) {
            self.open.pop_front();
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Replicated for char {
        fn on_majority(&self, votes: Votes) {
            assert!(votes.count() >= 2, "{self}");
        }
    }

    const ME: NodeId = NodeId(0);
    const PEER: NodeId = NodeId(1);

    fn add(inflight: &mut Inflight<char>, item: char, batch: Batch) -> Number {
        let number = inflight.open(item);
        inflight.logged(number, batch);
        number
    }

    fn acked(inflight: &mut Inflight<char>, peer: NodeId, pos: u64) -> String {
        std::iter::from_fn(|| inflight.next_acked(peer, pos)).collect()
    }

    #[test]
    fn a_majority_of_durable_copies_completes_a_write() {
        let mut inflight = Inflight::new(ME, Quorums::any(2, 3));
        let a = add(&mut inflight, 'a', Batch(1));
        inflight.sent(a, PEER, 10);
        let b = add(&mut inflight, 'b', Batch(1));
        inflight.sent(b, PEER, 20);
        inflight.sent(b, NodeId(2), 5);
        assert_eq!(acked(&mut inflight, PEER, 10), "");
        assert_eq!(acked(&mut inflight, NodeId(2), 5), "");
        let done: String = std::iter::from_fn(|| inflight.next_durable(Batch(1))).collect();
        assert_eq!((done.as_str(), inflight.span()), ("ab", 0));
        assert_eq!(acked(&mut inflight, PEER, 20), "", "nobody waits for it");
        assert_eq!(add(&mut inflight, 'c', Batch(2)), 3);
    }

    #[test]
    fn what_a_lost_link_carried_gets_no_vote() {
        let mut inflight = Inflight::new(ME, Quorums::any(3, 3));
        for (item, end) in [('a', 10), ('b', 20), ('c', 30)] {
            let number = add(&mut inflight, item, Batch(1));
            inflight.sent(number, PEER, end);
        }
        acked(&mut inflight, PEER, 10);
        inflight.on_restarted(PEER);
        acked(&mut inflight, PEER, 30);
        let voted = |inflight: &Inflight<char>| {
            [1, 2, 3].map(|number| inflight.votes(number).is_some_and(|votes| votes.contains(PEER)))
        };
        assert_eq!(voted(&inflight), [true, false, false]);
        inflight.retract(PEER);
        assert_eq!(voted(&inflight), [false; 3]);
        assert_eq!(
            (inflight.take(1), inflight.take(3), inflight.oldest()),
            (Some('a'), Some('c'), Some(2))
        );
        assert_eq!(inflight.get_mut(2).copied(), Some('b'));
    }
}
