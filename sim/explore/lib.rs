//! An exhaustive search of the behavior of a few real nodes.
//!
//! The nodes ([`node::Node`]) run in a world that can be cloned (`world`). From each world the search tries every event
//! that can happen next (`choice`): a client sends a request, bytes arrive on a link, a timer fires, a disk completes a
//! batch, a link breaks, a node crashes or starts. A world that was reached before is not searched again. So every
//! order of events within the limits of a setup (`setup`) is covered, and the reported path to a failure is a shortest
//! one (`search`). Each world must satisfy the invariants (`invariants`) and be consistent with all worlds on the path
//! to it (`history`), and what clients have seen must be linearizable (`outcomes`).
//!
//! Links are TCP connections, so nothing on one link is reordered or duplicated. But links close, and their two sides
//! notice that at different times. Sessions continue over new links, and unacknowledged data is sent again (`wires`).
//!
//! To keep a search small, a setup may let disks complete and responses arrive instantly. The handshake of a new link
//! is one step. Pings and the repair of the weaker databases take no step of their own, and all nodes learn of a crash
//! at once. All nodes are connected when the search starts.
//!
//! A membership change (`members`) takes hundreds of messages, so its setups name the few links on which the order of
//! delivery is searched.

mod choice;
mod history;
mod host;
mod invariants;
mod members;
mod outcomes;
mod search;
mod setup;
pub mod setups;
mod wires;
mod world;

pub use search::{Found, Violation, explore};
pub use setup::{Ask, Change, ClientOp, Loss, Pace, Role, Setup};
