//! `quorate backup`: writes the data of a running cluster, or of one node, to one file.
//!
//! With `--from` the data is requested from the nodes ([`cluster`]). With DIR the checkpoint and the log are
//! read from disk, up to some frame of the log: the backup is the state of the node at that moment, whatever the node
//! writes meanwhile. Either way the file contains the keys with their versions. Deleted keys of the levels are
//! included as tombstones. With `--before` the strong databases are recovered from the history instead ([`past`]).

mod accounts;
pub(crate) mod archive;
mod cluster;
mod damaged;
mod directory;
pub(crate) mod empty_directory;
mod file;
mod history_files;
mod key_groups;
mod mismatches;
mod past;
pub(crate) mod recovery;
mod replay;
mod replayed;
mod shard_part;
mod shards;
mod shares;
mod sink;
mod source;
pub(crate) mod sources;
pub(crate) mod verify;

use std::{
    cell::Cell,
    io::{self, Write as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::{Instant, SystemTime},
};

use base::record::{Db, hlc_ms};
use client::{LazyOptions, Targets};
use log::{
    CheckpointWriter, Entry,
    backup::{Sizes, Writer},
};
use node::lineage;
use os::Directory;
use serde_json::json;
use tool::{
    Failure,
    files::OutputFile,
    output::{duration, now_ms, print, size, warn},
    strict,
};

pub(crate) use accounts::{Accounts, EVENTS, account_entry, listed_users};
use archive::{Archive, read_despite_retention};
use damaged::replay_directory;
use directory::DirectoryScan;
use file::Visit;
pub(crate) use file::{BackupFile, Contents};
use past::Past;
pub use recovery::Before;
pub(crate) use replay::{FinalState, MEMORY_MAX, Replayer};
use replayed::write_replayed;
pub(crate) use shard_part::ShardPart;
use sources::{Histories, Source};

/// The ACL rules that allow all requests that `--from` sends.
const USER_RULES: &str = "%R~* alldbs +info +status +select +snapshot +records";
const NOT_CONSISTENT: &str = "this is not a consistent state: it may lack some writes, but has later ones. Keys \
    may be missing, outdated or incomplete, and deleted ones may be back";
const WITHOUT_USERS: &str = "users and settings are not in the file; --with-users adds them\n";

/// The options of `quorate backup`. Each field has the meaning of the flag or argument of that name.
pub struct Backup<'a> {
    pub dir: Option<PathBuf>,
    pub file: PathBuf,
    pub from: Option<String>,
    /// All databases that are wanted. [`Db::STRONG`] stands for all strong ones.
    pub db: Vec<Db>,
    pub before: Option<Before>,
    pub with_users: bool,
    pub accept_loss: bool,
    pub strict: bool,
    pub json: bool,
    pub login: LazyOptions<'a>,
}

/// What has been read before the file is begun.
enum Origin<'a> {
    /// Nothing: the data of a cluster is written as it arrives.
    Cluster,
    Directory(&'a Path, Box<(Replayer<'a>, DirectoryScan)>),
    Past(Past<'a>),
}

impl Origin<'_> {
    /// Whether the strong databases have had these keys at one moment.
    fn is_consistent(&self) -> bool {
        !matches!(self, Self::Directory(_, copied) if copied.1.has_holes())
    }

    /// Returns the part of the cluster that the backup covers, if that is one of several shards.
    fn part(&self) -> Option<ShardPart<'_>> {
        match self {
            Self::Cluster => None,
            Self::Directory(_, copied) => copied.1.part(),
            Self::Past(past) => past.part(),
        }
    }
}

