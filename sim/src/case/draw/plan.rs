//! Chooses the faults of a seed.
//!
//! Each seed enables only some classes of faults. In some seeds every fault hits the same node. Faults may overlap.

use super::{
    brief, outages, rolling,
    scenario::{Scenario, hours},
};
use crate::{
    case::{Config, Fault, FaultClass, FaultKind, Port, Way, When},
    chance::Chance,
};
use base::probe::Hook;

/// Hooks that may trigger a fault. At each of them an operation is half done.
const HOOKS: [Hook; 10] = [
    Hook::AckSent,
    Hook::CheckpointBegun,
    Hook::CopyTaken,
    Hook::FrameHeld,
    Hook::OfferSent,
    Hook::ReadHeld,
    Hook::SessionBegun,
    Hook::SessionResumed,
    Hook::TombstoneAssigned,
    Hook::RepairPassCompleted,
];

/// Hooks of the strong databases that may trigger a fault.
const STRONG_HOOKS: [Hook; 17] = [
    Hook::SnapshotInstalled,
    Hook::PreVoteSent,
    Hook::Committed,
    Hook::Committed,
    Hook::Elected,
    Hook::Elected,
    Hook::FollowerRead,
    Hook::SnapshotBegun,
    Hook::Formed,
    Hook::Forwarded,
    Hook::ForwardTaken,
    Hook::InDoubt,
    Hook::Stood,
    Hook::VoteSent,
    Hook::RunAgain,
    Hook::SteppedDown,
    Hook::SnapshotBegun,
];

pub(super) struct Plan {
    classes: Vec<FaultClass>,
    count: u64,
    /// Whether all faults hit the same node.
    one_victim: bool,
    /// Percentage of faults that are triggered by a hook.
    on_hook_percent: u64,
    /// Whether the case has one or two nodes with slow disks, and the power fails just after a node has replied.
    pub(super) alone: bool,
    /// Whether the case has only the faults of [`outages`], with `--fsync everysec`.
    pub(super) outages: bool,
    /// Whether the case has only the faults of a rolling restart.
    pub(super) rolling: bool,
    /// The scenario, if the case has only the faults of one.
    pub(super) scenario: Option<Scenario>,
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Self {
        let mut chance = Chance::new(seed, "faults", 0);
        let crashes = chance.percent(60);
        let lossy = |share| if crashes { share } else { 0 };
        // Most disk faults show only at the next start.
        let disks = crashes && chance.percent(60);
        let disk = |share| if disks { share } else { 0 };
        let mut classes = Vec::new();
        for (class, share) in [
            (FaultClass::Isolation, 50),
            (FaultClass::Partition, 40),
            (FaultClass::OneWay, 25),
            (FaultClass::PowerLoss, lossy(75)),
            (FaultClass::Kill, lossy(60)),
            (FaultClass::Blackout, lossy(10)),
            (FaultClass::SlowDisk, 20),
            (FaultClass::SyncFails, disk(50)),
            (FaultClass::DiskFull, disk(30)),
            (FaultClass::Unreadable, disk(30)),
            (FaultClass::BitRot, disk(25)),
            (FaultClass::Reset, 40),
            (FaultClass::HalfOpen, 25),
            (FaultClass::Pause, 25),
            (FaultClass::SlowLink, 15),
            (FaultClass::SlowReader, 15),
            (FaultClass::ClockJump, 20),
        ] {
            if chance.percent(share) {
                classes.push(class);
            }
        }
        for (class, chance_of, share) in [
            (FaultClass::Wipe, "wipes", lossy(15)),
            (FaultClass::ColdRestart, "cold restarts", lossy(5)),
            (FaultClass::MisdirectedWrite, "misdirected writes", lossy(20)),
            (FaultClass::ClocksSet, "clocks set", 8),
            (FaultClass::ShorterLog, "shorter logs", lossy(20)),
            (FaultClass::Stop, "stops", lossy(30)),
            (FaultClass::OldSecret, "old secrets", 8),
            (FaultClass::Shield, "shields", 8),
            (FaultClass::BrokenLinks, "broken links", 10),
            (FaultClass::StalledLinks, "stalled links", 10),
            (FaultClass::ClientPause, "client pauses", 15),
            (FaultClass::Failover, "failovers", 25),
        ] {
            if Chance::new(seed, chance_of, 0).percent(share) {
                classes.push(class);
            }
        }
        let mut on_hook_percent = chance.pick(&[0, 0, 40, 100]);
        let alone = chance.percent(6);
        if alone {
            classes = vec![FaultClass::PowerLoss, FaultClass::Partition];
            on_hook_percent = 100;
        }
        let drawn = chance.pick(&[1, 2, 3, 5, 8]);
        let drawn = if brief::is_drawn(seed) { brief::faults(seed) } else { drawn };
        let count = if classes.is_empty() { 0 } else { drawn };
        let outages = !alone && outages::is_drawn(seed);
        let rolling = !alone && !outages && rolling::is_drawn(seed);
        let scenario = Scenario::draw(seed).filter(|_| !alone && !outages && !rolling);
        if scenario.is_some() || outages || rolling {
            classes = vec![FaultClass::PowerLoss];
        }
        let one_victim = chance.percent(40);
        Self { classes, count, scenario, outages, rolling, one_victim, on_hook_percent, alone }
    }

