//! Checks the Raft log of the strong databases, and the tables that result from it, after each turn of a member.
//!
//! - A term has at most one leader, and that leader has all committed entries.
//! - All members commit the same entry at an index, and have the same tables after it.
//! - Equal versions of the tables have equal contents. So the tables of a leader that has undone changes, and of a node
//!   that has restarted or loaded a snapshot, equal those of a follower, which are a replay of the log.
//! - The version of the committed tables never falls, and identifies their contents (I1).
//! - The commit index never points at a piece of an incomplete large request.
//! - Terms jump ahead, and committed entries may be lost, only in a disaster recovery start. It must keep them too
//!   if each has an intact copy, or if no operator has accepted a loss.

use std::collections::BTreeMap;

use base::record::{Record, Version};
use data::store::strong::{StrongDb, Tables};
use node::Node;
use raft::{Entry, Index, Position, Term};
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128, xxh3_128_with_seed};

use super::{Failure, Kind};

const ORACLE: &str = "log";

/// An increase of the term by at least this much means a disaster recovery start. Ordinary elections never raise it
/// that far.
const LEAP: u64 = 1 << 19;

#[derive(Debug, Default)]
pub struct RaftLog {
    leaders: BTreeMap<Term, usize>,
    /// The term of each committed entry that was seen, and the version of the tables after it if that was seen too.
    committed: BTreeMap<Index, (Term, Option<Version>)>,
    /// The digest of the tables, by their version and the number by which a shard has raised its versions. A leader
    /// that loses such a raise may have used the versions that the next leader reaches with a smaller one.
    digests: BTreeMap<(Version, u64), u128>,
    /// The digest of the committed tables, by their version alone. Only these versions are shown to clients.
    committed_digests: BTreeMap<Version, u128>,
    /// The digest of the keys and libraries after committed entries. It outlasts a disaster recovery start.
    keys: BTreeMap<Position, u128>,
    /// For each node, as last seen: its applied position, the version of its tables, and whether it was the leader.
    seen: BTreeMap<usize, (Position, Version, bool)>,
    /// The term of the last disaster recovery start. Entries of earlier terms may be lost.
    first_term: Term,
    /// Whether the term may jump by `LEAP`: the members have agreed on a disaster recovery start, or start from
    /// backups.
    may_leap: bool,
    /// The index up to which even a disaster recovery start must keep the committed entries.
    pub last_kept: Option<Index>,
    /// Whether nothing is checked, because the run makes the logs diverge.
    pub is_off: bool,
    /// Whether the tables may have a following state and staged keys, which a replay leaves out.
    may_follow: bool,
}

impl RaftLog {
    pub fn new(may_follow: bool) -> Self {
        Self { may_follow, ..Self::default() }
    }

    pub const fn on_disaster_start(&mut self) {
        self.may_leap = true;
    }

    /// Resets the oracle for a new log. Called when no disk has the old log any more.
    pub fn forget_all(&mut self) {
        *self = Self { may_leap: true, ..Self::new(self.may_follow) };
    }

    pub fn on_started(&mut self, node: usize) {
        self.seen.remove(&node);
    }

    /// Checks a node after its turn. Returns whether the node has just won the election of a disaster recovery start.
    pub fn look(&mut self, id: usize, node: &Node) -> Result<bool, Failure> {
        let raft = node.raft();
        if self.is_off {
            return Ok(false);
        } else if raft.entry(raft.commit()).is_some_and(Entry::is_piece) {
            let detail = format!("n{id} has committed only a part of a request, up to entry");
            return Err(failure(&format!("{detail} {}", raft.commit().0)));
        }
        let has_leapt = match raft.leads() {
            Some(term) if term >= self.first_term => self.on_leader(id, term, node)?,
            _ => false,
        };
        let Some(applied) = node.raft_applied().filter(|applied| applied.term >= self.first_term)
        else {
            return Ok(has_leapt);
        };
        // The snapshot that a member makes of a damaged checkpoint has a term without a leader.
        let may_drop = self.last_kept != Some(Index(u64::MAX));
        if self.may_leap && may_drop && applied.term.0 >= self.highest_term() + LEAP {
            return Ok(has_leapt);
        }
        let (tables, leads) = (node.tables(), raft.leads().is_some());
        let now = (applied, tables.version(), leads);
        let before = self.seen.insert(id, now);
        if before == Some(now) {
            return Ok(has_leapt);
        }
        let is_all_committed = !leads || raft.last() == applied;
        let (term, version) = self.committed.entry(applied.index).or_insert((applied.term, None));
        if *term != applied.term {
            return Err(failure(&format!(
                "n{id} has committed {applied}, and another member one of term {}",
                term.0
            )));
        }
        if is_all_committed && *version.get_or_insert(tables.version()) != tables.version() {
            return Err(failure(&format!(
                "the tables of n{id} are not those of other members after {applied}"
            )));
        }
        let lift = tables.metadata.shard_state().map_or(0, |shard_state| shard_state.lift);
        let is_new =
            before.is_none_or(|(_, version, led)| (version, led) != (tables.version(), leads));
        if is_new && tables.version() != Version::NONE {
            let digest = tables.digest();
            if *self.digests.entry((tables.version(), lift)).or_insert(digest) != digest {
                return Err(failure(&format!(
                    "n{id} has other keys than were seen at version {}",
                    tables.version()
                )));
            }
        }
        if is_all_committed && let Some(&digest) = self.digests.get(&(tables.version(), lift)) {
            self.check_committed(applied.index, tables.version(), digest)?;
            // After a repair, a single node lacks some keys of its position until it leads in a new term.
            let may_lack_keys = !leads && self.leaders.is_empty() && node.members().len() == 1;
            if !may_lack_keys && !self.keys.contains_key(&applied) {
                self.keys.insert(applied, self.digest_of_keys(digest, tables));
            }
        }
        Ok(has_leapt)
    }

