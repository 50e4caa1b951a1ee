//! Reads the history of a data directory: the committed entries that it has kept, and the state of the strong databases
//! before any of them (`docs/reference/history.md#reading-a-history`).
//!
//! A *run* is a [`Replay`] of one checkpoint and the segments after it. It passes later checkpoints without reading
//! them, and ends at the end of the log, at damage, or where the log continues from entries that only a later
//! checkpoint has. A recovery is one run, from the newest checkpoint before the point. A walk chains runs.

use std::{
    fmt,
    ops::{ControlFlow, RangeInclusive},
};

use super::{
    backup::MalformedPart,
    parts::Part,
    replay::{Replay, Stamp},
};
use base::probe::{Mutant, planted};
use data::store::strong::Change;
use log::{
    Disk, DiskError, Entry, Fault, Home, Listing, Origin, Progress, ReadError, Seq, header::Kind,
};
use raft::Position;

/// How often a directory is listed for one reading, if its node keeps removing the files that are to be read.
const LISTINGS_MAX: usize = 32;

/// A point in the history. The state *before* it lacks the entry at that position, or the first entry with that time or
/// a later one, and all entries after.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// An index of the Raft log.
    Position(u64),
    /// Unix milliseconds.
    Time(u64),
}

/// A part of the history without a gap: the points before which the state can be recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    pub positions: RangeInclusive<u64>,
    /// `None` unless the span has entries of two different times.
    pub times_ms: Option<RangeInclusive<u64>>,
}

/// A committed entry with data.
#[derive(Clone, Copy, Debug)]
pub struct CommittedEntry<'a> {
    pub stamp: Stamp,
    changes: &'a [u8],
}

/// The result of [`Timeline::walk`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Walked {
    /// The oldest first.
    pub spans: Vec<Span>,
    /// A description of each damage that was found.
    pub damage: Vec<String>,
    /// Whether the files have keys of the weaker databases, which have no history.
    pub has_weaker_keys: bool,
}

/// The result of [`Timeline::recover`].
#[derive(Clone, Debug)]
pub struct Recovered {
    pub strong: Replay,
    /// The last entry that is included, with the time of the last one that has data.
    pub last: Stamp,
    /// The first entry that is left out, if it was read and known to be committed.
    pub next: Option<Stamp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryError {
    /// A file that is needed is damaged. The text names it.
    Damaged(String),
    Disk(DiskError),
    /// The node has removed this file since the directory was listed.
    GivenUp(String),
    /// The point is in none of these spans, which are all that the history has.
    Outside(Vec<Span>),
    /// The entries just before the time were written by the last release, and have no time.
    Untimed,
}

/// The history of a directory, as of the moment when it was listed.
#[derive(Debug)]
pub struct Timeline {
    listing: Listing,
    /// The oldest first.
    starts: Vec<Start>,
}

/// A place where a run can start.
#[derive(Debug)]
struct Start {
    origin: Origin,
    /// The last entry in the checkpoint's snapshot, or the damage that hides it.
    head: Result<Stamp, String>,
    /// Whether the snapshot is from after the initial import.
    is_imported: bool,
}

/// A committed entry that will be applied next, with its changes if it has data.
type Due<'a> = (Position, Option<&'a [u8]>);

/// A callback that is shown each state of a run, and the next entry if one is known to be committed.
type Step<'a> = dyn FnMut(&Replay, Option<Due<'_>>) -> ControlFlow<()> + 'a;

struct Run<'a, 'b> {
    replay: Replay,
    visit: &'a mut dyn FnMut(Change<'_>),
    step: &'a mut Step<'b>,
}

/// The search for a point among the entries of a run.
struct Search {
    before: Point,
    /// The entry at which the run was stopped.
    next: Option<Stamp>,
    /// Whether an entry with data, but without a time, was passed.
    has_untimed: bool,
}

/// Why a run has ended.
#[derive(Debug, PartialEq, Eq)]
enum End {
    /// The [`Step`] has stopped the run.
    Stopped,
    /// The run has read the whole log.
    Exhausted,
    /// The run can't go on from this frame, because of this damage or because of a gap.
    Broken(Seq, Option<String>),
}

