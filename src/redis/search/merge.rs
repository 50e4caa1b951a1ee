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
    info::Info,
    part::{Content, Hit, Matches, Part},
    pausing::PausingMeter,
    rank::{Best, Rank, SortKey},
    reply::{write_hits, write_rows, write_value},
    request::{Aggregation, CursorOptions, Search},
    value::{Value, size_of_rows, size_of_values},
    words::Words,
};

/// The reply to a request that needs the cursors of its node.
#[derive(Debug)]
pub struct Unwritten(NeedsCursors);

#[derive(Debug)]
enum NeedsCursors {
    /// The rows, with their size in bytes.
    Cursor((Table, usize), CursorOptions),
    Info(Box<Info>),
}

impl Unwritten {
    pub fn write(
        self,
        args: Args<'_>,
        cursors: &mut Cursors,
        client: Client,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<()> {
        let index = args.get(1).unwrap_or_default();
        match self.0 {
            NeedsCursors::Cursor(rows, options) => {
                cursors.open(index, rows, options, client, reply)?
            }
            NeedsCursors::Info(info) => info.write(cursors.counts(index), reply),
        }
        Ok(())
    }
}

/// Runs [`merge`] and [`Unwritten::write`] without a pause.
pub fn answer(
    args: Args<'_>,
    parts: Vec<Part>,
    cursors: &mut Cursors,
    client: Client,
    meter: &Meter,
    reply: &mut ReplyWriter<'_>,
) -> Result<()> {
    let unwritten = merge(args, parts, client.size_max, &PausingMeter::never(meter), reply)?;
    unwritten.map_or(Ok(()), |unwritten| unwritten.write(args, cursors, client, reply))
}

/// Writes the reply to a request, from parts for disjoint sets of keys, unless it needs the cursors. After an error
/// nothing is written. This charges the memory of the parts to `meter`, so the caller must not.
pub fn merge(
    args: Args<'_>,
    parts: Vec<Part>,
    size_max: usize,
    meter: &PausingMeter<'_>,
    reply: &mut ReplyWriter<'_>,
) -> Result<Option<Unwritten>> {
    let mut contents = parts.into_iter().map(|part| part.0);
    let (first, limit) = (contents.next().ok_or_else(mismatch)?, ResultLimit { size_max, meter });
    match (Words(args).peek(0).as_str(), contents.try_fold(first, combine)?) {
        ("FT.AGGREGATE", Content::Matches(matches)) => {
            let request = Aggregation::parse(args, meter)?;
            let base = meter.size();
            let table =
                in_time(meter, request.options.timeout, || aggregate(matches, &request, limit))?;
            let size = size_of_rows(&table.rows, meter);
            limit.hold(base, size)?;
            if let Some(options) = request.cursor {
                return Ok(Some(Unwritten(NeedsCursors::Cursor((table, size), options))));
            }
            write_rows(table.total, &table.rows, meter, reply);
            meter.free(table.rows);
        }
        ("FT.INFO", Content::Info(info)) => return Ok(Some(Unwritten(NeedsCursors::Info(info)))),
        ("FT.SEARCH", Content::Matches(matches)) => {
            let request = Search::parse(args)?;
            let hits = page(&matches, &request.page, meter);
            limit.check(hits.iter().inspect(|_| meter.count(2)).map(|hit| hit.size()).sum())?;
            write_hits(matches.total, &hits, &request, meter, reply);
            meter.free(matches.hits);
        }
        ("FT.TAGVALS", Content::Tags(mut tags)) => {
            meter.sort(&mut tags, Value::cmp);
            tags.dedup();
            limit.check(size_of_values(&tags))?;
            reply.set(tags.len());
            for tag in tags {
                meter.count(4);
                write_value(&tag, reply);
            }
        }
        _ => return Err(mismatch()),
    }
    Ok(None)
}

fn mismatch() -> Error {
    fault!("The answers of the shards do not fit the request")
}

fn combine(mut merged: Content, other: Content) -> Result<Content> {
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

fn page<'a>(matches: &'a Matches, page: &Page, meter: &'a PausingMeter<'a>) -> Vec<&'a Hit> {
    let hits = &matches.hits;
    let mut ranks: Vec<_> = hits
        .iter()
        .inspect(|_| meter.count(2))
        .enumerate()
        .map(|(at, hit)| Rank::new(at, &hit.row.key, hit.row.distance))
        .collect();
    if let Some(count) = matches.nearest {
        let mut nearest = Best::new(count, false, meter);
        ranks.into_iter().for_each(|rank| nearest.offer(rank));
        ranks = nearest.finish();
    }
    let offset = page.offset.saturating_sub(matches.skipped);
    let mut best = Best::new(offset + page.count, page.is_descending(), meter);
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
    ResultLimit { size_max: usize::MAX, meter }
        .hold(base, size_of_rows(&rows, meter) + groups.size(meter))?;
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
