//! The cluster configuration (`Configuration`): the list of members in one epoch (`docs/internals/membership.md`). Its
//! encoding:
//!
//! ```text
//!  cluster u64, formed u64, epoch u32, next id u16, stage u8
//!  for each member: id u16, voter u8, intent u8, size of its name u16, name
//! ```

use xxhash_rust::xxh3::xxh3_64;

use super::{
    ClusterIdentity,
    address::{MEMBERS_MAX, MemberAddress, NAME_SIZE_MAX},
};
use crate::record::{
    NodeId,
    fields::{Body, Fields},
};

/// The maximum number of member ids over a cluster's life. Each id takes 8 bytes of every heartbeat, permanently.
pub const IDS_MAX: usize = 8000;

/// Maximum bytes of an encoded configuration.
pub const CONFIGURATION_SIZE_MAX: usize = 23 + MEMBERS_MAX * (6 + NAME_SIZE_MAX);

/// The highest epoch that is decoded. It leaves room to increment any epoch without overflow.
const EPOCH_MAX: u32 = u32::MAX / 2;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Configuration {
    /// The hash of the founders' names.
    pub cluster: u64,
    /// The [identity](ClusterIdentity) of the cluster; 0 before the first membership change. If the cluster had
    /// no identity at that change, this is its highest directory id, which distinguishes it from a cluster that is
    /// founded later at the same addresses.
    pub formed: u64,
    pub epoch: u32,
    /// The lowest id that a new member can get. Lower ids that are not listed are never used again.
    pub next_id: u16,
    pub stage: Stage,
    /// The members, sorted by id. No two have the same [bit](NodeId::bit).
    pub members: Vec<Member>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stage {
    /// A quorum is a majority of the voters.
    Steady,
    /// Joint consensus: a quorum is both a majority of the voters and a majority of the members that stay.
    Joint,
    /// An operator has forced this configuration, without a quorum. Its members merge their data before they vote.
    Rescued,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    pub id: NodeId,
    pub address: MemberAddress,
    /// The address as text.
    pub name: String,
    /// Whether the member is a voter. Otherwise it is a learner.
    pub is_voter: bool,
    pub intent: Intent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Intent {
    Stays,
    /// The member is removed once it has handed over its data.
    Leaves,
    /// The member is removed without waiting for it.
    Dead,
}

impl Member {
    pub(super) fn new(id: NodeId, address: MemberAddress, is_voter: bool) -> Self {
        Self { id, name: address.to_string(), address, is_voter, intent: Intent::Stays }
    }

    pub fn stays(&self) -> bool {
        self.intent == Intent::Stays
    }

    /// Whether this member is a learner that is to become a voter.
    pub fn joins(&self) -> bool {
        self.stays() && !self.is_voter
    }

    pub const fn state(&self) -> &'static str {
        match self.intent {
            Intent::Stays if self.is_voter => "active",
            Intent::Stays => "joining",
            Intent::Leaves => "leaving",
            Intent::Dead => "dead",
        }
    }
}

impl Configuration {
    /// Returns the initial configuration (epoch 1), in which all founders are voters.
    pub fn first(mut founders: Vec<MemberAddress>) -> Self {
        founders.sort_by_cached_key(ToString::to_string);
        let next_id = founders.len() as u16;
        let members =
            (0..).zip(founders).map(|(id, address)| Member::new(NodeId(id), address, true));
        let configuration = Self {
            cluster: 0,
            formed: 0,
            epoch: 1,
            next_id,
            stage: Stage::Steady,
            members: members.collect(),
        };
        Self { cluster: xxh3_64(configuration.names().join("\n").as_bytes()), ..configuration }
    }

    pub const fn is_first(&self) -> bool {
        self.epoch == 1
    }

    /// Returns the identity of the cluster, or `None` before its first membership change. A cluster that had chosen
    /// none by then has one that is derived from `formed`, on which all members agree.
    pub fn identity(&self) -> Option<ClusterIdentity> {
        let derived = || ClusterIdentity::of(&[self.formed]);
        (!self.is_first()).then(|| ClusterIdentity::from_bits(self.formed).unwrap_or_else(derived))
    }

    pub fn get(&self, id: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    pub fn at(&self, address: &MemberAddress) -> Option<&Member> {
        self.members.iter().find(|member| member.address == *address)
    }

    pub fn names(&self) -> Vec<String> {
        self.members.iter().map(|member| member.name.clone()).collect()
    }

    /// Returns the ids of the members for which `which` is true.
    pub fn those(&self, which: impl Fn(&Member) -> bool) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(move |member| which(member)).map(|member| member.id)
    }

    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.those(|member| member.is_voter)
    }

    /// Returns the voters, or the new voters if the configuration is joint.
    pub fn candidates(&self) -> impl Iterator<Item = NodeId> {
        self.those(
            |member| if self.stage == Stage::Joint { member.stays() } else { member.is_voter },
        )
    }

    /// Whether members are being added or removed.
    pub fn is_changing(&self) -> bool {
        self.members.iter().any(|member| !(member.stays() && member.is_voter))
    }

    /// Returns the next configuration of the membership change in progress (M4).
    #[must_use]
    pub fn advanced(&self) -> Self {
        let mut next = Self { epoch: self.epoch + 1, stage: Stage::Steady, ..self.clone() };
        match self.stage {
            Stage::Steady => next.stage = Stage::Joint,
            Stage::Joint => {
                next.members.retain(Member::stays);
                next.members.iter_mut().for_each(|member| member.is_voter = true);
            }
            Stage::Rescued => {}
        }
        next
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        Body::of(&mut out)
            .u64(self.cluster)
            .u64(self.formed)
            .u32(self.epoch)
            .u16(self.next_id)
            .u8(self.stage as u8);
        for Member { id, name, is_voter, intent, .. } in &self.members {
            Body::of(&mut out).node(*id).flag(*is_voter).u8(*intent as u8).sized(name.as_bytes());
        }
        out
    }

    /// Decodes a configuration. Returns `None` if the bytes are malformed, or if no cluster can have that
    /// configuration.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields::of(bytes);
        let (cluster, formed, epoch, next_id) =
            (fields.u64()?, fields.u64()?, fields.u32()?, fields.u16()?);
        let stage =
            *[Stage::Steady, Stage::Joint, Stage::Rescued].get(usize::from(fields.u8()?))?;
        let mut members: Vec<Member> = Vec::new();
        while !fields.is_empty() {
            let (id, is_voter) = (fields.node()?, fields.flag()?);
            let intent =
                *[Intent::Stays, Intent::Leaves, Intent::Dead].get(usize::from(fields.u8()?))?;
            let address = MemberAddress::decode(fields.sized()?)?;
            if id.0 >= next_id
                || members.iter().any(|other| other.id >= id || other.id.bit() == id.bit())
            {
                return None;
            }
            members.push(Member { intent, ..Member::new(id, address, is_voter) });
        }
        let can_serve =
            members.iter().any(|member| member.is_voter) && members.iter().any(Member::stays);
        let fits = (1..=EPOCH_MAX).contains(&epoch) && usize::from(next_id) <= IDS_MAX;
        (can_serve && fits).then_some(Self { cluster, formed, epoch, next_id, stage, members })
    }
}
