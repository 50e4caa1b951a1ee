//! Checks point-in-time recovery against the tables that the members had, as the [`RaftLog`] oracle saw them.
//!
//! - A walk over a node's history lists only committed entries, and their times don't go backwards.
//! - The history reaches as far as the node's log shows entries to be committed, and only faults damage it.
//! - Each point that the walk names can be recovered, and gives the keys that the members had before that entry.
//! - A time stands for the first entry that has this time or a later one.

use std::ops::ControlFlow;

use data::store::strong::{Change, Tables};
use log::Entry;
use memory_disk::MemoryDisk;
use node::backup::{
    CommittedEntry, HistoryError, Point, Replay, Span, Stamp, TIME_AHEAD_MAX_MS, Timeline, Walked,
};

use super::{Failure, Kind, raft_log::RaftLog};
use crate::chance::Chance;

const ORACLE: &str = "recovery";

/// Checks the history on the disk of node `id`. `may_be_damaged` means that a fault has damaged some disk.
pub fn check(
    id: usize,
    disk: &mut MemoryDisk,
    log: &RaftLog,
    may_be_damaged: bool,
    chance: &mut Chance,
) -> Result<(), Failure> {
    let failure = |why| Failure::new(Kind::Safety, ORACLE, &format!("the history of n{id} {why}"));
    let unreadable = |error| failure(format!("can't be read: {error}"));
    let (timeline, mut entries) = (Timeline::open(disk).map_err(unreadable)?, Vec::new());
    let mut list = |entry: CommittedEntry<'_>| {
        entries.push(entry.stamp);
        ControlFlow::Continue(())
    };
    let walked = timeline.walk(disk, None, &mut list, &mut |_| {}).map_err(unreadable)?;
    check_entries(&entries, &walked, log).map_err(failure)?;
    match walked.damage.first() {
        None => check_end(disk, &walked, timeline.slots()).map_err(failure)?,
        Some(_) if may_be_damaged => {}
        Some(damage) => return Err(failure(format!("is damaged for no reason: {damage}"))),
    }
    let points = samples(&entries, log, chance);
    let history = History { timeline, walked, entries, log, may_be_damaged };
    for point in points {
        history
            .check_point(disk, point)
            .map_err(|why| failure(format!("before {point:?} {why}")))?;
    }
    Ok(())
}

/// Returns a position and a time just after entries whose keys are known, and a position at or just before
/// any entry, which may be among pieces or in a gap.
fn samples(entries: &[Stamp], log: &RaftLog, chance: &mut Chance) -> Vec<Point> {
    let is_known = |entry: &Stamp| log.keys_after(entry.position()).is_some();
    let known = Vec::from_iter(entries.iter().copied().filter(is_known));
    if known.is_empty() {
        return Vec::new();
    }
    vec![
        Point::Position(chance.pick(&known).index + 1),
        Point::Time(chance.pick(&known).time_ms.unwrap_or(0) + 1),
        Point::Position(chance.pick(entries).index.saturating_sub(chance.below(3))),
    ]
}

fn check_entries(entries: &[Stamp], walked: &Walked, log: &RaftLog) -> Result<(), String> {
    if let Some(entry) = entries.iter().find(|entry| log.rules_out(entry.position())) {
        return Err(format!("lists entry {}, which was not committed", entry.position()));
    }
    // The entries in a gap may have set the time back, as a leader does if the time is too far ahead of its clock.
    let must_ascend = walked.spans.len() == 1 && !goes_back(entries);
    for (before, entry) in entries.iter().zip(entries.iter().skip(1)) {
        let Some((before_ms, time_ms)) = before.time_ms.zip(entry.time_ms) else {
            return Err(format!("has an entry without a time at {}", entry.position()));
        };
        if must_ascend && time_ms < before_ms {
            return Err(format!("goes back in time at entry {}", entry.position()));
        }
    }
    Ok(())
}

