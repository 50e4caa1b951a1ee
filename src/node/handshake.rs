//! The handshake of a link between members: the dialer's hello, and the welcome or refusal that answers it.

use crate::{
    Action, LinkId, Node,
    ctx::{ctx, exchange},
    peers::{clock, hangup::Hangup},
};
use base::{
    probe::{Flaw, Hook, flawed, reached},
    record::NodeId,
    time::Now,
};
use cluster::{Caller, NotVoting, Rollback};
use net::{
    PeerLink, Side, Target,
    wire::{Frame, Hello, Welcome},
};

/// On the node that accepted the link.
impl Node {
    pub(crate) fn on_hello(
        &mut self,
        now: Now,
        link: LinkId,
        hello: Hello<'_>,
    ) -> Result<(), Hangup> {
        let caller = Caller::new(hello).ok_or(Hangup::Unexpected)?;
        let (greeting, from) = (&caller.greeting, hello.from);
        let (slots, needs_newest) = (self.setup.slots, self.peers.need_keepalive);
        let mismatch = self.with_cluster(now, |cluster, _, _| {
            cluster.handle_caller(&caller, slots, needs_newest, now.wall_ms)
        });
        if let Some(reason) = mismatch {
            self.refuse_caller(link, 0, &reason);
            return Ok(());
        }
        if let Some(map) = &greeting.map {
            self.adopt(now, map.clone());
        } else if let Some(identity) = greeting.provenance.identity {
            self.with_cluster(now, |cluster, _, _| cluster.handle_identity(identity.to_bits()))?;
        }
        if !self.map().is_first() {
            self.links.send(link, &Frame::Map { map: &self.map().encode() });
        }
        // A caller that meant to reach another member has found this node at that member's address. It may be unable to
        // find the member, so this node dials it instead.
        let is_duplicate =
            self.peers.get(from).is_some_and(|peer| peer.callers.is_duplicate(hello.incarnation));
        if let Some(address) = &greeting.address
            && hello.to != self.members.me()
            && !self.is_new_elsewhere(&caller)
            && !is_duplicate
        {
            self.handle_address(now, from, address);
        }
        if let Some((incarnation, reason)) = self.objection(now, link, &caller) {
            self.refuse_caller(link, incarnation, &reason);
            return Ok(());
        }
        self.introduce_self(now, link, &caller);
        self.admit_caller(now, link, &hello);
        self.send_welcome(now, link, from);
        Ok(())
    }

    /// Sends a refusal. `incarnation` is a number that the caller's incarnation must exceed, or 0.
    fn refuse_caller(&mut self, link: LinkId, incarnation: u64, reason: &str) {
        tracing::warn!("refused a node: {reason}");
        self.links.send_last(link, &Frame::Refuse { incarnation, reason: reason.as_bytes() });
    }

    /// Checks that a caller from this cluster is the member that it claims to be, and meant to reach this one. If not,
    /// returns the number that its incarnation must exceed (or 0), and the reason.
    fn objection(&mut self, now: Now, link: LinkId, caller: &Caller<'_>) -> Option<(u64, String)> {
        let Caller { hello, greeting, name } = caller;
        let (me, own, from) = (self.members.me(), self.members.own().name.clone(), hello.from);
        if hello.to != me {
            return Some((0, format!("{name} wanted to reach {}, but {own} is {me}", hello.to)));
        }
        let (is_new, logged) = (self.is_new_elsewhere(caller), self.peers.logs.of(from).0);
        let Some(peer) = self.peers.get_mut(from).filter(|_| !self.cluster.is_removed()) else {
            return Some((0, format!("{name} says that it is {from}, which is no peer of {own}")));
        };
        let (known, theirs) = (self.members.address(from), hello.incarnation);
        let taken = format!("{name} says that it is {from}, but {own} has that member at {known}");
        if peer.callers.is_duplicate(theirs) {
            let address = known.to_string();
            self.links
                .send(link, &Frame::Duplicate { incarnation: theirs, address: address.as_bytes() });
            return Some((0, format!("{taken}, and it is another process: this one is a copy")));
        }
        let is_elsewhere = greeting.address.as_ref().is_some_and(|address| address != known);
        let seen = peer.stream.cursor.incarnation.max(logged);
        if is_elsewhere || theirs >= seen {
            peer.callers.on_hello(clock::millis(now.mono), theirs);
        }
        // A link that was being dialed when the configuration brought back an earlier address leads to the caller
        // itself.
        let is_other = peer.stream.peer_incarnation != theirs;
        let is_vacant = peer.callers.is_address_vacant() || flawed(Flaw::TakesCloneForMove);
        if is_elsewhere && (is_new || (is_other && (peer.links.is_live() || !is_vacant))) {
            return Some((0, taken));
        }
        (theirs < seen)
            .then(|| (seen, format!("{name} is of incarnation {theirs}, {own} has seen {seen}")))
    }

    /// Whether the caller has a new directory, and is not at the address of the member that it claims to be. A member
    /// that has lost its disk is listed at its actual address, and so is one that has not moved. Only an existing
    /// directory can move. A directory that has not recovered yet counts as new, but its own configuration shows the
    /// move.
    fn is_new_elsewhere(&self, Caller { hello, greeting, name }: &Caller<'_>) -> bool {
        hello.directory_id != 0
            && greeting.names.contains(name)
            && name != self.members.name(hello.from)
    }

