//! The memory of the process: what it is used for, and how much each use may take (`docs/internals/memory.md`).
//!
//! The [`Ledger`] lists what the node can count. The driver's measurements add the rest: the program, the allocator's
//! waste and small tables. The data may take the limit less a reserve. What the data leave is the *room*, of which
//! queues and buffers get shares. This file only computes; `handlers/memory` applies the results.

use base::{
    probe::{Mutant, planted},
    record::NodeId,
    shares,
    time::{Instant, Millis},
};
use strong::Allowance;
pub use strong::cost_of_request;

pub use crate::report::MemoryReport;
use crate::{members::MemberMemory, neighbours::Neighbours, reclaim::Lack};

/// Memory that is freed stays resident for a while. Only what has been resident for this long counts as needed.
const SETTLING: Millis = Millis(2000);
/// A request may always allocate this many bytes, or [`shares::ROOM_MIN`] if that is less.
const WORK_MIN: u64 = 4 << 20;
/// A client is read at least this many bytes at a time, or [`shares::READ_MIN`] if that is less.
const READ_MIN: u64 = 4096;

/// The bytes that a node holds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ledger {
    /// The keys, values, tombstones and indexes that are in memory.
    pub data: u64,
    /// The rest of the cluster's data, which is or will be in the scratch file. A member that does not spill holds it.
    pub cold: u64,
    /// Old values, for undo and snapshots.
    pub old_values: u64,
    /// Requests that have been read, and are not answered yet.
    pub requests: u64,
    /// Replies that wait for a commit or a confirmation.
    pub replies: u64,
    /// The buffers of clients.
    pub clients: u64,
    /// Entries and records on their way to the disk or to other members.
    pub replication: u64,
    /// The data that other members have, and this node is yet to get. It does not hold them, but keeps room for them.
    pub incoming: u64,
}

impl Ledger {
    pub const fn total(&self) -> u64 {
        self.data + self.old_values + self.requests + self.replies + self.clients + self.replication
    }

    /// Returns the bytes of the data once this node has caught up.
    const fn final_data(&self) -> u64 {
        self.data + self.incoming
    }
}

/// What the shares depend on besides the budget. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Demand {
    /// The old values that snapshots hold, or `None` without a snapshot.
    pub saved: Option<u64>,
    /// The forwarded requests that have arrived only in part.
    pub receiving: u64,
    /// The replies that wait in the links to followers.
    pub unsent_replies: u64,
    /// Whether the oldest large request waits for memory.
    pub is_input_waiting: bool,
    pub followers: u64,
    /// While unread replies take much of the memory: the size up to which a reply never waits.
    pub small_reply_max: Option<usize>,
}

/// The shares of the room, in bytes. The default is for a process without a limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Shares {
    /// The shares of the strong databases. `unsettled` also limits the node's other queues of writes.
    pub allowance: Allowance,
    /// What one request may allocate, in place of the fixed limit.
    pub work_max: Option<usize>,
    /// What one peer may leave unacknowledged in the weaker databases.
    pub outbox_max: Option<usize>,
    /// Whether large writes wait for a snapshot, so that the rest of its share is left for small ones.
    pub holds_large_writes: bool,
}

/// The memory for large requests, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct InputRoom {
    /// What the claims may add up to now.
    pub available: u64,
    /// The part of `available` that only the oldest request gets.
    pub kept_for_oldest: u64,
    /// A request that costs more than this is refused without a wait.
    pub cost_max: u64,
}

impl InputRoom {
    /// Returns the size of the largest request that is ever admitted.
    pub const fn size_max(self) -> usize {
        (self.cost_max / 9 * 2) as usize
    }
}

/// When the shares are computed again.
#[derive(Clone, Copy, Debug, Default)]
pub struct Watch {
    /// Whether they are computed at the end of the turn.
    pub is_on: bool,
    /// The next time, while something waits for memory.
    pub due_at: Option<Instant>,
    /// The next time for any reason.
    pub next_at: Option<Instant>,
    /// Since when no key may change, because of the old values that snapshots hold.
    pub held_since: Option<Instant>,
}

