//! Recovers the strong databases of one shard as they were before some point, from the first member that has it.

use std::{collections::BTreeMap, fmt, ops::ControlFlow, path::Path};

use base::shards::ShardId;
use client::Retry;
use data::store::strong::Change;
use node::backup::{CommittedEntry, HistoryError, Point, Recovered, Span, Stamp, Walked};
use tool::{
    Failure, Progress,
    output::{escape_controls, now_ms, warn},
};

use super::{
    replay::{MEMORY_MAX, Replayer},
    sources::{Group, Proof, READ_PAUSE, REREADS_MAX, Source},
};
use crate::points;

/// The value of `--before`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Before {
    Point(Point),
    /// A position in the log of each shard, written like `0:812,1:790`.
    Positions(BTreeMap<ShardId, u64>),
    /// The end of the longest copy of each shard's history.
    End,
}

/// The state of one shard.
pub(crate) struct Recovery<'a> {
    pub(crate) replayer: Replayer<'a>,
    pub(crate) recovered: Recovered,
    pub(crate) slots: u32,
    pub(crate) source: &'a Source,
}

/// Why one member can't provide the state.
#[derive(Debug)]
pub(crate) struct Miss {
    /// The name of the member and the reason.
    pub(crate) text: String,
    pub(super) kind: MissKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MissKind {
    Damaged,
    /// The history ends before the point.
    Ended,
    /// The point is before the history, or in a gap.
    Outside,
    Unreadable,
}

/// The inner error has what is wrong with the sources, the outer one a failure of the temporary files.
type Attempt<'a, E> = Result<Result<Recovery<'a>, E>, Failure>;

impl Before {
    pub fn parse(text: &str) -> Result<Self, String> {
        let pair = |pair: &str| {
            let (shard, position) = pair.split_once(':')?;
            Some((ShardId(shard.parse().ok()?), position.parse().ok()?))
        };
        // A single pair is more likely a time of day, like 14:30.
        let pairs: Option<BTreeMap<_, _>> = text.split(',').map(pair).collect();
        match pairs.filter(|_| text.contains(',')) {
            Some(all) if all.len() == text.split(',').count() => Ok(Self::Positions(all)),
            Some(_) => Err("a shard is named twice".to_owned()),
            None if text == "end" => Ok(Self::End),
            None => points::parse_point(text).map(Self::Point),
        }
    }

    pub(super) const fn time_ms(&self) -> Option<u64> {
        if let Self::Point(Point::Time(time_ms)) = self { Some(*time_ms) } else { None }
    }

    /// Whether this is a time, and an entry is known to be earlier.
    pub(super) fn is_after(&self, entry: Stamp) -> bool {
        matches!(self, Self::Point(Point::Time(time_ms)) if entry.time_ms.is_some_and(|own| own < *time_ms))
    }
}

impl fmt::Display for Before {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Point(point) => write!(f, "before {}", points::describe(*point)),
            Self::Positions(all) => {
                write!(f, "before the positions {}", points::positions(all.clone()))
            }
            Self::End => write!(f, "at the end of the history"),
        }
    }
}

impl Miss {
    fn new(source: &Source, kind: MissKind, why: impl fmt::Display) -> Self {
        Self { text: format!("{}: {}", source.name(), escape_controls(why)), kind }
    }

    fn of(source: &Source, error: &HistoryError) -> Self {
        match error {
            HistoryError::Damaged(what) => {
                Self::new(source, MissKind::Damaged, format_args!("its history is damaged: {what}"))
            }
            HistoryError::Outside(spans) => {
                let range = points::describe_spans(spans);
                Self::new(source, MissKind::Outside, format_args!("its history reaches {range}"))
            }
            HistoryError::Untimed => Self::new(source, MissKind::Outside, error),
            HistoryError::Disk(_) | HistoryError::GivenUp(_) => {
                Self::new(source, MissKind::Unreadable, error)
            }
        }
    }
}

/// Tries the members in turn. Temporary files go into `folder`.
pub(crate) fn recover<'a>(
    group: &'a Group,
    before: &Before,
    folder: &'a Path,
) -> Attempt<'a, Vec<Miss>> {
    let (mut candidates, mut misses) = (Vec::new(), Vec::new());
    for source in &group.sources {
        match before {
            Before::Point(point) => candidates.push((source, *point)),
            Before::Positions(all) => match group.shard.and_then(|shard| all.get(&shard)) {
                Some(position) => candidates.push((source, Point::Position(*position))),
                None => {
                    let why = format_args!("no position is given for {}", group.name());
                    return Ok(Err(vec![Miss::new(source, MissKind::Outside, why)]));
                }
            },
            Before::End => match end_of(source) {
                Ok(end) => candidates.push((source, Point::Position(end))),
                Err(miss) => misses.push(miss),
            },
        }
    }
    candidates.sort_by_key(|(_, point)| match point {
        Point::Position(position) => u64::MAX - position,
        Point::Time(_) => 0,
    });
    for (source, point) in candidates {
        match recover_from(source, point, *before == Before::End, folder)? {
            Ok(recovery) => {
                let is_notable =
                    |miss: &&Miss| miss.kind == MissKind::Damaged || *before == Before::End;
                misses
                    .iter()
                    .filter(is_notable)
                    .for_each(|miss| warn(format_args!("{}", miss.text)));
                return Ok(Ok(recovery));
            }
            Err(miss) => misses.push(miss),
        }
    }
    Ok(Err(misses))
}

