//! The merge of damaged logs before a disaster recovery start (`docs/internals/recovery.md#merging-damaged-logs`).
//!
//! Each member reports where its log ends, and which [detached](super::detached) entries its disk has. It fetches those
//! that continue its own log, from its peers and from its own disk. The member with the most up-to-date log needs no
//! others, because what a peer has applied is in that log already.

use std::collections::BTreeMap;

use super::{
    detached::{Chain, Detached, RUNS_MAX, Run},
    log_reader::{LogRead, raft_entries},
    raft_log::RaftLog,
};
use crate::{format::parts::Part, message::Message, post::Post, turn::Turn};
use base::{
    members::{Members, Quorums, Votes},
    probe::{Hook, Mutant, planted, reached},
    record::NodeId,
    time::{Instant, Millis},
};
use log::{Chunk, Cursor};
use net::encoding::Repeated;
use raft::{DataLoss, Index, Position, Record, Term};

/// How long a member is not asked again after it could not read its entries.
const RETRY: Millis = Millis(1000);

net::messages! {
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub(crate) struct LogReport {
        /// The last entry of the log from which the member could lead.
        last: Position,
        /// The time of its last committed entry, in Unix milliseconds.
        time_ms: Option<u64>,
        /// See [`Detached::end`].
        end: Option<Position>,
        commit: Position,
        is_damaged: bool,
        has_quorum_keys: bool,
        /// Whether the member has all reports, and its disk has every entry that it can get.
        is_done: bool,
        /// The detached entries, after an empty run at the last committed entry of the log. Earlier releases don't send
        /// that one, and ignore it.
        runs: Vec<Run> as Repeated<net::encoding::Plain, RUNS_MAX>,
    }
}

/// What only the node knows about its part in a merge.
#[derive(Clone, Copy, Debug)]
pub struct Participant<'a> {
    pub members: &'a Members,
    /// Whether this member may have lost something that it had synced.
    pub is_damaged: bool,
    /// Whether its Raft log may lack entries that it had synced. After a merge, that lasts longer than `is_damaged`.
    pub lacks_entries: bool,
    /// Whether it has records that need a majority but are not in the Raft log, such as those of the quorum database.
    pub has_quorum_keys: bool,
}

/// The result of a merge. `last` is the last entry of the most up-to-date log, and `kept` its last one that is known
/// to be committed: the damage may hide that a later leader has replaced the others. No write before `time_ms` is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merged {
    /// Every acknowledged write that was synced is on some disk.
    Complete,
    /// No disk has the entry after `last`, although entries up to `end` were logged.
    Gap { last: Index, kept: Index, end: Index, time_ms: Option<u64> },
    /// Too many members have lost the end of their log to tell whether there were more entries.
    UnknownEnd { last: Index, kept: Index, time_ms: Option<u64> },
    /// The log is complete. But the damaged members are a majority, and may have had the only copies of other records.
    OnlyLog,
}

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct LogMerge {
    /// The last report of each member that is connected, and this node's own while it takes part.
    reports: BTreeMap<NodeId, LogReport>,
    /// The members that were sent this node's last report on their current link.
    informed: Votes,
    fetch: Option<Fetch>,
    /// The members that could not read their entries, until they are asked again.
    failed: Option<(Votes, Instant)>,
    /// The searches in this node's checkpoint, by the member that they are for.
    searches: BTreeMap<NodeId, Search>,
    /// The member for which the disk is reading, and where.
    reading: Option<(NodeId, Cursor)>,
}

/// The entries that this node has asked for.
#[derive(Clone, Debug, Hash)]
struct Fetch {
    from: NodeId,
    run: Run,
    commit: Index,
    answer: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Search {
    /// The entry before the wanted ones, and their term. `None` once they are sent.
    wanted: Option<(Position, Term)>,
    /// The start of the chunk that is read next. The next search begins there too.
    at: Cursor,
    /// Whether the search has begun in the middle of the checkpoint, and has not reached the end yet.
    may_rewind: bool,
}

/// Reports and fetches.
impl LogMerge {
    /// Takes the next step. Returns `None` while any member may still get entries.
    pub(crate) fn run(
        &mut self,
        turn: &mut Turn<'_>,
        participant: Participant<'_>,
        log: &mut RaftLog,
        detached: &Detached,
        connected: Votes,
        post: &mut Post,
    ) -> Option<Merged> {
        let members = participant.members;
        self.finish_fetch(turn, log);
        self.reports.retain(|id, _| members.configuration().get(*id).is_some());
        self.failed.take_if(|(_, until)| *until <= log.now);
        let has_all = members.peers().all(|id| self.reports.contains_key(&id));
        let is_durable = log.raft.durable() == log.raft.last().index;
        if has_all && is_durable && self.fetch.is_none() {
            self.begin_fetch(log, detached, post);
        }
        let is_done = has_all && is_durable && self.fetch.is_none();
        let report = LogReport { is_done, ..LogReport::of(participant, log, detached) };
        if self.reports.get(&log.me) != Some(&report) {
            self.informed = Votes::default();
        }
        for peer in members.peers().filter(|id| connected.contains(*id)) {
            if self.informed.add(peer) {
                post.send_with(peer, &Message::LogReport(&[]), |out| report.encode(out));
            }
        }
        self.reports.insert(log.me, report);
        let is_over = self.reports.values().all(|report| report.is_done);
        is_over.then(|| judge(&self.reports, Quorums::of(members.configuration())))
    }

