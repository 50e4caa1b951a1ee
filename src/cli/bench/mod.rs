//! `quorate bench`: measures the throughput and latency of a cluster, and can compare it with another server.
//!
//! A subject is a consistency level or a server that is measured. The subjects take turns: round one of each, then
//! round two of each, so that other load on the machine affects all alike. In the same round all get the same requests.
//! Errors are counted by their text, and never as successes.

mod load;
mod replies;
mod report;
mod stats;
mod subject;
mod workload;

use std::time::Duration;

use clap::Args;
use client::Targets;
use tool::{
    Failure, Progress,
    output::{count, print},
    strict,
};

use super::{durations, level::Level, login::CommonFlags};
use load::{End, LoadOptions};
use report::SubjectResults;
use stats::Stats;
use subject::Subject;
use workload::Workload;

/// The minimum pipeline depth while the keys get their initial values.
const FILL_PIPELINE: usize = 16;
/// The maximum size of a value, in bytes.
const SIZE_MAX: usize = 1024 * 1024;

/// The heading of the flags for the other server.
const COMPARISON: &str = "Comparison";

const EXAMPLES: &str = "\
Examples:
  quorate bench localhost:9000,localhost:9001,localhost:9002
  quorate bench --reads 90                                   send nine reads for each write
  quorate bench --against localhost:6379 --rounds 5          compare with a Redis server
  quorate bench --rate 2000 --seconds 20                     send 2000 requests a second
  quorate bench --zipf --keys 1000000 --value-size 100-4000 --pipeline 16 --json

Without --rate, each client sends its next request when it has an answer (a closed loop). A node
that stalls then gets fewer requests, and the percentiles hide a part of the stall
(coordinated omission). With --rate, requests are due at fixed times (an open loop): latency counts
from then, to about 0.1 ms, and requests that could not be sent are reported.

It writes keys named bench:... and leaves them there. Exit code 1: for one of the servers,
no request succeeded. The default --timeout is 5 seconds. Nodes that do not answer at the start are
left out with a warning.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Bench {
    /// Measure these nodes of one cluster [default: localhost:9000]
    ///
    /// The clients are spread over them.
    #[arg(value_name = "HOST:PORT,...")]
    nodes: Vec<String>,

    /// Measure these consistency levels
    ///
    /// The levels are strong, quorum and eventual. Several levels are compared with each other.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "strong",
        value_name = "LEVEL,..."
    )]
    #[arg(hide_possible_values = true)]
    level: Vec<Level>,

    /// Compare with this Redis server or other cluster
    ///
    /// Any server that speaks the Redis protocol will do.
    #[arg(long, value_name = "HOST:PORT,...", help_heading = COMPARISON)]
    against: Vec<String>,

    /// Use this database of the --against server [default: 0]
    #[arg(long, value_name = "DB", requires = "against", help_heading = COMPARISON)]
    against_db: Option<u16>,

    /// Log in to the --against server with this password
    #[arg(long, value_name = "PASSWORD", requires = "against", help_heading = COMPARISON)]
    against_password: Option<String>,

    /// Open this many connections
    #[arg(short, long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    clients: u64,

    /// Requests in flight on each connection
    #[arg(short = 'P', long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pipeline: u64,

    /// Measure for this long in each round
    #[arg(short, long, default_value = "5", value_parser = durations::positive_seconds)]
    seconds: Duration,

    /// Send this many requests in each round, not for --seconds
    #[arg(short = 'N', long, conflicts_with_all = ["seconds", "rate"])]
    requests: Option<u64>,

    /// Measure this many rounds [default: 1, or 3 to compare]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1000))]
    rounds: Option<u64>,

    /// Send this many requests a second [default: no limit]
    ///
    /// The rate is that of all clients together.
    #[arg(short, long, value_parser = positive)]
    rate: Option<f64>,

    /// Make this percentage of the requests reads
    #[arg(long, value_name = "PERCENT", default_value_t = 50.0, value_parser = percent)]
    reads: f64,

    /// Read this many keys with MGET [default: one, with GET]
    #[arg(long, value_name = "KEYS", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    mget: Option<u16>,

    /// Send WAIT for this many replicas after each batch
    #[arg(long, value_name = "REPLICAS")]
    wait: Option<u8>,

    /// Write with this command: set or incr
    #[arg(long, value_enum, default_value_t = workload::Write::Set)]
    write: workload::Write,

    /// Use this many different keys
    #[arg(short, long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    keys: u64,

    /// Prefer some keys, by Zipf's law [default: uniformly]
    ///
    /// The exponent is 0.99 unless it is given.
    #[arg(long, value_name = "EXPONENT", num_args = 0..=1, default_missing_value = "0.99")]
    #[arg(require_equals = true, value_parser = positive)]
    zipf: Option<f64>,

    /// Bytes in a value, or a range like 16-1024
    #[arg(short = 'd', long, default_value = "64", value_parser = sizes)]
    value_size: (usize, usize),

    /// Prefix all keys with this text
    #[arg(long, default_value = "bench:")]
    prefix: String,

    /// Generate the requests from this random seed
    ///
    /// The same seed gives the same requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,

    /// Don't write all keys before the first round
    #[arg(long)]
    no_fill: bool,

    /// Fail if a node is left out, or a request fails
    #[arg(long)]
    strict: bool,

    #[command(flatten)]
    common: CommonFlags,
}

