//! FT.INFO: the definition of an index, and its counts.
//!
//! Programs read parts of the reply by position, so it has the order of Redis. The figures of Redis about past
//! queries are left out.

use std::collections::BTreeMap;

use base::proto::{Style, reply::ReplyWriter};

use crate::{
    contents::{Contents, Structure},
    definition::Definition,
    document::Source,
    field::{Field, Kind},
    limits::CURSORS_MAX,
    text::Language,
};

const MEGABYTE: f64 = (1 << 20) as f64;
/// The fields of `gc_stats`. All are 0, because removing a document leaves no garbage.
const GC_STATS: [&str; 7] = [
    "bytes_collected",
    "total_ms_run",
    "total_cycles",
    "average_cycle_time_ms",
    "last_run_time_ms",
    "gc_numeric_trees_missed",
    "gc_blocks_denied",
];

/// The reason in [`Info::failure`] if the whole index has failed. Its key is empty, so it is the least of all shards.
pub(crate) const FAILED: &[u8] = b"The index does not fit into max-memory";

/// The open cursors of the node that replies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CursorCounts {
    pub(crate) all: usize,
    pub(crate) of_index: usize,
}

/// The counts, which are summed over the shards. [`counts`] has their order.
pub(crate) type Counts = [u64; 10];

#[derive(Clone, Debug)]
pub(crate) struct Info {
    pub(crate) definition: Definition,
    /// The fraction of the keys that a new index has seen.
    pub(crate) progress: f64,
    pub(crate) counts: Counts,
    /// The least key of a malformed document, and what is wrong with it.
    pub(crate) failure: Option<KeyAndReason>,
    /// The malformed documents by the position of their first malformed field.
    pub(crate) by_field: BTreeMap<usize, Failures>,
}

type KeyAndReason = (Vec<u8>, Vec<u8>);

/// A number of malformed documents, and the one with the least key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failures {
    pub(crate) count: u64,
    pub(crate) first: Option<KeyAndReason>,
}

impl Failures {
    pub(crate) fn add(&mut self, count: u64, key: &[u8], reason: &[u8]) {
        self.count = self.count.saturating_add(count);
        if self.first.as_ref().is_none_or(|(least, _)| key < &least[..]) {
            self.first = Some((key.to_vec(), reason.to_vec()));
        }
    }
}

pub(crate) fn counts(contents: &Contents, docs: usize, failures: usize) -> Counts {
    let terms = &contents.text.terms;
    let (records, mut inverted, mut vectors) = (contents.postings(), terms.memory(), 0);
    for field in &contents.fields {
        let sum = if matches!(field.structure, Structure::Vectors(_)) {
            &mut vectors
        } else {
            &mut inverted
        };
        *sum += field.structure.memory();
    }
    let (terms, words, table) =
        (terms.dictionary.len(), contents.length as usize, contents.table_size());
    let (forward, sortable) = (contents.forward_size, contents.sortable_size());
    [docs, failures, terms, records, words, inverted, vectors, forward, table, sortable]
        .map(|count| count as u64)
}

impl Info {
    pub(crate) fn merge(&mut self, other: Self) {
        self.progress = self.progress.min(other.progress);
        for (sum, count) in self.counts.iter_mut().zip(other.counts) {
            *sum = sum.saturating_add(count);
        }
        self.failure = self.failure.take().into_iter().chain(other.failure).min();
        for (field, Failures { count, first }) in other.by_field {
            let (key, reason) = first.unwrap_or_default();
            self.by_field.entry(field).or_default().add(count, &key, &reason);
        }
    }

    pub(crate) fn write(&self, cursors: CursorCounts, reply: &mut ReplyWriter<'_>) {
        let definition = &self.definition;
        let [docs, failures, terms, records, words, inverted, vectors, forward, table, sortable] =
            self.counts.map(|count| count as f64);
        let megabytes = |bytes: f64| Item::Double(bytes / MEGABYTE);
        let average = |sum: f64, count: f64| Item::Double(sum / count.max(1.0));
        let mut entries = vec![
            ("index_name", Item::Text(definition.name())),
            (
                "index_options",
                Item::List(definition.hints.iter().map(|hint| Item::word(hint)).collect()),
            ),
            ("index_definition", describe_keys(definition)),
            (
                "attributes",
                Item::List(
                    definition
                        .fields
                        .iter()
                        .map(|field| describe_field(field, reply.style()))
                        .collect(),
                ),
            ),
            ("num_docs", Item::Integer(docs)),
            ("max_doc_id", Item::Integer(docs)),
            ("num_terms", Item::Integer(terms)),
            ("num_records", Item::Integer(records)),
            ("inverted_sz_mb", megabytes(inverted)),
            ("vector_index_sz_mb", megabytes(vectors)),
            ("offset_vectors_sz_mb", megabytes(forward)),
            ("doc_table_size_mb", megabytes(table)),
            ("sortable_values_size_mb", megabytes(sortable)),
            // The keys are in the table of documents.
            ("key_table_size_mb", megabytes(0.0)),
            (
                "total_index_memory_sz_mb",
                megabytes(inverted + vectors + forward + table + sortable),
            ),
            ("records_per_doc_avg", average(records, docs)),
            ("bytes_per_record_avg", average(inverted, records)),
            ("offsets_per_term_avg", average(words, records)),
            ("offset_bits_per_record_avg", average(8.0 * forward, records)),
            ("hash_indexing_failures", Item::Integer(failures)),
            ("indexing", Item::Integer(f64::from(self.progress < 1.0 && !self.has_failed()))),
            ("percent_indexed", Item::Double(self.progress)),
            ("gc_stats", Item::Map(GC_STATS.map(|name| (name, Item::Double(0.0))).into())),
            ("cursor_stats", describe_cursors(cursors)),
        ];
        if let Some(words) = &definition.stop_words {
            entries.push((
                "stopwords_list",
                Item::List(words.iter().map(|word| Item::Text(word)).collect()),
            ));
        }
        entries.push(("Index Errors", describe_errors(failures, self.failure.as_ref())));
        entries.push(("field statistics", self.describe_fields()));
        Item::Map(entries).write(reply);
    }

