//! Draws cases with several shards. Most of their faults are triggered by the steps of slot moves.

use base::{limits::Limits, probe::Hook};

use super::slow_reads;
use crate::{
    case::{
        Case, Chop, Config, Disks, Fault, FaultClass, FaultKind, Feature, Features, MoveStep,
        OlderDisks, Peers, Port, Remedy, Room, Severity, Shards, Way, When, config::TIMING,
    },
    chance::Chance,
};

/// The faults at a fixed time start between these two times.
const START_MS: u64 = 100;
const SPAN_MS: u64 = 3000;
/// Choices for the duration of a fault. Links time out after 450 ms, and requests after 1800 ms.
const DURATIONS_MS: [u64; 10] = [3, 10, 30, 100, 100, 300, 500, 600, 900, 2400];
/// Duration of a fault with [`Severity::OneNode`]: long enough for a new leader to be elected and to answer the pending
/// requests.
const FAILOVER_MS: u64 = 1200;
/// Choices for how long a shard is full. A shard that has refused slots is not offered any for 1000 ms.
const FULL_MS: [u64; 5] = [30, 300, 300, 1200, 2500];
/// Maximum drift in parts per million. The nodes rely on their monotonic clocks drifting apart no faster.
const DRIFT_PPM_MAX: u64 = 100;

/// Percentage of brief cases. A fault of theirs begins at one of the first few times that its step is taken.
const BRIEF_PERCENT: u64 = 50;
const BRIEF_STEPS_MAX: u64 = 3;

/// The faults that the other nodes must hide from their clients.
const FAILOVERS: [FaultClass; 6] = [
    FaultClass::Failover,
    FaultClass::Isolation,
    FaultClass::Kill,
    FaultClass::Pause,
    FaultClass::SlowDisk,
    FaultClass::Stop,
];
/// The faults of a severe case. Those that find the most bugs are listed several times.
const SEVERE: [FaultClass; 35] = [
    FaultClass::BitRot,
    FaultClass::Blackout,
    FaultClass::BrokenLinks,
    FaultClass::ClientPause,
    FaultClass::ColdRestart,
    FaultClass::DiskFull,
    FaultClass::Failover,
    FaultClass::HalfOpen,
    FaultClass::Isolation,
    FaultClass::Isolation,
    FaultClass::Kill,
    FaultClass::Kill,
    FaultClass::Kill,
    FaultClass::LowDisk,
    FaultClass::MisdirectedWrite,
    FaultClass::NarrowLinks,
    FaultClass::OldSecret,
    FaultClass::OneWay,
    FaultClass::PartialIsolation,
    FaultClass::PartialIsolation,
    FaultClass::PartialIsolation,
    FaultClass::Partition,
    FaultClass::Pause,
    FaultClass::PowerLoss,
    FaultClass::Reset,
    FaultClass::ShardPartition,
    FaultClass::Shield,
    FaultClass::ShorterLog,
    FaultClass::SlowDisk,
    FaultClass::SlowLink,
    FaultClass::StalledLinks,
    FaultClass::Stop,
    FaultClass::SyncFails,
    FaultClass::Unreadable,
    FaultClass::Wipe,
];
/// Hooks that may trigger a fault.
const HOOKS: [Hook; 5] = [
    Hook::CheckpointBegun,
    Hook::Forwarded,
    Hook::SnapshotBegun,
    Hook::SnapshotInstalled,
    Hook::VoteSent,
];

pub(super) fn draw(seed: u64, features: Features, size: Option<usize>) -> Case {
    let shards = draw_workload(seed, features, size);
    if Chance::new(seed, "brief shards", 0).percent(BRIEF_PERCENT) {
        return draw_brief(seed, features, shards);
    }
    let mut config = draw_config(seed, &shards, None);
    let faults = draw_faults(seed, features, &mut config, &shards);
    with_shards(seed, config, shards, faults)
}

/// Draws a small, quick case in which a second shard joins and is removed. Its few faults begin at the first steps of
/// that.
fn draw_brief(seed: u64, features: Features, shards: Shards) -> Case {
    let chance = &mut Chance::new(seed, "brief shards", 1);
    let shards = Shards {
        commands: chance.between(2, 3),
        workers: 2,
        replacements: shards.replacements.min(1),
        ..shards
    };
    let mut config = draw_config(seed, &shards, Some((2, chance.pick(&[2, 4]))));
    let mut faults = draw_faults(seed, features, &mut config, &shards);
    faults.retain(|fault| {
        matches!(fault.when, When::OnStep { nth: ..=BRIEF_STEPS_MAX, .. })
            && fault.for_ms <= FAILOVER_MS
    });
    with_shards(seed, config, shards, faults)
}

