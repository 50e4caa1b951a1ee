//! The command line of the simulator.

use base::probe::{Mutant, plant};
use clap::Parser;
use mimalloc::MiMalloc;
use sim::{
    batch::{Batch, Source, replay_command},
    case::{Case, Feature, Features, Options},
    event_sim::shards,
    exhaustive::search,
    mutants::{OTHERS_HEADING, is_retired, measure},
    oracle::Kind,
    page::{self, RecordedRun},
    pairs, regressions,
    renew::renew,
    report::{Report, explain},
    runner::{Simulator, catch_panics, run_case, run_recorded},
    shrink::shrink,
};
use std::{
    fs,
    io::{self, Write},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

/// With the system allocator, allocation takes a fifth of the run time of a case.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// The flags with which no case is drawn from the options.
const NOT_DRAWN: [&str; 3] = ["replay", "mutants", "near"];

/// Run seeded simulations of a quorate cluster.
#[derive(Debug, Parser)]
#[command(version)]
struct Flags {
    /// Run this seed and describe the run.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run the case in this file.
    #[arg(long, conflicts_with_all = ["seed", "seeds"])]
    replay: Option<PathBuf>,
    /// With --seed or --replay: make a failing case as small as possible.
    #[arg(long)]
    shrink: bool,
    /// With --seed or --replay: write the case to this file, after --shrink if given.
    #[arg(long)]
    save: Option<PathBuf>,
    /// Plant each bug of the kill table in turn and show how soon an oracle finds it.
    #[arg(long, conflicts_with_all = ["seed", "replay"])]
    mutants: bool,
    /// With --mutants: also write the table to this file.
    #[arg(long, requires = "mutants")]
    table: Option<PathBuf>,
    /// Look for better cases for these planted bugs (separated by commas), or for all that their
    /// cases no longer find, and write them to sim/cases. --minutes limits the time for each bug;
    /// the default is 1.
    #[arg(long, num_args = 0.., value_delimiter = ',', value_parser = mutant_in_kill_table,
        conflicts_with_all = ["seed", "replay", "mutants"])]
    renew: Option<Vec<Bug>>,
    /// With --seed or --replay: write the run to this file as an HTML page. Event simulator only.
    #[arg(long)]
    html: Option<PathBuf>,
    /// With --seed or --replay: write the run to this file for ShiViz. Event simulator only.
    #[arg(long)]
    shiviz: Option<PathBuf>,
    /// With --seed or --replay: print all events between the simulator, clients and nodes.
    #[arg(long)]
    events: bool,
    /// With --seed or --replay: print what the nodes log, on stderr.
    #[arg(long)]
    logs: bool,
    /// Run this many seeds. Every 100th runs twice.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Run seeds for this many minutes instead.
    #[arg(long, conflicts_with = "seeds")]
    minutes: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// The simulator: `event` (also `a`) or `turmoil` (also `b`).
    #[arg(long = "tier", value_name = "SIMULATOR", default_value_t = Simulator::Event)]
    simulator: Simulator,
    /// Give every case this many nodes, or with --shards every shard.
    #[arg(long, conflicts_with = "replay", value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: Option<u64>,
    /// Limit every case to this many requests.
    #[arg(long, conflicts_with = "replay")]
    operations: Option<usize>,
    /// Run variants of the cases in sim/cases instead of generated cases. With --mutant, the case of that bug is left
    /// out.
    #[arg(long, conflicts_with_all = ["replay", "mutants", "nodes", "operations"])]
    near: bool,
    /// Make every seed draw these features (separated by commas).
    #[arg(long, value_name = "FEATURES", value_delimiter = ',', conflicts_with_all = NOT_DRAWN)]
    with: Vec<Feature>,
    /// Make no seed draw these features (separated by commas).
    #[arg(long, value_name = "FEATURES", value_delimiter = ',', conflicts_with_all = NOT_DRAWN)]
    without: Vec<Feature>,
    /// The same as --with members: the membership changes. Event simulator only.
    #[arg(long, conflicts_with_all = NOT_DRAWN)]
    members: bool,
    /// The same as --with leases: nodes have read leases, and their clocks drift. Event simulator only.
    #[arg(long, conflicts_with_all = NOT_DRAWN)]
    leases: bool,
    /// The same as --with shards: there are several shards, between which slots move. Event simulator only.
    #[arg(long, conflicts_with_all = NOT_DRAWN, conflicts_with_all = ["renew", "explore"])]
    shards: bool,
    /// Show how many runs have exercised each pair of a feature and another feature or a fault. Fail if a pair, or a
    /// command that changes state, is missing without a listed reason.
    #[arg(long, conflicts_with_all = ["seed", "replay", "mutants", "renew", "explore", "idle"])]
    pairs: bool,
    /// With --shards: join this many shards of --nodes nodes, and count their links and idle traffic.
    #[arg(long, requires = "shards", conflicts_with_all = ["seed", "seeds", "minutes"],
        value_parser = clap::value_parser!(u64).range(1..=128))]
    idle: Option<u64>,
    /// The number of threads.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Continue with the other seeds after a failure.
    #[arg(long)]
    keep_going: bool,
    /// Search exhaustively through the states of three real nodes, within small bounds.
    #[arg(long, conflicts_with_all = ["seed", "replay", "mutants"])]
    explore: bool,
    /// With --explore: use large bounds.
    #[arg(long, requires = "explore")]
    large: bool,
    /// With --explore: end each search after this many states.
    #[arg(long, requires = "explore")]
    states: Option<usize>,
    /// Plant this bug first; the run should fail.
    #[arg(long, value_parser = mutant)]
    mutant: Option<Bug>,
    /// The same as --mutant.
    #[arg(long, value_parser = mutant, conflicts_with_all = ["mutant", "mutants", "renew"])]
    flaw: Option<Bug>,
}

