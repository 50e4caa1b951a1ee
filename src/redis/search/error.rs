//! Errors, and the options of Redis that are refused by name.
//!
//! Programs look for the texts of Redis, so an error that Redis has too keeps its text.

use base::{
    meter::{Exceeded, Meter},
    time::Millis,
};
use std::{borrow::Cow, fmt};

use crate::pausing::PausingMeter;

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

/// The memory that a byte of a result takes, with the spare capacity of its lists and its copy in the reply.
const MEMORY_PER_RESULT_BYTE: usize = 3;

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

/// The meter remembers its own error, and the caller replies with that one.
impl From<Exceeded> for Error {
    fn from(_: Exceeded) -> Self {
        Self("The meter of the request has stopped the search".to_owned())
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

/// Runs `work`, and fails if it takes longer than the TIMEOUT of its request.
pub(crate) fn in_time<T>(
    meter: &Meter,
    timeout: Millis,
    work: impl FnOnce() -> Result<T>,
) -> Result<T> {
    if timeout.0 == 0 {
        return work();
    }
    meter.with_timeout(timeout, work).unwrap_or_else(|| Err(fault!("Timeout limit was reached")))
}

/// The limits on the size of a result, or of a part of one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResultLimit<'a> {
    pub(crate) size_max: usize,
    pub(crate) meter: &'a PausingMeter<'a>,
}

impl ResultLimit<'_> {
    /// Checks that values of `size` bytes may be a result, and that there is memory for them.
    #[inline]
    pub(crate) fn check(self, size: usize) -> Result<()> {
        at_most(size, self.size_max, "bytes in a result")?;
        Ok(self.meter.check_size(size.saturating_mul(MEMORY_PER_RESULT_BYTE))?)
    }

    /// Like `check`, for values that stay while others are computed. They replace all that was allocated after the
    /// meter showed `base` bytes.
    #[inline]
    pub(crate) fn hold(self, base: usize, size: usize) -> Result<()> {
        self.meter.release_to(base);
        self.check(size)?;
        Ok(self.meter.allocate(size * MEMORY_PER_RESULT_BYTE)?)
    }
}
