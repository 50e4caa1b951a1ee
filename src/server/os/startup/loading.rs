//! The progress of a recovery, and the replies to clients meanwhile. One thread recovers, another replies.

use std::{
    fmt::Write as _,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use super::{recovery::Recovering, waiting::Waiting};
use crate::process::clock::Clock;
use base::{
    limits::Limits,
    members::Members,
    proto::{Args, Workspace, reply::ReplyWriter},
    time::{Instant, Millis},
};
use data::command::{Spec, about::REDIS_VERSION};
use node::connections::{Connection, Input};

/// How often a long recovery prints its progress.
const REPORT_EVERY: Millis = Millis(1000);

/// The state of a recovery in progress.
#[derive(Debug)]
pub(crate) struct Loading {
    clock: Clock,
    /// See [`node::Loading::is_alone`].
    is_alone: bool,
    since: Instant,
    /// When the recovery started, in seconds since 1970.
    since_s: u64,
    bytes: AtomicU64,
    bytes_total: AtomicU64,
    is_over: AtomicBool,
    pub(crate) waiting: Waiting,
}

impl Loading {
    pub(crate) fn begin(clock: Clock, members: &Members) -> Self {
        let now = clock.now();
        Self {
            since: now.mono,
            clock,
            is_alone: members.len() == 1,
            since_s: now.wall_ms / 1000,
            bytes: AtomicU64::new(0),
            bytes_total: AtomicU64::new(0),
            is_over: AtomicBool::new(false),
            waiting: Waiting::default(),
        }
    }

    pub(crate) fn now(&self) -> Instant {
        self.clock.mono()
    }

    pub(crate) fn took(&self) -> Duration {
        Duration::from_millis(self.now().since(self.since).0)
    }

    /// Returns a function that records the progress, and passes it to `report` once a second.
    pub(crate) fn track_progress<'a>(
        &'a self,
        report: &'a mut dyn FnMut(Recovering),
    ) -> impl FnMut(Recovering) + 'a {
        let mut reported = self.since;
        move |recovering| {
            self.bytes.store(recovering.progress.bytes, Ordering::Relaxed);
            self.bytes_total.store(recovering.progress.bytes_total, Ordering::Relaxed);
            let now = self.now();
            if now.since(reported) >= REPORT_EVERY {
                reported = now;
                report(recovering);
            }
        }
    }

    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::Release);
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    /// Returns the number of bytes read so far, and the total.
    fn progress(&self) -> (u64, u64) {
        let total = self.bytes_total.load(Ordering::Relaxed);
        (self.bytes.load(Ordering::Relaxed).min(total), total)
    }

    /// The text of INFO, with the field names of Redis.
    fn info(&self) -> String {
        let (bytes, total) = self.progress();
        let took = self.took().as_secs_f64();
        let left = (total - bytes) as f64 * took / bytes.max(1) as f64;
        let (version, since, percent) =
            (env!("CARGO_PKG_VERSION"), self.since_s, percent(bytes, total));
        let mut text = String::new();
        // Writing to a string can't fail.
        let _ = write!(
            text,
            "# Server\r\nredis_version:{REDIS_VERSION}\r\nquorate_version:{version}\r\n\r\n\
             # Persistence\r\nloading:1\r\nloading_start_time:{since}\r\n\
             loading_total_bytes:{total}\r\nloading_loaded_bytes:{bytes}\r\n\
             loading_loaded_perc:{percent}\r\nloading_eta_seconds:{left:.0}\r\n"
        );
        text
    }

    /// Executes the requests of a client. Those that set up its connection work, INFO shows the progress, and the rest
    /// are refused.
    pub(super) fn serve(
        &self,
        connection: &mut Connection,
        input: Input<'_>,
        limits: &Limits,
        workspace: &mut Workspace,
    ) {
        let answer = |called: &Spec, _: Args<'_>, reply: &mut ReplyWriter<'_>| {
            (called.name == "info").then(|| reply.lines(&self.info())).is_some()
        };
        input.feed(
            &mut node::Loading {
                connection,
                is_alone: self.is_alone,
                refusal: &self.refusal(),
                answer,
            },
            limits,
            workspace,
        );
    }

    fn refusal(&self) -> String {
        if let Some(reason) = self.waiting.reason() {
            return format!("LOADING {reason}");
        }
        let (bytes, total) = self.progress();
        let percent = percent(bytes, total);
        format!("LOADING quorate is loading its data ({percent} %); try again soon")
    }
}

const fn percent(bytes: u64, total: u64) -> u64 {
    let total = if total == 0 { 1 } else { total };
    bytes * 100 / total
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::Progress;

    #[test]
    fn info_tells_how_far_it_is() {
        let loading = Loading::begin(Clock::start(), &Members::single(1));
        assert!(loading.info().contains("loading_loaded_perc:0\r\n"));
        let progress = Progress { bytes: 30, bytes_total: 120, records: 1 };
        let mut reported = 0;
        let mut report = |_: Recovering| reported += 1;
        loading.track_progress(&mut report)(Recovering { progress, took: Duration::ZERO });
        assert_eq!(reported, 0, "it has just begun");
        let info = loading.info();
        for line in ["loading:1", "loading_total_bytes:120", "loading_loaded_perc:25"] {
            assert!(info.lines().any(|reported| reported == line), "{line} in {info}");
        }
        assert!(loading.refusal().contains("(25 %)"));
    }
}
