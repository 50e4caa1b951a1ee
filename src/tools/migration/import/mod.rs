//! `quorate import`: copies the keys of an RDB file, a running Redis or a Redis Cluster into a running cluster.

mod append_only;
mod cut_over;
mod libraries;
mod survey;

use std::{
    collections::BTreeMap,
    fs::File,
    hash::{BuildHasher as _, RandomState},
    io::BufReader,
    path::{Path, PathBuf},
    slice,
    time::Instant,
};

use base::record::VALUE_SIZE_MAX;
use client::{
    BUSY_TIMEOUT, ConnectOptions, LazyOptions, Remote, Target, Targets,
    loader::{Content, Destination, Loader, PART_SIZE, Parted, Parts, Resume},
};
use data::{
    command::check_module_value,
    rdb::{self, Key, PartSink, SearchIndexes, Unfit, Value},
    search::Definition,
    store::strong::StrongDb,
};
use serde_json::json;
use tool::{
    Failure, Progress,
    files::InputFile,
    output::{duration, escape_controls, keys, now_ms, print, warn},
    strict,
};

use crate::{
    cluster::Cluster,
    cut_over::options::CutOverOptions,
    follow::{
        Follow, Mode, Selection,
        source::{SentinelAccess, Source, behind_sentinel},
    },
    indexes::OTHER_DATABASE,
    left_out::LeftOut,
    scan::{ScanResult, Selected, Server},
    source_state::SourceState,
    users,
};
use libraries::SourceLibraries;
use survey::Survey;

const DEFAULT_NODE: &str = "localhost:9000";

/// Maximum number of databases that are tried at a server that refuses INFO.
const PROBED_DATABASES_MAX: u64 = 1024;
const UNKNOWN_DATABASES: &str = "the source does not show whether its other databases have keys; give its user +info, \
                                 or choose the databases with --db";

/// Number of bytes that are read from a file at a time.
const READ_SIZE: usize = 64 * 1024;

/// The options of `quorate import`. Each field has the meaning of the flag or argument of that name.
#[expect(clippy::struct_excessive_bools, reason = "flags are independent of each other")]
pub struct Import<'a> {
    pub source: PathBuf,
    pub to: Option<String>,
    pub db: Vec<(u64, Option<Destination>)>,
    pub replace_all: bool,
    pub dry_run: bool,
    pub follow: bool,
    pub skip_unsupported: bool,
    pub cut_over: Option<CutOverOptions>,
    pub copy_users: bool,
    pub allow_stale: bool,
    pub one_node: bool,
    pub skip_functions: bool,
    pub left_out: Option<PathBuf>,
    pub sentinel: SentinelAccess,
    pub resume: Resume,
    pub strict: bool,
    pub json: bool,
    pub login: LazyOptions<'a>,
    pub source_login: LazyOptions<'a>,
}

/// The state of an import in progress.
struct ImportState {
    begun: Instant,
    to: Targets,
    databases: BTreeMap<u64, Destination>,
    /// Whether `databases` is the default, because neither `--db` nor a URL names a database.
    has_default_databases: bool,
    skips_unsupported: bool,
    /// `None` in a dry run.
    loader: Option<Loader>,
    /// Number of keys that the destination databases already had, and that were not deleted.
    kept: u64,
    /// Number of keys that can be imported.
    taken: u64,
    /// Number of keys that the scans of the source servers have found.
    seen: u64,
    /// Number of found keys that the source's user may not read.
    denied: u64,
    /// Number of function libraries that were imported, or that would be in a dry run.
    libraries: usize,
    /// The search indexes, which are created after the keys.
    indexes: Vec<Definition>,
    left_out: LeftOut,
    /// What a dry run has found at a server besides keys.
    survey: Option<Survey>,
    copied_users: Option<users::Copied>,
}

