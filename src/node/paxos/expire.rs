//! Expiry in the background: a leader looks for expired values and deletes them.
//!
//! An expired value reads as absent at once: the leader commits a tombstone before it says so. This
//! scan only frees the memory of keys that nobody reads. It goes through the led slots in bounded
//! pieces, faster where it finds much, and rests while no value has an expiry time. Only leaders
//! expire: a member whose clock differs must not decide.

use crate::{
    ctx::Ctx,
    paxos::{Paxos, request::ReplyTo, route::Route},
};
use base::{
    probe::{Hook, reached},
    record::Db,
    slot::Slot,
    time::{Instant, Millis},
};
use data::store::PageCursor;

/// Between two pieces.
const PAUSE: Millis = Millis(100);
/// The same after a piece of which more than a quarter had expired.
const HASTE: Millis = Millis(1);
/// Records examined per piece: a tenth of a millisecond of work.
const LOOKED_AT: usize = 1024;
/// Records deleted per piece.
const DELETED: usize = 128;
/// Slots per piece: those without records cost time too.
const SLOTS: u32 = 4096;

/// Where the scan is.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct ExpiryScan {
    next_at: Option<Instant>,
    slot: u32,
    page: PageCursor,
}

impl ExpiryScan {
    pub(crate) const fn next_timer(&self) -> Option<Instant> {
        self.next_at
    }
}

impl Paxos {
    /// Whether this node may evict keys of a slot now.
    pub(crate) fn may_evict(&self, ctx: &Ctx<'_>, slot: u32) -> bool {
        matches!(self.route(ctx.peers, slot), Route::Here(_)) && !self.is_full(ctx)
    }

    /// Deletes a key of such a slot to free memory. Returns whether it could.
    pub(crate) fn evict(&mut self, ctx: &mut Ctx<'_>, slot: u32, key: &[u8]) -> bool {
        // The chosen value of an undecided key may be one that must stay.
        let may = !self.leader.is_key_undecided(slot, key);
        if may {
            let led = (slot, self.acceptor.promised(slot));
            self.leader.delete(ctx, led, key, (ReplyTo::Nobody, Instant::ZERO));
        }
        may
    }

    /// Starts the scan if there may be something to find.
    pub(super) fn start_expiry_scan(&mut self, ctx: &Ctx<'_>) {
        let some = ctx.replica.store.expiring(Db::STRONG) > 0 && !self.led().is_empty();
        if some && self.expiry_scan.next_at.is_none() {
            self.expiry_scan.next_at = Some(ctx.now.mono + PAUSE);
        }
    }

    pub(super) fn run_expiry_scan(&mut self, ctx: &mut Ctx<'_>) {
        if !self.has_room() || self.expiry_scan.next_at.is_none_or(|at| at > ctx.now.mono) {
            return;
        }
        if ctx.replica.store.expiring(Db::STRONG) == 0 || self.led().is_empty() {
            self.expiry_scan.next_at = None;
            return;
        }
        let (mut looked_at, mut deleted) = (0, 0);
        for _ in 0..SLOTS.min(self.slots) {
            let slot = self.expiry_scan.slot % self.slots;
            let rest = if self.led().contains(slot) && !self.is_transferring(slot) {
                self.expire_slot(ctx, slot, &mut looked_at, &mut deleted)
            } else {
                None
            };
            if let Some(rest) = rest {
                self.expiry_scan.page = rest;
                break;
            }
            (self.expiry_scan.slot, self.expiry_scan.page) = (slot + 1, PageCursor::default());
        }
        let pause = if deleted * 4 > looked_at { HASTE } else { PAUSE };
        self.expiry_scan.next_at = Some(ctx.now.mono + pause);
    }

    /// Returns where to continue, unless the slot is done.
    fn expire_slot(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: u32,
        looked_at: &mut usize,
        deleted: &mut usize,
    ) -> Option<PageCursor> {
        let (wall_ms, mut found) = (ctx.now.wall_ms, Vec::new());
        let rest =
            ctx.replica.store.page(Db::STRONG, Slot(slot), self.expiry_scan.page, |record| {
                *looked_at += 1;
                if record.value.is_some() && record.visible(wall_ms).is_none() {
                    found.push(Box::<[u8]>::from(record.key));
                }
                *looked_at < LOOKED_AT && *deleted + found.len() < DELETED
            });
        let ballot = self.acceptor.promised(slot);
        for key in found {
            // A write in flight may be a new value, and the record of an undecided key an old one.
            if self.leader.is_in_flight(&key) || self.leader.is_key_undecided(slot, &key) {
                continue;
            }
            reached(Hook::ExpiredByLeader);
            *deleted += 1;
            self.leader.expired.add();
            self.leader.delete(ctx, (slot, ballot), &key, (ReplyTo::Nobody, Instant::ZERO));
        }
        rest
    }
}
