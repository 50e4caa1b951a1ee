//! The flags of `quorate undo`.

use std::ffi::OsString;

use backups::{Undo, parse_point};
use clap::Args;
use data::store::strong::StrongDb;
use node::backup::Point;
use tool::Failure;

use super::{
    history::{database, limit},
    login::CommonFlags,
};

const EXAMPLES: &str = "\
Examples:
  quorate undo localhost:9000                               list, preview the latest, and ask
  quorate undo localhost:9000 --event 1523 --yes            undo this one without asking
  quorate undo localhost:9000 --exclude 'bull:*'            bring back all but a job queue
  quorate undo localhost:9000 --match 'bull:*' --into-db 9  put the queue into an unused database
  quorate undo localhost:9000 --changes --match user:17     take back the last change of a key
  quorate undo localhost:9000 --all --since '10m ago'       bring back all keys deleted since

It lists flushes, SWAPDB, mass deletions and deleted large collections. If a program is still
deleting keys, stop it first. A DEL of a missing key leaves no trace, so that key comes back. After
an interruption, run the same command again.

Nothing is merged: keys that clients have written since are left as they are, and named. If they
may lack their old content, the exit code is 1, and the command that gets it is printed.

If similar changes surround the event, as in a deletion in batches, only the event is undone. The
exit code is then 1, and the command for the rest is printed.

The user needs the ACL rules of `quorate history`, and must be allowed to read and write the keys.
Temporary files of about twice the size of the data are kept in TMPDIR.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UndoFlags {
    /// Reach the cluster through one of these nodes
    #[arg(value_name = "HOST:PORT,...", required_unless_present = "at")]
    nodes: Option<String>,

    /// Undo this event of the list [default: the latest]
    ///
    /// With shards, write SHARD:POSITION. The default passes over deletions that are listed as routine.
    #[arg(long, value_name = "POSITION")]
    event: Option<String>,

    /// List nothing before this time, which is faster
    #[arg(long, value_name = "TIME", value_parser = parse_point)]
    since: Option<Point>,

    /// List nothing after this time
    #[arg(long, value_name = "TIME", value_parser = parse_point)]
    until: Option<Point>,

    /// Undo every deletion from --since to --until
    ///
    /// With --changes, undo every change.
    #[arg(long, requires = "since", conflicts_with = "event")]
    all: bool,

    /// List every change of the keys that --match selects
    #[arg(long, requires = "patterns")]
    changes: bool,

    /// Restore only the keys that match this pattern
    ///
    /// If the flag is repeated, a key must match one of the patterns.
    #[arg(long = "match", value_name = "PATTERN")]
    patterns: Vec<OsString>,

    /// Leave out the keys that match this pattern
    ///
    /// The flag can be repeated, and wins over --match.
    #[arg(long = "exclude", value_name = "PATTERN")]
    excluded: Vec<OsString>,

    /// Restore only the keys of these databases
    ///
    /// The default is the database of the URL if that is not 0, or else all but that of --into-db.
    #[arg(long, value_name = "DB,...", value_delimiter = ',', value_parser = database)]
    only_db: Vec<StrongDb>,

    /// Write the keys into this database instead of their own
    #[arg(long, value_name = "DB", value_parser = database)]
    into_db: Option<StrongDb>,

    /// Also restore keys that were written or deleted since
    #[arg(long)]
    overwrite: bool,

    /// Don't ask
    ///
    /// A deletion that others have followed is then undone only with --event.
    #[arg(long)]
    yes: bool,

    /// Only list and preview
    #[arg(long)]
    dry_run: bool,

    /// Show at most N events, and N keys that are left
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = limit())]
    limit: u32,

    /// Fail if any key was written or deleted since
    ///
    /// The other keys are still restored.
    #[arg(long)]
    strict: bool,

    #[command(flatten)]
    common: CommonFlags,
}

impl UndoFlags {
    pub(crate) fn run(self) -> Result<(), Failure> {
        Undo {
            node: self.common.login.address(self.nodes.as_ref())?,
            event: self.event,
            since: self.since,
            until: self.until,
            all: self.all,
            changes: self.changes,
            patterns: self.patterns,
            excluded: self.excluded,
            only_db: self.only_db,
            into_db: self.into_db,
            overwrite: self.overwrite,
            yes: self.yes,
            dry_run: self.dry_run,
            limit: self.limit,
            strict: self.strict,
            json: self.common.json,
            login: &|| self.common.login.options(),
        }
        .run()
    }
}