/// A planted bug named on the command line: an existing one, or the name of a retired one.
#[derive(Clone, Debug)]
enum Bug {
    Known(Mutant),
    Retired(String),
}

impl Bug {
    const fn known(&self) -> Option<Mutant> {
        if let Self::Known(mutant) = self { Some(*mutant) } else { None }
    }
}

impl Flags {
    fn bug(&self) -> Option<&Bug> {
        self.mutant.as_ref().or(self.flaw.as_ref())
    }

    fn mutant(&self) -> Option<Mutant> {
        self.bug().and_then(Bug::known)
    }

    fn warn_about_retired_bugs(&self) {
        for bug in self.bug().into_iter().chain(self.renew.iter().flatten()) {
            if let Bug::Retired(name) = bug {
                eprintln!("sim: the planted bug {name} no longer exists; continuing without it");
            }
        }
    }

    fn show_logs(&self) {
        if self.logs {
            let format = tracing_subscriber::fmt().without_time().with_writer(io::stderr);
            format.with_max_level(tracing_subscriber::filter::LevelFilter::DEBUG).init();
        }
    }

    const fn wants_page(&self) -> bool {
        self.html.is_some() || self.shiviz.is_some()
    }

    /// Returns where the cases of a batch come from. `regressions` are the cases for `--near`.
    fn source<'a>(&self, regressions: &'a [Case]) -> Source<'a> {
        if self.near { Source::Near(regressions) } else { Source::Drawn(self.options()) }
    }

    fn options(&self) -> Options {
        let (mut with, mut without) = (Features::of(&self.with), Features::of(&self.without));
        with.add_if(Feature::Leases, self.leases);
        with.add_if(Feature::Following, with.has(Feature::Standby));
        with.add_if(Feature::Members, self.members);
        with.add_if(Feature::Shards, self.shards || with.has_any(Features::NEED_SHARDS));
        if self.simulator == Simulator::Turmoil {
            without = without.and(Options::NOT_IN_TURMOIL);
        }
        let nodes = self.nodes.map(|nodes| nodes as usize);
        Options { nodes, operations: self.operations, with, without }
    }

    /// Checks that cases can have the features and the sizes that the flags ask for.
    fn check_options(&self) -> Result<(), String> {
        let Options { nodes, operations, with, without } = self.options();
        if let Some(feature) = with.iter().find(|feature| without.has(*feature)) {
            return Err(if self.without.contains(&feature) {
                format!("{} is both asked for and excluded", feature.name())
            } else if feature == Feature::Following {
                "following needs the event simulator: use --tier event".to_owned()
            } else {
                format!("--{} needs the event simulator: use --tier event", feature.name())
            });
        }
        let has_shards = with.has_any(&[Feature::Following, Feature::Shards]);
        if has_shards && operations.is_some() {
            return Err("the clients of shards take no --operations".to_owned());
        }
        if with.has(Feature::Members) && nodes.is_some_and(|nodes| !has_shards || nodes < 3) {
            return Err("--members takes --nodes only with shards of at least 3".to_owned());
        }
        Ok(())
    }

    fn regression_cases(&self) -> Result<Vec<Case>, String> {
        if self.near { regressions::all_but(self.mutant()) } else { Ok(Vec::new()) }
    }
}

