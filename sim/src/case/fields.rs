//! The part of a workload that uses expiring hash fields and function libraries.
//!
//! Its requests are ordinary `Op`s whose keys stand for fields or libraries, so that the model of string keys can judge
//! them.

/// The strong database of the clients that use fields and libraries. No other request of a case uses it.
pub const FIELD_DB: u8 = 5;
/// The longest time to live of a field.
pub const FIELD_TTL_MAX_MS: u64 = 2000;

/// What a key with a slash stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target<'k> {
    /// `HASH/NAME` is one field. `HASH/NAME*COUNT` is several fields that are always written together, and so must
    /// expire together.
    Fields { hash: &'k str, name: &'k str, count: usize },
    /// `library/NAME` is a library. Its value is what its function returns.
    Library(&'k str),
}

impl<'k> Target<'k> {
    /// Returns what `key` stands for, or `None` if it is an ordinary key.
    pub fn of(key: &'k str) -> Option<Self> {
        let (hash, name) = key.split_once('/')?;
        Some(match name.split_once('*') {
            _ if hash == "library" => Self::Library(name),
            Some((name, count)) => Self::Fields { hash, name, count: count.parse().ok()? },
            None => Self::Fields { hash, name, count: 1 },
        })
    }
}
