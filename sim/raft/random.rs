//! The random simulation: a period of faults chosen by a seed, and then a period without faults, in which the members
//! must converge.
//!
//! Each seed picks its own cluster size, fault rates and kinds of faults, so that some runs concentrate on one fault.
//! No more disks are lost than the voters can tolerate, except in a disaster.
//!
//! [`run_with_leases`] adds read leases, clocks that run at different rates, and pauses between reading the clock and
//! reading the sockets.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    checker::{Checked, require},
    host::Clock,
    world::{CONFIG, Event, Packet, World},
};
use base::{
    members::{Configuration, Votes},
    record::NodeId,
    rng::Rng,
    time::{Instant, Millis},
};
use raft::{Config, DataLoss, Message, Payload, Record};

/// Duration of the period with faults, in milliseconds. `QUIET_PERIOD_MS` is the time that the members then have to
/// converge.
const FAULT_PERIOD_MS: u64 = 8000;
const QUIET_PERIOD_MS: u64 = 20_000;
/// The leases among which a member chooses at each start.
const LEASES: [Millis; 5] = [Millis(0), Millis(50), Millis(400), Millis(1000), Millis(1000)];

/// Counts of events over all runs, which show that the simulation covers them.
#[derive(Debug, Default)]
pub struct Totals {
    pub commits: u64,
    pub elections: u64,
    pub lost_disks: u64,
    pub snapshots: u64,
    pub configurations: u64,
    pub disasters: u64,
    /// Reads that arrived at a leader with a lease.
    pub leased_reads: u64,
    /// Reads that arrived at a follower with a lease.
    pub granted_reads: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Crash,
    Disaster,
    Doubt,
    Gossip,
    Heal,
    Members,
    Partition,
    Pause,
    Reluctance,
    Revert,
    Stall,
    Stand,
    Tail,
    Transfer,
    Wipe,
}

#[derive(Debug)]
enum Scheduled {
    Arrival(NodeId, Packet),
    Boot,
    Client,
    /// The connections to this member, which has stopped, are closed.
    Closed(NodeId),
    Fault,
    /// A read that has waited in the socket of a paused member.
    Read,
    Timer,
    /// The write with this number is durable.
    Written(u64),
}

/// The simulation's own state for one member.
#[derive(Clone, Copy, Debug, Default)]
struct Machine {
    paused_until: u64,
    /// When the member last read its clock, if it was paused right after that.
    frozen_at: Option<u64>,
    stalled_until: u64,
    writes: u64,
    is_writing: bool,
    timer: Option<u64>,
}

impl Machine {
    const fn is_frozen(&self, now: u64) -> bool {
        self.frozen_at.is_some() && now < self.paused_until
    }
}

struct Simulation<'a> {
    world: World,
    machines: Vec<Machine>,
    /// The rate of each member's clock, in percent.
    rates: Vec<u64>,
    has_leases: bool,
    rng: Rng,
    now: u64,
    serial: u64,
    queue: BTreeMap<(u64, u64), (NodeId, Scheduled)>,
    cut: BTreeSet<(NodeId, NodeId)>,
    faults: Vec<Fault>,
    /// Percentage of the packets that are lost, and (`late`) that may be delayed for long.
    lost: u64,
    late: u64,
    /// The maximum duration of a disk write. The next two fields are the maximum times between two requests and between
    /// two faults.
    disk_ms: u64,
    client_ms: u64,
    fault_ms: u64,
    totals: &'a mut Totals,
}

/// Runs the simulation with one seed, and adds its counts to `totals`.
///
/// # Errors
/// If a property is violated.
pub fn run(seed: u64, totals: &mut Totals) -> Result<(), String> {
    run_to_end(Simulation::new(seed, totals)?)
}

/// Like [`run`], with read leases, and for an odd seed with leases for followers. Each clock is exact, or `drift`
/// percent fast or slow.
///
/// # Errors
/// If a property is violated.
pub fn run_with_leases(seed: u64, drift: u64, totals: &mut Totals) -> Result<(), String> {
    let mut simulation = Simulation::new(seed, totals)?;
    let Simulation { world, rates, rng, faults, .. } = &mut simulation;
    for (host, rate) in world.hosts.iter_mut().zip(rates) {
        host.has_follower_leases = seed % 2 == 1;
        (host.lease, *rate) = (pick(rng, &LEASES), pick(rng, &[100 - drift, 100, 100 + drift]));
    }
    faults.extend([Fault::Partition, Fault::Pause, Fault::Transfer]);
    simulation.has_leases = true;
    run_to_end(simulation)
}

