//! Keeps the target up to date in steps. Each copies the keys that have changed, and goes on with the current pass.

use std::{
    collections::BTreeSet,
    mem,
    time::{Duration, Instant},
};

use client::{LeaderClient, Nodes, Remote};
use data::rdb::Value;
use tool::{
    output::{display_key, size},
    runtime::{self, Scope},
};

use super::{
    Key,
    backlog::Backlog,
    claim::{self, Claim, Holder},
    classes::Classes,
    copier::{Batches, Readers},
    listener::Listener,
    pass::{Pass, Sides},
};
use crate::follow::{
    age,
    halt::Halt,
    report::Report,
    selection::Selection,
    source::{Primary, Source},
    status::{self, ShardStatus},
};

/// Steps begin at most this often, so that a busy key is not copied for every change. A pass gets at least this long in
/// each.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// How often the target is told the age of its copy.
const AGE_INTERVAL: Duration = Duration::from_millis(250);
/// How often the source is asked for its primaries.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// For this long a source that does not show its setting is watched, before the target is changed.
const PROBE_TIME: Duration = Duration::from_secs(1);
/// How often a cut-over tries to take the stream between two batches of the follower.
const CLAIMS_MAX: u32 = 50;

/// The connections of a [`Tracker`], before it has changed the target.
pub(crate) struct Connections<'a> {
    primaries: Vec<Primary>,
    listener: Listener,
    readers: Readers,
    sides: Sides<'a>,
    nodes: &'a Nodes,
    selection: &'a Selection,
    report: &'a Report,
}

pub(crate) struct Tracker<'a> {
    links: Connections<'a>,
    batches: Batches<'a>,
    target: LeaderClient<'a>,
    backlog: Backlog,
    /// Whether each key is compared after it has been copied.
    verifies: bool,
    /// The keys that still differed then.
    suspects: BTreeSet<Key>,
    pass: Option<Pass>,
    needs_pass: bool,
    progress: Progress,
}

/// How far a [`Tracker`] has come.
#[derive(Clone, Copy)]
pub(crate) struct Progress {
    /// Number of passes that have begun, and of keys that the last one has looked at.
    pub(crate) passes: u32,
    pub(crate) scanned: u64,
    /// The target has all changes before this time. `None` until the pass after a gap has ended.
    pub(crate) as_of: Option<Instant>,
    /// A time after the last write of a client.
    pub(crate) written: Instant,
    polled: Instant,
    watched: Instant,
    published: Instant,
}

impl<'a> Connections<'a> {
    pub(crate) fn open(
        scope: &Scope<'_, '_>,
        (source, primaries): (&Source, &[Primary]),
        nodes: &'a Nodes,
        selection: &'a Selection,
        report: &'a Report,
    ) -> Result<Self, Halt> {
        let options = &source.options;
        let listener = Listener::start(scope, primaries, options)?;
        let readers = Readers::connect(primaries, options).map_err(Halt::lost)?;
        let sides = Sides::connect(primaries, options, nodes, selection).map_err(Halt::lost)?;
        Ok(Self {
            primaries: primaries.to_vec(),
            listener,
            readers,
            sides,
            nodes,
            selection,
            report,
        })
    }

    /// Fails if the source shows within a moment that its events are off or incomplete, or has libraries or indexes
    /// that can't be copied.
    pub(crate) fn probe(&mut self) -> Result<(), Halt> {
        self.readers.definitions(self.selection, self.report)?;
        if *self.listener.proven() != Classes::ALL {
            runtime::sleep(PROBE_TIME);
        }
        self.listener.poll().map(drop)
    }

    /// Takes the target's stream, and empties the target unless it has a complete copy. `ids` are the replication IDs
    /// of the primaries.
    pub(crate) fn claim(
        mut self,
        holder: Holder,
        shards: &mut Vec<ShardStatus>,
        ids: &[String],
    ) -> Result<Tracker<'a>, Halt> {
        let is_first = !shards.iter().all(ShardStatus::has_complete_copy);
        let (mut claim, mut target) =
            (Claim::new(self.selection, holder, is_first), LeaderClient::new(self.nodes));
        // A follower that starts anew may do so because the setting has changed.
        if holder == Holder::CutOver {
            *self.listener.proven() = *self.listener.proven() | claim::proven(shards);
        }
        let mut attempts = 1;
        while let Err(halt) = claim.take(self.nodes, shards, self.selection, ids) {
            if !matches!(halt, Halt::Overtaken)
                || holder != Holder::CutOver
                || attempts == CLAIMS_MAX
            {
                return Err(halt);
            }
            (attempts, *shards) = (attempts + 1, status::fetch(&mut target)?);
        }
        let now = runtime::now();
        let [written, polled, watched, published] = [now; 4];
        Ok(Tracker {
            batches: Batches::new((self.nodes, shards), claim, self.selection, self.report),
            links: self,
            target,
            backlog: Backlog::default(),
            verifies: holder == Holder::CutOver,
            suspects: BTreeSet::new(),
            pass: None,
            needs_pass: true,
            progress: Progress {
                passes: 0,
                scanned: 0,
                as_of: None,
                written,
                polled,
                watched,
                published,
            },
        })
    }
}

