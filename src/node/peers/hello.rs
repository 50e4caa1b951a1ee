//! The hello of a node that has dialed. One that doesn't fit is refused with a reason that names both nodes,
//! for both log it.

use crate::{
    node::{
        LinkId, Node,
        driver::Action,
        links::{End, PeerLink, Side},
        peers::inbound::Hangup,
    },
    probe::{Hook, reached},
    proto::peer::{Frame, Greeting, Hello, PROTOCOL, PROTOCOL_OLDEST, PROTOCOL_WITH_MAPS, Welcome},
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
        let mismatch = self.mismatch(&caller, hello, &greeting);
        if mismatch.is_none() {
            greeting.map.iter().for_each(|map| self.adopt(now, map.clone()));
            if !self.map().is_first() {
                self.say(link, Frame::Map { map: &self.map().encode() });
            }
        }
        let objection = || self.objection(&caller, hello, &greeting);
        if let Some((incarnation, reason)) = mismatch.map(|reason| (0, reason)).or_else(objection) {
            tracing::warn!("refused a node: {reason}");
            self.say_last(link, Frame::Refuse { incarnation, reason: reason.as_bytes() });
            return Ok(());
        }
        self.on_protocol(hello.from, greeting.newest.into());
        if greeting.address.is_some_and(|address| self.members.set_address(hello.from, &address)) {
            self.actions.push_back(Action::SetMembers);
        }
        if let Some(peer) = self.peers.get_mut(hello.from) {
            peer.epoch = greeting.map.map_or(1, |map| map.epoch);
        }
        self.welcome(now, link, hello);
        Ok(())
    }

    /// Why the caller can't be of this cluster, if so.
    fn mismatch(&self, caller: &str, hello: &Hello<'_>, greeting: &Greeting) -> Option<String> {
        let (own, is_first) = (&self.members.own().name, self.members.map().is_first());
        if hello.protocol > PROTOCOL_WITH_MAPS
            || greeting.newest < if is_first { PROTOCOL_OLDEST } else { PROTOCOL_WITH_MAPS }
        {
            return Some(format!(
                "{caller} uses version {} of the protocol between nodes, and {own} uses version {PROTOCOL}; \
                 upgrade the older one",
                greeting.newest
            ));
        }
        if hello.cluster != self.members.cluster_id() || hello.slots != self.slots {
            return Some(format!(
                "{caller} was started for cluster {:016x} ({}; {} slots), and {own} for cluster \
                 {:016x} ({}; {} slots); start all nodes with the same list, and later ones with --join",
                hello.cluster,
                greeting.names.join(", ").escape_debug(),
                hello.slots,
                self.members.cluster_id(),
                self.members.names().join(", "),
                self.slots,
            ));
        }
        greeting.map.as_ref().filter(|map| self.is_foreign(map)).map(|_| {
            format!(
                "{caller} and {own} are of two clusters that were founded at the same addresses; start the one \
                 that is wrong with --join and an empty directory"
            )
        })
    }

    /// Why a node of this cluster is refused, if it is, after the incarnation that it must outlive.
    fn objection(
        &self,
        caller: &str,
        hello: &Hello<'_>,
        greeting: &Greeting,
    ) -> Option<(u64, String)> {
        let (me, own, from) = (self.members.me(), &self.members.own().name, hello.from);
        if hello.to != me {
            return Some((0, format!("{caller} wanted to reach {}, but {own} is {me}", hello.to)));
        }
        let Some(peer) = self.peers.iter().find(|peer| peer.id == from && !self.is_removed())
        else {
            return Some((
                0,
                format!("{caller} says that it is {from}, which is no peer of {own}"),
            ));
        };
        // Only a member's directory can move, and only away from where it was.
        let known = self.members.address(from);
        // One that has not recovered yet counts as new, but its own map shows whether it has moved.
        let has_moved = greeting.names.iter().all(|name| name != caller);
        let is_new = hello.directory_id != 0 && !has_moved && caller != self.members.name(from);
        if greeting
            .address
            .as_ref()
            .is_some_and(|address| address != known && (peer.live || is_new))
        {
            return Some((
                0,
                format!("{caller} says that it is {from}, but {own} has that member at {known}"),
            ));
        }
        let (theirs, known) = (hello.incarnation, peer.cursor.incarnation);
        (theirs < known).then(|| {
            (known, format!("{caller} is of incarnation {theirs}, {own} has seen {known}"))
        })
    }

    fn welcome(&mut self, now: Now, link: LinkId, hello: &Hello<'_>) {
        let Some(peer) = self.peers.get_mut(hello.from) else { return };
        peer.forget_acks();
        self.capacity.eviction.current.retract(hello.from);
        // For a node that recovers, only what a voting peer shows counts. So it has to show all again if
        // it votes since this link opened.
        let anew = hello.formed && !peer.voted && !self.paxos.votes();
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
        let peer_logged = peer.logs.theirs;
        // This node's own link may still lead to the peer's earlier incarnation, which never answers.
        let outdated = peer.link().filter(|_| peer.peer_incarnation != hello.incarnation);
        if let Some(older) = older {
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
        if let Some(End::Peer(open)) = self.links.end_mut(link) {
            open.side = Side::Accepted { from: Some(hello.from), begun: false };
        }
        if restarted {
            // It leads nothing any more.
            let (paxos, mut ctx) = self.paxos(now);
            paxos.on_inbound_lost(&mut ctx, hello.from);
        }
        let incarnation = self.replica.incarnation();
        let (directory_id, formed) = (self.formation.directory_id_told(), self.paxos.votes());
        let (wall_ms, logged) = (self.peers.clock.shown_ms(now.mono), peer_logged);
        let welcome =
            Welcome { incarnation, generation, pos, wall_ms, directory_id, formed, logged };
        self.say(link, Frame::Welcome(welcome));
        let (paxos, mut ctx) = self.paxos(now);
        paxos.tell_known_losses(&mut ctx, hello.from);
    }
}
