//! Handles cluster events that concern several components: a lost link, a restarted peer, this node starting or ceasing
//! to vote, and a new membership configuration.
//!
//! The components form layers, from low to high: links, peers and the replica; database 1 and recovery; removal and
//! horizon rounds; voting; membership; the handshake. No component calls a higher one. It returns its result instead,
//! and the node acts on that at once, so no effect waits in a queue.

use crate::{
    Action, LinkId, Node,
    client::local,
    conn::Ticket,
    ctx::{ctx, exchange},
    loss::NotVoting,
    membership::requests::Step,
    relays::Relay,
    reply_to::ReplyTo,
    wire::{Frame, Greeting, Hello, PROTOCOL},
};
use base::{
    members::{Change, Map, MemberAddress, Members, Stage},
    probe::{Hook, reached},
    record::{Db, NodeId},
    time::Now,
};
use data::command::op::Op;
use net::Side;
use raft::Mark;

/// Links.
impl Node {
    /// Registers an accepted link whose first byte marks it as a peer's. `bytes` is what follows that byte.
    pub(crate) fn accept_peer(&mut self, now: Now, link: LinkId, bytes: &[u8]) {
        self.links.handle_accepted(now.mono, link);
        self.read_frames(now, link, bytes);
    }

    /// Passes an accepted keepalive connection to the driver. The driver owns it from then on, and it counts toward
    /// none of the node's limits.
    pub(crate) fn pass_to_driver(&mut self, link: LinkId) {
        self.links.remove(link);
        self.actions.push_back(Action::AcceptKeepalive(link));
    }

    /// Sends the hello on a link that this node dialed and that has just opened.
    pub(crate) fn open_dialed(&mut self, now: Now, link: LinkId, to: NodeId) {
        let is_member = !self.is_removed() && !self.peers.standing.is_copy();
        if !is_member || self.peers.get(to).is_none() {
            return self.actions.push_back(Action::Close(link));
        }
        let greeting = Greeting::encode(&self.members, &self.provenance());
        let hello = Hello {
            protocol: PROTOCOL,
            cluster: self.members.cluster_id(),
            slots: self.setup.slots,
            from: self.members.me(),
            to,
            incarnation: self.replica.incarnation(),
            directory_id: self.voting.formation.directory_id_told(),
            formed: self.voting.recovery.votes(),
            members: &greeting,
        };
        if let Some(stale) = exchange!(self, now).say_hello(link, hello) {
            self.drop_link(stale);
        }
    }

    /// Closes a member's link, and handles it as lost.
    pub(crate) fn close(&mut self, now: Now, link: LinkId) {
        self.forget(now, link);
        self.actions.push_back(Action::Close(link));
    }

    pub(crate) fn close_all(&mut self, now: Now, links: impl IntoIterator<Item = LinkId>) {
        links.into_iter().for_each(|link| self.close(now, link));
    }

    /// Closes a member's link that is finished or has been replaced. The peer does not count as lost.
    pub(crate) fn drop_link(&mut self, link: LinkId) {
        self.links.remove(link);
        self.actions.push_back(Action::Close(link));
    }

    /// Like `drop_link`, for a link that `member` has dialed.
    pub(crate) fn drop_inbound(&mut self, now: Now, member: NodeId, link: LinkId) {
        self.strong.on_silenced(now.mono, member, &mut self.rng);
        self.drop_link(link);
    }

    /// Removes a member's closed link, and updates the state of that peer.
    pub(crate) fn forget(&mut self, now: Now, link: LinkId) {
        if let Some(side) = self.links.remove(link) {
            self.on_link_gone(now, link, side);
        }
    }