impl Bench {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let subjects = self.subjects()?;
        let workload = Workload {
            reads: self.reads,
            mget: self.mget,
            write: self.write,
            keys: self.keys,
            skew: self.zipf,
            sizes: self.value_size,
            prefix: self.prefix.clone(),
            seed: self.seed,
        };
        let rounds = self.rounds.unwrap_or(if subjects.len() > 1 { 3 } else { 1 });
        if !self.common.json {
            print(format_args!(
                "{}\n",
                self.describe(subjects.first().map_or(0, |own| own.nodes.len()), rounds)
            ));
        }
        let mut results: Vec<SubjectResults> = Vec::new();
        for subject in &subjects {
            let fill = if self.no_fill { None } else { Some(self.fill(&workload, subject)?) };
            results.push(SubjectResults { name: subject.name.clone(), fill, rounds: Vec::new() });
        }
        for round in 1..=rounds {
            for (subject, results) in subjects.iter().zip(&mut results) {
                let name = format!("round {round} of {rounds}, {}", subject.name);
                let stats = measure(&workload, self.load_options(), round, subject, &name)?;
                results.rounds.push(stats);
            }
        }
        if self.common.json {
            print(format_args!("{:#}\n", report::json(&results)));
        } else {
            print(format_args!("{}", report::text(&results)));
        }
        match results.iter().find(|one| one.done() == 0) {
            None => {
                let nodes = subjects.into_iter().flat_map(|subject| subject.failures);
                let errors = results.iter().filter_map(SubjectResults::first_error);
                strict::check(self.strict, nodes.chain(errors))
            }
            Some(one) => {
                let why = one.first_error().unwrap_or_else(|| "there was no answer".to_owned());
                Err(Failure::Remote(format!("no request succeeded with {}: {why}", one.name)))
            }
        }
    }

    fn subjects(&self) -> Result<Vec<Subject>, Failure> {
        let (nodes, options) = self.common.login.nodes(&self.nodes)?;
        let own = Subject::find(&nodes, options, None)?;
        let mut levels = self.level.clone();
        levels.dedup();
        if own.db != "0" && levels != [Level::Strong] {
            return Err(Failure::Refused(format!(
                "the URL names database {}, and --level names others; leave out one of the two",
                own.db
            )));
        }
        let own = |level: &Level| {
            // Database 0 is selected by number, because other servers know only numbers.
            let (name, db) = match level {
                Level::Strong if own.db == "0" => (level.name().to_owned(), own.db.clone()),
                Level::Strong => (format!("database {}", own.db), own.db.clone()),
                Level::Quorum | Level::Eventual => {
                    (level.name().to_owned(), level.name().to_owned())
                }
            };
            Subject { name, db, ..own.clone() }
        };
        let mut subjects: Vec<Subject> = levels.iter().map(own).collect();
        if !self.against.is_empty() {
            let options = self.common.login.for_other_server(self.against_password.clone());
            let nodes = Targets::parse_with(&self.against, None)?;
            subjects.push(Subject::find(&nodes, options.for_targets(&nodes)?, self.against_db)?);
        }
        Ok(subjects)
    }

    fn load_options(&self) -> LoadOptions {
        let end = match self.requests {
            Some(count) => End::Requests(count),
            None => End::After(self.seconds),
        };
        let pipeline = self.pipeline as usize;
        LoadOptions { clients: self.clients, pipeline, rate: self.rate, wait: self.wait, end }
    }

    fn fill(&self, workload: &Workload, subject: &Subject) -> Result<Stats, Failure> {
        let pipeline = FILL_PIPELINE.max(self.pipeline as usize);
        let load_options = LoadOptions {
            clients: self.clients,
            pipeline,
            rate: None,
            wait: None,
            end: End::Filled,
        };
        measure(workload, load_options, 0, subject, &format!("filling {}", subject.name))
    }

    /// Returns the summary of the settings that is printed before the first round.
    fn describe(&self, nodes: usize, rounds: u64) -> String {
        let keys = match self.zipf {
            Some(skew) => format!("chosen by Zipf's law with exponent {skew}"),
            None => "chosen uniformly".to_owned(),
        };
        let sizes = match self.value_size {
            (min, max) if min == max => min.to_string(),
            (min, max) => format!("{min} to {max}"),
        };
        let loops = match self.rate {
            Some(rate) => format!("open loop of {rate} requests a second"),
            None => "closed loop".to_owned(),
        };
        let length = match self.requests {
            Some(count) => format!("{count} requests"),
            None => format!("{} s", self.seconds.as_secs_f64()),
        };
        format!(
            "{} clients, nodes: {nodes}, pipeline: {}; {} % reads; {} keys, {keys}; values of {sizes} \
             bytes; seed {}; {loops}; rounds: {rounds} of {length}",
            self.clients, self.pipeline, self.reads, self.keys, self.seed
        )
    }
}

