//! Where the operands of a query occur in one document: for phrases, SLOP, and the distance in a score.
//!
//! The positions come from the forward index. Operands without a position, such as ranges, are left out.

use super::plan::{Operation, Plan};
use crate::{contents::forward, error::Result, query::tree::Proximity};
use base::meter::Meter;

/// Finds the operands of one operator in one document after another.
#[derive(Debug)]
pub(crate) struct Positions {
    /// The terms of all operands, ordered by their ids.
    terms: Vec<Term>,
    /// The operands that the document has, each with a position.
    found: Vec<(u32, u32)>,
    /// The sorted positions of each operand that has any. Only the first `len` lists are in use.
    lists: Vec<Vec<u32>>,
    len: usize,
}

#[derive(Clone, Copy, Debug)]
struct Term {
    id: u32,
    operand: u32,
    fields: u128,
}

impl Positions {
    pub(crate) fn new(operands: &[Plan<'_>], meter: &Meter) -> Result<Self> {
        let mut terms = Vec::new();
        for (operand, plan) in (0..).zip(operands) {
            collect(plan, operand, &mut terms, meter)?;
        }
        terms.sort_unstable_by_key(|term| term.id);
        Ok(Self { terms, found: Vec::new(), lists: Vec::new(), len: 0 })
    }

    /// Finds the operands in a document.
    pub(crate) fn read(&mut self, forward: &[u8], meter: &Meter) -> Result<()> {
        self.found.clear();
        meter.spend(1 + forward.len() / 4)?;
        for token in forward::tokens(forward) {
            let first = self.terms.partition_point(|term| term.id < token.term);
            for term in self.terms[first..].iter().take_while(|term| term.id == token.term) {
                meter.spend(1)?;
                if term.fields >> token.field & 1 == 0 {
                    continue;
                }
                if self.found.len() == self.found.capacity() {
                    // This list doubles, as do those that are made of it. All are kept for the next document.
                    meter.allocate_each(self.found.len(), 2 * size_of::<(u32, u32)>())?;
                }
                self.found.push((term.operand, token.position));
            }
        }
        self.found.sort_unstable();
        self.len = 0;
        for of_operand in self.found.chunk_by(|a, b| a.0 == b.0) {
            if self.len == self.lists.len() {
                self.lists.push(Vec::new());
            }
            self.lists[self.len].clear();
            self.lists[self.len].extend(of_operand.iter().map(|(_, position)| position));
            self.len += 1;
        }
        Ok(())
    }

    pub(crate) fn are_near(&self, proximity: Proximity, meter: &Meter) -> Result<bool> {
        let lists = &self.lists[..self.len];
        let [first, others @ ..] = lists else { return Ok(true) };
        let width_max = proximity.slop.unwrap_or(usize::MAX).saturating_add(others.len());
        let fits = |start: u32, end: Option<u32>| {
            end.is_some_and(|end| (end - start) as usize <= width_max)
        };
        let is_start = |start: u32| {
            if proximity.is_ordered {
                let next = |at: u32, list: &Vec<u32>| first_from(list, at.checked_add(1)?);
                fits(start, others.iter().try_fold(start, next))
            } else {
                lists.iter().all(|list| fits(start, first_from(list, start)))
            }
        };
        let starts = if proximity.is_ordered { std::slice::from_ref(first) } else { lists };
        for start in starts.iter().flatten() {
            meter.spend(lists.len())?;
            if is_start(*start) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the whole part of the root of the summed squares of the least distances between neighbouring operands.
    pub(crate) fn distance(&self) -> u64 {
        let least = |a: &[u32], b: &[u32]| {
            a.iter().filter_map(|at| Some(first_from(b, *at)? - at)).min().unwrap_or(u32::MAX)
        };
        let pairs = self.lists[..self.len].windows(2);
        let distances =
            pairs.map(|pair| u64::from(least(&pair[0], &pair[1]).min(least(&pair[1], &pair[0]))));
        distances.map(|distance| distance * distance).fold(0, u64::saturating_add).isqrt()
    }
}

/// A phrase of single terms, each with its fields. One pass over a document finds it, without lists of positions.
#[derive(Debug)]
pub(crate) struct Phrase(Vec<(u32, u128)>);

impl Phrase {
    pub(crate) fn of(operands: &[Plan<'_>], proximity: Proximity) -> Option<Self> {
        if proximity != Proximity::PHRASE || operands.len() > u64::BITS as usize {
            return None;
        }
        let single = |plan: &Plan<'_>| match &plan.operation {
            Operation::Lists(_, Some(terms)) if terms.ids.len() == 1 && !terms.is_stem => {
                Some((terms.ids[0], terms.fields))
            }
            _ => None,
        };
        operands.iter().map(single).collect::<Option<_>>().map(Self)
    }

    pub(crate) fn is_in(&self, forward: &[u8]) -> bool {
        if !self.0.windows(2).all(|pair| forward::may_follow(forward, pair[0].0, pair[1].0)) {
            return false;
        }
        // Bit `i` of `matched` says that the first `i + 1` terms end at `position`.
        let (mut matched, mut position) = (0_u64, 0);
        for token in forward::tokens(forward) {
            let mut fitting = 0;
            for (at, (term, fields)) in self.0.iter().enumerate() {
                if *term == token.term && fields >> token.field & 1 == 1 {
                    fitting |= 1 << at;
                }
            }
            if fitting != 0 {
                let continued = if token.position - position == 1 { matched << 1 } else { 0 };
                (matched, position) = (fitting & (continued | 1), token.position);
                if matched >> (self.0.len() - 1) == 1 {
                    return true;
                }
            }
        }
        false
    }
}

fn first_from(list: &[u32], position: u32) -> Option<u32> {
    list.get(list.partition_point(|other| *other < position)).copied()
}

/// Appends the terms of a plan, which is a part of `operand`.
fn collect(plan: &Plan<'_>, operand: u32, out: &mut Vec<Term>, meter: &Meter) -> Result<()> {
    match &plan.operation {
        Operation::And(plans, _) | Operation::Or(plans) => {
            plans.iter().try_for_each(|plan| collect(plan, operand, out, meter))
        }
        Operation::Lists(_, Some(terms)) => {
            meter.allocate_each(terms.ids.len(), 2 * size_of::<Term>())?;
            out.extend(terms.ids.iter().map(|id| Term { id: *id, operand, fields: terms.fields }));
            Ok(meter.spend(1 + terms.ids.len())?)
        }
        Operation::Optional(plan) => collect(plan, operand, out, meter),
        Operation::All
        | Operation::Lists(_, None)
        | Operation::Not(_)
        | Operation::Numbers(..)
        | Operation::VectorRange(..) => Ok(meter.spend(1)?),
    }
}
