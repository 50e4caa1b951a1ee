//! Observes the layout (the logged shard state) of all nodes. It detects the steps of moves, checks that no two shards
//! contradict each other (S1 to S3), and tells whether every slot is where the plan assigns it.

use crate::oracle::{Failure, Kind};
use base::{
    shards::{Layout, Phase, Plan, ShardId, SlotSet},
    record::{Db, Version},
    slot::Slot,
};
use data::store::strong::StrongDb;
use harness::cluster::{Cluster, Setup};
use node::Node;
use raft::{Position, Term};
use std::collections::{BTreeMap, BTreeSet};

/// A step that a leader has just taken. A step that is only logged, and not committed, may still be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Moment {
    Elected,
    PlanLogged,
    PlanCommitted,
    /// The leader has received the first keys of an incoming slot.
    Copying,
    ReleaseLogged,
    ReleaseCommitted,
    OwnerLogged,
    OwnerCommitted,
    DropLogged,
    DropCommitted,
    /// A move of databases 1 and 2 has started, and the shard's members stop serving the slots.
    FreezeCommitted,
    /// The outcome of a move of databases 1 and 2 is logged: which shard gets the slots.
    VerdictLogged,
}

impl Moment {
    const LOGGED: [Self; 4] =
        [Self::PlanLogged, Self::ReleaseLogged, Self::OwnerLogged, Self::DropLogged];
    const COMMITTED: [Self; 4] =
        [Self::PlanCommitted, Self::ReleaseCommitted, Self::OwnerCommitted, Self::DropCommitted];

    pub(super) fn all() -> impl Iterator<Item = Self> {
        let others = [Self::Elected, Self::Copying, Self::FreezeCommitted, Self::VerdictLogged];
        others.into_iter().chain(Self::LOGGED).chain(Self::COMMITTED)
    }

    pub(super) const fn is_of_levels(self) -> bool {
        matches!(self, Self::FreezeCommitted | Self::VerdictLogged)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sighting {
    pub(super) moment: Moment,
    pub(super) leader: usize,
    /// One of the slots that move. `other` is a node of the other shard in that move.
    pub(super) slot: Option<u32>,
    pub(super) other: Option<usize>,
}

/// What one shard has committed about one slot. Later claims compare as greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    epoch: u32,
    released_to: Option<ShardId>,
    is_own: bool,
}

/// The state of a node when it was last observed.
#[derive(Debug, Default)]
struct Seen {
    progress: (Version, Option<Position>, Option<Term>),
    logged: Option<Layout>,
    committed: Option<Layout>,
    /// A slot for which the node has keys although its shard does not own it.
    foreign: Option<u32>,
}

#[derive(Debug)]
pub(super) struct Watch {
    setup: Setup,
    nodes: Vec<Seen>,
    claims: BTreeMap<ShardId, Vec<Claim>>,
    /// All committed plans, by number.
    plans: BTreeMap<u64, Plan>,
    /// The cluster of each current or former shard. `named` has each shard with every slot that any committed layout
    /// has assigned to it.
    homes: BTreeMap<ShardId, usize>,
    named: BTreeSet<(ShardId, u32)>,
    /// For each cluster, its shard id, if it is a shard.
    pub(super) shards: Vec<Option<ShardId>>,
    /// Number of completed moves.
    pub(super) moves: u64,
}

impl Watch {
    pub(super) fn new(setup: Setup) -> Self {
        let first = vec![Claim { is_own: true, ..Claim::default() }; setup.slots as usize];
        Self {
            setup,
            nodes: (0..setup.nodes * setup.clusters).map(|_| Seen::default()).collect(),
            claims: BTreeMap::from([(ShardId::FIRST, first)]),
            plans: BTreeMap::new(),
            homes: BTreeMap::from([(ShardId::FIRST, 0)]),
            named: BTreeSet::new(),
            shards: (0..setup.clusters).map(|at| (at == 0).then_some(ShardId::FIRST)).collect(),
            moves: 0,
        }
    }