impl Backup<'_> {
    /// Writes the backup file and prints a report.
    pub fn run(self) -> Result<(), Failure> {
        let (begun, is_writing) = (Instant::now(), Cell::new(false));
        let history = self.dir.as_deref().filter(|_| self.before.is_some());
        let has_failed = |outcome: &Result<_, _>| outcome.is_err() && !is_writing.get();
        read_despite_retention(history, || self.attempt(begun, &is_writing), has_failed)
    }

    /// Sets `is_writing` before the first byte is written, from when on the attempt can't be repeated.
    fn attempt(&self, begun: Instant, is_writing: &Cell<bool>) -> Result<(), Failure> {
        let mut contents = Contents::default();
        let mut output = OutputFile::create(&self.file)?;
        let failed = |error| output.failure(&error);
        let (begun_ms, mut skipped) = (now_ms(), Vec::new());
        let Histories { groups, replaced } = self.find_history(&mut skipped)?;
        let origin = match (&self.before, &self.dir) {
            (Some(before), _) => {
                let past = Past::recover(&groups, before, &output);
                groups.iter().flat_map(|group| &group.sources).try_for_each(Source::check_store)?;
                Origin::Past(past?)
            }
            (None, Some(dir)) => {
                Origin::Directory(dir, Box::new(replay_directory(dir, &output, self.accept_loss)?))
            }
            (None, None) => Origin::Cluster,
        };
        let (part, encoded) = origin.part().map(|part| (part.json(), part.encode())).unzip();
        let (time_ms, last_entries, frame) = match &origin {
            Origin::Cluster => (None, None, None),
            Origin::Directory(_, copied) => (None, None, Some(copied.1.verified.last.0)),
            Origin::Past(past) => (past.time_ms(), Some(past.json()), None),
        };
        let (parents, accounts) = (lineage::encode(&replaced), self.accounts(&origin)?);
        is_writing.set(true);
        let writer = Writer::of_part(&output.file, time_ms.unwrap_or(begun_ms), encoded.as_deref());
        let mut writer = writer.map_err(failed)?;
        let mut push = |entry: Entry<'_>| {
            contents.record_entry(entry)?;
            writer.push(entry)
        };
        let first = (!replaced.is_empty())
            .then(|| account_entry(lineage::KEY, parents.as_bytes(), begun_ms));
        let users = accounts.iter().flat_map(|all| all.entries(begun_ms));
        first.into_iter().chain(users).try_for_each(&mut push).map_err(failed)?;
        let consistent = origin.is_consistent();
        let (origin, complete) = self.write(origin, &output, push)?;
        contents.finish().map_err(failed)?;
        let (_, Sizes { written, uncompressed }) = writer.finish().map_err(failed)?;
        // Standard output can't be changed afterwards. An earlier release then fails at the stream itself.
        if contents.has_extended_streams && output.path.is_some() {
            let (offset, mark) = log::backup::mark_of_extended(part.is_some());
            output.file.write_all_at(&mark, offset).map_err(failed)?;
        }
        output.publish()?;
        let (records, tombstones, took) =
            (contents.records(), contents.tombstones, begun.elapsed());
        let report = if self.json {
            let report = json!({
                "file": self.file.to_string_lossy(), "records": records, "tombstones": tombstones,
                "bytes": written, "uncompressed_bytes": uncompressed, "complete": complete,
                "consistent": consistent, "frame": frame, "shard": part,
                "last_entries": last_entries, "seconds": took.as_secs_f64(),
            });
            format!("{report}\n")
        } else {
            let users = if self.with_users { "" } else { WITHOUT_USERS };
            format!(
                "{}: {}, {written} bytes; {origin}\n\
                 compressed {} to {} in {}\n{users}",
                output.name,
                describe_records(records, tombstones),
                size(uncompressed),
                size(written),
                duration(took)
            )
        };
        print_report(&report, &output);
        skipped.extend((!complete).then_some(origin));
        strict::check(self.strict, skipped)
    }

    /// Returns the copies of the history if `--before` needs them.
    fn find_history(&self, skipped: &mut Vec<String>) -> Result<Histories, Failure> {
        match (&self.before, &self.dir) {
            (Some(before), Some(dir)) => sources::find_in(dir, before.time_ms(), skipped),
            (Some(_), None) => {
                let groups = sources::find(None, self.from.as_deref(), self.login, skipped)?;
                Ok(Histories { groups, replaced: Vec::new() })
            }
            (None, Some(dir)) if Archive::has_root_at(dir)? => Err(Failure::Refused(format!(
                "{} is an archive: recover it with `quorate restore`, or add --before end or --before TIME",
                dir.display()
            ))),
            (None, _) => Ok(Histories::default()),
        }
    }

    /// Returns the users and settings if `--with-users` asks for them, from the directory that was read or else from
    /// the cluster.
    fn accounts(&self, origin: &Origin<'_>) -> Result<Option<Accounts>, Failure> {
        if !self.with_users {
            return Ok(None);
        }
        match origin {
            Origin::Directory(_, copied) => {
                return Ok(Some(copied.0.accounts.of_replay(&copied.1.strong)));
            }
            Origin::Past(Past { source, .. }) if !matches!(source, Source::Node(_)) => {
                let accounts = archive::newest_accounts(source);
                return source.check_store().and(accounts).map(Some);
            }
            Origin::Cluster | Origin::Past(_) => {}
        }
        let from = Targets::parse(self.from.as_deref().unwrap_or_default())?;
        match cluster::fetch_accounts(&from, &(self.login)()?) {
            Err(Failure::Remote(why)) if why.contains("NOPERM") => Err(Failure::Remote(format!(
                "{why}\nA backup with users needs these ACL rules: {USER_RULES} +acl|list +config|get"
            ))),
            fetched => fetched.map(Some),
        }
    }

    /// Passes the keys to `push`. Returns a text for the report that says how complete they are, and whether they are.
    fn write(
        &self,
        origin: Origin<'_>,
        output: &OutputFile,
        mut push: impl FnMut(Entry<'_>) -> io::Result<()>,
    ) -> Result<(String, bool), Failure> {
        match origin {
            Origin::Cluster => {
                let mut push = |entry: Entry<'_>| push(entry).map_err(|e| output.failure(&e));
                self.copy_cluster(&mut push)
            }
            Origin::Directory(dir, copied) => {
                let (replayer, read) = *copied;
                let slots = read.verified.owner.map_or(0, |owner| owner.slots);
                let has_lost = read.has_lost() || read.has_holes();
                let replay = (&read.strong, slots, has_lost);
                write_replayed(&dir.display().to_string(), replayer, replay, output, push)?;
                let text = format!("{}\n{}", describe_position(&read), completeness(dir, &read));
                let is_whole = !has_lost && unread_end(&read).is_none();
                Ok((text, read.is_alone() && is_whole && read.part().is_none()))
            }
            Origin::Past(past) => {
                let report = (past.describe(), past.is_complete());
                past.write(output, push).map(|()| report)
            }
        }
    }

    /// Passes the entries of the `--from` cluster to `push`. Returns a text for the report that says how complete they
    /// are, and whether they are.
    fn copy_cluster(&self, push: &mut Visit<'_>) -> Result<(String, bool), Failure> {
        let from = Targets::parse(self.from.as_deref().unwrap_or_default())?;
        // Only a warning: an error would break the nightly backups of users who pass their application's URL.
        if let Some(db) = from.database().filter(|db| *db != 0) {
            warn(format_args!(
                "the backup is not limited to database {db} of the URL; `quorate restore --only-db {db}` restores \
                 that one alone"
            ));
        }
        match cluster::copy_cluster(&from, &(self.login)()?, &self.db, push) {
            Ok(copied) => Ok((copied.describe(&from), copied.unasked.is_empty())),
            // A node reports only the first missing permission, so list them all.
            Err(Failure::Remote(why)) if why.contains("NOPERM") => {
                Err(Failure::Remote(format!("{why}\nA backup needs these ACL rules: {USER_RULES}")))
            }
            Err(failure) => Err(failure),
        }
    }
}

