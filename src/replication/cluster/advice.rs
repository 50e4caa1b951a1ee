//! What is wrong, and what an operator can do about it.
//!
//! The text of an advice is made from its remedies, so a program that follows the remedies does what a reader is told.
//! The simulator's operator is such a program.

use std::{borrow::Cow, fmt};

use base::{members::Members, record::NodeId};

/// A finding, followed by its remedies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Advice {
    text: String,
    /// In the order of the text, which has the safest first.
    remedies: Vec<Remedy>,
    /// See [`Missing::last_kept`]. `None` if the text names no entries.
    last_kept: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Remedy {
    /// Steps that need a person, such as a look at a disk or a choice between two settings.
    ByHand(Cow<'static, str>),
    CheckNetwork,
    /// Restart these members with `--cold-start`, which accepts a loss.
    ColdStart(Who),
    /// Make the cluster of `node` a standby of `source`, which discards the writes that only it has.
    Demote {
        node: String,
        source: String,
    },
    /// Make the cluster of this node independent of the others.
    Detach(String),
    /// Open the cluster of this node without the writes that it lacks.
    ForcePromote(String),
    FreeDisk,
    /// Remove those of these members that are gone for good.
    RemoveDead(Who),
    /// Accept a loss, and go on without the `dead` members. They must be gone for good.
    Rescue {
        dead: Vec<NodeId>,
    },
    Start(Who),
    Wait,
}

/// Some members, and the words for them in a text.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Who {
    pub ids: Vec<NodeId>,
    words: String,
}

/// The acknowledged writes that a merge of the logs has not found.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Missing {
    pub text: String,
    /// The index of the last Raft entry that is kept if the cluster goes on. `u64::MAX` if all are.
    pub last_kept: u64,
}

impl Advice {
    pub fn new(finding: impl Into<String>) -> Self {
        Self { text: finding.into(), remedies: Vec::new(), last_kept: None }
    }

    /// Returns a finding whose only remedy is [`Remedy::ByHand`].
    pub fn by_hand(finding: impl Into<String>, steps: impl Into<Cow<'static, str>>) -> Self {
        Self::new(finding).advise(Remedy::by_hand(steps))
    }

    #[must_use]
    pub fn advise(self, remedy: Remedy) -> Self {
        self.then("; ", remedy)
    }

    #[must_use]
    pub fn or(self, remedy: Remedy) -> Self {
        self.then(", or ", remedy)
    }

    /// Appends a remedy, after the words that lead to it.
    #[must_use]
    pub fn then(mut self, words: &str, remedy: Remedy) -> Self {
        self.text = format!("{}{words}{remedy}", self.text);
        self.remedies.push(remedy);
        self
    }

    /// Appends words that ask for nothing.
    #[must_use]
    pub fn note(mut self, words: &str) -> Self {
        self.text += words;
        self
    }

    /// Says what the remedies that follow give up.
    #[must_use]
    pub fn announce(mut self, missing: &Missing) -> Self {
        self.last_kept = Some(missing.last_kept);
        self.note("; ").note(&missing.text)
    }

    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    #[must_use]
    pub fn remedies(&self) -> &[Remedy] {
        &self.remedies
    }

    #[must_use]
    pub const fn last_kept(&self) -> Option<u64> {
        self.last_kept
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Remedy {
    pub fn by_hand(steps: impl Into<Cow<'static, str>>) -> Self {
        Self::ByHand(steps.into())
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ByHand(steps) => f.write_str(steps),
            Self::CheckNetwork => f.write_str("check the network"),
            Self::ColdStart(who) => write!(f, "restart {who} with --cold-start"),
            Self::Demote { node, source } => {
                write!(f, "`quorate demote {node} --standby-of {source}`")
            }
            Self::Detach(node) => write!(f, "`quorate promote {node} --detach`"),
            Self::ForcePromote(node) => write!(f, "`quorate promote {node} --force`"),
            Self::FreeDisk => f.write_str("free some space"),
            Self::RemoveDead(_) => f.write_str("quorate members remove ID --dead"),
            Self::Rescue { dead } if dead.is_empty() => {
                f.write_str("quorate members rescue --accept-loss")
            }
            // Without `--accept-loss`, the command first warns of a second cluster.
            Self::Rescue { dead } => {
                let ids = Vec::from_iter(dead.iter().map(|id| id.0.to_string()));
                write!(f, "quorate members rescue --dead {}", ids.join(","))
            }
            Self::Start(who) => write!(f, "start {who}"),
            Self::Wait => f.write_str("wait"),
        }
    }
}

impl Who {
    /// Calls the members by their names.
    pub fn of(members: &Members, ids: impl IntoIterator<Item = NodeId>) -> Self {
        let ids = Vec::from_iter(ids);
        Self { words: Vec::from_iter(ids.iter().map(|id| members.name(*id))).join(", "), ids }
    }

    /// Calls the same members by other words, for a text that has named them already.
    #[must_use]
    pub fn called(&self, words: &str) -> Self {
        Self { ids: self.ids.clone(), words: words.to_owned() }
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words)
    }
}
