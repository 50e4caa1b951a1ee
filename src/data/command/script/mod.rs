//! The hashes of scripts, and the scripts that run without [`crate::lua`]: the release of a lock, because
//! that is faster, and the others while a member has no Lua.
//!
//! The scripts of common lock libraries, and the counter script of Django's cache, each do one operation on
//! one key, and that is what is carried out. A script is recognized if its tokens are those of a known one;
//! comments, spaces, quotes, semicolons and the names of local variables may differ.

mod known;
mod recognize;
mod sha1;

pub use known::{FULL, KnownScript, NO_LUA, NO_SCRIPT, Unfit};
pub use recognize::recognize;
pub use sha1::{HASH_SIZE, Hash, hash, hash_of_hex, hex};

#[cfg(test)]
mod tests;
