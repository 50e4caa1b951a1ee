//! Membership changes (`docs/internals/membership.md`): which configuration comes next, and when it may (M5 to M7).
//!
//! The node that receives a request computes the next configuration, and suggests it to the leader until it is chosen.
//! Members then report their progress, until the leader can propose the following step.

use crate::{cluster::Cluster, peers::NotVoting, rollback::has_moved, status::Event};
use base::{
    members::{
        Change, ClusterIdentity, Configuration, Intent, Member, MemberAddress, Quorums, Stage,
        Votes,
    },
    protocol::Protocol,
    record::NodeId,
};

const NO_LEADER: &str = "no leader is elected: during a change or a disaster recovery start that takes more than a \
    majority. Start what is down. If that is gone for good: members rescue";
const LOST_DISKS: &str = "A RESCUE CAN LOSE ACKNOWLEDGED WRITES: all that only lost or damaged disks had, and the \
    writes after them; and deletes may be undone. If a lost disk can be read, start its node from it instead. Save \
    what a damaged one has with `quorate backup --accept-loss DIR FILE`. Then repeat this with --accept-loss";

/// What the databases of this node know about a membership change.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// Whether this node has completed its repair passes under the current configuration (M7).
    pub is_synced: bool,
    pub is_leader: bool,
    /// On a leader, the members that have yet to catch up with its log.
    pub lagging: Votes,
    /// Whether elections have been failing for a long time, although a quorum is reachable.
    pub finds_no_leader: bool,
}

/// Why a change is not made.
#[derive(Debug, PartialEq, Eq)]
pub enum Objection {
    Refused(String),
    /// The change can't be made at the moment, but may be possible later.
    Unavailable(String),
}

/// What the next step of a change waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pending {
    /// These members must become reachable and vote.
    Away(Votes),
    /// These learners are still recovering, that is, copying the data.
    Copying(Votes),
    /// These members have yet to complete their repair passes.
    Passes(Votes),
}

/// The configuration, and the members' releases.
impl Cluster {
    /// Returns the newest configuration that this node knows.
    #[inline]
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.membership.newest(self.peers.members.configuration())
    }

    /// Whether the newest configuration does not list this node.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.configuration().get(self.peers.me()).is_none()
    }

    /// Whether this node is removed or about to be, so that new writes would be lost with it (M7).
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.is_removed()
            || (self.configuration().stage == Stage::Joint && !self.peers.members.own().stays())
    }

    /// Whether a configuration belongs to another cluster, perhaps an earlier one with the same founding members.
    #[must_use]
    pub fn is_foreign(&self, configuration: &Configuration) -> bool {
        let own = self.peers.members.configuration();
        let is_other = match (self.identity(), ClusterIdentity::from_bits(configuration.formed)) {
            _ if !own.is_first() => configuration.formed != own.formed,
            (Some(ours), Some(theirs)) => ours != theirs,
            (_, theirs) => {
                let formed_ms = theirs.map_or(configuration.formed, ClusterIdentity::formed_ms);
                // An accepted proposal can outlive all data directories that its proposer knew.
                self.membership
                    .accepted()
                    .is_none_or(|accepted| accepted.formed != configuration.formed)
                    && self.bootstrap.known_ids().min().is_some_and(|oldest| oldest > formed_ms)
            }
        };
        configuration.cluster != own.cluster || is_other
    }

    /// Reports a chosen configuration that does not list this node.
    pub fn handle_removed(&mut self, configuration: Configuration) {
        // Only the last step of a graceful removal waits until the node has transferred its writes (M7).
        let own = self.peers.members.configuration();
        let is_last_step = own.stage == Stage::Joint && configuration.epoch == own.epoch + 1;
        if is_last_step
            && configuration.stage == Stage::Steady
            && self.peers.members.own().intent == Intent::Leaves
        {
            tracing::info!(
                "this node is removed from the cluster, and stops; it has handed over its data"
            );
        } else {
            tracing::warn!(
                "this node is removed from the cluster, and stops. Its data directory may hold the only \
                 copy of acknowledged writes: save them with `quorate backup DIR FILE`"
            );
        }
        self.membership.on_removed(configuration);
        self.advance(Event::Removed);
    }

    /// Whether this node may have been copying data from the members that `configuration` removes. A node that lost its
    /// configuration with its disk may have copied from nodes that were removed long ago (M11).
    #[must_use]
    pub fn distrusts_removed(&self, configuration: &Configuration) -> bool {
        self.is_waiting() && !self.has_merged() && configuration.stage != Stage::Rescued
    }

    /// Whether this directory has never been part of the cluster, and has had a hello from one of these members.
    #[must_use]
    pub fn is_new_and_has_met(&self, members: &[NodeId]) -> bool {
        // Protocol versions are logged, so they also show the nodes that were met before a restart.
        self.bootstrap.has_never_voted() && members.iter().any(|id| self.protocol_of(*id).is_some())
    }

    /// Returns the newest protocol version that a peer announced in its last hello.
    #[must_use]
    pub fn protocol_of(&self, member: NodeId) -> Option<Protocol> {
        self.membership.protocol(member)
    }

    /// Returns the newest protocol version that this node speaks.
    #[must_use]
    pub const fn own_protocol(&self) -> Protocol {
        self.own_protocol
    }

    /// Whether no member is known to speak less than `protocol`. A member that has never been heard does not count, so
    /// that adding one switches nothing off.
    #[must_use]
    pub fn all_speak(&self, protocol: Protocol) -> bool {
        let mut known = self.peers.members.peers().filter_map(|peer| self.protocol_of(peer));
        self.own_protocol >= protocol && known.all(|its| its >= protocol)
    }

    /// Whether a member last announced a protocol version that this release does not speak.
    #[must_use]
    pub fn is_outdated(&self, member: NodeId) -> bool {
        self.membership.is_outdated(member)
    }
}

