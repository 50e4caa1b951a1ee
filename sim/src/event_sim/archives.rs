//! Runs the uploader of each node against a simulated S3, and checks the archive during the run and at its end.
//!
//! - No object that the newest manifest lists is missing, so once there is a complete generation there always is one.
//! - The archive has the keys that the members had after its last entry, and never goes back to an earlier term.
//! - It has every entry that was committed at the time until which it claims to be complete.
//! - When the faults have ended, it gets all entries and records of the leader.

use std::collections::BTreeMap;

use archive::{Archive, Limits, Uploader, View, Watcher};
use base::{
    record::{Db, Version},
    slot::Slot,
    time::{Millis, Now},
};
use data::store::{PageCursor, strong::Tables};
use log::{Disk, DiskError, Entry};
use memory_disk::MemoryDisk;
use node::{
    Node,
    backup::{Point, Replay, Timeline},
};
use raft::Position;

use super::{
    disk_view::{DiskView, File},
    object_store::ObjectStore,
};
use crate::{
    chance::Chance,
    oracle::{Failure, Kind, raft_log::RaftLog, recovery},
};

/// How often each uploader takes a step, and how many more it may take at once.
pub(super) const TICK_MS: u64 = 50;
const STEPS_MAX: u64 = 64;
/// How long the archive may need to catch up once the cluster has settled.
pub(super) const CATCH_UP_MS: u64 = 5000;
/// The longest time for which a request holds up an uploader.
const STALL_MS_MAX: u64 = 4000;
const CHECKPOINT_PAUSE_MS: u64 = 2000;
/// The time between two checks of the archive grows with the run, from this on.
const CHECK_EVERY_MS: u64 = 200;

pub(super) struct Archives {
    store: ObjectStore,
    chance: Chance,
    limits: Limits,
    keep: Millis,
    has_history: bool,
    /// The percentage of ticks in which an uploader stalls.
    stall_percent: u64,
    /// By host.
    threads: BTreeMap<usize, Thread>,
    /// By the name of the folder.
    clusters: BTreeMap<String, Cluster>,
    check_at_ms: u64,
}

struct Thread {
    incarnation: u64,
    watcher: Watcher,
    uploader: Uploader<File>,
    view: View,
    /// When a stall ends, and the view with which the stalled step has begun.
    stall: Option<(u64, View)>,
    wants_checkpoint: bool,
    suggest_at_ms: u64,
}

/// What the oracle knows of one cluster.
#[derive(Default)]
struct Cluster {
    /// The index of its [`RaftLog`], until another cluster replaces it.
    number: Option<usize>,
    /// The commit index at each reading of a leader's clock.
    committed: BTreeMap<u64, u64>,
    /// The end of the archive at the last check.
    end: Position,
}

/// A running node, for one tick.
pub(super) struct Member<'a> {
    pub(super) host: usize,
    pub(super) cluster: usize,
    pub(super) incarnation: u64,
    /// `None` while its event loop stands still.
    pub(super) node: Option<&'a mut Node>,
    pub(super) disk: &'a mut MemoryDisk,
    pub(super) now: Now,
}

/// The end of an archive.
struct Content {
    disk: MemoryDisk,
    commit_index: u64,
    records: BTreeMap<(usize, Vec<u8>), Version>,
}

impl Archives {
    pub(super) fn new(seed: u64) -> Self {
        let (mut chance, mut store) = (Chance::new(seed, "archive", 0), ObjectStore::default());
        store.failures = Some((chance.pick(&[0, 2, 20]), Chance::new(seed, "archive", 1)));
        let limits = Limits {
            object_size: chance.pick(&[512, 8192, 1 << 20]),
            upload_every: Millis(chance.pick(&[50, 200])),
            idle_every: Millis(600),
            check_every: Millis(1000),
            log_size_min: chance.pick(&[1024, 1 << 20, 1 << 30]),
            checkpoints_max: chance.pick(&[2, 4, 48]),
        };
        let (keep, stall_percent) =
            (Millis(chance.pick(&[0, 1500, 1 << 32])), chance.pick(&[0, 1, 5]));
        let has_history = Chance::new(seed, "archive", 2).percent(60);
        let (threads, clusters) = (BTreeMap::new(), BTreeMap::new());
        Self {
            store,
            chance,
            limits,
            keep,
            has_history,
            stall_percent,
            threads,
            clusters,
            check_at_ms: 0,
        }
    }

