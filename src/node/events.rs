//! Handles the opening and closing of links between members, which concern several components.
//!
//! No component calls another one's handlers. It returns its result instead, and the node acts on that at once, so no
//! effect waits in a queue.

use crate::{
    Action, LinkId, Node,
    client::local,
    ctx::{ctx, exchange},
    refusal::Refusal,
    relays::Relay,
    reply_to::ReplyTo,
    wire::{Greeting, Hello, PROTOCOL},
};
use base::{
    probe::{Hook, reached},
    record::{Db, NodeId},
    time::Now,
};
use data::command::op::Op;
use net::Side;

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
        let is_member = !self.is_removed() && !self.cluster.is_clone();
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
            directory_id: self.cluster.offered_directory_id().unwrap_or(0),
            formed: self.cluster.votes(),
            members: &greeting,
        };
        self.cluster.handle_dialed(to);
        if let Some(stale) = exchange!(self, now).send_hello(link, hello) {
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
        self.strong.handle_inbound_closed(now.mono, member, &mut self.rng);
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
                if let Some(peer) =
                    self.peers.get_mut(from).filter(|p| p.links.accepted() == Some(link))
                {
                    peer.links.replace_accepted(None);
                    self.strong.handle_inbound_closed(now.mono, from, &mut self.rng);
                    self.capacity.eviction.current.retract(from);
                    self.replica.watermarks.on_link_lost(from);
                    self.on_link_changed(now, from);
                }
            }
            Side::Accepted { from: None, .. } => {}
            Side::Dialed { to, live } => {
                let Some(peer) =
                    self.peers.get_mut(to).filter(|peer| peer.links.dialed() == Some(link))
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
                self.with_cluster(now, |cluster, _, _| cluster.handle_disconnected(to));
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
        let position = self.log_position();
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
        if incarnation <= peer.stream.cursor.incarnation {
            return;
        }
        let outdated = peer.links.replace_accepted(None);
        peer.forget_acks();
        self.on_restarted(from, incarnation);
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
        self.cluster.handle_renumbered(self.replica.incarnation());
        self.actions.push_back(Action::SaveIncarnation);
        let links = self.peers.iter().flat_map(|peer| [peer.links.dialed(), peer.links.accepted()]);
        self.close_all(now, links.flatten().collect::<Vec<_>>());
        self.peers.iter_mut().for_each(|peer| peer.stream.outbox.give_up());
    }

    /// Called when this node turns out to be behind a peer's horizon. Peers must stop copying from it, and WAIT must
    /// not count records that they refused.
    pub(crate) fn on_fallen_behind(&mut self, now: Now) {
        self.doubt_unreplicated_writes();
        self.close_all(now, self.peers.links().collect::<Vec<_>>());
        self.rounds.wake(now);
    }

    /// Closes all links with peers, so that each session starts over.
    pub(crate) fn close_peer_links(&mut self, now: Now) {
        let sessions = self.peers.sessions();
        self.close_all(now, self.peers.links().collect::<Vec<_>>());
        for (id, incarnation, _) in sessions {
            self.on_restarted(id, incarnation);
        }
    }

    /// Closes the links with a node. The link that it dialed stays open until the new configuration has been sent on
    /// it.
    pub(crate) fn part_from(&mut self, now: Now, id: NodeId) {
        let Some(peer) = self.peers.get_mut(id) else { return };
        let (inbound, dialed) = (peer.links.accepted(), peer.links.dialed());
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
        self.capacity.disk.is_cut_off || self.is_removed() || self.cluster.is_clone()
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
        self.update_service();
    }

    fn give_up_relay(&mut self, now: Now) {
        let Some(Relay { origin, is_read, .. }) = self.peers.relays.take_oldest() else { return };
        let refusal = Refusal::of(&self.cluster, "no member answered in time");
        self.deliver_answer(now, origin, refusal.reply(is_read));
    }

    /// Handles a member's response to a relayed operation, and runs the operation. `record` is the member's record of
    /// the key, or empty if it has none.
    pub(crate) fn on_answered(&mut self, now: Now, from: NodeId, id: u64, record: &[u8]) {
        let Some(relay) = self.peers.relays.take(id) else { return };
        if !record.is_empty() && self.replica.merge_fetched(now, from, record).is_err() {
            let refusal = Refusal::of(&self.cluster, "a member sent a bad record");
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
