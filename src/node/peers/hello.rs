//! Handles the hello of a node that has dialed this one. An unacceptable hello is refused with a reason that names both
//! nodes, because both log it.

use crate::{
    LinkId,
    ctx::Exchange,
    membership::Membership,
    peers::{clock, hangup::Hangup},
    voting::Voting,
    wire::{Frame, Greeting, Hello, PROTOCOL, PROTOCOL_NEWEST, PROTOCOL_PREVIOUS, Welcome},
};
use base::probe::{Flaw, flawed};
use base::{members::MemberAddress, record::NodeId};
use net::{PeerLink, Side};

/// A node that has sent a hello on a link.
pub(crate) struct Caller<'a> {
    link: LinkId,
    hello: &'a Hello<'a>,
    pub(crate) greeting: Greeting,
    /// The caller's address, escaped for log messages.
    name: String,
}

/// The earlier links with a caller, which are to be closed.
#[derive(Default)]
pub(crate) struct Outdated {
    /// The link that the caller had dialed before.
    pub(crate) inbound: Option<LinkId>,
    /// The link dialed by this node, if it leads to an earlier incarnation of the caller, which will never answer.
    pub(crate) dialed: Option<LinkId>,
}

impl<'a> Caller<'a> {
    pub(crate) fn new(link: LinkId, hello: &'a Hello<'a>) -> Result<Self, Hangup> {
        let greeting = Greeting::decode(hello.protocol, hello.members).ok_or(Hangup::Unexpected)?;
        let listed =
            || greeting.names.get(hello.from.index()).filter(|name| !name.is_empty()).cloned();
        let name = greeting.address.as_ref().map(ToString::to_string).or_else(listed);
        let name = name.as_deref().unwrap_or("the caller").escape_debug().to_string();
        Ok(Self { link, hello, greeting, name })
    }

    /// Refuses the caller if it can't belong to this cluster. Returns whether it was refused.
    pub(crate) fn refuse_stranger(
        &self,
        ctx: &mut Exchange<'_>,
        voting: &Voting,
        membership: &mut Membership,
    ) -> bool {
        let mut reason = None;
        if voting.guards_backup(ctx.peers) {
            reason = ctx.peers.backup_guard.objection(
                ctx.members,
                &self.name,
                self.hello,
                &self.greeting,
            );
        }
        let reason = reason.or_else(|| self.mismatch(ctx, voting, membership));
        reason.map(|reason| self.refuse(ctx, 0, &reason)).is_some()
    }

    /// Refuses a caller from this cluster if it is not the member that it claims to be, or if it meant to reach another
    /// member. Returns whether it was refused.
    pub(crate) fn refuse_member(&self, ctx: &mut Exchange<'_>, is_member: bool) -> bool {
        let objection = self.objection(ctx, is_member);
        objection.map(|(incarnation, reason)| self.refuse(ctx, incarnation, &reason)).is_some()
    }

    /// Returns the caller's address if it meant to reach another member. This node has taken over that member's
    /// address, so the caller may be unable to find the member.
    pub(crate) fn misled_at(&self, ctx: &Exchange<'_>) -> Option<&MemberAddress> {
        let Hello { from, to, incarnation, .. } = *self.hello;
        let is_duplicate =
            || ctx.peers.get(from).is_some_and(|peer| peer.callers.is_duplicate(incarnation));
        let address = self.greeting.address.as_ref();
        address.filter(|_| to != ctx.members.me() && !self.is_new(ctx) && !is_duplicate())
    }

