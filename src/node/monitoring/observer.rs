//! What a node records about its own work: calls by command, errors by code, slow requests, latencies, and the lines
//! for MONITOR.
//!
//! A node's only clock is the time of its turns. So a request is timed from the turn that received it to the turn in
//! which its reply may be sent, including all waiting for a majority, a leader or the disk. A request that is answered
//! in the turn that received it took no time by this clock.
//!
//! Except for the settings, none of this influences what the node does, so it is left out of the hash of the node's
//! state.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    hash::{Hash, Hasher},
};

use super::{
    latency::Latency,
    monitor::Monitors,
    slow_log::{SlowLog, SlowLogClient},
};
use crate::{conn::Note, peers::reach::ReachLog};
use base::{
    limits::Limits,
    time::{Instant, Now},
};
use data::{
    acl::{AclLog, Denial},
    command::{Spec, parameters::Settings, tuning::Tuning},
    lua::FailedCall,
};

#[derive(Clone, Debug)]
pub(crate) struct Observer {
    pub(crate) settings: Settings,
    pub(crate) tuning: Tuning,
    pub(crate) slow_log: SlowLog,
    pub(crate) acl_log: AclLog,
    pub(crate) latency: Latency,
    pub(crate) monitors: Monitors,
    pub(crate) reach: ReachLog,
    /// Whether this node has been away, and its replica may still lack what was written meanwhile.
    pub(crate) is_catching_up: bool,
    /// Statistics for each command, indexed by [`Spec::number`].
    calls: Vec<Calls>,
    /// Number of error replies for each error code.
    pub(crate) errors: BTreeMap<&'static str, u64>,
    /// When the turn started. `handed_at` is when the disk was given the batch that it is writing.
    turn_at: Instant,
    handed_at: Option<Instant>,
}

impl Hash for Observer {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[derive(Clone, Copy, Debug, Default)]
struct Calls {
    calls: u64,
    micros: u64,
    rejected: u64,
    failed: u64,
}

impl Observer {
    pub(crate) fn new(limits: &Limits, synced: bool) -> Self {
        Self {
            settings: Settings::new(limits, synced),
            tuning: Tuning::default(),
            slow_log: SlowLog::default(),
            acl_log: AclLog::default(),
            latency: Latency::default(),
            monitors: Monitors::default(),
            reach: ReachLog::default(),
            is_catching_up: false,
            calls: vec![Calls::default(); Spec::COUNT],
            errors: BTreeMap::new(),
            turn_at: Instant::ZERO,
            handed_at: None,
        }
    }

    /// Resets the counters for CONFIG RESETSTAT.
    pub(crate) fn reset(&mut self) {
        self.calls.fill(Calls::default());
        self.errors.clear();
    }

    /// Counts a request that was answered in the turn that received it. `failed` is its error code, if any.
    #[inline]
    pub(crate) fn count(&mut self, called: &Spec, failed: Option<&'static str>) {
        self.count_many(called, failed, 1);
    }

    /// Counts `times` calls of a command, of which at most one failed. `failed` is that call's error code.
    #[inline]
    pub(crate) fn count_many(&mut self, called: &Spec, failed: Option<&'static str>, times: u32) {
        if failed.is_some() {
            self.count_error(failed);
        }
        if let Some(calls) = self.calls.get_mut(called.number) {
            calls.calls += u64::from(times);
            calls.failed += u64::from(failed.is_some());
        }
    }

    /// Counts an answered request of a transaction. It is charged the duration of the whole transaction.
    pub(crate) fn count_queued(
        &mut self,
        called: &Spec,
        failed: Option<&'static str>,
        micros: u64,
    ) {
        self.count(called, failed);
        if let Some(calls) = self.calls.get_mut(called.number) {
            calls.micros += micros;
        }
    }

    /// Counts a failed command of a script.
    #[cold]
    pub(crate) fn count_failed(&mut self, call: &FailedCall) {
        self.count_error(call.code);
        let Some(calls) = call.called().and_then(|called| self.calls.get_mut(called.number)) else {
            return;
        };
        if call.is_refused {
            calls.rejected += 1;
        } else {
            (calls.calls, calls.failed) = (calls.calls + 1, calls.failed + 1);
        }
    }

