//! Explains what keeps the cluster from continuing when members have lost too much data. The text appears in log
//! messages, error replies and INFO.

use crate::{
    loss::NotVoting,
    peers::{Peer, Peers},
    recovery::Recovery,
};
use base::members::Votes;
use base::{record::NodeId, time::Instant};

/// The obstacle that was logged last.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct ObstacleLog {
    said: Option<String>,
    /// When the current obstacle began to differ from the logged one.
    new_since: Option<Instant>,
}

impl Recovery {
    /// Returns a line of advice for each member, including this one, that prevents a disaster recovery start without an
    /// operator's consent.
    pub(super) fn blockers(&self, peers: &Peers) -> Vec<String> {
        let reasons = self.reasons(peers);
        let told = reasons.iter().any(|(_, why)| *why == NotVoting::Requested)
            || self.forms_restored(peers);
        let fresh = reasons.iter().all(|(_, why)| *why == NotVoting::Empty);
        let alone = self.members.len() == 1;
        let blocks = |why| match why {
            NotVoting::Damaged => !alone,
            NotVoting::Empty => fresh || !told,
            NotVoting::Restored => !told,
            NotVoting::UnsyncedTail | NotVoting::Requested => false,
        };
        let advise = |(member, why): &(NodeId, NotVoting)| {
            let name = self.members.name(*member);
            match why {
                NotVoting::Empty => format!(
                    "{name} has no data (is its directory the right one? if so, restart the others \
                     with --cold-start)"
                ),
                NotVoting::Restored => format!(
                    "{name} has the data of a backup or an unfinished copy (to complete a restore, \
                     move the files of the others aside; --cold-start on those goes on from their \
                     strong databases instead, and merges databases 1 and 2)"
                ),
                NotVoting::Damaged | NotVoting::UnsyncedTail | NotVoting::Requested => {
                    format!(
                        "{name} was repaired (restart it with --cold-start to go on without what it lost)"
                    )
                }
            }
        };
        let counts = |member| self.quorums.voters().contains(member);
        reasons.iter().filter(|(member, why)| counts(*member) && blocks(*why)).map(advise).collect()
    }

    /// Whether all members have reported that they don't vote only because a power failure may have lost unsynced
    /// writes.
    pub(crate) fn all_have_what_was_synced(&self, peers: &Peers) -> bool {
        let reasons = self.reasons(peers).into_iter();
        reasons.filter(|(_, why)| *why == NotVoting::UnsyncedTail).count() == self.members.len()
    }

    /// Returns the non-voting members with their reasons, as far as they have reported them.
    pub(super) fn reasons(&self, peers: &Peers) -> Vec<(NodeId, NotVoting)> {
        let others = peers.iter().filter_map(|peer| Some((peer.id, peer.waits?)));
        self.disaster.own.map(|why| (self.me, why)).into_iter().chain(others).collect()
    }

    /// Describes what keeps the cluster from continuing, and what to do about it, if members have lost too much data
    /// for an automatic recovery.
    pub(crate) fn obstacle(&self, peers: &Peers) -> Option<String> {
        if let Some(advice) = peers.backup_guard.advice(&self.members) {
            return Some(advice);
        }
        if let Some(advice) = self.outdated(peers) {
            return Some(advice);
        }
        let (me, voting) = (self.votes(), peers.voting().without([self.me].into_iter().collect()));
        let (voters, count, _) = self.quorums.tally(voting);
        let forgetful =
            peers.iter().filter(|peer| peer.live && !peer.votes && peer.waits.is_some());
        let forgetful = forgetful.map(|peer| peer.id).chain((!me).then_some(self.me));
        // During a membership change, the new voter set counts if too few of its members have kept their data, and
        // otherwise the old set.
        let (others, all, _) =
            self.quorums.tally(self.quorums.voters().without(forgetful.collect()));
        let forgetful = all - others;
        let formed = || self.reasons(peers).iter().any(|(_, why)| *why != NotVoting::Empty);
        // In a cluster of two, either member has everything that is committed (L11).
        let needed_of = |count: usize| if count == 2 { 1 } else { count / 2 + 1 };
        let (needed, is_stuck) = (needed_of(count), others < needed_of(all));
        let well = if me { !is_stuck } else { !(self.is_recovering() || formed()) };
        if well || self.forms_restored(peers) {
            return None;
        }
        let named = |which: &dyn Fn(&Peer) -> bool| {
            let names =
                peers.iter().filter(|peer| which(peer)).map(|peer| self.members.name(peer.id));
            names.collect::<Vec<_>>().join(", ")
        };

        let absent = named(&|peer| !peer.live || !(peer.votes || peer.waits.is_some()));
        if !me && voters >= needed {
            return None;
        }
        let stuck = format!("{forgetful} of {all} nodes may have lost writes, too many to recover");
        if !absent.is_empty() {
            return Some(if is_stuck {
                format!("{stuck}; a disaster recovery start waits for {absent}")
            } else {
                format!(
                    "this node may have lost writes and needs {needed} that vote, reached {voters}: \
                     waiting for {absent}"
                )
            });
        }
        let voting =
            if me { self.members.name(self.me).to_owned() } else { named(&|peer| peer.votes) };
        if !voting.is_empty() {
            return Some(format!(
                "{stuck}; if their directories are the right ones, restart {voting} with --cold-start to go on \
                 from all disks, without the writes that none of them has"
            ));
        }
        let blockers = self.blockers(peers);
        if blockers.is_empty() {
            return Some(format!("{stuck}; a disaster recovery start is under way"));
        }
        Some(format!("{stuck}; a disaster recovery start waits: {}", blockers.join("; ")))
    }

    /// Returns a message that names the members running a release before Raft, if there is no majority without them.
    fn outdated(&self, peers: &Peers) -> Option<String> {
        let outdated: Votes =
            peers.iter().filter(|peer| peer.is_outdated).map(|peer| peer.id).collect();
        let names: Vec<&str> = outdated.iter(peers.ids).map(|id| self.members.name(id)).collect();
        let has_majority = self.quorums.is_met(peers.in_reach().with(Votes::from_iter([self.me])));
        (!names.is_empty() && !has_majority).then(|| {
            format!(
                "this node is upgraded, and waits for {}, which ran an earlier release when last heard; \
                 upgrade them now",
                names.join(", ")
            )
        })
    }

    /// Returns the obstacle if it has changed and should be logged. The change must have lasted for a while, because
    /// when a cluster forms, the first member votes a moment before the others.
    pub(crate) fn new_obstacle(&mut self, peers: &Peers, now: Instant) -> Option<String> {
        let obstacle = self.obstacle(peers);
        let log = &mut self.obstacle_log;
        if obstacle == log.said {
            log.new_since = None;
            return None;
        }
        let since = *log.new_since.get_or_insert(now);
        if obstacle.is_some() && since + self.timing.silence > now {
            return None;
        }
        log.new_since = None;
        log.said.clone_from(&obstacle);
        obstacle
    }
}