    /// Stops taking part. The reports of the others stay, because they don't send them again.
    pub(crate) fn end(&mut self, me: NodeId) {
        self.reports.remove(&me);
        self.fetch = None;
    }

    fn begin_fetch(&mut self, log: &RaftLog, detached: &Detached, post: &mut Post) {
        if !log.raft.may_extend() || planted(Mutant::DropsDetachedEntries) {
            return;
        }
        let others = self.reports.iter().filter(|(id, _)| **id != log.me);
        let mut runs = Vec::from_iter(detached.runs.iter().map(|run| (log.me, *run)));
        runs.extend(others.clone().flat_map(|(id, its)| its.runs.iter().map(|run| (*id, *run))));
        runs.retain(|(id, _)| self.failed.is_none_or(|(failed, _)| !failed.contains(*id)));
        let chain = Chain::find(runs, log.raft.last(), |at| log.raft.last_within(at));
        let Some(chain) = chain else { return };
        let Some((from, run)) = chain.first() else { return };
        let commits = others.map(|(_, report)| report.commit).chain([detached.commit]);
        let commit = commits.filter_map(|at| chain.index_of(at)).max().unwrap_or_default();
        self.fetch = Some(Fetch { from, run, commit, answer: None });
        let (previous, term) = (run.previous, run.last.term);
        if from == log.me {
            self.on_wanted(from, previous, term);
        } else {
            post.send(from, &Message::WantEntries { previous, term });
        }
    }

    pub(crate) fn on_report(&mut self, from: NodeId, report: LogReport) {
        self.reports.insert(from, report);
    }

    /// Handles the answer to this node's request. It is empty if the member could not read the entries.
    pub(crate) fn on_entries(&mut self, from: NodeId, stored: Vec<u8>) {
        if let Some(fetch) = self.fetch.as_mut().filter(|fetch| fetch.from == from) {
            fetch.answer = Some(stored);
        }
    }

    fn finish_fetch(&mut self, turn: &mut Turn<'_>, log: &mut RaftLog) {
        let answered = self.fetch.take_if(|fetch| fetch.answer.is_some());
        let Some(Fetch { from, run, commit, answer: Some(stored) }) = answered else { return };
        let count = (run.last.index.0 - run.previous.index.0) as usize;
        let records = following(run.previous, run.last.term, &stored).take(count);
        let entries = Vec::from_iter(records.map(|(_, entry)| entry));
        if !entries.is_empty() {
            reached(Hook::EntriesMerged);
            log.raft.extend(turn.now.mono, run.previous, entries, commit, turn.rng);
        } else if stored.is_empty() {
            let retry_at = turn.now.mono + RETRY;
            self.failed.get_or_insert_with(|| (Votes::default(), retry_at)).0.add(from);
        }
    }

    /// Handles a new link to a member. What was sent on the old one may be lost.
    pub(crate) fn on_connected(&mut self, member: NodeId) {
        self.informed.retract(member);
        self.fetch.take_if(|fetch| fetch.from == member);
    }

    /// Handles the end of the link that a member has dialed. The member may return with other data.
    pub(crate) fn on_inbound_closed(&mut self, member: NodeId) {
        self.reports.remove(&member);
        self.searches.remove(&member);
        self.fetch.take_if(|fetch| fetch.from == member);
    }
}

/// Searches in this node's checkpoint, which has no index of its entries.
impl LogMerge {
    pub(crate) fn on_wanted(&mut self, member: NodeId, previous: Position, term: Term) {
        let at = self.searches.get(&member).map_or(Cursor::CHECKPOINT, |search| search.at);
        let may_rewind = at != Cursor::CHECKPOINT;
        self.searches.insert(member, Search { wanted: Some((previous, term)), at, may_rewind });
    }

    #[inline]
    pub(crate) const fn is_reading(&self) -> bool {
        self.reading.is_some()
    }

