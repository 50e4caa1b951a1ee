//! Operations on one key, or on several independent ones. If they need no other member, the reply is
//! written at once and waits only for the log. Otherwise it is deferred.

use std::borrow::Borrow;

use crate::{
    client::{
        background::{Job, Kind, Many, OPS_PER_SLICE},
        executor::{Executor, Place, needs_strong},
        inquiry::About,
        local::{self, Way},
    },
    conn::{Done, Host as _, Wait},
    ctx::Ctx,
    paxos::request::{ReplyTo, Slots},
    peers::Service,
};
use base::{
    buffer::Shared,
    limits::REPLY_SIZE_MAX,
    proto::{Args, reply::ReplyWriter},
    record::{Db, VALUE_SIZE_MAX},
};
use data::{
    command::{
        batch::{Builder, Call},
        op::{Action, Answer, Condition, Op, SetReply},
    },
    store::Key,
};
use log::Batch;

/// A value of this size is sent from the store. Copying a shorter one takes less than the system call of its own that
/// it would need in a pipeline.
const SHARED_SIZE_MIN: usize = 48 * 1024;

/// Who carries out an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    /// This node, on its copy.
    Copy,
    /// This node, as the leader of a cluster of one.
    LoneLeader,
    Majority,
}

impl By {
    fn alone_in(db: Db) -> Self {
        if db == Db::STRONG { Self::LoneLeader } else { Self::Copy }
    }
}

