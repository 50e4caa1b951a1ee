//! `quorate restore FILE`: restores a backup.
//!
//! `--data DIR` creates the data directory of a node in a new cluster. Keys keep their versions and tombstones. The
//! other nodes may start empty or from a backup too: a new cluster takes the newest snapshot of the strong databases,
//! and merges all other records. `--to` writes each key to a running cluster as a client does, with a new version.
//! `--rdb` writes a file that Redis or Valkey can load.
//!
//! The whole backup is checked before anything is written, so that a damaged one is never partly restored.

mod collections;
mod rdb;

use std::{
    io::{self, Write as _},
    path::{Path, PathBuf},
    time::Instant,
};

use base::record::{Db, Record};
use clap::Args;
use data::{export::Dialect, rdb::Value, store::strong::StrongDb};
use log::{CheckpointWriter, Disk as _, Entry, OpenError};
use node::backup::{BackupReader, Piece};
use os::{Directory, NodeError};
use serde_json::json;

use super::{
    backup::{BackupFile, Contents, DbFlag, ShardPart},
    client::{ConnectOptions, Login, Targets},
    failure::Failure,
    files::OutputFile,
    loader::{Content, Destination, Loader, ResumeFlags},
    output::{escape_controls, keys, now_ms, print, size, warn},
    progress::Progress,
};
use collections::KeyAssembler;
use rdb::{Conversion, Converted};

/// The name of the restored checkpoint until it is complete. A node removes such a file when it starts.
const UNFINISHED: &str = "checkpoint.tmp";

/// Entries that file systems and storage appliances keep in the root of an empty volume, besides hidden ones.
const VOLUME_ENTRIES: [&str; 5] =
    ["lost+found", "#recycle", "@eaDir", "$RECYCLE.BIN", "System Volume Information"];

const EXAMPLES: &str = "\
Examples:
  quorate restore monday.backup --data ./new-9000      create a data directory, and start a new
  quorate 9000 --peers ... --data ./new-9000           cluster with it; the other nodes start empty
  quorate restore monday.backup --to localhost:9000    write the keys to a running cluster
  quorate restore monday.backup --to localhost:9000 --db 0,2
  quorate restore monday.backup --to localhost:9000 --only-db 3        restore only database 3
  quorate restore monday.backup --to localhost:9000 --only-db 0=5      restore database 0 into 5
  quorate restore monday.backup --to localhost:9000 --resume    continue after an interruption
  gpg -d monday.gpg | quorate restore - --data ./new-9000       read it from standard input
  quorate restore monday.backup --rdb dump.rdb         convert it into a file for Redis or Valkey

The whole backup is checked before anything is written.

With --data, one restored directory is enough for a new cluster: it serves once all nodes have
connected. If several nodes start from backups, the strong databases are those of the newest backup,
and in databases 1 and 2 the newest version of each key wins. All nodes need the same --peers, and
no --join. A restored node refuses nodes that still have their old data; to restore into a cluster
that has data, use --to.

With --to, each key of the backup goes to the database of its number, and overwrites the key of the
same name. Deleted and expired keys are left out. If the URL names a database other than 0, the keys
go there; a backup with keys in several databases then needs --only-db. Function libraries
replace those of the same name.
The default --timeout is 60 seconds, and 5 to connect.

With --rdb, the file gets the oldest RDB version that holds the data. Redis 7.2 and Valkey 8 load
it, unless a hash has expiring fields: that needs Redis 7.4, or --valkey and Valkey 9. Temporary
files of about the size of the backup are kept beside it, or in TMPDIR for standard output.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Restore {
    /// Restore this backup, which `quorate backup` wrote; - is standard input
    file: PathBuf,

    /// Create this data directory; it must be empty or not exist
    #[arg(long, value_name = "DIR", required_unless_present_any = ["to", "rdb"])]
    #[arg(conflicts_with_all = ["to", "resume", "resume_file"])]
    data: Option<PathBuf>,

    /// Write to a running cluster through one of these nodes
    #[arg(long, value_name = "HOST:PORT,...")]
    to: Option<String>,

    /// Create this RDB file for Redis or Valkey; - is standard output
    #[arg(long, value_name = "FILE", conflicts_with_all = ["data", "to", "resume", "resume_file"])]
    rdb: Option<PathBuf>,

    /// Write expiring hash fields in Valkey's format
    ///
    /// This flag needs --rdb.
    #[arg(long, requires = "rdb", conflicts_with_all = ["data", "to"])]
    valkey: bool,

    /// Restore only these of the databases 0, 1 and 2 [default: all]
    ///
    /// 0 stands for all strong ones. It needs --to or --rdb.
    #[arg(long, value_enum, value_name = "DB,...", value_delimiter = ',', conflicts_with = "data")]
    db: Vec<DbFlag>,

    /// Restore only these databases, each into database TO
    ///
    /// Without TO, each goes into the database of the URL, or else the same one. It needs --to or
    /// --rdb.
    #[arg(long, value_name = "FROM[=TO],...", value_delimiter = ',', value_parser = mapping)]
    #[arg(conflicts_with_all = ["data", "db"])]
    only_db: Vec<(Destination, Option<Destination>)>,

    /// Leave out the function libraries
    ///
    /// This flag needs --to or --rdb. Libraries are also left out with --only-db, and with a --db that lacks 0.
    #[arg(long, conflicts_with = "data")]
    skip_functions: bool,

    #[command(flatten)]
    resume: ResumeFlags,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    login: Login,
}

