//! `quorate compare`: compares the keys and function libraries of two running servers, which may be taking writes.
//!
//! `docs/internals/compare.md` specifies what counts as a difference.

mod database;
mod examine;
mod libraries;
mod mismatch;
mod part;
mod query;
mod read;
mod report;
mod side;

use std::{collections::BTreeSet, time::Duration};

use clap::Args;
use data::store::strong::StrongDb;

use super::{
    client::{Login, SourceLogin, Targets},
    durations,
    failure::Failure,
    import::{
        follow::source::{SourceFlags, behind_sentinel},
        mapping,
    },
    loader::Destination,
    output::print,
    strict,
};
use database::Tolerance;
use report::Report;
use side::Side;

/// The default of `--expiry-tolerance` with Redis 6.2, which reports and replicates expiry times as times to live.
const RELATIVE_EXPIRY_TOLERANCE: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  quorate compare redis://db1:6379 localhost:9000               all databases and libraries
  quorate compare redis://db1:6379 localhost:9000 --db 0,1=3    database 0, and 1 of A with 3 of B
  quorate compare redis://db1:6379 localhost:9000 --wait 30s    while one lags far behind the other

Each side is a Redis, a Valkey, any node of a Redis Cluster, or nodes of a quorate cluster. A may
also be a Sentinel. Both are only read, and may take writes meanwhile. Whatever does not match is
read again, and is a difference if it still does not match after one side has kept it unchanged for
the time of --wait. Keys that keep changing on both sides are listed, but are not differences.

The exit code is 0 if the sides are equal, 1 if they differ, and 2 if they could not be compared.

The login flags, their variables and --config apply to B, and the --source flags to A. If A is a
rediss:// URL without TLS flags of its own, it uses those of B, but not their variables.
--timeout applies to both; the default is 60 seconds, and 5 to connect.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Compare {
    /// The source: HOST:PORT, or a redis:// or rediss:// URL
    a: String,

    /// The copy, in the same form
    b: String,

    /// Compare these databases of A [default: all]
    ///
    /// Each is compared with database TO of B, or else the one in the URL of B, or else 0. If the URL of A names a
    /// database, that is the default.
    #[arg(long, value_name = "FROM[=TO],...", value_delimiter = ',', value_parser = mapping)]
    db: Vec<(u64, Option<Destination>)>,

    /// Give a write this long to reach the other side
    ///
    /// The time must exceed the lag between the sides. 0 suits servers that take no writes.
    #[arg(long, value_name = "SECONDS", default_value = "3s", value_parser = durations::seconds)]
    wait: Duration,

    /// Accept expiries this far apart [default: 0; Redis 6.2: 1s]
    #[arg(long, value_name = "SECONDS", value_parser = durations::seconds)]
    expiry_tolerance: Option<Duration>,

    /// Leave out what Redis does not always send to its replicas
    ///
    /// These are details of consumer groups: delivery counts, entries-read, and consumers without pending entries.
    #[arg(long)]
    replicated_only: bool,

    /// Leave out the function libraries
    #[arg(long)]
    skip_functions: bool,

    /// Name at most this many differences
    ///
    /// All of them are counted. The same limit applies to the keys that keep changing.
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    show: usize,

    #[command(flatten)]
    sentinel: SourceFlags,

    /// Exit with 2 if keys change too often to be compared
    #[arg(long)]
    strict: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    login: Login,

    #[command(flatten)]
    source_login: SourceLogin,
}

impl Compare {
    pub(crate) fn run(self) -> Result<(), Failure> {
        // Exit code 1 means that the sides differ, so every other failure gets code 2.
        let report = self.compare().map_err(Failure::refused)?;
        if self.json {
            print(format_args!("{}\n", report.json()));
        } else {
            print(format_args!("{report}"));
        }
        if report.is_equal() {
            return strict::check(self.strict, report.skipped()).map_err(Failure::refused);
        }
        let advice = if report.has_unreplicated {
            "; --replicated-only leaves out the details of consumer groups that Redis does not replicate"
        } else {
            ""
        };
        Err(Failure::Remote(format!("the servers differ{advice}")))
    }

    fn compare(&self) -> Result<Report, Failure> {
        let (a, b) = (Targets::parse(&self.a)?, Targets::parse(&self.b)?);
        let mut databases = self.chosen_databases(&a, &b)?;
        let mut sides = self.connect(&a, &b)?;
        if databases.is_empty() {
            let mut all = BTreeSet::from_iter(StrongDb::all().map(|db| u64::from(db.number())));
            all.extend(sides.iter().flat_map(Side::databases));
            databases.extend(all.iter().map(|db| [db.to_string(), db.to_string()]));
        }
        let is_relative = sides[0].features.is_before_7;
        let expiry =
            self.expiry_tolerance.or_else(|| is_relative.then_some(RELATIVE_EXPIRY_TOLERANCE));
        let tolerance = Tolerance {
            pause: self.wait / mismatch::ROUNDS,
            expiry_ms: expiry.map_or(0, |time| time.as_millis() as u64),
        };
        let mut report = Report::new(sides.each_ref().map(Side::name), self.show);
        if !self.skip_functions {
            libraries::compare(&mut sides, tolerance, &mut report)?;
        }
        for [of_a, of_b] in &databases {
            sides[0].select(of_a)?;
            sides[1].select(of_b)?;
            let name = if of_a == of_b { of_a.clone() } else { format!("{of_a}={of_b}") };
            database::compare(&mut sides, &name, tolerance, &mut report)?;
        }
        sides.iter().try_for_each(Side::check_slots)?;
        report.finish();
        Ok(report)
    }

    fn connect(&self, a: &Targets, b: &Targets) -> Result<[Side; 2], Failure> {
        let options = self.source_login.options(&self.login)?;
        let mut a = a.clone();
        if a.len() == 1 {
            let options = options.for_target(&a[0])?;
            a = behind_sentinel(a[0].clone(), options, &self.sentinel)?.into();
        }
        let mut sides = [
            Side::connect(&a, &options, "give it in the URL or with --source-password-file")?,
            Side::connect(b, &self.login.options()?, "give it in the URL or with --password-file")?,
        ];
        let is_before_7 = sides.iter().any(|side| side.features.is_before_7);
        for side in &mut sides {
            side.features.is_before_7 = is_before_7;
            side.features.is_replicated_only = self.replicated_only;
        }
        Ok(sides)
    }

    /// Returns the pairs of databases that `--db` or the URLs name, as arguments for SELECT.
    fn chosen_databases(&self, a: &Targets, b: &Targets) -> Result<Vec<[String; 2]>, Failure> {
        // As with import, database 0 in the URL of B counts as not specified.
        let of_b = b.database().filter(|db| *db != 0);
        let default = of_b.unwrap_or(0).to_string();
        if self.db.is_empty() && a.database().or(of_b).is_some() {
            return Ok(vec![[a.database().unwrap_or(0).to_string(), default]]);
        }
        let mut pairs: Vec<[String; 2]> = Vec::new();
        for (from, to) in &self.db {
            let pair = [from.to_string(), to.map_or_else(|| default.clone(), Destination::number)];
            if of_b.is_some() && pair[1] != default {
                let text =
                    "the URL of B and --db name different databases; leave out one of the two";
                return Err(Failure::refused(text));
            }
            if pairs.iter().any(|known| known[0] == pair[0] || known[1] == pair[1]) {
                let text = "--db names a database twice; give each its own, as in --db 0,5=5";
                return Err(Failure::refused(text));
            }
            pairs.push(pair);
        }
        Ok(pairs)
    }
}