fn run_to_end(mut simulation: Simulation<'_>) -> Result<(), String> {
    while let Some(((at, _), (id, due))) = simulation.queue.pop_first() {
        if at >= FAULT_PERIOD_MS && simulation.now < FAULT_PERIOD_MS {
            simulation.stop_faults();
        }
        simulation.now = at;
        simulation.handle(id, due)?;
        if at > FAULT_PERIOD_MS + 1000 {
            let Some(why) = simulation.world.divergence() else { break };
            if at >= FAULT_PERIOD_MS + QUIET_PERIOD_MS {
                return Err(format!("{why}: {}", simulation.world.states()));
            }
        }
    }
    simulation.totals.commits += simulation.world.checker.commit().0;
    simulation.totals.elections += simulation.world.checker.elections();
    simulation.totals.configurations += simulation
        .world
        .checker
        .configuration()
        .map_or(0, |configuration| u64::from(configuration.epoch) - 1);
    simulation
        .world
        .divergence()
        .map_or(Ok(()), |why| Err(format!("{why}: {}", simulation.world.states())))
}

pub(crate) fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.below(all.len() as u64) as usize]
}

impl<'a> Simulation<'a> {
    fn new(seed: u64, totals: &'a mut Totals) -> Result<Self, String> {
        use Fault::{
            Crash, Doubt, Gossip, Heal, Members, Partition, Pause, Reluctance, Revert, Stall,
            Stand, Tail, Transfer, Wipe,
        };
        let mut rng = Rng::new(seed);
        let all = [
            Crash, Crash, Doubt, Partition, Partition, Pause, Reluctance, Stall, Stand, Stand,
            Tail, Transfer, Wipe,
        ];
        let mut faults: Vec<Fault> =
            (0..pick(&mut rng, &[2, 4, 8])).map(|_| pick(&mut rng, &all)).collect();
        let more = pick(
            &mut rng,
            &[
                &[Heal][..],
                &[Heal, Members, Members, Members, Revert, Gossip],
                &[Heal, Heal, Fault::Disaster],
            ],
        );
        faults.extend(more);
        let voters = pick(&mut rng, &[1, 2, 3, 3, 3, 4, 5]);
        let members = if more.contains(&Members) { (voters + 2).min(5) } else { voters };
        let (window, kept) =
            (pick(&mut rng, &[1, 500, 1 << 20]), pick(&mut rng, &[1, 1000, 1 << 20]));
        let world = World::new((voters, members), Config { window, kept, ..CONFIG }, &mut rng)?;
        let mut simulation = Self {
            machines: vec![Machine::default(); world.hosts.len()],
            rates: vec![100; world.hosts.len()],
            has_leases: false,
            world,
            now: 0,
            serial: 0,
            queue: BTreeMap::new(),
            cut: BTreeSet::new(),
            faults,
            lost: pick(&mut rng, &[0, 2, 15]),
            late: pick(&mut rng, &[0, 3, 20]),
            disk_ms: pick(&mut rng, &[2, 15, 90]),
            client_ms: pick(&mut rng, &[15, 60, 400]),
            fault_ms: pick(&mut rng, &[60, 300, 1200]),
            rng,
            totals,
        };
        simulation.world.ids().for_each(|id| simulation.schedule(0, id, Scheduled::Timer));
        simulation.schedule(100, NodeId(0), Scheduled::Client);
        simulation.schedule(200, NodeId(0), Scheduled::Fault);
        Ok(simulation)
    }

    fn schedule(&mut self, delay: u64, at: NodeId, due: Scheduled) {
        self.serial += 1;
        self.queue.insert((self.now + delay, self.serial), (at, due));
    }

    /// Picks a random member. Half of the time it picks a leader, if there is one.
    fn pick_member(&mut self) -> NodeId {
        let ids: Vec<NodeId> = self.world.ids().collect();
        let leader = ids.iter().find(|id| self.world.hosts[id.index()].raft.leads().is_some());
        let other = pick(&mut self.rng, &ids);
        pick(&mut self.rng, &[other, leader.copied().unwrap_or(other)])
    }

