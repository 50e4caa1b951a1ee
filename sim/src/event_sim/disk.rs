//! The simulated disk of a node: the real log and checkpoint code on an in-memory disk, with faults.
//!
//! A job takes some time and changes the disk when it completes, or only in part if the process ends first. The page
//! cache survives the end of a process. In a power failure each unsynced sector is kept, lost or torn.

use super::{
    World,
    host::{Host, exit_at_bad_page},
    net::Event,
    scratch::serve,
};
use crate::{
    case::Disks,
    case::{FaultClass, Port},
    chance::Chance,
    node_config::{MASTER_NAME, SHARED_PORT, member_config, port_of},
    trace::EventKind,
};
use base::{members::Members, record::Db};
use data::command::parameters::{Settings, Zone};
use log::{
    Appender, Batch, CheckpointWriter, Chunk, Disk as _, DiskError, Entry, Extent, Home, Loss,
    Mode, OpenError, RunInfo, Seq,
};
use memory_disk::{Fate, InjectedFault, MemoryDisk};
use node::{Append, ClusterOptions, Found, Node, NodeConfig, SentinelOptions};
use requests::{Job, Part};
use std::collections::VecDeque;

mod requests;
mod storage;

/// The interval between syncs with `everysec`.
const SYNC_EVERY_US: u64 = 1_000_000;
/// With `everysec`, the percentage of turns in which the log can be written within the turn.
const AT_ONCE_PERCENT: u64 = 70;
/// The delay before a process that has exited by itself is restarted.
const RESPAWN_US: u64 = 300_000;

/// A node's disk, which outlives the incarnations of the node.
#[derive(Debug, Default)]
pub(super) struct Drive {
    pub(super) medium: MemoryDisk,
    appender: Option<Appender<MemoryDisk>>,
    writer: Option<CheckpointWriter<MemoryDisk>>,
    /// The first frame of the newest segment that was started for a checkpoint.
    segment: Option<Seq>,
    job: Option<Job>,
    parts: VecDeque<Part>,
    /// A chunk of the log that has been read but not yet passed to the node.
    read: Option<Result<Chunk, DiskError>>,
    /// The unmerged writes that the node has saved since the simulator last collected them, as RESP commands.
    pub(super) unmerged: Vec<u8>,
    /// The current time, if the log of this turn may be written within the turn, as the reactor
    /// does with `everysec`.
    pub(super) at_once_us: Option<u64>,
    /// The error of a log write within a turn, until the node is told. `excused` is whether a fault caused it.
    failed: Option<DiskError>,
    excused: bool,
    /// Whether there is new work to schedule since the last turn: a log write (first), and a `Part`, such as a part of
    /// a checkpoint (second).
    pub(super) asked: (bool, bool),
    pub(super) config: Disks,
    synced_us: u64,
    /// Since when there has been unsynced data, if there is any.
    dirty_us: Option<u64>,
    /// Number of power failures. It serves as the boot id of the machine.
    outages: u64,
    /// The latency that faults add to each job.
    pub(super) slower_us: u64,
    /// When the last job that a fault has slowed down completes, which may be after the fault has ended.
    pub(super) slowed_until_us: u64,
    /// Number of active faults that fill the disk (`full`) and that make it unreadable (`unreadable`).
    pub(super) full: u32,
    pub(super) unreadable: u32,
    /// Describes what the last start reported incorrectly, if anything.
    wrong: Option<&'static str>,
    /// `unsynced`: whether the node relies on unsynced data. `forgets`: whether data that it relied on may be gone, as
    /// after a power failure, so that the next start must report a loss.
    unsynced: bool,
    pub(super) forgets: bool,
    /// The loss that the last start reported.
    loss: Loss,
    /// Whether the last incarnation shut down gracefully, and none has started since.
    pub(super) closed: bool,
    /// Whether a fault makes the next sync fail.
    sync_fails: bool,
    /// Whether data is missing without a trace on the disk, and no incarnation has started since.
    pub(super) shortened: bool,
    /// The highest incarnation number that has ended.
    ended: u64,
    /// The node may have forgotten the versions that it assigned in incarnations up to this one.
    pub(super) forgotten: u64,
    /// The log's length, as kept in memory that survives a process restart but not a reboot. Startup compares it with
    /// the log to detect a lost tail.
    pub(super) seen: Option<Extent>,
    /// The files and bits that were flipped since the last start.
    pub(super) rotten: Vec<(String, usize)>,
    /// Whether the running node has checked its files since that bit was flipped.
    pub(super) is_scrubbed: bool,
    /// The name and the removed tail of the segment that was truncated, if no incarnation has started since.
    pub(super) cut: Option<(String, Vec<u8>)>,
    /// Whether frames that the node relied on were cut off, and no incarnation has started since. After a graceful
    /// shutdown the disk itself records the log's length, so a start finds damage, whatever the machine remembers.
    pub(super) lacks_frames: bool,
}

