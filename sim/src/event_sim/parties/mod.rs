//! Runs the parties: subscribers, publishers and caching clients. Each records everything that it receives, in order.

use std::collections::{BTreeSet, VecDeque};

use super::{
    World,
    net::{Event, Owner},
    party::Client,
    visits::NOT_UPGRADED,
};
use crate::{
    case::{Deed, Form, Manner, Party},
    dialect::{
        messages::{self, Frame},
        values::Reply,
    },
    oracle::messages::{Answer, Heard, Request, Transcript},
    trace::EventKind,
};

mod ending;

/// Maximum number of requests that a party sends in reaction to push messages, in addition to those in the case.
const REACTIONS_MAX: usize = 8;

impl World<'_> {
    /// Creates a party and schedules its requests. Returns its index.
    pub(super) fn plan_party(&mut self, party: &Party) -> usize {
        let (id, at_us) = (self.parties.clients.len(), |after_ms| (party.at_ms + after_ms) * 1000);
        let deeds = party.deeds.iter().map(|(after_ms, deed)| (at_us(*after_ms), *deed));
        let (deeds, leaves_us): (VecDeque<_>, _) = (deeds.collect(), party.leaves_ms.map(at_us));
        let times_us = deeds.iter().map(|(due_us, _)| *due_us).chain(leaves_us).chain([at_us(0)]);
        for due_us in times_us.collect::<BTreeSet<u64>>() {
            self.net.schedule(due_us, Event::Party(id));
        }
        self.parties.clients.push(Client { deeds, leaves_us, ..Client::default() });
        let (node, manner) = (party.node, party.manner);
        let transcript = Transcript { node, manner, heard: Vec::new(), is_open: false };
        self.parties.history.transcripts.push(transcript);
        id
    }

    /// Connects a party, sends its requests or disconnects it, whichever is due.
    pub(super) fn wake_party(&mut self, id: usize) {
        if !std::mem::replace(&mut self.parties.clients[id].has_begun, true) {
            self.begin_party(id);
        }
        let now_us = self.net.now_us;
        while let Client { deeds, greetings: 0, .. } = &mut self.parties.clients[id]
            && let Some((_, deed)) = deeds.pop_front_if(|(due_us, _)| *due_us <= now_us)
        {
            self.send_deed(id, deed);
        }
        self.write_party(id);
        if self.parties.clients[id].leaves_us.is_some_and(|leaves_us| leaves_us <= now_us) {
            self.end_party(id);
        }
    }

    fn begin_party(&mut self, id: usize) {
        let Transcript { node, manner, .. } = self.parties.history.transcripts[id];
        let Some((node, here, _)) = self.call_any(node, Owner::Party { party: id }) else {
            return self.end_party(id);
        };
        self.parties.history.transcripts[id].node = node;
        let client = &mut self.parties.clients[id];
        (client.end, client.greetings) = (Some(here), messages::greet(manner, &mut client.unsent));
    }

    fn end_party(&mut self, id: usize) {
        let client = &mut self.parties.clients[id];
        client.deeds.clear();
        client.end.take().into_iter().for_each(|end| self.net.close(end));
    }

    fn send_deed(&mut self, id: usize, deed: Deed) {
        let (client, history) = (&mut self.parties.clients[id], &mut self.parties.history);
        let (number, Transcript { node, manner, .. }) =
            (history.requests.len(), &history.transcripts[id]);
        let commands = messages::encode(deed, number, *manner, &mut client.unsent);
        client.open.push_back((number, commands));
        if let Deed::Get(key, _) = deed {
            client.keys.insert(key);
        }
        let (node, start_us, answer) = (*node, self.net.now_us, Answer::Unknown);
        history.requests.push(Request {
            number,
            party: id,
            node,
            deed,
            start_us,
            end_us: None,
            answer,
        });
    }

    pub(super) fn write_party(&mut self, id: usize) {
        let client = &mut self.parties.clients[id];
        let Some(end) = client.end.filter(|_| !client.unsent.is_empty()) else { return };
        self.net.ends[end].short = false;
        let taken = self.net.send(end, &client.unsent);
        let sent: Vec<u8> = client.unsent.drain(..taken).collect();
        self.record(self.host_of_visits(), EventKind::Request, end as u32, &sent);
    }

    pub(super) fn read_party(&mut self, id: usize) {
        let client = &mut self.parties.clients[id];
        let Some(end) = client.end else { return };
        client.received.extend(self.net.read(end, usize::MAX));
        while let Client { received, end: Some(_), .. } = &mut self.parties.clients[id]
            && let Some((frame, size)) = messages::decode(received)
        {
            let bytes: Vec<u8> = received.drain(..size).collect();
            let heard = match frame {
                Frame::Pushed(heard) => Some(heard),
                Frame::Reply(reply) => self.take_reply(id, reply),
            };
            let Some(heard) = heard else { continue };
            self.react(id, &heard);
            self.parties.history.transcripts[id].heard.push((self.net.now_us, heard));
            self.record(self.host_of_visits(), EventKind::Reply, end as u32, &bytes);
        }
        if self.net.ends[end].closed || self.net.ends[end].fin {
            self.end_party(id);
        }
        self.wake_party(id);
    }

    /// Handles one reply. Returns `None` until the request has all its replies. A party that its node rejects
    /// disconnects.
    fn take_reply(&mut self, id: usize, reply: Reply) -> Option<Heard> {
        if let Reply::Error(error) = &reply
            && self.is_turned_away(self.parties.history.transcripts[id].node, error)
        {
            self.end_party(id);
            return None;
        }
        let client = &mut self.parties.clients[id];
        if client.greetings > 0 && !matches!(reply, Reply::Error(_)) {
            client.greetings -= 1;
            return None;
        }
        let Some(&(number, commands)) = client.open.front() else {
            return Some(Heard::Wrong(format!("{reply:?}")));
        };
        client.replies.push(reply);
        if client.replies.len() < commands {
            return None;
        }
        client.open.pop_front();
        let request = &mut self.parties.history.requests[number];
        request.answer = messages::answer(request.deed, &std::mem::take(&mut client.replies));
        request.end_us = Some(self.net.now_us);
        Some(Heard::Answer(number))
    }

    fn is_turned_away(&self, node: usize, error: &str) -> bool {
        self.turns_away(node, error.as_bytes())
            || (self.case.config.upgraded && error.contains(NOT_UPGRADED))
    }

    /// Reacts to a push message: looks up a published message in the journal, or reads invalidated keys again.
    fn react(&mut self, id: usize, heard: &Heard) {
        let (keys, history) = (&self.parties.clients[id].keys, &self.parties.history);
        let deeds: Vec<Deed> = match heard {
            _ if history.transcripts[id].manner == Manner::Resp2 => return,
            Heard::Invalid(named) => {
                let is_named = |key: &&u8| named.as_ref().is_none_or(|named| named.contains(key));
                keys.iter().filter(is_named).map(|key| Deed::Get(*key, Form::Alone)).collect()
            }
            Heard::Message { number, .. } => {
                let request = history.requests.get(*number).filter(|it| it.deed.is_journaled());
                request.map(|_| Deed::Look(*number)).into_iter().collect()
            }
            Heard::Answer(_) | Heard::Wrong(_) => return,
        };
        for deed in deeds.into_iter().take(REACTIONS_MAX - self.parties.clients[id].reactions) {
            self.parties.clients[id].reactions += 1;
            self.send_deed(id, deed);
        }
    }
}
