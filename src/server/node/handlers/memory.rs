//! Keeps the node within the memory of its process (`docs/internals/memory.md`).
//!
//! This module owns no state. It fills the ledger from the components, and gives each one its share of the room.

use crate::{
    LinkId, Node,
    capacity::{
        budget::{Ledger, MemoryReport, Shares},
        counted,
    },
    connections::{InputRoom, cost_of_request},
    wire::Frame,
};
use base::{
    limits::RequestLimits,
    probe::{Mutant, planted},
    record::NodeId,
    time::{Instant, Millis, Now},
};
use strong::Allowance;

/// How often the shares are computed again while something waits for memory.
const RETRY: Millis = Millis(10);
/// A write is in fewer than this many queues at a time. Each gets that part of the free memory, but between the room
/// divided by [`QUEUE_MIN_PART`] and by [`QUEUE_PART`].
const QUEUES: u64 = 8;
const QUEUE_MIN_PART: u64 = 128;
const QUEUE_PART: u64 = 16;
/// Memory is short if less than the room divided by this is free.
const SHORT_PART: u64 = 5;
/// A request may always allocate this many bytes, or the limit divided by [`WORK_MIN_PART`] if that is less.
const WORK_MIN: u64 = 4 << 20;
const WORK_MIN_PART: u64 = 64;
/// A client is read at least this many bytes at a time, or the limit divided by [`READ_MIN_PART`] if that is less.
const READ_MIN: u64 = 4096;
const READ_MIN_PART: u64 = 512;

/// The methods that drivers and simulations call.
impl Node {
    /// Reports the resident memory of the process. While the node is busy, the driver calls this every few
    /// milliseconds.
    pub fn handle_resident(&mut self, now: Now, resident_bytes: u64) {
        if self.capacity.budget.limit() > 0 {
            self.capacity.budget.ledger = self.ledger();
            let counted = counted(self.databases());
            self.capacity.budget.on_resident(now.mono, resident_bytes, counted);
            self.capacity.shares.is_watched = true;
        }
    }

    /// Whether something waits for memory, so that the driver should return free memory to the system without delay.
    #[must_use]
    pub const fn waits_for_memory(&self) -> bool {
        self.capacity.shares.due_at.is_some()
    }

    /// Returns how many bytes the driver may read from a link at a time.
    #[inline]
    #[must_use]
    pub fn read_size_max(&self, link: LinkId) -> usize {
        self.clients.table.read_size_max(link)
    }

    /// Returns the bytes of data and buffers that the node holds.
    #[must_use]
    pub fn memory_held(&self) -> u64 {
        self.ledger().total()
    }
}

/// The limits, which change rarely.
impl Node {
    /// Derives the limit of the process from the setting and from what the system allows, and passes on the limits
    /// that depend only on it.
    pub(crate) fn follow_process_limit(&mut self) {
        let settings = &mut self.monitoring.observer.settings;
        let limits = [settings.process_max, self.capacity.system_limit];
        let limit = limits.into_iter().filter(|limit| *limit > 0).min().unwrap_or(0);
        let before = self.capacity.budget.limit();
        settings.process_limit = limit;
        self.capacity.budget.set_limit(limit);
        if limit == before {
            return self.follow_data_limit();
        }
        let table_size_max = settings.table_size_max();
        self.clients.listeners.set_size_max(table_size_max);
        let scripts_size_max = self.setup.limits.scripts_size_max.min(table_size_max);
        self.clients.accounts.scripts.set_size_max(scripts_size_max);
        self.follow_data_limit();
        self.capacity.shares.is_watched = true;
    }

    /// Tells the peers what this node has room for.
    pub(crate) fn report_memory(&mut self) {
        let (budget, peers) = (&mut self.capacity.budget, &mut self.peers);
        budget.follow_peers(|member| peers.get(member).is_some(), peers.in_reach());
        if budget.limit() == 0 {
            return;
        }
        let (MemoryReport { limit, unlisted, ceiling }, free) = (budget.report(), budget.free());
        budget.reported_free = free;
        for peer in peers.iter_mut() {
            peer.ask(&Frame::Memory { limit, rest: unlisted, ceiling, free });
        }
    }

