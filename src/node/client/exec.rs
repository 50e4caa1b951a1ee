//! Transactions and other requests on several keys: EXEC, WATCH, MSETNX, COPY, RENAME, LCS. Also scripts.
//!
//! A transaction in the strong database is one atomic batch if one node leads the slots of all its keys.
//! Otherwise its requests are carried out one by one, in order and each at the level of its database, and
//! the reply waits for all of them. A request that must be atomic and can't be is refused.

use crate::{
    client::{
        background::Kind,
        eval::Prepared,
        executor::{Executor, Place, needs_strong},
        fan_out::{Counts, Element, Join, Shape, Tally},
    },
    conn::{Done, Transaction, Wait, Watched},
    paxos::request::{ReplyTo, WHOLE, slots_of},
    peers::Service,
};
use base::{
    proto::{Args, Style, reply::ReplyWriter},
    record::Db,
};
use data::{
    acl::User,
    command::{
        Command, Eval, Spec,
        batch::{self, BATCH_SIZE_MAX, Builder, How, Step},
        lcs::LcsAsk,
        op::{Absence, Action, Answer, Op},
    },
};

const WATCHED_ELSEWHERE: &str = "CROSSSLOT the watched keys are in database 0, so the queued requests must be too; \
    SELECT 0 before MULTI";
const TOO_LARGE: &str = "ERR an atomic request can have at most 16 MiB; nothing written";

/// What a transaction does, and how its reply is put together.
#[derive(Default)]
struct Plan<'a> {
    elements: Vec<Element>,
    parts: Vec<Part<'a>>,
}

/// A part of a request, with one answer.
#[derive(Clone, Copy)]
enum Part<'a> {
    SetAll(Args<'a>),
    Step(Step<'a>),
}

impl<'a> Part<'a> {
    fn op(key: &'a [u8], action: Action<'a>) -> Self {
        Self::Step(Step::Op(Op::new(key, action)))
    }

    fn keys(self) -> impl Iterator<Item = &'a [u8]> {
        let (pairs, step) = match self {
            Self::SetAll(pairs) => (Some(pairs), None),
            Self::Step(step) => (None, Some(step)),
        };
        let pairs = pairs.into_iter().flat_map(|pairs| pairs.pairs().map(|(key, _)| key));
        pairs.chain(step.into_iter().flat_map(Step::keys))
    }

    fn push(&self, builder: &mut Builder) {
        match self {
            Self::SetAll(all) => {
                let mut pairs = Vec::new();
                all.pairs().for_each(|(key, value)| batch::push_pair(&mut pairs, key, value));
                builder.push(&Step::SetAll { pairs: &pairs });
            }
            Self::Step(step) => builder.push(step),
        }
    }

    const fn is_read(&self) -> bool {
        match self {
            Self::SetAll(_) => false,
            Self::Step(step) => step.is_read(),
        }
    }
}

impl<'a> Plan<'a> {
    fn known(&mut self, answer: Answer<'static>) {
        self.elements.push(Element::Known(answer));
    }

    fn error(&mut self, error: impl ToString) {
        self.known(Answer::Error(error.to_string().into()));
    }

    fn join(&mut self, join: Join, parts: impl Iterator<Item = Part<'a>>) {
        let before = self.parts.len();
        self.parts.extend(parts);
        self.elements.push(Element::Joined(join, self.parts.len() - before));
    }
}

