//! The fast path from parser to reply, for pipelined single-key operations that need no other node.
//!
//! Their replies are written straight to the output. Consecutive requests of the same kind form a [`Run`], which waits
//! for the log as a whole and is counted once. Clients see no difference from the general path
//! (`tests/node/direct.rs`).

use std::iter::Peekable;

use smallvec::SmallVec;

use super::operations;
use crate::{
    Node,
    client::local,
    commands::{
        access,
        call::{Call, Request},
    },
    conn::Wait,
};
use base::{
    proto::{Args, Style},
    record::Db,
};
use data::{
    command::{
        Command,
        op::{Action, Answer, Op},
    },
    store::{Key, PREFETCH_MAX},
};

/// Maximum size of a prefetched key, in bytes. A longer first argument is seldom a key, and takes longer to hash than
/// to look up.
const PREFETCHED_SIZE_MAX: usize = 256;
/// A value of at least this size is sent straight from the store. Copying a shorter value is cheaper than the extra
/// system call that it would need in a pipeline.
const SHARED_SIZE_MIN: usize = 48 * 1024;

/// Consecutive requests of one command whose replies wait for the same batch of the log. A request that failed is a
/// run of its own.
#[derive(Clone, Copy, Debug)]
struct Run<'a> {
    first: Request<'a>,
    times: u32,
    answered: Answered,
}

/// What a reply waits for, and its error code if the request failed.
type Answered = (Option<Wait>, Option<&'static str>);

/// Executes the next requests of a pipeline that can take the fast path, and returns their size in bytes.
pub(in crate::commands) fn execute_run<'a>(
    call: &mut Call<'_>,
    requests: &mut Peekable<impl Iterator<Item = (Args<'a>, usize)> + Clone>,
) -> usize {
    let connection = call.connection();
    let (db, style, user) =
        (connection.db(), connection.spoken(Style::Resp), connection.limited_user());
    if !connection.replies.is_direct()
        || !operations::needs_no_other_node(call, db)
        || call.node.settings().slower_than_us == 0
    {
        return 0;
    }
    let size_max = call.node.clients.table.limits().output_pause;
    let mut hashed = SmallVec::<[Key<'a>; PREFETCH_MAX]>::new();
    let (mut taken, mut count, mut run) = (0, 0, None::<Run<'a>>);
    while let Some(&(args, size)) = requests.peek()
        && let (Some(called), Ok(Command::Op { op })) = Command::called(args)
        && access::is_allowed(call.node, user.as_deref(), db.number(), called, args)
    {
        if count == 0 && requests.size_hint().0 > 1 {
            let keys = requests.clone().map(|(args, _)| (db, likely_key(args)));
            call.node.replica.store.prefetch(keys, |key| hashed.push(key));
        }
        let key = hashed.get(count).copied().filter(|key| std::ptr::eq(key.bytes, op.key));
        let key = key.unwrap_or_else(|| call.node.replica.store.key(op.key));
        // Each arm is a copy of the same code, from which the compiler removes what other actions need.
        let (start, answered) = match op.action {
            Action::Get => answer(call, style, key, || Op::new(op.key, Action::Get)),
            Action::Set { expiry } => {
                answer(call, style, key, || Op { action: Action::Set { expiry }, ..op })
            }
            _ => answer(call, style, key, || op),
        };
        match &mut run {
            Some(run)
                if std::ptr::eq(run.first.called, called)
                    && run.answered == answered
                    && answered.1.is_none() =>
            {
                run.times += 1;
            }
            _ => {
                end(
                    call,
                    run.replace(Run { first: Request { called, args, style }, times: 1, answered }),
                );
                call.connection().replies.begin_run(start, answered.0, answered.1);
            }
        }
        taken += size;
        count += 1;
        requests.next();
        let connection = call.connection();
        connection.set_last_size(size);
        if connection.replies.size() > size_max {
            break;
        }
    }
    end(call, run);
    taken
}

/// Runs an operation in database 2 and writes its reply. Returns the reply's position in the output too.
#[inline(never)]
fn answer<'a>(
    call: &mut Call<'_>,
    style: Style,
    key: Key<'a>,
    op: impl FnOnce() -> Op<'a>,
) -> (u64, Answered) {
    let (op, db, mut is_large) = (op(), Db::EVENTUAL, false);
    let Node { clients, replica, peers, admin, .. } = &mut *call.node;
    let (client, traffic) = (clients.table.current(), &mut admin.stats.traffic);
    if !op.is_read() {
        client.wrote.note(db);
    }
    let (start, wait, failed) = client.connection.replies.write_direct(style, |reply| {
        let show = |answer: &Answer<'_>| match answer {
            Answer::Bulk(value) if op.action == Action::Get && value.len() >= SHARED_SIZE_MIN => {
                is_large = true
            }
            _ => answer.write(reply),
        };
        local::answer(call.now, (replica, peers), traffic, (db, key), &op, show).map(Wait::Durable)
    });
    if is_large {
        client.connection.replies.splice(replica.store.share(db, key).expect("the value is large"));
    }
    (start, (wait, failed))
}

/// Counts the requests of a run, now or when their replies are sent.
#[inline]
fn end(call: &mut Call<'_>, run: Option<Run<'_>>) {
    let Some(Run { first, times, answered: (wait, failed) }) = run else { return };
    call.connection().set_last(first.called);
    let admin = &mut call.node.admin;
    admin.stats.load.on_begun(Db::EVENTUAL, times);
    if wait.is_some() {
        call.count_later(first, times, Some(Db::EVENTUAL));
    } else {
        admin.stats.load.on_instant(call.now.mono, Db::EVENTUAL, times);
        admin.observer.count_many(first.called, failed, times);
    }
}

/// Returns the argument that is probably the request's key. A wrong guess costs only time.
#[inline]
fn likely_key(args: Args<'_>) -> &[u8] {
    args.get(1).filter(|key| key.len() <= PREFETCHED_SIZE_MAX).unwrap_or_default()
}
