//! Begins a run when the node becomes the leader, replaces it if it can't go on, and reports the archive's state.
//!
//! A leader first lists the runs, then proves that it still leads, and only then writes. So a deposed leader never gets
//! a greater run id than its successor, and readers ignore what it uploads once the successor has published. Members
//! that don't lead only look at the newest manifest, so that each of them reports a problem. They rarely do so
//! while they have no entry that it lacks.

use tracing::{info, warn};

use base::time::{Instant, Millis, Now};
use log::{Disk, Seq, kept};
use raft::{Index, TERMS_SKIPPED, Term};

use crate::{
    leadership::{Confirmation, View},
    limits::Limits,
    manifest::{ClusterId, Manifest, PREVIOUS, RunId, SPARE, Start},
    run::Run,
    source::newest_checkpoint,
    store::{Cause, Error, Store},
};

#[derive(Debug)]
pub struct Uploader<F> {
    limits: Limits,
    role: Role<F>,
    /// The last run that this process began. Its number is not used again, even if the bucket was emptied.
    last: Option<RunId>,
    /// Why the last run has ended, until another has published.
    ended: Option<Error>,
    /// The checkpoint from which the last run began, until that run has published. It is tried only once.
    unproven: Option<Seq>,
    /// When the node was last seen to lead.
    led_at: Instant,
    /// The archive has all that was committed before this time, or else the node started then.
    current_at: Instant,
    retry_at: Instant,
    check_at: Instant,
    /// The number of the run's manifest at the leader's last check.
    checked: u64,
    /// The last entry that a member that does not lead has seen in the archive, and until when it relies on that.
    archived: Option<(Index, Instant)>,
    /// Why deletions fail, and when they are tried again. Uploads don't wait for that.
    uncleaned: Option<(Error, Instant)>,
    status: Status,
}

#[derive(Clone, Debug, Default)]
pub struct Status {
    pub lag: Millis,
    pub failure: Option<Error>,
    /// Whether the next step should follow without a pause.
    pub has_more: bool,
    /// Whether the node leads, and the archive lacks a part of its log.
    pub is_behind: bool,
    /// The driver should call `Node::suggest_checkpoint`.
    pub wants_checkpoint: bool,
}

#[derive(Debug)]
enum Role<F> {
    Watching,
    /// The node has chosen an id and read the newest manifest.
    Confirming(RunId, Box<Manifest>, Confirmation),
    Uploading(Box<Run<F>>),
}

impl<F> Uploader<F> {
    pub fn new(limits: Limits, now: Instant) -> Self {
        Self {
            limits,
            role: Role::Watching,
            last: None,
            ended: None,
            unproven: None,
            led_at: now,
            current_at: now,
            retry_at: now,
            check_at: now,
            checked: 0,
            archived: None,
            uncleaned: None,
            status: Status::default(),
        }
    }

    /// Makes the few requests that are due. `view` must be the newest one that the watcher has returned. With
    /// `is_closing`, only the rest of the log is uploaded.
    pub fn step(
        &mut self,
        now: Now,
        view: &View,
        is_closing: bool,
        disk: &mut impl Disk<File = F>,
        store: &mut impl Store,
    ) -> &Status {
        self.follow_leadership(now.mono, view);
        (self.status.has_more, self.status.wants_checkpoint) = (false, false);
        let is_watching = view.term.is_none() && matches!(self.role, Role::Watching);
        if self.archived.is_some_and(|(index, until)| view.applied <= index && now.mono < until) {
            // The leader gets time to upload the next entry before it is looked for.
            let uploaded_at = now.mono + self.limits.upload_every + self.limits.idle_every;
            (self.current_at, self.check_at) = (now.mono, self.check_at.max(uploaded_at));
        }
        if is_watching && now.mono >= self.check_at && !is_closing {
            self.status.failure = self.watch(now, view, store).err();
        } else if is_watching && self.status.failure.is_none() {
            self.status.is_behind = false;
            return &self.status;
        } else if !is_watching && (now.mono >= self.retry_at || is_closing) {
            let failure = self.lead(now, view, is_closing, disk, store).err();
            if failure.is_some() {
                self.retry_at = now.mono + self.limits.upload_every.min(self.limits.idle_every);
            }
            self.status.failure = failure.or_else(|| self.lasting_failure().cloned());
        }
        self.status.lag = now.mono.since(self.current_at);
        self.status.is_behind =
            !is_watching && !matches!(&self.role, Role::Uploading(run) if run.is_flushed());
        &self.status
    }

