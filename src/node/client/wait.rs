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

use crate::{
    LinkId, Node, client::state::Client, client::state::Wrote, conn::Ticket, peers::Peers,
    replica::group_commit::GroupCommit, strong::Engine,
};
use base::{
    probe::{Mutant, planted},
    record::NodeId,
    time::{Instant, Millis, Now},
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

impl Waits {
    pub(crate) const fn len(&self) -> usize {
        self.open.len()
    }
}

#[derive(Clone, Debug, Hash)]
struct Waiting {
    link: LinkId,
    ticket: Ticket,
    wanted: Wanted,
    until: Option<Instant>,
    wrote: Wrote,
    /// In a leader: the strong writes are in the log up to here.
    entry: Option<Index>,
    marks: Vec<Mark>,
}

/// An answer that waits for the log, and for a while for the peers that are connected.
#[derive(Clone, Debug, Hash)]
struct Replicating {
    place: (LinkId, Ticket),
    answer: Answer<'static>,
    batch: Option<Batch>,
    /// None once that time is over.
    until: Option<Instant>,
    marks: Vec<Mark>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Wanted {
    /// Set for WAITAOF.
    pub(crate) local: Option<Local>,
    /// The number of other members.
    pub(crate) replicas: u64,
}

/// What WAITAOF wants of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Local {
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

impl Waiting {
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
        let levels = [
            wrote.strong.then_some(of_log),
            wrote.majority.then_some((sure, sure)),
            wrote.alone.then_some(of_streams),
        ];
        let least = levels.into_iter().flatten().map(|(count, most)| (count, most.max(count)));
        let (count, most) =
            least.reduce(|a, b| (a.0.min(b.0), a.1.min(b.1))).unwrap_or((streams, 0));
        (count as u64, count < most)
    }
}

impl Waits {
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let replicating = self.replicating.iter().filter_map(|waiting| waiting.until);
        self.open.iter().filter_map(|waiting| waiting.until).chain(replicating).min()
    }

    /// A connection is closed.
    pub(crate) fn forget(&mut self, link: LinkId) {
        self.open.retain(|waiting| waiting.link != link);
        self.replicating.retain(|waiting| waiting.place.0 != link);
    }
}

impl Node {
    fn marks(&self) -> Vec<Mark> {
        let marks = self.peers.iter().map(|peer| {
            let (generation, end) = (peer.generation, peer.outbox.end());
            Mark { peer: peer.id, generation, end }
        });
        marks.collect()
    }

    /// This node is behind a horizon, so peers may acknowledge its older records without taking them.
    pub(crate) fn doubt_unreplicated_writes(&mut self) {
        let links: Vec<LinkId> = self.clients.table.iter().map(|(link, _)| link).collect();
        for link in links {
            if let Some(Client { wrote, .. }) = self.clients.table.get_mut(link) {
                wrote.is_doubted = wrote.alone;
            }
        }
        for Waiting { wrote, .. } in &mut self.clients.waits.open {
            wrote.is_doubted = wrote.alone;
        }
    }

    /// A client may send its next request to another node.
    pub(crate) fn answer_when_replicated(
        &mut self,
        now: Now,
        place: (LinkId, Ticket),
        answer: Answer<'static>,
    ) {
        let (batch, marks) = (self.replica.group_commit.wait_for_all(), self.marks());
        let until = Some(now.mono + self.setup.timing.heartbeat);
        self.clients.waits.replicating.push(Replicating { place, answer, batch, until, marks });
    }

    fn answer_replicated(&mut self, now: Now) {
        let lacks = |mark: &Mark| {
            let mut live = self.peers.iter().filter(|peer| peer.live && peer.id == mark.peer);
            live.any(|peer| peer.generation == mark.generation && peer.outbox.acked() < mark.end)
        };
        let over = self.clients.waits.replicating.extract_if(
            ..,
            |Replicating { batch, until, marks, .. }| {
                until.take_if(|until| *until <= now.mono || !marks.iter().any(lacks));
                until.is_none()
                    && batch.is_none_or(|batch| self.replica.group_commit.is_durable(batch))
            },
        );
        for Replicating { place: (link, ticket), answer, .. } in over.collect::<Vec<_>>() {
            self.reply(link, ticket, |writer| answer.write(writer));
        }
    }

