//! The parts of a node that its replicas are served from.

use crate::{connections::Connections, monitoring::stats::Stats, peers::weaker_keys::Answers};
use base::rng::Rng;
use data::{
    command::{parameters::Settings, tuning::Tuning},
    rdb::Receiver,
    store::strong::Tables,
};
use strong::Engine;

pub(crate) struct Source<'a> {
    pub(crate) strong: &'a mut Engine,
    pub(crate) tables: &'a mut Tables,
    pub(crate) table: &'a mut Connections,
    pub(crate) rng: &'a mut Rng,
    pub(crate) settings: &'a Settings,
    pub(crate) tuning: &'a Tuning,
    /// The server that a dump is for, unless its client names another.
    pub(crate) receiver_of_dumps: Receiver,
    pub(crate) stats: &'a mut Stats,
    /// False while the node is leaving or fenced.
    pub(crate) may_serve: bool,
    /// While a dump waits: whether the members, including this node, have keys that it would lack.
    pub(crate) weaker_keys: Option<Answers>,
}