#[derive(Clone, Debug, Default)]
pub struct Budget {
    /// The limit of the process, or 0 for none.
    limit: u64,
    pub ledger: Ledger,
    pub neighbours: Neighbours,
    /// `None` if the driver measures nothing.
    unlisted: Option<Unlisted>,
    /// The limit of the data while the process needs more than planned besides them, and reaches the reserve.
    ceiling: Option<u64>,
    pub members: MemberMemory,
    /// The free bytes that this node has last told its peers.
    reported_free: u64,
    /// The limit of the data that it has last told them.
    reported_data_max: u64,
    /// The setting `max-spill`.
    spill_max: u64,
    /// The part of it that is of use: less than all while the hot data can't be kept down.
    pub usable_spill: u64,
}

/// The resident memory that the ledger does not explain.
#[derive(Clone, Copy, Debug)]
struct Unlisted {
    latest: u64,
    /// The lowest value in the previous period of [`SETTLING`].
    previous_low: u64,
    /// The lowest value in the current period, which began at `since`.
    current_low: u64,
    since: Instant,
}

impl Unlisted {
    /// Notes a measurement, and returns whether it begins a new period.
    fn update(&mut self, now: Instant, latest: u64) -> bool {
        let is_new_period = self.since + SETTLING <= now;
        if is_new_period {
            self.previous_low = std::mem::replace(&mut self.current_low, latest);
            self.since = now;
        }
        self.latest = latest;
        self.current_low = self.current_low.min(latest);
        is_new_period
    }
}

impl Budget {
    pub const fn limit(&self) -> u64 {
        self.limit
    }

    pub fn set_limit(&mut self, limit: u64) {
        if limit != self.limit {
            self.limit = limit;
            self.ceiling = None;
            self.follow_neighbours();
        }
    }

    pub const fn spill_max(&self) -> u64 {
        self.spill_max
    }

    pub const fn set_spill_max(&mut self, size: u64) {
        self.spill_max = size;
    }

    pub fn set_usable_spill(&mut self, size: u64) {
        if size != self.usable_spill {
            self.usable_spill = size;
            self.follow_neighbours();
        }
    }

    /// Returns the bytes of data that this process can keep in memory beside other programs, or `u64::MAX`.
    pub fn hot_limit(&self) -> u64 {
        if self.limit == 0 { u64::MAX } else { self.left().planned() }
    }

    /// Returns [`Budget::hot_limit`], less what the process has lately needed beyond the plan.
    pub fn hot_room(&self) -> u64 {
        let waste = if self.limit == 0 { 0 } else { self.settled() - self.unlisted_min() };
        self.hot_limit().saturating_sub(waste)
    }

    /// Handles a measurement of the process. The ledger must be current. `counted` is the size of the data as it is
    /// compared with their limit, once this node has caught up. They get no ceiling while spilling makes room.
    pub fn on_resident(&mut self, now: Instant, resident: u64, counted: u64, can_spill: bool) {
        // The incoming data will reuse what is still resident of the keys that they replace.
        let latest = resident.saturating_sub(self.ledger.total() + self.ledger.incoming);
        let first = Unlisted { latest, previous_low: 0, current_low: 0, since: now };
        let is_new_period = self.unlisted.get_or_insert(first).update(now, latest);

        // Compare the process with its limit, as it is now and as it has been for a while.
        let data = self.ledger.final_data();
        let reserve = shares::RESERVE.of(self.limit);
        let at_rest = data + self.settled();
        let fits_now = data + latest + reserve <= self.limit || latest <= self.unlisted_min();
        let fits_at_rest = at_rest + reserve <= self.limit || self.settled() == self.unlisted_min();
        let has_taken_half_of_reserve = at_rest + reserve / 2 > self.limit;

        if fits_now || can_spill {
            self.ceiling = None;
        } else if fits_at_rest {
            // This may be a passing peak, so the ceiling stays as it is.
        } else if has_taken_half_of_reserve && is_new_period {
            // The data must shrink, by one step in each period.
            let lower = counted - shares::CEILING_STEP.of(counted);
            self.ceiling = Some(self.ceiling.map_or(lower, |ceiling| ceiling.min(lower)));
        } else {
            // The data must stop growing.
            self.ceiling.get_or_insert(counted);
        }
        self.follow_neighbours();
    }

