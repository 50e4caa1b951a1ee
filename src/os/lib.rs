//! The operating system layer: sockets, files, clocks, signals, and the event loop that drives a node with them. No
//! crate below this one uses any of these. This crate also owns certificates and encryption ([`tls`]), a node's
//! settings ([`config`]), and reading hand-written files ([`text_file`]). It knows nothing of the command line.
//!
//! One thread runs one [`Reactor`]. It hands the node its inputs, carries out the node's output
//! ([`node::turn::finish_turn`]), and sleeps. Two more threads write to its disk and report back to it, a third tells
//! other nodes that it is alive during a long turn (`keepalive`), and a fourth returns free memory to the system
//! (`memory`). There is no async runtime, no thread pool, and no lock around the node's data.

pub mod config;
pub mod text_file;
pub mod tls;

mod access;
mod cgroup;
mod clock;
mod data;
mod directory;
mod disk;
mod early_clients;
mod encryption;
mod handshakes;
mod inbox;
mod join;
mod keepalive;
mod lingering;
mod listener;
mod loading;
mod log_end;
mod log_thread;
mod memory;
mod notices;
mod open_files;
mod own_address;
mod pace;
mod page_cache;
mod reactor;
mod reports;
mod resolver;
mod room;
mod routes;
mod seeds;
mod service;
mod socket;
mod sockets;
mod stop;
mod tokens;
mod unmerged;

pub use access::AccessOptions;
pub use data::{DataOptions, NodeError, Recovered, Recovering};
pub use directory::{Directory, PRIVATE_FILE, PRIVATE_FOLDER};
pub use join::{JoinAnswer, ask_to_join};
pub use listener::{BindError, Listeners};
pub use memory::avoid_huge_pages;
pub use open_files::links_max;
pub use own_address::{ListenError, OwnMembers, listen_addresses, own_members};
pub use reactor::Reactor;
pub use service::Configuration;
pub use stop::{Stopper, defer_hang_up, end_on_signals, on_signals_caught};
