//! The progress of a membership change: what this node reports to the others (M7), and what MEMBERS shows.

use serde_json::{Value, json};

use crate::{
    Node,
    admin::problems::size,
    capacity,
    peers::{Peer, Service},
};
use base::{
    members::{Member, Stage, Votes},
    record::NodeId,
    time::Now,
};
use cluster::{Pending, Report};
use net::wire::PROTOCOL_NEWEST;
use raft::Mark;

/// The progress of a membership change.
pub(crate) struct Progress {
    pub(crate) text: String,
    /// How much of the data the learners have copied. `None` unless they are copying.
    percent: Option<u64>,
    seconds_left: Option<u64>,
}

/// What the cluster needs to know.
impl Node {
    /// Returns the report that this node sends with its response to a heartbeat.
    pub(crate) fn own_report(&self) -> Report {
        let (own, leaves) = (self.members.own(), self.peers.service == Service::Leaving);
        let has_all = |peer: &&Peer| {
            peer.votes_in_reach()
                && peer.stream.is_caught_up()
                && !(leaves && peer.stream.outbox.len() > 0)
        };
        let holders: Votes =
            self.peers.iter().filter(has_all).map(|peer| peer.id).chain([own.id]).collect();
        let joining = self.members.map().those(Member::joins).collect();
        let is_replicated = self.peers.quorums.is_met(holders) && holders.includes(joining);
        // The others refuse some records of a node that is behind the horizon, and it has yet to save those to a file.
        let is_complete =
            (self.votes() || !(own.is_voter || own.stays())) && !self.replica.horizon.is_behind();
        let is_idle = self.under_way().0 + self.clients.background.load().0 == 0;
        Report {
            is_synced: is_replicated && is_complete && (!leaves || is_idle),
            bytes: capacity::counted(&self.replica.store),
        }
    }

    pub(super) fn change_progress(&self) -> cluster::Progress {
        let lagging = self
            .raft()
            .followers()
            .filter(|(_, matched, mark)| *mark != Mark::None || matched.0 == 0);
        cluster::Progress {
            is_synced: self.own_report().is_synced,
            is_leader: self.raft().leads().is_some(),
            lagging: lagging.map(|(member, ..)| member).collect(),
            finds_no_leader: self.strong.finds_no_leader(),
        }
    }
}

/// The MEMBERS command.
impl Node {
    /// The reply to MEMBERS.
    #[must_use]
    pub fn list_members(&self, now: Now) -> String {
        let map = self.members.map();
        let width =
            map.members.iter().map(|member| member.name.len()).fold("address".len(), usize::max);
        let row = |[id, name, state, votes, link, protocol]: [&str; 6]| {
            format!("{id:<4} {name:<width$}  {state:<7}  {votes:<5}  {link:<11}  {protocol}\n")
        };
        let (reached, count, needed) = self.peers.tally(self.votes());
        let mut text =
            format!("epoch {}: {reached} of {count} nodes vote, {needed} needed\n", map.epoch);
        text += &row(["id", "address", "state", "votes", "link", "protocol"]);
        for member in &map.members {
            let votes = if self.has_vote(member) { "yes" } else { "no" };
            let protocol = self
                .protocol_of(member.id)
                .map_or_else(|| "-".to_owned(), |version| version.to_string());
            text += &row([
                &member.id.0.to_string(),
                &member.name,
                member.state(),
                votes,
                self.link_to(member),
                &protocol,
            ]);
        }
        text + &self
            .progress(now)
            .map(|progress| format!("change: {}\n", progress.text))
            .unwrap_or_default()
    }

    pub(crate) fn list_members_json(&self, now: Now) -> String {
        let map = self.members.map();
        let members = map.members.iter().map(|member| {
            json!({
                "id": member.id.0,
                "address": member.name,
                "state": member.state(),
                "votes": self.has_vote(member),
                "link": self.link_to(member),
                "protocol": self.protocol_of(member.id),
            })
        });
        let change = self.progress(now).map(|Progress { text, percent, seconds_left }| {
            let joint = map.stage == Stage::Joint;
            json!({ "text": text, "joint": joint, "percent": percent, "seconds_left": seconds_left })
        });
        let (members, coordinator) =
            (members.collect::<Value>(), self.raft().leader().map(|id| id.0));
        format!(
            "{}\n",
            json!({ "epoch": map.epoch, "coordinator": coordinator, "members": members, "change": change })
        )
    }

    /// Returns the newest protocol version that a member supports, if this node has ever received its hello.
    fn protocol_of(&self, member: NodeId) -> Option<u64> {
        if member == self.members.me() {
            return Some(PROTOCOL_NEWEST.into());
        }
        self.cluster.protocol_of(member)
    }

    fn has_vote(&self, member: &Member) -> bool {
        let voting = self.peers.voting().among(self.peers.quorums.voters());
        voting.contains(member.id) && (member.id != self.members.me() || self.votes())
    }

    fn link_to(&self, member: &Member) -> &'static str {
        match member.id {
            id if id == self.members.me() => "this node",
            id if self.peers.in_reach().contains(id) => "up",
            _ => "unreachable",
        }
    }

    fn names_of(&self, members: Votes) -> String {
        members.iter(self.peers.ids).map(|id| self.members.name(id)).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn progress(&self, now: Now) -> Option<Progress> {
        let map = self.members.map();
        let text = match self.cluster.pending(&self.change_progress()) {
            _ if map.stage == Stage::Rescued => {
                "merging the disks of the rescued members".to_owned()
            }
            _ if !map.is_changing() => return None,
            Some(Pending::Copying(learners)) => return Some(self.copy_progress(now, learners)),
            Some(Pending::Away(members)) => {
                format!(
                    "waiting for {}; start what is down, or take the change back: members stop",
                    self.names_of(members)
                )
            }
            Some(Pending::Passes(members)) => {
                format!("syncing databases 1 and 2 from {}", self.names_of(members))
            }
            None => "choosing the next map".to_owned(),
        };
        Some(Progress { text, percent: None, seconds_left: None })
    }

    /// Returns the progress of the learner that has copied the least data.
    fn copy_progress(&self, now: Now, learners: Votes) -> Progress {
        let others =
            self.members.peers().filter_map(|id| Some((id, self.cluster.peer(id)?.report()?)));
        let reports = Vec::from_iter(others.chain([(self.members.me(), self.own_report())]));
        let all = reports.iter().map(|(_, report)| report.bytes).max().unwrap_or_default();
        let copied =
            reports.iter().filter(|(id, _)| learners.contains(*id)).map(|(_, report)| report.bytes);
        let copied = copied.min().unwrap_or_default();
        let rate = copied.saturating_mul(1000) / now.mono.since(self.membership.since).0.max(1);
        let (percent, seconds_left) =
            (copied.saturating_mul(100) / all.max(1), (all - copied).checked_div(rate));
        let left = seconds_left
            .map(|left| format!(", {}/s, about {left} s left", size(rate)))
            .unwrap_or_default();
        let text =
            format!("copying {} to {}: {percent} %{left}", size(all), self.names_of(learners));
        Progress { text, percent: Some(percent), seconds_left }
    }
}