    /// Handles the bytes that other programs leave for the process.
    pub fn on_left(&mut self, left: u64) {
        self.neighbours.left = left;
        self.follow_neighbours();
    }

    /// Returns the part of the limit that other programs use. The margin covers up to half of its own size.
    pub fn taken(&self) -> u64 {
        let taken = self.limit.saturating_sub(self.neighbours.left);
        if taken > self.report().margin() / 2 { taken } else { 0 }
    }

    /// Returns the memory of this node as if its limit were what other programs leave.
    fn left(&self) -> MemoryReport {
        let left = MemoryReport::unmeasured(self.limit - self.taken());
        MemoryReport { unlisted: left.unlisted.max(self.lasting()), ..left }
    }

    fn follow_neighbours(&mut self) {
        let left = self.left();
        // The neighbours have peaks too, so the margin stays that of the whole limit.
        let reserve = self.report().margin().max(shares::RESERVE.of(left.limit));
        let size = left.limit.saturating_sub(self.lasting() + reserve).clamp(1, left.planned());
        let size = size.saturating_add(self.usable_spill);
        self.neighbours.set_own((left.limit < self.limit).then_some(size));
    }

    /// Returns the report for the peers and the free bytes, and notes that they have been told.
    pub fn take_report(&mut self) -> (MemoryReport, u64) {
        self.reported_free = self.free();
        self.reported_data_max = self.report().data_max();
        (self.report(), self.reported_free)
    }

    pub fn report(&self) -> MemoryReport {
        let mut ceiling = self.ceiling.unwrap_or(u64::MAX);
        if self.usable_spill < self.spill_max {
            ceiling =
                ceiling.min(MemoryReport::unmeasured(self.limit).planned() + self.usable_spill);
        }
        MemoryReport { limit: self.limit, unlisted: self.settled(), ceiling, spill: self.spill_max }
    }

    /// Whether the free memory or the limit of the data has changed so much that the peers should not wait for the next
    /// regular report.
    pub fn has_news(&self) -> bool {
        self.free().abs_diff(self.reported_free) > shares::NEWS.of(self.room())
            || (self.spill_max > 0
                && self.report().data_max().abs_diff(self.reported_data_max)
                    > shares::SPILL_NEWS.of(self.limit))
    }

    /// Returns the data that fit the smallest member, or 0 if this node has no limit.
    pub fn data_max(&self) -> u64 {
        let of_peers = self.members.reports().map(MemoryReport::data_max);
        if self.limit == 0 { 0 } else { of_peers.fold(self.report().data_max(), u64::min) }
    }

    /// Returns the member that sets [`Budget::data_max`], unless that is this node.
    pub fn smallest_peer(&self) -> Option<NodeId> {
        let (peer, size) = self.members.smallest()?;
        (self.limit > 0 && size < self.report().data_max()).then_some(peer)
    }

    /// Returns the bytes that this node has for everything but the data.
    fn room(&self) -> u64 {
        self.left().room_beside(self.ledger.final_data()).max(shares::ROOM_MIN.of(self.limit))
    }

    /// Like [`Budget::room`], for the member that has least.
    fn smallest_room(&self) -> u64 {
        let hot = self.ledger.final_data();
        let data_of = |peer: MemoryReport| match peer.spill {
            0 => hot + self.ledger.cold,
            _ => hot.min(peer.planned()),
        };
        self.members.reports().map(|it| it.room_beside(data_of(it))).fold(self.room(), u64::min)
    }

