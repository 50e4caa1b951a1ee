//! The operator of the final phase, who reads the status of the nodes and does what it advises.
//!
//! Besides the status, the operator knows only which machines are gone for good. Those that are merely down are not its
//! to start: the faults and the core of the case decide that. So if the advice is wrong or missing, the cluster does
//! not recover, and the run fails.

use base::{members::Configuration, record::NodeId};
use node::{Advice, Node, Remedy, own_status};
use raft::Index;

use super::World;
use crate::case::FaultClass;

/// The interval at which the operator reads the status.
const LOOK_US: u64 = 500_000;
/// A loss is accepted only when the status has advised that for this part of the time to settle.
const PATIENCE_PART: u64 = 8;

/// A remedy that gives up writes, and the advice of which it is a part.
struct LossyStep {
    node: usize,
    advice: Advice,
    remedy: Remedy,
}

impl World<'_> {
    /// Reads the status of all members if that is due, and takes a step that it advises.
    pub(super) fn follow_advice(&mut self) {
        let now_us = self.net.now_us;
        if now_us < self.operator.next_look_us {
            return;
        }
        self.operator.next_look_us = now_us + LOOK_US;
        let all = read(self);
        let advises_removal = |remedy: &Remedy| match remedy {
            Remedy::RemoveDead(who) => who.ids.iter().any(|id| is_gone(self, *id)),
            _ => false,
        };
        if now_us >= self.operator.next_removal_us
            && all.iter().flat_map(|(_, advice)| advice.remedies()).any(advises_removal)
            && let Some(configuration) = known_configuration(self).cloned()
        {
            self.operator.next_removal_us = now_us + self.case.config.reconnect_ms() * 1000;
            self.remove_dead(&configuration);
        }
        let steps = all.into_iter().filter_map(|(node, advice)| lossy_step(self, node, advice));
        let mut steps = Vec::from_iter(steps);
        if steps.is_empty() || !may_need_operator(self) {
            self.operator.advised_since_us = None;
            return;
        }
        let operator = &mut self.operator;
        let patience_us = self.case.config.settle_ms() / PATIENCE_PART * 1000;
        if now_us >= *operator.advised_since_us.get_or_insert(now_us) + patience_us {
            let step = steps.swap_remove(
                (self.case.seed as usize % steps.len() + operator.accepted) % steps.len(),
            );
            (operator.advised_since_us, operator.accepted) = (None, operator.accepted + 1);
            accept_loss(self, &step);
        }
    }

    /// Describes the status of all members, for the message of a failure.
    pub(super) fn describe_statuses(&self) -> String {
        read(self).iter().map(|(node, advice)| format!("; n{node} says: {advice}")).collect()
    }
}

/// Returns the newest configuration that a running node has.
fn known_configuration<'w>(world: &'w World<'_>) -> Option<&'w Configuration> {
    let running = (0..world.hosts.len()).filter_map(|id| world.node(id));
    running.map(Node::configuration).max_by_key(|configuration| configuration.epoch)
}

/// Returns the advice of each problem, with the node that has it. The operator asks the nodes in the newest list of
/// members that a running node has.
fn read(world: &World<'_>) -> Vec<(usize, Advice)> {
    let Some(configuration) = known_configuration(world) else { return Vec::new() };
    let ids = configuration.members.iter().map(|member| member.id.index());
    let statuses = ids.filter_map(|id| Some((id, own_status(world.node(id)?, world.now(id)))));
    statuses
        .flat_map(|(id, it)| it.problems.into_iter().map(move |(_, advice)| (id, advice)))
        .collect()
}

/// Whether a machine never runs its member again. A node that has learned of its removal stops at every start, even if
/// no other node knows of that.
fn is_gone(world: &World<'_>, id: NodeId) -> bool {
    let id = id.index();
    let is_removed = world.node(id).is_none_or(Node::is_removed) && !world.membership.is_member(id);
    !world.membership.exists(id) || is_removed
}

/// Returns the remedy of an advice that gives up writes, if it has one whose conditions hold.
fn lossy_step(world: &World<'_>, node: usize, advice: Advice) -> Option<LossyStep> {
    let possible = advice.remedies().iter().filter(|remedy| match remedy {
        Remedy::ColdStart(_) => true,
        Remedy::Rescue { dead } => dead.iter().all(|id| is_gone(world, *id)),
        _ => false,
    });
    let is_second_choice =
        |remedy: &&Remedy| matches!(remedy, Remedy::Rescue { .. }) != world.operator.prefers_rescue;
    let remedy = possible.min_by_key(is_second_choice)?.clone();
    Some(LossyStep { node, advice, remedy })
}

/// Whether the faults can excuse a loss. If not, the advice to accept one is wrong, and the cluster must do without.
fn may_need_operator(world: &World<'_>) -> bool {
    let has_fired = |class: FaultClass| world.fired[class as usize] > 0;
    let is_excused =
        world.lost || has_fired(FaultClass::Death) || has_fired(FaultClass::ColdRestart);
    is_excused && !world.damage.repairs_itself
}

fn accept_loss(world: &mut World<'_>, LossyStep { node, advice, remedy }: &LossyStep) {
    if let Remedy::Rescue { dead } = remedy {
        let ids = Vec::from_iter(dead.iter().map(|id| id.0.to_string())).join(",");
        let ids = if dead.is_empty() { "NONE" } else { &ids };
        world.note_loss(world.damage.is_fatal, 0);
        world.command(*node, format!("MEMBERS RESCUE {ids} ACCEPT-LOSS"), 0);
    } else {
        // An advice may name several members, each with its own reason.
        for remedy in advice.remedies() {
            let Remedy::ColdStart(who) = remedy else { continue };
            for id in who.ids.iter().map(|id| id.index()) {
                if world.node(id).is_some() {
                    world.end_incarnation(id, true);
                    world.start_disaster(id);
                }
            }
        }
    }
    let kept = &mut world.raft_log(*node).last_kept;
    *kept = (*kept).max(advice.last_kept().map(Index));
}
