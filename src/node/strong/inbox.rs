//! A leader's queues for forwarded requests: the requests that wait to be run, and the replies that wait for their
//! commit.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use super::{notes::Tag, session::Patience};
use crate::LinkId;
use base::{
    probe::{Mutant, planted},
    record::NodeId,
};
use data::{acl::User, tx::Requests};
use raft::Index;

/// Maximum bytes of queued requests: four of the largest. Nodes stop reading from their clients long before that.
/// Beyond it, a follower's link is closed and a node of another shard is refused, so that both resend their requests.
const SIZE_MAX: usize = 4 << 30;
/// Maximum number of users whose parsed permissions are cached.
const USERS_MAX: usize = 16;

/// The forwarded requests and pending replies of one term.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Inbox {
    waiting: VecDeque<Forwarded>,
    size: usize,
    /// For each member, the incarnation and number of the last batch that was accepted.
    taken: BTreeMap<NodeId, (u64, u64)>,
    /// Encoded reply messages for lagging members: the entry that must be committed first, the receiver, and the
    /// message.
    replies: VecDeque<(Index, NodeId, Vec<u8>)>,
    users: VecDeque<(Box<[u8]>, Arc<User>)>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Forwarded {
    pub(super) tag: Tag,
    /// Whether the sender can't wait for its own log, and so gets the replies in a message.
    pub(super) is_behind: bool,
    pub(super) requests: Requests,
    /// The timeout state, if the request is a blocking command.
    pub(super) patience: Option<Patience>,
    /// Whether this is a blocking command whose sender's link has closed, and which has not been resent since.
    pub(super) is_suspended: bool,
}

/// A batch of requests that a leader runs together.
#[derive(Clone, Debug, Hash)]
pub(super) enum Job {
    Forwarded(Box<Forwarded>),
    Own(LinkId),
}

/// Identifies a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Owner {
    Member(Tag),
    Own(LinkId),
}

impl Forwarded {
    /// Suspends this request if it is a blocking command from `member`, whose link has closed.
    pub(super) fn on_silenced(&mut self, member: NodeId) {
        self.is_suspended |= self.tag.member == member && self.patience.is_some();
    }
}

impl Job {
    pub(super) fn owner(&self) -> Owner {
        match self {
            Self::Forwarded(forwarded) => Owner::Member(forwarded.tag),
            Self::Own(link) => Owner::Own(*link),
        }
    }
}

impl Inbox {
    /// Whether this batch has not been accepted before: each number is accepted once (L6). A member sends its numbers
    /// in order, and starts from the lowest unanswered one on each new link.
    pub(super) fn is_new(&self, tag: Tag) -> bool {
        let last = self.taken.get(&tag.member).copied().unwrap_or_default();
        (tag.incarnation, tag.number) > last || planted(Mutant::ForwardedTwice)
    }

    /// Queues a new batch and records its number. Returns false if the bytes are not valid requests, or the inbox is
    /// full.
    pub(super) fn take(
        &mut self,
        tag: Tag,
        (is_behind, patience): (bool, Option<Patience>),
        bytes: &[u8],
    ) -> bool {
        if self.is_full() {
            return false;
        }
        self.taken.insert(tag.member, (tag.incarnation, tag.number));
        self.push(tag, (is_behind, patience), bytes)
    }

    pub(super) const fn is_full(&self) -> bool {
        self.size > SIZE_MAX
    }

    /// Queues a batch without recording its number, for requests that are sent only once. Returns false if the bytes
    /// are not valid requests.
    pub(super) fn push(
        &mut self,
        tag: Tag,
        (is_behind, patience): (bool, Option<Patience>),
        bytes: &[u8],
    ) -> bool {
        let requests = Requests::decode(bytes, |permissions| self.user(permissions));
        let Some(mut requests) =
            requests.filter(|requests| patience.is_none() || requests.len() == 1)
        else {
            return false;
        };
        if tag.member == super::shard::GUEST {
            requests.count_subscriptions_as_writes();
        }
        self.size += requests.size();
        self.waiting.push_back(Forwarded {
            tag,
            is_behind,
            requests,
            patience,
            is_suspended: false,
        });
        true
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &Requests> {
        self.waiting.iter().map(|forwarded| &forwarded.requests)
    }

    pub(super) fn find(&mut self, tag: Tag) -> Option<&mut Forwarded> {
        self.waiting.iter_mut().find(|forwarded| forwarded.tag == tag)
    }

    /// Removes a queued batch whose client is gone.
    pub(super) fn remove(&mut self, tag: Tag) {
        let at = self.waiting.iter().position(|forwarded| forwarded.tag == tag);
        self.size -=
            at.and_then(|at| self.waiting.remove(at)).map_or(0, |gone| gone.requests.size());
    }

    pub(super) fn on_silenced(&mut self, member: NodeId) {
        self.waiting.iter_mut().for_each(|forwarded| forwarded.on_silenced(member));
    }

    /// Drops the blocking commands that a member has not resent on its new link.
    pub(super) fn remove_suspended(&mut self, member: NodeId) {
        self.remove_those(|forwarded| forwarded.is_suspended && forwarded.tag.member == member);
    }

    pub(super) fn remove_those(&mut self, is_gone: impl Fn(&Forwarded) -> bool) {
        self.waiting.retain(|forwarded| {
            let is_gone = is_gone(forwarded);
            self.size -= if is_gone { forwarded.requests.size() } else { 0 };
            !is_gone
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn pop(&mut self) -> Option<Forwarded> {
        self.waiting.pop_front().inspect(|forwarded| self.size -= forwarded.requests.size())
    }

    pub(super) fn reply_after(&mut self, index: Index, to: NodeId, message: Vec<u8>) {
        self.replies.push_back((index, to, message));
    }

    /// Returns the next reply message whose entry is committed, with its receiver.
    pub(super) fn poll_reply(&mut self, commit: Index) -> Option<(NodeId, Vec<u8>)> {
        self.replies
            .pop_front_if(|(index, ..)| *index <= commit)
            .map(|(_, to, message)| (to, message))
    }

    fn user(&mut self, permissions: &[u8]) -> Option<Arc<User>> {
        if let Some((_, user)) = self.users.iter().find(|(known, _)| **known == *permissions) {
            return Some(Arc::clone(user));
        }
        let user = Arc::new(User::with_permissions(permissions)?);
        self.users.truncate(USERS_MAX - 1);
        self.users.push_front((permissions.into(), Arc::clone(&user)));
        Some(user)
    }
}
