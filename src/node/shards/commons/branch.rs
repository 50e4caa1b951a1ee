//! The side of every node in replicating users and scripts. The node sends each change of its clients once to the
//! leader of the first shard, and reports when it has caught up with that leader. A node outside the first shard
//! catches up by comparing its scripts with the leader's.

use super::message::{Query, Reply};
use crate::{
    LinkId,
    client::{
        keeper::{Change, FLUSHED, Keeper},
        state::Caller,
    },
    shards::{message::Question, relay::Relay},
};
use base::{
    limits::Timing,
    probe::{Flaw, flawed},
    record::Version,
    shards::Roster,
    time::{Instant, Millis},
};
use data::command::{op::Answer, script::Hash};
use raft::Term;
use std::{collections::BTreeMap, sync::Arc};

const NO_LEADER: &str = "NOREPLICAS shard 0 keeps the users and scripts of all shards, and has no leader that this \
    node reaches; SHARDS shows its members; nothing changed";
const IN_DOUBT: &str =
    "INDOUBT shard 0 has not confirmed the change, which may or may not take effect; send it again";

#[derive(Clone, Debug, Default, Hash)]
pub(in crate::shards) struct Branch {
    /// Messages received from the leader in this turn.
    pub(in crate::shards) replies: Vec<Reply>,
    line: Option<(LinkId, Term)>,
    /// Pending changes by number. A connection has at most one at a time.
    changes: BTreeMap<u64, Asked>,
    last_number: u64,
    /// On a member of the first shard: the number of an unfinished sync round, its roster, and its deadline. The round
    /// ends when this node has the roster's records, or at the deadline.
    round: Option<(u64, Arc<Roster>, Instant)>,
    /// On a node of another shard: whether the scripts must be compared with the leader's.
    is_outdated: bool,
    /// Version of the SCRIPT FLUSH that was sent with the last comparison.
    flushed: Version,
    /// While a comparison is in progress: the scripts that it sent to the leader, and its deadline.
    offered: Option<(Vec<Hash>, Instant)>,
    /// New scripts from EVAL start no comparison before this time.
    quiet_until: Instant,
    is_offer_due: bool,
}

#[derive(Clone, Debug, Hash)]
struct Asked {
    caller: Caller,
    change: Change,
    stage: Stage,
    until: Instant,
}

#[derive(Clone, Debug, Hash)]
enum Stage {
    Unsent,
    Sent,
    /// The link or the leader was lost after the change was sent.
    Lost,
    /// The leader has answered. A member of the first shard still waits for the records of this roster, which come from
    /// its peers.
    Answered(Answer<'static>, Option<Arc<Roster>>),
}

impl Branch {
    pub(in crate::shards) fn begin(&mut self, until: Instant, caller: Caller, change: Change) {
        self.last_number += 1;
        self.changes
            .insert(self.last_number, Asked { caller, change, stage: Stage::Unsent, until });
    }

    /// Drops the changes of a client that has disconnected.
    pub(in crate::shards) fn forget(&mut self, client: LinkId) {
        self.changes.retain(|_, asked| asked.caller.0 != client);
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        let changes = self.changes.values().map(|asked| asked.until);
        changes.chain(self.is_offer_due.then_some(self.quiet_until)).min()
    }

    /// Moves the deadlines to `until`, except for SCRIPT LOAD: a script works without the first shard, so it does not
    /// wait while that is busy.
    pub(super) fn postpone(&mut self, until: Instant) {
        let waits = |asked: &&mut Asked| !matches!(asked.change, Change::LoadScript(_));
        self.changes.values_mut().filter(waits).for_each(|asked| asked.until = until);
        self.offered.iter_mut().for_each(|(_, ends_at)| *ends_at = until);
    }

    /// Handles the leader's replies and sends pending queries. `roster` is the newest one known to this node. Returns
    /// the finished changes with their answers.
    pub(in crate::shards) fn run(
        &mut self,
        relay: Option<&mut Relay>,
        (roster, timing): (Option<&Arc<Roster>>, &Timing),
        keeper: &mut Keeper<'_>,
    ) -> Vec<(Caller, Answer<'static>)> {
        let (now, mut queries) = (keeper.now.mono, Vec::new());
        let awaited = roster.filter(|_| keeper.accounts.roster().is_none());
        for reply in std::mem::take(&mut self.replies) {
            queries.extend(self.on_reply(reply, (awaited, timing), keeper));
        }
        let line = relay.as_ref().and_then(|relay| relay.link().zip(relay.term()));
        if std::mem::replace(&mut self.line, line) != line {
            (self.round, self.offered, self.is_outdated) = (None, None, true);
            (self.is_offer_due, queries) = (false, Vec::new());
            let sent = self.changes.values_mut().filter(|it| matches!(it.stage, Stage::Sent));
            sent.for_each(|asked| asked.stage = Stage::Lost);
        }
        if let Some(relay) = relay.filter(|_| line.is_some()) {
            self.send_changes(now + Millis(2 * timing.heartbeat.0), &mut queries);
            let is_over = |(_, roster, until): &mut (_, Arc<Roster>, _)| {
                *until <= now || keeper.has_all_of(roster)
            };
            queries.extend(self.round.take_if(is_over).map(|(round, ..)| Query::Synced(round)));
            queries.extend(self.maybe_compare(timing, keeper));
            queries.into_iter().for_each(|query| relay.ask(&Question::Commons(query)));
        }
        let is_over = |_: &u64, asked: &mut Asked| asked.is_over(keeper);
        let over = Vec::from_iter(self.changes.extract_if(.., is_over));
        over.into_iter().map(|(_, asked)| (asked.caller, asked.conclude(keeper))).collect()
    }

