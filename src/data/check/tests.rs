//! Tests of the search: what they share.
//!
//! Histories are made in two ways. *Honest* ones come from a simulated key: each operation gets a
//! moment between its start and its end, and the answers are those of the operations one by one at
//! their moments. So they are linearizable by construction. *Perturbed* ones are honest ones with
//! one to three lies about answers or times; whether they are still linearizable is for the
//! search to say. Times are small numbers, so that operations often touch.

mod cases;
mod cross;

use std::mem::discriminant;

use super::{
    History, Model, Operation,
    cell::{Asked, Cell, Told},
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

/// An operation; the number is different for each operation of a history.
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

/// Another answer than the true one.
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

/// An operation before it is answered.
struct Draft {
    operation: Operation<Cell>,
    /// When it takes effect, and a number to order those of the same time; `None` is never.
    moment: Option<(u64, u64)>,
}

/// An honest history. One operation in `pending_one_in` stays pending; its process goes on as a
/// new one would.
fn honest(rng: &mut Rng, count: u64, processes: u64, pending_one_in: u64) -> Vec<Operation<Cell>> {
    let mut clocks: Vec<u64> = (0..processes).map(|_| rng.below(4)).collect();
    let mut drafts: Vec<Draft> = Vec::new();
    // Long operations make nearly every order possible, short ones nearly none: some of each.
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

/// Tells one to three lies.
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
                if let Some(Told(answer)) = &mut operations[a].outcome {
                    lie(rng, answer);
                }
            }
        }
    }
}

/// A small history, honest when [`is_honest`] says so, else perturbed.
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

/// The definition, word by word: tries every order of the operations that time allows, with and
/// without each pending one. No memory and no list, so a second opinion.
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
