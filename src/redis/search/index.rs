//! An index: its contents, the documents that it excludes, and the times at which documents must be looked at again.
//!
//! The caller puts each document that the definition covers whenever it changes, and removes it when it goes.

use std::collections::BTreeSet;

use base::proto::Args;

use crate::{
    contents::{
        Contents, Structure,
        extract::{Failure, extract},
    },
    definition::Definition,
    document::{Document, Keyspace},
    error::{Result, ResultLimit, fault},
    info::{self, Info},
    matching::Context,
    part::{Content, Part},
    query::{parser, tree::Options},
    request::{Aggregation, Search},
    rows, select,
    tables::dictionary::Dictionary,
    value::Value,
    words::Words,
};

/// The bytes of an element of [`Index::by_time`], in a B-tree that is two thirds full.
const TIME_ENTRY_SIZE: usize = 24;
/// The most bytes that the tree of a query takes for each byte of its text.
const MEMORY_PER_QUERY_BYTE: usize = 64;

#[derive(Clone, Debug)]
pub struct Index {
    definition: Definition,
    contents: Contents,
    /// The keys of malformed documents.
    failures: Dictionary<Failure>,
    /// The keys that have a due time.
    due_ms: Dictionary<u64>,
    /// The same times in order, with their ids in `due_ms`.
    by_time: BTreeSet<(u64, u32)>,
    memory: u64,
}

impl Index {
    /// Returns an empty index. The seed is for hash tables, and affects no result.
    pub fn new(definition: Definition, seed: u64) -> Self {
        Self {
            contents: Contents::new(&definition, seed),
            definition,
            failures: Dictionary::new(seed),
            due_ms: Dictionary::new(seed),
            by_time: BTreeSet::new(),
            memory: 0,
        }
    }

    pub const fn definition(&self) -> &Definition {
        &self.definition
    }

    /// Adds or replaces a document. `due_ms` is when it changes by itself, because it or one of its fields expires.
    pub fn put(&mut self, key: &[u8], document: Document<'_>, due_ms: Option<u64>) {
        self.forget(key);
        match extract(&self.definition, key, document) {
            Ok(Some(extract)) => self.contents.insert(&self.definition, key, &extract),
            Ok(None) => {}
            Err(failure) => {
                let id = self.failures.insert(key);
                *self.failures.value_mut(id) = failure;
            }
        }
        if let Some(due_ms) = due_ms {
            let id = self.due_ms.insert(key);
            *self.due_ms.value_mut(id) = due_ms;
            self.by_time.insert((due_ms, id));
        }
        self.count_memory();
    }

    pub fn remove(&mut self, key: &[u8]) {
        self.forget(key);
        self.count_memory();
    }

    /// Returns the keys whose due time has come, also those of excluded documents. The caller puts or removes them.
    pub fn due(&self, now_ms: u64) -> Vec<Box<[u8]>> {
        let due = self.by_time.iter().take_while(|(due_ms, _)| *due_ms <= now_ms);
        due.map(|(_, id)| self.due_ms.name(*id).into()).collect()
    }

    /// Returns the keys of the documents that are not excluded. Their order depends on the history.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.contents.docs.ids().map(|doc| self.contents.docs.name(doc))
    }

    /// Returns an estimate of the bytes in use. It is 0 without documents.
    pub const fn memory(&self) -> u64 {
        self.memory
    }

    /// Runs a whole FT.SEARCH, FT.AGGREGATE, FT.TAGVALS or FT.INFO request. FT.INFO reports `progress`.
    pub fn run(&self, args: Args<'_>, keyspace: &dyn Keyspace, progress: f64) -> Result<Part> {
        Ok(Part(match Words(args).peek(0).as_str() {
            "FT.AGGREGATE" => {
                let request = Aggregation::parse(args, keyspace.meter())?;
                Content::Matches(rows::collect(
                    &self.context(&request.options, keyspace)?,
                    &request,
                )?)
            }
            "FT.INFO" => Content::Info(Box::new(self.info(keyspace, progress))),
            "FT.SEARCH" => {
                let request = Search::parse(args)?;
                Content::Matches(select::select(
                    &self.context(&request.options, keyspace)?,
                    &request,
                )?)
            }
            "FT.TAGVALS" => {
                Content::Tags(self.tags(Words(args.from(2)).word("FT.TAGVALS")?, keyspace)?)
            }
            other => return Err(fault!("{other} does not read an index")),
        }))
    }

    fn forget(&mut self, key: &[u8]) {
        self.contents.remove(key);
        if let Some(id) = self.failures.find(key) {
            self.failures.remove(id);
        }
        if let Some(id) = self.due_ms.find(key) {
            self.by_time.remove(&(self.due_ms.remove(id), id));
        }
    }

    fn count_memory(&mut self) {
        let times = self.due_ms.memory() + self.by_time.len() * TIME_ENTRY_SIZE;
        self.memory = (self.contents.memory() + self.failures.memory() + times) as u64;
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
            self.keys().filter(|key| keyspace.is_visible(key)).count()
        } else {
            self.contents.docs.len()
        };
        let failures = || {
            self.failures
                .ids()
                .filter(|id| !is_restricted || keyspace.is_visible(self.failures.name(*id)))
        };
        let first = failures().min_by_key(|id| self.failures.name(*id));
        Info {
            definition: self.definition.clone(),
            progress,
            counts: info::counts(&self.contents, docs, failures().count()),
            failure: first
                .map(|id| (self.failures.name(id).to_vec(), Vec::from(*self.failures.value(id)))),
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

/// The memory of a dropped index, to be freed in steps.
#[derive(Clone, Debug)]
pub struct DroppedIndex(Index);

impl DroppedIndex {
    #[must_use]
    pub const fn new(index: Index) -> Self {
        Self(index)
    }

    /// Frees the memory of some hundred documents. Returns false once the rest is quick to drop.
    pub fn free_some(&mut self) -> bool {
        let Index { contents, failures, due_ms, .. } = &mut self.0;
        [contents.free_some(), failures.free_some(), due_ms.free_some()].contains(&true)
    }
}