impl Drive {
    pub(super) fn new(config: Disks) -> Self {
        Self { config, ..Self::default() }
    }

    /// Opens the disk for a new incarnation, and replays all entries.
    pub(super) fn open(
        &mut self,
        home: &Home,
        wall_ms: u64,
        mode: &Mode,
        segment_size: u64,
        disaster: bool,
        replay: &mut dyn FnMut(Entry<'_>),
    ) -> Result<Found, OpenError> {
        // A start that repairs already knows about the damage.
        let tells = *mode == Mode::Normal && self.repair_misdirected();
        self.repair_unvouched_rot();
        let healthy = self.healthy(home, wall_ms);
        self.plan_trouble();
        let closed = std::mem::take(&mut self.closed) && !disaster && *mode == Mode::Normal;
        // An empty disk has nothing to recover from.
        let disaster = disaster && !self.medium.names()?.is_empty();
        let run_info = RunInfo {
            everysec: self.config.everysec,
            boot: self.outages.to_string(),
            disaster,
            seen: self.seen,
        };
        let (medium, who) = (&mut self.medium, (home, &run_info));
        let opened = log::open(medium, who, wall_ms, mode, replay, &mut |_| {})?;
        let less = healthy.is_some_and(|records| records > opened.report.records);
        if *mode == Mode::Normal && (less || tells) {
            self.wrong = Some("did not say that its data is damaged");
        }
        let loss = opened.report.loss;
        // The damage may have removed the clean-shutdown marker.
        let sound = self.rotten.is_empty();
        if closed && sound && (loss > self.loss || !opened.report.clean) {
            self.wrong = Some("had stopped in order and says that it may have lost something");
        }
        if std::mem::take(&mut self.forgets) && loss == Loss::None {
            self.wrong = Some("does not say that it may have lost what was not synced");
        }
        (self.loss, self.unsynced, self.cut, self.is_scrubbed) = (loss, false, None, false);
        self.lacks_frames = false;
        let found = Found::of(&opened, disaster);
        let mut appender = opened.appender;
        appender.set_segment_size(segment_size);
        // Only some cases use padding, because writes into padding are never misdirected.
        appender.set_padding(if self.config.everysec || segment_size > 1 << 20 { 0 } else { 1000 });
        self.seen = Some(appender.extent());
        self.appender = Some(appender);
        Ok(found)
    }

    /// Writes the log, and syncs it if necessary. Returns the batch that is durable now.
    pub(super) fn work(&mut self, now_us: u64) -> Result<Option<Batch>, DiskError> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        if self.fails_at().is_some_and(|at_us| at_us <= now_us)
            && let Some(appender) = &mut self.appender
        {
            appender.sync(&mut self.medium)?;
            (self.dirty_us, self.unsynced) = (None, false);
        }
        self.catch_up(now_us);
        let due = self.is_due(now_us);
        let (Some(job), Some(appender)) = (self.job.take(), &mut self.appender) else {
            return Ok(None);
        };
        appender.append(&mut self.medium, &job.entries, job.rotate)?;
        if !self.config.everysec || job.sync || job.rotate || due {
            appender.sync(&mut self.medium)?;
            (self.synced_us, self.dirty_us) = (now_us, None);
            self.unsynced = false;
        } else {
            self.dirty_us.get_or_insert(now_us);
            self.unsynced = true;
        }
        self.seen = Some(appender.extent());
        if job.rotate {
            self.segment = appender.segment();
        }
        Ok(Some(job.batch))
    }

