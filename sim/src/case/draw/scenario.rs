//! Scenarios: faults that belong together. A node does something that others may rely on, and at
//! that moment the nodes that it relies on crash or are cut off.
//!
//! Data on a majority is safe. So a bug that accepts less shows only if the few nodes with the data
//! are gone at the next moment while the others go on. Independent random faults hardly ever do
//! that. Each scenario fixes the course of events; nodes and times are random.

use base::probe::Hook;

use super::schedule::Schedule;
use crate::{
    case::{Config, Disks, Fault, FaultKind, Way, When},
    chance::Chance,
};

/// Hooks after which others may rely on what a node did.
const CLAIM_HOOKS: [Hook; 9] = [
    Hook::Committed,
    Hook::Elected,
    Hook::FollowerRead,
    Hook::FollowerRead,
    Hook::FollowerRead,
    Hook::SnapshotBegun,
    Hook::ForwardTaken,
    Hook::VoteSent,
    Hook::RunAgain,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scenario {
    /// The clock of a node is far ahead while it can't compare it with others, and clients use
    /// WAIT.
    Ahead,
    /// When one node reaches a hook, some nodes crash or are cut off. The kind of fault is drawn for each node.
    Around,
    /// One node is cut off while the others delete keys, and comes back when another node is cut off.
    LaggingDeletes,
    /// The node with the slow clock loses its disk and its clock falls back further, while only one
    /// other node has its data.
    SlowClock,
    /// The followers see their links to the leader close and elect a new leader, while the old one notices nothing.
    Unawares,
    /// All disks are slow, so a leader's changes take long to commit.
    SlowCommits,
    /// The clock of one node is fast, and values expire.
    FastClock,
    /// All nodes but one have slow disks, and lose power just after the remaining node has replied.
    SlowDisks,
    /// Two nodes get writes long before the others, and fail together.
    SlowLinks,
    /// Clients of the quorum database write on one node and read on another, while links fail one
    /// by one.
    LinkFailures,
    /// Nodes are frozen while the others keep running, and then resume as if no time had passed.
    Pauses,
    /// A leader is away just long enough to be replaced. Then it can reach only one of the two
    /// others, which may have restarted or lost its disk meanwhile.
    LeaderReturns,
    /// One node after the other is cut off, each for about as long as it takes to replace a leader.
    Rotation,
    /// The clock of one node jumps by hours, again and again.
    ClockSteps,
    /// Log frames overwrite earlier ones of the same size, and nodes that stopped gracefully lose power soon after
    /// their next start.
    MisdirectedFrames,
    /// A node loses its disk and recovers from some of the others, while links between nodes fail.
    DiskLoss,
}

impl Scenario {
    /// The scenario of `seed`, if it has one.
    pub(super) fn draw(seed: u64) -> Option<Self> {
        if Chance::new(seed, "steps", 0).percent(2) {
            return Some(Self::ClockSteps);
        }
        let mut narrow = Chance::new(seed, "narrow drama", 0);
        if narrow.percent(6) {
            let scenarios =
                [Self::Ahead, Self::SlowClock, Self::FastClock, Self::MisdirectedFrames];
            return Some(narrow.pick(&scenarios));
        }
        let mut chance = Chance::new(seed, "drama", 0);
        let scenarios = [
            Self::Around,
            Self::LaggingDeletes,
            Self::SlowDisks,
            Self::SlowLinks,
            Self::LinkFailures,
            Self::Pauses,
            Self::LeaderReturns,
            Self::Rotation,
            Self::DiskLoss,
            Self::Unawares,
            Self::SlowCommits,
        ];
        chance.percent(27).then(|| chance.pick(&scenarios))
    }

    /// Returns the database that the scenario's clients use.
    pub(super) const fn database(self) -> u8 {
        match self {
            Self::SlowClock | Self::LinkFailures => 1,
            Self::Ahead | Self::MisdirectedFrames => 2,
            Self::Around
            | Self::LaggingDeletes
            | Self::Unawares
            | Self::SlowCommits
            | Self::FastClock
            | Self::SlowDisks
            | Self::SlowLinks
            | Self::Pauses
            | Self::LeaderReturns
            | Self::Rotation
            | Self::ClockSteps
            | Self::DiskLoss => 0,
        }
    }

    pub(super) fn nodes(self, seed: u64) -> usize {
        let mut chance = Chance::new(seed, "drama", 1);
        match self {
            Self::Around | Self::Pauses | Self::Rotation => chance.pick(&[3, 3, 3, 3, 5]),
            Self::LaggingDeletes
            | Self::SlowClock
            | Self::Unawares
            | Self::SlowCommits
            | Self::SlowDisks
            | Self::LeaderReturns => 3,
            Self::Ahead | Self::FastClock => chance.pick(&[2, 2, 3]),
            Self::MisdirectedFrames => chance.pick(&[1, 2, 3]),
            Self::LinkFailures | Self::ClockSteps => chance.pick(&[3, 3, 3, 5]),
            Self::SlowLinks => chance.pick(&[4, 4, 5]),
            Self::DiskLoss => chance.pick(&[3, 3, 3, 3, 3, 5]),
        }
    }

    /// Returns the scenario's disk settings. Some scenarios need writes that are lost in a power failure.
    pub(super) fn disks(self) -> Disks {
        Disks { everysec: matches!(self, Self::MisdirectedFrames), ..Disks::default() }
    }

    /// Returns the clock that is wrong from the start of the run, if the scenario has one.
    pub(super) fn clock(self, seed: u64, nodes: usize) -> Option<Clock> {
        let by_ms = match self {
            // No initial offset in this scenario: a value that a clock far ahead has expired stays on the other nodes
            // for as long as the maximum clock skew.
            Self::Ahead => 0,
            Self::SlowClock => -5000,
            Self::FastClock => 3000,
            _ => return None,
        };
        let node = Chance::new(seed, "clock", 0).below(nodes as u64) as usize;
        Some(Clock { node, by_ms, skew_max_ms: 6000 })
    }

    /// Returns whether many values expire in the scenario.
    pub(super) const fn expires(self) -> bool {
        matches!(self, Self::FastClock | Self::ClockSteps)
    }

    /// Returns whether the scenario's clients use WAIT.
    pub(super) const fn waits(self) -> bool {
        matches!(self, Self::Ahead)
    }

    pub(super) fn faults(self, seed: u64, config: &Config) -> Vec<Fault> {
        let mut schedule = Schedule::new(Chance::new(seed, "drama", 2), config);
        match self {
            Self::Ahead => schedule.ahead(),
            Self::Around => schedule.around(),
            Self::LaggingDeletes => schedule.lagging_deletes(),
            Self::SlowClock => schedule.slow_clock(seed),
            Self::Unawares => schedule.unawares(),
            Self::SlowCommits => schedule.slow_commits(),
            Self::FastClock => {}
            Self::SlowDisks => schedule.slow_disks(),
            Self::SlowLinks => schedule.slow_links(),
            Self::LinkFailures => schedule.link_failures(),
            Self::Pauses => schedule.pauses(),
            Self::LeaderReturns => schedule.leader_returns(),
            Self::Rotation => schedule.rotation(),
            Self::ClockSteps => schedule.clock_steps(),
            Self::MisdirectedFrames => schedule.misdirected_frames(),
            Self::DiskLoss => schedule.disk_loss(),
        }
        schedule.finish()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    pub(super) node: usize,
    pub(super) by_ms: i64,
    /// Maximum clock skew. Clocks that are further apart count as wrong.
    pub(super) skew_max_ms: u64,
}

impl Schedule<'_> {
    /// Returns the start and duration of a fault that lasts from `start_ms` to `span_ms`.
    fn always(&self) -> (When, u64) {
        let Config { start_ms, span_ms, .. } = *self.config;
        (When::At(start_ms), span_ms - start_ms)
    }

    /// Draws a duration that is longer than the other nodes need to replace a leader.
    fn long_ms(&mut self) -> u64 {
        let silence = self.config.timing.silence.0;
        self.chance.between(2 * silence, 6 * silence)
    }

    fn around(&mut self) {
        for node in 0..self.config.nodes {
            if self.chance.percent(50) {
                let by_ms = self.chance.pick(&[50, 300, 1000]);
                let (when, for_ms) = self.always();
                self.add(when, for_ms, FaultKind::SlowDisk { node, by_ms });
            }
        }
        // A node that was down lacks what was written meanwhile.
        if self.chance.percent(50) {
            let node = self.node();
            let at_ms = self.chance.between(self.config.start_ms, self.config.span_ms);
            let for_ms = self.chance.between(100, 1500);
            self.add(When::At(at_ms), for_ms, FaultKind::Kill { node });
        }
        for _ in 0..self.chance.between(1, 3) {
            let witness = self.node();
            let when = self.on(witness, &CLAIM_HOOKS, &[1, 2, 3, 5, 10, 20]);
            for node in 0..self.config.nodes {
                let for_ms = self.chance.pick(&[100, 300, 1000, 3000, 6000]);
                let kind = match self.chance.below(if node == witness { 4 } else { 6 }) {
                    0 => FaultKind::Kill { node },
                    1 => FaultKind::PowerLoss { node },
                    2 => FaultKind::Isolation { node, way: Way::Both },
                    3 if node != witness => FaultKind::PowerLoss { node },
                    _ => continue,
                };
                self.add(when.clone(), for_ms, kind);
            }
        }
    }

    /// Returns the nodes 0, 1 and 2 in random order.
    fn three(&mut self) -> (usize, usize, usize) {
        let (a, turn) = (self.node(), self.chance.between(1, 2) as usize);
        (a, (a + turn) % 3, (a + 3 - turn) % 3)
    }

    fn lagging_deletes(&mut self) {
        let mut at_ms = self.config.start_ms;
        while at_ms < self.config.span_ms {
            let (a, _, c) = self.three();
            at_ms += self.chance.between(100, 1000);
            let away_ms = self.long_ms() / 2;
            let away = FaultKind::Isolation { node: c, way: Way::Both };
            self.add(When::At(at_ms), away_ms, away);
            // Node `a` is cut off at about the time when node `c` is back.
            let (early, late) = (self.chance.below(200), self.chance.below(200));
            let gone_at_ms = (at_ms + away_ms + late).saturating_sub(early);
            let for_ms = self.long_ms();
            let gone = FaultKind::Isolation { node: a, way: Way::Both };
            self.add(When::At(gone_at_ms), for_ms, gone);
            at_ms = gone_at_ms + for_ms;
        }
    }

    fn link_failures(&mut self) {
        let mut at_ms = self.config.start_ms;
        while at_ms < self.config.span_ms {
            let a = self.node();
            let turn = self.chance.between(1, self.config.nodes as u64 - 1) as usize;
            let b = (a + turn) % self.config.nodes;
            let c = (0..self.config.nodes).find(|node| ![a, b].contains(node)).unwrap_or(b);
            at_ms += self.chance.between(50, 800);
            let for_ms = self.chance.between(100, 2500);
            if self.config.nodes > 3 && self.chance.percent(60) {
                // Only node `b` gets the writes of node `a` quickly, and shows them to clients.
                for far in (0..self.config.nodes).filter(|node| ![a, b].contains(node)) {
                    let by_ms = self.chance.between(100, 900);
                    self.add(When::At(at_ms), for_ms, FaultKind::SlowLink { a, b: far, by_ms });
                }
                at_ms += for_ms;
                continue;
            }
            let kind = match self.chance.below(4) {
                0 => FaultKind::Isolation { node: a, way: Way::Both },
                1 => FaultKind::OneWay { from: a, to: b },
                2 => FaultKind::SlowLink { a, b, by_ms: self.chance.between(20, 400) },
                _ => FaultKind::Partition { a, b },
            };
            self.add(When::At(at_ms), for_ms, kind);
            if self.chance.percent(50) {
                // The node with all data is cut off by the time the other two can reach each other again.
                let from_ms = at_ms + self.chance.below(for_ms + 1);
                let gone = FaultKind::Isolation { node: c, way: Way::Both };
                let gone_ms = self.chance.between(100, 2500);
                self.add(When::At(from_ms), gone_ms, gone);
            }
            at_ms += for_ms;
        }
    }

    fn leader_returns(&mut self) {
        let silence = self.config.timing.silence.0;
        let mut at_ms = self.config.start_ms;
        while at_ms < self.config.span_ms {
            let (a, b, c) = self.three();
            at_ms += self.chance.between(100, 1500);
            // The others elect a new leader after one link timeout. A leader that receives nothing steps down after
            // two.
            let away_ms = silence + self.chance.between(0, silence);
            let away = match self.chance.below(3) {
                0 => FaultKind::Isolation { node: a, way: Way::Both },
                _ => FaultKind::Pause { node: a },
            };
            self.add(When::At(at_ms), away_ms, away);
            let apart_ms = away_ms + self.long_ms();
            self.add(When::At(at_ms), apart_ms, FaultKind::Partition { a, b: c });
            let struck_ms = self.chance.between(20, 200);
            let early_ms = self.chance.between(0, silence / 2);
            let struck_at_ms = (at_ms + away_ms).saturating_sub(early_ms);
            match self.chance.below(4) {
                0 => self.add(When::At(struck_at_ms), struck_ms, FaultKind::Kill { node: b }),
                1 => self.add(When::At(struck_at_ms), struck_ms, FaultKind::PowerLoss { node: b }),
                2 => self.add(When::At(struck_at_ms), struck_ms, FaultKind::Wipe { node: b }),
                _ => {}
            }
            at_ms += apart_ms;
            if self.chance.percent(50) {
                let (for_ms, away) =
                    (self.long_ms(), FaultKind::Isolation { node: c, way: Way::Both });
                self.add(When::At(at_ms), for_ms, away);
                at_ms += for_ms;
            }
        }
    }

    fn disk_loss(&mut self) {
        let mut at_ms = self.config.start_ms;
        while at_ms < self.config.span_ms {
            let victim = self.node();
            let step = self.chance.between(1, self.config.nodes as u64 - 1) as usize;
            let other = (victim + step) % self.config.nodes;
            at_ms += self.chance.between(200, 1500);
            let (before_ms, for_ms) = (self.chance.below(600), self.long_ms());
            let kind = match self.chance.below(4) {
                0 => {
                    FaultKind::SlowLink { a: victim, b: other, by_ms: self.chance.between(50, 800) }
                }
                1 => FaultKind::Isolation { node: other, way: Way::Both },
                _ => FaultKind::Partition { a: victim, b: other },
            };
            self.add(When::At(at_ms), for_ms, kind);
            let wiped_ms = self.chance.between(20, 300);
            self.add(When::At(at_ms + before_ms), wiped_ms, FaultKind::Wipe { node: victim });
            if self.chance.percent(60) {
                let third = (0..self.config.nodes).find(|node| ![victim, other].contains(node));
                let node = self.chance.pick(&[other, third.unwrap_or(other)]);
                let late_ms = self.chance.between(50, 800);
                let gone_ms = self.long_ms();
                let gone = FaultKind::Isolation { node, way: Way::Both };
                self.add(When::At(at_ms + before_ms + wiped_ms + late_ms), gone_ms, gone);
            }
            at_ms += for_ms;
        }
    }

    fn ahead(&mut self) {
        let by_ms = self.config.timing.skew_max.0 as i64 + 4000;
        let mut at_ms = self.config.start_ms;
        while at_ms < self.config.span_ms {
            let node = self.node();
            let turn = self.chance.between(1, self.config.nodes as u64 - 1) as usize;
            let from = (node + turn) % self.config.nodes;
            let for_ms = self.chance.between(200, 1500);
            self.add(When::At(at_ms), for_ms, FaultKind::OneWay { from, to: node });
            let jump_ms = self.chance.between(50, 500);
            let jumps_at_ms = at_ms + self.chance.below(for_ms);
            self.add(When::At(jumps_at_ms), jump_ms, FaultKind::ClockJump { node, by_ms });
            at_ms += for_ms + self.chance.between(200, 1500);
        }
    }

    fn slow_clock(&mut self, seed: u64) {
        let Some(Clock { node, by_ms, skew_max_ms }) =
            Scenario::SlowClock.clock(seed, self.config.nodes)
        else {
            return;
        };
        let turn = self.chance.between(1, 2) as usize;
        let (cut, other) = ((node + turn) % 3, (node + 3 - turn) % 3);
        // An incarnation's number comes from the wall clock, so the previous incarnation must have lasted longer than
        // the clock is set back.
        let (back_ms, ahead_ms) =
            (self.chance.between(1500, 3000), skew_max_ms - by_ms.unsigned_abs());
        let least_ms = (back_ms + 500).max(self.config.start_ms);
        let at_ms = self.chance.between(least_ms, self.config.span_ms.max(least_ms + 500));
        // A node that assigned no versions in that time is trusted afterwards.
        let cut_ms = at_ms.saturating_sub(back_ms - ahead_ms + 500).max(self.config.start_ms);
        let after_ms = self.chance.between(50, 1500);
        let apart = FaultKind::Partition { a: cut, b: other };
        self.add(When::At(cut_ms), at_ms + 4000 - cut_ms, apart);
        let apart = FaultKind::Partition { a: cut, b: node };
        self.add(When::At(cut_ms), (at_ms + after_ms).saturating_sub(cut_ms), apart);
        let jump = FaultKind::ClockJump { node, by_ms: -(back_ms as i64) };
        self.add(When::At(at_ms), 5000, jump);
        let wiped_ms = self.chance.between(20, 100);
        self.add(When::At(at_ms + 10), wiped_ms, FaultKind::Wipe { node });
    }

    fn clock_steps(&mut self) {
        let node = self.node();
        // After 1500 ms all nodes have compared their clocks.
        let mut at_ms = self.config.start_ms.max(1500);
        while at_ms < self.config.span_ms {
            let (by_ms, for_ms) = (hours(&mut self.chance), self.chance.between(100, 3000));
            // Half of the steps are of 9 to 45 s, which need not make the clock count as wrong.
            let by_ms = if for_ms % 2 == 0 { by_ms } else { by_ms / 400 };
            self.add(When::At(at_ms), for_ms, FaultKind::ClockJump { node, by_ms });
            at_ms += for_ms + self.chance.between(100, 1500);
        }
    }

    fn unawares(&mut self) {
        for leader in 0..self.config.nodes {
            let when = self.on(leader, &[Hook::ForwardTaken], &[1, 2, 3, 5]);
            for node in (0..self.config.nodes).filter(|node| *node != leader) {
                self.add(when.clone(), 1, FaultKind::HalfOpen { node, other: leader });
            }
            let for_ms = self.long_ms() / 2;
            self.add(when, for_ms, FaultKind::Isolation { node: leader, way: Way::Both });
        }
    }

    fn slow_commits(&mut self) {
        let by_ms = self.chance.pick(&[100, 200, 400]);
        for node in 0..self.config.nodes {
            let (when, for_ms) = self.always();
            self.add(when, for_ms, FaultKind::SlowDisk { node, by_ms });
        }
    }

    fn misdirected_frames(&mut self) {
        let mut at_ms = self.config.start_ms;
        while at_ms < self.config.span_ms {
            let (node, for_ms) = (self.node(), self.chance.between(1000, 3000));
            if self.chance.percent(30) {
                let (stop_ms, then_ms) =
                    (self.chance.between(20, 100), self.chance.between(200, 900));
                self.add(When::At(at_ms), stop_ms, FaultKind::Stop { node });
                let dark_ms = self.chance.between(20, 200);
                self.add(When::At(at_ms + then_ms), dark_ms, FaultKind::PowerLoss { node });
            } else {
                self.add(When::At(at_ms), for_ms, FaultKind::Misdirected { node, twin: true });
            }
            at_ms += for_ms + self.chance.between(0, 1000);
        }
    }

    fn slow_disks(&mut self) {
        let witness = self.node();
        for node in (0..self.config.nodes).filter(|node| *node != witness) {
            let by_ms = self.chance.pick(&[200, 400, 800]);
            let (when, for_ms) = self.always();
            self.add(when, for_ms, FaultKind::SlowDisk { node, by_ms });
        }
        for _ in 0..2 {
            let hooks = [Hook::FollowerRead, Hook::FollowerRead, Hook::Committed];
            let when = self.on(witness, &hooks, &[1, 2, 3, 4, 6, 8, 12]);
            for node in (0..self.config.nodes).filter(|node| *node != witness) {
                let for_ms = self.chance.between(50, 200);
                self.add(when.clone(), for_ms, FaultKind::PowerLoss { node });
            }
            let (kill, for_ms) = (self.chance.percent(50), self.long_ms());
            let away = FaultKind::Isolation { node: witness, way: Way::Both };
            let kind = if kill { FaultKind::Kill { node: witness } } else { away };
            self.add(when, for_ms, kind);
        }
    }

    fn slow_links(&mut self) {
        let (first, second) =
            (self.node(), self.chance.between(1, self.config.nodes as u64 - 1) as usize);
        let second = (first + second) % self.config.nodes;
        for other in (0..self.config.nodes).filter(|node| ![first, second].contains(node)) {
            let by_ms = self.chance.pick(&[100, 200, 500]);
            let (when, for_ms) = self.always();
            self.add(when, for_ms, FaultKind::SlowLink { a: first, b: other, by_ms });
        }
        for _ in 0..2 {
            let hooks =
                [Hook::FollowerRead, Hook::FollowerRead, Hook::FollowerRead, Hook::Forwarded];
            let when = self.on(second, &hooks, &[1, 2, 3, 4, 6, 8, 12]);
            for node in [first, second] {
                let (kill, for_ms) = (self.chance.percent(30), self.long_ms());
                let away = FaultKind::Isolation { node, way: Way::Both };
                let kind = if kill { FaultKind::Kill { node } } else { away };
                self.add(when.clone(), for_ms, kind);
            }
        }
    }

    fn pauses(&mut self) {
        let silence = self.config.timing.silence.0;
        if self.chance.percent(50) {
            // Pause a leader just after it has asked the others to confirm its leadership.
            for node in 0..self.config.nodes {
                let when = self.on(node, &[Hook::ForwardTaken], &[1, 2, 3, 5, 10, 20]);
                let for_ms = self.chance.between(silence * 3 / 2, 3 * silence);
                self.add(when, for_ms, FaultKind::Pause { node });
            }
            return;
        }
        let mut at_ms = self.config.start_ms;
        let sticky = self.node();
        while at_ms < self.config.span_ms {
            at_ms += self.chance.between(300, 3000);
            let node = if self.chance.percent(50) { sticky } else { self.node() };
            let for_ms = self.long_ms();
            self.add(When::At(at_ms), for_ms, FaultKind::Pause { node });
            at_ms += for_ms;
        }
    }

    fn rotation(&mut self) {
        let silence = self.config.timing.silence.0;
        let mut at_ms = self.config.start_ms + self.chance.between(0, 1000);
        let mut node = self.node();
        let step = self.chance.between(1, self.config.nodes as u64 - 1) as usize;
        while at_ms < self.config.span_ms {
            let for_ms = self.chance.between(silence, 4 * silence);
            let way = self.chance.pick(&[Way::Both, Way::Both, Way::In, Way::Out]);
            let kind = match self.chance.below(6) {
                0 => FaultKind::Kill { node },
                _ => FaultKind::Isolation { node, way },
            };
            self.add(When::At(at_ms), for_ms, kind);
            let gap = self.chance.between(0, silence);
            at_ms = (at_ms + for_ms + gap).saturating_sub(silence / 2);
            node = (node + step) % self.config.nodes;
        }
    }
}

/// Draws a clock jump of one to five hours, forward or back, in milliseconds.
pub(super) fn hours(chance: &mut Chance) -> i64 {
    let by_ms = chance.between(1, 5) as i64 * 3_600_000;
    if chance.percent(50) { by_ms } else { -by_ms }
}