    /// Accepts the caller, whose stream arrives on this link from now on. Returns the earlier links to close.
    pub(crate) fn admit(&self, ctx: &mut Exchange<'_>, voting: &Voting) -> Outdated {
        let Hello { from, incarnation, directory_id, formed, .. } = *self.hello;
        let Some(peer) = ctx.peers.get_mut(from) else { return Outdated::default() };
        peer.epoch = self.greeting.map.as_ref().map_or(1, |map| map.epoch);
        peer.forget_acks();
        // A recovering node counts only the repair passes of voting peers. So a peer that has started to vote since its
        // previous hello must send everything again.
        let anew = formed && !peer.voted && !voting.recovery.votes();
        peer.on_formed(directory_id, formed);
        (peer.voted, peer.waits) = (formed, None);
        peer.on_sign_of_life(ctx.now);
        let inbound = peer.inbound.replace(self.link);
        let is_live = |link: &LinkId| ctx.links.peer(*link).is_some_and(PeerLink::is_live);
        let dialed = peer.link().filter(|_| peer.peer_incarnation != incarnation).filter(is_live);
        if incarnation > peer.cursor.incarnation || anew {
            voting.on_restarted(ctx, from, incarnation);
        }
        ctx.replica.watermarks.on_link_lost(from);
        Outdated { inbound, dialed }
    }

    /// Sends the welcome, which tells the caller where to resume its stream.
    pub(crate) fn welcome(&self, ctx: &mut Exchange<'_>, voting: &Voting) {
        let from = self.hello.from;
        let Some(peer) = ctx.peers.get(from) else { return };
        let welcome = Welcome {
            incarnation: ctx.replica.incarnation(),
            generation: peer.cursor.generation,
            pos: peer.cursor.pos,
            wall_ms: ctx.peers.clock.shown_ms(ctx.now.mono),
            directory_id: voting.formation.directory_id_told(),
            formed: voting.recovery.votes(),
            logged: ctx.peers.logs.of(from),
        };
        ctx.links.set_side(self.link, Side::Accepted { from: Some(from), begun: false });
        ctx.links.send(self.link, &Frame::Welcome(welcome));
        voting.recovery.tell_known_losses(&mut ctx.narrow(), from);
        voting.maybe_choose_identity(ctx);
    }

    /// Sends a refusal. `incarnation` is a number that the caller's incarnation must exceed, or 0.
    fn refuse(&self, ctx: &mut Exchange<'_>, incarnation: u64, reason: &str) {
        tracing::warn!("refused a node: {reason}");
        ctx.links.send_last(self.link, &Frame::Refuse { incarnation, reason: reason.as_bytes() });
    }

    /// Returns why the caller can't belong to this cluster, or `None` if it can.
    fn mismatch(
        &self,
        ctx: &mut Exchange<'_>,
        voting: &Voting,
        membership: &mut Membership,
    ) -> Option<String> {
        let Self { hello, greeting, name: caller, .. } = self;
        let own = ctx.members.own().name.clone();
        if hello.protocol != PROTOCOL || greeting.newest < PROTOCOL_PREVIOUS {
            let is_member = hello.cluster == ctx.members.cluster_id()
                && ctx.members.peers().any(|id| id == hello.from);
            if is_member && greeting.newest < PROTOCOL_PREVIOUS {
                membership.on_protocol(ctx, hello.from, greeting.newest.into());
            }
            return Some(format!(
                "{caller} uses version {} of the protocol between nodes, and {own} uses version \
                 {PROTOCOL_NEWEST}; upgrade the older one",
                greeting.newest
            ));
        }

        if greeting.newest < PROTOCOL_NEWEST && ctx.peers.need_keepalive {
            return Some(format!(
                "{caller} runs a release that can't take the large requests in this cluster's log; upgrade it"
            ));
        }
        let theirs = greeting.provenance.describe(ctx.now.wall_ms);
        if hello.cluster != ctx.members.cluster_id() || hello.slots != ctx.setup.slots {
            // Nodes that have not formed a cluster yet may just have been given different member lists.
            if hello.formed && greeting.names.contains(&own) {
                self.on_claimed(ctx, voting, membership, None);
            }
            return Some(format!(
                "{caller} was started for cluster {:016x} ({}; {} slots), and {own} for cluster \
                 {:016x} ({}; {} slots); start all nodes with the same list, and later ones with --join",
                hello.cluster,
                greeting.names.join(", ").escape_debug(),
                hello.slots,
                ctx.members.cluster_id(),
                ctx.members.names().join(", "),
                ctx.setup.slots,
            ));
        }
        let (ours, caller_of) =
            (voting.provenance(ctx.members, ctx.peers), (hello.from, &greeting.provenance));
        let by_map = greeting
            .map
            .as_ref()
            .is_some_and(|map| membership.is_foreign(map, ctx.members, ctx.peers, voting));
        if !by_map && !ours.is_foreign(ctx.members.me(), caller_of) {
            return None;
        }
        self.on_claimed(ctx, voting, membership, Some(hello.from));
        Some(format!(
            "{caller} has the data of {theirs}, and {own} those of {}, at the same addresses; stop the one \
             that is wrong, move its directory aside, and start it with --join",
            ours.describe(ctx.now.wall_ms)
        ))
    }

