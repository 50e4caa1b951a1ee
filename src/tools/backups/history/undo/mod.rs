//! `quorate undo`: lists the destructive changes in a running cluster, and takes one back
//! (`docs/reference/history.md#undo`).
//!
//! The tool keeps no state. A repeated run learns from the log and from the keys what is left to do. It never deletes a
//! client's key, and without `--overwrite` it never changes one that a client has written or deleted since.

mod lost;
mod old_values;
mod outcome;
mod period;
mod rewritten;
mod window;
mod writer;

use std::{
    ffi::OsString,
    io::{self, IsTerminal as _},
};

use base::shards::ShardId;
use client::{
    BUSY_TIMEOUT, ConnectOptions, LazyOptions, Remote, Targets,
    loader::{Destination, IndexWriter, Loader, WrittenIndexes},
    numbers,
};
use data::{audit::FlushKind, store::strong::StrongDb};
use node::backup::Point;
use serde_json::json;
use tool::{
    Failure,
    output::{escape_controls, keys, print, warn},
    strict,
};

use super::{
    Query,
    bursts::time_of,
    events::{Action, Event, What},
    filter::Filter,
    incidents::{CLIENT_NAME, Incident, name_of},
    is_until,
    report::{self, Report},
    walk::Coverage,
};
use crate::backup::sources::{self, Group};
use lost::Lost;
use outcome::{Outcome, Tallies};
use rewritten::Rewritten;
use window::Window;
use writer::Writer;

/// Number of the latest events that are held in memory.
const EVENTS_MAX: u32 = 200_000;
/// Number of changes of single keys that are held in memory.
const CHANGES_MAX: u32 = 1_000_000;
/// An event this long before the latest one may be a part of the same mistake.
const NEAR_MS: u64 = 60_000;
const UNCHANGED: &str = "nothing was changed";
const LEVELS_LOST: &str = "the levels quorum and eventual have no history, so their keys stay deleted. To get them \
                           back, restore a backup. To do without them, name the databases with --only-db";
const SINGLE_KEYS: &str = "For a slow or small deletion, use --all --since TIME. \
                           For an overwritten key, use --changes --match KEY";

/// The options of `quorate undo`. Each field has the meaning of the flag or argument of that name.
pub struct Undo<'a> {
    pub node: String,
    pub event: Option<String>,
    pub since: Option<Point>,
    pub until: Option<Point>,
    pub all: bool,
    pub changes: bool,
    pub patterns: Vec<OsString>,
    pub excluded: Vec<OsString>,
    pub only_db: Vec<StrongDb>,
    pub into_db: Option<StrongDb>,
    pub overwrite: bool,
    pub yes: bool,
    pub dry_run: bool,
    pub limit: u32,
    pub strict: bool,
    pub json: bool,
    pub login: LazyOptions<'a>,
}

/// A cluster whose history has been read.
struct Session<'a> {
    flags: &'a Undo<'a>,
    targets: Targets,
    options: ConnectOptions,
    groups: Vec<Group>,
    /// The shard of each group.
    shards: Vec<Option<ShardId>>,
    filter: Filter<'a>,
    report: Report,
}

/// What undoing an incident takes. A SWAPDB has no keys.
struct Plan<'a> {
    incident: &'a Incident<'a>,
    windows: Vec<Window>,
    lost: Lost,
    tallies: Tallies,
    /// What the user must know besides the numbers.
    notes: Vec<String>,
    /// Why the incident may be only a part of the mistake.
    rest: Option<String>,
    /// If a collection or counter lacks its old content after the undo: the keys that do, and how to get it.
    incomplete: Option<String>,
    /// Whether the incident may have flushed keys at the levels, and the user has not left those out.
    lacks_levels: bool,
}

