//! One shard's part of FT.AGGREGATE: its rows, or its share of the groups.
//!
//! Rows stream through the leading steps, so a GROUPBY or SORTBY needs memory only for its result. With KNN no step
//! runs here, because only the merge shows which rows count.

use std::collections::BTreeSet;

use crate::{
    aggregate::steps::Step,
    error::{Result, fault, shown},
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
    let (limit, meter) = (context.limit(), context.meter);
    let positions: Vec<usize> = match (per_row, later) {
        // Only the keys decide which rows are on the page, so the others are not loaded.
        ([], [Step::Page(page), ..]) if page.order.is_empty() => {
            meter.check_size(Best::memory(page.end(), found.len()))?;
            let mut best = Best::new(page.end(), false, meter);
            (0..found.len()).for_each(|at| best.offer(found.rank(at)));
            best.finish().iter().map(|rank| rank.at).collect()
        }
        _ => {
            meter.allocate_each(found.len(), size_of::<usize>())?;
            (0..found.len()).collect()
        }
    };
    let (score, base, mut size) = (Name::from(SCORE), meter.size(), 0);
    'rows: for at in positions {
        let mut row = loader.load(context, found.doc(at), found.rank(at).distance)?;
        if request.adds_scores {
            row.properties.insert(0, (score.clone(), Value::Number(found.score(at)?)));
        }
        for step in per_row {
            if !step.run_on(&mut row, meter)? {
                part.total -= 1;
                continue 'rows;
            }
            limit.check(row.size())?;
        }
        if let [Step::Group(grouping), ..] = later {
            part.groups.add(grouping, &row, limit, base)?;
            continue;
        }
        size += row.size();
        part.rows.push(row);
        if let [Step::Page(page), ..] = later
            && (part.rows.len() / 2 > page.end() || size > limit.size_max)
        {
            page.trim(&mut part.rows, meter)?;
            size = size_of_rows(&part.rows, meter);
        }
        limit.hold(base, size)?;
    }
    if let [Step::Page(page), ..] = later {
        page.trim(&mut part.rows, meter)?;
    }
    Ok(part)
}

/// Checks that each step has the properties that it reads. Fields of the schema are loaded even without LOAD.
fn loader<'a>(context: &'a Context<'a>, request: &Aggregation<'_>) -> Result<Loader<'a>> {
    let mut loader = Loader::default();
    loader.loads_all = request.loads_all;
    for (name, _) in context.query.distances() {
        loader.add(name, Property::required(context, name)?, context.meter)?;
    }
    let mut inputs = BTreeSet::new();
    inputs.extend(request.steps.iter().flat_map(Step::inputs).map(|name| &name[..]));
    for wanted in &request.loaded {
        if inputs.contains(&*wanted.name) {
            loader.add_input(context, &wanted.name, wanted.identifier)?;
        } else {
            let property = Property::returned(context, wanted.identifier)?;
            loader.add(&wanted.name, property, context.meter)?;
        }
    }
    let mut computed = BTreeSet::new();
    computed.extend(request.adds_scores.then_some(SCORE));
    let mut is_grouped = false;
    let loads_hash = request.loads_all && !context.definition.is_on_json();
    for step in &request.steps {
        for name in step.inputs() {
            context.meter.spend(loader.len())?;
            if computed.contains(&name[..]) || (!is_grouped && loader.has(name)) {
                continue;
            }
            if is_grouped {
                return Err(fault!("Property `{}` not loaded nor in pipeline", shown(name)));
            }
            if loads_hash {
                loader.add_input(context, name, name)?;
            } else {
                loader.add(name, Property::required(context, name)?, context.meter)?;
            }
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
