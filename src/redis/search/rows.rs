//! One shard's part of FT.AGGREGATE: its rows, or its share of the groups.
//!
//! Rows stream through the leading steps, so a GROUPBY or SORTBY needs memory only for its result. With KNN no step
//! runs here, because only the merge shows which rows count.

use std::collections::BTreeSet;

use crate::{
    aggregate::steps::Step,
    error::{Result, check_result_size, fault, shown},
    load::{Loader, Property},
    matching::{Context, Found},
    part::Matches,
    rank::Best,
    request::Aggregation,
    value::{Name, Value, size_of_rows},
};

const SCORE: &[u8] = b"__score";

pub(crate) fn collect(context: &Context<'_>, request: &Aggregation<'_>) -> Result<Matches> {
    let loader = loader(context, request)?;
    let mut found = Found::new(context, request.scorer)?;
    let nearest = context.query.nearest.as_ref().map(|(count, _)| *count);
    let (per_row, later) =
        if nearest.is_some() { (&[][..], &[][..]) } else { request.split_steps() };
    let mut part = Matches { total: found.len() as u64, nearest, ..Matches::default() };
    let positions: Vec<usize> = match (per_row, later) {
        // Only the keys decide which rows are on the page, so the others are not loaded.
        ([], [Step::Page(page), ..]) if page.order.is_empty() => {
            let mut best = Best::new(page.end(), false);
            (0..found.len()).for_each(|at| best.offer(found.rank(at)));
            best.finish().iter().map(|rank| rank.at).collect()
        }
        _ => (0..found.len()).collect(),
    };
    let (score, size_max) = (Name::from(SCORE), context.keyspace.size_max());
    let mut size = 0;
    'rows: for at in positions {
        let mut row = loader.load(context, found.doc(at), found.rank(at).distance)?;
        if request.adds_scores {
            row.properties.insert(0, (score.clone(), Value::Number(found.score(at)?)));
        }
        for step in per_row.iter().chain(later.first()) {
            context.deadline.spend(step.work(&row))?;
            if !step.run_on(&mut row)? {
                part.total -= 1;
                continue 'rows;
            }
            check_result_size(row.size(), size_max)?;
        }
        if let [Step::Group(grouping), ..] = later {
            part.groups.add(grouping, &row, size_max)?;
            continue;
        }
        size += row.size();
        part.rows.push(row);
        if let [Step::Page(page), ..] = later
            && (part.rows.len() / 2 > page.end() || size > size_max)
        {
            context.deadline.spend(part.rows.len())?;
            page.trim(&mut part.rows);
            size = size_of_rows(&part.rows);
        }
        check_result_size(size, size_max)?;
    }
    if let [Step::Page(page), ..] = later {
        page.trim(&mut part.rows);
    }
    Ok(part)
}

/// Checks that each step has the properties that it reads. Fields of the schema are loaded even without LOAD.
fn loader<'a>(context: &'a Context<'a>, request: &Aggregation<'_>) -> Result<Loader<'a>> {
    let mut loader = Loader::default();
    loader.loads_all = request.loads_all;
    for (name, _) in context.query.distances() {
        loader.add(name, Property::required(context, name)?);
    }
    let mut inputs = BTreeSet::new();
    inputs.extend(request.steps.iter().flat_map(Step::inputs).map(|name| &name[..]));
    for wanted in &request.loaded {
        let property = Property::returned(context, wanted.identifier);
        loader.add(
            &wanted.name,
            if inputs.contains(&*wanted.name) { property.into_first() } else { property },
        );
    }
    let mut computed = BTreeSet::new();
    computed.extend(request.adds_scores.then_some(SCORE));
    let mut is_grouped = false;
    let loads_hash = request.loads_all && !context.definition.is_on_json();
    for step in &request.steps {
        for name in step.inputs() {
            if computed.contains(&name[..]) || (!is_grouped && loader.has(name)) {
                continue;
            }
            if is_grouped {
                return Err(fault!("Property `{}` not loaded nor in pipeline", shown(name)));
            }
            let property = if loads_hash {
                Property::returned(context, name)
            } else {
                Property::required(context, name)?
            };
            loader.add(name, property);
        }
        match step {
            Step::Apply(_, name) => {
                computed.insert(name);
            }
            Step::Filter(_) | Step::Page(_) => {}
            Step::Group(grouping) => {
                computed.clear();
                computed.extend(grouping.outputs().map(|name| &name[..]));
                is_grouped = true;
            }
        }
    }
    Ok(loader)
}
