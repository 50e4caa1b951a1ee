//! Commands that change the members, and nodes that ask to join. Whoever is asked works out the next map, and
//! suggests it until its own one is as wanted.

use crate::{
    LinkId,
    ctx::Exchange,
    membership::{Request, report::Survey},
    peers::addresses::has_moved,
    wire::Frame,
};
use base::{
    members::{Change, ClusterIdentity, Intent, Map, MemberAddress, Stage},
    time::Now,
};

const IN_DOUBT: &str =
    "INDOUBT no majority has confirmed the change in time; it may still be made. Ask again";
const NO_LEADER: &str = "no leader is elected: during a change or a disaster recovery start that takes more than a \
    majority. Start what is down. If that is gone for good: members rescue";

/// What the node is to do for a request.
pub(crate) enum Step {
    /// A rescue needs no majority.
    Adopt(Map),
    Reply(Result<(), String>),
    /// It asks the leader to append this map, which that does unless it is busy.
    Suggest(Map),
    Wait,
}

/// Why a change is not made.
pub(crate) enum Objection {
    Refused(String),
    /// It may be made later.
    Unavailable(String),
}

impl Survey<'_> {
    pub(crate) fn step_for(&self, now: Now, request: &mut Request) -> Step {
        let is_late = request.until <= now.mono;
        match self.plan(&request.change) {
            Ok(None) if self.membership.unsaved.is_none() || is_late => Step::Reply(Ok(())),
            _ if is_late && request.is_suggested => Step::Reply(Err(IN_DOUBT.to_owned())),
            Ok(Some(map)) if map.stage == Stage::Rescued => Step::Adopt(map),
            Ok(Some(map)) => {
                request.is_suggested = true;
                Step::Suggest(map)
            }
            Err(Objection::Refused(why)) if !request.is_suggested => {
                Step::Reply(Err(format!("ERR {why}")))
            }
            Err(Objection::Unavailable(why)) if is_late => {
                Step::Reply(Err(format!("NOREPLICAS {why}")))
            }
            Ok(None) | Err(_) => Step::Wait,
        }
    }

    /// Whether the map needs no further step.
    pub(crate) fn is_settled(&self) -> bool {
        let map = self.members.map();
        let is_steady = map.stage != Stage::Rescued && !map.is_changing();
        is_steady && self.membership.accepted.is_none() && !has_moved(self.members)
    }

    /// The map that this node suggests now, while the present one is not settled.
    pub(crate) fn next_map(&self) -> Option<Map> {
        let (map, me) = (self.members.map(), self.members.me());
        let next = if let Some((_, accepted)) = &self.membership.accepted {
            // It may be chosen, and nobody knows.
            Some(accepted.clone())
        } else if has_moved(self.members) {
            let planned = self.plan(&Change::Move(me, self.members.address(me).clone()));
            planned.ok().flatten().filter(|_| self.votes())
        } else {
            let is_due = map.stage == Stage::Rescued || self.pending().is_none();
            (is_due && self.raft.leads().is_some()).then(|| map.advanced())
        };
        next.map(|next| self.with_formation(next))
    }

    /// A node that starts asks for the map. One that is to be added asks until the map lists it.
    pub(crate) fn plan_join(
        &self,
        add: bool,
        address: MemberAddress,
    ) -> Result<Option<Map>, Objection> {
        let answers = |id| id == self.members.me() || self.peers.in_reach().contains(id);
        let why = match self.members.map().at(&address) {
            Some(listed) if add && answers(listed.id) => {
                format!("another node answers at {address}")
            }
            Some(listed) if add && listed.intent == Intent::Dead => {
                format!("the last member at {address} is still being removed")
            }
            None if add => return self.plan(&Change::Add(address)),
            Some(_) | None => return Ok(None),
        };
        Err(Objection::Unavailable(why))
    }

    /// The next map, or nothing if the present one is as wanted.
    fn plan(&self, change: &Change) -> Result<Option<Map>, Objection> {
        if let Some(why) = self.voting.displacement(self.members.me(), self.peers) {
            return Err(Objection::Refused(why.to_owned()));
        }
        let (reached, count, needed) = self.peers.tally(self.votes());
        if self.membership.is_removed(self.members)
            && change.apply(self.membership.map(self.members), |_| false) == Ok(None)
        {
            return Ok(None);
        }
        if !self.voting.formation.has_formed() || self.membership.is_removed(self.members) {
            return Err(Objection::Unavailable(
                self.voting.recovery.refusal(self.peers, "").to_string(),
            ));
        }
        if reached < needed && !matches!(change, Change::Rescue { .. }) {
            return Err(Objection::Unavailable(format!(
                "only {reached} of {count} nodes vote, {needed} needed; start what is down. If that is gone \
                 for good: members rescue"
            )));
        }
        if self.finds_no_leader && !matches!(change, Change::Rescue { .. }) {
            return Err(Objection::Unavailable(NO_LEADER.to_owned()));
        }
        let answers = |id| id == self.members.me() || self.peers.in_reach().contains(id);
        let Some(next) = change.apply(self.members.map(), answers).map_err(Objection::Refused)?
        else {
            return Ok(None);
        };
        let is_needed = |id| next.get(id).is_some_and(|member| member.intent != Intent::Dead);
        let outdated =
            self.members.peers().find(|id| is_needed(*id) && !self.membership.is_upgraded(*id));
        Err(Objection::Refused(match (outdated, change) {
            (Some(id), _) => {
                format!(
                    "{} ran an earlier release when it was last heard; upgrade it",
                    self.members.name(id)
                )
            }
            (_, Change::Rescue { .. }) if reached >= needed && !self.finds_no_leader => {
                "a majority votes, so no rescue is needed; use: members remove ID --dead. That loses only the \
                 writes to database 2 that no other member has".to_owned()
            }
            (_, Change::Rescue { accepts_loss: false, .. }) => format!(
                "A RESCUE CAN LOSE ACKNOWLEDGED WRITES: all, of any key, that did not reach {}; and deletes may \
                 be undone. If the others still run, there are two clusters afterwards. If any of their disks can \
                 be read, start a node from it instead. Otherwise turn them off for good, and repeat this with \
                 --accept-loss",
                next.names().join(" or ")
            ),
            _ => return Ok(Some(self.with_formation(next))),
        }))
    }

    /// The first change says in which formation it is made.
    fn with_formation(&self, mut map: Map) -> Map {
        if map.formed == 0 {
            let identity =
                self.peers.standing.identity(self.members.map()).map(ClusterIdentity::to_bits);
            map.formed =
                identity.or_else(|| self.voting.formation.known_ids().max()).unwrap_or_default();
        }
        map
    }
}

/// Answers a node that asks to join, and ends its link.
pub(crate) fn answer_join(ctx: &mut Exchange<'_>, link: LinkId, objection: Option<Objection>) {
    let delay = match &objection {
        None => &[],
        Some(Objection::Unavailable(why)) => why.as_bytes(),
        Some(Objection::Refused(why)) => {
            return ctx
                .links
                .say_last(link, &Frame::Refuse { incarnation: 0, reason: why.as_bytes() });
        }
    };
    let from = ctx.members.me();
    let (address, map) = (ctx.members.address(from).to_string(), &ctx.members.map().encode());
    ctx.links.say_last(link, &Frame::Joined { from, address: address.as_bytes(), delay, map });
}
