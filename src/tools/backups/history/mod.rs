//! `quorate history`: lists flushes, mass deletions or the changes of some keys, and says how to undo them
//! (`docs/reference/history.md#listing-and-backing-up`).

mod bursts;
mod commands;
mod events;
mod filter;
mod incidents;
mod report;
pub(crate) mod undo;
mod walk;

use std::{collections::BTreeMap, ffi::OsString, path::PathBuf};

use client::LazyOptions;
use data::store::strong::StrongDb;
use node::backup::{Point, Span, Stamp};
use tool::{
    Failure,
    output::{print, warn},
    strict,
};

use crate::backup::{
    archive::read_despite_retention,
    sources::{self, Group, with_advice},
};
use commands::Place;
use events::{Detector, Event};
use filter::Filter;
use incidents::Incident;
use report::Report;
use walk::Coverage;

/// A number from here on that is no position of the log was probably meant as a Unix time.
const UNIX_SECONDS_MIN: u64 = 1_000_000_000;

/// The options of `quorate history`. Each field has the meaning of the flag or argument of that name.
pub struct History<'a> {
    pub dir: Option<PathBuf>,
    pub from: Option<String>,
    pub pattern: Option<OsString>,
    pub since: Option<Point>,
    pub until: Option<Point>,
    pub only_db: Option<StrongDb>,
    pub limit: u32,
    pub strict: bool,
    pub json: bool,
    pub login: LazyOptions<'a>,
}

/// Which events to find.
#[derive(Clone, Copy)]
struct Query<'a> {
    filter: &'a Filter<'a>,
    since: Option<Point>,
    until: Option<Point>,
    limit: u32,
}

/// Whether an entry is not after `until`.
fn is_until(stamp: Stamp, until: Option<Point>) -> bool {
    until.map(|until| coordinates(stamp, until)).is_none_or(|(own, until)| own <= until)
}

/// Returns a stamp's coordinate of the same kind as a point, and the point's. An entry without a time counts as old.
fn coordinates(stamp: Stamp, point: Point) -> (u64, u64) {
    match point {
        Point::Position(position) => (stamp.index, position),
        Point::Time(time_ms) => (stamp.time_ms.unwrap_or(0), time_ms),
    }
}

impl History<'_> {
    pub fn run(self) -> Result<(), Failure> {
        let filter = Filter {
            patterns: self.pattern.as_slice(),
            excluded: &[],
            only_db: Vec::from_iter(self.only_db),
            lists_changes: self.pattern.is_some(),
        };
        let query =
            Query { filter: &filter, since: self.since, until: self.until, limit: self.limit };
        let (groups, report, mut skipped) = self.read(&query)?;
        let coverages = || report.shards.iter().map(|(_, coverage)| coverage);
        let failures = Vec::from_iter(coverages().flat_map(|of| of.failures.iter().cloned()));
        let is_unread = |of: &Coverage| of.spans.is_empty() && !of.failures.is_empty();
        if coverages().all(is_unread) {
            return Err(Failure::Remote(with_advice(failures.join("\n"))));
        }
        failures.iter().for_each(|failure| warn(format_args!("{failure}")));
        let damage = Vec::from_iter(coverages().flat_map(|of| of.damage.iter().cloned()));
        query.check_range(&report)?;
        let shards = groups.iter().map(|group| group.shard).collect();
        let place = Place::new(self.dir.as_deref(), self.from.as_deref(), shards);
        let incidents = Incident::all(&report.events, groups.len(), &filter);
        let last = incidents.iter().rfind(|incident| !incident.is_routine());
        let undo = Vec::from_iter(last.and_then(|last| place.command(last, &filter, self.since)));
        if self.json {
            print(format_args!("{}\n", report.json(&undo)));
        } else {
            print(format_args!("{}", report.text(&undo, self.pattern.is_some())));
            if !undo.is_empty() && groups.iter().any(|group| group.sources[0].is_protected()) {
                print(format_args!(
                    "Printed commands lack your login and TLS settings; add them.\n"
                ));
            }
        }
        if !damage.is_empty() {
            let damage = damage.join("\n  ");
            Err(Failure::Refused(format!(
                "the history is damaged, so the list may lack events:\n  {damage}"
            )))
        } else if coverages().any(is_unread) {
            Err(Failure::Remote("the list lacks the shards that could not be read".to_owned()))
        } else {
            if report.left_out > 0 {
                skipped.push(format!("earlier events left out: {}", report.left_out));
            }
            strict::check(self.strict, skipped.into_iter().chain(failures))
        }
    }

    /// Returns the copies of the history, their events, and the copies that were skipped.
    fn read(&self, query: &Query<'_>) -> Result<(Vec<Group>, Report, Vec<String>), Failure> {
        let (dir, from) = (self.dir.as_deref(), self.from.as_deref());
        let read = || {
            let mut skipped = Vec::new();
            let groups = sources::find(dir, from, self.login, &mut skipped)?;
            query.check(&groups)?;
            let report = query.read(&groups, &|_| true);
            Ok((groups, report, skipped))
        };
        read_despite_retention(dir, read, |read: &Result<(_, Report, Vec<_>), _>| {
            let Ok((_, report, skipped)) = read else { return true };
            let is_whole = |of: &Coverage| of.damage.is_empty() && of.failures.is_empty();
            !skipped.is_empty() || !report.shards.iter().all(|(_, coverage)| is_whole(coverage))
        })
    }
}

