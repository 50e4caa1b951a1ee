//! The flags of `quorate import`.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::Args;
use client::{KeyPatterns, loader::Destination};
use migration::{CutOverOptions, Import, SentinelAccess};
use tool::Failure;

use super::{durations, login::MigrationFlags, restore::ResumeFlags};

const EXAMPLES: &str = "\
Examples:
  quorate import dump.rdb --dry-run                 check the file, and list what would be left out
  quorate import dump.rdb --at localhost:9000       import the keys of the file
  quorate import redis://db1:6379 --db 0,5=5,1=3    from a server: databases 0 and 5, and 1 into 3
  quorate import redis://db1:6379 --match 'shop:*'  only the keys of one application
  quorate import redis://db1:6379 --replace-all     after a rehearsal: delete what is here first
  quorate import redis://db1:6379 --follow          copy a server, and keep applying its writes
  quorate import redis://db1:6379 --cut-over        then stop its writes, and open the cluster
  redis-cli -h db1 --rdb - | quorate import -       import a snapshot of a server

Strings, hashes, lists, sets, sorted sets and streams are imported with their expiry times, and
replace keys of the same name. Databases keep their numbers unless --db or the URL chooses. A file
is checked to its end before the first key is written. Function libraries are imported too, and
replace those of the same name. What can't be imported is listed, and the exit code is 1 unless a
flag excludes it.

Keys that the cluster already has and the source lacks stay, with a warning. --replace-all first
deletes all keys of the databases that are imported into.

Any node of a Redis Cluster stands for all its primaries.

With --follow the source may also be a Sentinel. If it forbids PSYNC, as managed services do, its
notify-keyspace-events must be AKE. List all nodes in --at. The databases must be empty: --follow
--replace-all empties them and exits, so run that once by hand first. A source or cluster that
becomes unreachable is tried again for as long as --timeout.

A source that is known to lack writes is refused: the base file of an append-only folder, a replica
that is not in sync with its primary, or a Redis Cluster that is moving slots.

The login flags, their variables and --config apply to --at, and the --source flags to the source.
A rediss:// source without TLS flags of its own uses those of --at, but not their variables.
--timeout applies to both; the default is 60 seconds, and 5 to connect.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[expect(clippy::struct_excessive_bools, reason = "flags are independent of each other")]
pub(crate) struct ImportFlags {
    /// Import this RDB file (- is standard input), or the server at this URL or port
    source: PathBuf,

    /// The same as --at [default: localhost:9000]
    ///
    /// Any one node of the running cluster is enough.
    #[arg(long, value_name = "HOST:PORT,...")]
    to: Option<String>,

    /// Import these Redis databases [default: all]
    ///
    /// Each goes into database TO (0 to 15), or else that of --to, or else 0. If the source URL names a database, that
    /// is the default.
    #[arg(long, value_name = "FROM[=TO],...", value_delimiter = ',', value_parser = mapping)]
    db: Vec<(u64, Option<Destination>)>,

    #[command(flatten)]
    patterns: PatternFlags,

    /// First delete all keys of the databases that are imported into
    ///
    /// With --match or --exclude, only the keys that these select are deleted. With --follow, the command exits once
    /// the databases are empty and closed to writers; then run it without this flag.
    #[arg(long)]
    replace_all: bool,

    /// Only read the source and report; no cluster is needed
    ///
    /// For a server, it also reports users, settings, functions, modules, the commands in use that quorate lacks, and
    /// how it can be followed. The exit code is 1 if the import would leave something out, or --follow would fail.
    #[arg(long, conflicts_with_all = ["resume", "resume_file"])]
    dry_run: bool,

    #[command(flatten)]
    follow: FollowFlags,

    #[command(flatten)]
    cut_over: CutOverFlags,

    /// First copy the ACL users and notify-keyspace-events
    ///
    /// The cluster's user default, and its other users who may run ACL SETUSER, stay as they are.
    #[arg(long)]
    copy_users: bool,

    /// Import a source that is known to lack writes, and only warn
    #[arg(long)]
    allow_stale: bool,

    /// Import only the node in the URL, not its whole Redis Cluster
    #[arg(long)]
    one_node: bool,

    /// Leave out the function libraries
    #[arg(long)]
    skip_functions: bool,

    /// List the keys that are left out in this new file
    ///
    /// Each line has the database, the reason and the key, separated by tabs.
    #[arg(long, value_name = "FILE")]
    left_out: Option<PathBuf>,

    #[command(flatten)]
    sentinel: SentinelFlags,

    #[command(flatten)]
    resume: ResumeFlags,

    /// Also fail if users are left out, or something may be missing
    ///
    /// The rest is still imported.
    #[arg(long, conflicts_with = "skip_unsupported")]
    strict: bool,

    #[command(flatten)]
    common: MigrationFlags,
}

