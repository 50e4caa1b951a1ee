//! What an import leaves out: counts and examples by reason, and on request a list of all keys.

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    io::{BufWriter, Write as _},
    path::Path,
};

use serde_json::{Value as Json, json};
use tool::{
    Failure,
    files::OutputFile,
    output::{display_key, keys, warn},
};

/// Maximum number of example keys for each reason.
const EXAMPLES_MAX: usize = 3;
/// Maximum number of distinct reasons. Further ones are counted together, because a source may have any number of
/// databases and types.
const REASONS_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct LeftOut {
    reasons: BTreeMap<String, ReasonCount>,
    list: Option<(BufWriter<File>, OutputFile)>,
    /// Number of Lua function libraries that were left out.
    pub(crate) libraries: u64,
    /// Number of left-out keys that exist at the source, and that no flag excludes.
    wanted: u64,
    /// What else the user has asked for and does not get.
    missing: Vec<String>,
    /// The warnings about what may be missing, on which `--strict` fails.
    pub(crate) warnings: Vec<String>,
}

#[derive(Default)]
struct ReasonCount {
    count: u64,
    examples: Vec<String>,
}

impl LeftOut {
    pub(crate) fn new(list: Option<&Path>) -> Result<Self, Failure> {
        let list = match list.map(OutputFile::create).transpose()? {
            Some(output) => Some((BufWriter::new(output.file.try_clone()?), output)),
            None => None,
        };
        Ok(Self { list, ..Self::default() })
    }

    pub(crate) fn add(&mut self, reason: &str, db: u64, key: &[u8]) -> Result<(), Failure> {
        let examples = &mut self.count(reason, 1).examples;
        if examples.len() < EXAMPLES_MAX {
            examples.push(display_key(key));
        }
        let Some((list, output)) = &mut self.list else { return Ok(()) };
        writeln!(list, "{db}\t{reason}\t{}", key.escape_ascii()).map_err(|e| output.failure(&e))
    }

    pub(crate) fn add_unnamed(&mut self, reason: &str, count: u64) {
        self.count(reason, count);
    }

    /// Records that the user has asked for `count` of the keys that are left out.
    pub(crate) const fn on_wanted(&mut self, count: u64) {
        self.wanted = self.wanted.saturating_add(count);
    }

    /// Warns that something may be missing.
    pub(crate) fn warn(&mut self, text: String) {
        warn(format_args!("{text}"));
        self.warnings.push(text);
    }

    /// Records that something which can't be counted is left out, although the user has asked for it.
    pub(crate) fn on_missing(&mut self, text: String) {
        self.missing.push(text);
    }

    /// Describes what is left out although no flag excludes it.
    pub(crate) fn missing(&self, wants_libraries: bool) -> Vec<String> {
        let mut missing = self.missing.clone();
        if self.wanted > 0 {
            missing.push(format!(
                "{} left out; --db chooses and maps databases, and --skip-unsupported accepts keys that can't be \
                 stored",
                keys(self.wanted)
            ));
        }
        if wants_libraries && self.libraries > 0 {
            missing.push(format!(
                "libraries of functions left out: {}; --skip-functions accepts that",
                self.libraries
            ));
        }
        missing
    }

    fn count(&mut self, reason: &str, count: u64) -> &mut ReasonCount {
        let fits = self.reasons.len() < REASONS_MAX || self.reasons.contains_key(reason);
        let entry = self.reasons.entry(if fits { reason } else { "other" }.to_owned()).or_default();
        entry.count = entry.count.saturating_add(count);
        entry
    }

    /// Flushes the list of keys, if one was requested, and gives the file its final name.
    pub(crate) fn publish(&mut self) -> Result<(), Failure> {
        let Some((list, output)) = &mut self.list else { return Ok(()) };
        list.flush().map_err(|error| output.failure(&error))?;
        output.publish()
    }

    pub(crate) fn json(&self) -> Json {
        let report =
            |entry: &ReasonCount| json!({ "keys": entry.count, "examples": entry.examples });
        self.reasons.iter().map(|(reason, entry)| (reason, report(entry))).collect()
    }
}

impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (reason, ReasonCount { count, examples }) in &self.reasons {
            write!(f, "left out    {reason}: {}", keys(*count))?;
            if !examples.is_empty() {
                let more = if *count > examples.len() as u64 { ", ..." } else { "" };
                write!(f, " (\"{}\"{more})", examples.join("\", \""))?;
            }
            writeln!(f)?;
        }
        match self.libraries {
            0 => Ok(()),
            count => writeln!(f, "left out    libraries of functions: {count}"),
        }
    }
}
