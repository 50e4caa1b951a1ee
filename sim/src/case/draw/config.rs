//! Draws the environment of a case.

use super::{brief, outages, plan::Plan, rolling, style};
use crate::{
    case::{
        Chop, Config, Disks,
        config::{NEVER, TIMING},
    },
    chance::Chance,
};
use base::{
    limits::{Limits, Timing},
    time::Millis,
};

/// Choices for the minimum and maximum latency of a message. Low latencies are drawn more often, because slow messages
/// make runs long.
const LATENCIES_MS: [(u64, u64); 6] = [(0, 10), (0, 10), (1, 50), (1, 50), (5, 100), (20, 200)];

/// Choices for the number of nodes. Common sizes are drawn more often: small clusters show the same bugs faster, since
/// the run time grows with the number of node pairs.
const NODES: [usize; 16] = [1, 2, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3, 4, 5, 6, 7];

/// The shortest heartbeat interval.
const HEARTBEAT_MIN_MS: u64 = 50;

/// Reads and writes of fewer bytes than this cost a node many turns.
const PIECE_MIN: usize = 500;

/// A link counts as narrow if its window is smaller than this.
const NARROW_BYTES: usize = 1000;
/// With turns of this length, a checkpoint in the smallest slices can take ten seconds.
const LONG_TURN_US: u64 = 25_000;

impl Disks {
    const SLOW: Self = Self {
        batch_us: (5000, 100_000),
        everysec: false,
        segment_size: 64 << 20,
        has_small_frames: false,
    };

    fn draw(seed: u64) -> Self {
        let mut chance = Chance::new(seed, "disks", 0);
        Self {
            batch_us: chance.pick(&[(50, 200), (500, 5000), (5000, 100_000), (5000, 100_000)]),
            everysec: chance.percent(15),
            segment_size: chance.pick(&[300, 4000, 64 << 10, 64 << 20]),
            has_small_frames: false,
        }
    }
}

impl Chop {
    fn draw(seed: u64, nodes: usize, chance: &mut Chance) -> Option<Self> {
        // Larger reads and writes take less time to simulate.
        let whole: &[u64] = if nodes > 3 { &[90] } else { &[0, 60, 90, 90] };
        chance.percent(30).then(|| Self {
            read_max: chance.pick(&[7, 40, 40, 200, 200, 1000, 1000]),
            write_max: chance.pick(&[40, 100, 500, 2000]),
            stall_percent: chance.pick(&[0, 5, 20]),
            whole_percent: Chance::new(seed, "whole", 0).pick(whole),
        })
    }
}

impl Config {
    /// Draws the environment of a seed. If processes can crash, periodic repair is always on, because it spreads writes
    /// whose sender crashed before all nodes had them. Otherwise it may be off.
    pub(super) fn draw(seed: u64, plan: &Plan, nodes: Option<usize>) -> Self {
        let mut chance = Chance::new(seed, "config", 0);
        let (drawn, brief) = (chance.pick(&NODES), brief::is_drawn(seed));
        let drawn = match plan.scenario {
            Some(scenario) => scenario.nodes(seed),
            None if plan.alone => chance.pick(&[1, 1, 2]),
            None if plan.outages => outages::nodes(seed),
            None if plan.rolling => rolling::nodes(seed),
            None if brief => brief::nodes(seed),
            None => drawn,
        };
        let nodes = nodes.unwrap_or(drawn);
        let (clients, slots) = (chance.between(2, 6) as usize, chance.pick(&[2, 2, 4, 4, 16, 64]));
        let (latency_ms, core) = (chance.pick(&LATENCIES_MS), draw_core(seed, nodes));
        // If nodes stay down at the end, repair must pass on what reached only some of the others.
        let loses_nodes = plan.crashes() || core.len() < nodes;
        let slow_link = draw_slow_link(&mut chance, nodes);
        let turn_us = draw_turn_us(seed, latency_ms.1);
        let slowest_ms = latency_ms.1 + slow_link.map_or(0, |link| link.2) + turn_us.div_ceil(1000);
        let timing = draw_timing(seed, nodes, (loses_nodes, plan.scenario.is_some()), slowest_ms);
        let (disks, skew) = (draw_disks(seed, plan), timing.skew_max.0.min(4000) / 3);
        // In most cases the cluster bootstraps and elects a leader before the first fault.
        let formed_ms = 8 * slowest_ms + 4 * disks.batch_us.1 / 1000 + 400;
        let start_ms = if chance.percent(85) { formed_ms } else { 200 };
        let span_ms = chance.between(1, 7) * 1000;
        let span_ms = start_ms + if brief { brief::span_ms(seed) } else { span_ms };
        let (skewed, half) = (chance.percent(60), (skew / 2) as i64);
        let offset = |by: &mut Chance| if skewed { by.between(0, skew) as i64 - half } else { 0 };
        // An operation takes many round trips through a narrow window, so only fast networks get one. At the end of a
        // run every database must serve requests, whichever ones the clients used.
        let (quick, wide) = (slowest_ms <= 50, 64 << 10);
        let (tight, limits) = (chance.percent(12) && quick, draw_limits(seed, latency_ms.1));
        let windows: &[usize] = if quick { &[200, 2000, wide, wide] } else { &[4000, wide] };
        let mut config = Self {
            nodes,
            founders: None,
            has_discovery: false,
            clients,
            slots,
            span_ms,
            start_ms,
            tick_ms: 10,
            turn_us,
            latency_ms,
            slow_link,
            shuffle: chance.percent(50),
            window: chance.pick(&[64, 128, 1024]),
            chop: Chop::draw(seed, nodes, &mut chance),
            clock_offsets_ms: (0..nodes).map(|_| offset(&mut chance)).collect(),
            clock_origins_ms: Vec::new(),
            clock_rates_ppm: draw_rates(seed, nodes),
            window_bytes: if tight { 200 } else { chance.pick(windows) },
            core,
            restored: Vec::new(),
            upgraded: false,
            disks,
            limits: if tight { tight_limits(limits) } else { limits },
            timing,
            leases: None,
            priorities: Vec::new(),
            has_cluster_ports: false,
            has_sentinel_ports: false,
            acl_file_changes_ms: Vec::new(),
            old_incarnations: Vec::new(),
        };
        config.adapt(seed, plan);
        config
    }