    fn lasting_failure(&self) -> Option<&Error> {
        let of_spare = match &self.role {
            Role::Uploading(run) => run.spare_refusal(),
            Role::Watching | Role::Confirming(..) => None,
        };
        let uncleaned = self.uncleaned.as_ref().map(|(error, _)| error);
        self.ended.as_ref().or(uncleaned).or(of_spare)
    }

    fn follow_leadership(&mut self, now: Instant, view: &View) {
        let is_own = |id: RunId| (Some(id.cluster), Some(id.term)) == (view.cluster, view.term);
        let goes_on = match &self.role {
            Role::Watching => true,
            Role::Confirming(id, ..) => is_own(*id),
            // A former leader uploads its last entries, because it may have no successor.
            Role::Uploading(run) => {
                is_own(run.id) || view.term.is_none() && now < self.led_at + self.limits.idle_every
            }
        };
        if !goes_on {
            (self.role, self.unproven, self.check_at) = (Role::Watching, None, now);
            (self.ended, self.uncleaned) = (None, None);
        }
        if view.term.is_some() {
            (self.led_at, self.archived) = (now, None);
        }
    }

    fn watch(&mut self, now: Now, view: &View, store: &mut impl Store) -> Result<(), Error> {
        let limits = self.limits;
        (self.check_at, self.archived) = (now.mono + limits.idle_every, None);
        let Some(manifest) = Manifest::newest(store, view.cluster.unwrap_or_default())? else {
            return Ok(());
        };
        let age = self.on_manifest(now, &manifest);
        let index = manifest.committed.at.index;
        if view.applied <= index && age.0 < limits.heartbeat_every().0 + limits.lag_max().0 {
            self.archived = Some((index, now.mono + limits.idle_check_every()));
            self.current_at = now.mono;
        }
        if now.mono.since(self.current_at) < limits.lag_max() {
            self.check_at = now.mono + limits.check_every;
        }
        Ok(())
    }

    /// Learns from the newest manifest how far the archive is behind. Returns its age.
    fn on_manifest(&mut self, now: Now, manifest: &Manifest) -> Millis {
        let age = Millis(now.wall_ms.saturating_sub(manifest.complete_ms));
        let unknown = now.mono.since(self.current_at);
        self.current_at = self.current_at + Millis(unknown.0.saturating_sub(age.0));
        age
    }

    fn lead(
        &mut self,
        now: Now,
        view: &View,
        is_closing: bool,
        disk: &mut impl Disk<File = F>,
        store: &mut impl Store,
    ) -> Result<(), Error> {
        let Role::Uploading(run) = &mut self.role else {
            return self.take_over(now, view, is_closing, disk, store);
        };
        // This comes first, because a sweep needs a view from after the upload of its manifest.
        if self.uncleaned.as_ref().is_none_or(|(_, retry_at)| now.mono >= *retry_at) {
            let cleaned = run.clean(now.mono, view, is_closing, store);
            self.status.has_more = cleaned == Ok(true);
            self.uncleaned = cleaned.err().map(|error| (error, now.mono + self.limits.check_every));
        }
        let mut outcome = run.upload(now, view, is_closing || view.term.is_none(), disk, store);
        if let Some(current_at) = run.current_at() {
            (self.current_at, self.ended, self.unproven) = (current_at, None, None);
        }
        let is_due = now.mono >= self.check_at && run.manifest_number() != Some(self.checked);
        if outcome.is_ok() && is_due && view.term.is_some() && !is_closing {
            self.check_at = now.mono + self.limits.check_every;
            outcome = run.check(store).and_then(|()| check_newest(run.id, store)).and(outcome);
            self.checked = run.manifest_number().filter(|_| outcome.is_ok()).unwrap_or(0);
        }
        self.status.wants_checkpoint = view.term.is_some() && run.wants_checkpoint(view);
        match outcome {
            Err(error) if matches!(error.cause, Cause::Damaged | Cause::Source) => {
                (self.role, self.ended) = (Role::Watching, view.term.and(Some(error)));
            }
            outcome => {
                self.status.has_more |= outcome?
                    || is_closing && run.has_replaced_manifest() && self.uncleaned.is_none()
            }
        }
        Ok(())
    }

