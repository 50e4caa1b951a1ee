//! Handles commands that change the membership, and nodes that ask to join. The node that receives the request computes
//! the next configuration, and keeps suggesting it to the leader until its own configuration reflects the change.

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
    /// Adopt this configuration directly. Used for a rescue, which needs no majority.
    Adopt(Map),
    Reply(Result<(), String>),
    /// Ask the leader to append this configuration, which it does unless another one is in progress.
    Suggest(Map),
    Wait,
}

/// Why a change is not made.
pub(crate) enum Objection {
    Refused(String),
    /// The change can't be made at the moment, but may be possible later.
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

    /// Whether the configuration needs no further step.
    pub(crate) fn is_settled(&self) -> bool {
        let map = self.members.map();
        let is_steady = map.stage != Stage::Rescued && !map.is_changing();
        is_steady && self.membership.accepted.is_none() && !has_moved(self.members)
    }

    /// Returns the configuration that this node should suggest next, if any, while the current one is not settled.
    pub(crate) fn next_map(&self) -> Option<Map> {
        let (map, me) = (self.members.map(), self.members.me());
        let next = if let Some((_, accepted)) = &self.membership.accepted {
            // The accepted proposal may have been chosen without anyone knowing.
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

    /// Returns the configuration to suggest for a join request, if any. A starting node only asks for the current
    /// configuration. A node that wants to be added (`add`) repeats its request until the configuration lists it.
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

    /// Returns the configuration that makes `change`, or `None` if the current one already reflects it.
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

    /// Fills in `formed` on the first membership change. The field identifies the bootstrap of the cluster that the
    /// change belongs to.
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

/// Responds to a node that asks to join, and closes its link.
pub(crate) fn answer_join(ctx: &mut Exchange<'_>, link: LinkId, objection: Option<Objection>) {
    let delay = match &objection {
        None => &[],
        Some(Objection::Unavailable(why)) => why.as_bytes(),
        Some(Objection::Refused(why)) => {
            return ctx
                .links
                .send_last(link, &Frame::Refuse { incarnation: 0, reason: why.as_bytes() });
        }
    };
    let from = ctx.members.me();
    let (address, map) = (ctx.members.address(from).to_string(), &ctx.members.map().encode());
    ctx.links.send_last(link, &Frame::Joined { from, address: address.as_bytes(), delay, map });
}