    /// Records the caller's version and address, and sends what it must know of this node before the welcome.
    fn introduce_self(&mut self, now: Now, link: LinkId, caller: &Caller<'_>) {
        let (greeting, from) = (&caller.greeting, caller.hello.from);
        self.on_link_changed(now, from);
        exchange!(self, now).greet_with_horizon(link);
        self.with_cluster(now, |cluster, _, _| {
            cluster.handle_protocol(from, greeting.newest.into())
        });
        if let Some(identity) = self.cluster_identity() {
            self.links.send(link, &Frame::Cluster { identity: identity.to_bits() });
        }
        if greeting.address.as_ref().is_some_and(|address| self.members.set_address(from, address))
        {
            self.actions.push_back(Action::SetMembers);
            self.peers.send_addresses(&self.members);
        }
        if self.strong.all_are_strong() {
            self.links.send(link, &Frame::AllStrong);
        }
        if self.numbering.is_undecided() && self.has_keepalive(from) {
            self.links.send(link, &Frame::Undecided);
        }
        let incarnation = self.replica.incarnation();
        self.directory.introduce(incarnation, |frame| self.links.send(link, frame));
        self.capacity.eviction.current.retract(from);
        if let Some(peer) = self.peers.get_mut(from) {
            peer.stream.epoch = greeting.map.as_ref().map_or(1, |map| map.epoch);
        }
    }

    /// Makes `link` the one on which the caller's stream arrives, and closes the links that it replaces.
    fn admit_caller(&mut self, now: Now, link: LinkId, hello: &Hello<'_>) {
        let Hello { from, incarnation, .. } = *hello;
        let must_resend = self.with_cluster(now, |cluster, _, _| cluster.handle_hello(hello));
        let Some(peer) = self.peers.get_mut(from) else { return };
        peer.forget_acks();
        peer.links.hurry(now.mono);
        let earlier = peer.links.replace_accepted(Some(link));
        // An earlier incarnation of the caller will never answer on the link that this node has dialed.
        let is_live = |link: &LinkId| self.links.peer(*link).is_some_and(PeerLink::is_live);
        let outdated = peer
            .links
            .dialed()
            .filter(|_| peer.stream.peer_incarnation != incarnation)
            .filter(is_live);
        if incarnation > peer.stream.cursor.incarnation || must_resend {
            self.on_restarted(from, incarnation);
        }
        self.replica.watermarks.on_link_lost(from);
        if let Some(earlier) = earlier {
            self.drop_inbound(now, from, earlier);
        }
        if let Some(outdated) = outdated {
            reached(Hook::OutdatedClosed);
            self.close(now, outdated);
            if let Some(peer) = self.peers.get_mut(from) {
                peer.links.hurry(now.mono);
            }
        }
    }

    /// Sends the welcome, which tells the caller where to resume its stream.
    fn send_welcome(&mut self, now: Now, link: LinkId, to: NodeId) {
        let Some(peer) = self.peers.get(to) else { return };
        let welcome = Welcome {
            incarnation: self.replica.incarnation(),
            generation: peer.stream.cursor.generation,
            pos: peer.stream.cursor.pos,
            wall_ms: self.peers.clock.shown_ms(now.mono),
            directory_id: self.cluster.offered_directory_id().unwrap_or(0),
            formed: self.votes(),
            logged: self.peers.logs.of(to),
        };
        self.links.set_side(link, Side::Accepted { from: Some(to), begun: false });
        self.links.send(link, &Frame::Welcome(welcome));
        self.with_cluster(now, |cluster, _, _| cluster.handle_welcome_sent(to));
    }
}

/// On the node that dialed the link.
impl Node {
    pub(crate) fn on_welcome(
        &mut self,
        now: Now,
        link: LinkId,
        to: NodeId,
        welcome: &Welcome,
    ) -> Result<(), Hangup> {
        let incarnation = welcome.incarnation;
        self.on_link_changed(now, to);
        let asked_ms = self.links.peer(link).map_or(0, |open| clock::millis(open.opened_at()));
        self.peers.clock.on_received(now.mono, to, asked_ms, welcome.wall_ms);
        self.peers.get_mut(to).ok_or(Hangup::Unexpected)?.logs.on_welcome();
        if let Some(rollback) = self.cluster.handle_welcome(to, welcome) {
            match rollback {
                Rollback::Clone(evidence) => self.fence_clone(now, &evidence),
                Rollback::Loss => {
                    self.stop_voting(now, NotVoting::Damaged);
                    self.fetch_lost_data(now, false);
                }
            }
            return Ok(());
        }
        let peer = self.peers.get_mut(to).ok_or(Hangup::Unexpected)?;
        let duplicate = peer.on_answered_at_address(asked_ms, incarnation);
        if !peer.is_undecided {
            self.numbering.on_member_decided(peer.all_are_strong);
            self.apply_numbering();
        }
        self.close_all(now, duplicate);
        self.on_welcomed_anew(now, to, incarnation);
        self.directory.on_welcomed(to, incarnation, &self.members);
        let is_resumed = exchange!(self, now).begin_stream(link, to, welcome)?;
        self.with_cluster(now, |cluster, batch, _| {
            cluster.handle_connected(to, incarnation, batch)
        });
        self.quorum.on_live(&mut ctx!(self, now), to, is_resumed);
        // If the peer's hello has not arrived yet, its protocol version is unknown here. The peer will then already
        // know this node's version, and dials the keepalive connection instead.
        if self.has_keepalive(to) {
            self.actions.push_back(Action::DialKeepalive(link, Target::Member(to)));
        }
        Ok(())
    }
}
