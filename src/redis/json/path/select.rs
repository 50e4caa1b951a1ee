//! Evaluates a path, one segment at a time. The work is limited by counting steps, so every node fails alike.
//!
//! The steps are charged to the meter of the caller too, and so are the lists of matches once they are long.

use std::cmp::Ordering;

use super::syntax::{Comparison, Filter, Operand, Pattern, Segment, Selector};
use crate::{
    encoding::{ARRAY, OBJECT},
    error::Error,
    limits::{MATCHES_MAX, NESTING_MAX, REPEATED_SIZE_MAX, STEPS_MAX, STEPS_PER_BYTE},
    value::{Encoded, Value},
};
use base::meter::Meter;

/// Number of steps that compiling a pattern counts as, besides those for its size.
const COMPILE_STEPS: usize = 256;
/// A list of up to this many matches is not charged for its memory.
const UNCHARGED_LEN_MAX: usize = 256;
/// Comparing two objects sorts their members, which takes up to this many bytes for each of theirs.
const SORTED_PER_BYTE: usize = 32;

/// The memory of the returned list stays charged to `meter`.
pub(super) fn all<'a>(
    segments: &[Segment],
    root: Encoded<'a>,
    meter: &Meter,
) -> Result<Vec<Encoded<'a>>, Error> {
    let steps_max = STEPS_MAX.saturating_add(STEPS_PER_BYTE.saturating_mul(root.bytes.len()));
    let matches = Search { root, steps: 0, steps_max, meter }.all(segments, root)?;
    let size = matches.iter().fold(0, |size, value| value.bytes.len().saturating_add(size));
    let size_max = REPEATED_SIZE_MAX.saturating_add(NESTING_MAX.saturating_mul(root.bytes.len()));
    Error::check("total size of the path's matches in bytes", size, size_max)?;
    Ok(matches)
}

struct Search<'a, 'm> {
    root: Encoded<'a>,
    steps: usize,
    steps_max: usize,
    meter: &'m Meter,
}

