//! One shard's part of FT.SEARCH: its best matches, with their content.
//!
//! Any of them could be on the requested page, so a part has the matches up to the end of that page. With KNN it has
//! all of the nearest, because only the merge shows which of them count.

use crate::{
    error::Result,
    load::{Loader, Property},
    matching::{Context, Found},
    part::{Hit, Matches},
    rank::{Best, Rank},
    request::Search,
    value::Value,
};

/// The matches are ranked in chunks of this many, so that the loop need not count each.
const CHUNK: usize = 256;

pub(crate) fn select(context: &Context<'_>, search: &Search<'_>) -> Result<Matches> {
    let sorted_by =
        search.page.order.first().map(|(name, _)| Property::required(context, name)).transpose()?;
    let mut found = Found::new(context, search.scorer)?;
    let is_only = context.keyspace.is_only_part();
    let nearest = context.query.nearest.as_ref().map(|(count, _)| *count).filter(|_| !is_only);
    let count =
        if search.page.count == 0 { 0 } else { nearest.unwrap_or_else(|| search.page.end()) };
    context.meter.allocate(Best::memory(count, found.len()))?;
    let best = Best::new(count, search.page.is_descending(), context.meter);
    let ranks =
        if count == 0 { Vec::new() } else { rank(context, &mut found, sorted_by.as_ref(), best)? };

    let skipped = if is_only { search.page.offset } else { 0 };
    let mut part = Matches { total: found.len() as u64, nearest, skipped, ..Matches::default() };
    let loader = loader(context, search)?;
    let payload = context
        .definition
        .payload_field
        .as_ref()
        .filter(|_| search.with_payloads)
        .map(Property::first);
    let (base, mut size) = (context.meter.size(), 0);
    for rank in ranks.into_iter().skip(skipped) {
        let doc = found.doc(rank.at);
        let hit = Hit {
            row: loader.load(context, doc, rank.distance)?,
            score: if sorted_by.is_some() && search.with_scores {
                found.score(rank.at)?
            } else {
                rank.score
            },
            sort_key: rank.sort_key.into_value(),
            payload: match &payload {
                Some(payload) => payload.sort_key(context, doc)?.into_value(),
                None => Value::Null,
            },
        };
        size += hit.size();
        context.limit().hold(base, size)?;
        part.hits.push(hit);
    }
    Ok(part)
}

fn rank<'a>(
    context: &'a Context<'a>,
    found: &mut Found<'a>,
    sorted_by: Option<&Property<'a>>,
    mut best: Best<'a>,
) -> Result<Vec<Rank<'a>>> {
    let len = found.len();
    // Later documents tend to have greater values, such as times. Meeting the best first saves work.
    let is_reversed = best.is_descending;
    let is_by_score = sorted_by.is_none() && context.query.nearest.is_none();
    for step in 0..len {
        if step % CHUNK == CHUNK - 1 {
            context.meter.spend(CHUNK)?;
        }
        let at = if is_reversed { len - 1 - step } else { step };
        if is_by_score
            && best.rules_out(found.score_max(at), || context.contents.docs.name(found.doc(at)))
        {
            continue;
        }
        let mut rank = found.rank(at);
        match sorted_by {
            Some(property) => rank.sort_key = property.sort_key(context, found.doc(at))?,
            None => rank.score = found.score_max(at),
        }
        if best.admits(&rank) {
            if sorted_by.is_none() {
                rank.score = found.score(at)?;
            }
            best.offer(rank);
            context.meter.spend(16)?;
            context.meter.check_size(best.copied_size())?;
        }
    }
    context.meter.allocate(best.copied_size())?;
    Ok(best.finish())
}

/// As in Redis, the distances come first, then the SORTBY field, and then the other properties.
fn loader<'a>(context: &'a Context<'a>, search: &Search<'_>) -> Result<Loader<'a>> {
    let mut loader = Loader::default();
    if !search.with_content {
        return Ok(loader);
    }
    loader.loads_all = search.returned.is_empty();
    let distances = context.query.distances().map(|(name, _)| name);
    for name in distances.chain(search.page.order.iter().map(|(name, _)| name)) {
        if let Some(wanted) = search.returned.iter().find(|wanted| wanted.name == *name) {
            loader.add(name, Property::returned(context, wanted.identifier)?, context.meter)?;
        } else if loader.loads_all {
            let property = match context.definition.field(name) {
                // A field of the hash is returned as it is stored.
                Some((_, field)) if *field.source.identifier == **name => {
                    Property::first(&field.source)
                }
                _ => Property::required(context, name)?,
            };
            loader.add(name, property, context.meter)?;
        }
    }
    for wanted in &search.returned {
        loader.add(&wanted.name, Property::returned(context, wanted.identifier)?, context.meter)?;
    }
    Ok(loader)
}