impl Executor<'_> {
    pub(super) fn lcs(
        &mut self,
        place: Place,
        keys: Args<'_>,
        ask: LcsAsk,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let gets: Vec<Part<'_>> = keys.iter().map(|key| Part::op(key, Action::Get)).collect();
        self.one_by_one(place, Shape::Joined(Join::Lcs(ask)), &gets, reply)
    }

    /// MSETNX.
    pub(super) fn set_all(
        &mut self,
        place: Place,
        pairs: Args<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        self.alone(place, "MSETNX", Part::SetAll(pairs), reply)
    }

    /// EXEC. The connection hands over its transaction.
    pub(super) fn exec(
        &mut self,
        place: Place,
        transaction: Option<&Transaction>,
        user: Option<&User>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let Some(transaction) = transaction else { return Done::Now(None) };
        let Some(scripts) = self.prepare_all(place, transaction, (user, reply.style())) else {
            reply.error(TOO_LARGE);
            return Done::Now(None);
        };
        let (mut plan, mut scripts) = (Plan::default(), scripts.iter());
        let mut called = Vec::with_capacity(transaction.requests.len());
        let mut absences = Vec::with_capacity(called.capacity());
        for args in transaction.requests.iter() {
            called.extend(Spec::of(args));
            let command = Command::parse(args);
            absences.push(command.as_ref().ok().and_then(absence));
            match command {
                Ok(Command::Eval(_)) => {
                    self.plan_script(scripts.next().expect("each is prepared"), &mut plan);
                }
                Ok(command) => self.plan(place, command, &mut plan),
                Err(error) if reply.style() == Style::Plain => plan.error(error.for_people()),
                Err(error) => plan.error(error),
            }
        }
        debug_assert_eq!(called.len(), plan.elements.len(), "only commands are queued");
        let tally = Tally { since: self.now.mono, db: place.db, called, absences };
        let shape = Shape::Elements(plan.elements, tally);
        let watched = &transaction.watched;
        if place.db == Db::STRONG {
            return self.atomic_batch(place, watched, shape, &plan.parts, reply);
        }
        if !watched.is_empty() {
            reply.error(WATCHED_ELSEWHERE);
            return Done::Now(None);
        }
        self.one_by_one(place, shape, &plan.parts, reply)
    }

    /// Adds a request of a transaction to the plan.
    fn plan<'a>(&mut self, place: Place, command: Command<'a>, plan: &mut Plan<'a>) {
        let paxos = place.db == Db::STRONG;
        let ops = |keys: Args<'a>, action| keys.iter().map(move |key| Part::op(key, action));
        let set = |(key, value)| Part::op(key, Action::set(value));
        match command {
            Command::Copy { from, to, how, .. } if paxos => {
                let part = Part::Step(Step::Copy { from, to, how });
                plan.join(Join::One, std::iter::once(part));
            }
            Command::MSetNx { pairs } if paxos => {
                plan.join(Join::One, std::iter::once(Part::SetAll(pairs)));
            }
            Command::Copy { name, .. } => plan.error(needs_strong(name)),
            Command::MSetNx { .. } => plan.error(needs_strong("MSETNX")),
            Command::Op { name, op } if op.is_conditional() && !paxos => {
                plan.error(needs_strong(name));
            }
            Command::Op { op, .. } => {
                plan.join(Join::One, std::iter::once(Part::Step(Step::Op(op))))
            }
            Command::Del { keys } => plan.join(Join::Sum, ops(keys, Action::Delete)),
            Command::Exists { keys } => plan.join(Join::Sum, ops(keys, Action::Exists)),
            Command::MGet { keys } => plan.join(Join::List, ops(keys, Action::Get)),
            Command::MSet { pairs } => plan.join(Join::AllOk, pairs.pairs().map(set)),
            Command::Lcs { keys, ask } => plan.join(Join::Lcs(ask), ops(keys, Action::Get)),
            Command::Echo { message } | Command::Ping { message: Some(message) } => {
                plan.known(Answer::Bulk(message.to_vec().into()));
            }
            Command::Ping { message: None } => plan.known(Answer::Status("PONG".into())),
            Command::Time => plan.known(self.time()),
            // Only SELECT of the current database can be queued.
            Command::Select { .. } | Command::Unwatch => plan.known(Answer::Ok),
            _ => plan.error("ERR Command not allowed inside a transaction"),
        }
    }

    /// Carries out parts on keys of the strong database as one atomic batch.
    fn atomic_batch(
        &mut self,
        place: Place,
        watched: &[Watched],
        shape: Shape,
        parts: &[Part<'_>],
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let keys = watched.iter().map(|watched| &watched.key[..]);
        let keys = keys.chain(parts.iter().copied().flat_map(Part::keys));
        let Some(slots) = slots_of(keys, self.replica.store.slots()) else {
            return self.one_by_one(place, shape, parts, reply);
        };
        let watches = watched.iter().map(|watched| (&watched.key[..], watched.version));
        let mut builder = Builder::new(watches);
        for part in parts {
            part.push(&mut builder);
            if builder.size() > BATCH_SIZE_MAX {
                if watched.is_empty() && parts.len() > 1 && !slots.1.is_empty() {
                    return self.one_by_one(place, shape, parts, reply);
                }
                reply.error(TOO_LARGE);
                return Done::Now(None);
            }
        }
        if !parts.iter().all(Part::is_read) {
            self.wrote.note(place.db);
        }
        self.stats.load.on_begun(place.db, 1);
        self.asked.on_begun(self.now.mono, place.ticket, place.db);
        let expected = parts.iter().map(|part| self.expected_of(place.db, part)).sum();
        let fan_out = self.fan_outs.begin_shaped((self.link, place.ticket), shape, parts.len());
        let origin = ReplyTo::Part { fan_out, index: WHOLE };
        self.submit_batch(origin, builder, slots);
        Done::Later(expected)
    }

    /// Carries out parts one by one.
    fn one_by_one(
        &mut self,
        place: Place,
        shape: Shape,
        parts: &[Part<'_>],
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        if parts.is_empty() {
            shape.write(&[], reply);
            self.count(shape.counts(&[]));
            return Done::Now(None);
        }
        let ops = parts.iter().filter_map(|part| match part {
            Part::Step(Step::Op(op)) => Some(op),
            _ => None,
        });
        if self.refuses_reply(place.db, parts.len(), ops, reply) {
            return Done::Now(None);
        }
        if !parts.iter().all(Part::is_read) {
            self.wrote.note(place.db);
        }
        self.stats.load.on_begun(place.db, 1);
        if place.db == Db::EVENTUAL && self.peers.service == Service::Full {
            let (mut answers, mut batch) = (Vec::new(), None);
            for part in parts {
                let Part::Step(Step::Op(op)) = part else { continue };
                answers.push(self.local(place.db, op));
                batch = batch.max(self.replica.group_commit.wait_for_key(place.db, op.key));
            }
            shape.write(&answers, reply);
            self.count(shape.counts(&answers));
            return Done::Now(batch.map(Wait::Durable));
        }
        self.asked.on_begun(self.now.mono, place.ticket, place.db);
        // No part may overtake an earlier one on the same key.
        let mut place = place;
        place.behind = true;
        let fan_out = self.fan_outs.begin_shaped((self.link, place.ticket), shape, parts.len());
        let mut expected = 0;
        for (index, part) in parts.iter().enumerate() {
            let origin = ReplyTo::Part { fan_out, index: index as u32 };
            match part {
                Part::Step(Step::Op(op)) => {
                    expected += self.submit_op(place, origin, self.replica.store.key(op.key), op)
                }
                Part::SetAll(_) | Part::Step(_) => {
                    let slots = slots_of(part.keys(), self.replica.store.slots());
                    let mut builder = Builder::new(std::iter::empty());
                    part.push(&mut builder);
                    self.submit_batch(origin, builder, slots.unwrap_or_default());
                }
            }
        }
        Done::Later(expected)
    }

    /// Counts the requests of a transaction that is answered immediately.
    fn count(&mut self, counts: Option<Counts>) {
        if let Some(counts) = counts {
            self.stats.count_each(self.now.mono, self.observer, &counts);
        }
    }

    /// WATCH: reads the versions of its keys.
    pub(super) fn watch(
        &mut self,
        place: Place,
        keys: Args<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        if place.db != Db::STRONG {
            reply.error(needs_strong("WATCH"));
            return Done::Now(None);
        }
        let parts: Vec<Part<'_>> = keys.iter().map(|key| Part::Step(Step::Watch { key })).collect();
        let shape = Shape::Watch(keys.iter().map(Into::into).collect());
        self.atomic_batch(place, &[], shape, &parts, reply)
    }

    /// COPY, RENAME, RENAMENX.
    pub(super) fn copy(
        &mut self,
        place: Place,
        (name, how): (&str, How),
        (from, to): (&[u8], &[u8]),
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let step = Step::Copy { from, to, how };
        let slots = slots_of(step.keys(), self.replica.store.slots()).unwrap_or_default();
        if how == How::Move && place.db == Db::STRONG && !slots.1.is_empty() {
            self.wrote.note(place.db);
            self.stats.load.on_begun(place.db, 1);
            self.asked.on_begun(self.now.mono, place.ticket, place.db);
            let number = self.renames.begin((self.link, place.ticket), from, to);
            let mut builder = Builder::new(std::iter::empty());
            builder.push(&step);
            self.submit_batch(ReplyTo::Rename { number }, builder, slots);
            // Later requests must see all of its effects.
            return Done::Alone(0);
        }
        self.alone(place, name, Part::Step(step), reply)
    }

    /// One part that must be atomic.
    fn alone(
        &mut self,
        place: Place,
        name: &str,
        part: Part<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        if place.db != Db::STRONG {
            reply.error(needs_strong(name));
            return Done::Now(None);
        }
        self.atomic_batch(place, &[], Shape::Joined(Join::One), &[part], reply)
    }

    pub(super) fn eval(
        &mut self,
        place: Place,
        eval: Eval<'_>,
        user: Option<&User>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        self.paxos.lua().begin_request();
        match self.prepare(place, eval, (user, reply.style())) {
            Ok(Prepared::Op(op)) => {
                self.op(place, "EVAL", self.replica.store.key(op.key), &op, reply)
            }
            Ok(Prepared::Call(encoded)) => {
                let call = encoded.call();
                if eval.operands().0.is_empty() || self.paxos.leads_alone(self.replica) {
                    return self.script_at_once(&call, reply);
                }
                self.alone(place, "EVAL", Part::Step(Step::Script(call)), reply)
            }
            Err(error) => {
                reply.error(error);
                Done::Now(None)
            }
        }
    }

    /// The scripts of a transaction, in order; none if their texts and arguments are too large.
    fn prepare_all<'a>(
        &mut self,
        place: Place,
        transaction: &'a Transaction,
        client: (Option<&User>, Style),
    ) -> Option<Vec<Result<Prepared<'a>, String>>> {
        self.paxos.lua().begin_request();
        let (mut all, mut room) = (Vec::new(), BATCH_SIZE_MAX);
        for args in transaction.requests.iter() {
            let called = Spec::of(args).ok().filter(|called| called.runs_script());
            if let Some(Ok(Command::Eval(eval))) = called.map(|called| Command::of(called, args)) {
                let prepared = self.prepare(place, eval, client);
                if let Ok(Prepared::Call(call)) = &prepared {
                    room = room.checked_sub(call.size())?;
                }
                all.push(prepared);
            }
        }
        Some(all)
    }

    fn plan_script<'a>(&mut self, script: &'a Result<Prepared<'_>, String>, plan: &mut Plan<'a>) {
        let step = match script {
            Ok(Prepared::Call(call)) => Step::Script(call.call()),
            Ok(Prepared::Op(op)) => Step::Op(*op),
            Err(error) => return plan.error(error),
        };
        match step {
            Step::Script(call) if step.keys().next().is_none() => {
                plan.known(self.run_here(&call).0)
            }
            _ => plan.join(Join::One, std::iter::once(Part::Step(step))),
        }
    }

    /// The expected size of a part's answer, by this node's copy.
    fn expected_of(&self, db: Db, part: &Part<'_>) -> usize {
        match part {
            Part::Step(Step::Op(op)) => self.expected(db, op),
            Part::Step(Step::Script(call)) => {
                call.keys.iter().map(|key| self.expected(db, &Op::new(key, Action::Get))).sum()
            }
            Part::SetAll(_) | Part::Step(_) => 0,
        }
    }
}

/// How the answers to a command say that a key does not exist, if it looks keys up.
const fn absence(command: &Command<'_>) -> Option<Absence> {
    match command {
        Command::Op { op, .. } => op.absence(),
        Command::Exists { .. } => Kind::Exists.absence(),
        Command::MGet { .. } => Kind::Get.absence(),
        _ => None,
    }
}
