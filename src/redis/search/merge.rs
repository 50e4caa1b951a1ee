//! Merges the parts of the shards into a reply. It needs neither the index nor its keys.
//!
//! The order of the parts does not matter.

use base::{
    meter::Meter,
    proto::{Args, reply::ReplyWriter},
};

use crate::{
    aggregate::steps::{Page, Step, Table},
    cursors::{Client, Cursors},
    error::{Error, Result, ResultLimit, fault, in_time},
    part::{Content, Hit, Matches, Part},
    rank::{Best, Rank, SortKey},
    reply::{write_hits, write_rows, write_value},
    request::{Aggregation, Search},
    value::{size_of_rows, size_of_values},
    words::Words,
};

/// Writes the reply to a request, from parts for disjoint sets of keys. After an error nothing is written. This charges
/// the memory of the parts to `meter`, so the caller must not.
pub fn answer(
    args: Args<'_>,
    parts: Vec<Part>,
    cursors: &mut Cursors,
    client: Client,
    meter: &Meter,
    reply: &mut ReplyWriter<'_>,
) -> Result<()> {
    let mut contents = parts.into_iter().map(|part| part.0);
    let first = contents.next().ok_or_else(mismatch)?;
    let (index, limit) =
        (args.get(1).unwrap_or_default(), ResultLimit { size_max: client.size_max, meter });
    match (Words(args).peek(0).as_str(), contents.try_fold(first, merge)?) {
        ("FT.AGGREGATE", Content::Matches(matches)) => {
            let request = Aggregation::parse(args, meter)?;
            let base = meter.size();
            let table =
                in_time(meter, request.options.timeout, || aggregate(matches, &request, limit))?;
            limit.hold(base, size_of_rows(&table.rows))?;
            match request.cursor {
                Some(options) => cursors.open(index, table, options, client, reply)?,
                None => write_rows(table.total, &table.rows, reply),
            }
        }
        ("FT.INFO", Content::Info(info)) => info.write(cursors.counts(index), reply),
        ("FT.SEARCH", Content::Matches(matches)) => {
            let request = Search::parse(args)?;
            let hits = page(&matches, &request.page);
            limit.check(hits.iter().map(|hit| hit.size()).sum())?;
            write_hits(matches.total, &hits, &request, reply);
        }
        ("FT.TAGVALS", Content::Tags(mut tags)) => {
            tags.sort();
            tags.dedup();
            limit.check(size_of_values(&tags))?;
            reply.set(tags.len());
            tags.iter().for_each(|tag| write_value(tag, reply));
        }
        _ => return Err(mismatch()),
    }
    Ok(())
}

fn mismatch() -> Error {
    fault!("The answers of the shards do not fit the request")
}

fn merge(mut merged: Content, other: Content) -> Result<Content> {
    match (&mut merged, other) {
        (Content::Info(info), Content::Info(other)) => info.merge(*other),
        (Content::Matches(all), Content::Matches(other))
            if all.skipped == 0 && other.skipped == 0 =>
        {
            all.total =
                all.total.saturating_add(other.total).min(all.nearest.unwrap_or(usize::MAX) as u64);
            all.hits.extend(other.hits);
            all.rows.extend(other.rows);
            all.groups.merge(other.groups);
        }
        (Content::Tags(tags), Content::Tags(other)) => tags.extend(other),
        _ => return Err(mismatch()),
    }
    Ok(merged)
}

fn page<'a>(matches: &'a Matches, page: &Page) -> Vec<&'a Hit> {
    let hits = &matches.hits;
    let mut ranks: Vec<_> = hits
        .iter()
        .enumerate()
        .map(|(at, hit)| Rank::new(at, &hit.row.key, hit.row.distance))
        .collect();
    if let Some(count) = matches.nearest {
        let mut nearest = Best::new(count, false);
        ranks.into_iter().for_each(|rank| nearest.offer(rank));
        ranks = nearest.finish();
    }
    let offset = page.offset.saturating_sub(matches.skipped);
    let mut best = Best::new(offset + page.count, page.is_descending());
    for mut rank in ranks {
        if page.order.is_empty() {
            rank.score = hits[rank.at].score;
        } else {
            rank.sort_key = SortKey::of(hits[rank.at].sort_key.clone());
        }
        best.offer(rank);
    }
    best.finish().iter().skip(offset).map(|rank| &hits[rank.at]).collect()
}

fn aggregate(matches: Matches, request: &Aggregation<'_>, limit: ResultLimit<'_>) -> Result<Table> {
    let (Matches { total, nearest, mut rows, groups, .. }, meter) = (matches, limit.meter);
    let base = meter.size();
    ResultLimit { size_max: usize::MAX, meter }.hold(base, size_of_rows(&rows) + groups.size())?;
    Page { count: nearest.unwrap_or(usize::MAX), ..Page::default() }.trim(&mut rows, meter)?;
    let (mut table, steps) = match (nearest, request.split_steps().1) {
        (Some(_), _) => (Table { rows, total }, &request.steps[..]),
        (None, [Step::Group(grouping), later @ ..]) => {
            (Table::of_groups(groups, grouping, meter)?, later)
        }
        (None, later) => (Table { rows, total }, later),
    };
    table.run(steps, limit, base)?;
    Ok(table)
}