    fn handle(&mut self, at: NodeId, due: Scheduled) -> Checked {
        self.set_clock(at);
        let (host, machine) = (&mut self.world.hosts[at.index()], &mut self.machines[at.index()]);
        match due {
            Scheduled::Boot if !host.is_up => {
                if self.has_leases {
                    host.lease = pick(&mut self.rng, &LEASES);
                }
                self.world.boot(at, &mut self.rng);
            }
            Scheduled::Client | Scheduled::Fault if self.now >= FAULT_PERIOD_MS + 500 => {
                return Ok(());
            }
            Scheduled::Client => {
                let (delay, next) = (1 + self.rng.below(self.client_ms), self.pick_member());
                self.schedule(delay, next, Scheduled::Client);
                if self.machines[at.index()].frozen_at.is_some() {
                    self.schedule(0, at, Scheduled::Read);
                } else if self.world.hosts[at.index()].is_up {
                    let writes = [Event::Write, Event::Forward(next), Event::WriteInPieces];
                    let write = pick(&mut self.rng, &writes);
                    let event = pick(&mut self.rng, &[Event::Read, write]);
                    let (raft, is_read) =
                        (&self.world.hosts[at.index()].raft, event == Event::Read);
                    self.totals.leased_reads += u64::from(is_read && raft.holds_lease());
                    self.totals.granted_reads += u64::from(is_read && raft.holds_follower_lease());
                    self.world.apply(at, event, &mut self.rng)?;
                }
            }
            Scheduled::Fault if self.now >= FAULT_PERIOD_MS => return Ok(()),
            Scheduled::Fault => {
                let (delay, next) = (1 + self.rng.below(self.fault_ms), self.pick_member());
                self.schedule(delay, next, Scheduled::Fault);
                self.inject(at)?;
            }
            _ if !host.is_up => return Ok(()),
            due if machine.paused_until > self.now => {
                let delay = machine.paused_until - self.now;
                self.schedule(delay, at, due);
                return Ok(());
            }
            Scheduled::Arrival(from, packet) => {
                self.world.deliver((from, at), packet, &mut self.rng)?
            }
            Scheduled::Closed(other) => self.world.close(at, other, &mut self.rng),
            Scheduled::Read => host.read(&self.world.checker),
            Scheduled::Written(number) if number == machine.writes => {
                machine.is_writing = false;
                self.totals.snapshots += u64::from(host.on_written(&mut self.rng));
            }
            Scheduled::Boot | Scheduled::Written(_) => {}
            Scheduled::Timer => machine.timer = machine.timer.filter(|timer| *timer > self.now),
        }
        self.end_turn(at)
    }

    /// Sets a member's clock. A member that was paused right after reading it gets the inputs that have waited with the
    /// time before the pause.
    fn set_clock(&mut self, at: NodeId) {
        let (host, machine) = (&mut self.world.hosts[at.index()], &mut self.machines[at.index()]);
        machine.frozen_at.take_if(|_| self.now > machine.paused_until);
        let clock = |ms: u64| Clock(Instant::from_micros(ms * 10 * self.rates[at.index()]));
        let early = machine.frozen_at;
        (host.clock, host.late_clock) =
            (clock(early.unwrap_or(self.now)), early.map(|_| clock(self.now)));
    }

    fn end_turn(&mut self, at: NodeId) -> Checked {
        // Only the end of the pause lets a frozen member continue its turn.
        if self.machines[at.index()].is_frozen(self.now) {
            return Ok(());
        }
        if self.world.hosts[at.index()].is_up {
            self.world.end_turn(at, &mut self.rng)?;
        }
        for ((from, to), packets) in std::mem::take(&mut self.world.links) {
            packets.into_iter().try_for_each(|packet| self.send(from, to, packet))?;
        }
        let (host, machine) = (&self.world.hosts[at.index()], &mut self.machines[at.index()]);
        let next_write = host.raft.next_write().filter(|_| host.writing.is_none());
        let timer = host.raft.next_timer().into_iter().chain(next_write).min();
        let timer = timer
            .map(|timer| (timer.as_micros() / (10 * self.rates[at.index()])).max(self.now + 1));
        let timer = timer.filter(|timer| machine.timer.is_none_or(|set| *timer < set));
        machine.timer = timer.or(machine.timer);
        if let Some(records) = host.writing.as_ref().filter(|_| !machine.is_writing) {
            records
                .iter()
                .try_for_each(|record| round_trip(record, Record::encode, Record::decode))?;
            (machine.is_writing, machine.writes) = (true, machine.writes + 1);
            let delay =
                machine.stalled_until.saturating_sub(self.now) + self.rng.below(self.disk_ms);
            let due = Scheduled::Written(machine.writes);
            self.schedule(delay, at, due);
        }
        timer.into_iter().for_each(|timer| self.schedule(timer - self.now, at, Scheduled::Timer));
        Ok(())
    }

