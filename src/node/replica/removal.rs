//! Removes tombstones and expired values of databases 1 and 2 (`docs/protocol.md#gc-watermark`).
//!
//! With each heartbeat a peer is told this node's [watermark](super::watermark), its row
//! of marks, and up to where it will assign no more versions. The peer has applied everything before
//! that frame: the stream comes first, and a repair pass has shown what is older.
//!
//! An expired value gives back its memory when it has expired by the slowest clock that is known to be
//! right. Its version and expiry remain, and count as a tombstone once it has expired by every clock that
//! may be right, for until then a member may still show the value.
//!
//! The watermark is raised only if something can then be removed, and not too often, for each time it is
//! logged. A sweep in slices removes what it covers.

use crate::peers::OldTableShown;
use crate::{
    LinkId, Node,
    links::Side,
    peers::{Cursor, inbound::Hangup},
    replica::{
        self, Refused,
        rounds::Rounds,
        unmerged::Unmerged,
        watermark::{Mark, News, Told, Watermark},
    },
    wire::{self, Frame},
};
use base::{
    probe::{
        Hook, Mutant,
        claims::{Word, must, say, taken_out},
        planted, reached,
    },
    record::{Db, NodeId, Record, Version},
    time::{Earliest, Instant, Millis, Now},
};
use data::store::{Found, PageCursor, Search};
use std::hash::{Hash, Hasher};

/// The strong databases have no tombstones.
pub(super) const SWEPT: [Db; 3] = [Db::QUORUM, Db::EVENTUAL, Db::USERS];
/// Records that one slice looks at. They take some tens of microseconds.
const LOOKED_AT_PER_SLICE: usize = 1024;
/// The watermark is raised at most once in so many heartbeats, for each time a sweep follows.
const HEARTBEATS: u64 = 2;
/// How often expired values are looked for, if some values expire. If a sweep takes long, it is less
/// often, so that sweeps take a tenth of the time at most.
const LOOK: Millis = Millis(100);

/// The sweep in progress, and when the next may begin.
#[derive(Clone, Debug, Default)]
pub(crate) struct Removal {
    at: Option<Place>,
    /// Another sweep must follow, for this one began too early to find everything.
    again: bool,
    began: Instant,
    /// How long the last sweep took.
    took: Millis,
    /// When the watermark may be raised again.
    next: Instant,
    /// When to look for expired values.
    look_at: Option<Instant>,
    /// How high the watermark could be.
    reach: u64,
    removed: Removed,
    pub(crate) rounds: Rounds,
    pub(crate) unmerged: Unmerged,
}

/// How many records were removed in this incarnation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Removed {
    pub(crate) tombstones: u64,
    pub(crate) expired: u64,
}

/// Where the sweep continues: position in [`SWEPT`], slot, and place in the slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Place {
    db: usize,
    slot: u32,
    cursor: PageCursor,
}

/// The explorer has nothing to sweep.
impl Hash for Removal {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

impl Removal {
    pub(crate) const fn is_under_way(&self) -> bool {
        self.at.is_some()
    }

    /// How high the watermark could be.
    pub(crate) const fn reach(&self) -> u64 {
        self.reach
    }
    pub(crate) const fn removed(&self) -> Removed {
        self.removed
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        Earliest::of(self.look_at, self.rounds.due_at)
    }

    pub(super) fn begin(&mut self) {
        self.again = self.at.is_some();
        self.at.get_or_insert_default();
    }
    fn end(&mut self, now: Instant) {
        self.took = now.since(self.began);
        self.at = std::mem::take(&mut self.again).then(Place::default);
    }
}

impl Node {
    /// A member has restarted: what its earlier incarnation had or has shown counts no more, and nothing
    /// more is taken from that.
    pub(crate) fn on_restarted(&mut self, from: NodeId, incarnation: u64) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        (peer.has_full_pass, peer.old_table) = (false, OldTableShown::No);
        peer.cursor = Cursor { incarnation, generation: 0, pos: 0 };
        self.replica.watermarks.on_incarnation(from, incarnation);
        self.distrust_donor(from);
    }

