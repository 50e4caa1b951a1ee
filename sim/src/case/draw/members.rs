//! Draws cases in which the membership changes.
//!
//! An operator gives several commands, often before the previous one has completed. Some cases have no other faults.
//! The others have the faults of an ordinary seed, faults that are aimed at the steps of a change, or both.

use super::{
    absences,
    cluster::{Draft, Faults},
    plan::Plan,
    rolling,
    schedule::Schedule,
};
use crate::{
    case::{
        Case, Command, Config, Dialect, Fault, FaultClass, FaultKind, Op, Step, Way, When,
        Workload, value_of,
    },
    chance::Chance,
    node_config::FIRST_PORT,
};
use base::{probe::Hook, time::Millis};

mod scenarios;

const STEP_HOOKS: [Hook; 5] = [
    Hook::ConfigurationProposed,
    Hook::ConfigurationChosen,
    Hook::ConfigurationChosen,
    Hook::ConfigurationAdopted,
    Hook::ConfigurationJoint,
];

pub(super) fn draw(seed: u64) -> Draft {
    let mut chance = Chance::new(seed, "members", 0);
    let (ordinary, plan) = loop {
        let ordinary = chance.bits();
        let plan = Plan::draw(ordinary);
        if plan.suits_any_case() {
            break (ordinary, plan);
        }
    };
    let has_scenario = chance.percent(30);
    let founders = chance.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 5][if has_scenario { 4 } else { 0 }..]);
    let nodes = (founders + chance.pick(&[1, 2, 2, 3])).clamp(3, 7);
    let has_no_faults = !has_scenario && chance.percent(20);
    let mut config = Config::draw(ordinary, &plan, Some(nodes));
    config.founders = Some(founders);
    config.has_discovery = Chance::new(seed, "discovery", 0).percent(50);
    adapt(&mut config, &mut chance, has_no_faults || has_scenario);
    if has_scenario {
        scenarios::adapt(&mut config);
    }
    let mut changes = Changes::new(seed, &config, founders);
    if has_scenario {
        changes.scenario();
    } else {
        (0..chance.between(1, 4)).for_each(|_| changes.change(has_no_faults));
    }
    let span_ms = changes.schedule.at_ms + config.change_ms();
    let (mut faults, bursts) = (changes.schedule.finish(), changes.bursts);
    config.span_ms = span_ms;
    if !has_no_faults && chance.percent(if has_scenario { 20 } else { 50 }) {
        faults.extend(plan.faults(ordinary, &config));
        faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
    }
    let has_absences =
        !has_no_faults && !has_scenario && absences::add(ordinary, &mut config, &mut faults);
    keep_cuts_detectable(&mut faults);
    let mut workload = Workload::draw(ordinary, &config, &faults);
    if has_absences {
        absences::add_clients(ordinary, &mut config, &mut workload, &faults);
    }
    scenarios::add_bursts(&mut chance, &mut config, &mut workload, &bursts);
    add_steady_clients(&mut chance, &mut config, &mut workload, &faults);
    if chance.percent(40) {
        add_early_client(&mut chance, &mut config, &mut workload, &faults);
    }
    if has_no_faults {
        workload.steps.iter_mut().for_each(|step| step.torn = None);
    }
    let case = Case { workload, ..Case::without_clients(seed, config, faults) };
    let faults = if has_no_faults || has_scenario { Faults::Complete } else { Faults::Open };
    Draft { case, seed: ordinary, faults }
}

impl Config {
    /// Returns roughly how long a membership change takes without faults.
    fn change_ms(&self) -> u64 {
        6 * self.timing.heartbeat.0 + 20 * (self.slowest_ms() + self.disks.batch_us.1 / 2000)
    }
}

fn adapt(config: &mut Config, chance: &mut Chance, sound: bool) {
    if sound || chance.percent(70) {
        config.disks.batch_us = chance.pick(&[(50, 200), (500, 5000)]);
        rolling::make_sound(config, chance);
    }
    // Short reads and writes and many slots are slow to simulate, because each new configuration makes the nodes
    // compare all data again.
    config.chop = config.chop.filter(|chop| chop.whole_percent >= 90);
    config.slots = config.slots.min(16);
    config.core = (0..config.nodes).collect();
    config.limits.outbox_size_max = config.limits.outbox_size_max.max(4 << 10);
    config.timing.heartbeat = Millis(config.timing.silence.0 / chance.pick(&[3, 5]));
    config.timing.repair = Millis(chance.between(2, 12) * config.timing.silence.0);
    config.start_ms = config.start_ms.max(2 * config.join_ms());
}