    /// Returns the part of the room that the ledger leaves.
    fn unused(&self) -> u64 {
        self.room().saturating_sub(self.ledger.total() - self.ledger.data)
    }

    /// Like [`Budget::unused`], less the memory that has become resident recently. Most of that is free, and about to
    /// be returned to the system, but some may not be.
    pub fn free(&self) -> u64 {
        let latest = self.unlisted.map_or(0, |unlisted| unlisted.latest);
        self.unused().saturating_sub(latest.saturating_sub(self.left().unlisted))
    }

    /// Divides the room. The process must have a limit.
    pub fn shares(&self, demand: Demand) -> Shares {
        let room = self.room();
        let free = self.free();
        let is_short = self.is_short();
        let queue_max =
            shares::QUEUE.of(free).clamp(shares::QUEUE_MIN.of(room), shares::QUEUE_MAX.of(room));

        // Writes wait while snapshots hold more old values than their share, and large writes wait earlier (P3).
        let saved = demand.saved.filter(|_| !planted(Mutant::KeepsEveryOldValue)).unwrap_or(0);
        let saved_max = if is_short { shares::QUEUE_MAX } else { shares::SNAPSHOTS }.of(room);
        let saved_before_large_writes =
            if is_short { saved_max / 2 } else { shares::SNAPSHOTS_BEFORE_LARGE_WRITES.of(room) };

        // A member that lags can get entries from the disk, so they are kept only while nothing else needs the memory.
        let keeps_entries = !is_short && !demand.is_input_waiting;
        let window = shares::WINDOWS.of(free) / demand.followers.max(1);
        let free_for_reads = free.saturating_sub(shares::KEPT_FROM_READS.of(room)) as usize;
        let allowance = Allowance {
            // Every member holds these entries.
            unsettled: queue_max.min(shares::QUEUE_MAX.of(self.smallest_room())),
            kept: if keeps_entries { shares::BUFFERS.of(room) } else { 0 },
            kept_for_snapshot: if is_short {
                queue_max
            } else {
                shares::ENTRIES_AFTER_SNAPSHOT.of(room)
            },
            received: shares::FORWARDED.of(self.unused() + demand.receiving),
            window: window.max(shares::WINDOW_MIN.of(room)),
            read_work_max: demand.small_reply_max.map(|least| least.max(free_for_reads)),
            copies_max: self.copies_max() as usize,
            holds_writes: saved > saved_max,
            holds_attempts: self.ledger.replies + demand.unsent_replies > queue_max,
        };

        // Every member stores the changes of a request, so the smallest room limits its work.
        let work_min = WORK_MIN.min(shares::ROOM_MIN.of(self.limit));
        let work_max = free.min(self.smallest_room()).max(work_min);
        Shares {
            allowance,
            work_max: Some(work_max as usize),
            outbox_max: Some(shares::BUFFERS.of(room) as usize),
            holds_large_writes: saved > saved_before_large_writes,
        }
    }

    /// Returns the most that the copies of an admitted request may take (P2): what the ledger leaves of the room and of
    /// half of the margin. Memory that has become resident recently does not count, because the copies will reuse it.
    fn copies_max(&self) -> u64 {
        let of_margin = self.report().margin() / 2;
        let buffers = self.ledger.total() - self.ledger.data;
        (self.room() + of_margin).saturating_sub(buffers).min(self.smallest_room() + of_margin)
    }

    /// Returns the bytes that the requests in progress may still need, besides those that they hold.
    const fn set_aside_for_requests(&self) -> u64 {
        cost_of_request(self.ledger.requests) - self.ledger.requests
    }