impl Import<'_> {
    pub fn run(self) -> Result<(), Failure> {
        // Treat anything with a colon as a URL unless it is a file: an error about a file would show the password in a
        // mistyped URL.
        let url = self.source.to_str().filter(|text| text.contains(':') && !self.source.exists());
        let server = url.map(Target::parse).transpose()?;
        let to = Targets::parse(self.to.as_deref().unwrap_or(DEFAULT_NODE))?;
        let source_database = server.as_ref().and_then(|server| server.database);
        let target_database = Destination::from_url(&to)?;
        let databases = self.databases(source_database, target_database)?;
        let left_out = LeftOut::new(self.left_out.as_deref())?;
        let mut run = ImportState {
            begun: Instant::now(),
            to,
            databases,
            has_default_databases: self.db.is_empty()
                && source_database.is_none()
                && target_database.is_none(),
            skips_unsupported: self.skip_unsupported,
            loader: None,
            kept: 0,
            taken: 0,
            seen: 0,
            denied: 0,
            libraries: 0,
            indexes: Vec::new(),
            left_out,
            survey: None,
            copied_users: None,
        };
        if self.dry_run && self.to.is_some() {
            if let Err(failure) = self.connect(&mut run) {
                warn(format_args!("{failure}"));
            }
            run.loader = None;
        }
        if let Some(limits) = &self.cut_over {
            return self.cut_over(server, run.to, limits);
        }
        match server {
            None if self.copy_users => Err(needs_url("--copy-users")),
            _ if self.follow && !self.dry_run => self.follow_server(server, run),
            Some(server) => {
                let options = self.source_options(&server)?;
                self.import_server(&behind_sentinel(server, options, &self.sentinel)?, run)
            }
            None => self.import_file(&self.source, run),
        }
    }

    /// Returns the destination of each source database that is to be imported. `source_database` and `target_database`
    /// are the databases in the URLs of the source and of `--to`.
    fn databases(
        &self,
        source_database: Option<u16>,
        target_database: Option<Destination>,
    ) -> Result<BTreeMap<u64, Destination>, Failure> {
        let mut databases = BTreeMap::new();
        for (from, to) in &self.db {
            let to = Destination::either(*to, target_database)?.unwrap_or(Destination::STRONG);
            if databases.values().any(|taken| to == *taken) || databases.insert(*from, to).is_some()
            {
                let text = "--db names a database twice, and keys could overwrite each other; give \
                            each its own, as in --db 0,5=5, or import them one after the other";
                return Err(Failure::Refused(text.to_owned()));
            }
        }
        if databases.is_empty() {
            match (source_database, target_database) {
                (None, None) => databases.extend(same_numbers()),
                (from, to) => databases
                    .extend([(from.unwrap_or(0).into(), to.unwrap_or(Destination::STRONG))]),
            }
        }
        Ok(databases)
    }

    /// Connects to the destination cluster.
    fn connect<'r>(&self, run: &'r mut ImportState) -> Result<&'r mut Loader, Failure> {
        let options = (self.login)()?.for_targets(&run.to)?;
        run.connect(&options)
    }

    /// Refuses a source that lacks writes, for the reason `why`. With `--allow-stale` it only warns.
    fn refuse_if_stale(&self, why: &str) -> Result<(), String> {
        if !self.allow_stale {
            return Err(format!("{why}. To import it as it is, add --allow-stale"));
        }
        warn(format_args!("{why}"));
        Ok(())
    }

    fn import_file(&self, path: &Path, mut run: ImportState) -> Result<(), Failure> {
        let advice = format!(
            "import takes a file that Redis or Valkey saved, or a redis:// URL. For append-only files, {}",
            append_only::ADVICE
        );
        let input = InputFile::open(path, &rdb::MAGICS, "an RDB file", &advice)?;
        let (mut progress, mut total) = (Progress::new("checking"), 0);
        let checked = read_file(&input, None, |key, _, offset| {
            progress.bytes(offset, input.size);
            total += 1;
            if self.dry_run { run.take(key, None) } else { Ok(()) }
        });
        drop(progress);
        let checked = checked.map_err(|failure| failure.and("nothing was imported"))?;
        run.left_out.libraries = checked.libraries_too_large;
        if checked.is_aof_base || input.path.as_deref().is_some_and(append_only::is_base) {
            let why = format!(
                "{} is only the base of an append-only folder, and lacks all later writes; {}",
                input.name,
                append_only::ADVICE
            );
            self.refuse_if_stale(&why).map_err(Failure::Refused)?;
        } else if let Some(newer) = input.path.as_deref().and_then(append_only::newer_than) {
            run.left_out.warn(format!(
                "{} may lack writes: the append-only file {} is newer; for those, {}",
                input.name,
                escape_controls(newer.display()),
                append_only::ADVICE
            ));
        }
        if checked.is_importing_slots {
            let why = format!(
                "{} was saved while its server imported slots, and has only some of their keys; save it again \
                 after the migration",
                input.name
            );
            self.refuse_if_stale(&why).map_err(Failure::Refused)?;
        }
        if let Some(why) = checked.why_newer() {
            warn(format_args!("{} {why}, but all its types are known", input.name));
        }
        if total == 0 {
            warn(format_args!("{} has no keys", input.name));
        }
        if !checked.verified {
            warn(format_args!("{} has no checksum, so damage may go unnoticed", input.name));
        }
        if !self.dry_run {
            self.connect(&mut run)?.total = total;
            let mode = if self.replace_all { " replace-all" } else { "" };
            let job = format!("{} {:?}{mode}", checked.checksum(), run.databases);
            if let Some(loader) = &mut run.loader {
                loader.enable_resume(&self.resume, &input, &job)?;
            }
        }
        run.take_libraries(&Vec::from_iter(checked.libraries.iter()), self.skip_functions)?;
        run.take_indexes(checked.indexes);
        run.prepare(self.replace_all)?;
        let read = if self.dry_run {
            Ok(())
        } else {
            read_file(&input, Some(Parts::default()), |key, earlier, _| run.take(key, earlier))
                .map(drop)
        };
        run.finish(&input.name, read, self)
    }

    fn source_options(&self, source: &Target) -> Result<ConnectOptions, Failure> {
        (self.source_login)()?.for_target(source)
    }

    fn follow_server(&self, address: Option<Target>, mut run: ImportState) -> Result<(), Failure> {
        let address = address.ok_or_else(|| needs_url("--follow"))?;
        let options = (self.login)()?.for_targets(&run.to)?;
        run.connect(&options)?;
        run.loader = None;
        let mut databases = BTreeMap::new();
        for (from, to) in &run.databases {
            let Destination::Numbered(number) = *to else {
                return Err(Failure::Refused(format!(
                    "--follow writes only to strong databases, and database {} of {} is not one",
                    to.number(),
                    run.to
                )));
            };
            databases.insert(*from, number);
        }
        let selection = Selection {
            databases,
            is_explicit: !run.has_default_databases,
            skips_functions: self.skip_functions,
            skips_unsupported: self.skip_unsupported,
        };
        let source_options = self.source_options(&address)?.with_timeout(None);
        let source = Source::open(&address, source_options, &self.sentinel, self.one_node)?;
        let mode = Mode {
            replaces_all: self.replace_all,
            copies_users: self.copy_users,
            is_strict: self.strict,
            is_standby: false,
        };
        Follow { address, source, to: run.to, options, selection, mode, is_json: self.json }.run()
    }

    fn cut_over(
        &self,
        address: Option<Target>,
        to: Targets,
        limits: &CutOverOptions,
    ) -> Result<(), Failure> {
        let address = address.ok_or_else(|| needs_url("--cut-over"))?;
        if self.one_node {
            let text = "--cut-over stops a whole Redis Cluster; leave out --one-node";
            return Err(Failure::refused(text));
        }
        let source = Source::open(&address, self.source_options(&address)?, &self.sentinel, false)?;
        let options = (self.login)()?.for_targets(&to)?;
        cut_over::run((&address, source), (to, options), limits, self.json, self.strict)
    }

    /// Copies the users of the `primaries` if `--copy-users` is given, and prints what became of each.
    fn copy_users(
        &self,
        primaries: &[Target],
        source_options: &ConnectOptions,
        to: &Targets,
        options: &ConnectOptions,
    ) -> Result<Option<users::Copied>, Failure> {
        if !self.copy_users {
            return Ok(None);
        }
        let copied = users::copy(
            primaries,
            source_options,
            &mut Remote::connect_any(to, options, BUSY_TIMEOUT)?,
        )?;
        if !self.json {
            copied.iter().for_each(|(what, outcome)| print(format_args!("{outcome:<12}{what}\n")));
        }
        Ok(Some(copied))
    }

    fn import_server(&self, source: &Target, mut run: ImportState) -> Result<(), Failure> {
        if self.resume.resume || self.resume.resume_file.is_some() {
            let text =
                "only an import from a file can be resumed; an import from a server starts over";
            return Err(Failure::Refused(text.to_owned()));
        }
        let options = self.source_options(source)?;
        let mut first = Server::connect(source, &options)?;
        let state = first.state()?;
        let cluster = if state.is_in_cluster() {
            self.cluster(source, &mut first, &options, &mut run.left_out)?
        } else {
            None
        };
        let (targets, states) = match &cluster {
            Some(Cluster { primaries, .. }) => {
                let state = |primary| Server::connect(primary, &options)?.state();
                (&primaries[..], primaries.iter().map(state).collect::<Result<_, _>>()?)
            }
            None => (slice::from_ref(source), vec![state]),
        };
        let mut libraries = SourceLibraries::default();
        for (target, state) in targets.iter().zip(&states) {
            self.refuse_stale_server(target, state.why_stale())?;
            state.warnings().for_each(|text| run.left_out.warn(format!("{target} {text}")));
            let mut primary =
                cluster.is_some().then(|| Server::connect(target, &options)).transpose()?;
            let server = primary.as_mut().unwrap_or(&mut first);
            libraries.add(target, server, state)?;
            run.take_indexes(server.indexes()?);
        }
        run.left_out.libraries = libraries.denied;
        if !self.skip_functions {
            libraries.warnings.into_iter().for_each(|text| run.left_out.warn(text));
        }
        if self.dry_run {
            run.survey = Some(Survey::of(targets, &options)?);
        } else {
            let to = (self.login)()?.for_targets(&run.to)?;
            run.connect(&to)?;
            run.copied_users = self.copy_users(targets, &options, &run.to, &to)?;
        }
        let total = run.plan(&mut first, &states)?;
        if self.replace_all && states.iter().any(SourceState::is_quorate) {
            run.refuse_same_cluster(&mut first)?;
        }
        let codes = Vec::from_iter(libraries.readable.values().map(Vec::as_slice));
        run.take_libraries(&codes, self.skip_functions)?;
        run.prepare(self.replace_all)?;
        run.raise_versions(&states)?;
        // Connect to each primary only when its turn comes, because the server may close an idle connection.
        let mut only = cluster.is_none().then_some(first);
        let read = targets.iter().zip(&states).try_for_each(|(target, before)| {
            let mut server = only.take().map_or_else(|| Server::connect(target, &options), Ok)?;
            let seen = run.scan(&mut server, total)?;
            self.refuse_stale_server(target, server.state()?.why_incomplete(before, seen))
        });
        let read = read.and_then(|()| {
            if run.seen > 0 && run.seen == run.denied {
                return Err(Failure::Remote(format!(
                    "the user of {source} may read none of its keys"
                )));
            }
            let Some(cluster) = &cluster else { return Ok(()) };
            self.refuse_stale_server(source, cluster.why_incomplete(&options)?)
        });
        let names = Vec::from_iter(targets.iter().map(Target::to_string));
        run.finish(&names.join(","), read, self)
    }

    /// Returns the Redis Cluster that a server belongs to. `None` with `--one-node`, or if the user may not list its
    /// nodes.
    fn cluster(
        &self,
        source: &Target,
        server: &mut Server,
        options: &ConnectOptions,
        left_out: &mut LeftOut,
    ) -> Result<Option<Cluster>, Failure> {
        if self.one_node {
            return Ok(None);
        }
        let cluster = Cluster::find(source, server, options)?;
        match &cluster {
            Some(cluster) => self.refuse_stale_server(source, cluster.why_unstable())?,
            None => left_out.on_missing(format!(
                "{source} has only a part of a Redis Cluster, and does not name the other nodes; import each \
                 primary with --one-node, or give the user +cluster|slots +cluster|nodes"
            )),
        }
        Ok(cluster)
    }

    fn refuse_stale_server(
        &self,
        server: &Target,
        why_stale: Option<String>,
    ) -> Result<(), Failure> {
        why_stale.map_or(Ok(()), |why| {
            self.refuse_if_stale(&format!("{server} {why}")).map_err(Failure::Remote)
        })
    }
}

