//! Reads the history of one shard from as many of its members as it takes, because each may lack another part.

use std::{
    collections::BTreeSet,
    ops::{ControlFlow, RangeInclusive},
};

use client::Retry;
use node::backup::{CommittedEntry, Point, Span, Stamp, Walked};
use tool::{Failure, Progress, output::escape_controls};

use crate::backup::sources::{Group, READ_PAUSE, REREADS_MAX, Source, with_advice};

type Visit<'a> = &'a mut dyn FnMut(CommittedEntry<'_>);

/// What was read of one shard's history.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    /// The oldest first. The first one is extended back over the files that `--since` has skipped.
    pub(super) spans: Vec<Span>,
    pub(super) damage: Vec<String>,
    /// The members that could not be read, each with the reason.
    pub(super) failures: Vec<String>,
    /// Why a member could not prove that it lacks nothing.
    unproven: Option<String>,
    /// Whether the spans are known to reach up to the present.
    pub(super) is_current: bool,
    /// Whether the files that were read have keys of the weaker databases.
    pub(super) has_weaker_keys: bool,
}

impl Coverage {
    /// Passes each entry to `visit` once. Entries before `since` may be skipped.
    pub(super) fn walk(group: &Group, since: Option<Point>, visit: Visit<'_>) -> Self {
        let (mut coverage, mut sources) = (Self::default(), Vec::new());
        for source in &group.sources {
            match source.open() {
                Ok((_, timeline)) => sources.extend(timeline.oldest().map(|at| (at, source))),
                Err(why) => coverage.failures.push(format!("{}: {why}", source.name())),
            }
        }
        sources.sort_by_key(|(oldest, _)| oldest.index);
        for (_, source) in &sources {
            if coverage.is_current && coverage.spans.len() == 1 {
                break;
            } else if let Err(why) = coverage.add_source(source, since, visit) {
                coverage.failures.push(format!("{}: {why}", source.name()));
            }
        }
        // The node may have removed its oldest files during the walk.
        if let Some((_, source)) = sources.first().filter(|_| since.is_some())
            && let Some(oldest) = source.open().ok().and_then(|(_, timeline)| timeline.oldest())
        {
            coverage.extend_to(oldest, source);
        }
        coverage
    }

    /// Reads the same history again. Fails if an entry between `since` and the present may be missing.
    pub(super) fn walk_to_present(
        &self,
        group: &Group,
        since: Point,
        visit: Visit<'_>,
    ) -> Result<(), Failure> {
        let coverage = Self::walk(group, Some(since), visit);
        coverage.check_current(&group.name())?;
        let is_whole = match since {
            Point::Position(position) => {
                coverage.spans.last().is_some_and(|last| last.positions.contains(&position))
            }
            // A shard that was added later has a shorter history, which must not have been trimmed since.
            Point::Time(time_ms) => {
                coverage.reaches_back_to(time_ms)
                    || (coverage.spans.len() == 1 && coverage.start() <= self.start())
            }
        };
        if is_whole { Ok(()) } else { Err(gap(&group.name())) }
    }

    /// Fails unless the history of the shard `name` was read up to the present, and no damage has left a gap.
    pub(super) fn check_current(&self, name: &str) -> Result<(), Failure> {
        if self.is_current && (self.damage.is_empty() || self.spans.len() == 1) {
            return Ok(());
        }
        let reasons =
            Vec::from_iter(self.damage.iter().chain(&self.failures).chain(&self.unproven).cloned());
        let text = format!(
            "can't read the history of {name} up to the present\n  {}",
            reasons.join("\n  ")
        );
        let mut text = with_advice(text.trim_end().to_owned());
        if let Some(last) = self.spans.last().filter(|_| self.is_current) {
            let first = last.positions.start();
            text += &format!(
                "\nIt is whole from position {first} on; to undo a later event, add --since {first}"
            );
        }
        Err(if self.damage.is_empty() { Failure::Remote(text) } else { Failure::Refused(text) })
    }

    /// Whether the last span has all entries from this time on.
    pub(super) fn reaches_back_to(&self, time_ms: u64) -> bool {
        self.spans.last().is_some_and(|last| {
            last.times_ms.as_ref().is_some_and(|times| *times.start() <= time_ms)
        })
    }

    fn start(&self) -> Option<u64> {
        self.spans.first().map(|span| *span.positions.start())
    }

