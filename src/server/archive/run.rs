//! The uploads of one leader: the log, some of its checkpoints, and the manifests.
//!
//! A run either continues the archived log, or begins with the node's newest checkpoint. It is *joined* once it has
//! stored its log up to the end, including a committed entry of its own term. It then has all that any earlier leader
//! has committed, and only then does it publish a manifest.

use std::collections::{BTreeMap, VecDeque};

use base::{
    probe::{Mutant, planted},
    time::{Instant, Millis, Now},
};
use log::{Disk, Seq, kept};

use crate::{
    chain::Chain,
    leadership::{Proof, View},
    limits::Limits,
    manifest::{Checkpoint, Extent, Manifest, RunId, SPARE, Segment, Start, log_of},
    source::{Reached, Source, newest_checkpoint, overlap},
    store::{Cause, Error, Store},
    sweep::Sweep,
};

/// The size of a checkpoint's first object, which readers fetch of every checkpoint. They read this much at once.
const FIRST_PART_SIZE: usize = 256 * 1024;
/// A restore spends about as long on a request as on this many bytes.
const REQUEST_BYTES: u64 = 64 * 1024;
/// The most proofs that wait for their entries to be stored.
const PROOFS_MAX: usize = 16;
/// The most manifests that wait to be deleted. Further ones are left to a sweep.
const REPLACED_MAX: usize = 16;
/// The node's next checkpoint is uploaded if the last one is this old. A node writes one at least every 20 hours.
const CHECKPOINT_AGE_MAX: Millis = Millis(12 * 60 * 60 * 1000);

#[derive(Debug)]
pub(crate) struct Run<F> {
    pub(crate) id: RunId,
    limits: Limits,
    /// What is stored. The last segment is this run's.
    manifest: Manifest,
    log: Source<F>,
    /// Where the last slice of the log has ended.
    reached: Reached,
    read_at: Instant,
    is_joined: bool,
    /// Whether settings or scripts from before this run may be only in the node's checkpoint.
    may_lack_records: bool,
    /// How much was stored before each of the node's newer segments, at which a checkpoint may start.
    boundaries: BTreeMap<Seq, Extent>,
    checkpoint: Option<Source<F>>,
    proofs: VecDeque<Proof>,
    /// The newest proof whose entries are stored.
    proven: Option<Instant>,
    published: Published,
    /// Whether objects have become unused since the last sweep began.
    has_garbage: bool,
    sweep: Option<Sweep>,
    /// When the run began, in Unix milliseconds.
    begun_ms: u64,
}

/// The state of a run's manifests.
#[derive(Debug, Default)]
struct Published {
    /// The number of the newest manifest whose upload was begun.
    attempted: u64,
    /// The number of the newest manifest that is known to be stored, and what it has.
    number: u64,
    segments: Vec<Segment>,
    complete_ms: u64,
    at: Instant,
    /// Whether it has the same segments as the manifest before it.
    is_idle: bool,
    /// The manifests before it that are not deleted yet, and when each may be. A reader may still be about to get them.
    replaced: VecDeque<(u64, Instant)>,
    /// The first manifest since the last sweep began that may be left over, because a request has failed.
    stray: Option<u64>,
    /// When a manifest was last copied to [`SPARE`], and its segments.
    copied: Option<(Instant, Vec<Segment>)>,
    /// Why the store has refused that copy.
    copy_refusal: Option<Error>,
    /// Readers can get everything that was committed before this time.
    current_at: Option<Instant>,
}

