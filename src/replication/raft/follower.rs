//! The follower role: it accepts the entries of one leader, and acknowledges those that are durable.

use crate::{
    entry::{DataLoss, Index, Payload, Position},
    local::Local,
    message::{Ack, Append, Body, Fitness, Round},
    timer::Timer,
};
use base::{
    probe::{Mutant, planted},
    record::NodeId,
    time::{Instant, Millis},
};

/// The state of a follower. All of it refers to the leader of the current term.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Follower {
    /// The leader. `None` until its first message arrives, and after it has timed out.
    pub(crate) leader: Option<NodeId>,
    pub(crate) last_received: Timer,
    /// Whether a long turn has postponed the election since the leader was last heard.
    pub(crate) has_postponed: bool,
    repeated: Timer,
    /// The index up to which this log is known to match the leader's.
    matched: Index,
    /// The `commit`, `shared` and `round` fields of the leader's appends: the highest values received.
    commit: Index,
    shared: Index,
    round: Round,
    /// The highest index of the leader's [`Body::Durable`] messages.
    announced: Index,
    /// The last index that was acknowledged.
    acked: Index,
    owes_ack: bool,
    rejected: Option<(Index, Index)>,
    /// The index of the `Payload::Name` entry for this incarnation, whose commit ends its recovery.
    recovery_entry: Option<Index>,
}

impl Follower {
    pub(crate) const fn shared(&self) -> Index {
        self.shared
    }

    pub(crate) const fn matched(&self) -> Index {
        self.matched
    }

    pub(crate) const fn announced(&self) -> Index {
        self.announced
    }

    /// Returns the highest commit index that the leader has sent.
    pub(crate) const fn leader_commit(&self) -> Index {
        self.commit
    }

    /// Records that the leader was alive at `at`. Returns the time from which the election timeout counts.
    pub(crate) fn on_leader_alive(&mut self, at: Instant, leader: NodeId) -> Instant {
        self.has_postponed = false;
        (self.leader, self.last_received) = (Some(leader), Timer(at.max(self.last_received.0)));
        self.last_received.0
    }

    /// Returns whether unanswered read index requests are to be sent again: to a new leader, and then twice in each
    /// `silence`. Each costs the leader a confirmation round, so more would congest a link that is already slow.
    pub(crate) fn poll_repeat(&mut self, now: Instant, silence: Millis) -> bool {
        let is_due = self.leader.is_none() || self.repeated.0 + Millis(silence.0 / 2) <= now;
        self.repeated = if is_due { Timer(now) } else { self.repeated };
        is_due
    }

    pub(crate) const fn owe_ack(&mut self) {
        self.owes_ack = true;
    }

    /// Handles an append. Returns false if its entries contradict committed ones, or those that this leader has sent
    /// before.
    pub(crate) fn on_append(&mut self, local: &mut Local, append: Append) -> bool {
        let Append { previous, entries, commit, shared, round, is_urgent } = append;
        (self.round, self.shared) = (self.round.max(round), shared);
        self.commit = self.commit.max(commit);
        self.owes_ack |= is_urgent;
        if local.fitness == Fitness::Void {
            return true;
        }
        if local.log.is_contradicted_by(previous) {
            return false;
        }
        if !local.log.matches(previous) {
            // The leader's entries before `previous` have no higher term than that one.
            let hint = local.log.last_within(previous.index.previous(), previous.term);
            (self.rejected, self.owes_ack) = (Some((previous.index, hint)), true);
            return previous.index > local.log.commit();
        }
        let mut index = previous.index;
        for entry in entries {
            index = index.next();
            if let Payload::Name { member, incarnation } = entry.payload
                && member == local.me
                && (incarnation == local.incarnation || planted(Mutant::AnyNameEndsRecovery))
            {
                self.recovery_entry.get_or_insert(index);
            }
            if local.log.is_contradicted_by(Position { term: entry.term, index }) {
                return false;
            }
            if index > local.log.base().index
                && local.log.entry(index).is_none_or(|own| own.term != entry.term)
            {
                let before = local.log.position(index.previous());
                if index <= local.log.commit().max(self.matched)
                    || before.is_none_or(|before| before.term > entry.term)
                {
                    return false;
                }
                local.log.truncate(index.previous());
                local.log.push(entry);
            }
        }
        local.update_voters();
        self.matched = self.matched.max(index);
        self.on_commit(local, commit);
        true
    }

    /// Advances the commit index to the leader's `commit`, as far as this log is known to match the leader's.
    pub(crate) fn on_commit(&mut self, local: &mut Local, commit: Index) {
        self.commit = self.commit.max(commit);
        let verified =
            if planted(Mutant::CommitsUnmatched) { local.log.last().index } else { self.matched };
        local.log.commit_to(self.commit.min(verified));
    }

    /// Handles [`Body::Durable`].
    pub(crate) fn on_announced(&mut self, index: Index) {
        self.announced = self.announced.max(index);
    }

    /// Commits the entries that are on both this member's disk and the leader's, without waiting for the leader to
    /// count them (L16).
    fn commit_announced(&self, local: &mut Local) {
        let own =
            if planted(Mutant::CommitsFromMemory) { self.matched } else { local.log.durable() };
        let verified = if planted(Mutant::CommitsAnnouncedUnmatched) { own } else { self.matched };
        if !local.is_recovering() || planted(Mutant::RecoveringCommits) {
            local.log.commit_to(self.announced.min(verified).min(own));
        }
    }

    /// Records that the log was replaced by a snapshot that ends at this index.
    pub(crate) const fn on_installed(&mut self, index: Index) {
        (self.matched, self.rejected, self.owes_ack, self.recovery_entry) =
            (index, None, true, None);
    }

    pub(crate) fn end_turn(&mut self, local: &mut Local) {
        self.commit_announced(local);
        if local.is_recovering()
            && self
                .recovery_entry
                .is_some_and(|recovery_entry| has_recovered(local, recovery_entry))
        {
            end_recovery(local);
            self.owes_ack = true;
        }
        let Some(leader) = self.leader else { return };
        let on_disk = if planted(Mutant::AcksMemory) { self.matched } else { local.log.durable() };
        let durable = self.matched.min(on_disk);
        if std::mem::take(&mut self.owes_ack) || durable > self.acked {
            self.acked = durable;
            let (rejected, data_loss, fitness) =
                (self.rejected.take(), local.promise.data_loss, local.fitness);
            local.send(
                leader,
                Body::Ack(Ack { durable, rejected, round: self.round, data_loss, fitness }),
            );
        }
    }
}

/// Whether the `Payload::Name` entry at index `recovery_entry` is committed and durable on this member, which ends its
/// recovery (L10).
pub(crate) fn has_recovered(local: &Local, recovery_entry: Index) -> bool {
    recovery_entry <= local.log.durable()
        && (recovery_entry <= local.log.commit() || planted(Mutant::RecoversUncommitted))
}

/// Ends this member's recovery. It may have voted in this term and forgotten it, so it votes only from the next term
/// on.
pub(crate) const fn end_recovery(local: &mut Local) {
    local.promise.data_loss = DataLoss::None;
    if local.promise.vote.is_none() {
        local.promise.vote = Some(local.me);
    }
}
