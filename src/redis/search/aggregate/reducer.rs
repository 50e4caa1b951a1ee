//! The reducers of GROUPBY.
//!
//! A reducer collects values in a [`State`], and now and then drops those that can't affect its result. So the states
//! of two shards are merged by concatenation, and the result does not depend on the order of the rows.

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    error::{Result, fault, shown},
    pausing::PausingMeter,
    value::{Name, Row, Value, size_of_values},
    words::{Words, keyword, property},
};

/// A state is compacted when it has doubled, and grown by this many values.
const SLACK: usize = 16;
/// The position of the value in a candidate of FIRST_VALUE or RANDOM_SAMPLE.
const VALUE_AT: usize = 3;

#[derive(Clone, Debug)]
pub(crate) struct Reducer {
    function: Function,
    /// The property that is reduced, unless it is COUNT, and then that after BY.
    pub(crate) properties: Vec<Name>,
    pub(crate) name: Name,
}

#[derive(Clone, Copy, Debug)]
enum Function {
    Average,
    Count,
    CountDistinct,
    Deviation,
    First { is_descending: bool },
    Max,
    Min,
    Quantile(f64),
    Sample(usize),
    Sum,
    ToList,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// How many values were added.
    pub(crate) count: u64,
    pub(crate) values: Vec<Value>,
    /// The bytes of `values`.
    pub(crate) size: usize,
    compacted_len: usize,
}

impl State {
    pub(crate) fn new(count: u64, values: Vec<Value>) -> Self {
        Self { count, size: size_of_values(&values), compacted_len: values.len(), values }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.size += other.size;
        self.values.extend(other.values);
    }

    fn push(&mut self, value: Value) {
        self.count += 1;
        self.size += value.size();
        self.values.push(value);
    }
}

impl Reducer {
    /// Parses what follows REDUCE.
    pub(crate) fn parse(words: &mut Words<'_>) -> Result<Self> {
        let word = words.word("REDUCE")?;
        let option = keyword(word);
        let all = words.list(&option)?;
        let mut args = Words(all);
        let mut properties = Vec::from_iter(args.next().map(|name| Name::from(property(name))));
        let function = match option.as_str() {
            "AVG" => Function::Average,
            "COUNT" => Function::Count,
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Function::CountDistinct,
            "FIRST_VALUE" => {
                if args.eat("BY") {
                    properties.push(property(args.word("BY")?).into());
                }
                Function::First { is_descending: !args.eat("ASC") && args.eat("DESC") }
            }
            "MAX" => Function::Max,
            "MIN" => Function::Min,
            "QUANTILE" => match args.number(&option)? {
                fraction @ 0.0..=1.0 => Function::Quantile(fraction),
                _ => return Err(fault!("Percentage must be between 0.0 and 1.0")),
            },
            "RANDOM_SAMPLE" => Function::Sample(args.count(&option)?),
            "STDDEV" => Function::Deviation,
            "SUM" => Function::Sum,
            "TOLIST" => Function::ToList,
            _ => return Err(fault!("No such reducer: {}", shown(word)).unless_missing(word)),
        };
        if !args.0.is_empty() || properties.is_empty() != matches!(function, Function::Count) {
            return Err(fault!("Bad arguments for {option}: wrong number of arguments"));
        }
        let name = if words.eat("AS") {
            words.word("AS")?.to_vec()
        } else {
            let arguments = all.iter().map(property).collect::<Vec<_>>().join(&b',');
            [b"__generated_alias", word, &arguments].concat().to_ascii_lowercase()
        };
        Ok(Self { function, properties, name: name.into() })
    }

    /// Returns the most bytes by which a row makes a state grow.
    pub(crate) fn growth(&self, row: &Row) -> usize {
        let inputs = self.properties.iter().map(|name| row.get(name));
        let candidate_size = 4 * size_of::<Value>() + row.key.len();
        let candidates = match self.function {
            Function::First { .. } => 1,
            Function::Sample(_) => inputs.clone().map(|input| input.items().len()).sum(),
            _ => 0,
        };
        let stored = self.properties.first().and_then(|name| row.stored(name));
        inputs.chain(stored).map(Value::size).sum::<usize>() + candidates * candidate_size
    }

    pub(crate) fn add(&self, state: &mut State, row: &Row, meter: &PausingMeter<'_>) {
        let input = |at: usize| self.properties.get(at).map_or(&Value::Null, |name| row.get(name));
        let is_value = |item: &&Value| !item.is_null();
        let items = input(0).items().iter().filter(is_value);
        let stored = || self.properties.first().and_then(|name| row.stored(name));
        let listed = || stored().unwrap_or_else(|| input(0)).items().iter().filter(is_value);
        // A candidate is a list of what orders it, then the value, and then the stored value if that differs.
        let candidate = |by: Value, value: &Value, stored: Option<&Value>| {
            let key = Value::Text(row.key.clone());
            let mut list = vec![by, Value::Number(row.distance), key, value.clone()];
            list.extend(stored.cloned());
            Value::List(list)
        };
        match self.function {
            Function::Count => state.count += 1,
            Function::CountDistinct | Function::ToList => {
                listed().for_each(|item| state.push(item.clone()))
            }
            Function::First { .. } => state.push(candidate(input(1).clone(), input(0), stored())),
            Function::Sample(_) => listed().for_each(|item| {
                state.push(candidate(Value::Number(xxh3_64(&row.key) as f64), item, None))
            }),
            Function::Average
            | Function::Deviation
            | Function::Max
            | Function::Min
            | Function::Quantile(_)
            | Function::Sum => {
                items
                    .filter_map(Value::to_number)
                    .for_each(|number| state.push(Value::Number(number)));
            }
        }
        if state.values.len() >= 2 * state.compacted_len + SLACK {
            *state =
                State::new(state.count, self.compact(std::mem::take(&mut state.values), meter));
        }
    }