/// A database of the backup, and the one that its keys are written to.
#[derive(Clone, Copy, Debug)]
struct Route {
    from: Destination,
    to: Destination,
    keys: u64,
}

impl Restore {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match (&self.data, &self.rdb) {
            (Some(data), _) => self.fill_directory(data),
            (_, Some(rdb)) => self.write_rdb(rdb),
            _ => self.fill_cluster(&Targets::parse(self.to.as_deref().unwrap_or_default())?),
        }
    }

    fn check(&self) -> Result<BackupFile, Failure> {
        let backup =
            BackupFile::check(&self.file).map_err(|failure| failure.and("nothing was restored"))?;
        if let Some(part) = backup.part() {
            let name = &backup.input.name;
            let advice =
                if self.rdb.is_some() { "" } else { "; restore the other parts with --to" };
            warn(format_args!("{name} has only a part of its cluster: {part}{advice}"));
        }
        Ok(backup)
    }

    fn fill_directory(&self, data: &Path) -> Result<(), Failure> {
        let (begun, backup, shown) =
            (Instant::now(), self.check()?, escape_controls(data.display()));
        let failed =
            |error| NodeError::Data { path: data.to_owned(), error: OpenError::Disk(error) };
        let mut directory = Directory::own(data).map_err(failed)?;
        if let Some(name) = directory.names().map_err(failed)?.iter().find(|name| is_content(name))
        {
            return Err(Failure::Refused(format!(
                "{shown} is not empty, it has {}; choose a new directory",
                escape_controls(name)
            )));
        }
        let mut checkpoint =
            CheckpointWriter::begin_restored(&mut directory, backup.contents.extension())?;
        let mut progress = Progress::new("writing");
        let mut write = |entry: Entry<'_>| Ok(checkpoint.push(&mut directory, entry)?);
        backup.walk(&mut write, &mut |offset| progress.bytes(offset, backup.input.size))?;
        let saved = checkpoint.finish(&mut directory)?;
        drop(progress);
        let (records, tombstones) = (backup.contents.records(), backup.contents.tombstones);
        if self.json {
            let report = json!({
                "directory": data.to_string_lossy(), "records": records, "tombstones": tombstones,
                "bytes": saved.bytes, "seconds": begun.elapsed().as_secs_f64(),
                "shard": backup.part().map(ShardPart::json),
            });
            print(format_args!("{report}\n"));
        } else {
            print(format_args!(
                "{shown}: {records} records, {tombstones} of them tombstones\n\
                 Now start one node of a new cluster with --data {shown}, and the others without data.\n\
                 Give all nodes the same --peers, which lists the nodes that you have now, and no --join.\n"
            ));
            if backup.contents.are_all_strong() {
                print(format_args!(
                    "Give all --strong-databases auto or --strong-databases all, because the numbers 1 and 2 name \
                     strong databases in this backup.\n"
                ));
            }
        }
        Ok(())
    }

    /// Returns the databases to restore, each with its destination. No two of them have the same destination.
    fn routes(
        &self,
        contents: &Contents,
        url_database: Option<Destination>,
    ) -> Result<Vec<Route>, Failure> {
        let all = unchanged_routes(contents, &DbFlag::wanted(&self.db));
        let filled = Vec::from_iter(all.iter().copied().filter(|route| route.keys > 0));
        let names = Vec::from_iter(filled.iter().map(|route| route.from.number())).join(", ");
        if self.only_db.is_empty() {
            return match url_database {
                None => Ok(all),
                Some(to) if filled.len() > 1 => Err(Failure::Refused(format!(
                    "--to names database {}, but the backup has keys in the databases {names}; choose one with \
                     --only-db, or leave the number out of the URL",
                    to.number()
                ))),
                Some(to) => Ok(filled.into_iter().map(|route| Route { to, ..route }).collect()),
            };
        }
        let mut routes = Vec::<Route>::new();
        for (from, to) in &self.only_db {
            let is_meant = |route: &&Route| {
                route.from == *from || (!contents.are_all_strong() && route.from.may_be(*from))
            };
            let route = filled.iter().find(is_meant).ok_or_else(|| {
                let others = if filled.is_empty() {
                    "any other".to_owned()
                } else {
                    format!("any but {names}")
                };
                Failure::Refused(format!(
                    "the backup has no keys in database {}, nor in {others}",
                    from.number()
                ))
            })?;
            let to = Destination::either(*to, url_database)?.unwrap_or(*from);
            if routes.iter().any(|other| other.from == route.from || other.to.may_be(to)) {
                return Err(Failure::refused(
                    "--only-db names a database twice, or puts two into one; restore them one after the other",
                ));
            }
            routes.push(Route { to, ..*route });
        }
        Ok(routes)
    }

    fn connect(
        &self,
        to: &Targets,
        options: &ConnectOptions,
        backup: &BackupFile,
        routes: &[Route],
    ) -> Result<Loader, Failure> {
        let mut loader = Loader::connect(to, options, routes.iter().map(|route| route.keys).sum())?;
        let mut job = format!("{} {:?}", backup.contents.digest, DbFlag::wanted(&self.db));
        if !self.only_db.is_empty() || routes.iter().any(|route| route.from != route.to) {
            job += &format!(" {routes:?}");
        }
        loader.enable_resume(&self.resume, &backup.input, &job)?;
        if !loader.is_resumed() {
            let filled = routes.iter().filter(|route| route.keys > 0).map(|route| route.to);
            loader.warn_if_not_empty(
                filled,
                "Keys that the backup lacks stay, and the others are overwritten",
            )?;
        }
        Ok(loader)
    }

    /// Returns the code of the backup's function libraries, unless the flags leave them out.
    fn libraries<'c>(&self, contents: &'c Contents) -> Vec<&'c [u8]> {
        let is_wanted = !self.skip_functions
            && self.only_db.is_empty()
            && DbFlag::wanted(&self.db).contains(&Db::STRONG);
        contents.libraries.iter().filter(|_| is_wanted).map(|library| &*library.code).collect()
    }

    fn write_rdb(&self, path: &Path) -> Result<(), Failure> {
        let (begun, mut output) = (Instant::now(), OutputFile::create(path)?);
        let backup = self.check()?;
        let routes = self.routes(&backup.contents, None).and_then(|routes| numbered(&routes));
        let conversion = Conversion {
            backup: &backup,
            routes: routes.map_err(|failure| failure.and("nothing was restored"))?,
            libraries: self.libraries(&backup.contents),
            dialect: if self.valkey { Dialect::Valkey } else { Dialect::Redis },
        };
        let Converted { version, keys: written, bytes } = conversion.write(&output)?;
        output.publish()?;
        let libraries = conversion.libraries.len();
        let report = if self.json {
            let report = json!({
                "file": path.to_string_lossy(), "written": written, "libraries": libraries,
                "rdb_version": version, "bytes": bytes, "seconds": begun.elapsed().as_secs_f64(),
                "shard": backup.part().map(ShardPart::json),
            });
            format!("{report}\n")
        } else {
            format!(
                "{}: {}, {libraries} of {} function libraries, {} in RDB version {version}\n",
                output.name,
                keys(written),
                backup.contents.libraries.iter().len(),
                size(bytes)
            )
        };
        match output.path {
            Some(_) => print(format_args!("{report}")),
            // The file itself is on stdout, so the report goes to stderr. A closed stderr is not an error.
            None => drop(io::stderr().write_all(report.as_bytes())),
        }
        Ok(())
    }

    fn fill_cluster(&self, to: &Targets) -> Result<(), Failure> {
        let (options, url_database) =
            (self.login.options()?.for_targets(to)?, Destination::from_url(to)?);
        let (begun, backup) = (Instant::now(), self.check()?);
        let contents = &backup.contents;
        let routes = self
            .routes(contents, url_database)
            .map_err(|failure| failure.and("nothing was restored"))?;
        let mut loader = self.connect(to, &options, &backup, &routes)?;
        let codes = self.libraries(contents);
        let libraries = loader.load_libraries(&codes).map(|()| codes.len())?;
        let (wall_ms, mut deleted, mut expired) = (now_ms(), 0_u64, 0_u64);
        let mut set = |from: Destination, record: Record<'_>, collection: Option<&Value>| {
            let Record { db, key, version, expires_at_ms, value, .. } = record;
            let Some(route) = routes.iter().find(|route| route.from == from) else { return Ok(()) };
            let has_fields =
                collection.and_then(|value| value.ends_at_ms(None)).is_none_or(|end| end > wall_ms);
            if value.is_none() || Some(version) <= contents.flushed[db.index()] {
                deleted += 1;
            } else if let Some(value) = record.visible(wall_ms).filter(|_| has_fields) {
                let content = collection.map_or(Content::String(value), Content::Collection);
                return loader.set(route.to, key, content, expires_at_ms);
            } else {
                expired += 1;
            }
            if value.is_some() {
                loader.advance();
            }
            Ok(())
        };
        let read = walk_keys(&backup, &mut set);
        let outcome = loader.finish(read);
        let (written, before) = (loader.pipeline.written, loader.written_before);
        if self.json {
            let report = json!({
                "to": to.to_string(), "complete": outcome.is_ok(), "written": written,
                "written_before": before, "refused": loader.pipeline.refused, "deleted": deleted,
                "expired": expired, "libraries": libraries, "seconds": begun.elapsed().as_secs_f64(),
                "shard": backup.part().map(ShardPart::json),
            });
            print(format_args!("{report}\n"));
            return outcome;
        }
        print(format_args!(
            "{to}: {written} records written; left out {deleted} deleted and {expired} expired keys\n"
        ));
        match contents.libraries.iter().len() {
            0 => {}
            all => print(format_args!("{libraries} of {all} function libraries loaded\n")),
        }
        if before > 0 {
            print(format_args!("resumed after {}\n", keys(before)));
        }
        outcome
    }
}