    /// Returns when a sync that is set to fail is due, even without another write.
    fn fails_at(&self) -> Option<u64> {
        self.dirty_us.filter(|_| self.sync_fails).map(|since_us| since_us + SYNC_EVERY_US)
    }

    /// With `everysec`, whether a sync is due with the next batch.
    const fn is_due(&self, now_us: u64) -> bool {
        now_us >= self.synced_us + SYNC_EVERY_US
    }

    /// Returns the current time if this batch can be written within the turn.
    fn takes_at_once(&self, append: &Append<'_>) -> Option<u64> {
        let full = self.appender.as_ref().is_none_or(Appender::is_full);
        let now_us =
            self.at_once_us.filter(|now_us| self.config.everysec && !self.is_due(*now_us))?;
        (!append.sync && !append.rotate && !full).then_some(now_us)
    }

    /// Performs the next queued operation: a checkpoint part, a metadata write or a log read. Returns true if it
    /// completed a checkpoint.
    pub(super) fn work_on_checkpoint(&mut self) -> Result<bool, DiskError> {
        let worked = self.work_part();
        if worked.is_err() {
            self.parts.clear();
        }
        worked
    }

    fn work_part(&mut self) -> Result<bool, DiskError> {
        let Some(owner) = self.appender.as_ref().map(Appender::owner) else { return Ok(false) };
        match self.parts.pop_front() {
            Some(Part::Begin) => {
                let start = self.segment.expect("a checkpoint begins after its segment");
                self.writer = Some(CheckpointWriter::begin(&mut self.medium, owner, start)?);
            }
            Some(Part::Entries(entries)) => {
                let writer = self.writer.as_mut().expect("a checkpoint has begun");
                writer.write(&mut self.medium, &entries)?;
                if self.config.has_small_frames {
                    writer.end_frame(&mut self.medium)?;
                }
            }
            Some(Part::End) => {
                let writer = self.writer.take().expect("a checkpoint has begun");
                writer.finish(&mut self.medium)?;
                return Ok(true);
            }
            Some(Part::Format(format)) => log::upgraded(&mut self.medium, format)?,
            Some(Part::Recovered) => log::recovered(&mut self.medium)?,
            Some(Part::Incarnation(number)) => log::renumbered(&mut self.medium, number)?,
            Some(Part::ReadLog(read)) => {
                self.read = Some(log::read_chunk(&mut self.medium, read.from, read.size));
            }
            Some(Part::Configuration(configuration)) => {
                log::save_configuration(&mut self.medium, configuration)?
            }
            None => {}
        }
        Ok(false)
    }

    /// Returns the batch that the disk is writing.
    pub(super) fn under_way(&self) -> Option<Batch> {
        self.job.as_ref().map(|job| job.batch)
    }

    /// Returns two flags: whether a log write is pending or has failed without the node knowing yet, and whether a
    /// `Part`, such as a part of a checkpoint, is pending.
    pub(super) fn is_busy(&self) -> (bool, bool) {
        (self.job.is_some() || self.failed.is_some(), !self.parts.is_empty())
    }

    /// Simulates the end of the process: pending writes may reach the disk fully, partly or not at all. `closes` is
    /// whether the process was closing its log.
    pub(super) fn end_process(&mut self, closes: bool, chance: &mut Chance) {
        let at = self.medium.changes() + 1 + chance.below(6);
        self.medium.set_fault(Some(InjectedFault::Crash(at)));
        // Errors do not matter here, only what reached the disk.
        if closes && chance.percent(50) {
            let _ = self.close(0);
        } else if chance.percent(50) {
            let _ = self.work(0);
        }
        while chance.percent(50) && !self.parts.is_empty() && self.work_on_checkpoint().is_ok() {}
        self.medium.set_fault(None);
        self.medium.misdirect(None);
        (self.job, self.appender, self.writer, self.segment) = (None, None, None, None);
        (self.failed, self.excused, self.read) = (None, false, None);
        self.parts.clear();
        self.asked = (false, false);
    }

