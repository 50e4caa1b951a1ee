//! Writes the results of FT.SEARCH and FT.AGGREGATE.
//!
//! In RESP2 a reply is one list that begins with the total. In RESP3 it is a map, with a map for each result.

use base::proto::{Style, reply::ReplyWriter};

use crate::{
    part::Hit,
    pausing::PausingMeter,
    request::Search,
    value::{Row, Value, format_digits, format_number},
};

/// Writing this many bytes of a result is a step.
const BYTES_PER_STEP: usize = 16;

pub(crate) fn write_hits(
    total: u64,
    hits: &[&Hit],
    search: &Search<'_>,
    meter: &PausingMeter<'_>,
    reply: &mut ReplyWriter<'_>,
) {
    let optional =
        [search.with_scores, search.with_payloads, search.with_sort_keys, search.with_content];
    let width = 1 + optional.into_iter().map(usize::from).sum::<usize>();
    write_results(total, hits.len(), width, reply, &|at, reply| {
        let hit = hits[at];
        meter.count(hit.size() / BYTES_PER_STEP);
        label("id", reply);
        reply.key(&hit.row.key);
        if search.with_scores {
            label("score", reply);
            reply.double(hit.score.to_string().to_ascii_lowercase().as_bytes());
        }
        if search.with_payloads {
            label("payload", reply);
            write_value(&hit.payload, reply);
        }
        if search.with_sort_keys {
            label("sortkey", reply);
            match &hit.sort_key {
                Value::List(_) | Value::Null => reply.null(),
                Value::Number(number) => {
                    reply.bulk(format!("#{}", format_digits(*number, 17)).as_bytes())
                }
                Value::Text(text) => reply.bulk(&[b"$", &text[..]].concat()),
            }
        }
        if search.with_content {
            write_properties(&hit.row, reply);
        }
    });
}

pub(crate) fn write_rows(
    total: u64,
    rows: &[Row],
    meter: &PausingMeter<'_>,
    reply: &mut ReplyWriter<'_>,
) {
    write_results(total, rows.len(), 1, reply, &|at, reply| {
        meter.count(rows[at].size() / BYTES_PER_STEP);
        write_properties(&rows[at], reply);
    });
}

pub(crate) fn write_value(value: &Value, reply: &mut ReplyWriter<'_>) {
    match value {
        Value::List(items) => {
            reply.array(items.len());
            items.iter().for_each(|item| write_value(item, reply));
        }
        Value::Null => reply.null(),
        Value::Number(number) => reply.bulk(format_number(*number).as_bytes()),
        Value::Text(text) => reply.bulk(text),
    }
}

/// Writes `count` results. For each, `write` writes `width` elements with their labels.
fn write_results(
    total: u64,
    count: usize,
    width: usize,
    reply: &mut ReplyWriter<'_>,
    write: &dyn Fn(usize, &mut ReplyWriter<'_>),
) {
    if reply.style() != Style::Resp3 {
        reply.array(1 + count * width);
        reply.integer(total as i64);
        return (0..count).for_each(|at| write(at, reply));
    }
    reply.map(5);
    reply.simple("attributes");
    reply.array(0);
    reply.simple("total_results");
    reply.integer(total as i64);
    reply.simple("format");
    reply.simple("STRING");
    reply.simple("results");
    reply.array(count);
    for at in 0..count {
        reply.map(width + 1);
        write(at, reply);
        reply.simple("values");
        reply.array(0);
    }
    reply.simple("warning");
    reply.array(0);
}

fn write_properties(row: &Row, reply: &mut ReplyWriter<'_>) {
    label("extra_attributes", reply);
    reply.map(row.returned().count());
    for (name, value) in row.returned() {
        reply.bulk(name);
        write_value(value, reply);
    }
}

fn label(name: &str, reply: &mut ReplyWriter<'_>) {
    if reply.style() == Style::Resp3 {
        reply.simple(name);
    }
}
