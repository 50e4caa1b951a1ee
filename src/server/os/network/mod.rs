//! The sockets of a node: listening, dialing, reading and writing, with or without TLS.

pub(crate) mod encryption;
mod handshakes;
pub(crate) mod join;
pub(crate) mod keepalive;
mod lingering;
pub(crate) mod listener;
pub(crate) mod own_address;
mod resolver;
mod routes;
pub(crate) mod seeds;
mod send_queue;
mod socket;
pub(crate) mod sockets;
pub(crate) mod unix_socket;
mod warnings;
