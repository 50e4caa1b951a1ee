//! The clients of a node: their connections, who they are, and what they wait for.
//!
//! This crate executes no command, and does no I/O. The crate `node` executes the requests that a connection has
//! parsed, and passes each event to the module here that it concerns. A module that has to send something is handed the
//! table of all connections, [`connections::Connections`].
//!
//! | module | what it owns |
//! |---|---|
//! | [`connections`] | the state machine of each connection, and the limits on the memory of all of them |
//! | [`accounts`] | users and stored scripts, and whether this node knows them well enough to admit clients |
//! | [`waiting`] | the requests that wait for something outside the databases, such as WAIT |
//! | [`subscribers`], [`tracking`] | the subscribers of Pub/Sub, and the clients that cache keys |
//! | [`replicas`] | the Redis replicas that follow this node, and their stream of commands |
//! | [`ports`] | the ports that emulate Redis Sentinel and Redis Cluster, and how clients reach the members |
//! | [`idle`], [`kill_filter`], [`roles`] | which connections a timeout, CLIENT KILL or a new leader closes |
//! | [`wind_down`] | the last moments before a planned close, in which clients get no more jobs |
//! | [`audit`] | the flushes and administrative commands that wait for their line in the audit trail |
//! | [`numbering`] | whether clients may select the database numbers 1 and 2 |
//! | [`refusal`] | the error for a request that the cluster can't serve |

pub mod accounts;
pub mod audit;
pub mod connections;
pub mod idle;
pub mod kill_filter;
pub mod numbering;
pub mod ports;
pub mod refusal;
pub mod replicas;
pub mod roles;
pub mod subscribers;
pub mod tracking;
pub mod waiting;
pub mod wind_down;