impl ImportState {
    fn connect(&mut self, options: &ConnectOptions) -> Result<&mut Loader, Failure> {
        let mut loader = Loader::connect(&self.to, options, 0)?;
        if !self.has_default_databases {
            loader.check_open(self.databases.values().copied())?;
        } else if loader.has_closed_numbers()? {
            self.databases.retain(|_, to| !to.may_be_closed());
        }
        Ok(self.loader.insert(loader))
    }

    /// Records the source databases that are not imported as left out. Returns the approximate number of keys in those
    /// that are imported.
    fn plan(&mut self, server: &mut Server, states: &[SourceState]) -> Result<u64, Failure> {
        let mut denied = Vec::new();
        if self.has_default_databases {
            for db in Vec::from_iter(self.databases.keys().copied()) {
                if states.iter().any(|state| state.is_closed(db)) {
                    self.databases.remove(&db);
                } else if server.select(db)? != Selected::Yes {
                    denied.push(db);
                    self.databases.remove(&db);
                }
            }
            if states.iter().any(|state| state.info.is_none() && !state.is_in_cluster()) {
                self.probe_other_databases(server)?;
            }
        }
        let mut total = 0_u64;
        for (db, count) in states.iter().flat_map(SourceState::databases) {
            if self.databases.contains_key(&db) {
                total = total.saturating_add(count);
                continue;
            }
            if self.has_default_databases {
                self.left_out.on_wanted(count);
            }
            if denied.contains(&db) {
                self.left_out.add_unnamed(&format!("no permission for database {db}"), count);
            } else {
                self.left_out.add_unnamed(&self.not_selected(db), count);
            }
        }
        if let Some(loader) = &mut self.loader {
            loader.total = total;
        }
        Ok(total)
    }