    /// Returns the [`Self::digest_of_keys`] after a committed entry, if a member was seen in that state.
    pub fn keys_after(&self, at: Position) -> Option<u128> {
        self.keys.get(&at).copied()
    }

    /// Takes the version, the shard state and the users out of the `digest` of tables, which is a sum. Tables built
    /// from the changes of a replay have the version of the last key in the snapshot, and neither of the others.
    pub fn digest_of_keys(&self, digest: u128, tables: &Tables) -> u128 {
        if self.may_follow {
            let keys = tables.keys.records().map(|(db, record)| digest_of_key(tables, db, record));
            return keys.fold(0, u128::wrapping_add);
        }
        let digest = digest.wrapping_sub(tables.metadata.users().digest());
        let shard_state =
            tables.metadata.shard_state().map_or(0, |state| xxh3_128(&state.encode()));
        digest.wrapping_sub(tables.version().to_bits()).wrapping_sub(shard_state)
    }

    /// Whether the entry `at` can't have been committed, because another one was at its index.
    pub fn rules_out(&self, at: Position) -> bool {
        let committed = self.committed.get(&at.index);
        at.term >= self.first_term && committed.is_some_and(|(term, _)| *term != at.term)
    }

    /// Checks the version and the digest of the tables after the committed entry at `index`.
    fn check_committed(
        &mut self,
        index: Index,
        version: Version,
        digest: u128,
    ) -> Result<(), Failure> {
        let earlier = self.committed.range(..index).rev().find_map(|(_, (_, version))| *version);
        if earlier > Some(version) {
            return Err(failure(&format!("the version falls to {version} at entry {}", index.0)));
        }
        if *self.committed_digests.entry(version).or_insert(digest) != digest {
            return Err(failure(&format!(
                "version {version} was committed with other keys before"
            )));
        }
        Ok(())
    }

    fn highest_term(&self) -> u64 {
        self.leaders.last_key_value().map_or(0, |(term, _)| term.0)
    }

    fn on_leader(&mut self, id: usize, term: Term, node: &Node) -> Result<bool, Failure> {
        let highest = self.highest_term();
        match self.leaders.insert(term, id) {
            Some(other) if other == id => return Ok(false),
            Some(other) => {
                return Err(failure(&format!("n{other} and n{id} have both led term {}", term.0)));
            }
            None => {}
        }
        let mut has_lost = false;
        if term.0 >= highest + LEAP {
            if !self.may_leap {
                return Err(failure(&format!(
                    "n{id} leaps to term {} without a disaster recovery start",
                    term.0
                )));
            }
            if self.last_kept != Some(Index(u64::MAX)) {
                self.committed.retain(|index, _| Some(*index) <= self.last_kept);
                (self.first_term, has_lost) = (term, highest > 0);
            }
        }
        let raft = node.raft();
        let Some((index, (of, _))) = self.committed.iter().rfind(|(_, (of, _))| *of < term) else {
            return Ok(has_lost);
        };
        if raft.last().index < *index || raft.entry(*index).is_some_and(|entry| entry.term != *of) {
            return Err(failure(&format!(
                "n{id} leads term {} without the committed entry {}@{}",
                term.0, index.0, of.0
            )));
        }
        Ok(has_lost)
    }
}

/// Returns a digest of a key that does not depend on its version, and so is equal in two clusters.
pub fn digest_of_key(tables: &Tables, db: StrongDb, record: Record<'_>) -> u128 {
    let seed = xxh3_64_with_seed(
        record.key,
        record.expires_at_ms.unwrap_or(0) << 8 | u64::from(db.number()),
    );
    match tables.keys.whole(db, record).collection {
        Some(collection) => {
            collection.elements.iter().fold(seed, |seed, it| xxh3_64_with_seed(it, seed)).into()
        }
        None => xxh3_128_with_seed(record.value.unwrap_or_default(), seed),
    }
}

fn failure(detail: &str) -> Failure {
    Failure::new(Kind::Safety, ORACLE, detail)
}

#[cfg(test)]
mod tests {
    use base::time::Millis;
    use harness::cluster::{Cluster, Setup};

    use super::*;

    fn elect(cluster: &mut Cluster) -> usize {
        assert!(cluster.advance_until(Millis(20_000), |cluster| cluster.leader().is_some()));
        cluster.advance(Millis(1000));
        cluster.leader().expect("it stays")
    }

