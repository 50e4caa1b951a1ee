//! Runs the Pub/Sub workload: subscribers, publishers and caching clients. Each records everything that it receives, in
//! order.

use std::collections::{BTreeSet, VecDeque};

use super::{
    World,
    net::{Event, Owner},
    pubsub_state::Client,
};
use crate::{
    case::{ClientKind, Form, PubSubConnection, PubSubOp},
    dialect::{
        messages::{self, Frame},
        values::Reply,
    },
    oracle::messages::{Answer, Received, Request, Transcript},
    trace::EventKind,
};

mod ending;

/// Maximum number of requests that a client sends in reaction to push messages, in addition to those in the case.
const REACTIONS_MAX: usize = 8;

impl World<'_> {
    /// Creates a client and schedules its requests. Returns its index.
    pub(super) fn plan_pubsub_client(&mut self, connection: &PubSubConnection) -> usize {
        let (id, at_us) =
            (self.pubsub.clients.len(), |after_ms| (connection.at_ms + after_ms) * 1000);
        let ops = connection.ops.iter().map(|(after_ms, op)| (at_us(*after_ms), *op));
        let (ops, leaves_us): (VecDeque<_>, _) = (ops.collect(), connection.leaves_ms.map(at_us));
        let times_us = ops.iter().map(|(due_us, _)| *due_us).chain(leaves_us).chain([at_us(0)]);
        for due_us in times_us.collect::<BTreeSet<u64>>() {
            self.net.schedule(due_us, Event::PubSub(id));
        }
        self.pubsub.clients.push(Client { ops, leaves_us, ..Client::default() });
        let (node, kind) = (connection.node, connection.kind);
        let transcript = Transcript { node, kind, received: Vec::new(), is_open: false };
        self.pubsub.history.transcripts.push(transcript);
        id
    }

    /// Connects a client, sends its requests or disconnects it, whichever is due.
    pub(super) fn wake_pubsub_client(&mut self, id: usize) {
        if !std::mem::replace(&mut self.pubsub.clients[id].has_begun, true) {
            self.connect_pubsub_client(id);
        }
        let now_us = self.net.now_us;
        while let Client { ops, greetings: 0, .. } = &mut self.pubsub.clients[id]
            && let Some((_, op)) = ops.pop_front_if(|(due_us, _)| *due_us <= now_us)
        {
            self.send_pubsub_op(id, op);
        }
        self.write_pubsub_client(id);
        if self.pubsub.clients[id].leaves_us.is_some_and(|leaves_us| leaves_us <= now_us) {
            self.close_pubsub_client(id);
        }
    }

    fn connect_pubsub_client(&mut self, id: usize) {
        let Transcript { node, kind, .. } = self.pubsub.history.transcripts[id];
        let Some((node, here, _)) = self.call_any(node, Owner::PubSubClient { connection: id })
        else {
            return self.close_pubsub_client(id);
        };
        self.pubsub.history.transcripts[id].node = node;
        let client = &mut self.pubsub.clients[id];
        (client.end, client.greetings) = (Some(here), messages::greet(kind, &mut client.unsent));
    }

    fn close_pubsub_client(&mut self, id: usize) {
        let client = &mut self.pubsub.clients[id];
        client.ops.clear();
        client.end.take().into_iter().for_each(|end| self.net.close(end));
    }

    fn send_pubsub_op(&mut self, id: usize, op: PubSubOp) {
        let (client, history) = (&mut self.pubsub.clients[id], &mut self.pubsub.history);
        let (number, Transcript { node, kind, .. }) =
            (history.requests.len(), &history.transcripts[id]);
        let commands = messages::encode(op, number, *kind, &mut client.unsent);
        client.open.push_back((number, commands));
        if let PubSubOp::Get(key, _) = op {
            client.keys.insert(key);
        }
        let (node, start_us, answer) = (*node, self.net.now_us, Answer::Unknown);
        history.requests.push(Request {
            number,
            connection: id,
            node,
            op,
            start_us,
            end_us: None,
            answer,
        });
    }

    pub(super) fn write_pubsub_client(&mut self, id: usize) {
        let client = &mut self.pubsub.clients[id];
        let Some(end) = client.end.filter(|_| !client.unsent.is_empty()) else { return };
        self.net.ends[end].short = false;
        let taken = self.net.send(end, &client.unsent);
        let sent: Vec<u8> = client.unsent.drain(..taken).collect();
        self.record(self.client_host(), EventKind::Request, end as u32, &sent);
    }

    pub(super) fn read_pubsub_client(&mut self, id: usize) {
        let client = &mut self.pubsub.clients[id];
        let Some(end) = client.end else { return };
        client.received.extend(self.net.read(end, usize::MAX));
        while let Client { received, end: Some(_), .. } = &mut self.pubsub.clients[id]
            && let Some((frame, size)) = messages::decode(received)
        {
            let bytes: Vec<u8> = received.drain(..size).collect();
            let received = match frame {
                Frame::Pushed(received) => Some(received),
                Frame::Reply(reply) => self.take_reply(id, reply),
            };
            let Some(received) = received else { continue };
            self.react(id, &received);
            self.pubsub.history.transcripts[id].received.push((self.net.now_us, received));
            self.record(self.client_host(), EventKind::Reply, end as u32, &bytes);
        }
        if self.net.ends[end].closed || self.net.ends[end].fin {
            self.close_pubsub_client(id);
        }
        self.wake_pubsub_client(id);
    }

    /// Handles one reply. Returns `None` until the request has all its replies. A client that its node rejects
    /// disconnects.
    fn take_reply(&mut self, id: usize, reply: Reply) -> Option<Received> {
        if let Reply::Error(error) = &reply
            && self.is_turned_away(self.pubsub.history.transcripts[id].node, error)
        {
            self.close_pubsub_client(id);
            return None;
        }
        let client = &mut self.pubsub.clients[id];
        if client.greetings > 0 && !matches!(reply, Reply::Error(_)) {
            client.greetings -= 1;
            return None;
        }
        let Some(&(number, commands)) = client.open.front() else {
            return Some(Received::Wrong(format!("{reply:?}")));
        };
        client.replies.push(reply);
        if client.replies.len() < commands {
            return None;
        }
        client.open.pop_front();
        let request = &mut self.pubsub.history.requests[number];
        request.answer = messages::answer(request.op, &std::mem::take(&mut client.replies));
        request.end_us = Some(self.net.now_us);
        Some(Received::Answer(number))
    }

    fn is_turned_away(&self, node: usize, error: &str) -> bool {
        self.turns_away(node, error.as_bytes())
    }

    /// Reacts to a push message: looks up a published message in the journal, or reads invalidated keys again.
    fn react(&mut self, id: usize, received: &Received) {
        let (keys, history) = (&self.pubsub.clients[id].keys, &self.pubsub.history);
        let ops: Vec<PubSubOp> = match received {
            _ if history.transcripts[id].kind == ClientKind::Resp2 => return,
            Received::Invalid(named) => {
                let is_named = |key: &&u8| named.as_ref().is_none_or(|named| named.contains(key));
                keys.iter().filter(is_named).map(|key| PubSubOp::Get(*key, Form::Alone)).collect()
            }
            Received::Message { number, .. } => {
                let request = history.requests.get(*number).filter(|it| it.op.is_journaled());
                request.map(|_| PubSubOp::Look(*number)).into_iter().collect()
            }
            Received::Answer(_) | Received::Wrong(_) => return,
        };
        for op in ops.into_iter().take(REACTIONS_MAX - self.pubsub.clients[id].reactions) {
            self.pubsub.clients[id].reactions += 1;
            self.send_pubsub_op(id, op);
        }
    }
}
