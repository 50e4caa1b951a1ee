//! What a node knows about its cluster's role as a standby (`docs/reference/standby.md`).
//!
//! The role is part of the replicated following state. The node does not follow the source itself: it tells its driver
//! when to run a feeder, which is a client of both clusters.

use crate::monitoring::problems::Kind;
use base::time::Millis;
use data::{acl::Edit, store::strong::Following};

/// A copy that is older than this is a problem. A failover at either side takes less.
const AGE_MAX: Millis = Millis(15_000);

/// What a feeder is started for. When any of it changes, the feeder must lose its connections to the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeederTask {
    /// The term in which the node leads.
    pub term: u64,
    /// 0 if the cluster has yet to become the standby that `--standby-of` asks for.
    pub epoch: u64,
}

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Standby {
    /// Whether the node has the setting `standby-of`.
    pub(crate) is_configured: bool,
    /// Why this node's feeder does not get on.
    pub(crate) failure: Option<String>,
    /// The change of users that the feeder has requested, until it is passed to the log.
    pub(crate) copied_edit: Option<Edit>,
}

impl Standby {
    /// Whether the leader of the first shard must run a feeder.
    #[inline]
    pub(crate) fn needs_feeder(&self, following: &Following) -> bool {
        following.standby_source().is_some() || self.is_pending(following)
    }

    #[inline]
    pub(crate) fn is_pending(&self, following: &Following) -> bool {
        self.is_configured && following.epoch() == 0
    }

    pub(crate) fn problem(
        &self,
        following: &Following,
        is_first_shard: bool,
        wall_ms: u64,
    ) -> Option<(Kind, String)> {
        let state = match following.age_ms(wall_ms) {
            Some(ms) if ms > AGE_MAX.0 => format!("the copy is {} s old", ms / 1000),
            None if following.standby_source().is_some() => {
                "there is no complete copy of the source yet".to_owned()
            }
            _ if is_first_shard && self.is_pending(following) => {
                "standby-of is set, but this cluster is no standby".to_owned()
            }
            _ => return None,
        };
        let text = match &self.failure {
            Some(failure) => format!("{state}: {failure}"),
            None if self.is_pending(following) => {
                format!("{state}; it must be unused, and all its nodes need the setting")
            }
            None if self.needs_feeder(following) => {
                format!("{state}; a failure would show in the leader's status and log")
            }
            None => format!("{state}; check the source and `quorate import --follow`"),
        };
        Some((Kind::StandbyBehind, text))
    }
}
