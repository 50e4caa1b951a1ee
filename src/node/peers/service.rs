//! What a node does for clients while it joins or leaves.

use crate::command::{Spec, spec::Scope};

pub(super) const LEAVING: &str =
    "NOREPLICAS this node is leaving the cluster, use another one; nothing read or written";
const JOINING: &str =
    "LOADING this node is joining the cluster, and has not all keys yet; use another one for this";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Service {
    Full,
    /// It is a learner without data, and asks others for the keys that it serves.
    Relayed,
    /// It leaves, and would take new writes with it (M7).
    None,
}

impl Service {
    /// The error for a command that this node does not take now.
    #[cold]
    pub(crate) fn admit(self, called: &Spec) -> Result<(), &'static str> {
        let needs_copy = called.scope() != Scope::Named && called.name != "monitor";
        match self {
            Self::None if needs_copy || !called.keys.is_empty() || called.runs_script() => {
                Err(LEAVING)
            }
            Self::Relayed if needs_copy || called.name.starts_with("wait") => Err(JOINING),
            Self::Full | Self::Relayed | Self::None => Ok(()),
        }
    }
}