    fn on_link_gone(&mut self, now: Now, link: LinkId, side: Side) {
        match side {
            Side::Accepted { from: Some(from), .. } => {
                if let Some(peer) = self.peers.get_mut(from).filter(|p| p.inbound == Some(link)) {
                    peer.inbound = None;
                    self.strong.on_silenced(now.mono, from, &mut self.rng);
                    self.capacity.eviction.current.retract(from);
                    self.replica.watermarks.on_link_lost(from);
                    self.on_link_changed(now, from);
                }
            }
            Side::Accepted { from: None, .. } => {}
            Side::Dialed { to, live } => {
                let Some(peer) = self.peers.get_mut(to).filter(|peer| peer.link() == Some(link))
                else {
                    return;
                };
                if live {
                    peer.on_link_lost(now, &self.setup.timing, &mut self.rng);
                    tracing::info!(peer = %self.members.name(to), "peer disconnected");
                    self.on_link_changed(now, to);
                } else {
                    exchange!(self, now).on_unreachable(to);
                }
                self.voting.recovery.on_lost(to);
                self.quorum.on_lost(&mut ctx!(self, now), to);
                while self.peers.relays.to == Some(to) && self.peers.relays.has_sent() {
                    self.give_up_relay(now);
                }
            }
        }
    }

    /// Called when a link to a member has opened or closed.
    pub(crate) fn on_link_changed(&mut self, now: Now, member: NodeId) {
        self.rounds.on_links_changed(now, &self.setup.timing);
        self.replica.horizon.on_link_changed(member);
    }

    /// Moves frames for other members into their links. If the outbox of a peer has overflowed, its link is
    /// closed and the session ends.
    pub(crate) fn send_frames(&mut self, now: Now) {
        let position = self.voting.position(&self.replica.group_commit);
        for (id, link) in self.peers.send_frames(&mut self.links, position) {
            tracing::warn!(peer = %self.members.name(id), "peer too far behind: a repair pass sends what it lacks");
            reached(Hook::Behind);
            self.admin.stats.behind += 1;
            self.close(now, link);
        }
    }

    /// Handles the incarnation in a peer's welcome. If the peer has restarted, closes the link that its earlier
    /// incarnation dialed, which may still deliver frames.
    pub(crate) fn on_welcomed_anew(&mut self, now: Now, from: NodeId, incarnation: u64) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        if incarnation <= peer.cursor.incarnation {
            return;
        }
        let outdated = peer.inbound.take();
        peer.forget_acks();
        self.voting.on_restarted(&mut exchange!(self, now), from, incarnation);
        outdated.into_iter().for_each(|link| self.drop_inbound(now, from, link));
    }

    /// Switches to a higher incarnation if a peer has seen an `incarnation` of this node above the current one, which
    /// means that the clock was set back between the two runs. The streams of this run must not be mistaken for those
    /// of the earlier one.
    pub(crate) fn maybe_outlive(&mut self, now: Now, incarnation: u64) {
        if incarnation <= self.replica.incarnation() {
            return;
        }
        self.replica.outlive(incarnation);
        self.voting.renumber(self.replica.incarnation());
        self.actions.push_back(Action::SaveIncarnation);
        let links = self.peers.iter().flat_map(|peer| [peer.link(), peer.inbound]);
        self.close_all(now, links.flatten().collect::<Vec<_>>());
        self.peers.iter_mut().for_each(|peer| peer.outbox.give_up());
    }

    /// Called when this node turns out to be behind a peer's horizon. Peers must stop copying from it, and WAIT must
    /// not count records that they refused.
    pub(crate) fn on_fallen_behind(&mut self, now: Now) {
        self.doubt_unreplicated_writes();
        self.close_all(now, self.peers.links().collect::<Vec<_>>());
        self.rounds.wake(now);
    }

    /// Closes all links with peers, so that each session starts over.
    fn close_peer_links(&mut self, now: Now) {
        let sessions = self.peers.sessions();
        self.close_all(now, self.peers.links().collect::<Vec<_>>());
        for (id, incarnation, _) in sessions {
            self.voting.on_restarted(&mut exchange!(self, now), id, incarnation);
        }
    }

    /// Closes the links with a node. The link that it dialed stays open until the new configuration has been sent on
    /// it.
    fn part_from(&mut self, now: Now, id: NodeId) {
        let Some(peer) = self.peers.get_mut(id) else { return };
        let (inbound, dialed) = (peer.inbound, peer.link());
        if let Some(link) = inbound
            && let Some(side) = self.links.peer(link).map(|open| open.side())
        {
            self.links.close_when_written(link);
            self.on_link_gone(now, link, side);
        }
        self.close_all(now, dialed);
    }

    /// Whether this node stays disconnected from the cluster and dials nobody.
    pub(crate) fn is_apart(&self) -> bool {
        self.capacity.disk.is_cut_off || self.is_removed() || self.peers.standing.is_copy()
    }
}