    /// Adjusts drawn values that are incompatible with each other.
    fn adapt(&mut self, seed: u64, plan: &Plan) {
        // Each short read or write costs a node a turn.
        let small =
            |chop: Chop| chop.whole_percent < 90 && chop.read_max.min(chop.write_max) < PIECE_MIN;
        // Scenarios depend on exact timing, so their turns take no time.
        let plays = plan.scenario.is_some();
        if plays || self.window_bytes < NARROW_BYTES || self.chop.is_some_and(small) {
            self.turn_us = 0;
        } else if self.chop.is_some() {
            self.turn_us = self.turn_us.min(self.latency_ms.1 * 250);
        }
        // Behind a checkpoint, the log would take one tiny piece in each long turn, and no request could end in time.
        if self.turn_us >= LONG_TURN_US {
            self.limits.checkpoint_pace_min = self.limits.checkpoint_pace_min.max(1000);
        }
        if self.window_bytes < NARROW_BYTES {
            self.limits = narrow_limits(self.limits);
        }
        if let Some(clock) = plan.scenario.and_then(|scenario| scenario.clock(seed, self.nodes))
            && let Some(offset_ms) = self.clock_offsets_ms.get_mut(clock.node)
        {
            *offset_ms = clock.by_ms;
            self.timing.skew_max = Millis(clock.skew_max_ms);
            // The scenario needs a node that uses such a clock.
            self.timing.skew_tolerated = self.timing.skew_max;
        }
    }
}

fn draw_disks(seed: u64, plan: &Plan) -> Disks {
    match plan.scenario {
        Some(scenario) => scenario.disks(),
        None if plan.alone => Disks::SLOW,
        None if plan.outages => outages::disks(seed),
        None => Disks::draw(seed),
    }
}

/// Draws the duration of a turn. An idle node handles one input per turn, a loaded one several.
fn draw_turn_us(seed: u64, latency_max_ms: u64) -> u64 {
    let way_us = latency_max_ms * 1000;
    Chance::new(seed, "turn", 0).pick(&[0, 0, way_us / 2, way_us, 2 * way_us, 2 * way_us])
}

/// Draws the heartbeat interval. `lacks_ms` is how long a heartbeat may be overdue before the link times out, and
/// `plays` is whether the case has a scenario.
///
/// Each pair of nodes sends heartbeats, so frequent ones would dominate the run. But deletions take several heartbeats
/// to complete, and scenarios depend on them.
fn heartbeat_ms(seed: u64, nodes: usize, plays: bool, lacks_ms: u64) -> u64 {
    let often: &[u64] = match nodes {
        _ if plays => &[3, 3, 5],
        ..3 => &[1, 1, 3, 5],
        3 => &[1, 1, 3, 3],
        4.. => &[1],
    };
    (lacks_ms / Chance::new(seed, "heartbeat", 0).pick(often)).max(HEARTBEAT_MIN_MS)
}

