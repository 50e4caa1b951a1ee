//! Finds out which command the reactor is executing, and for which client.

use std::{
    net::SocketAddr,
    sync::{Mutex, PoisonError},
};

use base::running::Running;
use data::command::Spec;
use node::{LinkId, Task};

pub(super) struct Tasks {
    /// Never freed, so that the deadline of a request can refer to it without a lifetime.
    pub(super) running: &'static Running,
    /// The address of each accepted link, by its index. The limit on links bounds the length.
    clients: Mutex<Vec<Option<SocketAddr>>>,
}

impl Default for Tasks {
    fn default() -> Self {
        Self { running: Box::leak(Box::default()), clients: Mutex::default() }
    }
}

impl Tasks {
    pub(super) fn set_client(&self, link: LinkId, address: Option<SocketAddr>) {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if clients.len() <= link.index() {
            clients.resize(link.index() + 1, None);
        }
        clients[link.index()] = address;
    }

    /// Returns what the reactor is executing in the turn with this id.
    pub(super) fn current(&self, turn: u64, has_resigned: bool) -> Task {
        let number = self.running.command();
        let command = Spec::all().find(|spec| Some(spec.number) == number).map(|spec| spec.name);
        let clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        let client = command.and_then(|_| *clients.get(self.running.client()?)?);
        Task { turn, has_resigned, script: self.running.script(), command, client }
    }
}
