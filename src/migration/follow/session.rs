//! Starts the streams, watches them, and starts them again after a failure.
//!
//! The streams run in [rounds](super::round). A round begins by reading the target's positions and finding the source's
//! primaries, so resuming after a failover is the same as resuming after a crash of this program.

use std::{
    convert::Infallible,
    hash::{BuildHasher as _, RandomState},
    mem, slice, thread,
    time::{Duration, Instant},
};

use client::{BUSY_TIMEOUT, LeaderClient, Remote, append_request};
use tool::{
    Failure,
    output::{duration, escape_controls},
    strict,
};

use super::{
    checks,
    halt::Halt,
    link::Link,
    plan::{self, Refusal},
    position::{self, Position},
    report::Report,
    round::Round,
    selection::Selection,
    source::{Primary, Source},
    status::{self, ShardStatus},
    writer::Writer,
};
use crate::users;

/// How often the target is asked whether it still follows, and the source for its primaries.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// For this long, the primaries of a cluster may disagree about their slots, as they do in a failover.
const UNSTABLE_MAX: Duration = Duration::from_secs(2);
/// A round that lasts this long ends a series of failures, even if the source sent nothing.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// How often a run may find positions that it did not write. The last batches of a killed run can cause that once.
const OVERTAKEN_MAX: u32 = 2;

/// What a run does besides following.
#[derive(Clone, Copy)]
pub(crate) struct Mode {
    /// Whether to only empty the target and make it follow. Such a run exits instead of copying, so no service can work
    /// with this flag, and no restart of one deletes the data of a target that has been opened.
    pub(crate) replaces_all: bool,
    /// Whether the source's users are still to be copied.
    pub(crate) copies_users: bool,
    /// Whether a user that can't be copied is a failure.
    pub(crate) is_strict: bool,
}

