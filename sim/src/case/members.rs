//! What a case says about changes of the members.
//!
//! Such a case has a machine for every id that the cluster may give. The first ones found the
//! cluster, and each other one starts when a map lists its id.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Case, Fault, FaultClass, FaultKind};

/// What an operator asks for.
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

    /// Whether commands are all that disturbs a sound cluster. Then no request to a member that
    /// stays may fail in the strong database.
    pub fn only_changes_members(&self) -> bool {
        let commands = |fault: &Fault| matches!(fault.kind, FaultKind::Command { .. });
        self.changes_members()
            && self.faults.iter().all(commands)
            && !self.classes().contains(&FaultClass::TornRequest)
            && self.config.is_sound()
    }
}