impl<F> Run<F> {
    /// Begins a run that extends `manifest`, in the way that `start` says.
    pub(crate) fn begin(
        id: RunId,
        limits: Limits,
        mut manifest: Manifest,
        start: Start,
        disk: &mut impl Disk<File = F>,
        now: Now,
    ) -> Result<Self, Error> {
        let files = kept::list(disk)?;
        let mut may_lack_records = false;
        let (log, checkpoint) = if start == Start::Continues {
            let overlap = overlap(disk, &files, &manifest)?;
            may_lack_records = !overlap.is_whole;
            (Source::log(&files, overlap.from, Chain::after(manifest.committed, id.term)), None)
        } else {
            let first = newest_checkpoint(&files).map(|file| file.first);
            (manifest.complete_ms, manifest.complete_index) = (0, 0);
            (
                Source::log(&files, first.unwrap_or(Seq(1)), Chain::new(id.term)),
                first.map(|first| Source::checkpoint(first, id.term)),
            )
        };
        manifest.segments.push(Segment {
            run: id,
            start,
            first: 0,
            log: Extent::default(),
            checkpoint: None,
        });
        Ok(Self {
            id,
            limits,
            manifest,
            log,
            reached: Reached::Middle,
            read_at: now.mono,
            is_joined: false,
            may_lack_records,
            boundaries: BTreeMap::new(),
            checkpoint,
            proofs: VecDeque::new(),
            proven: None,
            published: Published::default(),
            has_garbage: true,
            sweep: None,
            begun_ms: now.wall_ms,
        })
    }

    pub(crate) const fn current_at(&self) -> Option<Instant> {
        self.published.current_at
    }

    /// Returns the number of the newest manifest, once there is one.
    pub(crate) fn manifest_number(&self) -> Option<u64> {
        Some(self.published.number).filter(|number| *number > 0)
    }

    pub(crate) const fn spare_refusal(&self) -> Option<&Error> {
        self.published.copy_refusal.as_ref()
    }

    pub(crate) fn has_replaced_manifest(&self) -> bool {
        !self.published.replaced.is_empty()
    }

    /// Whether readers can get all that the log had when it was last read.
    pub(crate) fn is_flushed(&self) -> bool {
        self.reached == Reached::End
            && self.log.is_stored()
            && self.published.segments == self.manifest.segments
    }

    /// Whether the node should write a checkpoint although its own log does not need one.
    pub(crate) fn wants_checkpoint(&self, view: &View) -> bool {
        let generation = self.manifest.generation();
        let size = generation[0].checkpoint.map_or(0, |checkpoint| checkpoint.parts.bytes);
        // The last leader may have lacked records of the weaker databases that this one got long ago.
        let is_needed = (view.has_weak_records || self.may_lack_records)
            && generation[0].run != self.id
            || log_of(generation).objects * REQUEST_BYTES >= self.log_size_max(size);
        // A damaged frame looks like the end of the log, until a new segment follows it.
        (self.is_stuck() || is_needed && self.is_joined) && self.checkpoint.is_none()
    }

    /// Whether the node's log ends before entries that the node had long ago.
    fn is_stuck(&self) -> bool {
        let is_overdue = |proof: &Proof| self.read_at >= proof.time.mono + self.limits.check_every;
        self.reached == Reached::End && self.proofs.front().is_some_and(is_overdue)
    }

    /// Uploads a slice of the log, a manifest and a slice of a checkpoint, as far as they are due. With `is_urgent`,
    /// new entries are due at once. Returns whether there is more to do.
    pub(crate) fn upload(
        &mut self,
        now: Now,
        view: &View,
        is_urgent: bool,
        disk: &mut impl Disk<File = F>,
        store: &mut impl Store,
    ) -> Result<bool, Error> {
        if !self.is_joined && self.checkpoint.is_some() {
            return self.upload_first_checkpoint(now, disk, store).map(|()| true);
        }
        let is_eager = is_urgent || self.proven.is_none();
        if is_eager || !self.is_flushed() || now.mono >= self.read_at + self.limits.upload_every {
            let uploaded = self.upload_log(now, view, disk, store);
            // A full store may still take a manifest, after which expired objects can be deleted.
            if self.is_joined
                && uploaded.as_ref().err().is_none_or(|error| error.cause == Cause::Full)
            {
                self.maybe_publish(now, view, is_eager, disk, store)?;
            }
            uploaded?;
        }
        if !is_urgent {
            self.maybe_begin_checkpoint(now, view, disk)?;
            match self.upload_checkpoint(disk, store) {
                // The node has removed the checkpoint. A later one will do.
                Err(error) if error.cause == Cause::Source => self.checkpoint = None,
                Ok(false) => return Ok(true),
                uploaded => _ = uploaded?,
            }
        }
        Ok(self.reached != Reached::End)
    }