    fn send(&mut self, from: NodeId, to: NodeId, packet: Packet) -> Checked {
        if let Packet::Message(message) = &packet {
            round_trip(message, Message::encode, Message::decode)?;
        }
        if self.cut.contains(&(from, to)) || self.rng.below(100) < self.lost {
            return Ok(());
        }
        for _ in 0..=u64::from(self.rng.below(500) < self.late) {
            let longest = if self.rng.below(100) < self.late { 600 } else { 4 };
            let delay = 1 + self.rng.below(longest);
            self.schedule(delay, to, Scheduled::Arrival(from, packet.clone()));
        }
        Ok(())
    }

    fn inject(&mut self, at: NodeId) -> Checked {
        let (fault, is_up) =
            (pick(&mut self.rng, &self.faults), self.world.hosts[at.index()].is_up);
        let (until, ids) = (self.now + self.rng.below(1000), self.world.ids());
        match fault {
            Fault::Heal => self.reconnect(),
            Fault::Partition => {
                let (side, is_one_way) = (Votes::of_bits(self.rng.bits()), self.rng.below(4) == 0);
                let links = ids.clone().flat_map(|from| ids.clone().map(move |to| (from, to)));
                let is_cut = |(from, to): &(NodeId, NodeId)| {
                    side.contains(*from) != side.contains(*to)
                        && (!is_one_way || side.contains(*from))
                };
                self.cut = links.filter(is_cut).collect();
            }
            _ if !is_up || self.machines[at.index()].is_frozen(self.now) => {}
            Fault::Crash => self.stop(at, Event::Crash)?,
            Fault::Disaster => self.disaster()?,
            Fault::Gossip => {
                let host = &mut self.world.hosts[at.index()];
                self.world
                    .checker
                    .configuration()
                    .into_iter()
                    .for_each(|configuration| host.raft.learn_configuration(configuration));
            }
            Fault::Members => {
                let voters = self.rng.bits();
                if self.is_tolerable(None, Some(Votes::of_bits(voters).among(ids.collect()))) {
                    self.world.apply(at, Event::Members(voters), &mut self.rng)?;
                }
            }
            Fault::Pause if self.has_leases && self.rng.below(2) == 0 => {
                self.end_turn(at)?;
                let (machine, until) =
                    (&mut self.machines[at.index()], until + self.rng.below(1000));
                (machine.frozen_at, machine.paused_until) = (Some(self.now), until);
            }
            Fault::Pause => self.machines[at.index()].paused_until = until,
            Fault::Reluctance => self.world.hosts[at.index()].become_reluctant(),
            Fault::Revert => self.world.apply(at, Event::Revert, &mut self.rng)?,
            Fault::Stall => self.machines[at.index()].stalled_until = until,
            Fault::Stand => self.world.apply(at, Event::Stand, &mut self.rng)?,
            Fault::Doubt | Fault::Tail | Fault::Wipe if !self.is_tolerable(Some(at), None) => {}
            Fault::Doubt => {
                let data_loss = pick(&mut self.rng, &[DataLoss::Tail, DataLoss::Lost]);
                self.world.apply(at, Event::Doubt(data_loss), &mut self.rng)?;
            }
            Fault::Tail | Fault::Wipe => {
                self.totals.lost_disks += 1;
                self.stop(
                    at,
                    if fault == Fault::Tail { Event::Tail } else { Event::Wipe(DataLoss::Lost) },
                )?;
            }
            Fault::Transfer => {
                let (to, host) = (self.pick_member(), &mut self.world.hosts[at.index()]);
                host.raft.transfer(host.clock.0, to);
            }
        }
        Ok(())
    }

