//! Operations of databases 1 and 2 on one key, or on several independent ones. If they need no other member, the
//! reply is written at once and waits only for the log. Otherwise it is deferred.

use std::borrow::Borrow;

use crate::{
    client::{
        background::{Job, Kind, Many, OPS_PER_SLICE, SLICE_SIZE},
        executor::{Executor, Place},
        fan_out::Shape,
        inquiry::Errand,
        local::{self, Way},
    },
    conn::{Done, Host as _, Wait},
    ctx::Ctx,
    peers::Service,
    reply_to::ReplyTo,
};
use base::{
    buffer::Shared,
    proto::{Args, reply::ReplyWriter},
    record::{Db, VALUE_SIZE_MAX},
};
use data::{
    command::op::{Action, Answer, Op},
    store::Key,
};
use log::Batch;

/// A value of at least this size is sent straight from the store. Copying a shorter value is cheaper than the extra
/// system call that it would need in a pipeline.
const SHARED_SIZE_MIN: usize = 48 * 1024;

impl Executor<'_> {
    /// Runs or starts one operation on one key.
    pub(super) fn op(
        &mut self,
        place: Place,
        key: Key<'_>,
        op: &Op<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let way = self.begin_op(place, op.is_read(), self.is_here(op.key));
        if way == Way::Majority {
            return Done::Later(self.defer(place, op));
        }
        let batch = self.at_once(place.db, key, op, |answer| answer.write(reply));
        self.end_op(place.db, batch)
    }

    /// Whether this node runs the operations of a database without any other node.
    #[inline(always)]
    pub(super) fn needs_nobody(&self, db: Db) -> bool {
        self.peers.service == Service::Full && db == Db::EVENTUAL && self.levels.is_none()
    }

    /// Whether this node's shard serves the key, and no earlier operation of the client is pending on another shard.
    #[inline(always)]
    fn is_here(&self, key: &[u8]) -> bool {
        self.levels.as_ref().is_none_or(|levels| levels.is_here(self.link, key))
    }

    /// Runs an operation in a database for which `needs_nobody` holds. The caller counts it in the statistics. Returns
    /// the batch that the reply must wait for.
    #[inline(always)]
    pub(super) fn direct_op(
        &mut self,
        db: Db,
        key: Key<'_>,
        op: &Op<'_>,
        (reply, large): (&mut ReplyWriter<'_>, &mut Option<Shared>),
    ) -> Option<Batch> {
        // Each arm is a copy of the same code, from which the compiler removes what other actions need.
        match op.action {
            Action::Get => self.direct_get(db, key, reply, large),
            Action::Set { expiry } => {
                self.direct(db, key, reply, || Op { action: Action::Set { expiry }, ..*op })
            }
            _ => self.direct(db, key, reply, || *op),
        }
    }

    #[inline(never)]
    fn direct_get(
        &mut self,
        db: Db,
        key: Key<'_>,
        reply: &mut ReplyWriter<'_>,
        large: &mut Option<Shared>,
    ) -> Option<Batch> {
        let (op, mut is_large) = (Op::new(key.bytes, Action::Get), false);
        let batch = self.at_once(db, key, &op, |answer| match answer {
            Answer::Bulk(value) if value.len() >= SHARED_SIZE_MIN => is_large = true,
            _ => answer.write(reply),
        });
        if is_large {
            *large = Some(self.replica.store.share(db, key).expect("the value is large"));
        }
        batch
    }

    #[inline(never)]
    fn direct<'a>(
        &mut self,
        db: Db,
        key: Key<'a>,
        reply: &mut ReplyWriter<'_>,
        op: impl FnOnce() -> Op<'a>,
    ) -> Option<Batch> {
        let op = op();
        if !op.is_read() {
            self.wrote.note(db);
        }
        self.at_once(db, key, &op, |answer| answer.write(reply))
    }

    /// Begins an operation that needs other members. Returns the expected size of the answer.
    #[inline(never)]
    fn defer(&mut self, place: Place, op: &Op<'_>) -> usize {
        self.asked.on_begun(self.now.mono, place.ticket, place.db, op.absence());
        self.submit_op(place, ReplyTo::Client { link: self.link, ticket: place.ticket }, op)
    }

    /// Runs the same operation on several keys, and combines the answers into one reply.
    pub(super) fn ops(
        &mut self,
        place: Place,
        kind: Kind,
        words: Args<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let sizes = kind.ops(words).map(|op| self.expected(place.db, &op));
        if kind == Kind::Get && self.refuses_reply(words.len(), sizes, reply) {
            return Done::Now(None);
        }
        let is_long = words.len() > OPS_PER_SLICE || words.size() > SLICE_SIZE;
        // A long command never counts as local with several shards, because a slot may move between two slices.
        let is_here =
            self.levels.is_none() || (!is_long && kind.ops(words).all(|op| self.is_here(op.key)));
        let way = self.begin_op(place, matches!(kind, Kind::Exists | Kind::Get), is_here);
        if way == Way::Majority {
            self.asked.on_begun(self.now.mono, place.ticket, place.db, kind.absence());
        }
        if is_long {
            let many = Many::new(
                place.db,
                way,
                (Shape::Joined(kind.join()), kind.absence()),
                kind.ops(words),
            );
            return self.inquire_alone(place.ticket, Errand::Job(Job::Many(many)));
        }
        let ops = kind.ops(words);
        if ops.len() > 1 {
            self.prefetch(place.db, ops.clone().map(|op| op.key), drop);
        }
        if way == Way::Majority {
            return self.fan_out(place, Shape::Joined(kind.join()), ops);
        }
        let (mut answers, mut batch) = (Vec::new(), None);
        // Reading can't fail here, so values go straight into the reply.
        if kind == Kind::Get {
            reply.array(ops.len());
        }
        for op in ops {
            let key = self.replica.store.key(op.key);
            batch = batch.max(self.at_once(place.db, key, &op, |answer| match kind {
                Kind::Get => answer.write(reply),
                Kind::Delete | Kind::Exists | Kind::Set => {
                    answers.push(answer.clone().into_owned())
                }
            }));
        }
        if kind != Kind::Get {
            kind.join().write(&answers, reply);
        }
        self.end_op(place.db, batch)
    }

    #[inline]
    fn begin_op(&mut self, place: Place, reads: bool, is_here: bool) -> Way {
        if !reads {
            self.wrote.note(place.db);
        }
        self.stats.load.on_begun(place.db, 1);
        if (place.db == Db::EVENTUAL || (place.readonly && reads))
            && self.peers.service == Service::Full
            && is_here
        {
            Way::Copy
        } else {
            Way::Majority
        }
    }

    /// Runs an operation that needs no other member, and passes its answer to `show`. Returns the batch of the log that
    /// the answer must wait for.
    #[inline(always)]
    fn at_once(
        &mut self,
        db: Db,
        key: Key<'_>,
        op: &Op<'_>,
        show: impl FnOnce(&Answer<'_>),
    ) -> Option<Batch> {
        let (traffic, wall_ms) = (&mut self.stats.traffic, self.now.wall_ms);
        if op.is_read() {
            let held = local::held(self.replica, wall_ms, db, key);
            traffic.on_looked_up(held.is_some());
            show(&op.answer(held, wall_ms));
        } else {
            show(&local::carry_out(self.now, (self.replica, self.peers), db, key, op));
        }
        self.replica.group_commit.wait_for_key(db, op.key)
    }

    #[inline]
    fn end_op(&mut self, db: Db, batch: Option<Batch>) -> Done {
        match batch {
            // READONLY reads count toward the latency of no consistency level.
            _ if db != Db::EVENTUAL => {}
            Some(_) => self.timed = Some(db),
            None => self.stats.load.on_instant(self.now.mono, db, 1),
        }
        Done::Now(batch.map(Wait::Durable))
    }

    /// Replies with an error and returns true if the answers of `count` operations, with these sizes, are too large for
    /// one reply. The check comes before memory is allocated for them.
    pub(super) fn refuses_reply(
        &self,
        count: usize,
        sizes: impl Iterator<Item = usize>,
        reply: &mut ReplyWriter<'_>,
    ) -> bool {
        let size_max = self.observer.settings.requests.reply_size_max;
        let refuses = count > size_max / VALUE_SIZE_MAX && sizes.sum::<usize>() > size_max;
        if refuses {
            reply.error(format_args!(
                "ERR the reply would have more than {size_max} bytes (max-reply-size); ask for fewer values at a \
                 time; nothing written"
            ));
        }
        refuses
    }

    /// Returns the expected size of the answer, going by this node's replica.
    pub(super) fn expected(&self, db: Db, op: &Op<'_>) -> usize {
        if !op.shows_value() {
            return 0;
        }
        let held = self.replica.store.get(db, op.key);
        held.and_then(|record| record.value).map_or(0, <[u8]>::len)
    }

    /// Begins operations that need other members, and whose answers make one reply.
    pub(super) fn fan_out<'o>(
        &mut self,
        place: Place,
        shape: Shape,
        ops: impl ExactSizeIterator<Item = impl Borrow<Op<'o>>>,
    ) -> Done {
        let fan_out = self.fan_outs.begin((self.link, place.ticket), shape, ops.len());
        let submit = |(op, index)| {
            self.submit_op(place, ReplyTo::Part { fan_out, index }, Borrow::borrow(&op))
        };
        Done::Later(ops.zip(0..).map(submit).sum())
    }

    /// Submits an operation to the shard, peer or majority that runs it. Returns the expected size of the answer.
    fn submit_op(&mut self, place: Place, origin: ReplyTo, op: &Op<'_>) -> usize {
        let Self { now, link, replica, peers, rng, levels, .. } = self;
        if let Some(levels) = levels
            && (place.db == Db::EVENTUAL || !levels.is_here(*link, op.key))
        {
            levels.submit(now.mono, (*link, origin), place.db, op);
        } else if place.db == Db::EVENTUAL {
            peers.relays.submit(now.mono, origin, op);
        } else {
            self.quorum.submit(&mut Ctx { now: *now, replica, peers, rng }, origin, op);
        }
        self.expected(place.db, op)
    }

    /// Runs an operation on this node's replica.
    pub(super) fn local(&mut self, db: Db, op: &Op<'_>) -> Answer<'static> {
        let key = self.replica.store.key(op.key);
        local::carry_out(self.now, (self.replica, self.peers), db, key, op)
    }
}
