//! An exhaustive search through what a few real nodes can do.
//!
//! The nodes ([`node::Node`]) are in a world that can be copied (`world`). From each world
//! everything is tried that can happen next (`choice`): a client sends a request, a piece arrives
//! on a link, a timer fires, a disk completes a batch, a link breaks, a node crashes or starts. A
//! world that was reached before is not searched again. So every order of events within the limits
//! of a setup (`setup`) is covered, and the way to a failure is a shortest one (`search`). Each
//! world must keep the invariants (`judge`), agree with all on the way to it (`past`), and what clients
//! have seen must be linearizable (`outcomes`).
//!
//! Links are TCP, so nothing on one link is reordered or duplicated. But links end, and their sides
//! notice that at different times. Sessions go on over new links, and what was not acknowledged is
//! sent again (`wires`).
//!
//! To keep a search small, a setup may let disks complete and answers arrive at once. The handshake
//! of a new link is one step, pings and the repair of databases 1 and 2 are none, and all
//! nodes learn of a crash at once. All nodes are connected when the search begins.
//!
//! A change of the members (`members`) takes hundreds of messages. Its setups name the few links on
//! which the order is searched.

mod choice;
mod host;
mod judge;
mod members;
mod outcomes;
mod past;
mod search;
mod setup;
pub mod setups;
mod wires;
mod world;

pub use search::{Found, Violation, explore};
pub use setup::{Act, Ask, Change, Loss, Pace, Role, Setup};
