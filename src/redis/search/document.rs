//! What search needs from its caller: documents, and the keys that a request may see.
//!
//! A [`Source`] finds a value in a document.

use std::fmt;

use crate::{
    error::{Result, fault},
    pausing::PausingMeter,
    value::Value,
};
use base::meter::Meter;

pub trait HashFields {
    fn get(&self, name: &[u8]) -> Option<&[u8]>;
    fn for_each(&self, visit: &mut dyn FnMut(&[u8], &[u8]));
}

#[derive(Clone, Copy)]
pub enum Document<'a> {
    Hash(&'a dyn HashFields),
    Json(json::Value<'a>),
}

impl fmt::Debug for Document<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hash(_) => f.write_str("Hash"),
            Self::Json(root) => write!(f, "Json({root})"),
        }
    }
}

/// Says whether a user may read a key.
pub type KeyTest<'a> = &'a dyn Fn(&[u8]) -> bool;

/// Returns the paths that will be evaluated in a JSON document. An empty list stands for the whole document.
pub type Paths<'a> = &'a dyn Fn() -> Vec<&'a json::Path>;

/// The keys as one request sees them.
pub trait Keyspace {
    /// Whether some keys may belong to other parts. If not, [`Keyspace::is_visible`] is never called.
    fn is_restricted(&self) -> bool;
    fn is_visible(&self, key: &[u8]) -> bool;
    /// Returns a filter if the user may not read all keys. FT.SEARCH and FT.AGGREGATE then run as if the other
    /// documents did not exist. The caller must refuse FT.INFO and FT.TAGVALS, which describe the whole index.
    fn readable_keys(&self) -> Option<KeyTest<'_>>;
    /// Visits the document of a key, if there is one.
    fn read(&self, key: &[u8], paths: Paths<'_>, visit: &mut dyn FnMut(Document<'_>));
    /// The meter of the request. A step is roughly one document or term.
    fn meter(&self) -> &PausingMeter<'_>;
    /// The maximum bytes of a result.
    fn size_max(&self) -> usize;
    /// KNN is exact if at most this many documents can match. The simulator lowers it for its small indexes.
    fn exact_max(&self) -> usize {
        4096
    }
    /// Whether the part will be merged with no other. It then leaves out the documents before the offset of LIMIT.
    fn is_only_part(&self) -> bool {
        false
    }
}

/// The name of a field of a hash, or a path into a JSON document.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) identifier: Vec<u8>,
    /// `None` for hashes, and if the identifier is no valid path.
    pub(crate) path: Option<json::Path>,
}

impl Source {
    pub(crate) fn new(identifier: &[u8], is_on_json: bool) -> Self {
        let path = if is_on_json { parse_path(identifier) } else { None };
        Self { identifier: identifier.to_vec(), path }
    }

    /// Returns what the path selects. The field of a hash is returned as a string, which need not be UTF-8.
    pub(crate) fn select<'a>(
        &self,
        document: Document<'a>,
        meter: &Meter,
    ) -> Result<Vec<json::Value<'a>>> {
        match (document, &self.path) {
            (Document::Hash(hash), _) => {
                meter.spend_on_bytes(self.identifier.len())?;
                Ok(Vec::from_iter(hash.get(&self.identifier).map(json::Value::String)))
            }
            (Document::Json(root), Some(path)) => path
                .select(root, meter)
                .map_err(|error| fault!("{}", error.to_string().trim_start_matches("ERR "))),
            (Document::Json(_), None) => Ok(Vec::new()),
        }
    }

    /// Returns the first selected value. Arrays and objects become JSON text.
    pub(crate) fn first(&self, document: Document<'_>, meter: &Meter) -> Result<Option<Value>> {
        let size = meter.size();
        let first = self.select(document, meter)?.first().copied();
        meter.release_to(size);
        first.map(|value| to_value(value, meter)).transpose()
    }
}

/// As in Redis, `$name` means `$.name` here. To the JSON commands it is a member whose name begins with `$`.
fn parse_path(text: &[u8]) -> Option<json::Path> {
    let undotted = text.strip_prefix(b"$").filter(|_| json::Path::is_legacy_text(text));
    let dotted = undotted.and_then(|rest| json::Path::parse(&[b"$.", rest].concat()).ok());
    dotted.or_else(|| json::Path::parse(text).ok())
}

pub(crate) fn to_value(value: json::Value<'_>, meter: &Meter) -> Result<Value> {
    Ok(match value {
        json::Value::Array(_) | json::Value::Object(_) => {
            to_text(meter, |writer| writer.value(value))?
        }
        json::Value::Bool(is_true) => Value::of_bool(is_true),
        json::Value::Null => Value::Null,
        json::Value::Number(number) => Value::Number(number.to_f64()),
        json::Value::String(text) => {
            meter.check_size(text.len())?;
            meter.spend_on_bytes(text.len())?;
            Value::Text(text.to_vec())
        }
    })
}

/// Returns the JSON text that `write` writes.
pub(crate) fn to_text(meter: &Meter, write: impl FnOnce(&mut json::Writer<'_>)) -> Result<Value> {
    let mut text = Vec::new();
    // The text doubles its capacity as it grows.
    let writer = &mut json::Writer::new(&mut text, json::Format::default(), meter.size_left() / 2);
    write(writer);
    meter.check_size(writer.size().saturating_mul(2))?;
    meter.spend(text.len() / 8)?;
    Ok(Value::Text(text))
}
