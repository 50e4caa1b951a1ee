//! WAIT: how many other members hold, durably, what a connection has written.
//!
//! A majority holds each acknowledged write of databases 0 and 1. It need not be the same majority for each
//! write, and this node may be part of it, so `quorum - 1` other members hold each write for certain.
//! Writes to database 2 are in our stream to each peer. A peer holds them if it has acknowledged the stream
//! up to the request, or if a later session has completed a repair pass.
//!
//! WAITAOF asks the same about disks, and about this node too. With `--fsync always` acknowledged writes are
//! on disk, here and on other nodes with that option. This node may not hold what a majority has acknowledged,
//! so it counts itself only if all members must acknowledge.

use crate::{LinkId, Node, client::state::Wrote, conn::Ticket, links::End, peers::Peers};
use base::{
    probe::{Mutant, planted},
    record::NodeId,
    time::{Instant, Millis, Now},
};
use data::command::op::Answer;
use log::Batch;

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
    /// This node has the writes on its disk when this batch is durable.
    batch: Option<Batch>,
    /// Whether this node holds all writes for certain.
    holds: bool,
}

/// The end of the stream to a peer when the request came.
#[derive(Clone, Copy, Debug, Hash)]
struct Mark {
    peer: NodeId,
    generation: u64,
    end: u64,
}

impl Waiting {
    /// How many other members hold all writes.
    fn count(&self, peers: &Peers, quorum: usize) -> u64 {
        let has = |mark: &&Mark| {
            let peer = peers.iter().find(|peer| peer.id == mark.peer);
            peer.is_some_and(|peer| {
                let later = peer.generation > mark.generation;
                let acked = peer.outbox.acked() >= mark.end || planted(Mutant::WaitCountsSent);
                peer.is_whole() && (later || acked || !self.wrote.alone)
            })
        };
        let streams = if self.wrote.is_doubted { 0 } else { self.marks.iter().filter(has).count() };
        let sure = quorum - 1;
        let count = match (self.wrote.majority, self.wrote.alone) {
            (true, false) => sure,
            (true, true) => sure.min(streams),
            (false, _) => streams,
        };
        count as u64
    }

    /// Whether the count can still rise.
    const fn can_grow(&self, count: u64, quorum: usize) -> bool {
        self.wrote.alone
            && !self.wrote.is_doubted
            && (!self.wrote.majority || count < quorum as u64 - 1)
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
        let links: Vec<LinkId> = self.links.iter().map(|(link, _)| link).collect();
        for link in links {
            if let Some(End::Client { wrote, .. }) = self.links.end_mut(link) {
                wrote.is_doubted = wrote.alone;
            }
        }
        for Waiting { wrote, .. } in &mut self.waits.open {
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
        let until = Some(now.mono + self.timing.heartbeat);
        self.waits.replicating.push(Replicating { place, answer, batch, until, marks });
    }

    fn answer_replicated(&mut self, now: Now) {
        let lacks = |mark: &Mark| {
            let mut live = self.peers.iter().filter(|peer| peer.live && peer.id == mark.peer);
            live.any(|peer| peer.generation == mark.generation && peer.outbox.acked() < mark.end)
        };
        let over =
            self.waits.replicating.extract_if(.., |Replicating { batch, until, marks, .. }| {
                until.take_if(|until| *until <= now.mono || !marks.iter().any(lacks));
                until.is_none()
                    && batch.is_none_or(|batch| self.replica.group_commit.is_durable(batch))
            });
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
        if let Some(End::Client { wrote, .. }) = self.links.end_mut(link) {
            wrote.is_doubted = false;
        }
        let marks = self.marks();
        let until = timeout.map(|timeout| now.mono + timeout);
        self.waits.open.push(Waiting { link, ticket, wanted, until, wrote, marks });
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
        let synced = self.observer.settings.synced;
        if replicas > 0 && !synced {
            return self.reply(link, ticket, |writer| writer.error(NOT_SYNCED));
        }
        if needed && !synced {
            self.replica.group_commit.force_sync();
        }
        let holds = !wrote.majority || self.members.quorum() == self.members.len();
        let batch = self.replica.group_commit.wait_for_all();
        let wanted = Wanted { local: Some(Local { needed, batch, holds }), replicas };
        self.begin_wait(now, (link, ticket), wrote, (wanted, timeout));
    }

    /// Replies to requests that are complete or late.
    pub(crate) fn run_waits(&mut self, now: Now) {
        if !self.waits.replicating.is_empty() {
            self.answer_replicated(now);
        }
        if self.waits.open.is_empty() {
            return;
        }
        let (peers, quorum, stops) = (&self.peers, self.members.quorum(), self.draining.is_some());
        let mut over = Vec::new();
        let (group_commit, synced) = (&self.replica.group_commit, self.observer.settings.synced);
        self.waits.open.retain(|waiting| {
            let Wanted { local, replicas } = waiting.wanted;
            let count = waiting.count(peers, quorum);
            let late = waiting.until.is_some_and(|until| until <= now.mono);
            let enough = count >= replicas || !waiting.can_grow(count, quorum);
            let durable =
                |batch: Option<Batch>| batch.is_none_or(|batch| group_commit.is_durable(batch));
            let here = local.map(|local| local.holds && durable(local.batch));
            let waits =
                local.is_some_and(|local| local.needed && local.holds) && here == Some(false);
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
