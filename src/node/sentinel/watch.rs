//! Which member clients are sent to, and what subscribers are told. The cluster port has such a watch too.
//!
//! The leader is named. While there is none, a node that hears a majority names itself, for requests wait there
//! through an election. That is never announced: each node would announce another one, and some clients follow
//! whichever sentinel has spoken last.
//!
//! Without a leader for long, the node counts as cut off. It names nobody, and sends its clients away. That happens
//! before their requests are refused: clients ask a sentinel after a broken connection, but not after an error, and
//! a Celery worker ends at one.

use base::{
    limits::Timing,
    members::{Members, Votes},
    record::NodeId,
    time::{Instant, Millis},
};

/// What a node knows of its cluster at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Outlook {
    /// A member that leads and serves, if this node is that one or has a link to it.
    pub(crate) leader: Option<NodeId>,
    /// Without a leader: whether this node will serve once there is one, and has just heard a majority.
    pub(crate) can_serve: bool,
    /// The other members that it has links to.
    pub(crate) in_reach: Votes,
    pub(crate) term: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The announced leader is lost, or is back.
    Leader {
        member: NodeId,
        is_up: bool,
    },
    /// Another member is lost, or is back.
    Peer {
        member: NodeId,
        is_up: bool,
    },
    Switch {
        from: NodeId,
        to: NodeId,
    },
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Watch {
    me: NodeId,
    /// How long a node may be without a leader, and how often it sends clients away after that.
    patience: Millis,
    interval: Millis,
    pub(crate) outlook: Outlook,
    /// The last leader.
    announced: Option<NodeId>,
    /// A client may have been sent to this node since then. Some stay until they hear of a switch, and would hear
    /// of none if this node failed as a follower.
    has_named_itself: bool,
    is_cut_off: bool,
    /// When clients are sent away next. None while there is a leader.
    due: Option<Instant>,
}

impl Watch {
    pub(crate) fn new(me: NodeId, timing: &Timing) -> Self {
        // A request may have waited already for as long as it takes to notice the loss.
        let noticed_after = timing.silence.0 + 2 * timing.heartbeat.0;
        let patience = Millis(timing.request.0.saturating_sub(noticed_after)).max(timing.silence);
        Self {
            me,
            patience,
            interval: timing.silence,
            outlook: Outlook::default(),
            announced: None,
            has_named_itself: false,
            is_cut_off: false,
            due: None,
        }
    }

    /// Where a client should connect.
    pub(crate) fn named(&self) -> Option<NodeId> {
        let stands_in = self.outlook.can_serve && !self.is_cut_off;
        self.outlook.leader.or_else(|| stands_in.then_some(self.me))
    }

    /// The same, or else the last member that was announced.
    pub(super) fn last_named(&self) -> NodeId {
        self.named().or(self.announced).unwrap_or(self.me)
    }

    pub(crate) fn look(&mut self, now: Instant, outlook: Outlook, members: &Members) -> Vec<Event> {
        self.due = outlook.leader.is_none().then(|| self.due.unwrap_or(now + self.patience));
        let before = std::mem::replace(&mut self.outlook, outlook);
        if before == outlook {
            return Vec::new();
        }
        let peer = |member| {
            let is_up = outlook.in_reach.contains(member);
            (is_up != before.in_reach.contains(member)).then_some(Event::Peer { member, is_up })
        };
        let leader = match (before.leader, outlook.leader) {
            (_, Some(leader)) if before.leader != Some(leader) => Some(self.on_leader(leader)),
            (Some(member), None) => Some(Event::Leader { member, is_up: false }),
            (_, Some(_)) | (None, None) => None,
        };
        members.peers().filter_map(peer).chain(leader).collect()
    }

    fn on_leader(&mut self, to: NodeId) -> Event {
        self.is_cut_off = false;
        let stood_in = std::mem::take(&mut self.has_named_itself) && to != self.me;
        match self.announced.replace(to) {
            Some(from) if from != to => Event::Switch { from, to },
            Some(member) if !stood_in => Event::Leader { member, is_up: true },
            // The first leader after a start is announced too. A subscriber may still use one from before the start.
            Some(_) | None => Event::Switch { from: self.me, to },
        }
    }

    /// A client may have been told who is named.
    pub(super) fn on_asked(&mut self) {
        self.has_named_itself |= self.outlook.leader.is_none() && self.named().is_some();
    }

    /// Whether clients are to be sent away now. They are not while the node starts: errors then say what it waits for.
    pub(crate) fn poll_cut_off(&mut self, now: Instant) -> bool {
        let is_due = self.due.is_some_and(|due| due <= now);
        if is_due {
            (self.is_cut_off, self.due) = (true, Some(now + self.interval));
        }
        is_due && self.sends_away()
    }

    /// A member has been busy until now, and may have held up the election. It gets its full time again.
    pub(crate) fn postpone(&mut self, now: Instant) {
        if !self.is_cut_off {
            self.due = self.due.map(|_| now + self.patience);
        }
    }

    /// Whether this node has lost its leader, and has had none for too long.
    pub(crate) const fn sends_away(&self) -> bool {
        self.is_cut_off && self.announced.is_some()
    }

    pub(crate) const fn next_timer(&self) -> Option<Instant> {
        self.due
    }
}
