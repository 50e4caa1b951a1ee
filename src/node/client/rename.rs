//! RENAME across slots. It is atomic if one node leads both slots. Otherwise it takes three steps.
//!
//! The first step reads the value with its expiry and version, the second writes it under the new name, and
//! the third deletes the old name unless that was written in between. Other clients may see both names for a
//! while. Once the second step was sent, the client gets an error other than INDOUBT only if that step was
//! refused, since the new name may already have the value.

use crate::{
    LinkId, Node,
    conn::Ticket,
    ctx::Ctx,
    paxos::{
        Paxos,
        request::{CROSS_SLOT, IN_DOUBT, ReplyTo, slots_of},
    },
};
use base::{record::Version, time::Now};
use data::command::{
    batch::{self, Builder, Step},
    op::{Action, Answer, Condition, Expiry, Op, SetReply, TimeForm},
};
use std::collections::BTreeMap;

const NO_SUCH_KEY: &str = "ERR no such key";
/// The third step found a newer version.
const CHANGED: &str = "INDOUBT the key was written while it was being renamed: the new name has the old value, and \
    the old name still exists; names with a common part in braces, as in {user1}:name, are renamed atomically";

/// RENAME requests in progress.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Renames {
    open: BTreeMap<u64, Move>,
    last: u64,
}

#[derive(Clone, Debug, Hash)]
struct Move {
    link: LinkId,
    ticket: Ticket,
    from: Box<[u8]>,
    to: Box<[u8]>,
    stage: Stage,
}

/// The step that the next answer belongs to.
#[derive(Clone, Copy, Debug, Hash)]
enum Stage {
    /// The attempt to do all at once.
    AtOnce,
    Deleting,
    Reading,
    Writing {
        version: Version,
    },
}

impl Renames {
    /// Begins with the attempt to do all at once. Returns the number.
    pub(crate) fn begin(
        &mut self,
        (link, ticket): (LinkId, Ticket),
        from: &[u8],
        to: &[u8],
    ) -> u64 {
        self.last += 1;
        let (from, to) = (from.into(), to.into());
        self.open.insert(self.last, Move { link, ticket, from, to, stage: Stage::AtOnce });
        self.last
    }
}

/// The batch of the first step.
fn read(from: &[u8]) -> Builder {
    let mut builder = Builder::new(std::iter::empty());
    let form = TimeForm { millis: true, absolute: true };
    builder.push(&Step::Watch { key: from });
    builder.push(&Step::Op(Op::new(from, Action::Get)));
    builder.push(&Step::Op(Op::new(from, Action::Ttl { form })));
    builder
}

impl Node {
    /// Takes the answer to a step, and begins the next one or replies.
    pub(crate) fn on_move(&mut self, now: Now, number: u64, answer: Answer<'static>) {
        let Some(mut open) = self.renames.open.remove(&number) else { return };
        let origin = ReplyTo::Rename { number };
        let slots = self.slots;
        let (paxos, mut ctx) = self.paxos(now);
        let outcome = match open.stage {
            Stage::AtOnce if answer == CROSS_SLOT => {
                let from = slots_of([&open.from[..]].into_iter(), slots).unwrap_or_default();
                paxos.submit_batch(&mut ctx, origin, read(&open.from).finish(), from);
                open.stage = Stage::Reading;
                Ok(())
            }
            Stage::AtOnce => Err(match answer {
                Answer::List(mut one) => one.pop().unwrap_or(IN_DOUBT),
                other => other,
            }),
            Stage::Reading => write(paxos, &mut ctx, origin, &open, &answer).map(|version| {
                open.stage = Stage::Writing { version };
            }),
            Stage::Writing { version } if answer == Answer::Ok => {
                let mut builder = Builder::new(std::iter::once((&open.from[..], version)));
                builder.push(&Step::Op(Op::new(&open.from, Action::Delete)));
                let from = slots_of([&open.from[..]].into_iter(), slots).unwrap_or_default();
                paxos.submit_batch(&mut ctx, origin, builder.finish(), from);
                open.stage = Stage::Deleting;
                Ok(())
            }
            Stage::Writing { .. } => Err(answer),
            Stage::Deleting => Err(match answer {
                Answer::List(_) => Answer::Ok,
                Answer::NilList => Answer::Error(CHANGED.into()),
                _ => IN_DOUBT,
            }),
        };
        match outcome {
            Ok(()) => {
                self.renames.open.insert(number, open);
            }
            Err(answer) => {
                self.count_answer(now, open.link, open.ticket, &[]);
                self.reply(open.link, open.ticket, |reply| answer.write(reply));
            }
        }
    }
}

/// The second step. Returns the version that was read, or the reply if there is nothing to write.
fn write(
    paxos: &mut Paxos,
    ctx: &mut Ctx<'_>,
    origin: ReplyTo,
    open: &Move,
    read: &Answer<'_>,
) -> Result<Version, Answer<'static>> {
    let Answer::List(parts) = read else { return Err(read.clone().into_owned()) };
    let (version, value, end) = match &parts[..] {
        [version, Answer::Bulk(value), Answer::Integer(end)] => (version, value, *end),
        _ => return Err(Answer::Error(NO_SUCH_KEY.into())),
    };
    let version = batch::watched(version).ok_or(IN_DOUBT)?;
    let expiry = if end < 0 { Expiry::Never } else { Expiry::At(end) };
    let (condition, reply) = (Condition::Always, SetReply::Outcome);
    let set = Action::Set { value, condition, reply, expiry };
    paxos.submit(ctx, origin, ctx.replica.store.key(&open.to), &Op::new(&open.to, set), false);
    Ok(version)
}