    /// Counts the keys in the databases that are not imported, at a server that refuses INFO.
    fn probe_other_databases(&mut self, server: &mut Server) -> Result<(), Failure> {
        for db in (0..PROBED_DATABASES_MAX).filter(|db| !self.databases.contains_key(db)) {
            let count = match server.select(db)? {
                Selected::Missing => return Ok(()),
                Selected::Denied => None,
                Selected::Yes => server.count_keys()?,
            };
            let Some(count) = count else { break };
            if count > 0 {
                self.left_out.on_wanted(count);
                self.left_out.add_unnamed(&self.not_selected(db), count);
            }
        }
        self.left_out.on_missing(UNKNOWN_DATABASES.to_owned());
        Ok(())
    }

    /// Returns the reason for leaving out a database that has no destination.
    fn not_selected(&self, db: u64) -> String {
        let is_closed = self.has_default_databases
            && Destination::of_number(db).is_some_and(Destination::may_be_closed);
        format!(
            "database {db} {}",
            if is_closed { "is closed in the cluster" } else { "not in --db" }
        )
    }

    /// Raises the cluster's versions above those of a quorate source, so that no fencing token falls.
    fn raise_versions(&mut self, states: &[SourceState]) -> Result<(), Failure> {
        let highest = states.iter().filter_map(SourceState::highest_version).max();
        if let Some((loader, highest)) = self.loader.as_mut().zip(highest)
            && let Some(why) = loader.raise_versions(highest)?
        {
            self.left_out.warn(format!(
                "fencing tokens may fall, because the cluster has not raised its versions above the source's: {why}"
            ));
        }
        Ok(())
    }

