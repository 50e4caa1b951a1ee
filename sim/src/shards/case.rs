//! What a seed draws before the run: the clusters, the network, the clients, and the kinds of faults.

use crate::chance::Chance;
use base::{limits::Limits, slot::Slot};
use harness::cluster::Setup;
use std::{collections::BTreeMap, fmt};

/// A millisecond. Times are in microseconds.
pub(super) const MS: u64 = 1000;
/// The tags of one slot. Clients go on to the next one when a history has grown hard to check.
const GENERATIONS: usize = 8;
/// Of one run.
const STRIKES_MAX: u64 = 16;
/// No two clocks drift further apart in a run.
const DRIFT_MAX: u64 = 10 * MS;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    pub(super) seed: u64,
    pub(super) mood: Mood,
    pub(super) setup: Setup,
    pub(super) pace: Pace,
    /// How many slots clients use, and the beginnings of their keys. The first tags have one of these slots each. They
    /// are followed by their successors, in the same order.
    pub(super) used_slots: usize,
    pub(super) tags: Vec<String>,
    pub(super) databases: Vec<u8>,
    /// Clients with pipelines of up to `depth` requests, and those that only wait for lists.
    pub(super) workers: usize,
    pub(super) depth: u64,
    pub(super) waiters: usize,
    /// Bytes of an element of a list.
    pub(super) width: usize,
    /// Of a thousand requests.
    pub(super) flushes: u64,
    /// How many the operator gives.
    pub(super) commands: u64,
    pub(super) faults: Vec<Fault>,
    /// How often a fault strikes at a step of a move, in percent.
    pub(super) aim: u64,
    /// The longest time between faults that are not aimed.
    pub(super) gap: u64,
    /// At most so many faults strike, so many members are replaced, and so often a shard is full.
    pub(super) strikes: u64,
    pub(super) replacements: u64,
    pub(super) shortages: u64,
    /// None if all nodes have the same clocks.
    pub(super) skew: Option<Skew>,
    /// Clients run scripts, and the warden is at work.
    pub(super) has_scripts: bool,
    /// There are subscribers, and clients that cache keys.
    pub(super) has_listeners: bool,
}

/// How far the wall clocks are set apart, at most: those of one shard, and the shards among each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Skew {
    pub(super) within_ms: u64,
    pub(super) between_ms: u64,
}

/// How much goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mood {
    /// Nothing, so no request may fail.
    Quiet,
    /// Now and then a leader, or both leaders of a move. Only their own clients may get errors.
    Leaders,
    Rough,
}

/// How the network and the disks behave without a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pace {
    /// The time of a round, in which a message can take one hop.
    pub(super) hop: u64,
    /// How often a step is left for a later round, and how often only a part of some bytes arrives, in percent.
    pub(super) late: u64,
    pub(super) torn: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// It takes no turn, and its `Busy` frames go out.
    Busy,
    /// Some links of a node break.
    Cut,
    /// It is cut off from its fellow members, and not from other shards.
    Depose,
    /// The same, and it is killed in the end.
    Doom,
    Freeze,
    Isolate,
    Kill,
    /// Some of its links stand still, and new ones work.
    Lag,
    /// Nothing that it sends arrives.
    Mute,
    /// All nodes of its shard are killed, or all but one.
    Outage,
    PowerLoss,
    SlowDisk,
    /// Its shard is cut off from another one.
    Split,
    /// It stops in order.
    Stop,
    /// It is cut off from other shards, so its hints grow stale.
    Strand,
    Wipe,
}

impl Fault {
    pub(super) const ALL: [Self; 16] = [
        Self::Busy,
        Self::Cut,
        Self::Depose,
        Self::Doom,
        Self::Freeze,
        Self::Isolate,
        Self::Kill,
        Self::Lag,
        Self::Mute,
        Self::Outage,
        Self::PowerLoss,
        Self::SlowDisk,
        Self::Split,
        Self::Stop,
        Self::Strand,
        Self::Wipe,
    ];

    fn fits(self, mood: Mood, nodes: usize) -> bool {
        let needs_fellows =
            matches!(self, Self::Depose | Self::Doom | Self::Outage | Self::PowerLoss | Self::Wipe);
        match mood {
            Mood::Quiet => false,
            // It is drawn separately, together with small pieces.
            _ if self == Self::Busy => false,
            Mood::Leaders => matches!(self, Self::Freeze | Self::Isolate | Self::Kill | Self::Stop),
            Mood::Rough => nodes >= 3 || !needs_fellows,
        }
    }
}

