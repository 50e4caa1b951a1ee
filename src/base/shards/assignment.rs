//! The target assignment: the list of shards, and which of them should own each slot. Only the first shard changes it;
//! the others keep a copy.
//!
//! The target assignment never decides who serves a request (S3). It only tells each shard which of its slots to give
//! away. A shard begins a move only under the newest target assignment in its own log, so the first shard knows when no
//! more moves can begin.

use super::{
    catalog::Catalog,
    owners::{Owner, Owners, ShardId},
    slots::Slots,
};
use crate::{
    members::{MEMBERS_MAX, MemberAddress},
    record::fields::{Body, Fields},
};
use std::sync::Arc;

/// The maximum number of shards. Each node has a link to each shard.
pub const SHARDS_MAX: usize = 1024;
/// The maximum number of shard ids over a cluster's life, including those of clusters that were refused.
pub const IDS_MAX: u16 = 50_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TargetAssignment {
    /// A random nonzero number that distinguishes this cluster from others.
    pub cluster: u64,
    /// The version of the target assignment, which rises with each change.
    pub number: u64,
    next_id: u16,
    /// Whether moves are stopped, so that no new one starts.
    pub is_stopped: bool,
    /// The bytes of keys per second that a shard may send in a move; 0 for no limit.
    pub rate: u64,
    /// Whether the operator accepts that cross-slot requests will fail once there is a second shard.
    pub accepts_cross_slot: bool,
    /// The shards, sorted by id, starting with the first shard.
    pub shards: Vec<Shard>,
    /// The shard that should own each slot. The epochs are unused.
    pub targets: Owners,
    /// Why the last cluster that was to be added did not become a shard. Empty if it did.
    pub refusal: String,
    pub catalog: Arc<Catalog>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Shard {
    pub id: ShardId,
    pub phase: Phase,
    /// A random number that the shard chose when it joined. It identifies the shard, because an address may later lead
    /// to another cluster.
    pub token: u64,
    pub members: Vec<MemberAddress>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// The cluster has not agreed to become a shard yet.
    Joining,
    Active,
    /// The shard is removed once the others have taken all its slots.
    Leaving,
}

impl Phase {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Joining => "joining",
            Self::Leaving => "leaving",
        }
    }
}

impl TargetAssignment {
    /// Whether these slots may now be moved to `shard`: all are assigned to it, and moves are not stopped.
    #[must_use]
    pub fn moves_to(&self, slots: &Slots, shard: ShardId) -> bool {
        !self.is_stopped && self.targets.within(slots).all(|(_, target)| target.shard == shard)
    }

    /// Returns the target assignment of a cluster with one shard.
    #[must_use]
    pub fn first(cluster: u64, slots: u32) -> Self {
        let first =
            Shard { id: ShardId::FIRST, phase: Phase::Active, token: 0, members: Vec::new() };
        Self {
            cluster: cluster.max(1),
            number: 0,
            next_id: 1,
            is_stopped: false,
            rate: 0,
            accepts_cross_slot: false,
            shards: vec![first],
            targets: Owners::first(slots),
            refusal: String::new(),
            catalog: Arc::default(),
        }
    }

    /// Returns the id for the next shard. All shards that were ever listed have a lower id.
    #[must_use]
    pub const fn next_id(&self) -> ShardId {
        ShardId(self.next_id)
    }

    #[must_use]
    pub fn get(&self, id: ShardId) -> Option<&Shard> {
        self.shards.get(self.place_of(id)?)
    }

    /// Whether a shard was listed once, and no longer is. Any other shard that is not listed may be added later.
    #[must_use]
    pub fn has_removed(&self, id: ShardId) -> bool {
        id < self.next_id() && self.get(id).is_none()
    }

    pub fn get_mut(&mut self, id: ShardId) -> Option<&mut Shard> {
        self.place_of(id).map(|at| &mut self.shards[at])
    }

    fn place_of(&self, id: ShardId) -> Option<usize> {
        self.shards.binary_search_by_key(&id, |shard| shard.id).ok()
    }

    pub fn those(&self, phase: Phase) -> impl Iterator<Item = &Shard> {
        self.shards.iter().filter(move |shard| shard.phase == phase)
    }

    /// Whether a shard other than the first one has slots, or may get some.
    #[must_use]
    pub fn has_several(&self) -> bool {
        self.shards.iter().skip(1).any(|shard| shard.phase != Phase::Joining)
    }

