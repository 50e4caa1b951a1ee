//! The environment of one Raft member: its disk, its clock, and an application that applies entries and serves reads.

use std::hash::{Hash, Hasher};

use crate::checker::{Checked, Checker, require};
use base::{
    members::Configuration,
    record::NodeId,
    rng::Rng,
    time::{Instant, Millis},
};
use raft::{
    Config, DataLoss, Fitness, Index, Message, Question, Raft, Record, Round, Snapshot, Term,
};

/// A packet that one host sends to another.
#[derive(Clone, Debug, Hash)]
pub enum Packet {
    /// The receiver of a snapshot declines to install it.
    Declined,
    Message(Message),
    Snapshot(Term, Snapshot),
}

#[derive(Clone, Debug, Hash)]
pub(crate) struct Host {
    pub(crate) id: NodeId,
    pub(crate) raft: Raft,
    /// The time that the member is given with its inputs.
    pub(crate) clock: Clock,
    /// The time after the inputs, if the process was frozen between reading its clock and reading its sockets.
    pub(crate) late_clock: Option<Clock>,
    /// The lease that the member asks for when it leads.
    pub(crate) lease: Millis,
    /// Whether the member grants leases to its followers, and asks its leaders for one.
    pub(crate) has_follower_leases: bool,
    pub(crate) is_up: bool,
    pub(crate) disk: Vec<Record>,
    /// Number of records at the front of `disk` that are synced, and so survive a power failure.
    pub(crate) synced: usize,
    /// The records of the disk write in progress, which are not durable yet.
    pub(crate) writing: Option<Vec<Record>>,
    must_sync: bool,
    pub(crate) applied: Index,
    pub(crate) reads: Vec<Read>,
    incarnation: u64,
    /// A snapshot that was received, but is not on the disk yet.
    loaded: Option<Snapshot>,
}

/// A host's clock. It is left out of the hash, so that the search treats states that differ only in time as equal.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock(pub(crate) Instant);

impl Hash for Clock {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// A read in progress. Its result must include the log up to `index_min`: all that was committed anywhere when it
/// arrived.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Read {
    index_min: Index,
    state: ReadState,
}

#[derive(Clone, Copy, Debug, Hash)]
enum ReadState {
    Asked(Question),
    /// A leader has run the read on its log up to `saw`. The reply is held until `round` is confirmed and `saw` is
    /// applied.
    Held {
        term: Term,
        round: Round,
        saw: Index,
    },
    /// Like `Held`, but the read then runs on the leader's committed entries.
    Listing {
        term: Term,
        round: Round,
        awaited: Index,
    },
    New,
}

impl Host {
    pub(crate) fn new(id: NodeId, configuration: &Configuration, config: Config) -> Self {
        Self {
            id,
            raft: Raft::new(id, configuration, config),
            clock: Clock::default(),
            late_clock: None,
            lease: Millis(0),
            has_follower_leases: false,
            is_up: false,
            disk: Vec::new(),
            synced: 0,
            writing: None,
            must_sync: false,
            applied: Index(0),
            reads: Vec::new(),
            incarnation: 0,
            loaded: None,
        }
    }

    /// Simulates a crash: discards the state in memory, and restores the member from its disk.
    pub(crate) fn crash(&mut self, configuration: &Configuration, config: Config) -> Checked {
        let Self { synced, incarnation, lease, has_follower_leases, .. } = *self;
        let (disk, clock) = (std::mem::take(&mut self.disk), self.late_clock.unwrap_or(self.clock));
        *self = Self {
            disk,
            synced,
            incarnation,
            clock,
            lease,
            has_follower_leases,
            ..Self::new(self.id, configuration, config)
        };
        for record in &self.disk {
            if let Record::Snapshot(snapshot) = record {
                self.applied = snapshot.last.index;
            }
            self.raft.restore(record.clone()).map_err(|unfit| format!("a start fails: {unfit}"))?;
        }
        Ok(())
    }

