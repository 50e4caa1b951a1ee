//! A managed Redis as the source of a run, which the tool follows by its keyspace events.
//!
//! A quorate node can't play that part, because its replies may overtake its events. The stand-in is one primary that
//! loses no data, and whose writers run inside it.
//!
//! | module | what it owns |
//! |---|---|
//! | `store` | the keys, the commands on them, and the counters of INFO |
//! | `server` | the connections, the pause, and the commands that are refused |
//! | `writers` | the changes of the keys, and when they stop for a cut-over |
//! | `mirror` | the oracles for C2 and E5 |

mod mirror;
mod server;
mod store;
mod writers;

use super::machine::{Machine, managed_host};
use crate::{
    case::{Managed, SourceFault},
    event_sim::{World, shards::setup::MS},
    oracle::Failure,
};
use mirror::Mirror;
use server::Server;
use writers::Writers;

pub(super) struct ManagedRedis<'a> {
    server: Server<'a>,
    writers: Writers,
    pub(super) mirror: Mirror,
    planned: Vec<&'a SourceFault>,
    can_pause: bool,
}

impl<'a> ManagedRedis<'a> {
    pub(super) fn new(world: &World<'_>, managed: &'a Managed) -> Self {
        let mut server = Server::new(managed, managed_host(world), world.case.seed);
        let mut mirror = Mirror::new(managed);
        let writers = Writers::new(world.case, managed, &mut server.store);
        mirror.on_source(world, &server.store);
        let (planned, can_pause) = (managed.faults.iter().collect(), !managed.refuses("CLIENT"));
        Self { server, writers, mirror, planned, can_pause }
    }

    /// Begins the faults that are due, lets the writers write, and answers the tool.
    pub(super) fn run(
        &mut self,
        world: &mut World<'_>,
        cut_over: &Machine<'_>,
    ) -> Result<(), Failure> {
        let now = world.now_us();
        for fault in self.planned.extract_if(.., |fault| fault.at_ms * MS <= now) {
            world.log(format_args!("the source gets {fault:?}"));
            self.server.begin_fault(world, fault.kind);
        }
        self.writers.listen(now, cut_over, self.mirror.has_opened());
        if !self.server.is_paused(now) {
            self.writers.run(world, &mut self.server.store);
        }
        self.server.run(world)?;
        self.mirror.on_source(world, &self.server.store);
        self.mirror.check(world, self.can_pause || cut_over.has_succeeded)
    }

    /// Makes writes meet the cut-over that begins now.
    pub(super) fn on_cut_over(&mut self, now: u64) {
        self.writers.hurry(now);
    }

    /// Whether a pause keeps the tool from getting its first event until the time `end`. Without one, it claims no age.
    pub(super) fn hides_age_until(&self, end: u64) -> bool {
        self.server.is_paused(end) && self.server.owes_first_event()
    }

    /// Whether a writer has ignored the request to stop.
    pub(super) const fn has_straggled(&self) -> bool {
        self.writers.has_straggled
    }
}