    /// A peer's welcome shows its incarnation. If that is new, the link that its earlier incarnation has
    /// dialed may still have frames, and is closed.
    pub(crate) fn on_welcomed_anew(&mut self, now: Now, from: NodeId, incarnation: u64) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        if incarnation <= peer.cursor.incarnation {
            return;
        }
        let outdated = peer.inbound.take();
        peer.forget_acks();
        self.on_restarted(from, incarnation);
        if let Some(outdated) = outdated {
            self.on_inbound_gone(now, from);
            self.drop_link(outdated);
        }
    }

    /// Sends a peer watermark and marks if they have changed, or if a repair pass begins.
    pub(crate) fn tell_watermark(&mut self, id: NodeId, link: LinkId, begins: bool) {
        let (Some(peer), Some(open)) = (self.peers.get_mut(id), self.links.peer_mut(link)) else {
            return;
        };
        if !matches!(open.side, Side::Dialed { live: true, .. }) {
            return;
        }
        let watermarks = &self.replica.watermarks;
        let promises = watermarks.is_whole() && peer.is_caught_up() && !peer.outbox.has_unsent();
        let promised = if promises { self.replica.promise() } else { 0 };
        let (hlc, incarnations) = self.replica.watermark_told();
        let mut row = Vec::with_capacity(incarnations.len() * 2);
        let watermarks = &self.replica.watermarks;
        // A node that is behind lacks deletions, so nothing may rest on what it has.
        let is_behind = self.replica.horizon.is_behind();
        for mark in watermarks.row().iter().filter(|_| !is_behind) {
            wire::push_mark(&mut row, mark.incarnation, mark.hlc);
        }
        let clock = if begins { self.replica.clock() } else { 0 };
        let (incarnations, row) = (&incarnations[..], &row[..]);
        let mut bytes = Vec::with_capacity(64 + incarnations.len() + row.len());
        let sound = watermarks.is_sound() && !is_behind;
        let told = wire::Watermark { begins, sound, clock, promised, hlc, incarnations, row };
        Frame::Watermark(told).encode(&mut bytes);
        if begins || peer.watermark_told.0 != bytes {
            open.out.extend(&bytes);
            self.links.mark_dirty(link);
            peer.watermark_told.0 = bytes;
        }
    }

    /// A peer tells its watermark and marks.
    pub(crate) fn on_watermark(
        &mut self,
        now: Now,
        from: NodeId,
        watermark: &wire::Watermark<'_>,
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
        let told = Told { begins, sound, clock, watermark: Watermark { hlc, incarnations } };
        if begins {
            say(Word::RepairPassBegun(from.0));
            self.on_pass_begun(from);
            self.on_old_table_begun(from);
        }
        let Some(peer) = self.peers.get_mut(from) else { return Err(Hangup::Unexpected) };
        let (incarnation, epoch) = (peer.cursor.incarnation, peer.epoch);
        match self.replica.watermarks.on_told(from, told) {
            News::Donor => {
                reached(Hook::WatermarkDonorFound);
                peer.repair.need_anew();
                peer.repair_at = now.mono;
            }
            News::Higher => {
                self.replica.log_watermark();
                self.removal.begin();
            }
            News::None => {}
        }
        // Marks are about the members of one map (M10).
        if epoch != self.members.map().epoch {
            return Ok(());
        }
        if !row.is_empty() {
            let marks =
                row.into_iter().map(|(incarnation, hlc)| Mark { incarnation, hlc }).collect();
            self.replica.watermarks.on_row(from, incarnation, marks);
        }
        if promised > 0 {
            let wait = self.replica.group_commit.wait_for_all();
            self.replica.watermarks.on_mark(from, Mark { incarnation, hlc: promised }, wait);
        }
        Ok(())
    }

    /// This node's repair pass towards a peer is over.
    pub(crate) fn on_repair_pass_complete(&mut self, now: Now, to: NodeId) {
        tracing::debug!(peer = %self.members.name(to), "repair pass complete");
        self.replica.watermarks.on_cleaned(to);
        self.on_cleaned_by(now, to);
    }

    /// When all members have shown what they hold, this node shows them what it has got that way. Then it
    /// can promise to assign no more versions up to its clock.
    pub(crate) fn maybe_whole(&mut self, now: Now) {
        if self.replica.horizon.is_behind() {
            return;
        }
        let Some(joined) = self.replica.watermarks.poll_whole() else { return };
        if let Some(clock) = joined {
            reached(Hook::WatermarkTaken);
            self.replica.raise_clock(clock);
            self.replica.log_watermark();
        }
        self.removal.begin();
        for peer in self.peers.iter_mut() {
            peer.show_anew(now);
        }
    }

    /// The node may have stopped after it had raised the watermark and before the sweep was complete. While
    /// a member is away the watermark does not rise, so no other sweep would follow.
    pub(crate) fn sweep_leftovers(&mut self) {
        let watermark = self.replica.watermarks.watermark().hlc;
        let replica::Replica { store, horizon, .. } = &mut self.replica;
        let mut due = |db: Db| store.has_dead_until(db, watermark.max(horizon.of(db)));
        if SWEPT.into_iter().any(&mut due) {
            self.removal.begin();
        }
    }

    /// Updates this node's own mark, and raises the watermark if something can then be removed.
    pub(crate) fn look_at_watermark(&mut self, now: Now) {
        if self.replica.watermarks.is_whole() {
            let (incarnation, hlc) = (self.replica.incarnation(), self.replica.promise());
            let wait = self.replica.group_commit.wait_for_all();
            self.replica.watermarks.on_mark(self.members.me(), Mark { incarnation, hlc }, wait);
        }
        let reach = self.watermark_reach();
        self.removal.reach = reach.hlc;
        let higher = reach.hlc > self.replica.watermarks.watermark().hlc;
        // A node without peers has no heartbeat that would bring it here again.
        let must_wait = now.mono < self.removal.next && self.members.len() > 1;
        if !higher || must_wait || self.replica.horizon.is_behind() {
            return;
        }
        let mut due = |db: Db| self.replica.store.has_dead_until(db, reach.hlc);
        if SWEPT.into_iter().any(&mut due) && self.replica.watermarks.raise(reach) {
            reached(Hook::WatermarkRaised);
            let incarnations = || self.replica.watermarks.incarnations_told();
            must(
                || {
                    incarnations().all(|(member, incarnation)| {
                        !self.voting.recovery.has_known_loss(member, incarnation)
                    })
                },
                "no watermark depends on what an incarnation that is over had applied",
            );
            self.replica.log_watermark();
            self.removal.begin();
            self.removal.next = now.mono + Millis(HEARTBEATS * self.setup.timing.heartbeat.0);
        }
    }

    fn watermark_reach(&self) -> Watermark {
        let is_over =
            |member, incarnation| self.voting.recovery.has_known_loss(member, incarnation);
        self.replica.watermarks.reach(is_over)
    }

    /// Raises the watermark as far as possible, whether or not anything can then be removed.
    pub(super) fn raise_watermark(&mut self) {
        if self.replica.watermarks.raise(self.watermark_reach()) {
            self.replica.log_watermark();
            self.removal.begin();
        }
    }

    /// Sets the timer for expired values, if some values expire.
    pub(crate) fn expect_expiry(&mut self, now: Now) {
        let store = &self.replica.store;
        let some = SWEPT.into_iter().any(|db| store.has_ends(db));
        if some && self.removal.look_at.is_none() {
            let pause = Millis(LOOK.0.max(self.removal.took.0 * 9));
            self.removal.look_at = Some(now.mono + pause);
        }
    }

    /// Begins a sweep if a value has expired.
    pub(crate) fn look_for_expired(&mut self, now: Now) {
        if self.removal.look_at.is_none_or(|at| at > now.mono) {
            return;
        }
        self.removal.look_at = None;
        self.expect_expiry(now);
        let (over_ms, store) = (self.over_ms(now), &self.replica.store);
        let over =
            SWEPT.into_iter().any(|db| store.has_ends(db) && store.earliest_end(db) <= over_ms);
        if over && !self.removal.is_under_way() {
            self.removal.begin();
        }
        if self.members.len() == 1 {
            // Other nodes do this with their heartbeats.
            self.look_at_watermark(now);
        }
    }

    /// What expires up to this time has expired by every clock that is known to be right.
    fn over_ms(&self, now: Now) -> u64 {
        self.peers.clock.slowest_ms(now.mono).unwrap_or(0)
    }

    /// Whether a sweep can continue now.
    pub(crate) fn can_sweep(&self) -> bool {
        self.removal.is_under_way() && !self.is_log_full()
    }

    /// Does a slice of the sweep.
    pub(crate) fn sweep(&mut self, now: Now) {
        if !self.can_sweep() {
            return;
        }
        let (watermark, over_ms) = (self.replica.watermarks.watermark().clone(), self.over_ms(now));
        let kept_ms = if planted(Mutant::ExpiredAtOnce) { 0 } else { self.setup.timing.skew_max.0 };
        let (mut budget, mut found) = (LOOKED_AT_PER_SLICE, Vec::new());
        while budget > 0
            && let Some(Place { db: position, slot, cursor }) = self.removal.at
        {
            let Some(db) = SWEPT.get(position).copied() else {
                self.removal.end(now.mono);
                break;
            };
            if (position, slot) == (0, 0) && cursor == PageCursor::default() {
                self.removal.began = now.mono;
            }
            let horizon = self.replica.horizon.of(db);
            let search = Search { db, hlc: watermark.hlc.max(horizon), over_ms, kept_ms };
            let store = &mut self.replica.store;
            let begun = cursor != PageCursor::default();
            let next = store.next_with_dead(&search, slot);
            let Some(slot) = Some(slot).filter(|_| begun).or(next) else {
                self.removal.at = Some(Place { db: position + 1, ..Place::default() });
                continue;
            };
            let due = |record: &Record<'_>| {
                watermark.covers(record.version) || record.version.hlc() <= horizon
            };
            let next = store.find_dead(&search, (slot, cursor), &mut budget, due, &mut found);
            self.removal.at = Some(match next {
                Some(cursor) => Place { db: position, slot, cursor },
                None => Place { db: position, slot: slot + 1, cursor: PageCursor::default() },
            });
            for Found { key, version, goes } in found.drain(..) {
                if goes {
                    self.remove_dead(db, &key, version);
                } else {
                    reached(Hook::ExpiredDropped);
                    self.replica.store.drop_value(db, &key, version);
                }
            }
        }
    }

    fn remove_dead(&mut self, db: Db, key: &[u8], version: Version) {
        taken_out(db.number(), key, version.to_bits());
        let held = self.replica.store.get(db, key);
        let removed = &mut self.removal.removed;
        if held.is_some_and(|record| record.expires_at_ms.is_some()) {
            reached(Hook::ExpiredRemoved);
            removed.expired += 1;
        } else {
            reached(Hook::TombstoneRemoved);
            removed.tombstones += 1;
        }
        self.replica.remove(db, key, version);
    }
}