/// Writes the keys and libraries of a stopped node as the first checkpoint of `to`, which must have no data. The
/// checkpoint appears only when it is complete and durable.
pub fn copy_keys(from: &Path, to: &Path) -> Result<(), Failure> {
    let scratch = OutputFile::temporary(from)?;
    let (replayer, read) = replay_directory(from, &scratch, false)?;
    let mut directory = Directory::own(to)?;
    let mut checkpoint = CheckpointWriter::begin_restored(&mut directory)?;
    let push = |entry: Entry<'_>| checkpoint.push(&mut directory, entry).map_err(io::Error::other);
    let replay =
        (&read.strong, read.verified.owner.map_or(0, |owner| owner.slots), read.has_lost());
    write_replayed(&from.display().to_string(), replayer, replay, &scratch, push)?;
    checkpoint.finish(&mut directory)?;
    Ok(())
}

/// Returns a number of records, and that of the tombstones among them if there are any.
pub(crate) fn describe_records(records: u64, tombstones: u64) -> String {
    match tombstones {
        0 => format!("{records} records"),
        _ => format!("{records} records, {tombstones} of them tombstones"),
    }
}

/// Returns the size of the log's torn end, if that has intact frames.
fn unread_end(read: &DirectoryScan) -> Option<u64> {
    read.verified.cut.as_ref().filter(|cut| cut.has_later_frames).map(|cut| cut.bytes)
}

