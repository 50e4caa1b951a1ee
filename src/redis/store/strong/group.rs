//! What a cluster knows of its *group*: the clusters that are or were standbys of each other, of which at most one may
//! be open (`docs/internals/standby-stream.md#one-open-cluster`).
//!
//! Each promotion begins a generation above all known ones. An open cluster is outdated once it hears that another is
//! open in a later generation. Views are merged in any order with the same result, so a late or repeated request does
//! no harm. As text, and in the fields of [`Following`], a view is a header and a record for each cluster:
//!
//! ```text
//! GROUP JOINED OWN|ID GENERATION REVISION ROLE ADDRESSES|...
//! ```

use std::{collections::BTreeMap, fmt};

use base::probe::{Mutant, planted};
use xxhash_rust::xxh3::xxh3_64;

use super::following::Following;

/// Maximum number of clusters in a view. Beyond it, detached clusters and those of old generations are forgotten.
const CLUSTERS_MAX: usize = 64;
/// Maximum size of a cluster's list of addresses, with which its record still fits a field.
const ADDRESSES_SIZE_MAX: usize = 184;
/// The generation of a cluster that is open without having been promoted.
const FIRST_GENERATION: u64 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    id: u64,
    /// Rises whenever this cluster changes its group, so that a late request does not take it back.
    joined: u64,
    /// The ID of the cluster whose view this is. It is always among `clusters`.
    own: u64,
    clusters: BTreeMap<u64, Peer>,
}

/// A cluster of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The generation in which it was last opened, or 0.
    generation: u64,
    /// Rises with each change of the role or the addresses.
    revision: u64,
    pub role: Role,
    /// Separated by commas.
    pub addresses: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The cluster was seen in another group.
    Detached,
    /// The cluster has heard of a later generation, and keeps its own keys.
    Fenced,
    Open,
    Standby,
}

impl Group {
    /// Returns the view of a source that gets its first standby. The group and the source are named after the source's
    /// `identity`, so two standbys that begin at once found the same group.
    #[must_use]
    pub fn found(identity: &str, addresses: &str) -> Self {
        let id = xxh3_64(identity.as_bytes());
        let own = Peer { generation: FIRST_GENERATION, role: Role::Open, ..Peer::NEW };
        let clusters = BTreeMap::from([(id, own)]);
        let mut group = Self { id, joined: 0, own: id, clusters };
        group.add_addresses(addresses);
        group
    }

    /// Returns the stored view, if there is one.
    #[must_use]
    pub fn of(following: &Following) -> Option<Self> {
        if !following.has_fields() {
            return None;
        }
        let fields = (0..=CLUSTERS_MAX).map(|at| following.field(Self::field(at).as_bytes()));
        let records = fields.map_while(|it| str::from_utf8(it).ok().filter(|it| !it.is_empty()));
        let mut group = Self::from_records(records)?;
        // A leader of an earlier release demotes a cluster without changing its view.
        if following.standby_source().is_some() {
            group.set_role(Role::Standby);
        }
        Some(group)
    }

    /// Whether the stored view has a second cluster. This is cheap enough for every turn.
    #[inline]
    #[must_use]
    pub fn has_others(following: &Following) -> bool {
        !following.field(b" group2").is_empty()
    }

