//! GROUPBY: the groups of rows, each with the states of its reducers.
//!
//! A row whose property is a list belongs to a group for each item. Groups come out in the order of their values.

use std::collections::BTreeMap;

use super::reducer::{Reducer, State};
use crate::{
    error::{Result, at_most, check_result_size, fault, shown},
    limits::{EXPANSIONS_MAX, FIELDS_MAX, STEPS_MAX},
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
    pub(crate) fn groups_of(&self, row: &Row) -> usize {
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
    pub(crate) fn add(&mut self, grouping: &Grouping, row: &Row, size_max: usize) -> Result<()> {
        let count = grouping.groups_of(row);
        at_most(count, EXPANSIONS_MAX, "groups for one row")?;
        for mut combination in 0..count {
            let mut values = Vec::with_capacity(grouping.properties.len());
            for name in &grouping.properties {
                let items = row.get(name).items();
                values.push(
                    items.get(combination % items.len().max(1)).cloned().unwrap_or(Value::Null),
                );
                combination /= items.len().max(1);
            }
            let states = self.states.entry(values).or_insert_with_key(|values| {
                self.size +=
                    size_of_values(values) + (1 + grouping.reducers.len()) * size_of::<State>();
                vec![State::default(); grouping.reducers.len()]
            });
            for (reducer, state) in grouping.reducers.iter().zip(states) {
                self.size -= state.size;
                reducer.add(state, row);
                self.size += state.size;
            }
            check_result_size(self.size, size_max)?;
        }
        Ok(())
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

    pub(crate) fn finish(self, grouping: &Grouping) -> Vec<Row> {
        let rows = self.states.into_iter().map(|(values, states)| {
            let results =
                grouping.reducers.iter().zip(states).map(|(reducer, state)| reducer.finish(state));
            let properties =
                grouping.outputs().cloned().zip(values.into_iter().chain(results)).collect();
            Row { properties, ..Row::default() }
        });
        rows.collect()
    }
}