/// Draws all faults, and the clocks in `config`.
pub(super) fn draw_faults(
    seed: u64,
    features: Features,
    config: &mut Config,
    shards: &Shards,
) -> Vec<Fault> {
    let evicts = features.has(Feature::Eviction) && shards.has_keyspace_events;
    let mut faults = draw_failures(seed, config, shards);
    faults.extend(draw_full_shards(seed, shards, evicts));
    faults.extend(skew_clocks(seed, config, shards.size));
    faults.extend(draw_stalls(seed, features, config, shards));
    faults
}

pub(super) fn idle(clusters: usize, size: usize) -> Case {
    let config = Config { slots: 2 * clusters as u32, ..plain_config(clusters * size) };
    with_shards(0, config, Shards::idle(size), Vec::new())
}

fn with_shards(seed: u64, config: Config, shards: Shards, faults: Vec<Fault>) -> Case {
    Case { shards: Some(shards), ..Case::without_clients(seed, config, faults) }
}

fn draw_workload(seed: u64, features: Features, size: Option<usize>) -> Shards {
    let chance = &mut Chance::new(seed, "shards", 0);
    let drawn = if features.has(Feature::Members) { 3 } else { chance.pick(&[1, 3]) };
    let size = size.unwrap_or(drawn);
    let severity = match chance.below(10) {
        0 => Severity::Healthy,
        1 | 2 if size >= 3 => Severity::OneNode,
        _ => Severity::Severe,
    };
    Shards {
        size,
        severity,
        commands: chance.between(4, 12),
        replacements: chance.pick(&[1, 3]) * u64::from(size >= 3 && features.has(Feature::Members)),
        databases: chance.pick(&[&[0][..], &[0], &[0, 3]]).to_vec(),
        workers: chance.between(2, 6) as usize,
        depth: chance.pick(&[1, 4, 8]),
        waiters: chance.pick(&[1, 2]) * usize::from(features.has(Feature::Queues)),
        element_size: chance.pick(&[8, 200, 200, 1000]),
        flushes: chance.pick(&[0, 10, 40]),
        unread_ms: chance.pick(&[2000, 2000, TIMING.drain.0 + 2000]),
        has_cluster_ports: features.has(Feature::ClusterPort),
        has_scripts: features.has_any(&[Feature::Scripts, Feature::Users]),
        has_pubsub: features.has(Feature::PubSub),
        has_keyspace_events: features.has_any(&[Feature::Eviction, Feature::KeyspaceEvents]),
        has_functions: features.has(Feature::Functions),
        has_fields: features.has(Feature::Fields),
        has_late_writes: severity != Severity::Healthy && chance.percent(30),
        has_waits: features.has(Feature::Wait),
        older_disks: draw_older_disks(seed, size),
    }
}

fn draw_older_disks(seed: u64, size: usize) -> Option<OlderDisks> {
    let chance = &mut Chance::new(seed, "older disks", 0);
    let (most, is_cold) = (chance.pick(&[5, 20, 80]), chance.percent(60));
    match chance.below(10) {
        0..4 => Some(OlderDisks::OfShard { after_steps: chance.below(most), is_cold }),
        4 | 5 if size == 3 => Some(OlderDisks::OfMember),
        _ => None,
    }
}

/// Returns the variant that `seed` derives from a case: its clients act at other times, and its faults begin at nearby
/// steps. Half of the variants also lose some faults, and get a few new ones.
pub(super) fn near(seed: u64, parent: &Case, shards: &Shards) -> Case {
    let (chance, mut case) = (&mut Chance::new(seed, "near", 1), parent.clone());
    (case.seed, case.why) = (seed, String::new());
    case.config.limits = with_room_for_slow_disk(case.config.limits, shards.severity);
    for fault in &mut case.faults {
        if let When::OnStep { nth, .. } = &mut fault.when {
            *nth = (*nth + chance.pick(&[0, 1, 1, 1, 2])).max(2) - 1;
        }
    }
    if chance.percent(50) {
        case.faults.retain(|_| chance.percent(75));
        let drawn = draw_failures(seed, &case.config, shards);
        case.faults.extend(drawn.into_iter().take(chance.between(1, 6) as usize));
    }
    case.shards =
        Some(Shards { older_disks: draw_older_disks(seed, shards.size), ..shards.clone() });
    case
}