/// Runs one round against one subject, and shows the progress on a terminal.
fn measure(
    workload: &Workload,
    load_options: LoadOptions,
    round: u64,
    subject: &Subject,
    name: &str,
) -> Result<Stats, Failure> {
    let mut line = Progress::new(name);
    let mut progress = |stats: &Stats, elapsed: Duration| {
        let answered = stats.done() + stats.failed();
        let (done, total) = match load_options.end {
            End::After(time) => (elapsed.as_millis() as u64, time.as_millis() as u64),
            End::Requests(requests) => (answered, requests),
            End::Filled => (answered, workload.keys),
        };
        let rate = stats.done() as f64 / elapsed.as_secs_f64().max(0.001);
        line.show(done, total, || {
            format!("{} ops/s, {} errors", count(rate as u64), stats.failed())
        });
    };
    Ok(load::run(workload, load_options, round, subject, &mut progress)?)
}

fn positive(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number: &f64| *number > 0.0 && number.is_finite());
    number.ok_or_else(|| "it must be a number above 0".to_owned())
}

fn percent(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number| (0.0..=100.0).contains(number));
    number.ok_or_else(|| "it must be a number from 0 to 100".to_owned())
}

fn sizes(text: &str) -> Result<(usize, usize), String> {
    let (min, max) = text.split_once('-').unwrap_or((text, text));
    match (min.parse(), max.parse()) {
        (Ok(min), Ok(max)) if min <= max && max <= SIZE_MAX => Ok((min, max)),
        _ => Err(format!("it must be a size up to {SIZE_MAX} bytes, or a range like 16-1024")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_checked() {
        assert_eq!(sizes("64"), Ok((64, 64)));
        assert_eq!(sizes("0-1048576"), Ok((0, 1_048_576)));
        for text in ["", "-", "9-8", "x", "1048577", "1-2-3"] {
            assert!(sizes(text).is_err(), "{text:?}");
        }
        assert_eq!(percent("0"), Ok(0.0));
        assert!(percent("101").is_err() && percent("NaN").is_err());
        assert!(positive("0").is_err() && positive("inf").is_err() && positive("0.5").is_ok());
    }
}
