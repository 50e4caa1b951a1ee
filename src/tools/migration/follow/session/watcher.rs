//! Runs one round: starts its streams, completes a copy, and watches the source and the target.

use std::{convert::Infallible, slice, time::Duration};

use client::{LeaderClient, Retry};
use tool::runtime;

use crate::follow::{
    age::{self, Age},
    copy::{Method, NewCopy},
    halt::Halt,
    indexes,
    link::Link,
    loss::{self, SourceSize},
    mirror::Mirror,
    plan,
    position::Position,
    report::Report,
    round::Round,
    selection::Selection,
    source::{Kind, Primary, Source},
    status::{self, ShardStatus},
};

/// How often the target is asked whether it still follows, and the source for its primaries.
pub(super) const WATCH_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A round that lasts this long ends a series of failures, even if the source sent nothing.
pub(super) const HEALTHY_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Watcher<'s, 'a> {
    pub(super) source: &'s mut Source,
    pub(super) target: &'s mut LeaderClient<'a>,
    pub(super) selection: &'a Selection,
    pub(super) report: &'a Report,
    pub(super) following: &'s mut Following,
    pub(super) mirror: &'s mut Mirror,
}

/// How a round has ended.
pub(super) struct Outcome {
    pub(super) halt: Halt,
    /// False if it began with a copy, and did not complete it.
    pub(super) has_copy: bool,
    /// Whether it ends a series of failures.
    pub(super) was_healthy: bool,
}

/// The following of the target that a run takes part in.
pub(super) struct Following {
    /// The source's name in the target's status.
    source: Option<String>,
    epoch: u64,
    /// False while the first copy is staged.
    has_positions: bool,
}

impl Following {
    pub(super) fn of(shards: &[ShardStatus]) -> Self {
        let has_positions = shards.iter().all(|shard| !shard.positions.is_empty());
        Self { source: shards[0].source.clone(), epoch: shards[0].epoch, has_positions }
    }

    pub(super) fn has_ended(&self, target: &mut LeaderClient<'_>) -> bool {
        status::try_fetch(target).is_some_and(|shards| self.is_ended_in(&shards))
    }

    /// Whether this following has been stopped, even if another has been started since.
    pub(super) fn is_ended_in(&self, shards: &[ShardStatus]) -> bool {
        shards.iter().any(|shard| {
            // The addresses of a standby's source may change within an epoch.
            let is_same = match shard.standby_source() {
                Some(_) => shard.epoch == self.epoch,
                None => shard.source == self.source,
            };
            !is_same || (self.has_positions && shard.positions.is_empty())
        })
    }
}

impl<'a> Watcher<'_, 'a> {
    /// Runs the streams until there is a reason to stop all of them.
    pub(super) fn run(
        mut self,
        primaries: &[Primary],
        links: Vec<(Link, Position)>,
        shards: &[ShardStatus],
        copy: Option<(NewCopy<'a>, Vec<SourceSize<'_>>)>,
    ) -> Outcome {
        let (nodes, selection, report) = (self.target.nodes, self.selection, self.report);
        let begun = runtime::now();
        // A log announces the deletions of a slot move itself.
        let cluster = (self.source.kind == Kind::Cluster && !self.source.uses_log())
            .then(|| self.source.options.clone());
        let outcome = runtime::scope(|scope| {
            let mut round = Round::new(scope, nodes, selection, report, primaries, cluster);
            for (index, (link, position)) in links.into_iter().enumerate() {
                round.start(index, link, position, shards, copy.as_ref().map(|(copy, _)| *copy));
            }
            self.source.set_copying(true);
            let copied = copy.map_or(Ok(()), |(copy, sizes)| {
                self.complete_copy(&mut round, copy, sizes, primaries, shards)
            });
            self.source.set_copying(false);
            let has_copy = copied.is_ok();
            let Err(halt) = copied.and_then(|()| self.watch(&mut round));
            let was_healthy = round.stop(&halt) || runtime::since(begun) >= HEALTHY_AFTER;
            Outcome { halt, has_copy, was_healthy }
        });
        report.set_streams(Vec::new(), false);
        outcome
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
        let mut loaded = loop {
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
            loss::check(&sizes, shards, self.selection, self.target)?;
        }
        for (primary, loaded) in primaries.iter().zip(&mut loaded) {
            indexes::complete(
                &mut loaded.indexes,
                &primary.address,
                &self.source.options,
                self.selection,
                self.report,
            )?;
        }
        copy.finish(primaries, &loaded, shards)?;
        self.following.has_positions = true;
        round.end_copy();
        Ok(())
    }

    /// Restarts lost streams, and keeps the age of the copy up to date.
    fn watch(&mut self, round: &mut Round<'_, '_, '_>) -> Result<Infallible, Halt> {
        let (mut due, mut age) = (runtime::now(), Age::default());
        loop {
            round.wait(RETRY_INTERVAL)?;
            if runtime::now() >= due || round.lost().next().is_some() {
                due = runtime::now() + WATCH_INTERVAL;
                let time = age::time_at(self.target, self.report);
                if let Some(primaries) = self.check_servers(round)? {
                    self.resume_lost(round)?;
                    // The offsets of a lost stream may belong to another history than the source has now.
                    if round.lost().next().is_none() {
                        self.sample(&mut age, time, &primaries);
                    }
                }
                round.check_patience()?;
            }
            age.publish(&round.committed(), self.target);
        }
    }

    /// Takes a sample for the age, and meanwhile brings over what is not in the streams.
    fn sample(&mut self, age: &mut Age, time: Option<u64>, primaries: &[Primary]) {
        let Some(shards) = status::try_fetch(self.target) else { return };
        let sample = age.sample(time.unwrap_or(0), primaries, &self.source.options);
        let Some(sample) = sample.filter(|sample| sample.continues(&shards[0])) else { return };
        if let Err(failure) = self.mirror.update(&mut age.remotes, self.target) {
            age.remotes.clear();
            let text = format!("only the keys are up to date: {failure}");
            // The age of a standby covers its users.
            if shards[0].standby_source().is_some() {
                return self.report.warn(format_args!("{text}"));
            }
            self.report.warn_once(&text);
        }
        // A fenced source has given its place to this cluster or another, so the copy is not the latest there is.
        if sample.is_fenced && shards[0].standby_source().is_some() {
            return self.report.warn(format_args!(
                "the source is fenced. If no cluster takes writes, repeat the `quorate promote` that was interrupted"
            ));
        }
        if time.is_some() {
            age.keep(sample);
        }
    }

    /// Looks for the changes at the source and the target that the streams would not notice themselves. Returns the
    /// primaries, unless they are unknown for now.
    fn check_servers(
        &mut self,
        round: &mut Round<'_, '_, '_>,
    ) -> Result<Option<Vec<Primary>>, Halt> {
        if self.following.has_ended(self.target) {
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
            let shards = status::fetch(self.target)?;
            if self.following.is_ended_in(&shards) {
                return Err(Halt::Ended);
            }
            let options = &self.source.options;
            let links = match plan::resume(slice::from_ref(&primary), options, &shards, self.report)
            {
                Ok(Ok(links)) => links,
                // The next round asks the other members.
                Ok(Err(refusal)) if self.source.uses_log() => return Err(Halt::Lost(refusal.why)),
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
}