    /// Returns the newest committed plan.
    pub(super) fn plan(&self) -> Option<&Plan> {
        self.plans.values().next_back()
    }

    /// Returns whether no shard is joining or leaving, and each slot is served by the shard that the plan assigns it
    /// to.
    pub(super) fn is_balanced(&self) -> bool {
        self.plan().is_none_or(|plan| {
            let is_there = |slot| self.serves(plan.targets.of(slot).shard, slot);
            plan.shards.iter().all(|shard| shard.phase == Phase::Active)
                && (0..self.setup.slots).all(is_there)
        })
    }

    fn serves(&self, shard: ShardId, slot: u32) -> bool {
        let claim = self.claims.get(&shard).map(|claims| claims[slot as usize]);
        claim.is_some_and(|claim| claim.is_own && claim.released_to.is_none())
    }

    /// Returns the slots that a shard owns according to its committed layouts, including those that it has released.
    pub(super) fn owned(&self, shard: ShardId) -> SlotSet {
        let claims = self.claims.get(&shard).into_iter().flatten().zip(0..);
        claims.filter(|(claim, _)| claim.is_own).map(|(_, slot)| slot..slot + 1).collect()
    }

    /// The first node of the shard that serves a slot.
    pub(super) fn owner(&self, slot: u32) -> Option<usize> {
        let (_, cluster) = self.homes.iter().find(|(shard, _)| self.serves(**shard, slot))?;
        Some(cluster * self.setup.nodes)
    }

    /// Returns whether this node's cluster has ever owned `slot`.
    pub(super) fn has_owned(&self, node: usize, slot: u32) -> bool {
        let mut shards = self.homes.iter().filter(|(_, at)| **at == node / self.setup.nodes);
        shards.any(|(shard, _)| self.named.contains(&(*shard, slot)))
    }

    /// Inspects each node whose state has changed, and checks the ownership of slots. Returns the steps that leaders
    /// have taken since the last call.
    pub(super) fn look(&mut self, cluster: &Cluster) -> Result<Vec<Sighting>, Failure> {
        let (mut sightings, mut has_news) = (Vec::new(), false);
        for number in 0..self.nodes.len() {
            let Some(node) = cluster.node(number) else { continue };
            let (tables, leads) = (&node.store().strong, node.raft().leads());
            let progress = (tables.version(), node.raft_applied(), leads);
            let seen = &mut self.nodes[number];
            let before = std::mem::replace(&mut seen.progress, progress);
            if before == progress {
                continue;
            }
            let mut moments =
                Vec::from_iter((before.2 != leads).then_some((Moment::Elected, None)));
            if seen.logged.as_ref() != tables.layout() {
                let old = std::mem::replace(&mut seen.logged, tables.layout().cloned());
                moments.extend(change(old.as_ref(), tables.layout(), Moment::LOGGED));
                let ended = moving(old.as_ref()).filter(|_| moving(tables.layout()).is_none());
                moments.extend(ended.map(|slot| (Moment::VerdictLogged, Some(slot))));
            }
            if leads.is_some() {
                let old = std::mem::replace(&mut seen.foreign, foreign_slot(node));
                let is_new = moments.is_empty() && old.is_none() && seen.foreign.is_some();
                moments.extend(is_new.then_some((Moment::Copying, seen.foreign)));
            }
            if seen.committed.as_ref() != node.layout() {
                let old = std::mem::replace(&mut seen.committed, node.layout().cloned());
                moments.extend(change(old.as_ref(), node.layout(), Moment::COMMITTED));
                let begun = moving(node.layout()).filter(|_| moving(old.as_ref()).is_none());
                moments.extend(begun.map(|slot| (Moment::FreezeCommitted, Some(slot))));
                if let Some(layout) = node.layout() {
                    has_news |= self.on_committed(number, layout)?;
                }
            }
            for (moment, slot) in moments.into_iter().filter(|_| leads.is_some()) {
                self.moves += u64::from(moment == Moment::OwnerCommitted);
                let other = slot.and_then(|slot| self.other_party(tables.layout()?, slot));
                sightings.push(Sighting { moment, leader: number, slot, other });
            }
        }
        if has_news {
            (0..self.setup.slots).try_for_each(|slot| self.check(slot))?;
        }
        Ok(sightings)
    }

