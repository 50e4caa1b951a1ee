//! The clients and the oracles of a case with several shards, between which slots move.
//!
//! The nodes run on the hosts, the network and the disks of the event simulator, with its faults. Unlike the clients of
//! a single cluster, these clients react to the run: they send most of their requests while slots move. Times are in
//! microseconds. A *tag* is a key prefix with a hash tag, so the keys of a tag are in one slot.
//!
//! | module | what it owns |
//! |---|---|
//! | `run` | the phases of one run |
//! | `setup` | what the clients need to know of the case |
//! | `cluster` | how this folder sees and replaces the nodes |
//! | `observer` | the shard state (layout) of all nodes, the steps of moves, and the oracle for the owners of slots |
//! | `faults` | which of the case's faults may begin, and which errors they excuse |
//! | `capacity` | the oracle for shards without memory or disk space |
//! | `operator` | the client that adds and removes shards |
//! | `members` | the client that replaces members of shards |
//! | `connection` | one connection of a client |
//! | `clients` | the clients of the strong databases |
//! | `requests` | how their requests are drawn and encoded, and how the replies are parsed |
//! | `model` | what those requests do to the keys of one tag |
//! | `history` | what those clients saw, and its oracles |
//! | `redirects` | the slot maps of clients in cluster mode, and the oracles for `MOVED` |
//! | `scans` | the client that lists keys |
//! | `levels` | the client of a weaker database |
//! | `register` | the values that one key of a weaker database may hold |
//! | `late_writes` | the clients that give up at a frozen node |
//! | `users` | the client that creates users and loads scripts |
//! | `functions` | the client that loads and calls functions |
//! | `waits` | the client that sends WAIT |
//! | `pubsub` | subscribers, clients that cache keys, keyspace events and eviction |
//! | `requesting` | single requests, for the last phases of a run |
//! | `upgrade` | the phase that completes an upgrade, and the oracle for the numbers 1 and 2 |
//! | `older_disks` | the last phase of a run, in which a shard or a member loses committed entries |
//! | `idle` | many shards without requests or faults |
//! | `following` | the runs in which one cluster follows another |

mod capacity;
mod clients;
mod cluster;
mod connection;
mod faults;
pub mod following;
mod functions;
mod history;
mod idle;
mod late_writes;
mod levels;
mod members;
mod model;
mod observer;
mod older_disks;
mod operator;
mod pubsub;
mod redirects;
mod register;
mod requesting;
mod requests;
mod run;
mod scans;
mod setup;
pub(super) mod upgrade;
mod users;
mod waits;

pub use cluster::print_requests;
pub use idle::{Idle, report_idle};
pub use run::run;