pub(super) struct Session<'a> {
    source: Source,
    target: LeaderClient<'a>,
    selection: &'a Selection,
    report: &'a Report,
    mode: Mode,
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
        target: LeaderClient<'a>,
        selection: &'a Selection,
        report: &'a Report,
        mode: Mode,
    ) -> Self {
        Self {
            source,
            target,
            selection,
            report,
            mode,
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
        let shards = status::fetch(&mut self.target)?;
        if self.shows_end(&shards) {
            return Err(Halt::Ended);
        }
        let primaries = match self.source.primaries() {
            Ok(found) => found.map_err(Halt::Unstable)?,
            Err(Failure::Remote(why)) => return Err(Halt::Lost(why)),
            Err(failure) => return Err(failure.into()),
        };
        if self.following.is_none() {
            checks::warn_if_counted(&primaries, &self.source.options, self.report);
        }
        let refusal =
            if self.mode.replaces_all || shards.iter().all(|shard| shard.positions.is_empty()) {
                None
            } else {
                match self.resume(&primaries, &shards)? {
                    Ok(links) => {
                        self.following.clone_from(&shards[0].source);
                        self.copy_users(&primaries)?;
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
        let links = plan::resume(primaries, &self.source.options, &stored)?;
        for (primary, (_, at)) in primaries.iter().zip(links.iter().flatten()) {
            self.report.say("resumed", format_args!("{} at offset {}", primary.address, at.offset));
        }
        Ok(links)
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
        let sizes = checks::check_source(
            primaries,
            &self.source.options,
            self.selection,
            &mut self.target,
        )?;
        let must_be_empty = refusal.is_none() && !self.mode.replaces_all;
        if must_be_empty {
            checks::check_empty(self.selection, &mut self.target)?;
        }
        if let Some(Refusal { why, .. }) = &refusal {
            checks::check_not_emptied(&sizes, shards, self.selection, &mut self.target)?;
            self.report.warn(format_args!("copying everything anew, because {why}"));
        }
        self.report.begin_copy(checks::total_keys(&sizes));
        let (options, settings) = (&self.source.options, self.selection.fingerprint());
        let links = refusal.unwrap_or_default().request_snapshots(primaries, options, settings)?;
        if self.following.is_none() && shards.iter().any(|shard| shard.source.is_none()) {
            self.target.call(&["FOLLOW", "START", followed.next().unwrap_or(name)])?;
            // A client may have written since the first check.
            if must_be_empty
                && let Err(failure) = checks::check_empty(self.selection, &mut self.target)
            {
                self.target.call(&["FOLLOW", "STOP"])?;
                return Err(failure.into());
            }
        }
        let (mut shards, copy) = (status::fetch(&mut self.target)?, RandomState::new().hash_one(0));
        self.clear(primaries, &mut shards, copy, !must_be_empty)?;
        self.copy_users(primaries)?;
        if self.mode.replaces_all {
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
        if !mem::take(&mut self.mode.copies_users) {
            return Ok(());
        }
        let addresses = Vec::from_iter(primaries.iter().map(|primary| primary.address.clone()));
        let mut target = Remote::connect_any(
            &self.target.nodes.addresses,
            &self.target.nodes.options,
            BUSY_TIMEOUT,
        )?;
        let copied = users::copy(&addresses, &self.source.options, &mut target)?;
        for (what, outcome) in &copied {
            self.report.say(outcome, format_args!("{what}"));
        }
        strict::check(self.mode.is_strict, users::skipped(&copied))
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

    /// Runs the streams until there is a reason to stop all of them.
    fn run_streams(
        &mut self,
        primaries: &[Primary],
        links: Vec<(Link, Position)>,
        shards: &[ShardStatus],
        copy: Option<u64>,
    ) -> Halt {
        let (nodes, selection, report) = (self.target.nodes, self.selection, self.report);
        let begun = Instant::now();
        let halt = thread::scope(|scope| {
            let mut round = Round::new(scope, nodes, selection, report, primaries);
            for (index, (link, position)) in links.into_iter().enumerate() {
                round.start(index, link, position, shards, copy);
            }
            let Err(halt) = self.watch(&mut round);
            if round.stop(&halt) || begun.elapsed() >= HEALTHY_AFTER {
                self.failing_since = None;
            }
            halt
        });
        report.set_streams(Vec::new());
        halt
    }

    /// Looks for the changes at the source and the target that the streams would not notice themselves.
    fn watch(&mut self, round: &mut Round<'_, '_>) -> Result<Infallible, Halt> {
        let (mut watched, mut unstable_since) = (Instant::now(), None);
        loop {
            round.wait(RETRY_INTERVAL)?;
            if watched.elapsed() < WATCH_INTERVAL && round.lost().next().is_none() {
                continue;
            }
            watched = Instant::now();
            if self.has_ended() {
                return Err(Halt::Ended);
            }
            match self.source.primaries() {
                Ok(Ok(primaries)) => {
                    unstable_since = None;
                    round.on_primaries(primaries)?;
                    self.resume_lost(round)?;
                }
                Ok(Err(why)) => {
                    if unstable_since.get_or_insert_with(Instant::now).elapsed() >= UNSTABLE_MAX {
                        return Err(Halt::Unstable(why));
                    }
                }
                // The streams notice themselves if their primaries are unreachable.
                Err(_) => {}
            }
            round.check_patience()?;
        }
    }

    /// Tries to continue the streams that have lost their primaries.
    fn resume_lost(&mut self, round: &mut Round<'_, '_>) -> Result<(), Halt> {
        for (index, primary) in Vec::from_iter(round.lost()) {
            let mut shards = status::fetch(&mut self.target)?;
            // The other streams of this round may still be copying.
            for shard in &mut shards {
                shard.positions.retain(|name, _| *name == primary.stream());
            }
            let links = match self.resume(slice::from_ref(&primary), &shards) {
                Ok(Ok(links)) => links,
                Ok(Err(refusal)) => return Err(Halt::CopyAnew(refusal.why)),
                Err(Halt::Lost(_)) => continue,
                Err(halt) => return Err(halt),
            };
            for (link, position) in links {
                round.start(index, link, position, &shards, None);
            }
        }
        Ok(())
    }

    fn has_ended(&mut self) -> bool {
        self.following.is_some()
            && status::try_fetch(&mut self.target).is_some_and(|shards| self.shows_end(&shards))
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
        let shards = status::try_fetch(&mut self.target).unwrap_or_default();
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