    /// Loads function libraries, or counts them as left out if `skip` is set. This precedes all other changes, so that
    /// a cluster that refuses them stays as it was.
    fn take_libraries(&mut self, codes: &[&[u8]], skip: bool) -> Result<(), Failure> {
        if skip {
            self.left_out.libraries += codes.len() as u64;
            return Ok(());
        }
        self.libraries = codes.len();
        self.loader.as_mut().map_or(Ok(()), |loader| loader.load_libraries(codes))
    }

    /// Adds the search indexes of a file or of one primary, if their database is imported.
    fn take_indexes(&mut self, found: SearchIndexes) {
        let Some(to) = self.databases.get(&0) else { return };
        found.left_out().for_each(|text| self.left_out.warn(text));
        if (found.has_unread || !found.unsupported.is_empty()) && !self.skips_unsupported {
            let text = "not all search indexes can be copied; --skip-unsupported accepts that";
            self.left_out.on_missing(text.to_owned());
        }
        if *to != Destination::STRONG && !found.definitions.is_empty() {
            return self.left_out.warn(OTHER_DATABASE.to_owned());
        }
        for index in found.definitions {
            match self.indexes.iter().find(|first| first.name() == index.name()) {
                None => self.indexes.push(index),
                Some(first) if *first == index => {}
                Some(_) => self.left_out.warn(format!(
                    "the primaries differ in the search index \"{}\"; the first one's is imported",
                    index.name().escape_ascii()
                )),
            }
        }
    }

