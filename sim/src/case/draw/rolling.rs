//! Rolling restarts: one node after the other is stopped, killed or frozen and comes back, while clients keep sending
//! requests.
//!
//! Usually there is no other fault and the cluster is sound (no request fails without a fault). Clients of the other
//! nodes must then notice nothing. Some cases have other faults too.

use base::{limits::Limits, probe::Hook, time::Millis};

use super::schedule::Schedule;
use crate::{
    case::{
        Config, Disks, Fault, FaultKind, Port, Way, When,
        sound::{BATCH_US, PAGE_MIN, PIECE_MIN, SLOWEST_MS, WINDOW_MIN},
    },
    chance::Chance,
};

/// Hooks in the middle of a stop or of the elections after it.
const STOP_HOOKS: [Hook; 5] =
    [Hook::TransferSent, Hook::TransferSent, Hook::SteppedDown, Hook::Stood, Hook::Elected];
/// Maximum link timeout. With a longer one, a minute is too short for each node to stop and then serve for a while.
const SILENCE_MAX: Millis = Millis(2000);
/// The time by which every stopped node is back, so that the faults end within a minute.
const BACK_BY_MS: u64 = 55_000;

pub(super) fn is_drawn(seed: u64) -> bool {
    Chance::new(seed, "rolling", 0).percent(5)
}

/// Returns whether the seed has a rolling restart and no other faults.
pub(super) fn has_only_stops(seed: u64) -> bool {
    is_drawn(seed) && Chance::new(seed, "rolling", 1).percent(60)
}

pub(super) fn nodes(seed: u64) -> usize {
    Chance::new(seed, "rolling", 2).pick(&[3, 3, 3, 3, 3, 4, 5])
}

/// Adjusts the environment to rolling restarts.
pub(super) fn adapt(seed: u64, config: &mut Config) {
    let mut chance = Chance::new(seed, "rolling", 3);
    config.disks = Disks {
        batch_us: chance.pick(&[(50, 200), (50, 200), (500, BATCH_US)]),
        everysec: chance.percent(50),
        segment_size: chance.pick(&[300, 4000, 64 << 20]),
        has_small_frames: false,
    };
    config.start_ms = config.start_ms.max(2 * config.join_ms());
    if has_only_stops(seed) {
        make_sound(config, &mut chance);
        config.timing.silence = config.timing.silence.min(SILENCE_MAX);
        config.timing.heartbeat = config.timing.heartbeat.min(Millis(SILENCE_MAX.0 / 2));
        config.let_requests_outlast_stops();
    }
    let ends = faults(seed, config).into_iter();
    let ends = ends.filter_map(|fault| Some(fault.at_ms()? + fault.for_ms));
    config.span_ms = ends.max().unwrap_or(config.span_ms) + 500;
}

pub(super) fn make_sound(config: &mut Config, chance: &mut Chance) {
    let before_ms = config.slowest_ms();
    config.slow_link = None;
    config.latency_ms = chance.pick(&[(0, 10), (0, 10), (1, SLOWEST_MS)]);
    // The duration of a turn adds to the latency of a message.
    config.turn_us = config.turn_us.min((SLOWEST_MS - config.latency_ms.1) * 250);
    config.core = (0..config.nodes).collect();
    config.window_bytes = WINDOW_MIN;
    config.chop = config.chop.filter(|chop| chop.read_max.min(chop.write_max) >= PIECE_MIN);
    let Limits { output_pause, outbox_size_max, link_output, log_gathered_max, offer_size, .. } =
        config.limits;
    config.limits = Limits {
        output_pause: output_pause.max(4096),
        outbox_size_max: outbox_size_max.max(1 << 20),
        link_output: link_output.max(1000),
        offer_size: offer_size.max(PAGE_MIN),
        log_gathered_max: log_gathered_max.max(64 << 20),
        requests_max: Limits::DEFAULT.requests_max,
        checkpoint_pace_min: Limits::DEFAULT.checkpoint_pace_min,
        entries_window: Limits::DEFAULT.entries_window,
        entries_kept: Limits::DEFAULT.entries_kept,
        ..config.limits
    };
    // The link timeout changes by four times the change in latency, the same factor as in `draw_timing`.
    let shorter_ms = 4 * before_ms.saturating_sub(config.slowest_ms());
    let longer_ms = 4 * config.slowest_ms().saturating_sub(before_ms);
    let silence = Millis(config.timing.silence.0 - shorter_ms + longer_ms);
    config.timing.silence = silence;
    config.let_requests_outlast_stops();
}

