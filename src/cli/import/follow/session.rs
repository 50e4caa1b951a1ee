//! Starts the streams, watches them, and starts them again after a failure.
//!
//! The streams of all primaries start and stop together, in rounds. A round begins by reading the target's positions
//! and finding the source's primaries, so resuming after a failover is the same as resuming after a crash of this
//! program.

use std::{
    hash::{BuildHasher as _, RandomState},
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use super::{
    checks,
    halt::Halt,
    link::Link,
    plan::{self, Refusal},
    position::{self, Position},
    report::{Gauges, Report},
    selection::{Routes, Selection},
    source::{Primary, Source},
    spool::Spool,
    status::ShardStatus,
    stream::Stream,
    target::Client,
    writer::Writer,
};
use crate::cli::{
    client::append_request,
    failure::Failure,
    import::{remote::Remote, users},
    output::{duration, escape_controls},
};

/// How often the target is asked whether it still follows, and the source for its primaries.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A round that lasts this long ends a series of failures, even if the source sent nothing.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// How often a run may find positions that it did not write. The last batches of a killed run can cause that once.
const OVERTAKEN_MAX: u32 = 2;
const NOT_EMPTY: &str = "To delete them, run this command once with --replace-all";
const EMPTY_SOURCE: &str = "The source shows no keys, so it may have lost them, and a new copy would delete these too. \
                            To keep them and take writes, send FOLLOW STOP";

pub(super) struct Session<'a> {
    source: Source,
    target: Client<'a>,
    selection: &'a Selection,
    report: &'a Report,
    replaces_all: bool,
    /// Whether the source's users are still to be copied.
    copies_users: bool,
    /// The source's name in the target's status, once this run has begun to write. From then on the run never makes
    /// the target follow again, because that would undo a cut-over.
    following: Option<String>,
    /// Why the next round must copy anew, if it must.
    must_copy: Option<String>,
    /// When the current series of rounds without progress began.
    failing_since: Option<Instant>,
}

impl<'a> Session<'a> {
    pub(super) const fn new(
        source: Source,
        target: Client<'a>,
        selection: &'a Selection,
        report: &'a Report,
        replaces_all: bool,
        copies_users: bool,
    ) -> Self {
        Self {
            source,
            target,
            selection,
            report,
            replaces_all,
            copies_users,
            following: None,
            must_copy: None,
            failing_since: None,
        }
    }