/// Starting and stopping to vote.
impl Node {
    /// Advances the recovery of a node that does not vote yet. Called at the end of a turn.
    #[inline]
    pub(crate) fn run_recovery(&mut self, now: Now) {
        if !self.voting.formation.may_start_disaster() && !self.voting.recovery.is_answered() {
            return;
        }
        self.close_all(now, self.voting.links_of_new_voters(&self.peers));
        if self.voting.recovery.is_answered() && self.strong.has_recovered() {
            self.voting.maybe_rejoin(&mut ctx!(self, now));
        }
        if self.voting.formation.may_start_disaster()
            && let Some(first) = self.voting.run_disaster_start(&mut exchange!(self, now))
        {
            if first {
                self.strong.adopt_backup(&self.replica.store.strong);
            }
            // All members have agreed to continue from the most up-to-date log.
            if !self.strong.has_recovered() {
                self.strong.on_disaster(self.voting.recovery.all_have_what_was_synced(&self.peers));
                self.mark_strong(now, Mark::Accepted);
            }
            self.voting.on_merged(&mut self.replica.group_commit, first);
        }
    }

    /// Called once the cluster is bootstrapped with this node's data. Starts voting, either at once or after hearing
    /// from the peers.
    pub(crate) fn hear_or_vote(&mut self, now: Now) {
        if !self.voting.begin_hearing(&self.peers, now.mono + self.setup.timing.silence) {
            self.begin_voting(now);
        }
    }

    /// Starts voting, and announces that to all members.
    pub(crate) fn begin_voting(&mut self, now: Now) {
        if self.is_removed() || self.peers.standing.is_copy() {
            return;
        }
        self.voting.maybe_choose_identity(&mut exchange!(self, now));
        self.peers.backup_guard.lift();
        let is_after_disaster = self.voting.recovery.start_voting();
        self.start_strong(now);
        if is_after_disaster {
            reached(Hook::DisasterStartEnded);
            self.admin.stats.cold_starts += 1;
            tracing::warn!(
                "disaster recovery start complete: acknowledged writes that were on no disk are lost, \
                 and deletes that were on no disk may be undone"
            );
        }
        self.quorum.start_voting(&mut ctx!(self, now));
        self.voting.announce(&mut exchange!(self, now));
    }

    /// Starts fetching from the other members what this node may have lost. It does not vote until that is done.
    pub(crate) fn begin_recovery(&mut self, now: Now) {
        tracing::info!("this node recovers its data from the other members before it votes");
        self.mark_strong(now, Mark::Lost);
        self.start_strong(now);
        self.voting.recovery.begin(&mut ctx!(self, now));
    }

    /// Called when this node learns that the cluster was bootstrapped without its data, so that it must copy the
    /// cluster's data. Peers restored from a backup must check a new hello from this node before it passes any of that
    /// data on.
    pub(crate) fn on_formed_without(&mut self, now: Now) {
        let restored = self.peers.iter().filter(|peer| peer.waits == Some(NotVoting::Restored));
        self.close_all(now, restored.filter_map(|peer| peer.link()).collect::<Vec<_>>());
        self.voting.recovery.on_formed_without(&mut ctx!(self, now));
        self.begin_recovery(now);
    }

    /// Handles a data loss at run time like one found at startup. Closes all links, so that the peers start over and
    /// offer all their records.
    pub(crate) fn lose_data(&mut self, now: Now, why: NotVoting) {
        self.voting.log_loss(&mut self.replica.group_commit);
        self.close_peer_links(now);
        self.voting.begin_refill(&mut ctx!(self, now), why == NotVoting::Requested);
        self.voting.recovery.set_not_voting(why);
        if self.voting.formation.is_lost() {
            self.begin_recovery(now);
        }
    }

