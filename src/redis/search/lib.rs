//! Search: indexes of hashes and JSON documents, and the `FT.*` requests that read them.
//!
//! A [`Definition`] is what FT.CREATE says. The caller keeps an [`Index`] up to date with the changes of its
//! documents, in slices of [`Work`].
//!
//! A request has two halves. [`Index::run`] computes a [`Part`] from the keys of one shard, and [`answer`]
//! merges the parts into the reply. Without shards there is one part.
//!
//! Invariant: a reply depends only on the current documents, and not on the order in which they were indexed.
//! So ties are broken by key, sums are exact, and vector search scans short codes instead of walking a graph.
//!
//! This crate has no clock and no threads. It stores no documents: it reads them through a [`Keyspace`].
//! A long request calls the hook of its [`PausingMeter`], in which the caller can suspend it.

pub mod limits;

mod error;
mod pausing;
mod value;
mod words;
mod work;

mod distance;
mod geo;
mod text;

mod definition;
mod document;
mod field;

mod contents;
mod tables;

mod aggregate;
mod matching;
mod query;
mod request;

mod index;
mod info;
mod load;
mod part;
mod rank;
mod rows;
mod select;

mod cursors;
mod merge;
mod reply;

pub use contents::extract::is_in_index;
pub use cursors::{Client, Cursors};
pub use definition::Definition;
pub use document::{Document, HashFields, KeyTest, Keyspace, Paths};
pub use error::{Error, MISSING_OPTIONS};
pub use index::{Index, Progress, Update};
pub use merge::{Unwritten, answer, merge};
pub use part::Part;
pub use pausing::PausingMeter;
pub use work::Work;