impl<'a> Search<'a, '_> {
    #[inline]
    fn charge(&mut self, steps: usize) -> Result<(), Error> {
        self.steps = self.steps.saturating_add(steps);
        Error::check("number of steps to evaluate the path", self.steps, self.steps_max)?;
        Ok(self.meter.spend(steps)?)
    }

    fn all(&mut self, segments: &[Segment], from: Encoded<'a>) -> Result<Vec<Encoded<'a>>, Error> {
        let (mut found, mut next) = (vec![from], Vec::new());
        for segment in segments {
            if found.is_empty() {
                break;
            }
            for value in found.drain(..) {
                self.segment(segment, value, &mut next)?;
            }
            std::mem::swap(&mut found, &mut next);
        }
        Ok(found)
    }

    fn segment(
        &mut self,
        segment: &Segment,
        value: Encoded<'a>,
        found: &mut Vec<Encoded<'a>>,
    ) -> Result<(), Error> {
        self.selector(&segment.selector, value, found)?;
        if segment.descends {
            for child in value.children() {
                self.segment(segment, child, found)?;
            }
        }
        Ok(())
    }

    fn selector(
        &mut self,
        selector: &Selector,
        value: Encoded<'a>,
        found: &mut Vec<Encoded<'a>>,
    ) -> Result<(), Error> {
        // As in Redis, an index before the start of the array means the first item.
        let position = |index: i64| {
            let len = value.count() as i64;
            (if index < 0 { index + len } else { index }).clamp(0, len) as usize
        };
        self.charge(1)?;
        match selector {
            // As in Redis, a filter on a scalar tests the scalar itself.
            Selector::Filter(filter) if value.kind() < ARRAY => self.filter(filter, value, found),
            Selector::Filter(filter) => {
                value.children().try_for_each(|child| self.filter(filter, child, found))
            }
            Selector::Index(index) if value.kind() == ARRAY => {
                self.charge(position(*index))?;
                self.add(value.parts().nth(position(*index)), found)
            }
            Selector::Name(name) if value.kind() == OBJECT => {
                self.charge(value.count().saturating_mul(1 + name.len() / 64))?;
                self.add(value.member(name), found)
            }
            Selector::Slice { start, end, step } if value.kind() == ARRAY => {
                self.charge(position(*end))?;
                self.add(
                    value.parts().take(position(*end)).skip(position(*start)).step_by(*step),
                    found,
                )
            }
            Selector::Index(_) | Selector::Name(_) | Selector::Slice { .. } => Ok(()),
            Selector::Union(all) => all.iter().try_for_each(|one| self.selector(one, value, found)),
            Selector::Wildcard => {
                self.charge(value.count())?;
                self.add(value.children(), found)
            }
        }
    }

    fn filter(
        &mut self,
        filter: &Filter,
        value: Encoded<'a>,
        found: &mut Vec<Encoded<'a>>,
    ) -> Result<(), Error> {
        let is_match = self.test(filter, value)?;
        self.add(is_match.then_some(value), found)
    }

    fn test(&mut self, filter: &Filter, current: Encoded<'a>) -> Result<bool, Error> {
        self.charge(1)?;
        match filter {
            Filter::All(filters) | Filter::Any(filters) => {
                let decisive = matches!(filter, Filter::Any(_));
                for filter in filters {
                    if self.test(filter, current)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Filter::Compare(left, comparison, right) => {
                match (self.operand(left, current)?, self.operand(right, current)?) {
                    (Some(left), Some(right)) => self.compare(left, *comparison, right),
                    _ => Ok(*comparison == Comparison::NotEqual),
                }
            }
            Filter::Exists(operand) => Ok(self.operand(operand, current)?.is_some()),
            Filter::Matches(operand, pattern) => match self.operand(operand, current)? {
                Some(value) => self.is_match(pattern, value.value()),
                None => Ok(false),
            },
        }
    }

    /// Evaluates an operand. As in Redis, a path has a value only if it has exactly one match.
    fn operand<'o>(
        &mut self,
        operand: &'o Operand,
        current: Encoded<'a>,
    ) -> Result<Option<Encoded<'o>>, Error>
    where
        'a: 'o,
    {
        let size = self.meter.size();
        let found = match operand {
            Operand::Current(segments) => self.all(segments, current)?,
            Operand::Literal(literal) => return Ok(Some(literal.encoded())),
            Operand::Root(segments) => self.all(segments, self.root)?,
        };
        self.meter.release_to(size);
        Ok(if let [only] = found[..] { Some(only) } else { None })
    }

    fn compare(
        &mut self,
        left: Encoded<'_>,
        comparison: Comparison,
        right: Encoded<'_>,
    ) -> Result<bool, Error> {
        self.charge(left.bytes.len().min(right.bytes.len()) / 4)?;
        if left.kind() >= ARRAY && right.kind() >= ARRAY {
            self.meter.check_size(SORTED_PER_BYTE * left.bytes.len().min(right.bytes.len()))?;
        }
        let (left, right) = (left.value(), right.value());
        let order = match (left, right) {
            (Value::Null, Value::Null) => Some(Ordering::Equal),
            (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(&right)),
            (Value::Number(left), Value::Number(right)) => left.compare(right),
            (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
            _ => None,
        };
        let is_equal = || order.map_or_else(|| left == right, Ordering::is_eq);
        Ok(match comparison {
            Comparison::Equal => is_equal(),
            Comparison::Greater => order.is_some_and(Ordering::is_gt),
            Comparison::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
            Comparison::Less => order.is_some_and(Ordering::is_lt),
            Comparison::LessOrEqual => order.is_some_and(Ordering::is_le),
            Comparison::Matches => {
                let Some(pattern) = right.as_str() else { return Ok(false) };
                self.charge(COMPILE_STEPS + pattern.len().saturating_mul(2 * STEPS_PER_BYTE))?;
                let Some(pattern) = Pattern::new(pattern) else { return Ok(false) };
                self.is_match(&pattern, left)?
            }
            Comparison::NotEqual => !is_equal(),
        })
    }

    fn is_match(&mut self, pattern: &Pattern, value: Value<'_>) -> Result<bool, Error> {
        let Some(text) = value.as_str() else { return Ok(false) };
        self.charge((1 + text.len()).saturating_mul(pattern.steps_per_byte))?;
        Ok(pattern.regex.is_match(text))
    }

    #[inline]
    fn add(
        &self,
        values: impl IntoIterator<Item = Encoded<'a>>,
        found: &mut Vec<Encoded<'a>>,
    ) -> Result<(), Error> {
        for value in values {
            Error::check("number of values that the path matches", found.len() + 1, MATCHES_MAX)?;
            if found.len() == found.capacity() && found.len() >= UNCHARGED_LEN_MAX {
                self.meter.allocate_each(2 * found.len(), size_of::<Encoded<'_>>())?;
            }
            found.push(value);
        }
        Ok(())
    }
}
