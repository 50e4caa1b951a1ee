//! One run: the clusters bootstrap, the operator changes the shards while faults occur, and finally all shards must
//! converge and serve requests.

use super::{
    capacity::Quota,
    clients::{Clients, Doors},
    clocks::Clocks,
    connection::Line,
    faults::Faults,
    levels::Scribe,
    members::Steward,
    model::Action,
    net::Net,
    observer::{Moment, Sighting, Watch},
    operator::Operator,
    pubsub::Listeners,
    redirects::Survey,
    requests::Request,
    scans::{self, Archive},
    setup::{Case, Fault, MS},
    users::Warden,
};
use crate::{
    oracle::{Failure, Kind},
    runner::caught,
};
use base::{record::Db, shards::Plan};
use std::collections::BTreeMap;

/// Maximum duration of the main phase. After it the operator sends no command, and no fault starts.
const SPAN_MAX: u64 = 8000 * MS;
/// Timeout for each stage at the end of a run. The shards may wait 10 s for a cluster that is to join.
const PATIENCE: u64 = 15_000 * MS;
/// Interval at which the end of a run checks whether a stage is complete.
const LOOK: u64 = 50 * MS;
/// How long the client for users and scripts (`Warden`) runs at the end.
const CALM_SPAN: u64 = 600 * MS;

#[derive(Clone, Debug, Default)]
pub struct Outcome {
    pub failure: Option<Failure>,
    /// Hash of the run. Two runs of a case have the same hash.
    pub hash: u64,
    pub(super) simulated_ms: u64,
    pub(super) answered: u64,
    pub(super) failed: u64,
    pub(super) listings: u64,
    pub(super) moves: u64,
    /// Counts of the events that occur only in some cases, by description.
    pub(super) seen: BTreeMap<&'static str, u64>,
    /// Number of histories that were too long to check.
    pub(super) undecided: u64,
    pub(super) struck: BTreeMap<Fault, u64>,
    pub(super) aimed: BTreeMap<Moment, u64>,
}

struct World<'a> {
    case: &'a Case,
    net: Net,
    watch: Watch,
    clients: Clients<'a>,
    archive: Archive,
    scribes: [Scribe<'a>; 2],
    warden: Warden<'a>,
    listeners: Listeners<'a>,
    operator: Operator<'a>,
    steward: Steward<'a>,
    quota: Quota<'a>,
    clocks: Clocks,
    faults: Faults<'a>,
    /// The nodes of clusters that are or were shards.
    open: Vec<usize>,
}

/// Runs a case. With `is_loud` it prints its events on stderr.
pub fn run(case: &Case, is_loud: bool) -> Outcome {
    let outcome = caught(|| {
        let mut net = Net::new(case.seed, case.setup, case.pace, is_loud);
        let mut world = World {
            case,
            clocks: Clocks::new(case, &mut net),
            net,
            watch: Watch::new(case.setup),
            clients: Clients::new(case),
            archive: Archive::new(case.seed),
            scribes: [Db::QUORUM, Db::EVENTUAL].map(|db| Scribe::new(case, db)),
            warden: Warden::new(case),
            listeners: Listeners::new(case),
            operator: Operator::new(case),
            steward: Steward::new(case),
            quota: Quota::new(case, scans::slots(case.setup.slots)),
            faults: Faults::new(case),
            open: Vec::from_iter(0..case.setup.nodes),
        };
        let ran = world.begin().and_then(|()| world.work()).and_then(|()| world.end());
        let ran = world.faults.failure.take().map_or(ran, Err);
        world.clients.abandon(world.net.now());
        // Check the history even after a failure: a safety violation may be the reason why the run did not finish.
        let checked = world.clients.history.check(case);
        Outcome {
            undecided: checked.as_ref().copied().unwrap_or_default(),
            failure: checked.and(ran).err(),
            hash: world.net.hash,
            simulated_ms: world.net.now() / MS,
            answered: world.clients.answered,
            failed: world.clients.failed,
            listings: world.archive.done,
            moves: world.watch.moves,
            seen: BTreeMap::from([
                ("agreements in database 2", world.scribes[1].agreed),
                ("checks of users and scripts", world.warden.checked),
                ("full shards", world.quota.times),
                ("invalidations", world.listeners.caches.invalidations),
                ("messages", world.listeners.subscribers.messages),
                ("subscriptions in transactions", world.listeners.subscribers.transactions),
                ("members replaced", world.steward.done),
                ("redirects", world.clients.redirected),
                ("replies in database 1", world.scribes[0].answered),
                ("replies in database 2", world.scribes[1].answered),
            ]),
            struck: world.faults.struck,
            aimed: world.faults.aimed,
        }
    });
    outcome.unwrap_or_else(|failure| Outcome { failure: Some(failure), ..Outcome::default() })
}

macro_rules! doors {
    ($world:ident) => {
        Doors {
            open: &$world.open,
            excused_until: &$world.faults.excused_until,
            calm_from: $world.faults.calm_from(),
            losses: $world.faults.losses,
            power_losses: &$world.faults.power_losses,
            quota: &$world.quota,
            watch: &$world.watch,
        }
    };
}

