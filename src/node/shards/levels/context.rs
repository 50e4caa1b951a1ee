//! Borrows the parts of the node that databases 1 and 2 need when there are several shards.

use crate::{
    capacity::Capacity, client::connections::Connections, ctx::Ctx, quorum::Quorum, shards::Shards,
};
use base::members::Members;
use data::command::parameters::Settings;
use strong::Engine;

pub(crate) struct LevelsContext<'a> {
    pub(crate) ctx: Ctx<'a>,
    pub(crate) shards: &'a mut Shards,
    pub(crate) quorum: &'a mut Quorum,
    pub(crate) strong: &'a mut Engine,
    pub(crate) clients: &'a mut Connections,
    pub(crate) capacity: &'a mut Capacity,
    pub(crate) members: &'a Members,
    pub(crate) settings: &'a Settings,
    /// Whether the node has reached its limit of operations in progress.
    pub(crate) is_busy: bool,
    pub(crate) stops: bool,
}