    /// Completes all pending requests, then closes the log as a graceful shutdown does. An unfinished checkpoint stays
    /// unfinished.
    pub(super) fn close(&mut self, now_us: u64) -> Result<(), DiskError> {
        self.work(now_us)?;
        while !self.parts.is_empty() {
            self.work_on_checkpoint()?;
        }
        if let Some(appender) = &mut self.appender {
            let last = appender.last();
            let closed = appender.close(&mut self.medium);
            // All entries may be synced even if the clean-shutdown marker is not.
            self.unsynced &= appender.extent().synced < last;
            closed?;
            // Ignore an error: if the disk is full, the marker in the log is enough.
            let _ = log::ended(&mut self.medium, appender);
            (self.closed, self.synced_us) = (true, now_us);
        }
        Ok(())
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.closed
    }

    /// Performs the periodic sync that an idle process would have done by `now_us`.
    pub(super) fn catch_up(&mut self, now_us: u64) {
        let due = self.dirty_us.is_some_and(|since_us| now_us >= since_us + SYNC_EVERY_US);
        if let Some(appender) = self.appender.as_mut().filter(|_| due && !self.sync_fails)
            && appender.sync(&mut self.medium).is_ok()
        {
            (self.dirty_us, self.unsynced) = (None, false);
        }
    }

    /// Simulates a power failure. The process must have ended already.
    pub(super) fn lose_power(&mut self, chance: &mut Chance) {
        (self.outages, self.dirty_us, self.seen) = (self.outages + 1, None, None);
        self.undo_cut();
        self.forgets |= std::mem::take(&mut self.unsynced);
        let fates: &[Fate] = match chance.below(4) {
            0 => &[Fate::Lost],
            1 => &[Fate::Kept],
            _ => &[Fate::Kept, Fate::Lost, Fate::TornAfter, Fate::TornBefore],
        };
        let mut names = Chance::new(chance.bits(), "names", 0);
        let mut fate = || chance.pick(fates);
        self.medium.lose_power(&mut fate, &mut |count| names.below(count as u64 + 1) as usize);
    }

    /// Records that the end of the log was removed. `lost` is whether the node had relied on any of it.
    pub(super) fn note_shorter(&mut self, lost: bool) {
        (self.dirty_us, self.unsynced) = (None, false);
        (self.forgets, self.closed) = (self.forgets || lost, self.closed && !lost);
    }

    pub(super) fn ended(&mut self, incarnation: u64) {
        self.ended = self.ended.max(incarnation);
    }

    /// Replaces the disk with an empty one.
    pub(super) fn wipe(&mut self) {
        self.replace(MemoryDisk::default());
    }

    /// Returns a copy of the disk's contents, without the injected I/O errors.
    pub(super) fn copy(&self) -> MemoryDisk {
        let mut copy = self.medium.clone();
        copy.set_fault(None);
        copy
    }

    /// Replaces the disk with `medium`, and makes the machine forget the length of the log.
    pub(super) fn replace(&mut self, medium: MemoryDisk) {
        (self.medium, self.rotten, self.shortened) = (medium, Vec::new(), true);
        (self.seen, self.cut, self.lacks_frames) = (None, None, false);
        (self.closed, self.unsynced, self.forgets) = (false, false, false);
        self.plan_trouble();
    }

    /// Makes the next sync fail. The data that it should have persisted is lost in the next power failure.
    pub(super) fn fail_next_sync(&mut self) {
        self.medium.set_fault(Some(InjectedFault::SyncFails(self.medium.changes())));
        self.sync_fails = true;
    }

