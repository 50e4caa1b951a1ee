//! What must hold where tombstones are removed while members are away.
//!
//! No replica ends with a value that is older than a tombstone which a horizon removed. Members that
//! stay without the others keep no more tombstones than their limit. A write of database 2 may be
//! missing only if a node has saved it.

use std::collections::{BTreeMap, BTreeSet};

use base::{
    probe::claims::{Claim, Says},
    record::{Db, Version},
};
use data::store::RECORD_COST;

use super::World;
use crate::{
    case::Op,
    oracle::{DbKey, Failure, Kind},
};

const ORACLE: &str = "returned";

#[derive(Debug, Default)]
pub(super) struct Absences {
    /// The newest tombstone of each key that a horizon has removed.
    removed: BTreeMap<DbKey, Version>,
    /// The keys and values that nodes have saved.
    saved: BTreeSet<(DbKey, Vec<u8>)>,
    has_horizon: bool,
    /// The nodes that were behind a horizon.
    left_out: BTreeSet<usize>,
}

impl World<'_> {
    /// Notes what a node has removed and saved in a turn.
    pub(super) fn note_removals(&mut self, id: usize, claims: &[Claim]) {
        let commands = std::mem::take(&mut self.hosts[id].drive.unmerged);
        self.absences.saved.extend(writes(&commands));
        let (horizon, is_behind) = self.node(id).map_or((0, false), |node| node.claims().horizon());
        self.absences.left_out.extend(is_behind.then_some(id));
        self.absences.has_horizon |= horizon > 0;
        for claim in claims.iter().filter(|claim| claim.says == Says::TakenOut) {
            let version = Version::from_bits(claim.version);
            if matches!(claim.db, 1 | 2) && version.hlc() <= horizon {
                let name = (claim.db, claim.key.clone());
                let newest = self.absences.removed.entry(name).or_default();
                *newest = version.max(*newest);
            }
        }
    }

    /// The writes that need not last: those that were saved, and those with an expiry,
    /// which a node does not save once they are over.
    pub(super) fn unmerged(&self) -> BTreeSet<(DbKey, Vec<u8>)> {
        let expiring = self.history.iter().filter_map(|entry| match &entry.op {
            Op::SetFor { key, value, .. } if self.absences.has_horizon && entry.db != 0 => {
                Some(((entry.db, key.as_bytes().to_vec()), value.as_bytes().to_vec()))
            }
            _ => None,
        });
        expiring.chain(self.absences.saved.iter().cloned()).collect()
    }

    /// Whether two sets of members that are apart can both raise a horizon.
    fn has_halves(&self) -> bool {
        self.hosts.len().is_multiple_of(2) || self.case.changes_members()
    }

    /// The nodes that a horizon may have been raised without: those that were behind, those that are still
    /// away, and each of two halves.
    pub(super) fn left_out(&self) -> BTreeSet<usize> {
        let is_away = |id: &usize| {
            self.absences.has_horizon && (self.node(*id).is_none() || self.has_halves())
        };
        (0..self.hosts.len()).filter(is_away).chain(self.absences.left_out.clone()).collect()
    }

    /// A deleted key that is back once all replicas agree. A merge of all disks may bring it back.
    pub(super) fn returned_key(&self) -> Option<Failure> {
        // Half of the members may remove a tombstone of database 1 that no majority ever had.
        let lasts = |db: u8| !self.lost && (db == 2 || !self.has_halves());
        let mut removed = self.absences.removed.iter().filter(|((db, _), _)| lasts(*db));
        removed.find_map(|((number, key), tombstone)| {
            let db = Db::ALL[usize::from(*number)];
            self.members().find_map(|(id, node)| {
                let held = node.store().get(db, key).filter(|held| held.version < *tombstone)?;
                let detail = format!("n{id} holds {}, which {tombstone} deleted", held.version);
                Some(Failure::of_key(ORACLE, *number, key, detail))
            })
        })
    }

    /// A node with too many tombstones, though those that are up have a majority and all vote.
    pub(super) fn piled_tombstones(&self) -> Option<Failure> {
        let config = &self.case.config;
        let can_go_on = (self.quorum()..config.nodes).contains(&config.core.len())
            && !self.case.changes_members()
            && self.members().all(|(_, node)| node.votes());
        self.members().filter(|_| can_go_on).find_map(|(id, node)| {
            let all =
                [Db::QUORUM, Db::EVENTUAL].into_iter().flat_map(|db| node.store().records(db));
            let dead =
                all.filter(|record| record.value.is_none() && record.expires_at_ms.is_none());
            let size: usize = dead.map(|record| record.encoded_size() + RECORD_COST).sum();
            let detail = format!("n{id} keeps {size} bytes of them for members that are away");
            (size as u64 > config.limits.tombstones_size_max)
                .then(|| Failure::new(Kind::Liveness, "tombstones", &detail))
        })
    }
}

/// The keys and values of SELECT and SET commands in RESP.
fn writes(mut commands: &[u8]) -> Vec<(DbKey, Vec<u8>)> {
    let (mut writes, mut db) = (Vec::new(), 0);
    while let Some(count) = take_size(&mut commands) {
        let words = (0..count).filter_map(|_| {
            let size = take_size(&mut commands)?;
            Some(commands.split_off(..size + 2)?[..size].to_vec())
        });
        match &words.collect::<Vec<_>>()[..] {
            [_, key, value, ..] => writes.push(((db, key.clone()), value.clone())),
            select => db = select[1][0] - b'0',
        }
    }
    writes
}

/// Takes a line such as `*3` or `$5`.
fn take_size(bytes: &mut &[u8]) -> Option<usize> {
    let end = bytes.iter().position(|byte| *byte == b'\r')?;
    str::from_utf8(&bytes.split_off(..end + 2)?[1..end]).ok()?.parse().ok()
}
