//! The feeder of a promoted cluster watches the former source. After a forced promotion it fences that whenever it is
//! open, until it has become a standby. From then on it fences only a new cluster at its addresses, which has lost its
//! disks and with them its role.

use base::probe::{Mutant, planted};
use client::{ConnectOptions, LeaderClient, Remote, Targets};
use data::store::strong::Following;
use tool::Failure;

use super::{find_node_that, is_same_cluster, own_addresses};
use crate::follow::status::{self, IS_STANDBY, ShardStatus};

/// Looks at the former source once. `own` is the state of the first shard of `cluster`.
pub(super) fn watch(
    cluster: &mut LeaderClient<'_>,
    own: &ShardStatus,
    login: &ConnectOptions,
) -> Result<(), Failure> {
    let addresses = Targets::parse(own.former_source.as_deref().unwrap_or_default())?;
    let info = cluster.call(&["INFO", "server"])?;
    // The name of the source may have been pointed at this cluster.
    let is_other = |node: &mut Remote| {
        if is_same_cluster(&info, node)? {
            return Err(Failure::Remote(format!("{} leads to this cluster", node.address)));
        }
        Ok(())
    };
    let (mut node, shards) = find_node_that(&addresses, &login.for_targets(&addresses)?, is_other)?;
    let follows = |it: &ShardStatus| it.standby_source().is_some() || !it.positions.is_empty();
    if shards.iter().all(follows) {
        if own.watch == IS_STANDBY {
            return Ok(());
        }
        return set_state(cluster, own.epoch, IS_STANDBY);
    } else if own.watch == IS_STANDBY && shards[0].epoch > 0 {
        // An operator has opened the standby.
        return set_state(cluster, own.epoch, "");
    }
    if shards.iter().any(|shard| shard.source.is_none()) {
        if own.watch != Following::IS_UNFENCED {
            set_state(cluster, own.epoch, Following::IS_UNFENCED)?;
        }
        fence(cluster, own, &mut node, &shards)?;
    } else if own.watch == Following::IS_FENCED {
        return Ok(());
    }
    set_state(cluster, own.epoch, Following::IS_FENCED)
}

/// Sets the field [`Following::WATCH`].
pub(super) fn set_state(
    cluster: &mut LeaderClient<'_>,
    epoch: u64,
    state: &str,
) -> Result<(), Failure> {
    cluster.call(&["FOLLOW", "SET", &epoch.to_string(), "WATCH", state]).map(drop)
}

/// The source can become the rightful open cluster only through a new epoch. So this cluster checks that it is still
/// watching after it has read that epoch, and makes it the condition of the fence.
fn fence(
    cluster: &mut LeaderClient<'_>,
    own: &ShardStatus,
    source: &mut Remote,
    shards: &[ShardStatus],
) -> Result<(), Failure> {
    let current = &status::fetch(cluster)?[0];
    let has_ended = current.epoch != own.epoch || current.watch.is_empty();
    if has_ended || planted(Mutant::IgnoresFormerSource) {
        return Err(Failure::Remote(format!("{} is open", source.address)));
    }
    let successor = format!("redis://{}", own_addresses(&[], cluster.nodes, &source.address)?[0]);
    let name = shards.iter().find_map(|shard| shard.source.as_ref()).unwrap_or(&successor);
    let fenced = source.call(&["FOLLOW", "START", name, "IFEPOCH", &shards[0].epoch.to_string()]);
    fenced.map(drop).map_err(|it| Failure::Remote(format!("it is open, and can't be fenced: {it}")))
}
