//! Starts the streams, watches them, and starts them again after a failure.
//!
//! The streams run in [rounds](super::round). A round begins by reading the target's positions and finding the source's
//! primaries, so resuming after a failover is the same as resuming after a crash of this program.

use std::{
    convert::Infallible,
    mem, slice,
    time::{Duration, Instant},
};

use client::{BUSY_TIMEOUT, LeaderClient, Remote, Retry};
use tool::{
    Failure,
    output::{duration, escape_controls},
    runtime, strict,
};

use super::{
    age::{self, Age},
    checks,
    copy::{self, Method, NewCopy},
    halt::Halt,
    link::Link,
    loss::{self, SourceSize},
    plan::{self, Refusal},
    position::Position,
    report::Report,
    round::Round,
    selection::Selection,
    source::{Kind, Primary, Source},
    status::{self, ShardStatus},
};
use crate::users;

/// How often the target is asked whether it still follows, and the source for its primaries.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A round that lasts this long ends a series of failures, even if the source sent nothing.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// How often a run may find positions that it did not write. The last batches of a killed run can cause that once.
const OVERTAKEN_MAX: u32 = 2;
/// Each copy makes Redis fork. After this many in a row, each further one waits a second longer, up to the maximum.
const PROMPT_COPIES: u64 = 3;
const COPY_DELAY_MAX: Duration = Duration::from_secs(10);
/// After a round of this length, earlier copies and foreign positions are forgotten.
const UNDISTURBED_AFTER: Duration = Duration::from_secs(60);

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
    /// Whether the target had no room to stage the last copy.
    lacks_memory: bool,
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
            lacks_memory: false,
            failing_since: None,
        }
    }

    /// Follows the source until the target stops following.
    pub(super) fn run(&mut self) -> Result<(), Failure> {
        let (mut overtaken, mut copies, mut shown) = (0, 0_u64, String::new());
        loop {
            let begun = runtime::now();
            let halt = self.round().unwrap_or_else(|halt| halt);
            if runtime::since(begun) >= UNDISTURBED_AFTER {
                (overtaken, copies) = (0, 0);
            }
            if self.failing_since.is_none() {
                shown.clear();
            }
            // A cut-over may also shut the source down, which is then no failure.
            if matches!(halt, Halt::Ended) || self.has_ended() {
                return Ok(());
            }
            let failing = runtime::since(*self.failing_since.get_or_insert_with(runtime::now));
            let why = match halt {
                Halt::Ended => return Ok(()),
                Halt::Failed(failure) => return Err(self.explain(failure)),
                Halt::Full(why) => return Err(self.explain(Failure::Remote(why))),
                Halt::Lost(why) if self.following.is_none() => return Err(Failure::Remote(why)),
                Halt::Lost(why) if failing >= self.target.nodes.patience => {
                    let text = format!("gave up after {}: {why}", duration(failing));
                    return Err(self.explain(Failure::Remote(text)));
                }
                Halt::Lost(why) => format!("{why}; trying again"),
                Halt::CopyAnew(why) => {
                    self.must_copy = Some(why);
                    copies += 1;
                    let delay = Duration::from_secs(copies.saturating_sub(PROMPT_COPIES));
                    runtime::sleep(delay.min(COPY_DELAY_MAX));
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
                    self.failing_since = Some(runtime::now());
                    format!("{why}; waiting until that has ended")
                }
            };
            if why != shown {
                self.report.warn(format_args!("{why}"));
                shown = why;
            }
            runtime::sleep(RETRY_INTERVAL);
        }
    }

    /// Runs one round. `Err` is a halt before the streams have started.
    fn round(&mut self) -> Result<Halt, Halt> {
        let mut shards = status::fetch(&mut self.target)?;
        if self.shows_end(&shards) {
            return Err(Halt::Ended);
        }
        copy::finish_interrupted_switch(self.target.nodes, self.selection, &mut shards)?;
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
                        copy::discard_staged(self.target.nodes, &mut shards)?;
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
        let positions = shards.iter().flat_map(|shard| shard.positions.values());
        if positions
            .filter_map(|at| copy::settings_in(at))
            .any(|it| it != self.selection.fingerprint())
        {
            return Err(Halt::refused(format!(
                "{} was copied with other values of --db or --skip-functions; use the same",
                self.report.to
            )));
        }
        let stored = match (&self.must_copy, plan::stored_positions(primaries, shards)) {
            (Some(why), _) => return Ok(Err(Refusal::new(why))),
            (None, Err(why)) => return Ok(Err(Refusal::new(why))),
            (None, Ok(stored)) => stored,
        };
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
        let mut method = Method::Fill;
        if let Some(Refusal { why, .. }) = &refusal {
            method = self.choose_method(shards)?;
            // A staged copy is checked again before the switch, when its size is known.
            if method != Method::Stage || sizes.iter().all(|size| size.keys.is_some()) {
                loss::check(&sizes, shards, self.selection, &mut self.target)?;
            }
            self.report.warn(format_args!("copying everything anew, because {why}"));
        }
        self.report.begin_copy(loss::total_keys(&sizes));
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
        let mut shards = status::fetch(&mut self.target)?;
        let copy = NewCopy::new(self.target.nodes, self.selection, method);
        copy.begin(primaries, &mut shards, !must_be_empty)?;
        self.copy_users(primaries)?;
        if self.mode.replaces_all {
            // Without positions, the next run is a first copy.
            copy.begin(&[], &mut shards, false)?;
            return Err(Halt::Ended);
        }
        self.following.clone_from(&shards[0].source);
        Ok(self.run_streams(primaries, links, &shards, Some((copy, sizes))))
    }

    /// Decides how a new copy replaces what the target has.
    fn choose_method(&mut self, shards: &[ShardStatus]) -> Result<Method, Halt> {
        let has_copy = shards.iter().any(ShardStatus::has_complete_copy);
        match (checks::can_replace_copy(shards, &mut self.target)?, has_copy) {
            (true, true) if !self.lacks_memory => Ok(Method::Stage),
            (true, _) => Ok(Method::Overwrite),
            (false, false) => Ok(Method::Fill),
            (false, true) => Err(Halt::failed(format!(
                "{} needs a new copy, and can keep the old one meanwhile only once all its nodes are upgraded",
                self.report.to
            ))),
        }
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

    /// Runs the streams until there is a reason to stop all of them.
    fn run_streams(
        &mut self,
        primaries: &[Primary],
        links: Vec<(Link, Position)>,
        shards: &[ShardStatus],
        copy: Option<(NewCopy<'a>, Vec<SourceSize<'_>>)>,
    ) -> Halt {
        let (nodes, selection, report) = (self.target.nodes, self.selection, self.report);
        let begun = runtime::now();
        let cluster = (self.source.kind == Kind::Cluster).then(|| self.source.options.clone());
        let halt = runtime::scope(|scope| {
            let mut round = Round::new(scope, nodes, selection, report, primaries, cluster);
            for (index, (link, position)) in links.into_iter().enumerate() {
                round.start(index, link, position, shards, copy.as_ref().map(|(copy, _)| *copy));
            }
            let copied = copy.map_or(Ok(()), |(copy, sizes)| {
                let outcome = self.complete_copy(&mut round, copy, sizes, primaries, shards);
                outcome.map_err(|halt| self.on_failed_copy(copy.method, halt))
            });
            let Err(halt) = copied.and_then(|()| self.watch(&mut round));
            if round.stop(&halt) || runtime::since(begun) >= HEALTHY_AFTER {
                self.failing_since = None;
            }
            halt
        });
        report.set_streams(Vec::new(), false);
        halt
    }

    /// Waits for all snapshots, checks that together they have the source's keys, and makes them the target's copy.
    fn complete_copy(
        &mut self,
        round: &mut Round<'_, '_, '_>,
        copy: NewCopy<'_>,
        mut sizes: Vec<SourceSize<'_>>,
        primaries: &[Primary],
        shards: &[ShardStatus],
    ) -> Result<(), Halt> {
        let loaded = loop {
            match round.wait(WATCH_INTERVAL)? {
                Some(loaded) => break loaded,
                None => _ = self.check_servers(round)?,
            }
        };
        // A key that has moved between two snapshots may be in neither.
        let mut retry = Retry::within(self.target.nodes.patience, RETRY_INTERVAL);
        while self.check_servers(round)?.is_none() {
            if !retry.pause() {
                return Err(Halt::Lost(format!(
                    "can't find the primaries of {}",
                    self.report.source
                )));
            }
        }
        if copy.method == Method::Stage {
            sizes.iter_mut().zip(&loaded).for_each(|(size, loaded)| size.on_loaded(loaded));
            loss::check(&sizes, shards, self.selection, &mut self.target)?;
        }
        copy.finish(primaries, &loaded, shards)?;
        (self.must_copy, self.lacks_memory) = (None, false);
        round.end_copy();
        Ok(())
    }

    fn on_failed_copy(&mut self, method: Method, halt: Halt) -> Halt {
        if method != Method::Stage || !matches!(halt, Halt::Full(_)) {
            return halt;
        }
        self.lacks_memory = true;
        Halt::CopyAnew(format!(
            "the max-memory of {} does not hold two copies; its keys are overwritten in place, and are inconsistent \
             until that is done",
            self.report.to
        ))
    }

    /// Restarts lost streams, and keeps the age of the copy up to date.
    fn watch(&mut self, round: &mut Round<'_, '_, '_>) -> Result<Infallible, Halt> {
        let (mut due, mut age) = (runtime::now(), Age::default());
        loop {
            round.wait(RETRY_INTERVAL)?;
            if runtime::now() >= due || round.lost().next().is_some() {
                due = runtime::now() + WATCH_INTERVAL;
                let time = age::time_at(&mut self.target, self.report);
                if let Some(primaries) = self.check_servers(round)? {
                    self.resume_lost(round)?;
                    if let Some(time) = time {
                        age.sample(time, &primaries, &self.source.options);
                    }
                }
                round.check_patience()?;
            }
            age.publish(&round.committed(), &mut self.target);
        }
    }

    /// Looks for the changes at the source and the target that the streams would not notice themselves. Returns the
    /// primaries, unless they are unknown for now.
    fn check_servers(
        &mut self,
        round: &mut Round<'_, '_, '_>,
    ) -> Result<Option<Vec<Primary>>, Halt> {
        if self.has_ended() {
            return Err(Halt::Ended);
        }
        match self.source.primaries() {
            Ok(Ok(primaries)) => round.on_primaries(&primaries).map(|()| Some(primaries)),
            Ok(Err(why)) => round.on_unstable(why).map(|()| None),
            // The streams notice themselves if their primaries are unreachable.
            Err(_) => Ok(None),
        }
    }

    /// Tries to continue the streams that have lost their primaries.
    fn resume_lost(&mut self, round: &mut Round<'_, '_, '_>) -> Result<(), Halt> {
        for (index, primary) in Vec::from_iter(round.lost()) {
            let shards = status::fetch(&mut self.target)?;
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

    /// Discards a staged copy, and adds to a failure what state the target is left in.
    fn explain(&mut self, failure: Failure) -> Failure {
        let mut shards = status::try_fetch(&mut self.target).unwrap_or_default();
        if shards.iter().all(|shard| shard.positions.is_empty()) {
            return failure;
        }
        if self.following.is_some() && !shards[0].staged.is_empty() {
            // If this fails, the next run or FOLLOW STOP frees the memory.
            let _ = copy::discard_staged(self.target.nodes, &mut shards);
        }
        let state = if shards.iter().all(ShardStatus::has_complete_copy) {
            "It keeps its last complete copy, with the source's writes up to the position in FOLLOW STATUS"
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
