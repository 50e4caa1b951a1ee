//! An index: its contents, the documents that it excludes, and the times at which documents must be looked at again.
//!
//! The caller updates each key that the definition covers whenever it changes. An update may take several slices, and
//! meanwhile the index answers only FT.INFO.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use base::proto::Args;

use crate::{
    contents::{
        Contents, Structure,
        extract::{self, Failure, Header, Stop},
        insertion::{Insertion, Slice},
        removal::Removal,
    },
    definition::Definition,
    document::{Document, Keyspace},
    error::{Result, ResultLimit, fault, in_time},
    info::{self, Failures, Info},
    matching::Context,
    part::{Content, Part},
    query::{parser, tree::Options},
    request::{Aggregation, Search},
    rows, select,
    tables::dictionary::Dictionary,
    value::Value,
    words::Words,
    work::Work,
};

/// The bytes of an element of [`Index::by_time`], in a B-tree that is two thirds full.
const TIME_ENTRY_SIZE: usize = 24;
/// The most bytes that the tree of a query takes for each byte of its text.
const MEMORY_PER_QUERY_BYTE: usize = 64;
/// The steps of an update, besides those for the fields of its document.
const UPDATE_STEPS: usize = 128;
/// Removing a document from the list of a term encodes a block of that list again.
const REMOVAL_STEPS_PER_POSTING: usize = 256;
/// The bytes that a path or a FILTER may use even if the index has no room to grow.
const SCRATCH_MIN: u64 = 4 << 20;

/// The state to which a key must be brought.
#[derive(Clone, Copy, Debug)]
pub struct Update<'a> {
    pub key: &'a [u8],
    /// `None` if the key has no document any more.
    pub document: Option<Document<'a>>,
    /// When the document changes by itself, because it or one of its fields expires.
    pub due_ms: Option<u64>,
}

/// How a slice of an update has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Done,
    OutOfMemory,
    Paused,
}

#[derive(Clone, Debug)]
pub struct Index {
    definition: Rc<Definition>,
    contents: Contents,
    /// The keys of malformed documents, each with its malformed field unless the FILTER has failed.
    failures: Dictionary<(Failure, Option<usize>)>,
    /// The keys that have a due time.
    due_ms: Dictionary<u64>,
    /// The same times in order, with their ids in `due_ms`.
    by_time: BTreeSet<(u64, u32)>,
    /// The document that is partly added. There is no `removal` meanwhile.
    insertion: Option<Insertion>,
    removal: Option<Removal>,
    /// Whether the update ends with that removal, because its document has turned out to be malformed.
    is_excluding: bool,
    memory: u64,
    has_failed: bool,
    seed: u64,
}

impl Index {
    /// Returns an empty index. The seed is for hashes, and affects no result.
    pub fn new(definition: Definition, seed: u64) -> Self {
        Self {
            contents: Contents::new(&definition, seed),
            definition: Rc::new(definition),
            failures: Dictionary::new(seed),
            due_ms: Dictionary::new(seed),
            by_time: BTreeSet::new(),
            insertion: None,
            removal: None,
            is_excluding: false,
            memory: 0,
            has_failed: false,
            seed,
        }
    }

    /// Returns an empty index whose FT.INFO says that it has failed for lack of memory.
    pub fn failed(definition: Definition) -> Self {
        Self { has_failed: true, ..Self::new(definition, 0) }
    }

    pub const fn shared_definition(&self) -> &Rc<Definition> {
        &self.definition
    }

    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    /// Runs a slice of an update, in which [`Index::memory`] may grow to about `memory_max`. Unless it is done, the
    /// next call must be with the same update, or follow [`Index::abandon`].
    pub fn update(&mut self, update: Update<'_>, work: &mut Work, memory_max: u64) -> Progress {
        let before = self.memory;
        work.spend(UPDATE_STEPS + self.contents.fields.len());
        work.set_scratch_max(memory_max.saturating_sub(before).max(SCRATCH_MIN) as usize);
        let progress = match self.run_update(update, work, memory_max) {
            Ok(()) => Progress::Done,
            Err(Stop::Malformed(failure)) => {
                let field = self.insertion.as_ref().map(Insertion::field);
                self.abandon();
                let id = self.failures.insert(update.key);
                *self.failures.value_mut(id) = (failure, field);
                self.is_excluding = self.run_removal(work).is_err();
                if self.is_excluding { Progress::Paused } else { Progress::Done }
            }
            Err(Stop::OutOfMemory) => Progress::OutOfMemory,
            Err(Stop::Paused) => Progress::Paused,
        };
        self.count_memory();
        if self.memory > before.max(memory_max) { Progress::OutOfMemory } else { progress }
    }