pub(super) fn faults(seed: u64, config: &Config) -> Vec<Fault> {
    let mut schedule = Schedule::new(Chance::new(seed, "rolling", 4), config);
    let order = schedule.shuffled();
    let mut at_ms = config.start_ms + schedule.chance.below(500);
    let more = schedule.chance.below(3) as usize;
    for node in order.iter().cycle().take(config.nodes + more).copied() {
        let silence = config.timing.silence.0;
        let for_ms = match schedule.chance.below(3) {
            0 => schedule.chance.between(20, 300),
            1 => schedule.chance.between(300, 1500),
            _ => schedule.chance.between(silence, 2 * silence),
        };
        if at_ms + for_ms > BACK_BY_MS {
            break;
        }
        let kinds = [
            FaultKind::Stop { node },
            FaultKind::Stop { node },
            FaultKind::Kill { node },
            FaultKind::Pause { node },
            FaultKind::Failover { node, port: Port::Main },
        ];
        let kind = schedule.chance.pick(&kinds[..if has_only_stops(seed) { 5 } else { 1 }]);
        schedule.add(When::At(at_ms), for_ms, kind);
        if has_only_stops(seed) {
            at_ms += for_ms + config.rest_ms() + schedule.chance.below(300);
        } else {
            schedule.disturb(node, at_ms, for_ms);
            at_ms += for_ms + schedule.chance.below(2 * config.rest_ms());
        }
    }
    schedule.finish()
}

impl Schedule<'_> {
    /// Adds another fault around the stop of `node`, which starts at `at_ms` and lasts `for_ms`.
    fn disturb(&mut self, node: usize, at_ms: u64, for_ms: u64) {
        let other = (node + 1 + self.chance.below(self.config.nodes.max(2) as u64 - 1) as usize)
            % self.config.nodes;
        let soon_ms = at_ms + self.chance.below(150);
        let short_ms = self.chance.between(20, 1500);
        let back_ms = at_ms + for_ms + self.chance.below(1200);
        match self.chance.below(10) {
            // The node may lose only what it has acknowledged since its restart.
            0 => self.add(When::At(back_ms), short_ms, FaultKind::PowerLoss { node }),
            1 => {
                let at_ms = at_ms + for_ms + self.chance.below(200);
                self.add(When::At(at_ms), short_ms, FaultKind::PowerLoss { node });
            }
            2 => self.add(When::At(soon_ms), for_ms, FaultKind::PowerLoss { node }),
            3 => self.add(When::At(soon_ms), short_ms, FaultKind::Kill { node: other }),
            4 => {
                let kind = FaultKind::Isolation { node: other, way: Way::Both };
                self.add(When::At(soon_ms), short_ms, kind);
            }
            5 => self.add(When::At(soon_ms), short_ms, FaultKind::Partition { a: node, b: other }),
            6 => self.add(When::At(soon_ms), short_ms, FaultKind::Pause { node }),
            7 => self.add(When::At(soon_ms), for_ms, FaultKind::Stop { node }),
            8 => {
                let early_ms = at_ms.saturating_sub(20);
                self.add(When::At(early_ms), 40, FaultKind::SyncFails { node });
            }
            _ => {
                let victim = self.chance.pick(&[node, other]);
                let when = self.on(node, &STOP_HOOKS, &[1, 2, 3]);
                let kind = match self.chance.below(3) {
                    0 => FaultKind::Kill { node: victim },
                    1 => FaultKind::PowerLoss { node: victim },
                    _ => FaultKind::Isolation { node: victim, way: Way::Both },
                };
                self.add(when, short_ms, kind);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::Case;

    #[test]
    fn nodes_stop_one_after_the_other() {
        let mut kept = 0;
        for seed in (0..4000).filter(|seed| is_drawn(*seed)) {
            let case = Case::draw(seed);
            let stops = case.faults.iter().filter_map(|fault| match fault.kind {
                FaultKind::Failover { node, .. }
                | FaultKind::Kill { node }
                | FaultKind::Pause { node }
                | FaultKind::Stop { node } => Some(node),
                _ => None,
            });
            let mut stops: Vec<usize> = stops.collect();
            stops.sort_unstable();
            stops.dedup();
            if case.keeps_serving() && case.faults.len() > 1 {
                kept += 1;
                assert_eq!(stops.len(), case.config.nodes, "{case}");
            }
        }
        assert!(kept > 40, "{kept} of 4000 cases");
    }

    #[test]
    fn overlapping_stops_and_other_faults_may_fail_requests() {
        let drawn =
            (0..2000).map(Case::draw).find(|case| case.keeps_serving() && case.faults.len() > 1);
        let case = drawn.expect("some are drawn");
        let mut early = case.clone();
        early.faults[1].when = When::At(early.faults[0].at_ms().expect("a time") + 100);
        assert!(!early.keeps_serving());
        let mut others = case.clone();
        let (when, kind) = (When::At(9000), FaultKind::Reset { a: 0, b: 1 });
        others.faults.push(Fault { when, for_ms: 1, kind });
        assert!(!others.keeps_serving());
        let mut hasty = case;
        hasty.config.timing.request = Millis(300);
        assert!(!hasty.keeps_serving());
    }
}