    fn has_failed(&self) -> bool {
        self.failure.as_ref().is_some_and(|(_, reason)| reason == FAILED)
    }

    fn describe_fields(&self) -> Item<'_> {
        let mut fields = Vec::new();
        for (at, field) in self.definition.fields.iter().enumerate() {
            let errors = match self.by_field.get(&at) {
                Some(failures) => describe_errors(failures.count as f64, failures.first.as_ref()),
                None => describe_errors(0.0, None),
            };
            fields.push(Item::Map(vec![
                ("identifier", Item::Text(&field.source.identifier)),
                ("attribute", Item::Text(&field.name)),
                ("Index Errors", errors),
            ]));
        }
        Item::List(fields)
    }
}

fn describe_errors(count: f64, first: Option<&KeyAndReason>) -> Item<'_> {
    let (key, reason): (&[u8], &[u8]) =
        first.map_or((b"N/A", b"N/A"), |(key, reason)| (key, reason));
    let mut errors = vec![
        ("indexing failures", Item::Integer(count)),
        ("last indexing error", Item::Text(reason)),
        ("last indexing error key", Item::Text(key)),
    ];
    if reason == FAILED {
        errors.push(("background indexing status", Item::word("OOM failure")));
    }
    Item::Map(errors)
}

fn describe_cursors(CursorCounts { all, of_index }: CursorCounts) -> Item<'static> {
    let counts = [
        ("global_idle", all),
        ("global_total", all),
        ("index_capacity", CURSORS_MAX),
        ("index_total", of_index),
    ];
    Item::Map(counts.map(|(name, count)| (name, Item::Integer(count as f64))).into())
}

fn describe_keys<'a>(definition: &'a Definition) -> Item<'a> {
    let source =
        |source: &'a Option<Source>| source.as_ref().map(|source| Item::Text(&source.identifier));
    let language = Some(definition.language).filter(|language| *language != Language::ENGLISH);
    let entries = [
        ("key_type", Some(Item::word(definition.key_type()))),
        (
            "prefixes",
            Some(Item::List(definition.prefixes.iter().map(|prefix| Item::Text(prefix)).collect())),
        ),
        ("filter", definition.filter.as_ref().map(|(text, _)| Item::Text(text))),
        ("default_language", language.map(|language| Item::word(language.name))),
        ("language_field", source(&definition.language_field)),
        ("default_score", Some(Item::Double(definition.score))),
        ("score_field", source(&definition.score_field)),
        ("payload_field", source(&definition.payload_field)),
    ];
    Item::Map(entries.into_iter().filter_map(|(name, item)| Some((name, item?))).collect())
}

fn describe_field(field: &Field, style: Style) -> Item<'_> {
    let mut entries = vec![
        ("identifier", Item::Text(&field.source.identifier)),
        ("attribute", Item::Text(&field.name)),
        ("type", Item::word(field.kind.name())),
    ];
    match &field.kind {
        Kind::Geo | Kind::Numeric => {}
        Kind::Tag { separator } => entries.push(("SEPARATOR", Item::Text(separator.as_slice()))),
        Kind::Text { weight } => entries.push(("WEIGHT", Item::Double(*weight))),
        Kind::Vector(vector) => {
            entries.push(("algorithm", Item::word(vector.algorithm())));
            entries.push(("data_type", Item::word(vector.space.element.name())));
            entries.push(("dim", Item::Integer(vector.space.dimensions as f64)));
            entries.push(("distance_metric", Item::word(vector.space.metric.name())));
            if vector.is_hnsw {
                let tuning = |name: &str, default| {
                    Item::Integer(vector.tuning.get(name).copied().unwrap_or(default))
                };
                entries.push(("M", tuning("M", 16.0)));
                entries.push(("ef_construction", tuning("EF_CONSTRUCTION", 200.0)));
            }
        }
    }
    let flags = field.flags().into_iter().map(|(_, name)| Item::word(name));
    if style == Style::Resp3 {
        entries.push(("flags", Item::List(flags.collect())));
        return Item::Map(entries);
    }
    Item::List(
        entries
            .into_iter()
            .flat_map(|(name, item)| [Item::word(name), item])
            .chain(flags)
            .collect(),
    )
}

/// A piece of the reply.
enum Item<'a> {
    Double(f64),
    Integer(f64),
    List(Vec<Self>),
    Map(Vec<(&'static str, Self)>),
    Text(&'a [u8]),
}

impl<'a> Item<'a> {
    const fn word(word: &'a str) -> Self {
        Self::Text(word.as_bytes())
    }

    fn write(&self, reply: &mut ReplyWriter<'_>) {
        match self {
            Self::Double(number) => reply.double(number.to_string().as_bytes()),
            Self::Integer(number) => reply.integer(*number as i64),
            Self::List(items) => {
                reply.array(items.len());
                items.iter().for_each(|item| item.write(reply));
            }
            Self::Map(entries) => {
                reply.map(entries.len());
                for (name, item) in entries {
                    reply.simple(name);
                    item.write(reply);
                }
            }
            // Redis sends simple strings, which can't hold all that a user may have named.
            Self::Text(text) => match str::from_utf8(text) {
                Ok(line) if reply.style() != Style::Plain && !line.contains(char::is_control) => {
                    reply.simple(line)
                }
                _ => reply.bulk(text),
            },
        }
    }
}
