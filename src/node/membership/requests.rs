//! Handles commands that change the membership, and nodes that ask to join. The node that receives the request keeps
//! suggesting the next configuration to the leader, until its own configuration reflects the change.

use crate::{Action, LinkId, Node, conn::Ticket, membership::Request};
use base::{
    members::{Change, MemberAddress, Stage},
    time::Now,
};
use cluster::{Objection, Pending};
use net::wire::Frame;

const IN_DOUBT: &str =
    "INDOUBT no majority has confirmed the change in time; it may still be made. Ask again";

impl Node {
    /// Queues a client's request for a change. `place` identifies the reply.
    pub(crate) fn begin_change(&mut self, now: Now, place: (LinkId, Ticket), change: Change) {
        let until = now.mono + self.setup.timing.request;
        self.membership.requests.push(Request { place, change, until, is_suggested: false });
        self.membership.due_at = Some(now.mono);
    }

    /// Advances the membership changes that are in progress. That is due again after each heartbeat, so that lost
    /// messages are repeated.
    pub(crate) fn run_membership(&mut self, now: Now) {
        if self.membership.due_at.is_some_and(|due_at| due_at <= now.mono) {
            self.membership.due_at = Some(now.mono + self.setup.timing.heartbeat);
            for mut request in std::mem::take(&mut self.membership.requests) {
                let Some(outcome) = self.advance_request(now, &mut request) else {
                    self.membership.requests.push(request);
                    continue;
                };
                self.reply(request.place.0, request.place.1, |reply| match outcome {
                    Ok(()) => reply.ok(),
                    Err(error) => reply.error(error),
                });
            }
            self.advance_change(now);
        }
        if self
            .membership
            .unsaved
            .take_if(|batch| self.replica.group_commit.is_durable(*batch))
            .is_some()
        {
            self.actions.push_back(Action::SaveMap);
        }
    }

    /// Responds to a node that asks for the configuration and, if `add` is set, to be added to it. Such a node repeats
    /// its request until the configuration lists it.
    pub(crate) fn on_join(&mut self, link: LinkId, add: bool, address: MemberAddress) {
        let planned =
            if add { self.cluster.plan_join(address, &self.change_progress()) } else { Ok(None) };
        let delay = match &planned {
            Ok(Some(next)) => {
                self.strong.suggest(next);
                ""
            }
            Ok(None) => "",
            Err(Objection::Unavailable(why)) => why,
            Err(Objection::Refused(why)) => {
                return self
                    .links
                    .send_last(link, &Frame::Refuse { incarnation: 0, reason: why.as_bytes() });
            }
        };
        let from = self.members.me();
        let (address, map) = (self.members.address(from).to_string(), &self.members.map().encode());
        self.links.send_last(
            link,
            &Frame::Joined { from, address: address.as_bytes(), delay: delay.as_bytes(), map },
        );
    }

    /// Takes the next step for a request. Returns its outcome once it has one.
    fn advance_request(&mut self, now: Now, request: &mut Request) -> Option<Result<(), String>> {
        let is_late = request.until <= now.mono;
        match self.cluster.plan(&request.change, &self.change_progress()) {
            Ok(None) if self.membership.unsaved.is_none() || is_late => return Some(Ok(())),
            _ if is_late && request.is_suggested => return Some(Err(IN_DOUBT.to_owned())),
            Err(Objection::Refused(why)) if !request.is_suggested => {
                return Some(Err(format!("ERR {why}")));
            }
            Err(Objection::Unavailable(why)) if is_late => {
                return Some(Err(format!("NOREPLICAS {why}")));
            }
            // A rescue needs no majority.
            Ok(Some(map)) if map.stage == Stage::Rescued => self.adopt(now, map),
            Ok(Some(map)) => {
                request.is_suggested = true;
                self.strong.suggest(&map);
            }
            Ok(None) | Err(_) => {}
        }
        None
    }

    /// Suggests the next step of the current change, or stops the periodic checks if nothing is left to do.
    fn advance_change(&mut self, now: Now) {
        let (is_listed, progress) = (!self.is_removed(), self.change_progress());
        if is_listed && matches!(self.cluster.pending(&progress), Some(Pending::Away(_))) {
            self.membership.since = now.mono;
        }
        if is_listed && !self.cluster.is_settled() {
            if let Some(map) = self.cluster.next_map(&progress) {
                self.strong.suggest(&map);
            }
        } else if self.membership.requests.is_empty() && self.membership.unsaved.is_none() {
            self.membership.due_at = None;
        }
    }
}