    /// Deletes an unused object, or looks for some. Returns whether there is more to do.
    pub(crate) fn clean(
        &mut self,
        now: Instant,
        view: &View,
        is_closing: bool,
        store: &mut impl Store,
    ) -> Result<bool, Error> {
        if let Some(&(number, delete_at)) = self.published.replaced.front()
            && (now >= delete_at || is_closing)
        {
            store.delete(&self.id.manifest(number))?;
            self.published.replaced.pop_front();
        }
        self.sweep.take_if(|sweep| sweep.is_done());
        self.sweep.as_mut().map_or(Ok(false), |sweep| sweep.step(view, store))
    }

    /// Checks for the oldest object that a restore needs, which is the first that a lifecycle rule would remove.
    pub(crate) fn check(&self, store: &mut impl Store) -> Result<(), Error> {
        let Segment { run, first, checkpoint, .. } = self.manifest.generation()[0];
        let name =
            checkpoint.map_or_else(|| run.log_object(first), |it| run.checkpoint_part(it.id, 0));
        if !self.is_joined || store.has(&name)? {
            Ok(())
        } else {
            Err(Error::missing(store, &name))
        }
    }

    fn own_segment(&mut self) -> &mut Segment {
        self.manifest.segments.last_mut().expect("a run begins with a segment")
    }

    fn upload_log(
        &mut self,
        now: Now,
        view: &View,
        disk: &mut impl Disk<File = F>,
        store: &mut impl Store,
    ) -> Result<(), Error> {
        let is_fresh = self.log.is_stored();
        if is_fresh {
            if view.proof.as_ref() != self.proofs.back() {
                self.proofs.truncate(PROOFS_MAX - 1);
                self.proofs.extend(view.proof);
            }
            (self.reached, self.read_at) =
                (self.log.read_log(disk, self.limits.object_size)?, now.mono);
        }
        let before = self.log.stored;
        let stored = self.log.store(store, |number| self.id.log_object(number));
        self.own_segment().log = self.own_segment().log.plus(self.log.stored.minus(before));
        stored?;
        self.manifest.committed = self.log.chain.committed();
        let committed = self.manifest.committed.at;
        let continues = self.own_segment().start == Start::Continues;
        let mut may_join = committed.term >= self.id.term && committed.index >= view.first_commit;
        if self.log.chain.has_later_commit() {
            // A checkpoint needs the whole log that was written meanwhile.
            self.checkpoint = None;
            may_join &= continues;
        }
        match self.reached {
            Reached::Segment(first) if self.is_joined => {
                _ = self.boundaries.insert(first, self.log.stored)
            }
            Reached::End if !is_fresh => self.reached = Reached::Middle,
            Reached::End if self.is_joined || may_join => self.on_end_stored(now),
            // A checkpoint may have replaced the missing entries, and an idle node logs no entry that shows the gap.
            Reached::End if continues && self.is_stuck() => {
                let reason = format!("the node's log lacks the entries after {committed}");
                return Err(Error {
                    cause: Cause::Source,
                    subject: store.address(&self.id.name("")),
                    reason,
                });
            }
            Reached::End | Reached::Middle | Reached::Segment(_) => {}
        }
        Ok(())
    }

