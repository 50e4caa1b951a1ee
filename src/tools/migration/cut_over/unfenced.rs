//! What the two cut-overs share that set no fence, and compare the keys instead: their checks, messages and report.

use std::time::{Duration, Instant};

use client::LeaderClient;
use serde_json::json;
use tool::{
    Failure,
    output::{duration, escape_controls, print, warn},
    runtime, strict,
};

use super::{options::CutOverOptions, server};
use crate::follow::{
    Selection, checks,
    halt::Halt,
    loss,
    report::Report,
    source::{Primary, Source},
    status::ShardStatus,
};

/// Writers that are not paused count as stopped once they have changed nothing for this long.
pub(super) const QUIET_TIME: Duration = Duration::from_secs(2);
const UNDO: &str = "CLIENT UNPAUSE";

pub(crate) struct Unfenced<'a> {
    pub(crate) source: Source,
    pub(crate) target: LeaderClient<'a>,
    pub(crate) selection: &'a Selection,
    pub(crate) options: &'a CutOverOptions,
    pub(crate) report: &'a Report,
    /// How long the user has to stop the writers.
    pub(crate) patience: Duration,
}

/// How the writers of the source were stopped.
#[derive(Default)]
pub(super) struct Stop {
    /// The primaries that may be paused.
    pub(super) paused: Vec<String>,
    /// Since when the source has taken no write.
    pub(super) since: Option<Instant>,
    pub(super) may_be_open: bool,
    /// How long neither side took writes, once the target is open.
    downtime: Duration,
}

impl Unfenced<'_> {
    /// Fails unless the target has a complete copy of this source. Returns the source's replication IDs.
    pub(super) fn check(
        &mut self,
        primaries: &[Primary],
        shards: &[ShardStatus],
    ) -> Result<Vec<String>, Halt> {
        let (source, to) = (&self.report.source, &self.report.to);
        if shards.iter().any(|shard| shard.source.is_none()) {
            return Err(Halt::failed(format!(
                "only some shards of {to} still follow; if a cut-over was opening it, run \
                 `quorate promote --detach {to}`"
            )));
        } else if !shards.iter().all(ShardStatus::has_complete_copy) {
            return Err(Halt::failed(format!(
                "{to} has no complete copy yet; wait until it is following"
            )));
        }
        let sizes = checks::check_source(
            primaries,
            &self.source.options,
            self.selection,
            &mut self.target,
        )?;
        if shards[0].source.as_ref() != Some(source) && !loss::is_continued(&sizes, shards) {
            let other = escape_controls(shards[0].source.as_deref().unwrap_or_default());
            return Err(Halt::refused(format!("{to} follows {other}; name that as the source")));
        }
        loss::check(&sizes, shards, self.selection, &mut self.target)?;
        if !self.options.stop_all_databases && self.selection.patterns.is_empty() {
            let in_use = sizes.iter().flat_map(|size| &size.databases);
            server::check_databases(source, in_use, &self.selection.chosen_databases())?;
        }
        Ok(loss::ids(&sizes))
    }

    /// Asks the user to stop the writers. `why` says why they can't be paused, unless patterns are the reason.
    pub(super) fn ask_to_stop(&self, why: Option<&str>) {
        let source = &self.report.source;
        let why = why.map_or_else(
            || format!("{source} is not paused, because other applications may use it"),
            str::to_owned,
        );
        warn(format_args!(
            "{why}\nStop everything that writes to {} now. The cut-over goes on once nothing has changed for {} s",
            self.followed(),
            QUIET_TIME.as_secs()
        ));
    }

    /// Names what the writers must leave alone.
    fn followed(&self) -> String {
        let keys = if self.selection.patterns.is_empty() { "" } else { "the selected keys of " };
        format!("{keys}{}", self.report.source)
    }

    /// Returns the failure for writers that have not stopped in time, since they were `asked` to.
    pub(super) fn still_written(&self, asked: Instant, change: Option<&str>) -> Halt {
        let change = change.map(|change| format!(" ({change})")).unwrap_or_default();
        Halt::failed(format!(
            "{} still takes writes after {}{change}; stop everything that writes to {}, or allow longer with --timeout",
            self.report.source,
            duration(runtime::since(asked)),
            self.followed()
        ))
    }

    pub(super) fn written_during_opening(&self, change: &str) -> Halt {
        let followed = self.followed();
        Halt::failed(format!(
            "the writers of {followed} have not stopped: {change} during the opening"
        ))
    }

    /// Opens the target, if its streams meet the `condition`.
    pub(super) fn open(
        &mut self,
        epoch: u64,
        condition: &[String],
        stop: &mut Stop,
    ) -> Result<(), Halt> {
        let epoch = epoch.to_string();
        let mut request = vec!["FOLLOW", "STOP", "IFEPOCH", &epoch];
        request.extend(condition.iter().map(String::as_str));
        stop.may_be_open = true;
        self.target.call(&request)?;
        stop.downtime = stop.since.map_or(Duration::ZERO, runtime::since);
        Ok(())
    }

    /// Prints the report of a cut-over that has succeeded.
    pub(super) fn finish(
        &self,
        stop: &Stop,
        is_json: bool,
        is_strict: bool,
    ) -> Result<(), Failure> {
        let Report { source, to, .. } = self.report;
        let mut warnings = Vec::from_iter(self.report.left_out());
        warnings.push(match stop.paused.is_empty() {
            true => format!(
                "{source} is not paused; if a client writes to {} from now on, {to} will lack that write",
                self.followed()
            ),
            false => format!(
                "a restart or a failover of {source} ends its pause, and it then takes writes again"
            ),
        });
        warnings.iter().for_each(|text| warn(format_args!("{text}")));
        let paused_ms = stop.downtime.as_millis() as u64;
        if is_json {
            let fence = |address| json!({ "address": address, "by": "CLIENT PAUSE", "undo": UNDO });
            let fenced = Vec::from_iter(stop.paused.iter().map(fence));
            let report = json!({
                "source": source, "to": to, "paused_ms": paused_ms, "fenced": fenced, "warnings": warnings,
            });
            print(format_args!("{report}\n"));
        } else {
            let keys = if self.selection.patterns.is_empty() { "keys" } else { "selected keys" };
            print(format_args!("source      {source}\nequal       all {keys} were compared\n"));
            for address in &stop.paused {
                print(format_args!(
                    "fenced      {address} by CLIENT PAUSE, for a year\n  to undo   {UNDO}\n"
                ));
            }
            print(format_args!(
                "opened      {to} takes writes; writes paused for {paused_ms} ms\n"
            ));
        }
        strict::check(is_strict, warnings)
            .map_err(|failure| Failure::Remote(format!("{failure}\n{to} is open all the same")))
    }

    /// Adds to a failure what state the two sides are left in.
    pub(super) fn explain(&self, failure: Failure, stop: &Stop) -> Failure {
        let (source, to) = (&self.report.source, &self.report.to);
        let state = match (stop.may_be_open, stop.paused.is_empty()) {
            (false, true) => format!("nothing was cut over, and {source} is as it was before"),
            (false, false) => format!("{to} is not open. Send {UNDO} to {}", stop.paused.join(",")),
            (true, _) => format!(
                "{to} may be open, which `quorate status` shows. If it is, `quorate compare` shows what it lacks; \
                 otherwise run the same command again"
            ),
        };
        match failure {
            Failure::Refused(why) => Failure::Refused(format!("{why}\n{state}")),
            other => Failure::Remote(format!("{other}\n{state}")),
        }
    }
}
