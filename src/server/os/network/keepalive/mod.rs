//! The keepalive thread, which tells other nodes that this one is busy and not dead
//! (`docs/internals/peer-connections.md#busy-nodes`).
//!
//! The reactor sends nothing while a turn lasts, and its links may be in the middle of a frame. So the thread has
//! connections of its own, for [`Busy`] frames and the requests that interrupt a turn. It holds no state of the node.
//!
//! | file | owns |
//! |---|---|
//! | this one | the reactor's end: what it publishes, and the frames that it takes |
//! | [`commands`] | the commands that the reactor and its sockets send to the thread |
//! | [`turn`] | the reactor's current turn as the thread sees it, and whether to send a frame |
//! | [`tasks`] | the command that the reactor executes, and its client |
//! | [`connection`] | the bytes of one connection |
//! | [`worker`] | the thread's event loop, and dialing |

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
};

use mio::{Poll, Waker};

use crate::{
    process::{clock::Clock, stop::Stopper},
    tokens::WAKER,
};
use base::{limits::Timing, record::NodeId, running::Running, time::Instant};
pub(crate) use commands::{Command, CommandSender, Dial, Template};
use node::{Busy, LinkId};
pub(crate) use turn::watch_request;
use worker::{Shared, Worker};

mod commands;
mod connection;
mod tasks;
#[cfg(test)]
mod tests;
mod turn;
mod worker;

/// Maximum number of queued commands for the thread. The thread blocks on nothing else, so a full queue drains at once.
const COMMANDS_MAX: usize = 1024;

/// The reactor's handle to the keepalive thread. Dropping it ends the thread and closes its connections.
pub(crate) struct Keepalive {
    shared: Arc<Shared>,
    commands: CommandSender,
    /// The argument of the last call of [`Keepalive::set_frame`].
    frame: Option<Template>,
    thread: Option<JoinHandle<()>>,
}

impl Keepalive {
    /// Starts the thread. It wakes `reactor` whenever a frame arrives.
    pub(crate) fn start(clock: Clock, timing: Timing, reactor: &Stopper) -> io::Result<Self> {
        let (poll, shared) = (Poll::new()?, Arc::new(Shared::default()));
        let (sender, receiver) = mpsc::sync_channel(COMMANDS_MAX);
        let commands = CommandSender::new(sender, Waker::new(poll.registry(), WAKER)?);
        let worker = Worker::new(poll, clock, timing, Arc::clone(&shared), reactor.clone());
        let thread = thread::Builder::new().name("keepalive".to_owned());
        let thread = thread.spawn(move || worker.run(&receiver))?;
        Ok(Self { shared, commands, frame: None, thread: Some(thread) })
    }

    pub(crate) fn commands(&self) -> CommandSender {
        self.commands.clone()
    }

    /// Declares the calling thread to be the one that runs the turns and calls [`watch_request`].
    pub(crate) fn watch_this_thread(&self) {
        self.shared.turn.attach_this_thread();
    }

    pub(crate) fn begin_turn(&self, now: Instant) {
        self.shared.turn.begin(now);
    }

    pub(crate) fn end_turn(&self) {
        self.shared.turn.end();
    }

    pub(crate) fn set_frame(&mut self, template: Template) {
        if self.frame != Some(template) {
            self.frame = Some(template);
            self.commands.send(Command::SetFrame(template));
        }
    }

    /// Returns where the node is to show what it executes.
    pub(crate) fn running(&self) -> &'static Running {
        self.shared.tasks.running
    }

    /// Records the address of an accepted link, to name the client of a long request.
    pub(crate) fn set_client(&self, link: LinkId, address: Option<SocketAddr>) {
        self.shared.tasks.set_client(link, address);
    }

    /// Calls `handle` with the newest frame that each connection has received since the last call. If this node dialed
    /// the connection, `handle` also gets the id of the member or shard that it dialed.
    pub(crate) fn take_frames(&self, handle: impl FnMut(Option<NodeId>, &Busy)) {
        self.shared.take_frames(handle);
    }

    /// How many file descriptors the thread's connections need.
    pub(crate) fn connections(&self) -> usize {
        self.shared.connections()
    }
}

impl Drop for Keepalive {
    fn drop(&mut self) {
        self.commands.send(Command::Stop);
        // The panic hook has reported a panic of the thread already.
        _ = self.thread.take().map(JoinHandle::join);
    }
}