impl Query<'_> {
    fn check(&self, groups: &[Group]) -> Result<(), Failure> {
        if let (Some(Point::Position(since)), Some(Point::Position(until)))
        | (Some(Point::Time(since)), Some(Point::Time(until))) = (self.since, self.until)
            && since > until
        {
            return Err(Failure::refused("--since is later than --until; swap them"));
        }
        let is_position = |point: &Option<Point>| matches!(point, Some(Point::Position(_)));
        if groups.len() > 1 && [self.since, self.until].iter().any(is_position) {
            return Err(Failure::refused("each shard has its own log and positions; give a time"));
        }
        Ok(())
    }

    fn check_range(&self, report: &Report) -> Result<(), Failure> {
        if report
            .shards
            .iter()
            .all(|(_, coverage)| coverage.damage.is_empty() && self.misses(coverage))
        {
            return Err(Failure::Refused(format!(
                "that is outside the history\n{}",
                report.ranges()
            )));
        }
        Ok(())
    }

    fn read(&self, groups: &[Group], is_wanted: &dyn Fn(&Event) -> bool) -> Report {
        let (mut latest, mut left_out, mut shards) = (BTreeMap::new(), 0, Vec::new());
        for (at, group) in groups.iter().enumerate() {
            let mut keep = |event: Event| {
                if self.wants(&event) && is_wanted(&event) {
                    // With one log the positions give the order, also where entries have no time.
                    let time_ms = event.stamp.time_ms.filter(|_| groups.len() > 1);
                    // A mass deletion may begin with a large collection, which is an event too.
                    let is_of_key = matches!(event.what, events::What::Change { .. });
                    latest.insert(
                        (time_ms, at, event.stamp.index, event.place, is_of_key),
                        (at, event),
                    );
                    if latest.len() > self.limit as usize {
                        latest.pop_first();
                        left_out += 1;
                    }
                }
            };
            let mut detector = Detector::new(self.filter);
            let coverage = Coverage::walk(group, self.since, &mut |entry| {
                detector.take(entry.stamp, entry.changes(), &mut keep);
            });
            detector.finish(&mut keep);
            shards.push((group.name(), coverage));
        }
        Report { shards, events: latest.into_values().collect(), left_out }
    }

    /// Whether an event passes the filters. A mass deletion does if any part of it is in the period.
    fn wants(&self, event: &Event) -> bool {
        self.since
            .map(|since| coordinates(event.last(), since))
            .is_none_or(|(own, since)| own >= since)
            && is_until(event.stamp, self.until)
            && (self.filter.only_db.is_empty()
                || self.filter.only_db.iter().any(|db| event.what.concerns(*db)))
    }

    /// Whether `--until` is before a shard's history, or `--since` is after what is known of it.
    fn misses(&self, coverage: &Coverage) -> bool {
        let range = |span: &Span, point| match point {
            Point::Position(position) => Some((span.positions.clone(), position)),
            Point::Time(time_ms) => Some((span.times_ms.clone()?, time_ms)),
        };
        let first = coverage.spans.first().zip(self.until).and_then(|(span, to)| range(span, to));
        let last = coverage.spans.last().zip(self.since).and_then(|(span, from)| range(span, from));
        let is_unix_time = |point| match (point, coverage.spans.last()) {
            (Some(Point::Position(number)), Some(span)) => {
                number > UNIX_SECONDS_MIN.max(*span.positions.end())
            }
            _ => false,
        };
        is_unix_time(self.since)
            || is_unix_time(self.until)
            || first.is_some_and(|(range, until)| until.saturating_add(1) < *range.start())
            || last.is_some_and(|(range, since)| since > *range.end() && !coverage.is_current)
    }
}