    /// Durably records on the disk that the member may have lost data, as a real data directory does.
    pub(crate) fn mark_disk(&mut self, data_loss: DataLoss) {
        let mut promise = self.raft.promise();
        promise.data_loss = promise.data_loss.max(data_loss);
        self.disk.push(Record::Promise(promise));
        self.synced = self.disk.len();
    }

    /// Returns the highest `DataLoss` that the member has now, or may have after a crash.
    pub(crate) fn worst_data_loss(&self) -> DataLoss {
        let last_in = |records: &[Record]| {
            records.iter().rev().find_map(|record| match record {
                Record::Promise(promise) => Some(promise.data_loss),
                _ => None,
            })
        };
        let stored = last_in(&self.disk).max(self.writing.as_deref().and_then(last_in));
        stored.unwrap_or_default().max(self.raft.promise().data_loss)
    }

    pub(crate) fn boot(&mut self, rng: &mut Rng) {
        (self.is_up, self.incarnation) = (true, self.incarnation + 1);
        self.raft.start(self.clock.0, self.incarnation, rng);
    }

    /// Makes the member avoid leadership until it restarts or receives a snapshot.
    pub(crate) fn become_reluctant(&mut self) {
        if self.loaded.is_none() {
            self.raft.set_fitness(Fitness::Reluctant);
        }
    }

    pub(crate) fn pass(&mut self, time: Millis) {
        let clock = self.late_clock.as_mut().unwrap_or(&mut self.clock);
        clock.0 = clock.0 + time;
    }

    pub(crate) fn read(&mut self, checker: &Checker) {
        self.reads.push(Read { index_min: checker.commit(), state: ReadState::New });
    }

    /// Starts a read of a leader's committed entries, as KEYS and SNAPSHOT do.
    pub(crate) fn list(&mut self, checker: &Checker) -> Checked {
        let term = self.raft.leads().filter(|_| self.raft.is_serving()).ok_or("no leader")?;
        let awaited =
            if self.raft.may_trail_followers() { self.raft.last().index } else { Index(0) };
        let state = ReadState::Listing { term, round: self.raft.confirm(None), awaited };
        self.reads.push(Read { index_min: checker.commit(), state });
        Ok(())
    }

    /// Makes the member give up its applied state and ask for a snapshot, as it does if it can't apply an entry.
    pub(crate) fn discard_state(&mut self, rng: &mut Rng) {
        self.raft.set_data_loss(self.clock.0, DataLoss::Lost, rng);
        self.raft.set_fitness(Fitness::Void);
    }

