//! The Raft engine in the node: when it takes part, its links, its turn, and the maps that it commits.

use crate::{
    Node,
    capacity::disk::Fullness,
    peers::{OldTableShown, Peer, hangup::Hangup},
    strong::{Engine, Heard, LONG_WORK, Turn},
    wire::Frame,
};
use base::{
    buffer::move_bytes,
    members::Votes,
    probe::{Hook, Mutant, planted, reached},
    record::{Db, NodeId},
    time::Now,
};
use raft::{Mark, Raft};

/// Slots of the old table that one turn drops.
const SLOTS_PER_TURN: u32 = 32;
const HAS_OTHER_LEVELS: &str = "--strong-databases all would give the numbers 1 and 2 to empty databases, but \
    these have keys; start without it, move the keys or delete them with SELECT 1 or 2 and FLUSHDB, and then \
    start all nodes with it";

impl Node {
    /// Makes the numbers 1 and 2 name strong databases too. This comes before the log is replayed.
    pub const fn make_all_databases_strong(&mut self) {
        self.strong.all_are_strong = true;
    }

    /// The consensus of the strong databases.
    pub const fn raft(&self) -> &Raft {
        &self.strong.raft
    }

    /// The last committed entry that the tables have, if they are those of the log, and it is founded.
    pub fn raft_applied(&self) -> Option<raft::Position> {
        self.strong.has_copy().then(|| self.strong.applied())
    }

    /// Why this node must not go on with what it has replayed, if so.
    pub fn objection_to_data(&self) -> Option<&'static str> {
        let has_keys =
            self.replica.store.live(Db::QUORUM) + self.replica.store.live(Db::EVENTUAL) > 0;
        (self.strong.hides_levels() && has_keys).then_some(HAS_OTHER_LEVELS)
    }

    pub(crate) fn recover_strong(&mut self, part: &[u8]) {
        self.strong.recover(part, &mut self.replica.store.strong);
        self.replica.old.drop_before(
            &mut self.replica.store,
            self.strong.founding().next_slot,
            u32::MAX,
        );
    }

    /// The log is replayed. A node alone asks nobody whether it may go on.
    pub(crate) fn resume_strong(&mut self, now: Now, has_lost: bool) {
        self.strong.raft.learn_map(&self.map().clone());
        self.replica.old.look_again();
        if self.members.len() == 1 {
            self.strong.adopt_backup(&self.replica.store.strong);
            if has_lost {
                self.mark_strong(now, Mark::Accepted);
            }
        }
    }

    /// See [`Engine::mark`].
    pub(crate) fn mark_strong(&mut self, now: Now, mark: Mark) {
        self.with_strong(now, |strong, turn| strong.mark(turn, mark));
    }

    /// The cluster has formed, and this node knows whether it has lost data.
    pub(crate) fn start_strong(&mut self, now: Now) {
        let incarnation = self.incarnation();
        self.with_strong(now, |strong, turn| strong.start(turn, incarnation));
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
        match heard.map_err(Hangup::Strong)? {
            Heard::Busy => self.be_patient(now, Votes::from_iter([from.0])),
            Heard::Nothing => {}
            Heard::Used(keys) => self.capacity.usage.on_told(&self.replica.store, &keys),
        }
        Ok(())
    }

    pub(crate) fn end_turn_of_strong(&mut self, now: Now) {
        if self.strong.is_started() {
            // Peers may have made it take a higher incarnation.
            self.start_strong(now);
        } else {
            self.strong.is_new = !self.voting.formation.has_formed() && !self.replica.has_chosen();
        }
        self.note_links();
        if self.strong.founds() && self.votes() {
            self.run_founding();
        }
        self.capacity.usage.take_untold(|keys| self.strong.tell_used(keys));
        self.with_strong(now, Engine::end_turn);
        self.deliver_strong(now);
        self.strong.take_frames(|to, is_answer, frames| {
            let Some(peer) = self.peers.get_mut(to) else { return };
            move_bytes(frames, if is_answer { &mut peer.says } else { &mut peer.asks });
        });
        if self.strong.needs_checkpoint() {
            self.checkpoint.want();
        }
        if self.strong.will_be_busy() {
            self.be_patient(now, self.members.peers().collect());
        }
        if self.can_drop_old_records()
            && self.replica.old.drop_before(
                &mut self.replica.store,
                self.strong.founding().next_slot,
                SLOTS_PER_TURN,
            )
        {
            self.checkpoint.want();
        }
        if self.strong.raft.committed_map().epoch > self.map().epoch {
            reached(Hook::MapChosen);
            self.adopt(now, self.strong.raft.committed_map().clone());
        }
    }

    /// Whether the old table has records that this node's log has too, committed and durably.
    pub(crate) fn can_drop_old_records(&self) -> bool {
        self.replica.old.dropped() < self.strong.founding().next_slot
            && self.strong.is_whole()
            && self.strong.applied().index <= self.strong.raft.durable()
    }

    /// Whether this node merges the old table that a peer begins to show. The tables of members that may have lost data
    /// count only in a disaster recovery start.
    pub(crate) fn takes_old_table(&self, of: &Peer) -> bool {
        !self.strong.founding().is_done()
            && (!self.voting.formation.is_part() || (self.strong.founds() && of.votes))
    }

    /// A leader appends its old table once it has merged one of each majority: that has every acknowledged write.
    fn run_founding(&mut self) {
        let heard = self.strong.followers_heard().among(self.peers.voting());
        let shown = self
            .peers
            .iter()
            .filter(|peer| peer.old_table == OldTableShown::Whole)
            .map(|peer| peer.id);
        let sources =
            shown.collect::<Votes>().among(heard).with(Votes::from_iter([self.members.me()]));
        let needs_none = self.voting.formation.has_formed_empty()
            || self.strong.founding().next_slot >= self.setup.slots;
        if needs_none || self.peers.quorums.is_covered(sources) || planted(Mutant::OldTableOfOne) {
            return self.strong.found(
                &self.replica.store,
                self.replica.old.highest(),
                &mut self.rng,
            );
        }
        for peer in self
            .peers
            .iter_mut()
            .filter(|peer| heard.contains(peer.id) && peer.old_table == OldTableShown::No)
        {
            peer.old_table = OldTableShown::Asked;
            peer.ask(&Frame::ShowAll);
        }
    }

    pub(crate) fn with_strong<T>(
        &mut self,
        now: Now,
        work: impl FnOnce(&mut Engine, &mut Turn<'_>) -> T,
    ) -> T {
        let is_reluctant = (self.stopping.draining.is_some()
            && !planted(Mutant::StopsWithoutTransfer))
            || !self.voting.recovery.votes()
            || self.peers.clock.is_wrong()
            || self.capacity.disk.space.fullness >= Fullness::Full
            || (self.strong.raft.leads().is_some() && !self.is_dialed_by_quorum());
        let turn = &mut Turn {
            now,
            tables: &mut self.replica.store.strong,
            rng: &mut self.rng,
            is_reluctant,
        };
        work(&mut self.strong, turn)
    }

    /// Followers send their requests on links that they dial. A leader that they can't dial serves only itself.
    fn is_dialed_by_quorum(&self) -> bool {
        let dialers = self.peers.iter().filter(|peer| peer.inbound.is_some()).map(|peer| peer.id);
        self.peers.quorums.is_met(dialers.chain([self.members.me()]).collect())
    }

    /// Tells the engine which of this node's own links have come and gone. One that is lost stays so for a round trip.
    fn note_links(&mut self) {
        let (strong, live) = (&mut self.strong, self.peers.in_reach());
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
