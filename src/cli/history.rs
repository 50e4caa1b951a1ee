//! The flags of `quorate history`.

use std::{ffi::OsString, path::PathBuf};

use backups::{History, parse_point};
use clap::{Args, builder::RangedI64ValueParser};
use data::store::strong::StrongDb;
use node::backup::Point;
use tool::Failure;

use super::login::CommonFlags;

/// The highest value of `--limit`, because the listed events are held in memory.
const LIMIT_MAX: i64 = 1_000_000;

const EXAMPLES: &str = "\
Examples:
  quorate history --at 9000                                 flushes and mass deletions
  quorate history --at 9000 --since '2h ago'                only the recent ones, which is faster
  quorate history ./quorate-9000 --match 'user:17*'         all changes to these keys
  quorate history /mnt/archive                              read what --archive has written

It lists FLUSHALL, FLUSHDB and SWAPDB with their user and address, deleted collections of 1,000
elements or more, and mass deletions: at least 100 keys of a database within a second. Expiry,
eviction and slot moves don't count. It ends with the command that undoes the last event that is not
routine.

A TIME has a zone, like 2026-03-01T14:30:00Z, or is an age, like '10m ago', or a Unix time. Any
other number, or position:N, is a position in the log. Times are printed in UTC.

With --at, the user needs the ACL rules
%R~* &* alldbs +info +status +shards|json +snapshot +history.
The exit code is 2 if a part of the history is damaged.";

/// Which history to read, and what to list.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct HistoryFlags {
    /// Read this data directory or archive, or the running cluster of this node
    ///
    /// A port, HOST:PORT or URL stands for --at, unless a file of that name exists.
    #[arg(value_name = "DIR|HOST:PORT", required_unless_present_any = ["at", "from"])]
    dir: Option<PathBuf>,

    /// The same as --at
    #[arg(long, value_name = "HOST:PORT,...")]
    from: Option<String>,

    /// List all changes to the keys that match this pattern
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,

    /// List nothing before this time or position
    #[arg(long, value_name = "TIME", value_parser = parse_point)]
    since: Option<Point>,

    /// List nothing after this time or position
    #[arg(long, value_name = "TIME", value_parser = parse_point)]
    until: Option<Point>,

    /// List only what concerns this database
    #[arg(long, value_name = "N", value_parser = database)]
    only_db: Option<StrongDb>,

    /// List only the latest N events
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = limit())]
    limit: u32,

    /// Fail if a node or folder can't be read, or --limit cuts the list
    #[arg(long)]
    strict: bool,

    #[command(flatten)]
    common: CommonFlags,
}

impl HistoryFlags {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (dir, from) = self.common.login.at.or_directory(self.from.as_ref(), self.dir)?;
        History {
            dir,
            from,
            pattern: self.pattern,
            since: self.since,
            until: self.until,
            only_db: self.only_db,
            limit: self.limit,
            strict: self.strict,
            json: self.common.json,
            login: &|| self.common.login.options(),
        }
        .run()
    }
}

pub(super) fn limit() -> RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=LIMIT_MAX)
}

pub(super) fn database(text: &str) -> Result<StrongDb, &'static str> {
    text.parse().ok().and_then(StrongDb::new).ok_or("it must be a number from 0 to 15")
}