    /// Handles a packet. Returns `Packet::Declined` as the reply to a snapshot that is not wanted.
    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        packet: Packet,
        rng: &mut Rng,
    ) -> Result<Option<Packet>, String> {
        match packet {
            Packet::Declined => self.raft.resend(from),
            Packet::Message(message) => {
                self.raft
                    .handle(self.clock.0, from, message, rng)
                    .map_err(|unfit| unfit.to_string())?;
            }
            Packet::Snapshot(term, snapshot) => {
                if self.loaded.is_some() || !self.raft.wants_snapshot(term, &snapshot) {
                    return Ok(Some(Packet::Declined));
                }
                self.raft.set_fitness(Fitness::Void);
                self.loaded = Some(snapshot);
            }
        }
        Ok(None)
    }

    /// Completes the disk write in progress. Returns whether it wrote a snapshot.
    pub(crate) fn on_written(&mut self, rng: &mut Rng) -> bool {
        let Some(records) = self.writing.take() else { return false };
        let is_snapshot = matches!(records.first(), Some(Record::Snapshot(_)));
        if let Some(snapshot) = self.loaded.take_if(|_| is_snapshot) {
            (self.applied, self.disk) = (snapshot.last.index, records);
            self.raft.install(snapshot);
            self.raft.set_fitness(Fitness::Fit);
        } else {
            self.disk.extend(records);
            self.raft.on_written(self.clock.0, rng);
        }
        if std::mem::take(&mut self.must_sync) || is_snapshot {
            self.synced = self.disk.len();
        }
        is_snapshot
    }

    /// Ends the member's turn, checks the safety properties, and returns the packets to send.
    pub(crate) fn end_turn(
        &mut self,
        checker: &mut Checker,
        rng: &mut Rng,
    ) -> Result<Vec<(NodeId, Packet)>, String> {
        self.raft.set_lease(self.lease);
        self.raft.set_follower_leases(self.has_follower_leases);
        self.late_clock.into_iter().for_each(|clock| self.raft.on_inputs_received(clock.0));
        self.read_under_lease(checker)?;
        self.begin_reads();
        self.raft.end_turn(self.clock.0, rng);
        if self.raft.leads().is_some() {
            checker.on_leading((self.id, self.incarnation), &self.raft)?;
        }
        while self.applied < self.raft.commit() {
            self.applied = self.applied.next();
            let entry = self
                .raft
                .entry(self.applied)
                .ok_or("an entry was dropped before it was applied")?;
            if entry.is_piece() && self.applied == self.raft.commit() {
                return Err("only a part of a proposal is committed".to_owned());
            }
            checker.on_committed(self.applied, entry, self.raft.term())?;
        }
        self.end_reads()?;
        self.begin_write();
        let messages = std::iter::from_fn(|| self.raft.poll_message());
        let mut packets: Vec<_> =
            messages.map(|(to, message)| (to, Packet::Message(message))).collect();
        while let Some((to, snapshot)) = self.raft.poll_snapshot() {
            checker.on_snapshot(snapshot.last)?;
            packets.push((to, Packet::Snapshot(self.raft.term(), snapshot)));
        }
        self.raft.compact(self.applied);
        Ok(packets)
    }

    fn begin_write(&mut self) {
        if self.writing.is_some() {
            return;
        }
        if self.raft.has_unwritten(self.clock.0) {
            let mut records = Vec::new();
            self.must_sync = self.raft.poll_write(u64::MAX, |record| records.push(record.clone()));
            self.writing = Some(records);
        } else if let Some(snapshot) = self.loaded.clone() {
            self.writing =
                Some(vec![Record::Snapshot(snapshot), Record::Promise(self.raft.promise())]);
        }
    }

    /// Answers the new reads at once if the member holds a lease as a follower. The application would check that no
    /// unapplied entry affects them, so the result is as good as the whole log.
    fn read_under_lease(&mut self, checker: &Checker) -> Checked {
        let is_new = |read: &Read| matches!(read.state, ReadState::New);
        let has_new = self.has_follower_leases && self.reads.iter().any(is_new);
        if !(has_new && self.raft.use_follower_lease(self.clock.0)) {
            return Ok(());
        }
        let shown = Index(checker.prefix_in(&self.raft) as u64);
        let mut answered = self.reads.extract_if(.., |read| is_new(read));
        require(answered.all(|read| shown >= read.index_min), "a read misses a committed entry")
    }

    fn begin_reads(&mut self) {
        for Read { state, .. } in &mut self.reads {
            *state = match (*state, self.raft.leads()) {
                (ReadState::Asked(_), None) => *state,
                (ReadState::Held { term, .. } | ReadState::Listing { term, .. }, Some(leads))
                    if term == leads =>
                {
                    *state
                }
                (_, Some(term)) => ReadState::Held {
                    term,
                    round: self.raft.confirm(None),
                    saw: self.raft.last().index,
                },
                (_, None) => ReadState::Asked(self.raft.ask()),
            };
        }
    }

    fn end_reads(&mut self) -> Checked {
        let is_confirmed =
            |term, round| self.raft.leads() == Some(term) && round <= self.raft.confirmed();
        for read in std::mem::take(&mut self.reads) {
            let shown = match read.state {
                ReadState::Asked(question) => {
                    (question <= self.raft.readable()).then_some(self.applied)
                }
                ReadState::Held { term, round, saw } => {
                    (is_confirmed(term, round) && saw <= self.applied).then_some(saw)
                }
                ReadState::Listing { term, round, awaited } => {
                    (is_confirmed(term, round) && awaited <= self.applied).then_some(self.applied)
                }
                ReadState::New => None,
            };
            match shown {
                Some(shown) => require(shown >= read.index_min, "a read misses a committed entry")?,
                None => self.reads.push(read),
            }
        }
        Ok(())
    }
}