/// Returns a route for each database of the backup whose level is in `wanted`, with that same database as the
/// destination.
fn unchanged_routes(contents: &Contents, wanted: &[Db]) -> Vec<Route> {
    let by_name = contents.are_all_strong();
    let is_strong = |number| by_name || Db::new(number).is_none_or(|db| db == Db::STRONG);
    let strong = (0..).zip(contents.strong_keys());
    let strong = strong.filter(|(number, _)| wanted.contains(&Db::STRONG) && is_strong(*number));
    let strong = strong.map(|(number, keys)| (Destination::Numbered(number), keys));
    let levels = wanted.iter().filter(|db| **db != Db::STRONG).map(|db| {
        let from =
            if by_name { Destination::Level(*db) } else { Destination::Numbered(db.number()) };
        (from, contents.keys(*db))
    });
    strong.chain(levels).map(|(from, keys)| Route { from, to: from, keys }).collect()
}

/// Returns each database that has keys, with its number in an RDB file. Such a file knows no levels.
fn numbered(routes: &[Route]) -> Result<Vec<(Destination, StrongDb)>, Failure> {
    let mut all = Vec::<(Destination, StrongDb)>::new();
    for Route { from, to, .. } in routes.iter().filter(|route| route.keys > 0) {
        let (number, name) = (to.usual_number(), from.number());
        let is_free = |db: &StrongDb| all.iter().all(|(_, other)| other != db);
        let db = StrongDb::new(number).filter(is_free).ok_or_else(|| {
            Failure::Refused(format!(
                "the backup has keys in the strong database {number} and at the level {name}, which would both be \
                 database {number} of the file; leave out the level with --db 0, or give it a free number with \
                 --only-db, like {number},{name}=15"
            ))
        })?;
        all.push((*from, db));
    }
    Ok(all)
}