/// Describes how complete the backup of one node is, as far as its files show.
fn completeness(dir: &Path, read: &DirectoryScan) -> String {
    let DirectoryScan { verified, strong, .. } = read;
    let end = if verified.clean { "was stopped" } else { "runs or was killed" };
    let ago = |time_ms: u64| now_ms().saturating_sub(time_ms) / 1000;
    let written = last_written_ms(dir).map_or_else(String::new, |time_ms| {
        format!(", and last wrote to its log {} seconds ago", ago(time_ms))
    });
    let unread = unread_end(read).map_or_else(String::new, |bytes| {
        format!(
            "; the last {bytes} bytes of its log begin with a frame that is not intact, and are left out. They are \
             not known to be synced, but with --fsync everysec they may have acknowledged writes"
        )
    });
    let node = format!("this node {end}{written}");
    let others = verified.home.as_ref().map_or(0, |home| home.others());
    let part = read.part().map(|part| format!("only a part of the cluster: {part}\n"));
    if read.has_holes() {
        return part.unwrap_or_default() + NOT_CONSISTENT;
    }
    let names = Directory::open_read_only(dir).and_then(|mut dir| log::Disk::names(&mut dir));
    if names.is_ok_and(|names| log::archive::is_archive(&names)) {
        let last = last_written_ms(dir).map_or(0, ago);
        return format!(
            "{}copied an archive whose log was last written {last} seconds ago. Writes that had not reached it \
             are missing",
            part.unwrap_or_default()
        );
    }
    if others == 0 {
        return match part {
            Some(part) => format!(
                "{part}{node}, and is the only one of its shard{unread}; to copy all shards, use --from HOST:PORT"
            ),
            None if unread.is_empty() => format!("complete: {node}, and is the only one"),
            None => format!("not complete: {node}{unread}"),
        };
    }
    let agreed = match verified.watermark {
        _ if !strong.has_weaker_keys() => String::new(),
        Some(hlc) if hlc > 0 => format!(
            "; the weaker databases have all that was written more than {} seconds ago",
            ago(hlc_ms(hlc))
        ),
        Some(_) | None => {
            "; its files don't show when its weaker databases were last in sync with the others"
                .to_owned()
        }
    };
    let open = match strong.open_entries() {
        0 => String::new(),
        open => format!(
            "; the last {open} entries of its log are not known to be committed, so they are left out"
        ),
    };
    format!(
        "{}copied one node of {}: {node}{unread}{open}{agreed}. Writes that other nodes have acknowledged without \
         it are missing: to copy a whole running cluster, use --from HOST:PORT",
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
    let lost = if read.has_lost() { ", which lacks what damage has destroyed" } else { "" };
    match &verified.home {
        Some(home) => {
            let name = home.name();
            format!("{frame} of {} {name}{lost}", home.node)
        }
        None => frame,
    }
}

fn print_report(report: &str, output: &OutputFile) {
    match output.path {
        Some(_) => print(format_args!("{report}")),
        // The backup itself is on stdout, so the report goes to stderr. A closed stderr is not an error.
        None => drop(io::stderr().write_all(report.as_bytes())),
    }
}