    #[inline]
    pub(crate) fn poll_read(&mut self, size: usize) -> Option<LogRead> {
        let (member, search) = self.searches.iter().find(|(_, search)| search.wanted.is_some())?;
        self.reading = Some((*member, search.at));
        Some(LogRead { from: search.at, size: size.max(1) })
    }

    pub(crate) fn on_read(&mut self, chunk: &Chunk, me: NodeId, post: &mut Post) {
        match self.search(chunk) {
            Some((member, stored)) if member == me => self.on_entries(me, stored),
            Some((member, stored)) => post.send(member, &Message::Entries(&stored)),
            None => {}
        }
    }

    /// Returns the answer, and the member that it is for, if the search ends with this chunk.
    fn search(&mut self, chunk: &Chunk) -> Option<(NodeId, Vec<u8>)> {
        let (member, at) = self.reading.take()?;
        let search = self.searches.get_mut(&member).filter(|search| search.at == at)?;
        let ((previous, term), mut found) = (search.wanted?, Vec::new());
        for (previous, entry) in following(previous, term, &chunk.entries) {
            let record = Record::Entry { previous, entry };
            log::Entry::encode_strong(&mut found, |out| Part::encode_record(&record, out));
        }
        if chunk.entries.is_empty() {
            search.at = Cursor::CHECKPOINT;
            if std::mem::take(&mut search.may_rewind) {
                return None;
            }
        } else if found.is_empty() {
            search.at = chunk.end;
            return None;
        }
        search.wanted = None;
        Some((member, found))
    }
}

impl LogReport {
    fn of(participant: Participant<'_>, log: &RaftLog, detached: &Detached) -> Self {
        let (is_damaged, last) = (participant.is_damaged, log.raft.last());
        let has_recovered = log.is_started() && log.raft.promise().data_loss == DataLoss::None;
        let committed = Run { previous: log.committed(), last: log.committed() };
        let committed = log.is_whole().then_some(committed);
        Self {
            last: if log.is_whole() { last } else { Position::default() },
            time_ms: log.applied.time_ms,
            end: if participant.lacks_entries && !has_recovered {
                detached.end
            } else {
                Some(last)
            },
            commit: detached.commit,
            is_damaged,
            has_quorum_keys: participant.has_quorum_keys,
            is_done: false,
            runs: committed.iter().chain(&detached.runs).copied().take(RUNS_MAX).collect(),
        }
    }

    /// The last entry of the log that is known to be committed.
    fn kept(&self) -> Index {
        let committed = self.runs.first().filter(|run| run.previous == run.last);
        committed.map_or(self.last, |run| run.last).index
    }
}

/// Returns the consecutive entries of `term` after `previous` that are among the stored ones.
fn following(
    mut previous: Position,
    term: Term,
    stored: &[u8],
) -> impl Iterator<Item = (Position, raft::Entry)> {
    raft_entries(stored).filter(move |(before, entry)| {
        let is_next = *before == previous && entry.term == term;
        if is_next {
            previous = Position { term, index: previous.index.next() };
        }
        is_next
    })
}

/// Decides whether the most up-to-date log has every acknowledged write (L22). A majority has stored each, so it does
/// if every majority includes a member whose log has never been more up to date.
fn judge(reports: &BTreeMap<NodeId, LogReport>, quorums: Quorums) -> Merged {
    let those = |which: &dyn Fn(&LogReport) -> bool| -> Votes {
        reports.iter().filter(|(_, report)| which(report)).map(|(id, _)| *id).collect()
    };
    let of_voters = reports.iter().filter(|(id, _)| quorums.voters().contains(**id));
    let (last, kept, time_ms) =
        of_voters.map(|(_, it)| (it.last, it.kept(), it.time_ms)).max().unwrap_or_default();
    let is_within = |report: &LogReport| match report.end {
        Some(end) => end <= last || planted(Mutant::StartsDespiteGap),
        None => planted(Mutant::TrustsUnknownEnd),
    };
    if !quorums.is_covered(those(&is_within)) {
        let runs = reports.values().flat_map(|report| &report.runs).map(|run| run.last);
        let end = runs.chain(reports.values().filter_map(|report| report.end)).max();
        return match end.filter(|end| *end > last) {
            Some(end) => Merged::Gap { last: last.index, kept, end: end.index, time_ms },
            None => Merged::UnknownEnd { last: last.index, kept, time_ms },
        };
    }
    let has_quorum_keys = reports.values().any(|report| report.has_quorum_keys);
    if has_quorum_keys && !quorums.is_covered(those(&|report| !report.is_damaged)) {
        Merged::OnlyLog
    } else {
        Merged::Complete
    }
}
