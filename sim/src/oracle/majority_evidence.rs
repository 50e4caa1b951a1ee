//! Checks that a record which a node believes to be on a majority really is there, and stays there.
//!
//! An operation on the quorum database is answered when a majority has the record. At that moment, and whenever a
//! member begins to vote again, the running voters that have the version, together with the nodes that are down, must
//! form a majority. Each voter that was counted must have the version.
//!
//! Keys with a tombstone, an expiry or a flush are skipped, because their records may be removed once all nodes have
//! them. So is a version that is older than a tombstone which was removed because of a horizon.

use std::collections::BTreeMap;

use base::{
    members::Configuration,
    probe::claims::{Claim, Says},
    record::Db,
};
use data::store::Store;

use super::{DbKey, Failure};

const ORACLE: &str = "held";

/// The claims of nodes about majorities.
#[derive(Debug, Default)]
pub struct MajorityEvidence {
    /// The newest claimed version of each key, if it is a value without expiry, and the node that
    /// claimed it.
    claims: BTreeMap<DbKey, (u128, usize)>,
}

/// The voting members.
#[derive(Clone, Copy, Debug)]
pub struct Voters<'a> {
    /// The number and store of each voting member that is up.
    pub stores: &'a [(usize, &'a Store)],
    /// Bit set of the members that count towards a majority. Learners are not in it.
    pub counted: u64,
    /// The largest number of counted members that may lack a record which a majority has.
    pub lacking_max: usize,
}

impl<'a> Voters<'a> {
    pub fn under(configuration: &Configuration, stores: &'a [(usize, &'a Store)]) -> Self {
        let counted = configuration.voters().fold(0, |counted, id| counted | 1 << id.bit());
        Self { stores, counted, lacking_max: (configuration.voters().count() - 1) / 2 }
    }
}

impl MajorityEvidence {
    /// Forgets all claims. Called when so many nodes have lost data that no earlier claim needs to hold.
    pub fn forget(&mut self) {
        self.claims.clear();
    }

    /// Checks a claim of a node.
    pub fn on_claim(
        &mut self,
        node: usize,
        claim: Claim,
        voters: Voters<'_>,
    ) -> Result<(), Failure> {
        let Claim { db, key, version, says } = claim;
        let name = (db, key);
        if says == Says::Replied {
            return Ok(());
        }
        if says == Says::TakenOut {
            self.claims.remove(&name);
            return Ok(());
        }
        if version == 0 || self.claims.get(&name).is_some_and(|(newest, _)| *newest > version) {
            return Ok(());
        }
        let own = voters.stores.iter().find(|(at, _)| *at == node);
        let own = own.zip(Db::ALL.get(usize::from(name.0)));
        let own = own.and_then(|((_, store), db)| store.get(*db, &name.1));
        // The claim can't be checked once the node has a newer record, or if its record may be removed.
        let stays = own.is_some_and(|record| {
            let lasts = record.value.is_some() && record.expires_at_ms.is_none();
            lasts && record.version.to_bits() <= version
        });
        if !stays {
            self.claims.remove(&name);
            return Ok(());
        }
        if let Says::HeldBy(members) = says {
            return judge_each(&name, (version, node), members, voters);
        }
        let judged = judge(&name, (version, node), voters);
        self.claims.insert(name, (version, node));
        judged
    }

    /// Checks all claims again when a member begins to vote.
    pub fn on_voting(&self, voters: Voters<'_>) -> Result<(), Failure> {
        self.claims.iter().try_for_each(|(name, claim)| judge(name, *claim, voters))
    }
}

fn judge(
    (number, key): &DbKey,
    (version, by): (u128, usize),
    voters: Voters<'_>,
) -> Result<(), Failure> {
    let Some(db) = Db::ALL.get(usize::from(*number)).copied() else { return Ok(()) };
    let (mut lacking, mut held, mut may_go) = (Vec::new(), false, false);
    for (node, store) in voters.stores {
        let record = store.get(db, key);
        let newest = record.map_or(0, |record| record.version.to_bits());
        may_go |= store.flushed(db).to_bits() >= version
            || record.is_some_and(|r| r.value.is_none() || r.expires_at_ms.is_some());
        held |= newest >= version;
        if newest < version && voters.counted >> node & 1 == 1 {
            lacking.push(format!("n{node}"));
        }
    }
    // If no voter has the record, it may have been deleted and its tombstone removed since.
    if may_go || !held || lacking.len() <= voters.lacking_max {
        return Ok(());
    }
    let detail =
        format!("n{by} relied on a majority with {version:x}; {} lack it", lacking.join(", "));
    Err(Failure::of_key(ORACLE, *number, key, detail))
}