    /// Follows the source until the target stops following.
    pub(super) fn run(&mut self) -> Result<(), Failure> {
        let (mut overtaken, mut shown) = (0, String::new());
        loop {
            let halt = self.round().unwrap_or_else(|halt| halt);
            if self.failing_since.is_none() {
                shown.clear();
            }
            // A cut-over may also shut the source down, which is then no failure.
            if matches!(halt, Halt::Ended) || self.has_ended() {
                return Ok(());
            }
            let failing = self.failing_since.get_or_insert_with(Instant::now).elapsed();
            let why = match halt {
                Halt::Ended => return Ok(()),
                Halt::Failed(failure) => return Err(self.explain(failure)),
                Halt::Lost(why) if self.following.is_none() => return Err(Failure::Remote(why)),
                Halt::Lost(why) if failing >= self.target.nodes.patience => {
                    let text = format!("gave up after {}: {why}", duration(failing));
                    return Err(self.explain(Failure::Remote(text)));
                }
                Halt::Lost(why) => format!("{why}; trying again"),
                Halt::CopyAnew(why) => {
                    self.must_copy = Some(why);
                    continue;
                }
                Halt::Overtaken if overtaken == OVERTAKEN_MAX => {
                    let to = &self.report.to;
                    return Err(Failure::Remote(format!(
                        "another `quorate import --follow` writes to {to}"
                    )));
                }
                Halt::Overtaken => {
                    overtaken += 1;
                    continue;
                }
                Halt::Unstable(why) => {
                    self.failing_since = Some(Instant::now());
                    format!("{why}; waiting for that")
                }
            };
            if why != shown {
                self.report.warn(format_args!("{why}"));
                shown = why;
            }
            thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Runs one round. `Err` is a halt before the streams have started.
    fn round(&mut self) -> Result<Halt, Halt> {
        let shards = self.target.status()?;
        if self.shows_end(&shards) {
            return Err(Halt::Ended);
        }
        let primaries = match self.source.primaries() {
            Ok(found) => found.map_err(Halt::Unstable)?,
            Err(Failure::Remote(why)) => return Err(Halt::Lost(why)),
            Err(failure) => return Err(failure.into()),
        };
        let refusal = if self.replaces_all || shards.iter().all(|shard| shard.positions.is_empty())
        {
            None
        } else {
            match self.resume(&primaries, &shards)? {
                Ok(links) => {
                    self.following.clone_from(&shards[0].source);
                    self.copy_users(&primaries)?;
                    for (primary, (_, at)) in primaries.iter().zip(&links) {
                        self.report.say(
                            "resumed",
                            format_args!("{} at offset {}", primary.address, at.offset),
                        );
                    }
                    return Ok(self.run_streams(&primaries, links, &shards, None));
                }
                Err(refusal) => Some(refusal),
            }
        };
        self.copy(&primaries, &shards, refusal)
    }

    fn resume(
        &self,
        primaries: &[Primary],
        shards: &[ShardStatus],
    ) -> Result<Result<Vec<(Link, Position)>, Refusal>, Halt> {
        if shards.iter().any(|shard| shard.source.is_none()) {
            let text =
                format!("only some shards of {} still follow; repeat FOLLOW STOP", self.report.to);
            return Err(Halt::refused(text));
        }
        let stored = match (&self.must_copy, plan::stored_positions(primaries, shards)) {
            (Some(why), _) => return Ok(Err(Refusal::new(why))),
            (None, Err(why)) => return Ok(Err(Refusal::new(why))),
            (None, Ok(stored)) => stored,
        };
        if stored.iter().flatten().any(|at| at.settings != self.selection.fingerprint()) {
            return Err(Halt::refused(format!(
                "{} was copied with other values of --db or --skip-functions; use the same",
                self.report.to
            )));
        }
        plan::resume(primaries, &self.source.options, &stored)
    }

    /// Copies everything, and then follows. `refusal` says why the target's positions are of no use, if it has any. The
    /// target is changed only after every primary has agreed to send a snapshot. With `--replace-all`, the run ends
    /// once the target is empty.
    fn copy(
        &mut self,
        primaries: &[Primary],
        shards: &[ShardStatus],
        refusal: Option<Refusal>,
    ) -> Result<Halt, Halt> {
        let (name, to) = (&self.report.source, &self.report.to);
        let mut followed = shards.iter().filter_map(|shard| shard.source.as_ref());
        // A target without positions has no copy of another source. It may be fenced under another name of this one.
        let could_lose_copy = self.following.is_none() && refusal.is_some();
        if let Some(other) = followed.clone().find(|other| could_lose_copy && *other != name) {
            let other = escape_controls(other);
            return Err(Halt::refused(format!(
                "{to} follows {other}, and {name} does not continue that"
            )));
        }
        let total = checks::check_source(
            primaries,
            &self.source.options,
            self.selection,
            &mut self.target,
        )?;
        let must_be_empty = refusal.is_none() && !self.replaces_all;
        if must_be_empty {
            checks::check_empty(self.selection, &mut self.target, NOT_EMPTY)?;
        }
        if let Some(Refusal { why, .. }) = &refusal {
            if total == 0 {
                checks::check_empty(self.selection, &mut self.target, EMPTY_SOURCE)?;
            }
            self.report.warn(format_args!("copying everything anew, because {why}"));
        }
        self.report.begin_copy(total);
        let (options, settings) = (&self.source.options, self.selection.fingerprint());
        let links = refusal.unwrap_or_default().request_snapshots(primaries, options, settings)?;
        if self.following.is_none() && shards.iter().any(|shard| shard.source.is_none()) {
            self.target.call(&["FOLLOW", "START", followed.next().unwrap_or(name)])?;
            // A client may have written since the first check.
            if must_be_empty
                && let Err(failure) =
                    checks::check_empty(self.selection, &mut self.target, NOT_EMPTY)
            {
                self.target.call(&["FOLLOW", "STOP"])?;
                return Err(failure.into());
            }
        }
        let (mut shards, copy) = (self.target.status()?, RandomState::new().hash_one(0));
        self.clear(primaries, &mut shards, copy, !must_be_empty)?;
        self.copy_users(primaries)?;
        if self.replaces_all {
            // Without positions, the next run is a first copy.
            self.clear(&[], &mut shards, copy, false)?;
            return Err(Halt::Ended);
        }
        self.following.clone_from(&shards[0].source);
        self.must_copy = None;
        Ok(self.run_streams(primaries, links, &shards, Some(copy)))
    }

    /// Carries out `--copy-users`, once. Call it only while the target follows, or it could replace users in use.
    fn copy_users(&mut self, primaries: &[Primary]) -> Result<(), Failure> {
        if !mem::take(&mut self.copies_users) {
            return Ok(());
        }
        let addresses = Vec::from_iter(primaries.iter().map(|primary| primary.address.clone()));
        let mut target =
            Remote::open_any(&self.target.nodes.addresses, &self.target.nodes.options)?;
        for (what, outcome) in users::copy(&addresses, &self.source.options, &mut target)? {
            self.report.say(outcome, format_args!("{what}"));
        }
        Ok(())
    }

    /// Empties the target, and marks all streams as incomplete. A shard's keys go together with its first mark, and old
    /// streams are forgotten last, so that the next run copies anew wherever this one is killed.
    fn clear(
        &self,
        primaries: &[Primary],
        shards: &mut [ShardStatus],
        copy: u64,
        with_libraries: bool,
    ) -> Result<(), Halt> {
        let (names, mark) =
            (Vec::from_iter(primaries.iter().map(Primary::stream)), position::incomplete(copy, 0));
        for (index, shard) in shards.iter_mut().enumerate() {
            let old = shard.positions.keys().filter(|name| !names.contains(name));
            let steps =
                names.iter().map(|name| (name, mark.as_str())).chain(old.map(|name| (name, "")));
            for (step, (name, position)) in steps.enumerate() {
                let mut writer = Writer::new(self.target.nodes, shard, name);
                for db in self.selection.databases.values().filter(|_| step == 0) {
                    append_request(&["FLUSHDB"], writer.commands_in(*db));
                }
                if (index, step) == (0, 0) && with_libraries && !self.selection.skips_functions {
                    append_request(&["FUNCTION", "FLUSH"], writer.commands_in(0));
                }
                writer.send(position)?;
                writer.finish()?;
            }
            shard.positions = names.iter().map(|name| (name.clone(), mark.clone())).collect();
        }
        Ok(())
    }

    /// Runs two threads for each primary, until the first of them halts or [`Self::watch`] finds a reason to.
    fn run_streams(
        &mut self,
        primaries: &[Primary],
        links: Vec<(Link, Position)>,
        shards: &[ShardStatus],
        copy: Option<u64>,
    ) -> Halt {
        let starts =
            Vec::from_iter(links.iter().map(|(_, at)| if copy.is_some() { 0 } else { at.offset }));
        let gauges = Vec::from_iter(starts.iter().map(|offset| {
            let (spool, is_copying) = (Spool::new(starts.len()), AtomicBool::new(copy.is_some()));
            Arc::new(Gauges {
                spool,
                is_copying,
                read: AtomicU64::new(*offset),
                committed: AtomicU64::new(*offset),
            })
        }));
        let (nodes, selection, report, begun) =
            (self.target.nodes, self.selection, self.report, Instant::now());
        report.set_streams(gauges.clone());
        let (halts, first_halt) = mpsc::channel();
        let halt = thread::scope(|scope| {
            for ((primary, (link, position)), gauges) in primaries.iter().zip(links).zip(&gauges) {
                let halts = halts.clone();
                scope.spawn(move || link.receive(&gauges.spool, &gauges.committed));
                scope.spawn(move || {
                    let (name, routes) = (primary.stream(), &Routes::new(&primary.slots, shards));
                    let writers =
                        shards.iter().map(|shard| Writer::new(nodes, shard, &name)).collect();
                    let stream = Stream { selection, report, routes, gauges, writers, position };
                    // After a panic, the other threads must not go on as if all were well.
                    let halt = catch_unwind(AssertUnwindSafe(|| stream.run(copy)));
                    halts.send(halt.unwrap_or_else(|_| Halt::failed("internal error".to_owned())))
                });
            }
            let halt = loop {
                if let Some(halt) =
                    first_halt.recv_timeout(WATCH_INTERVAL).ok().or_else(|| self.watch(primaries))
                {
                    break halt;
                }
            };
            // What has arrived is still applied if the streams may continue, because the backlog may no longer have it.
            let is_copying = gauges.iter().any(|stream| stream.is_copying.load(Relaxed));
            for stream in &gauges {
                stream.spool.end("stopped");
                if is_copying || !matches!(halt, Halt::Lost(_) | Halt::Unstable(_)) {
                    stream.spool.discard();
                }
            }
            halt
        });
        report.set_streams(Vec::new());
        let has_advanced =
            gauges.iter().zip(starts).any(|(stream, start)| stream.committed.load(Relaxed) > start);
        if has_advanced || begun.elapsed() >= HEALTHY_AFTER {
            self.failing_since = None;
        }
        halt
    }

    /// Returns a reason to stop the streams that they would not notice themselves.
    fn watch(&mut self, primaries: &[Primary]) -> Option<Halt> {
        if self.has_ended() {
            return Some(Halt::Ended);
        }
        match self.source.primaries().ok()? {
            Ok(now) if now == primaries => None,
            Ok(_) => {
                Some(Halt::Lost(format!("the primaries of {} have changed", self.report.source)))
            }
            Err(why) => Some(Halt::Unstable(why)),
        }
    }

    fn has_ended(&mut self) -> bool {
        self.following.is_some()
            && self.target.try_status().is_some_and(|shards| self.shows_end(&shards))
    }

    /// Whether the following that this run took part in has been stopped, even if another has been started since.
    fn shows_end(&self, shards: &[ShardStatus]) -> bool {
        self.following.is_some()
            && shards
                .iter()
                .any(|shard| shard.source != self.following || shard.positions.is_empty())
    }

    /// Adds to a failure what state the target is left in.
    fn explain(&mut self, failure: Failure) -> Failure {
        let shards = self.target.try_status().unwrap_or_default();
        let positions = Vec::from_iter(shards.iter().flat_map(|shard| shard.positions.values()));
        if positions.is_empty() {
            return failure;
        }
        let state = if positions.iter().all(|text| Position::parse(text).is_some()) {
            "It has the source's writes up to the position in FOLLOW STATUS, and another run continues from there"
        } else {
            "Its copy is incomplete, and another run copies anew"
        };
        let text = format!(
            "{failure}\n{} still follows, and refuses writes. {state}. To delete its keys and start over, run \
             this command once with --replace-all",
            self.report.to
        );
        if matches!(failure, Failure::Refused(_)) {
            Failure::Refused(text)
        } else {
            Failure::Remote(text)
        }
    }
}