    fn add_source(
        &mut self,
        source: &Source,
        since: Option<Point>,
        visit: Visit<'_>,
    ) -> Result<(), String> {
        let proof = source.prove();
        self.unproven = proof.as_ref().err().map(|why| format!("{}: {why}", source.name()));
        let proof = proof.ok();
        let mut retry = Retry::times(REREADS_MAX, READ_PAUSE);
        loop {
            let since =
                self.spans.first().map(|span| Point::Position(*span.positions.end())).or(since);
            let Walked { spans, damage, has_weaker_keys } = walk(source, since, &mut |entry| {
                let has = |span: &Span| {
                    (*span.positions.start()..*span.positions.end()).contains(&entry.stamp.index)
                };
                if !self.spans.iter().any(has) {
                    visit(entry);
                }
                ControlFlow::Continue(())
            })?;
            self.has_weaker_keys |= has_weaker_keys;
            let name = source.name();
            self.damage
                .extend(damage.iter().map(|what| format!("{name}: {}", escape_controls(what))));
            self.spans = merge([&self.spans[..], &spans].concat());
            let Some(proof) = proof else { break };
            self.is_current =
                self.spans.last().is_some_and(|last| *last.positions.end() > proof.position);
            if self.is_current || !damage.is_empty() || !retry.pause() {
                break;
            }
        }
        Ok(())
    }

    /// Makes the first span begin where the history of `source` does. `oldest` is the entry before that history.
    fn extend_to(&mut self, oldest: Stamp, source: &Source) {
        let start = oldest.time_ms.map(|time_ms| (oldest.index + 1, time_ms + 1));
        if let Some((position, time_ms)) = start.or_else(|| find_start(source))
            && let Some(Span { positions, times_ms }) = self.spans.first_mut()
            && position < *positions.start()
        {
            *positions = position..=*positions.end();
            *times_ms = times_ms.take().map(|times| time_ms..=*times.end());
        }
    }
}

/// Passes the entries with these positions to `visit`, in order. Fails if `source` lacks one of them.
pub(super) fn walk_range(
    source: &Source,
    range: RangeInclusive<u64>,
    visit: Visit<'_>,
) -> Result<(), Failure> {
    let (mut next, last) = range.into_inner();
    let mut retry = Retry::times(REREADS_MAX, READ_PAUSE);
    loop {
        let first = next;
        let walked = walk(source, Some(Point::Position(first)), &mut |entry| {
            let position = entry.stamp.index;
            if (first..=last).contains(&position) {
                visit(entry);
                next = position + 1;
            }
            if position < last { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        let Walked { spans, .. } =
            walked.map_err(|why| Failure::Remote(format!("{}: {why}", source.name())))?;
        let has_gap = spans.last().is_none_or(|span| *span.positions.start() > first);
        if next > last && !has_gap {
            return Ok(());
        } else if has_gap || !retry.pause() {
            return Err(gap(&source.name()));
        }
    }
}

fn gap(name: &str) -> Failure {
    Failure::Refused(format!(
        "the history of {name} has a gap since the event; use `quorate backup --before` and `quorate restore`"
    ))
}

/// Returns the first position and the first time of a history whose oldest checkpoint has no time.
fn find_start(source: &Source) -> Option<(u64, u64)> {
    // A span has a time once entries of two different times are applied, and an entry is visited before it is applied.
    let mut times_ms = BTreeSet::new();
    let mut visit = |entry: CommittedEntry<'_>| {
        times_ms.extend(entry.stamp.time_ms);
        if times_ms.len() > 2 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let span = walk(source, None, &mut visit).ok()?.spans.into_iter().next()?;
    Some((*span.positions.start(), *span.times_ms?.start()))
}

fn walk(
    source: &Source,
    since: Option<Point>,
    visit: &mut dyn FnMut(CommittedEntry<'_>) -> ControlFlow<()>,
) -> Result<Walked, String> {
    let ((mut files, timeline), mut progress) = (source.open()?, Progress::new("reading"));
    let mut show = |read: log::Progress| progress.bytes(read.bytes, read.bytes_total);
    timeline.walk(&mut files, since, visit, &mut show).map_err(escape_controls)
}

/// Sorts spans, and joins those that overlap.
fn merge(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_by_key(|span| *span.positions.start());
    spans.dedup_by(|next, kept| {
        let overlaps = next.positions.start() <= kept.positions.end();
        if overlaps {
            kept.positions =
                *kept.positions.start()..=*kept.positions.end().max(next.positions.end());
            let times = [kept.times_ms.take(), next.times_ms.take()].into_iter().flatten();
            kept.times_ms = times.reduce(|a, b| *a.start().min(b.start())..=*a.end().max(b.end()));
        }
        overlaps
    });
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_member_fills_the_gap_of_another() {
        let span = |first, last| Span { positions: first..=last, times_ms: Some(first..=last) };
        let spans = vec![span(1, 10), span(20, 30), span(40, 50), span(5, 25)];
        assert_eq!(merge(spans), [span(1, 30), span(40, 50)]);
    }
}
