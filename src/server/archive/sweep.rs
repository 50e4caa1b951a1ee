//! Deletes the objects that a manifest does not list, one request at a time.
//!
//! A sweep begins only when the node is proven to have led after it stored that manifest. Every later leader then
//! builds on that manifest or a newer one, so a deletion is harmless however late it arrives. Later runs, objects that
//! the manifest's own run has added since, and names that the uploader does not use are left alone.

use crate::{
    leadership::{Confirmation, View},
    manifest::{FOLDER_SIZE, PREVIOUS, RunId, SPARE, Segment, number_in},
    store::{Error, Store},
};

#[derive(Debug)]
pub(crate) struct Sweep {
    own: RunId,
    /// The number of the manifest, and what it lists.
    manifest: u64,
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
    Run(RunId),
    Runs,
}

impl Sweep {
    pub(crate) fn new(own: RunId, manifest: u64, segments: Vec<Segment>) -> Self {
        Self {
            own,
            manifest,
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
            Task::Run(run) => store
                .list(&run.name(""))?
                .iter()
                .filter_map(|name| self.judge(*run, name))
                .collect(),
            Task::Runs => {
                let runs = RunId::list(store, self.own.cluster)?;
                runs.into_iter().filter(|run| *run <= self.own).map(Task::Run).collect()
            }
        };
        self.tasks.pop();
        self.tasks.extend(found);
        Ok(true)
    }

    /// Returns what to do about a name in the folder of a run.
    fn judge(&self, run: RunId, name: &str) -> Option<Task> {
        let listed = || self.segments.iter().filter(|segment| segment.run == run);
        let is_earlier = run < self.own;
        if let Some(folder) = number_in(name, "log-") {
            let first = listed().next().map_or(u64::MAX, |segment| segment.first);
            return (folder.saturating_mul(FOLDER_SIZE) < first)
                .then(|| Task::Folder(run.name(name), first));
        }
        if let Some(id) = number_in(name, "checkpoint-") {
            let ids = || listed().filter_map(|segment| Some(segment.checkpoint?.id));
            let is_unused = ids().all(|it| it != id) && (is_earlier || ids().any(|it| it > id));
            return is_unused.then(|| Task::Folder(run.name(name), u64::MAX));
        }
        let is_unused = match name {
            PREVIOUS => self.segments.iter().all(|segment| segment.run >= run),
            SPARE => is_earlier,
            _ => number_in(name, "manifest-")? < self.manifest || is_earlier,
        };
        is_unused.then(|| Task::Delete(run.name(name)))
    }
}
