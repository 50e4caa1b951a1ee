//! `quorate verify ARCHIVE`: reads every file of every copy, and then replays what a restore would take.

use std::{ops::ControlFlow, path::Path};

use log::Entry;
use node::backup::Span;
use serde_json::{Value as Json, json};
use tool::{Failure, Progress, output::print};

use super::{
    Archive, Plan, Wanted,
    copy::{describe, list, named},
    retention::{ATTEMPTS_MAX, oldest_files, read_despite_retention},
};
use crate::{backup::source::Source, points};

/// The report of a check, and its result.
type Checked = (String, Result<(), Failure>);

impl Archive {
    pub(crate) fn verify(path: &Path, wanted: Wanted, json: bool) -> Result<(), Failure> {
        let check = || Self::open(path)?.check_all(wanted, json);
        let has_failed = |checked: &_| !matches!(checked, Ok((_, Ok(()))));
        let (report, result) = read_despite_retention(Some(path), check, has_failed)?;
        print(format_args!("{report}"));
        result
    }

    fn check_all(&self, wanted: Wanted, json: bool) -> Result<Checked, Failure> {
        let (mut found, mut copies) = (self.unreadable.clone(), Vec::new());
        let mut text = format!("archive     {}\n", self.name);
        for cluster in &self.clusters {
            text += &format!("cluster     {cluster}\n");
            for source in cluster.copies.iter().map(|copy| &copy.source) {
                let known = found.len();
                let spans = check_until_stable(source, &mut found)?;
                let reach = if spans.is_empty() && found.len() > known {
                    "is damaged".to_owned()
                } else {
                    format!("reaches {}", points::describe_spans(&spans))
                };
                text += &format!("copy        {} {reach}\n", source.name());
                let spans = Json::from_iter(spans.iter().map(span_json));
                copies.push(json!({ "name": source.name(), "cluster": cluster.identity.to_string(), "spans": spans }));
            }
        }
        found.sort();
        found.dedup();
        let plan = self.rehearse(wanted);
        self.check_store()?;
        if json {
            let report = json!({
                "archive": self.name, "intact": found.is_empty() && plan.is_ok(), "copies": copies,
                "faults": found.len(), "findings": Json::from_iter(found.iter().map(|it| json!({ "fault": it }))),
                "last_entries": plan.as_ref().ok().map(Plan::json),
            });
            text = format!("{report}\n");
        } else {
            text.extend(found.iter().map(|why| format!("found       {why}\n")));
            text.extend(plan.iter().map(|plan| format!("restores    {plan}")));
            let result = if found.is_empty() && plan.is_ok() { "result      intact\n" } else { "" };
            text += result;
        }
        let result = match found.first() {
            Some(first) => Err(Failure::Refused(format!(
                "{} is not intact: {} found, such as {first}\nIf the cluster still runs, take a backup, and restart \
                 its nodes in turn with another --archive. Otherwise try `quorate restore`, if needed with \
                 --skip-users and --before a time before the damage",
                self.name,
                found.len()
            ))),
            None => plan.map(drop),
        };
        Ok((text, result))
    }

    fn rehearse(&self, wanted: Wanted) -> Result<Plan<'_>, Failure> {
        let mut plan = Plan::new(self, wanted, None, true)?;
        for at in 0..plan.parts.len() {
            plan.replay(at, &mut || Ok(()))?;
        }
        if plan.is_merged() {
            plan.divide()?;
        }
        Ok(plan)
    }
}

/// Repeats [`check`] if the node has removed old files meanwhile, because that looks like damage.
fn check_until_stable(source: &Source, found: &mut Vec<String>) -> Result<Vec<Span>, Failure> {
    for _ in 0..ATTEMPTS_MAX {
        let (before, mut damage) = (oldest_files(source), Vec::new());
        let spans = check(source, &mut damage).unwrap_or_else(|why| {
            damage.push(why);
            Vec::new()
        });
        if damage.is_empty() || oldest_files(source) == before {
            found.append(&mut damage);
            return Ok(spans);
        }
    }
    Err(Failure::Remote(named(
        source,
        "its node removes old files faster than they can be checked; try again",
    )))
}

/// Adds the damage in a copy to `found`. Returns the ranges that can be recovered.
fn check(source: &Source, found: &mut Vec<String>) -> Result<Vec<Span>, String> {
    let mut progress = Progress::new("checking");
    let mut show = |read: log::Progress| progress.bytes(read.bytes, read.bytes_total);
    if let Source::S3(archive) = source {
        found.extend(archive.verify());
    }
    let (mut files, listing) = list(source)?;
    let origins = listing.origins();
    for (at, origin) in origins.iter().enumerate() {
        let next = origins.get(at + 1).map(|next| next.first());
        let mut until_next = |frame, _: Entry<'_>| {
            if next.is_some_and(|next| frame >= next) {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        found.extend(
            listing
                .read(&mut files, *origin, &mut until_next, &mut show)
                .err()
                .map(|e| describe(source, e)),
        );
    }
    let (mut files, timeline) = source.open().map_err(|why| named(source, why))?;
    let walked = timeline.walk(&mut files, None, &mut |_| ControlFlow::Continue(()), &mut show);
    let walked = walked.map_err(|error| named(source, error))?;
    found.extend(walked.damage.iter().map(|damage| named(source, damage)));
    Ok(walked.spans)
}

fn span_json(Span { positions, times_ms }: &Span) -> Json {
    let times = times_ms.as_ref().map(|times| [times.start(), times.end()]);
    json!({ "positions": [positions.start(), positions.end()], "unix_ms": times })
}
