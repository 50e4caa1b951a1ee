//! The oracles for what a standby and its source show to those who ask: the status, and a read.

use data::{command::op::Answer, store::strong::Following};

use super::{copies::has_slots, writers::Writer};
use crate::{
    case::Side,
    event_sim::{
        World,
        shards::{connection::Connection, setup::MS},
    },
    oracle::{Failure, Kind},
};

const INTERVAL: u64 = 100 * MS;
/// After this time without a reply, the next node is asked.
const TIMEOUT: u64 = 700 * MS;

#[derive(Default)]
pub(super) struct Visitor {
    due: u64,
    visits: usize,
    /// The connection of the read in progress, and when that is given up.
    reading: Option<(Connection, u64)>,
}

impl Visitor {
    pub(super) fn run(
        &mut self,
        world: &mut World<'_>,
        writer: &Writer<'_>,
    ) -> Result<(), Failure> {
        self.poll_read(world)?;
        if world.now_us() < self.due {
            return Ok(());
        }
        (self.due, self.visits) = (world.now_us() + INTERVAL, self.visits + 1);
        let mut target = world.case.nodes_of(Side::Target);
        let id = target.start + self.visits % world.case.cluster_size();
        if self.reading.is_none()
            && target.all(|id| following(world, id).is_some_and(|it| it.epoch() > 0))
        {
            let connection = Connection::open(world, id, writer.db.number());
            connection.send(world, &format!("GET {}count", writer.tag));
            self.reading = Some((connection, world.now_us() + TIMEOUT));
        }
        check_status(world)
    }

    /// The source has had the counter of each writer since before the target became a standby.
    fn poll_read(&mut self, world: &mut World<'_>) -> Result<(), Failure> {
        let Some((connection, deadline)) = &mut self.reading else { return Ok(()) };
        let answers = connection.poll(world);
        if answers.contains(&Answer::Nil) {
            let detail = format!("n{} answers a read from an incomplete copy", connection.node);
            return Err(Failure::new(Kind::Safety, "incomplete-copy", &detail));
        } else if !answers.is_empty() || world.now_us() >= *deadline {
            connection.reset(world);
            self.reading = None;
        }
        Ok(())
    }
}

fn following<'w>(world: &'w World<'_>, id: usize) -> Option<&'w Following> {
    Some(world.node(id)?.tables().metadata.following())
}

/// A node without a complete copy must name that. So must one that is open beside its open source.
fn check_status(world: &World<'_>) -> Result<(), Failure> {
    // A member that lags may show an earlier state.
    let is_open = |side| {
        let mut nodes = world.case.nodes_of(side).filter(|id| has_slots(world, *id));
        nodes.all(|id| following(world, id).is_some_and(|it| !it.is_on()))
    };
    let are_both_open = is_open(Side::Source) && is_open(Side::Target);
    for id in world.case.nodes_of(Side::Target) {
        let Some((node, own)) = world.node(id).zip(following(world, id)) else { continue };
        let is_partial = own.positions().any(|(_, position)| position.starts_with(b"copy:"));
        let is_empty = own.positions().all(|(stream, _)| stream.starts_with(b"new:"));
        let expected = match own.epoch() {
            1 if own.standby_source().is_some() && (is_partial || is_empty) => "copy_incomplete",
            1 if are_both_open => "former_source",
            _ => continue,
        };
        if !node.problem_names(world.now(id)).iter().any(|name| name.starts_with(expected)) {
            let detail = format!("the status of n{id} lacks {expected}");
            return Err(Failure::new(Kind::Safety, "status", &detail));
        }
    }
    Ok(())
}