    /// Returns the memory for large requests, in a cluster with this many members. `evictable` is the bytes of data
    /// that may make way for one.
    pub fn input_room(&self, members: usize, evictable: u64) -> InputRoom {
        // A peer can't refuse a write that this node admits.
        let unclaimed = self.members.free().fold(self.free(), u64::min);
        let available = unclaimed.saturating_sub(self.set_aside_for_requests());
        // All members admit requests into the same memory, so each takes only its share beyond the oldest one.
        let kept_for_oldest = (available - available / (members as u64 + 1))
            .max(shares::OLDEST_REQUEST.of(self.room()));
        InputRoom { available, kept_for_oldest, cost_max: self.smallest_room() + evictable }
    }

    /// Returns what eviction must free for a write that needs `cost` bytes. With a cost of 0, that is what the process
    /// has taken beyond half of its margin.
    pub fn lack(&self, cost: u64) -> Lack {
        let (Ledger { data, clients, .. }, margin) = (self.ledger, self.report().margin());
        let used = data + self.unlisted.map_or(0, |it| it.latest).max(self.settled());
        if cost == 0 {
            return Lack { measured: (used + margin / 2).saturating_sub(self.limit), reported: 0 };
        }
        let wanted = cost + clients.min(self.client_share() as u64);
        let here = (used + margin + wanted).saturating_sub(self.limit);
        // What this node holds for the work in progress, the peers are likely to hold too.
        let at_peers = self.members.free().min().map(|free| free + (self.ledger.total() - data));
        Lack {
            measured: here.max(wanted.saturating_sub(self.smallest_room())),
            reported: at_peers.map_or(0, |free| cost.saturating_sub(free)),
        }
    }

    /// Returns the bytes that the clients may hold even if memory is short.
    pub fn client_share(&self) -> usize {
        shares::BUFFERS.of(self.room()) as usize
    }

    /// Returns the bytes that are read from all clients together without an admission. One read may become one batch,
    /// which the leader receives and every member logs, so the smallest member decides (P1).
    pub fn small_input_room(&self) -> usize {
        shares::BUFFERS.of(self.smallest_room()) as usize
    }

    pub fn read_min(&self) -> usize {
        READ_MIN.min(shares::READ_MIN.of(self.limit)) as usize
    }

    /// Whether the clients must give up the buffers that they keep for reuse.
    pub fn wants_spare_buffers(&self) -> bool {
        self.free() < shares::TIGHT.of(self.room())
            && self.ledger.clients > self.client_share() as u64
    }

    pub fn wants_readers_closed(&self) -> bool {
        self.is_short() && self.ledger.clients > self.client_share() as u64
    }

    /// Whether the buffers have used up the room and reach into the margin, or the process has taken half of that.
    pub fn is_overdrawn(&self) -> bool {
        let (total, margin) = (self.ledger.total(), self.report().margin());
        let resident = total + self.ledger.incoming + self.unlisted.map_or(0, |it| it.latest);
        total - self.ledger.data > self.room() + margin / 4 || resident + margin / 2 > self.limit
    }

    /// Whether so much is free that the next measurement comes in time to notice a shortage.
    pub fn is_ample(&self) -> bool {
        self.unlisted.is_some() && self.free() > shares::AMPLE.of(self.limit)
    }

    pub fn is_short(&self) -> bool {
        self.free() < shares::SHORT.of(self.room())
    }

    fn settled(&self) -> u64 {
        self.lasting().max(self.unlisted_min())
    }

    /// Returns the unlisted memory that has lasted for [`SETTLING`].
    fn lasting(&self) -> u64 {
        self.unlisted.map_or(0, |unlisted| unlisted.previous_low.min(unlisted.current_low))
    }

