//! Commands that change the members, and nodes that ask to join. Whoever is asked works out the next map, and
//! suggests it until its own one is as wanted.

use crate::{LinkId, Node, conn::Ticket, peers::inbound::Hangup, wire::Frame};
use base::{
    members::{Change, Intent, Map, MemberAddress, Stage},
    time::{Instant, Now},
};

const IN_DOUBT: &str =
    "INDOUBT no majority has confirmed the change in time; it may still be made. Ask again";
const NO_LEADER: &str = "no leader is elected; during a change that may also take a majority of the members that \
    stay. Start what is down. If that is gone for good: members rescue";

/// A client's command. Its connection sends no other one meanwhile.
#[derive(Clone, Debug, Hash)]
pub(super) struct Request {
    place: (LinkId, Ticket),
    change: Change,
    until: Instant,
    is_suggested: bool,
}

/// Why a change is not made.
pub(super) enum Objection {
    Refused(String),
    /// It may be made later.
    Unavailable(String),
}

impl Node {
    pub(crate) fn begin_change(&mut self, now: Now, place: (LinkId, Ticket), change: Change) {
        let until = now.mono + self.setup.timing.request;
        self.membership.requests.push(Request { place, change, until, is_suggested: false });
        self.membership.due_at = Some(now.mono);
    }

    pub(super) fn run_requests(&mut self, now: Now) {
        for mut request in std::mem::take(&mut self.membership.requests) {
            let Some(outcome) = self.run_request(now, &mut request) else {
                self.membership.requests.push(request);
                continue;
            };
            self.reply(request.place.0, request.place.1, |reply| match outcome {
                Ok(()) => reply.ok(),
                Err(error) => reply.error(error),
            });
        }
    }

    fn run_request(&mut self, now: Now, request: &mut Request) -> Option<Result<(), String>> {
        let is_late = request.until <= now.mono;
        match self.plan(&request.change) {
            Ok(None) if self.membership.unsaved.is_none() || is_late => return Some(Ok(())),
            _ if is_late && request.is_suggested => return Some(Err(IN_DOUBT.to_owned())),
            Ok(Some(mut map)) if map.stage == Stage::Rescued => {
                self.name_formation(&mut map);
                self.adopt(now, map);
            }
            Ok(Some(map)) => {
                request.is_suggested = true;
                self.suggest(map);
            }
            Err(Objection::Refused(why)) if !request.is_suggested => {
                return Some(Err(format!("ERR {why}")));
            }
            Err(Objection::Unavailable(why)) if is_late => {
                return Some(Err(format!("NOREPLICAS {why}")));
            }
            Ok(None) | Err(_) => {}
        }
        None
    }

    /// The next map, or nothing if the present one is as wanted.
    pub(super) fn plan(&self, change: &Change) -> Result<Option<Map>, Objection> {
        if let Some(why) = self.displacement() {
            return Err(Objection::Refused(why.to_owned()));
        }
        let (reached, count, needed) = self.peers.tally(self.votes());
        if self.is_removed() && change.apply(self.map(), |_| false) == Ok(None) {
            return Ok(None);
        }
        if !self.voting.formation.has_formed() || self.is_removed() {
            return Err(Objection::Unavailable(
                self.voting.recovery.refusal(&self.peers, "").to_string(),
            ));
        }
        if reached < needed && !matches!(change, Change::Rescue { .. }) {
            return Err(Objection::Unavailable(format!(
                "only {reached} of {count} nodes vote, {needed} needed; start what is down. If that is gone \
                 for good: members rescue"
            )));
        }
        if self.strong.finds_no_leader() && !matches!(change, Change::Rescue { .. }) {
            return Err(Objection::Unavailable(NO_LEADER.to_owned()));
        }
        let answers = |id| id == self.members.me() || self.peers.in_reach().contains(id);
        let Some(next) = change.apply(self.members.map(), answers).map_err(Objection::Refused)?
        else {
            return Ok(None);
        };
        let is_needed = |id| next.get(id).is_some_and(|member| member.intent != Intent::Dead);
        let outdated = self.members.peers().find(|id| is_needed(*id) && !self.is_upgraded(*id));
        Err(Objection::Refused(match (outdated, change) {
            (Some(id), _) => {
                format!(
                    "{} ran an earlier release when it was last heard; upgrade it",
                    self.members.name(id)
                )
            }
            (_, Change::Rescue { .. }) if reached >= needed && !self.strong.finds_no_leader() => {
                "a majority votes, so no rescue is needed; use: members remove ID --dead. That loses only the \
                 writes to database 2 that no other member has"
                    .to_owned()
            }
            (_, Change::Rescue { accepts_loss: false, .. }) => format!(
                "A RESCUE CAN LOSE ACKNOWLEDGED WRITES: all, of any key, that did not reach {}; and deletes may \
                 be undone. If the others still run, there are two clusters afterwards. If any of their disks can \
                 be read, start a node from it instead. Otherwise turn them off for good, and repeat this with \
                 --accept-loss",
                next.names().join(" or ")
            ),
            _ => return Ok(Some(next)),
        }))
    }

    /// A node that starts asks for the map. One that is to be added asks until the map lists it.
    pub(crate) fn on_join(
        &mut self,
        link: LinkId,
        add: bool,
        address: &[u8],
    ) -> Result<(), Hangup> {
        let address = MemberAddress::decode(address).ok_or(Hangup::Unexpected)?;
        let (from, listed) =
            (self.members.me(), self.members.map().at(&address).map(|member| member.id));
        let planned = match listed {
            Some(id) if add && (id == from || self.peers.in_reach().contains(id)) => {
                Err(Objection::Unavailable(format!("another node answers at {address}")))
            }
            Some(id)
                if add
                    && self
                        .members
                        .map()
                        .get(id)
                        .is_some_and(|member| member.intent == Intent::Dead) =>
            {
                Err(Objection::Unavailable(format!(
                    "the last member at {address} is still being removed"
                )))
            }
            None if add => self.plan(&Change::Add(address)),
            Some(_) | None => Ok(None),
        };
        let delay = match planned {
            Ok(next) => {
                next.into_iter().for_each(|next| self.suggest(next));
                String::new()
            }
            Err(Objection::Unavailable(why)) => why,
            Err(Objection::Refused(why)) => {
                self.say_last(link, Frame::Refuse { incarnation: 0, reason: why.as_bytes() });
                return Ok(());
            }
        };
        let (address, map) = (self.members.address(from).to_string(), &self.members.map().encode());
        self.say_last(
            link,
            Frame::Joined { from, address: address.as_bytes(), delay: delay.as_bytes(), map },
        );
        Ok(())
    }
}