/// Keeps `ShorterLog` faults from removing synced frames if the case also has a power failure. If the power fails
/// before the next start, no node may remember that the log was longer.
pub(super) fn keep_cuts_detectable(faults: &mut [Fault]) {
    let outages = [FaultClass::Blackout, FaultClass::PowerLoss, FaultClass::Wipe];
    let has_outage = faults.iter().any(|fault| outages.contains(&fault.kind.class()));
    for fault in faults {
        if let FaultKind::ShorterLog { cut, .. } = &mut fault.kind {
            *cut &= !has_outage;
        }
    }
}

/// Adds clients that send requests throughout all membership changes. Many of their keys are written only once or
/// twice, so that no later write hides a lost one.
fn add_steady_clients(
    chance: &mut Chance,
    config: &mut Config,
    workload: &mut Workload,
    faults: &[Fault],
) {
    let (keys, shared) = (chance.pick(&[2, 8, 20]), chance.pick(&[0, 0, 1, 2]));
    for db in chance.pick(&[[0, 0, 1, 2], [shared; 4]]) {
        let client = add_client(config, workload, db);
        for number in 0..chance.between(8, 24) {
            let mut at_ms = chance.between(config.start_ms, config.span_ms);
            let mut nodes = vec![chance.below(config.nodes as u64) as usize];
            let near = faults.get(chance.below(2 * faults.len() as u64 + 1) as usize);
            if let Some((fault, begin_ms)) = near.and_then(|fault| Some((fault, fault.at_ms()?))) {
                at_ms = begin_ms + chance.below(fault.for_ms.min(config.change_ms()) + 1);
                nodes.extend(fault.kind.nodes());
            }
            let key = format!("m{}", chance.below(keys));
            let ops = vec![match chance.below(10) {
                ..5 => Op::Set { key, value: value_of(client, number, 0) },
                5 | 6 => Op::Del { key },
                7.. => Op::Get { key },
            }];
            let node = chance.pick(&nodes);
            let step = Step { at_ms, client, node, fresh: false, ops, db: None, torn: None };
            workload.steps.push(step);
        }
    }
    workload.steps.sort_by_key(|step| step.at_ms);
}

fn add_client(config: &mut Config, workload: &mut Workload, db: u8) -> usize {
    workload.databases.push(db);
    workload.dialects.push(Dialect::Resp);
    config.clients += 1;
    config.clients - 1
}

/// Adds a client that continuously reads its own writes at the first node that joins or leaves.
fn add_early_client(
    chance: &mut Chance,
    config: &mut Config,
    workload: &mut Workload,
    faults: &[Fault],
) {
    let joiner = config.founders.unwrap_or_default();
    let first = faults.iter().find_map(|fault| {
        let FaultKind::Command { command, .. } = fault.kind else { return None };
        let node = match command {
            Command::Remove { node, .. } => node,
            Command::Replace { node, .. } => chance.pick(&[node, joiner]),
            Command::Add { .. } | Command::Stop => joiner,
        };
        Some((node, fault.at_ms()?))
    });
    let Some((node, begin_ms)) = first else { return };
    let client = add_client(config, workload, chance.pick(&[0, 1, 2, 2]));
    for number in 0..40 {
        let key = |number| format!("e{}", number % 10);
        let set = Op::Set { key: key(number + 1), value: value_of(client, number, 0) };
        let ops = vec![Op::Get { key: key(number) }, set];
        let at_ms = begin_ms + config.change_ms() * number / 40;
        workload.steps.push(Step { at_ms, client, node, fresh: false, ops, db: None, torn: None });
    }
    workload.steps.sort_by_key(|step| step.at_ms);
}

/// Builds the membership commands of a case and the faults that go with them.
struct Changes<'a> {
    schedule: Schedule<'a>,
    /// The members, assuming that all commands so far succeed.
    members: Vec<usize>,
    next_id: usize,
    change_ms: u64,
    aimed_percent: u64,
    /// Bursts in which a client writes many keys, as (time, node, database).
    bursts: Vec<(u64, usize, u8)>,
    /// The database of the next burst.
    db: u8,
}

