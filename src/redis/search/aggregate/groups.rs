//! GROUPBY: the groups of rows, each with the states of its reducers.
//!
//! A row whose property is a list belongs to a group for each item. Groups come out in the order of their values.
//!
//! If a property also has a [stored](Row::stored) value, the group has a list of both.

use std::collections::BTreeMap;

use super::reducer::{Reducer, State};
use crate::{
    error::{Result, ResultLimit, at_most, fault, shown},
    limits::{EXPANSIONS_MAX, FIELDS_MAX, STEPS_MAX},
    pausing::PausingMeter,
    value::{Name, Row, Value, size_of_values},
    words::Words,
};

#[derive(Clone, Debug)]
pub(crate) struct Grouping {
    pub(crate) properties: Vec<Name>,
    pub(crate) reducers: Vec<Reducer>,
}

impl Grouping {
    pub(crate) fn parse(words: &mut Words<'_>) -> Result<Self> {
        let mut grouping = Self { properties: Vec::new(), reducers: Vec::new() };
        for word in words.list("GROUPBY")?.iter() {
            let Some(name) = word.strip_prefix(b"@") else {
                let word = shown(word);
                return Err(fault!(
                    "Bad arguments for GROUPBY: Unknown property `{word}`. Did you mean `@{word}`?"
                ));
            };
            grouping.properties.push(name.into());
            at_most(grouping.properties.len(), FIELDS_MAX, "properties in GROUPBY")?;
        }
        while words.eat("REDUCE") {
            let reducer = Reducer::parse(words)?;
            if grouping.outputs().any(|name| *name == reducer.name) {
                return Err(fault!("Property `{}` specified more than once", shown(&reducer.name)));
            }
            grouping.reducers.push(reducer);
            at_most(grouping.reducers.len(), STEPS_MAX, "reducers in GROUPBY")?;
        }
        Ok(grouping)
    }

    /// Returns the properties of the rows that come out.
    pub(crate) fn outputs(&self) -> impl Iterator<Item = &Name> {
        self.properties.iter().chain(self.reducers.iter().map(|reducer| &reducer.name))
    }

    /// Returns the number of groups to which a row belongs.
    fn groups_of(&self, row: &Row) -> usize {
        self.properties
            .iter()
            .map(|name| row.get(name).items().len().max(1))
            .fold(1, usize::saturating_mul)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    pub(crate) states: BTreeMap<Vec<Value>, Vec<State>>,
    size: usize,
}

impl Groups {
    /// Adds a row. The groups are charged to the meter as all that was allocated after it showed `base` bytes.
    pub(crate) fn add(
        &mut self,
        grouping: &Grouping,
        row: &Row,
        limit: ResultLimit<'_>,
        base: usize,
    ) -> Result<()> {
        let count = grouping.groups_of(row);
        at_most(count, EXPANSIONS_MAX, "groups for one row")?;
        let meter = limit.meter;
        for mut combination in 0..count {
            let (mut values, mut size) = (Vec::with_capacity(grouping.properties.len()), 0);
            for name in &grouping.properties {
                let items = row.get(name).items();
                let value = items.get(combination % items.len().max(1)).unwrap_or(&Value::Null);
                let stored = row.stored(name);
                let added = value.size() + stored.map_or(0, Value::size);
                size += added;
                limit.check(size)?;
                meter.spend(row.search_steps(name) + added / 8)?;
                values.push(match stored {
                    Some(stored) => Value::List(vec![value.clone(), stored.clone()]),
                    None => value.clone(),
                });
                combination /= items.len().max(1);
            }
            let states = self.states.entry(values).or_insert_with(|| {
                self.size += size + (1 + grouping.reducers.len()) * size_of::<State>();
                vec![State::default(); grouping.reducers.len()]
            });
            for (reducer, state) in grouping.reducers.iter().zip(states) {
                let (growth, old_size) = (reducer.growth(row), state.size);
                limit.check(growth)?;
                meter.spend(1 + row.properties.len() + growth / 4)?;
                reducer.add(state, row, meter);
                self.size = self.size - old_size + state.size;
                limit.hold(base, self.size)?;
            }
            limit.hold(base, self.size)?;
        }
        Ok(())
    }

    /// Returns the bytes of the groups.
    pub(crate) fn size(&self, meter: &PausingMeter<'_>) -> usize {
        let of_states = |states: &[State]| {
            states.iter().map(|state| size_of::<State>() + state.size).sum::<usize>()
        };
        let groups = self.states.iter().inspect(|_| meter.count(2));
        groups.map(|(values, states)| size_of_values(values) + of_states(states)).sum()
    }

    /// Adds the groups of another shard. No row may be added afterwards.
    pub(crate) fn merge(&mut self, other: Self) {
        for (values, states) in other.states {
            let own = self.states.entry(values).or_default();
            own.resize_with(states.len(), State::default);
            for (own, state) in own.iter_mut().zip(states) {
                own.merge(state);
            }
        }
    }

    pub(crate) fn finish(self, grouping: &Grouping, meter: &PausingMeter<'_>) -> Result<Vec<Row>> {
        let mut rows = Vec::with_capacity(self.states.len());
        let mut groups = Vec::from_iter(self.states.into_iter().inspect(|_| meter.count(2)));
        // A group with a stored value belongs where its first value is.
        meter.sort(&mut groups, |(a, _), (b, _)| {
            a.iter().map(Value::items).cmp(b.iter().map(Value::items))
        });
        for (values, states) in groups {
            meter.spend(8 * (1 + states.len()))?;
            let mut properties = Vec::new();
            for (name, value) in grouping.properties.iter().zip(values) {
                properties.extend(value.items().iter().map(|item| (name.clone(), item.clone())));
            }
            for (reducer, state) in grouping.reducers.iter().zip(states) {
                let (result, stored) = reducer.finish(state, meter);
                let values = [result].into_iter().chain(stored);
                properties.extend(values.map(|value| (reducer.name.clone(), value)));
            }
            rows.push(Row { properties, ..Row::default() });
        }
        Ok(rows)
    }
}
