//! Removes tombstones and expired values of databases 1 and 2 (`docs/protocol.md#gc-watermark`).
//!
//! With each heartbeat this node sends a peer its [watermark](super::watermark), its row of marks (how far it has
//! applied each member's versions), and the clock reading up to which it will assign no more versions. By then the peer
//! has applied everything before that frame: the stream is sent first, and a repair pass has covered anything older.
//!
//! The memory of an expired value is freed once it has expired by the slowest clock that is known to be right. Its
//! version and expiry time remain. They count as a tombstone once the value has expired by every clock that may be
//! right, because until then a member may still return the value.
//!
//! Each rise of the watermark is logged, so it is raised only if something can then be removed, and not too often. An
//! incremental sweep then removes what it covers.

use crate::{
    ctx::{Ctx, Exchange},
    peers::hangup::Hangup,
    replica::{
        self, Refused, Replica, SWEPT,
        unmerged::Unmerged,
        watermark::{Effect, Mark, PeerWatermark, Watermark},
    },
    wire,
};
use base::{
    probe::{
        Hook, Mutant,
        claims::{Word, must, say, taken_out},
        planted, reached,
    },
    record::{Db, NodeId, Record, Version},
    time::{Instant, Millis},
};
use cluster::Cluster;
use data::store::{Found, PageCursor, Search, Store};
use std::hash::{Hash, Hasher};

/// Maximum number of records that one slice of a sweep visits. This many take some tens of microseconds.
const LOOKED_AT_PER_SLICE: usize = 1024;
/// Minimum number of heartbeats between two rises of the watermark, because each rise is followed by a sweep.
const HEARTBEATS: u64 = 2;
/// The interval between checks for expired values, while any value has an expiry. It is longer after a slow sweep, so
/// that sweeps take at most a tenth of the time.
const LOOK: Millis = Millis(100);

/// The sweep in progress, and when the next may begin.
#[derive(Clone, Debug, Default)]
pub(crate) struct Removal {
    at: Option<SweepPosition>,
    /// Whether another sweep must follow, because the current one started too early to find everything.
    again: bool,
    began: Instant,
    /// How long the last sweep took.
    took: Millis,
    /// When the watermark may be raised again.
    next: Instant,
    /// When to look for expired values.
    look_at: Option<Instant>,
    /// The clock reading to which the watermark could be raised.
    reach: u64,
    removed: Removed,

    pub(crate) unmerged: Unmerged,
}

/// Numbers of records removed in this incarnation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Removed {
    pub(crate) tombstones: u64,
    pub(crate) expired: u64,
}

/// Where the sweep continues: index into [`SWEPT`], slot, and cursor within the slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct SweepPosition {
    db: usize,
    slot: u32,
    cursor: PageCursor,
}

/// Nothing is hashed, because the exhaustive search (`sim/explore`) has nothing to sweep.
impl Hash for Removal {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

impl Removal {
    pub(crate) const fn is_under_way(&self) -> bool {
        self.at.is_some()
    }

    /// Returns the clock reading to which the watermark could be raised.
    pub(crate) const fn reach(&self) -> u64 {
        self.reach
    }
    pub(crate) const fn removed(&self) -> Removed {
        self.removed
    }

    pub(crate) const fn next_timer(&self) -> Option<Instant> {
        self.look_at
    }

    pub(super) fn begin(&mut self) {
        self.again = self.at.is_some();
        self.at.get_or_insert_default();
    }
    fn end(&mut self, now: Instant) {
        self.took = now.since(self.began);
        self.at = std::mem::take(&mut self.again).then(SweepPosition::default);
    }