fn mapping(text: &str) -> Result<(Destination, Option<Destination>), &'static str> {
    let parse = |word| {
        Destination::parse(word).ok_or(
            "it must be a database from 0 to 15, optionally with = and a destination, like 0=5",
        )
    };
    match text.split_once('=') {
        Some((from, to)) => Ok((parse(from)?, Some(parse(to)?))),
        None => Ok((parse(text)?, None)),
    }
}

/// Calls `visit` with the database and the record of each key and, for a collection, its value.
fn walk_keys(
    backup: &BackupFile,
    visit: &mut impl FnMut(Destination, Record<'_>, Option<&Value>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (by_name, mut snapshot) = (backup.contents.are_all_strong(), KeyAssembler::new());
    let mut reader = BackupReader::default();
    let mut take = |entry: Entry<'_>| match entry {
        // Users are stored as records too.
        Entry::Record(record) if !Db::ALL.contains(&record.db) => Ok(()),
        Entry::Record(record) if by_name && record.db != Db::STRONG => {
            visit(Destination::Level(record.db), record, None)
        }
        Entry::Record(record) => visit(Destination::Numbered(record.db.number()), record, None),
        Entry::Strong(part) => match reader.take(part) {
            Ok(Piece::Keys(keys)) => {
                keys.changes().try_for_each(|change| snapshot.take(change, visit))
            }
            Ok(_) => Ok(()),
            Err(error) => Err(Failure::Refused(format!("{}: {error}", backup.input.name))),
        },
        _ => Ok(()),
    };
    backup.walk(&mut take, &mut |_| {})?;
    snapshot.end_large(visit)
}

/// Returns whether an entry with this name makes a directory count as not empty.
fn is_content(name: &str) -> bool {
    name != UNFINISHED && !name.starts_with('.') && !VOLUME_ENTRIES.contains(&name)
}
