//! The values and rows of results, and numbers as text.
//!
//! Values have a total order, so that they can be sorted and grouped: null, numbers, strings, lists.

use std::{borrow::Cow, cmp::Ordering, sync::Arc};

use crate::pausing::PausingMeter;

/// The name of a property. The rows of a result share it.
pub(crate) type Name = Arc<[u8]>;

#[derive(Clone, Debug)]
pub(crate) enum Value {
    List(Vec<Self>),
    Null,
    Number(f64),
    Text(Vec<u8>),
}

impl Value {
    pub(crate) fn of_bool(is_true: bool) -> Self {
        Self::Number(f64::from(is_true))
    }

    pub(crate) const fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub(crate) fn is_true(&self) -> bool {
        match self {
            Self::List(items) => !items.is_empty(),
            Self::Null => false,
            Self::Number(number) => *number != 0.0,
            Self::Text(text) => !text.is_empty(),
        }
    }

    pub(crate) fn to_number(&self) -> Option<f64> {
        match self {
            Self::List(_) | Self::Null => None,
            Self::Number(number) => Some(*number),
            Self::Text(text) => parse_number(text),
        }
    }

    pub(crate) fn to_text(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::List(_) | Self::Null => None,
            Self::Number(number) => Some(Cow::Owned(format_number(*number).into_bytes())),
            Self::Text(text) => Some(Cow::Borrowed(text)),
        }
    }

    /// Whether this value is all that `stored` says. A number may have lost digits, in its parsing or its writing.
    pub(crate) fn is_whole(&self, stored: &Self) -> bool {
        let Self::Number(number) = *self else { return self == stored };
        stored.to_number() == Some(number) && keeps_its_digits(number)
    }

    /// Returns the items of a list, or else the value itself.
    pub(crate) fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { std::slice::from_ref(self) }
    }

    /// Returns the bytes that the value takes in memory.
    pub(crate) fn size(&self) -> usize {
        let held = match self {
            Self::List(items) => size_of_values(items),
            Self::Null | Self::Number(_) => 0,
            Self::Text(text) => text.len(),
        };
        size_of::<Self>() + held
    }

    /// Compares so that null comes last in both directions.
    pub(crate) fn sort_order(&self, other: &Self, is_descending: bool) -> Ordering {
        let order = if is_descending { other.cmp(self) } else { self.cmp(other) };
        self.is_null().cmp(&other.is_null()).then(order)
    }

    pub(crate) const fn kind(&self) -> u8 {
        match self {
            Self::Null => 0,
            Self::Number(_) => 1,
            Self::Text(_) => 2,
            Self::List(_) => 3,
        }
    }
}

impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::List(a), Self::List(b)) => a.cmp(b),
            (Self::Number(a), Self::Number(b)) => compare_numbers(*a, *b),
            (Self::Text(a), Self::Text(b)) => a.cmp(b),
            _ => self.kind().cmp(&other.kind()),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

/// The properties of a document or a group.
#[derive(Clone, Debug, Default)]
pub(crate) struct Row {
    /// The key of the document. After GROUPBY or SORTBY it is the position of the row, in big-endian bytes.
    pub(crate) key: Vec<u8>,
    /// The distance in a KNN query, and otherwise 0.
    pub(crate) distance: f64,
    /// A name may occur twice in a row. Steps then compute with the first value, and the reply has the second, which is
    /// the one that the document stores.
    pub(crate) properties: Vec<(Name, Value)>,
}

impl Row {
    /// Returns a property, or null if the row lacks it.
    pub(crate) fn get(&self, name: &[u8]) -> &Value {
        self.find(name).unwrap_or(&Value::Null)
    }

    pub(crate) fn find(&self, name: &[u8]) -> Option<&Value> {
        self.properties.iter().find(|(own, _)| **own == *name).map(|(_, value)| value)
    }

    /// Returns the stored value of a property, if it is not the one that steps compute with.
    pub(crate) fn stored(&self, name: &[u8]) -> Option<&Value> {
        self.properties.iter().filter(|(own, _)| **own == *name).nth(1).map(|(_, value)| value)
    }

    /// Returns the properties as a reply has them.
    pub(crate) fn returned(&self) -> impl Iterator<Item = &(Name, Value)> {
        self.properties.chunk_by(|a, b| a.0 == b.0).filter_map(<[_]>::last)
    }

    /// Returns the most steps that it takes to find a property.
    pub(crate) const fn search_steps(&self, name: &[u8]) -> usize {
        self.properties.len() * (1 + name.len() / 32)
    }

    pub(crate) fn set(&mut self, name: &Name, value: Value) {
        self.properties.dedup_by(|second, first| second.0 == *name && first.0 == *name);
        match self.properties.iter_mut().find(|(own, _)| own == name) {
            Some((_, old)) => *old = value,
            None => self.properties.push((name.clone(), value)),
        }
    }

    /// The order of rows where the request leaves it open.
    pub(crate) fn default_order(&self, other: &Self) -> Ordering {
        compare_numbers(self.distance, other.distance).then_with(|| self.key.cmp(&other.key))
    }

    pub(crate) fn size(&self) -> usize {
        let sizes = self
            .properties
            .iter()
            .map(|(name, value)| size_of::<Name>() + name.len() + value.size());
        size_of::<Self>() + self.key.len() + sizes.sum::<usize>()
    }
}

pub(crate) fn size_of_values(values: &[Value]) -> usize {
    values.iter().map(Value::size).sum()
}

pub(crate) fn size_of_rows(rows: &[Row], meter: &PausingMeter<'_>) -> usize {
    rows.iter().inspect(|_| meter.count(1)).map(Row::size).sum()
}

/// A total order in which NaN is greatest. It ignores the sign of NaN, which differs between processors.
#[inline]
pub(crate) fn compare_numbers(a: f64, b: f64) -> Ordering {
    a.partial_cmp(&b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
}

/// Parses a number, which may be infinite but not NaN.
pub(crate) fn parse_number(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok().filter(|number: &f64| !number.is_nan())
}

pub(crate) fn parse_count(text: &[u8]) -> Option<usize> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Whether a number is sure to be the one that it was parsed from, and [`format_number`] writes all of it.
pub(crate) fn keeps_its_digits(number: f64) -> bool {
    const EXACT_INTEGER_MAX: f64 = ((1_u64 << f64::MANTISSA_DIGITS) - 1) as f64;
    number.abs() <= EXACT_INTEGER_MAX
        && (number.fract() == 0.0 || format_number(number).parse() == Ok(number))
}

/// Writes a property as Redis does: an integer in full, and another number with 12 digits.
pub(crate) fn format_number(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() < i64::MAX as f64 {
        return (number as i64).to_string();
    }
    format_digits(number, 12)
}

/// Writes a number like `%.*g` in C.
pub(crate) fn format_digits(number: f64, digits: usize) -> String {
    let trimmed = |text: &str| {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
            .to_owned()
    };
    let scientific = format!("{number:.*e}", digits - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_ascii_lowercase();
    };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if (-4..digits as i32).contains(&exponent) {
        trimmed(&format!("{number:.*}", (digits as i32 - 1 - exponent) as usize))
    } else {
        format!("{}e{exponent:+03}", trimmed(mantissa))
    }
}
