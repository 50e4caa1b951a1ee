//! The flags of `quorate backup`.

use std::path::PathBuf;

use backups::{Backup, Before};
use base::record::Db;
use clap::Args;
use tool::Failure;

use super::login::CommonFlags;

const EXAMPLES: &str = "\
Examples:
  quorate backup --at 9000 monday.backup               copy the data of a running cluster
  quorate backup ./quorate-9000 monday.backup          copy the data of one node, running or not
  quorate backup --at 9000 - | gpg -e ...              write it to standard output
  quorate backup --at db1 x.backup --before '5m ago'   copy the data as it was five minutes ago
  quorate restore monday.backup --data ./new-9000      start a new cluster from the copy

With --at, any node of the cluster will do: it lists the others. The file has every write that was
acknowledged before the backup began, and perhaps later ones. It is one consistent snapshot, and
needs a majority of the nodes.
If too many are down, no file is written and the exit code is 1. With several shards the file has
all of them, even while slots move, and each slot is consistent in itself. The user needs the ACL
rules %R~* alldbs +info +status +select +snapshot +records.

With DIR, the file has the data of this one node, which may lack writes that the cluster has
acknowledged. It includes what its log knows to be committed. The output says how
much may be missing. If the cluster has several shards, the file has only the slots of this node's
shard.

With --before, the file has the keys exactly as they were before a time, like
2026-03-01T14:30:00Z or '10m ago', or before a position that `quorate history` lists. 'end' is the
end of the history. DIR may also be an archive. With shards, give a time or, with --at, a position
for each shard, like 0:812,1:790. With --at, the user also needs &* +shards|json +history. Users
and settings are always the newest ones.

With --with-users, the file also has the ACL users with the hashes of their passwords, and the
settings that the cluster stores. Whoever can read it can try to guess those passwords. With --at,
that flag also needs the rules +acl|list +config|get.

The backup is compressed. The file appears only when it is complete.
The default --timeout is 60 seconds, and 5 to connect.";

/// What to copy, and where to.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, allow_missing_positional = true)]
pub(crate) struct BackupFlags {
    /// Copy this data directory, or the running cluster of this node
    ///
    /// A port, HOST:PORT or URL stands for --at, unless a file of that name exists.
    #[arg(value_name = "DIR|HOST:PORT", required_unless_present_any = ["at", "from"])]
    dir: Option<PathBuf>,
    /// Write the backup to this new file or s3:// address, or with - to standard output
    ///
    /// An existing file is never overwritten.
    #[arg(required = true)]
    file: PathBuf,

    /// The same as --at
    #[arg(long, value_name = "HOST:PORT,...")]
    from: Option<String>,

    /// Copy only these levels: strong, quorum, eventual [default: all]
    ///
    /// strong is databases 0 to 15. eventual needs all nodes, unless it is empty at a majority. At quorum and eventual,
    /// each key is saved at its own moment. The flag needs a running cluster.
    #[arg(long, value_name = "LEVEL,...", value_delimiter = ',', value_parser = level)]
    db: Vec<Db>,

    /// Copy the keys as they were before this time or position
    #[arg(long, value_name = "TIME", value_parser = Before::parse, conflicts_with = "db")]
    before: Option<Before>,

    /// Also copy the users, with password hashes, and cluster-wide settings
    #[arg(long)]
    with_users: bool,

    /// Copy what is intact of a damaged directory, even after a gap
    ///
    /// The result is not a consistent state: keys may be missing or outdated beside newer ones.
    #[arg(long, conflicts_with = "before")]
    accept_loss: bool,

    /// Fail if the backup may lack writes or shards; it is still written
    #[arg(long)]
    strict: bool,

    #[command(flatten)]
    common: CommonFlags,
}

impl BackupFlags {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (dir, from) = self.common.login.at.or_directory(self.from.as_ref(), self.dir)?;
        if dir.is_some() && !self.db.is_empty() {
            return Err(Failure::refused("--db cannot be used with a directory"));
        }
        if dir.is_none() && self.accept_loss {
            return Err(Failure::refused("--accept-loss needs a directory"));
        }
        Backup {
            dir,
            file: self.file,
            from,
            db: wanted_levels(&self.db),
            before: self.before,
            with_users: self.with_users,
            accept_loss: self.accept_loss,
            strict: self.strict,
            json: self.common.json,
            login: &self.common.login.lazy_options(),
        }
        .run()
    }
}

/// Parses a value of `--db`. [`Db::STRONG`] stands for all strong databases.
pub(crate) fn level(word: &str) -> Result<Db, &'static str> {
    Db::ALL.into_iter().find(|db| db.name() == word).ok_or_else(|| match word.parse::<u64>() {
        Ok(_) => {
            "--db takes no numbers since version 0.5.0. Write strong for 0, quorum for 1, and eventual for 2. strong \
             is databases 0 to 15; to restore some of those, use --only-db"
        }
        Err(_) => "it must be strong, quorum or eventual",
    })
}

/// Returns the levels that `--db` names, or all without that flag.
pub(crate) fn wanted_levels(named: &[Db]) -> Vec<Db> {
    Db::ALL.into_iter().filter(|db| named.is_empty() || named.contains(db)).collect()
}
