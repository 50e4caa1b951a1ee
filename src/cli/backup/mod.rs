//! `quorate backup`: writes the data of a running cluster, or of one node, to one file.
//!
//! With `--from` the data is requested from the nodes ([`cluster`]). With DIR the checkpoint and the log are
//! read from disk, up to some frame of the log: the backup is the state of the node at that moment, whatever the node
//! writes meanwhile. Either way the file contains the keys with their versions. Deleted keys of databases 1 and 2 are
//! included as tombstones.

mod accounts;
mod cluster;
mod databases;
mod directory;
mod file;
mod key_groups;
mod mismatches;
mod replay;
mod shard_part;
mod shards;
mod sink;
pub(crate) mod verify;

use super::{
    client::{Login, Targets},
    failure::Failure,
    files::OutputFile,
    output::{count, duration, now_ms, print, size, warn},
    progress::Progress,
};
use accounts::Accounts;
pub(crate) use accounts::{EVENTS, account_entry, listed_users};
use base::shards::ShardId;
use clap::Args;
pub(crate) use databases::DbFlag;
use directory::{DirectoryScan, Item, read_directory};
use file::Visit;
pub(crate) use file::{BackupFile, Contents};
use log::{
    Entry,
    backup::{self, Sizes, Writer},
};
use node::{
    backup::{BackupWriter, Keys, MalformedPart},
    hlc_ms,
};
use replay::StrongFormat;
pub(crate) use replay::{FinalState, MEMORY_MAX, Replayer};
use serde_json::json;
pub(crate) use shard_part::ShardPart;
use std::{
    io::{self, Write as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::{Instant, SystemTime},
};

/// The ACL rules that allow all requests that `--from` sends.
const USER_RULES: &str = "%R~* alldbs +info +status +select +snapshot +records";

const EXAMPLES: &str = "\
Examples:
  quorate backup --from localhost:9000 monday.backup   copy the data of a running cluster
  quorate backup ./quorate-9000 monday.backup          copy the data of one node, running or not
  quorate backup --from localhost:9000 - | gpg -e ...  write it to standard output
  quorate restore monday.backup --data ./new-9000      start a new cluster from the copy

With --from, any node of the cluster will do: it lists the others. The file has every write that was
acknowledged before the backup began, and perhaps later ones. The strong databases, 0 and 3 to 15,
are one consistent snapshot. They and database 1 need a majority of the nodes; database 2 needs all.
If too many are down, no file is written and the exit code is 1. With several shards the file has
all of them, even while slots move, and each slot is consistent in itself. The user needs the ACL
rules %R~* alldbs +info +status +select +snapshot +records.

With DIR, the file has the data of this one node, which may lack writes that the cluster has
acknowledged. The strong databases include what its log knows to be committed. The output says how
much may be missing. If the cluster has several shards, the file has only the slots of this node's
shard.

With --with-users, the file also has the ACL users with the hashes of their passwords, and the
settings that the cluster stores. Whoever can read it can try to guess those passwords. With --from,
that flag also needs the rules +acl|list +config|get.

The backup is compressed. The file appears only when it is complete.
The default --timeout is 60 seconds, and 5 to connect.";

/// What to copy, and where to.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, allow_missing_positional = true)]
pub(crate) struct Backup {
    /// Copy this data directory of a node
    #[arg(required_unless_present = "from", conflicts_with = "from")]
    dir: Option<PathBuf>,
    /// Write the backup to this new file, or with - to standard output
    ///
    /// An existing file is never overwritten.
    #[arg(required = true)]
    file: PathBuf,

    /// Copy a running cluster through one of these nodes
    #[arg(long, value_name = "HOST:PORT,...")]
    from: Option<String>,

    /// Copy only these of the databases 0, 1 and 2 [default: all]
    ///
    /// 0 stands for all strong ones. It needs --from.
    #[arg(
        long,
        value_enum,
        value_name = "DB,...",
        value_delimiter = ',',
        requires = "from",
        conflicts_with = "dir"
    )]
    db: Vec<DbFlag>,

    /// Also copy the ACL users, with password hashes, and the cluster-wide settings
    #[arg(long)]
    with_users: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    login: Login,
}

