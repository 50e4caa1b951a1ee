//! Transactions and LCS in databases 1 and 2. Their operations run one by one, in order and each at the consistency
//! level of its database, and the reply waits for all of them. Commands that must be atomic are refused.

use std::collections::BTreeMap;

use crate::{
    client::{
        background::{Job, Kind, Many},
        executor::{Executor, Place},
        fan_out::{Element, Join, Shape, Tally},
        inquiry::Errand,
        local::Way,
    },
    conn::{Done, Transaction, Wait},
};
use base::{
    proto::{Args, Style, reply::ReplyWriter},
    record::Db,
};
use data::command::{
    Command, Spec,
    lcs::LcsAsk,
    op::{Absence, Action, Answer, Op},
};

/// Maximum number of operations, and of bytes in their keys and values, that start in one turn. A larger transaction
/// becomes a background job, because it could overflow a batch of the log or keep its own operations waiting for too
/// long.
const AT_ONCE_MAX: usize = 65_536;
const AT_ONCE_SIZE_MAX: usize = 8 * 1024 * 1024;

/// What a transaction does, and how its reply is put together.
#[derive(Default)]
struct Plan<'a> {
    elements: Vec<Element>,
    parts: Vec<Op<'a>>,
}

impl<'a> Plan<'a> {
    fn known(&mut self, answer: Answer<'static>) {
        self.elements.push(Element::Known(answer));
    }

    fn error(&mut self, error: impl ToString) {
        self.known(Answer::Error(error.to_string().into()));
    }

    fn join(&mut self, join: Join, parts: impl Iterator<Item = Op<'a>>) {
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
        let gets: Vec<Op<'_>> = keys.iter().map(|key| Op::new(key, Action::Get)).collect();
        self.one_by_one(place, Shape::Joined(Join::Lcs(ask)), &gets, reply)
    }

    /// Runs EXEC with the transaction that the connection has queued.
    pub(super) fn exec(
        &mut self,
        place: Place,
        transaction: Option<&Transaction>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let Some(transaction) = transaction else { return Done::Now(None) };
        let mut plan = Plan::default();
        let mut requests = Vec::with_capacity(transaction.requests.len());
        for args in transaction.requests.iter() {
            let command = Command::parse(args);
            requests.extend(
                Spec::of(args).map(|called| (called, command.as_ref().ok().and_then(absence))),
            );
            if command.is_err_and(|error| error.needs_strong_database()) {
                crate::conn::Host::on_level_refusal(self);
            }
            match command {
                Ok(command) => self.plan(command, &mut plan),
                Err(error) if reply.style() == Style::Plain => plan.error(error.for_people()),
                Err(error) => plan.error(error),
            }
        }
        debug_assert_eq!(requests.len(), plan.elements.len(), "only commands are queued");
        let tally = Tally { since: self.now.mono, db: place.db, requests };
        let shape = Shape::Elements(plan.elements, tally);
        self.one_by_one(place, shape, &plan.parts, reply)
    }

    /// Adds a request of a transaction to the plan.
    fn plan<'a>(&mut self, command: Command<'a>, plan: &mut Plan<'a>) {
        let ops = |keys: Args<'a>, action| keys.iter().map(move |key| Op::new(key, action));
        let set = |(key, value)| Op::set(key, value);
        match command {
            Command::Eval(_) => plan.error(self.needs_strong("EVAL")),
            Command::NeedsStrong { name } => plan.error(self.needs_strong(name)),
            Command::Op { op } => plan.join(Join::One, std::iter::once(op)),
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

    /// Runs the operations in `parts` one by one, and replies in the form of `shape`.
    fn one_by_one(
        &mut self,
        place: Place,
        shape: Shape,
        parts: &[Op<'_>],
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        if parts.is_empty() {
            shape.write(&[], reply);
            shape.count(self.now.mono, &[], self.stats, self.observer);
            return Done::Now(None);
        }
        if self.refuses_reply(parts.len(), self.answer_sizes(place.db, parts), reply) {
            return Done::Now(None);
        }
        if !parts.iter().all(Op::is_read) {
            self.wrote.note(place.db);
        }
        self.stats.load.on_begun(place.db, 1);
        let way = if self.needs_nobody(place.db) { Way::Copy } else { Way::Majority };
        if way == Way::Majority {
            self.asked.on_begun(self.now.mono, place.ticket, place.db, None);
        }
        let size: usize = parts.iter().map(|op| op.key.len() + op.value.len()).sum();
        if parts.len() > AT_ONCE_MAX || size > AT_ONCE_SIZE_MAX {
            let many = Many::new(place.db, way, (shape, None), parts.iter().copied());
            return self.inquire_alone(place.ticket, Errand::Job(Job::Many(many)));
        }
        if way == Way::Copy {
            let (mut answers, mut batch) = (Vec::new(), None);
            for op in parts {
                answers.push(self.local(place.db, op));
                batch = batch.max(self.replica.group_commit.wait_for_key(place.db, op.key));
            }
            shape.write(&answers, reply);
            shape.count(self.now.mono, &answers, self.stats, self.observer);
            return Done::Now(batch.map(Wait::Durable));
        }
        self.fan_out(place, shape, parts.iter())
    }

    /// Returns the expected size of each answer. A read returns what an earlier operation in `parts` has written to its
    /// key.
    fn answer_sizes(&self, db: Db, parts: &[Op<'_>]) -> impl Iterator<Item = usize> {
        let mut written = BTreeMap::new();
        let reads = parts.iter().rposition(Op::shows_value).map_or(0, |last| last + 1);
        parts.iter().take(reads).map(move |op| {
            if !op.is_read() {
                written.insert(op.key, op.value.len());
            }
            let own = written.get(op.key).copied().filter(|_| op.shows_value());
            own.unwrap_or_else(|| self.expected(db, op))
        })
    }
}

/// Returns which answer to a command means that a key does not exist, if the command looks keys up.
const fn absence(command: &Command<'_>) -> Option<Absence> {
    match command {
        Command::Op { op } => op.absence(),
        Command::Exists { .. } => Kind::Exists.absence(),
        Command::MGet { .. } => Kind::Get.absence(),
        _ => None,
    }
}
