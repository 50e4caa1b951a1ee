//! Tells the target how old its copy is (C2).
//!
//! A sample is a time of the target's clock, and the ends of the source's streams as read after it. Once the target has
//! reached those ends, it has every write that the source had acknowledged at that time. A failure only drops a sample.

use std::{collections::VecDeque, mem, time::Duration};

use base::probe::{Mutant, planted};
use client::{ConnectOptions, Info, LeaderClient, Remote, Value, elements};

use super::{position::Point, report::Report, source::Primary};

const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of samples that the target has yet to reach.
const SAMPLES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Age {
    /// The connections of the last sample.
    remotes: Vec<Remote>,
    /// The samples that the target has not reached, oldest first.
    samples: VecDeque<Sample>,
}

struct Sample {
    unix_ms: u64,
    /// The name and the end of each stream.
    ends: Vec<(String, Point)>,
}

/// Returns the target's time in Unix milliseconds.
pub(super) fn time_at(target: &mut LeaderClient<'_>, report: &Report) -> Option<u64> {
    let reply = target.try_call(&["TIME"]).ok()?;
    if reply.error().is_some_and(|error| error.starts_with("NOPERM")) {
        report
            .warn_once("the age of the copy stays unknown, because the target's user lacks +time");
    }
    let [seconds, micros] = elements(&reply) else { return None };
    let number = |value: &Value| value.lossy_text().parse::<u64>().ok();
    number(seconds)?.checked_mul(1000)?.checked_add(number(micros)? / 1000)
}

impl Age {
    /// Takes a sample. `primaries` must have been looked up after the time `unix_ms` was read.
    pub(super) fn sample(&mut self, unix_ms: u64, primaries: &[Primary], options: &ConnectOptions) {
        let (mut open, mut ends) = (mem::take(&mut self.remotes).into_iter(), Vec::new());
        let mut source_age_ms = 0;
        for primary @ Primary { address, .. } in primaries {
            let remote = open.next().filter(|remote| remote.address == *address);
            let connect = || Remote::open_unchecked(address, options, TIMEOUT).ok();
            let Some(mut remote) = remote.or_else(connect) else { return };
            let Ok(info) = remote.request(&["INFO", "replication"]) else { return };
            // A source that is a copy itself passes its age on.
            source_age_ms =
                source_age_ms.max(Info::of(&info).number("following_age_ms").unwrap_or(0));
            let end = match &primary.log_id {
                Some(id) => Point::end_of_log(&mut remote, id).map(Some),
                None => end_of_stream(&mut remote, &info),
            };
            let Ok(end) = end else { return };
            self.remotes.push(remote);
            let Some(end) = end else { return };
            ends.push((primary.stream(), end));
        }
        self.samples.truncate(SAMPLES_MAX - 1);
        self.samples.push_back(Sample { unix_ms: unix_ms.saturating_sub(source_age_ms), ends });
    }

    /// Sends the newest sample that the `committed` offsets have reached. The target checks the replication ids.
    pub(super) fn publish(&mut self, committed: &[u64], target: &mut LeaderClient<'_>) {
        let is_reached = |sample: &Sample| {
            sample.ends.iter().zip(committed).all(|((_, end), offset)| end.offset <= *offset)
        };
        let Some(newest) = self.samples.iter().rposition(is_reached) else { return };
        let Sample { unix_ms, ends } = &self.samples[newest];
        let mut words = vec!["FOLLOW".to_owned(), "SYNCED".to_owned(), unix_ms.to_string()];
        words.extend(ends.iter().flat_map(|(stream, end)| end.condition(stream)));
        let _ = target.try_call(&Vec::from_iter(words.iter().map(String::as_str)));
        self.samples.drain(..=newest);
    }
}

/// Returns a point behind all acknowledged writes. A replica of Redis does not know one.
fn end_of_stream(remote: &mut Remote, info: &Value) -> Result<Option<Point>, tool::Failure> {
    if info.info_field("psync_replid").is_none() {
        let is_primary = info.info_field("role") == Some("master");
        return Ok(Point::of(info, "master_replid", "master_repl_offset").filter(|_| is_primary));
    }
    if planted(Mutant::LagPassesForCurrent) {
        return Ok(Point::of(info, "psync_replid", "psync_offset"));
    }
    let reply = remote.request(&["REPLCONF", "GETOFFSET"])?;
    let [id, Value::Integer(offset)] = elements(&reply) else { return Ok(None) };
    Ok(u64::try_from(*offset).ok().map(|offset| Point {
        id: id.lossy_text().into_owned(),
        offset,
        stamp: None,
    }))
}