    pub(super) fn end_faults(&mut self) {
        (self.store.failures, self.stall_percent) = (None, 0);
        self.threads.values_mut().for_each(|thread| thread.stall = None);
    }

    /// Called when the hosts of a cluster start again as an empty one.
    pub(super) fn on_replaced(&mut self, number: usize) {
        for cluster in self.clusters.values_mut().filter(|it| it.number == Some(number)) {
            cluster.number = None;
        }
    }

    pub(super) fn tick(&mut self, now_ms: u64, member: Member<'_>) {
        let Member { host, cluster, incarnation, node, disk, now } = member;
        self.store.advance(now_ms);
        self.threads.retain(|id, thread| *id != host || thread.incarnation == incarnation);
        let thread = self.threads.entry(host).or_insert_with(|| Thread {
            incarnation,
            watcher: Watcher::default(),
            uploader: Uploader::new(self.limits, now.mono),
            view: View::default(),
            stall: None,
            wants_checkpoint: false,
            suggest_at_ms: 0,
        });
        if let Some(node) = node {
            thread.view = thread.watcher.watch(node, now);
            thread.view.keep = self.keep;
            if thread.wants_checkpoint && now_ms >= thread.suggest_at_ms {
                thread.suggest_at_ms = now_ms + CHECKPOINT_PAUSE_MS;
                node.suggest_checkpoint();
            }
            if let Some(folder) = node.raft().leads().and_then(|_| folder_of(node)) {
                let (known, index) =
                    (self.clusters.entry(folder).or_default(), node.raft().commit().0);
                known.number = Some(cluster);
                known
                    .committed
                    .entry(now.wall_ms)
                    .and_modify(|it| *it = index.min(*it))
                    .or_insert(index);
            }
        }
        if thread.stall.is_none() && self.chance.percent(self.stall_percent) {
            thread.stall = Some((now_ms + self.chance.below(STALL_MS_MAX), thread.view));
        }
        if thread.stall.is_some_and(|(until_ms, _)| now_ms < until_ms) {
            return;
        }
        let disk = &mut DiskView { disk, has_history: self.has_history };
        for _ in 0..self.chance.pick(&[1, 4, STEPS_MAX]) {
            // As in the real thread, each step takes the view anew. Only the step that has stalled has an old one.
            let view = thread.stall.take().map_or(thread.view, |(_, view)| view);
            let status = thread.uploader.step(now, &view, false, disk, &mut self.store);
            thread.wants_checkpoint = status.wants_checkpoint;
            if !status.has_more {
                break;
            }
        }
    }

    pub(super) fn maybe_check(&mut self, now_ms: u64, logs: &[RaftLog]) -> Result<(), Failure> {
        if now_ms < self.check_at_ms {
            return Ok(());
        }
        self.check_at_ms = now_ms + CHECK_EVERY_MS.max(now_ms / 10);
        self.check(logs, false)
    }

    /// With `is_thorough`, earlier points are recovered too.
    pub(super) fn check(&mut self, logs: &[RaftLog], is_thorough: bool) -> Result<(), Failure> {
        for archive in self.find()? {
            let mut content = self.read(&archive)?;
            let cluster = self.clusters.entry(archive.path().to_owned()).or_default();
            let unknown = RaftLog::default();
            let log = cluster.number.map_or(&unknown, |number| &logs[number]);
            let end = content.check_keys(log)?;
            if end.term < cluster.end.term {
                return Err(unsafe_archive(format!(
                    "went back from entry {} to {end}",
                    cluster.end
                )));
            }
            cluster.end = end;
            let (time_ms, index) = archive.complete_until();
            let needed = cluster.committed.get(&time_ms).map_or(index, |it| index.max(*it));
            if end.index.0 < needed {
                return Err(unsafe_archive(format!(
                    "ends with entry {end}, but claims to have entry {needed}"
                )));
            }
            if is_thorough {
                recovery::check(0, &mut content.disk, log, false, &mut self.chance)
                    .map_err(unsafe_archive)?;
            }
        }
        Ok(())
    }

