//! WAIT: how many other members hold, durably, what a connection has written.
//!
//! A majority holds each acknowledged write of the levels strong and quorum. It need not be the same majority for
//! each write, and this node may be part of it, so `quorum - 1` other members hold each write for certain. The
//! leader knows more of strong writes: a follower holds them if it has what was committed at the request.
//! Writes to database 2 are in our stream to each peer. A peer holds them if it has acknowledged the stream
//! up to the request, or if a later session has completed a repair pass.
//!
//! WAITAOF asks the same about disks, and about this node too. With `--fsync always` acknowledged writes are
//! on disk, here and on other nodes with that option. This node may not hold what a majority has acknowledged.
//! For database 1 it counts itself only if all members must acknowledge. For strong writes it does once its log has
//! what was committed at the request, which a follower learns as for a read.
//!
//! Of a write that another shard has carried out, this node knows only that a majority of that shard holds it.

use crate::{
    LinkId,
    client::{
        connections::Connections,
        copies::Copies,
        state::{Caller, Wrote},
    },
    peers::Peers,
    replica::group_commit::GroupCommit,
    strong::{Engine, Spread},
};
use base::{
    probe::{Flaw, Mutant, flawed, planted},
    record::NodeId,
    time::{Instant, Millis},
};
use data::command::op::Answer;
use log::Batch;
use raft::{Index, Question};

const NOT_SYNCED: &str = "ERR WAITAOF cannot count other nodes with --fsync everysec, which acknowledges writes \
    before they are on disk; start the nodes with --fsync always";

/// WAIT requests in progress. Each counts among its connection's open requests.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Waits {
    open: Vec<Waiting>,
    replicating: Vec<Replicating>,
}

/// What a client asks for.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Wanted {
    pub(super) wrote: Wrote,
    /// Set for WAITAOF: whether the request waits for this node.
    pub(super) local: Option<bool>,
    /// The number of other members.
    pub(super) replicas: u64,
    pub(super) timeout: Option<Millis>,
}

#[derive(Clone, Debug, Hash)]
struct Waiting {
    caller: Caller,
    local: Option<Local>,
    replicas: u64,
    until: Option<Instant>,
    wrote: Wrote,
    /// In a leader: the strong writes are in the log up to here.
    entry: Option<Index>,
    /// Of the writes that went to other shards.
    abroad: Option<Spread>,
    marks: Vec<Mark>,
}

/// An answer that waits for the log, and for a while for the peers that are connected.
#[derive(Clone, Debug, Hash)]
struct Replicating {
    caller: Caller,
    answer: Answer<'static>,
    batch: Option<Batch>,
    /// None once that time is over.
    until: Option<Instant>,
    marks: Vec<Mark>,
}

/// What WAITAOF wants of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Local {
    /// Whether the request waits for this node.
    needed: bool,
    holds: Holds,
}

/// When this node has all writes on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Holds {
    /// It can't tell.
    Perhaps,
    /// It has asked the leader what is committed.
    Asked(Question),
    /// Its log must reach this entry first.
    Entry(Index),
    /// When this batch is durable.
    Batch(Option<Batch>),
}

impl Local {
    fn new(needed: bool, wrote: Wrote, Copies { members, strong, .. }: &mut Copies<'_>) -> Self {
        let holds = if wrote.is_relayed {
            Holds::Perhaps
        } else if members.quorum() == members.len() || !(wrote.majority || wrote.strong) {
            Holds::Entry(Index(0))
        } else if wrote.majority {
            Holds::Perhaps
        } else {
            strong.acknowledged().map_or_else(|| Holds::Asked(strong.raft.ask()), Holds::Entry)
        };
        Self { needed, holds }
    }