    /// Records a layout that `node` has committed. Returns whether it contains a plan or claim that no node had shown
    /// before.
    fn on_committed(&mut self, node: usize, layout: &Layout) -> Result<bool, Failure> {
        let Layout { me, holding, plan, .. } = layout;
        self.shards[node / self.setup.nodes] = Some(*me);
        self.homes.insert(*me, node / self.setup.nodes);
        self.named.extend((0..self.setup.slots).map(|slot| (holding.owners.of(slot).shard, slot)));
        let mut is_news = !self.plans.contains_key(&plan.number);
        if self.plans.entry(plan.number).or_insert_with(|| plan.clone()) != plan {
            let detail = format!("n{node} has another plan {} than other nodes", plan.number);
            return Err(Failure::new(Kind::Safety, "owners", &detail));
        }
        let none = || vec![Claim::default(); self.setup.slots as usize];
        for (known, slot) in self.claims.entry(*me).or_insert_with(none).iter_mut().zip(0..) {
            let (owner, release) = (holding.owners.of(slot), holding.released.as_ref());
            let released_to = release.filter(|_| holding.has_released(slot)).map(|it| it.to.shard);
            let claim = Claim { epoch: owner.epoch, released_to, is_own: owner.shard == *me };
            is_news |= claim > *known;
            *known = claim.max(*known);
        }
        Ok(is_news)
    }

    fn check(&self, slot: u32) -> Result<(), Failure> {
        let serving = Vec::from_iter(self.claims.keys().filter(|shard| self.serves(**shard, slot)));
        let claims = || self.claims.iter().map(|(shard, claims)| (claims[slot as usize], *shard));
        let Some((last, owner)) = claims().filter(|(claim, _)| claim.is_own).max() else {
            // A leader does not expose a committed layout if it had already logged the next one, so check the logged
            // layouts too.
            let owns = |own: &Layout| own.holding.owners.of(slot).shard == own.me;
            let is_logged = self.nodes.iter().any(|seen| seen.logged.as_ref().is_some_and(owns));
            let lost =
                || Failure::new(Kind::Safety, "owners", &format!("no shard owns slot {slot}"));
            return is_logged.then_some(()).ok_or_else(lost);
        };
        let is_removed =
            |shard: &ShardId| self.plan().is_some_and(|plan| plan.get(*shard).is_none());
        let detail = if serving.len() > 1 {
            format!("slot {slot} is served by {serving:?}")
        } else if let Some(shard) = [owner].into_iter().chain(last.released_to).find(is_removed) {
            format!("shard {shard} is removed, and slot {slot} needs it")
        } else {
            return Ok(());
        };
        Err(Failure::new(Kind::Safety, "owners", &detail))
    }

    /// Returns the first node of the other shard in a move of `slot`: the one that gives the slot to the shard of
    /// `own`, or takes it from that shard.
    fn other_party(&self, own: &Layout, slot: u32) -> Option<usize> {
        let others = self.claims.iter().filter(|(shard, _)| **shard != own.me);
        let owners = others.map(|(shard, claims)| (claims[slot as usize], *shard));
        let owner = owners.filter(|(claim, _)| claim.is_own).max().map(|(_, shard)| shard);
        let release = own.holding.released.as_ref().filter(|release| release.slots.contains(&slot));
        let moving = own.holding.levels.moving.as_ref().filter(|it| it.slots.contains(&slot));
        let taker = moving.map(|moving| moving.to.shard).filter(|shard| *shard != own.me);
        let shard = release.map(|release| release.to.shard).or(taker).or(owner)?;
        Some(self.shards.iter().position(|is| *is == Some(shard))? * self.setup.nodes)
    }

