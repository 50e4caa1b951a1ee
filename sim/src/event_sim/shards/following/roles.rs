//! The oracles for the roles of a standby and its source, and for what a promoted cluster has.
//!
//! They look at the *current* nodes: those that have applied all that any member of their cluster ever has. Such a node
//! has every change that its cluster has acknowledged.

use base::record::Version;
use data::store::strong::Tables;
use raft::Index;

use super::{
    administrator::Administrator,
    copies::{has_slots, owned},
    writers::Writer,
};
use crate::{
    case::Side,
    event_sim::World,
    oracle::{Failure, Kind},
};

#[derive(Default)]
pub(super) struct Roles {
    /// For each cluster, the last entry that a member has applied.
    applied: Vec<Option<Index>>,
    /// For each side, the highest version that it has had while it was open.
    versions: [Option<Version>; 2],
    /// The side whose promotion has succeeded, until that of the other side begins.
    pub(super) promoted: Option<Side>,
    /// Whether a forced promotion has begun, and the source has not been fenced yet.
    pub(super) may_both_be_open: bool,
}

impl Roles {
    /// Must be called after each turn of a node.
    pub(super) fn observe(&mut self, world: &World<'_>) {
        let size = world.case.cluster_size();
        self.applied.resize(world.hosts.len() / size, None);
        for id in 0..world.hosts.len() {
            let Some(node) = world.node(id) else { continue };
            let (applied, tables) = (node.raft_applied().map(|it| it.index), node.tables());
            self.applied[id / size] = self.applied[id / size].max(applied);
            if applied.is_some() && !tables.metadata.following().is_on() && has_slots(world, id) {
                let highest = &mut self.versions[world.case.side_of(id) as usize];
                *highest = Some(tables.version()).max(*highest);
            }
        }
    }

    pub(super) fn check(
        &self,
        world: &World<'_>,
        writers: &[Writer<'_>],
        administrator: &Administrator,
    ) -> Result<(), Failure> {
        // The target is open before it becomes a standby, but has no clients.
        let open_node = |side| {
            self.current(world, side).find(|(_, tables)| {
                let following = tables.metadata.following();
                !following.is_on() && (side == Side::Source || following.epoch() > 0)
            })
        };
        if !self.may_both_be_open
            && let Some((one, _)) = open_node(Side::Target)
            && let Some((other, _)) = open_node(Side::Source)
        {
            return Err(wrong(&format!("both n{one} and n{other} take writes")));
        }
        if let Some(writer) = writers.iter().find(|writer| writer.has_repeated_step()) {
            return Err(wrong(&format!("an acknowledged step of {} has run again", writer.tag)));
        }
        let Some(side) = self.promoted else { return Ok(()) };
        let first_shard = world.case.cluster_of(world.case.nodes_of(side).start);
        for (id, tables) in self.current(world, side) {
            if let Some(source) = tables.metadata.following().source() {
                return Err(wrong(&format!("n{id} was promoted, and follows {source}")));
            }
            owned(writers, tables).try_for_each(|(_, it)| self.check_writes(side, tables, it))?;
            if first_shard.contains(&id)
                && let Some(user) = administrator.lost_change(tables)
            {
                let detail = format!("n{id} was promoted, and lacks the last change of {user}");
                return Err(Failure::new(Kind::Safety, "promoted-users", &detail));
            }
        }
        Ok(())
    }

    /// Whether every node of a side refuses writes.
    pub(super) fn is_closed(world: &World<'_>, side: Side) -> bool {
        let mut nodes = world.case.nodes_of(side).filter(|id| has_slots(world, *id));
        nodes.all(|id| {
            world.node(id).is_some_and(|node| {
                // The tables of a leader also have the changes that are not committed.
                let is_committed = node.raft().leads().is_none()
                    || node.raft_applied() == Some(node.raft().last());
                is_committed && node.tables().metadata.following().is_on()
            })
        })
    }

    fn check_writes(
        &self,
        side: Side,
        tables: &Tables,
        writer: &Writer<'_>,
    ) -> Result<(), Failure> {
        let (step, tag) = (writer.step_before(u64::MAX), &writer.tag);
        if writer.step_in(tables) < step {
            let detail =
                format!("the promoted {side:?} lacks the acknowledged step {step} of {tag}");
            return Err(Failure::new(Kind::Safety, "cut-over", &detail));
        }
        let (own, other) = (writer.version_in(tables), self.versions[side.other() as usize]);
        if writer.acknowledged_by == side && own <= other {
            let detail = format!("{tag} is written with {own:?}, and the other side had {other:?}");
            return Err(Failure::new(Kind::Safety, "promoted-versions", &detail));
        }
        Ok(())
    }

    fn current<'w>(
        &self,
        world: &'w World<'_>,
        side: Side,
    ) -> impl Iterator<Item = (usize, &'w Tables)> {
        world.case.nodes_of(side).filter_map(|id| {
            let (node, last) = (world.node(id)?, self.applied[id / world.case.cluster_size()]?);
            let is_current = node.raft_applied()?.index >= last && has_slots(world, id);
            is_current.then(|| (id, node.tables()))
        })
    }
}

fn wrong(detail: &str) -> Failure {
    Failure::new(Kind::Safety, "promotion", detail)
}