    /// Does what precedes the first key. Unless the run is resumed, it flushes the destination databases if
    /// `replace_all` is set, and otherwise warns if they have keys.
    fn prepare(&mut self, replace_all: bool) -> Result<(), Failure> {
        let Some(loader) = &mut self.loader else { return Ok(()) };
        loader.watch_evictions()?;
        if loader.is_resumed() {
            return Ok(());
        }
        let mut databases = self.databases.values().copied();
        if replace_all {
            return databases.try_for_each(|db| loader.run_in(db, &["FLUSHDB"]));
        }
        let consequence = "Keys that the source lacks stay, also those that it has deleted since an earlier import; \
                           to delete all keys of these databases first, import with --replace-all";
        self.kept = loader.warn_if_not_empty(databases, consequence)?;
        Ok(())
    }

    /// Fails if `--replace-all` would flush a database that the import is about to read. Two addresses may lead to the
    /// same cluster, so this writes a key to the destination and looks for it at the source.
    fn refuse_same_cluster(&mut self, source: &mut Server) -> Result<(), Failure> {
        let is_read = |db: &Destination| {
            let from =
                self.databases.keys().find(|from| Destination::of_number(**from) == Some(*db));
            from.map(|from| (*from, *db))
        };
        let shared = self.databases.values().find_map(is_read);
        let Some((loader, (number, db))) = self.loader.as_mut().zip(shared) else { return Ok(()) };
        let key = format!("quorate-import:{:016x}", RandomState::new().hash_one(number));
        loader.run_in(db, &["SET", &key, "", "EX", "60"])?;
        let is_same = source.has(number, &key)?;
        loader.run_in(db, &["DEL", &key])?;
        if is_same {
            return Err(Failure::Refused(format!(
                "the source is the cluster of --to, so --replace-all would delete database {number} before it is read"
            )));
        }
        Ok(())
    }

