//! Where the operands of a query occur in one document: for phrases, SLOP, and the distance in a score.
//!
//! The positions come from the forward index. Operands without a position, such as ranges, are left out.

use super::plan::{Operation, Plan};
use crate::{
    contents::forward::{self, Token},
    error::Result,
    query::tree::Proximity,
};
use base::meter::Meter;

/// Buffers for the positions of words, which are reused from one document to the next.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    tokens: Vec<Token>,
    /// The sorted positions of each operand that has any. Only the first `len` lists are in use.
    lists: Vec<Vec<u32>>,
    len: usize,
}

impl Positions {
    /// Finds the operands in a document.
    pub(crate) fn read(
        &mut self,
        operands: &[Plan<'_>],
        forward: &[u8],
        meter: &Meter,
    ) -> Result<()> {
        self.tokens.clear();
        if forward.len() > self.tokens.capacity() {
            // A token takes at least a byte of the forward index.
            meter.check_size(forward.len() * size_of::<Token>())?;
        }
        self.tokens.extend(forward::tokens(forward));
        self.lists.resize_with(operands.len(), Vec::new);
        self.len = 0;
        for operand in operands {
            let list = &mut self.lists[self.len];
            list.clear();
            collect(operand, &self.tokens, list, meter)?;
            list.sort_unstable();
            self.len += usize::from(!list.is_empty());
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

/// Appends the positions of the terms of a plan.
fn collect(plan: &Plan<'_>, tokens: &[Token], out: &mut Vec<u32>, meter: &Meter) -> Result<()> {
    match &plan.operation {
        Operation::And(plans, _) | Operation::Or(plans) => {
            plans.iter().try_for_each(|plan| collect(plan, tokens, out, meter))
        }
        Operation::Lists(_, Some(terms)) => {
            for token in tokens {
                if terms.ids.binary_search(&token.term).is_ok()
                    && terms.fields >> token.field & 1 == 1
                {
                    if out.len() == out.capacity() {
                        // The list doubles, and is kept for the next document.
                        meter.allocate_each(out.len(), size_of::<u32>())?;
                    }
                    out.push(token.position);
                }
            }
            Ok(meter.spend(1 + tokens.len() / 4)?)
        }
        Operation::Optional(plan) => collect(plan, tokens, out, meter),
        Operation::All
        | Operation::Lists(_, None)
        | Operation::Not(_)
        | Operation::Numbers(..)
        | Operation::VectorRange(..) => Ok(meter.spend(1)?),
    }
}
