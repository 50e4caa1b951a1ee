//! Results that are too large for one entry of the log, as that of ZUNIONSTORE may be.
//!
//! The leader builds such a result under a random key, a piece in each entry, and carries out nothing else meanwhile.
//! That key is over from the start. So no client finds it, and if the work is given up, the next sweep of any leader
//! deletes it. The last entry gives its tree to the real key, and has the reply: there the request takes effect.

use std::hash::{Hash, Hasher};

use super::{Lookups, Tx};
use crate::{
    command::Spec,
    store::{
        Key,
        sequence::{Edit, Steps},
        strong::{Head, StrongDb},
    },
};
use base::proto::Args;

/// Bytes of a piece: about a millisecond of work for a follower.
const PIECE_SIZE: usize = 256 * 1024;
/// A longer edit is staged.
const WHOLE_SIZE_MAX: usize = 8 * PIECE_SIZE;
/// An expiry that has passed by any clock.
const OVER: Option<u64> = Some(1);

/// A request that has its result and its reply, and has not taken effect.
#[derive(Clone, Debug)]
pub struct Staged {
    db: StrongDb,
    target: Box<[u8]>,
    /// The key under which it is built.
    stage: String,
    /// That of a new collection. None if the edit is for the one that the target has.
    head: Option<Head>,
    edit: Edit,
    /// So many bytes of the edit are applied.
    done: usize,
    pub(in crate::tx) reply: Vec<u8>,
    pub(in crate::tx) lookups: Lookups,
}

impl Hash for Staged {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.stage, self.done).hash(state);
    }
}

/// The last change of a command, which may be of any size. Outside transactions and scripts a large one is staged.
impl Tx<'_> {
    /// [`Tx::put_collection`], without an expiry.
    pub(crate) fn put_result(&mut self, key: Key<'_>, head: Head, edit: Edit) {
        if self.needs_stage(&edit, 0) {
            self.stage(key, Some(head), edit);
        } else {
            self.put_collection(key, (head, None), &edit);
        }
    }

    /// [`Tx::edit`].
    pub(crate) fn edit_last(&mut self, key: Key<'_>, head: Head, edit: Edit) {
        if edit.steps().0.len() > WHOLE_SIZE_MAX
            && self.peek(key).is_some_and(|held| self.needs_stage(&edit, held.elements.len()))
        {
            self.stage(key, None, edit);
        } else {
            self.edit(key, head, &edit);
        }
    }

    /// The edit is for so many elements.
    fn needs_stage(&self, edit: &Edit, len: usize) -> bool {
        let is_large = edit.steps().0.len() > WHOLE_SIZE_MAX;
        is_large && self.may_hold && self.leads() && leaves_some(edit.steps(), len)
    }

    #[cold]
    fn stage(&mut self, target: Key<'_>, head: Option<Head>, edit: Edit) {
        self.needs_time = true;
        if self.is_long {
            let stage = self.stage_name(target);
            let (db, target, (done, reply, lookups)) =
                (self.db, target.bytes.into(), Default::default());
            self.staged =
                Some(Box::new(Staged { db, target, stage, head, edit, done, reply, lookups }));
        }
    }
}

impl Staged {
    #[must_use]
    pub fn is_built(&self) -> bool {
        self.done == self.edit.steps().0.len()
    }

    /// Applies the next piece. Nothing else may have changed since the request was run.
    pub fn build(&mut self, tx: &mut Tx<'_>) {
        tx.db = self.db;
        let (stage, rest) =
            (tx.key(self.stage.as_bytes()), Steps(&self.edit.steps().0[self.done..]));
        if self.done == 0 && self.head.is_none() {
            tx.copy(tx.key(&self.target), (self.db, stage));
        }
        let held = tx.tables.edited(self.db, stage);
        let len = held.map_or(0, |held| held.len);
        // A collection without elements would be deleted.
        let piece = Some(rest.first(PIECE_SIZE)).filter(|piece| leaves_some(*piece, len));
        let piece = piece.unwrap_or(rest);
        match (held, self.head) {
            (Some(held), _) => tx.edit_at((stage, held), OVER, piece),
            (None, head) => tx.create(stage, (head.expect("or it was copied"), OVER), piece),
        }
        self.done += piece.0.len();
    }

    /// It is built, and takes effect.
    pub(in crate::tx) fn finish(&self, tx: &mut Tx<'_>, command: (&Spec, Args<'_>)) {
        let before = tx.changes.len();
        let (stage, target) = (tx.key(self.stage.as_bytes()), tx.key(&self.target));
        let edited = tx.tables.record_of(self.db, target).filter(|_| self.head.is_none());
        let end = edited.and_then(|record| record.expires_at_ms);
        tx.copy(stage, (self.db, target));
        tx.set_expiry(target, end);
        if tx.events.is_on() {
            tx.announce(command, before);
        }
        tx.remove(stage);
        tx.lookups = self.lookups;
    }
}

fn leaves_some(steps: Steps<'_>, len: usize) -> bool {
    steps.effect_on(len).is_some_and(|effect| effect.len > 0)
}