    /// Imports the keys of one server, and returns how many it found. `total` is the approximate number on all servers,
    /// for the progress display.
    fn scan(&mut self, server: &mut Server, total: u64) -> Result<u64, Failure> {
        let (mut progress, before) = (Progress::new("reading"), self.seen);
        for db in self.databases.clone().into_keys() {
            server.scan(db, &mut |found| {
                self.seen += 1;
                if self.loader.is_none() {
                    progress.show(self.seen, total, || keys(self.seen));
                }
                match found {
                    ScanResult::Denied(name) => self.deny(db, name),
                    ScanResult::Key(key) => self.take(key, None),
                    ScanResult::Other(name, kind) => {
                        self.on_unsupported(&format!("type {}", kind.escape_debug()), db, name)
                    }
                }
            })?;
        }
        Ok(self.seen - before)
    }

    /// `earlier` has the first elements of the key's value, if it was read in parts.
    fn take(&mut self, key: Key<'_>, earlier: Option<&Parts>) -> Result<(), Failure> {
        let of_key = key.expires_at_ms;
        let ends_at_ms = key.content.as_ref().map_or(of_key, |value| value.ends_at_ms(of_key));
        let is_expired = ends_at_ms.is_some_and(|end| end <= now_ms());
        let content = key.content.as_ref().map_err(|why| *why).and_then(check_module_value);
        let reason = match (self.databases.get(&key.db), content) {
            (None, _) if self.has_default_databases && !is_expired => {
                return self.leave_out(&self.not_selected(key.db), key.db, key.name);
            }
            (None, _) => return self.pass_over(&self.not_selected(key.db), key.db, key.name),
            _ if is_expired => return self.pass_over("expired", key.db, key.name),
            (_, Err(Unfit::Empty)) => return self.pass_over("empty", key.db, key.name),
            (_, Err(Unfit::TooLarge)) => "too large".to_owned(),
            (_, Err(Unfit::Type(name))) => format!("type {name}"),
            (Some(db), Ok(value)) => match (value, db.is_strong()) {
                (Value::String(string), false) if string.len() > VALUE_SIZE_MAX => {
                    "too large".to_owned()
                }
                (Value::String(string), _) => {
                    return self.write(*db, &key, Content::String(string));
                }
                (_, false) => {
                    format!("type {} for database {}", value.type_name(), db.number())
                }
                (_, true) => {
                    return self.write(
                        *db,
                        &key,
                        Content::Collection(Parted { earlier, last: value }),
                    );
                }
            },
        };
        self.on_unsupported(&reason, key.db, key.name)
    }

    fn write(
        &mut self,
        db: Destination,
        key: &Key<'_>,
        content: Content<'_>,
    ) -> Result<(), Failure> {
        self.taken += 1;
        self.loader
            .as_mut()
            .map_or(Ok(()), |loader| loader.set(db, key.name, content, key.expires_at_ms))
    }

    /// Leaves out a key that its destination can't store.
    fn on_unsupported(&mut self, reason: &str, db: u64, name: &[u8]) -> Result<(), Failure> {
        self.left_out.on_wanted((!self.skips_unsupported).into());
        self.pass_over(reason, db, name)
    }

    /// Leaves out a key that the user has asked for.
    fn leave_out(&mut self, reason: &str, db: u64, name: &[u8]) -> Result<(), Failure> {
        self.left_out.on_wanted(1);
        self.pass_over(reason, db, name)
    }

    /// Lists a key as left out. By itself, that does not make the import fail.
    fn pass_over(&mut self, reason: &str, db: u64, name: &[u8]) -> Result<(), Failure> {
        if let Some(loader) = &mut self.loader {
            loader.advance();
        }
        self.left_out.add(reason, db, name)
    }

    fn deny(&mut self, db: u64, name: &[u8]) -> Result<(), Failure> {
        self.denied += 1;
        self.leave_out("no permission", db, name)
    }