impl ImportFlags {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (login, to) = (&self.common.login, self.to.as_ref());
        let to = if self.dry_run { login.at.or(to)? } else { Some(login.address(to)?) };
        let source = match self.source.to_string_lossy().parse::<u16>() {
            Ok(port) if !self.source.exists() => format!("localhost:{port}").into(),
            Ok(_) | Err(_) => self.source,
        };
        Import {
            source,
            to,
            db: self.db,
            patterns: self.patterns.options(),
            replace_all: self.replace_all,
            dry_run: self.dry_run,
            follow: self.follow.follow,
            skip_unsupported: self.follow.skip_unsupported,
            cut_over: self.cut_over.options(),
            copy_users: self.copy_users,
            allow_stale: self.allow_stale,
            one_node: self.one_node,
            skip_functions: self.skip_functions,
            left_out: self.left_out,
            sentinel: self.sentinel.options(),
            resume: self.resume.options(),
            strict: self.strict,
            json: self.common.json,
            login: &|| login.options(),
            source_login: &|| self.common.source_options(),
        }
        .run()
    }
}

#[derive(Debug, Args)]
pub(super) struct PatternFlags {
    /// Take only the keys that match this pattern
    ///
    /// The pattern is that of KEYS, like 'shop:*'. If the flag is repeated, a key must match one of the patterns.
    #[arg(long = "match", value_name = "PATTERN")]
    matched: Vec<OsString>,

    /// Leave out the keys that match this pattern
    ///
    /// The flag can be repeated, and wins over --match.
    #[arg(long = "exclude", value_name = "PATTERN")]
    excluded: Vec<OsString>,
}

impl PatternFlags {
    pub(super) fn options(self) -> KeyPatterns {
        KeyPatterns { matched: self.matched, excluded: self.excluded }
    }
}

#[derive(Debug, Args)]
struct FollowFlags {
    /// Keep applying the source's writes, as a replica does
    ///
    /// The cluster serves reads, and refuses other writers until --cut-over or FOLLOW STOP. Run the same command again
    /// to resume.
    #[arg(long, conflicts_with_all = ["allow_stale", "left_out", "resume", "resume_file"])]
    follow: bool,

    /// Leave out unsupported keys, indexes and commands
    ///
    /// Without this flag, they make the exit code 1, and the first of them stops --follow.
    #[arg(long, conflicts_with = "cut_over")]
    skip_unsupported: bool,
}

#[derive(Debug, Args)]
struct CutOverFlags {
    /// Stop the source's writes, and open its follower
    ///
    /// Run it while --follow is running. The source then refuses writes for good. If the command is interrupted, run it
    /// again. To go back to Redis, give a quorate node as the source, and its Redis replica as --to.
    ///
    /// If --follow has --match or --exclude, repeat them. The source then stays as it is, and you stop the application.
    #[arg(long, conflicts_with_all = [
        "allow_stale", "copy_users", "db", "dry_run", "follow", "left_out", "replace_all", "resume", "resume_file",
        "skip_functions",
    ])]
    cut_over: bool,

    /// Give up if writers wait this long [default: 900ms]
    ///
    /// For a source that is followed by its keyspace events, the default is 5s.
    #[arg(long, value_name = "SECONDS", requires = "cut_over", value_parser = durations::positive_seconds)]
    max_pause: Option<Duration>,

    /// Also stop the writers of databases that were not followed
    ///
    /// A server can only be closed as a whole. Without this flag, the cut-over refuses a source that has keys outside
    /// the --db of --follow.
    #[arg(long, requires = "cut_over")]
    stop_all_databases: bool,

    /// Cut over although a quorate source has keys at the levels
    ///
    /// The keys of the levels quorum and eventual are not followed, so they stay at the source.
    #[arg(long, requires = "cut_over")]
    skip_levels: bool,
}

impl CutOverFlags {
    fn options(self) -> Option<CutOverOptions> {
        let Self { cut_over, max_pause, stop_all_databases, skip_levels } = self;
        cut_over.then_some(CutOverOptions { max_pause, stop_all_databases, skip_levels })
    }
}

#[derive(Debug, Args)]
pub(crate) struct SentinelFlags {
    /// Use this primary, if the source is a Sentinel with several
    #[arg(long, value_name = "NAME")]
    sentinel_primary: Option<String>,

    /// Log in to a Sentinel with the password in this file
    ///
    /// By default, it gets the source's password.
    #[arg(long, value_name = "FILE")]
    sentinel_password_file: Option<PathBuf>,
}

impl SentinelFlags {
    pub(super) fn options(self) -> SentinelAccess {
        SentinelAccess {
            primary: self.sentinel_primary,
            password_file: self.sentinel_password_file,
        }
    }
}

pub(super) fn mapping(text: &str) -> Result<(u64, Option<Destination>), &'static str> {
    let pair = match text.split_once('=') {
        Some((from, to)) => from.parse().ok().zip(Destination::parse(to).map(Some)),
        None => text.parse().ok().map(|from| (from, None)),
    };
    pair.ok_or(
        "it must be a Redis database, optionally with = and a destination from 0 to 15, like 5=5",
    )
}