    fn unlisted_min(&self) -> u64 {
        MemoryReport::unmeasured(self.limit).unlisted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::members::Votes;

    const MIB: u64 = 1 << 20;

    fn budget(limit: u64, data: u64) -> Budget {
        let ledger = Ledger { data: data * MIB, ..Ledger::default() };
        Budget { limit: limit * MIB, ledger, ..Budget::default() }
    }

    /// Reports `resident` MiB twice a second, for these seconds.
    fn measure(budget: &mut Budget, seconds: std::ops::Range<u64>, resident: u64) {
        for half in 2 * seconds.start..2 * seconds.end {
            let now = Instant::from_micros(half * 500_000);
            budget.on_resident(now, resident * MIB, budget.ledger.final_data(), false);
        }
    }

    #[test]
    fn the_data_get_most_of_the_limit() {
        let shares = [64, 512, 1024, 5120].map(|mib| budget(mib, 0).data_max() / MIB);
        assert_eq!(shares, [37, 378, 848, 4432]);
    }

    #[test]
    fn a_member_that_catches_up_keeps_room_for_the_data_and_does_not_limit_them() {
        let (full, loading) = (&mut budget(128, 70), &mut budget(128, 5));
        loading.ledger.incoming = 65 * MIB;
        measure(full, 0..10, 105);
        measure(loading, 0..10, 105);
        assert_eq!((loading.room(), loading.report()), (7 * MIB, full.report()));
    }

    #[test]
    fn buffers_that_fit_the_room_are_too_many_if_the_process_takes_more_than_planned() {
        let is_overdrawn = |resident| {
            let budget = &mut budget(128, 59);
            budget.ledger.clients = 20 * MIB;
            measure(budget, 0..1, resident);
            budget.is_overdrawn()
        };
        assert_eq!([120, 121].map(is_overdrawn), [false, true]);
    }

    #[test]
    fn a_passing_peak_leaves_less_free_but_does_not_limit_the_data() {
        let budget = &mut budget(1024, 600);
        measure(budget, 0..10, 630);
        let (report, free) = (budget.report(), budget.free());
        measure(budget, 10..11, 980);
        assert_eq!((budget.report(), free / MIB, budget.free() / MIB), (report, 312, 0));
    }

    #[test]
    fn lasting_waste_stops_the_growth_of_the_data_and_deletions_make_room() {
        let budget = &mut budget(1024, 600);
        measure(budget, 0..10, 920);
        assert_eq!(budget.data_max(), 600 * MIB);
        budget.ledger.data = 500 * MIB;
        measure(budget, 10..60, 920);
        assert_eq!(budget.data_max(), 600 * MIB, "although no page was freed");
        measure(budget, 60..70, 980);
        assert!((480 * MIB..500 * MIB).contains(&budget.data_max()));
        measure(budget, 70..71, 700);
        assert_eq!(budget.data_max(), 848 * MIB);
    }

    #[test]
    fn the_smallest_member_counts_while_it_is_one() {
        let (mut large, small) = (budget(4096, 100), budget(512, 100));
        large.members.on_reported(NodeId(1), small.report(), 7);
        assert_eq!(large.input_room(2, 0).available, 7);
        assert_eq!((large.data_max(), large.smallest_room()), (small.data_max(), small.room()));
        large.members.on_reported(NodeId(1), MemoryReport { ceiling: 5, ..small.report() }, 7);
        assert_eq!(large.data_max(), 5);
        large.members.follow_peers(|_| true, Votes::default());
        assert_eq!(large.data_max(), small.data_max(), "its limit counts while it is down");
        large.members.follow_peers(|_| false, Votes::default());
        assert_eq!(large.data_max(), 3536 * MIB);
    }

    #[test]
    fn other_programs_take_room_and_stop_the_growth_but_leave_the_limit_of_the_data() {
        let beside = |others: u64, resident| {
            let budget = &mut budget(1024, 200);
            budget.on_left((1024 - others) * MIB);
            measure(budget, 0..10, resident);
            assert_eq!(budget.data_max(), 848 * MIB);
            (budget.neighbours.growth_max().map(|size| size / MIB), budget.room() / MIB)
        };
        assert_eq!(beside(32, 220), (None, 712));
        assert_eq!(beside(512, 220), (Some(378), 200));
        assert_eq!(beside(512, 400), (Some(248), 48), "its own waste counts too");
        assert_eq!(beside(1024, 220), (Some(0), 16));
    }

    /// Returns a budget with a room of 640 MiB, of which the clients hold `clients` MiB.
    fn with_clients(clients: u64) -> Budget {
        let mut budget = budget(1024, 272);
        budget.ledger.clients = clients * MIB;
        assert_eq!(budget.room(), 640 * MIB);
        budget
    }

    #[test]
    fn the_shares_shrink_with_the_free_memory_down_to_their_minimum() {
        let in_mib = |clients| {
            let Shares { allowance: it, work_max, .. } =
                with_clients(clients).shares(Demand::default());
            let work_max = work_max.expect("there is a limit") as u64;
            [it.unsettled, it.kept, it.kept_for_snapshot, it.received, work_max].map(|it| it / MIB)
        };
        assert_eq!(in_mib(0), [40, 80, 160, 213, 640]);
        assert_eq!(in_mib(512), [16, 80, 160, 42, 128]);
        assert_eq!(in_mib(520), [15, 0, 15, 40, 120], "memory is short");
        assert_eq!(in_mib(700), [5, 0, 5, 0, 4]);
    }

    #[test]
    fn snapshots_hold_writes_and_unsent_replies_hold_attempts() {
        let holds_writes = |clients, saved| {
            with_clients(clients)
                .shares(Demand { saved, ..Demand::default() })
                .allowance
                .holds_writes
        };
        assert!(!holds_writes(0, Some(213 * MIB)) && holds_writes(0, Some(214 * MIB)));
        assert!(!holds_writes(520, Some(40 * MIB)) && holds_writes(520, Some(41 * MIB)));

        let mut budget = with_clients(0);
        budget.ledger.replies = 30 * MIB;
        let holds_attempts = |unsent_replies| {
            budget.shares(Demand { unsent_replies, ..Demand::default() }).allowance.holds_attempts
        };
        assert!(!holds_attempts(10 * MIB) && holds_attempts(10 * MIB + 1));
    }

    #[test]
    fn a_large_request_gets_what_admitted_requests_and_kept_entries_leave() {
        let mut budget = with_clients(0);
        budget.ledger.requests = 40 * MIB;
        let InputRoom { available, kept_for_oldest, cost_max } = budget.input_room(3, 0);
        assert_eq!([available, kept_for_oldest, cost_max].map(|it| it / MIB), [460, 345, 640]);
        let waiting = Demand { is_input_waiting: true, ..Demand::default() };
        assert_eq!(budget.shares(waiting).allowance.kept, 0);
    }

    #[test]
    fn an_admitted_request_may_take_freed_pages_and_half_of_the_margin() {
        let work_mib = |size_mib: u64, clients_mib: u64| {
            let budget = &mut budget(128, 65);
            budget.ledger.clients = clients_mib * MIB;
            measure(budget, 0..1, 108 + clients_mib);
            let Shares { allowance, work_max, .. } = budget.shares(Demand::default());
            let free = work_max.expect("there is a limit");
            allowance.work_max_for((size_mib * MIB) as usize, free) as u64 / MIB
        };
        assert_eq!([0, 4, 20].map(|size| work_mib(size, 0)), [4, 14, 23]);
        assert_eq!(work_mib(4, 20), 3, "what the ledger holds is not available");
    }

    #[test]
    fn clients_lose_their_spare_buffers_before_their_connections() {
        let wants = |budget: Budget| (budget.wants_spare_buffers(), budget.wants_readers_closed());
        let steps = [320, 321, 513].map(with_clients).map(wants);
        assert_eq!(steps, [(false, false), (true, false), (true, true)]);
        let mut budget = with_clients(80);
        budget.ledger.replication = 560 * MIB;
        assert_eq!(wants(budget), (false, false), "the clients are within their share");
    }
}