    fn on_reply(
        &mut self,
        reply: Reply,
        (awaited, timing): (Option<&Arc<Roster>>, &Timing),
        keeper: &mut Keeper<'_>,
    ) -> Option<Query> {
        match reply {
            Reply::Changed(number, answer) => {
                self.changes.get_mut(&number)?.stage = Stage::Answered(answer, awaited.cloned());
            }
            Reply::Compared { round, mut surplus, texts, has_more } => {
                let (offered, _) = self.offered.take()?;
                // The leader accepts no scripts from a node that has missed a flush.
                if keeper.accounts.roster()?.version(FLUSHED) == self.flushed {
                    offered.iter().for_each(|hash| _ = keeper.scripts.unshared.remove(hash));
                    let unoffered = surplus.iter().filter(|hash| !offered.contains(hash));
                    keeper.adopt_scripts(unoffered, (self.flushed, timing.skew_max));
                }
                let copied = texts.iter().filter(|text| keeper.copy_script(text, &mut surplus));
                let goes_on = copied.count() > 0 && has_more;
                // The comparison covers all rounds that started before it.
                self.is_outdated = goes_on;
                return (!goes_on).then_some(Query::Synced(round));
            }
            Reply::Round(round) => {
                let until = keeper.now.mono + timing.heartbeat;
                self.round = awaited.map(|roster| (round, Arc::clone(roster), until));
                self.is_outdated |= !flawed(Flaw::IgnoresRounds);
            }
        }
        None
    }

    /// Queues the unsent changes. A script works without the first shard, so SCRIPT LOAD waits for the answer only
    /// until `soon`.
    fn send_changes(&mut self, soon: Instant, queries: &mut Vec<Query>) {
        for (number, asked) in &mut self.changes {
            if matches!(asked.stage, Stage::Unsent) {
                asked.stage = Stage::Sent;
                queries.push(Query::Change(*number, asked.change.clone()));
                if matches!(asked.change, Change::LoadScript(_)) {
                    asked.until = asked.until.min(soon);
                }
            }
        }
    }

    fn maybe_compare(&mut self, timing: &Timing, keeper: &Keeper<'_>) -> Option<Query> {
        let (now, flushed) = (keeper.now.mono, keeper.accounts.roster()?.version(FLUSHED));
        let is_lost = self.offered.take_if(|(_, until)| *until <= now).is_some();
        self.is_offer_due = self.offered.is_none() && !keeper.scripts.unshared.is_empty();
        let offers = self.is_offer_due && self.quiet_until <= now;
        let is_due = self.is_outdated || is_lost || offers || flushed != self.flushed;
        if self.offered.is_some() || !is_due {
            return None;
        }
        let (offered, new) = keeper.texts(keeper.scripts.unshared.iter().copied());
        (self.offered, self.flushed) = (Some((offered, now + timing.request)), flushed);
        (self.is_outdated, self.is_offer_due) = (false, false);
        self.quiet_until = now + timing.heartbeat;
        Some(Query::Compare { flushed, held: keeper.scripts.list(), new })
    }
}

impl Asked {
    fn is_over(&self, keeper: &Keeper<'_>) -> bool {
        self.until <= keeper.now.mono
            || match &self.stage {
                Stage::Unsent => matches!(self.change, Change::LoadScript(_)),
                Stage::Sent => false,
                Stage::Lost => true,
                Stage::Answered(_, roster) => roster.iter().all(|roster| keeper.has_all_of(roster)),
            }
    }

    fn conclude(self, keeper: &mut Keeper<'_>) -> Answer<'static> {
        match (self.change, self.stage) {
            (Change::LoadScript(text), stage) => {
                keeper.end_load(&text, matches!(stage, Stage::Answered(Answer::Ok, _)))
            }
            // Flush locally too, because this node may have scripts that the leader lacks.
            (Change::FlushScripts, Stage::Answered(Answer::Ok, _)) => keeper.flush_scripts(),
            (_, Stage::Answered(answer, _)) => answer,
            (_, Stage::Unsent) => Answer::Error(NO_LEADER.into()),
            (_, Stage::Sent | Stage::Lost) => Answer::Error(IN_DOUBT.into()),
        }
    }
}