    /// Returns whether the plan's faults can be added to any case, because they need no special environment.
    pub(super) const fn suits_any_case(&self) -> bool {
        !self.alone && !self.outages && !self.rolling && self.scenario.is_none()
    }

    /// Returns whether the plan's faults can make a process exit.
    pub(super) fn crashes(&self) -> bool {
        let crashes = [
            FaultClass::Blackout,
            FaultClass::ColdRestart,
            FaultClass::Kill,
            // A node that detects a misdirected write exits.
            FaultClass::MisdirectedWrite,
            FaultClass::PowerLoss,
            FaultClass::ShorterLog,
            FaultClass::Stop,
            FaultClass::Wipe,
        ];
        let mut others = [FaultClass::DiskFull, FaultClass::SyncFails].into_iter();
        self.classes.iter().any(|class| crashes.contains(class))
            || others.any(|class| self.classes.contains(&class))
    }

    /// Draws the faults, in order of time. A node that is down can't crash again, but several nodes may be down at
    /// once.
    pub(super) fn faults(&self, seed: u64, config: &Config) -> Vec<Fault> {
        if let Some(scenario) = self.scenario {
            return scenario.faults(seed, config);
        }
        if self.outages {
            return outages::faults(seed, config);
        }
        if self.rolling {
            return rolling::faults(seed, config);
        }
        let mut classes = self.classes.clone();
        classes.retain(|class| config.nodes > 1 || !class.takes_two());
        if classes.is_empty() {
            return Vec::new();
        }
        let mut faults: Vec<Fault> =
            (0..self.count).map(|n| self.fault(seed, n, config, &classes)).collect();
        faults.sort_by_key(|fault| fault.at_ms().unwrap_or(0));
        let mut up_at_ms = vec![0; config.nodes];
        faults.retain(|fault| {
            let Some(at_ms) = fault.at_ms().filter(|_| fault.kind.is_crash()) else {
                return true;
            };
            let crashed = match fault.kind {
                FaultKind::Blackout => (0..config.nodes).collect(),
                other => other.nodes(),
            };
            let up = crashed.iter().all(|node| at_ms > up_at_ms[*node]);
            for node in crashed {
                up_at_ms[node] = up_at_ms[node].max(at_ms + fault.for_ms);
            }
            up
        });
        faults
    }