    fn finish(
        mut self,
        source: &str,
        read: Result<(), Failure>,
        import: &Import<'_>,
    ) -> Result<(), Failure> {
        let (outcome, written, before, refused) = match &mut self.loader {
            Some(loader) => {
                let outcome = loader
                    .finish(read)
                    .and_then(|()| loader.create_indexes(&self.indexes).map(drop));
                if outcome.is_err() {
                    self.indexes.clear();
                }
                (outcome, loader.pipeline.written, loader.written_before, loader.pipeline.refused)
            }
            None => (read, 0, 0, 0),
        };
        let outcome = outcome.and_then(|()| self.left_out.publish());
        let outcome =
            outcome.and_then(|()| strict::require(self.left_out.missing(!import.skip_functions)));
        let mut skipped = self.left_out.warnings.clone();
        skipped.extend(users::skipped(self.copied_users.as_deref().unwrap_or_default()));
        let outcome = outcome.and_then(|()| strict::check(import.strict, skipped));
        let evicted = self.loader.as_ref().map_or(0, |loader| loader.evicted);
        let (to, took) = (self.loader.map(|_| self.to.to_string()), self.begun.elapsed());
        if import.json {
            let report = json!({
                "source": source, "to": to, "complete": outcome.is_ok(), "importable": self.taken,
                "written": written, "written_before": before, "refused": refused, "existing": self.kept,
                "left_out": self.left_out.json(), "function_libraries": self.left_out.libraries,
                "libraries": self.libraries, "evicted": evicted, "seconds": took.as_secs_f64(),
                "indexes": self.indexes.len(), "check": self.survey.as_ref().map(Survey::json),
                "copied_users": self.copied_users.map(BTreeMap::from_iter),
            });
            print(format_args!("{report}\n"));
            return outcome;
        }
        let present = written.saturating_sub(evicted);
        let result = match to {
            Some(to) => format!("imported    {} into {to} in {}", keys(present), duration(took)),
            None => format!("importable  {}; nothing was written", keys(self.taken)),
        };
        print(format_args!("source      {source}\n{result}\n"));
        if evicted > 0 {
            print(format_args!("evicted     {}\n", keys(evicted)));
        }
        if self.libraries > 0 {
            print(format_args!("libraries   {}\n", self.libraries));
        }
        if !self.indexes.is_empty() {
            print(format_args!("indexes     {}\n", self.indexes.len()));
        }
        if before > 0 {
            print(format_args!("resumed     after {}\n", keys(before)));
        }
        print(format_args!("{}", self.left_out));
        if let Some(survey) = &self.survey {
            print(format_args!("{survey}"));
        }
        outcome
    }
}

/// Drops the parts of large collections, when a file is only checked.
struct DropParts;

impl PartSink for DropParts {
    fn part_size(&self) -> u64 {
        PART_SIZE
    }

    fn take(&mut self, _: Value) -> bool {
        true
    }
}

/// Reads an RDB file, and calls `visit` with each key, its earlier `parts` if those are kept, and its offset in the
/// file. Returns the reader, which then knows what the file contains besides keys.
fn read_file(
    input: &InputFile,
    mut parts: Option<Parts>,
    mut visit: impl FnMut(Key<'_>, Option<&Parts>, u64) -> Result<(), Failure>,
) -> Result<rdb::Reader<BufReader<&File>>, Failure> {
    let failed = |error| input.failure(&error);
    let bytes = BufReader::with_capacity(READ_SIZE, input.rewound()?);
    let mut reader = rdb::Reader::new(bytes).map_err(failed)?;
    loop {
        let offset = reader.offset();
        let sink: &mut dyn PartSink = match &mut parts {
            Some(parts) => parts,
            None => &mut DropParts,
        };
        match reader.next_key_in_parts(Some(sink)).map_err(failed)? {
            Some(key) => visit(key, parts.as_ref().and_then(Parts::if_any), offset)?,
            None => return Ok(reader),
        }
        parts.iter_mut().for_each(Parts::clear);
    }
}

/// Pairs each Redis database from 0 to 15 with the destination of the same number.
fn same_numbers() -> impl Iterator<Item = (u64, Destination)> {
    StrongDb::all().map(|db| (db.number().into(), Destination::Numbered(db.number())))
}

fn needs_url(flag: &str) -> Failure {
    Failure::Refused(format!("{flag} needs a redis:// URL, not a file"))
}
