//! What a node does for clients while it joins or leaves, or is displaced.

use data::command::{Spec, spec::Scope};

const DISPLACED: &str = "NOREPLICAS this node may not have the data of its cluster, use another one; \
    STATUS says why; nothing read or written";
const LEAVING: &str =
    "NOREPLICAS this node is leaving the cluster, use another one; nothing read or written";
pub(crate) const NO_PEER_MET: &str = "NOREPLICAS this node is empty and has met no other member, so it can't \
    know who may do this; not written";
const JOINING: &str =
    "LOADING this node is joining the cluster, and has not all keys yet; use another one for this";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Service {
    Full,
    /// It is a learner without data, and asks others for the keys that it serves.
    Relayed,
    /// It leaves, and would take new writes with it (M7).
    None,
    /// It may not be the member that clients take it for: see [`super::standing`].
    Displaced,
}

impl Service {
    /// The error for a command that this node does not take now.
    #[cold]
    pub(crate) fn admit(self, called: &Spec) -> Result<(), &'static str> {
        let needs_copy = called.scope() != Scope::Named && called.name != "monitor";
        let needs_data = needs_copy || !called.keys.is_empty() || called.runs_script();
        match self {
            Self::Relayed if needs_copy || called.name.starts_with("wait") => Err(JOINING),
            _ => self.refusal().filter(|_| needs_data).map_or(Ok(()), Err),
        }
    }

    /// The error for all that reads or writes data, if there is one.
    pub(crate) const fn refusal(self) -> Option<&'static str> {
        match self {
            Self::Full | Self::Relayed => None,
            Self::None => Some(LEAVING),
            Self::Displaced => Some(DISPLACED),
        }
    }
}