fn mutant(name: &str) -> Result<Bug, String> {
    if is_retired(name) {
        return Ok(Bug::Retired(name.to_owned()));
    }
    let names = || Mutant::ALL.iter().map(|mutant| mutant.name()).collect::<Vec<_>>().join(", ");
    Mutant::named(name).map(Bug::Known).ok_or_else(|| format!("the planted bugs are {}", names()))
}

fn mutant_in_kill_table(name: &str) -> Result<Bug, String> {
    match mutant(name)? {
        Bug::Known(mutant) if !Mutant::IN_KILL_TABLE.contains(&mutant) => {
            Err("only the cases of the planted bugs in sim/KILLS.md can be renewed".to_owned())
        }
        bug => Ok(bug),
    }
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    flags.warn_about_retired_bugs();
    catch_panics();
    let mut out = io::stdout().lock();
    let outcome = match case_of(&flags) {
        Ok(_) if let Some(count) = flags.idle => {
            plant(flags.mutant());
            shards::report_idle(count as usize, flags.nodes.unwrap_or(3) as usize, &mut out)
        }
        Ok(Some((case, command))) => run_one(&flags, &case, &command, &mut out),
        Ok(None) if flags.mutants => measure_mutants(&flags, &mut out),
        Ok(None) if let Some(named) = &flags.renew => {
            let time = Duration::from_secs(60 * flags.minutes.unwrap_or(1));
            let known: Vec<Mutant> = named.iter().filter_map(Bug::known).collect();
            if known.is_empty() && !named.is_empty() {
                return ExitCode::SUCCESS;
            }
            renew(&regressions::folder(), &known, time, &mut out).map(|good| u8::from(!good))
        }
        Ok(None) if flags.explore => {
            plant(flags.mutant());
            search(flags.large, flags.states, &mut out).map(|good| u8::from(!good))
        }
        Ok(None) => run_batch(&flags, &mut out),
        Err(error) => {
            eprintln!("sim: {error}");
            return ExitCode::from(Kind::Harness.exit_code());
        }
    };
    match outcome {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            // A broken pipe only means that the reader of the output has gone, so it is not reported.
            if error.kind() != io::ErrorKind::BrokenPipe {
                eprintln!("sim: {error}");
            }
            ExitCode::from(Kind::Harness.exit_code())
        }
    }
}

/// Returns the single case to run, if the flags ask for one, and the command line that runs it again.
fn case_of(flags: &Flags) -> Result<Option<(Case, String)>, String> {
    if flags.wants_page() && flags.simulator == Simulator::Turmoil {
        return Err("--html and --shiviz need the event simulator: use --tier event".to_owned());
    }
    flags.check_options()?;
    let case = match (&flags.replay, flags.seed) {
        (Some(path), _) => {
            let command = format!(
                "cargo run --release -p sim -- --tier {} --replay {}",
                flags.simulator,
                path.display()
            );
            (regressions::read(path)?, command)
        }
        (None, Some(seed)) => {
            let regressions = flags.regression_cases()?;
            let source = flags.source(&regressions);
            (source.case(seed), replay_command(flags.simulator, seed, source))
        }
        (None, None) if flags.wants_page() => {
            return Err("--html and --shiviz show one run: add --seed or --replay".to_owned());
        }
        (None, None) => return Ok(None),
    };
    if case.0.shards.is_some() && (flags.wants_page() || flags.simulator == Simulator::Turmoil) {
        return Err("a case with shards needs --tier event, and has no --html or --shiviz; \
             --without shards draws the seed without them"
            .to_owned());
    }
    Ok(Some((flags.simulator.case(case.0), case.1)))
}

