//! Transactions and LCS in databases 1 and 2. Their operations run one by one, in order and each at the consistency
//! level of its database, and the reply waits for all of them. Commands that must be atomic are refused.

use std::collections::BTreeMap;

use super::operations::{self, expected_size, needs_strong};
use crate::{
    Node,
    client::{
        background::{Kind, Many},
        fan_out::{Element, Join, Shape, Tally},
        local::{self, Way},
    },
    commands::call::{Call, Reply},
    conn::{Done, Wait},
};
use base::{
    proto::{Args, Stored, Style},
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

pub(super) fn lcs(call: &mut Call<'_>, keys: Args<'_>, ask: LcsAsk, reply: Reply<'_, '_>) -> Done {
    let gets: Vec<Op<'_>> = keys.iter().map(|key| Op::new(key, Action::Get)).collect();
    one_by_one(call, Shape::Joined(Join::Lcs(ask)), &gets, reply)
}

/// Runs the queued requests of a transaction.
pub(in crate::commands) fn exec(
    call: &mut Call<'_>,
    queued: &Stored,
    reply: Reply<'_, '_>,
) -> Done {
    let mut plan = Plan::default();
    let mut requests = Vec::with_capacity(queued.len());
    for args in queued.iter() {
        let command = Command::parse(args);
        requests
            .extend(Spec::of(args).map(|called| (called, command.as_ref().ok().and_then(absence))));
        if command.is_err_and(|error| error.needs_strong_database()) {
            call.count_level_refusal();
        }
        match command {
            Ok(command) => add(call, command, &mut plan),
            Err(error) if reply.style() == Style::Plain => plan.error(error.for_people()),
            Err(error) => plan.error(error),
        }
    }
    debug_assert_eq!(requests.len(), plan.elements.len(), "only commands are queued");
    let tally = Tally { since: call.now.mono, db: call.connection().db(), requests };
    one_by_one(call, Shape::Elements(plan.elements, tally), &plan.parts, reply)
}

/// Adds a request of a transaction to the plan.
fn add<'a>(call: &mut Call<'_>, command: Command<'a>, plan: &mut Plan<'a>) {
    let ops = |keys: Args<'a>, action| keys.iter().map(move |key| Op::new(key, action));
    let set = |(key, value)| Op::set(key, value);
    match command {
        Command::NeedsStrong { name } => plan.error(needs_strong(call, name)),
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
        Command::Time => plan.known(Answer::time(call.node.peers.clock.shown_ms(call.now.mono))),
        // Only SELECT of the current database can be queued.
        Command::Select { .. } | Command::Unwatch => plan.known(Answer::Ok),
        _ => plan.error("ERR Command not allowed inside a transaction"),
    }
}

/// Runs the operations in `parts` one by one, and replies in the form of `shape`.
fn one_by_one(call: &mut Call<'_>, shape: Shape, parts: &[Op<'_>], reply: Reply<'_, '_>) -> Done {
    let db = call.connection().db();
    if parts.is_empty() {
        return run_locally(call, db, &shape, parts, reply);
    } else if operations::refuses_reply(
        call.node,
        parts.len(),
        answer_sizes(call.node, db, parts),
        reply,
    ) {
        return Done::Now(None);
    }
    if !parts.iter().all(Op::is_read) {
        call.client().wrote.note(db);
    }
    call.node.admin.stats.load.on_begun(db, 1);
    let way = if operations::needs_no_other_node(call, db) { Way::Copy } else { Way::Majority };
    if way == Way::Majority {
        operations::count_deferred(call, None);
    }
    let size: usize = parts.iter().map(|op| op.key.len() + op.value.len()).sum();
    if parts.len() > AT_ONCE_MAX || size > AT_ONCE_SIZE_MAX {
        operations::run_in_background(
            call,
            Many::new(db, way, (shape, None), parts.iter().copied()),
        )
    } else if way == Way::Copy {
        run_locally(call, db, &shape, parts, reply)
    } else {
        operations::fan_out(call, shape, parts.iter())
    }
}

fn run_locally(
    call: &mut Call<'_>,
    db: Db,
    shape: &Shape,
    parts: &[Op<'_>],
    reply: Reply<'_, '_>,
) -> Done {
    let Node { replica, peers, admin, .. } = &mut *call.node;
    let (mut answers, mut batch) = (Vec::new(), None);
    for op in parts {
        let key = replica.store.key(op.key);
        answers.push(local::carry_out(call.now, (replica, peers), db, key, op));
        batch = batch.max(replica.group_commit.wait_for_key(db, op.key));
    }
    shape.write(&answers, reply);
    shape.count(call.now.mono, &answers, &mut admin.stats, &mut admin.observer);
    Done::Now(batch.map(Wait::Durable))
}

/// Returns the expected size of each answer. A read returns what an earlier operation in `parts` has written to its
/// key.
fn answer_sizes(node: &Node, db: Db, parts: &[Op<'_>]) -> impl Iterator<Item = usize> {
    let mut written = BTreeMap::new();
    let reads = parts.iter().rposition(Op::shows_value).map_or(0, |last| last + 1);
    parts.iter().take(reads).map(move |op| {
        if !op.is_read() {
            written.insert(op.key, op.value.len());
        }
        let own = written.get(op.key).copied().filter(|_| op.shows_value());
        own.unwrap_or_else(|| expected_size(node, db, op))
    })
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