/// Returns nodes with the limits and the timing of production, on a fast network.
pub(super) fn plain_config(nodes: usize) -> Config {
    Config {
        nodes,
        founders: None,
        has_discovery: false,
        clients: 0,
        slots: 4,
        span_ms: SPAN_MS,
        start_ms: START_MS,
        tick_ms: 10,
        turn_us: 0,
        latency_ms: (0, 1),
        slow_link: None,
        shuffle: false,
        window: 64,
        chop: None,
        clock_offsets_ms: vec![0; nodes],
        clock_origins_ms: Vec::new(),
        clock_rates_ppm: vec![0; nodes],
        window_bytes: 64 << 10,
        core: (0..nodes).collect(),
        restored: Vec::new(),
        upgraded: false,
        disks: Disks::default(),
        limits: Limits::DEFAULT,
        timing: TIMING,
        leases: None,
        priorities: Vec::new(),
        has_cluster_ports: false,
        has_sentinel_ports: false,
        acl_file_changes_ms: Vec::new(),
        old_incarnations: Vec::new(),
    }
}

/// Draws the environment. `counts` may give the numbers of clusters and of slots.
pub(super) fn draw_config(seed: u64, shards: &Shards, counts: Option<(usize, u32)>) -> Config {
    let chance = &mut Chance::new(seed, "shard config", 0);
    let (clusters, slots) = counts
        .unwrap_or_else(|| (chance.pick(&[2, 3, 3, 4]), chance.pick(&[4, 4, 4, 8, 8, 16, 70])));
    Config {
        slots,
        turn_us: chance.pick(&[0, 100, 300]),
        latency_ms: (0, chance.pick(&[1, 1, 2])),
        chop: chance.percent(30).then(|| Chop {
            read_max: chance.pick(&[40, 200, 1000]),
            write_max: chance.pick(&[100, 2000]),
            stall_percent: chance.pick(&[0, 5]),
            whole_percent: 85,
        }),
        window_bytes: chance.pick(&[8 << 10, 64 << 10, 64 << 10]),
        disks: Disks {
            batch_us: chance.pick(&[(50, 200), (100, 1000), (500, 3000)]),
            everysec: chance.percent(35),
            segment_size: chance.pick(&[4000, 64 << 10, 64 << 20]),
            has_small_frames: false,
        },
        limits: draw_limits(chance, shards.severity, slots),
        ..plain_config(clusters * shards.size)
    }
}

/// Draws the nodes' limits. Small limits cause checkpoints and snapshots, and split them into several slices.
fn draw_limits(chance: &mut Chance, severity: Severity, slots: u32) -> Limits {
    let usual = Limits::DEFAULT;
    let slices: &[usize] =
        if slots > 8 { &[4000, 128 << 10] } else { &[100, 300, 4000, 128 << 10] };
    let kept = chance.pick(&[0, 2000, usual.entries_kept]);
    let limits = Limits {
        output_pause: chance.pick(&[64, 4096, usual.output_pause]),
        log_gathered_max: chance.pick(&[1000, usual.log_gathered_max, usual.log_gathered_max]),
        checkpoint_log_min: chance.pick(&[10_000, 64 << 10, usual.checkpoint_log_min]),
        checkpoint_slice: chance.pick(slices),
        entries_window: chance.pick(&[2000, usual.entries_window, usual.entries_window]),
        // A write whose outcome a snapshot may hide is in doubt, so only severe cases keep few entries.
        entries_kept: if severity == Severity::Severe { kept } else { usual.entries_kept },
        entry_piece: if chance.percent(40) { chance.pick(&[60, 300]) } else { usual.entry_piece },
        ..usual
    };
    with_room_for_slow_disk(limits, severity)
}

/// A node whose queue for the log is full reads nothing from its peers. If its slow disk must fail no request at the
/// others, the queue needs its usual size.
fn with_room_for_slow_disk(limits: Limits, severity: Severity) -> Limits {
    let log_gathered_max = Limits::DEFAULT.log_gathered_max;
    if severity == Severity::OneNode { Limits { log_gathered_max, ..limits } } else { limits }
}

