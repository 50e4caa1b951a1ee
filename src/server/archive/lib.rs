//! The archive of a cluster in an object store such as S3 (`docs/internals/history.md#objects-in-s3`).
//!
//! The leader of each shard reads its own log from disk, and uploads it in immutable objects. What one leader uploads
//! is a *run*, and has a folder of its own. Objects count only once a *manifest* lists them. A new leader copies the
//! newest manifest and extends it, so a failover needs no checkpoint. A reader needs only the newest manifest, and
//! presents the objects as the files of a data directory.
//!
//! | module | what it owns |
//! |---|---|
//! | `store` | the interface to the store, and the checksum of each object |
//! | `manifest` | the names of the objects, the list of them, and retention |
//! | `limits` | the sizes of objects, and the times between requests |
//! | `leadership` | what the event loop tells the uploader |
//! | `chain` | the check that the uploaded entries form one Raft log |
//! | `source` | reading the data directory |
//! | `run` | the uploads of one leader |
//! | `sweep` | deleting the objects that the manifest does not list |
//! | `uploader` | when a run begins and ends, and the status |
//! | `reader` | the archive as a read-only disk |
//!
//! The crate is deterministic: the store, the disk and the time are passed in. It needs no conditional writes, but a
//! listing must show every object whose upload has been acknowledged. Nothing is compressed or encrypted.

mod chain;
mod leadership;
mod limits;
mod manifest;
mod reader;
mod run;
mod source;
mod store;
mod sweep;
mod uploader;

pub use leadership::{View, Watcher};
pub use limits::Limits;
pub use reader::{Archive, Files};
pub use store::{Cause, Error, Store, seal};
pub use uploader::{Status, Uploader};
