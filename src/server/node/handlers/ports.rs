//! Connects the sentinel port and the cluster port, where clients discover nodes, to what this node knows of its
//! cluster.
//!
//! This module owns no state.

use crate::{Node, leadership::failover::Failure};
use base::{
    record::NodeId,
    time::{Millis, Now},
};
use clients::{
    accounts::GUESS_PAUSE,
    connections::Connection,
    ports::{
        cluster::{Asked, ClusterPort, Report, Topology},
        directory::{ClientPort, Mode},
        sentinel::{LocalStatus, Sentinel},
    },
};
use data::store::strong::Standing;
use driver::{ClusterOptions, LinkId, SentinelOptions};
use peers::{Peer, Service};

const NO_LEADER: &str = "this node reaches no leader";

/// The sentinel port.
impl Node {
    /// Enables the sentinel port. Must be called before the first link opens.
    pub fn set_sentinel(&mut self, options: SentinelOptions) {
        let SentinelOptions { port, name, advertise, announced_port } = options;
        let client_port = ClientPort { port: announced_port.unwrap_or(port), advertise };
        self.directory.set_own(Mode::Sentinel, port, client_port);
        let sentinel = Sentinel::new(name, self.members.me(), &self.setup.timing);
        self.sentinel = Some(Box::new(sentinel));
    }

    /// Makes `port` a second main port, on which this node says that it is a master whenever it serves. Must be called
    /// before the first link opens.
    pub const fn set_shared_port(&mut self, port: u16) {
        self.directory.shared_port = Some(port);
    }

    /// Returns the number of connections to the sentinel port. They count toward the client limit.
    pub(crate) fn sentinel_links(&self) -> usize {
        self.sentinel.as_ref().map_or(0, |sentinel| sentinel.count())
    }

    pub(crate) fn ask_sentinel(&mut self, now: Now, link: LinkId, bytes: &[u8]) {
        self.update_sentinel(now);
        let situation = self.situation(now);
        let Some(sentinel) = &mut self.sentinel else { return };
        let (accounts, mut guard) = (&self.clients.accounts, sentinel.guard);
        sentinel.on_bytes(
            link,
            bytes,
            (&self.members, &self.directory),
            &mut |credentials, request| {
                // While a node serves no clients, its list of users may be outdated.
                if !accounts.admission.serves() {
                    return Err(Failure::NoLeader.error());
                }
                guard.check((now.mono, GUESS_PAUSE), (credentials, request), &accounts.users)?;
                self.failover.begin(None, None, None, &situation).map_err(Failure::sentinel_error)
            },
        );
        sentinel.guard = guard;
    }

    /// Publishes the sentinel events of this turn. A node that is cut off or no longer open disconnects clients, so
    /// that they query a sentinel again.
    pub(crate) fn run_sentinel(&mut self, now: Now) {
        self.update_sentinel(now);
        let Some(sentinel) = &mut self.sentinel else { return };
        if sentinel.poll_cut_off(now.mono) {
            self.clients.close_those_of_leader(NO_LEADER, &self.setup.timing, |_| true);
        }
        if let Some(last) = sentinel.watch.poll_closed(now.mono) {
            let is_old = |client: &Connection| client.id() <= last && !client.speaks_cluster();
            self.clients.close_those_of_leader(
                "this cluster takes no writes any more",
                &self.setup.timing,
                is_old,
            );
        }
        while let Some(link) = self.sentinel.as_mut().and_then(|it| it.poll_released()) {
            self.ask_sentinel(now, link, &[]);
        }
    }

    fn update_sentinel(&mut self, now: Now) {
        let (local_status, is_open) = (self.local_status(now), self.standing() == Standing::Open);
        let Some(sentinel) = &mut self.sentinel else { return };
        sentinel.watch.on_standing(now.mono, is_open, self.monitoring.stats.connections);
        sentinel.look(now.mono, local_status, (&self.members, &self.directory));
    }
}

/// The cluster port.
impl Node {
    /// Enables the cluster port. Must be called before the first link opens.
    pub fn set_cluster_port(&mut self, ClusterOptions { port, advertise }: ClusterOptions) {
        self.directory.set_own(Mode::Cluster, port, ClientPort { port, advertise });
        self.cluster_port = Some(Box::new(ClusterPort::new(self.members.me(), &self.setup.timing)));
    }

    /// Answers pending topology queries. A node that is cut off disconnects the clients of the cluster port, so that
    /// they query another node.
    pub(crate) fn run_cluster_port(&mut self, now: Now) {
        let (local_status, is_elected) = (self.local_status(now), self.raft().leads().is_some());
        let Some(port) = &mut self.cluster_port else { return };
        let is_cut_off = port.look(now.mono, local_status, &self.members);
        if port.poll_replica_ended(is_elected, &self.members, &self.directory) {
            self.clients.table.stop_replica_reads();
        }
        if is_cut_off {
            self.clients.close_those_of_leader(
                NO_LEADER,
                &self.setup.timing,
                Connection::speaks_cluster,
            );
        }
        let due = port.take_due();
        if due.is_empty() {
            return;
        }
        let Some(topology) = &self.topology() else { return };
        for Asked { link, ticket, question } in due {
            let Some(client) = self.clients.table.get(link) else { continue };
            let reached = client.client_info.addresses.to.ip().to_canonical();
            self.clients.table.reply((link, ticket), |reply| {
                Report { topology, reached }.answer(&question, reply)
            });
        }
    }

    /// Returns the topology that is reported to the clients of the cluster port, or `None` if that port is disabled.
    pub(crate) fn topology(&self) -> Option<Topology> {
        let mut own = self.cluster_port.as_ref()?.own_shard(&self.members, &self.directory);
        own.slots.push(0..=self.setup.slots - 1);
        let mut topology = Topology { own, me: self.members.me(), others: Vec::new() };
        self.shards.iter().for_each(|shards| shards.complete(&mut topology));
        Some(topology)
    }
}

/// The view of the cluster that both ports use.
impl Node {
    fn local_status(&self, now: Now) -> LocalStatus {
        let (raft, me, in_reach) = (self.raft(), self.members.me(), self.peers.in_reach());
        let is_fit = self.peers.service == Service::Full
            && !self.stopping.has_shut_clients()
            && self.clients.accounts.admission.serves();
        let serves = |id: &NodeId| if *id == me { is_fit } else { in_reach.contains(*id) };
        let leader = raft.leader().filter(|id| raft.is_serving() && serves(id));
        // The links of a node that is cut off time out one by one, and it must not advertise itself in the meantime. So
        // only peers that were heard from recently count.
        let lately = Millis(self.setup.timing.silence.0 / 2);
        let is_heard = |peer: &&Peer| {
            let link = peer.links.dialed().and_then(|link| self.links.peer(link));
            peer.votes_in_reach()
                && link.is_some_and(|open| now.mono < open.link.alive_at() + lately)
        };
        let heard = || self.peers.iter().filter(is_heard).map(|peer| peer.id).chain([me]).collect();
        let can_serve =
            leader.is_none() && is_fit && self.votes() && self.peers.quorums.is_met(heard());
        // A member that is out of reach may already lead the others.
        let waits_for_election = can_serve
            && self.members.peers().all(|id| in_reach.contains(id))
            && self
                .strong
                .election_deadline()
                .is_some_and(|at| now.mono + self.setup.timing.request < at);
        LocalStatus { leader, can_serve, waits_for_election, in_reach, term: raft.term().0 }
    }
}