    /// Handles a peer's watermark and marks. The frame may also announce the start of a repair pass.
    pub(crate) fn on_watermark(
        &mut self,
        ctx: &mut Exchange<'_>,
        from: NodeId,
        watermark: &wire::Watermark<'_>,
        takes_old_table: bool,
    ) -> Result<(), Hangup> {
        let wire::Watermark { begins, sound, clock, promised, hlc, incarnations, row } = *watermark;
        let incarnations: Option<Vec<u64>> = wire::incarnations(incarnations).collect();
        let row: Option<Vec<(u64, u64)>> = wire::marks(row).collect();
        let (Some(incarnations), Some(row)) = (incarnations, row) else {
            return Err(Hangup::Unexpected);
        };
        if !replica::is_possible(clock.max(hlc).max(promised)) {
            return Err(Hangup::Refused(Refused::Ahead));
        }
        let received =
            PeerWatermark { begins, sound, clock, watermark: Watermark { hlc, incarnations } };
        let peer = ctx.peers.get_mut(from).ok_or(Hangup::Unexpected)?;
        if begins {
            say(Word::RepairPassBegun(from.0));
            ctx.replica.horizon.on_pass_begun(from);
            peer.stream.on_pass_begun(takes_old_table);
        }
        let (incarnation, epoch) = (peer.stream.cursor.incarnation, peer.stream.epoch);
        match ctx.replica.watermarks.on_received(from, received) {
            Effect::Donor => {
                reached(Hook::WatermarkDonorFound);
                peer.stream.repair.need_anew();
                peer.stream.repair_at = ctx.now.mono;
            }
            Effect::Higher => {
                ctx.replica.log_watermark();
                self.begin();
            }
            Effect::None => {}
        }
        // Marks are valid only within one configuration (M10).
        if epoch != ctx.members.map().epoch {
            return Ok(());
        }
        if !row.is_empty() {
            let marks =
                row.into_iter().map(|(incarnation, hlc)| Mark { incarnation, hlc }).collect();
            ctx.replica.watermarks.on_row(from, incarnation, marks);
        }
        if promised > 0 {
            let wait = ctx.replica.group_commit.wait_for_all();
            ctx.replica.watermarks.on_mark(from, Mark { incarnation, hlc: promised }, wait);
        }
        Ok(())
    }

    /// Once all members have completed a repair pass towards this node, starts new passes towards them to pass on what
    /// it has received. This node can then promise to assign no more versions up to its clock.
    #[inline]
    pub(crate) fn maybe_whole(&mut self, ctx: &mut Ctx<'_>) {
        if ctx.replica.horizon.is_behind() {
            return;
        }
        let Some(joined) = ctx.replica.watermarks.poll_whole() else { return };
        if let Some(clock) = joined {
            reached(Hook::WatermarkTaken);
            ctx.replica.raise_clock(clock);
            ctx.replica.log_watermark();
        }
        self.begin();
        for peer in ctx.peers.iter_mut() {
            peer.stream.restart_repair(ctx.now);
        }
    }

    /// Starts a sweep if the watermark or the horizon already covers removable records. The node may have stopped after
    /// raising the watermark but before finishing the sweep. While a member is unreachable the watermark does not rise,
    /// so no other sweep would follow.
    pub(crate) fn sweep_leftovers(&mut self, replica: &mut Replica) {
        let watermark = replica.watermarks.watermark().hlc;
        let Replica { store, horizon, .. } = replica;
        let mut due = |db: Db| store.has_dead_until(db, watermark.max(horizon.of(db)));
        if SWEPT.into_iter().any(&mut due) {
            self.begin();
        }
    }

    /// Updates this node's own mark, and raises the watermark if something can then be removed.
    pub(crate) fn look_at_watermark(&mut self, ctx: &mut Exchange<'_>, cluster: &Cluster) {
        if ctx.replica.watermarks.is_whole() {
            let (incarnation, hlc) = (ctx.replica.incarnation(), ctx.replica.promise());
            let wait = ctx.replica.group_commit.wait_for_all();
            ctx.replica.watermarks.on_mark(ctx.members.me(), Mark { incarnation, hlc }, wait);
        }
        let reach = watermark_reach(ctx.replica, cluster);
        self.reach = reach.hlc;
        let higher = reach.hlc > ctx.replica.watermarks.watermark().hlc;
        // A node without peers does not wait, because it has no heartbeat that would call this function again.
        let must_wait = ctx.now.mono < self.next && ctx.members.len() > 1;
        if !higher || must_wait || ctx.replica.horizon.is_behind() {
            return;
        }
        let mut due = |db: Db| ctx.replica.store.has_dead_until(db, reach.hlc);
        if SWEPT.into_iter().any(&mut due) && ctx.replica.watermarks.raise(reach) {
            reached(Hook::WatermarkRaised);
            let incarnations = || ctx.replica.watermarks.reported_incarnations();
            must(
                || {
                    incarnations()
                        .all(|(member, incarnation)| !cluster.has_known_loss(member, incarnation))
                },
                "no watermark depends on what an incarnation that is over had applied",
            );
            ctx.replica.log_watermark();
            self.begin();
            self.next = ctx.now.mono + Millis(HEARTBEATS * ctx.setup.timing.heartbeat.0);
        }
    }