    /// Returns the name and the value of each field of [`Following`] that stores a view. Unused ones are empty.
    pub fn fields(&self) -> impl Iterator<Item = (String, String)> {
        let mut records = self.records();
        (0..=CLUSTERS_MAX).map(move |at| (Self::field(at), records.next().unwrap_or_default()))
    }

    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::from_records(text.split('|'))
    }

    #[must_use]
    pub fn own(&self) -> &Peer {
        &self.clusters[&self.own]
    }

    /// Iterates over the other clusters that have not left.
    pub fn others(&self) -> impl Iterator<Item = &Peer> {
        let others = self.clusters.iter().filter(|(id, _)| **id != self.own);
        others.map(|(_, peer)| peer).filter(|peer| peer.role != Role::Detached)
    }

    /// Returns the cluster that is open in the latest generation, if that is later than this cluster's.
    #[must_use]
    pub fn successor(&self) -> Option<&Peer> {
        self.open_after(self.own)
    }

    /// Like [`Self::successor`], for the other cluster at these addresses.
    #[must_use]
    pub fn successor_of(&self, addresses: &str) -> Option<&Peer> {
        self.open_after(self.id_at(addresses)?)
    }

    /// Whether `other` is a view of the same group.
    #[must_use]
    pub const fn is_with(&self, other: &Self) -> bool {
        self.id == other.id
    }

    /// Whether `other` is the view of a cluster that has left this group.
    #[must_use]
    pub fn was_left_by(&self, other: &Self) -> bool {
        !self.is_with(other) && other.own != self.own && self.clusters.contains_key(&other.own)
    }

    /// Takes over what the view of another cluster says about this group.
    pub fn learn(&mut self, other: &Self) {
        if self.is_with(other) {
            for (id, peer) in &other.clusters {
                if *id == other.own || !planted(Mutant::PassesNothingOn) {
                    self.merge(*id, peer);
                }
            }
        } else if self.was_left_by(other) {
            // Generations of another group mean nothing here.
            let left = Peer { generation: 0, role: Role::Detached, ..other.own().clone() };
            self.merge(other.own, &left);
        }
    }

    /// Takes over another view of this same cluster. Of two groups, the one that it has joined last counts.
    pub fn update(&mut self, other: Self) {
        if (self.id, self.own) == (other.id, other.own) {
            self.joined = self.joined.max(other.joined);
            other.clusters.iter().for_each(|(id, peer)| self.merge(*id, peer));
        } else if (other.joined, other.id, other.own) > (self.joined, self.id, self.own) {
            *self = other;
        }
    }

    /// Adds the view of a later shard to that of the first one. A shard may bring another group from the time when it
    /// was a cluster of its own; the result then replaces that.
    pub fn add_shard(&mut self, shard: &Self) {
        if (self.id, self.own) == (shard.id, shard.own) {
            self.update(shard.clone());
        } else {
            self.joined = self.joined.max(shard.joined.saturating_add(1));
        }
    }

    /// Returns the view of a standby at `addresses` that joins this cluster's group. `earlier` is its present view. A
    /// cluster that has lost its disks takes the place of the once open one at its addresses.
    #[must_use]
    pub fn for_standby(&self, earlier: Option<&Self>, addresses: &str, random: u64) -> Self {
        let kept = earlier.map(|it| it.own).filter(|id| *id != self.own);
        let known = kept.filter(|id| self.clusters.contains_key(id));
        let own = known.or_else(|| self.once_open_at(addresses)).or(kept).unwrap_or(random);
        let joined = earlier.map_or(0, |it| it.joined).saturating_add(1);
        let mut group = Self { joined, own, ..self.clone() };
        let revision = earlier.map_or(0, |it| it.own().revision);
        group.merge(own, &Peer { revision, ..Peer::NEW });
        group.change_own().role = Role::Standby;
        group.add_addresses(addresses);
        group
    }

    /// Returns the view that fences a cluster without one, if it is at the addresses of one that was open before this.
    #[must_use]
    pub fn for_empty_cluster(&self, addresses: &str) -> Option<Self> {
        let mut group = Self { joined: 0, own: self.once_open_at(addresses)?, ..self.clone() };
        group.set_role(Role::Open);
        (self.own().role == Role::Open && group.successor().is_some()).then_some(group)
    }

    /// Begins a generation. The time orders promotions that know nothing of each other.
    pub fn promote(&mut self, wall_ms: u64) {
        let latest = self.clusters.values().map(|peer| peer.generation).max().unwrap_or(0);
        let time = if planted(Mutant::GenerationIgnoresTime) { 0 } else { wall_ms };
        let own = self.change_own();
        (own.generation, own.role) = (latest.saturating_add(1).max(time), Role::Open);
    }

    /// Makes this cluster the only one of a new group. Every shard derives the same one.
    pub fn detach(&mut self) {
        self.joined = self.joined.saturating_add(1);
        self.id = xxh3_64([self.id, self.own, self.joined].map(u64::to_le_bytes).as_flattened());
        self.clusters.retain(|id, _| *id == self.own);
        let own = self.change_own();
        (own.generation, own.role) = (FIRST_GENERATION, Role::Open);
    }

    pub fn set_role(&mut self, role: Role) {
        if self.own().role != role {
            self.change_own().role = role;
        }
    }

    /// Stores addresses of this cluster, if one is missing. The first address stays, and the oldest make room.
    pub fn add_addresses(&mut self, addresses: &str) {
        let own = self.own();
        if addresses.split(',').all(|it| own.is_at(it)) {
            return;
        }
        let all =
            [own.address(), addresses, &own.addresses].into_iter().flat_map(|it| it.split(','));
        let (mut kept, mut size) = (Vec::new(), 0);
        for address in all.filter(|it| !it.is_empty() && are_addresses(it)) {
            if !kept.contains(&address) && size + address.len() <= ADDRESSES_SIZE_MAX {
                size += address.len() + 1;
                kept.push(address);
            }
        }
        let kept = kept.join(",");
        if kept != own.addresses {
            self.change_own().addresses = kept;
        }
    }

    fn open_after(&self, id: u64) -> Option<&Peer> {
        let rank = |id: u64| (self.clusters[&id].generation, id);
        let is_open = |id: &u64| *id != self.own && self.clusters[id].role == Role::Open;
        let latest = self.clusters.keys().copied().filter(is_open).max_by_key(|id| rank(*id))?;
        (rank(latest) > rank(id)).then(|| &self.clusters[&latest])
    }

    /// Returns the other cluster at these addresses. Of several, it is that of the latest generation.
    fn id_at(&self, addresses: &str) -> Option<u64> {
        let found = self.clusters.iter().filter(|(id, it)| **id != self.own && it.is_at(addresses));
        found.max_by_key(|(_, peer)| peer.generation).map(|(id, _)| *id)
    }

    fn once_open_at(&self, addresses: &str) -> Option<u64> {
        let was_open = |peer: &Peer| peer.generation > 0 && peer.role != Role::Detached;
        self.id_at(addresses).filter(|id| was_open(&self.clusters[id]))
    }

    fn change_own(&mut self) -> &mut Peer {
        let own = self.clusters.entry(self.own).or_insert(Peer::NEW);
        own.revision = own.revision.saturating_add(1);
        own
    }

    fn merge(&mut self, id: u64, new: &Peer) {
        let old = self.clusters.entry(id).or_insert_with(|| new.clone());
        let generation = old.generation.max(new.generation);
        if (new.revision, new.role, &new.addresses) > (old.revision, old.role, &old.addresses) {
            old.clone_from(new);
        }
        old.generation = generation;
        if self.clusters.len() > CLUSTERS_MAX {
            let others = self.clusters.iter().filter(|(id, _)| **id != self.own);
            let least = others.min_by_key(|(_, it)| (it.role != Role::Detached, it.generation));
            if let Some((&id, _)) = least {
                self.clusters.remove(&id);
            }
        }
    }

    fn field(at: usize) -> String {
        format!(" group{at}")
    }

    fn records(&self) -> impl Iterator<Item = String> {
        let header = format!("{:x} {} {:x}", self.id, self.joined, self.own);
        let records = self.clusters.iter().map(|(id, peer)| {
            let Peer { generation, revision, role, addresses } = peer;
            format!("{id:x} {generation} {revision} {} {addresses}", role.name())
        });
        [header].into_iter().chain(records)
    }

    fn from_records<'a>(mut records: impl Iterator<Item = &'a str>) -> Option<Self> {
        let hex = |word| u64::from_str_radix(word, 16).ok();
        let words = |record: &'a str| Vec::from_iter(record.splitn(6, ' '));
        let [id, joined, own] = words(records.next()?)[..] else { return None };
        let mut clusters = BTreeMap::new();
        for record in records.by_ref().take(CLUSTERS_MAX) {
            let [id, generation, revision, role, addresses] = words(record)[..] else {
                return None;
            };
            let peer = Peer {
                generation: generation.parse().ok()?,
                revision: revision.parse().ok()?,
                role: Role::ALL.into_iter().find(|it| it.name() == role)?,
                addresses: are_addresses(addresses).then(|| addresses.to_owned())?,
            };
            clusters.insert(hex(id)?, peer);
        }
        let group = Self { id: hex(id)?, joined: joined.parse().ok()?, own: hex(own)?, clusters };
        (records.next().is_none() && group.clusters.contains_key(&group.own)).then_some(group)
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.records()).join("|"))
    }
}