fn run_one(flags: &Flags, case: &Case, command: &str, out: &mut impl Write) -> io::Result<u8> {
    plant(flags.mutant());
    flags.show_logs();
    shards::print_requests(flags.events || flags.logs);
    writeln!(out, "{case}")?;
    let report = if flags.wants_page() {
        record(flags, case, command, out)?
    } else {
        run_case(case, flags.simulator, true)
    };
    shards::print_requests(false);
    if flags.events {
        for event in report.trace.events() {
            writeln!(out, "{event}")?;
        }
    }
    let count = report.trace.events().len();
    writeln!(out, "  events    {count}, hash {:016x}", report.trace.hash())?;
    writeln!(out, "  features  {}", pairs::features(&report))?;
    let answered = report.coverage.answered;
    write!(out, "  ended     after {} ms, {answered} requests answered", report.simulated_ms)?;
    match report.settled_ms {
        Some(settled_ms) => {
            writeln!(out, ", replicas identical {settled_ms} ms after the last fault")?
        }
        None => writeln!(out)?,
    }
    let Some(failure) = &report.failure else {
        writeln!(out, "  outcome   ok")?;
        return save(flags, case, out).map(|()| 0);
    };
    writeln!(out, "  FAILED    {}{command}", explain(case, &report, failure))?;
    let mut small = case.clone();
    if flags.shrink {
        let (smaller, runs) = shrink(case, flags.simulator, failure);
        let report = run_case(&smaller, flags.simulator, false);
        let failure = report.failure.as_ref().unwrap_or(failure);
        writeln!(out, "\nshrunk in {runs} runs to\n{}", explain(&smaller, &report, failure))?;
        small = smaller;
    }
    save(flags, &small, out)?;
    Ok(failure.kind.exit_code())
}

/// Runs a case and writes the files that `--html` and `--shiviz` ask for.
fn record(flags: &Flags, case: &Case, command: &str, out: &mut impl Write) -> io::Result<Report> {
    let (report, recording) = run_recorded(case);
    let run = RecordedRun { case, report: &report, recording: &recording, command };
    if let Some(path) = &flags.html {
        fs::write(path, page::html(&run))?;
        writeln!(out, "  page      {}", path.display())?;
    }
    if let Some(path) = &flags.shiviz {
        fs::write(path, page::shiviz(&run))?;
        writeln!(out, "  shiviz    {}", path.display())?;
    }
    Ok(report)
}

fn save(flags: &Flags, case: &Case, out: &mut impl Write) -> io::Result<()> {
    if let Some(path) = &flags.save {
        let mut case = case.clone();
        if let Some(mutant) = flags.mutant().filter(|_| case.why.is_empty()) {
            case.why = format!("{}: {}", mutant.name(), mutant.what());
        }
        fs::write(path, case.to_json())?;
        writeln!(out, "  saved     {}", path.display())?;
    }
    Ok(())
}

fn measure_mutants(flags: &Flags, out: &mut impl Write) -> io::Result<u8> {
    let (code, mut table) = measure(flags.simulator, flags.from, flags.jobs, out)?;
    if let Some(path) = &flags.table {
        let before = fs::read_to_string(path).unwrap_or_default();
        if let Some(start) = before.find(OTHERS_HEADING) {
            table += &before[start..];
        }
        fs::write(path, table)?;
    }
    Ok(code)
}

fn run_batch(flags: &Flags, out: &mut impl Write) -> io::Result<u8> {
    let regressions = flags.regression_cases().map_err(io::Error::other)?;
    let source = flags.source(&regressions);
    let batch = Batch {
        simulator: flags.simulator,
        from: flags.from,
        count: if flags.minutes.is_some() { u64::MAX } else { flags.seeds },
        source,
        time: flags.minutes.map(|minutes| Duration::from_secs(60 * minutes)),
        jobs: flags.jobs,
        keep_going: flags.keep_going,
        mutant: flags.mutant(),
    };
    let summary = batch.run(out)?;
    if let Some((seed, failure)) = summary.failures.first() {
        plant(flags.mutant());
        let (small, runs) =
            shrink(&flags.simulator.case(source.case(*seed)), flags.simulator, failure);
        let report = run_case(&small, flags.simulator, false);
        let failure = report.failure.as_ref().unwrap_or(failure);
        let path = std::env::temp_dir().join(format!("case-{seed}.json"));
        fs::write(&path, small.to_json())?;
        writeln!(out, "seed {seed}, shrunk in {runs} runs to {}:", path.display())?;
        writeln!(out, "{}", explain(&small, &report, failure))?;
    }
    if flags.pairs {
        summary.pairs.write(out)?;
        if summary.exit_code() == 0 && !summary.pairs.gaps().is_empty() {
            return Ok(Kind::Harness.exit_code());
        }
    }
    Ok(summary.exit_code())
}