    /// Counts a rejected request.
    pub(crate) fn refuse(&mut self, called: Option<&'static Spec>, code: Option<&'static str>) {
        self.count_error(code);
        let calls = called.and_then(|called| self.calls.get_mut(called.number));
        calls.into_iter().for_each(|calls| calls.rejected += 1);
    }

    /// Adds a denied request to ACL LOG. `client` is the client's line in CLIENT LIST.
    pub(crate) fn deny(&mut self, now: Now, denial: Denial, client: String) {
        self.acl_log.note(now.wall_ms, denial, client, self.settings.acl_log_len);
    }

    /// Records a request whose reply may now be sent: in the command statistics, the latency monitor and the slow log.
    pub(crate) fn end(
        &mut self,
        now: Now,
        note: &Note,
        words: &[u8],
        asker: impl FnOnce() -> SlowLogClient,
    ) {
        let micros = now.mono.as_micros().saturating_sub(note.since.as_micros());
        self.count_many(note.called, note.failed, note.times);
        if let Some(calls) = self.calls.get_mut(note.called.number) {
            calls.micros += micros * u64::from(note.times);
        }
        self.latency.note(now, "command", micros, &self.settings);
        self.slow_log.note(now, micros, &self.settings, words, asker);
    }

    /// Records the time of the turn that is ending. Batches are handed to the disk at this time.
    pub(crate) const fn on_turn(&mut self, now: Now) {
        self.turn_at = now.mono;
    }

    /// Returns when the last turn started.
    pub(crate) const fn turn_at(&self) -> Instant {
        self.turn_at
    }

    pub(crate) const fn on_handed(&mut self) {
        self.handed_at = Some(self.turn_at);
    }

    pub(crate) fn on_durable(&mut self, now: Now) {
        let Some(since) = self.handed_at.take() else { return };
        let micros = now.mono.as_micros().saturating_sub(since.as_micros());
        let event = if self.settings.synced { "aof-fsync-always" } else { "aof-write" };
        self.latency.note(now, event, micros, &self.settings);
    }

    /// Writes the commandstats section of INFO.
    pub(crate) fn write_calls(&self, text: &mut String) {
        for spec in Spec::all() {
            let calls = self.calls.get(spec.number).copied().unwrap_or_default();
            let Calls { calls, micros, rejected, failed } = calls;
            if calls + rejected == 0 {
                continue;
            }
            let name = spec.name;
            let each = micros as f64 / calls.max(1) as f64;
            // Writing to a string can't fail.
            let _ = write!(
                text,
                "cmdstat_{name}:calls={calls},usec={micros},usec_per_call={each:.2},\
                 rejected_calls={rejected},failed_calls={failed}\r\n"
            );
        }
    }

    /// Returns `(command, outcome, count)` for each outcome of each command that clients have sent.
    pub(crate) fn outcomes(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
        let all = Spec::all().map(|spec| (spec.name, self.calls[spec.number]));
        all.filter(|(_, of)| of.calls + of.rejected > 0).flat_map(|(name, of)| {
            [
                (name, "ok", of.calls - of.failed),
                (name, "failed", of.failed),
                (name, "rejected", of.rejected),
            ]
        })
    }

    /// Writes the errorstats section of INFO.
    pub(crate) fn write_errors(&self, text: &mut String) {
        for (code, count) in &self.errors {
            let _ = write!(text, "errorstat_{code}:count={count}\r\n");
        }
    }

    pub(crate) fn calls(&self) -> u64 {
        self.calls.iter().map(|calls| calls.calls).sum()
    }

    pub(crate) fn errors(&self) -> u64 {
        self.errors.values().sum()
    }

    #[cold]
    fn count_error(&mut self, code: Option<&'static str>) {
        if let Some(code) = code {
            *self.errors.entry(code).or_default() += 1;
        }
    }
}
