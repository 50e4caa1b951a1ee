//! The logged facts about the membership besides the configuration in use: a newer configuration, a proposal from
//! before Raft, and the protocol version of each member.

use std::collections::BTreeMap;

use base::{
    members::Configuration,
    protocol::Protocol,
    record::{Ballot, NodeId},
};
use log::Entry;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Membership {
    /// The newest chosen configuration, if it is not the one that this node runs with. That is the case while the log
    /// is replayed, and permanently if it does not list this node.
    newer: Option<Configuration>,
    /// A proposal for the next configuration that this node accepted while it ran a release before Raft.
    accepted: Option<(Ballot, Configuration)>,
    /// By peer: the newest protocol version that it announced in its last hello.
    protocols: BTreeMap<NodeId, u64>,
}

impl Membership {
    /// Replays a configuration from the log. It is chosen if it has no ballot. `own` is the one in use.
    pub(crate) fn replay(
        &mut self,
        own: &Configuration,
        ballot: Ballot,
        configuration: Configuration,
    ) {
        if ballot != Ballot::NONE {
            let is_later = |(known, old): &(Ballot, Configuration)| {
                (configuration.epoch, ballot) >= (old.epoch, *known)
            };
            if self.accepted.as_ref().is_none_or(is_later) {
                self.accepted = Some((ballot, configuration));
            }
        } else if configuration.epoch > own.epoch && configuration.epoch >= self.newest(own).epoch {
            self.newer = Some(configuration);
        }
    }

    pub(crate) fn write_checkpoint(&self, own: &Configuration, out: &mut Vec<u8>) {
        let chosen = self.newest(own);
        if !chosen.is_first() {
            Entry::Configuration { ballot: Ballot::NONE, configuration: &chosen.encode() }
                .encode(out);
        }
        if let Some((ballot, configuration)) = &self.accepted {
            Entry::Configuration { ballot: *ballot, configuration: &configuration.encode() }
                .encode(out);
        }
        for (&member, &version) in &self.protocols {
            Entry::Protocol { member, version }.encode(out);
        }
    }

    /// Records that the node `me` now runs with this configuration.
    pub(crate) fn on_adopted(&mut self, me: NodeId, configuration: &Configuration) {
        self.newer.take_if(|newer| newer.get(me).is_some());
        self.accepted.take_if(|(_, accepted)| accepted.epoch <= configuration.epoch);
        self.protocols.retain(|id, _| configuration.get(*id).is_some());
    }

    /// Records a chosen configuration that does not list this node.
    pub(crate) fn on_removed(&mut self, configuration: Configuration) {
        self.newer = Some(configuration);
    }

    /// Records a member's protocol version. Returns whether it has changed.
    pub(crate) fn on_protocol(&mut self, member: NodeId, version: u64) -> bool {
        self.protocols.insert(member, version) != Some(version)
    }

    #[inline]
    pub(crate) fn newest<'a>(&'a self, own: &'a Configuration) -> &'a Configuration {
        self.newer.as_ref().unwrap_or(own)
    }

    pub(crate) fn accepted(&self) -> Option<&Configuration> {
        self.accepted.as_ref().map(|(_, configuration)| configuration)
    }

    pub(crate) fn protocol(&self, member: NodeId) -> Option<Protocol> {
        let version = *self.protocols.get(&member)?;
        Some(Protocol(u16::try_from(version).unwrap_or(u16::MAX)))
    }

    pub(crate) fn knows_protocols(&self) -> bool {
        !self.protocols.is_empty()
    }

    /// Whether a member's last hello announced a version that this release does not speak.
    pub(crate) fn is_outdated(&self, member: NodeId) -> bool {
        self.protocol(member).is_some_and(|version| version < Protocol::OLDEST)
    }
}
