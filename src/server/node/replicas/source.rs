//! The parts of a node that its replicas are served from.

use crate::{connections::Connections, monitoring::stats::Stats};
use base::rng::Rng;
use data::{command::parameters::Settings, store::strong::Tables};
use strong::Engine;

pub(crate) struct Source<'a> {
    pub(crate) strong: &'a mut Engine,
    pub(crate) tables: &'a mut Tables,
    pub(crate) table: &'a mut Connections,
    pub(crate) rng: &'a mut Rng,
    pub(crate) settings: &'a Settings,
    pub(crate) stats: &'a mut Stats,
    /// False while the node is leaving or fenced.
    pub(crate) may_serve: bool,
}