impl Backup {
    /// Writes the backup file and prints a report.
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (begun, mut contents) = (Instant::now(), Contents::default());
        let mut output = OutputFile::create(&self.file)?;
        let failed = |error| output.failure(&error);
        let begun_ms = now_ms();
        let copied = self.dir.as_deref().map(|dir| replay_directory(dir, &output)).transpose()?;
        let part = copied.as_ref().and_then(|(_, read)| read.part()).map(ShardPart::encode);
        let mut writer =
            Writer::of_part(&output.file, begun_ms, part.as_deref()).map_err(failed)?;
        let mut push = |entry: Entry<'_>| {
            contents.record_entry(entry)?;
            writer.push(entry)
        };
        self.accounts(copied.as_ref())?
            .iter()
            .flat_map(|all| all.entries(begun_ms))
            .try_for_each(&mut push)
            .map_err(failed)?;
        let (origin, complete, frame, part) =
            if let Some((dir, (replayer, read))) = self.dir.as_ref().zip(copied) {
                write_replayed(dir, replayer, &read, &output, push)?;
                let origin = format!("{}\n{}", describe_position(&read), completeness(dir, &read));
                let complete = read.is_alone() && !read.has_lost() && read.part().is_none();
                (origin, complete, Some(read.verified.last.0), read.part().map(ShardPart::json))
            } else {
                let mut push = |entry: Entry<'_>| push(entry).map_err(failed);
                (self.copy_cluster(&mut push)?, true, None, None)
            };
        contents.finish().map_err(failed)?;
        let (_, Sizes { written, uncompressed }) = writer.finish().map_err(failed)?;
        if let Some(extension) = contents.extension().filter(|_| output.path.is_some()) {
            let format = extension.format(part.is_some()).to_le_bytes();
            output.file.write_all_at(&format, backup::FORMAT_OFFSET).map_err(failed)?;
        }
        output.publish()?;
        let (records, tombstones, took) =
            (contents.records(), contents.tombstones, begun.elapsed());
        let report = if self.json {
            let report = json!({
                "file": self.file.to_string_lossy(), "records": records, "tombstones": tombstones,
                "bytes": written, "uncompressed_bytes": uncompressed, "complete": complete,
                "frame": frame, "shard": part, "seconds": took.as_secs_f64(),
            });
            format!("{report}\n")
        } else {
            format!(
                "{}: {records} records, {tombstones} of them tombstones, {written} bytes; {origin}\n\
                 compressed {} to {} in {}\n",
                output.name,
                size(uncompressed),
                size(written),
                duration(took)
            )
        };
        match output.path {
            Some(_) => print(format_args!("{report}")),
            // The backup itself is on stdout, so the report goes to stderr. A closed stderr is not an error.
            None => drop(io::stderr().write_all(report.as_bytes())),
        }
        Ok(())
    }

    /// Returns the users and settings if `--with-users` asks for them, from the directory that was read or else from
    /// the cluster.
    fn accounts(
        &self,
        copied: Option<&(Replayer<'_>, DirectoryScan)>,
    ) -> Result<Option<Accounts>, Failure> {
        if !self.with_users {
            return Ok(None);
        }
        let Some((replayer, read)) = copied else {
            let from = Targets::parse(self.from.as_deref().unwrap_or_default())?;
            return match cluster::fetch_accounts(&from, &self.login.options()?) {
                Err(Failure::Remote(why)) if why.contains("NOPERM") => {
                    Err(Failure::Remote(format!(
                        "{why}\nA backup with users needs these ACL rules: {USER_RULES} +acl|list +config|get"
                    )))
                }
                fetched => fetched.map(Some),
            };
        };
        Ok(Some(match read.strong.sharded().filter(|state| state.me != ShardId::FIRST) {
            Some(state) => Accounts::of_catalog(&state.assignment.catalog),
            None => replayer.accounts.clone(),
        }))
    }

    /// Passes the entries of the `--from` cluster to `push`. Returns a text for the report that says how complete they
    /// are.
    fn copy_cluster(&self, push: &mut Visit<'_>) -> Result<String, Failure> {
        let from = Targets::parse(self.from.as_deref().unwrap_or_default())?;
        // Only a warning: an error would break the nightly backups of users who pass their application's URL.
        if let Some(db) = from.database().filter(|db| *db != 0) {
            warn(format_args!(
                "the backup is not limited to database {db} of the URL; `quorate restore --only-db {db}` restores \
                 that one alone"
            ));
        }
        match cluster::copy_cluster(&from, &self.login.options()?, &DbFlag::wanted(&self.db), push)
        {
            Ok(shards) => Ok(completeness_of_cluster(&from, shards)),
            // A node reports only the first missing permission, so list them all.
            Err(Failure::Remote(why)) if why.contains("NOPERM") => {
                Err(Failure::Remote(format!("{why}\nA backup needs these ACL rules: {USER_RULES}")))
            }
            Err(failure) => Err(failure),
        }
    }
}

fn completeness_of_cluster(from: &Targets, shards: usize) -> String {
    let shards_note = match shards {
        1 => String::new(),
        _ => format!("; of {shards} shards, each slot as of its own moment"),
    };
    format!(
        "complete: all writes that the cluster of {from} had acknowledged at the start{shards_note}"
    )
}