impl Peer {
    const NEW: Self =
        Self { generation: 0, revision: 0, role: Role::Standby, addresses: String::new() };

    /// Returns the address by which messages name the cluster.
    #[must_use]
    pub fn address(&self) -> &str {
        self.addresses.split(',').next().unwrap_or_default()
    }

    /// Whether the cluster has one of these addresses, which are separated by commas.
    #[must_use]
    pub fn is_at(&self, addresses: &str) -> bool {
        share_an_address(&self.addresses, addresses)
    }
}

impl Role {
    const ALL: [Self; 4] = [Self::Detached, Self::Fenced, Self::Open, Self::Standby];

    const fn name(self) -> &'static str {
        match self {
            Self::Detached => "detached",
            Self::Fenced => "fenced",
            Self::Open => "open",
            Self::Standby => "standby",
        }
    }
}

/// Whether two lists of addresses, separated by commas, have one in common.
#[must_use]
pub fn share_an_address(one: &str, other: &str) -> bool {
    one.split(',').any(|address| !address.is_empty() && other.split(',').any(|it| it == address))
}

fn are_addresses(text: &str) -> bool {
    text.len() <= ADDRESSES_SIZE_MAX
        && text.bytes().all(|byte| byte.is_ascii_graphic() && !b"@|".contains(&byte))
}