impl Undo<'_> {
    pub fn run(self) -> Result<(), Failure> {
        let session = self.read()?;
        let mut incidents = if self.all {
            vec![session.whole_period()?]
        } else {
            Incident::all(&session.report.events, session.groups.len(), &session.filter)
        };
        if session.report.left_out > 0 && !incidents.is_empty() {
            // The first one may lack some of its parts.
            incidents.remove(0);
        }
        // An incident that begins before `--until` keeps its later parts.
        incidents.retain(|one| is_until(one.first().stamp, self.until));
        let listed = &incidents[incidents.len().saturating_sub(self.limit as usize)..];
        if !self.json {
            let table = report::incidents(listed, &session.shards);
            print(format_args!("{}\n\n{table}", session.report.ranges()));
        }
        let mut name = self.event.clone();
        loop {
            let chosen = session.choose(&incidents, name.as_deref())?;
            let mut plan = session.plan(chosen).map_err(|failure| failure.and(UNCHANGED))?;
            if name.is_none() && !self.changes {
                plan.notes.extend(session.note_on_neighbours(&incidents, chosen));
                session.check_is_latest(&mut plan)?;
            }
            plan.rest = session.find_rest(&mut plan).unwrap_or_else(|why| {
                Some(format!("can't check whether similar changes are part of the mistake: {why}"))
            });
            if !self.yes && !self.dry_run {
                session.carry_out(&mut plan, true, listed)?;
                if let Some(rest) = &plan.rest {
                    warn(format_args!("{rest}"));
                }
                if let Some(other) = self.ask()? {
                    name = Some(other);
                    continue;
                }
            }
            let left = session.carry_out(&mut plan, self.dry_run, listed)?;
            let levels = plan.lacks_levels.then(|| LEVELS_LOST.to_owned());
            let undone = Vec::from_iter(plan.incomplete.into_iter().chain(plan.rest).chain(levels));
            if undone.is_empty() {
                return strict::check(self.strict, left);
            }
            return Err(Failure::Remote(undone.join("\nAlso, ")));
        }
    }

    fn read(&self) -> Result<Session<'_>, Failure> {
        let (targets, login) = (Targets::parse(&self.node)?, (self.login)()?);
        let options = login.for_targets(&targets)?.required(true);
        let groups = sources::find(None, Some(&self.node), &|| Ok(login.clone()), &mut Vec::new())?;
        let of_url = match Destination::from_url(&targets)? {
            Some(Destination::Level(level)) => {
                return Err(Failure::Refused(format!("the level {} has no history", level.name())));
            }
            Some(Destination::Numbered(number)) => StrongDb::new(number),
            None => None,
        };
        let only_db = match (of_url, self.into_db) {
            _ if !self.only_db.is_empty() => self.only_db.clone(),
            (Some(db), _) => vec![db],
            // What happens in the destination is the result of an undo, not a mistake.
            (None, Some(into)) => StrongDb::all().filter(|db| *db != into).collect(),
            (None, None) => Vec::new(),
        };
        let (patterns, excluded) = (&self.patterns, &self.excluded);
        let filter =
            Filter { patterns, excluded, only_db, lists_changes: self.changes || self.all };
        let query = Query { filter: &filter, since: self.since, until: None, limit: EVENTS_MAX };
        Query { until: self.until, ..query }.check(&groups)?;
        let report = if self.all {
            Query { limit: CHANGES_MAX, ..query }.read(&groups, &|event| {
                is_relevant(event, self.changes)
                    && (is_until(event.stamp, self.until) || self.changes)
            })
        } else {
            query.read(&groups, &|_| true)
        };
        Query { until: self.until, ..query }.check_range(&report)?;
        for (name, coverage) in &report.shards {
            coverage.check_current(name)?;
        }
        let shards = groups.iter().map(|group| group.shard).collect();
        Ok(Session { flags: self, targets, options, groups, shards, filter, report })
    }

    /// Returns `None` if the user agrees, or else the event that they want instead.
    fn ask(&self) -> Result<Option<String>, Failure> {
        if self.json || !io::stdin().is_terminal() {
            return Err(Failure::Refused(format!(
                "{UNCHANGED}, because there is no terminal to ask; add --yes, and --event for another change"
            )));
        }
        print(format_args!("Undo it? Type yes, no, or another event: "));
        let mut answer = String::new();
        io::stdin()
            .read_line(&mut answer)
            .map_err(|e| Failure::disk("read", "standard input", &e))?;
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(None),
            name if name.starts_with(|first: char| first.is_ascii_digit()) => {
                Ok(Some(name.to_owned()))
            }
            _ => Err(Failure::refused(UNCHANGED)),
        }
    }
}

