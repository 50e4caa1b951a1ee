//! Borrows the parts of the node that the weaker databases need when there are several shards.

use crate::{
    capacity::Capacity, connections::Connections, peers::Peers, reply_to::ReplyTo, shards::Shards,
};
use base::{limits::RequestLimits, members::Members, rng::Rng, time::Now};
use data::{command::parameters::Settings, store::strong::Tables};
use leaderless::{Quorum, Replica};
use log::GroupCommit;
use strong::Engine;

pub(crate) struct LevelsContext<'a> {
    pub(crate) now: Now,
    pub(crate) replica: &'a mut Replica,
    pub(crate) group_commit: &'a mut GroupCommit,
    pub(crate) tables: &'a Tables,
    pub(crate) peers: &'a Peers,
    pub(crate) rng: &'a mut Rng,
    pub(crate) shards: &'a mut Shards,
    pub(crate) quorum: &'a mut Quorum<ReplyTo>,
    pub(crate) strong: &'a mut Engine,
    pub(crate) clients: &'a mut Connections,
    pub(crate) capacity: &'a mut Capacity,
    pub(crate) members: &'a Members,
    pub(crate) settings: &'a Settings,
    pub(crate) limits: RequestLimits,
    /// Whether the node has reached its limit of operations in progress.
    pub(crate) is_busy: bool,
    pub(crate) stops: bool,
}
