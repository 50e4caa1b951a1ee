//! The part of a case that describes membership changes.
//!
//! A case with such changes has a machine for every node id that the cluster may assign. The first machines bootstrap
//! the cluster. Each of the others starts when a configuration lists its id.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Case, Fault, FaultClass, FaultKind};

/// A `MEMBERS` command that an operator sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    Add { port: u16 },
    Remove { node: usize, dead: bool },
    Replace { node: usize, port: u16, dead: bool },
    Stop,
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |dead| if dead { " DEAD" } else { "" };
        match *self {
            Self::Add { port } => write!(f, "MEMBERS ADD localhost:{port}"),
            Self::Remove { node, dead } => write!(f, "MEMBERS REMOVE {node}{}", word(dead)),
            Self::Replace { node, port, dead } => {
                write!(f, "MEMBERS REPLACE {node} localhost:{port}{}", word(dead))
            }
            Self::Stop => write!(f, "MEMBERS STOP"),
        }
    }
}

impl Case {
    pub const fn changes_members(&self) -> bool {
        self.config.founders.is_some()
    }

    /// Returns whether membership commands are the only faults, and the cluster is sound (no request fails without a
    /// fault). In that case no request on the strong database may fail at a member that stays.
    pub fn only_changes_members(&self) -> bool {
        let commands = |fault: &Fault| matches!(fault.kind, FaultKind::Command { .. });
        self.changes_members()
            && self.faults.iter().all(commands)
            && !self.classes().contains(&FaultClass::TornRequest)
            && self.config.is_sound()
    }
}
