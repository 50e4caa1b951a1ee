//! Decides whether clients may use what the last release lacks, during a rolling upgrade.
//!
//! The client's node refuses a new command, because an older leader would close the link at it. The leader asks again
//! for the commands of a script, and before it stores what an older member could not read. From then on
//! such a member is refused instead.

use base::{protocol::Protocol, record::NodeId};
use cluster::Cluster;
use data::store::strong::Tables;
use shards::Shards;

/// Whether all members of this shard that take part in it have the new commands.
pub(crate) fn is_shard_upgraded(cluster: &Cluster, tables: &Tables) -> bool {
    tables.has_had_extended_streams || cluster.all_speak(Protocol::NEW_COMMANDS)
}

/// Whether a member that speaks `protocol` could not read the log of this node.
pub(crate) fn is_log_too_new(protocol: Protocol, tables: &Tables) -> bool {
    tables.has_had_extended_streams && protocol < Protocol::NEW_COMMANDS
}

/// Like `is_log_too_new`, by the protocol that a member has last announced.
pub(crate) fn is_log_too_new_for(member: NodeId, cluster: &Cluster, tables: &Tables) -> bool {
    cluster.protocol_of(member).is_some_and(|protocol| is_log_too_new(protocol, tables))
}

/// Whether all members of all shards have the new commands, as far as this node knows.
#[inline(never)]
pub(crate) fn all_are_upgraded(
    cluster: &Cluster,
    shards: Option<&Shards>,
    tables: &Tables,
) -> bool {
    is_shard_upgraded(cluster, tables) && shards.is_none_or(Shards::are_others_upgraded)
}
