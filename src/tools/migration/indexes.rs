//! Reads the definitions of the search indexes of a running server.
//!
//! quorate has FT._DUMP. For Redis, FT.CREATE is rebuilt from FT.INFO, which shows neither aliases nor PHONETIC.

use client::{Remote, Value, elements};
use data::rdb::SearchIndexes;
use tool::Failure;

type Words = Vec<Vec<u8>>;

pub(crate) const OTHER_DATABASE: &str =
    "the search indexes are left out, because only database 0 can have them";
/// The fields of `index_definition` that have one value, each with its option of FT.CREATE.
const INDEX_OPTIONS: [(&str, &str); 7] = [
    ("key_type", "ON"),
    ("filter", "FILTER"),
    ("default_language", "LANGUAGE"),
    ("language_field", "LANGUAGE_FIELD"),
    ("default_score", "SCORE"),
    ("score_field", "SCORE_FIELD"),
    ("payload_field", "PAYLOAD_FIELD"),
];
/// The parameters of a vector field that all versions of Redis show. The others only tune its graph.
const VECTOR_OPTIONS: [(&str, &str); 5] = [
    ("data_type", "TYPE"),
    ("dim", "DIM"),
    ("distance_metric", "DISTANCE_METRIC"),
    ("M", "M"),
    ("ef_construction", "EF_CONSTRUCTION"),
];
/// The options that FT.CREATE takes after all others of a field, in this order.
const LAST_FLAGS: [&[u8]; 3] = [b"SORTABLE", b"UNF", b"NOINDEX"];

/// An index as FT.INFO shows it.
pub(crate) struct Described {
    pub(crate) name: Vec<u8>,
    /// What follows the name in FT.CREATE.
    pub(crate) arguments: Words,
}

/// Database 0 must be selected, as for the other functions here.
pub(crate) fn fetch(server: &mut Remote) -> Result<SearchIndexes, Failure> {
    if let Some(exact) = dump(server)? {
        return Ok(exact);
    }
    let mut indexes = SearchIndexes::default();
    match describe(server)? {
        Ok(all) => all.iter().for_each(|index| indexes.add(&index.name, &index.arguments, &[])),
        Err(why) => indexes.warnings.push(format!("search indexes may be left out: {why}")),
    }
    if !indexes.definitions.is_empty() {
        indexes.warnings.push(format!(
            "{} does not show whether its search indexes have aliases; add any with FT.ALIASADD. \
             PHONETIC, TEMPORARY and synonyms are not seen either, and quorate lacks them",
            server.address
        ));
    }
    Ok(indexes)
}

/// Returns `None` if the server refuses FT._DUMP.
pub(crate) fn dump(server: &mut Remote) -> Result<Option<SearchIndexes>, Failure> {
    let Value::Array(all) = server.request(&["FT._DUMP"])? else { return Ok(None) };
    let mut indexes = SearchIndexes::default();
    all.iter().for_each(|index| indexes.add_encoded(index.text().unwrap_or_default()));
    Ok(Some(indexes))
}

/// The inner error says why the indexes are unknown. A server without search has none.
pub(crate) fn describe(server: &mut Remote) -> Result<Result<Vec<Described>, String>, Failure> {
    let names = match server.ask(&["FT._LIST"])? {
        Ok(names) => names,
        Err(why) if why.starts_with("ERR unknown command") => Value::Null,
        Err(why) => return Ok(Err(server.refusal(&["FT._LIST"], &why))),
    };
    let mut all = Vec::new();
    for name in elements(&names).iter().filter_map(Value::text) {
        match server.ask(&[b"FT.INFO", name])?.map(|info| arguments(&info)) {
            Ok(Some(arguments)) => all.push(Described { name: name.to_vec(), arguments }),
            Ok(None) => {
                return Ok(Err(format!("{} answers FT.INFO in an unknown form", server.address)));
            }
            Err(why) => return Ok(Err(server.refusal(&["FT.INFO"], &why))),
        }
    }
    Ok(Ok(all))
}

/// Equal indexes get the same words, whichever server describes them.
fn arguments(info: &Value) -> Option<Words> {
    let definition = info.field("index_definition")?;
    let mut words = options(definition, &INDEX_OPTIONS)?;
    let sorted = |list| {
        let mut all = elements(list).iter().map(word).collect::<Option<Words>>()?;
        all.sort_unstable();
        Some(all)
    };
    push_list(b"PREFIX", sorted(definition.field("prefixes")?)?, &mut words);
    let flags = info.field("index_options").and_then(sorted).unwrap_or_default();
    // NOOFFSETS implies NOHL.
    let lacks_offsets = flags.iter().any(|flag| flag == b"NOOFFSETS");
    words.extend(flags.into_iter().filter(|flag| !lacks_offsets || flag != b"NOHL"));
    if let Some(list) = info.field("stopwords_list") {
        push_list(b"STOPWORDS", sorted(list)?, &mut words);
    }
    words.push(b"SCHEMA".into());
    let is_json = definition.field("key_type")?.text()? == b"JSON";
    for field in elements(info.field("attributes")?) {
        push_field(field, is_json, &mut words)?;
    }
    Some(words)
}

fn push_field(field: &Value, is_json: bool, words: &mut Words) -> Option<()> {
    let text = |name| field.field(name)?.text();
    let (path, name, kind) = (text("identifier")?, text("attribute")?, text("type")?);
    if path != name {
        words.extend([path.into(), b"AS".into()]);
    }
    words.extend([name.into(), kind.into()]);
    if kind == b"VECTOR" {
        push_list(text("algorithm")?, options(field, &VECTOR_OPTIONS)?, words);
    }
    words.extend(options(field, &[("WEIGHT", "WEIGHT"), ("SEPARATOR", "SEPARATOR")])?);
    let (mut rest, mut flags) = (elements(field).iter(), Vec::new());
    while let Some(name) = rest.next() {
        match name.text()? {
            // Redis adds UNF by itself to these fields.
            b"UNF" if is_json || kind == b"NUMERIC" => {}
            b"M" | b"SEPARATOR" | b"WEIGHT" | [b'a'..=b'z', ..] => _ = rest.next(),
            flag => flags.push(flag),
        }
    }
    flags.sort_by_key(|flag| (LAST_FLAGS.iter().position(|last| last == flag), *flag));
    words.extend(flags.into_iter().map(Vec::from));
    Some(())
}

/// Returns the option and the value for each of these fields that a reply has, unless the value is empty.
fn options(reply: &Value, names: &[(&str, &str)]) -> Option<Words> {
    let mut words = Words::new();
    for (name, option) in names {
        if let Some(value) = reply.field(name).filter(|value| value.text() != Some(b"")) {
            words.extend([(*option).into(), word(value)?]);
        }
    }
    Some(words)
}

fn push_list(name: &[u8], list: Words, words: &mut Words) {
    words.extend([name.into(), list.len().to_string().into()]);
    words.extend(list);
}

fn word(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Integer(number) => Some(number.to_string().into()),
        other => other.text().map(Vec::from),
    }
}