    /// Fences this node permanently, because it is a clone of a member. `evidence` says how that was detected.
    pub(crate) fn stand_aside(&mut self, now: Now, evidence: &str) {
        self.peers.standing.stand_aside(&self.members, evidence);
        self.voting.stop(&mut self.quorum);
        self.close_peer_links(now);
        self.membership.on_standing_changed(&mut exchange!(self, now), &self.voting);
    }
}

/// Membership.
impl Node {
    /// Handles a configuration that the driver has obtained from a member that it discovered.
    pub fn handle_map(&mut self, now: Now, map: Map) {
        if self.misses_members() && !self.is_foreign(&map) {
            self.adopt(now, map);
        }
    }

    /// Handles a report that a member is at `address`. The report is ignored if there is a link with that member.
    pub fn handle_address(&mut self, now: Now, member: NodeId, address: &MemberAddress) {
        if self.peers.on_address(now, &mut self.members, member, address) {
            self.actions.push_back(Action::SetMembers);
        }
    }

    /// Whether a configuration belongs to another cluster, perhaps an earlier one with the same founding members.
    pub(crate) fn is_foreign(&self, map: &Map) -> bool {
        self.membership.is_foreign(map, &self.members, &self.peers, &self.voting)
    }

    /// At startup, switches to the newest configuration in the data directory.
    pub(crate) fn resume_map(&mut self, now: Now) {
        if let Some(members) = self.membership.resume(now.mono, &self.members) {
            self.set_members(now, members);
        }
        self.stopping.stops = self.is_removed();
        self.membership.update_service(&mut exchange!(self, now), &self.voting);
    }

    /// Adopts a chosen configuration, unless this node already has it or a newer one (M2, M3, M10, M11).
    pub(crate) fn adopt(&mut self, now: Now, map: Map) {
        if map.epoch <= self.map().epoch {
            return;
        }
        self.strong.learn_map(&map);
        let bytes = self.membership.log_chosen(&map, &mut self.replica.group_commit);
        self.send_frames(now);
        exchange!(self, now).say_to_all(&Frame::Map { map: &bytes });
        let Some(members) = self.peers.members_under(&self.members, &map) else {
            return self.leave(now, map);
        };
        let gone: Vec<NodeId> = self.members.peers().filter(|id| map.get(*id).is_none()).collect();
        if self.membership.distrust(&mut exchange!(self, now), &self.voting, &map, &gone) {
            self.clients.accounts.admission.begin_again();
        }
        gone.into_iter().for_each(|id| self.part_from(now, id));
        let merges = map.stage == Stage::Rescued && self.voting.formation.has_formed();
        if merges {
            self.voting.stop(&mut self.quorum);
        }
        self.set_members(now, members);
        if merges {
            self.lose_data(now, NotVoting::Requested);
        } else if !self.votes() {
            // What peers sent for the recovery under another configuration may not be enough under this one (M8).
            for (id, incarnation, link) in self.peers.sessions() {
                self.close_all(now, link);
                self.voting.on_restarted(&mut exchange!(self, now), id, incarnation);
            }
        }
    }

    fn set_members(&mut self, now: Now, members: Members) {
        self.membership.set_map(now.mono, members.map());
        self.peers.set_members(&members, &self.setup.limits, now);
        self.replica.watermarks.set_members(members.ids().collect(), members.map().next_id);
        self.voting.formation.on_members_changed();
        self.rounds.on_links_changed(now, &self.setup.timing);
        self.admin.stats.forget_lags();
        self.voting.recovery.set_members(&mut ctx!(self, now), &members);
        self.quorum.set_members(&mut ctx!(self, now), &members);
        self.members = members;
        self.membership.note_outdated(&mut exchange!(self, now));
        self.membership.update_service(&mut exchange!(self, now), &self.voting);
        self.voting.maybe_refilled(&ctx!(self, now));
        self.actions.push_back(Action::SetMembers);
    }

    fn leave(&mut self, now: Now, map: Map) {
        self.voting.stop(&mut self.quorum);
        let peers: Vec<NodeId> = self.members.peers().collect();
        peers.into_iter().for_each(|id| self.part_from(now, id));
        self.membership.leave(now.mono, &self.members, map);
        self.membership.update_service(&mut exchange!(self, now), &self.voting);
        self.stopping.stops = true;
    }