/// The steps of a change.
impl Cluster {
    /// Whether this node has a configuration of its own to suggest: one with its new address, or one that it accepted
    /// before Raft.
    #[must_use]
    pub fn has_proposal(&self) -> bool {
        self.membership.accepted().is_some() || has_moved(&self.peers.members)
    }

    /// Whether the configuration needs no further step.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let configuration = self.peers.members.configuration();
        configuration.stage != Stage::Rescued
            && !configuration.is_changing()
            && !self.has_proposal()
    }

    /// Returns what the next step waits for, or `None` if it may be taken.
    #[must_use]
    pub fn pending(&self, progress: &Progress) -> Option<Pending> {
        let (configuration, quorums) = (self.peers.members.configuration(), &self.peers.quorums);
        let joining: Votes = configuration.those(Member::joins).collect();
        let leaving: Votes =
            configuration.those(|member| member.intent == Intent::Leaves).collect();
        let alive: Votes = configuration.those(|member| member.intent != Intent::Dead).collect();
        let synced = self.peers.those(|peer| peer.report.is_some_and(|report| report.is_synced));
        let synced = synced.with(Votes::from_iter(progress.is_synced.then(|| self.peers.me())));
        let voting = self.voting();
        let away = joining.with(leaving).without(self.peers.reachable());
        let copying = joining.without(voting.without(progress.lagging));
        if away.count() > 0 {
            Some(Pending::Away(away))
        } else if copying.count() > 0 {
            Some(Pending::Copying(copying))
        } else if !quorums.is_met(voting) || !Quorums::of(&configuration.advanced()).is_met(voting)
        {
            Some(Pending::Away(alive.without(voting)))
        } else if !quorums.is_met(synced.among(voting)) || !synced.includes(leaving) {
            Some(Pending::Passes(alive.without(synced)))
        } else {
            None
        }
    }

    /// Returns the configuration that this node should suggest next, if any, while the current one is not settled.
    #[must_use]
    pub fn next_configuration(&self, progress: &Progress) -> Option<Configuration> {
        let members = &self.peers.members;
        let next = if let Some(accepted) = self.membership.accepted() {
            // The accepted proposal may have been chosen without anyone knowing.
            Some(accepted.clone())
        } else if has_moved(members) {
            let change = Change::Move(members.me(), members.address(members.me()).clone());
            self.plan(&change, progress).ok().flatten().filter(|_| self.votes())
        } else {
            let is_due =
                members.configuration().stage == Stage::Rescued || self.pending(progress).is_none();
            (is_due && progress.is_leader).then(|| members.configuration().advanced())
        };
        next.map(|next| self.with_identity(next))
    }

    /// Returns the configuration to suggest for a node that asks to be added, or `None` if it is listed already.
    ///
    /// # Errors
    /// If the node can't be added, now or ever.
    pub fn plan_join(
        &self,
        address: MemberAddress,
        progress: &Progress,
    ) -> Result<Option<Configuration>, Objection> {
        let why = match self.peers.members.configuration().at(&address) {
            Some(listed) if self.peers.reachable().contains(listed.id) => {
                format!("another node answers at {address}")
            }
            Some(listed) if listed.intent == Intent::Dead => {
                format!("the last member at {address} is still being removed")
            }
            Some(_) => return Ok(None),
            None => return self.plan(&Change::Add(address), progress),
        };
        Err(Objection::Unavailable(why))
    }

    /// Returns the configuration that makes `change`, or `None` if the current one already reflects it.
    ///
    /// # Errors
    /// If the change can't be made, now or ever.
    pub fn plan(
        &self,
        change: &Change,
        progress: &Progress,
    ) -> Result<Option<Configuration>, Objection> {
        if let Some(why) = self.fence_reason() {
            return Err(Objection::Refused(why.to_owned()));
        }
        let members = &self.peers.members;
        let (reached, count, needed) = self.peers.quorums.tally(self.voting());
        if self.is_removed() && change.apply(self.configuration(), |_| false) == Ok(None) {
            return Ok(None);
        }
        if !self.is_bootstrapped() || self.is_removed() {
            return Err(Objection::Unavailable(self.unavailability().unwrap_or_default()));
        }
        if reached < needed && !matches!(change, Change::Rescue { .. }) {
            return Err(Objection::Unavailable(format!(
                "only {reached} of {count} nodes vote, {needed} needed; start what is down. If that is gone \
                 for good: members rescue"
            )));
        }
        if progress.finds_no_leader && !matches!(change, Change::Rescue { .. }) {
            return Err(Objection::Unavailable(NO_LEADER.to_owned()));
        }
        let has_majority = reached >= needed && !progress.finds_no_leader;
        let keeps_all = matches!(change, Change::Rescue { dead, .. } if dead.is_empty());
        if keeps_all && (has_majority || self.is_being_rescued()) {
            return Ok(None);
        }
        let answers = |id| self.peers.reachable().contains(id);
        let Some(next) =
            change.apply(members.configuration(), answers).map_err(Objection::Refused)?
        else {
            return Ok(None);
        };
        let is_needed = |id| next.get(id).is_some_and(|member| member.intent != Intent::Dead);
        let outdated = members.peers().find(|id| is_needed(*id) && self.is_outdated(*id));
        Err(Objection::Refused(match (outdated, change) {
            (Some(id), _) => {
                format!(
                    "{} ran an earlier release when it was last heard; upgrade it",
                    members.name(id)
                )
            }
            (_, Change::Rescue { .. }) if has_majority => {
                "a majority votes, so no rescue is needed; use: members remove ID --dead".to_owned()
            }
            (_, Change::Rescue { accepts_loss: false, .. }) if keeps_all => LOST_DISKS.to_owned(),
            (_, Change::Rescue { accepts_loss: false, .. }) => format!(
                "A RESCUE CAN LOSE ACKNOWLEDGED WRITES: all, of any key, that did not reach {}; and deletes may \
                 be undone. If the others still run, there are two clusters afterwards. If any of their disks can \
                 be read, start a node from it instead. Otherwise turn them off for good, and repeat this with \
                 --accept-loss",
                next.names().join(" or ")
            ),
            _ => return Ok(Some(self.with_identity(next))),
        }))
    }

    fn is_being_rescued(&self) -> bool {
        self.configuration().stage == Stage::Rescued
            && self.status().reason() == Some(NotVoting::Requested)
    }

    /// Fills in `formed` on the first membership change. The field identifies the bootstrap of the cluster that the
    /// change belongs to.
    fn with_identity(&self, mut configuration: Configuration) -> Configuration {
        if configuration.formed == 0 {
            let identity = self.identity().map(ClusterIdentity::to_bits);
            configuration.formed =
                identity.or_else(|| self.bootstrap.known_ids().max()).unwrap_or_default();
        }
        configuration
    }
}