    /// Returns a cluster of three nodes that has committed `requests`. Two such clusters differ only in their requests.
    fn after(requests: &[&str]) -> Cluster {
        let mut cluster = Cluster::new(Setup::default());
        let leader = elect(&mut cluster);
        let client = cluster.connect(leader);
        for request in requests {
            assert_eq!(cluster.ask(client, format!("{request}\n").as_bytes()), b"OK\n");
        }
        cluster.advance(Millis(1000));
        cluster
    }

    fn fail_over(mut cluster: Cluster) -> Cluster {
        cluster.crash(cluster.leader().expect("a leader"));
        elect(&mut cluster);
        cluster
    }

    /// Checks all running nodes. Returns whether a disaster recovery start was seen, or the violation.
    fn look(oracle: &mut RaftLog, cluster: &Cluster) -> Result<bool, String> {
        let mut nodes = (0..cluster.len()).filter_map(|id| Some((id, cluster.node(id)?)));
        let any = nodes.try_fold(false, |any, (id, node)| Ok(any | oracle.look(id, node)?));
        any.map_err(|failure: Failure| failure.detail)
    }

    /// Returns the violation that the oracle reports if the nodes of `first` restart as those of `second`.
    fn violation(first: &Cluster, second: &Cluster) -> String {
        let mut oracle = RaftLog::default();
        assert_eq!(look(&mut oracle, first), Ok(false));
        (0..first.len()).for_each(|id| oracle.on_started(id));
        let violation = look(&mut oracle, second).expect_err("they differ");
        oracle.forget_all();
        assert_eq!(look(&mut oracle, second), Ok(false), "as a new log it is fine");
        violation
    }

    #[test]
    fn a_failover_and_a_restart_pass() {
        let (mut oracle, cluster) = (RaftLog::default(), after(&["SET a 1", "SET b 2"]));
        assert_eq!(look(&mut oracle, &cluster), Ok(false));
        let old = cluster.leader().expect("a leader");
        let mut cluster = fail_over(cluster);
        assert_eq!(look(&mut oracle, &cluster), Ok(false));
        cluster.restart(old);
        oracle.on_started(old);
        cluster.advance(Millis(2000));
        assert_eq!(look(&mut oracle, &cluster), Ok(false));
        assert_eq!((oracle.leaders.len(), oracle.seen.len()), (2, 3));
    }

    #[test]
    fn a_committed_version_that_is_reused_or_falls_is_found() {
        let (mut oracle, version) = (RaftLog::default(), Version::from_bits);
        oracle.committed.insert(Index(1), (Term(1), Some(version(5))));
        assert_eq!(oracle.check_committed(Index(1), version(5), 10), Ok(()));
        assert_eq!(oracle.check_committed(Index(2), version(5), 10), Ok(()));
        assert!(oracle.check_committed(Index(3), version(5), 11).is_err());
        assert!(oracle.check_committed(Index(3), version(4), 11).is_err());
    }

    #[test]
    fn two_leaders_of_a_term_are_found() {
        let (mut oracle, cluster) = (RaftLog::default(), after(&[]));
        let leader = cluster.leader().and_then(|id| cluster.node(id)).expect("a leader");
        assert_eq!(oracle.look(0, leader), Ok(false));
        assert!(oracle.look(1, leader).is_err_and(|failure| failure.detail.contains("both led")));
    }

    #[test]
    fn tables_that_differ_after_an_entry_are_found() {
        let one = after(&["SET a 1"]);
        let why = violation(&one, &after(&["SET a 2"]));
        assert!(why.contains("other keys"), "{why}");
        let why = violation(&one, &after(&["MSET a 1 b 2"]));
        assert!(why.contains("not those of other members"), "{why}");
    }

    #[test]
    fn a_leader_without_a_committed_entry_is_found() {
        let (mut oracle, lacking) = (RaftLog::default(), fail_over(after(&[])));
        assert_eq!(look(&mut oracle, &after(&["SET a 1", "SET b 2"])), Ok(false));
        let id = lacking.leader().expect("a leader");
        let seen = oracle.look(id, lacking.node(id).expect("it is up"));
        assert!(seen.is_err_and(|failure| failure.detail.contains("without the committed entry")));
    }

    #[test]
    fn two_committed_entries_at_one_index_are_found() {
        let why = violation(&fail_over(after(&[])), &after(&["SET a 1"]));
        assert!(why.contains("another member one of term"), "{why}");
    }

    #[test]
    fn terms_leap_only_in_a_disaster_recovery_start() {
        let mut cluster = after(&["SET a 1"]);
        let mut oracles = [RaftLog::default(), RaftLog::default()];
        oracles.iter_mut().for_each(|oracle| assert_eq!(look(oracle, &cluster), Ok(false)));
        for id in 0..3 {
            cluster.lose_power(id);
        }
        (0..3).for_each(|id| cluster.restart_after_disaster(id));
        elect(&mut cluster);
        oracles[0].on_disaster_start();
        assert_eq!(look(&mut oracles[0], &cluster), Ok(true));
        assert!(look(&mut oracles[1], &cluster).is_err_and(|why| why.contains("leaps")));
    }
}