    pub(crate) fn begin_change(&mut self, now: Now, place: (LinkId, Ticket), change: Change) {
        self.membership.request(now.mono, place, change, self.setup.timing.request);
    }

    /// Advances the membership changes that are in progress.
    pub(crate) fn run_membership(&mut self, now: Now) {
        if let Some(requests) = self.membership.take_due(now.mono, self.setup.timing.heartbeat) {
            for mut request in requests {
                match self.survey().step_for(now, &mut request) {
                    Step::Adopt(map) => self.adopt(now, map),
                    Step::Reply(outcome) => {
                        self.reply(request.place.0, request.place.1, |reply| match outcome {
                            Ok(()) => reply.ok(),
                            Err(error) => reply.error(error),
                        });
                        continue;
                    }
                    Step::Suggest(map) => self.strong.suggest(&map),
                    Step::Wait => {}
                }
                self.membership.keep(request);
            }
            let is_member = !self.is_removed();
            if is_member && self.survey().is_held_up() {
                self.membership.on_held_up(now.mono);
            }
            if !is_member || self.survey().is_settled() {
                self.membership.maybe_rest();
            } else if let Some(map) = self.survey().next_map() {
                self.strong.suggest(&map);
            }
        }
        if self.membership.poll_logged(&self.replica.group_commit) {
            self.actions.push_back(Action::SaveMap);
        }
    }
}

/// Client operations on database 2 that first fetch the key's record from another member, and their local execution.
impl Node {
    pub(crate) fn run_relays(&mut self, now: Now) {
        let patience = self.setup.timing.request;
        let is_late = |since| since + patience <= now.mono;
        while self.peers.relays.oldest().is_some_and(is_late) {
            self.give_up_relay(now);
        }
        if !self.votes() {
            self.peers.send_relays(&mut self.rng);
        } else if !self.peers.relays.has_sent() {
            while let Some(Relay { origin, op, .. }) = self.peers.relays.take_oldest() {
                self.execute_here(now, origin, Db::EVENTUAL, &op.op());
            }
        }
        self.membership.update_service(&mut exchange!(self, now), &self.voting);
    }

    fn give_up_relay(&mut self, now: Now) {
        let Some(Relay { origin, is_read, .. }) = self.peers.relays.take_oldest() else { return };
        let refusal = self.voting.recovery.refusal(&self.peers, "no member answered in time");
        self.deliver_answer(now, origin, refusal.reply(is_read));
    }

    /// Handles a member's response to a relayed operation, and runs the operation. `record` is the member's record of
    /// the key, or empty if it has none.
    pub(crate) fn on_answered(&mut self, now: Now, from: NodeId, id: u64, record: &[u8]) {
        let Some(relay) = self.peers.relays.take(id) else { return };
        if !record.is_empty() && self.replica.merge_fetched(now, from, record).is_err() {
            let refusal = self.voting.recovery.refusal(&self.peers, "a member sent a bad record");
            return self.deliver_answer(now, relay.origin, refusal.reply(relay.is_read));
        }
        self.execute_here(now, relay.origin, Db::EVENTUAL, &relay.op.op());
    }

    /// Executes an operation of database 1 or 2 on this node.
    pub(crate) fn execute_here(&mut self, now: Now, origin: ReplyTo, db: Db, op: &Op<'_>) {
        if db == Db::QUORUM {
            return self.quorum.submit(&mut ctx!(self, now), origin, op);
        }
        let key = self.replica.store.key(op.key);
        let answer = local::carry_out(now, (&mut self.replica, &mut self.peers), db, key, op);
        match self.replica.group_commit.wait_for_key(db, op.key) {
            Some(batch) => self.peers.relays.owed.push_back((batch, origin, answer)),
            None => self.deliver_answer(now, origin, answer),
        }
    }

    pub(crate) fn release_relayed(&mut self, now: Now) {
        while let Some((origin, answer)) = self.peers.relays.take_owed(&self.replica.group_commit) {
            self.deliver_answer(now, origin, answer);
        }
    }
}