impl<'a> Changes<'a> {
    fn new(seed: u64, config: &'a Config, founders: usize) -> Self {
        let mut schedule = Schedule::new(Chance::new(seed, "members", 1), config);
        let (change_ms, aimed_percent) = (config.change_ms(), schedule.chance.pick(&[0, 50, 70]));
        schedule.at_ms += schedule.chance.below(change_ms);
        let members = (0..founders).collect();
        Self {
            schedule,
            members,
            next_id: founders,
            change_ms,
            aimed_percent,
            bursts: Vec::new(),
            db: 0,
        }
    }

    fn change(&mut self, has_no_faults: bool) {
        let before = self.members.clone();
        match self.schedule.chance.below(if has_no_faults { 8 } else { 13 }) {
            0 | 1 => (0..self.schedule.chance.between(1, 2)).for_each(|_| self.add()),
            2 | 3 if before.len() == 1 => (0..2).for_each(|_| self.add()),
            2 | 3 => (0..self.schedule.chance.between(1, 2)).for_each(|_| self.part(false)),
            4..=6 => (0..self.schedule.chance.between(1, 3)).for_each(|_| self.part(true)),
            7 => {
                self.part(true);
                self.schedule.at_ms += self.schedule.chance.below(self.change_ms);
                self.command(Command::Stop);
                self.members.clone_from(&before);
            }
            8..=10 => self.part_from_dead(),
            11 => {
                let (node, for_ms) = (self.member(), self.duration());
                self.add_fault(for_ms, FaultKind::Move { node });
            }
            _ => self.lose_majority(),
        }
        let involved = [before, self.members.clone()].concat();
        if !has_no_faults && self.schedule.chance.percent(30) {
            self.hold_back(&involved);
        }
        while !has_no_faults && self.schedule.chance.percent(self.aimed_percent) {
            self.aim(&involved);
        }
        let most_ms = self.change_ms * self.schedule.chance.pick(&[1, 2, 2]);
        self.schedule.at_ms += self.schedule.chance.between(most_ms - self.change_ms, most_ms);
    }

    fn member(&mut self) -> usize {
        self.schedule.chance.pick(&self.members)
    }

    /// Draws the duration of a fault: too short to be detected, long enough for an election, or long enough for several
    /// changes.
    fn duration(&mut self) -> u64 {
        let silence_ms = self.schedule.config.timing.silence.0;
        let most_ms = [silence_ms, 3 * silence_ms, 3 * silence_ms + 3 * self.change_ms];
        let most_ms = self.schedule.chance.pick(&most_ms);
        self.schedule.chance.between(most_ms / 8, most_ms)
    }

    fn add_fault(&mut self, for_ms: u64, kind: FaultKind) {
        self.schedule.add(When::At(self.schedule.at_ms), for_ms, kind);
    }

    fn command(&mut self, command: Command) {
        for _ in 0..self.schedule.chance.pick(&[1, 1, 1, 2]) {
            let node = self.member();
            self.add_fault(2 * self.change_ms, FaultKind::Command { node, command });
            self.schedule.at_ms += self.schedule.chance.pick(&[0, 0, self.change_ms / 8]);
        }
    }

    /// Adds the next spare machine to `members` and returns its port, or `None` if none is left. The port may be that
    /// of a former member.
    fn newcomer(&mut self) -> Option<u16> {
        let id = Some(self.next_id).filter(|id| *id < self.schedule.config.nodes)?;
        let former = (0..id).find(|id| !self.members.contains(id));
        let percent = if self.schedule.config.has_discovery { 40 } else { 10 };
        let former = former.filter(|_| self.schedule.chance.percent(percent));
        self.next_id += 1;
        self.members.push(id);
        Some(FIRST_PORT + former.unwrap_or(id) as u16)
    }

    fn add(&mut self) {
        match self.newcomer() {
            Some(port) => self.command(Command::Add { port }),
            None => self.part(false),
        }
    }

    fn part(&mut self, replaces: bool) {
        let nodes = [self.member(), self.member()];
        self.remove(nodes[0].min(nodes[1]), replaces, false);
    }