    pub(crate) fn on_memory(&mut self, from: NodeId, frame: Frame<'_>) {
        let Frame::Memory { limit, rest: unlisted, ceiling, free } = frame else { return };
        self.capacity.budget.on_reported(from, MemoryReport { limit, unlisted, ceiling }, free);
        self.follow_data_limit();
    }

    fn follow_data_limit(&mut self) {
        let data_max = self.capacity.budget.data_max();
        self.monitoring.observer.settings.process_data_max = data_max;
        self.capacity.is_near_limit = counted(self.databases()) > data_max / 4 * 3 && data_max > 0;
    }
}

/// The shares of the room, which follow the ledger.
impl Node {
    /// Runs at the end of a turn. While memory is ample, only turns with a measurement do anything here.
    #[inline]
    pub(crate) fn maybe_share_memory(&mut self, now: Now) {
        if self.capacity.shares.is_watched || self.clients.table.has_large_inputs() {
            self.share_memory(now);
        }
    }

    #[inline(never)]
    fn share_memory(&mut self, now: Now) {
        if self.capacity.budget.limit() == 0 {
            return self.lift_shares(now);
        }
        self.capacity.budget.ledger = self.ledger();
        self.close_slow_readers();
        self.follow_data_limit();
        let is_input_waiting = self.admit_inputs(now);
        if self.capacity.budget.has_news() {
            self.report_memory();
        }

        let budget = &self.capacity.budget;
        let (limit, room, free) = (budget.limit(), budget.room(), budget.free());
        let is_short = free < room / SHORT_PART;
        let queue_max = (free / QUEUES).clamp(room / QUEUE_MIN_PART, room / QUEUE_PART);
        let has_many_copies = self.tables.saved_size() as u64 > room / 3;
        // What the links hold beyond the windows of entries are mostly replies to the reads of followers that lag.
        let windows = self.setup.limits.entries_window * (self.members.len() as u64 - 1);
        let unsent =
            if self.raft().leads().is_some() { self.links.unsent_size() as u64 } else { 0 };
        let sent_replies = unsent.saturating_sub(windows);
        let allowance = Allowance {
            unsettled: queue_max,
            kept: if is_short || is_input_waiting { 0 } else { room / 8 },
            kept_for_snapshot: if is_short { queue_max } else { room / 4 },
            received: (budget.unused() + self.strong.receiving_size() as u64) / 3,
            holds_writes: self.tables.has_snapshots()
                && (has_many_copies || is_short)
                && !planted(Mutant::KeepsEveryOldValue),
            holds_attempts: budget.ledger.replies + sent_replies > queue_max,
        };
        let work = budget.work_max().max(WORK_MIN.min(limit / WORK_MIN_PART)) as usize;
        let is_waiting = allowance.holds_writes
            || allowance.holds_attempts
            || self.clients.table.has_large_inputs();
        let shares = &mut self.capacity.shares;
        shares.is_watched = is_waiting || !budget.is_ample();
        shares.due_at = (is_input_waiting || allowance.holds_writes).then(|| now.mono + RETRY);
        shares.queue_max = queue_max as usize;
        shares.work_max = Some(work);
        self.strong.set_allowance(allowance);
        let outbox_size_max = self.setup.limits.outbox_size_max.min(room as usize / 8);
        self.replica.set_outbox_size_max(outbox_size_max);
        self.drop_stalled_snapshots(now, allowance.holds_writes);
    }

    /// Returns to the fixed limits, because the process has none any more.
    fn lift_shares(&mut self, now: Now) {
        self.capacity.shares = Shares::default();
        self.strong.set_allowance(Allowance::default());
        self.replica.set_outbox_size_max(self.setup.limits.outbox_size_max);
        self.clients.table.set_room(usize::MAX, usize::MAX, 0);
        let (all, timing) = (u64::MAX / 8, &self.setup.timing);
        let room = InputRoom { available: all, kept_for_oldest: 0, cost_max: all };
        self.clients.table.admit_inputs(now, room, timing);
    }