    /// Checks that the archive has the leader's entries up to `index`, and its records.
    pub(super) fn check_current(&self, leader: &Node, index: u64) -> Result<(), Failure> {
        let behind =
            |why: String| Failure::new(Kind::Liveness, "archive", &format!("the archive {why}"));
        let archive =
            self.find()?.into_iter().find(|it| Some(it.path()) == folder_of(leader).as_deref());
        let content = self.read(&archive.ok_or_else(|| behind("is empty".to_owned()))?)?;
        if content.commit_index < index {
            return Err(behind(format!(
                "ends with entry {}, before {index}",
                content.commit_index
            )));
        }
        let mut missing = None;
        for db in [Db::QUORUM, Db::EVENTUAL, Db::USERS] {
            for slot in (0..leader.store().slots()).map(Slot) {
                leader.store().page(db, slot, PageCursor::default(), |record| {
                    let archived = content.records.get(&(db.index(), record.key.to_vec()));
                    if record.value.is_some() && archived < Some(&record.version) {
                        missing = Some(format!(
                            "lacks {} of database {}",
                            record.key.escape_ascii(),
                            db.index()
                        ));
                    }
                    true
                });
            }
        }
        missing.map(behind).map_or(Ok(()), Err)
    }

    fn find(&self) -> Result<Vec<Archive>, Failure> {
        Archive::find(&mut self.store.reliable_copy(), "").map_err(unsafe_archive)
    }

    fn read(&self, archive: &Archive) -> Result<Content, Failure> {
        if let Some(finding) = archive.verify(&mut self.store.reliable_copy()).first() {
            return Err(unsafe_archive(finding));
        }
        let mut disk =
            archive.open(self.store.reliable_copy()).and_then(download).map_err(unsafe_archive)?;
        let (mut replay, mut records) = (Replay::new(false), BTreeMap::new());
        let verified = memory_disk::verify(&mut disk, &mut |entry| match entry {
            Entry::Strong(part) => _ = replay.take(part, &mut |_| {}),
            Entry::Record(record) => {
                let version = records
                    .entry((record.db.index(), record.key.to_vec()))
                    .or_insert(record.version);
                *version = record.version.max(*version);
            }
            _ => {}
        });
        match verified.map_err(unsafe_archive)?.findings.first() {
            Some(finding) => Err(unsafe_archive(finding)),
            None => Ok(Content { disk, commit_index: replay.commit_index(), records }),
        }
    }
}

impl Content {
    /// Compares the keys at the end with those of the members. Returns the last entry.
    fn check_keys(&mut self, log: &RaftLog) -> Result<Position, Failure> {
        let timeline = Timeline::open(&mut self.disk).map_err(unsafe_archive)?;
        let (mut tables, end) =
            (Tables::new(timeline.slots().max(1), 1), Point::Position(self.commit_index + 1));
        let recovered = timeline.recover(
            &mut self.disk,
            end,
            0,
            &mut |change| tables.apply_at(change, None),
            &mut |_| {},
        );
        let last = recovered.map_err(unsafe_archive)?.last.position();
        let digest = log.digest_of_keys(tables.digest(), &tables);
        if log.rules_out(last) || log.keys_after(last).is_some_and(|known| known != digest) {
            return Err(unsafe_archive(format!(
                "has other keys than the members had after {last}"
            )));
        }
        Ok(last)
    }
}

fn folder_of(node: &Node) -> Option<String> {
    Some(format!("cluster-{}-{:016x}", node.cluster_identity()?, node.members().cluster_id()))
}

fn download(mut files: impl Disk) -> Result<MemoryDisk, DiskError> {
    let mut disk = MemoryDisk::default();
    for name in files.names()? {
        let file = files.open(&name)?;
        let mut bytes = vec![0; files.size(&file)? as usize];
        files.read(&file, 0, &mut bytes)?;
        disk.put(&name, &bytes);
    }
    Ok(disk)
}

fn unsafe_archive(why: impl std::fmt::Display) -> Failure {
    Failure::new(Kind::Safety, "archive", &format!("the archive: {why}"))
}
