//! One membership change: the client that requests it, the node that joins, and the configurations that it goes through
//! (`docs/internals/membership.md`). A host's index is its member id.

use std::rc::Rc;

use super::{
    host::Input,
    setup::{Change, Role},
    world::World,
};
use base::members::{Configuration, MemberAddress, Members};
use node::Node;

impl World {
    /// Returns the command that requests the change, if a client may send it now.
    pub(super) fn change_to_ask(&self) -> Option<String> {
        let is_open = self.operator.is_none() && self.node(self.at(Role::Leader)).is_some();
        let new = || name(self.setup.founders());
        Some(match self.setup.change.filter(|_| is_open)? {
            Change::Add => format!("MEMBERS ADD {}", new()),
            Change::Remove(role) => format!("MEMBERS REMOVE {}", self.at(role)),
            Change::RemoveDead(role) if self.node(self.at(role)).is_some() => return None,
            Change::RemoveDead(role) => format!("MEMBERS REMOVE {} DEAD", self.at(role)),
            Change::Replace(role) => format!("MEMBERS REPLACE {} {}", self.at(role), new()),
        })
    }

    pub(super) fn ask_change(&mut self) -> Result<(), String> {
        let (at, words) = (self.at(Role::Leader), self.change_to_ask().expect("it was a choice"));
        let link = self.free_link(at);
        self.operator = Some((at, link));
        self.input(at, Input::Request { link, words, hangs_up: false })
    }

    pub(super) fn may_start(&self, at: usize) -> bool {
        at < self.setup.founders() || self.members_at_start(at).is_some()
    }

    /// Returns the membership that a node starts with: the first configuration that lists it. Later ones are in its
    /// log.
    pub(super) fn members_at_start(&self, at: usize) -> Option<Members> {
        if at < self.setup.founders() {
            let founders: Vec<String> = (0..self.setup.founders()).map(name).collect();
            return Members::form(&name(at), &founders).ok();
        }
        let address = MemberAddress::parse(&name(at)).ok()?;
        self.configurations
            .values()
            .find_map(|configuration| Members::joining(configuration.clone(), &address))
    }

    /// Records a node's configuration. Fails if a different configuration was seen for the same epoch.
    pub(super) fn note_configuration(&mut self, at: usize) -> Result<(), String> {
        let is_new = |configuration: &&Configuration| {
            self.configurations.get(&configuration.epoch) != Some(configuration)
        };
        let Some(configuration) = self.node(at).map(Node::configuration).filter(is_new).cloned()
        else {
            return Ok(());
        };
        let other =
            Rc::make_mut(&mut self.configurations).insert(configuration.epoch, configuration);
        other.map_or(Ok(()), |other| Err(format!("epoch {} has two maps", other.epoch)))
    }

    /// Whether all members of the final configuration have adopted it and are voting.
    pub(super) fn has_changed_members(&self) -> bool {
        self.configurations
            .values()
            .filter(|configuration| !configuration.is_first() && !configuration.is_changing())
            .any(|configuration| {
                let is_there = |node: &Node| node.votes() && node.configuration() == configuration;
                configuration.voters().all(|id| self.node(id.index()).is_some_and(is_there))
            })
    }
}

fn name(at: usize) -> String {
    format!("localhost:{}", 9000 + at)
}