    /// Adds the cluster of the node at this address as a joining shard, unless it is already listed. Returns the
    /// shard's id.
    ///
    /// # Errors
    /// With the reason why the shard can't be added.
    pub fn add(&mut self, address: MemberAddress) -> Result<ShardId, &'static str> {
        match self.shards.iter().find(|shard| shard.members.contains(&address)) {
            Some(Shard { id: ShardId::FIRST, .. }) => {
                Err("that node is a member of the first shard")
            }
            Some(Shard { phase: Phase::Leaving, .. }) => Err(
                "that shard is being removed; wait until it is, and start it with empty directories",
            ),
            Some(listed) => Ok(listed.id),
            None if self.shards.len() >= SHARDS_MAX.min(self.targets.slots() as usize) => {
                Err("the cluster has as many shards as it can have")
            }
            None if self.next_id >= IDS_MAX => {
                Err("the cluster has used up its numbers for shards")
            }
            None => {
                let id = ShardId(self.next_id);
                self.shards.push(Shard {
                    id,
                    phase: Phase::Joining,
                    token: 0,
                    members: vec![address],
                });
                (self.next_id, self.refusal) = (id.0 + 1, String::new());
                Ok(id)
            }
        }
    }

    /// Starts to drain a shard, unless it is already draining or removed.
    ///
    /// # Errors
    /// With the reason why the shard can't be removed.
    pub fn remove(&mut self, id: ShardId) -> Result<(), &'static str> {
        match self.get(id).map(|shard| shard.phase) {
            _ if id == ShardId::FIRST => {
                return Err("shard 0 keeps the list of shards, and can't be removed");
            }
            None if id.0 >= self.next_id => {
                return Err("there is no such shard; SHARDS lists them");
            }
            Some(Phase::Active) => self.set_phase(id, Phase::Leaving),
            Some(Phase::Joining) => self.forget(id),
            Some(Phase::Leaving) | None => {}
        }
        Ok(())
    }

    /// Takes a shard off the list. The shard must own no slots, and none may be on their way to it.
    pub fn forget(&mut self, id: ShardId) {
        self.shards.retain(|shard| shard.id != id);
    }

    /// Sets a shard's phase, and gives each active shard an equal share of the slots, with as few moves as possible.
    pub fn set_phase(&mut self, id: ShardId, phase: Phase) {
        self.get_mut(id).into_iter().for_each(|shard| shard.phase = phase);
        let (slots, count) = (self.targets.slots(), self.those(Phase::Active).count() as u32);
        let (mut spare, mut wanted, mut place) = (Vec::<Slots>::new(), Vec::new(), 0);
        for shard in &self.shards {
            let is_active = shard.phase == Phase::Active;
            let mut share =
                if is_active { slots / count + u32::from(place < slots % count) } else { 0 };
            place += u32::from(is_active);
            for run in self.targets.slots_of(shard.id).ranges() {
                let kept = share.min(run.end - run.start);
                spare.push(run.start + kept..run.end);
                share -= kept;
            }
            wanted.push((shard.id, share));
        }
        for (shard, mut count) in wanted {
            while count > 0
                && let Some(run) = spare.last_mut()
            {
                let taken = count.min(run.end - run.start);
                self.targets.set(&(run.end - taken..run.end), Owner { shard, epoch: 0 });
                (run.end, count) = (run.end - taken, count - taken);
                spare.pop_if(|run| run.start == run.end);
            }
        }
    }

    pub fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        let out = out
            .u64(self.cluster)
            .u64(self.number)
            .u16(self.next_id)
            .u8(u8::from(self.is_stopped) | u8::from(self.accepts_cross_slot) << 1)
            .u64(self.rate);
        let add = |out: Body<'o>, Shard { id, phase, token, members }: &Shard| {
            encode_addresses(members, out.u16(id.0).u8(*phase as u8).u64(*token))
        };
        let out = self.shards.iter().fold(out.u16(self.shards.len() as u16), add);
        self.catalog.encode(self.targets.encode(out).long(self.refusal.as_bytes()))
    }

    /// Returns the refusal for a cluster that is already one of the shards. A target assignment stores only the text of
    /// a refusal, so these words are part of its format.
    #[must_use]
    pub fn refusal_of_existing(shard: ShardId) -> String {
        format!("it is shard {shard} already")
    }

    /// Returns the shard that a refusal from [`Self::refusal_of_existing`] names. `None` for any other refusal.
    #[must_use]
    pub fn existing_shard_in(refusal: &str) -> Option<ShardId> {
        let (_, id) = refusal.strip_suffix(" already")?.rsplit_once("it is shard ")?;
        id.parse().ok().map(ShardId)
    }

    /// Decodes a target assignment. Returns `None` if the bytes are malformed, or if no cluster can have that target
    /// assignment.
    pub fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let (cluster, number, next_id) = (fields.u64()?, fields.u64()?, fields.u16()?);
        let (flags, rate) = (fields.u8().filter(|flags| *flags < 4)?, fields.u64()?);
        let (is_stopped, accepts_cross_slot) = (flags & 1 > 0, flags & 2 > 0);
        let mut shards = Vec::<Shard>::new();
        for _ in 0..fields.u16().filter(|count| usize::from(*count) <= SHARDS_MAX)? {
            let id = ShardId(fields.u16()?);
            let phase =
                *[Phase::Joining, Phase::Active, Phase::Leaving].get(usize::from(fields.u8()?))?;
            (id.0 < next_id && shards.last().is_none_or(|last| last.id < id)).then_some(())?;
            shards.push(Shard {
                id,
                phase,
                token: fields.u64()?,
                members: decode_addresses(fields)?,
            });
        }
        let (targets, refusal) =
            (Owners::decode(fields)?, str::from_utf8(fields.long()?).ok()?.to_owned());
        let has_first =
            matches!(shards.first(), Some(Shard { id: ShardId::FIRST, phase: Phase::Active, .. }));
        let fits = has_first && cluster > 0 && next_id <= IDS_MAX && number < u64::MAX / 2;
        fits.then_some(Self {
            cluster,
            number,
            next_id,
            is_stopped,
            rate,
            accepts_cross_slot,
            shards,
            targets,
            refusal,
            catalog: Arc::new(Catalog::decode(fields)?),
        })
    }
}