impl World<'_> {
    /// Waits until the first cluster has bootstrapped, and writes the archive's keys to it.
    fn begin(&mut self) -> Result<(), Failure> {
        self.wait_for("service", |world| {
            let serves = |at: &usize| {
                world.net.cluster.node(*at).is_some_and(|it| it.raft_applied().is_some())
            };
            (!world.open.iter().all(serves)).then(|| "the first cluster does not form".to_owned())
        })?;
        self.run_archive()
    }

    fn work(&mut self) -> Result<(), Failure> {
        let end = self.net.now() + SPAN_MAX;
        while self.net.now() < end && (self.operator.left > 0 || !self.is_at_rest()) {
            let turns = [
                self.clients.next_turn(),
                self.archive.turn,
                self.scribes[0].turn,
                self.scribes[1].turn,
                self.warden.next_turn(),
                self.listeners.turn,
                self.operator.turn,
                self.steward.next_turn(),
                self.quota.next_turn(),
            ];
            self.net.round(turns.into_iter().fold(self.faults.next_turn(), u64::min));
            let now = self.net.now();
            let mut has_faults = false;
            for sighting in self.watch.look(&self.net.cluster)? {
                self.on_sighting(&sighting);
                has_faults |= self.faults.on_sighting(&mut self.net, &sighting);
                self.list_open();
            }
            if has_faults
                | self.faults.strike_blindly(&mut self.net)
                | self.faults.run(&mut self.net)
            {
                self.clients.stir(now, None);
            }
            if let Some(cluster) = self.operator.used_up(now, &self.watch)
                && self.faults.renew(&mut self.net, cluster)
            {
                self.watch.shards[cluster] = None;
                self.list_open();
            }
            self.clocks.run(&mut self.net);
            self.steward.run(&mut self.net, &mut self.faults);
            self.quota.run(&mut self.net, &self.watch)?;
            self.operator.run(&mut self.net, &self.watch, &self.open);
            self.clients.receive(&mut self.net, doors!(self))?;
            self.operator.check_report(&mut self.net, &self.open)?;
            self.clients.send(&mut self.net, doors!(self));
            self.archive.run(&mut self.net, doors!(self))?;
            for scribe in &mut self.scribes {
                scribe.run(&mut self.net, doors!(self))?;
            }
            self.warden.run(&mut self.net, doors!(self))?;
            self.listeners.run(&mut self.net, doors!(self))?;
        }
        Ok(())
    }

    fn on_sighting(&mut self, sighting @ Sighting { moment, leader, slot, .. }: &Sighting) {
        self.net.tell(format_args!("{sighting:?}"));
        let now = self.net.now();
        if moment.is_of_levels() || *moment == Moment::PlanCommitted {
            self.scribes.iter_mut().for_each(|scribe| scribe.stir(now));
        }
        if !moment.is_of_levels() {
            let tag = (0..self.case.used_slots).find(|tag| *slot == Some(self.case.slot_of(*tag)));
            if tag.is_some() || slot.is_none() {
                self.clients.stir(now, tag);
            }
            self.archive.stir(now);
            self.listeners.stir(now);
        }
        self.steward.on_sighting(&mut self.net, &mut self.faults, *leader);
        self.quota.on_sighting(&self.net, &self.watch, *leader);
    }

    fn is_at_rest(&self) -> bool {
        self.watch.plan().is_some_and(|plan| plan.is_stopped) || self.watch.is_balanced()
    }

    fn list_open(&mut self) {
        let is_open = |node: &usize| self.watch.shards[node / self.case.setup.nodes].is_some();
        self.open = (0..self.net.cluster.len()).filter(is_open).collect();
    }

    fn end(&mut self) -> Result<(), Failure> {
        self.net.tell(format_args!("no more faults begin"));
        self.wait_for("workload", |world| {
            (!world.faults.is_over() || !world.quota.is_over()).then(|| "a fault lasts".to_owned())
        })?;
        self.wait_for("completion", |world| world.steward.unfinished())?;
        self.wait_for("service", |world| {
            world.clients.feed(&mut world.net, 0);
            world.clients.unanswered()
        })?;
        self.settle()?;
        self.list_open();
        self.net.tell(format_args!("all nodes must serve"));
        for node in self.open.clone() {
            self.wait_for("service", Self::serving(node))?;
        }
        // Members differ in a value until the slowest clock of their shard says that it has expired.
        let lag = self.case.skew.map_or(0, |skew| skew.within_ms * MS);
        self.wait_longer_for(("service", lag), |world| {
            world.scribes.iter_mut().filter_map(Scribe::finish).last()
        })?;
        self.wait_for("listeners", |world| world.listeners.finish(&mut world.net))?;
        self.archive.read_next();
        self.run_archive()?;
        // A late command of the operator may have changed the plan again.
        self.settle()?;
        self.list_open();
        for node in self.open.clone().into_iter().filter(|_| self.case.setup.has_cluster_ports) {
            self.wait_for("moved", Self::surveyed(node))?;
        }
        self.run_warden()?;
        for node in self.warden.members() {
            self.wait_for("commons", |world| {
                world.warden.audit(&mut world.net, doors!(world), node)
            })?;
        }
        let nodes = (0..self.net.cluster.len()).filter_map(|node| self.net.cluster.node(node));
        nodes.for_each(|node| node.store().strong.check());
        Ok(())
    }

    fn settle(&mut self) -> Result<(), Failure> {
        self.wait_for("convergence", |world| {
            if world.watch.plan().is_some_and(|plan| plan.is_stopped) {
                Line::open(&mut world.net, 0, 0).send(&mut world.net, "SHARDS BALANCE 0");
            }
            world.watch.unsettled(&world.net.cluster)
        })
    }

    /// Returns a stage for `wait_for` in which `node` must write a key of each slot in use. Node 0 must also read all
    /// keys.
    fn serving(node: usize) -> impl FnMut(&mut Self) -> Option<String> {
        let mut failed_before = None;
        move |world| {
            let (clients, tags) = (&mut world.clients, 0..world.case.used_slots);
            if let Some(open) = clients.unanswered() {
                return Some(open);
            } else if failed_before.replace(clients.failed) == Some(clients.failed) {
                return None;
            }
            for db in &world.case.databases {
                let writes = tags.clone().map(|tag| Request::plain(tag, Action::Increment));
                let reads = if node == 0 { clients.readings() } else { Vec::new() };
                clients.ask(&mut world.net, (node, *db), writes.chain(reads).collect());
            }
            Some(format!("n{node} fails requests"))
        }
    }

    /// Returns a stage for `wait_for` in which the cluster port of `node` must redirect clients to the leader of each
    /// slot's owner.
    fn surveyed(node: usize) -> impl FnMut(&mut Self) -> Option<String> {
        let (mut open, mut why) = (None::<Survey>, format!("n{node} does not answer"));
        move |world| {
            let (net, case) = (&mut world.net, world.case);
            if let Some(result) = open.as_mut().and_then(|it| it.poll(net, case, &world.watch)) {
                (why, open) = (result.err()?, None);
            }
            open.get_or_insert_with(|| Survey::begin(net, case, node));
            Some(why.clone())
        }
    }

    /// Runs the client for users and scripts for a while after all faults have stopped having an effect, because only
    /// then must each change be visible at once.
    fn run_warden(&mut self) -> Result<(), Failure> {
        if !self.case.has_scripts || !self.watch.plan().is_some_and(Plan::has_several) {
            return Ok(());
        }
        let begin = self.faults.calm_from().max(self.net.now());
        while self.net.now() < begin + CALM_SPAN {
            if self.net.now() >= begin {
                self.warden.run(&mut self.net, doors!(self))?;
            }
            self.round(self.warden.next_turn().clamp(begin, begin + CALM_SPAN))?;
        }
        Ok(())
    }

    /// Runs until the archive's client has completed its next task.
    fn run_archive(&mut self) -> Result<(), Failure> {
        let (done, end) = (self.archive.done, self.net.now() + PATIENCE);
        while self.archive.done == done {
            if self.net.now() >= end {
                return Err(Failure::new(Kind::Liveness, "service", "the archive is not served"));
            }
            self.archive.run(&mut self.net, doors!(self))?;
            self.round(self.archive.turn)?;
        }
        Ok(())
    }

    /// Runs until `lacking` returns `None`. If that does not happen within `PATIENCE`, `oracle` fails.
    fn wait_for(
        &mut self,
        oracle: &'static str,
        lacking: impl FnMut(&mut Self) -> Option<String>,
    ) -> Result<(), Failure> {
        self.wait_longer_for((oracle, 0), lacking)
    }

    fn wait_longer_for(
        &mut self,
        (oracle, more): (&'static str, u64),
        mut lacking: impl FnMut(&mut Self) -> Option<String>,
    ) -> Result<(), Failure> {
        let (end, waited_ms) = (self.net.now() + PATIENCE + more, (PATIENCE + more) / MS);
        while let Some(detail) = lacking(self) {
            if self.net.now() >= end {
                return Err(Failure::new(Kind::Liveness, oracle, &detail).after(waited_ms));
            }
            let next = self.net.now() + LOOK;
            while self.net.now() < next {
                self.round(next)?;
            }
        }
        Ok(())
    }

    /// Runs one round in which no new fault, command or ordinary client request starts.
    fn round(&mut self, limit: u64) -> Result<(), Failure> {
        self.net.round(limit.min(self.faults.next_frame()));
        for sighting in self.watch.look(&self.net.cluster)? {
            self.net.tell(format_args!("{sighting:?}"));
        }
        self.faults.run(&mut self.net);
        self.steward.run(&mut self.net, &mut self.faults);
        self.quota.run(&mut self.net, &self.watch)?;
        for scribe in &mut self.scribes {
            scribe.look(&mut self.net, doors!(self))?;
        }
        self.listeners.receive(&mut self.net, doors!(self))?;
        self.clients.receive(&mut self.net, doors!(self))
    }
}
