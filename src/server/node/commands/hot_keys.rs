//! HOTKEYS START, STOP, GET and RESET.

use std::collections::BTreeSet;

use super::call::{Call, Outcome, Reply, ok};
use base::{
    proto::{Args, integer},
    time::Millis,
};
use data::command::{
    CommandError::{self, Fixed, Syntax},
    args::word,
};
use monitoring::{
    hot_keys::{HotKeys, Plan},
    top_keys::{Metric, TopKeys},
};

/// The default and the limits of Redis.
const COUNT: usize = 10;
const COUNT_MAX: u64 = 64;
const SECONDS_MAX: u64 = 1_000_000;
const RATIO_MAX: u64 = i32::MAX as u64;
/// Clients expect the slots of Redis Cluster, however many this cluster has.
const LAST_SLOT: i64 = 16_383;

pub(super) fn start<'a>(call: &mut Call<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    if call.node.monitoring.observer.hot_keys.is_running(call.now.mono) {
        return Err(Fixed("ERR hotkey tracking session already in progress"));
    }
    let plan = parse(args, call.connection().speaks_cluster())?;
    let monitoring = &mut call.node.monitoring;
    let processor = monitoring.stats.load.measured.as_ref().and_then(|of| of.processor_us);
    monitoring.observer.hot_keys.start(call.now, plan, processor.unwrap_or_default());
    ok(reply)
}

pub(super) fn stop<'a>(call: &mut Call<'_>, _: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    if call.node.monitoring.observer.hot_keys.stop(call.now.mono) {
        reply.ok();
    } else {
        reply.null();
    }
    Ok(())
}

pub(super) fn reset<'a>(call: &mut Call<'_>, _: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    let hot_keys = &mut call.node.monitoring.observer.hot_keys;
    if hot_keys.is_running(call.now.mono) {
        return Err(Fixed("ERR hotkey tracking session in progress, stop tracking first"));
    }
    *hot_keys = HotKeys::default();
    ok(reply)
}

pub(super) fn get<'a>(call: &mut Call<'_>, _: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    let user = call.connection().limited_user();
    let (hot_keys, now) = (&call.node.monitoring.observer.hot_keys, call.now.mono);
    let Some(sample) = hot_keys.sample() else {
        reply.null();
        return Ok(());
    };
    let Plan { shows_time, shows_bytes, shows_details, ratio, count, .. } = sample.plan;
    let seen = user.map(|user| sample.keys.seen_by(&user));
    let keys = seen.as_ref().unwrap_or(&sample.keys);
    reply.array(1);
    reply.map(
        7 + 3 * usize::from(shows_time) + 2 * usize::from(shows_bytes) + usize::from(shows_details),
    );
    field("tracking-active", hot_keys.is_running(now).into(), reply);
    field("sample-ratio", ratio, reply);
    reply.bulk(b"selected-slots");
    reply.array(1);
    reply.array(2);
    reply.integer(0);
    reply.integer(LAST_SLOT);
    field("all-commands-all-slots-us", sample.nanos / 1000, reply);
    field("net-bytes-all-commands-all-slots", sample.bytes, reply);
    field("collection-start-time-unix-ms", sample.started.wall_ms, reply);
    field("collection-duration-ms", sample.duration(now).0, reply);
    if shows_time {
        let [first, last] = sample.processor;
        field("total-cpu-time-user-ms", last.0.saturating_sub(first.0) / 1000, reply);
        field("total-cpu-time-sys-ms", last.1.saturating_sub(first.1) / 1000, reply);
    }
    if shows_bytes {
        field("total-net-bytes", sample.key_bytes, reply);
    }
    if shows_time {
        ranking("by-cpu-time-us", &keys.top_names(Metric::Nanos, count), 1000, reply);
    }
    if shows_bytes {
        ranking("by-net-bytes", &keys.top_names(Metric::Bytes, count), 1, reply);
    }
    if shows_details {
        details(keys, count, reply);
    }
    Ok(())
}

