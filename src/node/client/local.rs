//! Operations on this node's replica: all those in database 2, and the reads that READONLY allows.

use crate::{peers::Peers, replica::Replica};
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

/// Returns the live value of a key in this node's replica.
#[inline]
pub(crate) fn held<'r>(
    replica: &'r Replica,
    wall_ms: u64,
    db: Db,
    key: Key<'_>,
) -> Option<Held<'r>> {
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
