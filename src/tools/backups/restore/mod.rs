//! `quorate restore FILE`: restores a backup, or an archive.
//!
//! `--data DIR` creates the data directory of a node in a new cluster. Keys keep their versions and tombstones. The
//! other nodes may start empty or from a backup too: a new cluster takes the newest snapshot of the strong databases,
//! and merges all other records. `--to` writes each key to a running cluster as a client does, with a higher version.
//! `--rdb` writes a file that Redis or Valkey can load.
//!
//! The whole backup is checked before anything is written, so that a damaged one is never partly restored.

mod collections;
mod dry_run;
mod from_archive;
mod rdb;
mod selection;
mod successor;
mod unfinished;
mod users;
mod versions;

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    time::Instant,
};

use base::{
    members::ClusterIdentity,
    record::{Db, Record},
    shards::ShardId,
};
use client::{
    ConnectOptions, LazyOptions, Targets,
    loader::{Destination, Loader, Resume},
};
use data::rdb::Receiver;
use log::{CheckpointWriter, Disk as _, Entry, OpenError};
use node::{backup::STRONG_DATABASES_KEY, lineage};
use os::{Directory, NodeError};
use serde_json::json;
use tool::{
    Failure, Progress,
    files::{OutputFile, STDIO},
    output::{escape_controls, keys, print, size, warn},
    strict,
};

use crate::backup::{
    BackupFile, Before, Contents, ShardPart, account_entry, archive::Archive,
    empty_directory::check_empty,
};
use dry_run::Forecast;
use rdb::{Conversion, Converted, numbered};
pub use selection::Selection;
use selection::{Route, State, filled};
use successor::Successor;
pub use unfinished::check_restore_has_ended;
use users::UserPlan;
use versions::Versions;

const INDEXES_IN_RDB: &str = "only quorate reads the search indexes in this file; create them in Redis with \
    `quorate restore --to`, which takes --exclude '*' to write no keys";

/// The options of `quorate restore`. Each field has the meaning of the flag or argument of that name.
pub struct Restore<'a> {
    pub file: PathBuf,
    pub before: Option<Before>,
    pub cluster: Option<ClusterIdentity>,
    pub shard: Option<ShardId>,
    pub data: Option<PathBuf>,
    pub to: Option<String>,
    pub rdb: Option<PathBuf>,
    pub valkey: bool,
    pub selection: Selection,
    pub missing_only: bool,
    pub dry_run: bool,
    pub with_users: bool,
    pub only_users: bool,
    pub skip_users: bool,
    pub resume: Resume,
    pub strict: bool,
    pub json: bool,
    pub login: LazyOptions<'a>,
}

/// What `--to` reports besides the loader's figures.
#[derive(Clone, Copy, Default)]
struct Counts {
    deleted: u64,
    expired: u64,
    libraries: usize,
    indexes: usize,
}