#[cfg(test)]
mod tests {
    use base::rng::Rng;

    use super::*;

    #[test]
    fn the_largest_view_fits_its_fields_and_keeps_the_open_cluster() {
        let source = Group::found("a", &"a".repeat(ADDRESSES_SIZE_MAX));
        let mut group = source.for_standby(None, "b:1", 0);
        for id in 1..100 {
            group.learn(&source.for_standby(None, "c:1", id));
        }
        assert_eq!(group.clusters.len(), CLUSTERS_MAX);
        assert_eq!(group.successor(), Some(source.own()));
        for peer in group.clusters.values_mut() {
            (peer.generation, peer.revision, peer.role) = (u64::MAX, u64::MAX, Role::Detached);
        }
        let mut following = Following::default();
        for (name, value) in group.fields() {
            assert!(Following::is_fit(name.as_bytes(), value.as_bytes()));
            following.replace(name.as_bytes(), value.as_bytes());
        }
        assert!(Group::has_others(&following));
        assert_eq!(Group::of(&following).as_ref(), Some(&group));
        assert_eq!(Group::parse(&format!("{group}|ff 0 0 open d:1")), None);
        assert_eq!(Group::parse(&group.to_string()), Some(group));
    }

    #[test]
    fn a_cluster_that_an_earlier_release_has_demoted_fences_no_other() {
        let mut source = Group::found("a", "a:1");
        let mut promoted = source.for_standby(None, "b:1", 8);
        promoted.promote(0);
        let mut following = Following::default();
        for (name, value) in promoted.fields() {
            following.replace(name.as_bytes(), value.as_bytes());
        }
        following.replace(Following::EPOCH, &2_u64.to_le_bytes());
        following.replace(b"", b"quorate://a:1");
        source.learn(&Group::of(&following).expect("it is stored"));
        assert_eq!(source.successor(), None);
    }

    #[test]
    fn every_mutation_of_a_view_is_refused_or_can_be_merged_and_stored() {
        let sample =
            "1 0 2|2 5 1 fenced a:1,b:1|3 18446744073709551615 9 open c:1|4 0 2 standby d:1";
        let (valid, mut rng) = (Group::parse(sample).expect("it is valid"), Rng::new(1));
        let mut accepted = 0;
        for _ in 0..20_000 {
            let mut bytes = sample.as_bytes().to_vec();
            for _ in 0..=rng.below(3) {
                let at = rng.below(bytes.len() as u64) as usize;
                let new = b"01234f |,:@\n\xc3".get(rng.below(16) as usize).copied();
                bytes.splice(at..=at, new);
            }
            let Some(mut other) = Group::parse(&String::from_utf8_lossy(&bytes)) else { continue };
            accepted += 1;
            let mut own = valid.clone();
            own.learn(&other);
            own.update(other.clone());
            other.promote(0);
            for group in [own.for_standby(Some(&other), "e:1", 5), own, other] {
                assert!(group.successor().is_none_or(|it| it.role == Role::Open));
                assert_eq!(Group::parse(&group.to_string()), Some(group));
            }
        }
        assert!(accepted > 1000, "{accepted}");
    }

    #[test]
    fn a_malformed_view_is_refused() {
        assert!(Group::parse("1 0 2|2 1 1 open a:1").is_some());
        for text in [
            "",
            "1 0 2",
            "1 0 2|3 1 1 open a:1",
            "1 0 2|2 1 1 ajar a:1",
            "1 0 2|2 -1 1 open a:1",
            "1 0 2|2 1 1 open a:1 b:1",
            "1 0 2|2 1 1 open joe:secret@a:1",
            "1 0 2|2 1 1 open a\n:1",
        ] {
            assert_eq!(Group::parse(text), None, "{text}");
        }
    }

    #[test]
    fn new_addresses_push_out_old_ones_but_the_first() {
        let name = |number: usize| format!("{number:050}:1");
        let mut group = Group::found("a", &name(0));
        for number in 1..6 {
            group.add_addresses(&name(number));
        }
        assert_eq!(group.own().addresses, [0, 5, 4].map(name).join(","));
        let many = [6, 7, 8, 9].map(name).join(",");
        group.add_addresses(&many);
        let before = group.clone();
        group.add_addresses(&many);
        assert_eq!(group, before);
    }
}
