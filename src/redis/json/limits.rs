//! The limits on documents and paths.

/// Maximum number of arrays and objects inside one another. Redis loads no deeper document.
pub const NESTING_MAX: usize = 127;
/// Maximum size of an encoded document in bytes. Callers usually have a lower limit.
pub const DOCUMENT_SIZE_MAX: usize = u32::MAX as usize;
/// Maximum size of a path in bytes.
pub const PATH_SIZE_MAX: usize = 65_535;
/// Maximum number of filters and parentheses inside one another.
pub const FILTER_NESTING_MAX: usize = 32;
/// Maximum number of values that a path, or a prefix of it, matches.
pub const MATCHES_MAX: usize = 4_000_000;
/// Maximum total size of the matches in bytes, besides one document for each level of nesting. Only a path that
/// matches the same values many times can reach it.
pub const REPEATED_SIZE_MAX: usize = 64 * 1024 * 1024;
/// Maximum number of steps in which a path is evaluated, besides those for the document's size. A step is about the
/// work of visiting one value.
pub const STEPS_MAX: usize = 20_000_000;
/// Number of further steps for each byte of the document, so that a path can search a document of any size.
pub const STEPS_PER_BYTE: usize = 8;
/// Maximum size of a compiled regular expression in bytes.
pub const REGEX_SIZE_MAX: usize = 64 * 1024;
/// Maximum number of regular expressions in a path.
pub const REGEXES_MAX: usize = 64;
