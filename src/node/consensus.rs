//! The Raft engine in the node: when it takes part, its links, its turn, and the maps that it commits.

use crate::{
    Found, Node,
    capacity::disk::Fullness,
    loss::NotVoting,
    peers::inbound::Hangup,
    strong::{Engine, Heard, LONG_WORK, Turn},
};
use base::{
    members::Votes,
    record::{Db, NodeId},
    time::Now,
};
use log::Loss;
use raft::{Mark, Raft};

const NEEDS_RAFT: &str =
    "this directory was written with QUORATE_ENGINE=raft, and can be opened only with that";
const NEEDS_PAXOS: &str =
    "this directory has keys in database 0, which QUORATE_ENGINE=raft can't open yet";
const HAS_OTHER_LEVELS: &str = "QUORATE_STRONG_DATABASES=all would give the numbers 1 and 2 to empty databases, but these have keys; \
    start without it, move the keys or delete them with SELECT 1 or 2 and FLUSHDB, and then start all nodes with it";

impl Node {
    /// Puts the strong databases on one Raft log. This comes before the log is replayed.
    pub fn use_raft(&mut self, all_are_strong: bool) {
        self.strong =
            Some(Box::new(Engine::new(&self.members, self.limits, self.timing, all_are_strong)));
    }

    /// The consensus of the strong databases, if they are on a Raft log.
    #[must_use]
    pub fn raft(&self) -> Option<&Raft> {
        self.strong.as_ref().map(|strong| &strong.raft)
    }

    /// Whether the tables of the strong databases are those of that log, and its last committed entry that they have.
    #[must_use]
    pub fn raft_applied(&self) -> Option<raft::Position> {
        self.strong.as_ref().filter(|strong| strong.is_whole()).map(|strong| strong.applied())
    }

