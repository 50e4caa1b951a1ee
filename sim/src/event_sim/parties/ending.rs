//! The end of a run with parties (subscribers, publishers and caching clients): a final message is published on each
//! channel, and the caches are compared with the leader's keys.

use crate::{
    case::{Channel, Deed, Form, Manner, PARTY_DB, Party},
    dialect::values::{Reply, number},
    event_sim::{World, ending::COMPARE_MS, net::Owner, party::Client},
    oracle::{
        Failure, Kind,
        messages::{self, Answer, Evidence, Request, caches},
    },
};
use data::store::strong::StrongDb;
use node::LinkId;

impl World<'_> {
    /// Checks what the parties have received, and waits for what they must still receive. The cluster must have
    /// settled.
    pub(in crate::event_sim) fn end_parties(&mut self) -> Result<(), Failure> {
        if self.case.parties.is_empty() {
            return Ok(());
        }
        let until_us = self.net.now_us + self.case.settle_ms() * 1000;
        let mut pause_ms = 4 * self.case.config.slowest_ms() + 1;
        loop {
            let first = self.parties.history.requests.len();
            self.send_last_messages();
            self.advance(pause_ms)?;
            let answered = self.await_answers(until_us + self.case.settle_ms() * 1000);
            self.false_claim.take().map_or(Ok(()), Err)?;
            self.check_parties().and(answered)?;
            match self.check_debts(first) {
                Err(_) if self.net.now_us < until_us => pause_ms = (2 * pause_ms).max(COMPARE_MS),
                outcome => return outcome,
            }
        }
    }

    /// Checks what the parties have received so far.
    pub(in crate::event_sim) fn check_parties(&self) -> Result<(), Failure> {
        messages::check(&self.evidence_of_parties())
    }

    fn evidence_of_parties(&self) -> Evidence<'_> {
        Evidence {
            history: &self.parties.history,
            since_us: self.flushed_us().max(self.disaster_loss.last_start_us()).unwrap_or(0),
            stirs_us: &self.queues.stirs_us,
        }
    }

    /// Publishes on each channel and reads the journal, if there is a leader.
    fn send_last_messages(&mut self) {
        let Some((node, _)) = self.leader() else { return };
        let each = Channel::ALL.map(|channel| Deed::Publish(channel, Form::Alone, 0));
        let deeds = each.into_iter().chain([Deed::Journal]).map(|deed| (0, deed)).collect();
        let at_ms = self.net.now_us / 1000;
        self.plan_party(&Party { at_ms, node, manner: Manner::Resp2, deeds, leaves_ms: None });
    }

    /// Waits until each party is disconnected or has all its replies, and records which parties are still connected.
    fn await_answers(&mut self, until_us: u64) -> Result<(), Failure> {
        let is_busy = |client: &Client| client.greetings > 0 || !client.open.is_empty();
        while let Some(id) =
            self.parties.clients.iter().position(|it| is_busy(it) && self.is_connected(it))
        {
            if self.net.now_us > until_us {
                let node = self.parties.history.transcripts[id].node;
                let detail = format!("p{id} gets no answer from n{node}");
                return Err(Failure::new(Kind::Liveness, "service", &detail));
            }
            self.advance(self.case.config.slowest_ms() + 1)?;
        }
        for id in 0..self.parties.clients.len() {
            self.parties.history.transcripts[id].is_open =
                self.is_connected(&self.parties.clients[id]);
        }
        Ok(())
    }

    /// Whether a node still has the client's connection. The client's own end does not show that, since a machine that
    /// loses power notifies no client.
    fn is_connected(&self, client: &Client) -> bool {
        let Some(there) = client.end.map(|end| self.net.ends[end].other) else { return false };
        match self.net.ends[there].owner {
            Owner::Node { node, link } => self.hosts[node].holds(LinkId(link), there),
            _ => false,
        }
    }

    /// Checks the conditions that must hold eventually but may take time. The final messages are among the requests
    /// from index `first` on.
    fn check_debts(&self, first: usize) -> Result<(), Failure> {
        let (evidence, leader) = (&self.evidence_of_parties(), self.leader());
        let is_last = |request: &&Request| {
            matches!(request.answer, Answer::Count(_) | Answer::Journal(_))
                && request.party + 1 == self.parties.clients.len()
        };
        let last: Vec<&Request> =
            evidence.history.requests[first..].iter().filter(is_last).collect();
        let is_served = last.len() > Channel::ALL.len();
        if self.is_led() && !is_served {
            return Err(Failure::new(Kind::Liveness, "service", "nobody can publish"));
        }
        messages::check_end(evidence, is_served.then_some(&last))?;
        let db = StrongDb::new(PARTY_DB).expect("a strong database");
        caches::check_end(evidence.history, |key| {
            let record = leader?.1.store().strong.get(db, format!("c{key}").as_bytes());
            let Some(value) = record.and_then(|record| record.value) else {
                return Some(Answer::Nil);
            };
            let value = Reply::Text(String::from_utf8_lossy(value).into_owned());
            Some(Answer::Value(number(&value)? as usize))
        })
    }
}
