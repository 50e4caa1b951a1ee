//! What a seed draws before the run: the clusters, the network, the clients, and the kinds of faults.

use crate::chance::Chance;
use base::{limits::Limits, slot::Slot};
use harness::cluster::Setup;
use std::{collections::BTreeMap, fmt};

/// A millisecond. Times are in microseconds.
pub(super) const MS: u64 = 1000;
/// Number of tags (key prefixes) for each slot. Clients switch to the next tag when the history of one has become hard
/// to check.
const GENERATIONS: usize = 8;
/// Maximum number of faults in one run.
const STRIKES_MAX: u64 = 16;
/// Upper bound on how far two clocks drift apart in a run.
const DRIFT_MAX: u64 = 10 * MS;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    pub(super) seed: u64,
    pub(super) mood: Mood,
    pub(super) setup: Setup,
    pub(super) pace: Pace,
    /// Number of slots that clients use. The first `used_slots` of the key prefixes in `tags` are in one of these slots
    /// each. Their successors follow, in the same order.
    pub(super) used_slots: usize,
    pub(super) tags: Vec<String>,
    pub(super) databases: Vec<u8>,
    /// Number of clients that send pipelines of up to `depth` requests. The `waiters` are further clients that only
    /// block on lists.
    pub(super) workers: usize,
    pub(super) depth: u64,
    pub(super) waiters: usize,
    /// Size of a list element in bytes.
    pub(super) width: usize,
    /// Flushes per thousand requests.
    pub(super) flushes: u64,
    /// Number of commands that the operator sends.
    pub(super) commands: u64,
    pub(super) faults: Vec<Fault>,
    /// Percentage of the steps of a move that trigger a fault.
    pub(super) aim: u64,
    /// Maximum time between the faults that occur at random times.
    pub(super) gap: u64,
    /// Maximum number of faults. The next two fields limit how many members are replaced and how often a shard is full.
    pub(super) strikes: u64,
    pub(super) replacements: u64,
    pub(super) shortages: u64,
    /// How far the clocks differ, or `None` if all nodes have the same clocks.
    pub(super) skew: Option<Skew>,
    /// Whether clients run scripts, and the client that manages users and scripts (`Warden`) is active.
    pub(super) has_scripts: bool,
    /// Whether there are subscribers and clients that cache keys.
    pub(super) has_listeners: bool,
}

/// Maximum offsets between wall clocks: within one shard, and between shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Skew {
    pub(super) within_ms: u64,
    pub(super) between_ms: u64,
}

/// How severe the faults of a run are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mood {
    /// No faults, so no request may fail.
    Quiet,
    /// Occasional faults at a leader, or at both leaders of a move. Only the clients of those nodes may get errors.
    Leaders,
    Rough,
}

/// How the network and the disks behave without a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pace {
    /// Duration of a round, in which a message can travel one hop.
    pub(super) hop: u64,
    /// Percentage of steps that are postponed to a later round. The next field is the percentage of deliveries in which
    /// only some of the bytes arrive.
    pub(super) late: u64,
    pub(super) torn: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// The node handles no input, but sends `Busy` frames.
    Busy,
    /// Some links of a node break.
    Cut,
    /// The node is cut off from the members of its shard, but not from other shards.
    Depose,
    /// Like `Depose`, but the node is killed when the fault ends.
    Doom,
    Freeze,
    Isolate,
    Kill,
    /// Some of the node's links stall, while new links work.
    Lag,
    /// Nothing that the node sends arrives.
    Mute,
    /// All nodes of the shard are killed, or all but one.
    Outage,
    PowerLoss,
    SlowDisk,
    /// The node's shard is cut off from another shard.
    Split,
    /// The node stops gracefully.
    Stop,
    /// The node is cut off from other shards, so its routing hints become stale.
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
            // `Busy` is drawn separately, together with the size of entry pieces.
            _ if self == Self::Busy => false,
            Mood::Leaders => matches!(self, Self::Freeze | Self::Isolate | Self::Kill | Self::Stop),
            Mood::Rough => nodes >= 3 || !needs_fellows,
        }
    }
}

impl Case {
    /// Draws the case of a seed. `nodes` is the size of each shard, or `None` to let the seed choose it.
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

    /// Returns the maximum difference between any two wall clocks during the run.
    pub(super) fn clocks_apart(&self) -> u64 {
        self.skew.map_or(0, |skew| (skew.within_ms + skew.between_ms) * MS + DRIFT_MAX)
    }

    /// Whether the client with this number is in cluster mode.
    pub(super) const fn is_direct(&self, client: usize) -> bool {
        self.setup.has_cluster_ports && client.is_multiple_of(2)
    }

    /// Returns the slot of the tag with this index.
    pub(super) fn slot_of(&self, tag: usize) -> u32 {
        Slot::of(self.tags[tag].as_bytes(), self.setup.slots).0
    }
}

/// Draws the nodes' limits. Small limits cause checkpoints and snapshots, and split them into several slices.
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
        // A write whose outcome a snapshot may hide is in doubt, so only rough cases keep few entries.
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
