//! Deletes the objects that a manifest does not list, a few requests at a time.
//!
//! A sweep begins only when the node is proven to have led after it stored that manifest. Every later leader then
//! builds on that manifest or a newer one, so a deletion is harmless however late it arrives. Later runs, objects that
//! the manifest's own run has added since, and names that the uploader does not use are left alone.
//!
//! Manifests are listed only where some may be left, because a bucket with versioning has a marker for each deleted
//! one.

use std::ops::Range;

use crate::{
    leadership::{Confirmation, View},
    manifest::{FOLDER_SIZE, PREVIOUS, RunId, SPARE, Segment, number_in},
    store::{Error, Store},
};

/// A run that has ended may have left manifests from up to this many seconds before its spare.
const LEFT_OVER_S: u64 = 120;

#[derive(Debug)]
pub(crate) struct Sweep {
    own: RunId,
    /// The numbers of the own run's manifests that may be left over.
    strays: Range<u64>,
    /// What the manifest lists.
    segments: Vec<Segment>,
    confirmation: Confirmation,
    /// The next one last.
    tasks: Vec<Task>,
}

#[derive(Debug)]
enum Task {
    Delete(String),
    /// Deletes the objects of a folder whose numbers are below this one.
    Folder(String, u64),
    /// Looks at the manifests of a run, and at their copies.
    Manifests(RunId),
    Runs,
    /// Looks at the subfolders of a run whose names begin like this.
    Subfolders(RunId, &'static str),
}

impl Sweep {
    pub(crate) fn new(own: RunId, strays: Range<u64>, segments: Vec<Segment>) -> Self {
        Self {
            own,
            strays,
            segments,
            confirmation: Confirmation::default(),
            tasks: vec![Task::Runs],
        }
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Returns whether a request was made.
    pub(crate) fn step(&mut self, view: &View, store: &mut impl Store) -> Result<bool, Error> {
        let is_confirmed = self.confirmation.poll(view);
        let Some(task) = self.tasks.last().filter(|_| is_confirmed) else { return Ok(false) };
        let found = match task {
            Task::Delete(name) => store.delete(name).map(|()| Vec::new())?,
            Task::Folder(folder, end) => {
                let mut names = store.list(folder)?;
                names.retain(|name| name.parse().is_ok_and(|number: u64| number < *end));
                names.iter().map(|name| Task::Delete(format!("{folder}{name}"))).collect()
            }
            &Task::Manifests(run) => match self.unused_manifests(run, store) {
                Ok(names) => names.into_iter().map(Task::Delete).collect(),
                // The listing of an expired run may pass too many markers. That must not hold up later sweeps.
                Err(error) if run < self.own && !self.lists(run) => {
                    self.tasks.pop();
                    return Err(error);
                }
                Err(error) => return Err(error),
            },
            Task::Runs => {
                let runs = RunId::list(store, self.own.cluster)?;
                let tasks = |run| {
                    [
                        Task::Manifests(run),
                        Task::Subfolders(run, "checkpoint-"),
                        Task::Subfolders(run, "log-"),
                    ]
                };
                runs.into_iter().filter(|run| *run <= self.own).flat_map(tasks).collect()
            }
            &Task::Subfolders(run, start) => {
                let names = store.list_range(&run.name(""), start, "")?;
                names.iter().filter_map(|name| self.judge(run, name)).collect()
            }
        };
        self.tasks.pop();
        self.tasks.extend(found);
        Ok(true)
    }

    fn lists(&self, run: RunId) -> bool {
        self.segments.iter().any(|segment| segment.run == run)
    }

    /// The spare comes first, so that it is deleted last: it tells where the manifests of its run are.
    fn unused_manifests(&self, run: RunId, store: &mut impl Store) -> Result<Vec<String>, Error> {
        let (mut names, mut numbers) = (Vec::new(), Vec::new());
        if run < self.own {
            let spare = run.spare_number(store)?;
            names.extend(spare.map(|_| run.name(SPARE)));
            if let Some(first) = if self.lists(run) { spare } else { Some(0) } {
                numbers = run.manifests(store, first.saturating_sub(LEFT_OVER_S))?;
            }
        } else if !self.strays.is_empty() {
            numbers = run.manifests(store, self.strays.start)?;
            numbers.retain(|number| *number < self.strays.end);
        }
        names.extend(numbers.into_iter().rev().map(|number| run.manifest(number)));
        if self.segments.iter().all(|segment| segment.run >= run)
            && store.has(&run.name(PREVIOUS))?
        {
            names.push(run.name(PREVIOUS));
        }
        Ok(names)
    }

    /// Returns what to do about a subfolder of a run.
    fn judge(&self, run: RunId, name: &str) -> Option<Task> {
        let listed = || self.segments.iter().filter(|segment| segment.run == run);
        if let Some(folder) = number_in(name, "log-") {
            let first = listed().next().map_or(u64::MAX, |segment| segment.first);
            return (folder.saturating_mul(FOLDER_SIZE) < first)
                .then(|| Task::Folder(run.name(name), first));
        }
        let id = number_in(name, "checkpoint-")?;
        let ids = || listed().filter_map(|segment| Some(segment.checkpoint?.id));
        let is_unused = ids().all(|it| it != id) && (run < self.own || ids().any(|it| it > id));
        is_unused.then(|| Task::Folder(run.name(name), u64::MAX))
    }
}