/// Gives the nodes of some seeds clocks of their own, which differ within a shard, and by more between shards. Returns
/// jumps of these clocks.
fn skew_clocks(seed: u64, config: &mut Config, size: usize) -> Vec<Fault> {
    let chance = &mut Chance::new(seed, "shard clocks", 0);
    if !chance.percent(40) {
        return Vec::new();
    }
    let within_ms = chance.pick(&[0, 5, 50, 400, 20_000]);
    let between_ms = chance.pick(&[0, 50, 400, 3_600_000]);
    let mut jumps = Vec::new();
    let mut floor_ms = 0;
    for node in 0..config.nodes {
        if node.is_multiple_of(size) {
            floor_ms = chance.between(0, between_ms) as i64;
        }
        let ahead_ms = chance.between(0, within_ms) as i64;
        config.clock_offsets_ms[node] = floor_ms + ahead_ms;
        config.clock_rates_ppm[node] = chance.between(0, DRIFT_PPM_MAX) as i64;
        config.clock_origins_ms.push(chance.below(100_000));
        if within_ms > 0 && chance.percent(60) {
            let by_ms = chance.between(0, within_ms) as i64 - ahead_ms;
            let when = When::At(chance.between(START_MS, SPAN_MS));
            let kind = FaultKind::ClockJump { node, by_ms };
            jumps.push(Fault { when, for_ms: chance.between(100, 2000), kind });
        }
    }
    jumps
}

/// Draws faults that leave a whole shard without memory or disk space, or make it evict keys.
fn draw_full_shards(seed: u64, shards: &Shards, evicts: bool) -> Vec<Fault> {
    let chance = &mut Chance::new(seed, "full shards", 0);
    let mut faults = Vec::new();
    for _ in 0..if evicts || chance.percent(45) { 5 } else { 0 } {
        let node = chance.pick(&[0, shards.size]);
        let kind = match chance.below(5) {
            _ if evicts => FaultKind::MemoryLimit { node, room: Room::ByEviction },
            0 | 1 => FaultKind::LowDisk { node, whole_shard: true },
            2 | 3 => FaultKind::MemoryLimit { node, room: Room::None },
            _ => FaultKind::MemoryLimit { node, room: Room::Little },
        };
        faults.push(Fault { when: on_step(chance), for_ms: chance.pick(&FULL_MS), kind });
    }
    faults
}

fn on_step(chance: &mut Chance) -> When {
    let most = chance.pick(&[3, 8, 20]);
    When::OnStep { step: chance.pick(&MoveStep::ALL), nth: chance.between(1, most), after_ms: 0 }
}

/// Draws the failures of nodes, disks and links. Each seed enables only some classes of them.
fn draw_failures(seed: u64, config: &Config, shards: &Shards) -> Vec<Fault> {
    let chance = &mut Chance::new(seed, "shard faults", 0);
    let mut all = match shards.severity {
        Severity::Healthy => return Vec::new(),
        Severity::OneNode => FAILOVERS.to_vec(),
        Severity::Severe => SEVERE.to_vec(),
    };
    // With `everysec`, a blackout loses acknowledged writes.
    all.retain(|class| *class != FaultClass::Blackout || !config.disks.everysec);
    let share = chance.pick(&[20, 40, 100]);
    let some = Vec::from_iter(all.iter().copied().filter(|_| chance.percent(share)));
    let mut classes = if some.is_empty() { all } else { some };
    if chance.percent(40) {
        classes.push(FaultClass::Busy);
    }
    let mut faults = Vec::new();
    for number in 0..chance.pick(&[6, 14, 28]) {
        let chance = Chance::new(seed, "shard fault", number);
        faults.extend(Drawing { chance, config, shards }.failure(&classes));
    }
    faults
}