impl Executor<'_> {
    /// One operation on one key.
    pub(super) fn op(
        &mut self,
        place: Place,
        name: &str,
        key: Key<'_>,
        op: &Op<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        if place.db != Db::STRONG && op.is_conditional() {
            reply.error(needs_strong(name));
            return Done::Now(None);
        }
        let by = self.begin_op(place, op.is_read());
        if by == By::Majority {
            return Done::Later(self.defer(place, key, op));
        }
        let batch = self.at_once(by, place.db, key, op, |answer| answer.write(reply));
        self.end_op(by, place.db, batch)
    }

    /// Whether this node alone carries out an operation.
    #[inline(always)]
    pub(super) fn needs_nobody(&self, db: Db, op: &Op<'_>) -> bool {
        self.peers.service == Service::Full
            && match db {
                Db::STRONG => self.paxos.leads_alone(self.replica),
                _ => db == Db::EVENTUAL && !op.is_conditional(),
            }
    }

    /// Carries out such an operation; the caller counts it. Returns the batch that the reply must wait for.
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
            Action::Increment { by } => self.direct(db, key, reply, || Action::Increment { by }),
            Action::Set {
                value,
                condition: Condition::Always,
                reply: SetReply::Outcome,
                expiry,
            } => {
                let (condition, outcome) = (Condition::Always, SetReply::Outcome);
                self.direct(db, key, reply, || Action::Set {
                    value,
                    condition,
                    reply: outcome,
                    expiry,
                })
            }
            _ => self.direct(db, key, reply, || op.action),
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
        let batch = self.at_once(By::alone_in(db), db, key, &op, |answer| match answer {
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
        action: impl FnOnce() -> Action<'a>,
    ) -> Option<Batch> {
        let op = Op::new(key.bytes, action());
        if !op.is_read() {
            self.wrote.note(db);
        }
        self.at_once(By::alone_in(db), db, key, &op, |answer| answer.write(reply))
    }

    /// Begins an operation that needs other members. Returns the expected size of the answer.
    #[inline(never)]
    fn defer(&mut self, place: Place, key: Key<'_>, op: &Op<'_>) -> usize {
        let Self { now, replica, peers, rng, link, .. } = self;
        if place.db == Db::STRONG
            && matches!(op.action, Action::Get)
            && let Some(size) = self.paxos.join_read(
                &Ctx { now: *now, replica, peers, rng },
                (*link, place.ticket),
                key,
            )
        {
            self.stats.traffic.on_looked_up(size.is_some());
            (self.timed, self.joined) = (Some(Db::STRONG), true);
            return size.unwrap_or(0);
        }
        self.asked.on_lookup(self.now.mono, place.ticket, place.db, op.absence());
        self.submit_op(place, ReplyTo::Client { link: self.link, ticket: place.ticket }, key, op)
    }

    /// The same operation on several keys, with one joined answer.
    pub(super) fn ops(
        &mut self,
        place: Place,
        kind: Kind,
        words: Args<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        if kind == Kind::Get && self.refuses_reply(place.db, words.len(), kind.ops(words), reply) {
            return Done::Now(None);
        }
        let by = self.begin_op(place, matches!(kind, Kind::Exists | Kind::Get));
        let is_long = words.len() > OPS_PER_SLICE;
        if by == By::Majority || (by == By::LoneLeader && is_long) {
            self.asked.on_lookup(self.now.mono, place.ticket, place.db, kind.absence());
        }
        if is_long {
            let way =
                if by == By::Copy { Way::Copy } else { Way::Majority { fast: !place.behind } };
            let many = Many::new(place.db, kind, way, words);
            return self.inquire_alone(place.ticket, About::Job(Job::Many(many)));
        }
        let ops = kind.ops(words);
        if ops.len() > 1 {
            self.prefetch(place.db, ops.clone().map(|op| op.key), drop);
        }
        if by == By::Majority {
            let fan_out = self.fan_outs.begin(self.link, place.ticket, kind.join(), ops.len());
            let mut expected = 0;
            for (index, op) in ops.enumerate() {
                let origin = ReplyTo::Part { fan_out, index: index as u32 };
                expected += self.submit_op(place, origin, self.replica.store.key(op.key), &op);
            }
            return Done::Later(expected);
        }
        let (mut answers, mut batch) = (Vec::new(), None);
        // Reading can't fail here, so values go straight into the reply.
        if kind == Kind::Get {
            reply.array(ops.len());
        }
        for op in ops {
            let key = self.replica.store.key(op.key);
            batch = batch.max(self.at_once(by, place.db, key, &op, |answer| match kind {
                Kind::Get => answer.write(reply),
                Kind::Delete | Kind::Exists | Kind::Set => {
                    answers.push(answer.clone().into_owned())
                }
            }));
        }
        if kind != Kind::Get {
            kind.join().write(&answers, reply);
        }
        self.end_op(by, place.db, batch)
    }

    /// A script that needs no other member.
    pub(super) fn script_at_once(&mut self, call: &Call<'_>, reply: &mut ReplyWriter<'_>) -> Done {
        if !call.read_only {
            self.wrote.note(Db::STRONG);
        }
        self.stats.load.on_begun(Db::STRONG, 1);
        let (answer, batch) = self.run_here(call);
        answer.write(reply);
        self.end_op(By::LoneLeader, Db::STRONG, batch)
    }

    #[inline]
    fn begin_op(&mut self, place: Place, reads: bool) -> By {
        if !reads {
            self.wrote.note(place.db);
        }
        self.stats.load.on_begun(place.db, 1);
        if (place.db == Db::EVENTUAL || (place.readonly && reads))
            && self.peers.service == Service::Full
        {
            By::Copy
        } else if place.db == Db::STRONG && self.paxos.leads_alone(self.replica) {
            By::LoneLeader
        } else {
            By::Majority
        }
    }

    /// Carries out an operation that needs no other member, and shows its answer. Returns the batch of
    /// the log that the answer must wait for.
    #[inline(always)]
    fn at_once(
        &mut self,
        by: By,
        db: Db,
        key: Key<'_>,
        op: &Op<'_>,
        show: impl FnOnce(&Answer<'_>),
    ) -> Option<Batch> {
        let (traffic, wall_ms) = (&mut self.stats.traffic, self.now.wall_ms);
        if by == By::LoneLeader {
            return self.paxos.execute_alone(self.replica, wall_ms, key, op, |answer, found| {
                if op.absence().is_some() {
                    traffic.on_looked_up(found);
                }
                show(answer);
            });
        }
        if op.is_read() {
            let held = local::held(self.replica, wall_ms, db, key);
            traffic.on_looked_up(held.is_some());
            show(&op.apply(held, wall_ms).1);
        } else {
            show(&local::carry_out(self.now, (self.replica, self.peers), db, key, op));
        }
        self.replica.group_commit.wait_for_key(db, op.key)
    }

    #[inline]
    fn end_op(&mut self, by: By, db: Db, batch: Option<Batch>) -> Done {
        match batch {
            // READONLY reads have no level.
            _ if by == By::Copy && db != Db::EVENTUAL => {}
            Some(_) => self.timed = Some(db),
            None => self.stats.load.on_instant(self.now.mono, db, 1),
        }
        Done::Now(batch.map(Wait::Durable))
    }

    /// Refuses `count` operations whose values are too many for one reply, before memory is taken for them.
    pub(super) fn refuses_reply<'o>(
        &self,
        db: Db,
        count: usize,
        ops: impl Iterator<Item = impl Borrow<Op<'o>>>,
        reply: &mut ReplyWriter<'_>,
    ) -> bool {
        let refuses = count > REPLY_SIZE_MAX / VALUE_SIZE_MAX
            && ops.map(|op| self.expected(db, op.borrow())).sum::<usize>() > REPLY_SIZE_MAX;
        if refuses {
            reply.error(format_args!(
                "ERR the reply would have more than {} MiB; ask for fewer values at a time; nothing written",
                REPLY_SIZE_MAX >> 20
            ));
        }
        refuses
    }

    /// The expected size of the answer, by this node's copy.
    pub(super) fn expected(&self, db: Db, op: &Op<'_>) -> usize {
        if !op.shows_value() {
            return 0;
        }
        let held = self.replica.store.get(db, op.key);
        held.and_then(|record| record.value).map_or(0, <[u8]>::len)
    }

    /// Returns the expected size of the answer.
    pub(super) fn submit_op(
        &mut self,
        place: Place,
        origin: ReplyTo,
        key: Key<'_>,
        op: &Op<'_>,
    ) -> usize {
        let Self { now, replica, peers, rng, .. } = self;
        let mut ctx = Ctx { now: *now, replica, peers, rng };
        let held = if place.db == Db::STRONG {
            self.paxos.submit(&mut ctx, origin, key, op, !place.behind)
        } else if place.db == Db::EVENTUAL {
            ctx.peers.relays.submit(now.mono, origin, op);
            None
        } else {
            self.quorum.submit(&mut ctx, origin, op);
            None
        };
        match held {
            // The leader has just looked it up.
            Some(size) if op.shows_value() => size,
            _ => self.expected(place.db, op),
        }
    }

    pub(super) fn submit_batch(&mut self, origin: ReplyTo, batch: Builder, slots: Slots) {
        let Self { now, replica, peers, rng, .. } = self;
        let mut ctx = Ctx { now: *now, replica, peers, rng };
        self.paxos.submit_batch(&mut ctx, origin, batch.finish(), slots);
    }

    /// Carries out an operation on this node's copy.
    pub(super) fn local(&mut self, db: Db, op: &Op<'_>) -> Answer<'static> {
        let key = self.replica.store.key(op.key);
        local::carry_out(self.now, (self.replica, self.peers), db, key, op)
    }
}
