//! Decides whether clients may use what the last release lacks, during a rolling upgrade.
//!
//! The client's node refuses a new command, because an older leader would close the link at it. The leader asks again
//! for the commands of a script, and before it stores what an older member could not read.

use base::protocol::Protocol;
use cluster::Cluster;
use data::store::strong::Tables;
use shards::Shards;

/// Whether all members of this shard that take part in it have the new commands.
pub(crate) fn is_shard_upgraded(cluster: &Cluster, _tables: &Tables) -> bool {
    cluster.all_speak(Protocol::NEW_COMMANDS)
}

/// Whether that holds for all shards, as far as this node knows.
#[inline(never)]
pub(crate) fn all_are_upgraded(
    cluster: &Cluster,
    shards: Option<&Shards>,
    tables: &Tables,
) -> bool {
    is_shard_upgraded(cluster, tables) && shards.is_none_or(Shards::are_others_upgraded)
}
