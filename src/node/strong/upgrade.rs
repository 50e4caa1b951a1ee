//! Compatibility with members and shards that still run protocol 18. The next release can delete this module.
//!
//! Such a node supports neither [`Busy`](crate::Busy) frames nor entries in pieces. It considers a silent leader dead,
//! unless the leader has first sent a *notice* of how long it may be silent. So while such a node is in the cluster,
//! requests have the limits of protocol 18, and a leader sends a notice before every request that could take long. It
//! renews the notice while more such requests arrive, and withdraws it when they stop. The notices of a leader of
//! protocol 18 are honoured.

pub(super) mod notice;
pub(crate) mod requests;

use super::{
    engine::{Engine, Turn},
    message::Message,
};
use base::{
    limits::RequestLimits,
    record::{NodeId, VALUE_SIZE_MAX},
    time::{Instant, Millis},
};
use data::tx::Requests;
use notice::Notice;
use raft::Term;

/// How long a leader may be silent after [`Message::Busy`]. Followers may need as long to apply its changes.
pub(super) const OLD_NOTICE: Millis = Millis(2000);
/// The span of the notice before a script or a transaction, including time to undo it, and before most commands on
/// collections.
const SHORT_NOTICE: Millis = Millis(3000);
/// The span of the notice before one of [`WHOLE_COLLECTIONS`]. No node accepts a longer one.
const LONG_NOTICE: Millis = Millis(260_000);
/// The name prefixes of the commands that protocol 18 lets run for longer than a script.
const WHOLE_COLLECTIONS: [&str; 13] = [
    "georadius",
    "geosearchstore",
    "lpos",
    "lrem",
    "sdiff",
    "sinter",
    "sort",
    "sunion",
    "zdiff",
    "zinter",
    "zrangestore",
    "zremrange",
    "zunion",
];

/// Returns the request limits that apply while any node runs protocol 18.
pub(crate) fn limits_while_mixed(own: RequestLimits) -> RequestLimits {
    RequestLimits {
        value_size_max: own.value_size_max.min(VALUE_SIZE_MAX),
        reply_size_max: own.reply_size_max.min(500 << 20),
        // The largest entry that such a node can put into a checkpoint.
        changes_size_max: own.changes_size_max.min(58 << 20),
        time_max: own.time_max.min(Millis(1800)),
    }
}

impl Engine {
    /// Sends, renews or withdraws the notice for the queued requests. Returns false if they must wait until the notice
    /// has been sent.
    #[cold]
    pub(super) fn has_given_notice(&mut self, turn: &Turn<'_>) -> bool {
        let (now, heartbeat) = (turn.now.mono, self.timing.heartbeat);
        let Some(term) = self.raft.leads() else {
            self.work.notice = None;
            return true;
        };
        let own =
            self.sessions.queued().filter_map(|link| self.sessions.get(link)?.batches.front());
        let waiting = own.map(|batch| &batch.requests).chain(self.inbox.requests());
        let needed = waiting.filter_map(span_for).max().filter(|_| turn.is_mixed);
        let fresh = self
            .work
            .notice
            .filter(|notice| notice.term == term && now < notice.sent_at + heartbeat);
        let Some(span) = needed else {
            if fresh.is_none() && self.work.notice.take().is_some() {
                self.announce(term, Millis(0));
            }
            return true;
        };
        let enough = fresh.filter(|notice| notice.span >= span);
        let holds_from = enough.map_or(now + Millis(1), |notice| notice.holds_from);
        if enough.is_none_or(|notice| notice.sent_at + Millis(heartbeat.0 / 2) <= now) {
            self.work.notice = Some(Notice { term, span, sent_at: now, holds_from });
            self.announce(term, span);
        }
        holds_from <= now
    }

    /// Returns when requests can start to run under the notice or, after that, when it is to be withdrawn.
    pub(super) fn notice_due(&self) -> Option<Instant> {
        let Notice { sent_at, holds_from, .. } = self.work.notice?;
        Some(if self.now < holds_from { holds_from } else { sent_at + self.timing.heartbeat })
    }

    /// Takes the span of the notice sent in this turn, for the nodes of other shards.
    pub(crate) const fn take_announced(&mut self) -> Option<Millis> {
        self.work.announced.take()
    }

    /// Handles the leader's notice that it may be silent for `span`. Returns the span that is granted.
    pub(super) fn on_notice(
        &mut self,
        turn: &mut Turn<'_>,
        leader: NodeId,
        span: Millis,
    ) -> Millis {
        let span = span.min(LONG_NOTICE);
        self.raft.expect_at(turn.now.mono + span, leader, turn.rng);
        self.deadlines.expect_progress_at(turn.now.mono + span);
        span
    }

    fn announce(&mut self, term: Term, span: Millis) {
        let notice = Message::Holds { term, span };
        self.raft.followers().for_each(|(member, ..)| self.post.send(member, &notice));
        self.work.announced = Some(span);
    }
}

/// Returns the span of the notice that these requests need, if any.
fn span_for(requests: &Requests) -> Option<Millis> {
    let span = |at| {
        let called = requests.called(at);
        if WHOLE_COLLECTIONS.iter().any(|name| called.name.starts_with(name)) {
            return Some(LONG_NOTICE);
        }
        let may_be_long = called.needs_types || called.runs_script() || called.name == "exec";
        may_be_long.then_some(SHORT_NOTICE)
    };
    (0..requests.len()).filter_map(span).max()
}
