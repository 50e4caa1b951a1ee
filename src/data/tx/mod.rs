//! Requests in the strong databases.
//!
//! A command is one function of a [`Tx`], its arguments and a reply. A single request, a step of a transaction and
//! `redis.call` all call that function.
//!
//! | module | what it owns |
//! |---|---|
//! | `access` | [`Tx`]: the keys as a command sees them, and the changes that it makes |
//! | `requests` | some requests of one client, as they are queued and forwarded |
//! | `replies` | their replies |
//! | `excerpt` | the part of a long reply that is written in slices |
//! | `route` | which shard each is for |
//! | `judge` | which of them a second shard would refuse |
//! | `run` | carrying them out: each whole or not at all |
//! | `script` | the commands of a script |
//! | `waiters` | who waits for which key |
//! | `due` | which of them are to be run again |
//! | `listing` | KEYS in slices |

mod access;
mod due;
mod excerpt;
mod judge;
mod listing;
mod replies;
mod requests;
mod route;
mod run;
mod script;
mod waiters;

pub(crate) use access::SLOTS_PER_KEY;
pub use access::{Lookups, Mode, NEEDS_UPGRADE, Rights, Tx};
pub use due::Due;
pub use excerpt::Excerpt;
pub(crate) use excerpt::Slice;
pub use listing::Listing;
pub use replies::{Apart, Replies};
pub use requests::{Context, Extent, Requests, Watched};
pub use route::{CROSS_SLOT, Route, Verdict};
pub use run::Stop;
pub use script::parse_reply;
pub(crate) use waiters::Need;
pub use waiters::{Wait, Waiters};

#[cfg(test)]
mod tests;
