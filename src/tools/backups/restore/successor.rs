//! Tells a running cluster what it is restored from (`docs/reference/archive.md#which-cluster`).

use base::members::ClusterIdentity;
use client::{Value, loader::Loader};
use node::lineage;
use tool::{
    Failure,
    output::{escape_controls, warn},
};

/// A running cluster with an archive, which has to record what it is restored from.
pub(super) struct Successor {
    pub(super) identity: ClusterIdentity,
    pub(super) parents: Vec<ClusterIdentity>,
}

impl Successor {
    /// Records in the cluster that the restore has begun, or that it has written all keys.
    pub(super) fn record(&self, loader: &mut Loader, is_done: bool) -> Result<(), Failure> {
        let mut clusters = self.parents.clone();
        clusters.extend((!is_done).then_some(self.identity));
        let clusters = lineage::encode(&clusters);
        let reply =
            loader.pipeline.call(&[b"HISTORY".as_slice(), b"RESTORED", clusters.as_bytes()])?;
        if is_done && let Value::Error(why) = reply {
            warn(format_args!(
                "the cluster has not recorded this restore, so the next one may need --cluster {}: {}",
                self.identity,
                escape_controls(why)
            ));
        }
        Ok(())
    }
}