    fn take_over(
        &mut self,
        now: Now,
        view: &View,
        is_closing: bool,
        disk: &mut impl Disk<File = F>,
        store: &mut impl Store,
    ) -> Result<(), Error> {
        let Some((cluster, term)) = view.cluster.zip(view.term) else { return Ok(()) };
        let checkpoint = newest_checkpoint(&kept::list(disk)?).map_or(Seq(0), |file| file.first);
        let Role::Confirming(id, manifest, confirmation) = &mut self.role else {
            if self.unproven == Some(checkpoint) {
                self.status.wants_checkpoint = true;
                return Ok(());
            }
            let runs = RunId::list(store, cluster)?;
            let number = runs.iter().chain(&self.last).map(|run| run.number).max().unwrap_or(0);
            let id = RunId {
                cluster,
                number: number.saturating_add(1),
                term,
                incarnation: view.incarnation,
            };
            let manifest = usable_manifest(store, cluster, &runs)?;
            self.on_manifest(now, &manifest);
            self.role = Role::Confirming(id, Box::new(manifest), Confirmation::default());
            self.status.has_more = true;
            return Ok(());
        };
        // No successor can have a lower number than the first, and a node that has ended as the only voter has none.
        let is_last = is_closing && view.is_alone;
        if id.number > 1 && !is_last && !confirmation.poll(view) {
            return Ok(());
        }
        let start = start_of(*id, manifest, self.last.map(|last| last.term), view.is_alone);
        Manifest::default().write(store, &id.manifest(0))?;
        if start != Start::Continues && !manifest.segments.is_empty() {
            manifest.write(store, &id.name(PREVIOUS))?;
            let previous = store.address(&id.name(PREVIOUS));
            warn!(
                "the archive begins a new generation; to read it as it was, give {previous} as the archive"
            );
        }
        let run = Run::begin(*id, self.limits, Manifest::clone(manifest), start, disk, now)?;
        info!(folder = %store.address(&id.name("")), "archiving the history");
        (self.last, self.unproven) = (Some(*id), (start != Start::Continues).then_some(checkpoint));
        (self.role, self.status.has_more) = (Role::Uploading(Box::new(run)), true);
        Ok(())
    }
}

/// Returns how a run begins. `tried` is the term of this process's last run.
fn start_of(id: RunId, manifest: &Manifest, tried: Option<Term>, is_alone: bool) -> Start {
    let Some(before) = manifest.segments.last().map(|segment| segment.run) else {
        return Start::Anew;
    };
    if before.term >= id.term && before.incarnation != id.incarnation {
        // All disks were set back, so positions are used again.
        Start::Anew
    } else if tried == Some(id.term)
        || is_alone && id.term.0 >= before.term.0.saturating_add(TERMS_SKIPPED)
    {
        // A single node goes on without the keys that a repair has dropped, although its positions continue.
        Start::AfterGap
    } else {
        Start::Continues
    }
}

/// Returns the newest manifest, or if that is damaged the newest spare, or else an empty one.
fn usable_manifest(
    store: &mut impl Store,
    cluster: ClusterId,
    runs: &[RunId],
) -> Result<Manifest, Error> {
    match Manifest::newest(store, cluster) {
        Err(error) if error.cause == Cause::Damaged => warn!("{error}"),
        found => return Ok(found?.unwrap_or_default()),
    }
    for run in runs.iter().rev() {
        match Manifest::read(store, cluster, &run.name(SPARE)) {
            Err(error) if error.cause == Cause::Damaged => {}
            found => return found,
        }
    }
    Ok(Manifest::default())
}

/// Fails if there is a later run. Unless the node is deposed, a copy of its cluster has begun that run.
fn check_newest(own: RunId, store: &mut impl Store) -> Result<(), Error> {
    let Some(later) = RunId::list(store, own.cluster)?.pop().filter(|run| *run > own) else {
        return Ok(());
    };
    let reason = "another leader with this cluster's identity uploads there".to_owned();
    Err(Error { cause: Cause::Source, subject: store.address(&later.name("")), reason })
}