impl Restore<'_> {
    pub fn run(self) -> Result<(), Failure> {
        self.check_destination()?;
        match self.data.clone().filter(|_| !self.dry_run) {
            Some(data) => unfinished::with_mark(&data, || self.restore()),
            None => self.restore(),
        }
    }

    fn restore(self) -> Result<(), Failure> {
        let begun = Instant::now();
        if Archive::may_be_at(&self.file)? {
            return self.restore_archive(begun);
        }
        if self.before.is_some() || self.cluster.is_some() || self.shard.is_some() {
            let name = escape_controls(self.file.display());
            return Err(Failure::Refused(format!(
                "{name} is not an archive, which --before, --cluster and --shard need"
            )));
        }
        self.write(&BackupFile::check(&self.file).map_err(nothing_restored)?, None, begun)
    }

    /// Finds mistakes in the flags before the input is read, which may take long.
    fn check_destination(&self) -> Result<(), Failure> {
        if self.data.as_ref().is_some_and(s3::Address::is_s3) {
            return Err(Failure::refused("a data directory can't be in S3"));
        }
        if let Some(to) = &self.to {
            Destination::from_url(&Targets::parse(to)?)?;
        }
        match self.rdb.as_deref().filter(|path| *path != Path::new(STDIO)) {
            Some(path) => OutputFile::create(path).map(drop),
            None => Ok(()),
        }
    }

    fn write(
        &self,
        backup: &BackupFile,
        successor: Option<&Successor>,
        begun: Instant,
    ) -> Result<(), Failure> {
        self.check(backup)?;
        match (&self.data, &self.rdb) {
            (Some(_), _) | (_, Some(_)) if self.dry_run => self.forecast_new(backup),
            (Some(data), _) => self.fill_directory(backup, data, begun),
            (_, Some(rdb)) => self.write_rdb(backup, rdb, begun),
            _ => self.fill_cluster(backup, successor, begun),
        }
    }

    fn check(&self, backup: &BackupFile) -> Result<(), Failure> {
        if (self.with_users || self.only_users) && backup.contents.accounts.is_empty() {
            return Err(Failure::Refused(format!(
                "{} has no users, because it was taken without --with-users; nothing was restored",
                backup.input.name
            )));
        }
        if let Some(part) = backup.part() {
            let name = &backup.input.name;
            let advice =
                if self.rdb.is_some() { "" } else { "; restore the other parts with --to" };
            warn(format_args!("{name} has only a part of its cluster: {part}{advice}"));
        }
        Ok(())
    }

    /// Describes what the destination does not get, although no flag excludes it.
    fn skipped(&self, backup: &BackupFile) -> Vec<String> {
        let part =
            backup.part().map(|part| format!("the backup has only a part of its cluster: {part}"));
        let mut skipped = Vec::from_iter(part);
        if self.leaves_out_users(&backup.contents) {
            skipped
                .push("the users of the backup are left out; --skip-users accepts that".to_owned());
        }
        skipped
    }

    fn leaves_out_users(&self, contents: &Contents) -> bool {
        let restores_users = self.data.is_some() || self.with_users || self.only_users;
        !restores_users && !self.skip_users && contents.accounts.users().next().is_some()
    }

    fn fill_directory(
        &self,
        backup: &BackupFile,
        data: &Path,
        begun: Instant,
    ) -> Result<(), Failure> {
        let shown = escape_controls(data.display());
        let failed =
            |error| NodeError::Data { path: data.to_owned(), error: OpenError::Disk(error) };
        let mut directory = Directory::own(data).map_err(failed)?;
        check_empty(data, &directory.names().map_err(failed)?)?;
        let has_users = !self.skip_users && !backup.contents.accounts.is_empty();
        let mut checkpoint = if backup.contents.has_extended_streams {
            CheckpointWriter::begin_restored_extended(&mut directory)?
        } else {
            CheckpointWriter::begin_restored(&mut directory)?
        };
        let mut progress = Progress::new("writing");
        let mut write = |entry: Entry<'_>| match entry {
            Entry::Record(Record { db: Db::USERS, key, .. })
                if !has_users && key != lineage::KEY =>
            {
                Ok(())
            }
            _ => Ok(checkpoint.push(&mut directory, entry)?),
        };
        backup.walk(&mut write, &mut |offset| progress.bytes(offset, backup.input.size))?;
        // The backup states this in its snapshot, because earlier releases would take the record for a user.
        if backup.contents.are_all_strong() {
            write(account_entry(
                STRONG_DATABASES_KEY,
                b"all",
                backup.header.begun_ms.unwrap_or(1),
            ))?;
        }
        let saved = checkpoint.finish(&mut directory)?;
        drop(progress);
        let (records, tombstones) = (backup.contents.records(), backup.contents.tombstones);
        let users = if has_users {
            UserPlan::of_new_cluster(&backup.contents.accounts)
        } else {
            UserPlan::default()
        };
        if self.json {
            let report = json!({
                "directory": data.to_string_lossy(), "records": records, "tombstones": tombstones,
                "bytes": saved.bytes, "users": users.json(), "seconds": begun.elapsed().as_secs_f64(),
                "shard": backup.part().map(ShardPart::json), "last_entries": backup.last_entries,
            });
            print(format_args!("{report}\n"));
        } else {
            let records = crate::backup::describe_records(records, tombstones);
            print(format_args!("{shown}: {records}\n{users}"));
            print_next_steps(&shown);
        }
        strict::check(self.strict, self.skipped(backup))
    }

    fn write_rdb(&self, backup: &BackupFile, path: &Path, begun: Instant) -> Result<(), Failure> {
        let mut output = OutputFile::create(path)?;
        let routes = self.selection.routes(backup, None).map_err(nothing_restored)?;
        let conversion = Conversion {
            backup,
            routes: numbered(&routes).map_err(nothing_restored)?,
            indexes: self.selection.indexes(&backup.contents, &routes),
            selection: &self.selection,
            libraries: self.libraries(&backup.contents),
            receiver: if self.valkey { Receiver::ANY_VALKEY } else { Receiver::ANY_REDIS },
        };
        let Converted { version, keys: written, bytes } = conversion.write(&output)?;
        output.publish()?;
        let (libraries, indexes) = (conversion.libraries.len(), conversion.indexes.len());
        let report = if self.json {
            let report = json!({
                "file": path.to_string_lossy(), "written": written, "libraries": libraries, "indexes": indexes,
                "rdb_version": version, "bytes": bytes, "seconds": begun.elapsed().as_secs_f64(),
                "shard": backup.part().map(ShardPart::json), "last_entries": backup.last_entries,
            });
            format!("{report}\n")
        } else {
            format!(
                "{}: {}, {libraries} of {} function libraries, {} in RDB version {version}\n",
                output.name,
                keys(written),
                backup.contents.libraries.lua().count(),
                size(bytes)
            )
        };
        match output.path {
            Some(_) => print(format_args!("{report}")),
            // The file itself is on stdout, so the report goes to stderr. A closed stderr is not an error.
            None => drop(io::stderr().write_all(report.as_bytes())),
        }
        if self.leaves_out_users(&backup.contents) {
            warn(format_args!(
                "the users of the backup were left out, because an RDB file has none"
            ));
        }
        let mut skipped = self.skipped(backup);
        if indexes > 0 {
            warn(format_args!("{INDEXES_IN_RDB}"));
            skipped.push(INDEXES_IN_RDB.to_owned());
        }
        strict::check(self.strict, skipped)
    }

    /// Reports what a new directory or RDB file would get.
    fn forecast_new(&self, backup: &BackupFile) -> Result<(), Failure> {
        let routes = self.selection.routes(backup, None)?;
        if self.rdb.is_some() {
            numbered(&routes)?;
        } else if let Some(path) = self.data.as_deref().filter(|path| path.exists()) {
            let entries =
                fs::read_dir(path).map_err(|e| Failure::disk("read", path.display(), &e))?;
            let names = entries.flatten().map(|it| it.file_name().to_string_lossy().into_owned());
            check_empty(path, &Vec::from_iter(names))?;
        }
        let has_users = self.data.is_some() && !self.skip_users;
        let users = if has_users {
            UserPlan::of_new_cluster(&backup.contents.accounts)
        } else {
            UserPlan::default()
        };
        let forecast = Forecast::make(backup, (&self.selection, &routes), None)?;
        self.print_forecast(backup, &routes, &forecast, &users);
        strict::check(self.strict, self.skipped(backup))
    }

    fn print_forecast(
        &self,
        backup: &BackupFile,
        routes: &[Route],
        forecast: &Forecast,
        users: &UserPlan,
    ) {
        let libraries = self.libraries(&backup.contents).len();
        let indexes = self.selection.indexes(&backup.contents, routes).len();
        if self.json {
            let report = json!({
                "dry_run": true, "databases": forecast.json(), "libraries": libraries, "indexes": indexes,
                "users": users.json(), "shard": backup.part().map(ShardPart::json), "last_entries": backup.last_entries,
            });
            return print(format_args!("{report}\n"));
        }
        print(format_args!("{forecast}{users}"));
        if libraries > 0 {
            let unless = if self.missing_only { ", unless they exist" } else { "" };
            print(format_args!("function libraries: {libraries} loaded{unless}\n"));
        }
        if indexes > 0 {
            print(format_args!("search indexes: {indexes}\n"));
        }
        print(format_args!("dry run: nothing was written\n"));
    }

    fn libraries<'c>(&self, contents: &'c Contents) -> Vec<&'c [u8]> {
        if self.only_users { Vec::new() } else { self.selection.libraries(contents) }
    }

    fn fill_cluster(
        &self,
        backup: &BackupFile,
        successor: Option<&Successor>,
        begun: Instant,
    ) -> Result<(), Failure> {
        let to = &Targets::parse(self.to.as_deref().unwrap_or_default())?;
        let (options, url_database) =
            ((self.login)()?.for_targets(to)?, Destination::from_url(to)?);
        let routes = if self.only_users {
            Vec::new()
        } else {
            self.selection.routes(backup, url_database).map_err(nothing_restored)?
        };
        let mut loader = self.connect(to, &options, &routes)?;
        self.warn_of_old_numbers(&backup.contents, &routes);
        let mut users = if self.with_users || self.only_users {
            UserPlan::make(backup, &mut loader).map_err(nothing_restored)?
        } else {
            UserPlan::default()
        };
        if self.dry_run {
            let forecast = Forecast::make(backup, (&self.selection, &routes), Some(&mut loader))?;
            self.print_forecast(backup, &routes, &forecast, &users);
            strict::require(forecast.refusals())?;
            return strict::check(self.strict, self.skipped(backup));
        }
        let mut counts = Counts::default();
        let mut outcome = Ok(());
        if !self.only_users {
            successor.iter().try_for_each(|it| it.record(&mut loader, false))?;
            counts.libraries = self.prepare(backup, &routes, &mut loader)?;
            outcome = self.write_data(backup, &routes, &mut loader, &mut counts);
        }
        // A run that has failed is to be repeated, so its login must stay valid.
        if outcome.is_ok() {
            outcome = users.apply(&mut loader, &mut |loader| {
                successor.iter().try_for_each(|it| it.record(loader, true))
            });
        } else {
            users = UserPlan::default();
        }
        let outcome = outcome.and_then(|()| strict::check(self.strict, self.skipped(backup)));
        if self.json {
            let (Counts { deleted, expired, libraries, indexes }, pipeline) =
                (counts, &loader.pipeline);
            let report = json!({
                "to": to.to_string(), "complete": outcome.is_ok(), "written": pipeline.written,
                "written_before": loader.written_before, "skipped": pipeline.kept,
                "refused": pipeline.refused, "evicted": loader.evicted, "deleted": deleted, "expired": expired,
                "libraries": libraries, "indexes": indexes, "users": users.json(),
                "seconds": begun.elapsed().as_secs_f64(),
                "shard": backup.part().map(ShardPart::json), "last_entries": backup.last_entries,
            });
            print(format_args!("{report}\n"));
        } else {
            self.print_keys(to, &backup.contents, &loader, counts);
            print(format_args!("{users}"));
        }
        outcome
    }

    fn connect(
        &self,
        to: &Targets,
        options: &ConnectOptions,
        routes: &[Route],
    ) -> Result<Loader, Failure> {
        let mut loader = Loader::connect(to, options, routes.iter().map(|route| route.keys).sum())?;
        loader.check_open(filled(routes).into_iter().map(|route| route.to))?;
        loader.pipeline.keeps_existing = self.missing_only;
        for Route { to, .. } in filled(routes) {
            if self.missing_only && !to.is_strong() {
                warn(format_args!(
                    "database {} is not strong, so --missing-only checks each key and then writes it; a client's \
                     write between the two, or one that has not reached this node, is overwritten",
                    to.number()
                ));
            }
        }
        Ok(loader)
    }

    /// Warns if keys go to a level that their clients may have selected as database 1 or 2.
    fn warn_of_old_numbers(&self, contents: &Contents, routes: &[Route]) {
        let flag = |route: Route| match route.from {
            Destination::Level(level) if route.to == route.from => {
                Some(format!("--only-db {}={}", level.name(), level.number()))
            }
            Destination::Level(_) | Destination::Numbered(_) => None,
        };
        let flags = Vec::from_iter(filled(routes).into_iter().filter_map(flag)).join(" ");
        if !contents.are_all_strong() && self.selection.only_db.is_empty() && !flags.is_empty() {
            warn(format_args!(
                "the backup has keys at the levels, and they stay there. Its cluster also selected quorum as database \
                 1 and eventual as database 2. If your clients use these numbers, restore it once more with {flags}"
            ));
        }
    }

    /// Does what precedes the first key. Returns the number of function libraries that were loaded.
    fn prepare(
        &self,
        backup: &BackupFile,
        routes: &[Route],
        loader: &mut Loader,
    ) -> Result<usize, Failure> {
        let mode = if self.missing_only { " missing only" } else { "" };
        let job = self.selection.job(&backup.contents, routes) + mode;
        loader.enable_resume(&self.resume, &backup.input, &job)?;
        loader.watch_evictions()?;
        let codes = self.libraries(&backup.contents);
        if self.missing_only {
            return loader.load_missing_libraries(&codes);
        }
        if !loader.is_resumed() {
            loader.warn_if_not_empty(
                filled(routes).into_iter().map(|route| route.to),
                "Keys that the backup lacks stay, and the others are overwritten",
            )?;
        }
        loader.load_libraries(&codes).map(|()| codes.len())
    }

    /// Raises the cluster's versions, and then writes the keys and the search indexes.
    fn write_data(
        &self,
        backup: &BackupFile,
        routes: &[Route],
        loader: &mut Loader,
        counts: &mut Counts,
    ) -> Result<(), Failure> {
        let mut versions = Versions::raise(&backup.contents, routes, loader)?;
        let read = self.selection.each_key(backup, routes, &mut |route, key, state| {
            match state {
                State::Live(content, at_ms, version) => {
                    versions.on_key(route, key, version);
                    return loader.set(route.to, key, content, at_ms);
                }
                State::Expired => counts.expired += 1,
                State::Flushed | State::Tombstone => counts.deleted += 1,
            }
            if !matches!(state, State::Tombstone) {
                loader.advance();
            }
            Ok(())
        });
        loader.finish(read)?;
        counts.indexes =
            loader.create_indexes(&self.selection.indexes(&backup.contents, routes))?;
        versions.check(loader)
    }

    fn print_keys(&self, to: &Targets, contents: &Contents, loader: &Loader, counts: Counts) {
        if self.only_users {
            return;
        }
        let (Counts { deleted, expired, libraries, indexes }, written) =
            (counts, loader.pipeline.written);
        print(format_args!(
            "{to}: {written} records written; left out {deleted} deleted and {expired} expired keys\n"
        ));
        if loader.evicted > 0 {
            print(format_args!("evicted again: {}\n", keys(loader.evicted)));
        }
        if self.missing_only {
            print(format_args!("skipped {} that existed\n", keys(loader.pipeline.kept)));
        }
        match contents.libraries.lua().count() {
            0 => {}
            all => print(format_args!("{libraries} of {all} function libraries loaded\n")),
        }
        match contents.libraries.indexes().count() {
            0 => {}
            all => print(format_args!("{indexes} of {all} search indexes created\n")),
        }
        if loader.written_before > 0 {
            print(format_args!("resumed after {}\n", keys(loader.written_before)));
        }
        if self.leaves_out_users(contents) {
            print(format_args!(
                "the users of the backup were left out; --only-users restores them\n"
            ));
        }
    }
}

fn print_next_steps(directory: &str) {
    print(format_args!(
        "Now start one node of a new cluster with --data {directory}, and the others without data.\n\
         Give all nodes the same --peers, which lists the nodes that you have now, and no --join.\n"
    ));
}

fn nothing_restored(failure: Failure) -> Failure {
    failure.and("nothing was restored")
}