/// What a walk has found so far.
#[derive(Default)]
struct Walk {
    spans: Spans,
    damage: Vec<String>,
    /// The last entry that was passed on.
    visited: Position,
    has_weaker_keys: bool,
}

/// Collects the spans of a walk.
#[derive(Default)]
struct Spans {
    all: Vec<Span>,
    /// The newest exact state so far.
    last: Option<Position>,
    /// The committed entry after `last`, if it is known.
    next: Option<Position>,
    /// The time of the first state in the last span that has one.
    first_ms: Option<u64>,
}

impl Point {
    /// Whether an entry with this stamp is known to be before the point.
    fn is_after(self, stamp: Stamp) -> bool {
        match self {
            Self::Position(index) => stamp.index < index,
            Self::Time(time_ms) => stamp.time_ms.is_some_and(|own| own < time_ms),
        }
    }
}

impl<'a> CommittedEntry<'a> {
    /// Returns the changes and notes of the entry, in order.
    pub fn changes(&self) -> impl Iterator<Item = Change<'a>> + Clone + use<'a> {
        Change::all(self.changes).flatten()
    }
}

impl Timeline {
    /// Lists the files of a directory, which a node may be using, and reads the first frame of each checkpoint.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn open<D: Disk>(disk: &mut D) -> Result<Self, HistoryError> {
        let mut opened = Self::list(disk);
        for _ in 1..LISTINGS_MAX {
            let Err(HistoryError::GivenUp(_)) = opened else { break };
            opened = Self::list(disk);
        }
        opened
    }

    fn list<D: Disk>(disk: &mut D) -> Result<Self, HistoryError> {
        let (listing, mut starts) = (Listing::new(disk).map_err(HistoryError::Disk)?, Vec::new());
        for origin in listing.origins() {
            let (mut head, mut is_imported) = (None, false);
            let read = listing.read_first_frame(disk, origin, &mut |entry| {
                let Entry::Strong(part) = entry else { return };
                match (Part::decode(part), &mut head) {
                    (Some(Part::Begin(of)), None) => {
                        head = Some(Stamp::new(of.snapshot.last, None));
                        is_imported = of.import.is_done();
                    }
                    (Some(part), Some(head)) => {
                        head.time_ms = head.time_ms.or_else(|| part.time_ms())
                    }
                    _ => {}
                }
            });
            let head = match read {
                // The oldest files may be from before the first snapshot, or be a restored backup.
                Ok(()) if starts.is_empty() => Ok(head.unwrap_or_default()),
                Ok(()) => head.ok_or_else(|| incomplete(origin)),
                Err(ReadError::Found(finding, _)) => Err(finding.to_string()),
                Err(ReadError::Gone(file)) => return Err(HistoryError::GivenUp(file)),
                Err(ReadError::Disk(error)) if error.action == DiskError::DAMAGE => {
                    Err(error.to_string())
                }
                Err(ReadError::Disk(error)) => return Err(HistoryError::Disk(error)),
            };
            starts.push(Start { origin, head, is_imported });
        }
        Ok(Self { listing, starts })
    }

    /// Whether the directory has no checkpoint and no segment.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.listing.is_empty()
    }

    /// Returns the node that the directory belongs to, if its identity file can be read.
    #[must_use]
    pub fn home(&self) -> Option<&Home> {
        self.listing.home()
    }

    /// Returns the total number of slots of the cluster.
    #[must_use]
    pub const fn slots(&self) -> u32 {
        self.listing.owner().slots
    }

    /// Whether the directory's node is the only member and has lost nothing, so that its log has all committed entries.
    #[must_use]
    pub fn is_only_copy(&self) -> bool {
        self.home().is_some_and(|home| home.others() == 0) && !self.listing.has_lost()
    }

    /// Returns the entry after which the history begins. Its index is 0 if the history has all that the log ever had.
    #[must_use]
    pub fn oldest(&self) -> Option<Stamp> {
        self.starts.iter().find_map(Start::stamp)
    }

    /// Passes each committed entry with data to `visit`, the oldest first, until that breaks. The walk continues after
    /// gaps and damage. With `since` it begins at the newest checkpoint before that point.
    ///
    /// If the node removes a file meanwhile, the walk goes on with the files that it has then. Entries that were
    /// removed before they were read are a gap between the spans.
    ///
    /// # Errors
    /// If the disk fails, or files are removed faster than they can be read.
    pub fn walk<D: Disk>(
        &self,
        disk: &mut D,
        since: Option<Point>,
        visit: &mut dyn FnMut(CommittedEntry<'_>) -> ControlFlow<()>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Walked, HistoryError> {
        let mut walk = Walk::default();
        let mut walked = self.walk_on(disk, since, &mut walk, visit, progress);
        for _ in 1..LISTINGS_MAX {
            let Err(HistoryError::GivenUp(_)) = walked else { break };
            walked = Self::open(disk)?.walk_on(disk, since, &mut walk, visit, progress);
        }
        let Walk { spans, damage, has_weaker_keys, .. } = walk;
        walked.map(|()| Walked { spans: spans.all, damage, has_weaker_keys })
    }

    fn walk_on<D: Disk>(
        &self,
        disk: &mut D,
        since: Option<Point>,
        Walk { spans, damage, visited, has_weaker_keys }: &mut Walk,
        visit: &mut dyn FnMut(CommittedEntry<'_>) -> ControlFlow<()>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<(), HistoryError> {
        let candidates = since.map(|since| self.candidates(since)).unwrap_or_default();
        let first = candidates.into_iter().find(|at| !self.is_reset(*at)).unwrap_or(0);
        let mut add_damage = |found| {
            if !damage.contains(&found) {
                damage.push(found);
            }
        };
        let starts = self.starts.iter().skip(first);
        starts.filter_map(|start| start.head.clone().err()).for_each(&mut add_damage);
        let mut next = (first..self.starts.len()).find(|at| self.starts[*at].head.is_ok());
        while let Some(start) = next {
            let step: &mut Step<'_> = &mut |replay, due| {
                if replay.is_exact(self.slots()) {
                    spans.add(replay.stamp(), due.map(|(at, _)| at));
                }
                // A run may begin before the entry at which the last one has ended.
                let Some((at, Some(changes))) = due.filter(|(at, _)| *at > *visited) else {
                    return ControlFlow::Continue(());
                };
                *visited = at;
                visit(CommittedEntry { stamp: Stamp::new(at, Stamp::time_of(changes)), changes })
            };
            let (replay, end) =
                self.run(disk, start, Run::new(None, &mut |_| {}, step), progress)?;
            *has_weaker_keys |= replay.has_weaker_keys();
            next = self.start_after(start, &replay, &end);
            if let End::Broken(_, Some(found)) = end {
                add_damage(found);
            }
        }
        Ok(())
    }

    /// Passes to `visit` the changes that build the state before a point: the keys of a snapshot, and then the
    /// committed changes. No key is left out because it has expired since.
    ///
    /// A log does not show that nothing was committed after its last entry, because its node may have been cut off. So
    /// a later time is accepted only up to `complete_until_ms`: the caller knows that this log has every entry that was
    /// committed before then.
    ///
    /// # Errors
    /// If the state can't be recovered exactly. The visited changes must then be discarded.
    pub fn recover<D: Disk>(
        &self,
        disk: &mut D,
        before: Point,
        complete_until_ms: u64,
        visit: &mut dyn FnMut(Change<'_>),
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Recovered, HistoryError> {
        let Some(mut start) = self.choose_start(disk, before, progress)? else {
            return Err(self.refusal(disk, self.starts.first(), progress));
        };
        let (mut search, mut replay) = (Search::new(before), None);
        let (strong, end) = loop {
            let step: &mut Step<'_> = &mut |replay, due| search.step(replay, due);
            let (strong, end) = self.run(disk, start, Run::new(replay, visit, step), progress)?;
            let may_be_before = |next: &usize| self.may_be_before(*next, before);
            match self.start_after(start, &strong, &end).filter(may_be_before) {
                Some(next) if !matches!(end, End::Broken(_, Some(_))) => {
                    (start, replay) = (next, Some(strong));
                }
                _ => break (strong, end),
            }
        };
        let is_reached = match (end, before) {
            (End::Broken(_, Some(damage)), _) => return Err(HistoryError::Damaged(damage)),
            _ if strong.has_gap() => {
                return Err(HistoryError::Damaged(incomplete(self.starts[start].origin)));
            }
            (End::Stopped, _) => true,
            (End::Exhausted, Point::Time(time_ms)) => {
                time_ms <= complete_until_ms && self.has_all_before(time_ms, start, &strong)
            }
            (End::Exhausted | End::Broken(_, None), _) => false,
        };
        let last = strong.stamp();
        if is_reached && strong.is_exact(self.slots()) {
            if before.is_after(last) || planted(Mutant::RecoversFromNewest) {
                return Ok(Recovered { strong, last, next: search.next });
            } else if search.has_untimed && last.time_ms.is_none() {
                return Err(HistoryError::Untimed);
            }
        }
        Err(self.refusal(disk, self.starts.get(start + 1), progress))
    }

    /// Returns the start for a recovery: the newest candidate whose run reaches the point, or else the newest of all.
    fn choose_start<D: Disk>(
        &self,
        disk: &mut D,
        before: Point,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Option<usize>, HistoryError> {
        let candidates = self.candidates(before);
        // A later checkpoint without a time may be before the point too: after a repair, the leader's snapshot can be
        // older than the checkpoint that it replaces.
        let may_be_before =
            |start: &usize| self.may_be_before(*start, before) && !candidates.contains(start);
        let untimed = Vec::from_iter((1..self.starts.len()).rev().filter(may_be_before));
        if candidates.len() > 1 || !untimed.is_empty() {
            for &start in candidates.iter().chain(&untimed) {
                let mut search = Search::new(before);
                let step: &mut Step<'_> = &mut |replay, due| search.step(replay, due);
                let (replay, end) =
                    self.run(disk, start, Run::new(None, &mut |_| {}, step), progress)?;
                let is_before = candidates.contains(&start) || before.is_after(replay.stamp());
                if end == End::Stopped && replay.is_exact(self.slots()) && is_before {
                    return Ok(Some(start));
                }
            }
        }
        Ok(candidates.first().copied())
    }

    /// Returns the starts that may lead to a point, the newest first. The log after a reset may never get the entries
    /// back that the log before it has, so each of these logs contributes its newest start before the point.
    fn candidates(&self, point: Point) -> Vec<usize> {
        let earlier = |start: &usize| {
            let reset = (0..=*start).rfind(|at| self.is_reset(*at))?;
            self.start_before(point, reset)
        };
        std::iter::successors(self.start_before(point, self.starts.len()), earlier).collect()
    }

    /// Whether the log begins anew at this start, as it does after a repair. A member then has an empty snapshot. A
    /// single node that has lost its checkpoint keeps its position, and repeats the initial import.
    fn is_reset(&self, start: usize) -> bool {
        let is_imported = self.starts[start].is_imported;
        start > 0 && self.starts[start].stamp().is_some_and(|head| head.index == 0 || !is_imported)
    }

    /// Returns the newest of the first `count` starts that is known to be before a point. Failing that, it returns the
    /// oldest start if that has no time, since the entries after it may still show it to be early enough.
    fn start_before(&self, point: Point, count: usize) -> Option<usize> {
        let starts = &self.starts[..count];
        let is_before = |stamp| point.is_after(stamp) || planted(Mutant::RecoversFromNewest);
        let newest = starts.iter().rposition(|start| start.stamp().is_some_and(is_before));
        newest.or_else(|| {
            let oldest = starts.iter().position(|start| start.head.is_ok())?;
            self.may_be_before(oldest, point).then_some(oldest)
        })
    }

    /// Whether a start has no time, so that only the entries after it can show whether it is before a point in time.
    fn may_be_before(&self, start: usize, point: Point) -> bool {
        matches!(point, Point::Time(_))
            && self.starts[start].stamp().is_some_and(|head| head.time_ms.is_none())
    }

    /// Returns where a walk continues after the run from `start`: at the first checkpoint that has later entries in its
    /// snapshot, or at the last one before the place where the run has broken off, which may have the missing entries.
    fn start_after(&self, start: usize, replay: &Replay, end: &End) -> Option<usize> {
        (start + 1..self.starts.len()).find(|at| match (self.starts[*at].stamp(), end) {
            (None, _) | (_, End::Stopped) => false,
            (Some(head), _) if head.position() > replay.stamp().position() => true,
            (Some(_), End::Exhausted) => false,
            (Some(_), End::Broken(frame, _)) => {
                let after = self.starts[at + 1..].iter().find(|start| start.head.is_ok());
                after.is_none_or(|after| after.origin.first() > *frame)
            }
        })
    }

    /// Whether a run that has read the whole log has applied all that the directory has from before `time_ms`.
    fn has_all_before(&self, time_ms: u64, start: usize, replay: &Replay) -> bool {
        let is_applied = |head: Stamp| head.position() <= replay.stamp().position();
        !replay.is_stuck()
            && !replay.has_open_before(time_ms)
            && self.starts[start..].iter().all(|start| start.stamp().is_some_and(is_applied))
    }

    /// Returns the error for a point that was not reached. `next` is the first start that is not known to be before it.
    fn refusal<D: Disk>(
        &self,
        disk: &mut D,
        next: Option<&Start>,
        progress: &mut dyn FnMut(Progress),
    ) -> HistoryError {
        if let Some(Start { head: Err(damage), .. }) = next {
            return HistoryError::Damaged(damage.clone());
        }
        let walked = self.walk(disk, None, &mut |_| ControlFlow::Continue(()), progress);
        walked.map_or_else(|error| error, |walked| HistoryError::Outside(walked.spans))
    }

    fn run<D: Disk>(
        &self,
        disk: &mut D,
        start: usize,
        mut run: Run<'_, '_>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<(Replay, End), HistoryError> {
        let (origin, later) = (self.starts[start].origin, &self.starts[start + 1..]);
        let mut end = End::Exhausted;
        let mut take = |frame: Seq, entry: Entry<'_>| {
            let Entry::Strong(part) = entry else {
                run.replay.skip(entry);
                return ControlFlow::Continue(());
            };
            let has_way_on = later.first().is_some_and(|next| next.origin.first() <= frame);
            end = match run.take(part) {
                Ok(ControlFlow::Break(())) => End::Stopped,
                Ok(_) if has_way_on && run.replay.is_stuck() => End::Broken(frame, None),
                Ok(_) => return ControlFlow::Continue(()),
                Err(malformed) => End::malformed(frame, malformed),
            };
            ControlFlow::Break(())
        };
        match self.listing.read(disk, origin, &mut take, progress) {
            Ok(()) => {}
            Err(ReadError::Disk(error)) => return Err(HistoryError::Disk(error)),
            Err(ReadError::Gone(file)) => return Err(HistoryError::GivenUp(file)),
            Err(ReadError::Found(finding, frame)) => {
                let is_gap = matches!(finding.fault, Fault::Gap { .. });
                let damage = (!is_gap).then(|| finding.to_string());
                return Ok(run.finish(later, End::Broken(frame, damage)));
            }
        }
        match end {
            // After a malformed entry, the state is not that of any position.
            End::Stopped | End::Broken(_, Some(_)) => Ok((run.replay, end)),
            End::Exhausted | End::Broken(_, None) => Ok(run.finish(later, end)),
        }
    }
}

/// Describes a checkpoint whose frames are intact, but lack a part of the snapshot.
fn incomplete(origin: Origin) -> String {
    format!("{}: a repair has dropped a part of it", Kind::Checkpoint.name(origin.first()))
}

impl Start {
    fn stamp(&self) -> Option<Stamp> {
        self.head.as_ref().ok().copied()
    }
}

impl End {
    fn malformed(frame: Seq, malformed: MalformedPart) -> Self {
        Self::Broken(frame, Some(format!("at or before frame {frame} of the log: {malformed}")))
    }
}

impl Search {
    const fn new(before: Point) -> Self {
        Self { before, next: None, has_untimed: false }
    }

    /// Stops a run at the point. See [`Step`].
    fn step(&mut self, replay: &Replay, due: Option<Due<'_>>) -> ControlFlow<()> {
        let stamp = || due.map(|(at, changes)| Stamp::new(at, changes.and_then(Stamp::time_of)));
        let is_reached = match self.before {
            Point::Position(index) => replay.stamp().index.saturating_add(1) >= index,
            Point::Time(before_ms) => {
                let time_ms = stamp().and_then(|stamp| stamp.time_ms);
                self.has_untimed |= time_ms.is_none() && matches!(due, Some((_, Some(_))));
                time_ms >= Some(before_ms)
            }
        };
        if !is_reached {
            return ControlFlow::Continue(());
        }
        self.next = stamp();
        ControlFlow::Break(())
    }
}

impl<'a, 'b> Run<'a, 'b> {
    /// `earlier` is the replay whose changes `visit` has already got. The checkpoint's snapshot will replace them.
    fn new(
        earlier: Option<Replay>,
        visit: &'a mut dyn FnMut(Change<'_>),
        step: &'a mut Step<'b>,
    ) -> Self {
        // Even the only member is not replayed across a gap: it has gone on without the changes that a repair lost.
        Self { replay: earlier.unwrap_or_else(|| Replay::new(false)), visit, step }
    }

    fn take(&mut self, part: &[u8]) -> Result<ControlFlow<()>, MalformedPart> {
        let part = Part::decode(part).ok_or(MalformedPart::UNREADABLE)?;
        // A snapshot is shown with the record that follows it, since the numbering of the databases comes in between.
        let is_shown = matches!(part, Part::Raft(_) | Part::Adopted);
        self.replay.read(part, self.visit)?;
        if is_shown { self.advance() } else { Ok(ControlFlow::Continue(())) }
    }

    /// Applies the entries that are known to be committed, as long as the step agrees.
    fn advance(&mut self) -> Result<ControlFlow<()>, MalformedPart> {
        loop {
            let due = self.replay.next_due();
            let flow = (self.step)(&self.replay, due);
            if flow.is_break() || due.is_none() {
                return Ok(flow);
            }
            self.replay.apply_next(self.visit)?;
        }
    }

    /// Applies the entries that only the `later` checkpoints show to be committed, because the log ends before it says
    /// so. `end` is why no more could be read.
    fn finish(mut self, later: &[Start], end: End) -> (Replay, End) {
        if self.replay.has_gap() {
            return (self.replay, end);
        }
        later.iter().filter_map(Start::stamp).for_each(|head| self.replay.commit(head.position()));
        let end = match self.advance() {
            Ok(ControlFlow::Break(())) => End::Stopped,
            Ok(ControlFlow::Continue(())) => end,
            Err(malformed) => {
                let frame = later.first().map_or(Seq(0), |start| start.origin.first());
                End::malformed(frame, malformed)
            }
        };
        (self.replay, end)
    }
}

impl Spans {
    /// Adds an exact state. `next` is the committed entry that is applied to it.
    fn add(&mut self, state: Stamp, next: Option<Position>) {
        let at = Some(state.position());
        if at < self.last {
            return;
        }
        let end = state.index.saturating_add(1);
        if at != self.last && at != self.next {
            self.all.push(Span { positions: end..=end, times_ms: None });
            self.first_ms = None;
        }
        (self.last, self.next) = (at, next);
        self.first_ms = self.first_ms.or(state.time_ms);
        let Some(span) = self.all.last_mut() else { return };
        span.positions = *span.positions.start()..=end;
        let last_ms = state.time_ms.max(span.times_ms.as_ref().map(|times| *times.end()));
        let times = self.first_ms.zip(last_ms).filter(|(first, last)| first < last);
        span.times_ms = times.map(|(first, last)| first + 1..=last);
    }
}

impl fmt::Display for HistoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged(damage) => f.write_str(damage),
            Self::Disk(error) => error.fmt(f),
            Self::GivenUp(file) => write!(f, "the node has removed {file} meanwhile"),
            Self::Outside(spans) if spans.is_empty() => write!(f, "the history is empty"),
            Self::Outside(spans) => {
                write!(f, "the history has only")?;
                spans.iter().enumerate().try_for_each(|(at, Span { positions, .. })| {
                    let and = if at == 0 { "the positions" } else { "and" };
                    write!(f, " {and} {} to {}", positions.start(), positions.end())
                })
            }
            Self::Untimed => write!(
                f,
                "an earlier release wrote that part of the log, without times; give a position instead"
            ),
        }
    }
}

impl std::error::Error for HistoryError {}

#[cfg(test)]
mod tests;