impl Case {
    /// `nodes` is the size of each shard, unless the seed is to choose it.
    pub fn draw(seed: u64, nodes: Option<usize>) -> Self {
        let chance = &mut Chance::new(seed, "shards", 0);
        let drawn = chance.pick(&[1, 3, 3]);
        let nodes = nodes.unwrap_or(drawn);
        let mood = match chance.below(10) {
            0 => Mood::Quiet,
            1 | 2 if nodes >= 3 => Mood::Leaders,
            _ => Mood::Rough,
        };
        let (clusters, slots) = (chance.pick(&[2, 3, 3, 4]), chance.pick(&[4, 4, 4, 8, 8, 16, 70]));
        let mut limits = draw_limits(chance, mood, slots);
        let fitting = Vec::from_iter(Fault::ALL.into_iter().filter(|kind| kind.fits(mood, nodes)));
        let share = chance.pick(&[20, 40, 100]);
        let some = Vec::from_iter(fitting.iter().copied().filter(|_| chance.percent(share)));
        let mut faults = if some.is_empty() { fitting } else { some };
        let long_work = &mut Chance::new(seed, "shard long work", 0);
        if long_work.percent(40) {
            limits.entry_piece = long_work.pick(&[60, 300]);
        }
        if mood != Mood::Quiet && long_work.percent(40) {
            faults.push(Fault::Busy);
        }
        let used_slots = slots.min(6) as usize;
        let twist = &mut Chance::new(seed, "shard twists", 0);
        let has_cluster_ports = twist.percent(40);
        Self {
            seed,
            mood,
            setup: Setup { nodes, clusters, slots, limits, has_cluster_ports, ..Setup::default() },
            pace: Pace {
                hop: chance.pick(&[200, 500, 1000]),
                late: chance.pick(&[0, 20, 50]),
                torn: chance.pick(&[0, 0, 15]),
            },
            used_slots,
            tags: draw_tags(chance, used_slots, slots),
            databases: chance.pick(&[&[0][..], &[0], &[0, 3]]).to_vec(),
            workers: chance.between(2, 6) as usize,
            depth: chance.pick(&[1, 4, 8]),
            waiters: chance.between(0, 2) as usize,
            width: chance.pick(&[8, 200, 200, 1000]),
            flushes: chance.pick(&[0, 10, 40]),
            commands: chance.between(4, 12),
            faults,
            aim: chance.pick(&[3, 10, 25]),
            gap: chance.pick(&[300, 1000, 5000]) * MS,
            strikes: STRIKES_MAX,
            replacements: twist.pick(&[0, 0, 0, 1, 3]) * u64::from(nodes >= 3),
            shortages: twist.pick(&[0, 0, 0, 3]),
            skew: twist.percent(40).then(|| Skew {
                within_ms: twist.pick(&[0, 5, 50, 400, 20_000]),
                between_ms: twist.pick(&[0, 50, 400, 3_600_000]),
            }),
            has_scripts: twist.percent(40),
            has_listeners: Chance::new(seed, "shard listeners", 1).percent(50),
        }
    }

    /// The most by which two wall clocks ever differ.
    pub(super) fn clocks_apart(&self) -> u64 {
        self.skew.map_or(0, |skew| (skew.within_ms + skew.between_ms) * MS + DRIFT_MAX)
    }

    /// Whether the client with this number is in cluster mode.
    pub(super) const fn is_direct(&self, client: usize) -> bool {
        self.setup.has_cluster_ports && client.is_multiple_of(2)
    }

    /// That of the tag with this number.
    pub(super) fn slot_of(&self, tag: usize) -> u32 {
        Slot::of(self.tags[tag].as_bytes(), self.setup.slots).0
    }
}

/// Small ones bring about slices, checkpoints and snapshots.
fn draw_limits(chance: &mut Chance, mood: Mood, slots: u32) -> Limits {
    let usual = Limits::DEFAULT;
    let slices: &[usize] =
        if slots > 8 { &[4000, 128 << 10] } else { &[100, 300, 4000, 128 << 10] };
    let kept = chance.pick(&[0, 2000, usual.entries_kept]);
    Limits {
        output_pause: chance.pick(&[64, 4096, usual.output_pause]),
        log_gathered_max: chance.pick(&[1000, usual.log_gathered_max, usual.log_gathered_max]),
        checkpoint_log_min: chance.pick(&[10_000, 64 << 10, usual.checkpoint_log_min]),
        checkpoint_slice: chance.pick(slices),
        entries_window: chance.pick(&[2000, usual.entries_window, usual.entries_window]),
        // A write that a snapshot may hide is in doubt.
        entries_kept: if mood == Mood::Rough { kept } else { usual.entries_kept },
        ..usual
    }
}

fn draw_tags(chance: &mut Chance, count: usize, slots: u32) -> Vec<String> {
    let mut names = BTreeMap::new();
    while names.len() < count {
        let name = format!("t{}", chance.below(100));
        names.insert(Slot::of(name.as_bytes(), slots), name);
    }
    let tags = |generation| names.values().map(move |name| format!("{{{name}}}{generation}"));
    (0..GENERATIONS).flat_map(tags).collect()
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, mood, setup, pace, workers, depth, waiters, databases, .. } = self;
        let Setup { nodes, clusters, slots, limits, .. } = setup;
        writeln!(f, "seed {seed}")?;
        writeln!(f, "  clusters  {clusters} of {nodes} nodes, {slots} slots")?;
        let (slice, kept) = (limits.checkpoint_slice, limits.entries_kept);
        write!(f, "  limits    slices of {slice} bytes, {kept} bytes of entries kept, ")?;
        writeln!(f, "pieces of {} bytes", limits.entry_piece)?;
        let Pace { hop, late, torn } = pace;
        writeln!(f, "  network   {hop} us a hop, {late} % of steps late, {torn} % torn")?;
        writeln!(f, "  clients   {workers} with up to {depth} requests, {waiters} that wait")?;
        let tags = self.tags.iter().enumerate().take(self.used_slots);
        let tags =
            Vec::from_iter(tags.map(|(at, tag)| format!("{tag} (slot {})", self.slot_of(at))));
        writeln!(f, "  keys      databases {databases:?}, tags {}", tags.join(", "))?;
        let Self { has_scripts, commands, replacements, shortages, strikes, .. } = self;
        let ports = setup.has_cluster_ports;
        write!(f, "  uses      cluster ports: {ports}; scripts and users: {has_scripts}; ")?;
        writeln!(f, "messages and caches: {}", self.has_listeners)?;
        write!(f, "  operator  {commands} commands, up to {replacements} new members ")?;
        writeln!(f, "and {shortages} full shards")?;
        if let Some(Skew { within_ms, between_ms }) = self.skew {
            writeln!(
                f,
                "  clocks    {within_ms} ms apart in a shard, {between_ms} ms between them"
            )?;
        }
        write!(f, "  faults    {mood:?}, up to {strikes}: {:?}", self.faults)
    }
}
