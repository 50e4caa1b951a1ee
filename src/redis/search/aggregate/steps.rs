//! The sequence of steps in an aggregation.
//!
//! As in Redis, a SORTBY and a LIMIT without a GROUPBY between them are one step, at the place of the first.

use std::cmp::Ordering;

use super::{
    expression::Expression,
    groups::{Grouping, Groups},
};
use crate::{
    error::{Result, ResultLimit, at_most, fault, shown},
    limits::FIELDS_MAX,
    pausing::PausingMeter,
    value::{Name, Row, Value, size_of_rows},
    words::{Words, keyword},
};

/// How many results FT.SEARCH and SORTBY give without a limit.
pub(crate) const DEFAULT_COUNT: usize = 10;

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Apply(Expression, Name),
    Filter(Expression),
    Group(Grouping),
    Page(Page),
}

impl Step {
    /// Whether the step looks at one row at a time.
    pub(crate) const fn is_per_row(&self) -> bool {
        matches!(self, Self::Apply(..) | Self::Filter(_))
    }

    /// Runs an APPLY or a FILTER. Returns whether the row stays.
    pub(crate) fn run_on(&self, row: &mut Row, meter: &PausingMeter<'_>) -> Result<bool> {
        match self {
            Self::Apply(expression, name) => {
                meter.spend(row.search_steps(name))?;
                row.set(name, expression.evaluate(row, meter)?);
            }
            Self::Filter(expression) => {
                meter.spend(1)?;
                return Ok(expression.evaluate(row, meter)?.is_true());
            }
            Self::Group(_) | Self::Page(_) => {}
        }
        Ok(true)
    }

    /// Returns the properties that the step reads.
    pub(crate) fn inputs(&self) -> Vec<&Name> {
        match self {
            Self::Apply(expression, _) | Self::Filter(expression) => {
                expression.properties.iter().collect()
            }
            Self::Group(grouping) => {
                let reduced = grouping.reducers.iter().flat_map(|reducer| &reducer.properties);
                grouping.properties.iter().chain(reduced).collect()
            }
            Self::Page(page) => page.order.iter().map(|(name, _)| name).collect(),
        }
    }
}

/// SORTBY and LIMIT.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    /// The properties to sort by, and whether each is descending.
    pub(crate) order: Vec<(Name, bool)>,
    pub(crate) offset: usize,
    pub(crate) count: usize,
}

impl Default for Page {
    fn default() -> Self {
        Self { order: Vec::new(), offset: 0, count: DEFAULT_COUNT }
    }
}

impl Page {
    pub(crate) const fn end(&self) -> usize {
        self.offset.saturating_add(self.count)
    }

    pub(crate) fn is_descending(&self) -> bool {
        self.order.last().is_some_and(|(_, is_descending)| *is_descending)
    }

    pub(crate) fn parse_limit(&mut self, words: &mut Words<'_>) -> Result<()> {
        let mut count =
            || words.count("LIMIT").map_err(|_| fault!("LIMIT needs two numeric arguments"));
        (self.offset, self.count) = (count()?, count()?);
        Ok(())
    }

    /// Parses what follows SORTBY in FT.AGGREGATE.
    pub(crate) fn parse_order(&mut self, words: &mut Words<'_>) -> Result<()> {
        if !self.order.is_empty() {
            return Err(fault!(
                "Multiple SORTBY steps are not allowed. Sort multiple fields in a single step"
            ));
        }
        for word in words.list("SORTBY")?.iter() {
            match (word, keyword(word).as_str(), self.order.last_mut()) {
                ([b'@', name @ ..], ..) => self.order.push((name.into(), false)),
                (_, direction @ ("ASC" | "DESC"), Some(last)) => last.1 = direction == "DESC",
                _ => return Err(fault!("MISSING ASC or DESC after sort field ({})", shown(word))),
            }
            at_most(self.order.len(), FIELDS_MAX, "properties in SORTBY")?;
        }
        if words.eat("MAX")
            && let count @ 1.. = words.count("MAX")?
        {
            self.count = count;
        }
        Ok(())
    }

    /// Sorts the rows, and drops those after the page.
    pub(crate) fn trim(&self, rows: &mut Vec<Row>, meter: &PausingMeter<'_>) -> Result<()> {
        let order = first_positions(rows.len(), self.end(), |a, b| {
            self.compare(&rows[a], &rows[b], meter)
        })?;
        let order = order.into_iter().inspect(|_| meter.count(2));
        let kept = order.map(|at| std::mem::take(&mut rows[at])).collect();
        meter.free(std::mem::replace(rows, kept));
        Ok(())
    }

