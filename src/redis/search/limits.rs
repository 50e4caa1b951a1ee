//! The limits of search. A request that exceeds one gets an error, and never a shortened result.
//!
//! Definitions are stored as requests, so the limits that apply to them must never be lowered.

/// Bytes of a query or an expression, also with its parameters filled in. A filter may list thousands of tags.
pub const QUERY_SIZE_MAX: usize = 1 << 20;
/// Levels of parentheses and unary operators. The parsers and the evaluation recurse once for each level.
pub const NESTING_MAX: usize = 64;
/// Terms or tags that all the wildcards and fuzzy terms of one query may stand for.
pub const EXPANSIONS_MAX: usize = 100_000;
/// Bytes of a fuzzy term or a `w'...'` pattern. Matching takes that many steps for each byte of the dictionary.
pub const PATTERN_SIZE_MAX: usize = 1024;
/// The offset and the count of LIMIT in FT.SEARCH, as in Redis.
pub const RESULTS_MAX: usize = 1_000_000;
/// Fields of an index, as in Redis. Also the properties in RETURN, LOAD, GROUPBY and SORTBY.
pub const FIELDS_MAX: usize = 1024;
/// TEXT fields of an index. A set of them is a `u128`.
pub const TEXT_FIELDS_MAX: usize = 128;
/// Bytes of a definition.
pub const DEFINITION_SIZE_MAX: usize = 1 << 20;
/// Regular expressions in the paths of a new or altered definition. Each is compiled whenever the definition is read.
pub const REGEXES_MAX: usize = 256;
/// Steps of the FILTER of an index for one document, at most about a second. More make it an indexing failure.
pub const FILTER_STEPS_MAX: u64 = 32_000_000;
/// Numbers in a vector.
pub const DIMENSIONS_MAX: usize = 32_768;
/// Steps of an aggregation, and reducers of one GROUPBY.
pub const STEPS_MAX: usize = 256;
/// Bytes of a value that a function computes. Each APPLY could otherwise double it.
pub const VALUE_SIZE_MAX: usize = 16 << 20;
/// Open cursors of a node.
pub const CURSORS_MAX: usize = 1024;
/// Bytes of the unread rows of all cursors of a node.
pub const CURSORS_SIZE_MAX: usize = 256 << 20;
/// How long an unused cursor stays open, as in Redis.
pub const CURSOR_IDLE_MS_MAX: u64 = 300_000;