    /// Takes the steps that are possible now. `syncs` says that a batch is synced only on demand.
    fn advance(&mut self, strong: &Engine, group_commit: &mut GroupCommit, syncs: bool) {
        if let Holds::Asked(question) = self.holds {
            let answered = (strong.raft.readable() >= question).then(|| strong.raft.commit());
            match answered.or_else(|| strong.acknowledged()) {
                Some(entry) => self.holds = Holds::Entry(entry),
                None if !strong.is_serving() => self.holds = Holds::Perhaps,
                None => {}
            }
        }
        if matches!(self.holds, Holds::Entry(entry) if strong.raft.durable() >= entry) {
            if self.needed && syncs {
                group_commit.force_sync();
            }
            self.holds = Holds::Batch(group_commit.wait_for_all());
        }
    }
}

/// The end of the stream to a peer when the request came.
#[derive(Clone, Copy, Debug, Hash)]
struct Mark {
    peer: NodeId,
    generation: u64,
    end: u64,
}

fn marks(peers: &Peers) -> Vec<Mark> {
    peers
        .iter()
        .map(|peer| Mark { peer: peer.id, generation: peer.generation, end: peer.outbox.end() })
        .collect()
}

impl Waiting {
    /// Replies if the request is complete or late, and returns whether it has.
    fn maybe_reply(&mut self, copies: &mut Copies<'_>, table: &mut Connections) -> bool {
        if let Some(local) = &mut self.local {
            local.advance(copies.strong, &mut copies.replica.group_commit, !copies.synced);
        }
        let (count, can_grow) = self.count(copies.peers, copies.strong, copies.members.quorum());
        let late = self.until.is_some_and(|until| until <= copies.now.mono);
        let enough = count >= self.replicas || !can_grow;
        let is_here =
            |local: Local| matches!(local.holds, Holds::Batch(batch) if copies.is_durable(batch));
        let waits = self
            .local
            .is_some_and(|local| local.needed && local.holds != Holds::Perhaps && !is_here(local));
        let ends = (enough && !waits) || late || copies.stops;
        if ends {
            table.reply(self.caller, |writer| {
                let Some(local) = self.local else { return writer.integer(count as i64) };
                writer.array(2);
                writer.integer(i64::from(is_here(local)));
                writer.integer(if copies.synced { count as i64 } else { 0 });
            });
        }
        ends
    }

    /// How many other members hold each write, and whether that can still rise.
    fn count(&self, peers: &Peers, strong: &Engine, quorum: usize) -> (u64, bool) {
        let has = |mark: &&Mark| {
            let peer = peers.iter().find(|peer| peer.id == mark.peer);
            peer.is_some_and(|peer| {
                let later = peer.generation > mark.generation;
                let acked = peer.outbox.acked() >= mark.end || planted(Mutant::WaitCountsSent);
                peer.is_whole() && (later || acked || !self.wrote.alone)
            })
        };
        let streams = if self.wrote.is_doubted { 0 } else { self.marks.iter().filter(has).count() };
        let (sure, wrote) = (quorum - 1, self.wrote);
        // For each level: how many hold its writes, and how many can come to.
        let followers =
            || strong.raft.followers().filter_map(|(_, matched, _)| Some(matched >= self.entry?));
        let of_log = (followers().filter(|has| *has).count().max(sure), followers().count());
        let of_streams = (streams, if wrote.alone && !wrote.is_doubted { usize::MAX } else { 0 });
        let of_others = |spread: Spread| {
            usize::from(if spread.is_synced || self.local.is_none() { spread.others } else { 0 })
        };
        // How a host syncs its disk is not known.
        let of_hosts = if self.local.is_none() { (1, 1) } else { (0, 0) };
        let levels = [
            self.abroad.map(of_others).map(|count| (count, count)),
            wrote.strong.then_some(of_log),
            wrote.majority.then_some((sure, sure)),
            wrote.alone.then_some(of_streams),
            wrote.is_relayed.then_some(of_hosts),
        ];
        let least = levels.into_iter().flatten().map(|(count, most)| (count, most.max(count)));
        let (count, most) =
            least.reduce(|a, b| (a.0.min(b.0), a.1.min(b.1))).unwrap_or((streams, 0));
        (count as u64, count < most)
    }
}