    /// Called when the log is stored up to its end.
    fn on_end_stored(&mut self, now: Now) {
        // Readers accept a backup or an empty directory only as the oldest start.
        if !self.is_joined
            && self.own_segment().start == Start::AfterGap
            && !self.log.chain.has_snapshot()
        {
            self.own_segment().start = Start::Anew;
        }
        self.is_joined = true;
        while let Some(proof) =
            self.proofs.pop_front_if(|it| it.index <= self.manifest.committed.at.index)
        {
            (self.manifest.complete_ms, self.manifest.complete_index) =
                (proof.time.wall_ms, proof.index.0);
            self.proven = Some(proof.time.mono);
        }
        if planted(Mutant::ArchiveOverstatesTime) {
            self.manifest.complete_ms = now.wall_ms;
        }
        // A checkpoint is exact only with the log that was written meanwhile.
        let Some(source) = self.checkpoint.take_if(|it| is_uploaded(it)) else { return };
        let Some(before) = self.boundaries.remove(&source.tail.first()) else { return };
        let (log, checkpoint) = (self.log.stored.minus(before), Some(describe(&source, now)));
        self.own_segment().log = self.own_segment().log.minus(log);
        let (run, start, first) = (self.id, Start::Continues, before.objects);
        self.manifest.segments.push(Segment { run, start, first, log, checkpoint });
        self.has_garbage = true;
    }

    fn maybe_publish(
        &mut self,
        now: Now,
        view: &View,
        is_eager: bool,
        disk: &mut impl Disk<File = F>,
        store: &mut impl Store,
    ) -> Result<(), Error> {
        let Self { id, limits, manifest, published, .. } = self;
        self.has_garbage |=
            manifest.trim(now.wall_ms.saturating_sub(view.keep.0), limits.checkpoints_max);
        let (age, has_changed) =
            (now.mono.since(published.at), published.segments != manifest.segments);
        if has_changed && self.reached != Reached::End && age < limits.upload_every {
            return Ok(());
        }
        let pause = if published.is_idle { limits.heartbeat_every() } else { limits.idle_every };
        if !has_changed
            && (published.complete_ms == manifest.complete_ms || !is_eager && age < pause)
        {
            published.current_at = self.proven;
            return Ok(());
        }
        manifest.identity_file = log::archive::leader_identity(disk)?.into_bytes();
        let has_failed = published.attempted > published.number;
        published.attempted = manifest.number_min().max(published.attempted + 1);
        manifest.write(store, &id.manifest(published.attempted))?;
        published.on_replaced(has_failed, now.mono + limits.deletion_delay());
        (published.at, published.current_at) = (now.mono, self.proven);
        (published.complete_ms, published.is_idle) = (manifest.complete_ms, !has_changed);
        published.segments.clone_from(&manifest.segments);
        let begins_sweep = (self.has_garbage || published.stray.is_some()) && self.sweep.is_none();
        if begins_sweep || published.needs_copy(now.mono, limits) {
            published.copy_refusal = match manifest.write(store, &id.name(SPARE)) {
                Err(error) if error.cause == Cause::Unreachable => return Err(error),
                // Old objects must expire even in a store that refuses to overwrite one.
                outcome => outcome.err(),
            };
            published.copied = Some((now.mono, manifest.segments.clone()));
        }
        if begins_sweep {
            let strays = published.stray.take().unwrap_or(published.number)..published.number;
            self.sweep = Some(Sweep::new(*id, strays, manifest.segments.clone()));
            self.has_garbage = false;
        }
        Ok(())
    }

    /// Returns the size of the log from which a checkpoint of `size` bytes is worth its upload.
    fn log_size_max(&self, size: u64) -> u64 {
        (size + size / 2).max(self.limits.log_size_min)
    }

