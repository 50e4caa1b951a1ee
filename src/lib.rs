//! quorate, a replicated key-value store.
//!
//! A [`node::Node`] decides everything and does no I/O: it has no socket, file, thread, clock or
//! randomness of its own. A driver hands it bytes and the time, and carries out what it wants. The
//! drivers are the mio reactor in [`os`], the two simulated networks in the crate `sim`, and
//! [`fuzzing::cluster`] for scripts and fuzzers. Each ends a turn with [`turn::finish_turn`], which
//! holds the rules of order:
//!
//! ```text
//!   sockets -> handle_open, _bytes, _eof, _close, _writable --+
//!   clock   -> handle_timeout --------------------------------+-> Node
//!   disk    -> handle_durable, _saved, _not_saved ------------+     |
//!   system  -> handle_measured, set_settings (reactor only) --+     |
//!                                                                   v
//!   finish_turn:  1. end_inputs                -> evictions; answers and frames into their links
//!                 2. poll_append, poll_image   -> log and checkpoint
//!                 3. output, consume           -> sockets; replies that show what is not durable wait
//!                 4. poll_action               -> dial, close
//! ```
//!
//! # The path of a SET
//!
//! 1. `os::reactor` reads the socket and calls [`node::Node::handle_bytes`].
//! 2. [`conn::Connection`] parses the request ([`proto`]), finds its [`command`], and gives it to the
//!    node, unless memory or disk are full (`node/capacity/`):
//!    `Executor::op` in `node/client/operations.rs`. If no other node is needed, it takes the shorter
//!    way of `conn/direct.rs` to `Executor::direct_op`.
//! 3. Database 0: `Paxos::submit` (`node/paxos/route.rs`) finds the leader of the key's slot. If that is
//!    another node, `Paxos::forward` (`forward.rs`) sends the request there, where `Paxos::on_forward`
//!    (`serve.rs`) takes it. `Leader::execute` (`leader/mod.rs`) assigns a version under its ballot.
//!    Database 1: `Quorum::submit` asks a majority for versions first. Database 2:
//!    `node/client/local.rs` assigns a version from this node's clock. A node without peers takes a
//!    shorter way for database 0 (`node/paxos/leader/alone.rs`).
//! 4. The record goes into the [`store`] of the node that assigned the version, the next batch of its
//!    [`log`] (`node/replica/`), and the outbox of each peer (`node/peers/outbox.rs`).
//! 5. The answer is complete when the log has the record, in databases 0 and 1 the logs of a majority
//!    (`node/inflight.rs` counts them, then `Leader::commit`).
//!    `node/deliver.rs` gives it to the client at the end of a turn, or sends it back to the node that
//!    forwarded the request (`Paxos::on_forward_answered` in `forward.rs`).
//!
//! # The path of a replicated record
//!
//! 1. `Node::refill` (`node/peers/outbound.rs`) moves records from a peer's outbox into its link.
//! 2. There `Node::on_record` (`node/peers/inbound.rs`) merges a record into the replica. In database 0
//!    the acceptor accepts it instead (`node/paxos/serve.rs`).
//! 3. When the log has it, `Node::handle_durable` (`node/durable.rs`) sends one acknowledgement for all
//!    records so far.
//! 4. `Node::on_ack` (`node/peers/outbound.rs`) drops them from the outbox, and counts a vote for each
//!    write that waits for a majority.
//!
//! `docs/protocol.md` is the specification. Comments cite its invariants by number (I1 to I18), and the
//! rules of `docs/reconfiguration.md` (M1 to M11), which `node/membership/` follows.
//!
//! # Modules
//!
//! Each uses only those above it in this table (`tests/tidy.rs`). The program, with its flags and its
//! configuration file, is in `src/cli`.
//!
//! | module | what it has |
//! |---|---|
//! | [`time`], [`rng`], [`buffer`], [`probe`] | time and randomness as arguments; output; hooks for simulations |
//! | [`slot`], [`record`], [`address`] | the slot of a key; a key's version and value; addresses as people write them |
//! | [`limits`], [`members`] | every bound with its reason; the members of a cluster |
//! | [`proto`] | requests, replies, HTTP, and frames between nodes |
//! | [`command`] | the command table, and what commands do to keys |
//! | [`store`], [`log`], [`backup`] | tables in memory; log, checkpoints and recovery; a copy of a running cluster |
//! | [`acl`], [`conn`], [`lua`] | users and what each may do; the connection of one client; scripts |
//! | [`node`], [`turn`] | the node, and the order of a turn |
//! | [`archive`], [`rdb`] | the format of backups; the files of Redis |
//! | [`text_file`], [`config`], [`tls`] | files that people write; settings; certificates and encryption |
//! | [`os`] | sockets, files, clocks and signals |
//! | [`fuzzing`], [`check`], [`explore`] | a cluster in memory, a linearizability checker, an exhaustive search |
//!
//! # Glossary
//!
//! | term | meaning |
//! |---|---|
//! | slot | one of 16,384 groups of keys, as in Redis Cluster; each has its own leader in database 0 |
//! | ballot | (counter, node): the term of a leader |
//! | version | the order of a key's records: (ballot, number) or (hybrid logical clock, node, incarnation) |
//! | map, epoch | the list of members, and its number |
//! | voter, learner | a member that majorities count; one that they don't count yet |
//! | incarnation | one run of a node, from start to stop |
//! | identity | of a cluster: what tells it from another one with the same founders |
//! | displaced | of a node: its directory may be the wrong one, so it serves no data |
//! | stream | the writes that a node sends to a peer, in order, over any number of links |
//! | session | the life of a stream: it ends when a peer restarts or falls too far behind |
//! | outbox | the part of a stream that the peer has not acknowledged |
//! | group commit | one batch of log entries per turn, synced together |
//! | in flight | written, but not yet durable at a majority |
//! | parked | waiting for a leader |
//! | undecided | of a record: perhaps no majority has it |
//! | copied | of a slot: got in a recovery, and so no proof that anything was accepted |
//! | repair pass | a comparison of two replicas by digests, which copies what is missing |
//! | GC watermark | the version up to which all members have everything, so that tombstones can go |
//! | horizon | the same among the members that stayed while others were away for long |
//! | hook, planted bug | a place that simulations must pass; a bug that they must find |

pub mod config;
pub mod os;
pub mod text_file;
pub mod tls;