    /// Raises the watermark as far as possible, whether or not anything can then be removed.
    pub(super) fn raise_watermark(&mut self, replica: &mut Replica, cluster: &Cluster) {
        if replica.watermarks.raise(watermark_reach(replica, cluster)) {
            replica.log_watermark();
            self.begin();
        }
    }

    /// Sets the timer for expired values, if some values expire.
    pub(crate) fn expect_expiry(&mut self, now: Instant, store: &Store) {
        let some = SWEPT.into_iter().any(|db| store.has_ends(db));
        if some && self.look_at.is_none() {
            let pause = Millis(LOOK.0.max(self.took.0 * 9));
            self.look_at = Some(now + pause);
        }
    }

    /// Begins a sweep if a value has expired.
    pub(crate) fn look_for_expired(&mut self, ctx: &mut Exchange<'_>, cluster: &Cluster) {
        if self.look_at.is_none_or(|at| at > ctx.now.mono) {
            return;
        }
        self.look_at = None;
        self.expect_expiry(ctx.now.mono, &ctx.replica.store);
        let (over_ms, store) = (over_ms(ctx), &ctx.replica.store);
        let over =
            SWEPT.into_iter().any(|db| store.has_ends(db) && store.earliest_end(db) <= over_ms);
        if over && !self.is_under_way() {
            self.begin();
        }
        if ctx.members.len() == 1 {
            // In a larger cluster this happens with each heartbeat.
            self.look_at_watermark(ctx, cluster);
        }
    }

    /// Runs one slice of the sweep.
    pub(crate) fn sweep(&mut self, ctx: &mut Exchange<'_>) {
        let (watermark, over_ms) = (ctx.replica.watermarks.watermark().clone(), over_ms(ctx));
        let kept_ms = if planted(Mutant::ExpiredAtOnce) { 0 } else { ctx.setup.timing.skew_max.0 };
        let (mut budget, mut found) = (LOOKED_AT_PER_SLICE, Vec::new());
        while budget > 0
            && let Some(SweepPosition { db: position, slot, cursor }) = self.at
        {
            let Some(db) = SWEPT.get(position).copied() else {
                self.end(ctx.now.mono);
                break;
            };
            if (position, slot) == (0, 0) && cursor == PageCursor::default() {
                self.began = ctx.now.mono;
            }
            let horizon = ctx.replica.horizon.of(db);
            let search = Search { db, hlc: watermark.hlc.max(horizon), over_ms, kept_ms };
            let store = &mut ctx.replica.store;
            let begun = cursor != PageCursor::default();
            let next = store.next_with_dead(&search, slot);
            let Some(slot) = Some(slot).filter(|_| begun).or(next) else {
                self.at = Some(SweepPosition { db: position + 1, ..SweepPosition::default() });
                continue;
            };
            let due = |record: &Record<'_>| {
                watermark.covers(record.version) || record.version.hlc() <= horizon
            };
            let next = store.find_dead(&search, (slot, cursor), &mut budget, due, &mut found);
            self.at = Some(match next {
                Some(cursor) => SweepPosition { db: position, slot, cursor },
                None => {
                    SweepPosition { db: position, slot: slot + 1, cursor: PageCursor::default() }
                }
            });
            for Found { key, version, goes } in found.drain(..) {
                if goes {
                    self.remove_dead(ctx.replica, db, &key, version);
                } else {
                    reached(Hook::ExpiredDropped);
                    ctx.replica.store.drop_value(db, &key, version);
                }
            }
        }
    }

    fn remove_dead(&mut self, replica: &mut Replica, db: Db, key: &[u8], version: Version) {
        taken_out(db.number(), key, version.to_bits());
        let held = replica.store.get(db, key);
        let removed = &mut self.removed;
        if held.is_some_and(|record| record.expires_at_ms.is_some()) {
            reached(Hook::ExpiredRemoved);
            removed.expired += 1;
        } else {
            reached(Hook::TombstoneRemoved);
            removed.tombstones += 1;
        }
        replica.remove(db, key, version);
    }
}

fn watermark_reach(replica: &Replica, cluster: &Cluster) -> Watermark {
    replica.watermarks.reach(|member, incarnation| cluster.has_known_loss(member, incarnation))
}

/// Returns the time of the slowest clock that is known to be right, in Unix milliseconds. A value that expires by then
/// has expired by all such clocks.
fn over_ms(ctx: &Exchange<'_>) -> u64 {
    ctx.peers.clock.slowest_ms(ctx.now.mono).unwrap_or(0)
}