    /// Decides once about each checkpoint that the node completes.
    fn maybe_begin_checkpoint(
        &mut self,
        now: Now,
        view: &View,
        disk: &mut impl Disk,
    ) -> Result<(), Error> {
        if self.checkpoint.is_some() || self.boundaries.is_empty() {
            return Ok(());
        }
        let files = kept::list(disk)?;
        let Some(file) = newest_checkpoint(&files) else { return Ok(()) };
        let Ok(stat) = disk.stat(&file.name) else { return Ok(()) };
        self.boundaries.retain(|first, _| *first >= file.first);
        let generation = self.manifest.generation();
        let last = generation[0].checkpoint;
        let age = Millis(now.wall_ms.abs_diff(last.map_or(self.begun_ms, |last| last.time_ms)));
        let size = last.map_or(stat.size, |last| last.parts.bytes.min(stat.size));
        let is_wanted = generation[0].run != self.id
            || self.wants_checkpoint(view)
            || age >= view.keep.min(CHECKPOINT_AGE_MAX)
            || log_of(generation).bytes >= self.log_size_max(size);
        if is_wanted && self.boundaries.contains_key(&file.first) {
            self.checkpoint = Some(Source::checkpoint(file.first, self.id.term));
        } else {
            self.boundaries.remove(&file.first);
        }
        Ok(())
    }

    /// Uploads a slice of the checkpoint, if there is one. Returns whether nothing is left.
    fn upload_checkpoint(
        &mut self,
        disk: &mut impl Disk<File = F>,
        store: &mut impl Store,
    ) -> Result<bool, Error> {
        let Some(source) = self.checkpoint.as_mut().filter(|it| !is_uploaded(it)) else {
            return Ok(true);
        };
        let (first, size) = (source.tail.first(), self.limits.object_size);
        let size = if source.stored.objects == 0 { size.min(FIRST_PART_SIZE) } else { size };
        if source.is_stored()
            && let Err(error) = source.read_checkpoint(disk, size)
        {
            self.boundaries.remove(&first);
            return Err(error);
        }
        source.store(store, |number| self.id.checkpoint_part(first.0, number))?;
        Ok(is_uploaded(source))
    }

    /// Uploads a slice of the checkpoint with which the run begins. The log can be checked only after all of it.
    fn upload_first_checkpoint(
        &mut self,
        now: Now,
        disk: &mut impl Disk<File = F>,
        store: &mut impl Store,
    ) -> Result<(), Error> {
        if self.upload_checkpoint(disk, store)?
            && let Some(source) = self.checkpoint.take()
        {
            self.own_segment().checkpoint = Some(describe(&source, now));
            self.log.chain = source.chain;
        }
        Ok(())
    }
}

impl Published {
    /// Called when the attempted manifest is stored. `has_failed` says whether an upload has failed since the last one.
    fn on_replaced(&mut self, has_failed: bool, delete_at: Instant) {
        // The first manifests may have no time yet. Their numbers are so low that a later run would not find them.
        let delete_at = if self.complete_ms == 0 { self.at } else { delete_at };
        self.replaced.push_back((self.number, delete_at));
        let is_full = self.replaced.len() > REPLACED_MAX;
        let dropped = if is_full { self.replaced.pop_front() } else { None };
        let strays =
            [self.stray, dropped.map(|(number, _)| number), has_failed.then_some(self.number)];
        self.stray = strays.into_iter().flatten().min();
        self.number = self.attempted;
    }

    fn needs_copy(&self, now: Instant, limits: &Limits) -> bool {
        let Some((at, segments)) = &self.copied else { return true };
        let is_current = *segments == self.segments && self.copy_refusal.is_none();
        now >= *at + if is_current { limits.idle_check_every() } else { limits.spare_every() }
    }
}

const fn is_uploaded<F>(checkpoint: &Source<F>) -> bool {
    checkpoint.tail.is_complete() && checkpoint.is_stored()
}

const fn describe<F>(source: &Source<F>, now: Now) -> Checkpoint {
    Checkpoint {
        id: source.tail.first().0,
        parts: source.stored,
        entries: source.entries,
        time_ms: now.wall_ms,
    }
}