/// `is_end` means that `point` was the end of the history, so that a later state will do.
fn recover_from<'a>(
    source: &'a Source,
    point: Point,
    is_end: bool,
    folder: &'a Path,
) -> Attempt<'a, Miss> {
    let (proof, mut retry) = (source.prove(), Retry::times(REREADS_MAX, READ_PAUSE));
    loop {
        let (mut files, timeline) = match source.open() {
            Ok(opened) => opened,
            Err(why) => return Ok(Err(Miss::new(source, MissKind::Unreadable, why))),
        };
        // A checkpoint may have replaced the files that had the end when it was looked up.
        let point = match (point, timeline.oldest().filter(|_| is_end)) {
            (Point::Position(end), Some(oldest)) => Point::Position(end.max(oldest.index + 1)),
            _ => point,
        };
        let (mut replayer, mut taken) = (Replayer::new(folder, MEMORY_MAX), Ok(()));
        let mut take = |change: Change<'_>| {
            if taken.is_ok() {
                taken = replayer.change(change);
            }
        };
        let mut progress = Progress::new("reading");
        let mut show = |read: log::Progress| progress.bytes(read.bytes, read.bytes_total);
        let Proof { time_ms, position } =
            proof.clone().unwrap_or(Proof { time_ms: 0, position: 0 });
        let outcome = timeline.recover(&mut files, point, time_ms, &mut take, &mut show);
        taken.map_err(|e| Failure::disk("write temporary files in", folder.display(), &e))?;
        // The files of a running node may lag behind what it has committed.
        let (miss, may_catch_up) = match outcome {
            Ok(Recovered { next: None, last, .. })
                if matches!(point, Point::Time(_)) && last.index < position =>
            {
                (Miss::new(source, MissKind::Ended, "its disk lacks the latest writes"), true)
            }
            Ok(recovered) => {
                return Ok(Ok(Recovery { replayer, recovered, slots: timeline.slots(), source }));
            }
            // Another checkpoint may lead to the point too. If none does, the next reading says what is left.
            Err(error @ HistoryError::GivenUp(_)) => (Miss::of(source, &error), true),
            Err(error) => {
                let mut miss = Miss::of(source, &error);
                let HistoryError::Outside(spans) = &error else { return Ok(Err(miss)) };
                let Some(last) = spans.last().filter(|last| ends_before(last, point)) else {
                    return Ok(Err(miss));
                };
                miss.kind = MissKind::Ended;
                miss.text.extend(proof.as_ref().err().map(|why| format!("; {why}")));
                let is_due = matches!(point, Point::Time(wanted) if wanted <= time_ms);
                (miss, is_due || *last.positions.end() <= position)
            }
        };
        if !may_catch_up || !retry.pause() {
            return Ok(Err(miss));
        }
    }
}

/// Whether a point is after a span. A time in the future is after nothing, since no history can reach it yet.
fn ends_before(span: &Span, point: Point) -> bool {
    match point {
        Point::Position(position) => position > *span.positions.end(),
        Point::Time(time_ms) => {
            time_ms <= now_ms()
                && span.times_ms.as_ref().is_some_and(|times| time_ms > *times.end())
        }
    }
}

fn walk(
    source: &Source,
    since: Point,
    visit: &mut dyn FnMut(CommittedEntry<'_>) -> ControlFlow<()>,
) -> Result<Walked, Miss> {
    let (mut files, timeline) =
        source.open().map_err(|why| Miss::new(source, MissKind::Unreadable, why))?;
    let mut progress = Progress::new("searching");
    let mut show = |read: log::Progress| progress.bytes(read.bytes, read.bytes_total);
    timeline.walk(&mut files, Some(since), visit, &mut show).map_err(|e| Miss::of(source, &e))
}

/// Returns the position after the last committed entry.
fn end_of(source: &Source) -> Result<u64, Miss> {
    let mut walked = walk(source, Point::Position(u64::MAX), &mut |_| ControlFlow::Continue(()))?;
    match (walked.damage.pop(), walked.spans.last()) {
        (Some(damage), _) => Err(Miss::of(source, &HistoryError::Damaged(damage))),
        (None, Some(span)) => Ok(*span.positions.end()),
        (None, None) => Err(Miss::of(source, &HistoryError::Outside(Vec::new()))),
    }
}

impl Recovery<'_> {
    /// Whether the cluster may still have several shards at the end of this history.
    pub(super) fn is_still_sharded(&self) -> bool {
        let Ok((mut files, timeline)) = self.source.open() else { return true };
        let Ok(end) = end_of(self.source) else { return true };
        let newest =
            timeline.recover(&mut files, Point::Position(end), 0, &mut |_| {}, &mut |_| {});
        newest.ok().is_none_or(|newest| newest.strong.sharded().is_some())
    }
}