/// Checks that each voter in the bit set `members` has the version, or a newer one.
fn judge_each(
    (number, key): &DbKey,
    (version, by): (u128, usize),
    members: u64,
    voters: Voters<'_>,
) -> Result<(), Failure> {
    let Some(db) = Db::ALL.get(usize::from(*number)).copied() else { return Ok(()) };
    let mut wrong = Vec::new();
    for (node, store) in voters.stores.iter().filter(|(node, _)| members >> node & 1 == 1) {
        let record = store.get(db, key);
        let newest = record.map_or(0, |record| record.version.to_bits());
        if store.flushed(db).to_bits() >= version
            || record.is_some_and(|r| r.value.is_none() || r.expires_at_ms.is_some())
        {
            return Ok(());
        }
        if newest < version {
            wrong.push(format!("n{node} holds {newest:x}"));
        }
    }
    if wrong.is_empty() {
        return Ok(());
    }
    let detail = format!("n{by} counted votes for {version:x}, and {}", wrong.join(", "));
    Err(Failure::of_key(ORACLE, *number, key, detail))
}

#[cfg(test)]
mod tests {
    use base::record::{Record, Version};

    use super::*;

    fn store(version: u128, value: Option<&[u8]>) -> Store {
        let mut store = Store::new(1, 0, 0);
        let version = Version::from_bits(version);
        let record = Record {
            db: Db::QUORUM,
            key: b"k",
            version,
            expires_at_ms: None,
            value,
            is_collection: false,
        };
        if version != Version::NONE {
            assert!(store.merge(&record));
        }
        store
    }

    fn claim(version: u128) -> Claim {
        Claim { db: 1, key: b"k".to_vec(), version, says: Says::HeldByMajority }
    }

    fn of_three<'a>(stores: &'a [(usize, &'a Store)]) -> Voters<'a> {
        Voters { stores, counted: 0b111, lacking_max: 1 }
    }

    #[test]
    fn a_minority_may_lack_a_claimed_version() {
        let (old, new, newer) = (store(4, Some(b"a")), store(5, Some(b"b")), store(6, Some(b"c")));
        let mut majority_evidence = MajorityEvidence::default();
        for stores in [&[(0, &new), (1, &old), (2, &newer)][..], &[(0, &new), (2, &old)]] {
            assert_eq!(majority_evidence.on_claim(0, claim(5), of_three(stores)), Ok(()));
        }
        let nothing = store(0, None);
        for other in [&old, &nothing] {
            let stores = [(0, &new), (1, &old), (2, other)];
            let failure =
                majority_evidence.on_claim(0, claim(5), of_three(&stores)).expect_err("too few");
            assert!(failure.detail.contains("n1, n2 lack it"), "{}", failure.detail);
        }
    }

    #[test]
    fn each_counted_voter_has_the_version() {
        let (old, new, newer) = (store(4, Some(b"a")), store(5, Some(b"b")), store(6, Some(b"c")));
        let stores = [(0, &new), (1, &newer), (2, &old)];
        let mut majority_evidence = MajorityEvidence::default();
        let mut judge = |members| {
            let claim = Claim { says: Says::HeldBy(members), ..claim(5) };
            majority_evidence.on_claim(0, claim, of_three(&stores)).map_err(|f| f.detail)
        };
        assert_eq!(judge(0b0011), Ok(()), "n1 holds something newer");
        assert_eq!(judge(0b1001), Ok(()), "n3 does not vote");
        let wrong = judge(0b0111).expect_err("n2 does not hold it");
        assert!(wrong.contains("n2 holds 4"), "{wrong}");
    }

    #[test]
    fn claims_must_hold_when_a_member_votes_again() {
        let (old, new) = (store(4, Some(b"a")), store(5, Some(b"b")));
        let mut majority_evidence = MajorityEvidence::default();
        let before = [(0, &new), (2, &old)];
        assert_eq!(majority_evidence.on_claim(0, claim(5), of_three(&before)), Ok(()));
        let after = [(0, &new), (1, &old), (2, &old)];
        assert!(majority_evidence.on_voting(of_three(&after)).is_err());
        let claimed = majority_evidence.on_claim(1, claim(4), of_three(&after));
        assert_eq!(claimed, Ok(()), "an older one tells nothing new");
        assert!(majority_evidence.on_voting(of_three(&after)).is_err());
        majority_evidence.forget();
        assert_eq!(majority_evidence.on_voting(of_three(&after)), Ok(()));
    }

    #[test]
    fn deleted_keys_are_skipped() {
        let (new, dead, nothing) = (store(5, Some(b"b")), store(6, None), store(0, None));
        let mut majority_evidence = MajorityEvidence::default();
        let all = [(0, &new), (1, &new), (2, &new)];
        assert_eq!(majority_evidence.on_claim(0, claim(5), of_three(&all)), Ok(()));
        let removing = [(0, &nothing), (1, &dead), (2, &dead)];
        let taken_out = Claim { says: Says::TakenOut, ..claim(6) };
        assert_eq!(majority_evidence.on_claim(0, taken_out, of_three(&removing)), Ok(()));
        let again = [(0, &store(7, Some(b"c"))), (1, &nothing), (2, &nothing)];
        assert_eq!(
            majority_evidence.on_voting(of_three(&again)),
            Ok(()),
            "the tombstone was known to all"
        );
        let deleted = [(0, &new), (1, &nothing), (2, &dead)];
        let gone = [(0, &nothing), (1, &nothing), (2, &nothing)];
        for stores in [deleted, gone] {
            assert_eq!(majority_evidence.on_claim(0, claim(5), of_three(&stores)), Ok(()));
        }
    }
}
