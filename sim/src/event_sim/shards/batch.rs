//! Runs one seed or many, and prints the outcomes. The functions return exit codes.

use super::{
    observer::Moment,
    run::{Outcome, run},
    setup::{Case, Fault},
    shrink::shrink,
};
use crate::{
    batch::{plant, plant_flaw},
    oracle::{Failure, Kind},
};
use base::probe::{Flaw, Mutant};
use std::{
    io::{self, Write},
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

/// One seed in this many runs twice, to check that runs are deterministic.
const TWICE_EVERY: u64 = 100;
const PROGRESS: Duration = Duration::from_secs(5);
/// In a batch of at least this many seeds, each kind of fault must have occurred, and some fault at each step of a
/// move.
const LONG_FROM: u64 = 100;

#[derive(Clone, Copy, Debug)]
pub struct Batch {
    pub from: u64,
    pub count: u64,
    /// No new seed is started after this time.
    pub time: Option<Duration>,
    /// Number of nodes in each shard. With `None` the seed chooses it.
    pub nodes: Option<usize>,
    pub jobs: usize,
    pub keep_going: bool,
    /// The bug to plant.
    pub mutant: Option<Mutant>,
    pub flaw: Option<Flaw>,
}

/// Runs one case. With `is_loud` it prints its events on stderr.
pub fn describe(case: &Case, is_loud: bool, out: &mut impl Write) -> io::Result<u8> {
    writeln!(out, "{case}")?;
    let outcome = run(case, is_loud);
    writeln!(out, "  ended     after {} ms, hash {:016x}", outcome.simulated_ms, outcome.hash)?;
    outcome.report(out)?;
    match &outcome.failure {
        Some(failure) => writeln!(out, "  FAILED    {failure}").map(|()| failure.kind.exit_code()),
        None => writeln!(out, "  outcome   ok").map(|()| 0),
    }
}

/// Like `describe`, but if the case fails, describes the smallest case found that fails with the same oracle.
pub fn describe_shrunk(case: &Case, is_loud: bool, out: &mut impl Write) -> io::Result<u8> {
    let Some(failure) = run(case, false).failure else { return describe(case, is_loud, out) };
    let (small, runs) = shrink(case, failure.oracle);
    writeln!(out, "shrunk in {runs} runs to")?;
    describe(&small, is_loud, out)
}

impl Batch {
    pub fn run(&self, out: &mut impl Write) -> io::Result<u8> {
        let (started, mut sum, mut seeds, mut failures) =
            (Instant::now(), Outcome::default(), 0, Vec::new());
        let line = |sum: &Outcome, seeds: u64, failures: usize| {
            let (rate, hours) =
                (seeds as f64 / started.elapsed().as_secs_f64(), sum.simulated_ms as f64 / 3.6e6);
            format!(
                "{seeds} seeds, {rate:.1} seeds/s, {hours:.2} simulated hours, {failures} failures"
            )
        };
        let (next, stop, mut shown) = (&AtomicU64::new(0), &AtomicBool::new(false), started);
        let (results, played) = mpsc::sync_channel(0);
        thread::scope(|scope| {
            for results in vec![results; self.jobs.max(1)] {
                scope.spawn(move || self.work(next, stop, &results));
            }
            for (seed, outcome) in played {
                sum.add(&outcome);
                seeds += 1;
                if let Some(failure) = outcome.failure {
                    let nodes =
                        self.nodes.map(|nodes| format!(" --nodes {nodes}")).unwrap_or_default();
                    writeln!(out, "seed {seed}: {failure}")?;
                    writeln!(out, "  cargo run --release -p sim -- --shards --seed {seed}{nodes}")?;
                    failures.push((seed, failure.kind.exit_code()));
                }
                if shown.elapsed() >= PROGRESS {
                    shown = Instant::now();
                    writeln!(out, "{}", line(&sum, seeds, failures.len()))?;
                }
                let is_late = self.time.is_some_and(|time| started.elapsed() >= time);
                stop.fetch_or(
                    is_late || !(failures.is_empty() || self.keep_going),
                    Ordering::Relaxed,
                );
            }
            Ok::<(), io::Error>(())
        })?;
        writeln!(out, "shards: {}", line(&sum, seeds, failures.len()))?;
        sum.report(out)?;
        match (
            failures.iter().min(),
            sum.lacking().filter(|_| seeds >= LONG_FROM && self.nodes.is_none()),
        ) {
            (Some((_, code)), _) => Ok(*code),
            (None, Some(lacking)) => {
                writeln!(out, "{lacking}, so the batch proves too little")?;
                Ok(Kind::Harness.exit_code())
            }
            (None, None) => Ok(0),
        }
    }

    fn work(
        &self,
        next: &AtomicU64,
        stop: &AtomicBool,
        results: &mpsc::SyncSender<(u64, Outcome)>,
    ) {
        plant(self.mutant);
        plant_flaw(self.flaw);
        while !stop.load(Ordering::Relaxed) {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= self.count {
                return;
            }
            let case = Case::draw(self.from.saturating_add(number), self.nodes);
            let mut outcome = run(&case, false);
            let is_repeated = outcome.failure.is_none() && number.is_multiple_of(TWICE_EVERY);
            if is_repeated && run(&case, false).hash != outcome.hash {
                outcome.failure =
                    Some(Failure::new(Kind::Nondeterminism, "two runs differ", "by their hashes"));
            }
            if results.send((case.seed, outcome)).is_err() {
                return;
            }
        }
    }
}

impl Outcome {
    fn add(&mut self, other: &Self) {
        self.simulated_ms += other.simulated_ms;
        self.answered += other.answered;
        self.failed += other.failed;
        self.listings += other.listings;
        self.moves += other.moves;
        self.undecided += other.undecided;
        other.seen.iter().for_each(|(what, count)| *self.seen.entry(what).or_default() += count);
        other
            .struck
            .iter()
            .for_each(|(kind, count)| *self.struck.entry(*kind).or_default() += count);
        other
            .aimed
            .iter()
            .for_each(|(moment, count)| *self.aimed.entry(*moment).or_default() += count);
    }

    /// Describes a kind of fault or event that never occurred in the batch, if there is one.
    fn lacking(&self) -> Option<String> {
        let kind = Fault::ALL.into_iter().find(|kind| !self.struck.contains_key(kind));
        let moment =
            || Moment::all().find(|moment| self.aimed.get(moment).is_none_or(|count| *count == 0));
        let unseen = || self.seen.iter().find(|(_, count)| **count == 0);
        kind.map(|kind| format!("the fault {kind:?} never struck"))
            .or_else(|| moment().map(|moment| format!("no fault struck at {moment:?}")))
            .or_else(|| unseen().map(|(what, _)| format!("there were no {what}")))
    }

    fn report(&self, out: &mut impl Write) -> io::Result<()> {
        let Self { answered, failed, listings, moves, undecided, struck, aimed, .. } = self;
        writeln!(out, "  struck    {struck:?}")?;
        writeln!(out, "  aimed     {aimed:?}")?;
        writeln!(out, "  done      {moves} moves, {listings} listings of the archive")?;
        let seen = self.seen.iter().map(|(what, count)| format!("{count} {what}"));
        writeln!(out, "  seen      {}", Vec::from_iter(seen).join(", "))?;
        writeln!(out, "  requests  {answered} answered, {failed} failed or lost")?;
        writeln!(out, "  histories {undecided} too long to check")
    }
}