    pub(crate) fn begin_wait(
        &mut self,
        now: Now,
        (link, ticket): (LinkId, Ticket),
        wrote: Wrote,
        (wanted, timeout): (Wanted, Option<Millis>),
    ) {
        if let Some(Client { wrote, .. }) = self.clients.table.get_mut(link) {
            wrote.is_doubted = false;
        }
        let marks = self.marks();
        let until = timeout.map(|timeout| now.mono + timeout);
        let entry = self.strong.acknowledged();
        self.clients.waits.open.push(Waiting { link, ticket, wanted, until, wrote, entry, marks });
        self.run_waits(now);
    }

    /// WAITAOF. With `--fsync everysec` an acknowledged write need not be on any disk. So this node syncs its
    /// log, and other nodes can't be counted.
    pub(crate) fn begin_wait_aof(
        &mut self,
        now: Now,
        (link, ticket): (LinkId, Ticket),
        wrote: Wrote,
        (needed, replicas, timeout): (bool, u64, Option<Millis>),
    ) {
        let synced = self.admin.observer.settings.synced;
        if replicas > 0 && !synced {
            return self.reply(link, ticket, |writer| writer.error(NOT_SYNCED));
        }
        let is_in_all_quorums = self.members.quorum() == self.members.len();
        let holds = if is_in_all_quorums || !(wrote.majority || wrote.strong) {
            Holds::Entry(Index(0))
        } else if wrote.majority {
            Holds::Perhaps
        } else {
            self.strong
                .acknowledged()
                .map_or_else(|| Holds::Asked(self.strong.raft.ask()), Holds::Entry)
        };
        let wanted = Wanted { local: Some(Local { needed, holds }), replicas };
        self.begin_wait(now, (link, ticket), wrote, (wanted, timeout));
    }

    /// Replies to requests that are complete or late.
    pub(crate) fn run_waits(&mut self, now: Now) {
        if !self.clients.waits.replicating.is_empty() {
            self.answer_replicated(now);
        }
        if self.clients.waits.open.is_empty() {
            return;
        }
        let (peers, quorum, stops) =
            (&self.peers, self.members.quorum(), self.stopping.draining.is_some());
        let mut over = Vec::new();
        let (group_commit, synced) =
            (&mut self.replica.group_commit, self.admin.observer.settings.synced);
        self.clients.waits.open.retain_mut(|waiting| {
            waiting
                .wanted
                .local
                .iter_mut()
                .for_each(|local| local.advance(&self.strong, group_commit, !synced));
            let Wanted { local, replicas } = waiting.wanted;
            let (count, can_grow) = waiting.count(peers, &self.strong, quorum);
            let late = waiting.until.is_some_and(|until| until <= now.mono);
            let enough = count >= replicas || !can_grow;
            let durable =
                |batch: Option<Batch>| batch.is_none_or(|batch| group_commit.is_durable(batch));
            let here =
                local.map(|local| matches!(local.holds, Holds::Batch(batch) if durable(batch)));
            let waits = local.is_some_and(|local| local.needed && local.holds != Holds::Perhaps)
                && here == Some(false);
            let ends = (enough && !waits) || late || stops;
            if ends {
                let count = if local.is_some() && !synced { 0 } else { count };
                over.push((waiting.link, waiting.ticket, here, count));
            }
            !ends
        });
        for (link, ticket, here, count) in over {
            self.reply(link, ticket, |writer| {
                if let Some(here) = here {
                    writer.array(2);
                    writer.integer(i64::from(here));
                }
                writer.integer(count as i64);
            });
        }
    }
}