    /// Returns the limits of the requests of this turn.
    #[inline(always)]
    pub(crate) fn request_limits(&self) -> RequestLimits {
        let limits = self.settings().requests;
        let work_size_max = self.capacity.shares.work_max.unwrap_or(limits.work_size_max);
        RequestLimits { work_size_max, ..limits }
    }

    fn ledger(&self) -> Ledger {
        let (values, tombstones) = self.databases().memory();
        let outboxes: usize = self.replica.streams().map(|stream| stream.outbox().len()).sum();
        let unwritten = outboxes + self.links.unsent_size() + self.group_commit.gathered();
        let table = &self.clients.table;
        let buffers = table.unshared().saturating_sub(table.unfilled_input());
        Ledger {
            data: values + tombstones,
            old_values: self.tables.overhead() as u64,
            requests: (self.under_way().1 + self.strong.received_size()) as u64,
            replies: self.strong.replies_size() as u64,
            clients: (buffers + self.strong.stalled_size()) as u64,
            replication: self.strong.entries_size() + unwritten as u64,
        }
    }

    /// Decides how much is read from the clients. Returns whether the oldest large request waits.
    fn admit_inputs(&mut self, now: Now) -> bool {
        let (budget, table) = (&self.capacity.budget, &mut self.clients.table);
        let (room, free) = (budget.room(), budget.free());
        let read_min = READ_MIN.min(budget.limit() / READ_MIN_PART);
        table.set_room(free as usize, room as usize / 8, read_min as usize);
        if !table.has_large_inputs() {
            return false;
        }
        let requests = budget.ledger.requests;
        let unclaimed = free.min(budget.least_free_of_peers());
        let available = unclaimed.saturating_sub(cost_of_request(requests) - requests);
        // All members admit requests into the same memory, so each takes only its share beyond the oldest one.
        let share = available / (self.members.len() as u64 + 1);
        let room = InputRoom {
            available,
            kept_for_oldest: (available - share).max(room / 2),
            cost_max: budget.smallest_room(),
        };
        let is_waiting = table.admit_inputs(now, room, &self.setup.timing);
        self.forget_closed();
        is_waiting
    }

    /// While memory is short and the clients hold much of it, closes the one that holds most (M4).
    /// Before that, clients give up the buffers that they keep for reuse.
    fn close_slow_readers(&mut self) {
        let budget = &self.capacity.budget;
        if budget.free() < budget.room() / 2 && budget.ledger.clients > budget.room() / 8 {
            self.clients.table.change_all(|_, client| client.connection.free_spare());
            self.capacity.budget.ledger = self.ledger();
        }
        while let budget = &self.capacity.budget
            && budget.free() < budget.room() / SHORT_PART
            && let kept = budget.room() / 8
            && budget.ledger.clients > kept
            && !planted(Mutant::KeepsSlowReaders)
            && self.clients.table.close_largest_reader(kept as usize)
        {
            self.forget_closed();
            self.capacity.budget.ledger = self.ledger();
        }
    }

    /// Ends the snapshots that have held up all writes for some time, and whose readers don't get on (M3).
    fn drop_stalled_snapshots(&mut self, time: Now, holds_writes: bool) {
        let now = time.mono;
        let (since, timeout) = (&mut self.capacity.shares.held_since, self.setup.timing.silence);
        if !holds_writes {
            *since = None;
        } else if *since.get_or_insert(now) + timeout + timeout <= now {
            *since = Some(now);
            self.strong.drop_stalled_snapshots(now, timeout);
            if let Some((dumps, parts)) = self.dumps_with_parts() {
                dumps.fail_if_stalled(time, parts);
            }
            let is_stalled = |link, heard: Instant| {
                (self.strong.is_exporting(link) && heard + timeout <= now)
                    || self.clients.replicas.is_getting_snapshot(link)
            };
            let clients = self.clients.table.iter();
            let stalled = clients.filter(|(link, it)| is_stalled(*link, it.client_info.heard));
            for link in Vec::from_iter(stalled.map(|(link, _)| link)) {
                let warning = "client closed: it reads its snapshot so slowly that the old values of changed keys \
                               fill the memory (max-process-memory)";
                self.clients.table.close_with_warning(link, warning);
            }
            self.forget_closed();
        }
    }
}
