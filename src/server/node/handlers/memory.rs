//! Keeps the node within the memory of its process (`docs/internals/memory.md`).
//!
//! This module owns no state. It fills the ledger from the components, and gives each one the share of the room that
//! the budget has computed.

use crate::{
    LinkId, Node,
    capacity::{
        budget::{Demand, InputRoom, Ledger, MemoryReport, Shares, Watch},
        counted,
    },
    wire::Frame,
};
use base::{
    probe::{Mutant, planted},
    record::NodeId,
    time::{Instant, Millis, Now},
};

/// How often the shares are computed again while something waits for memory.
const RETRY: Millis = Millis(10);

/// The methods that drivers and simulations call.
impl Node {
    /// Reports the resident memory of the process. While the node is busy, the driver calls this every few
    /// milliseconds.
    pub fn handle_resident(&mut self, now: Now, resident_bytes: u64) {
        if self.capacity.budget.limit() > 0 {
            self.capacity.budget.ledger = self.ledger();
            let counted = counted(self.databases());
            self.capacity.budget.on_resident(now.mono, resident_bytes, counted);
            self.capacity.watch.is_on = true;
        }
    }

    /// Whether something waits for memory, so that the driver should return free memory to the system without delay.
    #[must_use]
    pub const fn waits_for_memory(&self) -> bool {
        self.capacity.watch.due_at.is_some()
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
        let (before, limit) = (self.capacity.budget.limit(), self.setup.derive_process_limit());
        self.capacity.budget.set_limit(limit);
        if limit == before {
            return self.follow_data_limit();
        }
        let table_size_max = self.settings().table_size_max();
        self.clients.listeners.set_size_max(table_size_max);
        let scripts_size_max = self.setup.limits.scripts_size_max.min(table_size_max);
        self.clients.accounts.scripts.set_size_max(scripts_size_max);
        self.follow_data_limit();
        self.capacity.watch.is_on = true;
    }

    /// Tells the peers what this node has room for.
    pub(crate) fn report_memory(&mut self) {
        let (budget, peers) = (&mut self.capacity.budget, &mut self.peers);
        budget.members.follow_peers(|member| peers.get(member).is_some(), peers.in_reach());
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
        self.capacity.budget.members.on_reported(
            from,
            MemoryReport { limit, unlisted, ceiling },
            free,
        );
        self.follow_data_limit();
    }

    fn follow_data_limit(&mut self) {
        let data_max = self.capacity.budget.data_max();
        self.setup.settings.process_data_max = data_max;
        self.capacity.is_near_limit = counted(self.databases()) > data_max / 4 * 3 && data_max > 0;
    }
}

/// The shares of the room, which follow the ledger.
impl Node {
    /// Runs at the end of a turn. While memory is ample, only turns with a measurement do anything here.
    #[inline]
    pub(crate) fn maybe_share_memory(&mut self, now: Now) {
        if self.capacity.watch.is_on || self.clients.table.has_large_inputs() {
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

        let unsent = if self.raft().leads().is_some() { self.links.unsent_size() } else { 0 };
        let windows = self.setup.limits.entries_window * (self.members.len() as u64 - 1);
        let shares = self.capacity.budget.shares(Demand {
            saved: self.tables.old_values.saved_size().map(|size| size as u64),
            receiving: self.strong.replicator.post.begun_size() as u64,
            // What the links hold beyond the windows of entries are mostly replies to the reads of followers that lag.
            unsent_replies: (unsent as u64).saturating_sub(windows),
            is_input_waiting,
        });
        let (allowance, watch) = (shares.allowance, &mut self.capacity.watch);
        watch.is_on = allowance.holds_writes
            || allowance.holds_attempts
            || self.clients.table.has_large_inputs()
            || !self.capacity.budget.is_ample();
        watch.due_at = (is_input_waiting || allowance.holds_writes).then(|| now.mono + RETRY);
        self.setup.shares = shares;
        self.strong.set_allowance(allowance);
        self.replica.set_outbox_size_max(self.setup.outbox_size_max());
        self.drop_stalled_snapshots(now, allowance.holds_writes);
    }

    /// Returns to the fixed limits, because the process has none any more.
    fn lift_shares(&mut self, now: Now) {
        (self.capacity.watch, self.setup.shares) = (Watch::default(), Shares::default());
        self.strong.set_allowance(self.setup.shares.allowance);
        self.replica.set_outbox_size_max(self.setup.outbox_size_max());
        self.clients.table.set_room(usize::MAX, usize::MAX, 0);
        let (all, timing) = (u64::MAX / 8, &self.setup.timing);
        let room = InputRoom { available: all, kept_for_oldest: 0, cost_max: all };
        self.clients.table.admit_inputs(now, room, timing);
    }

    fn ledger(&self) -> Ledger {
        let (values, tombstones) = self.databases().resident_bytes();
        let outboxes: usize = self.replica.streams().map(|stream| stream.outbox().len()).sum();
        let unwritten = outboxes + self.links.unsent_size() + self.group_commit.gathered();
        let table = &self.clients.table;
        let buffers = table.unshared().saturating_sub(table.unfilled_input());
        Ledger {
            data: values + tombstones,
            old_values: self.tables.overhead() as u64,
            requests: (self.under_way().1 + self.strong.received_size()) as u64,
            replies: self.strong.replies_size() as u64,
            clients: (buffers + self.strong.sessions.stalled_size()) as u64,
            replication: self.strong.log().entries_size() + unwritten as u64,
        }
    }

    /// Decides how much is read from the clients. Returns whether the oldest large request waits.
    fn admit_inputs(&mut self, now: Now) -> bool {
        let (budget, table) = (&self.capacity.budget, &mut self.clients.table);
        table.set_room(budget.free() as usize, budget.client_share(), budget.read_min());
        if !table.has_large_inputs() {
            return false;
        }
        let room = budget.input_room(self.members.len());
        let is_waiting = table.admit_inputs(now, room, &self.setup.timing);
        self.forget_closed();
        is_waiting
    }

    /// While memory is short and the clients hold much of it, closes the one that holds most (P4).
    /// Before that, clients give up the buffers that they keep for reuse.
    fn close_slow_readers(&mut self) {
        if self.capacity.budget.wants_spare_buffers() {
            self.clients.table.change_all(|_, client| client.connection.free_spare());
            self.capacity.budget.ledger = self.ledger();
        }
        while self.capacity.budget.wants_readers_closed()
            && !planted(Mutant::KeepsSlowReaders)
            && self.clients.table.close_largest_reader(self.capacity.budget.client_share())
        {
            self.forget_closed();
            self.capacity.budget.ledger = self.ledger();
        }
    }

    /// Ends the snapshots that have held up all writes for some time, and whose readers don't get on (P3).
    fn drop_stalled_snapshots(&mut self, time: Now, holds_writes: bool) {
        let now = time.mono;
        let (since, timeout) = (&mut self.capacity.watch.held_since, self.setup.timing.silence);
        if !holds_writes {
            *since = None;
        } else if *since.get_or_insert(now) + timeout + timeout <= now {
            *since = Some(now);
            self.strong.drop_stalled_snapshots(now, timeout);
            if let Some((dumps, parts)) = self.dumps_with_parts() {
                dumps.fail_if_stalled(time, parts);
            }
            let is_stalled = |link, heard: Instant| {
                (self.strong.sessions.is_exporting(link) && heard + timeout <= now)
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