    /// Gives up the update in progress. Its key must be updated again before the index is used.
    pub fn abandon(&mut self) {
        self.is_excluding = false;
        if let Some(insertion) = self.insertion.take() {
            let doc = insertion.end(&mut self.contents);
            self.removal = Some(Removal::begin(&mut self.contents, doc));
        }
    }

    /// Returns a key whose due time has come, also that of an excluded document. The caller updates it.
    pub fn first_due(&self, now_ms: u64) -> Option<&[u8]> {
        let (_, id) = self.by_time.first().filter(|(due_ms, _)| *due_ms <= now_ms)?;
        Some(self.due_ms.name(*id))
    }

    /// Returns the keys of the documents that are not excluded. Their order depends on the history.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.contents.docs.ids().map(|doc| self.contents.docs.name(doc))
    }

    /// Returns the number of [keys](Index::keys).
    pub const fn document_count(&self) -> usize {
        self.contents.docs.len()
    }

    /// Returns about the steps that it takes to remove an average document.
    pub fn removal_steps(&self) -> usize {
        REMOVAL_STEPS_PER_POSTING * self.contents.postings() / self.document_count().max(1)
    }

    /// Whether a key has a document that is not excluded.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.contents.docs.find(key).is_some()
    }

    /// Returns an estimate of the bytes in use. It is 0 without documents.
    pub const fn memory(&self) -> u64 {
        self.memory
    }

    /// Returns the bytes that are allocated but not in use. Only a new index gets rid of them.
    pub fn spare(&self) -> u64 {
        (self.contents.spare() + self.failures.spare() + self.due_ms.spare()) as u64
    }

    /// Frees the memory of some hundred documents, which makes the index unusable. Returns false once the rest is quick
    /// to drop.
    pub fn free_some(&mut self) -> bool {
        let Self { contents, failures, due_ms, .. } = self;
        [contents.free_some(), failures.free_some(), due_ms.free_some()].contains(&true)
    }

    /// Runs a whole FT.SEARCH, FT.AGGREGATE, FT.TAGVALS or FT.INFO request. FT.INFO reports `progress`.
    pub fn run(&self, args: Args<'_>, keyspace: &dyn Keyspace, progress: f64) -> Result<Part> {
        Ok(Part(match Words(args).peek(0).as_str() {
            "FT.AGGREGATE" => {
                let request = Aggregation::parse(args, keyspace.meter())?;
                let collect =
                    || rows::collect(&self.context(&request.options, keyspace)?, &request);
                Content::Matches(in_time(keyspace.meter(), request.options.timeout, collect)?)
            }
            "FT.INFO" => Content::Info(Box::new(self.info(keyspace, progress))),
            "FT.SEARCH" => {
                let request = Search::parse(args)?;
                let select =
                    || select::select(&self.context(&request.options, keyspace)?, &request);
                Content::Matches(in_time(keyspace.meter(), request.options.timeout, select)?)
            }
            "FT.TAGVALS" => {
                Content::Tags(self.tags(Words(args.from(2)).word("FT.TAGVALS")?, keyspace)?)
            }
            other => return Err(fault!("{other} does not read an index")),
        }))
    }

    fn run_update(
        &mut self,
        Update { key, document, due_ms }: Update<'_>,
        work: &mut Work,
        memory_max: u64,
    ) -> std::result::Result<(), Stop> {
        if self.insertion.is_none() {
            self.run_removal(work)?;
            if std::mem::take(&mut self.is_excluding) {
                return Ok(());
            }
            self.set_due(key, document.and(due_ms));
            let header = document.map_or(Ok(None), |document| {
                extract::header(&self.definition, key, document, self.seed, work)
            });
            let doc = self.contents.docs.find(key);
            if let (Some(doc), Ok(Some(Header { digest: Some(digest), .. }))) = (doc, header)
                && self.contents.docs.value(doc).digest == Some(digest)
            {
                return Ok(());
            }
            if let Some(id) = self.failures.find(key) {
                self.failures.remove(id);
            }
            self.removal = doc.map(|doc| Removal::begin(&mut self.contents, doc));
            self.run_removal(work)?;
            self.insertion = header?.map(|it| Insertion::begin(&mut self.contents, key, it));
        }
        let memory_max = (memory_max as usize).saturating_sub(self.memory_of_keys());
        let Self { definition, contents, insertion, .. } = self;
        if let Some((insertion, document)) = insertion.as_mut().zip(document) {
            insertion.run(
                document,
                &mut Slice { definition, contents, work, memory_max, unchecked: 0 },
            )?;
        }
        if let Some(insertion) = insertion.take() {
            insertion.end(contents);
        }
        Ok(())
    }

    /// Continues the removal, if there is one.
    fn run_removal(&mut self, work: &mut Work) -> std::result::Result<(), Stop> {
        if self.removal.as_mut().is_some_and(|removal| !removal.run(&mut self.contents, work)) {
            return Err(Stop::Paused);
        }
        self.removal = None;
        Ok(())
    }

    fn set_due(&mut self, key: &[u8], due_ms: Option<u64>) {
        if let Some(id) = self.due_ms.find(key) {
            self.by_time.remove(&(self.due_ms.remove(id), id));
        }
        if let Some(due_ms) = due_ms {
            let id = self.due_ms.insert(key);
            *self.due_ms.value_mut(id) = due_ms;
            self.by_time.insert((due_ms, id));
        }
    }

    fn count_memory(&mut self) {
        let unfinished = self.insertion.as_ref().map_or(0, Insertion::memory);
        self.memory = (self.contents.memory() + unfinished + self.memory_of_keys()) as u64;
    }

    /// Returns the bytes for the excluded documents and the due times.
    fn memory_of_keys(&self) -> usize {
        self.failures.memory() + self.due_ms.memory() + self.by_time.len() * TIME_ENTRY_SIZE
    }

    fn context<'a>(
        &'a self,
        options: &'a Options<'a>,
        keyspace: &'a dyn Keyspace,
    ) -> Result<Context<'a>> {
        let Self { definition, contents, .. } = self;
        keyspace.meter().allocate_each(options.text.len(), MEMORY_PER_QUERY_BYTE)?;
        let query = parser::parse(definition, options)?;
        Ok(Context { definition, contents, keyspace, meter: keyspace.meter(), options, query })
    }

    fn info(&self, keyspace: &dyn Keyspace, progress: f64) -> Info {
        let is_restricted = keyspace.is_restricted();
        let docs = if is_restricted {
            let keys = self.keys().inspect(|_| keyspace.meter().count(1));
            keys.filter(|key| keyspace.is_visible(key)).count()
        } else {
            self.contents.docs.len()
        };
        let (mut all, mut by_field) = (Failures::default(), BTreeMap::<_, Failures>::new());
        for id in self.failures.ids() {
            keyspace.meter().count(1);
            let (key, (reason, field)) = (self.failures.name(id), *self.failures.value(id));
            if !is_restricted || keyspace.is_visible(key) {
                all.add(1, key, reason.as_bytes());
                if let Some(field) = field {
                    by_field.entry(field).or_default().add(1, key, reason.as_bytes());
                }
            }
        }
        Info {
            definition: self.definition().clone(),
            progress,
            counts: info::counts(&self.contents, docs, all.count as usize),
            failure: all
                .first
                .or_else(|| self.has_failed.then(|| (Vec::new(), info::FAILED.into()))),
            by_field,
        }
    }

    fn tags(&self, name: &[u8], keyspace: &dyn Keyspace) -> Result<Vec<Value>> {
        let (at, _) = self.definition.field(name).ok_or_else(|| fault!("No such field"))?;
        let Structure::Tags(tags) = &self.contents.fields[at].structure else {
            return Err(fault!("Not a tag field"));
        };
        let is_visible = |doc| keyspace.is_visible(self.contents.docs.name(doc));
        let limit = ResultLimit { size_max: keyspace.size_max(), meter: keyspace.meter() };
        let (mut values, mut size) = (Vec::new(), 0);
        for id in tags.starting_with(b"") {
            let postings = tags.dictionary.value(id);
            limit.meter.spend(postings.len())?;
            if !keyspace.is_restricted() || postings.docs().any(is_visible) {
                let tag = Value::Text(tags.dictionary.name(id).to_vec());
                size += tag.size();
                limit.check(size)?;
                values.push(tag);
            }
        }
        Ok(values)
    }
}