    /// Applies the faults that fill the disk or make it unreadable.
    pub(super) fn plan_trouble(&mut self) {
        let trouble = match (self.full, self.unreadable) {
            (0, 0) => None,
            (_, 1..) => Some(InjectedFault::ReadFails),
            (1.., 0) => Some(InjectedFault::Full(self.medium.changes())),
        };
        self.medium.set_fault(trouble);
    }

    /// Removes the faults that have not taken effect yet.
    pub(super) fn clear_faults(&mut self) {
        self.sync_fails = false;
        self.medium.misdirect(None);
        self.plan_trouble();
    }

    /// Whether a fault makes the disk full or unreadable.
    pub(super) const fn is_troubled(&self) -> bool {
        self.full > 0 || self.unreadable > 0
    }

    /// Whether a failure of the disk is the result of a fault.
    fn may_fail(&mut self) -> bool {
        let excused = std::mem::take(&mut self.excused);
        excused || std::mem::take(&mut self.sync_fails) || self.is_troubled()
    }
}

impl World<'_> {
    /// Starts a node from its disk. Returns `None` if it can't start now.
    pub(super) fn recover(
        &mut self,
        id: usize,
        members: Members,
        disaster: bool,
    ) -> Option<Box<Node>> {
        let now = self.now(id);
        let mut config = member_config(self.case, id, members, 0);
        config.protocol = self.case.config.protocol(id, self.hosts[id].incarnation);
        let home = Home::of(&config.members, config.slots);
        let seed = Chance::new(config.seed, "life", self.hosts[id].incarnation).bits();
        let (segment_size, mut mode) = (self.case.config.disks.segment_size, Mode::Normal);
        loop {
            let mut node = self.new_node(id, NodeConfig { seed, ..config.clone() });
            let Host { drive, memory_limit, .. } = &mut self.hosts[id];
            let was_closed = drive.is_closed();
            let mut replay = |entry: Entry<'_>| memory_limit.replay(&mut node, now, entry);
            match drive.open(&home, now.wall_ms, &mode, segment_size, disaster, &mut replay) {
                Ok(found) => {
                    drive.rotten.clear();
                    let misdirected = u64::from(drive.medium.has_misdirected());
                    self.fired[FaultClass::MisdirectedWrite as usize] += misdirected;
                    drive.medium.forget_misdirected();
                    if was_closed {
                        drive.synced_us = self.net.now_us;
                    }
                    let wiped = std::mem::take(&mut drive.shortened);
                    if let Some(wrong) = drive.wrong.take() {
                        self.disk_failure.get_or_insert_with(|| format!("n{id} {wrong}"));
                    }
                    let loss = found.loss;
                    if loss != Loss::None && config.members.len() == 1 {
                        // The only member continues from its own disk, without asking anybody.
                        self.raft_log(id).on_disaster_start();
                    }
                    node.recovered(now, found);
                    // The upper bound on the node's versions may be lost. The incarnation number still keeps its
                    // versions distinct.
                    if loss != Loss::None || wiped {
                        self.version_monotonicity.note_loss(id);
                    }
                    if mode != Mode::Normal || loss == Loss::More || wiped {
                        self.hosts[id].drive.forgotten = self.hosts[id].drive.ended;
                    }
                    self.check_versions(id, &node);
                    return Some(node);
                }
                Err(OpenError::Damage(findings))
                    if drive.explains(&findings) && mode == Mode::Normal =>
                {
                    // A member repairs by itself. A single node's operator starts it with `--repair`.
                    self.note_damage(id);
                    if config.members.len() == 1 {
                        self.note_loss_of_only_replica(id);
                    }
                    mode = Mode::Repair { suffix: self.hosts[id].incarnation.to_string() };
                    self.record(id, EventKind::DiskFailed, 1, &[]);
                }
                Err(OpenError::Disk(_)) if drive.is_troubled() => {
                    self.record(id, EventKind::DiskFailed, 2, &[]);
                    self.try_again(id);
                    return None;
                }
                Err(error) => {
                    self.disk_failure.get_or_insert_with(|| format!("n{id} can't start: {error}"));
                    return None;
                }
            }
        }
    }

    /// Records that the only member has a damaged disk. If even the record that the cluster had formed is lost, the
    /// cluster forms again, which is like a disaster recovery start.
    fn note_loss_of_only_replica(&mut self, id: usize) {
        self.disaster_loss.on_loss(0);
        self.disaster_loss.on_disaster_start(self.net.now_us);
        self.raft_log(id).forget_all();
    }

    fn new_node(&mut self, id: usize, config: NodeConfig) -> Box<Node> {
        let mut node = Box::new(Node::new(config, self.now(id)));
        let spill = &mut self.hosts[id].spill;
        spill.file = spill.enable(&mut node);
        let has_cluster_clients = self.case.shards.as_ref().is_some_and(|it| it.has_cluster_ports);
        if self.case.config.has_cluster_ports
            || has_cluster_clients
            || self.case.following.is_some()
        {
            node.set_cluster_port(ClusterOptions {
                port: port_of(Port::Cluster, id),
                advertise: None,
            });
        }
        if let Some(following) = &self.case.following {
            let mut settings = *node.settings();
            settings.backlog_size = following.backlog_size;
            node.set_settings(settings);
        }
        if let Some(&leader_priority) = self.case.config.priorities.get(id) {
            let zone =
                Zone::parse(format!("zone{leader_priority}").as_bytes()).expect("a valid name");
            node.set_settings(Settings { leader_priority, zone, ..*node.settings() });
        }
        if let Some(file) = self.acl_file(id) {
            node.set_acl_file(self.now(id), None, file);
        }
        if self.case.config.has_sentinel_ports {
            node.set_sentinel(SentinelOptions::new(port_of(Port::Sentinel, id), MASTER_NAME));
        }
        node.set_shared_port(SHARED_PORT);
        node
    }

    /// Checks that the clock of a new incarnation is not below any version that others hold from the node's earlier
    /// incarnations, since it last lost data. Older versions are distinguished by their incarnation number.
    fn check_versions(&mut self, id: usize, node: &Node) {
        let (me, clock) = (node.members().me(), node.clock());
        let forgotten = self.hosts[id].drive.forgotten;
        for other in
            self.hosts[self.case.cluster_of(id)].iter().filter_map(|host| host.node.as_ref())
        {
            let assigned = Db::ALL.into_iter().filter(|db| *db != Db::STRONG);
            let records = assigned.flat_map(|db| other.store().records(db));
            let mut own = records.map(|record| record.version).filter(|version| {
                version.node() == me && !version.is_of_incarnation_until(forgotten)
            });
            if let Some(version) = own.find(|version| version.hlc() > clock) {
                let other = other.members().me();
                let detail =
                    format!("n{id} begins an incarnation below its version {version} on {other}");
                self.disk_failure.get_or_insert(detail);
            }
        }
    }

    /// Returns the random number generator for the next event of a disk.
    pub(super) fn disk_chance(&mut self, id: usize) -> Chance {
        self.hosts[id].crashes += 1;
        Chance::new(self.case.seed, "disk", (id as u64) << 32 | self.hosts[id].crashes)
    }

    /// Schedules the completion of the disk work that a turn has requested.
    pub(super) fn use_disk(&mut self, id: usize) {
        let (job, part) = std::mem::take(&mut self.hosts[id].drive.asked);
        let incarnation = self.hosts[id].incarnation;
        if let Some(at_us) = self.hosts[id].drive.fails_at() {
            self.net.schedule(at_us.max(self.net.now_us), Event::Disk(id, incarnation));
        }
        if job {
            let at_us = self.net.now_us + self.disk_time(id);
            self.net.schedule(at_us, Event::Disk(id, incarnation));
        }
        if part {
            let at_us = self.net.now_us + self.disk_time(id);
            self.net.schedule(at_us, Event::Image(id, incarnation));
        }
    }

    /// Whether this turn can write the log before it ends. A disk that faults made slow never can.
    pub(super) fn may_log_at_once(&mut self, id: usize) -> bool {
        let host = &mut self.hosts[id];
        if !host.drive.config.everysec || host.drive.slower_us > 0 {
            return false;
        }
        host.turns += 1;
        let entity = (id as u64) << 32 | host.turns;
        Chance::new(self.case.seed, "disk at once", entity).percent(AT_ONCE_PERCENT)
    }

    pub(super) fn disk_time(&mut self, id: usize) -> u64 {
        let (fast, slow) = self.case.config.disks.batch_us;
        let host = &mut self.hosts[id];
        host.batches += 1;
        let entity = (id as u64) << 32 | host.batches;
        let drawn = Chance::new(self.case.seed, "disk time", entity).between(fast, slow);
        let takes_us = drawn + host.drive.slower_us;
        if host.drive.slower_us > 0 {
            host.drive.slowed_until_us = host.drive.slowed_until_us.max(self.net.now_us + takes_us);
        }
        takes_us
    }

    pub(super) fn disk_worked(&mut self, id: usize, incarnation: u64) {
        if !self.is_running(id, incarnation) {
            return;
        }
        let now = self.now(id);
        self.hosts[id].drive.medium.set_time(now.wall_ms);
        match self.hosts[id].drive.work(self.net.now_us) {
            Ok(batch) => {
                if let (Some(batch), Some(node)) = (batch, self.hosts[id].node.as_mut())
                    && !serve(|| node.handle_durable(now, batch))
                {
                    return exit_at_bad_page(self, id);
                }
                self.record(id, EventKind::DiskDone, 0, &[]);
                self.turn(id);
                // A later write would cover up the misdirected one, so the process restarts now.
                if self.hosts[id].drive.medium.take_twin() {
                    self.restart_if_damaged(id);
                }
            }
            Err(error) => self.disk_failed(id, &error),
        }
    }

    pub(super) fn checkpoint_worked(&mut self, id: usize, incarnation: u64) {
        if !self.is_running(id, incarnation) {
            return;
        }
        match self.hosts[id].drive.work_on_checkpoint() {
            Ok(saved) => {
                let now = self.now(id);
                let Host { node: Some(node), drive, .. } = &mut self.hosts[id] else { return };
                if saved {
                    node.handle_saved(now);
                }
                if let Some(chunk) = drive.read.take() {
                    node.handle_log_read(chunk);
                }
                let more = self.hosts[id].drive.is_busy().1;
                self.hosts[id].drive.asked.1 |= more;
                self.record(id, EventKind::DiskDone, 1, &[]);
                self.turn(id);
            }
            Err(error) => self.disk_failed(id, &error),
        }
    }

    /// Whether this incarnation is running and handles input. The disk requests of a paused process are scheduled again
    /// when it resumes.
    fn is_running(&self, id: usize, incarnation: u64) -> bool {
        let host = &self.hosts[id];
        host.node.is_some() && host.incarnation == incarnation && !host.is_still()
    }

    /// Ends the process because of a disk error, and schedules its restart by the supervisor.
    pub(super) fn disk_failed(&mut self, id: usize, error: &DiskError) {
        self.record(id, EventKind::DiskFailed, 0, &[]);
        if !self.hosts[id].drive.may_fail() {
            let detail = format!("the disk of n{id} failed for no reason: {error}");
            self.disk_failure.get_or_insert(detail);
        }
        self.end_incarnation(id, true);
        self.try_again(id);
    }

    pub(super) fn try_again(&mut self, id: usize) {
        let at_us = self.net.now_us + RESPAWN_US;
        self.net.schedule(at_us, Event::Respawn(id, self.hosts[id].incarnation));
    }

    pub(super) fn respawn(&mut self, id: usize, incarnation: u64) {
        let host = &self.hosts[id];
        let gone = self.net.dark[id] && self.quiet;
        if host.node.is_none() && host.incarnation == incarnation && self.down[id] == 0 && !gone {
            self.start(id);
        }
    }
}