    /// A row without the property comes last in both directions. Null is the least value.
    fn compare(&self, a: &Row, b: &Row, meter: &PausingMeter<'_>) -> Result<Ordering> {
        for (name, is_descending) in &self.order {
            let (first, second) = (a.find(name), b.find(name));
            meter.spend(a.search_steps(name) + first.map_or(0, Value::size) / 32)?;
            let order = match (first, second) {
                (Some(a), Some(b)) if *is_descending => b.cmp(a),
                (Some(a), Some(b)) => a.cmp(b),
                (a, b) => b.is_some().cmp(&a.is_some()),
            };
            if order.is_ne() {
                return Ok(order);
            }
        }
        meter.spend(1 + a.key.len() / 32)?;
        Ok(if self.is_descending() { b.default_order(a) } else { a.default_order(b) })
    }
}

/// Returns the first `count` of the positions below `len` in sorted order. It collects twice as many, and drops half.
fn first_positions(
    len: usize,
    count: usize,
    compare: impl Fn(usize, usize) -> Result<Ordering>,
) -> Result<Vec<usize>> {
    let (mut kept, mut last) = (Vec::new(), None);
    for at in 0..len {
        if last.map_or(Ok(Ordering::Less), |last| compare(at, last))?.is_lt() {
            kept.push(at);
        }
        if kept.len() / 2 >= count || at + 1 == len {
            kept = sorted(kept, &compare)?;
            kept.truncate(count);
            last = kept.last().copied();
        }
    }
    Ok(kept)
}

/// This is a stable merge sort that stops when a comparison fails, which the sorts of the standard library can't.
fn sorted(
    mut runs: Vec<usize>,
    compare: impl Fn(usize, usize) -> Result<Ordering>,
) -> Result<Vec<usize>> {
    let (mut merged, mut width) = (Vec::with_capacity(runs.len()), 1);
    while width < runs.len() {
        for pair in runs.chunks(2 * width) {
            let (mut left, mut right) = pair.split_at(width.min(pair.len()));
            let is_sorted = match (left.last(), right.first()) {
                (Some(last), Some(first)) if width > 1 => compare(*last, *first)?.is_le(),
                _ => false,
            };
            while !is_sorted && let ([a, ..], [b, ..]) = (left, right) {
                let next = if compare(*a, *b)?.is_le() { &mut left } else { &mut right };
                merged.extend(next.split_off_first());
            }
            merged.extend(left.iter().chain(right));
        }
        std::mem::swap(&mut runs, &mut merged);
        merged.clear();
        width *= 2;
    }
    Ok(runs)
}

/// The rows of an aggregation after the parts were merged.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) rows: Vec<Row>,
    /// The number of rows after the last FILTER or GROUPBY.
    pub(crate) total: u64,
}

impl Table {
    pub(crate) fn of_groups(
        groups: Groups,
        grouping: &Grouping,
        meter: &PausingMeter<'_>,
    ) -> Result<Self> {
        let mut table =
            Self { total: groups.states.len() as u64, rows: groups.finish(grouping, meter)? };
        table.fix_order(meter);
        Ok(table)
    }

    /// Runs the steps. The rows are charged to the meter as all that was allocated after it showed `base` bytes.
    pub(crate) fn run(
        &mut self,
        steps: &[Step],
        limit: ResultLimit<'_>,
        base: usize,
    ) -> Result<()> {
        // Only a page of the merged rows has to fit into a result.
        let (memory, meter) = (ResultLimit { size_max: usize::MAX, ..limit }, limit.meter);
        for step in steps {
            memory.hold(base, size_of_rows(&self.rows, meter))?;
            match step {
                Step::Apply(..) => self.run_per_row(step, limit)?,
                Step::Filter(_) => {
                    self.run_per_row(step, limit)?;
                    self.total = self.rows.len() as u64;
                }
                Step::Group(grouping) => {
                    let (mut groups, base) = (Groups::default(), meter.size());
                    for row in std::mem::take(&mut self.rows) {
                        groups.add(grouping, &row, limit, base)?;
                    }
                    *self = Self::of_groups(groups, grouping, meter)?;
                }
                Step::Page(page) => {
                    page.trim(&mut self.rows, meter)?;
                    meter.free(self.rows.drain(..page.offset.min(self.rows.len())));
                    self.fix_order(meter);
                }
            }
        }
        Ok(())
    }

    fn run_per_row(&mut self, step: &Step, limit: ResultLimit<'_>) -> Result<()> {
        let (base, mut size, mut growth) = (limit.meter.size(), 0, 0);
        for mut row in std::mem::take(&mut self.rows) {
            let old_size = row.size();
            if step.run_on(&mut row, limit.meter)? {
                size += row.size();
                growth += row.size().saturating_sub(old_size);
                at_most(size, limit.size_max, "bytes in a result")?;
                limit.hold(base, growth)?;
                self.rows.push(row);
            }
        }
        Ok(())
    }

    /// Makes the current order the one that breaks ties in later steps.
    fn fix_order(&mut self, meter: &PausingMeter<'_>) {
        for (at, row) in (0_u64..).zip(&mut self.rows) {
            meter.count(4);
            (row.key, row.distance) = (at.to_be_bytes().to_vec(), 0.0);
        }
    }
}