impl Waits {
    /// WAIT and WAITAOF. With `--fsync everysec` an acknowledged write need not be on any disk. So for WAITAOF this
    /// node syncs its log, and other nodes can't be counted.
    pub(crate) fn begin(
        &mut self,
        caller: Caller,
        Wanted { wrote, local, replicas, timeout }: Wanted,
        copies: &mut Copies<'_>,
        table: &mut Connections,
    ) {
        if local.is_some() && replicas > 0 && !copies.synced {
            return table.reply(caller, |writer| writer.error(NOT_SYNCED));
        }
        let abroad =
            copies.strong.written_abroad(caller.0).filter(|_| !flawed(Flaw::WaitIgnoresRelayed));
        let local = local.map(|needed| match abroad {
            Some(_) => Local { needed, holds: Holds::Perhaps },
            None => Local::new(needed, wrote, copies),
        });
        table.change(caller.0, |client| client.wrote.is_doubted = false);
        let until = timeout.map(|timeout| copies.now.mono + timeout);
        let (entry, marks) = (copies.strong.acknowledged(), marks(copies.peers));
        self.open.push(Waiting { caller, local, replicas, until, wrote, entry, abroad, marks });
        self.run(copies, table);
    }

    /// Answers once the connected peers have all writes so far, or after a heartbeat: a client may send its next
    /// request to another node.
    pub(crate) fn answer_when_replicated(
        &mut self,
        caller: Caller,
        answer: Answer<'static>,
        copies: &Copies<'_>,
    ) {
        let (batch, marks) = (copies.replica.group_commit.wait_for_all(), marks(copies.peers));
        let until = Some(copies.now.mono + copies.timing.heartbeat);
        self.replicating.push(Replicating { caller, answer, batch, until, marks });
    }

    /// Replies to requests that are complete or late.
    #[inline]
    pub(crate) fn run(&mut self, copies: &mut Copies<'_>, table: &mut Connections) {
        if !self.replicating.is_empty() {
            self.answer_replicated(copies, table);
        }
        if !self.open.is_empty() {
            self.open.retain_mut(|waiting| !waiting.maybe_reply(copies, table));
        }
    }

    /// This node is behind a horizon, so peers may acknowledge its older records without taking them.
    pub(crate) fn doubt(&mut self, table: &mut Connections) {
        let doubt = |wrote: &mut Wrote| wrote.is_doubted = wrote.alone;
        table.change_all(|_, client| doubt(&mut client.wrote));
        self.open.iter_mut().for_each(|waiting| doubt(&mut waiting.wrote));
    }

    /// Whether this client waits.
    pub(super) fn has(&self, link: LinkId) -> bool {
        self.open.iter().any(|waiting| waiting.caller.0 == link)
    }

    pub(super) const fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        let replicating = self.replicating.iter().filter_map(|waiting| waiting.until);
        self.open.iter().filter_map(|waiting| waiting.until).chain(replicating).min()
    }

    /// A connection is closed.
    pub(super) fn forget(&mut self, link: LinkId) {
        self.open.retain(|waiting| waiting.caller.0 != link);
        self.replicating.retain(|waiting| waiting.caller.0 != link);
    }

    fn answer_replicated(&mut self, copies: &Copies<'_>, table: &mut Connections) {
        let lacks = |mark: &Mark| {
            let mut live = copies.peers.iter().filter(|peer| peer.live && peer.id == mark.peer);
            live.any(|peer| peer.generation == mark.generation && peer.outbox.acked() < mark.end)
        };
        let over =
            self.replicating.extract_if(.., |Replicating { batch, until, marks, .. }| {
                until.take_if(|until| *until <= copies.now.mono || !marks.iter().any(lacks));
                until.is_none() && copies.is_durable(*batch)
            });
        for Replicating { caller, answer, .. } in over {
            table.reply(caller, |writer| answer.write(writer));
        }
    }
}
