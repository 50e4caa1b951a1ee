//! Power failures of nodes that sync once a second: one node, some or all lose power and come back one after the other,
//! and sometimes a disk is lost.
//!
//! A node that may have lost data does not vote until it has recovered. If too many nodes have lost data, the contents
//! of all disks are merged. A crash in the middle of either procedure is the hardest case, so some faults are triggered
//! by hooks in them.

use base::probe::Hook;

use super::schedule::Schedule;
use crate::{
    case::{Config, Disks, Fault, FaultKind, Way, When},
    chance::Chance,
};

/// Hooks in the middle of a recovery.
const RECOVERY_HOOKS: [Hook; 6] = [
    Hook::DisasterStartBegun,
    Hook::DisasterStartEnded,
    Hook::Elected,
    Hook::Recovered,
    Hook::RecoveryBegun,
    Hook::RecoveryLearnt,
];

pub(super) fn is_drawn(seed: u64) -> bool {
    Chance::new(seed, "dark", 0).percent(7)
}

pub(super) fn nodes(seed: u64) -> usize {
    Chance::new(seed, "dark", 1).pick(&[1, 2, 2, 3, 3, 3, 3, 3, 4, 5])
}

/// Draws the disk settings, always with `--fsync everysec`.
pub(super) fn disks(seed: u64) -> Disks {
    let mut chance = Chance::new(seed, "dark", 2);
    Disks {
        batch_us: chance.pick(&[(50, 200), (500, 5000)]),
        everysec: true,
        segment_size: chance.pick(&[4000, 64 << 20]),
        has_small_frames: false,
    }
}

pub(super) fn faults(seed: u64, config: &Config) -> Vec<Fault> {
    let mut schedule = Schedule::new(Chance::new(seed, "dark", 3), config);
    schedule.at_ms += schedule.chance.between(0, 1500);
    while schedule.at_ms < config.span_ms {
        match schedule.chance.below(9) {
            0 => schedule.blackout(),
            1 | 2 => schedule.staggered_power_losses(config.nodes),
            3 => schedule.staggered_power_losses(config.nodes / 2 + 1),
            4..=6 => schedule.isolate_survivors(),
            7 => schedule.cold_start(),
            _ => schedule.wipe(),
        }
        let rest = 4 * config.timing.silence.0;
        schedule.at_ms += schedule.chance.between(rest / 2, 2 * rest);
    }
    schedule.finish()
}

impl Schedule<'_> {
    /// Returns `count` random nodes, in random order.
    fn victims(&mut self, count: usize) -> Vec<usize> {
        let mut nodes = self.shuffled();
        nodes.truncate(count);
        nodes
    }

    fn blackout(&mut self) {
        let for_ms = self.chance.between(50, 2000);
        self.add(When::At(self.at_ms), for_ms, FaultKind::Blackout);
        self.at_ms += for_ms;
        self.maybe_crash_during_recovery();
    }

    /// Makes `count` nodes lose power at about the same time, each for a different duration.
    fn staggered_power_losses(&mut self, count: usize) {
        let mut longest = 0;
        for node in self.victims(count) {
            let at_ms = self.at_ms + self.chance.pick(&[0, 0, 5, 100]);
            let for_ms = self.chance.pick(&[50, 300, 1000, 3000]);
            longest = longest.max(for_ms);
            self.add(When::At(at_ms), for_ms, FaultKind::PowerLoss { node });
        }
        self.at_ms += longest;
        self.maybe_crash_during_recovery();
    }

    /// Makes a minority lose power. As soon as that minority is back, as many of the nodes that still have all data are
    /// cut off or killed.
    fn isolate_survivors(&mut self) {
        let nodes = self.config.nodes;
        let few = nodes - (nodes / 2 + 1);
        let victims = self.victims(nodes);
        let for_ms = self.chance.between(20, 150);
        for node in victims.iter().copied().take(few) {
            self.add(When::At(self.at_ms), for_ms, FaultKind::PowerLoss { node });
        }
        let at_ms = self.at_ms + for_ms - self.chance.pick(&[0, 10]);
        let long_ms = self.chance.between(3, 8) * self.config.timing.silence.0;
        for node in victims.into_iter().skip(few).take(few) {
            let kind = match self.chance.below(3) {
                0 => FaultKind::Kill { node },
                _ => FaultKind::Isolation { node, way: Way::Both },
            };
            self.add(When::At(at_ms), long_ms, kind);
        }
        self.at_ms += for_ms + long_ms;
    }

    /// Lets only two nodes have all data, then wipes the disk of one and kills the other. The nodes that still run,
    /// which may lack some data, are restarted with `--cold-start`.
    fn cold_start(&mut self) {
        let mut victims = self.victims(self.config.nodes).into_iter();
        let (Some(first), away) = (victims.next(), victims.next()) else { return };
        let behind: Vec<usize> = victims.collect();
        let (since_ms, long_ms) =
            (2 * self.config.timing.silence.0, self.chance.between(1200, 3000));
        for node in &behind {
            let kind = FaultKind::Isolation { node: *node, way: Way::Both };
            self.add(When::At(self.at_ms), since_ms + long_ms, kind);
        }
        self.at_ms += since_ms + long_ms;
        self.add(When::At(self.at_ms - 20), 20, FaultKind::Wipe { node: first });
        if let Some(node) = away {
            self.add(When::At(self.at_ms), 2 * long_ms, FaultKind::Kill { node });
        }
        let at_ms = self.at_ms + self.chance.between(20, 500);
        for node in behind.into_iter().chain([first]) {
            self.add(When::At(at_ms), 20, FaultKind::ColdRestart { node });
        }
        self.at_ms = at_ms;
    }

    fn wipe(&mut self) {
        for node in self.victims(1) {
            let for_ms = self.chance.between(20, 1000);
            self.add(When::At(self.at_ms), for_ms, FaultKind::Wipe { node });
            self.at_ms += for_ms;
        }
        self.maybe_crash_during_recovery();
    }

    /// Half of the time, adds crashes of up to two nodes in the middle of their recovery.
    fn maybe_crash_during_recovery(&mut self) {
        if self.chance.percent(50) {
            return;
        }
        for node in self.victims(2) {
            let when = self.on(node, &RECOVERY_HOOKS, &[1, 1, 2, 3]);
            let for_ms = self.chance.between(20, 800);
            let kind = match self.chance.below(2) {
                0 => FaultKind::Kill { node },
                _ => FaultKind::PowerLoss { node },
            };
            self.add(when, for_ms, kind);
        }
    }
}
