//! Connects the clients that request a leadership transfer, [`crate::failover`] and Raft. This module owns no state.

use crate::{
    Action, LinkId, Node,
    connections::Ticket,
    failover::{Failure, Situation, Step, Target},
};
use base::{
    members::Votes,
    probe::{Mutant, planted},
    record::NodeId,
    time::{Millis, Now},
};

impl Node {
    /// Starts a failover. The client gets its reply when the leadership has moved or the request has failed.
    pub(crate) fn begin_failover(
        &mut self,
        now: Now,
        client: (LinkId, Ticket),
        target: &Target,
        timeout: Option<Millis>,
        is_forced: bool,
    ) {
        let situation = self.situation(now);
        let to = target.member(situation.leader, &self.members, &self.directory);
        let begun = to.and_then(|to| self.failover.begin(Some(client), to, timeout, &situation));
        if begun.is_err() {
            self.reply_to_failover(client, begun);
        } else if is_forced {
            self.failover.force();
        }
    }

    pub(crate) fn abort_failover(&mut self, now: Now, client: (LinkId, Ticket)) {
        let step = self.failover.abort().ok_or(Failure::NothingToAbort);
        let outcome = step.map(|step| self.take_failover_step(now, step));
        self.reply_to_failover(client, outcome);
    }

    pub(crate) fn run_failover(&mut self, now: Now) {
        if let Some(step) = self.failover.poll(&self.situation(now)) {
            self.take_failover_step(now, step);
        }
    }

    /// Hands the leadership to a peer that has just reported its links, if that reaches a member which this node does
    /// not. The difference must last, because the peer needs time to notice that a member has failed.
    pub(crate) fn compare_connectivity(&mut self, now: Now, id: NodeId) {
        let is_better = self.raft().leads().is_some()
            && !self.configuration().is_changing()
            && self
                .peers
                .get(id)
                .is_some_and(|peer| self.peers.is_better_connected(now.mono, peer));
        let Some(peer) = self.peers.get_mut(id) else { return };
        let since = peer.health.better_since.unwrap_or(now.mono);
        peer.health.better_since = is_better.then_some(since);
        if is_better
            && since + self.setup.timing.silence <= now.mono
            && !planted(Mutant::LeadsDespiteBrokenLink)
            && self.strong.hand_over(now.mono, id)
        {
            peer.health.better_since = None;
            tracing::warn!(
                to = self.members.name(id),
                "this node hands over to a member that reaches more members"
            );
        }
    }

    pub(crate) fn situation(&self, now: Now) -> Situation {
        let (leader, me) = (self.raft().leader(), self.members.me());
        let staying: Votes = self.members.configuration().candidates().collect();
        let voting =
            self.peers.voting().without((!self.votes()).then_some(me).into_iter().collect());
        Situation {
            now: now.mono,
            timing: self.setup.timing,
            leader,
            is_served: self.raft().is_serving(),
            resignation: leader.and_then(|id| self.peers.get(id)?.busy(now.mono)?.resign()),
            candidates: voting.among(staying),
            can_elect: self.peers.quorums.is_met(voting) && self.stopping.draining.is_none(),
        }
    }

    fn take_failover_step(&mut self, now: Now, step: Step) {
        match step {
            Step::Ask(to) => self.strong.ask_for_transfer(now.mono, to),
            Step::Depose(leader, resignation) => {
                self.actions.push_back(Action::Interrupt(leader, resignation))
            }
            Step::End(client, outcome) => {
                match outcome {
                    Ok(()) => tracing::info!("a requested failover is complete"),
                    Err(why) => tracing::warn!("a requested failover has ended: {}", why.error()),
                }
                client.into_iter().for_each(|client| self.reply_to_failover(client, outcome));
            }
        }
    }

    fn reply_to_failover(
        &mut self,
        (link, ticket): (LinkId, Ticket),
        outcome: Result<(), Failure>,
    ) {
        self.reply(link, ticket, |reply| match outcome {
            Ok(()) => reply.ok(),
            Err(failure) => reply.error(failure.error()),
        });
    }
}
