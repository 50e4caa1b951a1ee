//! The sequence of steps in an aggregation.
//!
//! As in Redis, a SORTBY and a LIMIT without a GROUPBY between them are one step, at the place of the first.

use std::cmp::Ordering;

use super::{
    expression::Expression,
    groups::{Grouping, Groups},
};
use crate::{
    error::{Result, at_most, check_result_size, fault, shown},
    limits::{FIELDS_MAX, MERGE_WORK_MAX},
    value::{Name, Row},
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
    pub(crate) fn run_on(&self, row: &mut Row) -> Result<bool> {
        match self {
            Self::Apply(expression, name) => row.set(name, expression.evaluate(row)?),
            Self::Filter(expression) => return Ok(expression.evaluate(row)?.is_true()),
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

    /// Estimates the work for one row.
    pub(crate) fn work(&self, row: &Row) -> usize {
        let operations = match self {
            Self::Apply(expression, _) | Self::Filter(expression) => expression.operands,
            Self::Group(grouping) => {
                grouping.groups_of(row).saturating_mul(1 + grouping.outputs().count())
            }
            Self::Page(page) => 1 + 4 * page.order.len(),
        };
        operations.saturating_mul(1 + row.size() / 1024).min(MERGE_WORK_MAX + 1)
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
    pub(crate) fn trim(&self, rows: &mut Vec<Row>) {
        rows.sort_by(|a, b| self.compare(a, b));
        rows.truncate(self.end());
    }

    /// A row without the property comes last in both directions. Null is the least value.
    fn compare(&self, a: &Row, b: &Row) -> Ordering {
        let mut orders =
            self.order.iter().map(|(name, is_descending)| match (a.find(name), b.find(name)) {
                (Some(a), Some(b)) if *is_descending => b.cmp(a),
                (Some(a), Some(b)) => a.cmp(b),
                (a, b) => b.is_some().cmp(&a.is_some()),
            });
        let tie = || if self.is_descending() { b.default_order(a) } else { a.default_order(b) };
        orders.find(|order| order.is_ne()).unwrap_or_else(tie)
    }
}

/// The rows of an aggregation after the parts were merged.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) rows: Vec<Row>,
    /// The number of rows after the last FILTER or GROUPBY.
    pub(crate) total: u64,
}

impl Table {
    pub(crate) fn of_groups(groups: Groups, grouping: &Grouping) -> Self {
        let mut table = Self { total: groups.states.len() as u64, rows: groups.finish(grouping) };
        table.fix_order();
        table
    }

    pub(crate) fn run(&mut self, steps: &[Step], size_max: usize) -> Result<()> {
        let mut work = 0;
        for step in steps {
            work += self.rows.iter().map(|row| step.work(row)).sum::<usize>();
            at_most(work, MERGE_WORK_MAX, "operations after the first GROUPBY or SORTBY")?;
            match step {
                Step::Apply(..) => self.run_per_row(step, size_max)?,
                Step::Filter(_) => {
                    self.run_per_row(step, size_max)?;
                    self.total = self.rows.len() as u64;
                }
                Step::Group(grouping) => {
                    let mut groups = Groups::default();
                    for row in &self.rows {
                        groups.add(grouping, row, size_max)?;
                    }
                    *self = Self::of_groups(groups, grouping);
                }
                Step::Page(page) => {
                    page.trim(&mut self.rows);
                    self.rows.drain(..page.offset.min(self.rows.len()));
                    self.fix_order();
                }
            }
        }
        Ok(())
    }

    fn run_per_row(&mut self, step: &Step, size_max: usize) -> Result<()> {
        let mut size = 0;
        for mut row in std::mem::take(&mut self.rows) {
            if step.run_on(&mut row)? {
                size += row.size();
                check_result_size(size, size_max)?;
                self.rows.push(row);
            }
        }
        Ok(())
    }

    /// Makes the current order the one that breaks ties in later steps.
    fn fix_order(&mut self) {
        for (at, row) in (0_u64..).zip(&mut self.rows) {
            (row.key, row.distance) = (at.to_be_bytes().to_vec(), 0.0);
        }
    }
}
