//! Operations on this node's replica: all those in database 2, and the reads that READONLY allows.

use log::Batch;

use crate::{admin::traffic::Traffic, peers::Peers, replica::Replica};
use base::{
    probe::{Mutant, planted},
    record::Db,
    time::Now,
};
use data::{
    command::op::{Action, Answer, Held, Op},
    store::Key,
};

/// Runs an operation on this node's replica, and sends any change to the peers.
pub(crate) fn carry_out(
    now: Now,
    (replica, peers): (&mut Replica, &mut Peers),
    db: Db,
    key: Key<'_>,
    op: &Op<'_>,
) -> Answer<'static> {
    if !op.is_read()
        && let Some(refusal) = peers.refusal()
    {
        return refusal;
    }
    match op.action {
        Action::Set { expiry } => {
            if let Some(expires_at_ms) = expiry.unheld(now.wall_ms) {
                let record = replica.set_at(now, db, key, op.value, expires_at_ms);
                peers.iter_mut().for_each(|peer| {
                    peer.stream.outbox.push_record(record);
                });
            } else {
                delete(now, (replica, peers), db, op.key);
            }
            Answer::Ok
        }
        Action::Delete => Answer::Integer(i64::from(delete(now, (replica, peers), db, op.key))),
        _ => op.answer(held(replica, now.wall_ms, db, key), now.wall_ms).into_owned(),
    }
}

/// Runs an operation on this node's replica, and passes its answer to `show`. Returns the batch of the log that the
/// answer must wait for.
#[inline(always)]
pub(crate) fn answer(
    now: Now,
    (replica, peers): (&mut Replica, &mut Peers),
    traffic: &mut Traffic,
    (db, key): (Db, Key<'_>),
    op: &Op<'_>,
    show: impl FnOnce(&Answer<'_>),
) -> Option<Batch> {
    if op.is_read() {
        let held = held(replica, now.wall_ms, db, key);
        traffic.on_looked_up(held.is_some());
        show(&op.answer(held, now.wall_ms));
    } else {
        show(&carry_out(now, (replica, peers), db, key, op));
    }
    replica.group_commit.wait_for_key(db, op.key)
}

/// Returns the live value of a key in this node's replica.
#[inline]
fn held<'r>(replica: &'r Replica, wall_ms: u64, db: Db, key: Key<'_>) -> Option<Held<'r>> {
    let wall_ms = if planted(Mutant::ExpiredCopyShown) { 0 } else { wall_ms };
    Held::of(&replica.store.find(db, key)?, wall_ms)
}

/// Deletes a key, and sends the tombstone to the peers. Returns whether the key existed.
pub(crate) fn delete(
    now: Now,
    (replica, peers): (&mut Replica, &mut Peers),
    db: Db,
    key: &[u8],
) -> bool {
    let Some(record) = replica.delete(now, db, key) else { return false };
    peers.iter_mut().for_each(|peer| {
        peer.stream.outbox.push_record(record);
    });
    true
}

pub(crate) fn flush(now: Now, (replica, peers): (&mut Replica, &mut Peers), db: Db) {
    let version = replica.flush(now, db);
    for peer in peers.iter_mut() {
        peer.stream.outbox.push_flush(db, version);
    }
}

/// Where the operations of a command run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Way {
    /// On this node's replica alone.
    Copy,
    /// Other members take part.
    Majority,
}