    /// Describes how the shards differ from the state that they must reach once faults and commands have ended. Returns
    /// `None` if they are in that state.
    pub(super) fn unsettled(&self, cluster: &Cluster) -> Option<String> {
        let plan = self.plan()?;
        if !self.is_balanced() {
            return Some(format!("the plan is not reached: {plan:?}"));
        }
        (0..self.nodes.len()).find_map(|number| {
            let listed = plan.get(self.shards[number / self.setup.nodes]?)?;
            let (node, first) =
                (cluster.node(number)?, cluster.node(cluster.fellows(number).start)?);
            let why = match node.layout() {
                None => "no layout".to_owned(),
                Some(own) if own.plan != *plan => format!("plan {}", own.plan.number),
                Some(Layout { holding, .. }) if holding.released.is_some() => {
                    format!("not dropped {:?}", holding.released)
                }
                Some(Layout { me, holding, .. })
                    if holding.levels.moving.is_some()
                        || holding.levels.served(*me) != plan.targets.slots_of(*me) =>
                {
                    format!("not its share of databases 1 and 2: {:?}", holding.levels)
                }
                Some(own) if has_foreign_value(node, own) => {
                    "keys of database 1 or 2 that are not its own".to_owned()
                }
                _ if plan.has_several() && !node.members().addresses().eq(&listed.members) => {
                    format!("other members than the plan lists, {:?}", listed.members)
                }
                _ if let Some(slot) = foreign_slot(node) => format!("keys of slot {slot}"),
                _ if node.store().strong.digest() != first.store().strong.digest() => {
                    "other keys than its fellow members".to_owned()
                }
                Some(_) => return None,
            };
            Some(format!("n{number} has {why}"))
        })
    }
}

/// Returns the step that leads from layout `old` to `new`, and a slot that it affects. The array holds the moments to
/// return for a new plan, a release, a new owner and a drop.
fn change(
    old: Option<&Layout>,
    new: Option<&Layout>,
    [planned, released, owned, dropped]: [Moment; 4],
) -> Option<(Moment, Option<u32>)> {
    let (Some(old), new) = (old, new?) else { return Some((planned, None)) };
    let gained = new.served().without(&old.served()).iter().next();
    match (&old.holding.released, &new.holding.released) {
        _ if gained.is_some() => Some((owned, gained)),
        (None, Some(release)) => Some((released, Some(release.slots.start))),
        (Some(release), None) => Some((dropped, Some(release.slots.start))),
        _ => (old.plan != new.plan).then_some((planned, None)),
    }
}

/// Returns the first slot of the move of databases 1 and 2 that is in progress, if any.
fn moving(layout: Option<&Layout>) -> Option<u32> {
    Some(layout?.holding.levels.moving.as_ref()?.slots.start)
}

/// Returns a slot for which the node has keys although its shard does not own it.
fn foreign_slot(node: &Node) -> Option<u32> {
    let tables = &node.store().strong;
    let layout = tables.layout()?;
    let used = Vec::from_iter(StrongDb::all().filter(|db| tables.counts(*db).keys > 0));
    let foreign = layout.holding.owners.runs().filter(|(_, owner)| owner.shard != layout.me);
    foreign
        .flat_map(|(run, _)| run)
        .find(|slot| used.iter().any(|db| tables.slot(*db, *slot).0 > 0))
}

fn has_foreign_value(node: &Node, Layout { me, holding, .. }: &Layout) -> bool {
    let store = node.store();
    let records = store.records(Db::QUORUM).chain(store.records(Db::EVENTUAL));
    let mut keys = records.filter(|record| record.value.is_some());
    keys.any(|record| !holding.levels.serves(*me, Slot::of(record.key, store.slots()).0))
}