/// Whether a leader has set the time back, because it was too far ahead of its clock.
fn goes_back(entries: &[Stamp]) -> bool {
    let times = || entries.iter().filter_map(|entry| entry.time_ms);
    times().zip(times().skip(1)).any(|(before, after)| before > after + TIME_AHEAD_MAX_MS)
}

/// Checks that the history ends where a plain backup of the directory does.
fn check_end(disk: &mut MemoryDisk, walked: &Walked, slots: u32) -> Result<(), String> {
    let mut replay = Replay::new(false);
    let verified = memory_disk::verify(disk, &mut |entry| {
        if let Entry::Strong(part) = entry {
            _ = replay.take(part, &mut |_| {});
        }
    });
    let is_whole = verified.is_ok_and(|verified| verified.findings.is_empty())
        && !replay.has_gap()
        && replay.version(slots).is_some();
    let (end, index) =
        (walked.spans.last().map(|span| *span.positions.end()), replay.commit_index());
    if is_whole && index > 0 && end <= Some(index) {
        return Err(format!("ends before {end:?}, but entry {index} is committed"));
    }
    Ok(())
}

struct History<'a> {
    timeline: Timeline,
    walked: Walked,
    entries: Vec<Stamp>,
    log: &'a RaftLog,
    may_be_damaged: bool,
}

impl History<'_> {
    fn check_point(&self, disk: &mut MemoryDisk, point: Point) -> Result<(), String> {
        let mut tables = Tables::new(self.timeline.slots().max(1), 1);
        let mut apply = |change: Change<'_>| tables.apply_at(change, None);
        let last = match self.timeline.recover(disk, point, 0, &mut apply, &mut |_| {}) {
            Ok(recovered) => recovered.last,
            Err(HistoryError::Damaged(_)) if self.may_be_damaged => return Ok(()),
            Err(HistoryError::Outside(_)) if !self.has(disk, point) => return Ok(()),
            Err(error) => return Err(format!("can't be recovered: {error}")),
        };
        let next = self.entries.iter().find(|entry| entry.position() > last.position());
        let is_right = match point {
            Point::Position(index) => last.index + 1 == index,
            Point::Time(ms) => {
                last.time_ms < Some(ms) && next.is_some_and(|next| next.time_ms >= Some(ms))
            }
        };
        if !is_right {
            return Err(format!("ends with the wrong entry, {}", last.position()));
        }
        match self.log.keys_after(last.position()) {
            Some(digest) if digest != self.log.digest_of_keys(tables.digest(), &tables) => {
                Err(format!("has other keys than the members had after {}", last.position()))
            }
            _ => Ok(()),
        }
    }

    /// Whether the walk has named this point, and no other entry can be meant by it. After a disaster recovery start
    /// or a wrong clock, two parts of the history may have the same positions or times.
    fn has(&self, disk: &mut MemoryDisk, point: Point) -> bool {
        let spans = &self.walked.spans;
        let mut pairs = spans.iter().zip(spans.iter().skip(1));
        match point {
            Point::Position(index) => {
                pairs.all(|(one, other)| one.positions.end() < other.positions.start())
                    && spans.iter().any(|span| span.positions.contains(&index))
            }
            Point::Time(ms) => {
                let has_time =
                    |span: &Span| span.times_ms.as_ref().is_some_and(|times| times.contains(&ms));
                let Some(at) = spans.iter().position(has_time) else { return false };
                // If the time was set back within a gap, only the snapshot after that gap may show it.
                self.entries.is_sorted_by_key(|entry| entry.time_ms)
                    && !spans[at + 1..].iter().any(|later| self.begins_before(disk, later, ms))
            }
        }
    }

    /// Whether the first state of a span has a time before `ms`.
    fn begins_before(&self, disk: &mut MemoryDisk, span: &Span, ms: u64) -> bool {
        let first = Point::Position(*span.positions.start());
        let recovered = self.timeline.recover(disk, first, 0, &mut |_| {}, &mut |_| {});
        recovered.is_ok_and(|recovered| recovered.last.time_ms.is_some_and(|time| time < ms))
    }
}