fn replay_directory<'a>(
    dir: &Path,
    output: &'a OutputFile,
) -> Result<(Replayer<'a>, DirectoryScan), Failure> {
    let (mut replayer, mut taken) = (Replayer::new(&output.folder, MEMORY_MAX), Ok(()));
    let read = read_directory(dir, &mut |item| match item {
        _ if taken.is_err() => {}
        Item::Change(change) => taken = replayer.change(change),
        Item::Entry(entry) => taken = replayer.take(entry),
    })?;
    taken.map_err(|e| Failure::disk("write temporary files in", output.folder.display(), &e))?;
    let shown = dir.display();
    if read.faults() > 0 {
        return Err(Failure::Refused(format!(
            "{shown} is damaged, and a backup would hide that; run `quorate verify {shown}`"
        )));
    }
    if read.strong.has_gap() && !read.is_alone() {
        return Err(Failure::Refused(format!(
            "{shown} has lost a part of the strong databases in a repair; wait until its node has them \
             from its peers, or use --from HOST:PORT"
        )));
    }
    Ok((replayer, read))
}

fn write_replayed(
    dir: &Path,
    replayer: Replayer<'_>,
    read: &DirectoryScan,
    output: &OutputFile,
    mut push: impl FnMut(Entry<'_>) -> io::Result<()>,
) -> Result<(), Failure> {
    let shown = dir.display();
    let (mut progress, mut written) = (Progress::new("writing"), 0);
    let slots = read.verified.owner.map_or(0, |owner| owner.slots);
    let old_table = StrongFormat::OldTable { next_slot: read.strong.next_old_slot(), slots };
    let strong = read.strong.version(slots).map_or(old_table, StrongFormat::Snapshot);
    let is_own = |db, key: &[u8]| read.part().is_none_or(|part| part.has(db, key));
    let finished = replayer.finish(strong, &is_own, &mut |entry, share| {
        progress.show((share * 1e6) as u64, 1_000_000, || format!("{} records", count(written)));
        written += match entry {
            Entry::Strong(part) => Keys::of(part).iter().count() as u64,
            _ => 1,
        };
        push(entry)
    });
    let mismatches = finished.map_err(|error| output.failure(&error))?;
    // After a repair the node itself skips changes that don't fit their key, and the report says that data was lost.
    if mismatches > 0 && !read.has_lost() {
        return Err(Failure::Refused(format!(
            "{shown} is damaged, and a backup would hide that: {}; use another node, or --from HOST:PORT",
            MalformedPart::MISFIT
        )));
    }
    if read.strong.all_are_strong() {
        push(Entry::Strong(&BackupWriter::all_are_strong())).map_err(|e| output.failure(&e))?;
    }
    Ok(())
}

/// Describes how complete the backup of one node is, as far as its files show.
fn completeness(dir: &Path, read: &DirectoryScan) -> String {
    let DirectoryScan { verified, strong, .. } = read;
    let end = if verified.clean { "was stopped" } else { "runs or was killed" };
    let ago = |time_ms: u64| now_ms().saturating_sub(time_ms) / 1000;
    let written = last_written_ms(dir).map_or_else(String::new, |time_ms| {
        format!(", and last wrote to its log {} seconds ago", ago(time_ms))
    });
    let node = format!("this node {end}{written}");
    let others = verified.home.as_ref().map_or(0, |home| home.others());
    let part = read.part().map(|part| format!("only a part of the cluster: {part}\n"));
    if others == 0 {
        return match part {
            Some(part) => format!(
                "{part}{node}, and is the only one of its shard; to copy all shards, use --from HOST:PORT"
            ),
            None => format!("complete: {node}, and is the only one"),
        };
    }
    let agreed = match verified.watermark {
        Some(hlc) if hlc > 0 => format!(
            "databases 1 and 2 have all that was written more than {} seconds ago",
            ago(hlc_ms(hlc))
        ),
        Some(_) | None => {
            "its files don't show when it was last in sync with the others".to_owned()
        }
    };
    let open = match strong.open_entries() {
        0 => String::new(),
        open => format!(
            "; the last {open} entries of its log are not known to be committed, so they are left out"
        ),
    };
    format!(
        "{}copied one node of {}: {node}{open}; {agreed}. Writes that other nodes have acknowledged without it are \
         missing: to copy a whole running cluster, use --from HOST:PORT",
        part.unwrap_or_default(),
        others + 1
    )
}

/// Returns the latest modification time of the log files in `dir`, in Unix milliseconds.
fn last_written_ms(dir: &Path) -> Option<u64> {
    let files = std::fs::read_dir(dir).ok()?.filter_map(Result::ok);
    let files = files.filter(|file| file.file_name().as_encoded_bytes().starts_with(b"log-"));
    let times = files.filter_map(|file| file.metadata().ok()?.modified().ok());
    let since = times.max()?.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    Some(since.as_millis() as u64)
}

/// Describes which node was backed up, and up to which frame of its log.
fn describe_position(read: &DirectoryScan) -> String {
    let verified = &read.verified;
    let frame = format!("the state after frame {}", verified.last);
    let lost = if read.has_lost() { ", which lacks what a repair has lost" } else { "" };
    match &verified.home {
        Some(home) => {
            let name = home.name();
            format!("{frame} of {} {name}{lost}", home.node)
        }
        None => frame,
    }
}
