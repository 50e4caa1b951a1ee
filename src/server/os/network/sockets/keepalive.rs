//! What the sockets pass to the keepalive thread: the connections to dial, and those that other nodes have dialed.

use std::sync::Arc;

use super::{Sockets, key};
use crate::{
    network::{
        keepalive::{Command, CommandSender, Dial},
        socket::{Keepalive, Layer, Socket, State},
    },
    tls::NodeTls,
};
use base::record::NodeId;
use node::{Interrupt, LinkId};

impl Sockets {
    /// Connects the sockets to the keepalive thread. Until this is called, no keepalive connection is dialed, and those
    /// from other nodes are closed.
    pub(crate) fn set_keepalive(&mut self, commands: CommandSender) {
        self.keepalive = Some(commands);
        self.share_tls();
    }

    /// Gives the keepalive thread the most recently loaded TLS settings.
    pub(super) fn share_tls(&self) {
        if let Some((commands, encryption)) = self.keepalive.as_ref().zip(self.encryption.as_ref())
        {
            commands.send(Command::SetTls(NodeTls::of(&encryption.tls)));
        }
    }

    /// Tells the keepalive thread to keep a connection to the other end of a dialed link, until the link's socket is
    /// dropped.
    pub(super) fn request_keepalive_dial(&mut self, link: LinkId, route: NodeId) {
        let Some((commands, socket)) = self.keepalive.as_ref().zip(self.slab.get_mut(key(link)))
        else {
            return;
        };
        if socket.state == State::Open
            && matches!(socket.keepalive, Keepalive::None)
            && let Ok(address) = socket.stream.peer_addr()
        {
            let (name, lease) = (self.routes.address(route).clone(), Arc::new(()));
            commands.send(Command::Dial(Dial {
                route,
                address,
                name,
                link: Arc::downgrade(&lease),
            }));
            socket.keepalive = Keepalive::Dialed { _lease: lease };
        }
    }

    pub(super) fn request_interrupt(&self, member: NodeId, interrupt: Interrupt) {
        if let Some(commands) = &self.keepalive {
            commands.send(Command::Interrupt(member, interrupt));
        }
    }

    /// Passes the socket of a freed link to the keepalive thread, if it is an accepted keepalive connection.
    pub(super) fn maybe_pass_to_keepalive(&self, socket: Socket) {
        let (Some(commands), Keepalive::Accepted) = (&self.keepalive, socket.keepalive) else {
            return;
        };
        match socket.layer {
            Layer::Plain | Layer::Unknown => commands.send(Command::Adopt(socket.stream, None)),
            Layer::Tls(link) => {
                if let Some(tls) = link.into_node_connection() {
                    commands.send(Command::Adopt(socket.stream, Some(Box::new(tls))));
                }
            }
        }
    }
}