/// Encodes the addresses of a shard's members.
pub fn encode_addresses<'o>(members: &[MemberAddress], out: Body<'o>) -> Body<'o> {
    members
        .iter()
        .fold(out.u8(members.len() as u8), |out, member| out.sized(member.to_string().as_bytes()))
}

pub fn decode_addresses(fields: &mut Fields<'_>) -> Option<Vec<MemberAddress>> {
    let count = fields.u8().filter(|count| usize::from(*count) <= MEMBERS_MAX)?;
    (0..count).map(|_| MemberAddress::decode(fields.sized()?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slot::SLOTS;

    fn address(port: u16) -> MemberAddress {
        MemberAddress::parse(&format!("localhost:{port}")).unwrap()
    }

    /// Sets a shard's phase, checks that the shares are equal, and returns how many slots must move.
    fn change(assignment: &mut TargetAssignment, id: ShardId, phase: Phase) -> u32 {
        let before = assignment.targets.clone();
        assignment.set_phase(id, phase);
        let count = assignment.those(Phase::Active).count() as u32;
        let shares = assignment
            .those(Phase::Active)
            .map(|shard| assignment.targets.slots_of(shard.id).len());
        assert_eq!(shares.inspect(|share| assert!(share - SLOTS / count <= 1)).sum::<u32>(), SLOTS);
        (0..SLOTS).filter(|slot| before.of(*slot) != assignment.targets.of(*slot)).count() as u32
    }

    #[test]
    fn only_the_share_of_a_new_or_leaving_shard_moves() {
        let mut assignment = TargetAssignment::first(7, SLOTS);
        for port in 1..20 {
            let id = assignment.add(address(port)).unwrap();
            assert_eq!(
                change(&mut assignment, id, Phase::Active),
                assignment.targets.slots_of(id).len()
            );
        }
        let share = assignment.targets.slots_of(ShardId(3)).len();
        assert_eq!(change(&mut assignment, ShardId(3), Phase::Leaving), share);
        let mut bytes = Vec::new();
        assignment.encode(Body::of(&mut bytes));
        assert_eq!(TargetAssignment::decode(&mut Fields::of(&bytes)), Some(assignment));
    }

    #[test]
    fn adding_and_removing_can_be_repeated() {
        let mut assignment = TargetAssignment::first(7, 16);
        assert_eq!([assignment.add(address(1)), assignment.add(address(1))], [Ok(ShardId(1)); 2]);
        assert!(!assignment.has_several());
        assert_eq!([assignment.remove(ShardId(1)), assignment.remove(ShardId(1))], [Ok(()); 2]);
        assert!(assignment.remove(ShardId(0)).is_err() && assignment.remove(ShardId(2)).is_err());
        assert_eq!(assignment.add(address(1)), Ok(ShardId(2)));
    }
}