    /// Records that the caller's cluster considers this node one of its members.
    fn on_claimed(
        &self,
        ctx: &mut Exchange<'_>,
        voting: &Voting,
        membership: &Membership,
        peer: Option<NodeId>,
    ) {
        let theirs = self.greeting.provenance.describe(ctx.now.wall_ms);
        let ours = || voting.provenance(ctx.members, ctx.peers).describe(ctx.now.wall_ms);
        let ours = voting.formation.has_formed().then(ours);
        ctx.peers.standing.on_claimed(peer, &self.name, &theirs, ours);
        membership.on_standing_changed(ctx, voting);
    }

    /// Returns why a node of this cluster is refused, if it is: the number that its incarnation must exceed (or 0), and
    /// the reason.
    fn objection(&self, ctx: &mut Exchange<'_>, is_member: bool) -> Option<(u64, String)> {
        let Self { hello, greeting, name: caller, .. } = self;
        let (me, own, from) = (ctx.members.me(), ctx.members.own().name.clone(), hello.from);
        if hello.to != me {
            return Some((0, format!("{caller} wanted to reach {}, but {own} is {me}", hello.to)));
        }
        let (is_new, logged) = (self.is_new(ctx), ctx.peers.logs.of(from).0);
        let Some(peer) = ctx.peers.get_mut(from).filter(|_| is_member) else {
            return Some((
                0,
                format!("{caller} says that it is {from}, which is no peer of {own}"),
            ));
        };
        let (known, theirs) = (ctx.members.address(from), hello.incarnation);
        let taken =
            format!("{caller} says that it is {from}, but {own} has that member at {known}");
        if peer.callers.is_duplicate(theirs) {
            let address = known.to_string();
            ctx.links.send(
                self.link,
                &Frame::Duplicate { incarnation: theirs, address: address.as_bytes() },
            );
            return Some((0, format!("{taken}, and it is another process: this one is a copy")));
        }
        let is_elsewhere = greeting.address.as_ref().is_some_and(|address| address != known);
        let seen = peer.cursor.incarnation.max(logged);
        if is_elsewhere || theirs >= seen {
            peer.callers.on_hello(clock::millis(ctx.now.mono), theirs);
        }
        // A link that was being dialed when the configuration brought back an earlier address leads to the caller
        // itself.
        let is_other = peer.peer_incarnation != theirs;
        let is_vacant = peer.callers.is_address_vacant() || flawed(Flaw::TakesCloneForMove);
        if is_elsewhere && (is_new || (is_other && (peer.live || !is_vacant))) {
            return Some((0, taken));
        }
        (theirs < seen)
            .then(|| (seen, format!("{caller} is of incarnation {theirs}, {own} has seen {seen}")))
    }

    /// Whether the caller has a new directory, and is not at the address of the member that it claims to be. A member
    /// that has lost its disk is listed at its actual address, and so is one that has not moved. Only an existing
    /// directory can move. A directory that has not recovered yet counts as new, but its own configuration shows the
    /// move.
    fn is_new(&self, ctx: &Exchange<'_>) -> bool {
        let has_moved = !self.greeting.names.contains(&self.name);
        self.hello.directory_id != 0 && !has_moved && self.name != ctx.members.name(self.hello.from)
    }
}