fn draw_timing(
    seed: u64,
    nodes: usize,
    (loses_nodes, plays): (bool, bool),
    slowest_ms: u64,
) -> Timing {
    let mut chance = Chance::new(seed, "timing", 0);
    let brief = brief::is_drawn(seed);
    let repairs = loses_nodes || chance.percent(50);
    // At least twice the longest round trip, slow link included, so that only a fault makes a link time out.
    let lacks_ms = 4 * slowest_ms + chance.pick(&[200, 400, 1200]);
    let heartbeat = heartbeat_ms(seed, nodes, plays, lacks_ms);
    let silence = heartbeat + lacks_ms;
    // A forwarded operation takes two round trips and two disk writes.
    let least = 300 + 6 * slowest_ms;
    let redials = if brief { (300, 800) } else { (500, 2000) };
    let compares = if brief { (1000, 3000) } else { (1500, 6000) };
    let (redial_max, repair) =
        (chance.between(redials.0, redials.1), chance.between(compares.0, compares.1));
    let timing = Timing {
        heartbeat: Millis(heartbeat),
        silence: Millis(silence),
        dial: Millis(chance.between(4 * slowest_ms.max(100), 4 * slowest_ms.max(100) + 1000)),
        // Each refused connection leaks a socket of the turmoil simulator, so retries are rare.
        redial_min: Millis(chance.between(25, 200)),
        redial_max: Millis(redial_max),
        repair: if repairs { Millis(repair) } else { NEVER },
        // The allowed skew exceeds the age of a message that a partition has held back, because the receiver compares
        // the message's timestamp with its own clock.
        skew_max: Millis(chance.pick(&[6000, 60_000])),
        request: Millis(least + chance.pick(&[200, 500, 2000])),
        drain: Millis(2000),
        ..TIMING
    };
    Timing { progress: timing.request, ..timing }
}

/// Draws the drift of each node's clock. Real clocks are off by tens of parts per million, but larger drift finds more
/// bugs.
fn draw_rates(seed: u64, nodes: usize) -> Vec<i64> {
    let mut chance = Chance::new(seed, "rates", 0);
    let drifts = chance.percent(40);
    let mut rate = || if drifts { chance.between(0, 4000) as i64 - 2000 } else { 0 };
    (0..nodes).map(|_| rate()).collect()
}

fn draw_core(seed: u64, nodes: usize) -> Vec<usize> {
    let mut chance = Chance::new(seed, "core", 0);
    let mut core: Vec<usize> = (0..nodes).collect();
    if chance.percent(30) {
        let least = nodes / 2 + 1;
        while core.len() > least && chance.percent(70) {
            core.remove(chance.below(core.len() as u64) as usize);
        }
    }
    core
}

/// Returns limits under which nodes exchange a lot of data through narrow links, and soon stop reading.
const fn tight_limits(limits: Limits) -> Limits {
    Limits { output_pause: 64, outbox_size_max: 1 << 20, link_output: 256 << 10, ..limits }
}

/// Returns limits that work on the narrowest links. There, one repair message per slot would leave no room for other
/// messages, and a node that accepts few requests would refuse the same ones again and again.
const fn narrow_limits(limits: Limits) -> Limits {
    Limits { repair_span: 256, requests_max: Limits::DEFAULT.requests_max, ..limits }
}

fn draw_limits(seed: u64, latency_max_ms: u64) -> Limits {
    let mut chance = Chance::new(seed, "limits", 0);
    let (many, usual_pace) = (Limits::DEFAULT.requests_max, Limits::DEFAULT.checkpoint_pace_min);
    let requests_max = Chance::new(seed, "requests", 0).pick(&[many, many, many, many, 3, 1]);
    // Usually there is room for all requests, and otherwise for only a few large values.
    let room = Limits::DEFAULT.requests_size_max;
    let requests_size_max =
        Chance::new(seed, "request bytes", 0).pick(&[room, room, room, room, room, room, 2000]);
    // If a page has room for one record only, each record takes a round trip.
    let pages: &[usize] = if latency_max_ms > 50 { &[200, 64 << 10] } else { &[1, 200, 64 << 10] };
    let outboxes: &[usize] = if style::uses_strong(seed) {
        &[4 << 10, 16 << 10, 64 << 10, 1 << 20]
    } else {
        &[300, 1000, 4000, 64 << 10, 1 << 20]
    };
    Limits {
        output_pause: chance.pick(&[64, 4096, 1 << 20]),
        outbox_size_max: chance.pick(outboxes),
        link_output: chance.pick(&[50, 1000, 256 << 10]),
        offer_size: chance.pick(pages),
        repair_span: chance.pick(&[1, 4, 256]),
        log_gathered_max: chance.pick(&[1, 1000, 64 << 20, 64 << 20]),
        checkpoint_log_min: chance.pick(&[1000, 10_000, 64 << 10, 64 << 20]),
        checkpoint_pace_min: Chance::new(seed, "pace", 0).pick(&[1, 1000, usual_pace, usual_pace]),
        checkpoint_slice: chance.pick(&[1, 300, 32 << 10]),
        entries_window: chance.pick(&[2000, 64 << 10, Limits::DEFAULT.entries_window]),
        entries_kept: chance.pick(&[0, 2000, 20_000, Limits::DEFAULT.entries_kept]),
        log_read_size: Chance::new(seed, "log reads", 0).pick(&[
            0,
            8000,
            Limits::DEFAULT.log_read_size,
        ]),
        requests_max,
        requests_size_max,
        ..Limits::DEFAULT
    }
}

/// Returns the two nodes of a slow link, if there is one, and its additional latency in milliseconds.
fn draw_slow_link(chance: &mut Chance, nodes: usize) -> Option<(usize, usize, u64)> {
    (chance.percent(20) && nodes > 1).then(|| {
        let slow = chance.pick(&[20, 50, 100, 300]);
        (0, chance.between(1, nodes as u64 - 1) as usize, slow)
    })
}