    fn remove(&mut self, node: usize, replaces: bool, dead: bool) {
        match replaces.then(|| self.newcomer()).flatten() {
            Some(port) => self.command(Command::Replace { node, port, dead }),
            None => self.command(Command::Remove { node, dead }),
        }
        if self.members.len() > 1 {
            self.members.retain(|member| *member != node);
        }
    }

    /// Removes or replaces a member as dead. The member may in fact still run, or come back.
    fn part_from_dead(&mut self) {
        let (node, other) = (self.member(), self.member());
        let silence_ms = self.schedule.config.timing.silence.0;
        let for_ms = 2 * silence_ms + self.change_ms + self.duration();
        if node != other && self.schedule.chance.percent(50) {
            // The member's last writes reach only some of the others.
            self.add_fault(for_ms, FaultKind::OneWay { from: node, to: other });
            self.schedule.at_ms += self.schedule.chance.below(self.change_ms);
        }
        let kind = self.schedule.chance.pick(&[
            FaultKind::Death { node, fatal: false },
            FaultKind::Isolation { node, way: Way::Both },
            FaultKind::Isolation { node, way: Way::Both },
            FaultKind::Kill { node },
            FaultKind::Pause { node },
        ]);
        self.add_fault(for_ms, kind);
        self.schedule.at_ms += silence_ms;
        let replaces = self.schedule.chance.percent(60);
        self.remove(node, replaces, true);
    }

    fn lose_majority(&mut self) {
        for _ in 0..self.members.len().div_ceil(2) {
            let node = self.member();
            self.add_fault(1, FaultKind::Death { node, fatal: true });
        }
    }

    /// Makes some members miss the writes of one `involved` node, from before the latest change until after it.
    fn hold_back(&mut self, involved: &[usize]) {
        let (for_ms, schedule) = (2 * self.change_ms + self.duration(), &mut self.schedule);
        let at_ms = schedule.at_ms.saturating_sub(self.change_ms).max(schedule.config.start_ms);
        let (a, by_ms) = (schedule.chance.pick(involved), schedule.config.timing.silence.0 / 3);
        for b in (0..self.next_id).filter(|b| *b != a) {
            match schedule.chance.below(5) {
                0 | 1 => schedule.add(When::At(at_ms), for_ms, FaultKind::Partition { a, b }),
                2 => schedule.add(When::At(at_ms), for_ms, FaultKind::SlowLink { a, b, by_ms }),
                _ => {}
            }
        }
    }

    /// Adds a fault during the latest change, or at the hook of one of its steps.
    fn aim(&mut self, involved: &[usize]) {
        let (for_ms, schedule) = (self.duration(), &mut self.schedule);
        let (node, other) = (schedule.chance.pick(involved), schedule.chance.pick(involved));
        let (choice, by_ms) = (schedule.chance.below(15), schedule.config.timing.silence.0 / 4);
        let kind = |node| match choice {
            0 | 1 if node != other => FaultKind::Partition { a: node, b: other },
            2 if node != other => FaultKind::OneWay { from: node, to: other },
            3 if node != other => FaultKind::SlowLink { a: node, b: other, by_ms },
            4 => FaultKind::Kill { node },
            5 => FaultKind::PowerLoss { node },
            6 | 7 => FaultKind::Wipe { node },
            8 => FaultKind::Pause { node },
            9 => FaultKind::SlowDisk { node, by_ms: 4 * by_ms },
            10 => FaultKind::Blackout,
            11 => FaultKind::Shield { node },
            _ => FaultKind::Isolation { node, way: Way::Both },
        };
        if schedule.chance.percent(40) {
            let at_ms = schedule.at_ms + schedule.chance.below(2 * self.change_ms);
            let at_ms = at_ms.saturating_sub(self.change_ms).max(schedule.config.start_ms);
            return schedule.add(When::At(at_ms), for_ms, kind(node));
        }
        let (hook, nth) = (schedule.chance.pick(&STEP_HOOKS), schedule.chance.pick(&[1, 1, 2, 3]));
        // Any node may be the coordinator.
        let coordinates = matches!(hook, Hook::ConfigurationProposed | Hook::ConfigurationChosen);
        for node in if coordinates { 0..self.next_id } else { node..node + 1 } {
            let when = When::OnNth { node, hook: hook.name().to_owned(), nth };
            schedule.add(when, for_ms, kind(node));
        }
    }
}
