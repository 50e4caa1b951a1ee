//! Errors, and the options of Redis that are refused by name.
//!
//! Programs look for the texts of Redis, so an error that Redis has too keeps its text.

use std::{borrow::Cow, fmt};

/// The options that Redis has and quorate lacks, as pairs of command and option.
pub const MISSING_OPTIONS: &[(&str, &str)] = &[
    ("FT.AGGREGATE", "COLLECT"),
    ("FT.AGGREGATE", "FORMAT"),
    ("FT.AGGREGATE", "MATCHED_TERMS"),
    ("FT.CREATE", "GEOSHAPE"),
    ("FT.CREATE", "INDEXALL"),
    ("FT.CREATE", "PHONETIC"),
    ("FT.CREATE", "SKIPINITIALSCAN"),
    ("FT.CREATE", "SVS-VAMANA"),
    ("FT.CREATE", "TEMPORARY"),
    ("FT.SEARCH", "BM25STD.NORM"),
    ("FT.SEARCH", "EXPANDER"),
    ("FT.SEARCH", "EXPLAINSCORE"),
    ("FT.SEARCH", "FORMAT"),
    ("FT.SEARCH", "HIGHLIGHT"),
    ("FT.SEARCH", "PAYLOAD"),
    ("FT.SEARCH", "SUMMARIZE"),
];

/// How many bytes of a user's word an error repeats.
const SHOWN_SIZE_MAX: usize = 128;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// Why a request was refused. It displays as the whole error line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(pub(crate) String);

impl Error {
    pub(crate) fn beyond(limit: usize, of: &str) -> Self {
        Self(format!("Search limit exceeded: at most {limit} {of}"))
    }

    /// Replaces this error about an unknown word if the word is an option of Redis that is missing.
    pub(crate) fn unless_missing(self, word: &[u8]) -> Self {
        let mut options = MISSING_OPTIONS.iter().map(|(_, option)| option);
        match options.find(|option| word.eq_ignore_ascii_case(option.as_bytes())) {
            Some(option) => Self(format!("the option {option} is not supported")),
            None => self,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ERR {}", self.0)
    }
}

impl std::error::Error for Error {}

/// Makes an [`Error`] from a format string.
macro_rules! fault {
    ($($text:tt)*) => { $crate::error::Error(std::fmt::format(format_args!($($text)*))) };
}
pub(crate) use fault;

/// Returns the start of a user's word, for an error.
pub(crate) fn shown(word: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&word[..word.len().min(SHOWN_SIZE_MAX)])
}

/// Fails if `count` is above `limit`. `of` says what is counted.
pub(crate) fn at_most(count: usize, limit: usize, of: &str) -> Result<()> {
    if count > limit { Err(Error::beyond(limit, of)) } else { Ok(()) }
}

pub(crate) fn check_result_size(size: usize, size_max: usize) -> Result<()> {
    at_most(size, size_max, "bytes in a result")
}