    fn fault(&self, seed: u64, number: u64, config: &Config, classes: &[FaultClass]) -> Fault {
        let mut chance = Chance::new(seed, "fault", number);
        let nodes = config.nodes as u64;
        let at_ms = chance.between(config.start_ms.max(300), config.span_ms);
        let victim = if self.one_victim { 0 } else { number };
        let a = Chance::new(seed, "victim", victim).below(nodes);
        let b = ((a + chance.between(1, nodes.max(2) - 1)) % nodes) as usize;
        let a = a as usize;
        let for_ms = duration_ms(seed, &mut chance, config);
        let kind = match chance.pick(classes) {
            FaultClass::BitRot => FaultKind::BitRot { node: a, is_scrubbed: number % 2 == 1 },
            FaultClass::Blackout => FaultKind::Blackout,
            FaultClass::BrokenLinks => FaultKind::BrokenLinks { node: a },
            FaultClass::ClientPause => {
                FaultKind::ClientPause { node: a, holds_reads: chance.percent(30) }
            }
            FaultClass::ClockJump => {
                let near_ms = clock_jump(&mut chance, config);
                let mut far = Chance::new(seed, "clock far off", number);
                let by_ms = if far.percent(20) { hours(&mut far) } else { near_ms };
                FaultKind::ClockJump { node: a, by_ms }
            }
            FaultClass::ClocksSet => FaultKind::ClocksSet { by_ms: hours(&mut chance) },
            FaultClass::ColdRestart => FaultKind::ColdRestart { node: a },
            FaultClass::DiskFull => FaultKind::DiskFull { node: a },
            FaultClass::Failover => FaultKind::Failover { node: a, port: Port::Main },
            FaultClass::HalfOpen => FaultKind::HalfOpen { node: a, other: b },
            FaultClass::Isolation => {
                let way = chance.pick(&[Way::Both, Way::Both, Way::In, Way::Out]);
                FaultKind::Isolation { node: a, way }
            }
            FaultClass::Kill => FaultKind::Kill { node: a },
            FaultClass::MisdirectedWrite => {
                let twin = Chance::new(seed, "twin", number).percent(50);
                FaultKind::Misdirected { node: a, twin }
            }
            FaultClass::OldSecret => FaultKind::OldSecret { node: a },
            FaultClass::OneWay if chance.percent(50) => FaultKind::OneWay { from: a, to: b },
            FaultClass::OneWay => FaultKind::OneWay { from: b, to: a },
            FaultClass::Partition => FaultKind::Partition { a, b },
            FaultClass::Pause => FaultKind::Pause { node: a },
            FaultClass::PowerLoss => FaultKind::PowerLoss { node: a },
            FaultClass::Reset => FaultKind::Reset { a, b },
            FaultClass::Shield => FaultKind::Shield { node: a },
            FaultClass::ShorterLog => {
                let cut = Chance::new(seed, "cut", number).percent(50);
                let forgotten = cut && Chance::new(seed, "forgotten", number).percent(70);
                FaultKind::ShorterLog { node: a, cut, forgotten }
            }
            FaultClass::SlowDisk => {
                FaultKind::SlowDisk { node: a, by_ms: chance.pick(&[5, 50, 500, 3000]) }
            }
            FaultClass::SlowLink => FaultKind::SlowLink { a, b, by_ms: chance.between(50, 400) },
            FaultClass::SlowReader => {
                FaultKind::SlowReader { client: chance.below(config.clients as u64) as usize }
            }
            FaultClass::StalledLinks => FaultKind::StalledLinks { node: a },
            FaultClass::Stop => FaultKind::Stop { node: a },
            FaultClass::SyncFails => FaultKind::SyncFails { node: a },
            FaultClass::Unreadable => FaultKind::Unreadable { node: a },
            FaultClass::Wipe => FaultKind::Wipe { node: a },
            other => unreachable!("{other:?} is in no plan"),
        };
        let when = self.when(&mut chance, at_ms, kind, [a, b]);
        Fault { when, for_ms, kind }
    }

    /// Draws the trigger of a fault: the fixed time `at_ms`, or a hook at node `a` or `b`.
    fn when(&self, chance: &mut Chance, at_ms: u64, kind: FaultKind, [a, b]: [usize; 2]) -> When {
        let trigger = chance.percent(self.on_hook_percent);
        if trigger {
            // Data that clients have seen but that is not durable is lost only in a power failure.
            let held = matches!(kind, FaultKind::PowerLoss { .. }) && chance.percent(40);
            let eventual = held || chance.percent(35);
            let hook = match (held, eventual) {
                (true, _) => Hook::ReadHeld,
                (false, true) => chance.pick(&HOOKS),
                (false, false) => chance.pick(&STRONG_HOOKS),
            };
            let hook = hook.name().to_owned();
            // A hook at one node may trigger a fault at another.
            let node = if held || chance.percent(60) { a } else { b };
            When::OnNth { node, hook, nth: chance.pick(&[1, 1, 2, 5, 20]) }
        } else {
            When::At(at_ms)
        }
    }
}

/// Draws a clock jump in milliseconds: either small enough that the clocks still agree, or forward by more than the
/// allowed skew.
fn clock_jump(chance: &mut Chance, config: &Config) -> i64 {
    let skew_max = config.timing.skew_max.0;
    let reach = skew_max.min(4000) / 4;
    let far = skew_max <= 10_000 && chance.percent(50);
    let near = chance.between(0, 2 * reach) as i64 - reach as i64;
    if far { skew_max as i64 + 4000 } else { near }
}

/// Draws the duration of a fault: shorter than the link timeout, somewhat longer, or, except in brief cases, long
/// enough for an outbox to overflow.
fn duration_ms(seed: u64, chance: &mut Chance, config: &Config) -> u64 {
    let silence_ms = config.timing.silence.0;
    match chance.below(if brief::is_drawn(seed) { 4 } else { 5 }) {
        0 => chance.between(20, 500),
        1 => chance.between(500, 1500),
        2 | 3 => silence_ms + chance.between(50, silence_ms),
        4.. => chance.between(2500, 6000),
    }
}
