//! Runs the producers and consumers of queues. Each of them (a visit) has its own connection, and no timeout, because a
//! client may stay blocked for long.

use super::{
    World,
    net::{Cue, EndId, Event, Owner, Segment},
    queues::{QueueClient, Queues, Standing},
    stop::Phase,
};
use crate::{
    case::{Ask, Dialect, Leaving, QUEUE_DB, Visit},
    dialect::{self, queues},
    oracle::queue::{Answer, Request},
    trace::EventKind,
};
use node::LinkId;

mod ending;
mod revocation;

/// Part of the error from a node that has not heard from all members since an upgrade.
pub(super) const NOT_UPGRADED: &str = "needs all members to be upgraded";

impl World<'_> {
    /// Creates a client for a visit, and schedules its start and its departure. Returns its index.
    pub(super) fn plan_visit(&mut self, visit: &Visit) -> usize {
        let (id, asks) = (self.queues.clients.len(), visit.asks.iter().cloned().collect());
        let has_user = visit.leaves.is_some_and(|(_, how)| how.is_revocation());
        let client = QueueClient { node: visit.node, asks, has_user, ..QueueClient::default() };
        self.queues.clients.push(client);
        self.net.schedule(visit.at_ms * 1000, Event::Visit(id, Cue::Begin));
        if let Some((after_ms, how)) = visit.leaves {
            self.net.schedule((visit.at_ms + after_ms) * 1000, Event::Visit(id, Cue::Leave(how)));
        }
        id
    }

    pub(super) fn on_cue(&mut self, id: usize, cue: Cue) {
        let Cue::Leave(how) = cue else { return self.begin_visit(id) };
        let client = &mut self.queues.clients[id];
        let Some(end) = client.end else { return };
        client.has_left = true;
        for (request, _) in &client.open {
            self.queues.requests[*request].is_cut_short = true;
        }
        match how {
            Leaving::Close => self.end_visit(id),
            Leaving::HalfClose if client.unsent.is_empty() => self.net.transmit(end, Segment::Fin),
            Leaving::HalfClose => {}
            Leaving::Reset => {
                self.net.transmit(end, Segment::Reset);
                self.end_visit(id);
            }
            Leaving::UserDeleted | Leaving::UserNarrowed => self.revoke(id, how),
        }
    }

    /// Connects to the node `first`, or to the next one that is listening. Returns that node, the client's end and the
    /// node's end.
    pub(super) fn call_any(&mut self, first: usize, owner: Owner) -> Option<(usize, EndId, EndId)> {
        let count = self.case.config.nodes;
        let listens = |node: &usize| {
            self.hosts[*node].node.is_some() && self.hosts[*node].phase == Phase::Serving
        };
        let node = (0..count).map(|step| (first + step) % count).find(listens)?;
        let (here, there) = self.net.connect(self.host_of_visits(), node);
        self.net.ends[here].owner = owner;
        self.net
            .schedule(self.net.now_us, Event::Accept(node, self.hosts[node].incarnation, there));
        Some((node, here, there))
    }

    /// Returns the host on which all queue, Pub/Sub and caching clients run.
    pub(super) const fn host_of_visits(&self) -> usize {
        self.case.config.nodes + self.case.config.clients
    }

    fn begin_visit(&mut self, id: usize) {
        let called = self.call_any(self.queues.clients[id].node, Owner::QueueClient { visit: id });
        let Some((node, here, there)) = called else { return self.end_visit(id) };
        let client = &mut self.queues.clients[id];
        (client.node, client.end, client.node_end) = (node, Some(here), there);
        if client.has_user {
            client.log_in(id);
        }
        dialect::encode_select(Dialect::Resp, QUEUE_DB, &mut client.unsent);
        client.greetings += 1;
        self.queues.connected.push(id);
        self.write_visit(id);
    }

    fn end_visit(&mut self, id: usize) {
        let client = &mut self.queues.clients[id];
        client.asks.clear();
        client.end.take().into_iter().for_each(|end| self.net.close(end));
    }

    pub(super) fn write_visit(&mut self, id: usize) {
        let client = &mut self.queues.clients[id];
        let Some(end) = client.end.filter(|_| !client.unsent.is_empty()) else { return };
        self.net.ends[end].short = false;
        let taken = self.net.send(end, &client.unsent);
        let sent: Vec<u8> = client.unsent.drain(..taken).collect();
        if client.has_left && client.unsent.is_empty() {
            self.net.transmit(end, Segment::Fin);
        }
        self.record(self.host_of_visits(), EventKind::Request, end as u32, &sent);
    }

    /// Reads replies, and sends the next pipeline once all have arrived.
    pub(super) fn read_visit(&mut self, id: usize) {
        let client = &mut self.queues.clients[id];
        let Some(end) = client.end else { return };
        client.received.extend(self.net.read(end, usize::MAX));
        while client.greetings > 0 {
            match dialect::decode_select(Dialect::Resp, &client.received) {
                Some((true, size)) => {
                    client.received.drain(..size);
                    client.greetings -= 1;
                }
                Some((false, _)) => return self.end_visit(id),
                None => break,
            }
        }
        while self.take_answer(id) {}
        let client = &self.queues.clients[id];
        if self.net.ends[end].closed || self.net.ends[end].fin {
            self.end_visit(id);
        } else if client.greetings == 0 && client.open.is_empty() {
            self.send_pipeline(id);
        }
    }

    fn take_answer(&mut self, id: usize) -> bool {
        let client = &self.queues.clients[id];
        let Some(&(at, commands)) = client.open.front() else { return false };
        let decoded = queues::decode(&self.queues.requests[at].ask, commands, &client.received);
        let Some((answer, size)) = decoded else { return false };
        let reply = client.received[..size].to_vec();
        let is_early =
            self.case.config.upgraded && String::from_utf8_lossy(&reply).contains(NOT_UPGRADED);
        self.queues.is_early = is_early;
        // In a transaction some commands may have been rejected and others executed.
        let is_clear = commands == 1 && answer == Answer::Refused;
        let is_denied = client.has_user && String::from_utf8_lossy(&reply).contains("-NOPERM ");
        if is_early || is_denied || (!is_clear && self.turns_away(client.node, &reply)) {
            self.end_visit(id);
            return false;
        }
        let (request, now_us) = (&mut self.queues.requests[at], self.net.now_us);
        (request.answer, request.end_us) = (answer, Some(now_us));
        request.released_us.get_or_insert(now_us);
        let client = &mut self.queues.clients[id];
        client.received.drain(..size);
        client.open.pop_front();
        self.record(self.host_of_visits(), EventKind::Reply, id as u32, &reply);
        true
    }

    fn send_pipeline(&mut self, id: usize) {
        let Queues { clients, requests, elements, .. } = &mut self.queues;
        let client = &mut clients[id];
        let is_late = std::mem::replace(&mut client.has_asked, true) && self.quiet;
        if client.asks.is_empty() || client.has_left || is_late {
            return self.end_visit(id);
        }
        let first_wait = client.asks.iter().position(|ask| ask.wait().is_some());
        for ask in client.asks.drain(..first_wait.map_or(client.asks.len(), |at| at + 1)) {
            let first = *elements;
            *elements += if let Ask::Push { count, .. } = ask { count } else { 0 };
            let commands = queues::encode(&ask, first..*elements, &mut client.unsent);
            client.open.push_back((requests.len(), commands));
            requests.push(Request {
                visit: id,
                node: client.node,
                ask,
                elements: first..*elements,
                start_us: self.net.now_us,
                end_us: None,
                answer: Answer::Unknown,
                parked_us: None,
                released_us: None,
                is_cut_short: false,
            });
        }
        self.write_visit(id);
    }

    /// Records, after a node's turn, its term, leader and peer links, and which of its clients are blocked or released.
    pub(super) fn follow_visits(&mut self, id: usize) {
        let (host, now_us) = (&self.hosts[id], self.net.now_us);
        let is_needed = !self.case.queues.is_empty() || !self.case.parties.is_empty();
        let Some(node) = host.node.as_deref().filter(|_| is_needed) else {
            return;
        };
        let Queues { clients, connected, requests, standings, stirs_us, .. } = &mut self.queues;
        let mut links_to_nodes = host.ends();
        links_to_nodes.retain(|end| self.net.caller(*end) < self.hosts.len());
        let standing =
            Standing { term: node.raft().term(), leader: node.raft().leader(), links_to_nodes };
        standings.resize(self.hosts.len(), Standing::default());
        if standings[id] != standing {
            standings[id] = standing;
            stirs_us.push(now_us);
        }
        // A leader that does not know of its successor yet also blocks clients, but that gives them no place in the
        // waiting order.
        let is_current = standings.iter().all(|other| other.term <= standings[id].term);
        connected.retain(|visit| {
            let client = &clients[*visit];
            let end = &self.net.ends[client.node_end];
            let link = match end.owner {
                Owner::Node { node, link } if node == id => LinkId(link),
                _ => return true,
            };
            let is_held = host.holds(link, client.node_end);
            for (at, _) in &client.open {
                let request = &mut requests[*at];
                request.is_cut_short |= host.phase != Phase::Serving;
                if !is_held {
                    request.released_us = Some(now_us);
                } else if is_current
                    && request.ask.wait().is_some()
                    && node.claims().is_waiting(link)
                {
                    request.parked_us.get_or_insert(now_us);
                }
            }
            is_held
        });
    }
}
