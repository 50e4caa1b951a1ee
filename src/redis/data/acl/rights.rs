//! What a running request may ask about the permissions of its user.

use crate::store::strong::StrongDb;
use base::proto::Args;

/// Tells whether a key is allowed.
pub type KeyFilter = Box<dyn Fn(&[u8]) -> bool>;

/// The permissions of a request's user, for the checks that depend on more than the request's arguments.
pub trait Rights {
    /// Returns a filter for the keys that a request may read, although it names none.
    fn readable_keys(&self, db: StrongDb, request: Args<'_>) -> KeyFilter;
    /// Whether this request may read every possible key that begins with one of `prefixes`.
    fn reads_prefixes(&self, db: StrongDb, request: Args<'_>, prefixes: &[Vec<u8>]) -> bool;
    /// Whether this request may both read and write all those keys.
    fn updates_prefixes(&self, db: StrongDb, request: Args<'_>, prefixes: &[Vec<u8>]) -> bool;
    /// Returns a hash of the user's name and permissions.
    fn fingerprint(&self) -> u64;
    fn sees(&self, db: StrongDb, key: &[u8]) -> bool;
    fn may_use(&self, db: StrongDb) -> bool;
    /// Whether this request may read keys that it does not name.
    fn reads_all_in(&self, db: StrongDb, request: Args<'_>) -> bool;
}