impl Tracker<'_> {
    /// Does one step. Returns the gap that has made another pass necessary, if any. With `hurries`, no key waits.
    pub(crate) fn step(
        &mut self,
        source: &mut Source,
        hurries: bool,
    ) -> Result<Option<String>, Halt> {
        if !hurries {
            runtime::sleep(STEP_INTERVAL.saturating_sub(runtime::since(self.progress.polled)));
        }
        let (mut news, polled) = self.links.listener.poll()?;
        if hurries || runtime::since(self.progress.watched) >= WATCH_INTERVAL {
            self.check_primaries(source)?;
        }
        let (since, now) = (mem::replace(&mut self.progress.polled, polled), runtime::now());
        if news.has_writes {
            self.progress.written = now;
        }
        let gap = news.gap.filter(|_| !mem::replace(&mut self.needs_pass, true));
        if self.pass.is_none() && mem::take(&mut self.needs_pass) {
            self.begin_pass();
            news.changes_definitions = true;
        }
        if news.changes_definitions {
            let Connections { readers, selection, report, .. } = &mut self.links;
            self.batches.define(&readers.definitions(selection, report)?);
        }
        if news.changes_groups {
            self.backlog.on_groups_changed(since);
        }
        let mut keys = news.keys;
        keys.append(&mut self.suspects);
        self.backlog.hold_back(&mut keys, since, now);
        self.backlog.release(&mut keys, now, hurries);
        let mut copied = self.copy(keys)?;
        self.continue_pass(runtime::since(now).max(STEP_INTERVAL), &mut copied)?;
        self.commit()?;
        self.verify(&copied)?;
        let oldest = self.backlog.oldest().map_or(polled, |oldest| oldest.min(polled));
        self.progress.as_of = (!self.has_pass()).then_some(oldest);
        self.publish_age();
        Ok(gap)
    }

    fn check_primaries(&mut self, source: &mut Source) -> Result<(), Halt> {
        self.progress.watched = runtime::now();
        self.links.readers.keep_alive().map_err(Halt::lost)?;
        if source.primaries().map_err(Halt::lost)?.map_err(Halt::Unstable)? != self.links.primaries
        {
            let source = &self.links.report.source;
            return Err(Halt::Lost(format!("the primaries of {source} have changed")));
        }
        Ok(())
    }

    fn begin_pass(&mut self) {
        self.pass = Some(Pass::new(self.links.selection, self.batches.claim.is_partial));
        (self.progress.passes, self.progress.scanned) = (self.progress.passes + 1, 0);
        self.links.listener.forget_doubts();
    }

    fn continue_pass(&mut self, time: Duration, copied: &mut Vec<Key>) -> Result<(), Halt> {
        let begun = runtime::now();
        while let Some(pass) = self.pass.as_mut().filter(|_| runtime::since(begun) < time) {
            let Some(mut found) = pass.next(&mut self.links.sides).map_err(Halt::lost)? else {
                self.pass = None;
                self.batches.has_commands |= mem::take(&mut self.batches.claim.is_partial);
                break;
            };
            self.progress.scanned += found.count as u64;
            found.streams.into_iter().for_each(|key| self.backlog.add_stream(key));
            self.backlog.hold_back(&mut found.differing, begun, runtime::now());
            copied.append(&mut self.copy(found.differing)?);
        }
        Ok(())
    }

    /// Copies keys. Returns those that are to be verified.
    fn copy(&mut self, keys: BTreeSet<Key>) -> Result<Vec<Key>, Halt> {
        let mut copied = Vec::new();
        for (db, names) in by_database(&Vec::from_iter(keys)) {
            if self.links.selection.destination(db).map_err(Halt::refused)?.is_none() {
                continue;
            }
            self.links.readers.copy(db, &names, &mut self.batches, &mut |name, value| {
                let has_groups = matches!(value, Some(Value::Stream(it)) if !it.groups.is_empty());
                let key = (db, name.to_vec());
                self.backlog.on_copied(
                    &key,
                    value.map_or(0, Value::size),
                    has_groups,
                    runtime::now(),
                );
                copied.extend(self.verifies.then_some(key));
            })?;
        }
        Ok(copied)
    }

    /// A cut-over commits in every step, which shows the follower that it is still running.
    fn commit(&mut self) -> Result<(), Halt> {
        let proven = self.links.listener.proven().0;
        let is_news = mem::replace(&mut self.batches.claim.position.db, proven) != proven;
        if is_news || self.verifies || self.batches.has_commands {
            self.batches.commit()
        } else {
            Ok(())
        }
    }

    fn verify(&mut self, copied: &[Key]) -> Result<(), Halt> {
        for (db, names) in by_database(copied) {
            let mut found = self.links.sides.compare(db, &names).map_err(Halt::lost)?;
            self.suspects.append(&mut found.differing);
        }
        Ok(())
    }

    /// Tells the target up to when it has all changes (C2). A failure only drops that.
    fn publish_age(&mut self) {
        if let Some(as_of) = self.progress.as_of
            && runtime::since(self.progress.published) >= AGE_INTERVAL
            && let Some(time_ms) = age::time_at(&mut self.target, self.links.report)
        {
            let time_ms = time_ms.saturating_sub(runtime::since(as_of).as_millis() as u64 + 1);
            let head = ["FOLLOW".to_owned(), "SYNCED".to_owned(), time_ms.to_string()];
            let _ = self.target.try_call(&[head, self.condition()].concat());
            self.progress.published = runtime::now();
        }
    }

    /// Returns the words with which a request requires that the target has all batches of this process.
    pub(crate) fn condition(&self) -> [String; 3] {
        let Claim { stream, position, .. } = &self.batches.claim;
        [stream.clone(), position.id.clone(), position.offset.to_string()]
    }

    pub(crate) const fn progress(&self) -> Progress {
        self.progress
    }

    /// Whether a pass is under way or due.
    pub(crate) const fn has_pass(&self) -> bool {
        self.pass.is_some() || self.needs_pass
    }

    /// Whether the last step has left nothing to do.
    pub(crate) fn is_complete(&self) -> bool {
        !self.has_pass() && self.suspects.is_empty() && self.backlog.oldest().is_none()
    }

    /// Returns why a change since the last pass began may have gone unnoticed.
    pub(crate) fn doubt(&self) -> Option<String> {
        self.links.listener.doubt().or_else(|| {
            self.backlog
                .lacks_streams
                .then(|| "the source has too many streams to watch".to_owned())
        })
    }

    pub(crate) const fn request_pass(&mut self) {
        (self.needs_pass, self.backlog.lacks_streams) = (true, false);
    }

    /// Describes what keeps the steps from becoming short, as far as that is known.
    pub(crate) fn obstacle(&self) -> Option<String> {
        if let Some(((db, name), bytes)) = self.backlog.largest() {
            let (name, bytes) = (display_key(name), size(bytes as u64));
            return Some(format!(
                "the key \"{name}\" in database {db} has changed, and has {bytes}"
            ));
        }
        let (db, name) = self.suspects.first()?;
        Some(format!("the key \"{}\" in database {db} still differs", display_key(name)))
    }

    pub(crate) fn primaries(&mut self) -> impl Iterator<Item = &mut Remote> {
        self.links.listener.remotes()
    }

    /// Fails if a client has written to the source since the last step.
    pub(crate) fn check_unchanged(&mut self) -> Result<(), Halt> {
        let (news, _) = self.links.listener.poll()?;
        if !news.has_writes {
            return Ok(());
        }
        let example =
            news.keys.first().map(|(_, name)| format!(", such as \"{}\"", display_key(name)));
        Err(Halt::failed(format!(
            "the writers of {} have not stopped, and have changed keys during the opening{}",
            self.links.report.source,
            example.unwrap_or_default()
        )))
    }

    /// Lets the follower go on at once.
    pub(crate) fn hand_back(&mut self) -> Result<(), Halt> {
        self.batches.claim.give_to(Holder::Nobody);
        self.batches.commit()
    }
}

/// Groups the names of neighbouring keys that are in the same database.
fn by_database(keys: &[Key]) -> impl Iterator<Item = (u64, Vec<&[u8]>)> {
    let groups = keys.chunk_by(|one, next| one.0 == next.0);
    groups.map(|same| (same[0].0, same.iter().map(|(_, name)| &name[..]).collect()))
}
