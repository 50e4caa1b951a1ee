//! A cluster that has been a shard, and whose log has no shard state after an accepted loss (S13).
//!
//! Without a shard state a cluster serves all slots. So a member that knows of shards refuses requests from the moment
//! it accepts the loss, and tells its peers. The next leader logs a [`Mark`], which keeps all members closed across
//! restarts. That ends with a new shard state, or when an operator says that no other shard is left.

use crate::replication::raft_log::RaftLog;
use base::{record::Version, time::Instant};
use data::store::strong::{Change, Tables};
use raft::{DataLoss, TERMS_SKIPPED};

/// The field of the following state that holds the mark. Earlier releases keep such a field without reading it.
const FIELD: &[u8] = b" shards";

/// What a log without a shard state says about its loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    None,
    /// The cluster may be one of several shards.
    Lost,
    /// An operator has said that no other shard is left.
    Alone,
}

impl Mark {
    pub fn of(tables: &Tables) -> Self {
        let value = tables.metadata.following().field(FIELD);
        [Self::Lost, Self::Alone].into_iter().find(|it| it.value() == value).unwrap_or(Self::None)
    }

    pub(crate) const fn change(self, version: Version) -> Change<'static> {
        Change::Following { version, stream: FIELD, value: self.value() }
    }

    const fn value(self) -> &'static [u8] {
        match self {
            Self::None => b"",
            Self::Lost => b"lost",
            Self::Alone => b"alone",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct LostState {
    /// Since when this node has known that the shard state is lost.
    pub since: Option<Instant>,
}

impl LostState {
    /// Finds out whether the shard state is lost. `knows_of_shards` is whether this node's directory or a peer says
    /// that the cluster has had one. Returns the mark that a leader must log, if any.
    pub fn update(
        &mut self,
        now: Instant,
        knows_of_shards: bool,
        log: &RaftLog,
        tables: &Tables,
    ) -> Option<Mark> {
        let mark = Mark::of(tables);
        if tables.metadata.shard_state().is_some() {
            self.since = None;
            return (mark != Mark::None).then_some(Mark::None);
        }
        // At other times a member without a shard state is merely behind.
        let follows_loss = log.raft.promise().data_loss == DataLoss::Accepted
            || (log.raft.leads().is_some() && log.raft.term().0 >= TERMS_SKIPPED);
        let is_lost = match mark {
            Mark::None => self.since.is_some() || (knows_of_shards && follows_loss),
            Mark::Lost => true,
            Mark::Alone => false,
        };
        self.since = is_lost.then(|| self.since.unwrap_or(now));
        (is_lost && mark == Mark::None).then_some(Mark::Lost)
    }
}