/// Draws at most one each of a long freeze, a series of long turns, a fatal request and a runaway script.
fn draw_stalls(seed: u64, features: Features, config: &Config, shards: &Shards) -> Vec<Fault> {
    let chance = &mut Chance::new(seed, "shard stalls", 0);
    let (size, is_severe) = (shards.size, shards.severity == Severity::Severe);
    // Most runs reach these steps.
    let early_step = |chance: &mut Chance| When::OnStep {
        step: chance.pick(&MoveStep::ALL),
        nth: chance.between(1, 2),
        after_ms: 0,
    };
    let node_of_move = |chance: &mut Chance| chance.below(2 * size as u64) as usize;
    let mut faults = Vec::new();
    if shards.has_late_writes {
        let kind = FaultKind::Pause { node: node_of_move(chance) };
        let for_ms = TIMING.request.0 + features.added_timeout_ms() + 200;
        faults.push(Fault { when: early_step(chance), for_ms, kind });
    }
    if shards.severity != Severity::Healthy && chance.percent(25) {
        let (when, node) = (early_step(chance), node_of_move(chance));
        faults.extend(slow_reads::series(chance, config, &when, node));
        if is_severe && chance.percent(50) {
            let kind = FaultKind::Isolation { node: chance.pick(&[0, size]), way: Way::Both };
            faults.push(Fault { when, for_ms: slow_reads::duration_ms(config), kind });
        }
    }
    // These two hit a leader that the fault does not name, so the other severities could not excuse it.
    if is_severe && chance.percent(70) {
        let panics = chance.percent(50);
        let freezes = !panics && chance.percent(50);
        let kind = FaultKind::FatalRequest { node: node_of_move(chance), freezes, panics };
        faults.push(Fault { when: early_step(chance), for_ms: chance.pick(&[900, 2400]), kind });
    }
    if is_severe && chance.percent(90) {
        let other = chance.pick(&[None, Some(Remedy::Failover)]);
        let remedy = if size > 1 && chance.percent(80) { Some(Remedy::Kill) } else { other };
        let kind = FaultKind::RunawayScript { node: chance.pick(&[0, size]), remedy };
        faults.push(Fault { when: early_step(chance), for_ms: chance.pick(&[600, 1500]), kind });
    }
    faults
}

/// What is needed to draw one failure.
struct Drawing<'a> {
    chance: Chance,
    config: &'a Config,
    shards: &'a Shards,
}