    fn stop(&mut self, at: NodeId, how: Event) -> Checked {
        self.world.crash(at, how)?;
        let writes = self.machines[at.index()].writes + 1;
        self.machines[at.index()] = Machine { writes, ..Machine::default() };
        let longest = pick(&mut self.rng, &[10, 10, 1500]);
        let delay = self.rng.below(longest);
        self.schedule(delay, at, Scheduled::Boot);
        if self.rng.below(2) == 0 {
            self.world
                .ids()
                .filter(|id| *id != at)
                .for_each(|id| self.schedule(0, id, Scheduled::Closed(at)));
        }
        Ok(())
    }

    /// Stops all members at once. Either each loses the tail of its log, or some lose their whole disk and an operator
    /// accepts the loss.
    fn disaster(&mut self) -> Checked {
        let has_operator = self.rng.below(2) == 0
            || self.world.hosts.iter().any(|host| host.worst_data_loss() > DataLoss::Tail);
        let wiped = self.pick_member();
        for id in self.world.ids() {
            let is_wiped = has_operator && (id == wiped || self.rng.below(3) == 0);
            self.stop(id, if is_wiped { Event::Wipe(DataLoss::Lost) } else { Event::Tail })?;
            if has_operator {
                self.world.mark(id, DataLoss::Accepted)?;
            }
        }
        // If all disks that knew of the last disaster recovery start are lost, its terms can't be known.
        self.world.forget_terms_above_disks();
        self.world.accept_disaster();
        self.queue.retain(|_, (_, due)| !matches!(due, Scheduled::Arrival(..)));
        self.totals.disasters += 1;
        Ok(())
    }

    /// Returns whether every set of voters that may be in force tolerates the disks lost so far. `also_lost` adds one
    /// more lost disk, and `also_set` one more set of voters.
    fn is_tolerable(&self, also_lost: Option<NodeId>, also_set: Option<Votes>) -> bool {
        let marked = self
            .world
            .hosts
            .iter()
            .filter(|host| host.worst_data_loss() != DataLoss::None)
            .map(|host| host.id);
        let lost: Votes = marked.chain(also_lost).collect();
        let committed = self.world.checker.configuration().unwrap_or(&self.world.first);
        let on_the_way = self.queue.values().flat_map(|(_, due)| configurations_in(due));
        let held = self.world.hosts.iter().map(|host| host.raft.configuration());
        let configurations = held
            .chain(on_the_way)
            .filter(|configuration| configuration.epoch > committed.epoch)
            .chain([committed]);
        let sets = configurations.flat_map(|configuration| {
            [configuration.voters().collect(), configuration.candidates().collect()]
        });
        sets.chain(also_set)
            .all(|set: Votes| set.among(lost).count() <= tolerable_losses(set.count()))
    }

    /// Heals the partitions, and reports new connections to each member, which then assumes that what it sent may be
    /// lost.
    fn reconnect(&mut self) {
        self.cut.clear();
        let ids = self.world.ids();
        for host in &mut self.world.hosts {
            ids.clone().filter(|id| *id != host.id).for_each(|id| host.raft.on_connected(id));
        }
    }

    fn stop_faults(&mut self) {
        (self.lost, self.late, self.disk_ms) = (0, 0, 2);
        self.reconnect();
        // Real nodes send each other the committed configuration on each new connection.
        if let Some(configuration) = self.world.checker.configuration() {
            self.world
                .hosts
                .iter_mut()
                .for_each(|host| host.raft.learn_configuration(configuration));
        }
    }
}

/// Returns how many of the voters may lose their disks: fewer than half, or one of two (L11).
const fn tolerable_losses(voters: usize) -> usize {
    if voters == 2 { 1 } else { voters.saturating_sub(1) / 2 }
}

fn configurations_in(due: &Scheduled) -> impl Iterator<Item = &Configuration> {
    let entries = match due {
        Scheduled::Arrival(
            _,
            Packet::Message(Message { body: raft::Body::Append(append), .. }),
        ) => &append.entries[..],
        _ => &[],
    };
    entries.iter().filter_map(|entry| {
        if let Payload::Configuration(configuration) = &entry.payload {
            Some(&**configuration)
        } else {
            None
        }
    })
}

fn round_trip<T: PartialEq>(
    value: &T,
    encode: fn(&T, &mut Vec<u8>),
    decode: fn(&[u8]) -> Option<T>,
) -> Checked {
    let mut bytes = Vec::new();
    encode(value, &mut bytes);
    require(decode(&bytes).as_ref() == Some(value), "an encoding is not read back")
}
