//! What a node does that belongs to no cluster, and has one list both for founding and for joining one
//! (`docs/internals/bootstrap.md#discovery`).
//!
//! The node asks the listed nodes, and those that have contacted it, until [`Discovery::decide`] lets it start. The
//! list only says whom to ask and with whom to found. Which nodes a cluster wants is in its configuration.

use base::{
    members::{Configuration, MemberAddress, Members},
    probe::{Mutant, planted},
};

/// What a node says about itself when it is asked for its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The node knows a cluster, or has a restored directory.
    Member,
    /// The node has no data, and is ready for a bootstrap.
    Empty,
    /// The node has no data, and may still join a cluster or restore one.
    Undecided,
    /// The node has the directory of a removed member.
    Removed,
    /// The node has data, which may be that of the wrong cluster.
    Fenced,
}

impl State {
    /// Returns the state as the frame `Joined` carries it.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Member => "",
            Self::Empty => "this node has no data",
            Self::Undecided => "this node is looking for its cluster",
            Self::Removed => "this node was removed from its cluster",
            Self::Fenced => "this node is displaced",
        }
    }

    /// The inverse of [`State::text`]. Any other text comes from a member.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let others = [Self::Empty, Self::Undecided, Self::Removed, Self::Fenced];
        others.into_iter().find(|state| state.text() == text).unwrap_or(Self::Member)
    }

    /// Whether the node has not started, so that its configuration is only its own list.
    #[must_use]
    pub const fn is_waiting(self) -> bool {
        matches!(self, Self::Undecided | Self::Removed)
    }
}

/// The outcome of asking one node.
#[derive(Clone, Debug)]
struct Answer {
    from: MemberAddress,
    /// The node's state and configuration, or why there is no response.
    response: Result<(State, Configuration), String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Start as one of the founders.
    Found,
    /// Start as this member, and copy the data.
    Join(Members),
    /// Ask this member to add the node.
    Add(MemberAddress),
    /// Ask again later, for this reason.
    Wait(String),
}

/// A node that looks for its cluster.
#[derive(Clone, Copy, Debug)]
pub struct Discovery<'a> {
    /// This node and its list.
    pub founders: &'a Members,
    /// If the directory is that of a removed member, the configuration that told it so.
    pub removed_by: Option<&'a Configuration>,
}

impl Discovery<'_> {
    /// Asks the listed nodes and the `callers`, which have recently contacted this node, and returns what to do.
    pub fn decide(
        &self,
        callers: &[MemberAddress],
        mut ask: impl FnMut(&MemberAddress) -> Result<(State, Configuration), String>,
    ) -> Decision {
        let listed = self.founders.peers().map(|peer| self.founders.address(peer));
        let others =
            callers.iter().filter(|it| !self.lists(it) && !planted(Mutant::IgnoresCallers));
        let answers =
            listed.chain(others).map(|from| Answer { from: from.clone(), response: ask(from) });
        let answers = Vec::from_iter(answers.filter(|answer| self.is_relevant(answer)));
        let members = answers.iter().filter_map(|answer| match &answer.response {
            Ok((State::Member, configuration)) => Some((&answer.from, configuration)),
            Ok(_) | Err(_) => None,
        });
        let Some((from, newest)) = members.clone().max_by_key(|(_, it)| it.epoch) else {
            return self.found(&answers);
        };
        match members.clone().find(|(_, other)| are_foreign(newest, other)) {
            Some((other, _)) => Decision::Wait(format!(
                "{from} and {other} belong to different clusters; stop the one that is wrong"
            )),
            None => self.join(from, newest),
        }
    }

    fn lists(&self, address: &MemberAddress) -> bool {
        self.founders.configuration().at(address).is_some()
    }

    /// A node that is not on the list counts only if this node may be a member of its cluster.
    fn is_relevant(&self, answer: &Answer) -> bool {
        match &answer.response {
            _ if self.lists(&answer.from) => true,
            Ok((State::Member | State::Fenced, configuration)) => {
                configuration.at(&self.founders.own().address).is_some()
            }
            Ok((State::Empty | State::Undecided | State::Removed, _)) => false,
            Err(_) => true,
        }
    }

    fn join(&self, from: &MemberAddress, configuration: &Configuration) -> Decision {
        let is_outdated = self.removed_by.is_some_and(|removal| {
            !are_foreign(removal, configuration) && configuration.epoch < removal.epoch
        });
        let listed = Members::joining(configuration.clone(), &self.founders.own().address);
        // A removed node whose disk was wiped looks like a new one, and no configuration lists former addresses.
        let may_be_removed = self.removed_by.is_some()
            || configuration.members.len() < usize::from(configuration.next_id);
        match listed {
            Some(members) if !is_outdated => Decision::Join(members),
            None if !may_be_removed || planted(Mutant::RemovedAddsItself) => {
                Decision::Add(from.clone())
            }
            Some(_) | None => Decision::Wait(format!(
                "this node is not a member, and idles until it is added: quorate members add {}",
                self.founders.own().name
            )),
        }
    }

    fn found(&self, answers: &[Answer]) -> Decision {
        if self.removed_by.is_some() {
            return Decision::Wait("this node was removed, and reaches no member".to_owned());
        }
        let objection = answers.iter().find_map(|Answer { from, response }| match response {
            Ok((State::Empty | State::Undecided, list)) => {
                let differs = list.cluster != self.founders.cluster_id();
                differs.then(|| format!("{from} has another list: {}", list.names().join(",")))
            }
            Ok((State::Removed, _)) => Some(format!(
                "{from} has the data of a removed member; if its cluster is gone, empty its directory"
            )),
            Ok((State::Member | State::Fenced, _)) => Some(format!("{from} has data; see its status")),
            Err(_) if planted(Mutant::FoundsDespiteSilence) => None,
            Err(why) => Some(format!("{from} does not answer: {why}")),
        });
        objection.map_or(Decision::Found, |why| {
            Decision::Wait(format!(
                "a new cluster needs all nodes to be empty and to agree, but {why}"
            ))
        })
    }
}

/// Whether two configurations certainly belong to different clusters. An initial one does not have the identity.
const fn are_foreign(a: &Configuration, b: &Configuration) -> bool {
    a.cluster != b.cluster || (!a.is_first() && !b.is_first() && a.formed != b.formed)
}
