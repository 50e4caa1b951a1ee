//! The hello of a node that has dialed. One that doesn't fit is refused with a reason that names both nodes,
//! for both log it.

use crate::{
    LinkId, Node,
    driver::Action,
    links::{PeerLink, Side},
    peers::{clock, inbound::Hangup},
    wire::{Frame, Greeting, Hello, PROTOCOL, Welcome},
};
use base::{
    probe::{Hook, reached},
    record::NodeId,
    time::Now,
};

impl Node {
    pub(crate) fn on_hello(
        &mut self,
        now: Now,
        link: LinkId,
        hello: &Hello<'_>,
    ) -> Result<(), Hangup> {
        let greeting = Greeting::decode(hello.protocol, hello.members).ok_or(Hangup::Unexpected)?;
        let listed =
            || greeting.names.get(hello.from.index()).filter(|name| !name.is_empty()).cloned();
        let caller = greeting.address.as_ref().map(ToString::to_string).or_else(listed);
        let caller = caller.as_deref().unwrap_or("the caller").escape_debug().to_string();
        let reason = self.backup_objection(&caller, hello, &greeting);
        if let Some(reason) = reason.or_else(|| self.mismatch(now, &caller, hello, &greeting)) {
            return self.refuse(link, 0, &reason);
        }
        if let (Some(identity), None) = (greeting.provenance.identity, &greeting.map) {
            self.on_cluster(identity.to_bits())?;
        }
        greeting.map.iter().for_each(|map| self.adopt(now, map.clone()));
        if !self.map().is_first() {
            self.say(link, Frame::Map { map: &self.map().encode() });
        }
        if let Some((incarnation, reason)) = self.objection(now, link, &caller, (hello, &greeting))
        {
            return self.refuse(link, incarnation, &reason);
        }
        self.on_link_changed(now, hello.from);
        self.greet_with_horizon(link);
        self.on_protocol(hello.from, greeting.newest.into());
        if let Some(identity) = self.cluster_identity() {
            self.say(link, Frame::Cluster { identity: identity.to_bits() });
        }
        if greeting.address.is_some_and(|address| self.members.set_address(hello.from, &address)) {
            self.actions.push_back(Action::SetMembers);
            self.tell_addresses();
        }
        if let Some(peer) = self.peers.get_mut(hello.from) {
            peer.epoch = greeting.map.map_or(1, |map| map.epoch);
        }
        if self.strong.all_are_strong {
            self.say(link, Frame::AllStrong);
        }
        self.welcome(now, link, hello);
        self.maybe_choose_identity();
        Ok(())
    }

    /// `incarnation` is one that the caller must outlive, or 0.
    fn refuse(&mut self, link: LinkId, incarnation: u64, reason: &str) -> Result<(), Hangup> {
        tracing::warn!("refused a node: {reason}");
        self.say_last(link, Frame::Refuse { incarnation, reason: reason.as_bytes() });
        Ok(())
    }

    /// Why the caller can't be of this cluster, if so.
    fn mismatch(
        &mut self,
        now: Now,
        caller: &str,
        hello: &Hello<'_>,
        greeting: &Greeting,
    ) -> Option<String> {
        let own = self.members.own().name.clone();
        if hello.protocol != PROTOCOL {
            let is_member = hello.cluster == self.members.cluster_id()
                && self.members.peers().any(|id| id == hello.from);
            if is_member && greeting.newest < PROTOCOL {
                self.on_protocol(hello.from, greeting.newest.into());
            }
            return Some(format!(
                "{caller} uses version {} of the protocol between nodes, and {own} uses version {PROTOCOL}; \
                 upgrade the older one",
                greeting.newest
            ));
        }
        let theirs = greeting.provenance.describe(now.wall_ms);
        if hello.cluster != self.members.cluster_id() || hello.slots != self.setup.slots {
            // Nodes that have yet to form a cluster may only have got different lists.
            if hello.formed && greeting.names.contains(&own) {
                self.on_claimed(now, None, caller, &theirs);
            }
            return Some(format!(
                "{caller} was started for cluster {:016x} ({}; {} slots), and {own} for cluster \
                 {:016x} ({}; {} slots); start all nodes with the same list, and later ones with --join",
                hello.cluster,
                greeting.names.join(", ").escape_debug(),
                hello.slots,
                self.members.cluster_id(),
                self.members.names().join(", "),
                self.setup.slots,
            ));
        }
        let (ours, caller_of) = (self.provenance(), (hello.from, &greeting.provenance));
        let by_map = greeting.map.as_ref().is_some_and(|map| self.is_foreign(map));
        if !by_map && !ours.is_foreign(self.members.me(), caller_of) {
            return None;
        }
        self.on_claimed(now, Some(hello.from), caller, &theirs);
        Some(format!(
            "{caller} has the data of {theirs}, and {own} those of {}, at the same addresses; stop the one \
             that is wrong, move its directory aside, and start it with --join",
            ours.describe(now.wall_ms)
        ))
    }