    /// Returns the result, and its [stored](Row::stored) value if it has one.
    pub(crate) fn finish(&self, state: State, meter: &PausingMeter<'_>) -> (Value, Option<Value>) {
        let values = self.compact(state.values, meter);
        let first = values.first().filter(|_| matches!(self.function, Function::First { .. }));
        let stored = first.and_then(|candidate| candidate.items().get(VALUE_AT + 1).cloned());
        (self.result(values, state.count as f64), stored)
    }

    fn result(&self, values: Vec<Value>, count: f64) -> Value {
        let numbers = values.iter().filter_map(Value::to_number);
        let mut chosen =
            values.iter().filter_map(|candidate| candidate.items().get(VALUE_AT).cloned());
        Value::Number(match self.function {
            Function::Average => rounded(exact_sum(&values)) / count.max(1.0),
            Function::Count => count,
            Function::CountDistinct => values.len() as f64,
            Function::Deviation => {
                let mean = rounded(exact_sum(&values)) / count;
                let squares: f64 = numbers.map(|number| (number - mean) * (number - mean)).sum();
                (squares / (count - 1.0).max(1.0)).sqrt()
            }
            Function::First { .. } => return chosen.next().unwrap_or(Value::Null),
            Function::Max | Function::Min | Function::Sum => rounded(exact_sum(&values)),
            Function::Quantile(fraction) => {
                let at = ((fraction * count).ceil() as usize).saturating_sub(1);
                values.get(at).and_then(Value::to_number).unwrap_or(0.0)
            }
            Function::Sample(_) => return Value::List(chosen.collect()),
            Function::ToList => return Value::List(values),
        })
    }

    fn compact(&self, mut values: Vec<Value>, meter: &PausingMeter<'_>) -> Vec<Value> {
        meter.count(values.len());
        match self.function {
            Function::Average | Function::Sum => {
                return exact_sum(&values).into_iter().map(Value::Number).collect();
            }
            Function::Count | Function::Deviation | Function::Quantile(_) => {
                meter.sort(&mut values, Value::cmp)
            }
            Function::CountDistinct | Function::ToList => {
                meter.sort(&mut values, Value::cmp);
                values.dedup_by(|later, kept| {
                    meter.count(2);
                    later == kept
                });
            }
            Function::First { is_descending } => {
                let first = values.into_iter().min_by(|a, b| {
                    let [a_by, b_by] =
                        [a, b].map(|candidate| candidate.items().first().unwrap_or(&Value::Null));
                    a_by.sort_order(b_by, is_descending).then_with(|| a.cmp(b))
                });
                return Vec::from_iter(first);
            }
            Function::Max => return Vec::from_iter(values.into_iter().max()),
            Function::Min => return Vec::from_iter(values.into_iter().min()),
            Function::Sample(count) => {
                meter.sort(&mut values, Value::cmp);
                values.truncate(count);
            }
        }
        values
    }
}

/// Returns a few numbers of growing magnitude with exactly the same sum, by Shewchuk's method.
fn exact_sum(values: &[Value]) -> Vec<f64> {
    let mut partials: Vec<f64> = Vec::new();
    for mut sum in values.iter().filter_map(Value::to_number) {
        partials.retain_mut(|partial| {
            (sum, *partial) = two_sum(sum, *partial);
            *partial != 0.0
        });
        partials.push(sum);
    }
    partials
}

/// Returns the rounded sum and its error.
fn two_sum(a: f64, b: f64) -> (f64, f64) {
    let (large, small) = if a.abs() < b.abs() { (b, a) } else { (a, b) };
    let sum = large + small;
    (sum, if sum.is_finite() { small - (sum - large) } else { 0.0 })
}

/// Returns the number nearest to an exact sum.
fn rounded(mut partials: Vec<f64>) -> f64 {
    let (mut sum, mut error) = (0.0, 0.0);
    while error == 0.0
        && let Some(partial) = partials.pop()
    {
        (sum, error) = two_sum(sum, partial);
    }
    // If the sum lay halfway between two numbers, the smaller partials decide.
    let other = sum + 2.0 * error;
    let is_pulled = partials.last().is_some_and(|next| (*next < 0.0) == (error < 0.0));
    if is_pulled && other - sum == 2.0 * error { other } else { sum }
}
