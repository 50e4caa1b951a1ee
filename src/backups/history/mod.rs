//! `quorate history`: lists flushes, mass deletions or the changes of some keys, and says how to undo them
//! (`docs/internals/history.md#listing-and-backing-up`).

mod events;
mod report;
mod undo;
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

use crate::backup::sources::{self, Group, with_advice};
use events::{Detector, Event};
use report::Report;
use undo::Place;
use walk::Coverage;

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

/// Returns a stamp's coordinate of the same kind as a point, and the point's. An entry without a time counts as old.
fn coordinates(stamp: Stamp, point: Point) -> (u64, u64) {
    match point {
        Point::Position(position) => (stamp.index, position),
        Point::Time(time_ms) => (stamp.time_ms.unwrap_or(0), time_ms),
    }
}

impl History<'_> {
    pub fn run(self) -> Result<(), Failure> {
        if let (Some(Point::Position(since)), Some(Point::Position(until)))
        | (Some(Point::Time(since)), Some(Point::Time(until))) = (self.since, self.until)
            && since > until
        {
            return Err(Failure::refused("--since is later than --until; swap them"));
        }
        let mut skipped = Vec::new();
        let groups =
            sources::find(self.dir.as_deref(), self.from.as_deref(), self.login, &mut skipped)?;
        let is_position = |point: &Option<Point>| matches!(point, Some(Point::Position(_)));
        if groups.len() > 1 && [self.since, self.until].iter().any(is_position) {
            return Err(Failure::refused("each shard has its own log and positions; give a time"));
        }
        let report = self.read(&groups);
        let coverages = || report.shards.iter().map(|(_, coverage)| coverage);
        let failures = Vec::from_iter(coverages().flat_map(|of| of.failures.iter().cloned()));
        let is_unread = |of: &Coverage| of.spans.is_empty() && !of.failures.is_empty();
        if coverages().all(is_unread) {
            return Err(Failure::Remote(with_advice(failures.join("\n"))));
        }
        failures.iter().for_each(|failure| warn(format_args!("{failure}")));
        let damage = Vec::from_iter(coverages().flat_map(|of| of.damage.iter().cloned()));
        if damage.is_empty() && coverages().all(|coverage| self.misses(coverage)) {
            return Err(Failure::Refused(format!(
                "that is outside the history\n{}",
                report.ranges()
            )));
        }
        let shards = groups.iter().map(|group| group.shard).collect();
        let place = Place::new(self.dir.as_deref(), self.from.as_deref(), shards);
        let undo = undo::commands(&report.events, &place, self.only_db);
        if self.json {
            print(format_args!("{}\n", report.json(&undo)));
        } else {
            print(format_args!("{}", report.text(&undo, self.pattern.is_some())));
            if !undo.is_empty() && groups.iter().any(|group| group.sources[0].is_protected()) {
                print(format_args!("These commands lack your login and TLS settings; add them.\n"));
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

    fn read(&self, groups: &[Group]) -> Report {
        let (mut latest, mut left_out, mut shards) = (BTreeMap::new(), 0, Vec::new());
        for (at, group) in groups.iter().enumerate() {
            let mut keep = |event: Event| {
                if self.wants(&event) {
                    // With one log the positions give the order, also where entries have no time.
                    let time_ms = event.stamp.time_ms.filter(|_| groups.len() > 1);
                    latest.insert((time_ms, at, event.stamp.index, event.place), (at, event));
                    if latest.len() > self.limit as usize {
                        latest.pop_first();
                        left_out += 1;
                    }
                }
            };
            let mut detector = Detector::new(self.pattern.as_ref().map(|of| of.as_encoded_bytes()));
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
        let last = match event.what {
            events::What::Deletions { last, .. } => last,
            _ => event.stamp,
        };
        self.since.map(|since| coordinates(last, since)).is_none_or(|(own, since)| own >= since)
            && self.until.map(|to| coordinates(event.stamp, to)).is_none_or(|(own, to)| own <= to)
            && self.only_db.is_none_or(|db| event.what.concerns(db))
    }

    /// Whether `--until` is before a shard's history, or `--since` is after what is known of it.
    fn misses(&self, coverage: &Coverage) -> bool {
        let range = |span: &Span, point| match point {
            Point::Position(position) => Some((span.positions.clone(), position)),
            Point::Time(time_ms) => Some((span.times_ms.clone()?, time_ms)),
        };
        let first = coverage.spans.first().zip(self.until).and_then(|(span, to)| range(span, to));
        let last = coverage.spans.last().zip(self.since).and_then(|(span, from)| range(span, from));
        first.is_some_and(|(range, until)| until.saturating_add(1) < *range.start())
            || last.is_some_and(|(range, since)| since > *range.end() && !coverage.is_current)
    }
}