    /// Why a node of this cluster is refused, if it is, after the incarnation that it must outlive.
    fn objection(
        &mut self,
        now: Now,
        link: LinkId,
        caller: &str,
        (hello, greeting): (&Hello<'_>, &Greeting),
    ) -> Option<(u64, String)> {
        let (me, own, from) = (self.members.me(), self.members.own().name.clone(), hello.from);
        // A member that has lost its disk is listed where it is, and so is one that has not moved. Only a
        // directory can move. One that has not recovered yet counts as new, but its own map shows the move.
        let has_moved = greeting.names.iter().all(|name| name != caller);
        let is_new = hello.directory_id != 0 && !has_moved && caller != self.members.name(from);
        if hello.to != me {
            // This node has taken over the address of another member, so the caller may not find it.
            let address = greeting.address.iter().filter(|_| !is_new && !self.is_duplicate(hello));
            address
                .collect::<Vec<_>>()
                .into_iter()
                .for_each(|at| self.handle_address(now, from, at));
            return Some((0, format!("{caller} wanted to reach {}, but {own} is {me}", hello.to)));
        }
        let (is_member, logged) = (!self.is_removed(), self.peers.logs.of(from).0);
        let Some(peer) = self.peers.get_mut(from).filter(|_| is_member) else {
            return Some((
                0,
                format!("{caller} says that it is {from}, which is no peer of {own}"),
            ));
        };
        let (known, theirs) = (self.members.address(from), hello.incarnation);
        let taken =
            format!("{caller} says that it is {from}, but {own} has that member at {known}");
        if peer.callers.is_duplicate(theirs) {
            let address = known.to_string();
            self.say(link, Frame::Duplicate { incarnation: theirs, address: address.as_bytes() });
            return Some((0, format!("{taken}, and it is another process: this one is a copy")));
        }
        let is_elsewhere = greeting.address.as_ref().is_some_and(|address| address != known);
        let seen = peer.cursor.incarnation.max(logged);
        if is_elsewhere || theirs >= seen {
            peer.callers.on_hello(clock::millis(now.mono), theirs);
        }
        // A link that was being dialed when the map brought an earlier address leads to the caller itself.
        let is_other_live = peer.live && peer.peer_incarnation != theirs;
        if is_elsewhere && (is_new || is_other_live) {
            return Some((0, taken));
        }
        (theirs < seen)
            .then(|| (seen, format!("{caller} is of incarnation {theirs}, {own} has seen {seen}")))
    }

    fn is_duplicate(&self, hello: &Hello<'_>) -> bool {
        self.peers
            .iter()
            .any(|peer| peer.id == hello.from && peer.callers.is_duplicate(hello.incarnation))
    }

    /// The process at a member's address has answered. If another one has said hello as that member, it
    /// loses its link, and is told why when it dials again.
    pub(crate) fn on_answered_at_address(
        &mut self,
        now: Now,
        member: NodeId,
        asked_ms: u64,
        incarnation: u64,
    ) {
        let Some(peer) = self.peers.get_mut(member) else { return };
        let duplicate = peer.callers.on_answer(asked_ms, incarnation);
        if let Some(link) = peer.inbound.filter(|_| duplicate == Some(peer.cursor.incarnation)) {
            self.close(now, link);
        }
    }

    fn welcome(&mut self, now: Now, link: LinkId, hello: &Hello<'_>) {
        let Some(peer) = self.peers.get_mut(hello.from) else { return };
        peer.forget_acks();
        self.capacity.eviction.current.retract(hello.from);
        // For a node that recovers, only what a voting peer shows counts. So it has to show all again if
        // it votes since this link opened.
        let anew = hello.formed && !peer.voted && !self.voting.recovery.votes();
        peer.on_formed(hello.directory_id, hello.formed);
        (peer.voted, peer.waits) = (hello.formed, None);
        let restarted = hello.incarnation > peer.cursor.incarnation;
        peer.on_sign_of_life(now);
        if restarted || anew {
            self.on_restarted(hello.from, hello.incarnation);
        }
        self.replica.watermarks.on_link_lost(hello.from);
        let Some(peer) = self.peers.get_mut(hello.from) else { return };
        let older = peer.inbound.replace(link);
        let (generation, pos) = (peer.cursor.generation, peer.cursor.pos);
        // This node's own link may still lead to the peer's earlier incarnation, which never answers.
        let outdated = peer.link().filter(|_| peer.peer_incarnation != hello.incarnation);
        if let Some(older) = older {
            self.on_inbound_gone(now, hello.from);
            self.drop_link(older);
        }
        if let Some(outdated) = outdated
            && self.links.peer(outdated).is_some_and(PeerLink::is_live)
        {
            reached(Hook::OutdatedClosed);
            self.close(now, outdated);
            if let Some(peer) = self.peers.get_mut(hello.from) {
                peer.on_sign_of_life(now);
            }
        }
        if let Some(open) = self.links.peer_mut(link) {
            open.side = Side::Accepted { from: Some(hello.from), begun: false };
        }
        let incarnation = self.replica.incarnation();
        let (directory_id, formed) =
            (self.voting.formation.directory_id_told(), self.voting.recovery.votes());
        let (wall_ms, logged) =
            (self.peers.clock.shown_ms(now.mono), self.peers.logs.of(hello.from));
        let welcome =
            Welcome { incarnation, generation, pos, wall_ms, directory_id, formed, logged };
        self.say(link, Frame::Welcome(welcome));
        let (recovery, mut ctx) = self.recovery(now);
        recovery.tell_known_losses(&mut ctx, hello.from);
    }
}
