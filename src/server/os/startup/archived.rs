//! What a starting node needs to know about its archive. The crate that reads archives depends on this one, so the
//! program passes it in.

use std::fmt;

use super::waiting::Waiting;
use base::members::ClusterIdentity;

pub trait ArchiveReader: fmt::Debug + Send + Sync {
    /// Restores the data directory if that is wanted and needed. Called before the directory is opened, while clients
    /// get LOADING.
    fn prepare_directory(&self, waiting: &Waiting) -> Result<(), String>;

    /// Returns the oldest cluster that has data in the archive, once that is known. It must not block.
    fn oldest_cluster(&self) -> Option<ClusterIdentity>;
}
