//! Helpers for the tests of the search.
//!
//! Histories are generated in two ways. *Honest* ones come from a simulated key: each operation gets a moment between
//! its start and its end, and the replies come from running the operations in the order of those moments. So they are
//! linearizable by construction. *Perturbed* ones are honest ones in which one to three replies or times are falsified,
//! and may or may not still be linearizable. Times are small numbers, so that one operation often ends exactly when
//! another starts.

mod cases;
mod cross;

use std::mem::discriminant;

use super::{
    History, Model, Operation,
    cell::{Asked, Cell, Observed},
};
use crate::{
    check::cell::Action,
    command::op::{Answer, Condition, SetReply},
};
use base::rng::Rng;

fn chance(rng: &mut Rng, one_in: u64) -> bool {
    rng.below(one_in) == 0
}

fn asked(action: Action<'_>) -> Asked {
    Asked::new(b"k", action)
}

fn set<'v>(value: &'v [u8], condition: Condition<'v>) -> Action<'v> {
    Action::Set { value, condition, reply: SetReply::Outcome }
}

fn bulk(value: impl ToString) -> Answer<'static> {
    Answer::Bulk(value.to_string().into_bytes().into())
}

/// Returns a random operation. `number` is unique within a history, and is the value that a SET writes.
fn pick(rng: &mut Rng, number: u64) -> Asked {
    let value = number.to_string();
    match rng.below(10) {
        0..=4 => asked(Action::Get),
        5..=6 => asked(set(value.as_bytes(), Condition::Always)),
        7 => asked(Action::Delete),
        8 => asked(Action::Increment { by: 1 }),
        _ => asked(set(value.as_bytes(), Condition::Absent)),
    }
}

/// Replaces `answer` with a random reply, which is usually wrong.
fn lie(rng: &mut Rng, answer: &mut Answer<'static>) {
    *answer = match answer {
        Answer::Integer(_) => Answer::Integer(rng.below(5).cast_signed()),
        Answer::NotSet => Answer::Ok,
        Answer::Ok => Answer::NotSet,
        _ if chance(rng, 4) => Answer::Nil,
        _ => bulk(rng.below(7)),
    };
}

fn history(operations: Vec<Operation<Cell>>) -> History<Cell> {
    let mut history = History::new();
    operations.into_iter().for_each(|operation| history.push(operation));
    history
}

/// An operation whose reply is not computed yet.
struct Draft {
    operation: Operation<Cell>,
    /// When the operation takes effect, and a tie-breaker for equal times. `None` if it never does.
    moment: Option<(u64, u64)>,
}

/// Generates an honest history. About one in `pending_one_in` operations stays pending, and its process continues as if
/// it were a new one.
fn honest(rng: &mut Rng, count: u64, processes: u64, pending_one_in: u64) -> Vec<Operation<Cell>> {
    let mut clocks: Vec<u64> = (0..processes).map(|_| rng.below(4)).collect();
    let mut drafts: Vec<Draft> = Vec::new();
    // Long operations allow nearly every order and short ones very few, so the length varies between histories.
    let length = 1 + rng.below(4);
    for number in 0..count {
        let clock = &mut clocks[rng.below(processes) as usize];
        let start = *clock + rng.below(3);
        let pending = chance(rng, pending_one_in);
        let reach = if pending { 12 } else { length };
        let point = start + rng.below(reach);
        let end = (!pending).then(|| point + rng.below(length));
        let moment = (!pending || chance(rng, 2)).then(|| (point, rng.bits()));
        *clock = end.unwrap_or(start) + 1;
        let operation =
            Operation { start, end, op: pick(rng, number), outcome: None, client: None };
        drafts.push(Draft { operation, moment });
    }
    let mut order: Vec<usize> = (0..drafts.len()).collect();
    order.retain(|&index| drafts[index].moment.is_some());
    order.sort_by_key(|&index| drafts[index].moment);
    let mut state = Cell::initial();
    for index in order {
        let operation = &mut drafts[index].operation;
        let (next, answer) = Cell::step(&state, &operation.op);
        state = next;
        if operation.end.is_some() && !chance(rng, 16) {
            operation.outcome = Some(answer);
        }
    }
    drafts.into_iter().map(|draft| draft.operation).collect()
}

/// Falsifies one to three replies or times.
fn perturb(rng: &mut Rng, operations: &mut [Operation<Cell>]) {
    let size = operations.len() as u64;
    for _ in 0..=rng.below(3) {
        let (a, b) = (rng.below(size) as usize, rng.below(size) as usize);
        match rng.below(8) {
            0 => {
                let times = (operations[a].start, operations[a].end);
                (operations[a].start, operations[a].end) = (operations[b].start, operations[b].end);
                (operations[b].start, operations[b].end) = times;
            }
            1 => {
                let operation = &mut operations[a];
                let (earlier, later) =
                    if chance(rng, 2) { (0, rng.below(8)) } else { (rng.below(8), 0) };
                let earlier = earlier.min(operation.start);
                operation.start = operation.start - earlier + later;
                operation.end = operation.end.map(|end| end - earlier + later);
            }
            2 => operations[a].end = Some(operations[a].start),
            3..=5 => {
                if let (Some(of_a), Some(of_b)) = (&operations[a].outcome, &operations[b].outcome)
                    && discriminant(&of_a.0) == discriminant(&of_b.0)
                {
                    operations[a].outcome = Some(of_b.clone());
                }
            }
            _ => {
                if let Some(Observed(answer)) = &mut operations[a].outcome {
                    lie(rng, answer);
                }
            }
        }
    }
}

/// Generates a small history: an honest one if [`is_honest`] is true for the seed, and otherwise a perturbed one.
fn small(seed: u64) -> History<Cell> {
    let mut rng = Rng::new(seed);
    let (count, processes) = (4 + rng.below(5), 2 + rng.below(3));
    let mut operations = honest(&mut rng, count, processes, 7);
    if !is_honest(seed) {
        perturb(&mut rng, &mut operations);
    }
    history(operations)
}

/// One seed in four makes an honest history.
fn is_honest(seed: u64) -> bool {
    seed.is_multiple_of(4)
}

/// Checks the definition of linearizability by brute force: tries every order of the operations that their times allow,
/// with and without each pending one. Uses neither memoization nor the timeline, so it is independent of the search.
fn explainable(
    operations: &[Operation<Cell>],
    state: &<Cell as Model>::State,
    taken: &mut [bool],
) -> bool {
    let left = |index: usize, taken: &[bool]| operations[index].end.is_some() && !taken[index];
    if !(0..operations.len()).any(|index| left(index, taken)) {
        return true;
    }
    for index in 0..operations.len() {
        let operation = &operations[index];
        let too_early = (0..operations.len())
            .any(|other| left(other, taken) && operations[other].end < Some(operation.start));
        if taken[index] || too_early {
            continue;
        }
        let (next, answer) = Cell::step(state, &operation.op);
        if operation.outcome.as_ref().is_some_and(|seen| *seen != answer) {
            continue;
        }
        taken[index] = true;
        let found = explainable(operations, &next, taken);
        taken[index] = false;
        if found {
            return true;
        }
    }
    false
}

fn is_linearizable(history: &History<Cell>) -> bool {
    let operations = history.operations();
    explainable(operations, &Cell::initial(), &mut vec![false; operations.len()])
}