impl Drawing<'_> {
    /// Draws a failure, which may consist of several faults with one trigger.
    fn failure(&mut self, classes: &[FaultClass]) -> Vec<Fault> {
        let (chance, size) = (&mut self.chance, self.shards.size);
        let [any, partner] = [(); 2].map(|()| chance.below(self.config.nodes as u64) as usize);
        let when = match chance.below(10) {
            0 | 1 => When::At(chance.between(START_MS, SPAN_MS)),
            2 => {
                let hook = chance.pick(&HOOKS).name().to_owned();
                When::OnNth { node: any, hook, nth: chance.pick(&[1, 2, 5]) }
            }
            _ => on_step(chance),
        };
        // Node 0 stands for the leader that takes the step, and node `size` for the other leader of the move.
        let victims = match (&when, chance.below(4)) {
            (When::OnStep { step, .. }, _) if step.is_of_levels() && chance.percent(50) => {
                vec![(any % (2 * size), partner)]
            }
            (When::OnStep { .. }, 0) => vec![(0, size), (size, 0)],
            (When::OnStep { .. }, 1) => vec![(size, 0)],
            (When::OnStep { .. }, _) => vec![(0, chance.pick(&[size, size, partner]))],
            (When::At(_) | When::OnNth { .. }, _) => vec![(any, partner)],
        };
        let mut faults = Vec::new();
        for (node, other) in victims {
            let other = if other == node { (node + size) % self.config.nodes } else { other };
            let class = self.chance.pick(classes);
            let for_ms = match class {
                FaultClass::Busy => self.chance.pick(&[150, 600, 2400, 5000]),
                _ if self.shards.severity == Severity::OneNode => FAILOVER_MS,
                _ => self.chance.pick(&DURATIONS_MS),
            };
            let fault = Fault { when: when.clone(), for_ms, kind: self.kind(class, node, other) };
            faults.push(fault.clone());
            faults.extend(self.companions(&fault));
        }
        faults
    }

    fn kind(&mut self, class: FaultClass, node: usize, other: usize) -> FaultKind {
        let chance = &mut self.chance;
        match class {
            FaultClass::BitRot => FaultKind::BitRot { node, is_scrubbed: other.is_multiple_of(2) },
            FaultClass::Blackout => FaultKind::Blackout,
            FaultClass::BrokenLinks => FaultKind::BrokenLinks { node },
            FaultClass::Busy => FaultKind::Busy { node },
            FaultClass::ClientPause => {
                FaultKind::ClientPause { node, holds_reads: chance.percent(30) }
            }
            FaultClass::ColdRestart => FaultKind::ColdRestart { node },
            FaultClass::Failover => FaultKind::Failover { node, port: Port::Main },
            FaultClass::DiskFull => FaultKind::DiskFull { node },
            FaultClass::HalfOpen => FaultKind::HalfOpen { node, other },
            FaultClass::Isolation if self.shards.severity == Severity::OneNode => {
                FaultKind::Isolation { node, way: Way::Both }
            }
            FaultClass::Isolation => {
                let way = chance.pick(&[Way::Both, Way::Both, Way::In, Way::Out, Way::Out]);
                FaultKind::Isolation { node, way }
            }
            FaultClass::Kill => FaultKind::Kill { node },
            FaultClass::LowDisk => FaultKind::LowDisk { node, whole_shard: false },
            FaultClass::MisdirectedWrite => {
                FaultKind::Misdirected { node, twin: chance.percent(50) }
            }
            FaultClass::NarrowLinks => {
                FaultKind::NarrowLinks { node, bytes_per_ms: chance.pick(&[20, 200]) }
            }
            FaultClass::OldSecret => FaultKind::OldSecret { node },
            FaultClass::OneWay => FaultKind::OneWay { from: node, to: other },
            FaultClass::PartialIsolation => {
                let peers = [Peers::OwnShard, Peers::OwnShard, Peers::OtherShards];
                let from = if self.shards.size > 1 { chance.pick(&peers) } else { peers[2] };
                FaultKind::PartialIsolation { node, from }
            }
            FaultClass::Partition => FaultKind::Partition { a: node, b: other },
            FaultClass::Pause => FaultKind::Pause { node },
            FaultClass::PowerLoss => FaultKind::PowerLoss { node },
            FaultClass::Reset => FaultKind::Reset { a: node, b: other },
            FaultClass::ShardPartition => FaultKind::ShardPartition { a: node, b: other },
            FaultClass::Shield => FaultKind::Shield { node },
            FaultClass::ShorterLog => {
                FaultKind::ShorterLog { node, cut: chance.percent(50), forgotten: false }
            }
            FaultClass::SlowDisk => {
                FaultKind::SlowDisk { node, by_ms: chance.pick(&[20, 200, 900]) }
            }
            FaultClass::SlowLink => {
                FaultKind::SlowLink { a: node, b: other, by_ms: chance.between(50, 400) }
            }
            FaultClass::StalledLinks => FaultKind::StalledLinks { node },
            FaultClass::Stop => FaultKind::Stop { node },
            FaultClass::SyncFails => FaultKind::SyncFails { node },
            FaultClass::Unreadable => FaultKind::Unreadable { node },
            FaultClass::Wipe => FaultKind::Wipe { node },
            other => unreachable!("{other:?} is not drawn with shards"),
        }
    }

    /// Draws further faults that make `fault` more harmful.
    fn companions(&mut self, fault: &Fault) -> Vec<Fault> {
        let (chance, size) = (&mut self.chance, self.shards.size);
        let kill_later = |node| Fault {
            when: fault.when.later_by(fault.for_ms - 1),
            for_ms: 3,
            kind: FaultKind::Kill { node },
        };
        match fault.kind {
            // Only a start reads the damaged or unreadable files.
            FaultKind::BitRot { node, .. } | FaultKind::Unreadable { node } => {
                vec![kill_later(node)]
            }
            // An outage of the whole shard, or of all its members but one.
            FaultKind::Kill { node }
                if self.shards.severity == Severity::Severe && chance.percent(40) =>
            {
                let (first, spared) = (node - node % size, node + chance.between(1, 2) as usize);
                let others = (first..first + size).filter(|other| ![node, spared].contains(other));
                others
                    .map(|node| Fault { kind: FaultKind::Kill { node }, ..fault.clone() })
                    .collect()
            }
            // Other shards reconnect to the deposed leader and ask for the outcome of their requests. Then it dies with
            // its uncommitted entries.
            FaultKind::PartialIsolation { node, from: Peers::OwnShard } if chance.percent(50) => {
                let broken = Fault { kind: FaultKind::BrokenLinks { node }, ..fault.clone() };
                vec![broken, kill_later(node)]
            }
            _ => Vec::new(),
        }
    }
}