impl Session<'_> {
    /// Returns the incident with this name, or else the latest one that is not routine.
    fn choose<'i>(
        &self,
        all: &'i [Incident<'i>],
        name: Option<&str>,
    ) -> Result<&'i Incident<'i>, Failure> {
        let Some(name) = name else {
            return all.iter().rfind(|one| !one.is_routine()).ok_or_else(|| {
                Failure::Refused(match all {
                    [] if self.flags.changes => "the history has no change of a selected key".to_owned(),
                    [] => format!("the history has no flush or large deletion of the selected keys. {SINGLE_KEYS}"),
                    _ => format!("these events look like routine work; choose one with --event. {SINGLE_KEYS}"),
                })
            });
        };
        let named = all
            .iter()
            .filter(|one| one.parts.iter().any(|part| name_of(part, &self.shards) == name));
        named.max_by_key(|one| !one.is_routine()).ok_or_else(|| {
            let form = if self.shards.len() > 1 { ", like SHARD:POSITION" } else { "" };
            let name = escape_controls(name);
            Failure::Refused(format!(
                "there is no event {name} to undo; name one from the list{form}"
            ))
        })
    }

    /// Notes that an incident which the user has not named is not the latest deletion. Fails if nobody would see that
    /// in time, and the incident is a deletion too, which may have been meant. A flush is followed by deletions
    /// wherever an application runs.
    fn check_is_latest(&self, plan: &mut Plan<'_>) -> Result<(), Failure> {
        if self.flags.all {
            return Ok(());
        }
        let Some(later) = self.describe_later_deletions(plan) else { return Ok(()) };
        let is_deletion =
            matches!(plan.incident.first().what, What::Change { .. } | What::Deletions { .. });
        if is_deletion && self.flags.yes && !self.flags.dry_run {
            let name = name_of(plan.incident.parts[0], &self.shards);
            return Err(Failure::Refused(format!(
                "{UNCHANGED}, because event {name} is not the latest deletion; to undo it, add --event {name}.\n{later}"
            )));
        }
        plan.notes.push(format!("{later}."));
        Ok(())
    }

    /// Names other incidents that the user may have meant too, such as the first half of a deletion that has paused.
    fn note_on_neighbours(&self, all: &[Incident<'_>], chosen: &Incident<'_>) -> Option<String> {
        let since_ms = time_of(chosen.first().stamp).saturating_sub(NEAR_MS);
        let near = all
            .iter()
            .rev()
            .filter(|one| !std::ptr::eq(*one, chosen) && time_of(one.first().last()) >= since_ms);
        let names = Vec::from_iter(
            near.take(self.flags.limit as usize).map(|one| name_of(one.parts[0], &self.shards)),
        );
        (!names.is_empty()).then(|| {
            format!("Other events at about that time or later need --event: {}", names.join(", "))
        })
    }

    /// Returns each group, with the history that it had when the events were listed.
    fn histories(&self) -> Vec<(&Group, &Coverage)> {
        self.groups.iter().zip(self.report.shards.iter().map(|(_, coverage)| coverage)).collect()
    }

    /// Finds the keys that an incident has destroyed, and their values.
    fn recover<'i>(
        &self,
        incident: &'i Incident<'i>,
        filter: &Filter<'_>,
    ) -> Result<Plan<'i>, Failure> {
        let mut tallies = Tallies::new(self.flags.limit as usize);
        let windows = Window::all(incident, &self.histories(), filter, &mut tallies)?;
        let mut lost = Lost::new(self.flags.into_db)?;
        for window in &windows {
            lost.add(window, &self.groups[window.log], filter)?;
        }
        Ok(Plan {
            incident,
            windows,
            lost,
            tallies,
            notes: Vec::new(),
            rest: None,
            incomplete: None,
            lacks_levels: false,
        })
    }

    fn plan<'i>(&self, incident: &'i Incident<'i>) -> Result<Plan<'i>, Failure> {
        let (flags, mut plan) = (self.flags, self.recover(incident, &self.filter)?);
        if let What::Swap { .. } = incident.first().what {
            if !flags.patterns.is_empty() || !flags.excluded.is_empty() || flags.into_db.is_some() {
                return Err(Failure::refused(
                    "a SWAPDB is undone as a whole; select no keys, or another --event",
                ));
            }
            return Ok(plan);
        }
        let is_whole = flags.patterns.is_empty()
            && flags.into_db.is_none()
            && self.filter.has_db(StrongDb::FIRST);
        if !is_whole && !plan.lost.indexes.is_empty() {
            plan.lost.indexes.clear();
            let note =
                "Search indexes come back only with database 0, without --match or --into-db.";
            plan.notes.push(note.to_owned());
        }
        if plan.lost.count() == 0 && flags.all {
            return Err(Failure::refused(
                "these keys were created in that period, and an undo deletes none; give a later --since",
            ));
        } else if plan.lost.count() == 0 && plan.lost.indexes.is_empty() {
            let name = name_of(incident.parts[0], &self.shards);
            return Err(Failure::Refused(format!(
                "event {name} has destroyed no selected key, and an undo deletes none; choose another with --event"
            )));
        } else if flags.into_db.is_some() && plan.lost.databases.len() > 1 {
            return Err(Failure::refused(
                "--into-db takes the keys of one database; choose it with --only-db",
            ));
        }
        let changed: u64 = plan.windows.iter().map(|window| window.cuts.len() as u64).sum();
        if flags.changes && changed > plan.lost.count() {
            plan.notes.push(format!(
                "It has also created {}. An undo deletes none.",
                keys(changed - plan.lost.count())
            ));
        }
        self.check_shards(&mut plan)?;
        self.check_databases(&mut plan)?;
        Ok(plan)
    }

    /// Fails if a shard may have lost keys that its history can't show.
    fn check_shards(&self, plan: &mut Plan<'_>) -> Result<(), Failure> {
        let first = plan.incident.first();
        if matches!(first.what, What::Change { .. }) && !self.flags.all {
            return Ok(());
        }
        for shard in &plan.lost.owners {
            let is_it = |own: &Option<ShardId>| own.unwrap_or(ShardId::FIRST) == *shard;
            let log = self.shards.iter().position(is_it);
            let has_part = plan.incident.parts.iter().any(|(own, _)| Some(*own) == log);
            let is_covered = |log: usize| {
                if self.flags.all {
                    self.has_period(log)
                } else {
                    has_part || self.report.shards[log].1.reaches_back_to(time_of(first.stamp))
                }
            };
            if !log.is_some_and(is_covered) {
                return Err(Failure::Refused(format!(
                    "shard {shard} had keys at that time, but its history of it is gone; use `quorate restore` with an \
                     archive or a backup"
                )));
            } else if !has_part && matches!(first.what, What::Flush { .. } | What::Switch { .. }) {
                plan.notes.push(format!(
                    "Shard {shard} kept its keys then. If the list has its part of this event, undo that too."
                ));
            }
        }
        Ok(())
    }

    fn check_databases(&self, plan: &mut Plan<'_>) -> Result<(), Failure> {
        if matches!(plan.incident.first().what, What::Flush { kind: Some(FlushKind::All), .. })
            && self.report.shards.iter().any(|(_, coverage)| coverage.has_weaker_keys)
        {
            plan.notes.push(
                "The weaker databases have no history. To get their keys back, restore a backup."
                    .to_owned(),
            );
            plan.lacks_levels = self.filter.only_db.is_empty();
        }
        let used = plan.lost.databases.iter().map(|db| self.flags.into_db.unwrap_or(*db));
        if used.map(|db| Destination::Numbered(db.number())).any(Destination::may_be_closed) {
            let Remote { address, options, mut connection, .. } = self.connect()?;
            let is_closed = numbers::are_closed(&mut connection, &address, &options);
            if is_closed.map_err(|error| address.unreachable(&error))? {
                return Err(numbers::refusal(&address));
            }
        }
        Ok(())
    }

    /// Undoes an incident or previews that, and prints the result. Returns what `--strict` fails for.
    fn carry_out(
        &self,
        plan: &mut Plan<'_>,
        is_preview: bool,
        listed: &[Incident<'_>],
    ) -> Result<Vec<String>, Failure> {
        let (incident, mut notes) = (plan.incident, plan.notes.clone());
        let name = name_of(incident.parts[0], &self.shards);
        if !self.flags.json {
            let verb = if is_preview { "Preview of undoing" } else { "Undoing" };
            print(format_args!("{verb} event {name}: {}\n", report::describe_incident(incident)));
        }
        let (tallies, mut rewritten) = if let What::Swap { dbs, .. } = incident.first().what {
            notes.push(self.swap_back(dbs, incident.is_swapped_back, is_preview)?);
            (plan.tallies.clone(), Rewritten::default())
        } else {
            self.write_back(plan, is_preview)?
        };
        let WrittenIndexes { created, mut kept } =
            self.create_indexes(plan, is_preview, &mut notes)?;
        let left = tallies.of(Outcome::WrittenSince) + tallies.of(Outcome::DeletedSince);
        notes.extend(self.advise(&tallies, plan));
        let incomplete = self.describe_rewritten(plan, &mut rewritten).unwrap_or_else(|why| {
            Some(format!("keys that were written since may lack their old content: {why}"))
        });
        if is_preview {
            notes.extend(incomplete.map(|text| format!("After this undo, {text}")));
        } else if rewritten.has_cumulative() {
            plan.incomplete = incomplete;
        } else {
            notes.extend(incomplete.map(|text| format!("Note that {text}")));
        }
        if self.flags.json {
            let mut report = tallies.json();
            report["indexes"] = json!(created);
            report["event"] = report::incident_json(incident, &self.shards);
            report["events"] =
                listed.iter().map(|one| report::incident_json(one, &self.shards)).collect();
            (report["dry_run"], report["notes"]) = (json!(is_preview), json!(notes));
            print(format_args!("{report}\n"));
        } else {
            if plan.lost.count() > 0 {
                print(format_args!("{tallies}"));
            }
            notes.extend(self.flags.dry_run.then(|| format!("dry run: {UNCHANGED}")));
            notes.iter().for_each(|note| print(format_args!("{note}\n")));
        }
        kept.extend(
            (left > 0).then(|| format!("clients have written or deleted {} since", keys(left))),
        );
        Ok(kept)
    }

    /// Returns the notes on how to get the keys that are left.
    fn advise(&self, tallies: &Tallies, plan: &Plan<'_>) -> Vec<String> {
        let mut notes = Vec::new();
        if tallies.of(Outcome::WrittenSince) + tallies.of(Outcome::DeletedSince) > 0 {
            let note =
                "To get the old values of the keys that are left, use --into-db or --overwrite.";
            notes.push(note.to_owned());
        }
        if tallies.of(Outcome::Restored) == 0 && plan.lost.count() > 0 && !self.filter.lists_changes
        {
            notes.push(format!("Not every mistake is listed. {SINGLE_KEYS}"));
        }
        if tallies.of(Outcome::Unrelated) > 0 {
            let note =
                "To include other keys that were deleted at the same time, name them with --match.";
            notes.push(note.to_owned());
        }
        notes
    }

    fn create_indexes(
        &self,
        plan: &Plan<'_>,
        is_preview: bool,
        notes: &mut Vec<String>,
    ) -> Result<WrittenIndexes, Failure> {
        let indexes = &plan.lost.indexes;
        if indexes.is_empty() {
            return Ok(WrittenIndexes::default());
        }
        let pipeline = &mut Loader::connect(&self.targets, &self.options, 0)?.pipeline;
        let written =
            IndexWriter { pipeline, replaces: self.flags.overwrite, is_preview }.write(indexes)?;
        let rest =
            if written.created < indexes.len() { " The other names are in use." } else { "" };
        notes.push(format!(
            "Search indexes restored: {} of {}.{rest}",
            written.created,
            indexes.len()
        ));
        notes.extend(written.kept.iter().map(|text| format!("Without --overwrite, {text}.")));
        Ok(written)
    }

    fn swap_back(
        &self,
        dbs: [StrongDb; 2],
        is_done: bool,
        is_preview: bool,
    ) -> Result<String, Failure> {
        let [db, other] = dbs.map(|db| db.number().to_string());
        if is_done {
            return Ok(format!("Databases {db} and {other} were already swapped back."));
        }
        if !is_preview {
            let mut remote = self.connect()?;
            remote.call(&["CLIENT", "SETNAME", CLIENT_NAME])?;
            remote.call(&["SWAPDB", &db, &other])?;
        }
        Ok(format!(
            "Databases {db} and {other} are swapped back, with what clients have written to them since."
        ))
    }

    fn write_back(
        &self,
        plan: &mut Plan<'_>,
        is_preview: bool,
    ) -> Result<(Tallies, Rewritten), Failure> {
        plan.lost.trace(&self.histories(), &plan.windows, time_of(plan.incident.first().stamp))?;
        let mut loader = None;
        if !is_preview {
            let loader =
                loader.insert(Loader::connect(&self.targets, &self.options, plan.lost.count())?);
            (loader.pipeline.keeps_existing, loader.pipeline.kept_keys) = (true, Some(Vec::new()));
            loader.watch_evictions()?;
        }
        let (overwrites, marks_all, tallies) =
            (self.flags.overwrite, self.flags.changes, plan.tallies.clone());
        let (remote, rewritten) = (self.connect()?, Rewritten::default());
        Writer { remote, loader, overwrites, marks_all, tallies, rewritten }.run(&mut plan.lost)
    }

    fn connect(&self) -> Result<Remote, Failure> {
        Remote::connect_any(&self.targets, &self.options, BUSY_TIMEOUT)
    }
}

/// Whether an event matters for a period. `changes` is the value of `--changes`.
fn is_relevant(event: &Event, changes: bool) -> bool {
    match &event.what {
        What::Change { action: Action::Expired | Action::Moved, .. } => false,
        What::Change { action, .. } => changes || *action == Action::Deleted,
        What::Flush { emptied, .. } => !emptied.is_empty(),
        What::Deletions { .. }
        | What::DropIndex { .. }
        | What::Swap { .. }
        | What::Switch { .. } => true,
    }
}