fn field(name: &str, value: u64, reply: Reply<'_, '_>) {
    reply.bulk(name.as_bytes());
    reply.integer(value as i64);
}

/// Writes the keys that are highest in a metric, each with its figure in multiples of `unit`.
fn ranking(name: &str, top: &[(&[u8], u64)], unit: u64, reply: Reply<'_, '_>) {
    reply.bulk(name.as_bytes());
    reply.array(2 * top.len());
    for (key, figure) in top {
        reply.bulk(key);
        reply.integer((figure / unit) as i64);
    }
}

/// Writes the database, name, requests, bytes and microseconds of each key that is among the highest in any metric.
fn details(keys: &TopKeys, count: usize, reply: Reply<'_, '_>) {
    let top = |metric| keys.top(metric, count);
    let keys = BTreeSet::from_iter(Metric::ALL.into_iter().flat_map(top));
    reply.bulk(b"keys");
    reply.array(keys.len());
    for key in keys {
        let [requests, bytes, nanos] = key.figures;
        reply.array(5);
        reply.integer(key.db.into());
        reply.bulk(&key.name);
        [requests, bytes, nanos / 1000].into_iter().for_each(|figure| reply.integer(figure as i64));
    }
}

fn parse(args: Args<'_>, speaks_cluster: bool) -> Result<Plan, CommandError<'static>> {
    if args.len() < 4 || !word(args, 2).eq_ignore_ascii_case(b"metrics") {
        return Err(Fixed("ERR METRICS parameter is required"));
    }
    let metrics = up_to(2, word(args, 3), "ERR METRICS count must be > 0 and <= 2")? as usize;
    if args.len() < 4 + metrics {
        return Err(Fixed("ERR METRICS count does not match number of metric types provided"));
    }
    let has = |name: &[u8], twice| {
        let named = args.from(4).first(metrics);
        match named.iter().filter(|metric| metric.eq_ignore_ascii_case(name)).count() {
            2.. => Err(Fixed(twice)),
            count => Ok(count == 1),
        }
    };
    let mut plan = Plan {
        shows_time: has(b"cpu", "ERR METRICS CPU defined more than once!")?,
        shows_bytes: has(b"net", "ERR METRICS NET defined more than once!")?,
        shows_details: false,
        count: COUNT,
        duration: None,
        ratio: 1,
    };
    if !plan.shows_time && !plan.shows_bytes {
        return Err(Fixed("ERR METRICS no valid metrics passed. Supported: CPU|NET"));
    }
    let mut words = args.from(4 + metrics).iter();
    while let Some(option) = words.next() {
        if option.eq_ignore_ascii_case(b"details") {
            plan.shows_details = true;
            continue;
        }
        let value = words.next().ok_or(Syntax)?;
        match &option.to_ascii_lowercase()[..] {
            b"count" => {
                plan.count =
                    up_to(COUNT_MAX, value, "ERR COUNT must be between 1 and 64")? as usize;
            }
            b"duration" if value == b"0" => plan.duration = None,
            b"duration" => {
                let error = "ERR DURATION must be between 0 and 1000000";
                plan.duration = Some(Millis(1000 * up_to(SECONDS_MAX, value, error)?));
            }
            b"sample" => plan.ratio = up_to(RATIO_MAX, value, "ERR SAMPLE ratio must be positive")?,
            b"slots" if speaks_cluster => {
                return Err(Fixed("ERR SLOTS is not supported; a sample covers all slots"));
            }
            b"slots" => {
                return Err(Fixed("ERR SLOTS parameter cannot be used in non-cluster mode"));
            }
            _ => return Err(Syntax),
        }
    }
    Ok(plan)
}

/// Parses a number from 1 to `max`.
fn up_to(max: u64, word: &[u8], error: &'static str) -> Result<u64, CommandError<'static>> {
    let number = integer(word).and_then(|number| u64::try_from(number).ok());
    number.filter(|number| (1..=max).contains(number)).ok_or(Fixed(error))
}