    /// Why this node must not go on with what it has replayed, if so.
    #[must_use]
    pub fn objection_to_data(&self) -> Option<&'static str> {
        let store = &self.replica.store;
        let Some(strong) = &self.strong else { return self.has_raft_entries.then_some(NEEDS_RAFT) };
        if store.records(Db::STRONG).next().is_some() {
            return Some(NEEDS_PAXOS);
        }
        let has_keys = store.live(Db::QUORUM) + store.live(Db::EVENTUAL) > 0;
        (strong.hides_levels() && has_keys).then_some(HAS_OTHER_LEVELS)
    }

    pub(crate) fn recover_strong(&mut self, part: &[u8]) {
        self.has_raft_entries = true;
        self.strong
            .iter_mut()
            .for_each(|strong| strong.recover(part, &mut self.replica.store.strong));
    }

    /// The log is replayed.
    pub(crate) fn resume_strong(&mut self, now: Now, found: &Found) {
        let mark = match found.loss {
            Loss::None => Mark::None,
            _ if found.disaster || self.members.len() == 1 => Mark::Accepted,
            Loss::Tail => Mark::Tail,
            Loss::More => Mark::Lost,
        };
        let map = self.map().clone();
        if let Some(strong) = &mut self.strong {
            strong.raft.learn_map(&map);
            strong.raft.set_mark(now.mono, mark, &mut self.rng);
        }
    }

    /// This node has found that it may lack what it has acknowledged (L10).
    pub(crate) fn mark_strong(&mut self, now: Now) {
        let mark = match self.paxos.not_voting() {
            Some(NotVoting::Requested) => Mark::Accepted,
            Some(NotVoting::UnsyncedTail) => Mark::Tail,
            _ if self.members.len() == 1 => Mark::Accepted,
            Some(NotVoting::Damaged | NotVoting::Empty | NotVoting::Restored) | None => Mark::Lost,
        };
        self.strong
            .iter_mut()
            .for_each(|strong| strong.raft.set_mark(now.mono, mark, &mut self.rng));
    }

    /// The cluster has formed, and this node knows whether it has lost data.
    pub(crate) fn start_strong(&mut self, now: Now) {
        let incarnation = self.incarnation();
        self.with_strong(now, |strong, turn| strong.start(turn, incarnation));
    }

    /// The link that a member has dialed is gone, or replaced.
    pub(crate) fn on_inbound_gone(&mut self, now: Now, member: NodeId) {
        self.strong
            .iter_mut()
            .for_each(|strong| strong.on_silenced(now.mono, member, &mut self.rng));
    }

    /// See [`Engine::on_frame`].
    pub(crate) fn on_strong(
        &mut self,
        now: Now,
        from: (NodeId, bool),
        part: (bool, &[u8]),
    ) -> Result<(), Hangup> {
        self.note_links();
        let heard = self.with_strong(now, |strong, turn| strong.on_frame(turn, from, part));
        let heard =
            heard.unwrap_or(Err("it runs with QUORATE_ENGINE=raft, and this node does not"));
        if heard.map_err(Hangup::Strong)? == Heard::Busy {
            self.be_patient(now, Votes::from_iter([from.0]));
        }
        Ok(())
    }

    pub(crate) fn end_turn_of_strong(&mut self, now: Now) {
        let Some(strong) = &mut self.strong else { return };
        if self.draining.is_some() {
            strong.write_all();
        }
        if strong.is_started() {
            // Peers may have made it take a higher incarnation.
            self.start_strong(now);
        }
        self.note_links();
        self.with_strong(now, Engine::end_turn);
        let Some(mut strong) = self.strong.take() else { return };
        self.deliver_strong(now, &mut strong);
        strong.take_frames(|to, is_answer, frames| {
            let Some(peer) = self.peers.get_mut(to) else { return };
            if is_answer { &mut peer.says } else { &mut peer.asks }.extend_from_slice(frames);
        });
        if strong.needs_checkpoint() {
            self.checkpoint.want();
        }
        if strong.will_be_busy() {
            self.be_patient(now, self.members.peers().collect());
        }
        let committed =
            Some(strong.raft.committed_map()).filter(|map| map.epoch > self.map().epoch).cloned();
        self.strong = Some(strong);
        committed.into_iter().for_each(|map| self.adopt(now, map));
    }

    pub(crate) fn end_strong_checkpoint(&mut self, is_saved: bool) {
        self.strong
            .iter_mut()
            .for_each(|strong| strong.end_checkpoint(&mut self.replica.store.strong, is_saved));
    }

    /// Whether a node that stops has handed over, if anybody can take over, and its log knows the commit index.
    pub(crate) fn has_strong_stopped(&self) -> bool {
        self.strong.as_ref().is_none_or(|strong| !strong.has_unwritten() && !strong.can_hand_over())
    }

    /// Who takes the next step of a change of the members.
    pub(crate) fn coordinator(&self) -> Option<NodeId> {
        self.raft().map_or_else(|| self.paxos.coordinator(), Raft::leader)
    }

    pub(crate) fn coordinates(&self) -> bool {
        self.raft()
            .map_or_else(|| self.paxos.coordinates().is_some(), |raft| raft.leads().is_some())
    }

    /// In a leader: the members that have yet to catch up with its log.
    pub(crate) fn marked(&self) -> Votes {
        let followers = self.raft().into_iter().flat_map(Raft::followers);
        followers
            .filter(|(_, matched, mark)| *mark != Mark::None || matched.0 == 0)
            .map(|(member, ..)| member)
            .collect()
    }

    pub(crate) fn with_strong<T>(
        &mut self,
        now: Now,
        work: impl FnOnce(&mut Engine, &mut Turn<'_>) -> T,
    ) -> Option<T> {
        let is_reluctant = self.draining.is_some()
            || self.peers.clock.is_wrong()
            || self.capacity.disk.space.fullness >= Fullness::Full;
        let turn = &mut Turn {
            now,
            tables: &mut self.replica.store.strong,
            rng: &mut self.rng,
            is_reluctant,
        };
        Some(work(self.strong.as_mut()?, turn))
    }

    /// Tells the engine which of this node's own links have come and gone. One that is lost stays so for a round trip.
    fn note_links(&mut self) {
        let (Some(strong), live) = (&mut self.strong, self.peers.in_reach()) else { return };
        if strong.connected != live {
            strong
                .connected
                .without(live)
                .iter(self.peers.ids)
                .for_each(|member| strong.on_disconnected(member));
            live.without(strong.connected)
                .iter(self.peers.ids)
                .for_each(|member| strong.on_connected(member));
        }
    }

    /// The links with these members stay open through long work.
    fn be_patient(&mut self, now: Now, members: Votes) {
        let peers = self.peers.iter().filter(|peer| members.contains(peer.id));
        for link in peers.flat_map(|peer| [peer.inbound, peer.link()]).flatten() {
            self.links
                .peer_mut(link)
                .into_iter()
                .for_each(|open| open.heard = now.mono + LONG_WORK);
        }
    }
}
